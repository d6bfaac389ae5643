//! Admits a single message that has content filters.

use convoy_smtp::reply::Reply;
use convoy_smtp::server::Incoming;
use convoy_state::model::{Submission, SubmitError};

use super::{Chain, Scanned};
use crate::context::{IngressContext, refusal};
use crate::submission::Reception;
use crate::tenants::Reservation;

/// Why a message is not stored.
pub(crate) enum NotAdmitted {
    /// The message or its tenant fails a check, so no filter was asked.
    Refused(Reply),
    /// A filter has rejected or deferred this message.
    Filtered(Reply),
}

impl IngressContext {
    /// Composes and admits a message as its filters decide. Returns `None` if it is already stored.
    ///
    /// The tenant's limits come first, so that mail beyond them costs the filters nothing.
    pub(crate) async fn admit_filtered(
        &self,
        chain: &Chain,
        reception: &Reception<'_>,
        incoming: Incoming,
    ) -> Result<Option<(Submission, Reservation)>, NotAdmitted> {
        let config = reception.config;
        // The draft is a copy. As for a merge, the limit is raised by the size of the original.
        let (mut lease, size_bytes) = (self.admission.lease(), incoming.body.len() as u64);
        let max = incoming.settings.share_of(config.server.max_bytes_in_flight);
        if !lease.resize(size_bytes, max.saturating_add(size_bytes)) {
            return Err(NotAdmitted::Refused(refusal(&SubmitError::Busy)));
        }
        let draft = reception.draft(incoming.clone()).map_err(NotAdmitted::Refused)?;
        let reservation = self.reserve(&draft.envelope).await.map_err(NotAdmitted::Refused)?;
        let scanned = chain.scan(self, config, &draft).await.map_err(NotAdmitted::Filtered)?;
        drop(draft);
        let Scanned::Passed(amendments) = scanned else { return Ok(None) };
        let mut submission =
            reception.compose_amended(incoming, Some(&amendments)).map_err(NotAdmitted::Refused)?;
        self.finalize_queues(config, &mut submission).await;
        Ok(Some((submission, reservation)))
    }
}
