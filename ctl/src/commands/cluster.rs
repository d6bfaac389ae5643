//! `cluster …`: making a cluster, and letting nodes and operators into it; the rest is in `members`.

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

use super::Done;
use crate::client::Client;
use crate::format::{parse_duration, time, time_zoned};
use crate::output::{Answer, Output};

const INIT_EXAMPLES: &str = "Examples:
  mtactl cluster init

The configuration must name a cluster-listener, and a cluster-address where that does not say how
others reach it. The node goes on working meanwhile.";

const TOKEN_EXAMPLES: &str = "Examples:
  mtactl cluster token
  mtactl cluster token --ttl 15m
  mtactl cluster token --replaces n3

A token lets one node join, once:
  mtad --config /etc/convoy/config --join mx1.example.com:2526 --token TOKEN";

/// What to do with the cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    #[command(flatten)]
    Members(members::Members),
    /// Make a cluster of this node, which others can join then
    #[command(after_help = INIT_EXAMPLES)]
    Init,
    /// Print a token with which a new node joins
    #[command(after_help = TOKEN_EXAMPLES)]
    Token {
        /// How long it is good
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: Duration,
        /// Member whose place the new node takes: n3
        #[arg(long, value_name = "NODE", value_parser = parse_node)]
        replaces: Option<u64>,
    },
    /// Print credentials for mtactl on another machine, list them, take them back
    #[command(after_help = operators::EXAMPLES)]
    Operator(operators::Operator),
    /// Show the authority that certificates come from, or put a new one in its place
    #[command(after_help = ca::EXAMPLES)]
    Authority(ca::Authority),
}

/// `n3` or `3`.
pub(crate) fn parse_node(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix(['n', 'N']).unwrap_or(text);
    let number = digits.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("`{text}` is no node: write for instance n3"))
}

/// Does what the command line says.
pub(super) async fn run(client: Client, output: &Output, what: Cluster) -> Done {
    match what {
        Cluster::Members(what) => members::run(client, output, what).await,
        Cluster::Init => init(client, output).await,
        Cluster::Token { ttl, replaces } => token(client, output, ttl, replaces).await,
        Cluster::Operator(what) => operators::run(client, output, what).await,
        Cluster::Authority(what) => ca::run(client, output, what).await,
    }
}

async fn init(mut client: Client, output: &Output) -> Done {
    let reply = client.cluster_init(proto::ClusterInitRequest::default()).await?.into_inner();
    Ok(output.answer(&Answer {
        text: String::new(),
        data: json!({"cluster": reply.cluster, "node": reply.node, "address": reply.address}),
        message: format!(
            "Cluster {} made. This is node n{}, at {} for the others; `mtactl cluster token` lets \
             the next one in.",
            reply.cluster, reply.node, reply.address
        ),
    })?)
}

pub(super) async fn token(
    mut client: Client,
    output: &Output,
    ttl: Duration,
    replaces: Option<u64>,
) -> Done {
    let request =
        proto::ClusterTokenRequest { ttl_ms: millis(ttl), replaces: replaces.unwrap_or(0) };
    let reply = client.cluster_token(request).await?.into_inner();
    // A script takes standard output as it is; a person wants to copy a line.
    let copied = io::stdout().is_terminal() && !output.is_for_programs();
    let token = if copied { &reply.token } else { "TOKEN" };
    let advice = advice(&reply, token);
    if copied {
        return Ok(output.raw(&advice)?);
    }
    eprint!("{advice}");
    Ok(output.answer(&shown(&reply))?)
}

fn advice(reply: &proto::ClusterTokenReply, token: &str) -> String {
    format!(
        "Good once, until {}. On the new node, with a configuration of its own and an empty \
         spool:\n  mtad --config FILE --join {} --token {token}\n",
        time(reply.expires_ms),
        reply.address
    )
}

fn shown(reply: &proto::ClusterTokenReply) -> Answer {
    Answer {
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
    fn nodes_are_named_by_number() {
        for (text, node) in [("n3", Some(3)), ("3", Some(3)), ("n0", None), ("", None), ("x", None)]
        {
            assert_eq!(parse_node(text).ok(), node, "{text}");
        }
    }

    #[test]
    fn a_token_stands_alone_for_people_and_with_its_place_for_scripts() {
        let answer = shown(&proto::ClusterTokenReply {
            token: "cj1-abc".to_owned(),
            expires_ms: 1,
            address: "mx1.example.com:2526".to_owned(),
        });
        assert_eq!(answer.text, "cj1-abc\n");
        assert_eq!(answer.data["token"], "cj1-abc");
        assert_eq!(answer.data["address"], "mx1.example.com:2526");
    }
}
