//! Zones in the text of `cluster status`.

use std::collections::BTreeSet;

use convoy_proto::admin::ClusterStatusReply;

use crate::format::plain;

/// Whether any member has a zone.
pub(super) fn are_used(reply: &ClusterStatusReply) -> bool {
    reply.members.iter().any(|member| !member.zone.is_empty())
}

/// The line that says which zones the cluster can afford to lose. Empty in a cluster without zones.
pub(super) fn fault_tolerance(reply: &ClusterStatusReply) -> String {
    if !are_used(reply) {
        return String::new();
    }
    if reply.can_lose_any_zone {
        return "Can lose: any one zone\n".to_owned();
    }
    if reply.can_lose_zones.is_empty() {
        return "Can lose: no zone\n".to_owned();
    }
    let live = reply.members.iter().filter(|member| member.reachable && !member.zone.is_empty());
    let needed = live.map(|member| &member.zone).filter(|z| !reply.can_lose_zones.contains(z));
    let needed: BTreeSet<&str> = needed.map(String::as_str).collect();
    let (spare, needed) = (reply.can_lose_zones.join(" or "), Vec::from_iter(needed).join(" "));
    format!("Can lose: zone {}; not {}\n", plain(&spare), plain(&needed))
}
