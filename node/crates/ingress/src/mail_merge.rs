//! Mail merge submission: builds and stores the messages of a merge in small groups.
//!
//! A merge gets one reply for all its messages, so every message is checked for permanent errors
//! before the first is stored. If storing fails later or the reply is lost, the client retries the
//! merge. The messages then get the same ids, which lets the queue skip those that it already has.

mod scan;

use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::fair_share::Party;
use convoy_base::id::MessageId;
use convoy_config::settings::Config;
use convoy_message::received;
use convoy_smtp::merge::{Batch, CopiedText, ExpandOptions, ScannedTemplate, SizeCheck};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{HEADROOM_BYTES, Incoming};
use convoy_state::model::Pressure;
use convoy_state::partition::tenants::Volume;
use convoy_state::sharing::{BodyOwner, Sharing};
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tracing::warn;

use crate::admission::workers::{Workers, take_turns};
use crate::admission::{ByteLease, merge_budget};
use crate::context::{IdSource, IngressContext, Submitted, Unconfirmed};
use crate::filter::{Chain, Scanned};
use crate::policy::sender_checks::CheckResults;
use crate::replies::{busy, commit_timeout_reply, refusal};
use crate::submission::dedup::{CommitState, DedupEntry, Fingerprint, MergeHasher, message_id};
use crate::submission::sharing::merged_body;
use crate::submission::{
    ConnectionInfo, Personalised, Reception, RequestOptions, SubmitChannel, attach_annotation,
};
use crate::tenants::{self, Demand, Reservation};

/// Maximum number of messages built at a time.
const MAX_GROUP_MESSAGES: usize = 128;
/// A smaller merge is stored as ordinary similar mail, so that its template does not displace the
/// base of a campaign in the store.
const MIN_TEMPLATE_MESSAGES: usize = 8;
/// The number and total size of the messages that are checked or built before other connections get
/// to run.
const CHECKED_MESSAGES: u64 = 16;
const CHECKED_BYTES: u64 = 1024 * 1024;

impl IngressContext {
    /// Stores one message per recipient. `text` is the memory lease of the template.
    pub(crate) async fn submit_merge(
        &self,
        config: &Config,
        passage: ConnectionInfo,
        batch: &Batch,
        text: &ByteLease,
        findings: Option<&CheckResults>,
    ) -> Submitted {
        let at = Timestamp::now();
        let terms = ExpandOptions {
            date: received::date(at),
            expands_undefined: config.server.mailmerge_expands_undefined,
        };
        let first = passage.request.keyed_id.unwrap_or_else(MessageId::generate);
        let mut merge =
            Merge { shared: self, config, passage, batch, text, findings, terms, first, at };
        let mut plan = match merge.check().await {
            Ok(plan) => plan,
            Err(reply) => return Submitted::Refused(reply),
        };
        if merge.passage.request.keyed_id.is_some() {
            // The key alone decides whether the request is a repetition.
            if let Err(reply) = merge.admit(&mut plan, &Progress::default()).await {
                return Submitted::Refused(reply);
            }
            let stored = merge.scan_and_store(&mut plan).await;
            let stored = stored.map(|()| Submitted::Stored { id: first, unconfirmed: None });
            return stored.unwrap_or_else(Submitted::Refused);
        }
        let (party, fingerprint) = (text.party(), merge.fingerprint().await);
        if let Some(token) = self.dedup.take(monotonic(), &fingerprint) {
            merge.first = token.id;
            // Admission may take time or fail, and the next retry needs the same ids.
            self.record_locally(party, fingerprint, token);
        }
        let id = merge.first;
        if let Err(reply) = merge.admit(&mut plan, &Progress::default()).await {
            return Submitted::Refused(reply);
        }
        // Record the id before storing anything. A client that retries on any node then gets the
        // same message ids, so that only the missing messages are stored.
        self.record_submission(party, fingerprint, DedupEntry { id, fate: CommitState::Stored });
        if let Err(reply) = merge.scan_and_store(&mut plan).await {
            return Submitted::Refused(reply);
        }
        // The deduplication entry no longer exists if the client has meanwhile retried on another
        // node and received its reply there.
        let is_known = self.dedup.resolve(&fingerprint, id, Some(CommitState::Stored));
        let (party, has_message_id) = (party.clone(), merge.has_message_id());
        let unconfirmed = Unconfirmed { party, fingerprint, id, repeated: true, has_message_id };
        let unconfirmed = is_known.then_some(unconfirmed);
        Submitted::Stored { id, unconfirmed }
    }

