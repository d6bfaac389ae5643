//! Deduplication of submissions whose reply may have been lost (RFC 1047).
//!
//! A client that does not get the reply to a message sends it again. Such submissions are
//! remembered for a while, so that the retry is acknowledged without storing a second copy. A
//! message whose reply reached the client is not remembered, so deliberately sending it again
//! creates a second message.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::fair_share::{Decision, Ledger, Party, Policy, Ticket, Use};
use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;
use convoy_message::headers::Headers;
use convoy_message::schedule::Timing;
use convoy_smtp::merge::{Batch, MergeRecipient};
use convoy_smtp::server::{HEADROOM_BYTES, Incoming, MAX_HEADER_BYTES};
use sha2::{Digest, Sha256};

use super::header_options::has_value;

/// How long a submission is remembered. The queue must remember message ids for longer than this.
const LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of entries for this node's submissions. The party with the most loses its oldest.
const MAX_ENTRIES: u64 = 10_000;
/// Maximum number of entries from the other nodes. The oldest is evicted first.
const MAX_PEER_ENTRIES: u64 = 4 * MAX_ENTRIES;

/// A deduplication update about one submission, exchanged between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupUpdate {
    /// SHA-256 of the properties that identify a submission.
    pub fingerprint: [u8; 32],
    /// The id of the submission's message.
    pub id: MessageId,
    /// Whether to remember or forget the submission.
    pub fate: DedupStatus,
}

/// The status of a submission in a deduplication update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DedupStatus {
    /// The message is stored, but the client may not have received the reply.
    Stored,
    /// Forget the submission: it may not be stored, or the client has received the reply.
    Forgotten,
}

/// The other nodes of the cluster, on any of which a client may retry a submission.
pub trait DedupPeers: Send + Sync + 'static {
    /// Sends an update to the other nodes. Does not wait, and the update may be lost.
    fn tell(&self, told: DedupUpdate);
}

/// The `Message-ID` that the client has given a message. An empty one identifies nothing.
pub(crate) fn message_id(text: &[u8]) -> Option<String> {
    Headers::first(text, "message-id").filter(|id| has_value(id))
}

/// Identifies a submission by its client address, envelope, size and content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Distinguishes equal submissions of different tenants.
    pub(crate) fn within_tenant(self, tenant: Option<&str>) -> Self {
        let hash = |tenant| Sha256::new().chain_update(self.0).chain_update(tenant).finalize();
        tenant.map_or(self, |tenant| Self(hash(tenant).into()))
    }

    /// Distinguishes a request that is made again with other times, as after a cancellation.
    pub(crate) fn with_timing(self, timing: Timing) -> Self {
        if timing == Timing::default() {
            return self;
        }
        let times = [timing.start, timing.expiry].map(|it| it.unwrap_or_default().0.to_be_bytes());
        Self(Sha256::new().chain_update(self.0).chain_update(times.concat()).finalize().into())
    }

    /// Builds the update to send to the other nodes. A pending or unknown outcome is sent as
    /// `Forgotten`, because the other nodes could never learn the real outcome if this node failed.
    pub(crate) const fn to_update(self, id: MessageId, fate: Option<CommitState>) -> DedupUpdate {
        let fate = match fate {
            Some(CommitState::Stored) => DedupStatus::Stored,
            Some(CommitState::Pending | CommitState::Unknown) | None => DedupStatus::Forgotten,
        };
        DedupUpdate { fingerprint: self.0, id, fate }
    }

    /// Returns the fingerprint of a message, and whether the message has a `Message-ID`. Without a
    /// `Message-ID`, an identical message may be either a retry or a new message, unless this
    /// server asked the client to retry with a temporary error.
    pub(crate) fn of(client: IpAddr, incoming: &Incoming) -> (Self, bool) {
        let text = &incoming.body[HEADROOM_BYTES..];
        let start = &text[..text.len().min(MAX_HEADER_BYTES)];
        let message_id = message_id(start).unwrap_or_default();
        let mut hash = Sha256::new();
        add_address(&mut hash, client);
        let mut add = |part: &[u8]| add_to(&mut hash, part);
        add(message_id.as_bytes());
        let recipients = incoming.recipients.iter().map(|recipient| &recipient.address);
        for address in incoming.mail.path.address().into_iter().chain(recipients) {
            add(address.local().as_bytes());
            add(address.domain().as_bytes());
        }
        add(&text.len().to_be_bytes());
        add(&crc32fast::hash(text).to_be_bytes());
        (Self(hash.finalize().into()), !message_id.is_empty())
    }
}

