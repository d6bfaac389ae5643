//! The condition of this node's machine, and the latest reports of the other nodes.
//!
//! The component that measures something writes it here. The probes exchange the reports, and the
//! [`Judgement`] says what follows from them. Nothing here is replicated or stored.

mod acceptance;
mod judgement;
mod process;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_proto::machine::{
    Cause, Dependency, Impairment, Link, MachineReport, Outage, Refusal, RefusalReason, Silence,
};

pub use self::judgement::{Fitness, Hindrance, Job, Judgement};
use self::judgement::{Pair, Reports};
pub use self::process::Process;
use crate::watchdog::Watchdog;

/// A node that has not answered for this long has no report.
const MAX_AGE: Duration = Duration::from_secs(5);
/// The number of probes whose median is a link's round-trip time.
const ROUND_TRIPS: usize = 5;
/// How long a link must be missing between two running nodes to count as cut. The nodes notice a
/// start or a crash up to two probes apart.
const CUT_AFTER: Duration = Duration::from_secs(3);
/// Two checks of the node's readiness within this time mean that a load balancer watches it.
const BALANCER_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node must refuse mail that another accepts before its floating listeners move.
const LASTING_REFUSAL: Duration = Duration::from_secs(5);
/// How long a judgement is reused while no report changes.
const JUDGEMENT_AGE: Duration = Duration::from_millis(200);

/// One answer to a probe.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The node's report. A node of release 0.2.0 or earlier sends none.
    pub report: Option<MachineReport>,
    /// When the answer arrived.
    pub received: Instant,
    /// How long the answer took.
    pub round_trip: Duration,
}

#[derive(Debug)]
struct Peer {
    latest: Answer,
    round_trips: VecDeque<Duration>,
}

impl Peer {
    fn is_recent(&self) -> bool {
        monotonic().saturating_duration_since(self.latest.received) < MAX_AGE
    }

    fn round_trip(&self) -> Duration {
        let mut sorted: Vec<Duration> = self.round_trips.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or_default()
    }
}

/// When a node last answered, or else when it was first probed.
#[derive(Clone, Copy, Debug)]
struct Contact {
    at: Instant,
    time: Timestamp,
    has_answered: bool,
}

impl Contact {
    fn now(has_answered: bool) -> Self {
        Self { at: monotonic(), time: Timestamp::now(), has_answered }
    }

    /// Whether the node has stopped answering, but its last report still counts.
    fn is_quiet(&self, now: Instant) -> bool {
        self.has_answered && (self.at + CUT_AFTER..self.at + MAX_AGE).contains(&now)
    }
}

#[derive(Debug, Default)]
struct Judging {
    latest: Option<(Instant, Arc<Judgement>)>,
    /// Since when each missing link has been missing.
    missing_links: BTreeMap<Pair, Instant>,
}

/// What one node knows about its own machine and those of the others.
#[derive(Debug, Default)]
pub struct MachineHealth {
    own: Mutex<MachineReport>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// The nodes that are probed.
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
    judging: Mutex<Judging>,
    /// When the node's readiness was last checked, and when before that.
    readiness_checks: Mutex<[Option<Instant>; 2]>,
    /// Since when a fault has made this node refuse mail that another accepts.
    refusing_since: Mutex<Option<Instant>>,
    watchdog: Watchdog,
    process: Process,
}

impl MachineHealth {
    /// The watchdog of this node's tasks.
    pub const fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    /// The state of this node's process.
    pub const fn process(&self) -> &Process {
        &self.process
    }

    /// Changes this node's report.
    pub fn update(&self, change: impl FnOnce(&mut MachineReport)) {
        change(&mut self.own.lock());
        self.judging.lock().latest = None;
    }

    /// Declares this node unfit to lead `groups`, or any group if there are none. It replaces an
    /// earlier impairment with the same cause.
    pub fn impair(&self, cause: Cause, groups: &[GroupId], detail: String) {
        let groups = groups.iter().map(|group| group.0).collect();
        self.update(|MachineReport { impairments, .. }| {
            impairments.retain(|known| known.cause() != cause);
            impairments.push(Impairment { cause: cause.into(), groups, detail });
            impairments.sort_by_key(|known| known.cause);
        });
    }

    /// Withdraws the impairment with this cause, if there is one.
    pub fn recover(&self, cause: Cause) {
        self.update(|report| report.impairments.retain(|known| known.cause() != cause));
    }

    /// Replaces the outage of `kind` that has this subject. Returns the earlier one.
    pub fn set_outage(
        &self,
        kind: Dependency,
        subject: &str,
        outage: Option<Outage>,
    ) -> Option<Outage> {
        let mut earlier = None;
        self.update(|MachineReport { outages, .. }| {
            let is_same = |one: &mut Outage| one.dependency() == kind && one.subject == subject;
            earlier = outages.extract_if(.., is_same).last();
            outages.extend(outage);
            outages.sort_by_key(|one| one.dependency);
        });
        earlier
    }

