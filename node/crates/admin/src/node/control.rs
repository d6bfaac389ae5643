//! Node control calls: `reload`, `config check`, `show settings`, `rotate`, `clear dnscache` and
//! `drain`. Each is delegated to the module that implements it.

use std::path::PathBuf;
use std::time::Duration;

use convoy_base::id::{DEFAULT_VMTA, NodeId, QueueName};
use convoy_dns::evict::evict_domain;
use convoy_proto::admin as proto;
use convoy_proto::idn;
use tonic::{Request, Status};

use crate::config::effects;
use crate::config::push::is_valid;
use crate::ports::{Candidate, CheckSource, Ports};
use crate::rpc::caller;
use crate::rpc::fan_out::{self, Scope};

/// The effective settings for a domain's mail.
pub(crate) async fn settings(
    ports: &Ports,
    request: proto::SettingsRequest,
) -> Result<proto::SettingsReply, Status> {
    if request.domain.is_empty() {
        return Err(Status::invalid_argument("a domain is required: show settings DOMAIN[/VMTA]"));
    }
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA.to_owned() } else { request.vmta };
    let mut queue = QueueName { domain: idn::to_ascii(&request.domain), vmta };
    // A `*` asks for the settings of the virtual MTA, so there is no shared queue to look up.
    if !queue.domain.contains('*') {
        queue = ports.delivery.home(queue).await;
    }
    let mut settings = ports.runtime.settings(&queue.domain, &queue.vmta)?;
    settings.vmta.iter_mut().chain(&mut settings.queue).for_each(hide_password);
    Ok(settings)
}

/// Masks a password, even if the configuration module returned it in plaintext.
fn hide_password(setting: &mut proto::Setting) {
    let is_given = !setting.value.is_empty() && setting.value != "\"\"";
    if is_given && setting.name.ends_with("password") {
        setting.value = "********".to_owned();
    }
}

/// Timeout for a node to read its configuration and all the files that it refers to.
const RELOAD_DEADLINE: Duration = Duration::from_secs(60);

/// Reloads the configuration on all nodes in `scope`.
pub(crate) async fn reload(ports: &Ports, scope: Scope) -> Result<proto::ReloadReply, Status> {
    let others = fan_out::call_all(ports, scope, RELOAD_DEADLINE, |mut peer| async move {
        Ok(peer.reload(proto::ReloadRequest {}).await?.into_inner())
    });
    let (own, (others, missing)) = tokio::join!(reload_here(ports), others);
    Ok(with_others(ports, own?, others, missing).await)
}

/// What a reload would do on all nodes in `scope`. It is part of `config check`, so that an older
/// node cannot take it for a reload.
async fn preview_reload(ports: &Ports, scope: Scope) -> Result<proto::ReloadReply, Status> {
    let others = fan_out::call_all(ports, scope, RELOAD_DEADLINE, |mut peer| async move {
        let request = proto::ConfigCheckRequest { what: None, previews_reload: true };
        let proto::ConfigCheckReply { valid, diagnostics, reload } =
            peer.config_check(request).await?.into_inner();
        Ok(proto::ReloadReply { applied: valid, diagnostics, ..reload.unwrap_or_default() })
    });
    let (own, (others, missing)) = tokio::join!(ports.runtime.candidate(None), others);
    let Candidate { diagnostics, config } = own?;
    let (applied, effects) = (is_valid(&diagnostics), effects::of(ports, config, true).await);
    let own = proto::ReloadReply { applied, diagnostics, effects, ..Default::default() };
    Ok(with_others(ports, own, others, missing).await)
}

async fn with_others(
    ports: &Ports,
    own: proto::ReloadReply,
    others: Vec<(NodeId, proto::ReloadReply)>,
    missing: Vec<proto::Missing>,
) -> proto::ReloadReply {
    let other = |(node, reply): (NodeId, proto::ReloadReply)| proto::NodeReload {
        node: node.0,
        applied: reply.applied,
        diagnostics: reply.diagnostics,
        effects: reply.effects,
    };
    let others = others.into_iter().map(other).collect();
    let shared = ports.meta.active_configuration().await.unwrap_or_default();
    let shared_version = shared.version;
    let shared_files = shared
        .files
        .into_iter()
        .map(|(name, _)| name)
        .filter(|it| !convoy_config::Bundle::is_copy(it))
        .collect();
    proto::ReloadReply { others, missing, shared_version, shared_files, ..own }
}

