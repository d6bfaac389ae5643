//! Adapter for the health probes, and notifications to the service manager.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use convoy_admin::Ports;
use convoy_admin::node::health::{self, Unready};
use convoy_admin::node::probes::Probes;
use convoy_admin::ports::{CertificateExpiry, HealthPort, Leadership, NodeSnapshot};
use convoy_state::api::{DeliverySource as _, Meta as _, RaftGroups};
use convoy_state::meta::model::MemberLifecycle;
use convoy_state::model::RaftGroupStatus;
use sd_notify::NotifyState;
use tracing::warn;

use crate::runtime::components::Parts;

/// The health probes' view of the node.
struct HealthAdapter(Arc<Parts>);

/// Opens `health-listener`, if there is one.
pub(crate) async fn start_probes(
    parts: &Arc<Parts>,
    admin_ports: &Arc<Ports>,
) -> Result<Option<Probes>> {
    let Some(address) = parts.config.load().server.health_listener else { return Ok(None) };
    let (admin_ports, health) =
        (Arc::clone(admin_ports), Arc::new(HealthAdapter(Arc::clone(parts))));
    let started =
        parts.runtime.spawn(async move { Probes::start(address, admin_ports, health).await });
    let probes = started.await.context("the async runtime has shut down")?;
    Ok(Some(probes.with_context(|| format!("health-listener {address}"))?))
}

/// The reason why the node is not accepting mail, if there is one.
pub(crate) fn unready_reason(parts: &Arc<Parts>, figures: &NodeSnapshot) -> Option<Unready> {
    let health = HealthAdapter(Arc::clone(parts));
    let refusing = health::ready(figures, &health.groups(), health.leaving()).err();
    refusing.or_else(|| (!parts.ingress.is_serving()).then_some(Unready::CatchingUp))
}

/// Whether this node knows the leader of at least one partition.
pub(crate) fn has_leader(parts: &Arc<Parts>) -> bool {
    health::has_leader(&HealthAdapter(Arc::clone(parts)).groups())
}

impl HealthPort for HealthAdapter {
    fn groups(&self) -> Vec<Leadership> {
        let queue = &self.0.queue;
        let (me, led) = (queue.me(), queue.groups());
        let term = |group| led.iter().find(|(led, _)| *led == group).and_then(|(_, term)| *term);
        let leadership = |figures: RaftGroupStatus| {
            let group = figures.group;
            let is_here = figures.voters.contains(&me) || figures.learners.contains(&me);
            let leader = match term(group) {
                // A leader without a quorum cannot commit anything, and does not know whether
                // another node has taken over.
                Some(term) => queue.may_send(group, term).then_some(me),
                // Raft remembers the last leader until a new one is elected, which may never
                // happen, so require recent contact.
                None if is_here => {
                    figures.leader.filter(|leader| figures.hears(*leader, RaftGroupStatus::SILENCE))
                }
                None => queue.leader(group),
            };
            let led = term(group).is_some();
            let spare = if led { figures.spare(me, RaftGroupStatus::SILENCE) } else { None };
            (is_here || leader.is_some()).then_some(Leadership { group, leader, led, spare })
        };
        RaftGroups::figures(&**queue).into_iter().filter_map(leadership).collect()
    }

    fn leaving(&self) -> bool {
        let cluster = self.0.queue.cluster();
        let cluster = cluster.borrow();
        cluster
            .members
            .get(&self.0.queue.me())
            .is_some_and(|member| member.standing != MemberLifecycle::Active)
    }

    fn certificates(&self) -> Vec<CertificateExpiry> {
        let inbound = self.0.ingress.certificates();
        let inbound = inbound.into_iter().flat_map(|(place, presented)| {
            let name = move |n: usize| match n {
                0 => place.clone(),
                n => format!("{place} {}", n + 1),
            };
            presented.into_iter().enumerate().map(move |(n, facts)| (name(n), facts.until()))
        });
        let cluster = self.0.credentials.loaded().map(|own| own.validity.until);
        inbound
            .chain(self.0.certificates.expiry_times())
            .chain(cluster.map(|until| ("cluster".to_owned(), until)))
            .map(|(name, expires_at)| CertificateExpiry { name, expires_at })
            .collect()
    }

    fn marked_unknown(&self) -> u64 {
        self.0.queue.marked_unknown()
    }
}

/// Sends a notification to systemd if it started this process with `Type=notify`. Otherwise does
/// nothing.
pub(crate) fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        warn!("cannot notify the service manager: {error}");
    }
}
