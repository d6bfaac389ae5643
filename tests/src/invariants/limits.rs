//! Invariant 5: cluster-wide limits on the traffic to each receiver.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Invariant, RunCounts, Tolerance, Violation};
use crate::history::{At, BlackHole, Connection, History, Limit, RcptAttempt, Rule};

/// The peak value observed for a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peak {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// The limited quantity and its maximum.
    pub rule: Rule,
    /// The highest value at any instant, or in any window of the rule's length.
    pub max: u32,
}

pub(super) fn check(
    history: &History,
    tolerance: Tolerance,
    counts: &mut RunCounts,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for limit in &history.limits {
        let (most, violation) = match limit.rule {
            Rule::Connections(allowed) => connections(history, limit, allowed, tolerance),
            Rule::Recipients(allowed, per) => {
                let of = |n: &&RcptAttempt| applies(limit, n.receiver, n.source);
                let tried = history.tried.iter().filter(of).map(|n| n.at).collect();
                rate(tried, limit, allowed, per.saturating_sub(tolerance.skew))
            }
            Rule::Connects(allowed, per) => {
                let of = |n: &&Connection| applies(limit, n.receiver, n.source);
                let opened = history.connections.iter().filter(of).map(|n| n.opened).collect();
                rate(opened, limit, allowed, per.saturating_sub(tolerance.skew))
            }
        };
        counts.peaks.push(Peak { receiver: limit.receiver, rule: limit.rule, max: most });
        found.extend(violation);
    }
    found
}

fn applies(limit: &Limit, receiver: u8, source: std::net::IpAddr) -> bool {
    limit.receiver == receiver && limit.source.is_none_or(|only| only == source)
}

/// Whether a connection counts toward a limit on open connections. One that is opened into a black
/// hole does not: when its node gives up and closes it, the FIN waits behind the lost data.
fn is_counted(history: &History, limit: &Limit, connection: &Connection) -> bool {
    let is_opened_into = |hole: &BlackHole| {
        connection.node == Some(hole.node) && (hole.from..hole.until).contains(&connection.opened)
    };
    applies(limit, connection.receiver, connection.source)
        && !history.black_holes.iter().any(is_opened_into)
}

/// When a connection stops counting toward the limit: when it ends, or when its node is paused and
/// can no longer close it.
fn end(history: &History, connection: &Connection) -> Option<At> {
    let frozen = history.faults.iter().filter(|fault| {
        let until = connection.ended.unwrap_or(At::MAX);
        fault.frozen
            && (fault.node.is_none() || fault.node == connection.node)
            && (connection.opened..until).contains(&fault.from)
    });
    let frozen = frozen.map(|fault| fault.from).min();
    frozen.or(connection.ended)
}

fn connections(
    history: &History,
    limit: &Limit,
    allowed: u32,
    tolerance: Tolerance,
) -> (u32, Option<Violation>) {
    let mut changes = Vec::new();
    for connection in history.connections.iter().filter(|it| is_counted(history, limit, it)) {
        changes.push((connection.opened, true));
        changes.extend(end(history, connection).map(|at| (at, false)));
    }
    // At equal times, closes sort before opens.
    changes.sort();
    let (mut open, mut most, mut over) = (0_u32, 0, None);
    // The duration and start of the longest period above the limit.
    let mut longest = (Duration::ZERO, At::ZERO);
    for (at, opens) in changes {
        open = if opens { open + 1 } else { open.saturating_sub(1) };
        most = most.max(open);
        match (over, open > allowed) {
            (None, true) => over = Some(at),
            (Some(since), false) => {
                longest = longest.max((at - since, since));
                over = None;
            }
            (None, false) | (Some(_), true) => {}
        }
    }
    if let Some(since) = over {
        longest = longest.max((At::MAX - since, since));
    }
    let (long, when) = longest;
    let violation = (long > tolerance.skew).then(|| {
        let what = format!(
            "receiver {} had {most} connections (limit {allowed}) for {long:?} at {when:?}: {}",
            limit.receiver,
            describe_open_connections(history, limit, when)
        );
        Violation::new(Invariant::Limits, what)
    });
    (most, violation)
}

/// Lists the connections open at `at`, each with its node, start and end.
fn describe_open_connections(history: &History, limit: &Limit, at: At) -> String {
    let open = history.connections.iter().filter(|connection| {
        let until = end(history, connection).unwrap_or(At::MAX);
        is_counted(history, limit, connection) && (connection.opened..until).contains(&at)
    });
    let one = |connection: &Connection| {
        let node = connection.node.map_or_else(|| "?".to_owned(), |node| node.to_string());
        let until = end(history, connection).unwrap_or(At::MAX);
        format!("node {node} {:.1?} to {until:.1?}", connection.opened)
    };
    open.map(one).collect::<Vec<_>>().join(", ")
}

/// The highest number of events in any window of length `per`, and a violation if it exceeds
/// `allowed`.
fn rate(
    mut events: Vec<At>,
    limit: &Limit,
    allowed: u32,
    per: Duration,
) -> (u32, Option<Violation>) {
    events.sort();
    let (mut most, mut when, mut first) = (0, At::ZERO, 0);
    for (n, at) in events.iter().enumerate() {
        while *at >= events[first] + per {
            first += 1;
        }
        let count = u32::try_from(n - first + 1).unwrap_or(u32::MAX);
        if count > most {
            (most, when) = (count, events[first]);
        }
    }
    let violation = (most > allowed).then(|| {
        let receiver = limit.receiver;
        let what = format!("receiver {receiver} saw {most} within {per:?} starting at {when:?}");
        Violation::new(Invariant::Limits, format!("{what}, the limit is {:?}", limit.rule))
    });
    (most, violation)
}
