//! The `notify` commands, which test the targets of notifications and silence findings.

use std::time::Duration;

use clap::{Args, Subcommand};
use convoy_proto::admin::OverviewRequest;
use convoy_proto::notifications::notifications_client::NotificationsClient;
use convoy_proto::notifications::{
    SetSilenceReply, SetSilenceRequest, ShowReply, ShowRequest, Silence, TargetStatus, TestRequest,
};
use serde_json::{Value, json};

use crate::client::{Connection, admin_client};
use crate::commands::CommandStatus;
use crate::format::{millis, parse_duration, plain, time_zoned};
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl notify test
  mtactl notify silence NodeDown --subject n2 --for 2h

The directive `notify` names the targets, and `mtactl findings` lists the findings.";

const SILENCE_EXAMPLES: &str = "Examples:
  mtactl notify silence NodeDown --subject n2 --for 2h
  mtactl notify unsilence NodeDown --subject n2

A silenced finding stays in the list. If it has already been announced, its end is still sent.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the targets and the silences
    #[command(after_help = "Examples:\n  mtactl notify show")]
    Show,
    /// Send a test notification to every target
    #[command(after_help = "Examples:\n  mtactl notify test")]
    Test,
    /// Keep a finding from being announced for a time
    #[command(after_help = SILENCE_EXAMPLES)]
    Silence {
        #[command(flatten)]
        finding: Finding,
        /// How long: 30m, 12h, 4d; at most 90d
        #[arg(long = "for", value_name = "TIME", value_parser = parse_silence_duration)]
        duration: Duration,
    },
    /// End a silence
    #[command(after_help = SILENCE_EXAMPLES)]
    Unsilence(Finding),
}

#[derive(Debug, Args)]
pub(crate) struct Finding {
    /// Name of the finding
    name: String,
    /// Only the finding with this subject; for a node, its id or host name
    #[arg(long)]
    subject: Option<String>,
}

/// A length of zero would end the silence.
fn parse_silence_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(parse_duration(text)?).filter(|time| time.as_secs() > 0);
    let duration = duration.ok_or("a silence lasts at least 1s")?;
    match text.ends_with(|last: char| last.is_ascii_digit()) {
        true => Err(format!("a unit is missing: write {text}m, {text}h or {text}d")),
        false => Ok(duration),
    }
}

pub(crate) async fn run(connection: Connection, output: &Output, what: Command) -> CommandStatus {
    let mut client = NotificationsClient::new(connection.clone());
    let (Finding { name, subject }, duration_ms) = match what {
        Command::Show => return show(output, client.show(ShowRequest {}).await?.get_ref()),
        Command::Test => {
            return tested(output, &client.test(TestRequest {}).await?.get_ref().targets);
        }
        Command::Silence { finding, duration } => (finding, millis(duration)),
        Command::Unsilence(finding) => (finding, 0),
    };
    let request = SetSilenceRequest { name, subject: subject.unwrap_or_default(), duration_ms };
    let SetSilenceReply { silence, changed, matches } =
        client.set_silence(request).await?.into_inner();
    let silence = silence.unwrap_or_default();
    let message = match (changed, duration_ms) {
        (false, _) => "Nothing was changed: `mtactl notify show` lists the silences.".to_owned(),
        (true, 0) => "The silence has ended.".to_owned(),
        (true, _) => {
            let hint = match matches {
                0 => Box::pin(subjects(connection, &silence)).await,
                _ => String::new(),
            };
            format!("{} This matches {matches} current finding(s).{hint}", sentence(&silence))
        }
    };
    let data = json!({"silence": silence_data(&silence), "changed": changed, "matches": matches});
    Ok(output.answer(&CommandOutput { data, ..CommandOutput::message(message) })?)
}

/// A sentence on the current subjects of a finding. The silence is set even if they are unknown.
async fn subjects(connection: Connection, Silence { name, subject, .. }: &Silence) -> String {
    let mut client = admin_client(connection);
    let Ok(reply) = client.overview(OverviewRequest {}).await else { return String::new() };
    let (all, nodes) = (&reply.get_ref().all_findings, &reply.get_ref().nodes);
    let id = subject.strip_prefix('n').and_then(|number| number.parse::<u64>().ok());
    if id.is_some_and(|id| nodes.iter().all(|node| node.id != id)) {
        return format!(" There is no node {subject}.");
    }
    let found: Vec<_> =
        all.iter().filter(|it| it.name == *name).map(|it| it.subject.as_str()).collect();
    match found[..] {
        [] => format!(" There is no {name} now."),
        [""] => format!(" {name} has no subject: leave out --subject."),
        _ => plain(&format!(" The subjects of {name} are now: '{}'.", found.join("', '"))),
    }
}

fn tested(output: &Output, all: &[TargetStatus]) -> CommandStatus {
    let answer =
        targets(all, |it| if it.is_mail { "queued; check the mailbox" } else { "accepted" });
    match all.iter().filter(|target| !target.error.is_empty()).count() {
        0 => Ok(output.answer(&answer)?),
        failed => Err(output.fail_with(&answer, &format!("{failed} target(s) failed the test"))),
    }
}

fn show(output: &Output, reply: &ShowReply) -> CommandStatus {
    let mut answer = targets(&reply.targets, |target| match target.hides_bounces {
        true => "a bounce would go unnoticed, because the history has no recipients",
        false => "no failure is recorded",
    });
    if reply.targets.is_empty() {
        answer.text += "No notifications are sent: the configuration has no `notify` directive.\n";
    }
    answer.text.extend(reply.silences.iter().map(|silence| sentence(silence) + "\n"));
    answer.data["silence"] = reply.silences.iter().map(silence_data).collect();
    Ok(output.answer(&answer)?)
}

fn targets(all: &[TargetStatus], success: fn(&TargetStatus) -> &'static str) -> CommandOutput {
    let line = |target: &TargetStatus| match target.error.as_str() {
        "" => format!("Target {}: {}\n", target.name, success(target)),
        error => format!("Target {} failed: {}\n", target.name, plain(error)),
    };
    let data: Value = all.iter().map(|it| json!({"name": it.name, "error": it.error})).collect();
    CommandOutput::data(all.iter().map(line).collect(), json!({ "target": data }))
}

fn sentence(Silence { name, subject, until, author }: &Silence) -> String {
    let what = format!("{name} {subject}");
    plain(&format!("{} is silenced until {} by {author}.", what.trim_end(), time_zoned(*until)))
}

fn silence_data(Silence { name, subject, until, author }: &Silence) -> Value {
    json!({"name": name, "subject": subject, "until": time_zoned(*until), "author": author})
}
