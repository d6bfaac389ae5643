//! What a node remembers about one queue between its attempts, such as why it is deferred and how
//! its next connection should differ. No I/O.
//!
//! This state is kept only in memory, in a table of bounded size, so no mail may depend on it. If a
//! queue's entry is evicted, the queue at worst waits for its normal retry time, repeats a scan,
//! makes one more failed attempt, or sends a delay DSN one interval late.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::{GroupId, NodeId};
use convoy_message::Outcome;
use convoy_state::model::Wake;

use super::failed_nodes::{AvoidedNode, FIRST_WAIT};
use super::next_connection::Preference;
use super::stalls::Stalls;
use super::tls_search::TlsSearch;

/// A queue that needs a first connection twice within this time keeps idle ones for as long.
pub(crate) const RECONNECT_INTERVAL: Duration = Duration::from_secs(10);
/// Mail that another node has accepted may appear to be due this far in the future.
const CLOCK_SKEW: Duration = Duration::from_secs(1);

/// The row of one queue.
#[derive(Default)]
pub(crate) struct QueueMemory {
    /// Set while the queue is deferred because it has no usable source address.
    pub(crate) no_source: Option<NoSource>,
    /// Set while the queue waits for a source address to move or recover, with the reason.
    pub(crate) awaited_address: Option<String>,
    /// When a host was last unreachable from the node of the queue's source address alone.
    pub(crate) cut_off_at: Option<Instant>,
    /// Set while the TLS policy of the recipient domain blocks the queue.
    pub(crate) tls_search: Option<TlsSearch>,
    /// Set while new mail ends the queue's deferral (`retry-upon-new-mail`).
    pub(crate) early_retry: Option<EarlyRetry>,
    /// When the unreachable queue last sent the delay DSNs that were due.
    pub(crate) notified_at: Option<Timestamp>,
    /// What the next connection should do differently.
    pub(crate) preference: Option<Preference>,
    pub(crate) avoided: AvoidedNode,
    /// Until when one message of the blocked queue tries a second address, while the rest wait.
    pub(crate) second_address_until: Option<Instant>,
    pub(crate) stalls: Stalls,
    /// The address and name of the last server that has answered while a hold was active.
    pub(crate) server: (String, String),
    /// When a large message last waited in vain for `max-bytes-in-delivery`.
    pub(crate) starved_at: Option<Instant>,
    /// When the learned limit of a server last refused the queue a connection, and that limit.
    pub(crate) server_limit: Option<(Instant, u64)>,
    /// The most recipients for one transaction after a refusal of more, and until when.
    pub(crate) recipient_limit: Option<(usize, Instant)>,
    /// The nodes and hosts between which the queue may have connections open.
    open: Vec<((NodeId, SocketAddr), Weak<()>)>,
    /// When the queue last needed a connection while it had none.
    connected_at: Option<Instant>,
}

/// The state of a queue whose source addresses are on no live node, or whose proxies are all down.
/// `bulk::no_source_ip` scans such a queue.
pub(crate) struct NoSource {
    /// The reason for the deferral.
    outcome: Outcome,
    /// Whether the queue's hosts have only the address family that its virtual MTA lacks.
    pub(crate) lacks_family: bool,
    /// Whether a scan for new mail is already scheduled.
    pub(crate) is_scheduled: bool,
    /// For each partition, the Raft term and the due time up to which messages have been given the
    /// deferral reason.
    pub(crate) scanned_until: HashMap<GroupId, (u64, Timestamp)>,
}

/// The failure after which new mail makes a queue retry.
pub(crate) struct EarlyRetry {
    pub(crate) failed_at: Instant,
    /// Whether new mail has arrived, and the retry is already scheduled.
    pub(crate) is_scheduled: bool,
}

/// What a deferred queue does about new mail.
pub(crate) enum FollowUp {
    /// Gives the mail this reason for its deferral, or moves it to a queue that has an address.
    Scan(Outcome),
    /// Searches the mail for `TLS-Required: no`.
    TlsSearch,
    /// Tries the hosts again, which have failed at this time.
    Retry(Instant),
}

impl QueueMemory {
    /// Rows are evicted in this order: healthy queues, queues that have had a failure or have a
    /// connection, and queues that wait for a source address. A failure outlasts a queue's mail, so
    /// it must not rank above a connection.
    pub(super) fn importance(&self, now: Instant) -> usize {
        let awaits_address = self.no_source.is_some() || self.awaited_address.is_some();
        let is_in_use = self.preference.is_some()
            || self.tls_search.is_some()
            || self.early_retry.is_some()
            || self.notified_at.is_some()
            || self.cut_off_at.is_some()
            || self.avoided.at(now).is_some()
            || self.second_address_until > Some(now)
            || self.stalls.any()
            || self.open.iter().any(|(_, mark)| mark.strong_count() > 0);
        if awaits_address { 2 } else { usize::from(is_in_use) }
    }

    /// Records new work, and returns the follow-ups that are not scheduled yet.
    pub(super) fn woken(&mut self, wake: &Wake, now: Timestamp) -> impl Iterator<Item = FollowUp> {
        let schedule = |is_scheduled: &mut bool| !std::mem::replace(is_scheduled, true);
        let scan = self.no_source.as_mut().and_then(|it| {
            schedule(&mut it.is_scheduled).then(|| FollowUp::Scan(it.outcome.clone()))
        });
        let search = self.tls_search.as_mut().filter(|_| wake.due <= now).and_then(|it| {
            it.add_work(wake.group, wake.due);
            schedule(&mut it.is_scheduled).then_some(FollowUp::TlsSearch)
        });
        let retry = self.early_retry.as_mut();
        let retry = retry
            .filter(|_| wake.is_new && wake.due <= now + CLOCK_SKEW)
            .and_then(|it| schedule(&mut it.is_scheduled).then_some(FollowUp::Retry(it.failed_at)));
        scan.into_iter().chain(search).chain(retry)
    }

