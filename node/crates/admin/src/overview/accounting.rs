//! One node's findings about its accounting files and pipes. Everything is read from memory.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::{AcctPipe, Backlog, HealthFinding};
use convoy_proto::finding::Kind;
use convoy_proto::format::age;

use crate::accounting::lag::AccountingLag;
use crate::ports::Ports;
use crate::ports::increases::QUIET;

/// A change of the collector delays the rows for less than this.
const MAX_LAG_S: u64 = 60;
/// For this long after a failure, a restarted program works only if it has read all its rows.
const RECENT_FAILURE: Duration = Duration::from_secs(120);

pub(super) fn findings(ports: &Ports) -> Vec<HealthFinding> {
    let (me, mut findings) = (ports.cluster.me(), Vec::new());
    if let Some(error) = ports.accounting.write_error() {
        let evidence = format!("{me} cannot write its accounting files: {error}");
        findings.push(Kind::AccountingBlocked.of(me, evidence));
    }
    let lag_s = AccountingLag::of(ports).seconds;
    if lag_s >= MAX_LAG_S {
        findings
            .push(Kind::AccountingBehind.of("", format!("accounting is {} behind", age(lag_s))));
    }
    let now = Timestamp::now();
    for pipe in ports.accounting.pipes().iter().filter(|pipe| !pipe.is_removed) {
        let AcctPipe { command, last_error, waiting_rows, lost_rows, .. } = pipe;
        if is_failing(pipe, now) {
            let statement = format!("the accounting pipe {command} fails on {me}: {last_error}");
            let details = format!("{waiting_rows} row(s) waiting, {lost_rows} lost");
            findings.push(Kind::PipeFailing.of(command, statement).with_details(&details));
        }
        let name = format!("accounting pipe {command}");
        findings.extend(backlog(&name, pipe.backlog, (Kind::PipeRowsLost, pipe.last_loss_ms), now));
    }
    for (file, webhook) in ports.accounting.webhooks() {
        let loss = (Kind::WebhookEventsDropped, webhook.last_loss_ms);
        findings.extend(backlog(
            &format!("accounting webhook of {file}"),
            webhook.backlog,
            loss,
            now,
        ));
    }
    findings.into_iter().map(|one| one.with_step("run `mtactl acct status`")).collect()
}

/// The finding about a backlog that has recently lost records, or has reached a quarter of its limit.
fn backlog(
    name: &str,
    size: Option<Backlog>,
    (loss, lost_ms): (Kind, u64),
    now: Timestamp,
) -> Option<HealthFinding> {
    let Backlog { bytes, max_bytes } = size?;
    let [waiting, limit] = [bytes, max_bytes].map(|it| it >> 20);
    if lost_ms > 0 && now.since(Timestamp(lost_ms)) < QUIET {
        return Some(
            loss.of(name, format!("the {name} drops records at its limit of {limit} MiB")),
        );
    }
    let text = format!("{waiting} MiB wait for the {name}, which drops records at {limit} MiB");
    (bytes > max_bytes / 4).then(|| Kind::AccountingBehind.of(name, text))
}

fn is_failing(pipe: &AcctPipe, now: Timestamp) -> bool {
    let is_recent = now.since(Timestamp(pipe.last_failure_ms)) < RECENT_FAILURE;
    pipe.failures > 0 && (!pipe.running || is_recent && pipe.waiting_rows > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_reported_well_before_its_limit_and_for_a_time_after_a_loss() {
        let now = Timestamp(1 << 40);
        for (bytes, lost_ms, expected) in [
            (25, 0, None),
            (26, 0, Some(Kind::AccountingBehind)),
            (100, now.0 - 1000, Some(Kind::PipeRowsLost)),
            (0, now.0 - 1000, Some(Kind::PipeRowsLost)),
            (0, 1, None),
        ] {
            let size = Some(Backlog { bytes, max_bytes: 100 });
            let found = backlog("pipe", size, (Kind::PipeRowsLost, lost_ms), now);
            assert_eq!(found.is_some(), expected.is_some(), "{bytes} {lost_ms}");
            assert!(found.zip(expected).is_none_or(|(it, kind)| it.is(kind)));
        }
    }
}
