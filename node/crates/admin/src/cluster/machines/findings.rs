//! Judges the nodes' machines from their reports. `cluster status`, `top`, the console and `doctor`
//! all take their findings from here. Performs no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_config::model::cluster_timing::ClusterTiming;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::{Area, Kind};
use convoy_proto::format::age;
use convoy_proto::machine::{Cause, Clock, ClockState, Disk, Impairment, MachineReport};
use convoy_state::health::Judgement;

use super::{disk, outages};

/// A probe also takes CPU time on both nodes, so it may exceed the allowed round trip by this much.
const ROUND_TRIP_MARGIN_PERCENT: u128 = 10;
/// The highest value of `cluster-election-timeout`.
const MAX_ELECTION_TIMEOUT_S: u64 = 10;

/// The machines that one node knows of.
pub(super) struct Survey {
    /// The nodes that answer. One of release 0.2.0 or earlier has no report.
    pub(super) reports: BTreeMap<NodeId, Option<MachineReport>>,
    /// The number of members, including those that do not answer.
    pub(super) members: usize,
    /// What follows from the reports.
    pub(super) judgement: Arc<Judgement>,
    /// The longest round trip that the cluster's timeouts allow.
    pub(super) max_round_trip: Duration,
}

impl Survey {
    /// What is wrong with the machine of `node`, the most severe first.
    pub(super) fn findings(&self, node: NodeId) -> Vec<HealthFinding> {
        let Some(report) = self.report(node) else { return Vec::new() };
        // The findings on the clock and on free space say more than these impairments would.
        let clock = report.clock.and_then(|clock| self.clock(node, report, clock));
        let is_full = impairment(report, Cause::FullDisk).is_some();
        let space = report.disk.filter(|_| !is_full).and_then(|disk| space(node, disk));
        let others = report.impairments.iter();
        let others = others.filter(|one| one.cause() != Cause::WrongClock || clock.is_none());
        let mut findings: Vec<_> = others.map(|one| self.impaired(node, one)).collect();
        findings.extend(clock.into_iter().chain(space).chain(self.distances(node)));
        findings.extend(outages::findings(node, report, &self.judgement));
        findings.extend(self.duplicates(node));
        for finding in findings.iter_mut().filter(|finding| finding.area() == Some(Area::Space)) {
            let (contents, next_step) = disk::explanation(report);
            *finding = std::mem::take(finding).with_details(&contents).with_step(&next_step);
        }
        findings.sort_by_key(|finding| Reverse(finding.level));
        findings
    }

    fn report(&self, node: NodeId) -> Option<&MachineReport> {
        self.reports.get(&node)?.as_ref()
    }

    /// A finding for each second process of `node` that any node has turned away.
    fn duplicates(&self, node: NodeId) -> Vec<HealthFinding> {
        let all = self.reports.values().flatten().flat_map(|report| &report.duplicates);
        let addresses: BTreeSet<&str> =
            all.filter(|one| one.node == node.0).map(|one| one.address.as_str()).collect();
        let finding = |address: &str| {
            let text =
                format!("a clone of {node} at {address} was refused, because {node} is running");
            Kind::CloneRefused
                .of(node, text)
                .with_step("stop mtad on the clone, and empty its spool")
        };
        addresses.into_iter().map(finding).collect()
    }

    fn impaired(&self, node: NodeId, impairment: &Impairment) -> HealthFinding {
        let (kind, what) = match impairment.cause() {
            Cause::WrongClock => (Kind::ClockWrong, "has a wrong clock"),
            Cause::StalledDisk => (Kind::DiskStalled, "has a stalled disk"),
            Cause::FullDisk => (Kind::DiskFull, "has a full disk"),
            Cause::Slow => (Kind::NodeSlow, "is slow"),
            Cause::StalledRole => (Kind::TaskStalled, "has a stalled task"),
            Cause::Unspecified => (Kind::NodeImpaired, "is impaired"),
        };
        let (transfer, detail) = (self.transfer(node, impairment), &impairment.detail);
        kind.of(node, format!("{node} {what}{transfer}: {detail}"))
    }

    /// The clause on the leaderships that `node` gives up. It is empty if no node could take them.
    fn transfer(&self, node: NodeId, impairment: &Impairment) -> String {
        let groups = &impairment.groups;
        let group = groups.first().map_or(GroupId::partition(0), |id| GroupId(*id));
        if !self.judgement.gives_up(node, group) {
            return String::new();
        }
        if groups.is_empty() {
            return " and gives up its leaderships".to_owned();
        }
        let groups: Vec<_> = groups.iter().map(|id| GroupId(*id).to_string()).collect();
        format!(" and gives up the leadership of {}", groups.join(" "))
    }