    /// Records that the queue is deferred for want of a source address. A queue that
    /// `lacks_family` is scanned from its start again, because a member of the pool may have become
    /// able to take its mail.
    pub(crate) fn lack_source(&mut self, outcome: &Outcome, lacks_family: bool) {
        let old = self.no_source.take();
        let is_scheduled = old.as_ref().is_some_and(|old| old.is_scheduled);
        let kept = old.filter(|old| !old.lacks_family && !lacks_family);
        let (outcome, scanned_until) = (outcome.clone(), kept.map(|old| old.scanned_until));
        let scanned_until = scanned_until.unwrap_or_default();
        self.no_source = Some(NoSource { outcome, lacks_family, is_scheduled, scanned_until });
    }

    /// Returns whether the queue was waiting for a source address, and so must be retried.
    pub(crate) fn end_wait_for_address(&mut self) -> bool {
        self.no_source.take().is_some() | self.awaited_address.take().is_some()
    }

    /// Forgets that the queue had no usable source address.
    pub(crate) fn regain_source(&mut self) {
        (self.no_source, self.awaited_address, self.cut_off_at) = (None, None, None);
    }

    /// Whether the queue has opened no connection since it was cut off, at most an hour ago.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off_at.is_some_and(|at| at.elapsed().as_secs() < 3600)
    }

    /// Like [`Self::is_cut_off`], for the last five minutes. An older failure is forgotten, so that
    /// the queue gets the mail of other pool members again.
    pub(crate) fn was_just_cut_off(&mut self) -> bool {
        self.cut_off_at.take_if(|at| at.elapsed().as_secs() >= 300);
        self.cut_off_at.is_some()
    }

    /// Lets one message try a second address. Returns false if another is doing so already.
    pub(crate) fn try_second_address(&mut self, now: Instant) -> bool {
        self.second_address_until.replace(now + FIRST_WAIT) <= Some(now)
    }

    /// Counts a connection as open until the result is dropped.
    pub(crate) fn mark_open(&mut self, node: NodeId, host: SocketAddr) -> Arc<()> {
        self.open.retain(|(_, mark)| mark.strong_count() > 0);
        self.open_mark(node, host).unwrap_or_else(|| {
            let mark = Arc::default();
            self.open.push(((node, host), Arc::downgrade(&mark)));
            mark
        })
    }

    /// The mark that the open connections from `node` to `host` share, if there are any.
    pub(crate) fn open_mark(&self, node: NodeId, host: SocketAddr) -> Option<Arc<()>> {
        self.open.iter().filter(|(ends, _)| *ends == (node, host)).find_map(|(_, it)| it.upgrade())
    }

    /// Records that the queue needs a first connection, and returns whether it has just needed
    /// another. Such a queue pays for a TLS handshake with every message. If many queues do, the
    /// handshakes slow the node down, which lengthens the intervals further.
    pub(crate) fn reconnects(&mut self, now: Instant) -> bool {
        self.connected_at.replace(now).is_some_and(|last| now < last + RECONNECT_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const NOW: Timestamp = Timestamp(200_000);

    /// The number of follow-ups for work that is due `in_s` seconds from now.
    fn woken(row: &mut QueueMemory, is_new: bool, in_s: u64) -> usize {
        let (queue, due) = ("x.example".parse().unwrap(), NOW + Duration::from_secs(in_s));
        row.woken(&Wake { group: GroupId(2), queue, due, is_new, arrivals: None }, NOW).count()
    }

    #[test]
    fn new_mail_triggers_one_retry_per_failure() {
        let row = &mut QueueMemory::default();
        assert_eq!(woken(row, true, 0), 0, "the queue is not deferred");
        for _failure in 0..2 {
            row.early_retry = Some(EarlyRetry { failed_at: monotonic(), is_scheduled: false });
            assert_eq!(woken(row, false, 0), 0, "a rescheduled recipient is not new mail");
            assert_eq!(woken(row, true, 60), 0, "the message is not due yet");
            assert_eq!(woken(row, true, 0), 1);
            assert_eq!(woken(row, true, 0), 0, "a retry is already scheduled");
        }
    }

    #[test]
    fn due_mail_triggers_one_search_of_a_queue_that_tls_blocks() {
        let row = &mut QueueMemory::default();
        assert_eq!(row.tls_search.insert(TlsSearch::default()).next(GroupId(2), 1), Timestamp(0));
        row.tls_search.as_mut().unwrap().advance(GroupId(2), Timestamp(300_000));
        assert_eq!(woken(row, true, 60), 0, "the message is not due yet");
        assert_eq!(woken(row, true, 0), 1);
        assert_eq!(woken(row, true, 0), 0, "a search is already scheduled");
        assert_eq!(row.tls_search.as_mut().unwrap().next(GroupId(2), 1), NOW);
    }

    #[test]
    fn a_path_is_open_until_its_last_connection_closes() {
        let (mut row, host) = (QueueMemory::default(), "192.0.2.1:25".parse().unwrap());
        let mut marks = vec![row.mark_open(NodeId(1), host), row.mark_open(NodeId(1), host)];
        assert!(row.open_mark(NodeId(2), host).is_none());
        for is_open in [true, false] {
            marks.pop();
            assert_eq!(row.open_mark(NodeId(1), host).is_some(), is_open);
        }
    }
}
