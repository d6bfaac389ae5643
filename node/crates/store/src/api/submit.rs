//! Message submission: chooses a partition, replicates the message, and retries without storing it
//! twice.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{self, Timestamp};
use convoy_base::counters;
use convoy_base::id::{GroupId, MessageId};
use convoy_message::Record;
use convoy_proto::peer::{TenantLedgerReply, TenantLedgerRequest};
use convoy_proto::storage as proto;
use convoy_state::api::{Handling, Inbox, TenantLedger};
use convoy_state::command::{CHUNK_BYTES, Draft};
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::machine::CommandResult;
use convoy_state::model::{Accepted, Pressure, Submission, SubmitError};
use convoy_state::partition::tenants::TenantIndex;
use convoy_state::sharing::Sharing;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::db::headroom::Step;
use crate::db::reserve::Usage;
use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt};
use crate::queue::Queue;
use crate::queue::in_doubt::InDoubtIds;
use crate::sharing::encode::Encoded;

/// The maximum number of recipients of one message.
const MAX_RECIPIENTS: usize = 50_000;
/// The maximum number of chunks of one body in flight.
const CHUNKS_IN_FLIGHT: usize = 4;
/// How long a submission waits for a leader before the client gets a temporary error, at the default
/// election timeout. An election then takes a second or two.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between attempts to store a message.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// A DSN up to this size relies on the reserve, and never waits for room.
const SMALL_GENERATED_BYTES: usize = 8 << 10;
/// How long a larger one waits for finished mail to be removed before it uses the last of the room.
const ROOM_TIMEOUT: Duration = Duration::from_secs(15);

/// A guard that records the message id as in doubt when it is dropped, unless the outcome has
/// become known. This also works when the submitting future is cancelled.
struct InDoubtGuard {
    uncertain: Arc<InDoubtIds>,
    id: MessageId,
    /// The group in which the message is being stored.
    group: Option<GroupId>,
}

impl Drop for InDoubtGuard {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            self.uncertain.insert(self.id, group);
        }
    }
}

impl Inbox for Queue {
    fn enqueue_as(
        &self,
        submission: Submission,
        handling: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        let (sharing, once, keyed) = match handling {
            Handling::Plain => (None, false, false),
            Handling::Once => (None, true, false),
            Handling::Shared { sharing, once } => (Some(sharing), once, false),
            Handling::Keyed(sharing) => (Some(sharing), true, true),
        };
        let id = submission.envelope.id;
        let maybe_at = if once { self.home_of(id) } else { self.uncertain.group_of(id) };
        Box::pin(self.submit_to(submission, sharing, maybe_at, keyed))
    }

    fn reserve_key(
        &self,
        request: KeyedRequest,
        complete: bool,
    ) -> BoxFuture<'_, Result<Reservation, SubmitError>> {
        Box::pin(self.propose_key(request, complete))
    }

    fn enqueue_event(&self, record: Record) -> BoxFuture<'_, Result<(), SubmitError>> {
        Box::pin(async move {
            if !self.keeps_history() {
                return Ok(());
            }
            let group =
                self.partition_for(MessageId::generate(), 0).ok_or(SubmitError::NoQuorum)?;
            let tenant_created_ms = self.tenant_created_at(&record.tenant);
            let draft = Draft::records(&[Record { tenant_created_ms, ..record }]);
            let proposed = self.propose(group, draft, AckWhen::Committed).await;
            proposed.map(drop).map_err(|_| SubmitError::Unknown)
        })
    }

    fn pressure(&self) -> Pressure {
        self.pressure.borrow().clone()
    }

    fn must_yield_disk(&self, tenant: &str) -> bool {
        let queued = || self.index.tenants.view().usage(tenant, Timestamp::now()).queued;
        self.room.is_outweighed_by(queued)
    }

    fn tenant_counters(&self) -> Arc<TenantIndex> {
        Arc::clone(&self.index.tenants)
    }

    fn serve_tenant_ledger(&self, ledger: Arc<dyn TenantLedger>) {
        self.ledgers.serve(ledger);
    }

    fn query_tenant_ledgers(
        &self,
        request: TenantLedgerRequest,
    ) -> BoxFuture<'_, Vec<TenantLedgerReply>> {
        Box::pin(self.query_ledgers(request))
    }

    fn is_repetition(&self, id: MessageId) -> BoxFuture<'_, bool> {
        Box::pin(self.knows(id))
    }
}

