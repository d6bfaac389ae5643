//! The `show queues`, `domains` and `vmtas` calls. They join the queue's contents with the
//! delivery activity, then filter, sort and truncate the rows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, QueueName};
use convoy_schema::admin as proto;
use convoy_schema::backlog::QueueState;
use convoy_schema::idn;
use convoy_state::activity::{Activity, Event, EventKind};
use convoy_state::meta::queue_pattern::{PauseMatcher, QueuePattern, matches};
use convoy_state::model::QueueStats;
use tonic::Status;

use super::advice::{advise, queued_replies};
use super::backoff::{Backoff, Modes};
use super::filter::queues_or_all;
use super::listed::Listed;
use super::oldest;
use super::selection::Selection;
use super::state::{self, Effort};
use super::why::PauseIndex;
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Stream, stream};

/// One queue's contents and delivery activity.
struct QueueSummary {
    name: QueueName,
    figures: QueueStats,
    activity: Activity,
    /// Whether none of its recipients is due, now or later.
    is_on_hold: bool,
}

/// Number of events kept per queue when the nodes' rows are merged. If a single node reports more
/// events, its number is used instead.
const MAX_EVENTS: usize = 10;

/// The matching queues, summed over the nodes in `scope` and sorted by name, and the nodes that did
/// not respond.
async fn summaries(
    ports: &Ports,
    scope: Scope,
    pattern: &str,
    wanted: impl Fn(&QueueName) -> bool,
) -> (Vec<QueueSummary>, Vec<proto::Missing>) {
    let request = proto::QueuesRequest {
        pattern: pattern.to_owned(),
        unfiltered: true,
        mode_events: true,
        ..proto::QueuesRequest::default()
    };
    let leaders = Leaders::of_every_node(ports, scope).await;
    let others = leaders.read_others(ports, scope, |connection| {
        let (mut peer, request) = (fan_out::admin_client(connection), request.clone());
        async move { fan_out::collect(peer.queues(request).await?.into_inner()).await }
    });
    ports.queue.counted().await;
    let own = local_summaries(ports, &wanted);
    let (others, missing) = others.await;
    let missing = leaders.gaps(ports, missing).await;
    if others.is_empty() {
        return (own, missing);
    }
    let mut all: BTreeMap<QueueName, QueueSummary> =
        own.into_iter().map(|queue| (queue.name.clone(), queue)).collect();
    for (_, items) in others {
        let rows = items.into_iter().filter_map(|item| match item.item? {
            proto::queue_item::Item::Row(row) => Some(of_row(row)),
            proto::queue_item::Item::End(_) => None,
        });
        for queue in rows.filter(|queue| wanted(&queue.name)) {
            match all.entry(queue.name.clone()) {
                std::collections::btree_map::Entry::Vacant(free) => drop(free.insert(queue)),
                std::collections::btree_map::Entry::Occupied(mut known) => {
                    known.get_mut().add(queue);
                }
            }
        }
    }
    (all.into_values().collect(), missing)
}

/// Converts a queue row received from another node.
fn of_row(row: proto::QueueRow) -> QueueSummary {
    let given = |ms: u64| (ms > 0).then_some(Timestamp(ms));
    let event = |event: proto::QueueEvent| Event {
        kind: match event.kind() {
            proto::EventKind::Unspecified | proto::EventKind::QueueEvent => EventKind::Queue,
            proto::EventKind::RecipientEvent => EventKind::Recipient,
            proto::EventKind::ModeEvent => EventKind::Mode,
        },
        at: Timestamp(event.at_ms),
        text: event.text,
    };
    // Parsing a queue name cannot fail.
    let Ok(name) = row.name.parse::<QueueName>();
    QueueSummary {
        name,
        figures: QueueStats {
            recipients: row.recipients,
            bytes: row.bytes,
            next_due: given(row.next_due_ms),
        },
        activity: Activity {
            connections: row.connections,
            retry_at: given(row.retry_ms),
            next_due: None,
            last_error: given(row.last_error_ms).map(|at| (at, row.last_error)),
            events: row.events.into_iter().map(event).collect(),
        },
        is_on_hold: row.on_hold,
    }
}

