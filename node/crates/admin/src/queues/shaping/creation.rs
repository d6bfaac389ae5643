//! Creates controllers of adaptive shaping for `mtactl set shaping`. A controller normally exists
//! only once a provider has throttled mail, but an operator can set limits before that.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_proto::controllers::{ControllerFilter, ControllerScope};
use convoy_proto::outcomes::Label;
use convoy_proto::shaping::{Controller, Scope, ScopedController};
use convoy_state::meta::shaping::Controllers;
use tokio::time::timeout;

use super::selector::is_shaped;
use crate::accounting::outcomes::collected_attempts;
use crate::ports::Ports;
use crate::queues::selection::one_queue;

const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// How far back the addresses that the nodes' systems have chosen are looked up.
const RECENT: Duration = Duration::from_secs(5 * 3600);

/// The controllers that `filter` would select if they existed, without limits. There are none for a
/// pattern, or where no queue is shaped.
pub(super) async fn blank_controllers(ports: &Ports, filter: &ControllerFilter) -> Controllers {
    let mut blank = Controllers::default();
    let queues = shaped_queues(ports, &filter.provider).await;
    let scope = match filter.scope() {
        ControllerScope::SenderDomain => Scope::SenderDomain,
        ControllerScope::RecipientDomain => Scope::RecipientDomain,
        _ => {
            for (provider, address) in Box::pin(sources(ports, queues, &filter.subject)).await {
                let source = address.to_string();
                blank.insert(address, Controller { provider, source, ..Controller::default() });
            }
            return blank;
        }
    };
    if let Some(subject) = domain(&filter.subject) {
        for queue in queues {
            blank.insert_scoped(ScopedController::new(&queue.domain, scope, &subject));
        }
    }
    blank
}

/// The stored form of a single domain. A word such as `gmail` is an abbreviation or a mistake.
fn domain(text: &str) -> Option<String> {
    one_queue(text).ok().map(|queue| queue.domain).filter(|domain| domain.contains('.'))
}

/// The queues with adaptive shaping in which the provider's mail would wait.
async fn shaped_queues(ports: &Ports, provider: &str) -> Vec<QueueName> {
    let (config, mut queues) = (ports.runtime.config(), Vec::new());
    let Some(domain) = domain(provider.strip_suffix("/*").unwrap_or(provider)) else {
        return queues;
    };
    for vmta in config.vmtas.keys().map(String::as_str).chain([DEFAULT_VMTA]) {
        let own = QueueName { domain: domain.clone(), vmta: vmta.to_owned() };
        queues.push(ports.delivery.home(own).await);
    }
    queues.retain(|queue| is_shaped(&config, queue));
    queues
}

/// The providers of `queues`, each with the addresses from which it gets mail.
async fn sources(ports: &Ports, queues: Vec<QueueName>, named: &str) -> BTreeSet<(String, IpAddr)> {
    let (config, mut found, mut unbound) = (ports.runtime.config(), BTreeSet::new(), Vec::new());
    for queue in queues {
        let hosts = config.source_hosts(&queue.vmta);
        found.extend(hosts.iter().map(|host| (queue.domain.clone(), host.address)));
        unbound.extend(hosts.is_empty().then_some(queue));
    }
    unbound.dedup_by(|one, other| one.domain == other.domain);
    for queue in unbound {
        let addresses = match named.parse() {
            Ok(address) => vec![address],
            Err(_) => system_addresses(ports, &queue).await,
        };
        found.extend(addresses.into_iter().map(|address| (queue.domain.clone(), address)));
    }
    found
}

/// The addresses of a queue that has no `smtp-source-host`: those that this node's system would
/// choose, and those from which such queues of any node have recently sent.
async fn system_addresses(ports: &Ports, queue: &QueueName) -> Vec<IpAddr> {
    let hops = timeout(ROUTE_TIMEOUT, ports.delivery.next_hops(queue, None)).await;
    let hops = hops.ok().and_then(Result::ok).unwrap_or_default();
    let recent = collected_attempts(ports, RECENT, [Label::Vmta, Label::Source], None).await;
    let config = ports.runtime.config();
    let used = recent.unwrap_or_default().0.into_iter().filter_map(|group| {
        let [vmta, source] = group.values;
        let vmta = vmta.filter(|vmta| config.source_hosts(vmta).is_empty());
        vmta.and(source)?.parse().ok()
    });
    hops.into_iter().filter_map(|hop| hop.local).chain(used).collect()
}
