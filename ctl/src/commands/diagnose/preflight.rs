//! The `preflight` command, which shows what would leave for a message and checks it against the
//! bulk sender rules of the large providers.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::MAX_PREFLIGHT_BYTES;
use convoy_proto::admin::{
    PreflightCopy, PreflightFinding, PreflightReply, PreflightRequest, PreflightSignature,
    PreflightSource, PreflightStatus,
};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl preflight newsletter.eml --vmta news
  mtactl preflight newsletter.eml --tenant acme --sender bounces@example.com --rcpt ann@gmail.com

Checks SPF, DKIM, DMARC, alignment, reverse DNS, TLS, one-click unsubscribe, the header and the
sender's domains. Nothing is queued or sent. The exit code is 1 if a rule is broken, and 4 if none
is but one could not be checked.";

/// Maximum number of queues or addresses that the text names for one finding.
const NAMED_MAX: usize = 6;

/// Options of `preflight`.
#[derive(Args, Debug)]
pub(crate) struct Preflight {
    /// The message with its header, of up to 4 MB; - reads standard input
    #[arg(value_name = "MESSAGE.eml")]
    file: PathBuf,
    /// Virtual MTA or pool; by default it is chosen as for submitted mail
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    vmta: Option<String>,
    /// Envelope sender, or '<>'; by default the address in x-sender, Return-Path or From
    #[arg(long = "sender", alias = "from")]
    #[arg(value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Recipient, up to 10 times; by default one each at gmail.com, yahoo.com and outlook.com
    #[arg(long = "rcpt", alias = "to")]
    #[arg(value_name = "ADDRESS")]
    to: Vec<String>,
    /// Tenant that submits the message
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// Name of the source, or address of the client, that submits the message
    #[arg(long, value_name = "NAME|IP", default_value = "127.0.0.1")]
    source: String,
    /// Assume that the client asks for VERP
    #[arg(long)]
    verp: bool,
    /// Treat the message as transactional, which needs no unsubscribe link
    #[arg(long)]
    transactional: bool,
    /// Check these addresses instead of the source addresses, as behind NAT or a smart host
    #[arg(long = "public-address", value_name = "IP", value_delimiter = ',')]
    public_addresses: Vec<IpAddr>,
}

pub(crate) async fn run(mut client: Client, output: &Output, options: Preflight) -> CommandStatus {
    let request = PreflightRequest {
        message: read(&options.file)?.into(),
        vmta: options.vmta.unwrap_or_default(),
        sender: options.from.unwrap_or_default(),
        recipients: options.to,
        tenant: options.tenant.unwrap_or_default(),
        source: options.source,
        verp: options.verp,
        transactional: options.transactional,
        public_addresses: options.public_addresses.iter().map(IpAddr::to_string).collect(),
    };
    let reply = client.preflight(request).await?.into_inner();
    let (answer, message) = (CommandOutput::data(text(&reply), data(&reply)), summary(&reply));
    match reply.status() {
        PreflightStatus::Pass | PreflightStatus::Warning => {
            Ok(output.answer(&CommandOutput { message, ..answer })?)
        }
        PreflightStatus::Fail => Err(output.fail_with(&answer, &message)),
        PreflightStatus::Unknown | PreflightStatus::Unspecified => {
            Err(output.inconclusive(&answer, &message))
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let (mut message, limit) = (Vec::new(), MAX_PREFLIGHT_BYTES as u64 + 1);
    let read = if path == Path::new("-") {
        io::stdin().take(limit).read_to_end(&mut message)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut message))
    };
    let path = path.display();
    if read.map_err(|error| Error::Local(format!("{path}: {error}")))? > MAX_PREFLIGHT_BYTES {
        return Err(Error::Local(format!(
            "{path} has more than {MAX_PREFLIGHT_BYTES} bytes: check it without its attachments"
        )));
    }
    Ok(message)
}

const fn status_name(status: PreflightStatus) -> &'static str {
    match status {
        PreflightStatus::Pass => "pass",
        PreflightStatus::Warning => "warning",
        PreflightStatus::Unspecified | PreflightStatus::Unknown => "unknown",
        PreflightStatus::Fail => "fail",
    }
}

fn summary(reply: &PreflightReply) -> String {
    let worst = reply.findings.iter().filter(|finding| finding.status == reply.status);
    let mut checks: Vec<&str> = worst.map(|finding| finding.check.as_str()).collect();
    checks.dedup();
    let checks = checks.join(", ");
    match reply.status() {
        PreflightStatus::Pass => "The message passes all checks.".to_owned(),
        PreflightStatus::Warning => format!("The message passes, with warnings on: {checks}."),
        PreflightStatus::Fail => format!("the message fails: {checks}"),
        PreflightStatus::Unspecified | PreflightStatus::Unknown => {
            format!("these could not be checked: {checks}")
        }
    }
}

fn text(reply: &PreflightReply) -> String {
    let mut lines = Vec::new();
    if let Some(first) = reply.copies.iter().find(|copy| !copy.header.is_empty()) {
        lines.push(format!("Header for {} in {}:", first.recipient, first.queue));
        lines.extend(first.header.lines().map(|line| format!("  {}", line.replace('\t', "    "))));
        lines.push(String::new());
        lines.extend(sources(&reply.copies).lines());
        if !reply.sender_field.is_empty() {
            let field = &reply.sender_field;
            lines.push(format!(
                "The envelope sender is from the {field} field; --sender sets another."
            ));
        }
        lines.push(String::new());
    }
    let queues: BTreeSet<_> = reply.copies.iter().map(|copy| &copy.queue).collect();
    lines.extend(reply.findings.iter().flat_map(|finding| finding_lines(finding, queues.len())));
    lines.iter().map(|line| plain(line) + "\n").collect()
}

