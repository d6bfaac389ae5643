//! Renders what `why` knows about a recipient, a message, a job or a tenant. The first line is the
//! answer. Performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Display;

use convoy_proto::admin::{Filter, HistoryEvent, HistoryEventKind as Kind, ListRow, Timeline};
use convoy_proto::backlog::QueueState;
use convoy_proto::format::{history_event, pause, shell_word};
use convoy_proto::idn;
use convoy_proto::suggestion::mtactl;
use convoy_proto::tree;
use convoy_proto::waves::{Wave, WaveScope};
use serde_json::{Value, json};

use super::mail::Mail;
use super::states;
use super::subject::Subject;
use crate::commands::history;
use crate::format::{plain, time};
use crate::missing;
use crate::output::CommandOutput;

/// The most groups of queued recipients that are shown.
const GROUPS_MAX: usize = 10;

/// Queued recipients of one queue that wait for the same thing.
pub(super) struct Group<'a> {
    first: &'a ListRow,
    count: usize,
    /// The filter that has selected them.
    filter: Option<&'a Filter>,
}

pub(super) fn render(mail: &Mail) -> CommandOutput {
    let filter = mail.subject.filter();
    let groups = groups(&mail.queued, filter.as_ref());
    let mut lines = vec![first_line(mail, &groups)];
    lines.extend(queued_lines(mail, &groups).into_iter().map(|line| format!("    {line}")));
    lines.extend(mail.pauses.iter().map(|it| format!("    {}", pause(it))));
    lines.extend(history_lines(mail));
    let mut text: String = lines.iter().map(|line| plain(line) + "\n").collect();
    let timelines = if mail.subject.is_bulk() { &[][..] } else { timelines(mail) };
    if !timelines.is_empty() {
        text.push('\n');
        text.extend(timelines.iter().map(|timeline| history::text(timeline, &mail.notes)));
    }
    text.push_str(&missing::text(&mail.end.missing));
    let (kind, name) = mail.subject.parts();
    let data = json!({
        "subject": {"type": kind, "name": name},
        "waiting": groups.iter().map(group_data).collect::<Value>(),
        "more": mail.end.more,
        "pause": mail.pauses.iter().map(tree::pause).collect::<Value>(),
        "queue": mail.states.iter().map(queue_data).collect::<Value>(),
        "recipient": timelines.iter().map(|it| history::data(it, &mail.notes)).collect::<Value>(),
        "recent": results(self::timelines(mail)).into_iter().collect::<Value>(),
        "historyError": mail.history.as_ref().err(),
        "missing": missing::data(&mail.end.missing),
    });
    CommandOutput::data(text, data)
}

fn timelines(mail: &Mail) -> &[Timeline] {
    mail.history.as_ref().map_or(&[], |found| found.timelines.as_slice())
}

/// The groups of `rows`, the largest first.
pub(super) fn groups<'a>(rows: &'a [ListRow], filter: Option<&'a Filter>) -> Vec<Group<'a>> {
    let mut groups = BTreeMap::new();
    for row in rows {
        // The command that releases a recipient has its address.
        let next = if row.held { "" } else { row.next.as_str() };
        groups.entry((&row.queue, next)).or_insert(Group { first: row, count: 0, filter }).count +=
            1;
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.count));
    groups
}

impl Group<'_> {
    /// Completes "it waits".
    fn next(&self) -> String {
        let ListRow { held, queue, next, .. } = self.first;
        if !*held || self.count == 1 {
            return next.clone();
        }
        let Some(mut filter) = self.filter.cloned() else {
            return format!("until it is released: mtactl show message {}", self.first.message);
        };
        if filter.queue.is_empty() {
            filter.queue.clone_from(queue);
        }
        format!("until it is released: {}", list_command(&filter, " --release"))
    }

    pub(super) fn text(&self) -> String {
        let ListRow { message, rcpt, queue, .. } = self.first;
        match self.count {
            1 => format!("message {message} to {rcpt} waits in {queue} {}", self.next()),
            count => format!("each of {count} recipients in {queue} waits {}", self.next()),
        }
    }
}

/// The command that lists all mail of `filter`, followed by the fixed words `rest`.
pub(super) fn list_command(filter: &Filter, rest: &str) -> String {
    let age = match filter.older_than_ms / 1000 {
        0 => String::new(),
        seconds => format!("{seconds}s"),
    };
    let Filter { queue, orig, rcpt, tenant, user, job_id, env_id, .. } = filter;
    let names = ["queue", "sender", "rcpt", "tenant", "user", "job", "envid", "older-than"];
    let all = names.into_iter().zip([queue, orig, rcpt, tenant, user, job_id, env_id, &age]);
    let given = all.filter(|(_, value)| !value.is_empty());
    let (options, values): (String, Vec<&dyn Display>) =
        given.map(|(name, value)| (format!(" --{name} %"), value as &dyn Display)).unzip();
    let unknown = if filter.unknown { " --unknown" } else { "" };
    mtactl(&format!("list{options}{unknown} --maxitems 0{rest}"), &values)
}

