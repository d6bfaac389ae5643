//! Builds the entries that show one recipient's history: its events, each reply with its cause, and
//! the periods in which it waited.

use std::collections::{HashMap, HashSet};

use convoy_admin::calls::{Admin, Deferrals, Lookups};
use convoy_presentation::readings::{Readings, replies_in};
use convoy_presentation::timeline_delays::{Delays, Step};
use convoy_proto::admin::{
    HistoryEvent, HistoryEventKind, HistoryReply, MessageReply, MessageRequest, RecipientState,
    Timeline,
};
use convoy_proto::delays::{Delay, DelayCause};
use futures_util::future::join_all;

use super::replies;
use crate::context::Context;

/// What other calls add to a page of the history.
#[derive(Default)]
pub(super) struct Explanations {
    readings: Readings,
    delays: Delays,
    /// The messages that are still queued, by id.
    queued: HashMap<String, MessageReply>,
}

/// An event, a run of deferrals with the same reply, or a delay.
pub(super) struct Entry<'a> {
    pub(super) tone: &'static str,
    pub(super) label: &'static str,
    pub(super) at_ms: u64,
    /// How often a deferral was repeated, or how long a delay has lasted.
    pub(super) extent: String,
    pub(super) is_possible_duplicate: bool,
    pub(super) text: &'a str,
    /// The fields that apply, with their labels.
    pub(super) details: Vec<(&'static str, &'a str)>,
}

pub(super) async fn explain(context: &Context, history: Option<&HistoryReply>) -> Explanations {
    let Some(HistoryReply { timelines, .. }) = history else { return Explanations::default() };
    let read = |request| async move { context.read(Deferrals::read_replies, request).await.ok() };
    let readings = Readings::fetch(replies_in(timelines), read).await;
    let read = |request| async move { context.read(Lookups::delays, request).await.ok() };
    let is_open = |it: &&Timeline| {
        use HistoryEventKind::{Accepted, Deferred};
        it.events.iter().all(|event| matches!(event.kind(), Accepted | Deferred))
    };
    let ids: HashSet<_> = timelines.iter().filter(is_open).map(|it| it.id.clone()).collect();
    let find = async |id: String| {
        let request = MessageRequest { id: id.clone(), in_files: false };
        Some((id, context.read(Admin::message, request).await.ok()?))
    };
    let (delays, queued) =
        tokio::join!(Delays::fetch(timelines, read), join_all(ids.into_iter().map(find)));
    Explanations { readings, delays, queued: queued.into_iter().flatten().collect() }
}

impl Explanations {
    /// The state of a recipient that is still queued.
    pub(super) fn waiting(&self, timeline: &Timeline) -> Option<&RecipientState> {
        let mut all = self.queued.get(&timeline.id)?.recipients.iter();
        all.find(|it| !it.finished && it.rcpt.eq_ignore_ascii_case(&timeline.rcpt))
    }

    /// The entries of a timeline, oldest first. A run of deferrals has the details of its last one.
    pub(super) fn entries<'a>(&'a self, timeline: &'a Timeline) -> Vec<Entry<'a>> {
        let mut entries: Vec<Entry<'a>> = Vec::new();
        // The latest event, the position of its entry, and the length of its run.
        let mut run: Option<(&HistoryEvent, usize, u64)> = None;
        for step in self.delays.steps(timeline) {
            match (step, run) {
                (Step::Delay(delay), _) => {
                    use DelayCause::{Hold, Pause, Suspension};
                    run = run.filter(|_| !matches!(delay.cause(), Hold | Pause | Suspension));
                    entries.push(Entry::of_delay(delay));
                }
                (Step::Event(event), Some((last, at, count))) if repeats(event, last) => {
                    let last_time = convoy_proto::format::time(event.at_ms);
                    let extent = format!("{} times, last at {last_time}", count + 1);
                    let at_ms = entries[at].at_ms;
                    entries[at] = Entry { at_ms, extent, ..self.entry(timeline, event) };
                    run = Some((event, at, count + 1));
                }
                (Step::Event(event), _) => {
                    run = Some((event, entries.len(), 1));
                    entries.push(self.entry(timeline, event));
                }
            }
        }
        entries
    }

