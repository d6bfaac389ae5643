//! File damage on a single node: the node must report the file and must not lose mail silently.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use regex::Regex;

use super::files::Damaged;
use super::setup::CellFixture;
use super::{Corruption, File};
use crate::history::{At, History, Recipient, Row};
use crate::invariants::{CheckResult, Invariant, Tolerance, Violation, check_invariants};
use crate::node::{EarlyExit, eventually, program};
use crate::{programs, test_message};

const NODE: u8 = 0;
/// The maximum number of messages that one damaged page may cost. The rest of the page's 32 KiB
/// block in the write-ahead log is lost too, and so are the writes that span that block.
const MAX_LOST_BY_A_PAGE: usize = 25;
/// How long accounting rows may take to get from the queue into the file.
const ROWS_TIME: Duration = Duration::from_secs(30);

pub(super) async fn run(
    stage: &mut CellFixture,
    file: File,
    fault: Corruption,
) -> Result<CheckResult> {
    let directory = stage.test_run.cluster.member(NODE).directory.clone();
    let earlier_rows = crate::test_run::read(&directory)?;
    let damaged = stage.damage(NODE, file, fault).await?;
    let needs_salvage = matches!(file, File::Log | File::Table | File::Manifest | File::Current);
    let is_cut = matches!(fault, Corruption::Truncate | Corruption::Delete);
    let mut reported_loss = false;
    if let Some(status) = start(stage, &damaged, needs_salvage).await? {
        // The store does not open without all of its blob files.
        let lacks_blob = file == File::Blob && is_cut;
        ensure!(needs_salvage || lacks_blob, "the node exited: {}", stderr(&directory));
        check_refusal(stage, &damaged, status)?;
        let lists_losses = salvage(&directory, &damaged).await?;
        // The salvage cannot know what the missing part of a file contained, so its report names
        // the file but lists no losses. That still counts as a reported loss.
        let lacks_rows = is_cut && matches!(file, File::Log | File::Table);
        reported_loss = needs_salvage && (lists_losses || lacks_rows);
        // The salvage may also have lost delivery results, so any earlier delivery may be repeated.
        // Record a fault that covers the whole run, to allow these duplicates.
        stage.test_run.record_fault("salvage", None, At::ZERO);
        stage.test_run.cluster.restart(NODE).await.context("after the salvage")?;
    } else {
        stage.check_named(NODE, &damaged).await?;
    }
    let history = deliver(stage, &earlier_rows, needs_salvage || file == File::Accounting).await?;
    let bounces = needless_bounces(&history, &damaged, reported_loss);
    let mut judgement = check_surviving_messages(history, reported_loss);
    judgement.violations.extend(bounces);
    let lost = judgement.counts.lost_and_reported;
    if file == File::Log && !is_cut && lost > MAX_LOST_BY_A_PAGE {
        let what = format!("{lost} messages are lost with one page of the log");
        judgement.violations.push(Violation::new(Invariant::NothingLost, what));
    }
    Ok(judgement)
}

/// Starts the node and waits until it detects the damage. Returns its exit status if it exits.
async fn start(
    stage: &mut CellFixture,
    damaged: &Damaged,
    must_exit: bool,
) -> Result<Option<ExitStatus>> {
    let cluster = &mut stage.test_run.cluster;
    if let Err(error) = cluster.restart(NODE).await {
        return Ok(Some(error.downcast::<EarlyExit>()?.status));
    }
    if !must_exit {
        return Ok(None);
    }
    let ended = cluster.wait_ended(NODE).await;
    ended.map(Some).with_context(|| format!("{} is damaged", damaged.name))
}

fn stderr(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("stderr")).unwrap_or_default()
}

fn check_refusal(stage: &CellFixture, damaged: &Damaged, status: ExitStatus) -> Result<()> {
    let output = stderr(&stage.test_run.cluster.member(NODE).directory);
    ensure!(status.code() == Some(1), "the node exited with {status}: {output}");
    for expected in [&damaged.name, "--salvage"] {
        ensure!(
            output.contains(expected),
            "the node's error does not mention {expected}: {output}"
        );
    }
    Ok(())
}

/// Runs `mtad --salvage`. Returns whether its report lists a loss.
async fn salvage(directory: &Path, damaged: &Damaged) -> Result<bool> {
    let (mtad, cwd) = (program("mtad").display().to_string(), directory.display().to_string());
    let words = ["--chdir", &cwd, &mtad, "--config", "config", "--salvage"];
    let report = programs::run("env", &words).await?;
    std::fs::write(directory.join("salvage-report"), &report)?;
    let mut spool = std::fs::read_dir(directory.join("spool"))?.flatten();
    let has_copy = spool.any(|e| e.file_name().to_string_lossy().starts_with("store.damaged-"));
    ensure!(has_copy, "the salvage kept no copy of the store: {report}");
    ensure!(report.contains(&damaged.name), "the report does not name the file: {report}");
    let (_, losses) =
        report.split_once("Known losses:").context("the report has no section on losses")?;
    Ok(!losses.trim_start().starts_with("none"))
}