impl QueueSummary {
    /// Whether no recipient is due. This is also true for a node that has none of the queue's
    /// recipients, so that such a node does not change the result when summaries are merged.
    const fn has_none_due(&self) -> bool {
        self.is_on_hold || self.figures.recipients == 0
    }

    /// Merges in another node's part of the same queue.
    fn add(&mut self, other: Self) {
        self.is_on_hold = self.has_none_due() && other.has_none_due();
        add(&mut self.figures, other.figures);
        let (own, other) = (&mut self.activity, other.activity);
        own.connections += other.connections;
        own.retry_at = match (own.retry_at, other.retry_at) {
            (Some(one), Some(another)) => Some(one.min(another)),
            (one, another) => one.or(another),
        };
        if other.last_error.as_ref().map(|(at, _)| *at) > own.last_error.as_ref().map(|(at, _)| *at)
        {
            own.last_error = other.last_error;
        }
        let most = MAX_EVENTS.max(own.events.len()).max(other.events.len());
        own.events.extend(other.events);
        own.events.sort_by_key(|event| event.at);
        // Every node reports each mode change, so remove the duplicates.
        own.events.dedup_by(|one, other| one.kind == EventKind::Mode && one == other);
        let surplus = own.events.len().saturating_sub(most);
        own.events.drain(..surplus);
    }
}

/// This node's queues that hold recipients or have delivery activity, sorted by name.
fn local_summaries(ports: &Ports, wanted: impl Fn(&QueueName) -> bool) -> Vec<QueueSummary> {
    let mut activity = ports.delivery.activity();
    let mut figures: BTreeMap<QueueName, QueueStats> = BTreeMap::new();
    for (name, more) in ports.queue.queues() {
        if wanted(&name) {
            add(figures.entry(name).or_default(), more);
        }
    }
    for name in activity.keys().filter(|name| wanted(name)) {
        figures.entry(name.clone()).or_default();
    }
    let modes = Modes::new(ports);
    figures
        .into_iter()
        .map(|(name, mut figures)| {
            let mut activity = activity.remove(&name).unwrap_or_default();
            // A reply to one recipient is no error of the queue, unless it has caused back-off.
            if let Some(cause) = modes.backoff(&name).and_then(Backoff::into_reply)
                && activity.last_error.as_ref().is_none_or(|(at, _)| *at < cause.0)
            {
                activity.last_error = Some(cause);
            }
            // The store's due time may belong to a recipient that has since been tried, so prefer
            // the due time from the delivery engine.
            if figures.recipients > 0 {
                let scheduled = activity.next_due.or_else(|| ports.delivery.next_due(&name));
                figures.next_due = scheduled.or(figures.next_due);
            }
            let is_on_hold = figures.recipients > 0 && ports.delivery.is_on_hold(&name);
            QueueSummary { name, figures, activity, is_on_hold }
        })
        .collect()
}

/// Adds the totals of another partition.
fn add(sum: &mut QueueStats, more: QueueStats) {
    sum.recipients += more.recipients;
    sum.bytes += more.bytes;
    sum.next_due = match (sum.next_due, more.next_due) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    };
}

/// Sorts the rows by name or in descending size, and truncates them to `most` (0 keeps all).
pub(super) fn sort_and_truncate<R>(
    mut rows: Vec<R>,
    sort: proto::Sort,
    most: u32,
    missing: Vec<proto::Missing>,
    size: impl Fn(&R) -> (u64, u64),
) -> Listed<R> {
    match sort {
        // The rows are already sorted by name.
        proto::Sort::Unspecified | proto::Sort::Name => {}
        proto::Sort::Recipients => rows.sort_by_key(|row| Reverse(size(row).0)),
        proto::Sort::Size => rows.sort_by_key(|row| Reverse(size(row).1)),
    }
    let total = rows.len() as u64;
    let recipients = rows.iter().map(|row| size(row).0).sum();
    if most > 0 {
        rows.truncate(usize::try_from(most).unwrap_or(usize::MAX));
    }
    let end = proto::ListEnd { shown: rows.len() as u64, total, missing };
    Listed { rows, end, recipients }
}

