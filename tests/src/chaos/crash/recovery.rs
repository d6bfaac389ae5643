//! Starts the nodes on their crash images, and checks the mail and the accounting files.

use std::collections::HashSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use tokio::time::{Instant, sleep};

use super::recording::{PAUSED_QUEUES, ROTATED, Recording};
use crate::history::{At, History, Recipient, Sent};
use crate::invariants::{
    CheckResult, Invariant, Tolerance, Violation, check_invariants, check_results,
};
use crate::node::eventually;
use crate::test_run::read;

const DELIVERY_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the commit of a result may take, with a stall.
const COMMIT_TIME: Duration = Duration::from_secs(10);

/// Checks the installed images of a power cut at `at`. Nodes may be left running.
pub(super) async fn check(
    recording: &mut Recording,
    at: At,
    torn_checkpoints: &[PathBuf],
) -> Result<CheckResult> {
    let outage = at..recording.run.now();
    start(recording, at).await?;
    let started = Instant::now();
    while !is_finished(recording, &outage).await? && started.elapsed() < DELIVERY_TIME {
        if started.elapsed() > COMMIT_TIME && has_lost_mail(recording, &outage).await? {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let History { queued, rows, replicas, .. } = recording.run.history(Vec::new()).await?;
    let history = History { queued, rows, replicas, ..recording.history(outage) };
    let tolerance = Tolerance { settle: COMMIT_TIME, ..Tolerance::default() };
    let mut result = check_invariants(&history, tolerance);
    result.violations.extend(check_results(&history));
    result.violations.extend(undone_erasures(recording, &history, at));
    if result.violations.is_empty() {
        let missing = without_row(&history);
        ensure!(queued == 0 && missing == 0, "{queued} are queued, and {missing} have no row");
        check_files(recording, torn_checkpoints).await?;
    }
    Ok(result)
}

async fn start(recording: &mut Recording, at: At) -> Result<()> {
    let cluster = &mut recording.run.cluster;
    let nodes = cluster.all();
    cluster.restart_all(&nodes).await?;
    if nodes.len() > 1 {
        cluster.wait_redundant().await?;
        // The node that has received the snapshot is to deliver from it.
        cluster.transfer("p0", 0).await?;
    }
    if at >= recording.ready {
        cluster.mtactl_any(&["resume", "queue", PAUSED_QUEUES]).await?;
    }
    Ok(())
}

async fn is_finished(recording: &Recording, outage: &Range<At>) -> Result<bool> {
    let has_rows = || {
        // The node may not have repaired the file yet.
        let rows = read(recording.directory(0)).unwrap_or_default();
        without_row(&History { rows, ..recording.history(outage.clone()) }) == 0
    };
    // Unacknowledged mail may leave the queue after the first look at the rows.
    Ok(has_rows() && recording.run.cluster.queued().await? == 0 && has_rows())
}

/// Whether the queue of a single node is empty although mail has not arrived.
async fn has_lost_mail(recording: &Recording, outage: &Range<At>) -> Result<bool> {
    if recording.traces.len() > 1 || recording.run.cluster.queued().await? > 0 {
        return Ok(false);
    }
    Ok(!undelivered(&recording.history(outage.clone())).is_empty())
}

/// The accepted recipients that their receiver would accept too, but has not seen.
pub(super) fn undelivered(history: &History) -> Vec<Recipient> {
    let arrived: HashSet<_> = delivered(history).collect();
    let accepted = history.sent.iter().filter(|sent| sent.is_accepted());
    let due = accepted.flat_map(|it| it.recipients().filter(|to| !it.refused.contains(&to.n)));
    due.filter(|to| !arrived.contains(to)).collect()
}

fn delivered(history: &History) -> impl Iterator<Item = Recipient> {
    history.transactions.iter().flat_map(|it| it.recipients.iter().copied())
}

/// The number of accepted or delivered recipients that have no accounting row.
fn without_row(history: &History) -> usize {
    let accepted = history.sent.iter().filter(|sent| sent.is_accepted()).flat_map(Sent::recipients);
    let expected: HashSet<_> = accepted.chain(delivered(history)).collect();
    expected.difference(&history.rows.iter().map(|row| row.recipient).collect()).count()
}

fn undone_erasures(recording: &Recording, history: &History, at: At) -> Option<Violation> {
    let is_erased =
        |to: &Recipient| recording.erasures.iter().any(|(it, time)| it == to && time.end < at);
    let wrong: Vec<_> = delivered(history).filter(is_erased).collect();
    Violation::about(Invariant::ChangesKept, "erased, but delivered", &wrong)
}

/// Checks the audit, that no node has taken the crash for damage, and the rotated files.
async fn check_files(recording: &mut Recording, torn_checkpoints: &[PathBuf]) -> Result<()> {
    let cluster = &mut recording.run.cluster;
    let reports = cluster.all().into_iter().flat_map(|it| cluster.damage_reports(it));
    // A node cannot tell a torn checkpoint from a damaged one. The audit requires its repair.
    let is_torn = |report: &String| {
        torn_checkpoints.iter().any(|path| report.contains(&format!("{}:", path.display())))
    };
    let reports: Vec<_> = reports.filter(|report| !is_torn(report)).collect();
    // That journal is never synced, and a node rightly reports its missing pages.
    ensure!(reports.iter().all(|it| it.contains("/in-doubt:")), "damage is reported: {reports:?}");
    if reports.is_empty() {
        cluster.wait_audited().await?;
    } else {
        // The audit fails with this text only if its totals match.
        let is_excused = |error: Error| error.to_string().contains("file(s) are not repaired");
        let adds_up = async || cluster.mtactl(0, &["audit"]).await.err().is_none_or(is_excused);
        eventually("the audit", async || adds_up().await.then_some(())).await?;
    }
    if cluster.all().len() > 1 {
        return Ok(());
    }
    cluster.terminate(0).await?;
    let (directory, mut rotated) = (recording.directory(0), Vec::new());
    for name in ROTATED.into_iter().rev().filter(|name| directory.join(name).exists()) {
        rotated.extend(read(&directory.join(name)).context(name)?);
    }
    let rows = read(directory)?;
    ensure!(rotated == rows, "the rotated files differ: {} rows for {}", rotated.len(), rows.len());
    Ok(())
}
