//! The `show queues`, `domains` and `vmtas` calls. They join the queue's contents with the
//! delivery activity, then filter, sort and truncate the rows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, QueueName};
use convoy_proto::admin as proto;
use convoy_proto::backlog::QueueState;
use convoy_proto::idn;
use convoy_state::activity::{Activity, Event, EventKind};
use convoy_state::meta::queue_pattern::{PauseMatcher, QueuePattern, matches};
use tonic::Status;

use super::advice::{advise, queued_replies};
use super::filter::queues_or_all;
use super::listed::Listed;
use super::modes::{Backoff, Modes};
use super::oldest;
use super::selection::Selection;
use super::state::cause::earlier;
use super::state::{self, Effort};
use super::why::PauseIndex;
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Stream, stream};

/// The rows of queues, as nodes send them to each other: with all events, and with both the
/// queue's retry time and the first due time of its recipients.
type Rows = BTreeMap<QueueName, proto::QueueRow>;

/// Number of events kept per queue when the nodes' rows are merged. If a single node reports more
/// events, its number is used instead.
const MAX_EVENTS: usize = 10;

/// The matching queues, summed over the nodes in `scope`, and the nodes that did not respond.
async fn summaries(
    ports: &Ports,
    scope: Scope,
    pattern: &str,
    wanted: impl Fn(&QueueName) -> bool,
) -> (Rows, Vec<proto::Missing>) {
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
    let mut all = local_rows(ports, &wanted);
    let (others, missing) = others.await;
    let missing = leaders.gaps(ports, missing).await;
    for item in others.into_iter().flat_map(|(_, items)| items) {
        let Some(proto::queue_item::Item::Row(row)) = item.item else { continue };
        let Ok(name) = row.name.parse::<QueueName>();
        if wanted(&name) {
            add(all.entry(name).or_default(), row);
        }
    }
    (all, missing)
}

/// Adds another part of the same queue.
fn add(sum: &mut proto::QueueRow, part: proto::QueueRow) {
    // A part without recipients says nothing about whether any is due.
    let has_none_due = |row: &proto::QueueRow| row.on_hold || row.recipients == 0;
    sum.on_hold = has_none_due(sum) && has_none_due(&part) && sum.recipients + part.recipients > 0;
    sum.recipients += part.recipients;
    sum.bytes += part.bytes;
    sum.connections += part.connections;
    sum.next_due_ms = earlier(sum.next_due_ms, part.next_due_ms);
    sum.retry_ms = earlier(sum.retry_ms, part.retry_ms);
    if part.last_error_ms > sum.last_error_ms {
        (sum.last_error, sum.last_error_ms) = (part.last_error, part.last_error_ms);
    }
    let most = MAX_EVENTS.max(sum.events.len()).max(part.events.len());
    sum.events.extend(part.events);
    sum.events.sort_by_key(|event| event.at_ms);
    // Every node reports each mode change, so remove the duplicates.
    sum.events.dedup_by(|one, other| one.kind() == proto::EventKind::ModeEvent && one == other);
    sum.events.drain(..sum.events.len().saturating_sub(most));
}

/// This node's queues that hold recipients or have delivery activity.
fn local_rows(ports: &Ports, wanted: impl Fn(&QueueName) -> bool) -> Rows {
    let (mut activity, modes) = (ports.delivery.activity(), Modes::new(ports));
    let active = activity.keys().filter(|name| wanted(name));
    let mut all: Rows = active.map(|name| (name.clone(), proto::QueueRow::default())).collect();
    let ms = |at: Option<Timestamp>| at.map_or(0, Timestamp::as_millis);
    for (name, stats) in ports.queue.queues().into_iter().filter(|(name, _)| wanted(name)) {
        let row = all.entry(name).or_default();
        row.recipients += stats.recipients;
        row.bytes += stats.bytes;
        row.next_due_ms = earlier(row.next_due_ms, ms(stats.next_due));
    }
    for (name, row) in &mut all {
        let Activity { connections, retry_at, next_due, last_error, events } =
            activity.remove(name).unwrap_or_default();
        // A reply to one recipient is no error of the queue, unless it has caused back-off.
        let errors =
            modes.backoff(name).and_then(Backoff::into_reply).into_iter().chain(last_error);
        let (at, text) = errors.max_by_key(|(at, _)| *at).unwrap_or_default();
        (row.last_error, row.last_error_ms) = (text, at.as_millis());
        (row.connections, row.retry_ms) = (connections, ms(retry_at));
        row.events = events.into_iter().map(event).collect();
        if row.recipients > 0 {
            // The store's due time may belong to a recipient that has since been tried, so prefer
            // the due time from the delivery engine.
            let scheduled = next_due.or_else(|| ports.delivery.next_due(name));
            row.next_due_ms = scheduled.map_or(row.next_due_ms, |at| at.as_millis().max(1));
            row.on_hold = ports.delivery.is_on_hold(name);
        }
    }
    all
}