/// Computes the fingerprint of a mail merge, covering its parts and all recipients with their
/// variables. It takes one recipient at a time, so that the caller can let other tasks run.
///
/// A merge without a `Message-ID` stays in the deduplication cache only as long as it is certain
/// that the client has not received the success reply.
pub(crate) struct MergeHasher(Sha256);

impl MergeHasher {
    pub(crate) fn new(client: IpAddr) -> Self {
        let mut hash = Sha256::new();
        add_to(&mut hash, b"merge");
        add_address(&mut hash, client);
        Self(hash)
    }

    /// Adds the next recipient, and returns the number of bytes in its values.
    pub(crate) fn add(&mut self, one: &MergeRecipient) -> u64 {
        let mut add = |part: &[u8]| add_to(&mut self.0, part);
        add(one.rcpt.address.to_string().as_bytes());
        add(one.sender.to_string().as_bytes());
        let mut bytes = 0;
        for (name, value) in one.variables.iter() {
            add(name.as_bytes());
            add(value.as_bytes());
            bytes += value.len() as u64;
        }
        // An empty field separates the recipients.
        add(b"");
        bytes
    }

    /// Adds the parts of the template.
    pub(crate) fn finish(mut self, batch: &Batch) -> Fingerprint {
        let mut add = |part: &[u8]| add_to(&mut self.0, part);
        for (number, part) in &batch.parts {
            add(&number.to_be_bytes());
            add(&part.len().to_be_bytes());
            add(&crc32fast::hash(part).to_be_bytes());
        }
        Fingerprint(self.0.finalize().into())
    }
}

fn add_address(hash: &mut Sha256, client: IpAddr) {
    match client {
        IpAddr::V4(client) => add_to(hash, &client.octets()),
        IpAddr::V6(client) => add_to(hash, &client.octets()),
    }
}

/// Hashes a field with a length prefix, so that different field lists cannot produce the same
/// input.
fn add_to(hash: &mut Sha256, part: &[u8]) {
    hash.update((part.len() as u64).to_be_bytes());
    hash.update(part);
}

/// The commit state of a submission whose reply did not reach the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitState {
    /// The commit is still in progress.
    Pending,
    /// The message is stored on a quorum.
    Stored,
    /// The message may or may not have been stored. It is safe to submit it again under the same
    /// id, because the queue ignores an id that it already has.
    Unknown,
}

/// A remembered submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DedupEntry {
    pub(crate) id: MessageId,
    pub(crate) fate: CommitState,
}

/// The cache of remembered submissions.
pub(crate) struct DedupCache {
    /// The submissions to this node, and those that the other nodes have announced. A fingerprint
    /// is in at most one of the two.
    tables: Mutex<[Table; 2]>,
}

impl Default for DedupCache {
    fn default() -> Self {
        Self { tables: Mutex::new([MAX_ENTRIES, MAX_PEER_ENTRIES].map(Table::new)) }
    }
}

impl DedupCache {
    /// Remembers a submission. Returns the one that was evicted before its time to make room.
    pub(crate) fn insert(
        &self,
        now: Instant,
        party: &Party,
        fingerprint: Fingerprint,
        token: DedupEntry,
    ) -> Option<(Fingerprint, MessageId)> {
        let [own, peers] = &mut *self.tables.lock();
        peers.remove(&fingerprint);
        own.insert(now, party, fingerprint, token)
    }

    /// Looks up the submission with this fingerprint, and removes it unless it is pending.
    pub(crate) fn take(&self, now: Instant, fingerprint: &Fingerprint) -> Option<DedupEntry> {
        self.tables.lock().iter_mut().find_map(|table| {
            table.expire(now);
            let token = table.slots.get(fingerprint)?.token;
            if token.fate != CommitState::Pending {
                table.remove(fingerprint);
            }
            Some(token)
        })
    }

    /// Updates the commit state of a submission; `None` removes the entry. Returns false if there
    /// is no entry with this fingerprint and id.
    pub(crate) fn resolve(
        &self,
        fingerprint: &Fingerprint,
        id: MessageId,
        fate: Option<CommitState>,
    ) -> bool {
        self.tables.lock().iter_mut().any(|table| {
            let slot = table.slots.get_mut(fingerprint).filter(|slot| slot.token.id == id);
            let Some(slot) = slot else { return false };
            match fate {
                Some(fate) => slot.token.fate = fate,
                None => _ = table.remove(fingerprint),
            }
            true
        })
    }

