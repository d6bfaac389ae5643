//! `mtad --join`: joins a cluster before the rest of the node starts.

use std::net::TcpListener;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use convoy_cluster::membership::join_client::{self, Applicant, Readiness};
use convoy_cluster::membership::token::JoinToken;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::Config;
use convoy_state::format::OLDEST_FORMAT;
use tokio::runtime::Handle;

use super::bootstrap;
use crate::runtime::print_line;

/// The command-line options for joining a cluster.
#[derive(Clone, Debug)]
pub struct JoinWith {
    /// `HOST:PORT` of a member.
    pub address: String,
    /// The join token from `mtactl cluster token`. A node that is already a member needs none.
    pub token: Option<String>,
}

/// Joins the cluster, unless the node is already a member.
pub(crate) async fn join(
    config: &Config,
    credentials: &Arc<Credentials>,
    with: JoinWith,
    runtime: &Handle,
) -> Result<()> {
    let Some(text) = with.token else {
        if let Some(card) = credentials.card() {
            tracing::info!("{} is already a member of cluster {}", card.node, card.cluster);
            return Ok(());
        }
        bail!("--join needs --token: create one with `mtactl cluster token` on a member");
    };
    let token: JoinToken = text.parse()?;
    match join_client::check(&config.server.spool, credentials, &token)? {
        Readiness::Member => {
            tracing::info!("this node is already a member, so it starts normally");
            return Ok(());
        }
        Readiness::Fresh => {}
    }
    let own = config.server.reached_at().context(
        "a node that joins needs a cluster-listener in its configuration, for instance \
         `cluster-listener 0.0.0.0:2526`",
    )?;
    check_listeners(config)?;
    let own = bootstrap::description(&config.server.host_name, own);
    let applicant = Applicant {
        address: own.address,
        listener: config.server.cluster_listener,
        name: own.name,
        level: own.level,
        oldest_level: OLDEST_FORMAT,
        version: own.version,
        zone: config.server.cluster_zone.clone(),
    };
    let credentials = Arc::clone(credentials);
    let waiting = |why: &str| {
        eprintln!("mtad: not admitted to the cluster yet: {why}");
        tracing::info!("not admitted to the cluster yet: {why}");
    };
    let joining = runtime.spawn(async move {
        join_client::join(&with.address, &token, applicant, &credentials, waiting).await
    });
    let card = joining.await.context("the async runtime has shut down")??;
    print_line(format_args!("mtad: joined cluster {} as {}", card.cluster, card.node));
    tracing::info!("joined cluster {} as {}", card.cluster, card.node);
    Ok(())
}

/// Checks that all listeners can be bound before joining, so that the cluster does not gain a
/// member that cannot start.
fn check_listeners(config: &Config) -> Result<()> {
    let smtp = config.listeners.iter().map(|listener| ("smtp-listener", listener.address));
    let health = config.server.health_listener.map(|address| ("health-listener", address));
    let api = config.api.listeners.iter();
    let api = api.map(|listener| ("transmissions-api-listener", listener.address));
    for (directive, address) in smtp.chain(health).chain(api) {
        drop(TcpListener::bind(address).with_context(|| format!("{directive} {address}"))?);
    }
    Ok(())
}
