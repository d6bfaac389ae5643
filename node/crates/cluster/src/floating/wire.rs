//! Conversion between the messages of `floating.proto` and the protocol's types.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_proto::floating as proto;

use super::protocol::{Addresses, Claimant, Claims, Voters};
use super::reports::{Obstacles, Report};

pub(super) fn encode_addresses(addresses: &Addresses) -> proto::Addresses {
    let (mut v4, mut v6) = (Vec::new(), Vec::new());
    for address in addresses {
        match address {
            IpAddr::V4(address) => v4.extend_from_slice(&address.octets()),
            IpAddr::V6(address) => v6.extend_from_slice(&address.octets()),
        }
    }
    proto::Addresses { v4: v4.into(), v6: v6.into() }
}

pub(super) fn decode_addresses(addresses: proto::Addresses) -> Addresses {
    let v4 = addresses.v4.as_chunks::<4>().0.iter().copied().map(IpAddr::from);
    let v6 = addresses.v6.as_chunks::<16>().0.iter().copied().map(IpAddr::from);
    v4.chain(v6).collect()
}

fn decode_optional(addresses: Option<proto::Addresses>) -> Addresses {
    addresses.map(decode_addresses).unwrap_or_default()
}

pub(super) fn encode(claims: &Claims, report: &Report, meta_index: u64) -> proto::Heartbeat {
    let voters = claims.voters.0.iter().map(|set| set.iter().map(|node| node.0).collect());
    proto::Heartbeat {
        incarnation: claims.claimant.incarnation,
        round: claims.round,
        voters: voters.map(|nodes| proto::Voters { nodes }).collect(),
        acquire: Some(encode_addresses(&claims.acquire)),
        renew: Some(encode_addresses(&claims.renew)),
        retain: Some(encode_addresses(&claims.retain)),
        meta_index,
        report: Some(proto::Report {
            held: Some(encode_addresses(&report.held)),
            leaving: Some(encode_addresses(&report.leaving)),
            in_command: Some(encode_addresses(&report.in_command)),
            statics: Some(encode_addresses(&report.statics)),
            candidate: Some(encode_addresses(&report.candidate)),
            obstacles: encode_obstacles(&report.obstacles),
            is_drained: report.is_drained,
            is_stopping: report.is_stopping,
            is_isolated: report.is_isolated,
            config_digest: report.config_digest,
        }),
    }
}

pub(super) fn decode(node: NodeId, heartbeat: proto::Heartbeat) -> (Claims, Report) {
    let voters =
        heartbeat.voters.into_iter().map(|set| set.nodes.into_iter().map(NodeId).collect());
    let claims = Claims {
        claimant: Claimant { node, incarnation: heartbeat.incarnation },
        round: heartbeat.round,
        voters: Voters(voters.collect()),
        acquire: decode_optional(heartbeat.acquire),
        renew: decode_optional(heartbeat.renew),
        retain: decode_optional(heartbeat.retain),
    };
    let report = heartbeat.report.unwrap_or_default();
    let report = Report {
        held: decode_optional(report.held),
        leaving: decode_optional(report.leaving),
        in_command: decode_optional(report.in_command),
        statics: Arc::new(decode_optional(report.statics)),
        candidate: Arc::new(decode_optional(report.candidate)),
        obstacles: report.obstacles.into_iter().flat_map(decode_obstacle).collect(),
        is_drained: report.is_drained,
        is_stopping: report.is_stopping,
        is_isolated: report.is_isolated,
        config_digest: report.config_digest,
    };
    (claims, report)
}

fn encode_obstacles(obstacles: &Obstacles) -> Vec<proto::Obstacle> {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (group, reason) in obstacles {
        by_reason.entry(&**reason).or_default().push(group.to_string());
    }
    let encode = |(reason, groups): (&str, _)| proto::Obstacle { reason: reason.into(), groups };
    by_reason.into_iter().map(encode).collect()
}

fn decode_obstacle(obstacle: proto::Obstacle) -> impl Iterator<Item = (Arc<str>, Arc<str>)> {
    let reason = Arc::<str>::from(obstacle.reason);
    obstacle.groups.into_iter().map(move |group| (group.into(), Arc::clone(&reason)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_arrives_as_it_was_sent() {
        let set = |n: u8| Addresses::from([[192, 0, 2, n].into(), [n; 16].into()]);
        let claims = Claims {
            claimant: Claimant { node: NodeId(2), incarnation: 7 },
            round: 9,
            voters: Voters(vec![[NodeId(1)].into(), [NodeId(1), NodeId(2)].into()]),
            acquire: set(1),
            renew: set(2),
            retain: set(3),
        };
        let obstacles = [("a", "down"), ("b", "refused"), ("c", "down")];
        let report = Report {
            held: set(4),
            leaving: set(5),
            in_command: set(6),
            statics: Arc::new(set(7)),
            candidate: Arc::new(set(8)),
            obstacles: obstacles.into_iter().map(|(one, why)| (one.into(), why.into())).collect(),
            is_drained: true,
            is_stopping: false,
            is_isolated: true,
            config_digest: 5,
        };
        assert_eq!(decode(NodeId(2), encode(&claims, &report, 3)), (claims, report));
    }
}