fn event(Event { kind, at, text }: Event) -> proto::QueueEvent {
    let kind = match kind {
        EventKind::Queue => proto::EventKind::QueueEvent,
        EventKind::Recipient => proto::EventKind::RecipientEvent,
        EventKind::Mode => proto::EventKind::ModeEvent,
    };
    proto::QueueEvent { kind: kind.into(), at_ms: at.as_millis(), text }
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
        let shared = ports.runtime.config().shared_queues(name);
        held.paused_with(name, &shared).or_else(|| held.paused_by(&selection.own_queue(name)?))
    };
    let now = Timestamp::now();
    let (all, missing) =
        summaries(ports, scope, &selection.enclosing(), |name| selection.matches(name)).await;
    let rows = all
        .into_iter()
        .map(|(name, row)| {
            let (paused, backoff) = (paused_by(&name).is_some(), modes.backoff(&name));
            proto::QueueRow { name: name.to_string(), paused, ..shown(row, backoff, request, now) }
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

/// Adds the queue's mode to its row, and leaves out what the request does not ask for.
fn shown(
    mut row: proto::QueueRow,
    backoff: Option<Backoff>,
    request: &proto::QueuesRequest,
    now: Timestamp,
) -> proto::QueueRow {
    row.set_mode(proto::QueueMode::Normal);
    if let Some(Backoff { since, until, reason }) = backoff {
        row.set_mode(proto::QueueMode::Backoff);
        (row.mode_since_ms, row.mode_reason) = (since.as_millis(), reason);
        row.mode_until_ms = until.map_or(0, Timestamp::as_millis);
    }
    row.events.retain(|event| match event.kind() {
        proto::EventKind::Unspecified | proto::EventKind::QueueEvent => true,
        proto::EventKind::RecipientEvent => !request.no_recipient_events,
        proto::EventKind::ModeEvent => request.mode_events,
    });
    if !request.unfiltered {
        // An idle queue without a retry time of its own shows that of its first recipient.
        if row.retry_ms > 0 || row.connections > 0 || row.next_due_ms <= now.as_millis() {
            row.next_due_ms = 0;
        }
        row.retry_ms = row.retry_ms.max(row.next_due_ms);
    }
    row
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
    for (QueueName { domain: name, .. }, queue) in all {
        let new = proto::DomainRow { name: name.clone(), ..proto::DomainRow::default() };
        let row = rows.entry(name).or_insert(new);
        row.recipients += queue.recipients;
        row.bytes += queue.bytes;
        row.connections += queue.connections;
        if queue.last_error_ms >= row.last_error_ms {
            (row.last_error, row.last_error_ms) = (queue.last_error, queue.last_error_ms);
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
    let (mut all, missing) = summaries(ports, scope, "", |_| true).await;
    all.retain(|_, queue| queue.recipients > 0 || queue.connections > 0);
    for (QueueName { vmta: name, .. }, queue) in all {
        all_recipients += queue.recipients;
        let new = proto::VmtaRow { name: name.clone(), ..proto::VmtaRow::default() };
        let row = rows.entry(name).or_insert(new);
        // Within a virtual MTA, each queue is one domain.
        row.domains += 1;
        row.recipients += queue.recipients;
        row.bytes += queue.bytes;
        row.connections += queue.connections;
    }
    let rows = rows.into_values().map(|row| proto::VmtaRow { all_recipients, ..row }).collect();
    let size = |row: &proto::VmtaRow| (row.recipients, row.bytes);
    sort_and_truncate(rows, request.sort(), request.max_items, missing, size)
}
