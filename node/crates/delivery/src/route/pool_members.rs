//! Finds the source addresses and pool members through which mail can leave another node.

use convoy_base::id::NodeId;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_outbound::egress::Egress;

use super::plan;

/// The nodes besides the one on which an attempt has `failed`.
#[derive(Clone, Copy)]
pub(crate) struct OtherNodes<'a> {
    pub(crate) egress: &'a dyn Egress,
    pub(crate) me: NodeId,
    pub(crate) failed: NodeId,
}

impl OtherNodes<'_> {
    /// Whether one of them has `source`.
    pub(crate) fn have(self, source: &SourceHost) -> bool {
        let places = self.egress.places(source.address);
        let mut nodes = places.nodes.into_iter().chain(places.here.then_some(self.me));
        source.way.is_none() && nodes.any(|node| node != self.failed)
    }

    /// Those of a pool's `members` that can send from one of them.
    pub(crate) fn members<'m>(self, config: &Config, members: &'m [String]) -> Vec<&'m String> {
        let is_elsewhere = |vmta: &&String| {
            config.source_hosts(vmta).iter().any(|it| self.have(it))
                && plan::can_send(config, vmta, self.egress)
        };
        members.iter().filter(is_elsewhere).collect()
    }
}
