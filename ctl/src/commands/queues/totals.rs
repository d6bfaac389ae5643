//! The `show domains`, `show topdomains`, `show vmtas` and `show jobs` commands, which show totals
//! over queues.

use std::io::IsTerminal as _;

use convoy_proto::admin::{
    DomainRow, DomainsRequest, JobRow, JobsRequest, ListEnd, VmtaRow, VmtasRequest, domain_item,
    job_item, vmta_item,
};
use convoy_proto::format::percent;
use convoy_proto::powermta::tables;
use convoy_proto::tree;

use super::DEFAULT_MAX_ROWS;
use super::options::{Domains, Sort, Sorted, sort};
use crate::client::Client;
use crate::commands::{CommandStatus, truncated_reply};
use crate::format::kbytes;
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

/// Number of virtual MTAs shown on a terminal without `--maxitems`.
const VMTAS_ON_TERMINAL: u32 = 100;

pub(crate) async fn domains(
    mut client: Client,
    output: &Output,
    options: Domains,
    otherwise: Option<Sort>,
) -> CommandStatus {
    use domain_item::Item;
    let pattern = options.pattern.unwrap_or_default();
    let request = DomainsRequest {
        pattern: pattern.clone(),
        vmta: options.vmta.unwrap_or_default(),
        connected: options.connected == Some(true),
        unconnected: options.connected == Some(false),
        errors: options.failing,
        sort: sort(options.sorted.sort, otherwise).into(),
        max_items: options.sorted.maxitems.unwrap_or(DEFAULT_MAX_ROWS),
    };
    let mut items = client.domains(request).await?.into_inner();
    let mut rows = Vec::new();
    loop {
        match items.message().await?.and_then(|item| item.item) {
            Some(Item::Row(row)) => rows.push(row),
            Some(Item::End(end)) => {
                output.check_names_if(rows.is_empty());
                let pmta = || tables::domains(&rows, &end);
                let mut answer = render_domains(&rows, &end);
                super::note_shared_queue(&mut answer, &pattern, rows.iter().map(|row| &*row.name));
                return Ok(output.table(&answer, &end.missing, pmta)?);
            }
            None => return Err(truncated_reply()),
        }
    }
}

fn render_domains(rows: &[DomainRow], end: &ListEnd) -> CommandOutput {
    let table = Columns::of(rows)
        .left("domain", |row| &row.name)
        .right("#rcpt", |row| row.recipients)
        .right("kbytes", |row| kbytes(row.bytes))
        .right("conn", |row| row.connections)
        .left("last error", |row| &row.last_error);
    let footer = format!("{} of {} domains shown.\n", end.shown, end.total);
    let text = table.text() + &footer + &missing::text(&end.missing);
    CommandOutput::data(text, tree::domains(rows, end))
}

pub(crate) async fn vmtas(mut client: Client, output: &Output, options: Sorted) -> CommandStatus {
    use vmta_item::Item;
    // Scripts rely on getting all rows.
    let is_read = std::io::stdout().is_terminal() && !output.is_machine_readable();
    let request = VmtasRequest {
        sort: sort(options.sort, None).into(),
        max_items: options.maxitems.unwrap_or(if is_read { VMTAS_ON_TERMINAL } else { 0 }),
    };
    let mut items = client.vmtas(request).await?.into_inner();
    let mut rows = Vec::new();
    loop {
        match items.message().await?.and_then(|item| item.item) {
            Some(Item::Row(row)) => rows.push(row),
            Some(Item::End(end)) => {
                let pmta = || tables::vmtas(&rows, &end);
                return Ok(output.table(&render_vmtas(&rows, &end), &end.missing, pmta)?);
            }
            None => return Err(truncated_reply()),
        }
    }
}

