//! `cluster authority`: the authority that certificates come from, and putting another one in its
//! place.

use clap::{Args, Subcommand};
use convoy_proto::admin as proto;
use convoy_proto::admin::cluster_authority_request::Step;
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::Done;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{Answer, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl cluster authority
  mtactl cluster authority replace
  mtactl cluster authority forget

Nodes and operators prove who they are by certificates of the cluster's own authority. `replace`
makes a new one, for instance when a disk of a node got into wrong hands: nodes learn to trust it,
then take their certificates from it, within seconds and without a gap. The former one is trusted
until `forget`; give operators elsewhere new credentials before that (mtactl cluster operator).
Without --yes, `forget` is refused while some have only the old ones.";

/// What to do with the authority.
#[derive(Args, Debug)]
pub(crate) struct Authority {
    #[command(subcommand)]
    what: Option<What>,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum What {
    /// Make a new authority and take all certificates of nodes from it
    #[command(after_help = "Examples:\n  mtactl cluster authority replace")]
    Replace,
    /// Trust the former authority no more; credentials and tokens that came from it end
    #[command(after_help = "Examples:\n  mtactl cluster authority forget\n  mtactl cluster \
                            authority forget --yes")]
    Forget {
        /// Forget it although credentials of operators end with it
        #[arg(long)]
        yes: bool,
    },
}

/// Does what the command line says.
pub(crate) async fn run(mut client: Client, output: &Output, what: Authority) -> Done {
    let step = match what.what {
        None => Step::Show,
        Some(What::Replace) => Step::Replace,
        Some(What::Forget { yes: true }) => Step::Forget,
        Some(What::Forget { yes: false }) => {
            let reply = ask(&mut client, Step::Show).await?;
            if !reply.operators.is_empty() {
                let answer = Answer::data(text(&reply), data(&reply));
                return Err(output.found(&answer, LOCKED_OUT));
            }
            Step::Forget
        }
    };
    let reply = ask(&mut client, step).await?;
    Ok(output.answer(&Answer::data(text(&reply), data(&reply)))?)
}

const LOCKED_OUT: &str = "Nothing was done: these operators would be locked out. To forget it \
                          nevertheless, add --yes.";

async fn ask(client: &mut Client, step: Step) -> Result<proto::ClusterAuthorityReply, Error> {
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
        let next = format!("A new authority was made {made}. It is used when all nodes trust it");
        return match waits.as_str() {
            "" => format!("{next}, in a moment.\n"),
            waits => format!("{next}; not yet: {waits}. Start them, or remove them.\n"),
        };
    }
    if reply.former_since_ms == 0 {
        return "One authority: all certificates come from it.\n".to_owned();
    }
    let since = time(reply.former_since_ms);
    let mut text =
        format!("The authority was replaced {since}. The former one is still trusted.\n");
    if waits.is_empty() {
        text += "All nodes have new certificates: `mtactl cluster authority forget` ends it.\n";
    } else {
        text += &format!("Without a new certificate yet: {waits}.\n");
    }
    if !reply.operators.is_empty() {
        let names: Vec<String> = reply.operators.iter().map(|name| plain(name)).collect();
        let names = names.join(", ");
        text += &format!("Credentials that end with it (mtactl cluster operator): {names}.\n");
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
    fn each_stage_says_what_comes_next() {
        let reply = |next, former, waits: &[u64]| proto::ClusterAuthorityReply {
            next_since_ms: next,
            former_since_ms: former,
            waits_for: waits.to_vec(),
            operators: vec!["anna".to_owned()],
            ..Default::default()
        };
        assert!(text(&reply(0, 0, &[])).starts_with("One authority"));
        assert!(text(&reply(5, 0, &[3])).contains("not yet: n3"));
        assert!(text(&reply(0, 5, &[2])).contains("Without a new certificate yet: n2"));
        let done = text(&reply(0, 5, &[]));
        assert!(done.contains("authority forget") && done.contains("anna"), "{done}");
    }
}
