//! The `doctor` command, which checks an installation and names the fix for each finding.

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::admin::{DoctorFinding, DoctorReply, DoctorRequest, DoctorStatus};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::findings;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl doctor
  mtactl doctor --domain example.com --probe example.net

Every node checks itself, within 30 seconds. To check port 25, it connects from each source address
to an MX host of gmail.com or outlook.com, or to its smart host; no mail is sent. The exit code is 0
if there are at most warnings, 1 if there is an error, and 4 if there is none but something could
not be checked.";

/// Options of `doctor`.
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Sender domain to check, up to 100; by default those of postmaster and of the DKIM keys
    #[arg(long = "domain", value_name = "DOMAIN", value_delimiter = ',')]
    domains: Vec<String>,
    /// Recipient domain to connect to; by default gmail.com, and outlook.com if that fails
    #[arg(long, value_name = "DOMAIN", value_parser = NonEmptyStringValueParser::new())]
    probe: Option<String>,
    /// Check only the source addresses and keys of this virtual MTA or pool
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    vmta: Option<String>,
}

impl Doctor {
    fn request(&self) -> DoctorRequest {
        DoctorRequest {
            domains: self.domains.clone(),
            probe: self.probe.clone().unwrap_or_default(),
            vmta: self.vmta.clone().unwrap_or_default(),
        }
    }
}

/// Runs the checks, and returns the findings as text.
pub(crate) async fn report(mut client: Client, options: &Doctor) -> Result<String, tonic::Status> {
    let reply = client.doctor(options.request()).await?.into_inner();
    Ok(format!("{}{}\n", text(&reply), summary(&reply)))
}

pub(crate) async fn run(mut client: Client, output: &Output, options: Doctor) -> CommandStatus {
    let request = options.request();
    if !output.is_machine_readable() && io::stderr().is_terminal() {
        let _closed = writeln!(io::stderr(), "Checking, for up to 30 seconds.");
    }
    let reply = client.doctor(request).await?.into_inner();
    let (mut answer, mut message) =
        (CommandOutput::data(text(&reply), data(&reply)), summary(&reply));
    let all = findings::fetch(client).await?;
    answer.data["allFindings"] = findings::data(&all);
    if !all.is_empty() {
        answer.text += &format!("\nFindings of the cluster:\n{}\n", findings::text(&all));
        message += &format!(" The cluster has {} finding(s).", all.len());
    }
    match reply.status() {
        DoctorStatus::Ok | DoctorStatus::Warning => {
            Ok(output.answer(&CommandOutput { message, ..answer })?)
        }
        DoctorStatus::Error => Err(output.fail_with(&answer, &message)),
        DoctorStatus::NotChecked | DoctorStatus::Unspecified => {
            Err(output.inconclusive(&answer, &message))
        }
    }
}

const fn status_name(status: DoctorStatus) -> &'static str {
    match status {
        DoctorStatus::Ok => "ok",
        DoctorStatus::Warning => "warning",
        DoctorStatus::NotChecked | DoctorStatus::Unspecified => "not-checked",
        DoctorStatus::Error => "error",
    }
}

fn summary(reply: &DoctorReply) -> String {
    let count = |name| reply.findings.iter().filter(|it| status_name(it.status()) == name).count();
    let [errors, warnings, unchecked, ok] = ["error", "warning", "not-checked", "ok"].map(count);
    format!("{errors} error(s), {warnings} warning(s), {unchecked} not checked, {ok} ok.")
}

fn text(reply: &DoctorReply) -> String {
    let kind = |one: &DoctorFinding| format!("{}, {}", one.check, status_name(one.status()));
    let all =
        findings::folded(&reply.findings, kind, |one| entry(reply, one), "mtactl --json doctor");
    all.into_iter().map(|entry| entry + "\n").collect()
}

fn entry(reply: &DoctorReply, finding: &DoctorFinding) -> String {
    let DoctorFinding { check, detail, fix, nodes, .. } = finding;
    // Nodes are named only if the finding does not apply to all that ran the checks.
    let is_of_some = *nodes != reply.nodes && nodes.iter().all(|n| reply.nodes.contains(n));
    let names = nodes.iter().filter(|_| is_of_some).map(|node| format!("n{node}"));
    let names = names.collect::<Vec<_>>().join(" ");
    let place = if names.is_empty() { names } else { format!("[{names}] ") };
    let status = status_name(finding.status());
    let line = plain(&format!("{status:<12} {check:<12} {place}{detail}"));
    if fix.is_empty() { line } else { format!("{line}\n{:26}fix: {}", "", plain(fix)) }
}

fn data(reply: &DoctorReply) -> Value {
    let finding = |finding: &DoctorFinding| {
        let DoctorFinding { check, detail, fix, nodes, .. } = finding;
        let result = status_name(finding.status());
        json!({"check": check, "result": result, "detail": detail, "fix": fix, "node": nodes})
    };
    json!({
        "result": status_name(reply.status()),
        "node": reply.nodes,
        "finding": reply.findings.iter().map(finding).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_if_they_differ_and_remote_text_stays_text() {
        let finding = |nodes: &[u64], fix: &str| DoctorFinding {
            check: "port-25".to_owned(),
            status: DoctorStatus::Error.into(),
            detail: "554 \u{1b}[2J".to_owned(),
            fix: fix.to_owned(),
            nodes: nodes.to_vec(),
            ..DoctorFinding::default()
        };
        let findings = vec![finding(&[1, 2], ""), finding(&[2], "a\nb")];
        let reply = DoctorReply { findings, nodes: vec![1, 2], ..DoctorReply::default() };
        let expected = [
            "error        port-25      554 ?[2J",
            "error        port-25      [n2] 554 ?[2J",
            "                          fix: a?b",
        ];
        assert_eq!(text(&reply).lines().collect::<Vec<_>>(), expected);
    }
}
