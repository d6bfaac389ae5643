//! Keeps a cluster member that has lost its spool from starting as a new single node, which would
//! send mail without the cluster's suppression lists and limits.
//!
//! The evidence of membership is a marker file outside the spool or, failing that, the other
//! members' attempts to connect. A node that refuses to start leaves its spool as it found it,
//! because the spool may be the mount point of a missing volume.

mod advice;
mod callers;
mod marker;
pub(crate) mod recorder;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use convoy_base::id::NodeId;
use convoy_cluster::membership::join_client::JoinError;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::Config;
use convoy_config::settings::Server;
use convoy_state::durable;
use convoy_store::QueueError;
use tokio::runtime::Handle;

use self::advice::{Invocation, Loss};
use self::marker::{Found, Markers, Membership};
use super::join::{self, JoinWith};
use crate::runtime::config::{check, versions};
use crate::runtime::output::{format_error_chain, print_line};
use crate::runtime::repair;

/// The file by which `--forget-cluster` tells the next start that the spool is meant to be empty.
const START_ALONE: &str = "start-alone";

/// The state of the spool at startup.
pub(crate) enum Spool {
    /// The node has its store, can rebuild it, or is expected to have none.
    Usable,
    /// The spool is empty, and no marker exists.
    New,
    /// The spool of a former member is empty. The text is the advice for the operator.
    Lost(String),
}

/// Decides whether a node may start with the spool that it has.
pub(crate) struct SpoolGuard {
    /// The node's configuration file.
    path: PathBuf,
    spool: PathBuf,
    markers: Markers,
    invocation: Invocation,
}

impl SpoolGuard {
    /// `path` is the absolute path of the node's configuration file.
    pub(crate) fn new(path: &Path, server: &Server) -> Result<Self> {
        let here = std::env::current_dir().context("cannot determine the working directory")?;
        Ok(Self {
            path: path.to_owned(),
            spool: here.join(&server.spool),
            markers: Markers::new(path, server, &here),
            invocation: Invocation::current(path, server, here),
        })
    }

    /// Compares the spool with the markers. `joins` says whether the node was given a token.
    ///
    /// # Errors
    ///
    /// Fails if a member has lost its spool and is not about to join again.
    pub(crate) fn inspect(&self, credentials: &Credentials, joins: bool) -> Result<Spool> {
        if repair::has_store(&self.spool) {
            return Ok(Spool::Usable);
        }
        if let Some(card) = credentials.card() {
            if !card.started || !repair::peers(&self.spool, credentials).is_empty() {
                return Ok(Spool::Usable);
            }
            let of_card = Membership::of_identity(&card);
            let membership = self.markers.latest(&of_card).unwrap_or(of_card);
            let store = repair::store_dir(&self.spool);
            let evidence = format!("{} is missing, and cannot be rebuilt", store.display());
            bail!(self.advise(Some(membership), evidence, Some("cluster")));
        }
        if self.spool.join(START_ALONE).exists() {
            self.markers.remove();
            return Ok(Spool::Usable);
        }
        let Some(found) = self.markers.find() else { return Ok(Spool::New) };
        let advice = self.advise_on_marker(found);
        ensure!(joins, advice);
        Ok(Spool::Lost(advice))
    }

    /// Joins a cluster if the node was asked to. Otherwise checks that no cluster is looking for a
    /// node with a new spool.
    pub(crate) async fn join_or_check(
        &self,
        spool: Spool,
        config: &Config,
        credentials: &Arc<Credentials>,
        with: Option<JoinWith>,
        runtime: &Handle,
    ) -> Result<()> {
        if matches!(spool, Spool::New) && !join::is_asked(config, with.as_ref()) {
            return self.check_for_callers(&config.server).await;
        }
        let identity = self.spool.join("cluster");
        let (had_spool, had_key) = (self.spool.exists(), identity.exists());
        let joined = join::join_if_asked(&self.path, config, credentials, with, runtime).await;
        let (error, advice) = match (joined.context("this node did not join"), spool) {
            (Err(error), Spool::Lost(advice)) => (error, advice),
            (joined, _) => return joined,
        };
        // If the cluster may have admitted the node, the next attempt needs the same key.
        let may_be_admitted = matches!(
            error.downcast_ref::<JoinError>(),
            Some(JoinError::Later { .. } | JoinError::Credentials(_))
        );
        if !may_be_admitted && !had_key && fs::remove_dir_all(identity).is_ok() && !had_spool {
            let _not_empty = fs::remove_dir(&self.spool);
        }
        bail!("{}\n{advice}", format_error_chain(&error))
    }

