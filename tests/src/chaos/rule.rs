//! The rule for all faults: if a connected majority has a node that can do a job, the job is done.
//!
//! Everything here is a pure function of the injected faults and the observed times.

mod mail;

use std::collections::BTreeSet;
use std::time::Duration;

pub(super) use self::mail::Mail;
use self::mail::Queued;
use super::fault::{FIRST_RECEIVER, Family, FaultKind, bridged_from};
use crate::history::At;
use crate::invariants::{Invariant, Violation};
use crate::middlebox::fault::{Layer, Misbehaviour, Stage};
use crate::middlebox::rules;

/// How soon queued mail must leave, unless a middlebox misbehaves.
const DELIVERY_TIME: Duration = Duration::from_secs(30);
/// The metric of the leaderships that a node has given up as unfit.
const STEP_DOWNS: &str = "convoy_step_downs_total";
/// How soon a floating listener must accept mail.
pub(super) const LISTENER_TIME: Duration = Duration::from_secs(10);

/// What a cluster must do during a set of faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Demands {
    /// The nodes of a connected majority that no fault concerns. Each must accept mail.
    pub(super) healthy: Vec<u8>,
    /// Whether a floating listener must accept mail.
    pub(super) accepts: bool,
    /// The receivers whose mail must leave.
    pub(super) receivers: Vec<usize>,
}

/// What a fault takes from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Nothing,
    /// It cannot be relied on to replicate, nor for any job.
    Everything,
    /// It replicates, but cannot be relied on for any job.
    Jobs,
    Accepting,
    /// It cannot deliver over this address family, or over any.
    Delivering(Option<Family>),
    /// It lacks the link to one peer, in at least one direction.
    Link,
}

const fn effect(kind: FaultKind) -> Effect {
    use FaultKind::*;
    match kind {
        Deferrals | Distance(_) | Jitter | Throttling | Backlog | SmallerDisk | ProviderDown
        | DeadDomains => Effect::Nothing,
        Shutdown | SyncError | Outage | Clock(_) | HungDisk(..) | FilledDisk | NearlyFullDisk
        | Isolated | Muted | Deaf | SlowNode | Paused | Crash | CrashAtStart | PowerLoss
        | DamagedStore | LostSpool => Effect::Everything,
        Draining | SlowDisk => Effect::Jobs,
        FilterDown | FilterHangs => Effect::Accepting,
        Uplink(_) | Resolver(_) | Middlebox(..) | WrongSealingKey => Effect::Delivering(None),
        NoFamily(family) => Effect::Delivering(Some(family)),
        Bridged | CannotCall | CannotBeCalled => Effect::Link,
    }
}

/// How soon queued mail must leave during these faults.
pub(super) fn delivery_time(faults: &[(FaultKind, u8)], is_source_floating: bool) -> Duration {
    let of = |(kind, _): &(FaultKind, u8)| match *kind {
        // On a connection that has carried mail, this timeout says nothing about the node. A
        // message that has waited for that connection can then run into its own.
        FaultKind::Middlebox(stage @ Stage::Mail, it @ Misbehaviour::Hang) => {
            2 * rules::delivery_time(stage, it) - DELIVERY_TIME
        }
        FaultKind::Middlebox(stage, misbehaviour) => rules::delivery_time(stage, misbehaviour),
        _ => DELIVERY_TIME,
    };
    let time = faults.iter().map(of).max().unwrap_or(DELIVERY_TIME);
    // The address can be tried on each further node that is cut off.
    let failed_trials = if is_source_floating { cut_off(faults).saturating_sub(1) } else { 0 };
    time + (0..failed_trials).map(|_| DELIVERY_TIME).sum::<Duration>()
}

/// The number of nodes from which a floating source address, which is IPv4, reaches no receiver.
fn cut_off(faults: &[(FaultKind, u8)]) -> usize {
    let cuts_off = |kind| match kind {
        FaultKind::Middlebox(stage, _) => stage.layer() == Layer::Tcp,
        _ => matches!(kind, FaultKind::Uplink(_) | FaultKind::NoFamily(Family::V4)),
    };
    let nodes = faults.iter().filter(|(kind, _)| cuts_off(*kind)).map(|(_, node)| node);
    nodes.collect::<BTreeSet<_>>().len()
}

/// Whether a message whose data one of these faults hits may wait for its retry.
///
/// A run with a middlebox has short timeouts. If a node loses its path to a receiver, its wait
/// for the reply to a final dot can then time out before its partitions have moved.
pub(super) fn can_fail_after_dot(faults: &[(FaultKind, u8)]) -> bool {
    let has_middlebox = faults.iter().any(|(kind, _)| matches!(kind, FaultKind::Middlebox(..)));
    faults.iter().any(|(kind, _)| match *kind {
        FaultKind::Middlebox(stage, it) => rules::can_follow_dot(stage, it),
        FaultKind::Uplink(_) | FaultKind::NoFamily(_) => has_middlebox,
        _ => false,
    })
}

