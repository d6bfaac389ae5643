//! Combines the reports of one subject into intervals. Several nodes may report the same delay.

use convoy_proto::delays::{Delay, DelayCause, DelayReport};

/// A queue's next failure comes after its retry time, by as much as an attempt takes.
const ATTEMPT_GAP_MS: u64 = 180_000;
/// The gap between two waits for the same limit that still makes them one.
const LIMIT_GAP_MS: u64 = 5000;

/// Adds a report to those that have been combined so far.
pub(super) fn add(known: &mut Vec<DelayReport>, new: DelayReport) {
    let Some(delay) = &new.delay else { return };
    if new.is_end {
        // The end may be meant for a delay in another row, unless this row knows its kind. A
        // release always is, since it also ends the hold of a filter.
        if !end(known, delay, new.at_ms, |_| true) || delay.cause() == DelayCause::Hold {
            known.push(new);
        }
        return;
    }
    if delay.cause() == DelayCause::QueueFailure {
        end(known, delay, delay.since_ms, |old| old.status != delay.status);
    }
    let Some(old) = known.iter_mut().rev().find(|old| continues(old, delay)) else {
        return known.push(new);
    };
    let since_ms = old.delay.iter().fold(delay.since_ms, |first, old| first.min(old.since_ms));
    if new.at_ms >= old.at_ms {
        *old = new;
    }
    if let Some(delay) = &mut old.delay {
        delay.since_ms = since_ms;
    }
}

/// Ends the `selected` delays of the same kind as `like` at `at_ms`. Returns whether `known` has
/// any report of that kind.
fn end(
    known: &mut [DelayReport],
    like: &Delay,
    at_ms: u64,
    selected: impl Fn(&Delay) -> bool,
) -> bool {
    let is_pause = matches!(like.cause(), DelayCause::Pause | DelayCause::Suspension);
    let is_alike = |old: &Delay| old.cause == like.cause && (!is_pause || old.text == like.text);
    let mut is_known = false;
    for report in known {
        let Some(old) = report.delay.as_mut().filter(|old| is_alike(old)) else { continue };
        is_known = true;
        if !report.is_end && !report.has_ended && report.at_ms <= at_ms && selected(old) {
            old.until_ms = old.until_ms.min(at_ms);
            (report.at_ms, report.has_ended) = (at_ms, true);
        }
    }
    is_known
}

/// Whether `new` is the same delay as `old`, or follows it without a gap that matters.
fn continues(report: &DelayReport, new: &Delay) -> bool {
    let Some(old) = report.delay.as_ref().filter(|_| !report.is_end) else { return false };
    let (is_same, gap_ms) = match new.cause() {
        // Replies differ in their ids and times, and failures in their hosts.
        DelayCause::QueueFailure => (old.status == new.status, ATTEMPT_GAP_MS),
        DelayCause::Backoff => (true, ATTEMPT_GAP_MS),
        DelayCause::Limit => (old.text == new.text, LIMIT_GAP_MS),
        DelayCause::Unspecified
        | DelayCause::Hold
        | DelayCause::Pause
        | DelayCause::Suspension
        | DelayCause::Schedule => (old.text == new.text, 0),
    };
    let gap_ms = if report.has_ended { 0 } else { gap_ms };
    old.cause == new.cause
        && is_same
        && new.since_ms <= old.until_ms.saturating_add(gap_ms)
        && old.since_ms <= new.until_ms.saturating_add(gap_ms)
}
