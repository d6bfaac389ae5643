//! The commands `show shaping`, `set shaping` and `reset shaping`.

mod render;

use std::net::IpAddr;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use convoy_proto::controllers::controllers_client::ControllersClient;
use convoy_proto::controllers::{
    ControllerFilter, ControllerScope, FixControllersRequest, ListControllersReply,
    ListControllersRequest, ListedController, ResetControllersRequest,
};
use convoy_proto::shaping::Limits;
use serde_json::json;
use tonic::Status;

pub(super) use self::render::{data, explain};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::commands::tenant::values;
use crate::error::Error;
use crate::format::parse_duration;
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show shaping
  mtactl show shaping gmail.com --history
  mtactl set shaping gmail.com --source 192.0.2.7 --msg-rate 600/m --for 2h
  mtactl set shaping gmail.com --sender shop.example --msg-rate 100/m
  mtactl reset shaping gmail.com

A source address, a sender domain or a recipient domain gets a controller when a provider first
throttles it in a queue with `adaptive-shaping yes`, or from `set shaping`. A domain also selects
the rollup that it belongs to. Unless an option selects controllers, `set shaping` limits each
source address, and `reset shaping` removes all of the provider's controllers.";

/// The number of controllers of each scope that `why` shows for a queue.
const MAX_EXPLAINED: u32 = 10;
/// Maximum size of a list of controllers with their adjustments.
const MAX_REPLY_BYTES: usize = 256 << 20;

/// The options that select the controllers of domains.
#[derive(Args, Debug)]
struct Domains {
    /// Only the limits of this sender domain; * matches any characters
    #[arg(long, value_name = "DOMAIN", group = "subject")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    sender: Option<String>,
    /// Only the limits of this recipient domain; * matches any characters
    #[arg(long, value_name = "DOMAIN", group = "subject")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    recipient: Option<String>,
}

/// Options of `show shaping`.
#[derive(Args, Debug)]
pub(crate) struct ShowShaping {
    /// A domain, a rollup or a pattern with *; all providers by default
    provider: Option<String>,
    #[command(flatten)]
    domains: Domains,
    /// List the last 20 changes of each limit, with their reasons
    #[arg(long)]
    history: bool,
    /// Maximum number of rows in each table, the most recently changed first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    maxitems: u32,
}

/// The controllers that `set shaping` and `reset shaping` change.
#[derive(Args, Debug)]
pub(crate) struct Controllers {
    /// A domain, a rollup or a pattern with *
    pub(crate) provider: String,
    /// Only the limits of this source address
    #[arg(long, value_name = "IP", group = "subject")]
    source: Option<IpAddr>,
    #[command(flatten)]
    domains: Domains,
}

/// `set shaping` needs one of these options.
const FIXED: [&str; 3] = ["msg_rate", "smtp_out", "duration"];

/// Options of `set shaping`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("fixed").args(FIXED).multiple(true).required(true))]
pub(crate) struct SetShaping {
    #[command(flatten)]
    pub(crate) controllers: Controllers,
    /// Recipient rate for each address or domain: 10/s, 600/m, 5000/h; by default unchanged
    #[arg(long, value_name = "RATE", value_parser = parse_hourly_rate)]
    msg_rate: Option<u64>,
    /// Connections from each address; the current limit by default
    #[arg(long, value_name = "N", conflicts_with_all = ["sender", "recipient"])]
    smtp_out: Option<u32>,
    /// Adapt again after this time: 30m, 12h, 4d; by default the limits stay until `reset shaping`
    #[arg(long = "for", value_name = "TIME", value_parser = parse_override_duration)]
    duration: Option<Duration>,
}

/// Options of `reset shaping`.
#[derive(Args, Debug)]
pub(crate) struct ResetShaping {
    #[command(flatten)]
    pub(crate) controllers: Controllers,
    /// Only the limit on the messages of a connection
    #[arg(long, group = "subject")]
    per_connection: bool,
}

fn parse_hourly_rate(text: &str) -> Result<u64, String> {
    let rate = values::rate(text).ok_or("expected 10/s, 600/m or 5000/h")?;
    Ok(rate.count.saturating_mul(3600) / rate.period_seconds)
}

/// A duration of zero would be sent as one without an end.
fn parse_override_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(parse_duration(text)?).filter(|time| time.as_secs() > 0);
    duration.ok_or_else(|| "the time must be at least 1s".to_owned())
}

