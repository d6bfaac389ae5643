//! Keeps the membership markers of a running node up to date. A failure to write them is only a
//! warning.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_cluster::pki::identity_files::NodeIdentity;
use convoy_config::settings::Server;
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::marker::{Markers, Membership};

/// How often the markers are verified, and a failed write is retried.
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);
const REMEDY: &str = "let mtad write to the directory of its configuration file or of its \
    log-file, outside the spool";

/// Why this process has no marker, although it is a member.
static PROBLEM: Mutex<Option<String>> = Mutex::new(None);

/// The problem and its remedy, if the node is a member but cannot record that.
pub(crate) fn problem_and_remedy() -> Option<(String, String)> {
    PROBLEM.lock().clone().map(|problem| (problem, REMEDY.to_owned()))
}

/// The task that writes the markers.
pub(crate) struct Recorder {
    markers: Arc<Markers>,
    me: NodeId,
    card: Option<NodeIdentity>,
}

impl Recorder {
    /// `path` is the absolute path of the node's configuration file.
    pub(crate) fn new(
        path: &Path,
        server: &Server,
        me: NodeId,
        card: Option<NodeIdentity>,
    ) -> Self {
        let here = std::env::current_dir().unwrap_or_default();
        Self { markers: Arc::new(Markers::new(path, server, &here)), me, card }
    }

    /// Runs until the queue is closed.
    pub(crate) async fn run(self, mut cluster: watch::Receiver<Arc<Cluster>>) {
        loop {
            let current = membership(&cluster.borrow_and_update(), self.me);
            self.record(current.clone()).await;
            let changed = cluster.wait_for(|cluster| membership(cluster, self.me) != current);
            let is_closed = async { changed.await.is_err() };
            if tokio::time::timeout(VERIFY_INTERVAL, is_closed).await == Ok(true) {
                return;
            }
        }
    }

    async fn record(&self, current: Option<Membership>) {
        let (markers, of_card) = (Arc::clone(&self.markers), self.card.clone());
        let write = move || {
            // A new member, or one that is rebuilding its store, does not have the member list yet.
            let earlier = || {
                let of_card = Membership::of_identity(of_card.as_ref()?);
                Some(markers.latest(&of_card).unwrap_or(of_card))
            };
            current.or_else(earlier).map(|membership| markers.write(&membership))
        };
        if let Ok(Some(written)) = spawn_blocking(write).await {
            report(written.err());
        }
    }
}

fn membership(cluster: &Cluster, me: NodeId) -> Option<Membership> {
    let others = cluster.members.iter();
    let others =
        others.filter(|(node, one)| **node != me && one.standing != MemberLifecycle::Removing);
    Some(Membership {
        cluster: Some(cluster.identity.as_ref()?.id.clone()),
        node: me,
        address: cluster.members.get(&me)?.address.clone(),
        others: others.map(|(node, member)| (*node, member.address.clone())).collect(),
    })
}

fn report(failure: Option<String>) {
    let problem = failure.map(|reason| {
        format!(
            "cannot record the cluster membership outside the spool, so this node could start \
             alone if it loses its spool ({reason})"
        )
    });
    let before = std::mem::replace(&mut *PROBLEM.lock(), problem.clone());
    match problem {
        _ if problem == before => {}
        Some(problem) => warn!("{problem}: {REMEDY}"),
        None => info!("the cluster membership is now recorded outside the spool"),
    }
}
