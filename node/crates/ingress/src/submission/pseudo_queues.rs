//! Pseudo-queues for suppressed recipients and scheduled messages. A pseudo-queue is a queue from
//! which nothing is delivered: its special name marks mail that must not be sent, or not yet.

use std::collections::BTreeSet;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::model::pseudo_queues::{PseudoQueue, sends_nothing};
use convoy_config::settings::SourceSettings;
use convoy_message::headers::Headers;
use convoy_message::schedule::Timing;
use convoy_message::{Envelope, Schedule, ScheduleState};
use convoy_smtp::reply::Reply;
use convoy_state::model::Submission;

use super::reception::Reception;

/// The shortest time for which a message is tried from its start, whatever `bounce-after` is.
const MIN_LIFETIME: Duration = Duration::from_secs(60);

/// Returns the message's sending schedule: from its merge variable if set, otherwise from the
/// `x-schedule` header if the source processes it.
///
/// # Errors
///
/// Returns the rejection reply if the schedule is malformed, since a message sent at the wrong time
/// cannot be recalled.
pub(crate) fn schedule(
    settings: &SourceSettings,
    given: Option<&str>,
    headers: &Headers<'_>,
) -> Result<Option<Box<Schedule>>, Reply> {
    let header = || settings.process_x_schedule.then(|| headers.get("x-schedule")).flatten();
    let text = given.map(str::to_owned).or_else(header).unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    let schedule = Schedule::parse(&text)
        .map_err(|error| Reply::new(554, 5, 4, format!("bad schedule: {error}")))?;
    Ok(Some(Box::new(schedule)))
}

impl Reception<'_> {
    /// The start time and the expiry of a message: `times` from its header, or its request's.
    ///
    /// # Errors
    ///
    /// Rejects times that cannot be followed, as [`schedule`] does.
    pub(super) fn timing_of(
        &self,
        times: Option<[String; 2]>,
        has_schedule: bool,
    ) -> Result<Timing, Reply> {
        let bad = |why: &str| Reply::new(554, 5, 4, format!("bad schedule: {why}"));
        let parse = |[start, expiry]: [String; 2]| Timing::parse(&start, &expiry, self.at);
        let timing = times.map_or(Ok(self.timing), parse).map_err(|why| bad(&why))?;
        if has_schedule && timing.restricts(self.at) {
            return Err(bad("x-schedule cannot be combined with start_time or expires_at"));
        }
        Ok(timing)
    }

    /// Gives a message the schedule for its times. The end of a schedule replaces `bounce-after`,
    /// so it is no later than the longest `bounce-after` of the recipients allows.
    pub(super) fn apply_timing(&self, timing: Timing, envelope: &mut Envelope) {
        if !timing.restricts(self.at) {
            return;
        }
        let queues: BTreeSet<_> = envelope.recipients.iter().map(|it| &it.queue).collect();
        let settings = queues.iter().map(|queue| self.config.queue(&queue.domain, &queue.vmta));
        let lifetime = settings.map(|it| it.bounce_after).fold(MIN_LIFETIME, Duration::max);
        envelope.schedule = timing.schedule(self.at, lifetime).map(Box::new);
    }

    /// Moves recipients on one of the source's suppression lists to a pseudo-queue, where they
    /// bounce.
    pub(crate) fn suppress(&self, settings: &SourceSettings, envelope: &mut Envelope) {
        if settings.suppression_lists.is_empty() {
            return;
        }
        for recipient in &mut envelope.recipients {
            let (address, queue) = (&recipient.address, &mut recipient.queue);
            let list = self.config.suppressed_by(settings, address.local(), &address.domain_key());
            if let Some(list) = list.filter(|_| !sends_nothing(&queue.domain)) {
                queue.domain = PseudoQueue::Suppressed(list).to_string();
            }
        }
    }
}

/// Moves the recipients of a message to which a merge has added an address to the pseudo-queue where
/// malformed ones bounce.
pub(super) fn refuse_if_garbled(incoming: &convoy_smtp::server::Incoming, envelope: &mut Envelope) {
    for recipient in envelope.recipients.iter_mut().filter(|_| incoming.choices.adds_address) {
        recipient.queue.domain = PseudoQueue::Malformed.to_string();
    }
}

/// Moves a message whose scheduled time has not come to a pseudo-queue, for which no connections
/// are opened.
pub(crate) fn hold_until_scheduled(submission: &mut Submission, now: Timestamp) {
    let envelope = &mut submission.envelope;
    let Some(schedule) = &envelope.schedule else { return };
    if schedule.turn(now) == ScheduleState::Now {
        return;
    }
    let queues = envelope.recipients.iter_mut().filter(|it| !it.is_archive).map(|it| &mut it.queue);
    for queue in queues.filter(|queue| !sends_nothing(&queue.domain)) {
        queue.domain = PseudoQueue::Scheduled.to_string();
    }
}