    /// Puts the result of [`Judgement::own_refusal`] into this node's report. Call it every second.
    /// An overload of all nodes never counts as lasting, because moving clients would not help.
    pub fn publish_refusal(&self, reason: Option<RefusalReason>) {
        let accepts = |it: MachineReport| it.is_accepting && acceptance::reason(&it).is_none();
        let is_alone = reason.is_some_and(RefusalReason::is_fault)
            && self.answers().into_values().filter_map(|answer| answer.report).any(accepts);
        let (mut since, now) = (self.refusing_since.lock(), monotonic());
        *since = is_alone.then_some(since.unwrap_or(now));
        let has_lasted = since.is_some_and(|since| since + LASTING_REFUSAL <= now);
        let refusal = reason.map(|reason| Refusal { reason: reason.into(), has_lasted });
        self.update(|report| report.refusal = refusal);
    }

    /// What each node can do, as seen from this node, `me`. This call is cheap.
    pub fn judgement(&self, me: NodeId) -> Arc<Judgement> {
        let (mut judging, now) = (self.judging.lock(), monotonic());
        if let Some((_, latest)) = judging.latest.as_ref().filter(|it| now < it.0 + JUDGEMENT_AGE) {
            return Arc::clone(latest);
        }
        let contacts = self.contacts.lock().clone();
        let silent = contacts.iter().filter(|(_, contact)| contact.at + MAX_AGE <= now);
        let answers = self.answers().into_iter().map(|(node, answer)| (node, answer.report));
        let reports = Reports {
            me,
            by_node: answers.chain([(me, Some(self.own()))]).collect(),
            silent: silent.map(|(node, _)| *node).collect(),
        };
        let since = |link| (link, judging.missing_links.get(&link).copied().unwrap_or(now));
        // The last report of a node that has crashed shows neither that a link stays missing, nor
        // that a node which it used to reach still runs.
        let mut current = reports.clone();
        current.by_node.retain(|node, _| !contacts.get(node).is_some_and(|it| it.is_quiet(now)));
        judging.missing_links = current.missing_links().into_iter().map(since).collect();
        let cuts = judging.missing_links.iter().filter(|(_, since)| **since + CUT_AFTER <= now);
        let cuts: BTreeSet<Pair> = cuts.map(|(link, _)| *link).collect();
        let judgement = Arc::new(Judgement::new(reports, cuts));
        judging.latest = Some((now, Arc::clone(&judgement)));
        judgement
    }

