//! The `send-test` command, which queues one message and prints its SMTP transcript and result.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::admin::send_test_item::Item;
use convoy_proto::admin::{
    SendTestItem, SendTestRequest, TestLine, TestMessage, TestOutcome, TestResult, TestTransfer,
};
use convoy_proto::format::shell_word;
use serde_json::{Value, json};
use tonic::Streaming;

use crate::client::Client;
use crate::commands::{CommandStatus, truncated_reply};
use crate::error::Error;
use crate::format::{parse_duration, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl send-test you@example.net
  mtactl send-test you@example.net --sender news@example.com --vmta news --timeout 5m

The message is queued, signed and accounted like any other. Lines received begin with >>>, lines
sent with <<<. The exit code is 0 if it is delivered, 1 if it bounces, is discarded or is not
accepted, and 4 if it is deferred or still waits. It then stays queued, and is retried until it
expires.";

/// Options of `send-test`.
#[derive(Args, Debug)]
pub(crate) struct SendTest {
    /// The recipient
    address: String,
    /// Envelope sender and From address; by default the postmaster address
    #[arg(long = "sender", alias = "from")]
    #[arg(value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Virtual MTA or pool; by default it is chosen as for mail from 127.0.0.1
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    vmta: Option<String>,
    /// How long to wait for the result, from 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_timeout)]
    timeout: Duration,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    let is_in_range = (1..=3600).contains(&timeout.as_secs());
    is_in_range.then_some(timeout).ok_or_else(|| "the timeout is between 1s and 1h".to_owned())
}

pub(crate) async fn run(mut client: Client, output: &Output, options: SendTest) -> CommandStatus {
    let request = SendTestRequest {
        recipient: options.address,
        sender: options.from.unwrap_or_default(),
        vmta: options.vmta.unwrap_or_default(),
        timeout_ms: options.timeout.as_secs() * 1000,
    };
    let mut items = client.send_test(request).await?.into_inner();
    let Item::Queued(message) = next(&mut items).await? else { return Err(truncated_reply()) };
    let TestMessage { id, sender, recipient, queue } = &message;
    print(output, &format!("Queued {id} from <{sender}> to <{recipient}> in {queue}."))?;
    let lost = |error| {
        Error::Local(format!("{error}. The message was queued: see `mtactl show message {id}`"))
    };
    let mut lines = Vec::new();
    let result = loop {
        match next(&mut items).await.map_err(lost)? {
            Item::Line(line) => {
                print(output, &format!("{} {}", time(line.at_ms), line.text))?;
                lines.push(line);
            }
            Item::Result(result) => break result,
            Item::Queued(_) => {}
        }
    };
    let answer = CommandOutput::data(text(&message, &result), data(&message, &lines, &result));
    let summary = plain(&summary(&result));
    match result.outcome() {
        TestOutcome::Delivered if is_discarded(&result) => Err(output.fail_with(&answer, &summary)),
        TestOutcome::Delivered => Ok(output.answer(&CommandOutput { message: summary, ..answer })?),
        TestOutcome::Bounced => Err(output.fail_with(&answer, &summary)),
        TestOutcome::Deferred | TestOutcome::Waiting | TestOutcome::Unknown => {
            Err(output.inconclusive(&answer, &summary))
        }
    }
}

/// The next item of a kind that this version knows.
async fn next(items: &mut Streaming<SendTestItem>) -> Result<Item, Error> {
    loop {
        if let Some(item) = items.message().await?.ok_or_else(truncated_reply)?.item {
            return Ok(item);
        }
    }
}

/// Prints a line at once, unless the output is one machine-readable document.
fn print(output: &Output, line: &str) -> CommandStatus {
    if !output.is_machine_readable() {
        output.raw(&(plain(line) + "\n"))?;
    }
    Ok(())
}

/// Accounting counts a discarded message as delivered, although it is not sent.
fn is_discarded(result: &TestResult) -> bool {
    result.delivery_type == "discard"
}

fn outcome_name(result: &TestResult) -> &'static str {
    match result.outcome() {
        TestOutcome::Delivered if is_discarded(result) => "discarded",
        TestOutcome::Delivered => "delivered",
        TestOutcome::Bounced => "bounced",
        TestOutcome::Deferred => "deferred",
        TestOutcome::Waiting => "waiting",
        TestOutcome::Unknown => "unknown",
    }
}