impl Domains {
    fn into_filter(self, provider: String) -> ControllerFilter {
        let (scope, subject) = match (self.sender, self.recipient) {
            (Some(domain), _) => (ControllerScope::SenderDomain, domain),
            (None, Some(domain)) => (ControllerScope::RecipientDomain, domain),
            (None, None) => (ControllerScope::Unspecified, String::new()),
        };
        ControllerFilter { provider, scope: scope.into(), subject }
    }
}

impl Controllers {
    fn into_filter(self) -> ControllerFilter {
        let mut filter = self.domains.into_filter(self.provider);
        if let Some(source) = self.source {
            filter.set_scope(ControllerScope::SourceAddress);
            filter.subject = source.to_string();
        }
        filter
    }
}

fn client(connection: &Connection) -> ControllersClient<Connection> {
    ControllersClient::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES)
}

async fn list(
    connection: &Connection,
    filter: ControllerFilter,
    max_items: u32,
) -> Result<ListControllersReply, Status> {
    let request = ListControllersRequest { filter: Some(filter), max_items };
    Ok(client(connection).list(request).await?.into_inner())
}

pub(crate) async fn show(
    connection: &Connection,
    output: &Output,
    options: ShowShaping,
) -> CommandStatus {
    let filter = options.domains.into_filter(options.provider.unwrap_or_default());
    let reply = list(connection, filter, options.maxitems).await?;
    output.check_names_if(reply.controllers.is_empty());
    Ok(output.answer(&render::tables(&reply, options.history))?)
}

pub(crate) async fn set(
    connection: &Connection,
    output: &Output,
    options: SetShaping,
) -> CommandStatus {
    let filter = options.controllers.into_filter();
    let limits = Some(Limits { per_hour: options.msg_rate, connections: options.smtp_out });
    let duration_ms = options.duration.map_or(0, |time| time.as_secs().saturating_mul(1000));
    let request = FixControllersRequest { filter: Some(filter), limits, duration_ms };
    let reply = client(connection).fix(request).await?;
    // A mistyped domain gets a controller too.
    output.check_names_if(true);
    print_change(output, reply.get_ref().changed, "Fixed the limits of")
}

pub(crate) async fn reset(
    connection: &Connection,
    output: &Output,
    options: ResetShaping,
) -> CommandStatus {
    let mut filter = options.controllers.into_filter();
    if options.per_connection {
        filter.set_scope(ControllerScope::Connection);
    }
    let request = ResetControllersRequest { filter: Some(filter) };
    let reply = client(connection).reset(request).await?;
    print_change(output, reply.get_ref().changed, "Removed")
}

fn print_change(output: &Output, changed: u64, done: &str) -> CommandStatus {
    output.check_names_if(changed == 0);
    let text = match changed {
        0 => "Nothing was changed. `mtactl show shaping` lists the controllers.\n".to_owned(),
        _ => format!("{done} {changed} controller(s).\n"),
    };
    Ok(output.answer(&CommandOutput::data(text, json!({"changed": changed})))?)
}

/// The controllers that limit a queue, for `why`.
pub(super) async fn of_queue(
    connection: &Connection,
    queue: &str,
) -> Result<Vec<ListedController>, Error> {
    let filter = ControllerFilter { provider: queue.to_owned(), ..ControllerFilter::default() };
    Ok(list(connection, filter, MAX_EXPLAINED).await?.controllers)
}

#[cfg(test)]
mod tests {

    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn a_rate_is_converted_to_recipients_per_hour() {
        for (text, expected) in [("10/s", 36_000), ("600/min", 36_000), ("48/d", 2)] {
            assert_eq!(parse_hourly_rate(text), Ok(expected));
        }
        assert!(parse_hourly_rate("600").is_err());
    }

    #[test]
    fn a_command_selects_at_most_one_scope() {
        for (line, is_valid) in [
            ("show shaping --sender a", true),
            ("show shaping --sender a --recipient b", false),
            ("set shaping p --recipient a --msg-rate 1/s", true),
            ("set shaping p --sender a --smtp-out 1", false),
            ("set shaping p --sender a --source ::1 --for 1h", false),
            ("reset shaping p --per-connection", true),
            ("reset shaping p --per-connection --source ::1", false),
            ("reset shaping p --sender=", false),
        ] {
            let parsed = Cli::try_parse_from(["mtactl"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_valid, "{line}");
        }
    }
}
