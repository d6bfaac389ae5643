//! The `check spf` command, which evaluates SPF for a source address and a sender as a receiver
//! would.

use std::net::IpAddr;

use clap::Subcommand;
use convoy_proto::admin::{SpfReply, SpfRequest};
use serde_json::json;

use super::check_sources;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

const EXAMPLES: &str = "Examples:
  mtactl check spf 192.0.2.7 mx1.example.com news@example.com
  mtactl check spf 192.0.2.7 mx1.example.com

Shows the DNS queries and the SPF result (RFC 7208). The command fails unless the result is `pass`.";

/// Subcommands of `check`.
#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Check whether the SPF policy of a sender's domain allows an address to send
    #[command(after_help = EXAMPLES)]
    Spf {
        /// Source address
        ip: IpAddr,
        /// Host name sent in HELO or EHLO
        helo: String,
        /// Envelope sender; if omitted, the HELO name is checked
        #[arg(value_name = "MAILFROM", default_value = "", hide_default_value = true)]
        sender: String,
    },
    /// Check source addresses for forward-confirmed reverse DNS and blocklist entries
    #[command(after_help = check_sources::EXAMPLES)]
    Sources(check_sources::Sources),
}

pub(crate) async fn check(mut client: Client, output: &Output, what: Check) -> CommandStatus {
    let (ip, helo, sender) = match what {
        Check::Spf { ip, helo, sender } => (ip, helo, sender),
        Check::Sources(options) => return check_sources::check(client, output, options).await,
    };
    let request = SpfRequest { client: ip.to_string(), helo, sender };
    let reply = client.spf(request).await?.into_inner();
    let (answer, verdict) = (render(&reply), verdict(&reply));
    if reply.verdict == "pass" {
        return Ok(output.answer(&CommandOutput { message: verdict, ..answer })?);
    }
    Err(output.fail_with(&answer, &verdict))
}

/// Renders one line for each DNS query.
fn render(reply: &SpfReply) -> CommandOutput {
    let text = reply.asked.iter().map(|line| plain(line) + "\n").collect();
    let data = json!({"domain": reply.domain, "verdict": reply.verdict, "reason": reply.reason,
                      "asked": reply.asked});
    CommandOutput::data(text, data)
}

fn verdict(reply: &SpfReply) -> String {
    let SpfReply { domain, verdict, reason, .. } = reply;
    let reason = if reason.is_empty() { String::new() } else { format!(" ({})", plain(reason)) };
    match verdict.as_str() {
        "none" => format!("none: {domain} publishes no policy{reason}"),
        _ => format!("{verdict}: by the policy of {domain}{reason}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn dns_queries_and_the_spf_result_are_shown() {
        let reply = |word: &str, reason: &str| SpfReply {
            domain: "example.com".into(),
            verdict: word.into(),
            reason: reason.into(),
            asked: vec!["TXT example.com: v=spf1 \u{1b}-all".into()],
        };
        assert_eq!(to_text(&render(&reply("fail", ""))), "TXT example.com: v=spf1 ?-all\n");
        assert_eq!(verdict(&reply("fail", "")), "fail: by the policy of example.com");
        assert_eq!(
            verdict(&reply("permerror", "two policies")),
            "permerror: by the policy of example.com (two policies)"
        );
        assert_eq!(verdict(&reply("none", "")), "none: example.com publishes no policy");
    }
}