    /// Stores the per-recipient messages of a pickup file, except for those that `progress` marks
    /// as stored. Ids are consecutive from `first`; a message whose id the queue already has is not
    /// stored again.
    pub(crate) async fn submit_file(
        &self,
        config: &Config,
        owner: BodyOwner,
        batch: &Batch,
        text: &ByteLease,
        first: MessageId,
        progress: &mut Progress,
    ) -> Result<(), BatchError> {
        let at = Timestamp::now();
        let terms = ExpandOptions {
            date: received::date(at),
            expands_undefined: config.server.mailmerge_expands_undefined,
        };
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let (channel, request) = (SubmitChannel::Pickup, RequestOptions::default());
        let passage = ConnectionInfo { channel, client: here, local: here, owner, request };
        let (shared, findings) = (self, None);
        let merge = Merge { shared, config, passage, batch, text, findings, terms, first, at };
        let by_class = |reply: Reply| match reply.is_transient() {
            true => BatchError::Failed(reply),
            false => BatchError::Refused(reply),
        };
        let mut plan = merge.check().await.map_err(by_class)?;
        merge.admit(&mut plan, progress).await.map_err(BatchError::Failed)?;
        merge.scan(&mut plan, progress).await.map_err(by_class)?;
        merge.store(&plan, progress).await.map_err(BatchError::Failed)
    }
}

/// Why not all messages of a pickup file were stored.
#[derive(Debug)]
pub(crate) enum BatchError {
    /// The file was rejected permanently.
    Refused(Reply),
    /// Storing failed and can be retried. Some messages may have been stored.
    Failed(Reply),
}

/// The indexes of the messages of a merge that are known to be stored.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// All messages before this index are stored.
    from: usize,
    /// Indexes of further stored messages, at or after `from`.
    others: Vec<usize>,
}

/// A merge that is being stored in the queue.
struct Merge<'a> {
    shared: &'a IngressContext,
    config: &'a Config,
    passage: ConnectionInfo,
    batch: &'a Batch,
    /// The memory lease held for the batch.
    text: &'a ByteLease,
    findings: Option<&'a CheckResults>,
    terms: ExpandOptions,
    /// The id of the first message. The other ids follow consecutively.
    first: MessageId,
    at: Timestamp,
}

/// The results for all messages of a merge, and the lease for their memory.
struct ScanResults {
    messages: Vec<Scanned>,
    _lease: ByteLease,
}

/// The messages that a merge expands to: one per recipient, followed by their `bcc` copies.
#[derive(Default)]
struct MergePlan {
    sizes: Vec<u64>,
    /// Indexes of the recipients whose messages get a separate `bcc` copy.
    copies: Vec<usize>,
    /// The room for all messages within their tenant's limits.
    reservation: Reservation,
    /// The content filters, until they have run, and then their results.
    chain: Option<Chain>,
    scanned: Option<ScanResults>,
}

/// The template that the messages of a merge share in the store, and the lease for its text.
struct SharedTemplate<'a> {
    scanned: ScannedTemplate<'a>,
    _lease: ByteLease,
}

/// Lets other connections on this thread run while a merge is checked or built. Yielding after
/// every message would cost more than the check, because the runtime polls its sockets each time.
struct Pacer<'a> {
    party: &'a Party,
    bytes: u64,
}

impl Pacer<'_> {
    async fn count(&mut self, message_bytes: u64) {
        self.bytes += message_bytes.max(CHECKED_BYTES / CHECKED_MESSAGES);
        if self.bytes >= CHECKED_BYTES {
            self.bytes = 0;
            take_turns(self.party).await;
        }
    }
}