/// What these nodes must do during these faults. `receivers` has the family of each receiver.
pub(super) fn demands(faults: &[(FaultKind, u8)], nodes: &[u8], receivers: &[Family]) -> Demands {
    let has = |node: u8, lost| faults.iter().any(|&(kind, at)| at == node && effect(kind) == lost);
    let is_cut =
        |from: u8, to: u8| has(from, Effect::Link) && bridged_from(from, nodes) == Some(to);
    let is_connected = |set: &Vec<u8>| {
        let works = |a: &u8| !has(*a, Effect::Everything) && set.iter().all(|b| !is_cut(*a, *b));
        2 * set.len() > nodes.len() && set.iter().all(works)
    };
    let majorities: Vec<_> = subsets(nodes).filter(is_connected).collect();
    let is_usable =
        |node: &u8| majorities.iter().any(|set| set.contains(node)) && !has(*node, Effect::Jobs);
    let usable: Vec<u8> = nodes.iter().copied().filter(is_usable).collect();

    let is_healthy = |node: &u8| {
        let is_own = |&(kind, at): &(FaultKind, u8)| at == *node && effect(kind) != Effect::Nothing;
        !faults.iter().any(is_own) && !nodes.iter().any(|other| is_cut(*other, *node))
    };
    let healthy = usable.iter().copied().filter(is_healthy).collect();
    let any = |is: fn(FaultKind) -> bool| faults.iter().any(|(kind, _)| is(*kind));
    if any(FaultKind::is_backlog) {
        return Demands { healthy, ..Demands::default() };
    }
    let first_fails = any(|kind| matches!(kind, FaultKind::Deferrals | FaultKind::ProviderDown));
    let is_reachable = |receiver: &usize| {
        let losses = [None, Some(receivers[*receiver])].map(Effect::Delivering);
        let delivers = |node: &u8| losses.iter().all(|lost| !has(*node, *lost));
        (*receiver != FIRST_RECEIVER || !first_fails) && usable.iter().any(delivers)
    };
    Demands {
        healthy,
        accepts: usable.iter().any(|node| !has(*node, Effect::Accepting)),
        receivers: (0..receivers.len()).filter(is_reachable).collect(),
    }
}

/// Whether a floating source address rightly stays on a node that cannot deliver over TLS: it
/// moves only if no mail leaves from it.
pub(super) fn breaks_only_tls(faults: &[(FaultKind, u8)]) -> bool {
    use Misbehaviour::{Delay, NoExtensions, NoStartTls};
    faults.iter().any(|(kind, _)| match *kind {
        FaultKind::Middlebox(_, Delay(_)) => false,
        FaultKind::Middlebox(stage, it) => {
            // A handshake has large packets.
            stage.layer() == Layer::Tls
                || stage == Stage::LargePacket
                || matches!(it, NoStartTls | NoExtensions)
        }
        _ => false,
    })
}

/// Whether mail can rightly fail on two nodes and not reach a third. A third is tried only if the
/// second reaches no server. If the second gets as far as the data, only that message may wait.
pub(super) fn exhausts_attempts(faults: &[(FaultKind, u8)]) -> bool {
    use FaultKind::{Middlebox, NoFamily, Resolver, Uplink};
    faults.iter().any(|&(kind, node)| {
        let fails_elsewhere = |&(other, at): &(FaultKind, u8)| {
            at != node && matches!(other, Uplink(_) | NoFamily(_) | Resolver(_))
        };
        let fails_at_server = match kind {
            Middlebox(Stage::Body | Stage::Dot, _) | Middlebox(_, Misbehaviour::Delay(_)) => false,
            Middlebox(Stage::LargePacket, _) => true,
            Middlebox(stage, _) => matches!(stage.layer(), Layer::Tls | Layer::Smtp),
            _ => false,
        };
        fails_at_server && faults.iter().any(fails_elsewhere)
    })
}

/// The nodes that these faults give no reason to hand over a group. A lost link concerns both of its
/// ends, and throttling can slow any node more than the others.
pub(super) fn bystanders(faults: &[(FaultKind, u8)], nodes: &[u8]) -> Vec<u8> {
    let concerns = |node: u8, &(kind, at): &(FaultKind, u8)| {
        kind.is_cut() || kind == FaultKind::Throttling || (at == node && !kind.is_harmless())
    };
    let has_backlog = faults.iter().any(|(kind, _)| kind.is_backlog());
    let is_bystander = |node: &u8| !has_backlog && !faults.iter().any(|it| concerns(*node, it));
    nodes.iter().copied().filter(is_bystander).collect()
}