fn first_line(mail: &Mail, groups: &[Group<'_>]) -> String {
    let subject = match mail.subject.parts() {
        ("recipient", address) => address.to_owned(),
        (kind, name) => format!("{kind} {name}"),
    };
    let is_sure = !mail.end.more && mail.end.missing.is_empty();
    let none = if is_sure { "no mail waits" } else { "no waiting mail was found" };
    let latest = timelines(mail).first().filter(|_| !mail.subject.is_bulk());
    let answer = match (groups, latest.and_then(|it| Some((it, last_event(it)?)))) {
        ([only], _) if is_sure => only.text(),
        ([main, ..], _) => {
            let at_least = if is_sure { "" } else { "at least " };
            format!("{at_least}{} recipient(s) are queued; {}", mail.queued.len(), main.text())
        }
        ([], Some((timeline, event))) => format!("{none}; {}", outcome(timeline, event)),
        ([], None) => none.to_owned(),
    };
    format!("{subject}: {answer}")
}

/// The event that says what has become of a recipient.
fn last_event(timeline: &Timeline) -> Option<&HistoryEvent> {
    timeline.events.iter().rfind(|event| event.kind() != Kind::RemoteStatus)
}

fn outcome(timeline: &Timeline, event: &HistoryEvent) -> String {
    let what = match event.kind() {
        Kind::Delivered => "was delivered",
        Kind::Bounced => "bounced",
        Kind::Deleted => "was deleted",
        Kind::RemoteBounce => "bounced after its delivery",
        Kind::Complaint => "drew a complaint",
        Kind::Deferred => "has no result in the history, and was last deferred",
        Kind::Accepted | Kind::RemoteStatus | Kind::Unspecified => {
            "has no result in the history, and was accepted"
        }
    };
    let reply = if event.reply.is_empty() { String::new() } else { format!(": {}", event.reply) };
    format!("the latest mail to {} {what} at {}{reply}", timeline.rcpt, time(event.at_ms))
}

/// The other groups, and what is known about their queues.
fn queued_lines(mail: &Mail, groups: &[Group<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, group) in groups.iter().take(GROUPS_MAX).enumerate() {
        lines.extend((index > 0).then(|| group.text()));
        let error = &group.first.last_error;
        let whose = if group.count > 1 { " of one of them" } else { "" };
        lines.extend((!error.is_empty()).then(|| format!("    last event{whose}: {error}")));
    }
    let others: usize = groups.iter().skip(GROUPS_MAX).map(|group| group.count).sum();
    lines
        .extend((others > 0).then(|| format!("{others} more wait for other reasons or elsewhere")));
    for state in &mail.states {
        lines.push(format!("queue {}", states::summary(state)));
        let error = &state.last_error;
        lines.extend((!error.is_empty()).then(|| format!("    last error: {error}")));
    }
    let waves = mail.states.iter().flat_map(|state| &state.waves);
    let waves: BTreeMap<_, _> = waves.map(|wave| (wave.id, wave)).collect();
    let own = waves.into_values().filter(|wave| mail.queued.iter().any(|row| covers(wave, row)));
    lines.extend(own.flat_map(Wave::lines));
    let first = mail.states.first().map(|state| shell_word(&state.queue));
    lines.extend(first.map(|queue| format!("more about a queue: mtactl why {queue}")));
    lines
}

fn covers(wave: &Wave, row: &ListRow) -> bool {
    let provider = row.queue.split('/').next().unwrap_or_default();
    let domain = idn::to_ascii(row.rcpt.rsplit('@').next().unwrap_or_default());
    // A row does not show the sender, the route or the server.
    wave.scope.as_ref().is_some_and(|own| {
        let (provider, domain) = (provider.to_owned(), domain.to_string());
        own.has_envelope(&WaveScope {
            provider,
            domain,
            tenant: Some(row.tenant.clone()),
            ..own.clone()
        })
    })
}

/// The number of recipients with each last event.
fn results(timelines: &[Timeline]) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for event in timelines.iter().filter_map(last_event) {
        *counts.entry(history_event(event.kind())).or_default() += 1;
    }
    counts
}

