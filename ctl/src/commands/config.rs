//! The `reload` and `config check` commands.

pub(crate) mod bundle;
mod effects;
pub(crate) mod files;
pub(crate) mod options;
pub(crate) mod push;
pub(crate) mod settings;
mod stamp;
pub(crate) mod versions;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use convoy_proto::admin::config_check_request::What;
use convoy_proto::admin::{
    ConfigCheckRequest, Diagnostic, NodeReload, ReloadReply, ReloadRequest, Severity,
};
use serde_json::{Value, json};

use self::bundle::LARGEST;
use super::CommandStatus;
use crate::client::Client;
use crate::error::Error;
use crate::format::plain;
use crate::missing;
use crate::output::{CommandOutput, Output};

pub(crate) async fn reload(mut client: Client, output: &Output, dry_run: bool) -> CommandStatus {
    if dry_run {
        return preview_reload(client, output).await;
    }
    let reply = client.reload(ReloadRequest {}).await?.into_inner();
    let refused = not_reloaded(&reply);
    let answer = render_reload(&reply, false);
    if refused.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    let message = format!(
        "Configuration not reloaded{}: the running configuration stays in effect.",
        if reply.others.is_empty() && reply.missing.is_empty() {
            String::new()
        } else {
            format!(" on {}", refused.join(", "))
        }
    );
    Err(output.fail_with(&answer, &message))
}

async fn preview_reload(mut client: Client, output: &Output) -> CommandStatus {
    let request = ConfigCheckRequest { what: None, previews_reload: true };
    let too_old = "this version of mtad has no preview; `mtactl config check` checks its file";
    let reply = client.config_check(request).await?.into_inner().reload;
    let reply = reply.ok_or_else(|| Error::Local(too_old.to_owned()))?;
    let (refused, mut answer) = (not_reloaded(&reply).join(", "), render_reload(&reply, true));
    if !refused.is_empty() {
        let message = format!("Nothing was changed. A reload would fail on {refused}.");
        return Err(output.fail_with(&answer, &message));
    }
    let part = if reply.shared_version == 0 { "" } else { "node-local " };
    answer.message = format!("The {part}configuration can be reloaded. Nothing was changed.");
    Ok(output.answer(&answer)?)
}

/// Names of the nodes that did not apply the configuration or did not respond.
fn not_reloaded(reply: &ReloadReply) -> Vec<String> {
    let asked = (!reply.applied).then(|| "the connected node".to_owned());
    let others = reply.others.iter().filter(|other| !other.applied).map(|other| other.node);
    let missing = reply.missing.iter().map(|gone| gone.node);
    asked.into_iter().chain(others.chain(missing).map(|node| format!("n{node}"))).collect()
}

/// Says what a reload has read, and what it has not.
fn reloaded(reply: &ReloadReply) -> String {
    const MAX_NAMES: usize = 5;
    if reply.shared_version == 0 {
        return "Configuration reloaded.".to_owned();
    }
    let mut names: Vec<&str> = reply.shared_files.iter().map(|name| &**name).collect();
    if names.len() > MAX_NAMES {
        names.splice(MAX_NAMES.., ["..."]);
    }
    format!(
        "Only the node-local configuration was reloaded. The shared configuration stays at \
         version {}: changes to its files ({}) take effect with `mtactl config push`. Add \
         --shared-part if the file also has node-local settings.",
        reply.shared_version,
        plain(&names.join(", "))
    )
}

/// Renders the diagnostics of all nodes. Those of other nodes are prefixed with the node's name.
fn render_reload(reply: &ReloadReply, is_preview: bool) -> CommandOutput {
    let mut answer = render(&reply.diagnostics, Ok(&reloaded(reply)));
    if reply.shared_version != 0 {
        answer.data["sharedVersion"] = reply.shared_version.into();
    }
    let of_others = reply.others.iter().flat_map(|node| {
        node.diagnostics.iter().map(|it| (it.severity(), format!("n{}: {}", node.node, line(it))))
    });
    let own = reply.diagnostics.iter().map(|it| (it.severity(), line(it)));
    let mut lines: Vec<_> = own.chain(of_others).collect();
    lines.sort_by_key(|(severity, _)| *severity != Severity::Warning);
    answer.text = lines.into_iter().map(|(_, line)| line).collect();
    answer.text.push_str(&missing::text(&reply.missing));
    if !reply.others.is_empty() || !reply.missing.is_empty() {
        let of = |other: &NodeReload| {
            let findings: Vec<Value> = other.diagnostics.iter().map(finding_json).collect();
            json!({"node": other.node, "applied": other.applied, "diagnostic": findings})
        };
        answer.data["others"] = reply.others.iter().map(of).collect();
        answer.data["missing"] = missing::data(&reply.missing);
    }
    let others = reply.others.iter().map(|other| other.effects.as_ref());
    let nodes = others.chain([reply.effects.as_ref()]).chain(reply.missing.iter().map(|_| None));
    effects::append(&mut answer, nodes, is_preview);
    answer
}

pub(crate) async fn check(
    mut client: Client,
    output: &Output,
    file: Option<PathBuf>,
) -> CommandStatus {
    let request = ConfigCheckRequest { what: Some(source(file)?), previews_reload: false };
    let reply = client.config_check(request).await?.into_inner();
    let verdict =
        if reply.valid { Ok("Configuration is valid.") } else { Err("Configuration has errors.") };
    print_diagnostics(output, &reply.diagnostics, verdict)
}