/// Reports unless the `metrics` of a bystander show that it has given up no leadership as unfit.
pub(super) fn check_bystander(node: u8, metrics: &str) -> Option<Violation> {
    let count = metrics.lines().find_map(|line| line.strip_prefix(STEP_DOWNS)?.strip_prefix(' '));
    let what =
        format!("node {node} has no fault, but {STEP_DOWNS} is {}", count.unwrap_or("absent"));
    (count != Some("0")).then(|| Violation::new(Invariant::NothingMoves, what))
}

fn subsets(nodes: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
    (0..1_u32 << nodes.len()).map(move |bits| {
        let chosen = nodes.iter().enumerate().filter(|(n, _)| (bits >> n) & 1 == 1);
        chosen.map(|(_, node)| *node).collect()
    })
}

/// A time during which no fault began or ended.
#[derive(Clone, Debug)]
pub(super) struct Period {
    pub(super) from: At,
    pub(super) until: At,
    pub(super) faults: Vec<(FaultKind, u8)>,
    pub(super) demands: Demands,
    /// The [`delivery_time`] of the faults.
    pub(super) limit: Duration,
}

impl Period {
    /// Reports the mail that waited for too long within this period, although it could have left.
    pub(super) fn check_delivery(&self, mail: &Mail) -> Option<Violation> {
        let Self { from, until, limit, .. } = *self;
        let excuses_hits = can_fail_after_dot(&self.faults);
        let is_late = |it: &&Queued| {
            let ends = [it.left, it.hit_in_data.filter(|_| excuses_hits)];
            let (began, ended) =
                (it.accepted.max(from), ends.into_iter().flatten().fold(until, At::min));
            self.demands.receivers.contains(&it.receiver)
                && ended > began + limit
                && ended > began + limit + mail.backlog_time(it.receiver, began, limit)
        };
        let late: Vec<_> = mail.queued.iter().filter(is_late).map(|it| it.to).collect();
        let what = format!("waited for more than {limit:?} {}", self.describe());
        Violation::about(Invariant::MailLeaves, &what, &late)
    }

    /// Reports if the floating listener accepted nothing for longer than `limit` within this
    /// period, although it could have. `accepted` is sorted.
    pub(super) fn check_listener(&self, accepted: &[At], limit: Duration) -> Option<Violation> {
        let within = accepted.iter().copied().filter(|at| (self.from..self.until).contains(at));
        let times: Vec<At> = [self.from].into_iter().chain(within).chain([self.until]).collect();
        let gap = times.windows(2).map(|pair| pair[1] - pair[0]).max()?;
        let what = format!("the floating listener accepted nothing for {gap:.1?}");
        (self.demands.accepts && gap > limit).then(|| {
            Violation::new(Invariant::ListenerAccepts, format!("{what} {}", self.describe()))
        })
    }

    fn describe(&self) -> String {
        format!("between {:.0?} and {:.0?}, during {:?}", self.from, self.until, self.faults)
    }
}

#[cfg(test)]
mod tests {
    use super::FaultKind::*;
    use super::*;
    use crate::dns::Failure;
    use crate::history::{History, Limit, Recipient, Rule};
    use crate::load::Load;
    use crate::middlebox::fault::Refusal;
    use crate::network::Loss;
    use crate::shim::DAY_MS;

    const UPLINK: FaultKind = Uplink(Loss::Dropped);

    fn of(faults: &[(FaultKind, u8)]) -> Demands {
        demands(faults, &[0, 1, 2], &[Family::V4, Family::V6])
    }

    fn everything(healthy: &[u8]) -> Demands {
        Demands { healthy: healthy.to_vec(), accepts: true, receivers: vec![0, 1] }
    }

    /// A period that begins at 100 s.
    fn period_until(until: u64, faults: &[(FaultKind, u8)], is_source_floating: bool) -> Period {
        let (from, until) = (At::from_secs(100), At::from_secs(until));
        let limit = delivery_time(faults, is_source_floating);
        Period { from, until, faults: faults.to_vec(), demands: of(faults), limit }
    }

    fn period(faults: &[(FaultKind, u8)]) -> Period {
        period_until(200, faults, false)
    }

    /// A recipient of the first receiver.
    fn queued(accepted: u64, left: Option<u64>) -> Queued {
        let (to, accepted) = (Recipient { id: 1, n: 0 }, At::from_secs(accepted));
        Queued { to, receiver: 0, accepted, left: left.map(At::from_secs), hit_in_data: None }
    }

