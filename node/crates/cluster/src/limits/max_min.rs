//! Max-min fair allocation: no node's share can be increased without reducing that of a node that
//! has less.

use std::collections::BTreeMap;

use convoy_base::id::NodeId;

/// Nodes without demand keep a minimal share, as long as those shares total at most `1 /
/// IDLE_RESERVE_DIVISOR` of the limit. Such a node can then start sending immediately when it takes
/// over from a failed node, even though the failed node's lease is still reserved.
const IDLE_RESERVE_DIVISOR: u64 = 5;

/// Divides `all` units among the nodes in `wants`. Every node with demand gets at least `least`
/// units; the caller must ensure that `all` is large enough for that. Surplus units are distributed
/// too, so that a node already has them when its demand grows.
pub(super) fn divide(all: u64, least: u64, wants: &BTreeMap<NodeId, u64>) -> BTreeMap<NodeId, u64> {
    let nodes = wants.len() as u64;
    if nodes == 0 {
        return BTreeMap::new();
    }
    let is_wanted = wants.values().any(|want| *want > 0);
    let mut ready = if is_wanted { all / IDLE_RESERVE_DIVISOR / least.max(1) } else { 0 };
    let mut need = |want: u64| match want {
        0 if ready == 0 => 0,
        0 => {
            ready -= 1;
            least
        }
        want => want.max(least),
    };
    let mut order: Vec<(u64, NodeId)> = wants.iter().map(|(node, w)| (need(*w), *node)).collect();
    order.sort_unstable();
    let mut left = all;
    let mut shares = BTreeMap::new();
    for (i, (need, node)) in order.iter().enumerate() {
        let share = (*need).min(left / (nodes - i as u64));
        left -= share;
        shares.insert(*node, share);
    }
    // The nodes with the highest demand are last in `order`, and get the indivisible remainder.
    for (i, (_, node)) in order.iter().rev().enumerate() {
        let more = left.div_ceil(nodes - i as u64);
        left -= more;
        *shares.entry(*node).or_default() += more;
    }
    shares.retain(|_, share| *share >= least);
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(all: u64, least: u64, wants: &[u64], expected: &[u64]) {
        let node = |i: usize| NodeId(i as u64 + 1);
        let map = wants.iter().enumerate().map(|(i, want)| (node(i), *want)).collect();
        let shares = divide(all, least, &map);
        let share = |i| shares.get(&node(i)).copied().unwrap_or_default();
        let shares: Vec<_> = (0..wants.len()).map(share).collect();
        assert_eq!(shares, expected, "{all} divided among {wants:?}");
        assert!(shares.iter().sum::<u64>() <= all);
    }

    #[test]
    fn small_demands_are_met_and_large_ones_are_capped() {
        check(20, 1, &[3, 50, 50], &[3, 8, 9]);
        check(20, 1, &[50, 50, 50], &[6, 7, 7]);
        check(7, 1, &[50, 1], &[6, 1]);
    }

    #[test]
    fn surplus_is_distributed() {
        check(4, 1, &[0, 20, 0], &[0, 4, 0]);
        check(9, 1, &[0, 20, 0], &[1, 8, 0]);
        check(12, 1, &[0, 20, 0], &[1, 10, 1]);
        check(20, 1, &[0, 20, 0], &[1, 18, 1]);
        check(30, 1, &[0, 50, 0], &[1, 28, 1]);
        check(20, 1, &[0, 5, 0], &[5, 10, 5]);
        check(9, 1, &[0, 0, 0], &[3, 3, 3]);
    }

    #[test]
    fn shares_below_the_minimum_are_not_granted() {
        check(30, 10, &[30, 0, 0], &[30, 0, 0]);
        check(30, 10, &[12, 30, 0], &[12, 18, 0]);
        check(15, 10, &[0, 0, 0], &[0, 0, 0]);
    }
}
