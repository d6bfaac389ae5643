//! Automatic repair of a damaged or missing store. The node rebuilds the store from its peers, or
//! else refuses to run and refers the operator to `mtad --salvage`.
//!
//! The list of peers cannot be read from a damaged store, so it is also kept in `SPOOL/peers.json`.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Weak;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, Result, anyhow};
use convoy_base::id::NodeId;
use convoy_cluster::pki::credentials::Credentials;
use convoy_state::api::{Meta as _, RaftGroups};
use convoy_state::damage::{DamageLog, FileKind};
use convoy_state::durable;
use convoy_store::Queue;
use convoy_store::repair::rebuild::{self, Remedy};
use tracing::warn;

const PEERS: &str = "peers.json";
/// Maximum interval between comparisons of the peers file with the cluster's membership.
const COMPARE_EVERY: Duration = Duration::from_secs(5);

/// The addresses of nodes.
type Addresses = BTreeMap<NodeId, String>;

/// The directory of the store.
pub(crate) fn store_dir(spool: &Path) -> PathBuf {
    spool.join("store")
}

/// Whether the spool has a store. The store's directory may itself be a new file system.
pub(crate) fn has_store(spool: &Path) -> bool {
    match fs::read_dir(store_dir(spool)) {
        Ok(entries) => entries.flatten().any(|entry| entry.file_name() != "lost+found"),
        // Opening the store reports any other error.
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// The nodes from which the store can be rebuilt. Empty if this node has the only copy of any
/// group.
pub(crate) fn peers(spool: &Path, credentials: &Credentials) -> Addresses {
    let Some(card) = credentials.card() else { return Addresses::new() };
    // Older versions of mtad do not write the file.
    let mut peers = read_peers(spool).unwrap_or(card.members);
    peers.remove(&card.node);
    peers
}

fn read_peers(spool: &Path) -> Option<Addresses> {
    let listed: BTreeMap<u64, String> =
        serde_json::from_slice(&fs::read(spool.join(PEERS)).ok()?).ok()?;
    Some(listed.into_iter().map(|(node, address)| (NodeId(node), address)).collect())
}

/// Replaces the list of peers.
pub(crate) fn write_peers(spool: &Path, peers: &Addresses) -> io::Result<()> {
    let listed: BTreeMap<u64, &String> = peers.iter().map(|(node, at)| (node.0, at)).collect();
    durable::replace(&spool.join(PEERS), 0o666, &[&serde_json::to_vec(&listed)?])
}

/// Keeps the peers file up to date as long as the queue exists.
pub(crate) async fn record_peers(spool: PathBuf, queue: Weak<Queue>) {
    let Some(mut cluster) = queue.upgrade().map(|queue| queue.cluster()) else { return };
    while let Some(queue) = queue.upgrade() {
        let peers = current_peers(&queue);
        drop(queue);
        let spool = spool.clone();
        let update = move || match peers {
            // A rebuild replays old cluster states, which must not be recorded.
            _ if rebuild::is_rebuilding(&store_dir(&spool)) => Ok(()),
            Some(peers) if read_peers(&spool).as_ref() != Some(&peers) => {
                write_peers(&spool, &peers)
            }
            Some(_) | None => Ok(()),
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(update).await {
            warn!("cannot write {PEERS}: {error}");
        }
        if let Ok(Err(_closed)) = tokio::time::timeout(COMPARE_EVERY, cluster.changed()).await {
            return;
        }
    }
}

/// The current peers, or `None` while the node is not a member of a cluster.
fn current_peers(queue: &Queue) -> Option<Addresses> {
    let (me, cluster) = (queue.me(), queue.cluster().borrow().clone());
    cluster.members.get(&me)?;
    let groups = RaftGroups::figures(queue);
    let has_only_copy = groups.iter().any(|group| group.voters.iter().eq([&me]));
    let others = cluster.members.iter().filter(|(node, _)| **node != me && !has_only_copy);
    Some(others.map(|(node, member)| (*node, member.address.clone())).collect())
}

/// Starts a rebuild if one is needed and possible. Must be called before the store is opened.
pub(crate) fn prepare(spool: &Path, credentials: &Credentials, damage: &DamageLog) -> Result<()> {
    let dir = store_dir(spool);
    let card = credentials.card();
    let is_gone = !dir.join("CURRENT").exists() && !rebuild::is_rebuilding(&dir);
    // Every node that has run before has created the `in-doubt` file, so that file distinguishes a
    // lost store from a first start.
    if card.is_none() && !dir.exists() && spool.join("in-doubt").exists() {
        damage.found(FileKind::Manifest, &dir, "the store is missing; the queue starts empty");
        damage.lost(&dir);
    }
    let is_lost = is_gone && card.is_some_and(|card| card.started);
    let is_damaged = matches!(rebuild::remedy(&dir), Some(Remedy::Replace(_)));
    if (is_lost || is_damaged) && !peers(spool, credentials).is_empty() {
        rebuild::begin(&dir).context("cannot set the damaged store aside")?;
        warn!("the store was set aside and will be rebuilt from the other nodes");
    }
    Ok(())
}

/// Whether a restart would repair the store. Call this after the node has failed.
///
/// # Errors
///
/// Fails if the store is damaged and needs an operator.
pub(crate) fn is_repairable(spool: &Path, credentials: &Credentials) -> Result<bool> {
    match rebuild::remedy(&store_dir(spool)) {
        None => Ok(false),
        Some(Remedy::Reopen) => Ok(true),
        Some(Remedy::Replace(_)) if !peers(spool, credentials).is_empty() => Ok(true),
        Some(Remedy::Replace(damage)) => Err(anyhow!(
            "{damage}. No other node is known to have a copy. Run `mtad --salvage` with the same \
             --config: it keeps a copy of the store, recovers what can be read, and reports the rest"
        )),
    }
}

/// Re-executes the process with the same arguments. Returns only on failure.
pub(crate) fn restart() -> anyhow::Error {
    // An upgrade may have replaced the executable; `/proc/self/exe` still refers to the running
    // binary.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut arguments = std::env::args_os();
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    anyhow::Error::new(command.exec()).context("cannot restart to repair the store")
}
