//! The `audit` command, which checks that all accepted mail is accounted for.

mod balance;
mod tenants;

use std::time::Duration;

use clap::Args;
use convoy_proto::admin::{
    AuditFigures, AuditReply, AuditRequest, AuditedPartition, StatusRequest,
};
use convoy_proto::tree;
use serde_json::{Value, json};

use self::balance::{difference, mail_cells, mail_columns};
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::commands::status::damage_text;
use crate::format::{ALL_MAIL_NOTE, millis, parse_duration, plain};
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl audit
  mtactl audit --no-bodies --timeout 5m
  mtactl audit --tenant acme
  mtactl --json audit

All replicas of each partition are read at the same Raft log index, while mail keeps flowing. The
audit checks that:
  - accepted = delivered + bounced + deleted + queued, also for each tenant
  - the counters agree with the stored mail
  - a recipient is in its queue exactly when it is unfinished and not paused
  - all message bodies exist
  - accounting records made = acknowledged + waiting
  - the replicas are identical

The exit code is 1 if a check fails, or if a node has a damaged file that is not yet repaired.

The table of tenants has the 20 with the most mail. --json, --xml and --dom list all of them. A
tenant's figures include those of deleted tenants of the same name.

The bodies column counts the stored parts that were read. It includes the shared texts of
campaigns, which outlive their messages by up to two minutes.

Possible duplicates are recipients that have ever had an attempt with an unknown result. They do
not affect the exit code.";

