//! Reserves idempotency keys in the partition that each key maps to.

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_state::command::Draft;
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::machine::CommandResult;
use convoy_state::model::SubmitError;

use crate::proposer::{AckWhen, ProposalFailure};
use crate::queue::Queue;

impl Queue {
    pub(super) async fn propose_key(
        &self,
        request: KeyedRequest,
        complete: bool,
    ) -> Result<Reservation, SubmitError> {
        let home = self.home_of(MessageId(u128::from_be_bytes(request.key)));
        let draft = Draft::reserve_key(&request, complete);
        let proposing = self.propose(home.ok_or(SubmitError::NoQuorum)?, draft, AckWhen::Applied);
        let proposed = tokio::time::timeout(self.commit_timeout(), proposing).await;
        let receipt = proposed.map_err(|_| SubmitError::Unknown)?.map_err(|why| match why {
            ProposalFailure::NotLeader => SubmitError::NoQuorum,
            ProposalFailure::Unknown => SubmitError::Unknown,
            ProposalFailure::Busy | ProposalFailure::TooLarge => SubmitError::Busy,
            ProposalFailure::Stopping => SubmitError::Stopping,
        })?;
        let first_id = |at| request.first_id(Timestamp(at));
        match receipt.answer {
            Some(CommandResult::Number(at)) => Ok(Reservation::Open(first_id(at))),
            Some(CommandResult::Changed(at)) => Ok(Reservation::Complete(first_id(at))),
            Some(CommandResult::Refused) => Ok(Reservation::Conflict),
            _ => Err(SubmitError::Failed("unexpected result for an idempotency key".into())),
        }
    }
}
