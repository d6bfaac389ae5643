//! The `events` command, which prints the event stream as JSON lines.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_schema::admin::{AcctEvent, EventsRequest};
use tonic::{Code, Status};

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
    let mut after = options.after.unwrap_or_default();
    let request =
        EventsRequest { after: after.clone(), page_size: PAGE_SIZE, wait_ms: 0, follow: true };
    let mut pages = client.events(request).await?.into_inner();
    loop {
        let page = pages.message().await.map_err(|status| interrupted(status, &after))?;
        let page = page.ok_or_else(truncated_reply)?;
        output.raw(&page.events.iter().map(line).collect::<String>())?;
        if !page.more && !options.follow {
            return Ok(());
        }
        after = page.position;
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
