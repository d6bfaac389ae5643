//! The `cluster` commands that bootstrap a cluster and admit nodes and operators. Membership and
//! leadership commands are in `members`.

pub(crate) mod audit;
mod ca;
mod init;
pub(crate) mod members;
mod operators;
pub(crate) mod safe_to_stop;
mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use convoy_schema::admin as proto;
use serde_json::json;

use super::CommandStatus;
use crate::client::Client;
use crate::format::{parse_duration, time, time_zoned};
use crate::output::{CommandOutput, Output};

const INIT_EXAMPLES: &str = "Examples:
  mtactl cluster init --config /etc/convoy/config
  mtactl cluster init

With --config, the shared settings of the file become the cluster's configuration, as with `mtactl
config push --shared-part FILE`. The file is checked first, and is not changed.

The configuration must set cluster-listener, and also cluster-address if the listener's address is
not the one at which other nodes reach this node. The node keeps working during the bootstrap.";

const TOKEN_EXAMPLES: &str = "Examples:
  mtactl cluster token
  mtactl cluster token --count 2
  mtactl cluster token --ttl 15m
  mtactl cluster token --replaces n3

A token can be used once, to let one node join. The first command below configures a new node, and
the second starts a node that has a configuration:
  mtad init --join mx1.example.com:2526 --token TOKEN --host-name mx2.example.com --out /etc/convoy
  mtad --config /etc/convoy/config --join mx1.example.com:2526 --token TOKEN";

/// Subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    #[command(flatten)]
    Members(members::Members),
    /// Bootstrap a cluster from this node, so that other nodes can join it
    #[command(after_help = INIT_EXAMPLES)]
    Init {
        /// Also push the shared settings of this configuration file
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Print a join token for a new node
    #[command(after_help = TOKEN_EXAMPLES)]
    Token {
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: Duration,
        /// Member that the new node replaces: n3
        #[arg(long, value_name = "NODE", value_parser = parse_node)]
        replaces: Option<u64>,
        /// Number of tokens to print, one per line; at most 64
        #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "replaces")]
        #[arg(value_parser = clap::value_parser!(u8).range(1..=64))]
        count: u8,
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
        Cluster::Init { config } => init::run(client, output, config.as_deref()).await,
        Cluster::Token { ttl, replaces, count } => {
            tokens(client, output, ttl, replaces, count).await
        }
        Cluster::Operator(what) => operators::run(client, output, what).await,
        Cluster::Authority(what) => ca::run(client, output, what).await,
    }
}

pub(super) async fn tokens(
    mut client: Client,
    output: &Output,
    ttl: Duration,
    replaces: Option<u64>,
    count: u8,
) -> CommandStatus {
    let request =
        proto::ClusterTokenRequest { ttl_ms: millis(ttl), replaces: replaces.unwrap_or(0) };
    let first = client.cluster_token(request).await?.into_inner();
    let mut tokens = vec![first.token.clone()];
    for _ in 1..count {
        tokens.push(client.cluster_token(request).await?.into_inner().token);
    }
    // A script needs the bare tokens on standard output, and nothing else.
    eprint!("{}", join_instructions(&first));
    Ok(output.answer(&render_tokens(&first, &tokens))?)
}

fn join_instructions(reply: &proto::ClusterTokenReply) -> String {
    let address = &reply.address;
    format!(
        "Each token admits one node with an empty spool, until {}. To configure a new node:\n  \
         mtad init --join {address} --token TOKEN --host-name NAME --out /etc/convoy\n\
         To start a node that has its own configuration:\n  \
         mtad --config FILE --join {address} --token TOKEN\n",
        time(reply.expires_ms)
    )
}

fn render_tokens(first: &proto::ClusterTokenReply, tokens: &[String]) -> CommandOutput {
    CommandOutput {
        text: format!("{}\n", tokens.join("\n")),
        data: json!({"token": first.token, "tokens": tokens,
                     "expires": time_zoned(first.expires_ms), "address": first.address}),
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
    fn text_output_is_the_bare_tokens_and_json_adds_the_address() {
        let first = proto::ClusterTokenReply {
            token: "cj1-abc".to_owned(),
            expires_ms: 1,
            address: "mx1.example.com:2526".to_owned(),
        };
        let answer = render_tokens(&first, &["cj1-abc".to_owned(), "cj1-def".to_owned()]);
        assert_eq!(answer.text, "cj1-abc\ncj1-def\n");
        assert_eq!(answer.data["tokens"][1], "cj1-def");
        assert_eq!(answer.data["token"], "cj1-abc");
        assert_eq!(answer.data["address"], "mx1.example.com:2526");
    }
}
