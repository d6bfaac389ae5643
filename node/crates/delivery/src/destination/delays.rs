//! Tells the message history what delays a whole queue: failures, back-off mode and limits.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_message::Outcome;
use convoy_proto::delays::{Delay, DelayCause};
use convoy_state::blocker::WaitFor;
use convoy_state::history::delays::report;

use crate::queue_context::QueueContext;

/// Due mail that waits for less than this is not reported.
const WAIT_MIN: Duration = Duration::from_secs(2);
/// How often a delay that continues is reported at least, while its queue is active.
const RENEWAL: Duration = Duration::from_secs(60);

/// What a destination has reported. The reports are cheap while nothing is delayed.
#[derive(Debug, Default)]
pub(super) struct Delays {
    episode: Option<Episode>,
    /// Until when back-off mode has been reported.
    backoff_until: Option<Timestamp>,
    /// Until when the limits of sender and recipient domains have been reported.
    narrow_until: Timestamp,
}

impl Delays {
    /// Whether mail was waiting for a limit in the last round.
    pub(super) const fn is_open(&self) -> bool {
        self.episode.is_some()
    }

    /// Records the limit for which due mail waits from now on, if any.
    pub(super) fn report_limit(&mut self, queue: &QueueContext, limit: Option<WaitFor>) {
        if limit.is_none() && self.episode.is_none() {
            return;
        }
        let now = Timestamp::now();
        let mut episode = self.episode.unwrap_or_else(|| Episode::new(now));
        episode.observe(now, limit);
        if episode.is_due(now, limit.is_none()) {
            let (from, main) = episode.take_report(now);
            let text = format!("mail waited {}", describe(queue, main));
            add(queue, report::delay(DelayCause::Limit, (from, now), &text));
        }
        self.episode = limit.map(|_| episode);
    }

    /// Reports narrow limits, and back-off mode up to the queue's next attempt, if that is due.
    pub(super) fn report_modes(
        &mut self,
        queue: &QueueContext,
        retry_at: Option<Timestamp>,
        is_narrow: bool,
    ) {
        if is_narrow && self.narrow_until <= Timestamp::now() {
            let (now, text) = (Timestamp::now(), "adaptive shaping limited some domains' mail");
            self.narrow_until = now + RENEWAL;
            add(queue, report::delay(DelayCause::Limit, (now, now + RENEWAL * 2), text));
        }
        if !queue.in_backoff {
            if self.backoff_until.take().is_some() {
                end(queue, DelayCause::Backoff);
            }
            return;
        }
        let now = Timestamp::now();
        let needed = retry_at.map_or(now, |retry| retry.max(now));
        if self.backoff_until.is_some_and(|until| needed < until) {
            return;
        }
        let until = *self.backoff_until.insert(needed + RENEWAL);
        let until = queue.mode_until.map_or(until, |end| end.min(until));
        let cluster = queue.shared.backoff.cluster();
        let setting = cluster.restraints.last_word(&queue.name, None).filter(|it| it.holds);
        let reason = setting.map_or("", |it| &it.reason);
        add(queue, report::delay(DelayCause::Backoff, (now, until), reason));
    }
}

/// Reports a failure, with the text `what`, that defers the queue `until` its next attempt.
pub(super) fn report_failure(
    queue: &QueueContext,
    outcome: &Outcome,
    what: &str,
    until: Timestamp,
) {
    let Outcome { status, mta, .. } = outcome;
    let text = if mta.is_empty() { what.to_owned() } else { format!("{mta}: {what}") };
    let delay = report::delay(DelayCause::QueueFailure, (Timestamp::now(), until), &text);
    add(queue, Delay { status: status.to_string(), ..delay });
}

/// Reports that a queue which had failed has reached a host.
pub(super) fn report_recovery(queue: &QueueContext) {
    end(queue, DelayCause::QueueFailure);
    if !queue.in_backoff {
        // An earlier actor may have reported the mode until the retry time.
        end(queue, DelayCause::Backoff);
    }
}

fn add(queue: &QueueContext, delay: Delay) {
    if queue.shared.store.source.keeps_history() {
        queue.shared.observer.delays.add(report::of_queue(&queue.name, delay, Timestamp::now()));
    }
}

