//! `resolve --reply`, which shows how the running configuration reads an SMTP reply.

use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{ExplainReplyRequest, ReplyExplanation};
use serde_json::json;

use super::Resolve;
use crate::client::Connection;
use crate::commands::{CommandStatus, split_queue};
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(crate) async fn explain(
    connection: Connection,
    output: &Output,
    options: &Resolve,
) -> CommandStatus {
    let (domain, vmta) = split_queue(&options.queue);
    let (reply, echoes) = (options.reply.clone().unwrap_or_default(), options.echo.clone());
    let request = ExplainReplyRequest { domain, vmta, reply, echoes, ..Default::default() };
    let reply = DeferralsClient::new(connection).explain_reply(request).await?;
    Ok(output.answer(&present(reply.get_ref()))?)
}

fn present(explanation: &ReplyExplanation) -> CommandOutput {
    let ReplyExplanation {
        queue, cause, scope, temporary, entry, masked, pattern, actions, ..
    } = explanation;
    let kind = if *temporary { "temporary" } else { "permanent" };
    let origin = if masked.is_empty() { "configured" } else { "built in" };
    let source = if entry.is_empty() { "none".to_owned() } else { format!("{entry} ({origin})") };
    let lines = [
        ("queue", queue),
        ("cause", &format!("{cause} ({kind})")),
        ("scope", scope),
        ("read as", masked),
        ("entry", &source),
        ("pattern", pattern),
        ("action", &actions.join(", ")),
    ];
    let lines = lines.iter().filter(|(_, value)| !value.is_empty());
    let text: Vec<_> = lines.map(|(name, value)| format!("{name:<9}{}\n", plain(value))).collect();
    let data = json!({
        "queue": queue,
        "cause": cause,
        "scope": scope,
        "temporary": temporary,
        "masked": masked,
        "entry": entry,
        "pattern": pattern,
        "action": actions,
    });
    CommandOutput::data(text.concat(), data)
}