    /// This node's report, without `system_time_ms`.
    pub fn own(&self) -> MachineReport {
        let link = |(node, round_trip): (NodeId, Duration)| Link {
            node: node.0,
            round_trip_us: u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX),
        };
        let links = self.round_trips().into_iter().map(link).collect();
        let duplicates = self.process.duplicates(monotonic());
        MachineReport { links, duplicates, ..self.own.lock().clone() }
    }

    /// The fault of this node's machine that concerns its replica of `group`.
    pub fn own_impairment(&self, group: GroupId) -> Option<Impairment> {
        judgement::impairments(&self.own.lock(), group).next().cloned()
    }

    /// Records that a client has asked whether this node is ready. A burst counts once.
    pub fn note_readiness_check(&self) {
        let (mut checks, now) = (self.readiness_checks.lock(), monotonic());
        if checks[0].is_none_or(|last| now >= last + Duration::from_millis(900)) {
            *checks = [Some(now), checks[0]];
        }
    }

    /// Whether something keeps checking this node's readiness, as a load balancer does.
    pub fn has_balancer(&self) -> bool {
        self.readiness_checks.lock()[1].is_some_and(|at| monotonic() < at + BALANCER_INTERVAL)
    }

    /// Records that the probes of a node begin.
    pub fn expect_answers(&self, node: NodeId) {
        self.contacts.lock().entry(node).or_insert_with(|| Contact::now(false));
    }

    /// Records that a node is no longer probed.
    pub fn forget(&self, node: NodeId) {
        self.contacts.lock().remove(&node);
        self.peers.lock().remove(&node);
    }

    /// The time since a node's last answer, however short. `None` if the node is not probed.
    pub fn silence(&self, node: NodeId) -> Option<Silence> {
        let Contact { time: since, has_answered: is_exact, .. } =
            *self.contacts.lock().get(&node)?;
        let duration_s = Timestamp::now().since(since).as_secs();
        Some(Silence { node: node.0, since_ms: since.as_millis(), is_exact, duration_s })
    }

    /// Records a node's answer to a probe.
    pub fn record(&self, node: NodeId, latest: Answer) {
        self.contacts.lock().insert(node, Contact::now(true));
        let mut peers = self.peers.lock();
        peers.retain(|_, peer| peer.is_recent());
        let mut round_trips = peers.remove(&node).map(|peer| peer.round_trips).unwrap_or_default();
        round_trips.push_front(latest.round_trip);
        round_trips.truncate(ROUND_TRIPS);
        peers.insert(node, Peer { latest, round_trips });
        drop(peers);
        self.judging.lock().latest = None;
    }

    /// The latest answer of each node that has answered recently.
    pub fn answers(&self) -> BTreeMap<NodeId, Answer> {
        self.recent(|peer| peer.latest.clone())
    }

    /// The round-trip time to each node that has answered recently.
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.recent(Peer::round_trip)
    }

    fn recent<T>(&self, read: impl Fn(&Peer) -> T) -> BTreeMap<NodeId, T> {
        let peers = self.peers.lock();
        let recent = peers.iter().filter(|(_, peer)| peer.is_recent());
        recent.map(|(node, peer)| (*node, read(peer))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(report: MachineReport, round_trip_ms: u64) -> Answer {
        let round_trip = Duration::from_millis(round_trip_ms);
        Answer { report: Some(report), received: monotonic(), round_trip }
    }

    #[test]
    fn an_impairment_applies_only_to_its_groups_until_it_is_withdrawn() {
        let health = MachineHealth::default();
        let cause = |group| health.own_impairment(group).map(|one| one.cause());
        health.impair(Cause::StalledRole, &[GroupId::META], String::new());
        assert_eq!(cause(GroupId::META), Some(Cause::StalledRole));
        assert_eq!(cause(GroupId::ACCOUNTING), None);
        health.impair(Cause::WrongClock, &[], String::new());
        health.recover(Cause::StalledRole);
        assert_eq!(cause(GroupId::META), Some(Cause::WrongClock));
        assert_eq!(cause(GroupId::ACCOUNTING), Some(Cause::WrongClock));
    }

    #[test]
    fn one_late_answer_does_not_change_the_round_trip_time() {
        let health = MachineHealth::default();
        for round_trip_ms in [30, 31, 900] {
            health.record(NodeId(2), answer(MachineReport::default(), round_trip_ms));
        }
        assert_eq!(health.own().links, [Link { node: 2, round_trip_us: 31_000 }]);
    }

    #[test]
    fn a_silence_is_exact_only_after_an_answer() {
        let (health, node) = (MachineHealth::default(), NodeId(2));
        let is_exact = || health.silence(node).map(|silence| silence.is_exact);
        assert_eq!(is_exact(), None);
        health.expect_answers(node);
        assert_eq!(is_exact(), Some(false));
        health.record(node, answer(MachineReport::default(), 1));
        health.expect_answers(node);
        assert_eq!(is_exact(), Some(true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_link_is_cut_only_if_both_nodes_still_answer() {
        for is_running in [true, false] {
            let (health, mut was_cut) = (MachineHealth::default(), false);
            for second in 0..10 {
                // The other node has not reached this one yet.
                if is_running || second == 0 {
                    health.record(NodeId(2), answer(MachineReport::default(), 1));
                }
                was_cut |= health.judgement(NodeId(1)).cut_from(NodeId(1)).next().is_some();
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            assert_eq!(was_cut, is_running);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_report_of_a_crashed_node_does_not_make_a_dead_one_look_cut_off() {
        let health = MachineHealth::default();
        let links = [1, 2, 3].map(|node| Link { node, round_trip_us: 1 }).into();
        let report = MachineReport { links, ..MachineReport::default() };
        for second in 0..12 {
            // Node 3 crashes before it notices that node 2 has crashed.
            for (node, last_second) in [(2, 0), (3, 4)] {
                if second <= last_second {
                    health.record(NodeId(node), answer(report.clone(), 1));
                }
            }
            let cuts = health.judgement(NodeId(1)).cut_from(NodeId(1)).count();
            assert_eq!(cuts, 0, "after {second} s");
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }

    #[test]
    fn the_report_of_a_silent_node_is_forgotten() {
        let (health, other) = (MachineHealth::default(), MachineHealth::default());
        other.impair(Cause::Slow, &[], String::new());
        health.record(NodeId(2), answer(other.own(), 1));
        let fitness = || health.judgement(NodeId(1)).fitness(NodeId(2), GroupId::META);
        assert_eq!(fitness(), Fitness::Degraded);
        health.record(
            NodeId(2),
            Answer { received: monotonic() - MAX_AGE, ..answer(other.own(), 1) },
        );
        assert_eq!(fitness(), Fitness::Fit);
        assert!(health.answers().is_empty());
    }
}
