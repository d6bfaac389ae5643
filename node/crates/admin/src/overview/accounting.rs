//! One node's findings about its accounting files and pipes. Everything is read from memory.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_config::settings::AcctTarget;
use convoy_schema::admin::{AcctPipe, HealthFinding};
use convoy_schema::finding::Kind;
use convoy_schema::format::age;

use crate::accounting::lag::AccountingLag;
use crate::ports::Ports;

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
        let evidence = format!(
            "the accounting pipe {command} fails on {me}: {last_error}; {waiting_rows} row(s) \
             waiting, {lost_rows} lost"
        );
        findings.push(Kind::PipeFailing.of(command, evidence));
    }
    findings.into_iter().map(|one| one.with_step("run `mtactl acct status`")).collect()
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
    fn a_removed_pipe_is_told_from_a_configured_one() {
        let config = Config::from_text("<acct-file |/bin/cat>\nrecords d\n</acct-file>\n").unwrap();
        let found = ["/bin/cat", "/bin/cat ...", "/bin/false"].map(|it| is_configured(&config, it));
        assert_eq!(found, [true, false, false]);
    }
}
