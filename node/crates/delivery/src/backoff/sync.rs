//! Replicates back-off state between nodes and reacts to changes in it.
//!
//! On a change, every node notifies the affected queues and records the change in its log and in
//! the queue's events. Only the leader of the meta group emails operators, and records the expiry
//! of back-off modes and disabled addresses.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_proto::objects::{Action, ActionLog};
use convoy_state::activity::EventKind;
use convoy_state::api::{Inbox, Meta};
use convoy_state::meta::model::Change;
use convoy_state::meta::model::ChangeOutcome;
use convoy_state::meta::throttle::{ThrottleExpiry, ThrottleSetting, ThrottleTarget, Throttles};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use super::{BackoffState, ModeTrigger, mode_change, notify};
use crate::observe::status::StatusTable;
use crate::runtime::Runtime;

/// Interval between proposals, during which the next batch accumulates.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);
/// A proposal that takes longer than this is retried.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed proposal. There is probably no quorum, so retrying sooner would not help.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often to check for expired back-off modes and disabled addresses.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Synchronises back-off state with the cluster until the node stops.
pub(crate) async fn sync_with_cluster(
    modes: &BackoffState,
    config: &ArcSwap<Config>,
    status: &StatusTable,
    runtime: &Runtime,
    meta: Arc<dyn Meta>,
    inbox: Arc<dyn Inbox>,
) {
    let mut cluster = meta.cluster();
    let mut known = Arc::clone(&cluster.borrow_and_update().restraints);
    let mut look = interval(EXPIRY_CHECK_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut next = Instant::now();
    loop {
        let is_waiting = modes.pending.lock().is_waiting();
        tokio::select! {
            () = runtime.stopped() => return,
            changed = cluster.changed() => {
                if changed.is_err() {
                    return;
                }
                let shown = Arc::clone(&cluster.borrow_and_update().restraints);
                if !Arc::ptr_eq(&shown, &known) {
                    modes.pending.lock().reconcile(&shown, Timestamp::now());
                    let news = new_changes(&known, &shown);
                    announce(modes, config, status, meta.as_ref(), inbox.as_ref(), &news).await;
                    known = shown;
                }
            }
            () = modes.has_pending.notified() => {}
            () = sleep_until(next), if is_waiting => {
                let decided = propose(modes, meta.as_ref()).await;
                next = Instant::now() + if decided { PROPOSAL_INTERVAL } else { RETRY_DELAY };
            }
            _ = look.tick() => {
                let now = Timestamp::now();
                modes.pending.lock().reconcile(&known, now);
                if is_meta_leader(meta.as_ref()) {
                    record_expiries(modes, config, &known, now);
                }
            }
        }
    }
}

/// Whether this node leads the meta group, and so performs the tasks that must happen only once.
fn is_meta_leader(meta: &dyn Meta) -> bool {
    meta.leader(GroupId::META) == Some(meta.me())
}

/// Proposes one batch of changes. Returns false if the proposal failed.
async fn propose(modes: &BackoffState, meta: &dyn Meta) -> bool {
    let batch = modes.pending.lock().batch();
    if batch.is_empty() {
        return true;
    }
    let proposed = timeout(PROPOSAL_TIMEOUT, meta.change(Change::restrain(&batch))).await;
    let decided = matches!(proposed, Ok(Ok(_)));
    modes.pending.lock().proposal_done(&batch, decided, Timestamp::now());
    // If nothing was taken, another node has come first.
    let taken = batch.iter().filter(|_| matches!(proposed, Ok(Ok(ChangeOutcome::Number(1..)))));
    for it in taken.filter(|it| it.word.holds) {
        let Some(source) = it.subject.source else { continue };
        let action = Action {
            log: ActionLog::Automatic.into(),
            node: meta.me().0,
            author: "delivery".to_owned(),
            command: format!("disable source {source} {}", it.subject.queues),
            result: it.word.reason.clone(),
            ..Action::default()
        };
        let _unlogged = timeout(PROPOSAL_TIMEOUT, meta.change(Change::add_action(action))).await;
    }
    decided
}

/// The mode changes in `shown`, the new cluster state, that differ from those in `known`, the
/// previous one.
fn new_changes(known: &Throttles, shown: &Throttles) -> Vec<(ThrottleTarget, ThrottleSetting)> {
    let is_new =
        |(subject, word): &(&ThrottleTarget, &ThrottleSetting)| known.get(subject) != Some(*word);
    shown.all().filter(is_new).map(|(subject, word)| (subject.clone(), word.clone())).collect()
}

/// The queue that a change applies to, with its settings, or `None` if the subject is a wildcard
/// pattern.
pub(crate) fn one_queue(
    config: &Config,
    subject: &ThrottleTarget,
) -> Option<(QueueName, Arc<DomainSettings>)> {
    let (domain, vmta) =
        subject.queues.split_once('/').filter(|_| !subject.queues.contains('*'))?;
    // Subjects are stored in lower case, so recover the configured spelling of the virtual MTA's
    // name.
    let vmta = config.find_vmta(vmta).map_or(vmta, |known| &known.name).to_owned();
    let settings = config.queue(domain, &vmta);
    Some((QueueName { domain: domain.to_owned(), vmta }, settings))
}

async fn announce(
    modes: &BackoffState,
    config: &ArcSwap<Config>,
    status: &StatusTable,
    meta: &dyn Meta,
    inbox: &dyn Inbox,
    news: &[(ThrottleTarget, ThrottleSetting)],
) {
    let config = config.load_full();
    for (subject, word) in news {
        modes.changed.send_modify(|changed| _ = changed.insert(subject.clone()));
        let Some((queue, settings)) = one_queue(&config, subject) else {
            tracing::info!("{}: {}", subject.queues, describe(subject, word, None).1);
            continue;
        };
        let after = settings.backoff.to_normal_after.filter(|_| subject.source.is_none());
        let (what, text) = describe(subject, word, after);
        status.event(&queue, EventKind::Mode, word.since, &text);
        if subject.source.is_none() || settings.log_disabled_ips {
            tracing::info!("{queue}: {text}");
        }
        let to = match subject.source {
            None => &settings.backoff.notify,
            Some(_) => &settings.disabled_source_ip_notify,
        };
        if !to.is_empty() && is_meta_leader(meta) {
            for mail in notify::mails(&config, to, &queue, (&what, &text), Timestamp::now()) {
                if let Err(error) = inbox.enqueue(mail).await {
                    tracing::warn!(
                        "{queue}: cannot queue the notification email for \"{text}\": {error}"
                    );
                }
            }
        }
    }
}

/// The new state, and one line that also has its end and its reason.
fn describe(
    subject: &ThrottleTarget,
    word: &ThrottleSetting,
    after: Option<Duration>,
) -> (String, String) {
    let until = word.ends(after).filter(|_| word.holds);
    let until = until.map(|until| format!(" until {until}")).unwrap_or_default();
    let what = match (subject.source, word.holds) {
        (None, true) => "backoff mode".to_owned(),
        (None, false) => "normal mode".to_owned(),
        (Some(source), true) => format!("source address {source} is disabled"),
        (Some(source), false) => format!("source address {source} is enabled"),
    };
    (what.clone(), format!("{what}{until}: {}", word.reason))
}

/// Records the end of back-off modes and disabled addresses that have expired.
fn record_expiries(
    modes: &BackoffState,
    config: &ArcSwap<Config>,
    known: &Throttles,
    now: Timestamp,
) {
    let held = known.all().filter(|(_, word)| word.holds);
    let config = config.load_full();
    for (subject, last) in held {
        let Some((queue, settings)) = one_queue(&config, subject) else { continue };
        let after = settings.backoff.to_normal_after.filter(|_| subject.source.is_none());
        // Skip this entry if a later change, made for a wildcard pattern, has superseded it for
        // this queue.
        let counts = known.last_word(&queue, subject.source) == Some(last);
        if !counts || last.holds_at(now, after) {
            continue;
        }
        match subject.source {
            None => modes.on_trigger(&queue, &settings, ModeTrigger::Expired, "it expired", None),
            Some(source) => {
                let word = mode_change(false, ThrottleExpiry::Never, now, "it expired");
                modes.record_change(&queue, Some(source), word);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_described_in_one_line() {
        let word = |holds, end| ThrottleSetting {
            holds,
            since: Timestamp(0),
            end,
            reason: "because".to_owned(),
            index: 1,
        };
        let subject = |source| ThrottleTarget { source, queues: "a.com/v".to_owned() };
        let address = Some([10, 0, 0, 1].into());
        for (source, holds, end, expected) in [
            (None, true, ThrottleExpiry::Never, "backoff mode: because"),
            (None, false, ThrottleExpiry::Never, "normal mode: because"),
            (address, true, ThrottleExpiry::Never, "source address 10.0.0.1 is disabled: because"),
            (address, false, ThrottleExpiry::Never, "source address 10.0.0.1 is enabled: because"),
        ] {
            assert_eq!(describe(&subject(source), &word(holds, end), None).1, expected);
        }
        let hour = Some(Duration::from_secs(3600));
        let until = format!("backoff mode until {}: because", Timestamp(3_600_000));
        assert_eq!(
            describe(&subject(None), &word(true, ThrottleExpiry::Configured), hour).1,
            until
        );
        let (what, _) = describe(
            &subject("2001:db8::1".parse().ok()),
            &word(true, ThrottleExpiry::Configured),
            hour,
        );
        assert_eq!(what, "source address 2001:db8::1 is disabled");
    }

    #[test]
    fn a_subject_resolves_to_the_configured_spelling_of_its_virtual_mta() {
        let config = Config::from_text("<virtual-mta News>\n</virtual-mta>\n").unwrap();
        for (queues, name) in [
            ("a.com/news", Some("a.com/News")),
            ("a.com/{default}", Some("a.com/{default}")),
            ("a.com/gone", Some("a.com/gone")),
            ("*/news", None),
        ] {
            let subject = ThrottleTarget { source: None, queues: queues.to_owned() };
            let found = one_queue(&config, &subject).map(|(queue, _)| queue.to_string());
            assert_eq!(found.as_deref(), name, "{queues}");
        }
    }
}
