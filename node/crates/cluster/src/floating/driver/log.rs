//! The log lines about floating addresses: one for each change, however many addresses it affects.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;

use tracing::{info, warn};

use super::super::owner::Event;
use super::super::reports::Report;

/// How many addresses or groups a line names.
const NAMED: usize = 4;

/// `a, b, c, d and 12 more`.
pub(super) fn list(items: &[impl Display]) -> String {
    let named = items.iter().take(NAMED).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

pub(super) fn event(event: Event, addresses: &[IpAddr]) {
    let addresses = list(addresses);
    match event {
        Event::Acquired => info!("acquired floating address {addresses}"),
        Event::Leaving => info!("ending the connections of floating address {addresses}"),
        Event::Released => info!("released floating address {addresses}"),
        Event::Lapsed => warn!("lost floating address {addresses}: the lease has run out"),
        Event::Dropped => {
            warn!("gave up floating address {addresses}: its link is down, or it is now static");
        }
    }
}

/// Logs the obstacles that are new in this node's report.
pub(super) fn candidacy(previous: Option<&Report>, report: &Report) {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (group, reason) in &report.obstacles {
        if previous.is_none_or(|previous| previous.obstacles.get(group) != Some(reason)) {
            by_reason.entry(&**reason).or_default().push(&**group);
        }
    }
    for (reason, groups) in by_reason {
        warn!("this node cannot take floating address {}: {reason}", list(&groups));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_shortened() {
        assert_eq!(list(&[1, 2, 3, 4]), "1, 2, 3, 4");
        assert_eq!(list(&[1, 2, 3, 4, 5, 6]), "1, 2, 3, 4 and 2 more");
    }
}
