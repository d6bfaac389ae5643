//! The subcommands of `dkim`, and `dkim check`, which compares DKIM signing keys with their DNS
//! records.

use std::fmt::Write as _;

use clap::Subcommand;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_proto::admin::{DkimKey, DkimKeysReply, DkimKeysRequest};
use convoy_text::zone_line;
use serde_json::{Value, json};

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::commands::dkim_keys::{self, KeyCommand};
use crate::error::Error;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

/// Subcommands of `dkim`.
#[derive(Debug, Subcommand)]
pub(crate) enum Dkim {
    /// Compare a domain's DKIM keys with their DNS records
    ///
    /// The key that signs the domain's mail is listed first, and the command fails if its record
    /// has a problem. For each missing or wrong record, the correct one is printed in zone file
    /// format.
    #[command(after_help = "Examples:\n  mtactl dkim check example.com\n  mtactl dkim check \
                            example.com --vmta news-1\n  mtactl dkim check example.com \
                            --tenant acme")]
    // The alias `c` keeps that abbreviation, which would otherwise also match `create`.
    #[command(alias = "c")]
    Check {
        /// Domain of the From address
        domain: String,
        /// Virtual MTA that sends the mail
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        vmta: String,
        /// Check only the keys that sign this tenant's mail
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        tenant: String,
    },
    #[command(flatten)]
    Key(KeyCommand),
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Dkim) -> CommandStatus {
    match what {
        Dkim::Check { domain, vmta, tenant } => {
            let (domain, vmta, tenant) = (domain.clone(), vmta.clone(), tenant.clone());
            check(connection, output, DkimKeysRequest { domain, vmta, tenant }).await
        }
        Dkim::Key(command) => Box::pin(dkim_keys::run(connection, output, command)).await,
    }
}

async fn check(connection: Connection, output: &Output, request: DkimKeysRequest) -> CommandStatus {
    let reply = AdminClient::new(connection).dkim_keys(request.clone()).await?.into_inner();
    let DkimKeysRequest { domain, tenant, .. } = request;
    let Some(first) = reply.keys.first() else {
        let none = match tenant.as_str() {
            "" => "no domain-key".to_owned(),
            tenant => format!("no DKIM key of {tenant}"),
        };
        return Err(Error::Local(format!("{none} matches {domain}: its mail is not signed")));
    };
    let answer = render(&reply);
    if first.faults.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    let message = format!("receivers cannot verify mail from {domain}");
    Err(output.fail_with(&answer, &message))
}

fn render(reply: &DkimKeysReply) -> CommandOutput {
    let table = Columns::of(&reply.keys)
        .left("record", |key| &key.name)
        .left("key", |key| format!("{}, {} bits", key.algorithm, key.bits))
        .left("file", |key| &key.file)
        .left("DNS", |it| if it.faults.is_empty() { "good".into() } else { it.faults.join("; ") });
    let mut text = table.text();
    for key in reply.keys.iter().filter(|key| !key.faults.is_empty()) {
        let line = zone_line(&key.name, &key.record);
        write!(text, "\n{line}\n").expect("writing to a string does not fail");
    }
    CommandOutput::data(text, json!({"key": reply.keys.iter().map(data).collect::<Vec<_>>()}))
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
