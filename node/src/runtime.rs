//! The node runtime, which wires all other modules together: startup order, supervision, shutdown
//! order, configuration reload and logging.
//!
//! It covers:
//!
//! - process setup: threads, signals, the file descriptor budget, the log, and readiness reporting;
//! - configuration: loading it with the files that it names, checking that directories are
//!   writable, reloading, choosing the version of the shared configuration, splitting a file into
//!   node and cluster parts, and watching certificate files;
//! - servers: gRPC on the Unix socket and on the cluster listener, the web monitor, and the SMTP
//!   sink;
//! - adapters that implement the admin, health, DNS and webhook interfaces on top of the node's
//!   components;
//! - cluster tasks: bootstrap, joining, detection of a lost spool, forcing a new cluster, the
//!   reconciler, in-doubt deliveries, deduplication of submissions, MTA-STS policies and TLS
//!   reports;
//! - repair of a damaged store, including `mtad --salvage`.

mod adapters;
mod cluster;
pub mod config;
mod level;
pub mod log;
mod node;
mod open_files;
mod output;
mod partitions;
mod queue_options;
mod readiness;
mod repair;
mod resolvers;
mod run_state;
mod servers;
mod signals;
mod startup;
mod store;
mod threads;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use convoy_base::resources;
use convoy_cluster::pki::credentials::Credentials;
use convoy_state::damage::DamageLog;
use futures_util::FutureExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use self::cluster::join;
pub use self::cluster::join::JoinWith;
pub use self::cluster::join::join_only;
pub use self::cluster::lost_spool::forget_cluster;
use self::cluster::lost_spool::{self, Spool, SpoolGuard};
use self::config::versions::{self, LocalConfig};
use self::log::{Log, LogSettings};
use self::node::Node;
use self::open_files::raise_open_file_limit;
pub use self::output::{format_error_chain, print_line};
use self::signals::{Signals, StopReason};
use self::startup::OpenedNode;
pub use self::store::export::export_mail;
pub use self::store::force_new_cluster::force_new_cluster;
pub use self::store::salvage::salvage;
use self::threads::Threads;

const RESTART_MESSAGE: &str = "mtad is restarting to repair its store; no action is needed";