/// Delivers the queue and returns the history. With `is_lossy`, the accounting files may be damaged
/// or rewritten, so the history takes one row per recipient from any readable source.
async fn deliver(stage: &mut CellFixture, earlier_rows: &[Row], is_lossy: bool) -> Result<History> {
    // This fails if the pause itself was lost, which is harmless.
    let resumed = stage.resume().await;
    let cluster = &stage.test_run.cluster;
    let is_empty = async || (cluster.queued().await.ok()? == 0).then_some(());
    eventually("an empty queue", is_empty).await.with_context(|| format!("resume: {resumed:?}"))?;
    audit(stage).await?;
    if !is_lossy {
        stage.test_run.wait_for_rows(&stage.sent, ROWS_TIME).await;
        return stage.test_run.history(stage.sent.clone()).await;
    }
    let directory = cluster.member(NODE).directory.clone();
    let delivered = stage.test_run.receiver_log.answered(At::MAX);
    eventually("a row for every delivery", async || {
        let rows = readable_rows(&directory, earlier_rows).ok()?;
        delivered.is_subset(&rows.iter().map(|row| row.recipient).collect()).then_some(())
    })
    .await?;
    // Bounce rows may still be pending; a clean shutdown writes them.
    stage.test_run.cluster.terminate(NODE).await?;
    let rows = readable_rows(&directory, earlier_rows)?;
    Ok(History { rows, ..stage.test_run.traffic(stage.sent.clone()) })
}

/// Checks that the node's totals match.
async fn audit(stage: &CellFixture) -> Result<()> {
    // A salvage may lose the accounting group's position in a partition's rows. The partition's
    // next rows restore it, and they may arrive after the queue is empty.
    let audited = eventually("the accounting group to have the acknowledged rows", async || {
        match stage.test_run.cluster.mtactl_any(&["audit"]).await {
            Err(error) if error.to_string().contains("the accounting group has them only") => None,
            audited => Some(audited),
        }
    });
    if let Err(error) = audited.await? {
        // Only this audit error is acceptable. It means that the totals match, but that there is no
        // intact copy from which to repair a file.
        ensure!(error.to_string().contains("damaged file(s) are not repaired"), error);
    }
    Ok(())
}

/// The first row of each recipient, from `earlier` or from undamaged lines of the accounting files.
fn readable_rows(directory: &Path, earlier: &[Row]) -> Result<Vec<Row>> {
    let pattern = Regex::new(r"(?m)^([db]),[^\n\x00]*?,(m\d+\.\d+@)")?;
    let mut rows = earlier.to_vec();
    for path in crate::rows::files(directory, "acct")? {
        let text = String::from_utf8_lossy(&std::fs::read(path)?).into_owned();
        rows.extend(pattern.captures_iter(&text).filter_map(|row| {
            Some(Row { recipient: test_message::recognise(&row[2])?.1, delivered: &row[1] == "d" })
        }));
    }
    let mut seen = HashSet::new();
    rows.retain(|row| seen.insert(row.recipient));
    Ok(rows)
}

/// Reports a violation if a message bounced although its body was not damaged. If the salvage
/// reported a loss, any bounce is allowed.
fn needless_bounces(
    history: &History,
    damaged: &Damaged,
    reported_loss: bool,
) -> Option<Violation> {
    let is_sound = |to: &Recipient| !reported_loss && !damaged.may_affect(to.id);
    let bounced = history.rows.iter().filter(|row| !row.delivered).map(|row| row.recipient);
    let needless: Vec<_> = bounced.filter(is_sound).collect();
    Violation::about(
        Invariant::NothingLost,
        "bounced although their body was not damaged",
        &needless,
    )
}

/// Checks the invariants. After a reported loss, messages that left no trace are counted and
/// excluded from the check.
fn check_surviving_messages(mut history: History, reported_loss: bool) -> CheckResult {
    let accepted = history.sent.len();
    if reported_loss {
        let survivors: BTreeSet<u32> = history.rows.iter().map(|row| row.recipient.id).collect();
        history.sent.retain(|sent| survivors.contains(&sent.id));
    }
    let mut judgement = check_invariants(&history, Tolerance::default());
    judgement.counts.lost_and_reported = accepted - history.sent.len();
    judgement.counts.accepted = accepted;
    judgement
}
