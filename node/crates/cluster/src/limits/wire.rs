//! Conversions between the lease protocol's types and their protobuf messages.

use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_outbound::limits::{LimitKey, LimitKind, LimitSpec};
use convoy_proto::limits as proto;

use super::protocol::{Grant, Item, LeaseRequest, LeaseResponse};

/// Maximum number of items in one request. Leased limits come first and a coordinator leases fewer
/// than this, so they are never cut off.
const LIST_MAX: usize = 20_000;

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn nodes(nodes: &[NodeId]) -> proto::Nodes {
    proto::Nodes { ids: nodes.iter().map(|node| node.0).collect() }
}

fn from_nodes(nodes: proto::Nodes) -> Vec<NodeId> {
    nodes.ids.into_iter().map(NodeId).collect()
}

fn bound(bound: &LimitSpec) -> proto::Bound {
    let (step, gap) = match bound.measure {
        LimitKind::Places => (0, Duration::ZERO),
        LimitKind::Events { step, gap } => (step, gap),
    };
    proto::Bound {
        key: bound.key.as_str().to_owned(),
        units: bound.units,
        period_us: micros(bound.period),
        step,
        gap_us: micros(gap),
    }
}

/// Decodes a limit. Returns `None` if it is missing or invalid.
fn from_bound(bound: Option<proto::Bound>) -> Option<LimitSpec> {
    let bound = bound?;
    let period = Duration::from_micros(bound.period_us);
    let measure = if bound.period_us == 0 {
        LimitKind::Places
    } else {
        LimitKind::Events { step: bound.step.max(1), gap: Duration::from_micros(bound.gap_us) }
    };
    let is_valid = bound.units > 0 && !bound.key.is_empty();
    let key = LimitKey::from_text(&bound.key);
    is_valid.then_some(LimitSpec { key, measure, units: bound.units, period })
}

pub(super) fn ask(group: GroupId, ask: &LeaseRequest) -> proto::Ask {
    let item = |item: &Item| proto::Item {
        bound: Some(bound(&item.bound)),
        amount: item.amount,
        epoch: item.grant.map_or(0, |(epoch, _)| epoch),
        serial: item.grant.map_or(0, |(_, serial)| serial),
        used: item.used,
        wanted: item.wanted,
        wait_us: micros(item.wait),
    };
    proto::Ask {
        group: group.0,
        number: ask.number,
        heard: ask.heard,
        epoch: ask.epoch,
        members: Some(nodes(&ask.members)),
        right: ask.right.as_deref().map(nodes),
        items: ask.items.iter().take(LIST_MAX).map(item).collect(),
    }
}

pub(super) fn from_ask(node: NodeId, incarnation: u64, ask: proto::Ask) -> (GroupId, LeaseRequest) {
    let item = |item: proto::Item| {
        Some(Item {
            bound: from_bound(item.bound)?,
            amount: item.amount,
            grant: (item.serial > 0).then_some((item.epoch, item.serial)),
            used: item.used,
            wanted: item.wanted,
            wait: Duration::from_micros(item.wait_us),
        })
    };
    let group = GroupId(ask.group);
    let ask = LeaseRequest {
        node,
        incarnation,
        number: ask.number,
        heard: ask.heard,
        epoch: ask.epoch,
        members: ask.members.map(from_nodes).unwrap_or_default(),
        right: ask.right.map(from_nodes),
        items: ask.items.into_iter().take(LIST_MAX).filter_map(item).collect(),
    };
    (group, ask)
}

pub(super) fn answer(group: GroupId, answer: &LeaseResponse) -> proto::Answer {
    let grant = |grant: &Grant| proto::Grant {
        bound: Some(bound(&grant.bound)),
        serial: grant.serial,
        amount: grant.amount,
        keep: grant.keep,
        wait_us: grant.wait.map(micros),
    };
    proto::Answer {
        group: group.0,
        number: answer.number,
        epoch: answer.epoch,
        learning: answer.learning,
        settled: answer.settled,
        right: answer.right.as_deref().map(nodes),
        grants: answer.grants.iter().map(grant).collect(),
    }
}

pub(super) fn from_answer(answer: proto::Answer) -> (GroupId, LeaseResponse) {
    let grant = |grant: proto::Grant| {
        Some(Grant {
            bound: from_bound(grant.bound)?,
            serial: grant.serial,
            amount: grant.amount,
            keep: grant.keep,
            wait: grant.wait_us.map(Duration::from_micros),
        })
    };
    let group = GroupId(answer.group);
    let answer = LeaseResponse {
        number: answer.number,
        epoch: answer.epoch,
        learning: answer.learning,
        settled: answer.settled,
        right: answer.right.map(from_nodes),
        grants: answer.grants.into_iter().filter_map(grant).collect(),
    };
    (group, answer)
}

#[cfg(test)]
mod tests {
    use convoy_config::settings::Rate;

    use super::*;

    #[test]
    fn requests_and_responses_round_trip() {
        let rate = Rate { events: 700, period: Duration::from_secs(3600) };
        let bound = LimitSpec::events(LimitKey::from_text("max-msg-rate x/v"), rate);
        let item = Item {
            bound,
            amount: 3,
            grant: Some((7, 9)),
            used: 1,
            wanted: 5,
            wait: Duration::from_millis(40),
        };
        let original = LeaseRequest {
            node: NodeId(2),
            incarnation: 11,
            number: 4,
            heard: 3,
            epoch: 7,
            members: vec![NodeId(1), NodeId(2)],
            right: Some(vec![NodeId(1)]),
            items: vec![item],
        };
        let decoded = from_ask(NodeId(2), 11, ask(GroupId(5), &original));
        // Durations are rounded to microseconds on the wire, so they are not compared.
        let decoded_measure = &decoded.1.items[0].bound.measure;
        assert!(matches!(decoded_measure, LimitKind::Events { step: 14, .. }));
        assert_eq!(
            (decoded.0, &decoded.1.members, &decoded.1.right),
            (GroupId(5), &original.members, &original.right)
        );
        assert_eq!(decoded.1.items[0].grant, Some((7, 9)));
        let places = LimitSpec::connections(LimitKey::from_text("max-smtp-out x/v"), 20);
        let grant = Grant { bound: places, serial: 8, amount: Some(0), keep: true, wait: None };
        let original = LeaseResponse {
            number: 4,
            epoch: 7,
            learning: true,
            settled: false,
            right: None,
            grants: vec![grant],
        };
        assert_eq!(from_answer(answer(GroupId(5), &original)), (GroupId(5), original));
    }
}
