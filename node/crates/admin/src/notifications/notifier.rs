//! The tasks that notify the targets. Each target has its own, so a slow one delays no other.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_config::model::notify::{Channel, Target};
use convoy_proto::admin::{HealthFinding, OverviewReply};
use convoy_proto::finding::Kind;
use convoy_proto::notifications::{
    Announced, NotificationChange, TargetState, notification_change,
};
use convoy_proto::storage::command::Kind::ChangeNotifications;
use convoy_state::webhook_policy::Backoff;
use futures_util::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::mailbox::Mailbox;
use super::sender::Sender;
use super::silences;
use super::tracker::{Notification, Tracker, is_about_quorum};
use crate::objects::commit::directory;
use crate::ports::Ports;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a new leader waits for the record of its predecessor's last notification.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);
/// A stalled disk blocks the record of a notification, and must not block the next notification.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often Alertmanager gets the ongoing findings and the recent ends again. It forgets them when
/// it restarts.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff { first: INTERVAL, longest: Duration::from_secs(60) };

/// Asks all nodes for their current findings.
pub type RenewFindings = fn(&Arc<Ports>) -> BoxFuture<'_, OverviewReply>;

/// Starts the tasks of each target that appears in the configuration, until it is dropped.
pub(super) async fn run(sender: Sender, renew: RenewFindings) {
    let mut running: Vec<(Target, JoinSet<()>)> = Vec::new();
    loop {
        let targets = sender.ports.runtime.config().notify.clone();
        running.retain(|(target, _)| targets.contains(target));
        for target in targets {
            if running.iter().all(|(other, _)| *other != target) {
                let mut tasks = JoinSet::new();
                tasks.spawn(Notifier::new(&sender, &target).for_cluster(renew));
                if is_http(&target) {
                    tasks.spawn(Notifier::new(&sender, &target).without_quorum(renew));
                }
                running.push((target, tasks));
            }
        }
        sleep(INTERVAL).await;
    }
}

const fn is_http(target: &Target) -> bool {
    !matches!(target.channel, Channel::Mail(_))
}

/// The replicated state of a target.
pub(super) fn stored(ports: &Ports, target: &Target) -> TargetState {
    let address = match &target.channel {
        Channel::Mail(address) => format!("mail {address}"),
        Channel::Chat(url) => format!("chat {}{}", url.authority(), url.path),
        Channel::Alertmanager(url) => format!("alertmanager {}{}", url.authority(), url.path),
    };
    let id = Sha256::digest(address).iter().fold(0_u64, |id, byte| (id << 8) | u64::from(*byte));
    let state = directory(ports).notifications();
    let found = state.targets.iter().find(|other| other.id == id).cloned();
    TargetState { id, ..found.unwrap_or_default() }
}

/// Whether this node leads the meta group and has its quorum.
fn is_leader(ports: &Ports) -> bool {
    let me = ports.meta.me();
    ports.meta.leader(GroupId::META) == Some(me)
        && ports.cluster.groups().iter().any(|it| it.group == GroupId::META && it.is_led(me))
}

/// The findings about the quorum that node `me` reports. Among the nodes that reach each other, the
/// one with the lowest id announces them, and it also reports their end.
fn quorum_findings(overview: &OverviewReply, me: NodeId, sent: &[Announced]) -> Vec<HealthFinding> {
    let OverviewReply { nodes, missing, all_findings, .. } = overview;
    let is_first = nodes.iter().all(|it| it.id >= me.0 || missing.contains(&it.name));
    // The other findings follow from a missing majority.
    let has_majority = !all_findings.iter().any(|it| it.is(Kind::NoMajority));
    let is_own = |it: &HealthFinding| {
        sent.iter().any(|known| known.name == it.name)
            || (is_first && (has_majority || it.is(Kind::NoMajority)))
    };
    let own = all_findings.iter().filter(|it| is_about_quorum(it) && is_own(it));
    own.map(|it| HealthFinding { subject: me.to_string(), ..it.clone() }).collect()
}

struct Notifier {
    sender: Sender,
    target: Target,
    tracker: Tracker,
    mailbox: Mailbox,
    state: TargetState,
    failures: u32,
    retry_at: Instant,
    refresh_at: Instant,
}

impl Notifier {
    fn new(sender: &Sender, target: &Target) -> Self {
        Self {
            sender: sender.clone(),
            target: target.clone(),
            tracker: Tracker::new(target.delay),
            mailbox: Mailbox::default(),
            state: TargetState::default(),
            failures: 0,
            retry_at: monotonic(),
            refresh_at: monotonic(),
        }
    }

    /// Follows the findings, and sends them while this node is the leader.
    async fn for_cluster(mut self, renew: RenewFindings) {
        let ports = self.sender.ports.clone();
        let (mut replicated, mut leads_since) = (TargetState::default(), None);
        loop {
            sleep(INTERVAL).await;
            let latest = stored(&ports, &self.target);
            if latest != replicated {
                self.state.clone_from(&latest);
                replicated = latest;
            }
            let (overview, now) = (ports.monitor.findings.latest(), monotonic());
            leads_since = is_leader(&ports).then_some(leads_since.unwrap_or(now));
            if overview.nodes.is_empty() {
                continue;
            }
            let mut due = self.observe_cluster();
            let Some(since) = leads_since.filter(|since| *since + TAKEOVER_WAIT <= now) else {
                continue;
            };
            if self.needs_confirmation(due.as_ref()) {
                renew(&ports).await;
                due = self.observe_cluster();
            }
            if is_leader(&ports) {
                let known = self.state.announced.clone();
                self.send(due).await;
                // A check can be slow, and must not delay the record of a notification.
                if self.state.announced == known {
                    self.check_mail(since).await;
                }
                if self.state != replicated {
                    self.save().await;
                }
            }
        }
    }

