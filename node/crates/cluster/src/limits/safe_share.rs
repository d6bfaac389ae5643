//! Safe shares: the part of a limit that each member may use while the limit is not leased.
//!
//! A limit is divided equally among the members. The remainder goes to the first members in a
//! pseudo-random order that differs for each limit. The shares of all members never add up to more
//! than the limit.

use convoy_base::id::NodeId;
use convoy_outbound::limits::{LimitKind, LimitSpec};

/// A rate limit that allows fewer than this many events per member and period is too small to
/// divide, so one node at a time holds all of it.
const EVENTS_EACH: u64 = 10;

/// The number of units of a limit that may be distributed among `nodes` nodes. For a rate that is
/// divided, `nodes - 1` units are held back, because a node may exceed its share by one event in a
/// period in which the shares change.
pub(super) fn units(bound: &LimitSpec, nodes: usize) -> u64 {
    match bound.measure {
        LimitKind::Places => bound.units,
        LimitKind::Events { .. } if is_exclusive(bound, nodes) => bound.units,
        LimitKind::Events { .. } => bound.units.saturating_sub(nodes.saturating_sub(1) as u64),
    }
}

/// The smallest number of units that is useful to a node.
pub(super) fn least(bound: &LimitSpec, nodes: usize) -> u64 {
    match bound.measure {
        LimitKind::Places => 1,
        LimitKind::Events { .. } if is_exclusive(bound, nodes) => bound.units,
        LimitKind::Events { step, .. } => step,
    }
}

/// Whether only one node at a time can hold any of this limit.
pub(super) fn is_exclusive(bound: &LimitSpec, nodes: usize) -> bool {
    let few = bound.units < EVENTS_EACH.saturating_mul(nodes as u64);
    nodes > 1 && few && bound.measure != LimitKind::Places
}

/// The safe share of `node` among `members`. `limit` is the [`hash`] of the limit's key.
pub(super) fn safe(bound: &LimitSpec, limit: u64, members: &[NodeId], node: NodeId) -> u64 {
    if !members.contains(&node) {
        return 0;
    }
    let nodes = members.len();
    if nodes == 1 {
        return bound.units;
    }
    if is_exclusive(bound, nodes) {
        return 0;
    }
    let all = units(bound, nodes);
    let mine = weight(limit, node);
    let before = members.iter().filter(|other| weight(limit, **other) < mine).count();
    let share = all / nodes as u64 + u64::from((before as u64) < all % nodes as u64);
    if share < least(bound, nodes) { 0 } else { share }
}

/// The sort key of `node` in the pseudo-random order of members for the limit whose hash is
/// `limit`. No two nodes have the same key.
const fn weight(limit: u64, node: NodeId) -> (u64, NodeId) {
    (mixed(limit ^ mixed(node.0)), node)
}

/// The FNV-1a hash, which is the same on every node and in every version.
pub(super) fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The `splitmix64` finaliser, which spreads small differences over all bits.
const fn mixed(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_config::settings::Rate;
    use convoy_outbound::limits::LimitKey;

    use super::*;

    fn safe(bound: &LimitSpec, members: &[NodeId], node: NodeId) -> u64 {
        super::safe(bound, hash(bound.key.as_str()), members, node)
    }

    fn members(n: u64) -> Vec<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    fn sum(bound: &LimitSpec, members: &[NodeId]) -> u64 {
        members.iter().map(|node| safe(bound, members, *node)).sum()
    }

    #[test]
    fn shares_of_connections_use_all_of_the_limit() {
        for limit in 1..40 {
            for n in 1..7 {
                let bound =
                    LimitSpec::connections(LimitKey::from_text(&format!("k{limit}")), limit);
                assert_eq!(sum(&bound, &members(n)), u64::from(limit));
            }
        }
        let bound = LimitSpec::connections(LimitKey::from_text("k"), 20);
        assert_eq!(safe(&bound, &members(3), NodeId(4)), 0);
    }

    #[test]
    fn shares_of_rates_hold_back_one_event_per_additional_node() {
        for events in [1, 5, 29, 30, 31, 100, 5000] {
            let rate = Rate { events, period: Duration::from_secs(60) };
            let bound = LimitSpec::events(LimitKey::from_text("k"), rate);
            assert_eq!(sum(&bound, &members(1)), events);
            let three = sum(&bound, &members(3));
            let expected = if events < 30 { 0 } else { events - 2 };
            assert_eq!(three, expected, "for a rate of {events}");
        }
    }

    #[test]
    fn a_larger_limit_never_means_a_smaller_share() {
        for limit in 1..40 {
            for node in members(4) {
                let share = |n| {
                    safe(&LimitSpec::connections(LimitKey::from_text("k"), n), &members(4), node)
                };
                assert!(share(limit) <= share(limit + 1));
            }
        }
    }

    #[test]
    fn remainders_are_spread_across_nodes() {
        let first = |k: u64| {
            let bound =
                LimitSpec::connections(LimitKey::from_text(&format!("max-smtp-out d{k}/v")), 1);
            members(3).into_iter().find(|node| safe(&bound, &members(3), *node) == 1)
        };
        for node in members(3) {
            let count = (0..300).filter(|k| first(*k) == Some(node)).count();
            assert!((60..140).contains(&count), "{node}: {count}");
        }
    }
}
