//! Postpones mail that has not been tried yet while a hold (see `crate::waves`) shows that the
//! receiver refuses everything. A few messages are let through as samples. Moves the mail of a pool
//! away from a member whose source addresses are held.

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_message::{Class, Origin, Reason, Status};
use convoy_proto::waves::Wave;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{AttemptReport, Excerpt, OpenRecipient, RecipientResult};

use crate::bulk::postpone::{Change, Rescheduled};
use crate::bulk::scan::reroute_report;
use crate::bulk::wave_mail;
use crate::messages::Batch;
use crate::outcome::{classify, retry};
use crate::queue_context::QueueContext;
use crate::route::plan;
use crate::waves::due_time;
use crate::waves::mail::kind_of;
use crate::waves::routing::{hold_of, is_block};

/// Takes the recipients that must wait out of a batch and its message. All of them are due.
pub(super) fn postpone(
    queue: &QueueContext,
    batch: &mut Batch,
    stored: &mut Excerpt,
) -> Option<Rescheduled> {
    let (waves, envelope, now) = (&queue.shared.waves, &stored.envelope, Timestamp::now());
    let end = retry::expires_at(&queue.settings, envelope);
    if end <= now || envelope.origin == Origin::Internal {
        return None;
    }
    let (kind, path) = (kind_of(envelope), queue.path_scope());
    let (rows, spread) = (waves.rows(), &mut None);
    let postpone = |one: &OpenRecipient| {
        let stops =
            |wave: &&Wave| wave.refuses_all && wave_mail::covers(wave, (&path, stored, one), now);
        let wave = rows.iter().find(stops)?;
        let was_postponed = one.reason == Some(Reason::WaveUntried);
        let domain = stored.recipient(one.recipient).address.domain_key();
        (!waves.tally.lock().admits(wave, ((kind, &domain), was_postponed), now)).then(|| {
            let reason = Reason::WaveUntried;
            let outcome =
                classify::local_outcome(Class::Deferred, Status(4, 3, 0), reason.to_string());
            let due = end.min(*spread.get_or_insert_with(|| due_time(wave)));
            RecipientResult {
                reason: Some(reason),
                ..RecipientResult::new(one.recipient, outcome, due)
            }
        })
    };
    let is_first = |one: &&OpenRecipient| one.attempts == 0 && one.unknown.is_none();
    let results: Vec<_> = stored.waiting.iter().filter(is_first).filter_map(postpone).collect();
    let numbers: Vec<u16> = results.iter().map(|result| result.recipient).collect();
    stored.waiting.retain(|one| !numbers.contains(&one.recipient));
    let change = Change::Report(Box::new(AttemptReport::of(stored.locator, results)));
    (!numbers.is_empty()).then(|| Rescheduled { batch: batch.split_off(&numbers), change })
}

/// Moves a message to the other members of its pool, if this one is held and they can send.
pub(super) fn divert(
    queue: &QueueContext,
    pauses: &PauseMatcher,
    stored: &Excerpt,
) -> Option<Change> {
    let QueueContext { shared, config, name, .. } = queue;
    let (rows, pool) =
        (shared.waves.rows(), config.pools.get(stored.envelope.vmta_pool.as_ref()?)?);
    hold_of(&rows, config, name).filter(|it| pool.routes_around_blocks || !is_block(it))?;
    let is_open = |vmta: &&String| {
        let other = QueueName { domain: name.domain.clone(), vmta: (*vmta).clone() };
        hold_of(&rows, config, &other).is_none()
            && pauses.paused_by(&other).is_none()
            && config.warmer_than(vmta).is_empty()
            && plan::can_send(config, vmta, shared.routing.egress.as_ref())
    };
    let others: Vec<_> = pool.members.iter().filter(is_open).cloned().collect();
    let report = || Box::new(reroute_report(config, name, &others, stored, &stored.waiting));
    (!others.is_empty() && !stored.waiting.is_empty()).then(|| Change::Report(report()))
}
