//! Derives the live view from the nodes' reports and the assignments.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_state::floating::{AddressState, AddressStatus, NodeStatus, View};
use convoy_state::meta::floating::{Assignment, Assignments};

use super::protocol::SILENCE;
use super::reports::{Report, Reports};

/// How long an address that a node could take counts as moving. It allows for an election at the
/// longest `cluster-election-timeout`.
const MAX_MOVE: Duration = Duration::from_secs(15);
/// The same while commands run for it. They may hang on one node after another.
const MAX_MOVE_BY_COMMAND: Duration = Duration::from_secs(5 * 60);

/// The time during which an address cannot be used on any node.
#[derive(Clone, Copy, Debug)]
struct Vacancy {
    since: Instant,
    /// Since when no node has run a command for it.
    idle_since: Instant,
}

/// Remembers for how long no node has had an address.
#[derive(Debug, Default)]
pub(super) struct Locator {
    vacancies: BTreeMap<IpAddr, Vacancy>,
}

impl Locator {
    /// The view of `addresses`, each given with its group, without the counters.
    pub(super) fn view<'a>(
        &mut self,
        (now, time): (Instant, Timestamp),
        previous: &View,
        addresses: impl Iterator<Item = (IpAddr, &'a Arc<str>)>,
        reports: &Reports,
        assignments: &Assignments,
    ) -> View {
        let was_vacant = std::mem::take(&mut self.vacancies);
        let status = |(address, group): (IpAddr, &Arc<str>)| {
            let assignment = assignments.get(&address);
            let state = reported(address, assignment, reports).unwrap_or_else(|| {
                let new = Vacancy { since: now, idle_since: now };
                let mut vacancy = was_vacant.get(&address).copied().unwrap_or(new);
                if reports.iter().any(|(_, report)| report.in_command.contains(&address)) {
                    vacancy.idle_since = now;
                }
                self.vacancies.insert(address, vacancy);
                vacant(now, address, assignment, reports, vacancy)
            });
            let unchanged = previous.addresses.get(&address).filter(|old| old.state == state);
            let since = unchanged.map_or(time, |old| old.since);
            let assigned = assignment.map(|assignment| assignment.node);
            (address, AddressStatus { group: Arc::clone(group), state, assigned, since })
        };
        let node = |report: &Report| NodeStatus {
            is_leaving: report.is_drained || report.is_stopping,
            obstacles: report.obstacles.clone(),
        };
        View {
            addresses: addresses.map(status).collect(),
            nodes: reports.iter().map(|(id, report)| (id, node(report))).collect(),
            ..View::default()
        }
    }
}

/// The state of an address that some node has. Among several nodes, the assigned one counts.
fn reported(
    address: IpAddr,
    assignment: Option<&Assignment>,
    reports: &Reports,
) -> Option<AddressState> {
    let assigned = assignment.and_then(|one| Some((one.node, reports.get(one.node)?)));
    assigned.into_iter().chain(reports.iter()).find_map(|(node, report)| {
        let states = [
            (&report.held, AddressState::Held(node)),
            (&*report.statics, AddressState::Static(node)),
            (&report.leaving, AddressState::Leaving(node)),
        ];
        states.into_iter().find_map(|(set, state)| set.contains(&address).then_some(state))
    })
}

/// The state of an address that no node can use. At first, reports may be missing.
fn vacant(
    now: Instant,
    address: IpAddr,
    assignment: Option<&Assignment>,
    reports: &Reports,
    vacancy: Vacancy,
) -> AddressState {
    let can_return = assignment.is_none_or(|assignment| !assignment.is_static)
        && reports.iter().any(|(_, report)| report.candidate.contains(&address));
    let limit = if can_return { MAX_MOVE } else { SILENCE };
    let is_expected = now < vacancy.idle_since + limit && now < vacancy.since + MAX_MOVE_BY_COMMAND;
    if is_expected { AddressState::Moving } else { AddressState::Unowned }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_base::id::NodeId;
    use convoy_state::floating::AddressState::{Held, Leaving, Moving, Static, Unowned};

    use super::super::protocol::{Addresses, Claimant};
    use super::*;

    #[test]
    fn the_state_follows_from_the_reports_and_the_time_without_an_owner() {
        let (address, group) = (IpAddr::from([192, 0, 2, 1]), Arc::<str>::from("a"));
        let table = [
            (["held", ""], false, 60, Held(NodeId(1))),
            (["leaving", "held"], false, 60, Held(NodeId(2))),
            (["leaving", "candidate"], false, 60, Leaving(NodeId(1))),
            (["static", "static"], true, 60, Static(NodeId(2))),
            (["", "command"], false, 299, Moving),
            (["candidate", "command"], false, 300, Unowned),
            (["", "candidate"], false, 14, Moving),
            (["", "candidate"], false, 15, Unowned),
            (["", ""], false, 1, Moving),
            (["", ""], false, 2, Unowned),
            (["candidate", ""], true, 2, Unowned),
        ];
        for (words, is_static, after_s, expected) in table {
            let (start, mut reports) = (monotonic(), Reports::default());
            for (node, word) in (1..).map(NodeId).zip(words) {
                let set = |name| Addresses::from_iter((word == name).then_some(address));
                let report = Report {
                    held: set("held"),
                    leaving: set("leaving"),
                    in_command: set("command"),
                    statics: Arc::new(set("static")),
                    candidate: Arc::new(set("candidate")),
                    ..Report::default()
                };
                reports.record(start, Claimant { node, incarnation: 1 }, 1, report);
            }
            let assignment = Assignment { is_static, ..Assignment::to(NodeId(2)) };
            let assignments = Assignments::from([(address, assignment)]);
            let (mut locator, mut view) = (Locator::default(), View::default());
            for now in [start, start + Duration::from_secs(after_s)] {
                let addresses = [(address, &group)].into_iter();
                view = locator.view((now, Timestamp(1)), &view, addresses, &reports, &assignments);
            }
            assert_eq!(view.state(address), Some(expected), "{words:?} after {after_s} s");
        }
    }
}
