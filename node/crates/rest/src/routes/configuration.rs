//! The files of the shared configuration.

use std::collections::BTreeSet;

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{self as proto, ConfigOutcome};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::calling;
use crate::values::non_empty;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Admin::config_show, routes!(list_config_files)))
        .routes(calling(Admin::config_show, routes!(get_config_file)))
        .routes(calling(Admin::config_edit, routes!(put_config_file)))
        .routes(calling(Admin::config_edit, routes!(delete_config_file)))
}

#[derive(Deserialize, IntoParams)]
struct FileName {
    /// The name as `include` has it, with `%2F` for each slash.
    name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Reading {
    /// Show passwords and keys instead of `********`. This needs the scope `admin`.
    #[serde(default)]
    secrets: bool,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Pushing {
    /// The reason, for the history of the configuration.
    #[serde(default)]
    comment: String,
    /// Only check the change on every node.
    #[serde(default)]
    dry_run: bool,
    /// Go on without the nodes that do not answer.
    #[serde(default)]
    skip_unreachable: bool,
}

#[derive(Serialize, ToSchema)]
struct ConfigFiles {
    /// The active version of the configuration.
    version: u64,
    /// The main file comes first.
    names: Vec<String>,
}

#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConfigFile {
    /// The version of the configuration that was read. A change that names one fails with 409 if
    /// this file has changed since.
    #[schema(value_type = Option<u64>, minimum = 1)]
    version: Option<std::num::NonZeroU64>,
    text: String,
}

#[derive(Serialize, ToSchema)]
struct ConfigChange {
    /// The version that is active now.
    version: u64,
    /// Whether the configuration has changed, or would have without `dry_run`.
    changed: bool,
    /// The warnings about this file, and the nodes that do not run the new version.
    warnings: Vec<String>,
    /// With `dry_run`, the settings that would change for queued mail, for each node's part of it.
    settings: Vec<SettingChange>,
    /// The virtual MTAs that are removed although they have queued mail.
    removed_vmtas: BTreeSet<String>,
}

#[derive(Serialize, ToSchema)]
struct SettingChange {
    name: String,
    before: String,
    after: String,
    recipients: u64,
}

/// List the files of the shared configuration
#[utoipa::path(
    get,
    path = "/config/files",
    tag = "configuration",
    responses((status = 200, description = "The names.", body = ConfigFiles))
)]
async fn list_config_files(caller: Caller) -> Result<Json<ConfigFiles>> {
    let reply = caller.call(Admin::config_show, proto::ConfigShowRequest::default()).await?;
    let names = reply.files.into_iter().map(|file| file.name).collect();
    Ok(Json(ConfigFiles { version: reply.version.unwrap_or_default().version, names }))
}

/// Show a file of the shared configuration
#[utoipa::path(
    get,
    path = "/config/files/{name}",
    tag = "configuration",
    params(FileName, Reading),
    responses((status = 200, description = "The file.", body = ConfigFile))
)]
async fn get_config_file(
    caller: Caller,
    Segments(file): Segments<FileName>,
    Params(reading): Params<Reading>,
) -> Result<Json<ConfigFile>> {
    let request =
        proto::ConfigShowRequest { version: 0, secrets: reading.secrets, file: file.name };
    let mut reply = caller.call(Admin::config_show, request).await?;
    let version = reply.version.and_then(|it| it.version.try_into().ok());
    Ok(Json(ConfigFile { version, text: reply.files.pop().unwrap_or_default().text }))
}

/// Add or replace a file of the shared configuration
#[utoipa::path(
    put,
    path = "/config/files/{name}",
    tag = "configuration",
    params(FileName, Pushing, IfMatch),
    request_body = ConfigFile,
    responses((status = 200, description = "All nodes have accepted it.", body = ConfigChange))
)]
async fn put_config_file(
    caller: Caller,
    Segments(file): Segments<FileName>,
    Params(options): Params<Pushing>,
    expected: IfMatch,
    Input(body): Input<ConfigFile>,
) -> Result<Json<ConfigChange>> {
    edit(caller, file, Some(body.text), expected.or(body.version)?, options).await
}

/// Delete a file of the shared configuration
#[utoipa::path(
    delete,
    path = "/config/files/{name}",
    tag = "configuration",
    params(FileName, Pushing, IfMatch),
    responses((status = 200, description = "All nodes have accepted it.", body = ConfigChange))
)]
async fn delete_config_file(
    caller: Caller,
    Segments(file): Segments<FileName>,
    Params(options): Params<Pushing>,
    expected: IfMatch,
) -> Result<Json<ConfigChange>> {
    edit(caller, file, None, expected.version, options).await
}

async fn edit(
    caller: Caller,
    FileName { name }: FileName,
    text: Option<String>,
    version: Option<u64>,
    Pushing { comment, dry_run, skip_unreachable }: Pushing,
) -> Result<Json<ConfigChange>> {
    let (base_version, own) = (version.unwrap_or(0), name.clone());
    let request =
        proto::ConfigEditRequest { name, text, base_version, comment, dry_run, skip_unreachable };
    let reply = caller.call(Admin::config_edit, request).await?;
    let said = |is_wanted: &dyn Fn(&proto::Diagnostic) -> bool| -> Vec<String> {
        let all = reply.members.iter().flat_map(|it| &it.diagnostics).filter(|it| is_wanted(it));
        let lines = all.map(|it| format!("{}:{}: {}", it.file, it.line, it.text));
        lines.collect::<BTreeSet<_>>().into_iter().collect()
    };
    let absent = reply.members.iter().filter_map(|it| {
        let why = non_empty(format!("{}{}", it.unreachable, it.refused))?;
        Some(format!("n{}: {why}", it.node))
    });
    let effects = || reply.members.iter().filter_map(|it| it.effects.as_ref());
    let setting = |proto::SettingChange { name, before, after, recipients, .. }| SettingChange {
        name,
        before,
        after,
        recipients,
    };
    match reply.outcome() {
        ConfigOutcome::Rejected => {
            Err(Error::invalid(said(&|it| it.severity() == proto::Severity::Error).join("\n")))
        }
        ConfigOutcome::Unreachable => {
            Err(ErrorCode::Unavailable.because(Vec::from_iter(absent).join("\n")))
        }
        ConfigOutcome::Outdated | ConfigOutcome::Overtaken => Err(ErrorCode::VersionConflict
            .because(format!("another change came first\n{}", reply.diff).trim_end())),
        outcome => Ok(Json(ConfigChange {
            version: reply.version,
            changed: outcome != ConfigOutcome::Unchanged,
            warnings: said(&|it| it.file == own).into_iter().chain(absent).collect(),
            settings: effects().flat_map(|it| it.changes.clone()).map(setting).collect(),
            removed_vmtas: effects().flat_map(|it| &it.removed).map(|it| it.vmta.clone()).collect(),
        })),
    }
}
