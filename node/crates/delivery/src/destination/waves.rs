//! Postpones first attempts while a wave of refusals shows that the provider accepts nothing.

use convoy_base::clock::Timestamp;
use convoy_message::address::Address;
use convoy_message::{Class, Origin, Status};
use convoy_schema::text_codec::WAVE_UNTRIED;
use convoy_schema::waves::Wave;
use convoy_state::model::{AttemptReport, Excerpt, OpenRecipient, RecipientResult};

use super::Destination;
use crate::bulk::postpone::{Change, Rescheduled};
use crate::bulk::wave_mail;
use crate::messages::Batch;
use crate::outcome::{classify, retry};
use crate::waves::{due_time, hash};

impl Destination {
    /// Begins or ends screening for waves. The ready batches are given up, to be screened too.
    pub(super) fn follow_waves(&mut self) {
        if self.reading {
            return;
        }
        let stops = |wave: &Wave| wave.refuses_all && wave.provider() == self.queue.domain;
        let is_refused = self.shared.waves.rows().iter().any(stops);
        if !std::mem::replace(&mut self.is_refused, is_refused) && is_refused {
            self.lanes.release();
        }
    }

    /// Takes the recipients that must wait out of a screened batch.
    pub(super) fn postpone_for_waves(
        &self,
        batch: &mut Batch,
        stored: &Excerpt,
    ) -> Option<Rescheduled> {
        let (waves, envelope, now) = (&self.shared.waves, &stored.envelope, Timestamp::now());
        let end = retry::expires_at(&self.settings, envelope);
        if !self.is_refused || end <= now || envelope.origin == Origin::Internal {
            return None;
        }
        let sender = envelope.sender.address().map(Address::domain_key);
        let kind = hash((
            &self.queue.vmta,
            &envelope.tenant,
            &envelope.job,
            envelope.transactional,
            sender,
        ));
        let (rows, spread) = (waves.rows(), &mut None);
        let postpone = |one: &OpenRecipient| {
            let stops =
                |wave: &&Wave| wave.refuses_all && wave_mail::covers(wave, stored, one, now);
            let wave = rows.iter().find(stops)?;
            (!waves.tally.lock().admits(wave.id, kind, now)).then(|| RecipientResult {
                outcome: classify::local_outcome(Class::Deferred, Status(4, 3, 0), WAVE_UNTRIED),
                recipient: one.recipient,
                next_due: end.min(*spread.get_or_insert_with(|| due_time(wave))),
                counts_as_attempt: false,
                moved_to: None,
                postponed_for: None,
                record: None,
            })
        };
        let is_first = |one: &&OpenRecipient| {
            (one.attempts == 0 && one.unknown.is_none() && !one.held && one.due <= now)
                && batch.claim.recipients.contains(&one.recipient)
        };
        let results: Vec<_> = stored.waiting.iter().filter(is_first).filter_map(postpone).collect();
        let numbers: Vec<u16> = results.iter().map(|result| result.recipient).collect();
        let change = Change::Report(Box::new(AttemptReport::of(stored.locator, results)));
        (!numbers.is_empty()).then(|| Rescheduled { batch: batch.split_off(&numbers), change })
    }
}