async fn reload_here(ports: &Ports) -> Result<proto::ReloadReply, Status> {
    let diagnostics = ports.runtime.reload().await?;
    let applied = is_valid(&diagnostics);
    tracing::info!(
        "{}",
        if applied {
            "configuration reloaded by administrator"
        } else {
            "configuration not reloaded: it has errors"
        }
    );
    let effects = effects::of(ports, applied.then(|| ports.runtime.config()), false).await;
    Ok(proto::ReloadReply { applied, diagnostics, effects, ..proto::ReloadReply::default() })
}

/// Checks that the caller may make this `config check` request. Checking the running configuration
/// needs no further permission. Checking another file on the node needs the admin role, and so does
/// checking a text, because the text can include such files.
pub(crate) fn may_check(request: &Request<proto::ConfigCheckRequest>) -> Result<(), Status> {
    let running = proto::config_check_request::What::Path(String::new());
    match &request.get_ref().what {
        Some(what) if *what != running => caller::may_read_files(request),
        Some(_) | None => Ok(()),
    }
}

/// Checks a configuration without applying it.
pub(crate) async fn config_check(
    ports: &Ports,
    scope: Scope,
    request: proto::ConfigCheckRequest,
) -> Result<proto::ConfigCheckReply, Status> {
    use proto::config_check_request::What;
    if request.previews_reload {
        let reload = preview_reload(ports, scope).await?;
        let (valid, diagnostics) = (reload.applied, reload.diagnostics.clone());
        return Ok(proto::ConfigCheckReply { valid, diagnostics, reload: Some(reload) });
    }
    let source = match request.what {
        Some(What::Text(text)) => CheckSource::Text(text),
        Some(What::Path(path)) if !path.is_empty() => CheckSource::File(PathBuf::from(path)),
        Some(What::Path(_)) | None => CheckSource::Running,
    };
    let diagnostics = ports.runtime.check(source).await?;
    Ok(proto::ConfigCheckReply { valid: is_valid(&diagnostics), diagnostics, reload: None })
}

/// Rotates accounting files.
pub(crate) async fn rotate_acct(
    ports: &Ports,
    file: String,
) -> Result<proto::RotateAcctReply, Status> {
    let rotated = ports.accounting.rotate((!file.is_empty()).then_some(file)).await?;
    Ok(proto::RotateAcctReply { rotated })
}

/// Rotates the log file on all nodes in `scope`.
pub(crate) async fn rotate_log(
    ports: &Ports,
    scope: Scope,
) -> Result<proto::RotateLogReply, Status> {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        peer.rotate_log(proto::RotateLogRequest {}).await
    });
    let (own, (_, missing)) = tokio::join!(ports.runtime.rotate_log(), others);
    own?;
    Ok(proto::RotateLogReply { missing })
}

/// Clears the DNS cache for one domain, or entirely if none is given, on all nodes in `scope`.
/// Each also reads the system's files again, and fails if it cannot use one.
pub(crate) async fn clear_dns_cache(
    ports: &Ports,
    scope: Scope,
    request: proto::ClearDnsCacheRequest,
) -> Result<proto::ClearDnsCacheReply, Status> {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { peer.clear_dns_cache(request).await }
    });
    let own = async {
        let warnings = ports.runtime.reload_resolvers().await;
        match request.domain.as_str() {
            "" => ports.dns.clear_cache(),
            domain => evict_domain(ports.dns.as_ref(), domain).await,
        }
        warnings.join("; ")
    };
    let (warning, (_, missing)) = tokio::join!(own, others);
    if !warning.is_empty() {
        return Err(Status::failed_precondition(format!("cleared the DNS cache, but {warning}")));
    }
    Ok(proto::ClearDnsCacheReply { missing })
}

/// Stops accepting mail and transfers all leadership to other nodes.
pub(crate) async fn drain(ports: &Ports) -> Result<proto::DrainReply, Status> {
    tracing::info!("drain requested by administrator");
    Ok(ports.runtime.drain().await?)
}
