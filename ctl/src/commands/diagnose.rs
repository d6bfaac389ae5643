//! The `trace` and `resolve` commands, which print lines as the node streams them.

mod check_sources;
pub(crate) mod dkim;
pub(crate) mod doctor;
pub(crate) mod preflight;
pub(crate) mod reply;
pub(crate) mod send_test;
pub(crate) mod spf;

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use convoy_proto::admin::{ResolveRequest, ResolveStep, StepKind, TraceLine, TraceRequest};
use serde_json::{Value, json};
use tonic::Streaming;

use super::queues::options::QUEUE_NAME_HELP;
use super::{CommandStatus, split_queue};
use crate::client::Client;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{CommandOutput, Output};

pub(crate) const TRACE_EXAMPLES: &str = "Examples:
  mtactl trace yahoo.com/customer1
  mtactl trace yahoo.com --retry-recipients

The queue is retried immediately. The command waits for it to connect and exits when that
connection closes. Lines received begin with >>>, lines sent with <<<.";

pub(crate) const RESOLVE_EXAMPLES: &str = "Examples:
  mtactl resolve yahoo.com
  mtactl resolve yahoo.com/customer1 --connect
  mtactl resolve example.org --connect --use-dane --use-mta-sts
  mtactl resolve gmail.com --reply '421 4.7.28 unusual rate of mail from your DKIM domain'

--connect greets each host and negotiates TLS as a delivery would, then sends QUIT; no mail is
sent. Each decision is shown with its reason.";

/// Options of `trace`.
#[derive(Args, Debug)]
pub(crate) struct Trace {
    #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUE_NAME_HELP)]
    pub(crate) queue: String,
    /// Retry the queue's deferred recipients now, so that there is a delivery to trace
    #[arg(long)]
    pub(crate) retry_recipients: bool,
}

/// Options of `resolve`.
#[derive(Args, Debug)]
pub(crate) struct Resolve {
    /// Domain to resolve; add a virtual MTA to use its routes
    #[arg(value_name = "DOMAIN[/VMTA]")]
    pub(crate) queue: String,
    /// Connect to each host and negotiate TLS as a delivery would
    #[arg(long)]
    pub(crate) connect: bool,
    /// Check TLSA records, even if the domain's settings do not enable DANE
    #[arg(long)]
    pub(crate) use_dane: bool,
    /// Check the MTA-STS policy, even if the domain's settings do not enable MTA-STS
    #[arg(long)]
    pub(crate) use_mta_sts: bool,
    /// Show the cause, scope and action that this SMTP reply would have in the domain's queue
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["connect", "use_dane", "use_mta_sts"])]
    pub(crate) reply: Option<String>,
    /// An address or subject that the reply quotes, so it is not taken as a cause; repeatable
    #[arg(long, value_name = "TEXT", requires = "reply")]
    pub(crate) echo: Vec<String>,
}

/// Prints the SMTP transcript. Machine-readable output is a single document, written incrementally
/// because a trace can take long.
pub(crate) async fn trace(mut client: Client, output: &Output, options: Trace) -> CommandStatus {
    let Trace { queue, retry_recipients } = options;
    let request = TraceRequest { queue: queue.clone(), retry_recipients };
    let mut lines = client.trace(request).await?.into_inner();
    if output.is_machine_readable() {
        return trace_data(lines, output).await;
    }
    if io::stderr().is_terminal() {
        let _closed = writeln!(io::stderr(), "{}", waiting_hint(&queue));
    }
    while let Some(line) = lines.message().await? {
        output.raw(&format!("{} {}\n", time(line.at_ms), plain(&line.text)))?;
    }
    Ok(())
}

/// The hint shown while `trace` waits for a connection. The queue may never open one, if it is
/// empty or the mail uses another virtual MTA.
fn waiting_hint(queue: &str) -> String {
    let (domain, vmta) = split_queue(queue);
    let vmta = if vmta.is_empty() { "{default}" } else { &vmta };
    format!(
        "Waiting for the next connection of {domain}/{vmta}. If there is none, `mtactl why \
         {domain}` explains why; press Ctrl-C to stop."
    )
}

async fn trace_data(mut lines: Streaming<TraceLine>, output: &Output) -> CommandStatus {
    let mut items = output.items("line");
    loop {
        match lines.message().await {
            Ok(Some(line)) => output.raw(&items.next(&trace_line(&line)))?,
            Ok(None) => return Ok(output.raw(&items.end(&json!({}), None))?),
            Err(status) => {
                let error = Error::from(status).to_string();
                output.raw(&items.end(&json!({}), Some(&error)))?;
                return Err(Error::Found(error));
            }
        }
    }
}

fn trace_line(line: &TraceLine) -> Value {
    json!({"time": time_zoned(line.at_ms), "text": line.text})
}

pub(crate) async fn resolve(
    mut client: Client,
    output: &Output,
    options: Resolve,
) -> CommandStatus {
    let (domain, vmta) = split_queue(&options.queue);
    let Resolve { connect, use_dane, use_mta_sts, .. } = options;
    let request = ResolveRequest { domain, vmta, connect, use_dane, use_mta_sts };
    let mut steps = client.resolve(request).await?.into_inner();
    let (mut data, mut problems) = (Vec::new(), 0_u32);
    while let Some(step) = steps.message().await? {
        problems += u32::from(step.kind() == StepKind::Problem);
        if output.is_machine_readable() {
            data.push(step_data(&step));
        } else {
            output.raw(&step_line(&step))?;
        }
    }
    let answer = CommandOutput::data(String::new(), json!({"step": data, "problems": problems}));
    match problems {
        0 => Ok(output.answer(&answer)?),
        n => Err(output.fail_with(&answer, &format!("{n} step(s) failed."))),
    }
}

fn step_line(step: &ResolveStep) -> String {
    let mark = match step.kind() {
        StepKind::Unspecified | StepKind::Fact => "",
        StepKind::Problem => "! ",
        // As in the log, `>>>` marks lines received and `<<<` lines sent.
        StepKind::Received => ">>> ",
        StepKind::Sent => "<<< ",
    };
    format!("{mark}{}\n", plain(&step.text))
}

fn step_data(step: &ResolveStep) -> Value {
    let kind = match step.kind() {
        StepKind::Unspecified | StepKind::Fact => "fact",
        StepKind::Problem => "problem",
        StepKind::Received => "received",
        StepKind::Sent => "sent",
    };
    json!({"type": kind, "text": step.text})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waiting_hint_names_the_queue() {
        assert!(waiting_hint("a.com").contains(" a.com/{default}. "));
        assert!(waiting_hint("a.com/v").contains(" a.com/v. If there is none, `mtactl why a.com`"));
    }

    #[test]
    fn steps_are_prefixed_by_kind_and_direction() {
        for (kind, expected) in [
            (StepKind::Fact, "220 x?\n"),
            (StepKind::Problem, "! 220 x?\n"),
            (StepKind::Received, ">>> 220 x?\n"),
            (StepKind::Sent, "<<< 220 x?\n"),
        ] {
            let step = ResolveStep { kind: kind.into(), text: "220 x\u{7}".into() };
            assert_eq!(step_line(&step), expected);
        }
    }
}