    fn is_late_in(period: &Period, queued: Queued) -> bool {
        period.check_delivery(&Mail { queued: vec![queued], rates: Vec::new() }).is_some()
    }

    #[test]
    fn faults_of_one_node_excuse_nothing() {
        for kind in [UPLINK, Resolver(Failure::Silent), FilterHangs, FilledDisk, Deaf, Crash] {
            assert_eq!(of(&[(kind, 1)]), everything(&[0, 2]), "{kind:?}");
        }
        assert_eq!(of(&[(Clock(DAY_MS), 2), (Crash, 2)]), everything(&[0, 1]));
        assert_eq!(of(&[(Throttling, 0), (Distance(150), 1)]), everything(&[0, 1, 2]));
    }

    #[test]
    fn a_half_broken_node_counts_towards_the_majority() {
        assert_eq!(of(&[(UPLINK, 0), (Crash, 1)]), everything(&[2]));
        assert_eq!(of(&[(UPLINK, 0), (FilterDown, 1), (Crash, 2)]), everything(&[]));
        assert_eq!(of(&[(Clock(DAY_MS), 2), (Crash, 1)]), Demands::default());
    }

    #[test]
    fn the_majority_must_be_connected_and_include_the_able_node() {
        assert_eq!(of(&[(CannotCall, 1)]), everything(&[2]));
        assert_eq!(of(&[(Bridged, 1), (Crash, 2)]), Demands::default());
        assert!(of(&[(UPLINK, 0), (WrongSealingKey, 1), (Isolated, 2)]).receivers.is_empty());
        assert!(!of(&[(FilterDown, 0), (FilterHangs, 1), (Muted, 2)]).accepts);
    }

    #[test]
    fn only_mail_that_no_node_can_deliver_may_wait() {
        assert_eq!(of(&[0, 1, 2].map(|node| (NoFamily(Family::V6), node))).receivers, [0]);
        assert_eq!(of(&[(ProviderDown, 0)]).receivers, [1]);
        assert_eq!(of(&[(DeadDomains, 0)]), everything(&[0, 1, 2]));
        let backlog = Demands { healthy: vec![0, 2], ..Demands::default() };
        assert_eq!(of(&[(Backlog, 0), (Crash, 1)]), backlog);
    }

    #[test]
    fn only_its_own_fault_or_a_lost_link_lets_a_node_give_up_work() {
        let of = |faults: &[(FaultKind, u8)]| bystanders(faults, &[0, 1, 2]);
        assert_eq!(of(&[(CrashAtStart, 0), (UPLINK, 1), (ProviderDown, 2)]), [2]);
        assert!(of(&[(Bridged, 1)]).is_empty());
    }

    #[test]
    fn a_middlebox_gives_mail_the_time_of_the_timeout_that_it_causes() {
        let at = |stage| [(Middlebox(stage, Misbehaviour::Hang), 0)];
        assert_eq!(delivery_time(&at(Stage::Rcpt), false), Duration::from_secs(330));
        assert_eq!(delivery_time(&at(Stage::Mail), false), Duration::from_secs(630));
        assert_eq!(of(&at(Stage::Rcpt)), everything(&[1, 2]));
        let beside = |stage, node| exhausts_attempts(&[at(stage)[0], (UPLINK, node)]);
        assert!(beside(Stage::Rcpt, 1) && !beside(Stage::Rcpt, 0) && !beside(Stage::MxQuery, 1));
    }

    #[test]
    fn a_middlebox_excuses_only_the_messages_whose_data_it_has_hit_in_time() {
        let hit = |at| Queued { hit_in_data: Some(At::from_secs(at)), ..queued(100, None) };
        for stage in Layer::ALL.into_iter().flat_map(Layer::stages) {
            for it in stage.misbehaviours(500, 1) {
                let period = period_until(1_000, &[(Middlebox(*stage, it), 0)], false);
                assert!(is_late_in(&period, queued(100, None)), "{stage:?} {it:?}");
            }
        }
        let loss = period(&[(Middlebox(Stage::AnyPacket, Misbehaviour::Drop), 0)]);
        assert!(!is_late_in(&loss, hit(160)) && is_late_in(&loss, hit(161)));
        assert!(is_late_in(&period(&[]), hit(90)), "the harness retries it after the fault");
        let refusal = Middlebox(Stage::Dot, Misbehaviour::Reply(Refusal::LocalError));
        assert!(!is_late_in(&period(&[(refusal, 0)]), hit(101)));
        assert!(!exhausts_attempts(&[(refusal, 0), (UPLINK, 1)]));
    }