/// Builds the configuration source for a check request. Standard input is sent as text. A file is
/// sent as a path, so that the node reads the file itself and can resolve its includes.
fn source(file: Option<PathBuf>) -> Result<What, Error> {
    let Some(file) = file else { return Ok(What::Path(String::new())) };
    let local = |error: std::io::Error| Error::file(&file, error);
    if file != Path::new("-") {
        let absolute = std::path::absolute(&file).map_err(local)?;
        return Ok(What::Path(absolute.display().to_string()));
    }
    let mut bytes = Vec::new();
    std::io::stdin().take(LARGEST + 1).read_to_end(&mut bytes).map_err(local)?;
    if bytes.len() as u64 > LARGEST {
        return Err(Error::Local(format!("standard input is larger than {} MiB", LARGEST >> 20)));
    }
    Ok(What::Text(bundle::decoded(&file, &bytes)?))
}

/// Prints the diagnostics, and fails the command if `verdict` is an `Err`.
fn print_diagnostics(
    output: &Output,
    findings: &[Diagnostic],
    verdict: Result<&str, &str>,
) -> CommandStatus {
    let answer = render(findings, verdict);
    match verdict {
        Ok(_) => Ok(output.answer(&answer)?),
        Err(message) => Err(output.fail_with(&answer, message)),
    }
}

fn render(findings: &[Diagnostic], verdict: Result<&str, &str>) -> CommandOutput {
    let data: Vec<Value> = findings.iter().map(finding_json).collect();
    CommandOutput {
        text: findings.iter().map(line).collect(),
        data: json!({"diagnostic": data}),
        message: verdict.unwrap_or_default().to_owned(),
    }
}

pub(super) fn finding_json(f: &Diagnostic) -> Value {
    json!({"severity": severity(f), "file": f.file, "line": f.line, "column": f.column,
           "text": f.text})
}

fn severity(finding: &Diagnostic) -> &'static str {
    match finding.severity() {
        Severity::Warning => "warning",
        Severity::Unspecified | Severity::Error => "error",
    }
}

/// Formats a diagnostic as `FILE:LINE:COLUMN: error: TEXT`, which editors recognise. Line breaks in
/// the text are kept.
pub(super) fn line(finding: &Diagnostic) -> String {
    let text: Vec<String> = finding.text.lines().map(plain).collect();
    let place = match (finding.file.as_str(), finding.line) {
        ("", 0) => String::new(),
        (file, 0) => format!("{}: ", plain(file)),
        ("", line) => format!("line {line}:{}: ", finding.column),
        (file, line) => format!("{}:{line}:{}: ", plain(file), finding.column),
    };
    format!("{place}{}: {}\n", severity(finding), text.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: Severity, file: &str, line: u32, text: &str) -> Diagnostic {
        let column = if line == 0 { 0 } else { 3 };
        Diagnostic { severity: severity.into(), file: file.into(), line, column, text: text.into() }
    }

    #[test]
    fn diagnostics_start_with_their_location() {
        for (given, expected) in [
            (
                finding(Severity::Error, "/etc/convoy/config", 11, "argument missing"),
                "/etc/convoy/config:11:3: error: argument missing\n",
            ),
            (finding(Severity::Warning, "", 2, "odd"), "line 2:3: warning: odd\n"),
            (finding(Severity::Error, "/x", 0, "no such file"), "/x: error: no such file\n"),
            (finding(Severity::Warning, "", 0, "a\nb"), "warning: a\nb\n"),
        ] {
            assert_eq!(line(&given), expected);
        }
    }

    #[test]
    fn a_reload_names_the_nodes_that_did_not_apply_it() {
        let other =
            |node, applied, diagnostics| NodeReload { node, applied, diagnostics, effects: None };
        let broken = finding(Severity::Error, "/c", 1, "odd");
        let reply = ReloadReply {
            applied: true,
            diagnostics: Vec::new(),
            others: vec![other(2, false, vec![broken]), other(3, true, Vec::new())],
            missing: vec![convoy_proto::admin::Missing { node: 4, reason: "gone".into() }],
            effects: None,
            shared_version: 3,
            shared_files: vec!["cluster.conf".into(), "lists/gone".into()],
        };
        assert!(reloaded(&reply).contains("version 3: changes to its files (cluster.conf, lists/"));
        assert_eq!(not_reloaded(&reply), ["n2", "n4"]);
        let answer = render_reload(&reply, false);
        assert_eq!(answer.text, "n2: /c:1:3: error: odd\nmissing: n4: gone\n");
        assert_eq!(answer.data["others"][0]["applied"], false);
        assert!(not_reloaded(&ReloadReply { applied: true, ..ReloadReply::default() }).is_empty());
    }

    #[test]
    fn a_file_is_sent_as_an_absolute_path() {
        let What::Path(path) = source(Some("config".into())).unwrap() else { panic!("no path") };
        assert!(Path::new(&path).is_absolute() && path.ends_with("/config"), "{path}");
        assert_eq!(source(None).unwrap(), What::Path(String::new()));
    }
}