/// Streams the rows, followed by the trailer.
pub(super) fn send<R, I>(
    listed: Listed<R>,
    row_item: impl Fn(R) -> I + Send + 'static,
    end_item: impl FnOnce(proto::ListEnd) -> I + Send + 'static,
) -> Stream<I>
where
    R: Send + 'static,
    I: Send + 'static,
{
    stream(move |items| async move {
        for row in listed.rows {
            if items.send(Ok(row_item(row))).await.is_err() {
                return Ok(());
            }
        }
        let _gone = items.send(Ok(end_item(listed.end))).await;
        Ok(())
    })
}

/// Handles `show queues`.
pub(crate) async fn queues(
    ports: &Ports,
    scope: Scope,
    request: proto::QueuesRequest,
) -> Result<Stream<proto::QueueItem>, Status> {
    use proto::queue_item::Item;
    let mut listed = list_queues(ports, scope, &request).await?;
    if request.ages {
        oldest::add(ports, scope, &mut listed).await;
    }
    let item = |item| proto::QueueItem { item: Some(item) };
    Ok(send(listed, move |r| item(Item::Row(r)), move |e| item(Item::End(e))))
}

/// Returns the queues that match the request, sorted and truncated.
pub(crate) async fn list_queues(
    ports: &Ports,
    scope: Scope,
    request: &proto::QueuesRequest,
) -> Result<Listed<proto::QueueRow>, Status> {
    Ok(with_states(ports, scope, request, Effort::Low).await?.0)
}

/// Like [`list_queues`], with the state of each queue unless the request is `unfiltered`.
pub(crate) async fn with_states(
    ports: &Ports,
    scope: Scope,
    request: &proto::QueuesRequest,
    effort: Effort,
) -> Result<(Listed<proto::QueueRow>, Vec<QueueState>), Status> {
    let pattern = queues_or_all(&request.pattern)?;
    let selection = match request.unfiltered {
        true => Selection::literal(pattern),
        false => Selection::resolve(ports, pattern).await,
    };
    let (held, modes) = (PauseMatcher::new(&ports.queue.pause_rules()), Modes::new(ports));
    let paused_by = |name: &QueueName| {
        held.paused_by(name).or_else(|| held.paused_by(&selection.own_queue(name)?))
    };
    let now = Timestamp::now();
    let (all, missing) =
        summaries(ports, scope, &selection.enclosing(), |name| selection.matches(name)).await;
    let rows = all
        .into_iter()
        .map(|queue| {
            let paused = paused_by(&queue.name).is_some();
            proto::QueueRow { paused, ..queue_row(queue, &modes, request, now) }
        })
        .filter(|row| wants_queue(request, row))
        .collect();
    let size = |row: &proto::QueueRow| (row.recipients, row.bytes);
    let mut listed = sort_and_truncate(rows, request.sort(), request.max_items, missing, size);
    if request.unfiltered {
        return Ok((listed, Vec::new()));
    }
    let queued = match request.queued_replies {
        true => {
            let names = listed.rows.iter().map(|row| row.name.clone()).collect();
            queued_replies::of(ports, scope, names).await
        }
        false => Vec::new(),
    };
    add_advice_and_pauses(ports, &selection, &mut listed.rows, queued);
    let missing = &listed.end.missing;
    let has_answered =
        |node: NodeId| scope == Scope::Everywhere && missing.iter().all(|it| it.node != node.0);
    let states = state::of_rows(ports, has_answered, &listed.rows, effort).await;
    for (row, state) in listed.rows.iter_mut().zip(&states) {
        row.waiting_for = state::waiting_for(state);
    }
    Ok((listed, states))
}

