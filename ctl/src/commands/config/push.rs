//! The `config push` and `config rollback` commands.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use convoy_proto::admin::{
    ConfigMember, ConfigOutcome, ConfigPushReply, ConfigPushRequest, ConfigRollbackRequest,
    Diagnostic, Severity,
};
use serde_json::{Value, json};

use super::bundle::BundleBuilder;
use super::options::PushOptions;
use super::{effects, finding_json, line, stamp};
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(crate) async fn push(
    mut client: Client,
    output: &Output,
    file: &Path,
    (shared_part, force): (bool, bool),
    options: PushOptions,
) -> CommandStatus {
    let request = ConfigPushRequest {
        comment: options.comment.unwrap_or_default(),
        dry_run: options.dry_run,
        skip_unreachable: options.skip_unreachable,
        shared_part,
        force,
        ..ConfigPushRequest::default()
    };
    let mut gathered = BundleBuilder::begin(file)?;
    let mut reply = send(&mut client, &mut gathered, &request).await?;
    let is_unknown = reply.outcome() == ConfigOutcome::Outdated && reply.base_version == 0;
    if is_unknown && !options.dry_run && !output.is_machine_readable() && is_confirmed(&reply) {
        let request = ConfigPushRequest { base_version: reply.version, ..request };
        reply = send(&mut client, &mut gathered, &request).await?;
    }
    if is_active(&reply) && !options.dry_run {
        stamp::update(file, gathered.base_version, reply.version);
    }
    print_result(output, &reply)
}

/// Whether the pushed files are now those of the active version.
pub(super) fn is_active(reply: &ConfigPushReply) -> bool {
    matches!(reply.outcome(), ConfigOutcome::Pushed | ConfigOutcome::Unchanged)
}

/// Asks the operator, if there is one, whether a file without a version may replace the active one.
fn is_confirmed(reply: &ConfigPushReply) -> bool {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return false;
    }
    let (mut answer, version) = (String::new(), reply.version);
    eprint!(
        "{}Version {version} was pushed from elsewhere. Make these changes? [y/N] ",
        diff(reply)
    );
    io::stdin().read_line(&mut answer).is_ok() && ["y", "yes"].contains(&answer.trim())
}

fn diff(reply: &ConfigPushReply) -> String {
    reply.diff.lines().map(|line| plain(&line.replace('\t', " ")) + "\n").collect()
}

/// Sends the request with the gathered files, and adds the included files that the node asks for.
pub(crate) async fn send(
    client: &mut Client,
    gathered: &mut BundleBuilder,
    request: &ConfigPushRequest,
) -> Result<ConfigPushReply, Error> {
    loop {
        let request = ConfigPushRequest {
            bundle: Some(gathered.bundle()),
            base_version: Some(request.base_version)
                .filter(|it| *it > 0)
                .unwrap_or(gathered.base_version),
            origin: gathered.origin.clone(),
            ..request.clone()
        };
        let reply = client.config_push(request).await?.into_inner();
        if reply.missing.is_empty() {
            return Ok(reply);
        }
        gathered.add(&reply.missing)?;
    }
}

pub(crate) async fn rollback(
    mut client: Client,
    output: &Output,
    version: u64,
    options: PushOptions,
) -> CommandStatus {
    let request = ConfigRollbackRequest {
        version,
        comment: options.comment.unwrap_or_default(),
        dry_run: options.dry_run,
        skip_unreachable: options.skip_unreachable,
    };
    let reply = client.config_rollback(request).await?.into_inner();
    print_result(output, &reply)
}

pub(crate) fn print_result(output: &Output, reply: &ConfigPushReply) -> CommandStatus {
    let verdict = summary(reply);
    let mut answer = CommandOutput {
        text: text(reply),
        data: data(reply),
        message: verdict.clone().unwrap_or_default(),
    };
    let is_preview = reply.outcome() == ConfigOutcome::Acceptable;
    if is_preview || reply.outcome() == ConfigOutcome::Pushed {
        let nodes = reply.members.iter().map(|member| member.effects.as_ref());
        effects::append(&mut answer, nodes, is_preview);
    }
    match verdict {
        Ok(_) => Ok(output.answer(&answer)?),
        Err(message) => Err(output.fail_with(&answer, &message)),
    }
}

pub(crate) fn data(reply: &ConfigPushReply) -> Value {
    json!({
        "outcome": outcome(reply),
        "version": reply.version,
        "diff": reply.diff,
        "member": reply.members.iter().map(member_json).collect::<Vec<_>>(),
    })
}

