//! Start order, supervision, stop order, reload, logging: wires all other modules.
//!
//! - `check`: reading a configuration with the files that it names.
//! - `writable`: whether a node can write where the configuration tells it to.
//! - `notice_text`: the operator's text of notices, read with the configuration.
//! - `certificates`: watching their files, reading them again, telling which are in use.
//! - `threads`: the multi-thread runtime and the arbiters.
//! - `node`: what is started in which order, and stopped in which order.
//! - `parts`: what a node is made of.
//! - `signals`: SIGTERM, SIGINT, SIGHUP, and the store's failure.
//! - `reload`: putting a new configuration to use.
//! - `versions`: which version of the shared configuration a node runs with.
//! - `split`: two files out of one.
//! - `health`: what probes ask, and word to the service manager.
//! - `readiness`: when clients are greeted and `ready` is reported.
//! - `open_files`: the budget of file descriptors; `admin_clients`: `mtactl` within it.
//! - `web`: where the web monitor listens; `dummy_smtp`: where the dummy service does.
//! - `cluster_port`: what administration asks of the cluster.
//! - `names`: name resolution as administration sees it.
//! - `ports`: what administration asks, answered by the owners.
//! - `rpc`: the gRPC server on the Unix socket, and the way to the collector.
//! - `cluster_rpc`: the gRPC server on the cluster listener.
//! - `doubting`: attempts whose result is unknown.
//! - `encryption`: MTA-STS policies and TLS reports.
//! - `repeats`: submissions that clients may repeat at another node.
//! - `founding`: making a cluster and letting others in; `joining`: becoming a member; `survive`: going
//!   on when all others are lost.
//! - `store_repair`: what a node does about a damaged store; `salvage`: `mtad --salvage`.
//! - `log`: the log file.

mod adapters;
mod cluster;
mod components;
pub mod config;
pub mod log;
mod node;
mod open_files;
mod readiness;
mod servers;
mod signals;
mod startup;
mod store;
mod threads;

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use convoy_cluster::pki::credentials::Credentials;
use convoy_state::damage::DamageLog;
use futures_util::FutureExt as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

pub use self::cluster::force_new_cluster::survive;
use self::cluster::join;
pub use self::cluster::join::JoinWith;
use self::config::versions::{self, Opening};
use self::log::{Log, LogSettings};
use self::node::Node;
use self::signals::{Ended, Signals};
use self::startup::Opened;
use self::store::repair;
pub use self::store::salvage::salvage;
use self::threads::Threads;
#[doc(hidden)]
pub use crate::compat::runtime_paths::*;

const RESTARTS: &str = "mtad restarts to repair its store; no action is needed";

/// Runs a node with the configuration in `path` until it is told to stop, after it has joined a
/// cluster if it is told to. False when the
/// configuration is refused or the node could not go on; what there is to say has been printed.
///
/// # Errors
///
/// When the node cannot start, or does not stop in order.
pub fn run(path: &Path, join: Option<JoinWith>) -> Result<bool> {
    // Others are told of errors in it, too, and cannot know where this node was started.
    let path = &std::path::absolute(path).context("the working directory is gone")?;
    let Some(opening) = versions::open(path, join.is_some()) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let (log, layer) =
        Log::start(LogSettings::of(&opening.local.server)).context("cannot open the log file")?;
    tracing_subscriber::registry().with(layer).init();
    tracing::info!("mtad {} starting", convoy_base::VERSION);
    allow_all_descriptors();

    let log = Arc::new(log);
    let ended = serve(opening, join, &log);
    if let Err(error) = &ended {
        tracing::error!("mtad cannot run: {}", explain(error));
    }
    log.stop();
    match ended? {
        Ended::Asked => Ok(true),
        Ended::Failed => Ok(false),
        Ended::Repairing => Err(repair::restart()),
    }
}

/// Each connection and each table file of the store takes one. The usual soft limit of 1,024 is for
/// programs that use `select`.
fn allow_all_descriptors() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!("the limit on open files stays as it is: {error}");
    }
}

/// Starts the node, and stops it when it is told to or cannot go on.
fn serve(opening: Opening, join: Option<JoinWith>, log: &Arc<Log>) -> Result<Ended> {
    let threads = Threads::start()?;
    open_files::install_budget();
    let local = opening.local.clone();
    let (spool, damage) = (&local.server.spool, DamageLog::default());
    let credentials = Arc::new(Credentials::open_reporting(spool, damage.clone())?);
    repair::prepare(spool, &credentials, &damage)?;
    let is_repairable = || repair::is_repairable(spool, &credentials);
    let ended = threads.block_on(async {
        let mut signals = Signals::listen()?;
        let failure = signals.failure();
        let starting = async {
            if let Some(with) = join {
                join::join(&local, &credentials, with, threads.runtime())
                    .await
                    .context("this node did not join")?;
            }
            Opened::new(opening, &credentials, threads.runtime(), failure, &damage).await
        };
        // A node may wait for others for a while before it has started.
        let opened = tokio::select! {
            opened = starting => opened,
            ended = signals.ended() => {
                tracing::info!("mtad stopped before it had started");
                let restarts = ended == Ended::Failed && is_repairable()?;
                return Ok(if restarts { Ended::Repairing } else { ended });
            }
        };
        let opened = match opened {
            Err(_) if is_repairable()? => return Ok(Ended::Repairing),
            opened => opened?,
        };
        // From here on mail may be on its way: a signal waits until there is a node to be stopped.
        let node = Node::start(opened, Arc::clone(log), &threads).await?;
        node.announce();
        let ended = signals.wait(&node).await;
        let repairs = if ended == Ended::Failed { is_repairable() } else { Ok(false) };
        let restarts = matches!(repairs, Ok(true));
        // The log ends with the node.
        match &repairs {
            Ok(true) => tracing::warn!("{RESTARTS}"),
            Ok(false) => {}
            Err(error) => tracing::error!("{error}"),
        }
        node.stop(if restarts { Ended::Repairing } else { ended }).await;
        // A signal that came meanwhile would be lost in the restart.
        let is_asked = signals.ended().now_or_never() == Some(Ended::Asked);
        Ok::<_, anyhow::Error>(if repairs? && !is_asked { Ended::Repairing } else { ended })
    });
    threads.stop();
    if matches!(ended, Ok(Ended::Repairing)) {
        tracing::warn!("{RESTARTS}");
    }
    ended
}

/// Prints a line to standard output. A reader that has gone (`mtad --manual conf | head`) is no
/// reason for a node to end.
pub fn say(line: impl std::fmt::Display) {
    let _gone = writeln!(std::io::stdout(), "{line}");
}

/// An error and its causes in one line, each said once: many errors name their cause themselves.
#[must_use]
pub fn explain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::explain;

    #[derive(Debug, thiserror::Error)]
    #[error("{what}: {source}")]
    struct NamesItsCause {
        what: &'static str,
        source: std::io::Error,
    }

    #[test]
    fn each_cause_is_said_once() {
        let cause = || std::io::Error::other("disk on fire");
        let named = NamesItsCause { what: "making /x", source: cause() };
        let check = |error: anyhow::Error, expected: &str| assert_eq!(explain(&error), expected);
        check(anyhow::Error::new(cause()), "disk on fire");
        check(anyhow::Error::new(cause()).context("opening"), "opening: disk on fire");
        check(named.into(), "making /x: disk on fire");
    }
}
