//! The commands `show shaping`, `set shaping` and `reset shaping`.

use std::net::IpAddr;
use std::time::Duration;

use clap::{ArgGroup, Args};
use convoy_schema::shaping::{
    Adjustment, Controller, FixRequest, Limits, ResetRequest, ShowReply, ShowRequest,
};
use convoy_schema::shaping_text::{self as text, UNTIL_RESET};
use serde_json::{Value, json};
use tonic::Code;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::commands::tenant::values;
use crate::error::Error;
use crate::format::{parse_duration, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show shaping
  mtactl show shaping gmail.com --history
  mtactl set shaping gmail.com --source 192.0.2.7 --msg-rate 600/m --for 2h
  mtactl reset shaping gmail.com

A provider and source address get a controller when the provider first throttles a queue with
`adaptive-shaping yes`. A domain also selects the rollup that it belongs to.";

/// Options of `show shaping`.
#[derive(Args, Debug)]
pub(crate) struct ShowShaping {
    /// A domain, a rollup or a pattern with *; all providers by default
    provider: Option<String>,
    /// List the last 20 adjustments of each controller, with their evidence
    #[arg(long)]
    history: bool,
    /// Maximum number of controllers to show, the most recently adjusted first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    maxitems: u32,
}

/// The controllers that `set shaping` and `reset shaping` change.
#[derive(Args, Debug)]
pub(crate) struct Controllers {
    /// A domain, a rollup or a pattern with *
    provider: String,
    /// Only this source address; all of the provider's by default
    #[arg(long, value_name = "IP")]
    source: Option<IpAddr>,
}

/// `set shaping` needs one of these options.
const FIXED: [&str; 3] = ["msg_rate", "smtp_out", "duration"];

/// Options of `set shaping`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("fixed").args(FIXED).multiple(true).required(true))]
pub(crate) struct SetShaping {
    #[command(flatten)]
    controllers: Controllers,
    /// Recipients from each address: 10/s, 600/m, 5000/h; the current limit by default
    #[arg(long, value_name = "RATE", value_parser = parse_hourly_rate)]
    msg_rate: Option<u64>,
    /// Connections from each address; the current limit by default
    #[arg(long, value_name = "N")]
    smtp_out: Option<u32>,
    /// Adapt again after this time: 30m, 12h, 4d; by default the limits stay until `reset shaping`
    #[arg(long = "for", value_name = "TIME", value_parser = parse_override_duration)]
    duration: Option<Duration>,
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

impl Controllers {
    fn into_texts(self) -> (String, String) {
        (self.provider, self.source.map(|source| source.to_string()).unwrap_or_default())
    }
}

pub(crate) async fn show(
    mut client: Client,
    output: &Output,
    options: ShowShaping,
) -> CommandStatus {
    let provider = options.provider.unwrap_or_default();
    let reply = client.shaping(ShowRequest { provider, max_items: options.maxitems }).await?;
    Ok(output.answer(&render(reply.get_ref(), options.history))?)
}

pub(crate) async fn set(mut client: Client, output: &Output, options: SetShaping) -> CommandStatus {
    let (provider, source) = options.controllers.into_texts();
    let limits = Some(Limits { per_hour: options.msg_rate, connections: options.smtp_out });
    let duration_ms = options.duration.map_or(0, |time| time.as_secs().saturating_mul(1000));
    let reply = client.fix_shaping(FixRequest { provider, source, limits, duration_ms }).await?;
    print_change(output, reply.get_ref().changed, "Fixed the limits of")
}

pub(crate) async fn reset(
    mut client: Client,
    output: &Output,
    which: Controllers,
) -> CommandStatus {
    let (provider, source) = which.into_texts();
    let reply = client.reset_shaping(ResetRequest { provider, source }).await?;
    print_change(output, reply.get_ref().changed, "Removed")
}

fn print_change(output: &Output, changed: u64, done: &str) -> CommandStatus {
    let text = match changed {
        0 => "Nothing was changed. `mtactl show shaping` lists the controllers.\n".to_owned(),
        _ => format!("{done} {changed} controller(s).\n"),
    };
    Ok(output.answer(&CommandOutput::data(text, json!({"changed": changed})))?)
}

/// The controllers that limit a queue, for `why`. An older node has none.
pub(super) async fn of_queue(client: &mut Client, queue: &str) -> Result<Vec<Controller>, Error> {
    match client.shaping(ShowRequest { provider: queue.to_owned(), max_items: 10 }).await {
        Ok(reply) => Ok(reply.into_inner().controllers),
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
            Ok(Vec::new())
        }
        Err(status) => Err(status.into()),
    }
}

/// The lines of `why` for a controller.
pub(super) fn explain(controller: &Controller) -> [String; 3] {
    let Controller { provider, source, reply, .. } = controller;
    let which = format!("{} --source {source}", plain(provider));
    let command = match controller.limits.and_then(|limits| limits.per_hour) {
        _ if controller.fixed_until > 0 => format!("to adapt again: mtactl reset shaping {which}"),
        Some(_) => format!("to override: mtactl set shaping {which} --msg-rate RATE"),
        None => format!("to override: mtactl set shaping {which} --smtp-out N"),
    };
    [
        format!("adaptive shaping {}", plain(&text::summary(controller))),
        format!("  last cut after: {}", plain(reply)),
        format!("  {command}"),
    ]
}

fn state(controller: &Controller) -> String {
    match controller.fixed_until {
        0 | UNTIL_RESET => text::state(controller).to_owned(),
        until => format!("fixed until {}", time(until)),
    }
}

fn render(reply: &ShowReply, with_history: bool) -> CommandOutput {
    let mut table = Table::new(&[
        ("provider", Align::Left),
        ("source", Align::Left),
        ("state", Align::Left),
        ("msg-rate", Align::Right),
        ("smtp-out", Align::Right),
        ("since", Align::Left),
        ("evidence", Align::Left),
    ]);
    for controller in &reply.controllers {
        let count = if with_history { usize::MAX } else { 1 };
        for (age, adjustment) in controller.adjustments.iter().rev().take(count).enumerate() {
            let Limits { per_hour, connections } = adjustment.limits.unwrap_or_default();
            table.row([
                plain(&controller.provider),
                controller.source.clone(),
                if age == 0 { state(controller) } else { String::new() },
                text::rate(per_hour),
                text::connections(connections),
                time(adjustment.at),
                plain(&adjustment.evidence),
            ]);
        }
    }
    let (shown, total) = (reply.controllers.len(), reply.total);
    let controllers: Vec<_> = reply.controllers.iter().map(data).collect();
    let data =
        json!({"title": "shaping", "controller": controllers, "shown": shown, "total": total});
    CommandOutput::data(table.text() + &format!("{shown} of {total} controllers shown.\n"), data)
}

pub(super) fn data(controller: &Controller) -> Value {
    let adjustment = |one: &Adjustment| {
        let Limits { per_hour, connections } = one.limits.unwrap_or_default();
        json!({"time": time_zoned(one.at), "perHour": per_hour, "connections": connections,
               "evidence": one.evidence})
    };
    let Limits { per_hour, connections } = controller.limits.unwrap_or_default();
    let until = Some(controller.fixed_until).filter(|until| (1..UNTIL_RESET).contains(until));
    json!({
        "provider": controller.provider,
        "source": controller.source,
        "state": text::state(controller),
        "perHour": per_hour,
        "connections": connections,
        "fixedUntil": until.map(time_zoned),
        "reply": controller.reply,
        "adjustment": controller.adjustments.iter().map(adjustment).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_converted_to_recipients_per_hour() {
        for (text, expected) in [("10/s", 36_000), ("600/min", 36_000), ("48/d", 2)] {
            assert_eq!(parse_hourly_rate(text), Ok(expected));
        }
        assert!(parse_hourly_rate("600").is_err());
    }
}
