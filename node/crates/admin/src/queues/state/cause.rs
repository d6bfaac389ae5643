//! Decides what one recipient waits for, as far as its row, the pauses and the waves show that.
//! `list`, `show message` and the census of a queue all use this. Performs no I/O.

use convoy_base::clock::Timestamp;
use convoy_message::schedule::ScheduleState;
use convoy_message::{Envelope, Recipient};
use convoy_schema::backlog::{Cause, Waiting};
use convoy_schema::format::resume_command;
use convoy_schema::suggestion::mtactl;
use convoy_schema::text_codec::{WAVE_HELD, WAVE_UNTRIED};
use convoy_schema::waves::Wave;
use convoy_state::meta::own_pauses::OwnMail;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::OpenRecipient;

/// The group of one recipient. A due recipient has [`Cause::Sending`], whatever its queue waits
/// for. Only a pause has a command, and no group has a text.
pub(crate) fn of(
    envelope: &Envelope,
    (open, recipient): (&OpenRecipient, &Recipient),
    pauses: &PauseMatcher,
    waves: &[Wave],
    now: Timestamp,
) -> Waiting {
    if open.held {
        return group(Cause::Held, 1);
    }
    if pauses.holds_recipient(envelope, recipient)
        && let Some(paused) = paused(envelope, recipient, pauses)
    {
        return paused;
    }
    let until = |cause, at: Timestamp| Waiting { until_ms: at.as_millis(), ..group(cause, 1) };
    match envelope.schedule.as_ref().filter(|_| !recipient.is_archive).map(|it| it.turn(now)) {
        Some(ScheduleState::From(start)) => until(Cause::Scheduled, start),
        _ if open.due <= now => group(Cause::Sending, 1),
        _ => match open.postponed_for.as_deref() {
            Some(subject) => Waiting { subject: subject.to_owned(), ..group(Cause::Throttled, 1) },
            None => match wave_of(envelope, (open, recipient), waves) {
                Some(wave) => Waiting { subject: wave.id.to_string(), ..group(Cause::Wave, 1) },
                None => until(Cause::Retry, open.due),
            },
        },
    }
}

/// The one of the active `waves` for which a recipient was deferred.
fn wave_of<'a>(
    envelope: &Envelope,
    (open, recipient): (&OpenRecipient, &Recipient),
    waves: &'a [Wave],
) -> Option<&'a Wave> {
    let last =
        open.last.as_ref().filter(|it| it.reason == WAVE_HELD || it.reason == WAVE_UNTRIED)?;
    let domain = recipient.address.domain_key();
    let tenant = envelope.tenant.as_deref().unwrap_or_default();
    let mut own = waves.iter().filter(|wave| wave.covers(&recipient.queue.domain, &domain, tenant));
    match last.reason == WAVE_UNTRIED {
        true => own.max_by_key(|wave| wave.refuses_all),
        false => own.find(|wave| !wave.is_manual() || wave.has_text(&last.reply)),
    }
}

fn paused(envelope: &Envelope, recipient: &Recipient, pauses: &PauseMatcher) -> Option<Waiting> {
    let pause = |cause, subject: &str, command| {
        Some(Waiting { subject: subject.to_owned(), command, ..group(cause, 1) })
    };
    if let Some(pattern) = pauses.recipient_paused_by(recipient) {
        return Some(queue_pause(pattern.to_string(), 1));
    }
    if let Some(job) = pauses.job_paused_by(envelope.job.as_deref().unwrap_or_default()) {
        return pause(Cause::JobPaused, job, mtactl("resume job '%'", &[&job]));
    }
    if let Some(tripped) = pauses.tripped_job(envelope) {
        return pause(Cause::JobPaused, &tripped.name, resume_command(&tripped));
    }
    if let Some(tenant) = envelope.tenant.as_deref().filter(|name| pauses.is_tenant_held(name)) {
        return pause(Cause::TenantPaused, tenant, format!("mtactl tenant resume {tenant}"));
    }
    if let Some((mail, tenant)) = pauses.own_pause(envelope).zip(envelope.tenant.as_deref()) {
        let subject = match mail {
            OwnMail::Job(id) => id.clone(),
            OwnMail::Transmission(id) => format!("of transmission {id}"),
        };
        return pause(Cause::JobPaused, &subject, format!("mtactl tenant show {tenant}"));
    }
    let user = pauses.user_paused_by(envelope)?;
    pause(Cause::UserPaused, user, mtactl("resume user %", &[&user]))
}

/// The group of recipients whose queue or domain `pattern` pauses.
pub(super) fn queue_pause(pattern: String, recipients: u64) -> Waiting {
    let command = mtactl("resume queue '%'", &[&pattern]);
    Waiting { subject: pattern, command, ..group(Cause::QueuePaused, recipients) }
}

pub(super) fn group(cause: Cause, recipients: u64) -> Waiting {
    Waiting { cause: cause.into(), recipients, ..Waiting::default() }
}

/// Adds a group to the one of `groups` that has its cause, subject and command, or appends it.
pub(super) fn merge(groups: &mut Vec<Waiting>, more: Waiting) {
    match groups.iter_mut().find(|known| is_same(known, &more)) {
        Some(known) => {
            known.recipients += more.recipients;
            known.until_ms = earlier(known.until_ms, more.until_ms);
        }
        None if more.recipients > 0 => groups.push(more),
        None => {}
    }
}

pub(super) fn is_same(one: &Waiting, other: &Waiting) -> bool {
    one.cause == other.cause && one.subject == other.subject && one.command == other.command
}

/// The earlier of two times, of which 0 stands for none.
pub(super) fn earlier(one_ms: u64, other_ms: u64) -> u64 {
    [one_ms, other_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0)
}