fn end(queue: &QueueContext, cause: DelayCause) {
    if queue.shared.store.source.keeps_history() {
        let now = Timestamp::now();
        let ended = report::of_queue(&queue.name, report::delay(cause, (now, now), ""), now);
        queue.shared.observer.delays.add(report::end_of(ended, now));
    }
}

/// Completes "mail waited" for one of the limits.
fn describe(queue: &QueueContext, limit: WaitFor) -> String {
    let QueueContext { limits, settings, .. } = queue;
    let (bounds, others): (Vec<_>, _) = match limit {
        WaitFor::Handover => return "for a partition or source address to move".into(),
        WaitFor::MxLookup => return "for the domain's MX records".into(),
        WaitFor::Rate => {
            let has_own = !settings.source_ip_max_msg_rate.is_empty()
                || !settings.source_ip_max_data_volume_rate.is_empty();
            let of_sources = if has_own { "the rate of a source address" } else { "" };
            let is_shaped = settings.adaptive_shaping.is_some()
                && (settings.max_msg_rate.is_none()
                    || queue.shared.shaping.controllers().of(&queue.name.domain).next().is_some());
            let bounds = limits.messages.iter().chain(&limits.volumes).collect();
            (bounds, if is_shaped { "adaptive shaping" } else { of_sources })
        }
        WaitFor::NewConnection if limits.charged_upfront.is_empty() => {
            return "until a source address or host allowed a connection".into();
        }
        WaitFor::NewConnection => (limits.charged_upfront.iter().collect(), ""),
        WaitFor::Slot => (limits.connections.iter().collect(), "total-max-smtp-out"),
        WaitFor::Greeting => return "for a server to answer".into(),
        WaitFor::Commits => return "for earlier results to be stored".into(),
        WaitFor::Signers => return "for the CPU to sign earlier mail".into(),
        _ => return "for the queue's busy connections".into(),
    };
    let mut names: Vec<&str> =
        bounds.iter().filter_map(|bound| bound.key.as_str().split(' ').next()).collect();
    names.extend(Some(others).filter(|name| !name.is_empty()));
    names.dedup();
    format!("for {}", names.join(" or "))
}

/// A time in which the queue has had due mail that no session could take.
#[derive(Clone, Copy, Debug)]
struct Episode {
    since: Timestamp,
    /// The episode has been reported up to this time.
    reported: Timestamp,
    /// Of the limits since then, the one that takes precedence. It explains the others.
    first: WaitFor,
    /// The part of that time in which the mail waited for [`WaitFor::Signers`].
    for_signers: Duration,
    /// The same for [`WaitFor::Commits`].
    for_commits: Duration,
    /// The same for [`WaitFor::MxLookup`] and [`WaitFor::Slot`].
    for_lookup: Duration,
    for_slot: Duration,
    /// The latest observation.
    last: (Timestamp, Option<WaitFor>),
}

impl Episode {
    const fn new(now: Timestamp) -> Self {
        let (first, last) = (WaitFor::EarlierMail, (now, None));
        let [for_signers, for_commits, for_lookup, for_slot] = [Duration::ZERO; 4];
        let (since, reported) = (now, now);
        Self { since, reported, first, for_signers, for_commits, for_lookup, for_slot, last }
    }

    /// Records what the mail waits for from now on, or that the episode has ended.
    fn observe(&mut self, now: Timestamp, limit: Option<WaitFor>) {
        match self.last {
            (at, Some(WaitFor::Signers)) => self.for_signers += now.since(at),
            (at, Some(WaitFor::Commits)) => self.for_commits += now.since(at),
            (at, Some(WaitFor::MxLookup)) => self.for_lookup += now.since(at),
            (at, Some(WaitFor::Slot)) => self.for_slot += now.since(at),
            _ => {}
        }
        self.last = (now, limit);
        // A queue that starts looks up its MX records and takes a slot, whatever it then waits for.
        let limit = limit.filter(|limit| !matches!(limit, WaitFor::MxLookup | WaitFor::Slot));
        self.first = limit.map_or(self.first, |limit| limit.min(self.first));
    }

