//! The floating addresses of a scenario, and a client that keeps submitting to the floating
//! listener.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;

use super::*;
use crate::client::submit;

/// The last octet of the floating listener's address.
pub(super) const LISTENER: u8 = 100;
/// The last octet of the floating source address.
pub(super) const SOURCE: u8 = 101;
const PORT: u16 = 2525;
const INTERVAL: Duration = Duration::from_millis(500);

/// The client of the floating listener; it stops when dropped.
pub(super) struct ListenerClient {
    accepted: Arc<Mutex<Vec<At>>>,
    _tasks: JoinSet<()>,
}

impl ListenerClient {
    /// Configures the addresses, starts the client, and waits for its first accepted message.
    pub(super) async fn start(test_run: &mut TestRun, floating: Floating) -> Result<Self> {
        let network = test_run.cluster.topology.network()?;
        let (listener, source) = (network.on(LISTENER), network.on(SOURCE));
        let cluster = &test_run.cluster;
        let lines = if floating == Floating::Both {
            let first = &cluster.member(0).id;
            format!(
                "floating-address {listener} prefer={first}\n\
                 floating-address {source} prefer={first}\nsmtp-source-host {source}\n"
            )
        } else {
            format!("floating-address {listener}\n")
        };
        work::push(cluster, &lines).await?;
        cluster.wait_healthy().await?;
        let listener = SocketAddr::new(listener, PORT);
        for node in cluster.all() {
            let path = cluster.member(node).directory.join("config");
            let own = std::fs::read_to_string(&path)?;
            std::fs::write(&path, format!("{own}smtp-listener {listener}\n"))?;
        }
        cluster.mtactl(0, &["reload"]).await?;

        let (accepted, mut tasks) = (Arc::default(), JoinSet::new());
        tasks.spawn(keep_submitting(listener, test_run.start, Arc::clone(&accepted)));
        let client = Self { accepted, _tasks: tasks };
        eventually("the floating listener", async || client.accepted().pop()).await?;
        Ok(client)
    }

    /// When the listener has accepted messages, in order.
    pub(super) fn accepted(&self) -> Vec<At> {
        self.accepted.lock().expect("the lock is not poisoned").clone()
    }
}

/// Submits each message on a connection of its own, so that one that hangs delays no other.
async fn keep_submitting(listener: SocketAddr, start: Instant, accepted: Arc<Mutex<Vec<At>>>) {
    let mut submissions = JoinSet::new();
    loop {
        let accepted = Arc::clone(&accepted);
        submissions.spawn(async move {
            let to = format!("listener@{}", mail::BULK_DOMAIN);
            let reply = timeout(LISTENER_TIME, submit(listener, &[&to], "Subject: x\n\nhi")).await;
            if reply.is_ok_and(|reply| reply.is_ok()) {
                accepted.lock().expect("the lock is not poisoned").push(start.elapsed());
            }
        });
        sleep(INTERVAL).await;
        while submissions.try_join_next().is_some() {}
    }
}

impl Engine<'_> {
    /// Waits until a node has the floating address with this last octet, and returns that node.
    pub(super) async fn owner(&mut self, last: u8) -> Result<u8> {
        let nodes = self.test_run.cluster.all();
        let network = &*self.test_run.cluster.topology.network()?;
        let has = |node: &u8| network.has_address(*node, network.on(last)).unwrap_or(false);
        eventually("an owner of the address", async || nodes.iter().copied().find(has)).await
    }
}
