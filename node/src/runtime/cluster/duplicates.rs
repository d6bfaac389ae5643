//! Keeps this process from running beside another one with the same node id.
//!
//! The first check precedes the opening of the store, because Raft would act in the member's name
//! at once. It is repeated while the node runs, for a duplicate that the first check could not see.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Result, bail};
use convoy_base::id::NodeId;
use convoy_cluster::membership::duplicates::{self, Holder};
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::rpc::dial::transport;
use convoy_config::settings::Server;
use convoy_proto::machine::IdentifyRequest;
use convoy_state::api::{Meta as _, Peers};
use convoy_store::Queue;
use convoy_store::db::FatalHook;

use crate::runtime::repair;

/// The interval between the checks of a running node.
const INTERVAL: Duration = Duration::from_secs(3);
/// The interval until a check has succeeded.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
/// How often a starting node asks again while the members are undecided.
const MAX_REPEATS: usize = 3;

/// This process's claim to its node id.
pub(crate) struct Claim {
    own: IdentifyRequest,
    is_confirmed: bool,
}

impl Claim {
    /// Checks that no other process answers under this node's id.
    ///
    /// # Errors
    ///
    /// Fails if one does.
    pub(crate) async fn check(server: Server, credentials: Arc<Credentials>) -> Result<Self> {
        let address = server.reached_at().unwrap_or_default();
        let own = IdentifyRequest { process: rand::random::<u64>().max(1), address };
        // A second start on the same spool is no copy, and opening the store refuses it.
        let is_locked = File::open(repair::store_dir(&server.spool))
            .is_ok_and(|dir| matches!(dir.try_lock(), Err(TryLockError::WouldBlock)));
        let Some(card) = credentials.card().filter(|_| !is_locked) else {
            return Ok(Self { own, is_confirmed: false });
        };
        let peers: Arc<dyn Peers> = transport(&credentials);
        let mut addresses: BTreeMap<NodeId, String> = repair::peers(&server.spool, &credentials);
        addresses.insert(card.node, card.address.clone());
        peers.learn(&addresses);
        let mut holder = duplicates::holder(&*peers, card.node, &own).await;
        for _ in 0..MAX_REPEATS {
            if holder == Holder::Undecided {
                holder = duplicates::holder(&*peers, card.node, &own).await;
            }
        }
        // If no member can tell, look where the node was when it joined.
        if holder <= Holder::Nobody(None)
            && card.address != own.address
            && duplicates::process_of(&*peers, card.node).await.is_ok()
        {
            holder = Holder::Other(card.address);
        }
        if let Holder::Other(address) = &holder {
            bail!(refusal(card.node, address));
        }
        Ok(Self { own, is_confirmed: matches!(holder, Holder::Nobody(_)) })
    }

    /// Records the claim in a queue that has just been opened.
    pub(crate) fn record(&self, queue: &Queue) {
        let health = queue.health();
        health.process().begin(self.own.process);
        if self.is_confirmed || is_alone(queue) {
            health.process().confirm();
        }
    }

    /// Repeats the check for as long as the queue exists, and stops the node if it fails.
    pub(crate) async fn watch(self, queue: Weak<Queue>, fatal: FatalHook) {
        loop {
            let Some(strong) = queue.upgrade() else { return };
            let (me, peers, health) = (strong.me(), strong.peers(), strong.health());
            let process = health.process();
            if is_alone(&strong) {
                process.confirm();
            }
            drop(strong);
            match duplicates::holder(&*peers, me, &self.own).await {
                Holder::Other(address) => return fatal.report(&refusal(me, &address)),
                Holder::Nobody(Some(address)) => {
                    process.confirm();
                    process.note_vacant_address(address);
                }
                Holder::Nobody(None) | Holder::Caller => process.confirm(),
                Holder::Unknown | Holder::Undecided => {}
            }
            let pause = if process.may_be_duplicate() { FIRST_INTERVAL } else { INTERVAL };
            tokio::time::sleep(pause).await;
        }
    }
}

/// Whether the node decides alone, so that it needs no other member's word.
fn is_alone(queue: &Queue) -> bool {
    let me = queue.me();
    let knows_no_other = queue.cluster().borrow().members.len() < 2
        && queue.peers().known().iter().all(|node| *node == me);
    knows_no_other || queue.meta_voters() == [BTreeSet::from([me])]
}

fn refusal(node: NodeId, address: &str) -> String {
    format!(
        "{node} is already running at {address}, and this process has a copy of its identity. To \
         make this machine a member, empty its spool and join it as a new node"
    )
}
