//! Moves mail to another virtual MTA if its own has only IPv4 addresses and the next hop only IPv6,
//! or the reverse.
//!
//! Mail that was submitted to a pool moves to another member of the pool. Mail at a virtual MTA
//! that is being warmed up moves to one that warms it up. All other mail stays in its queue.

use std::collections::HashMap;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_dns::mx_cache::routed_by;
use convoy_dns::mx_route::AwaitedLookups;
use convoy_state::model::{Excerpt, OpenRecipient};

use super::scan::{move_report, spread_index};
use crate::context::SharedContext;
use crate::route::egress::is_in_service;
use crate::route::plan;
use crate::store::commit::commit_reports;

/// Whether any mail of the virtual MTA could move.
pub(crate) fn has_others(config: &Config, vmta: &String) -> bool {
    config.pools.values().any(|it| it.members.contains(vmta))
        || !config.warmer_than(vmta).is_empty()
}

/// Moves those of the `waiting` recipients that another virtual MTA can send. Returns whether the
/// move was committed, or `None` if there are none.
pub(crate) async fn move_mail(
    shared: &SharedContext,
    from: &QueueName,
    term: u64,
    stored: &Excerpt,
    waiting: &[OpenRecipient],
) -> Option<bool> {
    let config = shared.config.load_full();
    let members = config.pool_members(&stored.envelope);
    let mut others = config.warmer_than(&from.vmta);
    if members.contains(&from.vmta) {
        others = members.iter().collect();
    } else if others.len() > 1 {
        // The mail may not use every virtual MTA that shares its cold one.
        others.retain(|vmta| members.contains(vmta));
    }
    let has_ipv4 = plan::sources(&config, &from.vmta)?.first()?.address.is_ipv4();
    let mut targets = HashMap::new();
    for OpenRecipient { recipient, .. } in waiting {
        let domain = stored.recipient(*recipient).address.domain_key();
        let queue_at = |vmta: &&String| QueueName {
            domain: shared.routing.mx_cache.queue_domain(&config, &domain, vmta),
            vmta: (*vmta).clone(),
        };
        let mut able: Vec<_> = others.iter().map(queue_at).collect();
        able.retain(|queue| keeps_mail(shared, &config, queue, !has_ipv4));
        let turn = spread_index(stored.locator, *recipient) % able.len().max(1);
        // A member may have other smart hosts, and the DNS may have changed since the failure.
        for queue in able[turn..].iter().chain(&able[..turn]) {
            let (settings, hop) = (
                config.queue(&queue.domain, &queue.vmta),
                routed_by(&config, &domain, &queue.vmta),
            );
            let (dns, sources) = (&*shared.routing.resolver, plan::sources(&config, &queue.vmta)?);
            let route = plan::plan(
                dns,
                &config,
                &settings,
                &hop,
                sources,
                AwaitedLookups::ForFirstExcept(&[]),
            );
            if !Box::pin(route).await.is_err_and(|it| it.lacks_family) {
                targets.insert(*recipient, queue.clone());
                break;
            }
        }
    }
    if targets.is_empty() {
        return None;
    }
    let moving = waiting.iter().filter(|it| targets.contains_key(&it.recipient));
    let report =
        move_report(from, stored.locator, moving, |it| (targets[&it.recipient].clone(), it.due));
    Some(commit_reports(&shared.store, term, vec![report]).await)
}

/// Whether the queue has a usable source address of a family, so that no failover, diversion or
/// reroute could move the mail back.
fn keeps_mail(shared: &SharedContext, config: &Config, queue: &QueueName, ipv4: bool) -> bool {
    let is_usable = |source: &SourceHost| {
        source.address.is_ipv4() == ipv4
            && (source.way.is_some() || is_in_service(&*shared.routing.egress, source.address))
            && !shared.backoff.is_disabled(queue, source.address)
    };
    let settings = config.queue(&queue.domain, &queue.vmta);
    plan::sources(config, &queue.vmta)
        .is_some_and(|all| all.is_empty() || all.iter().any(is_usable))
        && !shared.schedule.memory(queue, |it| it.is_cut_off())
        && settings.reroute_to.is_none()
        && (settings.backoff.reroute_to.is_none() || !shared.backoff.is_backoff(queue, &settings))
}