fn sources(copies: &[PreflightCopy]) -> Table {
    let names = ["queue", "envelope sender", "source", "EHLO", "SPF", "DMARC"];
    let mut table = Table::new(&names.map(|name| (name, Align::Left)));
    for copy in copies {
        for PreflightSource { address, helo, spf, dmarc } in &copy.sources {
            let address = if address.is_empty() { "unknown" } else { address.as_str() };
            let sender = format!("<{}>", copy.sender);
            let cells: [&str; 6] = [&copy.queue, &sender, address, helo, spf, dmarc];
            table.row(cells.map(str::to_owned));
        }
    }
    table
}

/// The queues are named only if the finding does not apply to all of them.
fn finding_lines(finding: &PreflightFinding, all_queues: usize) -> Vec<String> {
    let PreflightFinding { check, detail, fix, required_by, queues, addresses, .. } = finding;
    let mut lines = vec![format!("{:<8} {check:<12} {detail}", status_name(finding.status()))];
    let mut add = |label: &str, values: &[String]| {
        let mut text = values[..values.len().min(NAMED_MAX)].join(", ");
        if values.len() > NAMED_MAX {
            text = format!("{text} and {} more", values.len() - NAMED_MAX);
        }
        lines.extend((!text.is_empty()).then(|| format!("{:22}{label}: {text}", "")));
    };
    if finding.status() != PreflightStatus::Pass {
        add("addresses", addresses);
        if queues.len() < all_queues {
            add("queues", queues);
        }
        if finding.status() != PreflightStatus::Warning {
            add("required by", required_by);
        }
        add("fix", std::slice::from_ref(fix));
    } else if !addresses.is_empty() && check != "alignment" {
        add("addresses", addresses);
    }
    lines
}

fn data(reply: &PreflightReply) -> Value {
    let finding = |finding: &PreflightFinding| {
        json!({
            "check": finding.check,
            "result": status_name(finding.status()),
            "detail": finding.detail,
            "fix": finding.fix,
            "requiredBy": finding.required_by,
            "queue": finding.queues,
            "address": finding.addresses,
        })
    };
    json!({
        "result": status_name(reply.status()),
        "senderField": reply.sender_field,
        "copy": reply.copies.iter().map(copy_data).collect::<Vec<_>>(),
        "finding": reply.findings.iter().map(finding).collect::<Vec<_>>(),
    })
}

fn copy_data(copy: &PreflightCopy) -> Value {
    let source = |PreflightSource { address, helo, spf, dmarc }: &PreflightSource| json!({"address": address, "helo": helo, "spf": spf, "dmarc": dmarc});
    let signature = |one: &PreflightSignature| {
        let PreflightSignature { domain, selector, result, submitted } = one;
        json!({"domain": domain, "selector": selector, "result": result, "submitted": submitted})
    };
    json!({
        "recipient": copy.recipient,
        "queue": copy.queue,
        "sender": copy.sender,
        "bytes": copy.bytes,
        "headerLine": copy.header.lines().collect::<Vec<_>>(),
        "source": copy.sources.iter().map(source).collect::<Vec<_>>(),
        "signature": copy.signatures.iter().map(signature).collect::<Vec<_>>(),
        "dmarcDomain": copy.dmarc_domain,
        "dmarcRecord": copy.dmarc_record,
        "dmarcPolicy": copy.dmarc_policy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_shows_the_header_the_sources_and_the_fixes_as_plain_text() {
        let (address, helo) = ("192.0.2.1".to_owned(), "mta.example".to_owned());
        let copy = PreflightCopy {
            recipient: "a@b.example".into(),
            queue: "b.example/v".into(),
            header: "Subject: \u{1b}[2J\r\n\tmore\r\n".into(),
            sources: vec![PreflightSource {
                address,
                helo,
                spf: "none".into(),
                dmarc: "fail".into(),
            }],
            ..PreflightCopy::default()
        };
        let finding = PreflightFinding {
            check: "spf".into(),
            status: PreflightStatus::Fail.into(),
            detail: "no record".into(),
            fix: "publish one".into(),
            required_by: vec!["Gmail".into(), "Yahoo".into()],
            queues: vec!["b.example/v".into()],
            addresses: (1..=8).map(|n| format!("::{n}")).collect(),
        };
        let reply = PreflightReply {
            status: finding.status,
            sender_field: String::new(),
            copies: vec![copy],
            findings: vec![finding],
        };
        let expected = "\
Header for a@b.example in b.example/v:
  Subject: ?[2J
      more

queue        envelope sender  source     EHLO         SPF   DMARC
b.example/v  <>               192.0.2.1  mta.example  none  fail

fail     spf          no record
                      addresses: ::1, ::2, ::3, ::4, ::5, ::6 and 2 more
                      required by: Gmail, Yahoo
                      fix: publish one
";
        assert_eq!(text(&reply), expected);
        assert_eq!(summary(&reply), "the message fails: spf");
    }
}