/// Summarises the outcome in a sentence. It is an `Err` if the push did not achieve what was
/// requested.
pub(crate) fn summary(reply: &ConfigPushReply) -> Result<String, String> {
    let version = reply.version;
    match reply.outcome() {
        ConfigOutcome::Pushed => running(reply),
        ConfigOutcome::Acceptable => Ok(format!(
            "It can be pushed: {} it. Nothing was changed.",
            nodes(reply.members.iter().filter(|m| m.unreachable.is_empty()).count(), "accept")
        )),
        ConfigOutcome::Unchanged => {
            Ok(format!("Nothing to change: version {version}, which is active, is identical."))
        }
        ConfigOutcome::Rejected => {
            Err("Nothing was changed: the configuration has errors.".to_owned())
        }
        ConfigOutcome::Unreachable => {
            Err("Nothing was changed: not every node could be reached. Add --skip-unreachable to \
             push without the unreachable nodes."
                .to_owned())
        }
        ConfigOutcome::Overtaken => Err(format!(
            "Nothing was changed: version {version} became active meanwhile. Compare with \
             `mtactl config diff FILE` and push again."
        )),
        ConfigOutcome::Outdated if reply.base_version == 0 => Err(format!(
            "Nothing was changed: version {version} was pushed from elsewhere, and this file names \
             no version that the cluster has. If all of the changes above are intended, add --force."
        )),
        ConfigOutcome::Outdated => Err(format!(
            "Nothing was changed: this file is based on version {}, and would undo the changes \
             above. Start again from version {version} with `mtactl config show --secrets` or \
             `mtactl config get`, or copy them into the file and push it with --force.",
            reply.base_version
        )),
        ConfigOutcome::Unspecified => {
            Err("mtad sent an outcome that this version of mtactl does not know".to_owned())
        }
    }
}

/// Summarises how many nodes run the pushed version. It is an `Err` if a reachable node does not.
fn running(reply: &ConfigPushReply) -> Result<String, String> {
    let version = reply.version;
    let reached: Vec<_> = reply.members.iter().filter(|m| m.unreachable.is_empty()).collect();
    let behind = reached.iter().filter(|member| member.running != version).count();
    let absent = reply.members.len() - reached.len();
    if behind > 0 {
        return Err(format!(
            "Version {version} is active, but {} not run with it.",
            nodes(behind, "do")
        ));
    }
    let missing = match absent {
        0 => String::new(),
        n => format!(" {} not answer.", nodes(n, "do")),
    };
    Ok(format!("Version {version} is active: {} with it.{missing}", nodes(reached.len(), "run")))
}

/// Formats a node count with a matching verb: `1 node runs`, `3 nodes run`.
fn nodes(n: usize, verb: &str) -> String {
    match (n, verb) {
        (1, "do") => "1 node does".to_owned(),
        (1, verb) => format!("1 node {verb}s"),
        (n, verb) => format!("{n} nodes {verb}"),
    }
}

/// Lists each distinct diagnostic once with the nodes that reported it, then the nodes that are
/// unreachable or behind.
pub(crate) fn text(reply: &ConfigPushReply) -> String {
    let mut found: Vec<(&Diagnostic, Vec<String>)> = Vec::new();
    for member in &reply.members {
        for diagnostic in &member.diagnostics {
            match found.iter_mut().find(|(known, _)| *known == diagnostic) {
                Some((_, nodes)) => nodes.push(format!("n{}", member.node)),
                None => found.push((diagnostic, vec![format!("n{}", member.node)])),
            }
        }
    }
    // Warnings about a node's local files are not caused by this push, so they are only counted.
    let own = |(found, _): &(&Diagnostic, Vec<String>)| {
        found.severity() == Severity::Warning && found.file.starts_with('/')
    };
    let remarks = found.iter().filter(|found| own(found)).count();
    found.retain(|found| !own(found));
    // List errors last, next to the summary.
    found.sort_by_key(|(found, _)| found.severity() == Severity::Error);
    let mut text = match remarks {
        0 => String::new(),
        n => format!(
            "{n} warning(s) about the nodes' local files: run `mtactl config check` on a node to \
             see them\n"
        ),
    };
    for (diagnostic, nodes) in found {
        let everywhere = nodes.len() == reply.members.len();
        let whose = match (reply.members.len(), everywhere) {
            (1, _) => String::new(),
            (_, true) => " [all nodes]".to_owned(),
            (_, false) => format!(" [{}]", nodes.join(", ")),
        };
        text += &format!("{}{whose}\n", line(diagnostic).trim_end());
    }
    for member in &reply.members {
        text += &state(member, reply);
    }
    text + &diff(reply)
}

/// A line for a node that is unreachable or does not run the pushed version. Empty for other nodes.
fn state(member: &ConfigMember, reply: &ConfigPushReply) -> String {
    let node = format!("n{} ({})", member.node, plain(&member.name));
    if !member.unreachable.is_empty() {
        return format!("{node}: does not answer: {}\n", plain(&member.unreachable));
    }
    if reply.outcome() != ConfigOutcome::Pushed || member.running == reply.version {
        return String::new();
    }
    let with = match member.running {
        0 => "its local file only".to_owned(),
        version => format!("version {version}"),
    };
    match member.refused.as_str() {
        "" => format!("{node}: still runs with {with}\n"),
        reason => format!("{node}: runs with {with}: {}\n", plain(reason)),
    }
}

