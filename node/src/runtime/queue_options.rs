//! The options with which a node opens its queue.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use convoy_accounting::AccountingSetup;
use convoy_base::id::NodeId;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::Config;
use convoy_state::api::Peers;
use convoy_store::QueueOptions;
use convoy_store::db::FatalHook;
use convoy_store::db::database::Sizes;
use convoy_store::raft::group::Timing;

/// How long a submission waits for its commit before the client gets an error.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The directories of the node's accounting files and of their state.
pub(super) fn accounting_setup(config: &Config) -> Result<AccountingSetup> {
    let here = std::env::current_dir().context("cannot determine the working directory")?;
    let base = here.join(&config.server.acct_directory).components().collect();
    Ok(AccountingSetup::new(base, config.server.spool.join("accounting")))
}

/// Builds the options for opening the node's queue.
///
/// # Errors
///
/// Fails if the node is a cluster member that has run before, but its store is missing.
pub(super) fn options(
    config: &Config,
    credentials: &Credentials,
    accounting_setup: &AccountingSetup,
    peers: &Arc<dyn Peers>,
    fatal: FatalHook,
    dir: PathBuf,
) -> Result<QueueOptions> {
    // A node that has never joined a cluster is the first node of its own.
    let card = credentials.card();
    let card = card.as_ref();
    let is_empty = std::fs::read_dir(&dir).map_or(true, |mut files| files.next().is_none());
    if let Some(card) = card.filter(|card| card.started && is_empty) {
        bail!(
            "{} of cluster {} has lost its queue: {} is missing. Restarting with the same node \
             id would break its Raft guarantees to the other nodes. Empty {} and join as a new \
             node, with a token from `mtactl cluster token --replaces {}`",
            card.node,
            card.cluster,
            dir.display(),
            config.server.spool.display(),
            card.node
        );
    }
    Ok(QueueOptions {
        dir,
        node: card.map_or(NodeId(1), |card| card.node),
        peers: Arc::clone(peers),
        founder: card.is_none_or(|card| card.founder),
        partitions: card.map_or(config.server.partitions, |card| card.partitions),
        accounting: Box::new(accounting_setup.machine()),
        sizes: Sizes { max_open_files: super::open_files::for_store(), ..Sizes::default() },
        timing: Timing::default(),
        commit_timeout: COMMIT_TIMEOUT,
        min_free_bytes: config.server.min_free_space_bytes,
        max_recipients: config.server.max_stored_recipients,
        fatal,
    })
}
