//! The `show senders` command.

use clap::{Args, ValueEnum};
use convoy_proto::senders::senders_client::SendersClient;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest, Sender, SenderKind};
use serde_json::{Value, json};

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::format::{or_dash, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show senders
  mtactl show senders --by user --maxitems 100

Shows who has submitted mail to the cluster in the last hour. Senders that submit far more than
usual come first, then the others by their last minute. All numbers are of recipients.

Columns:
  minute, hour         accepted in the last minute and in the last hour
  usual                the average of the last week, before the current burst
  bounced, complaints  in the last hour; an API key's bounces count for its tenant and client";

/// Options of `show senders`.
#[derive(Args, Debug)]
pub(crate) struct ShowSenders {
    /// Show only senders of this kind
    #[arg(long, value_name = "KIND")]
    by: Option<Kind>,
    /// Maximum number of senders to show
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    maxitems: u32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// SMTP users
    User,
    /// API keys that `mtactl apikey` has created
    Apikey,
    /// Tenants
    Tenant,
    /// The addresses of clients that are not logged in as SMTP users
    Client,
}

pub(crate) fn client(connection: &Connection) -> SendersClient<Connection> {
    SendersClient::new(connection.clone())
}

pub(crate) async fn show(
    connection: &Connection,
    output: &Output,
    ShowSenders { by, maxitems }: ShowSenders,
) -> CommandStatus {
    let kind = match by {
        None => SenderKind::Unspecified,
        Some(Kind::User) => SenderKind::User,
        Some(Kind::Apikey) => SenderKind::ApiKey,
        Some(Kind::Tenant) => SenderKind::Tenant,
        Some(Kind::Client) => SenderKind::Client,
    };
    let request = ListSendersRequest { kind: kind.into(), max_items: maxitems };
    let reply = client(connection).list(request).await?.into_inner();
    Ok(output.answer(&render(&reply))?)
}

fn render(reply: &ListSendersReply) -> CommandOutput {
    let ListSendersReply { senders, total, usual_since_ms, warning } = reply;
    let mut lines = Vec::new();
    if senders.is_empty() {
        lines.push("No mail was submitted in the last hour.".to_owned());
    } else {
        lines.push(format!(
            "{} of {total} senders shown. The usual rates are averages since {}.",
            senders.len(),
            time(*usual_since_ms)
        ));
        lines.push("Bounced includes remote bounces.".to_owned());
    }
    if let Some(first) = senders.first().filter(|first| first.is_unusual()) {
        lines.push(format!("The {}.\nIf this is spam: {}", first.finding(), first.next_step()));
    }
    if !warning.is_empty() {
        lines.push(format!("Warning: {}.", plain(warning)));
    }
    let data = json!({
        "sender": senders.iter().map(data).collect::<Vec<_>>(),
        "shown": senders.len(),
        "total": total,
        "usualSince": time_zoned(*usual_since_ms),
        "warning": warning,
    });
    let table = if senders.is_empty() { String::new() } else { table(senders) };
    CommandOutput::data(format!("{table}{}\n", lines.join("\n")), data)
}

fn table(senders: &[Sender]) -> String {
    Columns::of(senders)
        .left("kind", |sender| sender.kind().name())
        .left("name", |sender| &sender.name)
        .left("tenant", |sender| or_dash(&sender.tenant))
        .right("minute", |sender| sender.last_minute)
        .right("usual", |sender| sender.usual())
        .right("hour", |sender| sender.last_hour)
        .right("bounced", |sender| {
            or_dash(&sender.bounced.map(|count| count.to_string()).unwrap_or_default())
        })
        .right("complaints", |sender| sender.complaints)
        .left("state", |sender| sender.state())
        .text()
}

fn data(sender: &Sender) -> Value {
    json!({
        "kind": sender.kind().name(),
        "name": sender.name,
        "tenant": sender.tenant,
        "lastMinute": sender.last_minute,
        "usualPerHour": sender.usual_per_hour,
        "unusual": sender.is_unusual(),
        "unusualSince": time_zoned(sender.unusual_since_ms),
        "lastHour": sender.last_hour,
        "bounced": sender.bounced,
        "complaints": sender.complaints,
        "stopped": sender.stopped,
        "paused": sender.paused,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use crate::output::to_text;

    #[test]
    fn the_first_unusual_sender_gets_one_next_step() {
        let (kind, name) = (SenderKind::User.into(), "a b".to_owned());
        let quiet = Sender { kind, name, usual_per_hour: Some(1200), ..Sender::default() };
        let unusual = Sender { unusual_since_ms: 1000, ..quiet.clone() };
        let text = |sender| {
            let senders = vec![sender];
            to_text(&render(&ListSendersReply { senders, total: 3, ..Default::default() }))
        };
        assert!(text(unusual.clone()).ends_with("If this is spam: mtactl user revoke 'a b'\n"));
        assert!(
            text(Sender { stopped: true, ..unusual }).contains("delete --user 'a b' --dry-run")
        );
        let quiet = text(quiet);
        assert!(quiet.contains("includes remote bounces"), "{quiet}");
        assert!(quiet.contains("20/min") && quiet.contains("1 of 3") && !quiet.contains("spam"));
    }

    #[test]
    fn the_new_commands_and_options_leave_the_released_abbreviations_valid() {
        for line in [
            "show sen --by apikey",
            "show se a.example",
            "list --u",
            "delete --user app",
            "reroute --user app --to b",
            "user r app",
            "user re app",
            "user restore app",
        ] {
            let parsed = Cli::read(["mtactl"].into_iter().chain(line.split(' ')));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}
