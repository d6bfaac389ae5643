//! Converts the reason why a recipient waits ([`convoy_state::blocker`]) into one of the admin
//! protocol's coarser causes, and sums the recipients with the same cause. Performs no I/O.

use convoy_base::clock::Timestamp;
use convoy_proto::backlog::{Cause, Waiting};
use convoy_proto::format::resume_command;
use convoy_proto::suggestion::mtactl;
use convoy_state::blocker::{Blocker, Mail, WaitFor};

/// The group of one recipient that waits for `blocker`. Only a pause has a command, which may need
/// `mail`, and no group has a text.
pub(crate) fn of(blocker: Option<Blocker>, mail: Option<&Mail<'_>>) -> Waiting {
    let Some(Blocker { waits_for, subject, until }) = blocker else {
        return group(Cause::Sending, 1);
    };
    let (cause, command) = match waits_for {
        WaitFor::Release => (Cause::Held, None),
        WaitFor::QueuePause => (Cause::QueuePaused, Some(mtactl("resume queue '%'", &[&subject]))),
        WaitFor::JobPause => (Cause::JobPaused, Some(mtactl("resume job '%'", &[&subject]))),
        WaitFor::TenantJobPause => {
            (Cause::JobPaused, mail.and_then(Mail::tripped_job).as_ref().map(resume_command))
        }
        WaitFor::TenantPause => {
            (Cause::TenantPaused, Some(format!("mtactl tenant resume {subject}")))
        }
        WaitFor::OwnPause => {
            let tenant = mail.and_then(|it| it.envelope.tenant.as_ref());
            (Cause::JobPaused, tenant.map(|tenant| format!("mtactl tenant show {tenant}")))
        }
        WaitFor::UserPause => (Cause::UserPaused, Some(mtactl("resume user %", &[&subject]))),
        WaitFor::Schedule => (Cause::Scheduled, None),
        WaitFor::Shaping => (Cause::Throttled, None),
        WaitFor::Wave => (Cause::Wave, None),
        WaitFor::Retry => (Cause::Retry, None),
        WaitFor::Source => (Cause::NoSource, None),
        WaitFor::Hosts => (Cause::Unreachable, None),
        other => (if other.is_limit() { Cause::Limit } else { Cause::Sending }, None),
    };
    let (command, until_ms) = (command.unwrap_or_default(), until.map_or(0, Timestamp::as_millis));
    Waiting { subject, command, until_ms, ..group(cause, 1) }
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
pub(crate) fn earlier(one_ms: u64, other_ms: u64) -> u64 {
    [one_ms, other_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0)
}
