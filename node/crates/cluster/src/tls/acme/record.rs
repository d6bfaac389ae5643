//! Writes the state of ACME to the meta group, one version after another.

use std::time::Duration;

use convoy_proto::storage::{AcmeAttempt, AcmeState};
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, ChangeOutcome};

use super::failure::{Failure, Void};

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(20);

/// The state as its writer last read or wrote it. Once another node has written, all saves fail.
pub(super) struct Record<'a> {
    pub(super) meta: &'a dyn Meta,
    pub(super) state: AcmeState,
}

impl<'a> Record<'a> {
    pub(super) fn new(meta: &'a dyn Meta, state: &AcmeState) -> Self {
        Self { meta, state: state.clone() }
    }

    /// Commits an edit of the state.
    pub(super) async fn save(&mut self, edit: impl FnOnce(&mut AcmeState)) -> Result<(), Failure> {
        let mut new = Box::new(self.state.clone());
        edit(&mut new);
        new.version = self.state.version + 1;
        let proposal = self.meta.change(Change::set_acme(AcmeState::clone(&new)));
        let reason = match tokio::time::timeout(PROPOSAL_TIMEOUT, proposal).await {
            Ok(Ok(ChangeOutcome::Done | ChangeOutcome::Number(_))) => {
                self.state = *new;
                return Ok(());
            }
            Ok(Ok(ChangeOutcome::Refused)) => "it has changed in the meantime".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the meta group did not commit in time".to_owned(),
        };
        Err(Failure::new(Void::Nothing, &format!("cannot store the state of ACME: {reason}")))
    }

    /// Commits an edit of the latest attempt.
    pub(super) async fn save_attempt(
        &mut self,
        edit: impl FnOnce(&mut AcmeAttempt),
    ) -> Result<(), Failure> {
        self.save(|state| edit(state.attempt.get_or_insert_default())).await
    }
}
