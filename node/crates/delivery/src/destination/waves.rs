//! Postpones mail that has not been tried yet while a hold (see `crate::waves`) shows that the
//! receiver refuses everything. A few messages are let through as samples.

use convoy_base::clock::Timestamp;
use convoy_message::{Class, Origin, Reason, Status};
use convoy_proto::waves::Wave;
use convoy_state::model::{AttemptReport, Excerpt, OpenRecipient, RecipientResult};

use crate::bulk::postpone::{Change, Rescheduled};
use crate::bulk::wave_mail;
use crate::messages::Batch;
use crate::outcome::{classify, retry};
use crate::queue_context::QueueContext;
use crate::waves::due_time;
use crate::waves::mail::kind_of;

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
    let (kind, path) = (kind_of(envelope, &queue.name.domain), queue.path_scope());
    let (rows, spread) = (waves.rows(), &mut None);
    let postpone = |one: &OpenRecipient| {
        let stops =
            |wave: &&Wave| wave.refuses_all && wave_mail::covers(wave, (&path, stored, one), now);
        let wave = rows.iter().find(stops)?;
        let was_postponed = one.reason == Some(Reason::WaveUntried);
        (!waves.tally.lock().admits(wave, (kind, was_postponed), now)).then(|| {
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
