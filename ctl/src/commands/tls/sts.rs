//! The `sts` commands, which manage cached MTA-STS policies.

use clap::Subcommand;
use convoy_proto::admin::{
    StsForgetRequest, StsPoliciesReply, StsPoliciesRequest, StsPolicy, StsRefreshRequest,
};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

/// Subcommands of `sts`.
#[derive(Debug, Subcommand)]
pub(crate) enum Sts {
    /// List the cached policies; with a domain, also print its policy text
    #[command(after_help = "Examples:\n  mtactl sts show\n  mtactl sts show example.com")]
    Show {
        /// Only this domain
        domain: Option<String>,
    },
    /// Fetch the policy of a domain now
    #[command(after_help = "Examples:\n  mtactl sts refresh example.com")]
    Refresh {
        /// Domain whose policy to fetch
        domain: String,
    },
    /// Remove a domain's cached policy, or all with '*'; the next delivery fetches it again
    #[command(after_help = "Examples:\n  mtactl sts forget example.com\n  mtactl sts forget '*'")]
    Forget {
        /// Domain whose policy to remove; '*' for all
        domain: String,
    },
}

pub(crate) async fn run(mut client: Client, output: &Output, what: Sts) -> CommandStatus {
    let answer = match what {
        Sts::Show { domain } => {
            let one = domain.unwrap_or_default();
            let request = StsPoliciesRequest { domain: one.clone() };
            let reply = client.sts_policies(request).await?.into_inner();
            if !one.is_empty() && reply.policies.is_empty() {
                return Err(Error::Local(format!("no MTA-STS policy is cached for {one}")));
            }
            render(&reply, !one.is_empty())
        }
        Sts::Refresh { domain } => {
            let request = StsRefreshRequest { domain: domain.clone() };
            let reply = client.sts_refresh(request).await?.into_inner();
            match reply.policy {
                Some(policy) => one(&policy),
                None => CommandOutput::message(format!("{domain} publishes no MTA-STS policy.")),
            }
        }
        Sts::Forget { domain } => {
            let reply = client.sts_forget(StsForgetRequest { domain }).await?.into_inner();
            let forgotten = reply.forgotten;
            CommandOutput {
                data: json!({"forgotten": forgotten}),
                ..CommandOutput::message(format!("{forgotten} policies forgotten."))
            }
        }
    };
    Ok(output.answer(&answer)?)
}

/// All values of the field `name` in a policy's text.
fn values<'a>(policy: &'a StsPolicy, name: &str) -> Vec<&'a str> {
    let field = |line: &'a str| {
        let (known, value) = line.split_once(": ")?;
        (known == name).then_some(value)
    };
    policy.text.lines().filter_map(field).collect()
}

fn render(reply: &StsPoliciesReply, whole: bool) -> CommandOutput {
    let table = Columns::of(&reply.policies)
        .left("domain", |policy| &policy.domain)
        .left("mode", |policy| values(policy, "mode").join(" "))
        .left("id", |policy| &policy.id)
        .left("fetched", |policy| time(policy.fetched_ms))
        .left("good until", |policy| time(policy.expires_ms))
        .left("servers", |policy| values(policy, "mx").join(" "));
    let data = json!({"policy": reply.policies.iter().map(data).collect::<Vec<_>>()});
    match reply.policies.as_slice() {
        [] => CommandOutput::data("No MTA-STS policy is cached.\n".to_owned(), data),
        [only] if whole => CommandOutput::data(table.text() + "\n" + &only.text + "\n", data),
        _ => CommandOutput::data(table.text(), data),
    }
}

fn one(policy: &StsPolicy) -> CommandOutput {
    render(&StsPoliciesReply { policies: vec![policy.clone()] }, true)
}

fn data(policy: &StsPolicy) -> Value {
    json!({
        "domain": policy.domain,
        "id": policy.id,
        "mode": values(policy, "mode").join(" "),
        "mx": values(policy, "mx"),
        "fetched": time_zoned(policy.fetched_ms),
        "goodUntil": time_zoned(policy.expires_ms),
        "text": policy.text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn policies_are_listed_and_a_single_one_is_shown_with_its_text() {
        let policy = StsPolicy {
            domain: "example.com".to_owned(),
            id: "7".to_owned(),
            text: "version: STSv1\nmode: enforce\nmax_age: 60\nmx: a.b\nmx: *.c".to_owned(),
            fetched_ms: 0,
            expires_ms: 0,
        };
        let table = "\
domain       mode     id  fetched  good until  servers
example.com  enforce  7                        a.b *.c
";
        let reply = StsPoliciesReply { policies: vec![policy.clone()] };
        assert_eq!(to_text(&render(&reply, false)), table);
        assert_eq!(to_text(&one(&policy)), format!("{table}\n{}\n", policy.text));
        assert_eq!(data(&policy)["mx"], json!(["a.b", "*.c"]));
        let none = to_text(&render(&StsPoliciesReply::default(), false));
        assert_eq!(none, "No MTA-STS policy is cached.\n");
    }
}
