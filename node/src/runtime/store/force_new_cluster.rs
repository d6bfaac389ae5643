//! Forcing a new cluster (`--others-are-lost`): lets a node continue alone after all other members
//! and their disks have been lost.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::rpc::dial::transport;
use convoy_config::Config;
use convoy_state::api::Peers;
use convoy_store as queue;
use convoy_store::db::FatalHook;

use crate::runtime::config::versions;
use crate::runtime::output::print_line;
use crate::runtime::{queue_options, repair};

/// Makes the node configured in `path` the only member of its cluster. The node must not be
/// running. Returns false if the configuration is rejected; the diagnostics have then been printed.
///
/// # Errors
///
/// Fails if another member still responds, if this node lacks part of the queue, or if the store
/// cannot be opened or written.
pub fn force_new_cluster(path: &Path) -> Result<bool> {
    let path = &std::path::absolute(path).context("cannot determine the working directory")?;
    let Some(opening) = versions::open(path, false) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let spool = &opening.local.server.spool;
    convoy_cluster::clock::restore_offline(spool);
    let credentials = Arc::new(Credentials::open(spool)?);
    let Some(card) = credentials.card() else {
        bail!("this node is not a member of a cluster, so there are no other members to remove");
    };
    make_sole_member(&opening.local, &credentials, &repair::store_dir(spool))?;
    repair::write_peers(spool, &BTreeMap::new()).context("cannot write the list of peers")?;
    print_line(format_args!(
        "mtad: {} is now the only member of its cluster and can be started",
        card.node
    ));
    Ok(true)
}

/// Rewrites the store in `dir` so that this node is the only member of its cluster.
pub(crate) fn make_sole_member(
    config: &Config,
    credentials: &Arc<Credentials>,
    dir: &Path,
) -> Result<()> {
    let spool = &config.server.spool;
    let foundation = queue_options::accounting_setup(config)?;
    let peers: Arc<dyn Peers> = transport(credentials);
    let fatal = FatalHook::new(|reason| eprintln!("mtad: {reason}"));
    let options =
        queue_options::options(config, credentials, &foundation, &peers, fatal, dir.to_owned())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(queue::force_new_cluster(options)).with_context(|| {
        format!("cannot force a single-node cluster for the queue in {}", spool.display())
    })
}