    #[test]
    fn a_lost_path_excuses_the_message_in_transfer_only_with_short_timeouts() {
        let hit = Queued { hit_in_data: Some(At::from_secs(101)), ..queued(100, None) };
        let refusal = (Middlebox(Stage::Mail, Misbehaviour::Reply(Refusal::LocalError)), 0);
        assert!(can_fail_after_dot(&[(UPLINK, 0), refusal]) && !can_fail_after_dot(&[refusal]));
        assert!(is_late_in(&period(&[(UPLINK, 0)]), hit));
        assert!(is_late_in(
            &period_until(1_000, &[(UPLINK, 0), refusal], false),
            queued(100, None)
        ));
    }

    #[test]
    fn only_a_floating_source_address_may_wait_for_a_second_trial() {
        let faults = |node| [(UPLINK, 0), (NoFamily(Family::V4), node)];
        let is_late = |node, is_source_floating, left| {
            let period = period_until(1_000, &faults(node), is_source_floating);
            is_late_in(&period, queued(100, Some(left)))
        };
        assert!(!exhausts_attempts(&faults(1)));
        assert!(!is_late(1, true, 160) && is_late(1, true, 161));
        assert!(is_late(0, true, 131) && is_late(1, false, 131));
        let three = [0, 1, 2].map(|node| (UPLINK, node));
        assert_eq!(delivery_time(&three, true), Duration::from_secs(90));
    }

    #[test]
    fn a_rate_limit_adds_the_time_that_the_backlog_of_a_timeout_needs() {
        let is_late = |kind, limited, left| {
            // At 10 recipients a second, these need a minute.
            let mut queued = vec![queued(100, Some(left)); 600];
            queued.extend([self::queued(100, Some(101)); 600]);
            let mail = Mail { queued, rates: vec![(limited, Duration::from_millis(100))] };
            period_until(1_000, &[(kind, 0)], false).check_delivery(&mail).is_some()
        };
        let hang = Middlebox(Stage::Mail, Misbehaviour::Hang);
        assert!(!is_late(hang, 0, 790) && is_late(hang, 0, 791));
        assert!(is_late(hang, 1, 731), "another receiver has the limit");
        assert!(!is_late(Deaf, 0, 250) && is_late(Deaf, 0, 251), "all were left by a timeout");
    }

    #[test]
    fn a_rate_limit_adds_nothing_to_a_run_without_timeouts() {
        let rule = Rule::Recipients(600, Duration::from_secs(60));
        let limits = vec![Limit { receiver: 3, source: None, rule }];
        let (history, load) = (History { limits, ..History::default() }, Load::new(vec![], &[], 0));
        let rates = |kind| Mail::of(&history, &load, &[period(&[(kind, 0)]), period(&[])]).rates;
        assert_eq!(rates(UPLINK), []);
        let hang = Middlebox(Stage::Mail, Misbehaviour::Hang);
        assert_eq!(rates(hang), [(3, Duration::from_millis(100))]);
    }

    #[test]
    fn a_bystander_must_show_that_it_has_not_stepped_down() {
        let fails = |sample: &str| {
            check_bystander(0, &format!("# TYPE {STEP_DOWNS} counter\n{sample}\n")).is_some()
        };
        assert!(!fails("convoy_step_downs_total 0") && fails("convoy_step_downs_total 2"));
        assert!(fails("convoy_renamed_total 0"));
    }

    #[test]
    fn the_wait_of_mail_counts_from_the_fault_or_its_later_receipt() {
        let is_late =
            |kind, accepted, left| is_late_in(&period(&[(kind, 0)]), queued(accepted, left));
        assert!(!is_late(UPLINK, 10, Some(130)) && is_late(UPLINK, 10, Some(131)));
        assert!(!is_late(UPLINK, 150, Some(180)) && is_late(UPLINK, 150, None));
        assert!(!is_late(UPLINK, 180, None), "the period ends first");
        assert!(!is_late(ProviderDown, 10, None));
    }

    #[test]
    fn a_listener_must_accept_throughout_a_period() {
        let fails = |faults: &[(FaultKind, u8)], missing| {
            let times = (0..300).step_by(10).filter(|at| *at != missing).map(At::from_secs);
            period(faults).check_listener(&times.collect::<Vec<_>>(), LISTENER_TIME).is_some()
        };
        assert!(!fails(&[(FilledDisk, 0)], 50));
        assert!([110, 150, 190].iter().all(|missing| fails(&[(FilledDisk, 0)], *missing)));
        assert!(!fails(&[(FilledDisk, 0), (Crash, 1)], 150));
    }
}
