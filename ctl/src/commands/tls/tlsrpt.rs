//! The `tlsrpt` commands, which show received and sent TLS reports (RFC 8460).

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use convoy_proto::admin::{
    TlsReportDay, TlsReportPreviewRequest, TlsReportState, TlsReportsReply, TlsReportsRequest,
};
use convoy_tlsrpt::{PolicyReport, Report, carry};
use jiff::civil::Date;
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::moment;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

/// Subcommands of `tlsrpt`.
#[derive(Debug, Subcommand)]
pub(crate) enum Tlsrpt {
    /// Print a received report from a mail message, a .json.gz or a .json file
    #[command(after_help = "Examples:\n  mtactl tlsrpt show report.eml\n  mtactl tlsrpt show \
         'google.com!example.com!1795478400!1795564799!001.json.gz'\n  mtactl --json tlsrpt show \
         - < report.json\n\nThe file is read locally, without contacting a node.")]
    Show {
        /// File with the report; - for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// List session counts by UTC day and domain, with the status of each report
    #[command(after_help = "Examples:\n  mtactl tlsrpt list\n  mtactl tlsrpt list example.com")]
    List {
        /// Only this domain
        domain: Option<String>,
        /// Maximum number of rows to show; 0 shows as many as fit in one reply
        #[arg(long, value_name = "N", default_value_t = 100)]
        maxitems: u64,
    },
    /// Print the report of a domain as it would be sent now
    #[command(after_help = "Examples:\n  mtactl tlsrpt preview example.com\n  mtactl tlsrpt \
                            preview example.com --day 2026-11-24")]
    Preview {
        /// Domain whose report to print
        domain: String,
        /// UTC day, if not today: 1d for yesterday, or 2026-11-24
        #[arg(long, value_name = "DAY", value_parser = moment::day)]
        day: Option<Date>,
    },
}

pub(crate) async fn run(mut client: Client, output: &Output, what: Tlsrpt) -> CommandStatus {
    match what {
        Tlsrpt::Show { file } => show(output, &file),
        Tlsrpt::List { domain, maxitems } => {
            let domain = domain.unwrap_or_default();
            let request = TlsReportsRequest { domain, max_items: maxitems };
            let reply = client.tls_reports(request).await?.into_inner();
            Ok(output.answer(&render_list(&reply))?)
        }
        Tlsrpt::Preview { domain, day } => {
            let request = TlsReportPreviewRequest { domain, day: day.map_or(0, days_of) };
            let reply = client.tls_report_preview(request).await?.into_inner();
            let report = carry::open(reply.json.as_bytes());
            let report = report.map_err(|error| Error::Local(error.to_string()))?;
            Ok(output.answer(&render_report(&report))?)
        }
    }
}

/// Converts a date to days since 1970.
fn days_of(date: Date) -> u32 {
    let since = date.since(Date::constant(1970, 1, 1)).map(|span| span.get_days());
    since.ok().and_then(|days| u32::try_from(days).ok()).unwrap_or(0)
}

pub(crate) fn date_of(day: u32) -> String {
    let second = i64::from(day) * 86_400;
    let at = jiff::Timestamp::from_second(second).unwrap_or(jiff::Timestamp::MAX);
    at.strftime("%Y-%m-%d").to_string()
}

/// Prints the report that a file contains.
pub(crate) fn show(output: &Output, file: &Path) -> CommandStatus {
    let report = if file == Path::new("-") {
        read(file, std::io::stdin().lock())?
    } else {
        read(file, File::open(file).map_err(|error| Error::file(file, error))?)?
    };
    Ok(output.answer(&render_report(&report))?)
}

fn read(file: &Path, source: impl Read) -> Result<Report, Error> {
    let mut bytes = Vec::new();
    let limit = carry::PACKED_MAX as u64 + 1;
    source.take(limit).read_to_end(&mut bytes).map_err(|error| Error::file(file, error))?;
    carry::open(&bytes).map_err(|error| Error::file(file, error))
}

fn render_report(report: &Report) -> CommandOutput {
    let contact = match report.contact.as_str() {
        "" => String::new(),
        contact => format!(" ({})", plain(contact)),
    };
    let organization =
        if report.organization.is_empty() { "somebody" } else { &report.organization };
    let mut text = format!(
        "Report {} of {}{contact}\nfrom {} to {}\n",
        plain(&report.id),
        plain(organization),
        plain(&report.start),
        plain(&report.end),
    );
    for policy in &report.policies {
        text.push('\n');
        text.push_str(&render_policy(policy));
    }
    CommandOutput::data(text, report.to_json())
}

fn render_policy(policy: &PolicyReport) -> String {
    let mut text = format!(
        "{}: {}, {} successful, {} failed\n",
        plain(&policy.domain),
        plain(&policy.kind),
        policy.successful,
        policy.failed,
    );
    for line in &policy.strings {
        text.push_str(&format!("  {}\n", plain(line)));
    }
    if policy.failures.is_empty() {
        return text;
    }
    let table = Columns::of(&policy.failures)
        .right("failures", |it| it.count)
        .left("result", |it| &it.result)
        .left("server", |it| if it.mx_host.is_empty() { &it.mx_helo } else { &it.mx_host })
        .left("its address", |it| &it.receiving_ip)
        .left("from", |it| &it.sending_ip)
        .left("reason", |it| {
            [plain(&it.reason), plain(&it.information)].join(" ").trim().to_owned()
        });
    text + &table.text()
}

fn render_list(reply: &TlsReportsReply) -> CommandOutput {
    let data = json!({
        "day": reply.days.iter().map(day_data).collect::<Vec<_>>(),
        "more": reply.more,
    });
    if reply.days.is_empty() {
        let text = "Nothing was counted for TLS reports.\n".to_owned();
        return CommandOutput::data(text, data);
    }
    let table = Columns::of(&reply.days)
        .left("day", |day| date_of(day.day))
        .left("domain", |day| &day.domain)
        .right("successful", |day| day.successes)
        .right("failed", |day| day.failures)
        .left("report", state);
    let mut text = table.text();
    if reply.more {
        text.push_str("There are more.\n");
    }
    CommandOutput::data(text, data)
}

fn state(day: &TlsReportDay) -> String {
    match day.state() {
        TlsReportState::Unspecified | TlsReportState::TlsReportCounting => "counting".to_owned(),
        TlsReportState::TlsReportClaimed => format!("being sent by n{}", day.node),
        TlsReportState::TlsReportEnded => {
            format!("{}: {}", time(day.ended_ms), plain(&day.outcome)).trim().to_owned()
        }
    }
}

fn day_data(day: &TlsReportDay) -> Value {
    let state = match day.state() {
        TlsReportState::Unspecified | TlsReportState::TlsReportCounting => "counting",
        TlsReportState::TlsReportClaimed => "claimed",
        TlsReportState::TlsReportEnded => "ended",
    };
    json!({
        "day": date_of(day.day),
        "domain": day.domain,
        "successful": day.successes,
        "failed": day.failures,
        "results": day.results,
        "state": state,
        "node": day.node,
        "ended": time_zoned(day.ended_ms),
        "outcome": day.outcome,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    const REPORT: &str = r#"{"organization-name": "Sender", "contact-info": "a@b",
        "report-id": "1@b", "date-range": {"start-datetime": "S", "end-datetime": "E"},
        "policies": [{"policy": {"policy-type": "sts", "policy-domain": "d.test",
            "policy-string": ["version: STSv1"]},
          "summary": {"total-successful-session-count": 5, "total-failure-session-count": 2},
          "failure-details": [{"result-type": "certificate-expired",
            "receiving-mx-hostname": "mx.d.test\u001b", "sending-mta-ip": "192.0.2.1",
            "failed-session-count": 2}]}]}"#;

    #[test]
    fn a_report_is_printed_as_a_table() {
        let report = carry::open(REPORT.as_bytes()).unwrap();
        let text = to_text(&render_report(&report));
        assert!(text.starts_with("Report 1@b of Sender (a@b)\nfrom S to E\n\n"), "{text}");
        assert!(text.contains("d.test: sts, 5 successful, 2 failed\n  version: STSv1\n"), "{text}");
        assert!(text.contains("certificate-expired"), "{text}");
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }

    #[test]
    fn an_invalid_report_fails_with_the_file_name() {
        let hostile = "Content-Type: message/rfc822\r\n\r\n".repeat(500_000);
        let error = read(Path::new("report.eml"), hostile.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("report.eml: this mail has more than "), "{error}");
    }

    #[test]
    fn days_are_listed_with_their_report_status() {
        let day = |state: TlsReportState, outcome: &str| TlsReportDay {
            day: 20_782,
            domain: "d.test".to_owned(),
            successes: 2,
            failures: 1,
            state: state.into(),
            node: 3,
            outcome: outcome.to_owned(),
            ..TlsReportDay::default()
        };
        let reply = TlsReportsReply {
            days: vec![
                day(TlsReportState::TlsReportCounting, ""),
                day(TlsReportState::TlsReportClaimed, ""),
                day(TlsReportState::TlsReportEnded, "sent to mailto:a@b"),
            ],
            more: true,
        };
        let text = to_text(&render_list(&reply));
        let expected = "\
day         domain  successful  failed  report
2026-11-25  d.test           2       1  counting
2026-11-25  d.test           2       1  being sent by n3
2026-11-25  d.test           2       1  : sent to mailto:a@b
There are more.
";
        assert_eq!(text, expected);
    }

    #[test]
    fn days_are_counted_from_1970() {
        let date = Date::constant(2026, 11, 25);
        assert_eq!(days_of(date), 20_782);
        assert_eq!(date_of(20_782), "2026-11-25");
    }
}