/// `queued` has the stored replies of the first rows.
fn add_advice_and_pauses(
    ports: &Ports,
    selection: &Selection,
    rows: &mut [proto::QueueRow],
    queued: Vec<Vec<String>>,
) {
    let (config, modes, now) = (ports.runtime.config(), Modes::new(ports), Timestamp::now());
    let (pauses, mut queued) =
        (PauseIndex::new(ports, &ports.queue.pause_rules()), queued.into_iter());
    for row in rows {
        let Ok(name) = row.name.parse::<QueueName>();
        row.priority = Some(u32::from(config.queue(&name.domain, &name.vmta).priority.level));
        let mut replies = modes.causes(&name);
        replies.extend(queued.next().into_iter().flatten().map(|it| (Timestamp(0), it)));
        row.advice = advise(&config, row, &replies, now);
        row.pauses = pauses.of(&name, selection.own_queue(&name).as_ref(), row.on_hold);
    }
}

fn queue_row(
    queue: QueueSummary,
    modes: &Modes,
    request: &proto::QueuesRequest,
    now: Timestamp,
) -> proto::QueueRow {
    let QueueSummary { name, figures, activity, is_on_hold } = queue;
    let backoff = modes.backoff(&name);
    let idle = activity.connections == 0;
    let next_due = figures.next_due.filter(|due| idle && *due > now);
    let retry_at = activity.retry_at;
    let (error_at, last_error) = activity.last_error.unwrap_or_default();
    proto::QueueRow {
        recipients: figures.recipients,
        bytes: figures.bytes,
        connections: activity.connections,
        mode: match &backoff {
            Some(_) => proto::QueueMode::Backoff,
            None => proto::QueueMode::Normal,
        }
        .into(),
        mode_since_ms: backoff.as_ref().map_or(0, |backoff| backoff.since.as_millis()),
        mode_until_ms: backoff.as_ref().and_then(|b| b.until).map_or(0, Timestamp::as_millis),
        mode_reason: backoff.map(|backoff| backoff.reason).unwrap_or_default(),
        retry_ms: match request.unfiltered {
            true => retry_at,
            false => retry_at.or(next_due),
        }
        .map_or(0, Timestamp::as_millis),
        next_due_ms: match request.unfiltered {
            true => figures.next_due,
            false => next_due.filter(|_| retry_at.is_none()),
        }
        .map_or(0, Timestamp::as_millis),
        last_error,
        last_error_ms: error_at.as_millis(),
        events: activity
            .events
            .into_iter()
            .filter(|event| match event.kind {
                EventKind::Queue => true,
                EventKind::Recipient => !request.no_recipient_events,
                EventKind::Mode => request.mode_events,
            })
            .map(|event| proto::QueueEvent {
                kind: event_kind(event.kind).into(),
                at_ms: event.at.as_millis(),
                text: event.text,
            })
            .collect(),
        name: name.to_string(),
        on_hold: is_on_hold && figures.recipients > 0,
        ..proto::QueueRow::default()
    }
}

const fn event_kind(kind: EventKind) -> proto::EventKind {
    match kind {
        EventKind::Queue => proto::EventKind::QueueEvent,
        EventKind::Recipient => proto::EventKind::RecipientEvent,
        EventKind::Mode => proto::EventKind::ModeEvent,
    }
}

fn wants_queue(request: &proto::QueuesRequest, row: &proto::QueueRow) -> bool {
    let mode = request.mode();
    if request.unfiltered {
        return true;
    }
    // An empty queue is shown only when filtering for connections or errors.
    (row.recipients > 0 || request.connected || request.errors)
        && (!request.connected || row.connections > 0)
        && (!request.unconnected || row.connections == 0)
        && (!request.paused || row.paused)
        && (!request.running || !row.paused)
        && (!request.errors || !row.last_error.is_empty())
        && (mode == proto::QueueMode::Unspecified || row.mode() == mode)
}

/// Handles `show domains`: queue totals per domain, over all virtual MTAs.
pub(crate) async fn domains(
    ports: &Ports,
    scope: Scope,
    request: proto::DomainsRequest,
) -> Result<Stream<proto::DomainItem>, Status> {
    use proto::domain_item::Item;
    let listed = list_domains(ports, scope, &request).await;
    let item = |item| proto::DomainItem { item: Some(item) };
    Ok(send(listed, move |r| item(Item::Row(r)), move |e| item(Item::End(e))))
}

