//! The `config show`, `config history` and `config diff` calls on the versions of the shared
//! configuration.

use convoy_config::Bundle;
use convoy_proto::admin as proto;
use convoy_state::meta::model::{ConfigVersionInfo, Configuration};
use tonic::Status;

use super::bundles::{bundle, missing};
use super::diff::{self, Shown, Side};
use crate::ports::Ports;
use crate::rpc::reply::off_thread;

/// Loads a version with its files. Version 0 means the active one.
pub(crate) async fn configuration(ports: &Ports, version: u64) -> Result<Configuration, Status> {
    let cluster = ports.meta.cluster().borrow().clone();
    let Some(active) = &cluster.configuration else {
        return Err(Status::failed_precondition(
            "no configuration has been pushed: the node uses only its local file",
        ));
    };
    let version = if version == 0 { active.version } else { version };
    if version == active.version && !active.files.is_empty() {
        return Ok(active.clone());
    }
    ports.meta.configuration(version).await.ok_or_else(|| {
        Status::failed_precondition(format!(
            "there is no version {version}: `mtactl config history` lists the versions that are \
             kept"
        ))
    })
}

pub(super) fn no_such_file(name: &str) -> Status {
    Status::not_found(format!("the shared configuration has no file {name}"))
}

/// Returns the text of one version.
pub(crate) async fn show(
    ports: &Ports,
    request: proto::ConfigShowRequest,
    shown: Shown,
) -> Result<proto::ConfigShowReply, Status> {
    let active = ports.meta.cluster().borrow().configuration.as_ref().map_or(0, |c| c.version);
    let mut configuration = configuration(ports, request.version).await?;
    let is_shown = |name: &str| !Bundle::is_copy(name) && ["", name].contains(&&*request.file);
    configuration.files.retain(|(name, _)| is_shown(name));
    if configuration.files.is_empty() {
        return Err(no_such_file(&request.file));
    }
    let version = proto::ConfigVersion {
        version: configuration.version,
        pushed_ms: configuration.pushed_at.as_millis(),
        author: configuration.author,
        comment: configuration.comment,
    };
    let shown = move |(name, text)| (name, shown.text(text));
    let (files, flattened) = off_thread(move || {
        let files: Vec<_> = configuration.files.into_iter().map(shown).collect();
        let several = Bundle::new(files.clone()).ok().filter(|bundle| bundle.files().len() > 1);
        (files, several.and_then(|bundle| bundle.flattened()))
    })
    .await?;
    Ok(proto::ConfigShowReply {
        active: version.version == active,
        version: Some(version),
        files: files.into_iter().map(|(name, text)| proto::ConfigFile { name, text }).collect(),
        flattened: flattened.unwrap_or_default(),
    })
}

/// Lists all versions that are kept.
pub(crate) fn history(ports: &Ports) -> proto::ConfigHistoryReply {
    let cluster = ports.meta.cluster().borrow().clone();
    let in_force = ports.runtime.in_force().borrow().clone();
    let version = |note: &ConfigVersionInfo| proto::ConfigVersion {
        version: note.version,
        pushed_ms: note.pushed_at.as_millis(),
        author: note.author.clone(),
        comment: note.comment.clone(),
    };
    proto::ConfigHistoryReply {
        versions: cluster.history.iter().map(version).collect(),
        running: in_force.version,
        refused: in_force.refused,
    }
}

/// Computes the diff between two versions, or between a version and a bundle of files.
pub(crate) async fn diff(
    ports: &Ports,
    request: proto::ConfigDiffRequest,
    shown: Shown,
) -> Result<proto::ConfigDiffReply, Status> {
    let is_file = |side: &Option<proto::ConfigSide>| {
        matches!(side, Some(proto::ConfigSide { what: Some(proto::config_side::What::Bundle(_)) }))
    };
    let are_files = (is_file(&request.old), is_file(&request.new));
    let old = side(ports, request.old).await?;
    let new = side(ports, request.new).await?;
    let missing: Vec<String> = [&old, &new].into_iter().flat_map(|s| s.1.clone()).collect();
    if !missing.is_empty() {
        return Ok(proto::ConfigDiffReply { missing, text: String::new() });
    }
    let compare = move || match are_files {
        (true, false) => diff::unified(&as_pushed(old.0, &new.0), &new.0, shown),
        (false, true) => diff::unified(&old.0, &as_pushed(new.0, &old.0), shown),
        _ => diff::unified(&old.0, &new.0, shown),
    };
    let text = off_thread(compare).await?;
    Ok(proto::ConfigDiffReply { missing, text })
}

/// Reduces local files to their shared part if `version` was pushed as one.
fn as_pushed(local: Side, version: &Side) -> Side {
    let bundle = |side: &Side| Bundle::new(side.files.clone()).ok();
    let shared = bundle(version)
        .filter(Bundle::is_shared_part)
        .and_then(|_| bundle(&local)?.shared_part().ok());
    Side { files: shared.map_or(local.files, Bundle::into_files), label: local.label }
}

/// Loads one side of a diff, and lists the includes that its bundle lacks.
async fn side(
    ports: &Ports,
    side: Option<proto::ConfigSide>,
) -> Result<(Side, Vec<String>), Status> {
    use proto::config_side::What;
    match side.and_then(|side| side.what) {
        Some(What::Bundle(given)) => {
            let bundle = bundle(given.files).await?;
            let missing = missing(&bundle, given.asked).await?;
            Ok((Side::new(bundle), missing))
        }
        Some(What::Version(version)) => version_side(ports, version).await,
        None => version_side(ports, 0).await,
    }
}

async fn version_side(ports: &Ports, version: u64) -> Result<(Side, Vec<String>), Status> {
    Ok((Side::of(&configuration(ports, version).await?), Vec::new()))
}