    /// Applies an update from another node.
    pub(crate) fn apply_update(&self, now: Instant, told: DedupUpdate) {
        let (fingerprint, id) = (Fingerprint(told.fingerprint), told.id);
        match told.fate {
            DedupStatus::Stored => {
                let [own, peers] = &mut *self.tables.lock();
                own.remove(&fingerprint);
                let token = DedupEntry { id, fate: CommitState::Stored };
                peers.insert(now, &Party::Operator, fingerprint, token);
            }
            DedupStatus::Forgotten => {
                let _unknown = self.resolve(&fingerprint, id, None);
            }
        }
    }
}

/// A bounded set of entries. Tickets are ordered by age.
struct Table {
    ledger: Ledger,
    slots: HashMap<Fingerprint, Slot>,
    ages: BTreeMap<Ticket, (Instant, Fingerprint)>,
    parties: HashMap<Party, BTreeSet<Ticket>>,
}

struct Slot {
    token: DedupEntry,
    party: Party,
    ticket: Ticket,
}

impl Table {
    fn new(capacity: u64) -> Self {
        let (slots, ages, parties) = Default::default();
        Self { ledger: Ledger::new(capacity, Policy::Revocation), slots, ages, parties }
    }

    fn insert(
        &mut self,
        now: Instant,
        party: &Party,
        fingerprint: Fingerprint,
        token: DedupEntry,
    ) -> Option<(Fingerprint, MessageId)> {
        self.expire(now);
        self.remove(&fingerprint);
        let (ticket, evicted) = match self.ledger.try_take(party, 1) {
            Some(ticket) => (ticket, None),
            None => (self.ledger.request(party, 1), self.evict_for(party)),
        };
        self.ledger.set_use(ticket, Use::Idle(now));
        self.slots.insert(fingerprint, Slot { token, party: party.clone(), ticket });
        self.ages.insert(ticket, (now, fingerprint));
        self.parties.entry(party.clone()).or_default().insert(ticket);
        evicted
    }

    /// Makes room for the request that waits. If no other party has to give way, the party's own
    /// oldest entry does.
    fn evict_for(&mut self, party: &Party) -> Option<(Fingerprint, MessageId)> {
        let victim = match self.ledger.poll() {
            Some(Decision::Revoked(ticket)) => ticket,
            Some(Decision::Granted(_)) | None => {
                let own = self.parties.get(party).and_then(BTreeSet::first);
                *own.or_else(|| self.ages.keys().next())?
            }
        };
        let (_, fingerprint) = *self.ages.get(&victim)?;
        let token = self.remove(&fingerprint)?;
        // What is left is the grant of the request.
        while self.ledger.poll().is_some() {}
        Some((fingerprint, token.id))
    }

    fn expire(&mut self, now: Instant) {
        while let Some((inserted_at, fingerprint)) = self.ages.values().next().copied()
            && now.saturating_duration_since(inserted_at) >= LIFETIME
        {
            self.remove(&fingerprint);
        }
    }

    fn remove(&mut self, fingerprint: &Fingerprint) -> Option<DedupEntry> {
        let Slot { token, party, ticket } = self.slots.remove(fingerprint)?;
        self.ledger.release(ticket);
        self.ages.remove(&ticket);
        if let Some(tickets) = self.parties.get_mut(&party) {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                self.parties.remove(&party);
            }
        }
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    fn test_fingerprint(n: u32) -> Fingerprint {
        let mut bytes = [0; 32];
        bytes[..4].copy_from_slice(&n.to_be_bytes());
        Fingerprint(bytes)
    }

    const STORED: DedupEntry = DedupEntry { id: MessageId(7), fate: CommitState::Stored };
    const PENDING: DedupEntry = DedupEntry { id: MessageId(8), fate: CommitState::Pending };

    #[test]
    fn updates_from_other_nodes_are_applied() {
        let (tokens, now) = (DedupCache::default(), monotonic());
        let stored = |n| test_fingerprint(n).to_update(PENDING.id, Some(CommitState::Stored));
        tokens.apply_update(now, stored(1));
        let taken = tokens.take(now, &test_fingerprint(1));
        assert_eq!(taken, Some(DedupEntry { id: PENDING.id, fate: CommitState::Stored }));
        tokens.apply_update(now, stored(2));
        tokens.apply_update(now, test_fingerprint(2).to_update(MessageId(99), None));
        assert!(
            tokens.take(now, &test_fingerprint(2)).is_some(),
            "an update for a different id removed the entry"
        );
        // An update removes the entry if the other node has forgotten the submission, and also if
        // its outcome there is pending or unknown.
        for (n, fate) in
            [(3, None), (4, Some(CommitState::Pending)), (5, Some(CommitState::Unknown))]
        {
            tokens.apply_update(now, stored(n));
            tokens.apply_update(now, test_fingerprint(n).to_update(PENDING.id, fate));
            assert_eq!(tokens.take(now, &test_fingerprint(n)), None, "{fate:?}");
        }
    }

