//! Prints the cluster's findings.

use std::collections::HashMap;

use convoy_proto::admin::{HealthFinding, OverviewReply, OverviewRequest};
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::format::{plain, time_zoned};
use crate::output::{CommandOutput, Output};

/// More items of one kind than this are folded into a few examples.
const UNFOLDED_MAX: usize = 25;
const EXAMPLES_MAX: usize = 3;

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

/// The current list.
pub(crate) async fn fetch(mut client: Client) -> Result<Vec<HealthFinding>, tonic::Status> {
    Ok(client.overview(OverviewRequest {}).await?.into_inner().all_findings)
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

/// A line for each finding. Many of one name are folded.
pub(crate) fn lines(
    findings: &[HealthFinding],
    line: impl Fn(&HealthFinding) -> String,
) -> Vec<String> {
    folded(findings, |one| one.name.clone(), line, "mtactl findings")
}

/// The text of each item. Of a kind with more than [`UNFOLDED_MAX`] items, only the first have one,
/// and a line names the `command` that lists all.
pub(crate) fn folded<T>(
    items: &[T],
    kind: impl Fn(&T) -> String,
    text: impl Fn(&T) -> String,
    command: &str,
) -> Vec<String> {
    let mut counts = HashMap::<String, (usize, usize)>::new();
    items.iter().for_each(|item| counts.entry(kind(item)).or_default().0 += 1);
    let line = |item| {
        let (total, seen) = counts.get_mut(&kind(item))?;
        *seen += 1;
        if *total <= UNFOLDED_MAX || *seen <= EXAMPLES_MAX {
            return Some(text(item));
        }
        let more =
            || format!("... and {} more ({}): see `{command}`", *total - EXAMPLES_MAX, kind(item));
        (*seen == EXAMPLES_MAX + 1).then(|| plain(&more()))
    };
    items.iter().filter_map(line).collect()
}

pub(crate) fn text(findings: &[HealthFinding]) -> String {
    lines(findings, line).into_iter().map(|line| line + "\n").collect()
}

/// The form for `cluster status`, where scripts look for `warning: ` whatever the severity is.
pub(crate) fn as_warnings(findings: &[HealthFinding]) -> String {
    let line = |one: &HealthFinding| {
        plain(&format!("warning: {} [{}: {}]", one.text, one.severity(), one.caption()))
    };
    lines(findings, line).into_iter().map(|line| line + "\n").collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kind_with_many_items_is_folded() {
        let kind = |n: &u32| if *n < 26 { "many" } else { "few" }.to_owned();
        let lines = folded(&Vec::from_iter(0..51), kind, u32::to_string, "list");
        assert_eq!(lines[..5], ["0", "1", "2", "... and 23 more (many): see `list`", "26"]);
        assert_eq!(lines.len(), 4 + 25);
    }
}
