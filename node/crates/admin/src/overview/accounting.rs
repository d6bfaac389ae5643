//! One node's findings about its accounting files and pipes. Everything is read from memory.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::Config;
use convoy_config::settings::AcctTarget;
use convoy_proto::admin::{AcctPipe, HealthFinding};
use convoy_proto::finding::Kind;
use convoy_proto::format::age;

use crate::accounting::lag::AccountingLag;
use crate::ports::Ports;
use crate::ports::increases::Increases;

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
    let (config, pipes, now) = (ports.runtime.config(), ports.accounting.pipes(), Timestamp::now());
    for pipe in pipes.iter().filter(|it| is_failing(it, now) && is_configured(&config, &it.command))
    {
        let AcctPipe { command, last_error, waiting_rows, lost_rows, .. } = pipe;
        let statement = format!("the accounting pipe {command} fails on {me}: {last_error}");
        let details = format!("{waiting_rows} row(s) waiting, {lost_rows} lost");
        findings.push(Kind::PipeFailing.of(command, statement).with_details(&details));
    }
    let mut losses = lost_rows(&pipes, &mut ports.monitor.increases.lock(), monotonic());
    // The finding about a failing pipe already counts its lost rows.
    losses.retain(|loss| findings.iter().all(|one| one.subject != loss.subject));
    findings.extend(losses);
    findings.into_iter().map(|one| one.with_step("run `mtactl acct status`")).collect()
}

fn lost_rows(pipes: &[AcctPipe], increases: &mut Increases, now: Instant) -> Vec<HealthFinding> {
    let mut totals = BTreeMap::<&str, u64>::new();
    for pipe in pipes {
        *totals.entry(pipe.command.as_str()).or_default() += pipe.lost_rows;
    }
    let finding = |(command, total): (&str, u64)| {
        let lost = increases.read(Kind::PipeRowsLost, command, total, now)?.count;
        let evidence = format!("the accounting pipe {command} has recently lost {lost} row(s)");
        Some(Kind::PipeRowsLost.of(command, evidence))
    };
    totals.into_iter().filter_map(finding).collect()
}

/// The status of a pipe has only the first words of its command.
fn is_configured(config: &Config, shown: &str) -> bool {
    config.acct_files.iter().any(|file| {
        let AcctTarget::Pipe(words) = &file.target else { return false };
        let command = words.join(" ");
        shown.strip_suffix("...").map_or(command == shown, |start| command.starts_with(start))
    })
}

fn is_failing(pipe: &AcctPipe, now: Timestamp) -> bool {
    let is_recent = now.since(Timestamp(pipe.last_failure_ms)) < RECENT_FAILURE;
    // A closed pipe stays in the status for the sake of its lost rows.
    let is_closed = pipe.lost_rows > 0 && pipe.waiting_rows == 0 && !is_recent;
    pipe.failures > 0 && if pipe.running { is_recent && pipe.waiting_rows > 0 } else { !is_closed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_rows_are_reported_for_a_time() {
        let (mut increases, start) = (Increases::default(), monotonic());
        for (second, lost, expected) in [(0, 0, ""), (1, 2, "a"), (900, 2, "a"), (901, 2, "")] {
            let pipe = |command: &str, lost_rows| AcctPipe {
                command: command.to_owned(),
                lost_rows,
                ..AcctPipe::default()
            };
            let now = start + Duration::from_secs(second);
            let found = lost_rows(&[pipe("a", lost), pipe("b", 0)], &mut increases, now);
            assert_eq!(found.into_iter().map(|it| it.subject).collect::<String>(), expected);
        }
    }

    #[test]
    fn a_removed_pipe_is_told_from_a_configured_one() {
        let config = Config::from_text("<acct-file |/bin/cat>\nrecords d\n</acct-file>\n").unwrap();
        let found = ["/bin/cat", "/bin/cat ...", "/bin/false"].map(|it| is_configured(&config, it));
        assert_eq!(found, [true, false, false]);
    }
}