fn history_lines(mail: &Mail) -> Vec<String> {
    let found = match &mail.history {
        Ok(found) => found,
        Err(reason) => return vec![format!("The history cannot be read: {reason}")],
    };
    let mut lines = Vec::new();
    if found.timelines.is_empty() && found.next_page_token.is_empty() {
        let begins = time(found.kept_since_ms);
        lines.push(format!("The history, which begins at {begins}, has no such mail."));
    } else if mail.subject.is_bulk() {
        let counts = results(&found.timelines).into_iter();
        let counts: Vec<_> = counts.map(|(event, count)| format!("{count} {event}")).collect();
        let (all, counts) = (found.timelines.len(), counts.join(", "));
        lines.push(format!("Its {all} most recently active recipient(s): {counts}."));
        let bounced = found.timelines.iter().filter_map(last_event);
        let mut bounced = bounced.filter(|event| event.kind() == Kind::Bounced);
        lines.extend(bounced.next().map(|event| format!("    latest bounce: {}", event.reply)));
    }
    if !found.next_page_token.is_empty() || (mail.subject.is_bulk() && !mail.is_empty()) {
        lines.push(format!("For more: {}", history_command(&mail.subject)));
    }
    lines.extend((!found.warning.is_empty()).then(|| format!("Warning: {}.", found.warning)));
    lines
}

fn history_command(subject: &Subject) -> String {
    let option = match subject {
        Subject::Recipient(_) => "rcpt",
        Subject::Message(_) => "message-id",
        Subject::Job(_) => "job",
        Subject::Tenant(_) => "tenant",
    };
    mtactl(&format!("history --{option} %"), &[&subject.parts().1])
}

fn group_data(group: &Group<'_>) -> Value {
    let ListRow { queue, held, last_error, .. } = group.first;
    json!({
        "queue": queue, "recipients": group.count, "held": held, "waitingFor": group.next(),
        "lastError": last_error,
    })
}

fn queue_data(state: &QueueState) -> Value {
    json!({"name": state.queue, "queueState": state.data()})
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{HistoryReply, ListDone};

    use super::*;
    use crate::commands::history::Notes;

    fn mail(subject: Subject, queued: &[(&str, bool)], kinds: &[Kind]) -> Mail {
        let row = |(rcpt, held): &(&str, bool)| ListRow {
            message: "ID".into(),
            rcpt: (*rcpt).into(),
            queue: "x/v".into(),
            held: *held,
            next: if *held { format!("until {rcpt} is released") } else { "for it".into() },
            ..ListRow::default()
        };
        let event = |kind: &Kind| HistoryEvent {
            kind: (*kind).into(),
            reply: "reply\u{1b}".into(),
            ..HistoryEvent::default()
        };
        let timeline = |kind: &Kind| Timeline {
            rcpt: "b@x".into(),
            events: vec![event(&Kind::Accepted), event(kind)],
            ..Timeline::default()
        };
        let timelines = kinds.iter().map(timeline).collect();
        Mail {
            subject,
            queued: queued.iter().map(row).collect(),
            end: ListDone::default(),
            states: Vec::new(),
            history: Ok(HistoryReply { timelines, ..HistoryReply::default() }),
            notes: Notes::default(),
            pauses: Vec::new(),
        }
    }

    #[test]
    fn the_first_line_says_what_mail_waits_for_or_what_became_of_it() {
        let (bob, job) = (Subject::Recipient("b@x".into()), Subject::Job("j".into()));
        let three = [("a@x", true), ("b@x", true), ("c@x", false)];
        for (subject, queued, kinds, expected) in [
            (&bob, &[][..], &[][..], "b@x: no mail waits\nThe history, which begins at"),
            (&bob, &[("b@x", false)], &[], "b@x: message ID to b@x waits in x/v for it\n"),
            (&bob, &[], &[Kind::Bounced], "b@x: no mail waits; the latest mail to b@x bounced at"),
            (
                &job,
                &three,
                &[],
                "job j: 3 recipient(s) are queued; each of 2 recipients in x/v waits until",
            ),
            (&job, &[], &[Kind::Delivered; 2], "job j: no mail waits\nIts 2 most recently active"),
        ] {
            let text = render(&mail(subject.clone(), queued, kinds)).text;
            assert!(text.starts_with(expected) && !text.contains('\u{1b}'), "{text}");
        }
    }

    #[test]
    fn a_partial_search_claims_nothing_about_the_rest() {
        let mut partial = mail(Subject::Job("j".into()), &[], &[]);
        (partial.end.more, partial.history) = (true, Err("it is off".into()));
        let expected = "job j: no waiting mail was found\nThe history cannot be read: it is off\n";
        assert_eq!(render(&partial).text, expected);
    }
}
