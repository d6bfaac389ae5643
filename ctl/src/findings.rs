//! Prints the cluster's findings.

use convoy_schema::admin::{HealthFinding, OverviewReply, OverviewRequest};
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::{Error, may_lack_call};
use crate::format::{plain, time_zoned};
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl findings
  mtactl --json findings

`mtactl notify silence` takes the name and the subject in brackets. For an exit code that depends
on the findings, use `mtactl cluster status --check`.";

/// The `findings` command.
pub(crate) async fn list(mut client: Client, output: &Output) -> Result<(), Error> {
    let reply = client.overview(OverviewRequest {}).await?.into_inner();
    let all = of(&reply);
    let lines: Vec<String> = all.iter().map(|one| line(one) + "\n").collect();
    let text =
        if all.is_empty() { "There are no findings.\n".to_owned() } else { lines.join("\n") };
    Ok(output.answer(&CommandOutput::data(text, json!({"allFindings": data(all)})))?)
}

/// The current list. An older node has none.
pub(crate) async fn fetch(mut client: Client) -> Result<Vec<HealthFinding>, tonic::Status> {
    match client.overview(OverviewRequest {}).await {
        Ok(reply) => Ok(reply.into_inner().all_findings),
        Err(status) if may_lack_call(&status) => Ok(Vec::new()),
        Err(status) => Err(status),
    }
}

/// The list in an overview, or the part of it that an older node sends.
pub(crate) fn of(reply: &OverviewReply) -> &[HealthFinding] {
    if reply.all_findings.is_empty() { &reply.findings } else { &reply.all_findings }
}

pub(crate) fn line(finding: &HealthFinding) -> String {
    let caption =
        if finding.since_ms == 0 { String::new() } else { format!(" [{}]", finding.caption()) };
    plain(&format!("{}: {}{caption}", finding.severity(), finding.text))
}

pub(crate) fn text(findings: &[HealthFinding]) -> String {
    findings.iter().map(|one| line(one) + "\n").collect()
}

/// The form for `cluster status`, where scripts look for `warning: ` whatever the severity is.
pub(crate) fn as_warnings(findings: &[HealthFinding]) -> String {
    let line = |one: &HealthFinding| {
        plain(&format!("warning: {} [{}: {}]", one.text, one.severity(), one.caption())) + "\n"
    };
    findings.iter().map(line).collect()
}

pub(crate) fn data(findings: &[HealthFinding]) -> Value {
    let finding = |one: &HealthFinding| {
        json!({
            "name": one.name,
            "severity": one.severity(),
            "subject": one.subject,
            "since": time_zoned(one.since_ms),
            "evidence": one.evidence,
            "nextStep": one.next_step,
            "recipients": one.recipients,
            "advisory": one.is_advisory,
            "silencedUntil": time_zoned(one.silenced_until_ms),
        })
    };
    findings.iter().map(finding).collect()
}
