//! Storing a base in the partitions that receive its bodies.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_schema::storage as proto;
use convoy_state::codec;
use convoy_state::command::{CHUNK_BYTES, Draft};
use convoy_state::machine::CommandResult;
use convoy_state::model::Submission;
use convoy_state::sharing::BASE_LEASE_MS;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::OnceCell;

use super::bases::Base;
use super::encode::Encoded;
use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt};
use crate::queue::Queue;

/// How long after its last use a base is assumed to be still in a partition. The state machine
/// refuses a message if the assumption is wrong.
const ASSUMED_LEASE: Duration = Duration::from_millis(BASE_LEASE_MS / 4 * 3);
/// How long submissions wait for their base to be stored, before they go on without it.
const STORE_WAIT: Duration = Duration::from_secs(1);
/// The additional wait for each full chunk of a base.
const WAIT_PER_CHUNK: Duration = Duration::from_millis(125);
/// After a base could not be stored in a partition, its bodies are stored whole for this long.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// The maximum number of chunks of one base in flight.
const CHUNKS_IN_FLIGHT: usize = 4;

/// One attempt to store a base in a partition: its chunks, or the time at which it failed.
#[derive(Default)]
struct Placement(OnceCell<Result<Vec<proto::BodyRef>, Instant>>);

impl Placement {
    /// The chunks of the base. The first caller stores them, and concurrent callers wait for it.
    /// `None` if that fails or takes longer than `wait`.
    async fn chunks(
        &self,
        wait: Duration,
        store: impl Future<Output = Option<Vec<proto::BodyRef>>>,
    ) -> Option<&[proto::BodyRef]> {
        // If the first caller is cancelled, the next one has only the rest of its own time.
        let deadline = monotonic() + wait;
        let attempt = move || async move {
            let left = deadline.saturating_duration_since(monotonic());
            tokio::time::timeout(left, store).await.ok().flatten().ok_or_else(monotonic)
        };
        self.0.get_or_init(attempt).await.as_deref().ok()
    }

    fn is_due_for_retry(&self, now: Instant) -> bool {
        matches!(self.0.get(), Some(Err(failed_at)) if now >= *failed_at + RETRY_AFTER)
    }
}

/// The partitions that have recently received bodies for one base, with the time of the last one.
#[derive(Default)]
pub(super) struct Placements(Mutex<HashMap<GroupId, (Arc<Placement>, Instant)>>);

impl Placements {
    /// Records a body for a partition. Returns `None` if it is the first there in a while: if
    /// bodies are that rare, storing their base would gain nothing.
    fn next_body(&self, group: GroupId) -> Option<Arc<Placement>> {
        let (mut placements, now) = (self.0.lock(), monotonic());
        if let Some((placed, used_at)) = placements.get_mut(&group)
            && now < *used_at + ASSUMED_LEASE
        {
            *used_at = now;
            if placed.is_due_for_retry(now) {
                *placed = Arc::default();
            }
            return Some(Arc::clone(placed));
        }
        placements.insert(group, (Arc::default(), now));
        None
    }

    /// Forgets `failed`, unless the base has been stored again since.
    fn forget(&self, group: GroupId, failed: &Arc<Placement>) {
        self.0.lock().retain(|of, (placed, _)| *of != group || !Arc::ptr_eq(placed, failed));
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
        keyed: bool,
    ) -> Option<Result<ProposalReceipt, ProposalFailure>> {
        let placed = base.placements.next_body(group)?;
        let full_chunks = u32::try_from(base.text.len() / CHUNK_BYTES).ok()?;
        let wait = STORE_WAIT + WAIT_PER_CHUNK * full_chunks;
        let chunks = placed.chunks(wait, self.store_base(group, base)).await?;
        let shared = proto::SharedBody {
            base_id: codec::message_id(base.id),
            base: chunks.to_vec(),
            size_bytes: submission.body.len() as u64,
            crc32: *crc32,
        };
        let draft = Draft::submit_shared(submission, shared, recipe).keyed(keyed);
        let mut draft = self.with_tenant(self.with_history(draft, submission), submission);
        draft.can_wait = self.joins_signing_backlog(&submission.envelope);
        // Only the state machine knows whether the base is still there.
        let result = self.propose_submission(group, draft, AckWhen::Applied, false).await;
        if matches!(result, Ok(ProposalReceipt { answer: Some(CommandResult::Refused), .. })) {
            base.placements.forget(group, &placed);
            return None;
        }
        Some(result)
    }

    /// Proposes each chunk of a base once. It does not wait for a leader, because the submission
    /// can go to another partition.
    async fn store_base(&self, group: GroupId, base: &Base) -> Option<Vec<proto::BodyRef>> {
        let size = base.text.len();
        let chunks = (0..size).step_by(CHUNK_BYTES).map(|start| async move {
            let chunk = base.text.slice(start..size.min(start + CHUNK_BYTES));
            let (size_bytes, draft) = (chunk.len() as u64, Draft::chunk(base.id, chunk));
            match self.propose_submission(group, draft, AckWhen::Applied, true).await?.answer {
                Some(CommandResult::Piece(part)) => {
                    Ok(proto::BodyRef { index: part.index, part: part.part.into(), size_bytes })
                }
                _ => Err(ProposalFailure::Unknown),
            }
        });
        let chunks = stream::iter(chunks).buffered(CHUNKS_IN_FLIGHT).try_collect().await.ok()?;
        self.base_cache.insert(&codec::message_id(base.id), base.text.clone());
        Some(chunks)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_leader_that_never_answers_delays_submissions_once() {
        let (placed, wait) = (Placement::default(), Duration::from_millis(20));
        let waiting = join_all((0..50).map(|_| placed.chunks(wait, pending()))).await;
        assert_eq!(waiting, [None; 50]);
        assert_eq!(placed.chunks(wait, ready(Some(Vec::new()))).await, None);
        let failed_at = *placed.0.get().unwrap().as_ref().unwrap_err();
        assert!(!placed.is_due_for_retry(failed_at));
        assert!(placed.is_due_for_retry(failed_at + RETRY_AFTER));
    }
}
