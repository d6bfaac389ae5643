//! `--others-are-lost`: lets a node go on whose cluster has lost all others, disks and all.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use convoy_accounting::Foundation;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::rpc::dial::transport;
use convoy_config::Config;
use convoy_state::api::Peers;
use convoy_store as queue;
use convoy_store::db::FatalHook;

use crate::runtime::config::versions;
use crate::runtime::store::repair;
use crate::runtime::{say, startup};

/// Makes the node of the configuration in `path`, which must not run, the only member of its cluster.
/// False when the configuration is refused; what there is to say has been printed.
///
/// # Errors
///
/// When another member still answers, when this node lacks a part of the queue, or when the store
/// cannot be opened or written.
pub fn survive(path: &Path) -> Result<bool> {
    let path = &std::path::absolute(path).context("the working directory is gone")?;
    let Some(opening) = versions::open(path, false) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let spool = &opening.local.server.spool;
    let credentials = Arc::new(Credentials::open(spool)?);
    let Some(card) = credentials.card() else {
        bail!("this node is a member of no cluster: no other one can hold it up");
    };
    go_on_alone(&opening.local, &credentials, &repair::store_dir(spool))?;
    repair::write_peers(spool, &BTreeMap::new()).context("cannot write the list of peers")?;
    say(format_args!("mtad: {} is the only member of its cluster now: start it", card.node));
    Ok(true)
}

/// Makes the node the only member of its cluster in the store in `dir`.
pub(crate) fn go_on_alone(
    config: &Config,
    credentials: &Arc<Credentials>,
    dir: &Path,
) -> Result<()> {
    let spool = &config.server.spool;
    let base = std::env::current_dir().context("the working directory is gone")?;
    let foundation = Foundation::new(base, spool.join("accounting"));
    let peers: Arc<dyn Peers> = transport(credentials);
    let fatal = FatalHook::new(|reason| eprintln!("mtad: {reason}"));
    let options =
        startup::options(config, credentials, &foundation, &peers, fatal, dir.to_owned())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime
        .block_on(queue::survive(options))
        .with_context(|| format!("the queue in {} cannot go on alone", spool.display()))
}
