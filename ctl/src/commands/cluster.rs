//! The `cluster` commands that bootstrap a cluster and admit nodes and operators. Membership and
//! leadership commands are in `members`.

pub(crate) mod audit;
mod ca;
mod members;
mod operators;
pub(crate) mod safe_to_stop;
mod upgrade;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Subcommand;
use convoy_proto::admin as proto;
use serde_json::json;

use super::CommandStatus;
use crate::client::Client;
use crate::format::{parse_duration, time, time_zoned};
use crate::output::{CommandOutput, Output};

const INIT_EXAMPLES: &str = "Examples:
  mtactl cluster init

The configuration must set cluster-listener, and also cluster-address if the listener's address is
not the one at which other nodes reach this node. The node keeps working during the bootstrap.";

const TOKEN_EXAMPLES: &str = "Examples:
  mtactl cluster token
  mtactl cluster token --ttl 15m
  mtactl cluster token --replaces n3

A token can be used once, to let one node join:
  mtad --config /etc/convoy/config --join mx1.example.com:2526 --token TOKEN";

/// Subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    #[command(flatten)]
    Members(members::Members),
    /// Bootstrap a cluster from this node, so that other nodes can join it
    #[command(after_help = INIT_EXAMPLES)]
    Init,
    /// Print a join token for a new node
    #[command(after_help = TOKEN_EXAMPLES)]
    Token {
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: Duration,
        /// Member that the new node replaces: n3
        #[arg(long, value_name = "NODE", value_parser = parse_node)]
        replaces: Option<u64>,
    },
    /// Issue, list or revoke credentials for running mtactl on another machine
    #[command(after_help = operators::EXAMPLES)]
    Operator(operators::Operator),
    /// Show or rotate the cluster's CA
    #[command(visible_alias = "ca", after_help = ca::EXAMPLES)]
    Authority(ca::Authority),
}

/// Parses a node id, written as `n3` or `3`.
pub(crate) fn parse_node(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix(['n', 'N']).unwrap_or(text);
    let number = digits.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("`{text}` is not a node id: write, for example, n3"))
}

/// Runs a `cluster` command.
pub(super) async fn run(client: Client, output: &Output, what: Cluster) -> CommandStatus {
    match what {
        Cluster::Members(what) => members::run(client, output, what).await,
        Cluster::Init => init(client, output).await,
        Cluster::Token { ttl, replaces } => token(client, output, ttl, replaces).await,
        Cluster::Operator(what) => operators::run(client, output, what).await,
        Cluster::Authority(what) => ca::run(client, output, what).await,
    }
}

async fn init(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.cluster_init(proto::ClusterInitRequest::default()).await?.into_inner();
    Ok(output.answer(&CommandOutput {
        text: String::new(),
        data: json!({"cluster": reply.cluster, "node": reply.node, "address": reply.address}),
        message: format!(
            "Cluster {} created. This is node n{}, reachable by other nodes at {}; run `mtactl \
             cluster token` to add the next node.",
            reply.cluster, reply.node, reply.address
        ),
    })?)
}

pub(super) async fn token(
    mut client: Client,
    output: &Output,
    ttl: Duration,
    replaces: Option<u64>,
) -> CommandStatus {
    let request =
        proto::ClusterTokenRequest { ttl_ms: millis(ttl), replaces: replaces.unwrap_or(0) };
    let reply = client.cluster_token(request).await?.into_inner();
    // A script needs the bare token on standard output. On a terminal, print a command line to
    // copy.
    let interactive = io::stdout().is_terminal() && !output.is_machine_readable();
    let token = if interactive { &reply.token } else { "TOKEN" };
    let advice = join_instructions(&reply, token);
    if interactive {
        return Ok(output.raw(&advice)?);
    }
    eprint!("{advice}");
    Ok(output.answer(&render_token(&reply))?)
}

fn join_instructions(reply: &proto::ClusterTokenReply, token: &str) -> String {
    format!(
        "Valid for one use, until {}. On the new node, with its own configuration and an empty \
         spool, run:\n  mtad --config FILE --join {} --token {token}\n",
        time(reply.expires_ms),
        reply.address
    )
}

fn render_token(reply: &proto::ClusterTokenReply) -> CommandOutput {
    CommandOutput {
        text: format!("{}\n", reply.token),
        data: json!({"token": reply.token, "expires": time_zoned(reply.expires_ms),
                     "address": reply.address}),
        message: String::new(),
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_parse_with_or_without_prefix() {
        for (text, node) in [("n3", Some(3)), ("3", Some(3)), ("n0", None), ("", None), ("x", None)]
        {
            assert_eq!(parse_node(text).ok(), node, "{text}");
        }
    }

    #[test]
    fn text_output_is_the_bare_token_and_json_adds_the_address() {
        let answer = render_token(&proto::ClusterTokenReply {
            token: "cj1-abc".to_owned(),
            expires_ms: 1,
            address: "mx1.example.com:2526".to_owned(),
        });
        assert_eq!(answer.text, "cj1-abc\n");
        assert_eq!(answer.data["token"], "cj1-abc");
        assert_eq!(answer.data["address"], "mx1.example.com:2526");
    }
}
