//! Storing a base in the partitions that receive its bodies.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use convoy_state::codec;
use convoy_state::command::Draft;
use convoy_state::machine::CommandResult;
use convoy_state::model::Submission;
use convoy_state::sharing::BASE_LEASE_MS;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::encode::Encoded;
use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt};
use crate::queue::Queue;

/// How long after its last use a base is assumed to be still in a partition. The state machine
/// refuses a message if the assumption is wrong.
const ASSUMED_LEASE: Duration = Duration::from_millis(BASE_LEASE_MS / 4 * 3);

/// The chunks of a base in one partition; `None` if storing them failed. Concurrent submissions
/// wait for the first one to store them.
type Chunks = Arc<OnceCell<Option<Vec<proto::BodyRef>>>>;

/// The partitions that have recently received bodies for one base, with the time of the last one.
#[derive(Default)]
pub(super) struct Placements(Mutex<HashMap<GroupId, (Chunks, Instant)>>);

impl Placements {
    /// Records a body for a partition. Returns `None` if it is the first there in a while: if
    /// bodies are that rare, storing their base would gain nothing.
    fn next_body(&self, group: GroupId) -> Option<Chunks> {
        let (mut placements, now) = (self.0.lock(), monotonic());
        if let Some((chunks, used_at)) = placements.get_mut(&group)
            && now < *used_at + ASSUMED_LEASE
        {
            *used_at = now;
            return Some(Arc::clone(chunks));
        }
        placements.insert(group, (Chunks::default(), now));
        None
    }

    /// Forgets `failed`, unless the base has been stored again since.
    fn forget(&self, group: GroupId, failed: &Chunks) {
        self.0.lock().retain(|of, (chunks, _)| *of != group || !Arc::ptr_eq(chunks, failed));
    }
}

impl Queue {
    /// Stores a message as a recipe. `None` means that the partition does not have the message, and
    /// that the caller must store it whole.
    pub(crate) async fn store_shared(
        &self,
        group: GroupId,
        submission: &Submission,
        Encoded { base, recipe, crc32 }: &Encoded,
    ) -> Option<Result<ProposalReceipt, ProposalFailure>> {
        let placed = base.placements.next_body(group)?;
        let base_id = codec::message_id(base.id);
        let store_base = async || {
            let chunks = self.store_chunks(group, base.id, &base.text, None).await.ok()?;
            self.base_cache.insert(&base_id, base.text.clone());
            Some(chunks)
        };
        if let Some(chunks) = placed.get_or_init(store_base).await {
            let size_bytes = submission.body.len() as u64;
            let shared =
                proto::SharedBody { base_id, base: chunks.clone(), size_bytes, crc32: *crc32 };
            let draft = Draft::submit_shared(submission, shared, recipe);
            // Only the state machine knows whether the base is still there.
            match self.propose_submission(group, draft, AckWhen::Applied, false).await {
                Ok(ProposalReceipt { answer: Some(CommandResult::Refused), .. }) => {}
                result => return Some(result),
            }
        }
        base.placements.forget(group, &placed);
        None
    }
}
