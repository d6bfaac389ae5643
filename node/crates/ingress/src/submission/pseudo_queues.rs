//! Recipients who get nothing, and messages that wait: they are put into queues whose names say so.

use convoy_base::clock::Timestamp;
use convoy_config::model::pseudo_queues::{Aside, sends_nothing};
use convoy_config::settings::SourceSettings;
use convoy_message::headers::Headers;
use convoy_message::{Envelope, Schedule, Turn};
use convoy_smtp::reply::Reply;
use convoy_state::model::Submission;

use super::Reception;

/// When a message may be sent: as its merge says, else its header, where that is asked.
///
/// # Errors
///
/// The reply when that cannot be read: sent at a wrong time, it could not be called back.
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
    /// Recipients who are in a suppression list of the source bounce.
    pub(crate) fn suppress(&self, settings: &SourceSettings, envelope: &mut Envelope) {
        if settings.suppression_lists.is_empty() {
            return;
        }
        for recipient in &mut envelope.recipients {
            let (address, queue) = (&recipient.address, &mut recipient.queue);
            let list = self.config.suppressed_by(settings, address.local(), &address.domain_key());
            if let Some(list) = list.filter(|_| !sends_nothing(&queue.domain)) {
                queue.domain = Aside::Suppressed(list).to_string();
            }
        }
    }
}

/// Lets a message whose time has not come wait where nobody connects for it.
pub(crate) fn put_off(submission: &mut Submission, now: Timestamp) {
    let envelope = &mut submission.envelope;
    let Some(schedule) = &envelope.schedule else { return };
    if schedule.turn(now) == Turn::Now {
        return;
    }
    let queues = envelope.recipients.iter_mut().map(|recipient| &mut recipient.queue);
    for queue in queues.filter(|queue| !sends_nothing(&queue.domain)) {
        queue.domain = Aside::Scheduled.to_string();
    }
}
