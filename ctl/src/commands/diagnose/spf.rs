//! `check spf`: whether receivers take mail from an address for a sender.

use std::net::IpAddr;

use clap::Subcommand;
use convoy_proto::admin::{SpfReply, SpfRequest};
use serde_json::json;

use super::check_sources;
use crate::client::Client;
use crate::commands::Done;
use crate::format::plain;
use crate::output::{Answer, Output};

const EXAMPLES: &str = "Examples:
  mtactl check spf 192.0.2.7 mx1.example.com news@example.com
  mtactl check spf 192.0.2.7 mx1.example.com

Shows what is asked of the DNS, and the verdict of RFC 7208. It fails unless that is `pass`.";

/// What to check.
#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// May this address send for a sender, by the policy of the sender's domain?
    #[command(after_help = EXAMPLES)]
    Spf {
        /// Source address
        ip: IpAddr,
        /// The name with which it greets
        helo: String,
        /// Sender; without one, the greeting counts
        #[arg(value_name = "MAILFROM", default_value = "", hide_default_value = true)]
        sender: String,
    },
    /// Have source addresses names that lead back to them, and are they on a blocklist?
    #[command(after_help = check_sources::EXAMPLES)]
    Sources(check_sources::Sources),
}

pub(crate) async fn check(mut client: Client, output: &Output, what: Check) -> Done {
    let (ip, helo, sender) = match what {
        Check::Spf { ip, helo, sender } => (ip, helo, sender),
        Check::Sources(options) => return check_sources::check(client, output, options).await,
    };
    let request = SpfRequest { client: ip.to_string(), helo, sender };
    let reply = client.spf(request).await?.into_inner();
    let (answer, verdict) = (render(&reply), verdict(&reply));
    if reply.verdict == "pass" {
        return Ok(output.answer(&Answer { message: verdict, ..answer })?);
    }
    Err(output.found(&answer, &verdict))
}

/// A line for each question.
fn render(reply: &SpfReply) -> Answer {
    let text = reply.asked.iter().map(|line| plain(line) + "\n").collect();
    let data = json!({"domain": reply.domain, "verdict": reply.verdict, "reason": reply.reason,
                      "asked": reply.asked});
    Answer::data(text, data)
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
    use crate::output::human;

    #[test]
    fn questions_come_before_the_verdict() {
        let reply = |word: &str, reason: &str| SpfReply {
            domain: "example.com".into(),
            verdict: word.into(),
            reason: reason.into(),
            asked: vec!["TXT example.com: v=spf1 \u{1b}-all".into()],
        };
        assert_eq!(human(&render(&reply("fail", ""))), "TXT example.com: v=spf1 ?-all\n");
        assert_eq!(verdict(&reply("fail", "")), "fail: by the policy of example.com");
        assert_eq!(
            verdict(&reply("permerror", "two policies")),
            "permerror: by the policy of example.com (two policies)"
        );
        assert_eq!(verdict(&reply("none", "")), "none: example.com publishes no policy");
    }
}
