//! Passes the delays that this node sees to the message history: those that its queues report, and
//! the pauses. Reports are best effort, and never hold up mail.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_proto::delays::DelayReport;
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;
use convoy_state::api::DeliverySource;
use convoy_state::erasure::Person;
use convoy_state::history::delays::report;
use convoy_state::model::PauseRules;
use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until};

/// The most reports of queues that wait; further ones are dropped.
const PENDING_MAX: usize = 20_000;
/// At most this many of them are stored in each interval.
const BATCH_MAX: usize = 100;
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
/// How often a pause is reported again. A report is valid for twice as long, so a pause whose end
/// no node could report does not last in the history.
const RENEWAL: Duration = Duration::from_secs(600);

/// The reports of this node's queues that have not been stored yet.
#[derive(Debug, Default)]
pub(crate) struct DelayReports {
    pending: Mutex<VecDeque<DelayReport>>,
    added: Notify,
}

impl DelayReports {
    pub(crate) fn add(&self, report: DelayReport) {
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX {
            pending.push_back(report);
            self.added.notify_one();
        }
    }

    /// Masks an address in the reports that wait.
    pub(crate) fn erase(&self, person: &Person) {
        for delay in self.pending.lock().iter_mut().filter_map(|report| report.delay.as_mut()) {
            person.mask(&mut delay.text);
        }
    }

    fn take(&self) -> Vec<DelayReport> {
        let mut pending = self.pending.lock();
        if pending.len() > BATCH_MAX {
            self.added.notify_one();
        }
        let count = pending.len().min(BATCH_MAX);
        pending.drain(..count).collect()
    }

    /// Stores the reports, until the pause rules have no sender.
    pub(crate) async fn run(&self, source: Arc<dyn DeliverySource>) {
        let (mut rules, mut reported) = (source.watch_pause_rules(), Pauses::new());
        let (mut renew_at, mut has_changed) = (monotonic(), true);
        loop {
            let is_renewal = renew_at <= monotonic();
            if has_changed || is_renewal {
                let current = pauses(source.as_ref(), &rules.borrow_and_update().clone());
                let news = news(&reported, &current, is_renewal, Timestamp::now());
                has_changed = !news.is_empty() && !source.record_delays(news).await;
                if !has_changed {
                    reported = current;
                    renew_at = if is_renewal { monotonic() + RENEWAL } else { renew_at };
                }
            }
            let batch = self.take();
            if !batch.is_empty() {
                source.record_delays(batch).await;
                sleep(BATCH_INTERVAL).await;
            }
            // `has_changed` is still set if this node could not store the pauses.
            let wake_at = if has_changed { monotonic() + Duration::from_secs(1) } else { renew_at };
            tokio::select! {
                biased;
                changed = rules.changed() => match changed {
                    Ok(()) => has_changed = true,
                    Err(_) => return,
                },
                () = self.added.notified() => {}
                () = sleep_until(wake_at.into()) => {}
            }
        }
    }
}

/// The report of each pause, by its text and the time at which it was set.
type Pauses = BTreeMap<(String, u64), DelayReport>;

fn pauses(source: &dyn DeliverySource, rules: &PauseRules) -> Pauses {
    let directory = source.restraints().borrow().directory.clone();
    let all = rules.pauses(PauseType::Queue).chain(directory.pauses_of_senders(rules));
    let now = Timestamp::now();
    let entry = |pause: Pause| {
        let since = pause.note.as_ref().map_or(0, |note| note.since);
        let report = report::of_pause(pause, now, now + RENEWAL * 2);
        let text = report.delay.as_ref().map(|delay| delay.text.clone()).unwrap_or_default();
        ((text, since), report)
    };
    all.map(entry).collect()
}

/// The ends of the pauses that are gone, and then the new pauses, or all for a renewal.
fn news(reported: &Pauses, current: &Pauses, is_renewal: bool, now: Timestamp) -> Vec<DelayReport> {
    let gone = reported.iter().filter(|(key, _)| !current.contains_key(*key));
    let new = current.iter().filter(|(key, _)| is_renewal || !reported.contains_key(*key));
    let ends = gone.map(|(_, pause)| report::end_of(pause.clone(), now));
    ends.chain(new.map(|(_, pause)| DelayReport { at_ms: now.0, ..pause.clone() })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_reported_when_it_begins_when_it_is_renewed_and_when_it_ends() {
        let set = |names: &str| -> Pauses {
            let report = |name: char| DelayReport { subject: name.into(), ..Default::default() };
            names.chars().map(|name| ((name.into(), 0), report(name))).collect()
        };
        for (before, after, is_renewal, expected) in
            [("ab", "ab", false, ""), ("ab", "bc", false, "-a +c"), ("ab", "bc", true, "-a +b +c")]
        {
            let shown =
                |it: &DelayReport| format!("{}{}", if it.is_end { '-' } else { '+' }, it.subject);
            let news = news(&set(before), &set(after), is_renewal, Timestamp(1));
            assert_eq!(news.iter().map(shown).collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn reports_are_bounded_and_taken_in_batches() {
        let reports = DelayReports::default();
        (0..=PENDING_MAX).for_each(|_| reports.add(DelayReport::default()));
        assert_eq!(reports.take().len(), BATCH_MAX);
        assert_eq!(reports.pending.lock().len(), PENDING_MAX - BATCH_MAX);
    }
}
