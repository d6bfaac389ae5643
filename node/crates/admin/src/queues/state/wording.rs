//! Says what a group of recipients waits for, and names the next step. Performs no I/O.

use convoy_base::clock::Timestamp;
use convoy_proto::backlog::{Cause, Limit, LimitKind, QueueCensus, Waiting};
use convoy_proto::suggestion::mtactl;

use super::facts::Facts;

/// Mail that has been due for longer waits for something, even if no limit is known.
const PROMPT_S: u64 = 10;

/// The text and the command of a group. The text fits one recipient as well as several.
pub(super) fn of(
    group: &Waiting,
    limit: Option<&Limit>,
    census: &QueueCensus,
    facts: &Facts,
) -> (String, String) {
    let (queue, subject, until) = (&facts.queue, &group.subject, Timestamp(group.until_ms));
    let (list, why) = (mtactl("list --queue '%'", &[queue]), mtactl("why '%'", &[queue]));
    if let (Cause::Unreachable | Cause::Retry, Some(address)) = (group.cause(), facts.absent) {
        let text = format!("for the source address {address}, which no running node has");
        return (text, "mtactl doctor".to_owned());
    }
    match group.cause() {
        Cause::Unspecified => ("for an operator".to_owned(), why),
        Cause::Sending | Cause::Limit if !subject.is_empty() => {
            (format!("for the automatic move within the pool {subject}"), String::new())
        }
        Cause::Sending if census.untried.is_none() => ("for an attempt".to_owned(), why),
        Cause::Sending => due(None, census, facts),
        Cause::Limit => due(limit, census, facts),
        Cause::NoSource => (
            "for a source address, because none is enabled".to_owned(),
            mtactl("show disabled sources %", &[queue]),
        ),
        Cause::Unreachable | Cause::Retry if facts.reroute.is_some() => (
            "for a virtual MTA that is no longer configured".to_owned(),
            facts.reroute.clone().unwrap_or_default(),
        ),
        Cause::Unreachable if until > facts.now => {
            (format!("until the queue is tried again at {until}"), String::new())
        }
        Cause::Unreachable => ("for a host that takes mail".to_owned(), String::new()),
        Cause::Retry => {
            let first = if group.recipients > 1 { ", the first" } else { "" };
            (format!("for the next attempt{first} at {until}"), String::new())
        }
        Cause::Wave => {
            let text = match subject.as_str() {
                "" => "for the end of other refusal waves".to_owned(),
                id => format!("for the end of refusal wave {id}"),
            };
            (text, "mtactl wave list".to_owned())
        }
        Cause::Throttled => (throttled(subject, facts), show_shaping(facts)),
        Cause::Scheduled => ("for the time that the sender has scheduled".to_owned(), list),
        Cause::UserPaused => paused("user", group),
        Cause::TenantPaused => paused("paused or suspended tenant", group),
        Cause::JobPaused => paused("job", group),
        Cause::QueuePaused if facts.paused_by.is_some() => {
            ("until the queue is resumed".to_owned(), group.command.clone())
        }
        Cause::QueuePaused => paused("domain", group),
        // A content filter may have held them, so the reasons come before the release.
        Cause::Held => (
            "until released from hold (list without --release shows the reasons)".to_owned(),
            format!("{list} --maxitems 0 --release"),
        ),
    }
}

fn due(limit: Option<&Limit>, census: &QueueCensus, facts: &Facts) -> (String, String) {
    let Some(limit) = limit else {
        // A sender domain is known only from the message, which a census does not read.
        return match &facts.throttled_text {
            Some(domains) => (
                format!("for delivery, which adaptive shaping delays for {domains}"),
                show_shaping(facts),
            ),
            None if census.overdue_s <= PROMPT_S => {
                ("for delivery, which no limit delays".to_owned(), String::new())
            }
            None => {
                let text = match census.connections {
                    0 => "for a connection".to_owned(),
                    open => format!("behind the mail on {open} connection(s)"),
                };
                (text, mtactl("trace %", &[&facts.queue]))
            }
        };
    };
    let (text, show_limits) = (limit.text(), mtactl("show limits '%'", &[&limit.queue]));
    match limit.kind() {
        LimitKind::Shaping => (format!("for {text}"), show_shaping(facts)),
        LimitKind::Rate | LimitKind::Unspecified => (format!("for {text}"), show_limits),
        LimitKind::ConnectRate => (format!("for a new connection, limited by {text}"), show_limits),
        LimitKind::Memory => (format!("for memory, limited by {text}"), String::new()),
        LimitKind::Connections => {
            let command = if limit.queue.is_empty() { String::new() } else { show_limits };
            (format!("for a free connection, limited by {text}"), command)
        }
    }
}

fn throttled(subject: &str, facts: &Facts) -> String {
    let known = facts.throttled.iter().find(|(known, _)| known == subject);
    let rate = known.map(|(_, per_hour)| format!(" at {per_hour}/h")).unwrap_or_default();
    let subject = if subject.is_empty() { "other domains" } else { subject };
    format!("for adaptive shaping of {subject}{rate}")
}

fn paused(kind: &str, group: &Waiting) -> (String, String) {
    match (group.subject.as_str(), group.command.clone()) {
        (_, command) if command.is_empty() => {
            (format!("until other {kind}s are resumed"), "mtactl show pauses".to_owned())
        }
        (subject, command) => (format!("until the {kind} '{subject}' is resumed"), command),
    }
}

fn show_shaping(facts: &Facts) -> String {
    format!("mtactl show shaping {}", facts.provider())
}
