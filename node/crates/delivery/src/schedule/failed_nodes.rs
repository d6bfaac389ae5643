//! Remembers on which node a queue or a message has just failed, so that its next attempt uses
//! another. A forgotten entry costs one more failed attempt.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::{MessageId, NodeId};
use convoy_base::serial::Mutex;

use crate::bounded_map::BoundedMap;
use crate::outcome::judge::NodeFault;
use crate::route::nodes::NodePath;

/// How long a node is avoided after its first failure. Each further one doubles the time.
pub(super) const FIRST_WAIT: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// A node offers a server this many refused recipients from a second address, and then none for a
/// while. Servers take more for an evasion of their policy.
const SECOND_OFFERS: u32 = 2;
const OFFER_PAUSE: Duration = Duration::from_secs(3600);

/// A message, and the first recipient of its transaction.
pub(crate) type TransactionKey = (MessageId, u16);

#[derive(Clone, Copy)]
pub(crate) struct FailedTransaction {
    pub(crate) path: NodePath,
    pub(crate) fault: NodeFault,
    pub(crate) is_permanent: bool,
}

#[derive(Clone, Copy)]
struct Avoided {
    path: NodePath,
    until: Instant,
    wait: Duration,
}

/// The node that the connections of one queue avoid, if any.
#[derive(Default)]
pub(crate) struct AvoidedNode(Option<Avoided>);

impl AvoidedNode {
    /// Avoids `path` for a while after `from`.
    pub(crate) fn set(&mut self, path: NodePath, from: Instant) {
        let wait = match self.0.filter(|old| old.path.node == path.node) {
            // Parallel connections fail together.
            Some(old) if from < old.until => old.wait,
            Some(old) if from < old.until + WAIT_MAX => (old.wait * 2).min(WAIT_MAX),
            Some(_) | None => FIRST_WAIT,
        };
        self.0 = Some(Avoided { path, until: from + wait, wait });
    }

    pub(crate) fn at(&self, now: Instant) -> Option<NodePath> {
        self.0.filter(|it| now < it.until).map(|it| it.path)
    }

    /// Records that a second node has failed too, so that the first was not the cause.
    pub(crate) const fn clear(&mut self) {
        self.0 = None;
    }
}

/// The failures that do not belong to a queue.
#[derive(Default)]
pub(crate) struct FailedNodes {
    pub(crate) messages: Mutex<BoundedMap<TransactionKey, FailedTransaction>>,
    /// Until when a node that has refused a tunnel, or has not answered, is left out.
    unavailable: Mutex<BoundedMap<NodeId, Instant>>,
    /// How many refused recipients each server has got from a second address, and when the last.
    second_offers: Mutex<BoundedMap<IpAddr, (u32, Instant)>>,
}

impl FailedNodes {
    /// Whether `server` may get a recipient that it has refused from a second address.
    pub(crate) fn may_offer_again(&self, server: IpAddr, now: Instant) -> bool {
        let is_spent =
            |(count, at): &(u32, Instant)| *count >= SECOND_OFFERS && now < *at + OFFER_PAUSE;
        !self.second_offers.lock().get(&server).is_some_and(is_spent)
    }

    pub(crate) fn count_second_offer(&self, server: IpAddr, now: Instant) {
        let mut all = self.second_offers.lock();
        let earlier =
            all.get(&server).filter(|(_, at)| now < *at + OFFER_PAUSE).map_or(0, |it| it.0);
        all.insert(server, (earlier + 1, now));
    }

    pub(crate) fn put_unavailable(&self, node: NodeId, now: Instant) {
        self.unavailable.lock().insert(node, now + FIRST_WAIT);
    }

    pub(crate) fn is_available(&self, node: NodeId, now: Instant) -> bool {
        self.unavailable.lock().get(&node).is_none_or(|until| *until <= now)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_node_is_avoided_for_longer_after_each_failure_but_not_after_parallel_ones() {
        let (mut avoided, mut now) = (AvoidedNode::default(), monotonic());
        let path = NodePath { resolver: NodeId(1), node: NodeId(1), source: None, host: None };
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            (0..3).for_each(|_| avoided.set(path, now));
            assert_eq!(avoided.at(now + Duration::from_secs(seconds - 1)), Some(path));
            now += Duration::from_secs(seconds);
            assert_eq!(avoided.at(now), None);
        }
    }
}
