//! The `config show`, `config history` and `config diff` commands.

use std::path::PathBuf;

use convoy_proto::admin::config_side::What;
use convoy_proto::admin::{
    ConfigDiffRequest, ConfigFile, ConfigHistoryReply, ConfigHistoryRequest, ConfigShowReply,
    ConfigShowRequest, ConfigSide, ConfigVersion,
};
use serde_json::{Value, json};

use super::bundle::BundleBuilder;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn history(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.config_history(ConfigHistoryRequest {}).await?.into_inner();
    Ok(output.answer(&render_history(&reply))?)
}

fn render_history(reply: &ConfigHistoryReply) -> CommandOutput {
    let active = reply.versions.last().map_or(0, |version| version.version);
    let data = |version: &ConfigVersion| {
        let mut one = version_json(version);
        one["active"] = Value::from(version.version == active);
        one
    };
    let data = json!({
        "version": reply.versions.iter().map(data).collect::<Vec<_>>(),
        "running": reply.running,
        "refused": reply.refused,
    });
    if reply.versions.is_empty() {
        let nothing = "No configuration has been pushed: each node uses only its local file.\n";
        return CommandOutput::data(nothing.to_owned(), data);
    }
    let table = Columns::of(&reply.versions)
        .right("version", |version| version.version)
        .left("", |version| if version.version == active { "active" } else { "" })
        .left("pushed", |version| time(version.pushed_ms))
        .left("by", |version| &version.author)
        .left("comment", |version| &version.comment);
    let mut text = table.text();
    if reply.running != active {
        text += &format!("This node runs with version {}: ", reply.running);
        text += &format!("{}\n", plain(&reply.refused));
    }
    CommandOutput::data(text, data)
}

fn version_json(version: &ConfigVersion) -> Value {
    json!({
        "version": version.version,
        "pushed": time_zoned(version.pushed_ms),
        "author": version.author,
        "comment": version.comment,
    })
}

pub(crate) async fn show(
    mut client: Client,
    output: &Output,
    version: Option<u64>,
    secrets: bool,
) -> CommandStatus {
    let request = ConfigShowRequest { version: version.unwrap_or(0), secrets, file: String::new() };
    let reply = client.config_show(request).await?.into_inner();
    if reply.files.len() > 1 && reply.flattened.is_empty() && !output.is_machine_readable() {
        eprintln!(
            "mtactl: warning: this output lists the files one after another and cannot be \
             pushed, because they are too large for one file or mtad is older than mtactl. Use \
             --json to get them separately"
        );
    }
    let mut answer = render_show(&reply);
    answer.text = super::stamp::add(&answer.text, reply.version.unwrap_or_default().version);
    Ok(output.verbatim(&answer)?)
}

/// Renders the configuration as one text that can be pushed again. If the node could not flatten
/// it, lists each file under its name.
fn render_show(reply: &ConfigShowReply) -> CommandOutput {
    let text = match reply.files.as_slice() {
        [only] => only.text.clone(),
        _ if !reply.flattened.is_empty() => reply.flattened.clone(),
        files => files.iter().map(|f| format!("# ---- {}\n{}\n", f.name, f.text)).collect(),
    };
    let mut data = reply.version.as_ref().map_or_else(|| json!({}), version_json);
    data["active"] = Value::from(reply.active);
    let file = |file: &ConfigFile| json!({"name": file.name, "text": file.text});
    data["file"] = reply.files.iter().map(file).collect();
    CommandOutput::data(text, data)
}

/// One side of a diff: a pushed version or local files.
enum Side {
    Version(u64),
    Files(BundleBuilder),
}

impl Side {
    fn parse(word: &str) -> Result<Self, Error> {
        match word.parse() {
            Ok(version) => Ok(Self::Version(version)),
            Err(_) => Ok(Self::Files(BundleBuilder::begin(&PathBuf::from(word))?)),
        }
    }

    fn request(&self) -> ConfigSide {
        let what = match self {
            Self::Version(version) => What::Version(*version),
            Self::Files(gathered) => What::Bundle(gathered.bundle()),
        };
        ConfigSide { what: Some(what) }
    }

    /// Adds the missing includes if this side consists of local files.
    fn add(&mut self, missing: &[String]) -> Result<(), Error> {
        match self {
            Self::Version(_) => Ok(()),
            Self::Files(gathered) => gathered.add(missing),
        }
    }
}

pub(crate) async fn diff(
    mut client: Client,
    output: &Output,
    sides: Vec<String>,
    secrets: bool,
) -> CommandStatus {
    let (mut old, mut new) = match sides.as_slice() {
        [] => {
            let history = client.config_history(ConfigHistoryRequest {}).await?.into_inner();
            let [.., before, _] = history.versions.as_slice() else {
                let said = "there is no earlier version to compare with";
                return Err(Error::Local(said.to_owned()));
            };
            (Side::Version(before.version), Side::Version(0))
        }
        [one] => match Side::parse(one)? {
            old @ Side::Version(_) => (old, Side::Version(0)),
            new @ Side::Files(_) => (Side::Version(0), new),
        },
        [old, new, ..] => (Side::parse(old)?, Side::parse(new)?),
    };
    let text = loop {
        let request =
            ConfigDiffRequest { old: Some(old.request()), new: Some(new.request()), secrets };
        let reply = client.config_diff(request).await?.into_inner();
        if reply.missing.is_empty() {
            break reply.text;
        }
        old.add(&reply.missing)?;
        new.add(&reply.missing)?;
    };
    let message = if text.is_empty() { "No difference." } else { "" };
    let data = json!({"text": text});
    Ok(output.answer(&CommandOutput { text, data, message: message.to_owned() })?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    fn version(version: u64, comment: &str) -> ConfigVersion {
        let author = "alice".to_owned();
        ConfigVersion { version, pushed_ms: 0, author, comment: comment.into() }
    }

    #[test]
    fn history_marks_the_active_version_and_reports_a_rejected_one() {
        let mut reply = ConfigHistoryReply {
            versions: vec![version(6, "first"), version(7, "more limits")],
            running: 7,
            refused: String::new(),
        };
        let table = "\
version          pushed  by     comment
      6                  alice  first
      7  active          alice  more limits
";
        assert_eq!(to_text(&render_history(&reply)), table);
        reply.running = 6;
        reply.refused = "a.pem is gone".to_owned();
        let more = "This node runs with version 6: a.pem is gone\n";
        assert_eq!(to_text(&render_history(&reply)), format!("{table}{more}"));
        let nothing = to_text(&render_history(&ConfigHistoryReply::default()));
        assert!(nothing.starts_with("No configuration has been pushed"));
    }

    #[test]
    fn a_single_file_is_shown_verbatim() {
        let file = |name: &str, text: &str| ConfigFile { name: name.into(), text: text.into() };
        let mut reply = ConfigShowReply {
            version: Some(version(7, "")),
            active: true,
            files: vec![file("a.conf", "x\n")],
            flattened: String::new(),
        };
        assert_eq!(to_text(&render_show(&reply)), "x\n");
        reply.files.push(file("b.conf", "y\n"));
        assert_eq!(to_text(&render_show(&reply)), "# ---- a.conf\nx\n\n# ---- b.conf\ny\n\n");
        reply.flattened = "x\ny\n".to_owned();
        assert_eq!(to_text(&render_show(&reply)), "x\ny\n");
    }
}
