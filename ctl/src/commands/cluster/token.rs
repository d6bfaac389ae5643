//! Join tokens, for `cluster token` and `cluster replace`.

use std::time::Duration;

use convoy_proto::admin as proto;
use serde_json::json;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{millis, time, time_zoned};
use crate::output::{CommandOutput, Output};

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
        "Each token admits one node, until {}. To configure a new node:\n  \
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

#[cfg(test)]
mod tests {
    use super::*;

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
