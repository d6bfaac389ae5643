//! The `config get`, `config put` and `config delete` commands, for one file of the shared
//! configuration.

use std::path::Path;

use convoy_proto::admin::{ConfigEditRequest, ConfigShowRequest};
use serde_json::json;

use super::bundle::BundleBuilder;
use super::options::PushOptions;
use super::{push, stamp};
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

/// Prints a file, or else the names of all.
pub(crate) async fn get(
    mut client: Client,
    output: &Output,
    name: Option<String>,
    secrets: bool,
) -> CommandStatus {
    let request = ConfigShowRequest { version: 0, secrets, file: name.clone().unwrap_or_default() };
    let reply = client.config_show(request).await?.into_inner();
    let version = reply.version.unwrap_or_default().version;
    let Some(name) = name else {
        let names: Vec<_> = reply.files.into_iter().map(|file| file.name).collect();
        let text = names.iter().map(|name| plain(name) + "\n").collect();
        let data = json!({"version": version, "file": names});
        return Ok(output.answer(&CommandOutput::data(text, data))?);
    };
    // A node of an earlier release returns all files.
    let file = reply.files.into_iter().find(|file| file.name == name);
    let file = file.ok_or_else(|| Error::Local(format!("there is no file {}", plain(&name))))?;
    let data = json!({"version": version, "name": name, "text": file.text});
    Ok(output.verbatim(&CommandOutput::data(stamp::add(&file.text, version), data))?)
}

/// Gives the file `name` the content of `file`, or else deletes it.
pub(crate) async fn edit(
    mut client: Client,
    output: &Output,
    (name, file): (String, Option<&Path>),
    PushOptions { comment, dry_run, skip_unreachable }: PushOptions,
) -> CommandStatus {
    let read = file.map(BundleBuilder::begin).transpose()?;
    let base_version = read.as_ref().map_or(0, |it| it.base_version);
    let text = read.and_then(|it| it.bundle().files.pop()).map(|file| file.text);
    let comment = comment.unwrap_or_default();
    let request =
        ConfigEditRequest { name, text, base_version, comment, dry_run, skip_unreachable };
    let reply = client.config_edit(request).await?.into_inner();
    if let Some(file) = file.filter(|_| push::is_active(&reply) && !dry_run) {
        stamp::update(file, base_version, reply.version);
    }
    push::print_result(output, &reply)
}