/// Returns the domains that match the request, sorted and truncated.
pub(crate) async fn list_domains(
    ports: &Ports,
    scope: Scope,
    request: &proto::DomainsRequest,
) -> Listed<proto::DomainRow> {
    let any = |text: &str| if text.is_empty() { "*".to_owned() } else { text.to_owned() };
    let (domain, vmta) = (idn::to_ascii(&any(&request.pattern)), any(&request.vmta));
    let selection = match QueuePattern::parse_idn(&format!("{domain}/{vmta}")) {
        Ok(pattern) => Some(Selection::resolve(ports, pattern).await),
        Err(_) => None,
    };
    let wanted = |name: &QueueName| {
        idn::matches_domain(&domain, &name.domain) && matches(&vmta, &name.vmta)
            || selection.as_ref().is_some_and(|selection| selection.matches(name))
    };
    let mut rows: BTreeMap<String, proto::DomainRow> = BTreeMap::new();
    let (all, missing) = summaries(ports, scope, "", wanted).await;
    for queue in all {
        let row = rows.entry(queue.name.domain.clone()).or_insert_with(|| proto::DomainRow {
            name: queue.name.domain.clone(),
            ..proto::DomainRow::default()
        });
        row.recipients += queue.figures.recipients;
        row.bytes += queue.figures.bytes;
        row.connections += queue.activity.connections;
        if let Some((at, error)) = queue.activity.last_error
            && at.as_millis() >= row.last_error_ms
        {
            (row.last_error, row.last_error_ms) = (error, at.as_millis());
        }
    }
    let rows = rows
        .into_values()
        .filter(|row| row.recipients > 0 || request.connected || request.errors)
        .filter(|row| !request.connected || row.connections > 0)
        .filter(|row| !request.unconnected || row.connections == 0)
        .filter(|row| !request.errors || !row.last_error.is_empty())
        .collect();
    let size = |row: &proto::DomainRow| (row.recipients, row.bytes);
    sort_and_truncate(rows, request.sort(), request.max_items, missing, size)
}

/// Handles `show vmtas`: queue totals per virtual MTA, over all domains.
pub(crate) async fn vmtas(
    ports: &Ports,
    scope: Scope,
    request: proto::VmtasRequest,
) -> Result<Stream<proto::VmtaItem>, Status> {
    use proto::vmta_item::Item;
    let listed = list_vmtas(ports, scope, &request).await;
    let item = |item| proto::VmtaItem { item: Some(item) };
    Ok(send(listed, move |r| item(Item::Row(r)), move |e| item(Item::End(e))))
}

/// Returns the virtual MTAs, sorted and truncated as requested.
pub(crate) async fn list_vmtas(
    ports: &Ports,
    scope: Scope,
    request: &proto::VmtasRequest,
) -> Listed<proto::VmtaRow> {
    let mut rows: BTreeMap<String, proto::VmtaRow> = BTreeMap::new();
    let mut all_recipients = 0;
    let holding = |q: &QueueSummary| q.figures.recipients > 0 || q.activity.connections > 0;
    let (all, missing) = summaries(ports, scope, "", |_| true).await;
    for queue in all.into_iter().filter(holding) {
        all_recipients += queue.figures.recipients;
        let row = rows.entry(queue.name.vmta.clone()).or_insert_with(|| proto::VmtaRow {
            name: queue.name.vmta.clone(),
            ..proto::VmtaRow::default()
        });
        // Within a virtual MTA, each queue is one domain.
        row.domains += 1;
        row.recipients += queue.figures.recipients;
        row.bytes += queue.figures.bytes;
        row.connections += queue.activity.connections;
    }
    let rows = rows.into_values().map(|row| proto::VmtaRow { all_recipients, ..row }).collect();
    let size = |row: &proto::VmtaRow| (row.recipients, row.bytes);
    sort_and_truncate(rows, request.sort(), request.max_items, missing, size)
}
