//! Submits a body as a recipe, after its base has been stored in the partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use convoy_state::codec;
use convoy_state::command::{CHUNK_BYTES, Draft};
use convoy_state::machine::CommandResult;
use convoy_state::model::Submission;
use convoy_state::sharing::Sharing;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt};
use crate::queue::Queue;
use crate::sharing::bases::Base;
use crate::sharing::encode::{
    Encoded, INLINE_BYTES, MAX_BODY_BYTES, MIN_BODY_BYTES, MIN_MERGED_BYTES, encode,
};

/// How long submissions wait for their base to be stored, before they go on without it.
const STORE_WAIT: Duration = Duration::from_secs(1);
/// The additional wait for each full chunk of a base.
const WAIT_PER_CHUNK: Duration = Duration::from_millis(125);
/// The maximum number of chunks of one base in flight.
const CHUNKS_IN_FLIGHT: usize = 4;

impl Queue {
    /// Encodes a body against a similar text of its owner; `None` if it is to be stored whole.
    pub(crate) async fn encode_body(&self, body: &Bytes, sharing: Sharing) -> Option<Encoded> {
        let min_bytes = if sharing.merge.is_some() { MIN_MERGED_BYTES } else { MIN_BODY_BYTES };
        if !(min_bytes..=MAX_BODY_BYTES).contains(&body.len()) {
            return None;
        }
        if body.len() <= INLINE_BYTES {
            return encode(&self.texts, body, &sharing);
        }
        let (texts, body) = (Arc::clone(&self.texts), body.clone());
        tokio::task::spawn_blocking(move || encode(&texts, &body, &sharing)).await.ok()?
    }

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
        draft.wait = self.wait_of(&submission.envelope);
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