    fn entry<'a>(&'a self, timeline: &Timeline, event: &'a HistoryEvent) -> Entry<'a> {
        let (tone, label) = badge(event);
        Entry {
            tone,
            label,
            at_ms: event.at_ms,
            extent: String::new(),
            is_possible_duplicate: event.possible_duplicate,
            text: &event.reply,
            details: details(timeline, event, &self.readings),
        }
    }
}

impl<'a> Entry<'a> {
    fn of_delay(delay: &'a Delay) -> Self {
        let label = match delay.cause() {
            DelayCause::Unspecified => "Delayed",
            DelayCause::QueueFailure => "Queue deferred",
            DelayCause::Hold => "Held",
            DelayCause::Pause => "Paused",
            DelayCause::Suspension => "Tenant suspended",
            DelayCause::Backoff => "Back-off",
            DelayCause::Limit => "Waiting for a limit",
            DelayCause::Schedule => "Scheduled",
        };
        let details = [("Queue", delay.queue.as_str()), ("Status", delay.status.as_str())];
        Self {
            tone: "neutral",
            label,
            at_ms: delay.since_ms,
            extent: delay.extent(),
            is_possible_duplicate: false,
            text: &delay.text,
            details: details.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        }
    }
}

fn repeats(event: &HistoryEvent, last: &HistoryEvent) -> bool {
    let is_plain =
        |it: &HistoryEvent| it.kind() == HistoryEventKind::Deferred && !it.possible_duplicate;
    is_plain(event)
        && is_plain(last)
        && event.queue == last.queue
        && replies::are_alike(&event.reply, &last.reply)
}

/// The CSS class and the name of an event.
pub(super) fn badge(event: &HistoryEvent) -> (&'static str, &'static str) {
    match event.kind() {
        HistoryEventKind::Unspecified => ("neutral", "Event"),
        HistoryEventKind::Accepted => ("info", "Accepted"),
        HistoryEventKind::Deferred => ("warning", "Deferred"),
        HistoryEventKind::Delivered => ("ok", "Delivered"),
        HistoryEventKind::Bounced => ("critical", "Bounced"),
        HistoryEventKind::Deleted => ("neutral", "Deleted"),
        HistoryEventKind::RemoteBounce => ("critical", "Remote bounce"),
        HistoryEventKind::RemoteStatus => ("info", "Remote status"),
        HistoryEventKind::Complaint => ("critical", "Complaint"),
    }
}

/// The fields that apply to an event, with their labels.
fn details<'a>(
    timeline: &Timeline,
    event: &'a HistoryEvent,
    readings: &'a Readings,
) -> Vec<(&'static str, &'a str)> {
    let remote = if event.kind() == HistoryEventKind::Accepted { "Client" } else { "Remote" };
    let fields = [
        (remote, &event.remote),
        ("User", &event.user),
        ("Source", &event.source_ip),
        ("Queue", &event.queue),
        ("Status", &event.status),
        ("TLS", &event.tls),
        (if event.tls.is_empty() { "TLS" } else { "Certificate" }, &event.tls_verdict),
    ];
    let reading = readings.of_event(timeline, event).into_iter();
    let reading =
        reading.flat_map(|reading| [("Cause", &reading.cause), ("Scope", &reading.scope)]);
    let given = reading.chain(fields).filter(|(_, value)| !value.is_empty());
    given.map(|(label, value)| (label, value.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_like_deferrals_is_one_entry_with_a_count() {
        use HistoryEventKind::{Accepted, Deferred, Delivered};
        let events = [
            (Accepted, ""),
            (Deferred, "450 busy a1"),
            (Deferred, "450 busy b2"),
            (Deferred, "450 busy c3"),
            (Deferred, "452 full"),
            (Delivered, "250 ok"),
        ];
        let event = |(at_ms, (kind, reply)): (u64, (HistoryEventKind, &str))| HistoryEvent {
            at_ms,
            kind: kind.into(),
            reply: reply.to_owned(),
            ..HistoryEvent::default()
        };
        let events = (1..).zip(events).map(event).collect();
        let (timeline, explanations) =
            (Timeline { events, ..Timeline::default() }, Explanations::default());
        let entries = explanations.entries(&timeline);
        let shown: Vec<_> = entries.iter().map(|entry| (entry.at_ms, entry.text)).collect();
        assert_eq!(shown, [(1, ""), (2, "450 busy c3"), (5, "452 full"), (6, "250 ok")]);
        assert!(entries[1].extent.starts_with("3 times, last at ") && entries[2].extent.is_empty());
    }
}
