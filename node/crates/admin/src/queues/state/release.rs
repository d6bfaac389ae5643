//! Chooses the `mtactl` commands to suggest for mail that waits because its whole queue does.
//! Performs no I/O.
//!
//! A retry alone sends nothing while the queue's source addresses are disabled or its rate is near
//! zero, so the commands that restore those come first.

use convoy_config::BACKOFF_LIMITS;
use convoy_proto::backlog::{Cause, Limit, LimitKind, Waiting};
use convoy_proto::controllers::ControllerScope;
use convoy_proto::format::shell_word;
use convoy_proto::suggestion::mtactl;

use super::facts::{Facts, Source};

/// At this rate, a retry sends at most one recipient a minute.
const SLOW_PER_HOUR: u64 = 60;

/// Makes the release the group's next step, or its override if a provider has asked for the wait.
pub(super) fn add(group: &mut Waiting, limit: Option<&Limit>, facts: &Facts) {
    let (steps, needs_provider) = match group.cause() {
        Cause::Wave => (of_queue(Cause::Retry, limit, facts).0, true),
        Cause::Throttled | Cause::Sending => {
            (Vec::from_iter(reset_domain(&group.subject, facts)), true)
        }
        Cause::Retry | Cause::Unreachable if facts.reroute.is_some() || facts.absent.is_some() => {
            return;
        }
        cause @ (Cause::Limit | Cause::NoSource | Cause::Unreachable | Cause::Retry) => {
            of_queue(cause, limit, facts)
        }
        _ => return,
    };
    if needs_provider {
        group.override_command = steps.join(" && ");
    } else if !steps.is_empty() {
        group.command = steps.join(" && ");
    }
}

/// The steps for mail that waits with its queue, and whether they go against a provider's reply.
fn of_queue(cause: Cause, limit: Option<&Limit>, facts: &Facts) -> (Vec<String>, bool) {
    let (queue, mut steps) = (&facts.queue, Vec::new());
    if cause != Cause::Limit {
        let enable = |it: &Source| mtactl("enable source % %", &[&it.address, queue]);
        steps.extend(facts.disabled.iter().map(enable));
    }
    if limit.is_some_and(|limit| BACKOFF_LIMITS.contains(&limit.name.as_str())) {
        steps.push(mtactl("set queue --mode=normal %", &[queue]));
    }
    let overrules_reply = facts.is_restricted_by_reply && !steps.is_empty();
    let sources = if facts.sources.is_empty() { &facts.disabled } else { &facts.sources };
    // A queue that waits as a whole has no limit that binds.
    let is_slow =
        |it: &Source| it.is_blocked || it.per_hour.is_some_and(|rate| rate <= SLOW_PER_HOUR);
    let is_shaped = match limit {
        Some(limit) => limit.kind() == LimitKind::Shaping,
        None => !sources.is_empty() && sources.iter().all(is_slow),
    };
    if is_shaped {
        steps.push(match sources.as_slice() {
            [only] => format!("{} --source {}", reset(facts), only.address),
            _ => reset(facts),
        });
    }
    match cause {
        Cause::Unreachable => steps.push(mtactl("schedule %", &[queue])),
        Cause::Retry => steps.push(mtactl("schedule % --retry-recipients", &[queue])),
        _ => {}
    }
    (steps, facts.avoids_retry || overrules_reply || is_shaped)
}

/// The command that ends the shaping of the domain `subject`, or of all domains if it is empty.
fn reset_domain(subject: &str, facts: &Facts) -> Option<String> {
    let all = facts.controllers.as_ref()?.scoped_of(facts.provider());
    let mut rows = all.filter(|row| {
        row.per_hour().is_some() && (subject.is_empty() || row.describe_subject() == subject)
    });
    let first = rows.next()?;
    if rows.next().is_some() {
        return Some(reset(facts));
    }
    let option = ControllerScope::of_row(first.scope())?.option();
    Some(format!("{} --{option} {}", reset(facts), shell_word(&first.subject)))
}

fn reset(facts: &Facts) -> String {
    format!("mtactl reset shaping {}", shell_word(facts.provider()))
}