impl Queue {
    /// Stores a message. `maybe_at` is the group that may already have it.
    async fn submit_to(
        &self,
        mut submission: Submission,
        sharing: Option<Sharing>,
        maybe_at: Option<GroupId>,
        keyed: bool,
    ) -> Result<Accepted, SubmitError> {
        let count = submission.envelope.recipients.len();
        if count == 0 {
            return Err(SubmitError::Failed(format!("a message with {count} recipients")));
        }
        if count > MAX_RECIPIENTS {
            return Err(SubmitError::TooLarge);
        }
        self.label(&mut submission);
        let id = submission.envelope.id;
        let logged = submission.records.iter().flat_map(|record| &record.headers);
        let logged_bytes: usize = logged.map(|(_, value)| value.len()).sum();
        let annotated_bytes = submission.annotation.as_ref().map_or(0, |it| it.size_bytes());
        let bytes = submission.body.len() + logged_bytes + annotated_bytes;
        // A merge that began while there was room must not take the rest either.
        let yields =
            submission.envelope.tenant.as_deref().is_some_and(|it| self.must_yield_disk(it));
        let room = if yields { None } else { self.room.reserve(bytes, count) };
        let in_doubt = || self.uncertain.group_of(id).is_some();
        let _room = room.ok_or_else(|| final_error(SubmitError::Busy, in_doubt()))?;
        let encoded = match sharing {
            Some(sharing) => self.encode_body(&submission.body, sharing).await,
            None => None,
        };
        let mut guard = InDoubtGuard { uncertain: self.uncertain.clone(), id, group: None };
        let result = {
            let encoded = encoded.as_ref();
            let stored =
                pin!(self.store_somewhere(&submission, encoded, &mut guard, maybe_at, keyed));
            let stored = tokio::time::timeout(self.commit_timeout(), stored).await;
            stored.unwrap_or(Err(SubmitError::Unknown))
        };
        if result != Err(SubmitError::Unknown) {
            guard.group = None;
        }
        result
    }

