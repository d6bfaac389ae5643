//! `mtad --join`: becoming a member before anything else is started.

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
use crate::runtime::say;

/// What the command line says about joining.
#[derive(Clone, Debug)]
pub struct JoinWith {
    /// `HOST:PORT` of a member.
    pub address: String,
    /// From `mtactl cluster token`. A node that is a member already needs none.
    pub token: Option<String>,
}

/// Joins, unless the node is a member already.
pub(crate) async fn join(
    config: &Config,
    credentials: &Arc<Credentials>,
    with: JoinWith,
    runtime: &Handle,
) -> Result<()> {
    let Some(text) = with.token else {
        if let Some(card) = credentials.card() {
            tracing::info!("{} is a member of cluster {} already", card.node, card.cluster);
            return Ok(());
        }
        bail!("--join needs --token: `mtactl cluster token` on a member makes one");
    };
    let token: JoinToken = text.parse()?;
    match join_client::check(&config.server.spool, credentials, &token)? {
        Readiness::Member => {
            tracing::info!("this node is a member already, and just starts");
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
        eprintln!("mtad: not let into the cluster yet: {why}");
        tracing::info!("not let into the cluster yet: {why}");
    };
    let joining = runtime.spawn(async move {
        join_client::join(&with.address, &token, applicant, &credentials, waiting).await
    });
    let card = joining.await.context("the runtime ended")??;
    say(format_args!("mtad: joined cluster {} as {}", card.cluster, card.node));
    tracing::info!("joined cluster {} as {}", card.cluster, card.node);
    Ok(())
}

/// A member that cannot start would be one in name only: what hinders it is told before.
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