fn summary(result: &TestResult) -> String {
    match (result.outcome(), result.delivery_type.as_str()) {
        (TestOutcome::Delivered, "" | "smtp") => "The message was delivered.".to_owned(),
        (TestOutcome::Delivered, _) if is_discarded(result) => {
            "the message was not sent: its queue discards mail".to_owned()
        }
        (TestOutcome::Delivered, kind) => {
            format!("The message was not sent by SMTP: its queue has the type {kind}.")
        }
        (TestOutcome::Bounced, _) => "the message bounced".to_owned(),
        (TestOutcome::Deferred, _) => "the message was deferred".to_owned(),
        (TestOutcome::Waiting, _) => "the message is still waiting".to_owned(),
        (TestOutcome::Unknown, _) => {
            "no result was found: the message was deleted, or its node does not answer".to_owned()
        }
    }
}

fn text(TestMessage { id, queue, .. }: &TestMessage, result: &TestResult) -> String {
    let node = if result.node == 0 { String::new() } else { format!("n{}", result.node) };
    let mut rows = vec![
        ("Result", outcome_name(result).to_owned()),
        ("Reason", result.detail.clone()),
        ("Server", result.mta.clone()),
        ("Node", node),
    ];
    rows.extend(result.transfer.iter().flat_map(transfer_rows));
    if matches!(result.outcome(), TestOutcome::Deferred | TestOutcome::Waiting) {
        let queue = shell_word(queue);
        rows.extend([
            ("Waiting", result.waiting_for.clone()),
            ("Retry", time(result.next_attempt_ms)),
            ("Next", "it stays queued, and is retried until bounce-after has passed".to_owned()),
            ("Follow", format!("mtactl show message {id}")),
            ("Cancel", format!("mtactl delete --queue {queue} --envid {id}")),
        ]);
    }
    rows.retain(|(_, value)| !value.is_empty());
    let line =
        |(name, value): &(&str, String)| format!("{:<9}{}\n", format!("{name}:"), plain(value));
    format!("\n{}", rows.iter().map(line).collect::<String>())
}

fn transfer_rows(transfer: &TestTransfer) -> Vec<(&'static str, String)> {
    let TestTransfer { tls, tls_verdict, signatures, unsigned } = transfer;
    let verdict = if tls_verdict.is_empty() { String::new() } else { format!(" ({tls_verdict})") };
    let mut rows = vec![("TLS", format!("{}{verdict}", if tls.is_empty() { "none" } else { tls }))];
    rows.extend(signatures.iter().map(|signature| ("DKIM", format!("signed by {signature}"))));
    rows.extend(unsigned.iter().map(|why| ("DKIM", format!("not signed: {why}"))));
    if signatures.is_empty() && unsigned.is_empty() {
        rows.push(("DKIM", "not signed: dkim-sign is not set for this queue".to_owned()));
    }
    rows
}

fn data(message: &TestMessage, lines: &[TestLine], result: &TestResult) -> Value {
    let line = |TestLine { at_ms, node, text }: &TestLine| json!({"time": time_zoned(*at_ms), "node": node, "text": text});
    let transfer = result.transfer.clone().unwrap_or_default();
    json!({
        "result": outcome_name(result),
        "messageId": message.id,
        "sender": message.sender,
        "recipient": message.recipient,
        "queue": message.queue,
        "detail": result.detail,
        "server": result.mta,
        "node": result.node,
        "deliveryType": result.delivery_type,
        "tls": transfer.tls,
        "tlsVerdict": transfer.tls_verdict,
        "signature": transfer.signatures,
        "unsigned": transfer.unsigned,
        "waitingFor": result.waiting_for,
        "nextAttempt": time_zoned(result.next_attempt_ms),
        "line": lines.iter().map(line).collect::<Vec<_>>(),
    })
}
