//! The `cluster authority` command, which shows or rotates the cluster's CA.

use clap::{Args, Subcommand};
use convoy_proto::admin as proto;
use convoy_proto::admin::cluster_authority_request::Step;
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl cluster authority
  mtactl cluster authority replace
  mtactl cluster authority forget

Nodes and operators authenticate with certificates issued by the cluster's own CA. `replace` creates
a new CA, for example after a node's disk has been stolen. The nodes first trust the new CA and then
get certificates from it, within seconds and without downtime. The previous CA stays trusted until
`forget`; before that, issue new credentials to remote operators (mtactl cluster operator). While
any operator has only old credentials, `forget` requires --yes.";

/// Options of `cluster authority`.
#[derive(Args, Debug)]
pub(crate) struct Authority {
    #[command(subcommand)]
    what: Option<AuthorityCommand>,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum AuthorityCommand {
    /// Create a new CA and reissue all node certificates from it
    #[command(after_help = "Examples:\n  mtactl cluster authority replace")]
    Replace,
    /// Stop trusting the previous CA; the credentials and join tokens it issued become invalid
    #[command(after_help = "Examples:\n  mtactl cluster authority forget\n  mtactl cluster \
                            authority forget --yes")]
    Forget {
        /// Proceed even if this invalidates the credentials of operators
        #[arg(long)]
        yes: bool,
    },
}

/// Runs a `cluster authority` command.
pub(crate) async fn run(mut client: Client, output: &Output, what: Authority) -> CommandStatus {
    let step = match what.what {
        None => Step::Show,
        Some(AuthorityCommand::Replace) => Step::Replace,
        Some(AuthorityCommand::Forget { yes: true }) => Step::Forget,
        Some(AuthorityCommand::Forget { yes: false }) => {
            let reply = request_step(&mut client, Step::Show).await?;
            if !reply.operators.is_empty() {
                let answer = CommandOutput::data(text(&reply), data(&reply));
                return Err(output.fail_with(&answer, LOCKED_OUT));
            }
            Step::Forget
        }
    };
    let reply = request_step(&mut client, step).await?;
    Ok(output.answer(&CommandOutput::data(text(&reply), data(&reply)))?)
}

const LOCKED_OUT: &str = "Nothing was done: these operators would be locked out. To forget the previous CA anyway, \
     add --yes.";

async fn request_step(
    client: &mut Client,
    step: Step,
) -> Result<proto::ClusterAuthorityReply, Error> {
    let request = proto::ClusterAuthorityRequest { step: step.into() };
    Ok(client.cluster_authority(request).await?.into_inner())
}

fn nodes(reply: &proto::ClusterAuthorityReply) -> Vec<String> {
    reply.waits_for.iter().map(|node| format!("n{node}")).collect()
}

fn text(reply: &proto::ClusterAuthorityReply) -> String {
    let waits = nodes(reply).join(" ");
    if reply.next_since_ms != 0 {
        let made = time(reply.next_since_ms);
        let next = format!("A new CA was created {made}. It takes effect when all nodes trust it");
        return match waits.as_str() {
            "" => format!("{next}, in a moment.\n"),
            waits => format!("{next}; waiting for: {waits}. Start or remove these nodes.\n"),
        };
    }
    if reply.former_since_ms == 0 {
        return "The cluster has one CA, which issued all certificates.\n".to_owned();
    }
    let since = time(reply.former_since_ms);
    let mut text = format!("The CA was replaced {since}. The previous CA is still trusted.\n");
    if waits.is_empty() {
        text +=
            "All nodes have new certificates: run `mtactl cluster authority forget` to finish.\n";
    } else {
        text += &format!("Nodes without a new certificate yet: {waits}.\n");
    }
    if !reply.operators.is_empty() {
        let names: Vec<String> = reply.operators.iter().map(|name| plain(name)).collect();
        let names = names.join(", ");
        text += &format!(
            "Credentials that depend on the previous CA (mtactl cluster operator): {names}.\n"
        );
    }
    text
}

fn data(reply: &proto::ClusterAuthorityReply) -> Value {
    let at = |ms: u64| if ms == 0 { Value::Null } else { time_zoned(ms).into() };
    json!({
        "cluster": reply.cluster,
        "nextSince": at(reply.next_since_ms),
        "formerSince": at(reply.former_since_ms),
        "waitsFor": nodes(reply),
        "operators": reply.operators,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rotation_stage_names_the_next_step() {
        let reply = |next, former, waits: &[u64]| proto::ClusterAuthorityReply {
            next_since_ms: next,
            former_since_ms: former,
            waits_for: waits.to_vec(),
            operators: vec!["anna".to_owned()],
            ..Default::default()
        };
        assert!(text(&reply(0, 0, &[])).starts_with("The cluster has one CA"));
        assert!(text(&reply(5, 0, &[3])).contains("waiting for: n3"));
        assert!(text(&reply(0, 5, &[2])).contains("Nodes without a new certificate yet: n2"));
        let done = text(&reply(0, 5, &[]));
        assert!(done.contains("authority forget") && done.contains("anna"), "{done}");
    }
}
