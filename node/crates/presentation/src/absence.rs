//! What to tell an operator about a member that does not answer: one statement and one next step.
//! `cluster status`, `top`, the console and `doctor` all take their words from here.

use std::fmt;

use convoy_proto::admin::{ClusterMember, ClusterStatusReply, MemberStanding};
use convoy_proto::format::{age, time};
use convoy_proto::machine::Silence;
use convoy_proto::text_codec::{self, NEXT_STEP};

/// A member that has been down for this long has not merely been rebooted.
const LONG_S: u64 = 15 * 60;

/// A member that does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absence {
    /// Whether its process is known to run.
    pub is_starting: bool,
    /// What is known, which may include text from other nodes.
    pub statement: String,
    /// What the operator should do.
    pub next_step: String,
}

impl Absence {
    /// Describes `member`, or returns `None` if it answers. `silences` are those of the node that
    /// made `status`; a node of release 0.2.0 has none.
    #[must_use]
    pub fn of(
        member: &ClusterMember,
        status: &ClusterStatusReply,
        silences: &[Silence],
    ) -> Option<Self> {
        if member.reachable {
            return None;
        }
        let node = member.node;
        if text_codec::is_starting(member) {
            return Some(Self {
                is_starting: true,
                statement: format!("n{node} is running, and is starting or rebuilding its store"),
                next_step: "wait, and see its log".to_owned(),
            });
        }
        let silence = silences.iter().find(|silence| silence.node == node);
        let state = if member.leaving { "stopped" } else { "unreachable or down" };
        let state = match silence {
            Some(silence) => format!("has been {state} since {}", since(silence)),
            None => format!("is {state}"),
        };
        let is_long = silence.is_some_and(|silence| silence.duration_s >= LONG_S);
        Some(Self {
            is_starting: false,
            statement: format!("n{node} {state}: {}", member.unreachable),
            next_step: next_step(member, status, is_long),
        })
    }
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{NEXT_STEP}{}", self.statement, self.next_step)
    }
}

/// The start and length of a silence: `2027-01-04 10:15:07 (5m)`.
#[must_use]
pub fn since(silence: &Silence) -> String {
    let or_earlier = if silence.is_exact { "" } else { " or earlier" };
    format!("{}{or_earlier} ({})", time(silence.since_ms), age(silence.duration_s))
}

/// Without a leader of the meta group, no member can be removed or replaced.
fn next_step(member: &ClusterMember, status: &ClusterStatusReply, is_long: bool) -> String {
    let ClusterMember { node, name, .. } = member;
    let is_led = status.groups.iter().any(|group| group.name == "meta" && group.leader != 0);
    let successor = status.members.iter().find(|other| other.replaces == *node && other.reachable);
    match successor {
        Some(new) if is_led => format!("wait until n{} has taken over its replicas", new.node),
        _ if is_led && member.standing() == MemberStanding::MemberRemoving => {
            "wait until its replicas have moved and it is removed".to_owned()
        }
        _ if member.leaving => format!("start mtad on {name}"),
        _ if is_led && is_long => {
            format!("if mtad on {name} cannot be started, run `mtactl cluster replace n{node}`")
        }
        _ => format!("start mtad on {name}, or allow connections to {}", member.address),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ClusterGroup;

    use super::*;

    fn down() -> ClusterMember {
        ClusterMember {
            node: 3,
            name: "mx3".to_owned(),
            address: "mx3:2526".to_owned(),
            unreachable: "refused".to_owned(),
            ..ClusterMember::default()
        }
    }

    fn silence(duration_s: u64) -> Silence {
        Silence { node: 3, since_ms: 1_800_000_000_000, is_exact: true, duration_s }
    }

    #[test]
    fn the_statement_has_the_time_as_far_as_it_is_known() {
        let at = time(silence(0).since_ms);
        let (exact, unknown) = (silence(300), Silence { is_exact: false, ..silence(300) });
        for (leaving, silence, expected) in [
            (false, exact, format!("has been unreachable or down since {at} (5m)")),
            (false, unknown, format!("has been unreachable or down since {at} or earlier (5m)")),
            (true, exact, format!("has been stopped since {at} (5m)")),
            (false, Silence { node: 2, ..exact }, "is unreachable or down".to_owned()),
        ] {
            let member = ClusterMember { leaving, ..down() };
            let absence = Absence::of(&member, &ClusterStatusReply::default(), &[silence]).unwrap();
            assert_eq!(absence.statement, format!("n3 {expected}: refused"));
        }
        let up = ClusterMember { reachable: true, ..down() };
        assert_eq!(Absence::of(&up, &ClusterStatusReply::default(), &[exact]), None);
    }

    #[test]
    fn a_replacement_is_advised_only_where_nothing_else_helps() {
        let starting =
            ClusterMember { unreachable: "it is still starting, or".to_owned(), ..down() };
        let removing = ClusterMember { standing: MemberStanding::MemberRemoving.into(), ..down() };
        let start = "start mtad on mx3, or allow connections to mx3:2526";
        let replace = "if mtad on mx3 cannot be started, run `mtactl cluster replace n3`";
        for (member, leader, replaces, duration_s, expected) in [
            (down(), 1, 0, 60, start),
            (down(), 1, 0, LONG_S, replace),
            (down(), 0, 0, LONG_S, start),
            (down(), 1, 3, LONG_S, "wait until n4 has taken over its replicas"),
            (down(), 0, 3, LONG_S, start),
            (removing, 1, 0, LONG_S, "wait until its replicas have moved and it is removed"),
            (ClusterMember { starting: Some(true), ..down() }, 1, 0, 60, "wait, and see its log"),
            (ClusterMember { starting: Some(false), ..starting.clone() }, 1, 0, 60, start),
            (starting, 1, 0, LONG_S, "wait, and see its log"),
            (ClusterMember { leaving: true, ..down() }, 1, 0, LONG_S, "start mtad on mx3"),
        ] {
            let status = ClusterStatusReply {
                members: vec![ClusterMember { node: 4, reachable: true, replaces, ..down() }],
                groups: vec![ClusterGroup { name: "meta".into(), leader, ..Default::default() }],
                ..ClusterStatusReply::default()
            };
            let absence = Absence::of(&member, &status, &[silence(duration_s)]).unwrap();
            assert_eq!(absence.next_step, expected);
        }
    }
}