    /// Stores a message in some partition. If the outcome of an attempt is unknown, the retry goes
    /// to the same partition, which detects a duplicate by its id.
    async fn store_somewhere(
        &self,
        submission: &Submission,
        encoded: Option<&Encoded>,
        guard: &mut InDoubtGuard,
        mut maybe_at: Option<GroupId>,
        keyed: bool,
    ) -> Result<Accepted, SubmitError> {
        let id = submission.envelope.id;
        // A partition given in `maybe_at` does not by itself put the message in doubt. Such a
        // message is always resubmitted under the same id, so a refusal cannot cause a duplicate.
        let mut in_doubt = self.uncertain.group_of(id).is_some();
        let quorum_timeout = self.peers.failover_timeout(QUORUM_TIMEOUT);
        let mut until = clock::monotonic() + quorum_timeout;
        let mut forwarding = if maybe_at.is_none() { self.forwarding(submission) } else { None };
        let mut tries = 0;
        loop {
            if self.stopping.load(Ordering::Acquire) {
                return Err(final_error(SubmitError::Stopping, in_doubt));
            }
            let preferred = maybe_at.or_else(|| forwarding.as_ref().map(|to| to.group));
            let stored = match preferred.or_else(|| self.partition_for(id, tries)) {
                Some(group) => {
                    guard.group = Some(group);
                    let stored =
                        self.store(group, submission, encoded, maybe_at.is_some(), keyed).await;
                    if matches!(stored, Err(ProposalFailure::Unknown)) {
                        (maybe_at, in_doubt) = (Some(group), true);
                    }
                    stored
                }
                None => Err(ProposalFailure::NotLeader),
            };
            if let Some(attempt) = forwarding.take() {
                // The time spent on another node does not count against the wait for a leader.
                until = clock::monotonic() + quorum_timeout;
                if attempt.finish(&stored) {
                    continue;
                }
            }
            match stored {
                Ok(receipt) => return accepted(receipt),
                Err(ProposalFailure::Busy) => return Err(final_error(SubmitError::Busy, in_doubt)),
                Err(ProposalFailure::Stopping) => {
                    return Err(final_error(SubmitError::Stopping, in_doubt));
                }
                Err(ProposalFailure::TooLarge) => {
                    return Err(final_error(SubmitError::TooLarge, in_doubt));
                }
                Err(ProposalFailure::Unknown) => {}
                Err(ProposalFailure::NotLeader) if clock::monotonic() < until => {}
                Err(ProposalFailure::NotLeader) if maybe_at.is_some() => {
                    return Err(SubmitError::Unknown);
                }
                Err(ProposalFailure::NotLeader) => return Err(SubmitError::NoQuorum),
            }
            tries += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn store(
        &self,
        group: GroupId,
        submission: &Submission,
        encoded: Option<&Encoded>,
        repeated: bool,
        keyed: bool,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        // The future is boxed so that the submission of a whole body does not have its size.
        if let Some(encoded) = encoded
            && let Some(result) =
                Box::pin(self.store_shared(group, submission, encoded, keyed)).await
        {
            return result;
        }
        let id = submission.envelope.id;
        let pieces = self.store_pieces(group, id, &submission.body, None).await;
        let pieces = pieces.map_err(|failure| match failure {
            // Even if some chunks were stored, the message itself was not.
            ProposalFailure::Unknown | ProposalFailure::NotLeader => ProposalFailure::NotLeader,
            ProposalFailure::Busy | ProposalFailure::Stopping | ProposalFailure::TooLarge => {
                failure
            }
        })?;
        let has_pieces = pieces.is_some();
        let first = pieces.as_ref().and_then(|pieces| pieces.first());
        let _lent = first.map(|first| self.fresh.lend(group, first, submission.body.clone()));
        let exact = has_pieces || repeated;
        let when = if exact { AckWhen::Applied } else { AckWhen::Committed };
        let draft = self.with_history(Draft::submit(submission, pieces).keyed(keyed), submission);
        let mut draft = self.with_tenant(draft, submission);
        draft.wait = self.wait_of(&submission.envelope);
        self.propose_submission(group, draft, when, has_pieces).await
    }

    /// Proposes a submission once, here or at the partition's leader.
    pub(crate) async fn propose_submission(
        &self,
        group: GroupId,
        draft: Draft,
        when: AckWhen,
        has_pieces: bool,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        let member = self.members.get(&group).ok_or(ProposalFailure::NotLeader)?;
        match self.leader_of(group) {
            Some(node) if node != self.node => {
                counters::FORWARDED_MESSAGES.add(usize::from(draft.is_submission()));
                Box::pin(self.propose_at(node, group, &draft, when)).await
            }
            // The chunks are already stored, so wait for room in the proposer's queue: refusing now
            // would make the client send the whole body again.
            Some(_) | None if has_pieces => {
                let answer = Box::pin(member.proposer.propose(draft, when));
                self.unless_stepped_down(group, answer).await
            }
            Some(_) | None => {
                let answer = member.proposer.offer(draft, when)?;
                let answer = pin!(async { answer.await.unwrap_or(Err(ProposalFailure::Unknown)) });
                self.unless_stepped_down(group, answer).await
            }
        }
    }

    /// Waits until the disk has room for a message that the leader of `term` has generated. A
    /// backlog that bounces in full would otherwise need its space twice.
    pub(crate) async fn room_for_generated(
        &self,
        group: GroupId,
        term: u64,
        size_bytes: usize,
    ) -> Result<(), ProposalFailure> {
        if size_bytes <= SMALL_GENERATED_BYTES {
            return Ok(());
        }
        let until = clock::monotonic() + ROOM_TIMEOUT;
        loop {
            let is_late = clock::monotonic() >= until;
            let step: Step = if is_late { Usage::for_finishing } else { Usage::for_replication };
            if self.database.upgrade().is_none_or(|db| db.headroom.take(size_bytes, step)) {
                return Ok(());
            }
            if self.index.term(group) != Some(term) {
                return Err(ProposalFailure::NotLeader);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Stores a large body in chunks; returns `None` if the body fits into one entry.
    pub(crate) async fn store_pieces(
        &self,
        group: GroupId,
        id: MessageId,
        body: &Bytes,
        term: Option<u64>,
    ) -> Result<Option<Vec<proto::BodyRef>>, ProposalFailure> {
        if body.len() <= CHUNK_BYTES {
            return Ok(None);
        }
        let member = self.members.get(&group).ok_or(ProposalFailure::NotLeader)?;
        let _permit = member.long_bodies.acquire().await.map_err(|_| ProposalFailure::Stopping)?;
        Box::pin(self.store_chunks(group, id, body, term)).await.map(Some)
    }

    /// Stores a body as chunks, which a message with this id can claim.
    pub(super) async fn store_chunks(
        &self,
        group: GroupId,
        id: MessageId,
        body: &Bytes,
        term: Option<u64>,
    ) -> Result<Vec<proto::BodyRef>, ProposalFailure> {
        let starts = (0..body.len()).step_by(CHUNK_BYTES);
        let pieces = starts.map(|start| {
            let piece = body.slice(start..body.len().min(start + CHUNK_BYTES));
            async move {
                let size_bytes = piece.len() as u64;
                let mut draft = Draft::chunk(id, piece);
                draft.term = term;
                // Wait until the chunk is applied, because only the state machine's result gives
                // its part number within the entry.
                let receipt = self.propose(group, draft, AckWhen::Applied).await?;
                match receipt.answer {
                    Some(CommandResult::Piece(part)) => {
                        Ok(proto::BodyRef { index: part.index, part: part.part.into(), size_bytes })
                    }
                    _ => Err(ProposalFailure::Unknown),
                }
            }
        });
        stream::iter(pieces).buffered(CHUNKS_IN_FLIGHT).try_collect().await
    }
}

/// The error to return when giving up. If an earlier attempt may have stored the message, it is not
/// reported as refused: the client would resend it under another id, creating a duplicate.
fn final_error(why: SubmitError, in_doubt: bool) -> SubmitError {
    if in_doubt { SubmitError::Unknown } else { why }
}

fn accepted(receipt: ProposalReceipt) -> Result<Accepted, SubmitError> {
    match receipt.answer {
        None => Ok(Accepted { locator: receipt.at, repeated: false }),
        Some(CommandResult::Stored(locator)) => Ok(Accepted { locator, repeated: false }),
        Some(CommandResult::Repeated(locator)) => Ok(Accepted { locator, repeated: true }),
        // The message's chunks have expired.
        Some(CommandResult::Refused) => Err(SubmitError::NoQuorum),
        Some(
            CommandResult::Done
            | CommandResult::Changed(_)
            | CommandResult::Number(_)
            | CommandResult::Piece(_),
        ) => Err(SubmitError::Failed("unexpected result for a submission".into())),
    }
}
