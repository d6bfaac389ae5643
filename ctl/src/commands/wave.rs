//! The `wave` commands, which show, end and begin waves of refusals.

use std::time::Duration;

use clap::Subcommand;
use convoy_proto::backlog::queue_states_client::QueueStatesClient;
use convoy_proto::backlog::{
    ConfirmWavesRequest, HoldReplyRequest, ListWavesReply, ListWavesRequest, WaveChangeReply,
};
use convoy_proto::waves::{Wave, WaveState};
use serde_json::{Value, json};

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::format::{millis, parse_duration, plain};
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl wave list
  mtactl wave release 3
  mtactl wave hold gmail.com --reply 'does not exist'

With `hold-failing-mail yes`, Convoy holds mail that has started to fail, although it works
elsewhere or has worked before. These commands call such a hold a wave.";

const LIST_EXAMPLES: &str = "Examples:
  mtactl wave list
  mtactl --json wave list";

const CONFIRM_EXAMPLES: &str = "Examples:
  mtactl wave confirm 3
  mtactl wave confirm closed.example

The wave's mail gets one last attempt. If it is refused again, it bounces and causes suppressions as
usual. A name selects every active wave that concerns its mail, also one of a whole rollup.";

const RELEASE_EXAMPLES: &str = "Examples:
  mtactl wave release 3
  mtactl wave release gmail.com

The wave's mail is tried again now, and a held node or source address sends again. If the mail gets
the same refusal, it stays queued and the hold resumes.";

const HOLD_EXAMPLES: &str = "Examples:
  mtactl wave hold gmail.com --reply 'does not exist'
  mtactl wave hold yahoo.rollup --reply 5.7.9 --tenant shop --for 2h

A domain in a shared queue selects only its own mail; name the rollup for all its domains. Mail that
has already bounced is not affected. Repeat the command with --for to change the end of a hold, or
end it with `wave confirm`.";

const CONFIRMED: &str = "The mail gets one last attempt, and bounces if it is refused again.";
const RELEASED: &str = "The mail is tried again, and the hold resumes if it is still refused.";
const HELD: &str = "Mail that is refused with this text now waits instead of bouncing.";

/// Subcommands of `wave`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the active and recent waves, with their replies and evidence
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// End a wave because its cause is repaired; bounces nothing
    #[command(after_help = RELEASE_EXAMPLES)]
    Release {
        /// The number of a wave, or a provider or recipient domain
        #[arg(value_name = "ID|PROVIDER")]
        target: String,
    },
    /// End a wave or a hold because its refusals are real
    #[command(after_help = CONFIRM_EXAMPLES)]
    Confirm {
        /// The number of a wave, or a provider or recipient domain
        #[arg(value_name = "ID|PROVIDER")]
        target: String,
    },
    /// Keep the mail that a provider refuses with a certain reply, instead of bouncing it
    #[command(after_help = HOLD_EXAMPLES)]
    Hold {
        /// A rollup or a recipient domain
        #[arg(value_name = "PROVIDER|DOMAIN")]
        target: String,
        /// Text that the reply contains, in any case
        #[arg(long, value_name = "TEXT")]
        reply: String,
        /// Only the mail of this tenant; '' for mail without a tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// End after this time, at most 7d; by default after refusal-wave-max-duration
        #[arg(long = "for", value_name = "TIME", value_parser = parse_hold_duration)]
        duration: Option<Duration>,
    },
}

/// A hold of length zero would be sent as one of the default length.
fn parse_hold_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(parse_duration(text)?).filter(|time| time.as_secs() > 0);
    duration.ok_or_else(|| "a hold lasts at least 1s".to_owned())
}

pub(crate) async fn run(connection: Connection, output: &Output, what: Command) -> CommandStatus {
    let mut client = QueueStatesClient::new(connection);
    let answer = match what {
        Command::List => listed(client.list_waves(ListWavesRequest {}).await?.get_ref()),
        Command::Confirm { ref target } | Command::Release { ref target } => {
            let reason = format!("no active wave matches {}", plain(target));
            let request = ConfirmWavesRequest { target: target.clone() };
            let reply = match what {
                Command::Confirm { .. } => client.confirm_waves(request).await?.into_inner(),
                _ => client.release_waves(request).await?.into_inner(),
            };
            output.check_names_if(reply.waves.is_empty());
            let bounces = reply.waves.iter().any(|it| it.state() == WaveState::Confirmed);
            changed(&reply, if bounces { CONFIRMED } else { RELEASED }, &reason)
        }
        Command::Hold { target, reply, tenant, duration } => {
            let duration_ms = duration.map_or(0, millis);
            let request = HoldReplyRequest { provider: target, text: reply, tenant, duration_ms };
            let reply = client.hold_reply(request).await?.into_inner();
            output.check_names_if(true);
            let reason = match has_active(&reply.waves) {
                true => "this reply is already held",
                false => "the hold has just ended; repeat the command",
            };
            changed(&reply, HELD, reason)
        }
    };
    Ok(output.answer(&answer)?)
}

fn has_active(waves: &[Wave]) -> bool {
    waves.iter().any(|wave| wave.state() == WaveState::Active)
}

fn render(waves: &[Wave]) -> CommandOutput {
    let text = waves.iter().flat_map(Wave::lines).map(|line| line + "\n").collect();
    CommandOutput::data(text, json!({"wave": waves.iter().map(Wave::data).collect::<Value>()}))
}

fn listed(ListWavesReply { waves, unavailable }: &ListWavesReply) -> CommandOutput {
    let mut answer = render(waves);
    answer.data["enabled"] = json!(unavailable.is_empty());
    if !has_active(waves) {
        answer.text += "No wave of refusals is active.\n";
    }
    if !unavailable.is_empty() {
        answer.text += &format!("Note: {unavailable}.\n");
    }
    answer
}

/// `reason` says why nothing was changed, if that is so.
fn changed(reply: &WaveChangeReply, done: &str, reason: &str) -> CommandOutput {
    let mut answer = render(&reply.waves);
    answer.data["changed"] = json!(reply.changed);
    answer.message =
        if reply.changed { done.to_owned() } else { format!("Nothing was changed: {reason}.") };
    answer
}