    /// Records why queued notifications do not arrive, or that they do again.
    async fn check_mail(&mut self, leads_since: Instant) {
        let checking = self.mailbox.check(&self.sender.ports, &self.target, leads_since);
        if self.failures == 0
            && let Some(error) = Box::pin(checking).await
        {
            if self.state.error.is_empty() && !error.is_empty() {
                warn!("notifications do not reach target {}: {error}", self.target.name);
            }
            self.state.error = error;
        }
    }

    /// The latest list can be older than a repair, such as the return of the quorum.
    fn needs_confirmation(&self, due: Option<&Notification>) -> bool {
        self.retry_at <= monotonic() && due.is_some_and(|due| !due.begun.is_empty())
    }

    fn observe_cluster(&mut self) -> Option<Notification> {
        let (mut wanted, missing) = self.sender.ports.monitor.findings.all();
        wanted.retain(|it| self.wants(it));
        self.observe(wanted, &missing)
    }

    /// A target is not notified of its own failure, nor of what [`Self::without_quorum`] sends.
    fn wants(&self, finding: &HealthFinding) -> bool {
        if is_about_quorum(finding) {
            return !is_http(&self.target);
        }
        !finding.is(Kind::NotificationFailing) || finding.subject != self.target.name
    }

    /// Reports a lost quorum, which needs neither a leader nor the store. Nodes that answer can
    /// lose it too, as when their disks stall.
    async fn without_quorum(mut self, renew: RenewFindings) {
        let ports = self.sender.ports.clone();
        loop {
            sleep(INTERVAL).await;
            let mut due = self.observe_quorum(&ports.monitor.findings.latest());
            if self.needs_confirmation(due.as_ref()) {
                let fresh = renew(&ports).await;
                due = self.observe_quorum(&fresh);
            }
            self.send(due).await;
        }
    }

    fn observe_quorum(&mut self, overview: &OverviewReply) -> Option<Notification> {
        let own = quorum_findings(overview, self.sender.ports.meta.me(), &self.state.announced);
        self.observe(own, &[])
    }

    fn observe(&mut self, mut all: Vec<HealthFinding>, missing: &[String]) -> Option<Notification> {
        silences::mark(&self.sender.ports, &mut all);
        self.tracker.step(monotonic(), all, missing, &self.state.announced)
    }

    /// Sends a notification if the target needs it and is not in back-off.
    async fn send(&mut self, due: Option<Notification>) {
        let (now, name) = (monotonic(), &self.target.name);
        let Some(due) = due.filter(|_| self.retry_at <= now) else { return };
        let is_refresh = matches!(self.target.channel, Channel::Alertmanager(_))
            && !(due.ongoing.is_empty() && due.ended_earlier.is_empty())
            && self.refresh_at <= now;
        if due.has_changes() || is_refresh {
            match self.sender.send(&self.target, &due).await {
                Ok(mail) => mail.into_iter().for_each(|id| self.mailbox.expect(id)),
                Err(failure) => {
                    if self.failures == 0 {
                        warn!("cannot notify target {name}, will retry: {}", failure.text);
                    }
                    self.failures = self.failures.saturating_add(1);
                    self.retry_at = monotonic() + BACKOFF.pause(self.failures, failure.retry_after);
                    self.state.error = failure.text;
                    return;
                }
            }
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        if due.has_changes() {
            info!("notified target {name}: {} begun, {} ended", due.begun.len(), due.ended.len());
            self.state.announced = due.announced();
        }
        // That mail is queued does not end its failure to arrive.
        if std::mem::take(&mut self.failures) > 0 || is_http(&self.target) {
            self.state.error.clear();
        }
    }

    async fn save(&self) {
        let kind = Some(notification_change::Kind::Target(self.state.clone()));
        let command = ChangeNotifications(NotificationChange { kind });
        let saving = timeout(SAVE_TIMEOUT, self.sender.ports.meta.propose_command(command));
        if let Ok(Err(error)) = saving.await {
            debug!("cannot replicate the state of notifications, will retry: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::NodeOverview;

    use super::*;

    #[test]
    fn the_first_node_reports_groups_that_cannot_commit_even_if_all_nodes_answer() {
        for (me, cause, sent, expected) in [
            (1, Kind::DiskStalled, "", "LogStalled n1"),
            (2, Kind::DiskStalled, "", ""),
            (2, Kind::DiskStalled, "LogStalled", "LogStalled n2"),
            (1, Kind::NoLeader, "", "NoLeader n1, LogStalled n1"),
            (1, Kind::NoMajority, "", "NoMajority n1"),
            (1, Kind::NoMajority, "LogStalled", "NoMajority n1, LogStalled n1"),
        ] {
            let overview = OverviewReply {
                nodes: (1..=3).map(|id| NodeOverview { id, ..NodeOverview::default() }).collect(),
                all_findings: vec![cause.of("", ""), Kind::LogStalled.of("", "")],
                ..OverviewReply::default()
            };
            let sent = [Announced { name: sent.to_owned(), ..Announced::default() }];
            let found = quorum_findings(&overview, NodeId(me), &sent);
            let found: Vec<_> =
                found.iter().map(|it| format!("{} {}", it.name, it.subject)).collect();
            assert_eq!(found.join(", "), expected);
        }
    }
}
