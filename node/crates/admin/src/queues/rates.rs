//! The `show rates` call: recent deliveries, deferrals and bounces by domain, virtual MTA or queue,
//! summed over the nodes in scope.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::id::QueueName;
use convoy_message::Outcomes;
use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::admin as proto;
use tonic::Status;

use super::filter::queues_or_all;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

pub(crate) async fn rates(
    ports: &Ports,
    scope: Scope,
    request: proto::RatesRequest,
) -> Result<proto::RatesReply, Status> {
    let pattern = queues_or_all(&request.pattern)?;
    let (others, missing) = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = proto::RatesRequest { pattern: pattern.to_string(), max_items: 0, ..request };
        async move { Ok(peer.rates(request).await?.into_inner()) }
    })
    .await;
    let mut rates: BTreeMap<String, Outcomes> = BTreeMap::new();
    let lately = ports.delivery.lately().into_iter();
    for (queue, outcomes) in lately.filter(|(queue, _)| pattern.matches(queue)) {
        *rates.entry(name(queue, request.by())).or_default() += outcomes;
    }
    for ((queue, domain), outcomes) in ports.delivery.lately_in_shared_queues() {
        let own = QueueName { domain, vmta: queue.vmta.clone() };
        if pattern.matches(&own) && !pattern.matches(&queue) && !queue.domain.starts_with('{') {
            let shown = if request.by() == proto::RatesBy::Queue { queue } else { own };
            *rates.entry(name(shown, request.by())).or_default() += outcomes;
        }
    }
    for rate in others.into_iter().flat_map(|(_, reply)| reply.rates) {
        let proto::Rate { name, delivered, deferred, bounced } = rate;
        *rates.entry(name).or_default() += Outcomes { delivered, deferred, bounced };
    }
    let all: Outcomes = rates.values().copied().sum();
    let mut rows: Vec<(String, Outcomes)> = rates.into_iter().collect();
    rows.sort_by_key(|(_, of)| Reverse(of.delivered + of.deferred + of.bounced));
    let total = rows.len() as u64;
    if request.max_items > 0 {
        rows.truncate(usize::try_from(request.max_items).unwrap_or(usize::MAX));
    }
    let end = proto::ListEnd { shown: rows.len() as u64, total, missing };
    Ok(proto::RatesReply {
        window_ms: u64::try_from(RECENT_WINDOW.as_millis()).unwrap_or(u64::MAX),
        all: Some(rate((String::new(), all))),
        rates: rows.into_iter().map(rate).collect(),
        end: Some(end),
    })
}

fn name(queue: QueueName, by: proto::RatesBy) -> String {
    match by {
        proto::RatesBy::Unspecified | proto::RatesBy::Domain => queue.domain,
        proto::RatesBy::Vmta => queue.vmta,
        proto::RatesBy::Queue => queue.to_string(),
    }
}

fn rate((name, outcomes): (String, Outcomes)) -> proto::Rate {
    let Outcomes { delivered, deferred, bounced } = outcomes;
    proto::Rate { name, delivered, deferred, bounced }
}