    /// Ends the period of a report. Returns its start and its main limit.
    fn take_report(&mut self, now: Timestamp) -> (Timestamp, WaitFor) {
        // A wait for the pacer always ends with a moment of getting a slot and connecting.
        let is_paced = (self.for_signers + self.for_commits) * 2 > now.since(self.reported);
        let main = match is_paced {
            true if self.for_commits > self.for_signers => WaitFor::Commits,
            true => WaitFor::Signers,
            false if self.for_lookup * 2 > now.since(self.reported) => WaitFor::MxLookup,
            false if self.for_slot * 4 > now.since(self.reported) => self.first.min(WaitFor::Slot),
            false => self.first,
        };
        let report = (self.reported, main);
        let limit = self.last.1;
        *self = Self { since: self.since, ..Self::new(now) };
        self.observe(now, limit);
        report
    }

    /// Whether a report is due. The reports of a long episode become less frequent.
    fn is_due(self, now: Timestamp, has_ended: bool) -> bool {
        let lasted = now.since(self.since);
        let interval = (lasted / 4).clamp(WAIT_MIN, RENEWAL);
        lasted >= WAIT_MIN && (has_ended || now.since(self.reported) >= interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_is_blamed_only_if_it_has_taken_most_of_the_time() {
        for (found_ms, expected) in [(20, WaitFor::Rate), (50_000, WaitFor::MxLookup)] {
            let mut episode = Episode::new(Timestamp(0));
            episode.observe(Timestamp(0), Some(WaitFor::MxLookup));
            episode.observe(Timestamp(found_ms), Some(WaitFor::Rate));
            episode.observe(Timestamp(60_000), Some(WaitFor::MxLookup));
            assert_eq!(episode.take_report(Timestamp(60_000)), (Timestamp(0), expected));
        }
    }

    #[test]
    fn a_short_wait_is_not_reported_and_a_long_one_once_a_minute() {
        for (reported_s, now_s, has_ended, expected) in [
            (0, 1, true, false),
            (0, 2, false, true),
            (2, 3, false, false),
            (2, 3, true, true),
            (3600, 3659, false, false),
            (3600, 3660, false, true),
        ] {
            let at = |seconds: u64| Timestamp(seconds * 1000);
            let wait = Episode { reported: at(reported_s), ..Episode::new(at(0)) };
            assert_eq!(wait.is_due(at(now_s), has_ended), expected, "{reported_s} {now_s}");
        }
    }

    #[test]
    fn a_wait_is_blamed_on_the_signers_only_if_they_took_most_of_it() {
        for (admitted_ms, expected) in [(9_990, WaitFor::Signers), (100, WaitFor::Slot)] {
            let mut wait = Episode::new(Timestamp(0));
            wait.observe(Timestamp(0), Some(WaitFor::Signers));
            wait.observe(Timestamp(admitted_ms), Some(WaitFor::Slot));
            wait.observe(Timestamp(10_000), Some(WaitFor::Greeting));
            assert_eq!(wait.take_report(Timestamp(10_000)), (Timestamp(0), expected));
            wait.observe(Timestamp(13_000), None);
            assert_eq!(wait.take_report(Timestamp(13_000)).1, WaitFor::Greeting);
        }
    }

    #[test]
    fn a_silent_server_is_not_blamed_on_the_moment_in_which_the_slot_was_taken() {
        let mut wait = Episode::new(Timestamp(0));
        wait.observe(Timestamp(0), Some(WaitFor::Slot));
        wait.observe(Timestamp(5), Some(WaitFor::Greeting));
        wait.observe(Timestamp(20_000), None);
        assert_eq!(wait.take_report(Timestamp(20_000)).1, WaitFor::Greeting);
    }

    #[test]
    fn a_paced_wait_is_blamed_on_its_longer_cause() {
        for (late_from_ms, expected) in [(6_000, WaitFor::Signers), (4_000, WaitFor::Commits)] {
            let mut wait = Episode::new(Timestamp(0));
            wait.observe(Timestamp(0), Some(WaitFor::Signers));
            wait.observe(Timestamp(late_from_ms), Some(WaitFor::Commits));
            wait.observe(Timestamp(10_000), Some(WaitFor::Greeting));
            assert_eq!(wait.take_report(Timestamp(10_000)).1, expected);
        }
    }
}
