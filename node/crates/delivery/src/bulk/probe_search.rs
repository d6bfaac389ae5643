//! Searches a queue for mail that can test why a provider throttles a source address.
//!
//! If all throttled mail had the same sender or recipient domain, only mail of other domains can
//! show whether the provider limits that domain or the address. Such mail may be far back in a long
//! queue. `destination::probes` sends what this search finds.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_message::Recipient;
use convoy_proto::shaping::Suspects;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{Due, OpenRecipient};
use futures_util::{StreamExt as _, stream};

use super::pages::Pages;
use crate::context::SharedContext;

/// Maximum pages read per partition in one search. The next search continues from there. Most
/// queues have no other mail, so the search is fast only while nothing can be sent.
const PAGES_MAX: usize = 2;
const PAGES_MAX_IF_BLOCKED: usize = 32;
/// How many messages are read concurrently.
const CONCURRENCY: usize = 16;

/// For each partition, the due time at which the next search begins.
pub(crate) type Positions = BTreeMap<GroupId, Timestamp>;

/// Recipients of one message that may serve as probes.
pub(crate) struct Found {
    /// The Raft term in which this node leads the message's partition.
    pub(crate) term: u64,
    pub(crate) first: Due,
    pub(crate) recipients: Vec<u16>,
    pub(crate) size_bytes: u32,
}

/// One search.
pub(crate) struct ProbeSearch {
    pub(crate) shared: Arc<SharedContext>,
    pub(crate) queue: QueueName,
    pub(crate) suspects: Vec<Suspects>,
    /// The number of recipients that are still wanted.
    pub(crate) wanted: usize,
    /// Whether one of the queue's addresses is blocked.
    pub(crate) is_blocked: bool,
}

impl ProbeSearch {
    /// The next search begins at the first recipient that this one finds, which may not be sent.
    pub(crate) async fn run(mut self, mut positions: Positions) -> (Vec<Found>, Positions) {
        let mut found = Vec::new();
        for (group, term) in self.shared.store.source.led() {
            let from = positions.entry(group).or_default();
            let of_group = self.group(group, term, from).await;
            *from = of_group.first().map_or(*from, |one| one.first.at);
            found.extend(of_group);
        }
        (found, positions)
    }

    async fn group(&mut self, group: GroupId, term: u64, from: &mut Timestamp) -> Vec<Found> {
        let (mut found, mut pages) =
            (Vec::new(), Pages::new(&self.queue, group, *from, Timestamp::now()));
        for _ in 0..if self.is_blocked { PAGES_MAX_IF_BLOCKED } else { PAGES_MAX } {
            if self.wanted == 0 {
                break;
            }
            let Some(page) = pages.next(&self.shared.store).await else { break };
            *from = pages.from.or(page.last().map(|row| Timestamp(row.at.0 + 1))).unwrap_or(*from);
            let of_page = self.page(term, &page).await;
            self.wanted -= of_page.iter().map(|one| one.recipients.len()).sum::<usize>();
            found.extend(of_page);
        }
        found
    }

    async fn page(&self, term: u64, rows: &[Due]) -> Vec<Found> {
        let messages =
            rows.chunk_by(|a, b| (a.locator, a.at, &a.lane) == (b.locator, b.at, &b.lane));
        let mut reads =
            stream::iter(messages.map(|rows| self.message(term, rows))).buffered(CONCURRENCY);
        let (mut found, mut wanted) = (Vec::new(), self.wanted);
        while wanted > 0
            && let Some(read) = reads.next().await
        {
            let Some(mut one) = read else { continue };
            one.recipients.truncate(wanted);
            wanted -= one.recipients.len();
            found.push(one);
        }
        found
    }

    async fn message(&self, term: u64, rows: &[Due]) -> Option<Found> {
        let SharedContext { store, content, shaping, .. } = &*self.shared;
        let (first, numbers) = (&rows[0], Vec::from_iter(rows.iter().map(|row| row.recipient)));
        let (stored, senders) = content.senders.read(store, first.locator, &numbers).await?;
        let (held, controllers) =
            (PauseMatcher::new(&store.pause_rules.borrow()), shaping.controllers());
        let is_probe = |recipient: &Recipient| {
            let domain = recipient.address.domain_key();
            let covers = |one: &Suspects| {
                one.has_tenant(&senders.tenant)
                    && one.covers(&senders.author, &senders.envelope, &domain)
            };
            !self.suspects.iter().all(covers)
                && !held.holds_recipient(&stored.envelope, recipient)
                && controllers.narrow_for(&self.queue.domain, &senders, &domain).next().is_none()
        };
        let number = |one: &OpenRecipient| one.recipient;
        let open = stored.waiting.iter().map(number);
        let recipients: Vec<_> = open.filter(|it| is_probe(stored.recipient(*it))).collect();
        let size_bytes = stored.envelope.size_bytes.try_into().unwrap_or(u32::MAX);
        (!recipients.is_empty()).then(|| Found {
            term,
            first: first.clone(),
            recipients,
            size_bytes,
        })
    }
}
