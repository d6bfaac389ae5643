//! `mtad --join` and `cluster-join`: joins a cluster before the rest of the node starts.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use convoy_cluster::membership::join_client::{self, Applicant, JoinError, Readiness};
use convoy_cluster::membership::token::{BadToken, JoinToken};
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::settings::ClusterJoin;
use convoy_config::{Bundle, Config, Diagnostic, SystemFiles, migration, text};
use convoy_ingress::smtp::listener;
use convoy_proto::join::PreviewReply;
use convoy_state::durable;
use convoy_state::format::OLDEST_LEVEL;
use tokio::runtime::Handle;

use super::{bootstrap, former};
use crate::runtime::config::check::{self, Shared};
use crate::runtime::config::{sealing_key, versions};
use crate::runtime::output::print_line;

/// Maximum size of a token file.
const MAX_TOKEN_FILE_BYTES: u64 = 4096;

/// The command-line options for joining a cluster.
#[derive(Clone, Debug)]
pub struct JoinWith {
    /// `HOST:PORT` of a member.
    pub address: String,
    /// The join token from `mtactl cluster token`. A node that is already a member needs none.
    pub token: Option<String>,
}

/// What the process does after joining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    Run,
    Exit,
}

/// Implements `mtad --join-only`: joins a cluster without starting the node. Returns false if the
/// configuration is rejected; the diagnostics have then been printed.
///
/// # Errors
///
/// Fails if the node is not admitted.
pub fn join_only(path: &Path, with: JoinWith) -> Result<bool> {
    let path = &std::path::absolute(path).context("cannot determine the working directory")?;
    let Some(opening) = versions::open(path, true) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let credentials = Arc::new(Credentials::open(&opening.local.server.spool)?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let joining = join(path, &opening.local, &credentials, with, Then::Exit, runtime.handle());
    runtime.block_on(joining).context("this node did not join")?;
    Ok(true)
}

/// Whether the command line or the configuration names a cluster to join.
pub(crate) const fn is_asked(config: &Config, options: Option<&JoinWith>) -> bool {
    options.is_some() || config.server.cluster_join.is_some()
}

/// Joins the cluster that the command line names, or else the one that `cluster-join` names.
pub(crate) async fn join_if_asked(
    path: &Path,
    config: &Config,
    credentials: &Arc<Credentials>,
    options: Option<JoinWith>,
    runtime: &Handle,
) -> Result<()> {
    match (options, &config.server.cluster_join) {
        (Some(with), _) => join(path, config, credentials, with, Then::Run, runtime).await,
        (None, Some(configured)) if credentials.card().is_none() => {
            let with = read_token(configured)?;
            let joined = join(path, config, credentials, with, Then::Run, runtime).await;
            joined.map_err(|error| with_advice(error, configured))
        }
        (None, _) => Ok(()),
    }
}

fn read_token(configured: &ClusterJoin) -> Result<JoinWith> {
    let file = &configured.token_file;
    let content = text::read_file(file, MAX_TOKEN_FILE_BYTES)
        .with_context(|| format!("cluster-join: cannot read {}", file.display()))?;
    let token = text::visible(&content).into_owned();
    Ok(JoinWith { address: configured.address.clone(), token: Some(token) })
}

/// Says where the token is kept, if a new one could help. The errors themselves assume that it was
/// given on the command line.
fn with_advice(error: anyhow::Error, configured: &ClusterJoin) -> anyhow::Error {
    let file = configured.token_file.display();
    match error.downcast_ref() {
        Some(JoinError::Expired(_) | JoinError::Refused(_)) => {
            anyhow::anyhow!("{error} (the token is read from {file})")
        }
        None if error.is::<BadToken>() => error.context(file.to_string()),
        Some(_) | None => error,
    }
}

/// Joins the cluster, unless the node is already a member.
async fn join(
    path: &Path,
    config: &Config,
    credentials: &Arc<Credentials>,
    with: JoinWith,
    then: Then,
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
    // Only the service may have the privilege to bind ports such as 25.
    if then == Then::Run {
        check_listeners(config)?;
    }
    // Boxed, because a TLS handshake would make the futures of all callers large.
    if let Some(preview) = Box::pin(join_client::preview(&with.address, &token)).await? {
        adopt_sealing_key(config, &preview.sealing_key)?;
        check_configuration(path, preview, then).await?;
    }
    let (old, identity) = (config.clone(), Arc::clone(credentials));
    let saving = runtime.spawn_blocking(move || former::save_state(&old, &identity));
    saving.await.context("the async runtime has shut down")??;
    let own = bootstrap::description(&config.server.host_name, own);
    let applicant = Applicant {
        address: own.address,
        listener: config.server.cluster_listener,
        name: own.name,
        level: own.level,
        oldest_level: OLDEST_LEVEL,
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

/// What a node that joins through this one takes from its files. `path` is this node's own file.
pub(crate) fn own_settings(path: &Path, config: &Config) -> std::io::Result<PreviewReply> {
    let sealing_key = config.sealing.file.as_ref().map(std::fs::read).transpose()?;
    Ok(PreviewReply {
        sealing_key: sealing_key.unwrap_or_default().into(),
        listeners: Some(migration::listeners(path, &SystemFiles, &|address| address)),
        floating_addresses: config.floating.addresses.keys().map(ToString::to_string).collect(),
        ..PreviewReply::default()
    })
}

/// Puts the cluster's sealing keys into this node's `sealing-key-file`, unless it has them.
fn adopt_sealing_key(config: &Config, keys: &[u8]) -> Result<()> {
    let Some(path) = &config.sealing.file else {
        if !keys.is_empty() {
            eprintln!("mtad: warning: the cluster has a sealing key: set sealing-key-file here");
        }
        return Ok(());
    };
    let write = || {
        let own = if path.try_exists()? { std::fs::read(path)? } else { Vec::new() };
        sealing_key::adopted(keys, &own)
            .map_or(Ok(()), |all| durable::replace(path, 0o640, &[&all]))
    };
    write().with_context(|| {
        format!(
            "cannot add the cluster's sealing key to {}: use `mtad init --join`",
            path.display()
        )
    })
}

/// Checks the node's file in `path` together with the cluster's shared configuration, and all files
/// that they name.
async fn check_configuration(path: &Path, preview: PreviewReply, then: Then) -> Result<()> {
    let PreviewReply { version, files, .. } = preview;
    let files = files.into_iter().map(|file| (file.name, file.text));
    let bundle = (version > 0).then(|| Bundle::new(files.collect())).transpose()?;
    let shared = bundle.map(|bundle| Shared { bundle, version: Some(version) });
    let own = path.to_owned();
    let errors = check::on_blocking_thread(move || errors(&own, shared.as_ref(), then)).await?;
    if errors.is_empty() {
        return Ok(());
    }
    let errors: Vec<String> = errors.iter().map(versions::first_line).collect();
    bail!(
        "{} is refused with the cluster's configuration:\n{}\nCorrect these errors, and start \
         the node again. It gets missing files once the configuration is pushed from a member \
         that has them and a sealing-key-file. The token is still valid",
        path.display(),
        errors.join("\n")
    )
}

fn errors(path: &Path, shared: Option<&Shared>, then: Then) -> Vec<Diagnostic> {
    let mut errors = match then {
        Then::Run => check::read(path, shared).diagnostics,
        Then::Exit => check::read_for_service(path, shared).diagnostics,
    };
    errors.retain(Diagnostic::is_error);
    if let Some(shared) = shared.filter(|_| !errors.is_empty()) {
        let mut hidden = check::file_errors(path, shared);
        hidden.retain(|one| errors.iter().all(|known| known.message != one.message));
        errors.extend(hidden);
    }
    errors
}

/// Checks that all listeners can be bound before joining, so that the cluster does not gain a
/// member that cannot start. Only the cluster knows whether an absent address is a floating one.
fn check_listeners(config: &Config) -> Result<()> {
    let smtp = config.listeners.iter().map(|listener| ("smtp-listener", listener.address));
    let api = config.api.listeners.iter();
    let api = api.map(|listener| ("transmissions-api-listener", listener.address));
    for (directive, address) in smtp.chain(api) {
        let bound = listener::bind_floating(address, config, false);
        drop(bound.with_context(|| format!("{directive} {address}"))?);
    }
    if let Some(address) = config.server.health_listener {
        drop(TcpListener::bind(address).with_context(|| format!("health-listener {address}"))?);
    }
    Ok(())
}
