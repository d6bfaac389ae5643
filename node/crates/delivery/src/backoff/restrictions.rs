//! Remembers on which node a floating address was when a reply caused a restriction.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, QueueName};
use convoy_base::serial::Mutex;
use convoy_state::floating::{AddressState, FloatingAddresses};
use convoy_state::meta::throttle::{ThrottleSetting, ThrottleTarget};

/// An older restriction is not attributed to the fault that has moved the address.
pub(super) const MAX_AGE: Duration = Duration::from_secs(3600);
/// Further restrictions are not remembered, and last for their configured time.
const RESTRICTIONS_MAX: usize = 20_000;

/// A setting that this node has made because of `address`, which was on `node`.
#[derive(Clone)]
pub(super) struct Restriction {
    pub(super) queue: QueueName,
    pub(super) setting: ThrottleSetting,
    pub(super) address: IpAddr,
    pub(super) node: NodeId,
}

/// The recent restrictions that concern floating addresses.
#[derive(Default)]
pub(super) struct Restrictions {
    pub(super) floating: OnceLock<Arc<FloatingAddresses>>,
    recent: Mutex<BTreeMap<ThrottleTarget, Restriction>>,
}

impl Restrictions {
    fn state(&self, address: IpAddr) -> Option<AddressState> {
        self.floating.get()?.view().state(address)
    }

    /// Remembers a setting for a queue or its `source`, if the `address` that has caused it floats.
    pub(super) fn note(
        &self,
        (queue, source): (&QueueName, Option<IpAddr>),
        setting: &ThrottleSetting,
        address: IpAddr,
    ) {
        let Some(node) = self.state(address).and_then(AddressState::node) else { return };
        let mut recent = self.recent.lock();
        if setting.holds && recent.len() < RESTRICTIONS_MAX {
            let new = Restriction { queue: queue.clone(), setting: setting.clone(), address, node };
            recent.insert(ThrottleTarget::of(queue, source), new);
        }
    }

    /// Those whose address is now ready on another node. Disabled addresses precede back-off modes.
    pub(super) fn moved(&self, now: Timestamp) -> Vec<(Option<IpAddr>, Restriction)> {
        let mut recent = self.recent.lock();
        recent.retain(|_, it| now < it.setting.since + MAX_AGE);
        let moved = recent.iter().rev().filter(|(_, it)| {
            matches!(self.state(it.address), Some(AddressState::Held(node)) if node != it.node)
        });
        moved.map(|(target, it)| (target.source, it.clone())).collect()
    }
}