impl Merge<'_> {
    /// Checks that every message is acceptable, and computes their sizes.
    async fn check(&self) -> Result<MergePlan, Reply> {
        self.text.unless_revoked(Box::pin(self.check_all())).await?
    }

    async fn check_all(&self) -> Result<MergePlan, Reply> {
        let max = self.memory_limit();
        let max = self.batch.settings.max_message_size_bytes.map_or(max, |own| own.min(max));
        let (mut plan, mut pacer) = (MergePlan::default(), self.pacer());
        // The sizes come first, so that nothing of an oversized merge is expanded.
        let mut sizes = SizeCheck::new(self.batch, &self.terms, max);
        for personal in &self.batch.recipients {
            let size_bytes = sizes.add(personal)?;
            plan.sizes.push(size_bytes);
            pacer.count(size_bytes).await;
        }
        for (number, personal) in self.batch.recipients.iter().enumerate() {
            let reception = self.reception(number);
            let mut header = self.batch.header(personal, &self.terms);
            if let Some(personaliser) = self.passage.request.personaliser.clone() {
                let building = personaliser.personalise(self.turn(), (number, false), &mut header);
                plan.sizes[number] = building.await?.size_bytes;
            }
            reception.check(&header)?;
            if reception.needs_separate_copy(header) {
                plan.copies.push(number);
            }
            pacer.count(plan.sizes[number]).await;
        }
        let copied: Vec<u64> = plan.copies.iter().map(|copy| plan.sizes[*copy]).collect();
        plan.sizes.extend(copied);
        let tenant = self.passage.request.tenant.as_deref();
        let chain = Chain::of(self.config, &self.shared.tenants, tenant, &self.batch.settings)?;
        plan.chain = chain.map(|chain| chain.with_session(self.passage.request.session.clone()));
        Ok(plan)
    }

    async fn scan_and_store(&self, plan: &mut MergePlan) -> Result<(), Reply> {
        self.scan(plan, &Progress::default()).await?;
        self.store(plan, &mut Progress::default()).await
    }

    /// Reserves room for all messages that are not stored yet, so that no limit of their tenant
    /// stops the merge halfway.
    async fn admit(&self, plan: &mut MergePlan, progress: &Progress) -> Result<(), Reply> {
        let all = &self.shared.tenants;
        let tenant = all.find(self.passage.request.tenant.as_deref(), &self.batch.settings)?;
        if let Some(tenant) = &tenant {
            all.check_disk(&*self.shared.inbox, &tenant.value.name)?;
        }
        let Some(tenant) = tenant.filter(|tenant| tenants::has_limits(&tenant.value)) else {
            return Ok(());
        };
        let (mut volumes, mut pacer) = (vec![Volume::default(); plan.sizes.len()], self.pacer());
        for number in (progress.from..volumes.len()).filter(|n| !progress.others.contains(n)) {
            let copy = number.checked_sub(self.batch.recipients.len());
            let recipient = copy.map_or(number, |copy| plan.copies[copy]);
            let mut header = self.batch.header(&self.batch.recipients[recipient], &self.terms);
            self.personalise((recipient, false), &mut header).await?;
            header.choices.is_copy = copy.is_some();
            volumes[number] = self.reception(number).measure(header, plan.sizes[number])?;
            pacer.count(plan.sizes[number]).await;
        }
        let (tenant, volumes) = (Some(tenant.value.name.as_str()), &volumes[..]);
        let demand = Demand { tenant, first: self.first, volumes };
        plan.reservation = all.admit(&*self.shared.inbox, demand).await?;
        Ok(())
    }

    async fn fingerprint(&self) -> Fingerprint {
        let (mut hasher, mut pacer) = (MergeHasher::new(self.passage.client), self.pacer());
        for personal in &self.batch.recipients {
            pacer.count(hasher.add(personal)).await;
        }
        let tenant = tenants::name_of(self.passage.request.tenant.as_deref(), &self.batch.settings);
        hasher.finish(self.batch).within_tenant(tenant).with_timing(self.passage.request.timing)
    }

    /// Whether the template has a `Message-ID`.
    fn has_message_id(&self) -> bool {
        let header = self.batch.header(&self.batch.recipients[0], &self.terms);
        message_id(&header.body[HEADROOM_BYTES..]).is_some()
    }

    /// Scans the template, unless storing it once would save nothing or there is no memory for its
    /// text. Without it, the store treats the messages like any others.
    fn shared_template(&self, plan: &MergePlan) -> Option<SharedTemplate<'_>> {
        let template_bytes: u64 = self.batch.parts.values().map(|part| part.len() as u64).sum();
        if plan.sizes.len() < MIN_TEMPLATE_MESSAGES
            || self.passage.request.personaliser.is_some()
            || plan.sizes.iter().sum::<u64>() <= template_bytes
        {
            return None;
        }
        let (mut lease, bytes) =
            (self.text.derive(), ScannedTemplate::copied_bytes(self.batch) as u64);
        // The other half of the limit is promised to groups.
        let total = self.shared.admission.bytes_in_flight() + bytes;
        if bytes > 0 && (total > self.memory_limit() / 2 || !lease.resize(bytes)) {
            return None;
        }
        Some(SharedTemplate { scanned: ScannedTemplate::new(self.batch)?, _lease: lease })
    }

    /// Stores the messages that are still missing, and records them in `progress`.
    async fn store(&self, plan: &MergePlan, progress: &mut Progress) -> Result<(), Reply> {
        let (sizes, template) = (&plan.sizes, self.shared_template(plan));
        let max_bytes = merge_budget::max_group_bytes(self.memory_limit());
        while progress.from < sizes.len() {
            let end = progress.from + group_len(&sizes[progress.from..], max_bytes);
            let mut missing: Vec<usize> = (progress.from..end).collect();
            missing.retain(|number| !progress.others.contains(number));
            let mut failure = None;
            for stored in self.store_group(&missing, plan, template.as_ref()).await {
                match stored {
                    Ok(number) => progress.others.push(number),
                    Err(reply) => failure = failure.or(Some(reply)),
                }
            }
            if let Some(reply) = failure {
                let (id, all) = (self.first, sizes.len());
                let stored = progress.from + progress.others.len();
                warn!(
                    "merge {id} is incomplete: {stored} of {all} messages are known to be stored"
                );
                return Err(reply);
            }
            progress.from = end;
            progress.others.retain(|number| *number >= end);
        }
        Ok(())
    }

    /// Submits messages together, so that they share log entries. Waits for all results, because
    /// some messages may be stored even if others fail.
    async fn store_group(
        &self,
        numbers: &[usize],
        plan: &MergePlan,
        template: Option<&SharedTemplate<'_>>,
    ) -> Vec<Result<usize, Reply>> {
        let bytes = numbers.iter().map(|number| plan.sizes[*number]).sum();
        let (merges, size) = (&self.shared.admission.merges, (numbers.len() as u64, bytes));
        let reserving = merges.reserve(self.text.party(), size, self.memory_limit());
        let reserving = pin!(tokio::time::timeout(self.patience(), reserving));
        let Ok(Ok(share)) = self.text.unless_revoked(reserving).await else {
            return vec![Err(busy())];
        };
        let pacer = &Mutex::new(self.pacer());
        let mut storing = pin!(join_all(numbers.iter().map(|&number| async move {
            // While one message yields, the later ones wait for the lock.
            pacer.lock().await.count(plan.sizes[number]).await;
            self.store_one(number, plan, template).await
        })));
        let slow = self.shared.commit_timeouts.slow;
        if let Ok(results) = tokio::time::timeout(slow, &mut storing).await {
            return results;
        }
        // A stalled partition must not block other merges. The messages keep their memory leases.
        drop(share);
        storing.await
    }

    /// Builds a message, and lists the pieces of it that come from the template.
    async fn build(
        &self,
        number: usize,
        plan: &MergePlan,
        template: Option<&SharedTemplate<'_>>,
    ) -> Result<(Incoming, Vec<CopiedText>), Reply> {
        let copy = number.checked_sub(self.batch.recipients.len());
        let recipient = copy.map_or(number, |copy| plan.copies[copy]);
        let (personal, size_bytes) = (&self.batch.recipients[recipient], plan.sizes[number]);
        let (mut incoming, copied) = match template {
            Some(template) => template.scanned.message(personal, &self.terms, size_bytes),
            None => (self.batch.message(personal, &self.terms, size_bytes), Vec::new()),
        };
        incoming.choices.is_copy = copy.is_some();
        let personalised = self.personalise((recipient, true), &mut incoming).await?;
        Ok((incoming, personalised.map_or(copied, |it| it.copied)))
    }

    /// Renders a recipient's message, if the merge is a request with templates.
    async fn personalise(
        &self,
        recipient_and_is_whole: (usize, bool),
        incoming: &mut Incoming,
    ) -> Result<Option<Personalised>, Reply> {
        let Some(personaliser) = self.passage.request.personaliser.clone() else { return Ok(None) };
        let building = personaliser.personalise(self.turn(), recipient_and_is_whole, incoming);
        self.text.unless_revoked(building).await?.map(Some)
    }

    /// Stores one message and returns its index.
    async fn store_one(
        &self,
        number: usize,
        plan: &MergePlan,
        template: Option<&SharedTemplate<'_>>,
    ) -> Result<usize, Reply> {
        let amendments = match plan.scanned.as_ref().map(|all| &all.messages[number]) {
            Some(Scanned::AlreadyStored) => return Ok(number),
            Some(Scanned::Passed(amendments)) => Some(amendments),
            None => None,
        };
        let shared = self.shared;
        let mut lease = self.text.derive();
        if !lease.grow(plan.sizes[number]).await || shared.inbox.pressure() != Pressure::Normal {
            return Err(busy());
        }
        let (incoming, copied) = self.build(number, plan, template).await?;
        let mut submission = self.reception(number).compose_amended(incoming, amendments)?;
        let personaliser = self.passage.request.personaliser.as_ref();
        let common = personaliser.filter(|_| plan.sizes.len() >= MIN_TEMPLATE_MESSAGES);
        let text = template.map(|it| it.scanned.text()).or(common.map(|it| it.common_text()));
        let merge = text.and_then(|text| merged_body(text, copied, &submission.body));
        // The segments count as message bytes. A message can be stored without them.
        let merge = merge.filter(|merge| {
            lease.resize(plan.sizes[number] + size_of_val(&*merge.segments) as u64)
        });
        shared.finalize_queues(self.config, &mut submission).await;
        let copy = number.checked_sub(self.batch.recipients.len());
        let recipient = copy.map_or(number, |copy| plan.copies[copy]);
        attach_annotation(&self.passage, &mut submission, self.first, recipient);
        let (recipients, size_bytes) =
            (submission.envelope.recipients.len(), submission.envelope.size_bytes);
        let sharing = Sharing { owner: self.passage.owner, merge };
        let is_keyed = self.passage.request.keyed_id.is_some();
        let id_source = if is_keyed { IdSource::IdempotencyKey } else { IdSource::Repeatable };
        let storing = shared.commit(submission, &plan.reservation, sharing, id_source);
        let storing = tokio::time::timeout(self.patience(), storing);
        let accepted =
            storing.await.map_err(|_| commit_timeout_reply())?.map_err(|error| refusal(&error))?;
        if !accepted.repeated {
            shared.counters.record_message(recipients, size_bytes);
        }
        Ok(number)
    }

    /// How long a group may wait for memory, and a message for its commit.
    fn patience(&self) -> Duration {
        self.shared.commit_timeouts.slow + self.shared.commit_timeouts.give_up
    }

    fn pacer(&self) -> Pacer<'_> {
        Pacer { party: self.text.party(), bytes: 0 }
    }

    /// The threads that render templates, and the party whose turns the merge uses there.
    fn turn(&self) -> (&Workers, &Party) {
        (&self.shared.admission.workers, self.text.party())
    }

    fn memory_limit(&self) -> u64 {
        self.batch.settings.share_of(self.config.server.max_bytes_in_flight)
    }

    fn reception(&self, number: usize) -> Reception<'_> {
        // Every message keeps the timestamp of the first id. The partition that detects duplicates
        // of a message depends on that timestamp, so it stays the same too.
        let id = MessageId::new(self.first.time(), self.first.0.wrapping_add(number as u128));
        self.shared.reception(self.config, &self.passage, self.findings, id, self.at)
    }
}

/// How many messages to build in the next group. Always at least one.
fn group_len(sizes: &[u64], max_bytes: u64) -> usize {
    let mut sum = 0_u64;
    let fits = sizes.iter().take(MAX_GROUP_MESSAGES).take_while(|size| {
        sum = sum.saturating_add(**size);
        sum <= max_bytes
    });
    fits.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_bounded_by_number_and_size() {
        const MAX_GROUP_BYTES: u64 = 1000;
        let group_len = |sizes: &[u64]| group_len(sizes, MAX_GROUP_BYTES);
        assert_eq!(group_len(&[1; 1000]), MAX_GROUP_MESSAGES);
        assert_eq!(group_len(&[1; 3]), 3);
        assert_eq!(group_len(&[MAX_GROUP_BYTES / 2, MAX_GROUP_BYTES / 2, 1]), 2);
        assert_eq!(group_len(&[u64::MAX, 1]), 1, "a large message gets its own group");
        assert_eq!(group_len(&[1, u64::MAX]), 1);
    }
}