/// Options of `audit`.
#[derive(Args, Debug)]
pub(crate) struct Audit {
    /// Do not read message bodies
    #[arg(long)]
    no_bodies: bool,
    /// Timeout for each partition
    // The alias `t` keeps that abbreviation, which would otherwise also match `--tenant`.
    #[arg(long, alias = "t", value_name = "TIME")]
    #[arg(default_value = "60s", value_parser = parse_duration)]
    timeout: Duration,
    /// Show only this tenant's figures among those of the tenants; all checks still run
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

pub(crate) async fn audit(mut client: Client, output: &Output, options: Audit) -> CommandStatus {
    let request = AuditRequest {
        no_bodies: options.no_bodies,
        most_ms: millis(options.timeout),
        point: None,
    };
    let mut reply = client.audit(request).await?.into_inner();
    if let Some(name) = &options.tenant {
        tenants::select(&mut reply.tenants, &name.to_ascii_lowercase());
    }
    // Fetch the status after the audit, because the audit itself may detect damage.
    let status = client.status(StatusRequest {}).await?.into_inner();
    let unrepaired = status.damage.iter().filter(|file| file.repair != "repaired").count();
    let text = text_with(&reply, options.tenant.is_none()) + &damage_text(&status.damage);
    let mut answer = CommandOutput::data(text, data(&reply));
    answer.data["damage"] = tree::damage(&status.damage);
    match (findings(&reply), reply.missing.is_empty() && status.missing.is_empty()) {
        (0, true) if unrepaired > 0 => {
            Err(output
                .fail_with(&answer, &format!("{unrepaired} damaged file(s) are not repaired.")))
        }
        (0, true) => Ok(output.answer(&answer)?),
        (0, false) => Err(output.fail_with(&answer, "Not all nodes were audited.")),
        (n, true) if !is_complete(&reply) => {
            let text = format!("{n} finding(s), and the audit is incomplete: run it again.");
            Err(output.fail_with(&answer, &text))
        }
        (n, true) => Err(output.fail_with(&answer, &format!("{n} finding(s): the audit failed."))),
        (n, false) => {
            let text = format!(
                "{n} finding(s), and some nodes did not respond: run the audit again when they \
                 are back."
            );
            Err(output.fail_with(&answer, &text))
        }
    }
}

/// Whether the totals include every partition.
fn is_complete(reply: &AuditReply) -> bool {
    reply.partitions.iter().all(|p| !p.unfinished)
}

fn findings(reply: &AuditReply) -> u64 {
    reply.partitions.iter().map(|p| p.findings.len() as u64 + p.more_findings).sum()
}

/// Combines the partition's lifetime counters with the queue contents that the audit found.
fn partition_counts(p: &AuditedPartition) -> AuditFigures {
    let (counted, found) = (p.counted.unwrap_or_default(), p.found.unwrap_or_default());
    AuditFigures {
        rows_acknowledged: counted.rows_acknowledged,
        rows_made: counted.rows_made,
        accepted: counted.accepted,
        delivered: counted.delivered,
        bounced: counted.bounced,
        deleted: counted.deleted,
        possible_duplicates: counted.possible_duplicates,
        ..found
    }
}

fn total(reply: &AuditReply) -> AuditFigures {
    let mut sum = AuditFigures::default();
    for f in reply.partitions.iter().map(partition_counts) {
        sum.accepted += f.accepted;
        sum.delivered += f.delivered;
        sum.bounced += f.bounced;
        sum.deleted += f.deleted;
        sum.queued_recipients += f.queued_recipients;
        sum.queued_messages += f.queued_messages;
        sum.held += f.held;
        sum.due += f.due;
        sum.unknown += f.unknown;
        sum.possible_duplicates += f.possible_duplicates;
        sum.rows_made += f.rows_made;
        sum.rows_acknowledged += f.rows_acknowledged;
        sum.rows_waiting += f.rows_waiting;
        sum.bodies += f.bodies;
    }
    sum
}

/// The number of possible duplicates, or `None` if the cluster does not count them.
fn possible_duplicates(reply: &AuditReply, figures: &AuditFigures) -> Option<u64> {
    reply.counts_duplicates.then_some(figures.possible_duplicates)
}

/// The tables and findings. `has_all_tenants` is false if one tenant was selected.
fn text_with(reply: &AuditReply, has_all_tenants: bool) -> String {
    let tenants = tenants::text(&reply.tenants, has_all_tenants.then(|| total(reply)).as_ref());
    let mut mail =
        Table::new(&[mail_columns("partition"), vec![("unknown", Align::Right)]].concat());
    let mut kept = Table::new(&[
        ("partition", Align::Left),
        ("bodies", Align::Right),
        ("rows made", Align::Right),
        ("acknowledged", Align::Right),
        ("waiting", Align::Right),
        ("equal replicas", Align::Left),
    ]);
    let mut row = |name: &str, f: &AuditFigures, replicas: String| {
        mail.cells(&[mail_cells(name, f), vec![f.unknown.to_string()]].concat());
        kept.row([
            name.to_owned(),
            f.bodies.to_string(),
            f.rows_made.to_string(),
            f.rows_acknowledged.to_string(),
            f.rows_waiting.to_string(),
            replicas,
        ]);
    };
    for p in reply.partitions.iter().filter(|p| !p.unfinished) {
        let mut nodes = vec![p.node];
        nodes.extend(&p.agreeing);
        nodes.sort_unstable();
        let names: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
        row(&p.name, &partition_counts(p), names.join(" "));
    }
    row(
        if is_complete(reply) { "total" } else { "total (incomplete)" },
        &total(reply),
        String::new(),
    );
    let duplicates = possible_duplicates(reply, &total(reply))
        .map_or_else(|| "not counted below cluster level 2".to_owned(), |n| n.to_string());
    let text = format!(
        "{}\n{tenants}{}\n{ALL_MAIL_NOTE}\n\
         Recipients that were deleted with a DSN count as bounced.\n\
         Possible duplicates: {duplicates}\n",
        mail.text(),
        kept.text()
    );
    text + &findings_text(reply) + &incomplete_text(reply) + &missing::text(&reply.missing)
}

/// Names the partitions that the tables lack. Empty if there are none.
fn incomplete_text(reply: &AuditReply) -> String {
    let unfinished = reply.partitions.iter().filter(|p| p.unfinished);
    let names: Vec<&str> = unfinished.map(|p| p.name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(
        "All totals are incomplete: they lack the mail of {}, which could not be audited. Run the \
         audit again.\n",
        plain(&names.join(", "))
    )
}

fn findings_text(reply: &AuditReply) -> String {
    let mut text = String::new();
    for p in &reply.partitions {
        for finding in &p.findings {
            text.push_str(&format!("{}: {}\n", p.name, plain(finding)));
        }
        if p.more_findings > 0 {
            text.push_str(&format!("{}: and {} more\n", p.name, p.more_findings));
        }
    }
    text
}

fn data(reply: &AuditReply) -> Value {
    let partition = |p: &AuditedPartition| {
        json!({
            "name": p.name, "node": p.node, "led": p.led, "applied": p.applied,
            "counted": numbers(&p.counted.unwrap_or_default()),
            "found": numbers(&p.found.unwrap_or_default()),
            "difference": i64::try_from(difference(&partition_counts(p))).unwrap_or(i64::MAX),
            "possibleDuplicates": possible_duplicates(reply, &partition_counts(p)),
            "checksum": p.checksum, "equalReplicas": p.agreeing, "unfinished": p.unfinished,
            "finding": p.findings, "moreFindings": p.more_findings,
        })
    };
    let sum = total(reply);
    json!({
        "partition": reply.partitions.iter().map(partition).collect::<Vec<_>>(),
        "total": numbers(&sum),
        "complete": is_complete(reply),
        "tenant": tenants::data(&reply.tenants),
        "difference": i64::try_from(difference(&sum)).unwrap_or(i64::MAX),
        "possibleDuplicates": possible_duplicates(reply, &sum),
        "findings": findings(reply),
        "missing": missing::data(&reply.missing),
    })
}

fn numbers(f: &AuditFigures) -> Value {
    json!({
        "accepted": f.accepted, "delivered": f.delivered, "bounced": f.bounced,
        "deleted": f.deleted, "queuedRecipients": f.queued_recipients,
        "queuedMessages": f.queued_messages, "paused": f.held, "due": f.due,
        "unknown": f.unknown, "rowsMade": f.rows_made,
        "rowsAcknowledged": f.rows_acknowledged, "rowsWaiting": f.rows_waiting,
        "bodies": f.bodies,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(reply: &AuditReply) -> String {
        text_with(reply, true)
    }

    #[test]
    fn the_timeout_keeps_its_abbreviations() {
        for option in ["--t", "--ti", "--te"] {
            crate::cli::Cli::read(["mtactl", "audit", option, "5s"]).unwrap();
        }
    }

    fn reply(findings: &[&str]) -> AuditReply {
        let counted = AuditFigures {
            accepted: 10,
            delivered: 6,
            bounced: 1,
            queued_recipients: 3,
            rows_made: 17,
            rows_acknowledged: 12,
            ..AuditFigures::default()
        };
        let found = AuditFigures {
            queued_recipients: 3,
            rows_waiting: 5,
            bodies: 2,
            ..AuditFigures::default()
        };
        let partition = AuditedPartition {
            name: "p0".into(),
            node: 2,
            counted: Some(counted),
            found: Some(found),
            agreeing: vec![3, 1],
            findings: findings.iter().map(|f| (*f).to_owned()).collect(),
            ..AuditedPartition::default()
        };
        AuditReply { partitions: vec![partition], ..AuditReply::default() }
    }

    #[test]
    fn partitions_are_totalled_in_a_table() {
        let expected = "\
partition  accepted  delivered  bounced  deleted  queued  difference  unknown
p0               10          6        1        0       3           0        0
total            10          6        1        0       3           0        0

partition  bodies  rows made  acknowledged  waiting  equal replicas
p0              2         17            12        5  n1 n2 n3
total           2         17            12        5

Totals include DSNs and reports, sent or received; bounced includes suppressed.
Recipients that were deleted with a DSN count as bounced.
Possible duplicates: not counted below cluster level 2
";
        assert_eq!(text(&reply(&[])), expected);
        assert_eq!(data(&reply(&[]))["difference"], 0);
    }

    #[test]
    fn possible_duplicates_are_summed_when_counted_and_are_not_findings() {
        let mut reply = reply(&[]);
        assert_eq!(data(&reply)["possibleDuplicates"], Value::Null);
        reply.counts_duplicates = true;
        reply.partitions[0].counted.as_mut().unwrap().possible_duplicates = 2;
        reply.partitions.push(reply.partitions[0].clone());
        assert!(text(&reply).ends_with("Possible duplicates: 4\n"), "{}", text(&reply));
        assert_eq!(data(&reply)["possibleDuplicates"], 4);
        assert_eq!(data(&reply)["partition"][0]["possibleDuplicates"], 2);
        assert_eq!(findings(&reply), 0);
    }

    #[test]
    fn a_partition_that_was_not_audited_has_no_figures() {
        let mut reply = reply(&[]);
        assert_eq!(data(&reply)["complete"], true);
        let p6 = AuditedPartition { name: "p6".into(), unfinished: true, ..Default::default() };
        reply.partitions.push(p6);
        let text = text(&reply);
        assert!(!text.contains("n0") && !text.contains("\np6"), "{text}");
        assert!(text.contains("total (incomplete)") && text.contains("the mail of p6,"), "{text}");
        assert_eq!(data(&reply)["complete"], false);
    }

    #[test]
    fn findings_are_listed_below_the_tables() {
        let reply = reply(&["a body is missing"]);
        assert!(text(&reply).ends_with("p0: a body is missing\n"), "{}", text(&reply));
        assert_eq!((findings(&reply), data(&reply)["findings"].as_u64()), (1, Some(1)));
    }
}