fn outcome(reply: &ConfigPushReply) -> &'static str {
    match reply.outcome() {
        ConfigOutcome::Pushed => "pushed",
        ConfigOutcome::Acceptable => "acceptable",
        ConfigOutcome::Rejected => "rejected",
        ConfigOutcome::Unreachable => "unreachable",
        ConfigOutcome::Overtaken => "overtaken",
        ConfigOutcome::Unchanged => "unchanged",
        ConfigOutcome::Outdated => "outdated",
        ConfigOutcome::Unspecified => "unknown",
    }
}

fn member_json(member: &ConfigMember) -> Value {
    let errors = member.diagnostics.iter().filter(|d| d.severity() == Severity::Error).count();
    json!({
        "node": member.node,
        "name": member.name,
        "unreachable": member.unreachable,
        "errors": errors,
        "diagnostic": member.diagnostics.iter().map(finding_json).collect::<Vec<_>>(),
        "running": member.running,
        "refused": member.refused,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, running: u64) -> ConfigMember {
        ConfigMember { node, name: format!("mx{node}"), running, ..ConfigMember::default() }
    }

    fn reply(outcome: ConfigOutcome, members: Vec<ConfigMember>) -> ConfigPushReply {
        ConfigPushReply { outcome: outcome.into(), version: 8, members, ..Default::default() }
    }

    fn error(line: u32, text: &str) -> Diagnostic {
        let file = "cluster.conf".into();
        let severity = Severity::Error.into();
        Diagnostic { severity, file, line, column: 3, text: text.into() }
    }

    #[test]
    fn the_summary_states_the_outcome() {
        let silent = ConfigMember { unreachable: "timed out".into(), ..member(3, 0) };
        for (given, expected) in [
            (
                reply(ConfigOutcome::Pushed, vec![member(1, 8), member(2, 8)]),
                Ok("Version 8 is active: 2 nodes run with it."),
            ),
            (
                reply(ConfigOutcome::Pushed, vec![member(1, 8), silent]),
                Ok("Version 8 is active: 1 node runs with it. 1 node does not answer."),
            ),
            (
                reply(ConfigOutcome::Pushed, vec![member(1, 8), member(2, 7)]),
                Err("Version 8 is active, but 1 node does not run with it."),
            ),
            (
                reply(ConfigOutcome::Acceptable, vec![member(1, 7)]),
                Ok("It can be pushed: 1 node accepts it. Nothing was changed."),
            ),
            (
                reply(ConfigOutcome::Rejected, vec![member(1, 7)]),
                Err("Nothing was changed: the configuration has errors."),
            ),
        ] {
            let said = summary(&given);
            assert_eq!(said.as_deref().map_err(String::as_str), expected);
        }
        for refused in [ConfigOutcome::Unreachable, ConfigOutcome::Overtaken] {
            assert!(summary(&reply(refused, vec![member(1, 7)])).is_err());
        }
    }

    #[test]
    fn each_diagnostic_is_listed_once_with_its_nodes() {
        let mut members = vec![member(1, 7), member(2, 7)];
        members[0].diagnostics = vec![error(3, "odd"), error(9, "no such file")];
        members[1].diagnostics = vec![error(3, "odd")];
        members.push(ConfigMember { unreachable: "no route".into(), ..member(3, 0) });
        let expected = "\
cluster.conf:3:3: error: odd [n1, n2]
cluster.conf:9:3: error: no such file [n1]
n3 (mx3): does not answer: no route
";
        assert_eq!(text(&reply(ConfigOutcome::Rejected, members)), expected);
    }

    #[test]
    fn errors_come_last_and_warnings_about_local_files_are_counted() {
        let warning = |file: &str| Diagnostic {
            severity: Severity::Warning.into(),
            file: file.into(),
            ..error(1, "odd")
        };
        let diagnostics = vec![error(3, "wrong"), warning("/etc/n.conf"), warning("cluster.conf")];
        let members = vec![ConfigMember { diagnostics, ..member(1, 7) }];
        let expected = "\
1 warning(s) about the nodes' local files: run `mtactl config check` on a node to see them
cluster.conf:1:3: warning: odd
cluster.conf:3:3: error: wrong
";
        assert_eq!(text(&reply(ConfigOutcome::Rejected, members)), expected);
    }

    #[test]
    fn a_node_on_an_older_version_is_shown_with_the_reason() {
        let refused = ConfigMember { refused: "a.pem is gone".into(), ..member(2, 7) };
        let members = vec![member(1, 8), refused, member(3, 0)];
        let expected = "\
n2 (mx2): runs with version 7: a.pem is gone
n3 (mx3): still runs with its local file only
";
        assert_eq!(text(&reply(ConfigOutcome::Pushed, members)), expected);
    }
}