fn render_vmtas(rows: &[VmtaRow], end: &ListEnd) -> CommandOutput {
    let table = Columns::of(rows)
        .left("name", |row| &row.name)
        .right("domains", |row| row.domains)
        .right("#rcpt", |row| row.recipients)
        .right("% total", |row| percent(row.recipients, row.all_recipients))
        .right("kbytes", |row| kbytes(row.bytes))
        .right("conn", |row| row.connections);
    let footer = format!("{} of {} virtual MTAs.\n", end.shown, end.total);
    let text = table.text() + &footer + &missing::text(&end.missing);
    CommandOutput::data(text, tree::vmtas(rows, end))
}

pub(crate) async fn jobs(mut client: Client, output: &Output, options: Sorted) -> CommandStatus {
    use job_item::Item;
    let request = JobsRequest {
        sort: sort(options.sort, None).into(),
        max_items: options.maxitems.unwrap_or(0),
    };
    let mut items = client.jobs(request).await?.into_inner();
    let mut rows = Vec::new();
    loop {
        match items.message().await?.and_then(|item| item.item) {
            Some(Item::Row(row)) => rows.push(row),
            Some(Item::End(end)) => {
                let pmta = || tables::jobs(&rows, &end);
                return Ok(output.table(&render_jobs(&rows, &end), &end.missing, pmta)?);
            }
            None => return Err(truncated_reply()),
        }
    }
}

fn render_jobs(rows: &[JobRow], end: &ListEnd) -> CommandOutput {
    let table = Columns::of(rows)
        .left("job-id", |row| &row.id)
        .right("#rcpt", |row| row.recipients)
        .right("kbytes", |row| kbytes(row.bytes))
        .left("st", |row| if row.paused { "P" } else { "" });
    CommandOutput::data(table.text() + &jobs_footer(end), tree::jobs(rows, end))
}

pub(super) fn jobs_footer(end: &ListEnd) -> String {
    let total = if end.shown == end.total {
        format!("Total of {} job(s).\n", end.total)
    } else {
        format!("{} of {} job(s) shown.\n", end.shown, end.total)
    };
    total + &missing::text(&end.missing)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::output::{to_json, to_text};

    fn check(answer: &CommandOutput, text: &str, key: &str) {
        assert_eq!(to_text(answer), text);
        let json: Value = serde_json::from_str(&to_json(answer)).unwrap();
        assert!(json["data"][key][0]["rcp"].is_u64(), "{json}");
    }

    #[test]
    fn domains_are_shown_as_a_table() {
        let row = DomainRow {
            name: "yahoo.com".into(),
            recipients: 3,
            bytes: 2048,
            connections: 1,
            last_error: "timeout".into(),
            last_error_ms: 1,
        };
        let expected = "\
domain     #rcpt  kbytes  conn  last error
yahoo.com      3     2.0     1  timeout
1 of 30 domains shown.
";
        check(
            &render_domains(&[row], &ListEnd { shown: 1, total: 30, missing: vec![] }),
            expected,
            "domain",
        );
    }

    #[test]
    fn virtual_mtas_are_shown_with_percentages() {
        let row = |name: &str, recipients| VmtaRow {
            name: name.into(),
            domains: 2,
            recipients,
            bytes: 1024,
            connections: 0,
            all_recipients: 3,
        };
        let expected = "\
name       domains  #rcpt  % total  kbytes  conn
customer1        2      1     33.3     1.0     0
{default}        2      2     66.6     1.0     0
2 of 2 virtual MTAs.
";
        let rows = [row("customer1", 1), row("{default}", 2)];
        check(
            &render_vmtas(&rows, &ListEnd { shown: 2, total: 2, missing: vec![] }),
            expected,
            "vmta",
        );
    }

    #[test]
    fn jobs_are_shown_with_a_total() {
        let row = JobRow { id: "spring".into(), recipients: 7, bytes: 512, paused: true };
        let expected = "\
job-id  #rcpt  kbytes  st
spring      7     0.5  P
Total of 1 job(s).
";
        check(
            &render_jobs(&[row], &ListEnd { shown: 1, total: 1, missing: vec![] }),
            expected,
            "job",
        );
    }
}
