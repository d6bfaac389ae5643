//! The `dkim check` command, which compares DKIM signing keys with their DNS records.

use std::fmt::Write as _;

use clap::Subcommand;
use convoy_proto::admin::{DkimKey, DkimKeysReply, DkimKeysRequest};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

/// Maximum length in bytes of one string of a TXT record (RFC 1035 3.3.14).
const TEXT_MAX: usize = 255;

/// Subcommands of `dkim`.
#[derive(Debug, Subcommand)]
pub(crate) enum Dkim {
    /// Compare a domain's DKIM keys with their DNS records
    ///
    /// The key that signs the domain's mail is listed first, and the command fails if its record
    /// has a problem. For each missing or wrong record, the correct one is printed in zone file
    /// format.
    #[command(after_help = "Examples:\n  mtactl dkim check example.com\n  mtactl dkim check \
                            example.com --vmta news-1")]
    Check {
        /// Domain of the From address
        domain: String,
        /// Virtual MTA that sends the mail
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        vmta: String,
    },
}

pub(crate) async fn run(mut client: Client, output: &Output, what: Dkim) -> CommandStatus {
    let Dkim::Check { domain, vmta } = what;
    let request = DkimKeysRequest { domain: domain.clone(), vmta };
    let reply = client.dkim_keys(request).await?.into_inner();
    let Some(first) = reply.keys.first() else {
        return Err(Error::Local(format!(
            "no domain-key matches {domain}: its mail is not signed"
        )));
    };
    let answer = render(&reply);
    if first.faults.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    let message = format!("receivers cannot verify mail from {domain}");
    Err(output.fail_with(&answer, &message))
}

fn render(reply: &DkimKeysReply) -> CommandOutput {
    let mut table = Table::new(&[
        ("record", Align::Left),
        ("key", Align::Left),
        ("file", Align::Left),
        ("DNS", Align::Left),
    ]);
    for key in &reply.keys {
        let dns_status =
            if key.faults.is_empty() { "good".to_owned() } else { key.faults.join("; ") };
        let kind = format!("{}, {} bits", key.algorithm, key.bits);
        table.row([key.name.clone(), kind, key.file.clone(), dns_status]);
    }
    let mut text = table.text();
    for key in reply.keys.iter().filter(|key| !key.faults.is_empty()) {
        write!(text, "\n{}\n", zone_line(key)).expect("writing to a string does not fail");
    }
    CommandOutput::data(text, json!({"key": reply.keys.iter().map(data).collect::<Vec<_>>()}))
}

/// Formats the key's TXT record as a zone file line.
fn zone_line(key: &DkimKey) -> String {
    let texts = key.record.as_bytes().chunks(TEXT_MAX);
    let texts: Vec<_> =
        texts.map(|text| format!("\"{}\"", String::from_utf8_lossy(text))).collect();
    format!("{}. IN TXT ( {} )", key.name, texts.join(" "))
}

fn data(key: &DkimKey) -> Value {
    json!({
        "name": key.name,
        "algorithm": key.algorithm,
        "bits": key.bits,
        "file": key.file,
        "record": key.record,
        "published": key.published,
        "faults": key.faults,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn keys_are_listed_and_wrong_records_are_printed_for_a_zone_file() {
        let good = DkimKey {
            name: "s1._domainkey.a.example".to_owned(),
            algorithm: "rsa-sha256".to_owned(),
            bits: 2048,
            file: "/k/s1".to_owned(),
            record: "x".repeat(300),
            published: vec!["x".repeat(300)],
            faults: Vec::new(),
        };
        let bad = DkimKey {
            name: "s2._domainkey.a.example".to_owned(),
            faults: vec!["there is no such record".to_owned()],
            ..good.clone()
        };
        let shown = to_text(&render(&DkimKeysReply { keys: vec![good, bad] }));
        let expected = format!(
            "\
record                   key                    file   DNS
s1._domainkey.a.example  rsa-sha256, 2048 bits  /k/s1  good
s2._domainkey.a.example  rsa-sha256, 2048 bits  /k/s1  there is no such record

s2._domainkey.a.example. IN TXT ( \"{}\" \"{}\" )
",
            "x".repeat(255),
            "x".repeat(45)
        );
        assert_eq!(shown, expected);
    }
}