/// Runs a node with the configuration in `path` until it is asked to stop. If `join` is given, the
/// node first joins a cluster. Returns false if the configuration is rejected or the node failed;
/// the diagnostics have then been printed.
///
/// # Errors
///
/// Fails if the node cannot start or does not shut down cleanly.
pub fn run(path: &Path, join: Option<JoinWith>) -> Result<bool> {
    // Use an absolute path: errors in the file are also reported to remote clients, which do not
    // know this node's working directory.
    let path = &std::path::absolute(path).context("cannot determine the working directory")?;
    resources::follow_memory_limit();
    let Some(opening) = versions::open(path, join.is_some()) else {
        lost_spool::explain_rejection(path)?;
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    convoy_cluster::clock::restore(&opening.local.server.spool);
    let (log, layer) =
        Log::start(LogSettings::of(&opening.local.server)).context("cannot open the log file")?;
    tracing_subscriber::registry().with(layer).init();
    tracing::info!("mtad {} starting", convoy_base::version());
    raise_open_file_limit();
    if let Some(cores) = opening.local.worker_threads {
        resources::assume_cores(cores);
    }
    log_resources();

    let log = Arc::new(log);
    let ended = serve(opening, join, &log);
    if let Err(error) = &ended {
        let text = format!("mtad cannot run: {}", format_error_chain(error));
        text.lines().for_each(|line| tracing::error!("{line}"));
    }
    log.stop();
    match ended? {
        StopReason::Requested => Ok(true),
        StopReason::Failed => Ok(false),
        StopReason::Repairing => Err(repair::restart()),
    }
}

fn log_resources() {
    let memory = resources::memory_bytes()
        .map_or_else(|| "an unknown amount".to_owned(), |bytes| format!("{} MiB", bytes >> 20));
    tracing::info!("using {} core(s) and {memory} of memory", resources::cores());
}

/// Starts the node, and shuts it down on a signal or a fatal error.
fn serve(opening: LocalConfig, join: Option<JoinWith>, log: &Arc<Log>) -> Result<StopReason> {
    let threads = Threads::start()?;
    open_files::install_budget();
    let local = opening.local.clone();
    let (spool, damage) = (&local.server.spool, DamageLog::default());
    let credentials = Arc::new(Credentials::open_reporting(spool, damage.clone())?);
    let guard = SpoolGuard::new(&opening.path, &local.server)?;
    let found = guard.inspect(&credentials, join::is_asked(&local, join.as_ref()))?;
    // A node that joins again has no store to repair.
    if !matches!(found, Spool::Lost(_)) {
        repair::prepare(spool, &credentials, &damage)?;
    }
    let is_repairable = || repair::is_repairable(spool, &credentials);
    let ended = threads.block_on(async {
        let mut signals = Signals::listen()?;
        let failure = signals.fatal_hook();
        let starting = async {
            guard.join_or_check(found, &local, &credentials, join, threads.runtime()).await?;
            Box::pin(OpenedNode::new(opening, &credentials, threads.runtime(), failure, &damage))
                .await
        };
        // Startup can wait a long time for other nodes, so it must be interruptible.
        let opened = tokio::select! {
            opened = starting => opened,
            ended = signals.wait_during_startup() => {
                tracing::info!("mtad stopped before startup was complete");
                let restarts = ended == StopReason::Failed && is_repairable()?;
                return Ok(if restarts { StopReason::Repairing } else { ended });
            }
        };
        let opened = match opened {
            Err(_) if is_repairable()? => return Ok(StopReason::Repairing),
            opened => opened.map_err(|error| guard.explain(error, &credentials))?,
        };
        // From here on mail may be in flight, so startup is no longer interruptible. A signal is
        // handled only once the node has started and can shut down cleanly.
        let node = Box::pin(Node::start(opened, Arc::clone(log), &threads)).await?;
        node.announce();
        let ended = signals.wait(|| node.reload_in_background()).await;
        let repairs = if ended == StopReason::Failed { is_repairable() } else { Ok(false) };
        let restarts = matches!(repairs, Ok(true));
        // Log this now, because stopping the node closes the log.
        match &repairs {
            Ok(true) => tracing::warn!("{RESTART_MESSAGE}"),
            Ok(false) => {}
            Err(error) => tracing::error!("{error}"),
        }
        node.stop(if restarts { StopReason::Repairing } else { ended }).await;
        // A stop signal that arrived during shutdown would be lost by a restart, so check for one.
        let stop_requested =
            signals.wait_during_startup().now_or_never() == Some(StopReason::Requested);
        Ok::<_, anyhow::Error>(if repairs? && !stop_requested {
            StopReason::Repairing
        } else {
            ended
        })
    });
    threads.stop();
    if matches!(ended, Ok(StopReason::Repairing)) {
        tracing::warn!("{RESTART_MESSAGE}");
    }
    ended
}

#[cfg(test)]
mod tests {
    use super::output::format_error_chain;

    #[derive(Debug, thiserror::Error)]
    #[error("{what}: {source}")]
    struct NamesItsCause {
        what: &'static str,
        source: std::io::Error,
    }

    #[test]
    fn each_cause_appears_once() {
        let cause = || std::io::Error::other("disk on fire");
        let named = NamesItsCause { what: "making /x", source: cause() };
        let check =
            |error: anyhow::Error, expected: &str| assert_eq!(format_error_chain(&error), expected);
        check(anyhow::Error::new(cause()), "disk on fire");
        check(anyhow::Error::new(cause()).context("opening"), "opening: disk on fire");
        check(named.into(), "making /x: disk on fire");
    }
}
