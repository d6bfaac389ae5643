//! The `events` command, which prints the event stream as JSON lines.

use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::admin::{AcctEvent, EventPage, EventsRequest};
use convoy_proto::format::plain;
use tonic::{Code, Response, Status, Streaming};

use crate::client::Client;
use crate::commands::{CommandStatus, truncated_reply};
use crate::error::Error;
use crate::output::Output;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl events
  mtactl events --follow --after end
  mtactl events --follow --after 5f0c1a9e33b2d874-1042

Each line is a JSON object with the keys position and record, also with --json or --xml. To
continue after an interruption, at any node, pass the position of the last line that you have
processed. The command fails if records after that position are no longer stored.

The stream needs an <acct-file> section with `event-stream yes`.";

const PAGE_SIZE: u32 = 1000;
/// The key of the response metadata that says why recent events may be missing. Unlike the field
/// `lag`, it also comes from nodes before 0.5.0.
const WARNING_KEY: &str = "convoy-warning";
/// How often a reader that follows the stream asks for the warning, and how often while it lasts.
const LAG_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Options of `events`.
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Start after this position, or with `end` after the newest record; by default at the oldest
    #[arg(long, value_name = "POSITION", value_parser = NonEmptyStringValueParser::new())]
    after: Option<String>,
    /// Keep printing records as they arrive
    #[arg(long)]
    follow: bool,
}

pub(crate) async fn events(mut client: Client, output: &Output, options: Events) -> CommandStatus {
    let after = options.after.unwrap_or_default();
    let request =
        EventsRequest { after: after.clone(), page_size: PAGE_SIZE, wait_ms: 0, follow: true };
    let response = client.events(request).await?;
    let is_behind = warn(&response);
    tokio::select! {
        printed = print(response.into_inner(), output, after, options.follow) => printed,
        never = watch_lag(client, is_behind), if options.follow => match never {},
    }
}

async fn print(
    mut pages: Streaming<EventPage>,
    output: &Output,
    mut after: String,
    follow: bool,
) -> CommandStatus {
    loop {
        let page = pages.message().await.map_err(|status| interrupted(status, &after))?;
        let page = page.ok_or_else(truncated_reply)?;
        output.raw(&page.events.iter().map(line).collect::<String>())?;
        if !page.more && !follow {
            return Ok(());
        }
        after = page.position;
    }
}

/// Prints the warning of a response to standard error. Returns false if it has none.
pub(super) fn warn<T>(response: &Response<T>) -> bool {
    let warning = response.metadata().get(WARNING_KEY).and_then(|text| text.to_str().ok());
    warning.inspect(|text| eprintln!("mtactl: warning: {}", plain(text))).is_some()
}

/// Reports when the stream falls behind and catches up. A call has metadata only at its start, so
/// this makes calls of its own.
async fn watch_lag(mut client: Client, mut is_behind: bool) -> Infallible {
    let request = EventsRequest { after: "end".into(), page_size: 1, wait_ms: 0, follow: false };
    loop {
        tokio::time::sleep(if is_behind { WARNING_INTERVAL } else { LAG_INTERVAL }).await;
        // The main call reports a failure.
        let Ok(response) = client.events(request.clone()).await else { continue };
        if std::mem::replace(&mut is_behind, warn(&response)) && !is_behind {
            eprintln!("mtactl: the events are up to date again");
        }
    }
}

/// Says how to continue, if the node or the collector has gone away.
fn interrupted(status: Status, after: &str) -> Error {
    let reason = match status.code() {
        Code::Unavailable => status.message(),
        Code::Unknown | Code::Internal | Code::Cancelled => "the connection to mtad broke",
        _ => return status.into(),
    };
    match after {
        "" => Error::Local(reason.to_owned()),
        _ => Error::Local(format!("{reason}: continue at any node with --after {after}")),
    }
}

fn line(AcctEvent { position, record }: &AcctEvent) -> String {
    format!("{{\"position\":\"{position}\",\"record\":{record}}}\n")
}