    async fn check_for_callers(&self, server: &Server) -> Result<()> {
        let (Some(listener), Some(address)) = (server.cluster_listener, server.reached_at()) else {
            return Ok(());
        };
        let Some((node, caller)) = callers::listen(listener).await else { return Ok(()) };
        let membership = Membership { cluster: None, node, address, others: BTreeMap::new() };
        // The marker repeats the refusal when the other members are down. Without one, the next
        // start listens again.
        let _unrecorded = self.markers.write(&membership);
        let evidence = format!(
            "{} has no store, but a cluster member at {caller} is trying to reach {node} here",
            self.spool.display()
        );
        bail!(self.advise(Some(membership), evidence, None))
    }

    /// Adds advice to a startup error if its cause is a store whose identity files are lost.
    pub(crate) fn explain(&self, error: anyhow::Error, credentials: &Credentials) -> anyhow::Error {
        let owner = match error.downcast_ref() {
            Some(QueueError::WrongNode { owner, .. }) if credentials.card().is_none() => *owner,
            _ => return error,
        };
        let identity = self.spool.join("cluster");
        let evidence = format!("the identity files in {} are missing", identity.display());
        anyhow!(self.advise(Some(self.membership_of(owner)), evidence, Some("store")))
    }

    fn membership_of(&self, node: NodeId) -> Membership {
        let recorded = self.markers.find().and_then(|found| found.content.ok());
        let recorded = recorded.map(|marker| marker.membership).filter(|one| one.node == node);
        let (address, others) = (String::new(), BTreeMap::new());
        recorded.unwrap_or(Membership { cluster: None, node, address, others })
    }

    fn advise_on_marker(&self, Found { path, content }: Found) -> String {
        let (spool, path) = (self.spool.display(), path.display());
        let start = format!("{spool} has no store, but {path} records a membership");
        let (membership, evidence) = match content {
            Ok(marker) if Path::new(&marker.owner.spool) == self.spool => {
                (Some(marker.membership), start)
            }
            Ok(marker) => {
                (Some(marker.membership), format!("{start} with the spool {}", marker.owner.spool))
            }
            Err(damage) => (None, format!("{start}. That file is damaged: {damage}")),
        };
        self.advise(membership, evidence, None)
    }

    /// `remains` names the entry of the spool that would keep the node from joining.
    fn advise(
        &self,
        membership: Option<Membership>,
        evidence: String,
        remains: Option<&str>,
    ) -> String {
        let remains = remains.map(|name| self.spool.join(name));
        Loss { membership, evidence, remains }.advice(&self.invocation)
    }
}

/// Fails with advice if a lost spool may be why the configuration in `path` was rejected: it can
/// refer to shared settings, which were in the spool, or name a mount point that is not writable.
pub(crate) fn explain_rejection(path: &Path) -> Result<()> {
    let Some(config) = check::read_local(path) else { return Ok(()) };
    let Ok(credentials) = Credentials::open(&config.server.spool) else { return Ok(()) };
    SpoolGuard::new(path, &config.server)?.inspect(&credentials, false).map(drop)
}

/// Ends the effect of `--forget-cluster`. Call this once the store exists.
pub(crate) fn note_store(spool: &Path) {
    let marker = spool.join(START_ALONE);
    if marker.exists() {
        let _retried_at_next_start = durable::remove(&marker);
    }
}

/// Implements `mtad --forget-cluster`: lets a former member start alone with an empty spool.
/// Returns false if the configuration is rejected; the diagnostics have then been printed.
///
/// # Errors
///
/// Fails if the spool is in use or cannot be written.
pub fn forget_cluster(path: &Path) -> Result<bool> {
    let path = &std::path::absolute(path).context("cannot determine the working directory")?;
    let Some(opening) = versions::open(path, true) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let server = &opening.local.server;
    let SpoolGuard { spool, markers, .. } = SpoolGuard::new(path, server)?;
    ensure!(
        !repair::has_store(&spool) && Credentials::open(&spool)?.card().is_none(),
        "{} holds the queue or the identity of a node and may contain mail: remove the node from \
         its cluster, stop it, and empty the spool first",
        spool.display()
    );
    durable::create_directory(&spool, 0o777)
        .and_then(|()| durable::replace(&spool.join(START_ALONE), 0o666, &[]))
        .with_context(|| format!("cannot write to {}", spool.display()))?;
    markers.remove();
    let condition =
        if server.cluster_join.is_some() { " once you remove cluster-join" } else { "" };
    print_line(format_args!("mtad: this node will start as a new single node{condition}"));
    Ok(true)
}
