//! The `check sources` command, which checks reverse DNS and blocklists for the source addresses.

use clap::Args;
use convoy_proto::admin::{CheckSourcesReply, CheckSourcesRequest, CheckedSource};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl check sources
  mtactl check sources customer1 --blocklist zen.spamhaus.org,bl.spamcop.net

Large providers reject mail from an address without forward-confirmed reverse DNS. Names are
resolved as the node resolves them, including /etc/hosts. Blocklists may require registration for
frequent queries. The command fails unless all addresses pass.";

/// Options of `check sources`.
#[derive(Args, Debug)]
pub(crate) struct Sources {
    /// Only the addresses of this virtual MTA
    vmta: Option<String>,
    /// DNS zones of the blocklists to query, separated by commas
    #[arg(long = "blocklist", value_name = "ZONE", value_delimiter = ',')]
    blocklists: Vec<String>,
}

pub(crate) async fn check(mut client: Client, output: &Output, options: Sources) -> CommandStatus {
    let Sources { vmta, blocklists } = options;
    let request =
        CheckSourcesRequest { vmta: vmta.unwrap_or_default(), blocklists, without_lookups: false };
    let reply = client.check_sources(request).await?.into_inner();
    let all = reply.sources.len();
    let bad = reply.sources.iter().filter(|source| !source.faults.is_empty()).count();
    let answer = render(&reply);
    match (all, bad) {
        (0, _) => {
            let message =
                "No source address is configured: the operating system chooses one.".to_owned();
            Ok(output.answer(&CommandOutput { text: String::new(), message, ..answer })?)
        }
        (_, 0) => Ok(output.answer(&answer)?),
        (_, _) => {
            let message = format!("receivers may reject mail from {bad} of {all} addresses");
            Err(output.fail_with(&answer, &message))
        }
    }
}

fn render(reply: &CheckSourcesReply) -> CommandOutput {
    let table = Columns::of(&reply.sources)
        .left("address", |it| &it.address)
        .left("greets as", |it| &it.greeting)
        .left("vmta", |it| it.vmtas.join(", "))
        .left("DNS", |it| if it.faults.is_empty() { "good".into() } else { it.faults.join("; ") });
    let sources: Vec<Value> = reply.sources.iter().map(data).collect();
    CommandOutput::data(table.text(), json!({"source": sources}))
}

fn data(source: &CheckedSource) -> Value {
    json!({
        "address": source.address,
        "greeting": source.greeting,
        "vmta": source.vmtas,
        "name": source.names,
        "fault": source.faults,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn addresses_are_listed_with_their_problems() {
        let good = CheckedSource {
            address: "192.0.2.1".to_owned(),
            greeting: "a.example".to_owned(),
            vmtas: vec!["v1".to_owned(), "v2".to_owned()],
            names: vec!["a.example".to_owned()],
            ..CheckedSource::default()
        };
        let bad = CheckedSource {
            address: "192.0.2.2".to_owned(),
            faults: vec!["no name in reverse DNS".to_owned(), "listed by b.example".to_owned()],
            ..good.clone()
        };
        let answer = render(&CheckSourcesReply { sources: vec![good, bad] });
        let expected = "\
address    greets as  vmta    DNS
192.0.2.1  a.example  v1, v2  good
192.0.2.2  a.example  v1, v2  no name in reverse DNS; listed by b.example
";
        assert_eq!(to_text(&answer), expected);
        assert_eq!(answer.data["source"][1]["fault"][1], "listed by b.example");
    }
}