    #[test]
    fn an_entry_is_used_once_and_expires_after_ten_minutes() {
        let (tokens, start) = (DedupCache::default(), monotonic());
        tokens.insert(start, &Party::Operator, test_fingerprint(1), STORED);
        assert_eq!(tokens.take(start, &test_fingerprint(2)), None);
        assert_eq!(tokens.take(start, &test_fingerprint(1)), Some(STORED));
        assert_eq!(tokens.take(start, &test_fingerprint(1)), None);

        tokens.insert(start, &Party::Operator, test_fingerprint(1), STORED);
        assert_eq!(tokens.take(start + LIFETIME, &test_fingerprint(1)), None);
    }

    /// If the queue forgot an id before this cache does, an in-doubt message that the client
    /// retries after about ten minutes would be stored twice.
    #[test]
    fn the_queue_remembers_ids_longer_than_the_cache() {
        // Allow a margin of 20 seconds for each of two delays. The cache entry may be recorded well
        // after the queue stored the message, because the reply to the commit is awaited first. The
        // client's retry may be delayed in the same way.
        let waits = Duration::from_secs(2 * 20);
        assert!(convoy_state::model::DEDUP_WINDOW > LIFETIME + waits);
    }

    #[test]
    fn a_pending_entry_stays_until_it_is_resolved() {
        let (tokens, now) = (DedupCache::default(), monotonic());
        tokens.insert(now, &Party::Operator, test_fingerprint(1), PENDING);
        assert_eq!(tokens.take(now, &test_fingerprint(1)), Some(PENDING));
        tokens.resolve(&test_fingerprint(1), MessageId(9), None);
        assert_eq!(
            tokens.take(now, &test_fingerprint(1)),
            Some(PENDING),
            "a different id must not resolve the entry"
        );
        tokens.resolve(&test_fingerprint(1), PENDING.id, Some(CommitState::Stored));
        assert_eq!(
            tokens.take(now, &test_fingerprint(1)).map(|t| t.fate),
            Some(CommitState::Stored)
        );

        tokens.insert(now, &Party::Operator, test_fingerprint(2), PENDING);
        tokens.resolve(&test_fingerprint(2), PENDING.id, None);
        assert_eq!(tokens.take(now, &test_fingerprint(2)), None);
    }

    #[test]
    fn the_party_with_the_most_entries_loses_its_oldest() {
        let (tokens, now) = (DedupCache::default(), monotonic());
        let [quiet, busy, late] = ["quiet", "busy", "late"].map(|name| Party::of(Some(name)));
        let insert = |party: &Party, n| tokens.insert(now, party, test_fingerprint(n), STORED);
        let max = u32::try_from(MAX_ENTRIES).unwrap();
        insert(&quiet, 0);
        assert!((1..max).all(|n| insert(&busy, n).is_none()));
        assert_eq!(insert(&busy, max), Some((test_fingerprint(1), STORED.id)));
        assert!(insert(&late, max + 1).is_some());
        assert_eq!(tokens.take(now, &test_fingerprint(1)), None);
        for n in [0, max + 1] {
            assert_eq!(tokens.take(now, &test_fingerprint(n)), Some(STORED));
        }
    }

    #[test]
    fn confirmed_submissions_and_those_of_other_nodes_evict_nothing() {
        let (tokens, now) = (DedupCache::default(), monotonic());
        tokens.insert(now, &Party::Operator, test_fingerprint(0), STORED);
        for n in 1..=u32::try_from(MAX_ENTRIES).unwrap() {
            tokens.insert(now, &Party::Operator, test_fingerprint(n), PENDING);
            assert!(tokens.resolve(&test_fingerprint(n), PENDING.id, None));
            tokens.apply_update(now, test_fingerprint(n).to_update(STORED.id, Some(STORED.fate)));
        }
        assert_eq!(tokens.take(now, &test_fingerprint(0)), Some(STORED));
    }
}
