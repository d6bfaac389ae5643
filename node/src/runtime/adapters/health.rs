//! Adapter for the health probes, and notifications to the service manager.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use convoy_admin::node::health::{self};
use convoy_admin::node::probes::Probes;
use convoy_admin::ports::{CertificateExpiry, HealthPort, Leadership, NodeSnapshot};
use convoy_admin::{Ports, Unwritable, disks_stall_all_partitions};
use convoy_base::clock::Timestamp;
use convoy_base::expiry::warning_start;
use convoy_cluster::pki::credentials::Credentials;
use convoy_ingress::Ingress;
use convoy_proto::machine::RefusalReason;
use convoy_state::api::{DeliverySource as _, Meta as _, RaftGroups};
use convoy_state::meta::model::MemberLifecycle;
use convoy_state::model::RaftGroupStatus;
use convoy_store::Queue;
use sd_notify::NotifyState;
use tokio::runtime::Handle;
use tracing::warn;

use crate::runtime::config::certificates::CertificateState;

/// The health probes' view of the node.
pub(crate) struct HealthAdapter {
    pub(crate) queue: Arc<Queue>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) certificates: Arc<CertificateState>,
}

/// Opens `health-listener` on `address`.
pub(crate) async fn start_probes(
    address: SocketAddr,
    health: HealthAdapter,
    admin_ports: &Arc<Ports>,
    runtime: &Handle,
) -> Result<Probes> {
    let (admin_ports, health) = (Arc::clone(admin_ports), Arc::new(health));
    let started = runtime.spawn(async move { Probes::start(address, admin_ports, health).await });
    let probes = started.await.context("the async runtime has shut down")?;
    probes.with_context(|| format!("health-listener {address}"))
}

/// The reason why the node is not accepting mail, if there is one.
pub(crate) fn unready_reason(
    queue: &Queue,
    ingress: &Ingress,
    snapshot: &NodeSnapshot,
) -> Option<RefusalReason> {
    let refusing = health::ready(snapshot, &leaderships(queue), is_leaving(queue)).err();
    let judgement = queue.health().judgement(queue.me());
    let is_stalled = || disks_stall_all_partitions(&judgement, &RaftGroups::figures(queue));
    let refusing = refusing.or_else(|| is_stalled().then_some(RefusalReason::Stalled));
    refusing.or_else(|| (!ingress.is_serving()).then_some(RefusalReason::CatchingUp))
}

/// Whether this node knows the leader of at least one partition.
pub(crate) fn has_leader(queue: &Queue) -> bool {
    health::has_leader(&leaderships(queue))
}

/// The leadership of each group that has a replica on this node or a known leader.
fn leaderships(queue: &Queue) -> Vec<Leadership> {
    let (me, led) = (queue.me(), queue.groups());
    let term = |group| led.iter().find(|(led, _)| *led == group).and_then(|(_, term)| *term);
    let judgement = queue.health().judgement(me);
    let unwritable = Unwritable::new(&judgement);
    let leadership = |mut status: RaftGroupStatus| {
        unwritable.discount(&mut status);
        let group = status.group;
        let is_here = status.voters.contains(&me) || status.learners.contains(&me);
        let leader = match term(group) {
            // A leader without a quorum cannot commit anything, and does not know whether
            // another node has taken over.
            Some(term) => queue.may_send(group, term).then_some(me),
            // Raft remembers the last leader until a new one is elected, which may never
            // happen, so require recent contact.
            None if is_here => {
                status.leader.filter(|leader| status.hears(*leader, RaftGroupStatus::SILENCE))
            }
            None => queue.leader(group),
        };
        // A node that hears its leader but cannot call it has nowhere to store a message.
        let leader = leader.filter(|leader| judgement.reaches(*leader));
        let led = term(group).is_some();
        let spare = if led { status.spare(me, RaftGroupStatus::SILENCE) } else { None };
        (is_here || leader.is_some()).then_some(Leadership { group, leader, led, spare })
    };
    RaftGroups::figures(queue).into_iter().filter_map(leadership).collect()
}

/// Whether this node is a member that is no longer active.
fn is_leaving(queue: &Queue) -> bool {
    let cluster = queue.cluster();
    let cluster = cluster.borrow();
    cluster
        .members
        .get(&queue.me())
        .is_some_and(|member| member.standing != MemberLifecycle::Active)
}

impl HealthAdapter {
    /// The expiry of each certificate in use, and the time after which it causes warnings.
    fn expiries(&self) -> Vec<(CertificateExpiry, Timestamp)> {
        let inbound = self.ingress.certificates().into_iter().flat_map(|(place, presented)| {
            let name = move |n: usize| match n {
                0 => place.clone(),
                n => format!("{place} {}", n + 1),
            };
            presented.into_iter().enumerate().map(move |(n, info)| (name(n), info))
        });
        let files = inbound.chain(self.certificates.of_clients_and_users());
        let files = files.map(|(name, info)| (name, info.until(), info.warning_start()));
        let cluster = self.credentials.loaded().map(|own| {
            let (from, until) = (own.validity.from, own.validity.until);
            ("cluster".to_owned(), until, warning_start(from, until))
        });
        let all = files.chain(cluster);
        all.map(|(name, expires_at, start)| (CertificateExpiry { name, expires_at }, start))
            .collect()
    }
}

impl HealthPort for HealthAdapter {
    fn groups(&self) -> Vec<Leadership> {
        leaderships(&self.queue)
    }

    fn leaving(&self) -> bool {
        is_leaving(&self.queue)
    }

    fn certificates(&self) -> Vec<CertificateExpiry> {
        self.expiries().into_iter().map(|(expiry, _)| expiry).collect()
    }

    fn expiring_certificates(&self, now: Timestamp) -> Vec<String> {
        let expiring = self.expiries().into_iter().filter(|(_, start)| now > *start);
        expiring.map(|(expiry, _)| expiry.name).collect()
    }

    fn marked_unknown(&self) -> u64 {
        self.queue.marked_unknown()
    }
}

/// Sends a notification to systemd if it started this process with `Type=notify`. Otherwise does
/// nothing.
pub(crate) fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        warn!("cannot notify the service manager: {error}");
    }
}