    fn clock(&self, node: NodeId, report: &MachineReport, clock: Clock) -> Option<HealthFinding> {
        let side = if clock.offset_ms < 0 { "behind" } else { "ahead" };
        let offset = rough_age(clock.offset_ms.unsigned_abs());
        let impaired = impairment(report, Cause::WrongClock);
        let transfer = impaired.map(|one| self.transfer(node, one)).unwrap_or_default();
        let until = match clock.hold_left_ms {
            0 => "until a majority agrees".to_owned(),
            left_ms => format!("for another {}", rough_age(left_ms)),
        };
        let (kind, text) = match clock.state() {
            ClockState::Right => return None,
            ClockState::Wrong => {
                let time = match self.has_right_majority() {
                    true => "uses the majority's time",
                    false => "keeps the time on which a majority last agreed",
                };
                let text =
                    format!("the clock of {node} is {offset} {side}: {node} {time}{transfer}");
                (Kind::ClockWrong, text)
            }
            ClockState::Jumped => (
                Kind::ClockJumped,
                format!(
                    "the clock of {node} has jumped and is {offset} {side}: {node} keeps its \
                     earlier time {until}{transfer}"
                ),
            ),
            ClockState::Unconfirmed => (
                Kind::ClockUnconfirmed,
                format!("no majority confirms the clock of {node}, so {node} cannot correct it"),
            ),
        };
        Some(kind.of(node, text))
    }

    /// Whether a majority of the members answers and has no known trouble with its clock.
    fn has_right_majority(&self) -> bool {
        let clocks = self.reports.values().map(|report| report.as_ref()?.clock);
        let right = clocks.filter(|clock| clock.is_none_or(|it| it.state() == ClockState::Right));
        right.count() > self.members / 2
    }

    /// A finding for each long link of `node`. All advise the timeout that the longest link of the
    /// cluster needs, because the directive is shared.
    fn distances(&self, node: NodeId) -> Vec<HealthFinding> {
        let all = self.reports.keys().flat_map(|node| self.long_links(*node));
        let for_all_s = all.filter_map(|(_, round_trip)| election_timeout_s(round_trip)).max();
        let finding = |(other, round_trip): (NodeId, Duration)| {
            let advice = match election_timeout_s(round_trip).and(for_all_s) {
                Some(seconds) => format!("set cluster-election-timeout {seconds}s"),
                None => "no cluster-election-timeout allows that much".to_owned(),
            };
            let text = format!(
                "a round trip between {node} and {other} takes {} ms, but the timeouts allow {} \
                 ms: {advice}",
                round_trip.as_millis(),
                self.max_round_trip.as_millis()
            );
            Kind::LinkSlow.of(format!("{node} {other}"), text)
        };
        self.long_links(node).into_iter().map(finding).collect()
    }

    /// The links of `node` that are too long. Each link belongs to one of its two nodes, and the
    /// better of their measurements counts. A slow node's links show its load, not a distance.
    fn long_links(&self, node: NodeId) -> Vec<(NodeId, Duration)> {
        let is_slow = |report: &MachineReport| impairment(report, Cause::Slow).is_some();
        let Some(report) = self.report(node).filter(|it| !is_slow(it)) else { return Vec::new() };
        let links = report.links.iter().filter_map(|link| {
            let other = NodeId(link.node);
            let Some(theirs) = self.report(other) else { return Some((other, link.round_trip_us)) };
            let back = theirs.links.iter().find(|back| back.node == node.0)?;
            let round_trip_us = link.round_trip_us.min(back.round_trip_us);
            (node < other && !is_slow(theirs)).then_some((other, round_trip_us))
        });
        let limit_us = self.max_round_trip.as_micros() * (100 + ROUND_TRIP_MARGIN_PERCENT) / 100;
        let long = links.filter(|(_, round_trip_us)| u128::from(*round_trip_us) > limit_us);
        long.map(|(other, round_trip_us)| (other, Duration::from_micros(round_trip_us))).collect()
    }
}

/// The lowest `cluster-election-timeout` that allows for `round_trip`.
fn election_timeout_s(round_trip: Duration) -> Option<u64> {
    (1..=MAX_ELECTION_TIMEOUT_S).find(|seconds| {
        let timing = ClusterTiming { election_timeout: Duration::from_secs(*seconds) };
        timing.max_round_trip() >= round_trip
    })
}

fn impairment(report: &MachineReport, cause: Cause) -> Option<&Impairment> {
    report.impairments.iter().find(|one| one.cause() == cause)
}

fn space(node: NodeId, disk: Disk) -> Option<HealthFinding> {
    let statement = format!("the disk of {node} {}", disk::shortage(&disk)?);
    let is_urgent = disk.usable_bytes == 0 || disk.full_in_s.is_some_and(|left_s| left_s <= 3600);
    Some(HealthFinding { is_urgent, ..Kind::DiskFilling.of(node, statement) })
}

/// Rounds to the smallest unit that [`age`] shows, so that a measured 8.99999 days are `9d0h`.
fn rough_age(millis: u64) -> String {
    let unit_s = match millis / 1000 {
        ..60 => 1,
        60..86_400 => 60,
        _ => 3600,
    };
    age(millis.saturating_add(unit_s * 500) / (unit_s * 1000) * unit_s)
}

#[cfg(test)]
mod tests;
