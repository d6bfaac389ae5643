//! The `list` call on queued recipients. It runs on this node first, then on each other node in
//! sequence.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_message::{Recipient, priority};
use convoy_proto::admin as proto;
use convoy_proto::admin::list_item::Item;
use convoy_proto::delays::DelayReport;
use convoy_proto::waves::Wave;
use convoy_state::blocker::Mail;
use convoy_state::history::delays::report;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{OpenRecipient, Operation, Stored, Target};
use tonic::Status;

use super::filter::Filter;
use super::paginate::{MessageCursor, operate};
use super::{message, reroute, waves};
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Peer, Scope};
use crate::rpc::reply::{Items, refused, stream};

/// Lists or changes the matching recipients.
pub(crate) fn list(
    ports: &Arc<Ports>,
    scope: Scope,
    mut request: proto::ListRequest,
) -> Result<crate::rpc::reply::Stream<proto::ListItem>, Status> {
    let filter = Filter::read(request.filter.as_ref()).map_err(refused)?;
    if request.action() == proto::ListAction::SetPriority {
        new_priority(&request)?;
    }
    let goals = reroute::target_vmtas(ports, &filter, &request)?;
    if goals.is_some() {
        request.max_items = 0;
    }
    let ports = Arc::clone(ports);
    Ok(stream(move |items| async move {
        let is_checked =
            scope == Scope::Everywhere && (request.is_preview || !shows(request.action()));
        if is_checked {
            super::names::check_queue(&ports, request.filter.as_ref()).await?;
        }
        let leaders = Leaders::now(&ports, scope).await;
        let mut done = match &goals {
            Some(goals) => reroute::here(&ports, scope, &filter, goals, &items).await,
            None => list_here(&ports, scope, &filter, &request, &items).await?,
        };
        let (others, missing) = fan_out::others(&ports, scope);
        done.missing = missing;
        for (node, peer) in others {
            if done.more || items.is_closed() {
                break;
            }
            if let Err(status) = list_there(peer, &request, &mut done, &items).await {
                done.missing.push(fan_out::missing(node, &fan_out::reason(&status)));
            }
        }
        if is_checked && done.recipients + done.in_work == 0 {
            super::names::check_exist(&ports, &filter).await?;
        }
        done.missing = match shows(request.action()) {
            true => leaders.gaps(&ports, done.missing).await,
            false => leaders.relevant(&ports, done.missing).await,
        };
        let _gone = items.send(Ok(proto::ListItem { item: Some(Item::Done(done)) })).await;
        Ok(())
    }))
}

fn new_priority(request: &proto::ListRequest) -> Result<u8, Status> {
    let given = request.priority.and_then(|number| u8::try_from(number).ok());
    let wrong = || Status::invalid_argument("the priority must be a whole number from 0 to 100");
    given.filter(|number| *number <= priority::MAX).ok_or_else(wrong)
}

const fn shows(action: proto::ListAction) -> bool {
    matches!(action, proto::ListAction::Show | proto::ListAction::Unspecified)
}

/// Runs the request on another node, and forwards its rows or adds up its changes.
async fn list_there(
    mut peer: Peer,
    request: &proto::ListRequest,
    done: &mut proto::ListDone,
    items: &Items<proto::ListItem>,
) -> Result<(), Status> {
    let left = request.max_items.saturating_sub(done.recipients);
    // If `max_items` has already been reached, only ask the other node whether it has any further
    // match.
    let probes = request.max_items > 0 && left == 0;
    let passed = match probes {
        true => proto::ListRequest {
            max_items: 1,
            action: proto::ListAction::Show.into(),
            ..request.clone()
        },
        false => proto::ListRequest {
            max_items: if request.max_items == 0 { 0 } else { left },
            ..request.clone()
        },
    };
    let most = if shows(request.action()) { fan_out::DEADLINE } else { CHANGE_DEADLINE };
    let called = tokio::time::timeout(fan_out::DEADLINE, peer.list(passed)).await;
    let mut theirs = called.map_err(|_| fan_out::timed_out(fan_out::DEADLINE))??.into_inner();
    let late = |_| fan_out::timed_out(most);
    loop {
        // The timeout restarts with every item, since the node reports progress after each page.
        let item = tokio::time::timeout(most, theirs.message()).await.map_err(late)??;
        match item.and_then(|item| item.item) {
            Some(Item::Row(_)) if probes => {
                done.more = true;
                return Ok(());
            }
            Some(Item::Row(row)) => {
                done.recipients += 1;
                let item = proto::ListItem { item: Some(Item::Row(row)) };
                if items.send(Ok(item)).await.is_err() {
                    return Ok(());
                }
            }
            Some(Item::Done(last)) => {
                if !shows(request.action()) && !probes {
                    done.recipients += last.recipients;
                    done.in_work += last.in_work;
                }
                done.more |= last.more;
                return Ok(());
            }
            Some(Item::Examined(_)) => {}
            None => return Err(Status::unavailable("its reply was cut short")),
        }
    }
}

/// Scans this node's messages, and lists or changes the matching recipients.
async fn list_here(
    ports: &Ports,
    scope: Scope,
    filter: &Filter,
    request: &proto::ListRequest,
    items: &Items<proto::ListItem>,
) -> Result<proto::ListDone, Status> {
    let action = request.action();
    let most = if request.max_items == 0 { u64::MAX } else { request.max_items };
    let held = PauseMatcher::new(&ports.queue.pause_rules());
    let (waves, now) = (waves::active(ports), Timestamp::now());
    // A queue that gets no connection makes no attempt, so only the queue has the error.
    let queue_errors: HashMap<_, _> = (ports.delivery.failures().into_iter())
        .filter(|(_, activity)| activity.retry_at.is_some())
        .filter_map(|(queue, activity)| Some((queue, activity.last_error?.1)))
        .collect();
    let mut walk = MessageCursor::matching(ports, filter).await;
    let mut done = proto::ListDone::default();
    'pages: while let Some(page) = walk.next().await {
        let (mut targets, mut holds) = (Vec::new(), Vec::new());
        let mut woken = HashSet::new();
        for stored in &page {
            let is_done = |it: &OpenRecipient| {
                action == if it.held { proto::ListAction::Hold } else { proto::ListAction::Release }
            };
            for (waiting, recipient) in filter.select(stored, now).filter(|it| !is_done(it.0)) {
                if done.recipients + targets.len() as u64 >= most {
                    done.more = true;
                    break;
                }
                if shows(action) {
                    let mut shown = row(stored, waiting, recipient, &held, &waves, now);
                    if shown.last_error.is_empty() && !waiting.held && waiting.due <= now {
                        let error = queue_errors.get(&recipient.queue);
                        shown.last_error = error.cloned().unwrap_or_default();
                    }
                    let item = Some(Item::Row(shown));
                    if items.send(Ok(proto::ListItem { item })).await.is_err() {
                        return Ok(done);
                    }
                    done.recipients += 1;
                } else {
                    targets.push(target(stored, waiting));
                    holds.extend(hold_report(action, stored, waiting, recipient));
                }
                // End the skips of hosts, but not the wait of a whole queue with its other mail.
                if action == proto::ListAction::ScheduleNow
                    && !queue_errors.contains_key(&recipient.queue)
                    && woken.insert(&recipient.queue)
                {
                    ports.delivery.wake(recipient.queue.clone());
                }
            }
        }
        done.recipients += change(ports, request, targets, now).await?;
        if let Some(history) = ports.queue.history().filter(|_| !holds.is_empty()) {
            // The change stands even if the history does not get it.
            history.add_delays(holds).await;
        }
        if scope == Scope::Here {
            let examined = Some(Item::Examined(walk.examined));
            let _gone = items.send(Ok(proto::ListItem { item: examined })).await;
        }
        if done.more || items.is_closed() {
            break 'pages;
        }
    }
    Ok(done)
}

/// The report for the history, if `action` holds or releases the recipient.
fn hold_report(
    action: proto::ListAction,
    stored: &Stored,
    waiting: &OpenRecipient,
    recipient: &Recipient,
) -> Option<DelayReport> {
    let changes = if waiting.held { proto::ListAction::Release } else { proto::ListAction::Hold };
    let (id, address) = (stored.envelope.id, &recipient.address);
    (action == changes)
        .then(|| report::of_hold(id, address.to_string(), !waiting.held, Timestamp::now()))
}

/// Applies the request's action to the targets. Returns how many were changed.
async fn change(
    ports: &Ports,
    request: &proto::ListRequest,
    targets: Vec<Target>,
    at: Timestamp,
) -> Result<u64, Status> {
    let queue = ports.queue.as_ref();
    match request.action() {
        // Rerouting is handled elsewhere and never reaches this function.
        proto::ListAction::Unspecified | proto::ListAction::Show | proto::ListAction::Reroute => {
            Ok(0)
        }
        proto::ListAction::Hold => {
            operate(queue, targets, |targets| Operation::Hold { targets, held: true }).await
        }
        proto::ListAction::Release => {
            operate(queue, targets, |targets| Operation::Hold { targets, held: false }).await
        }
        proto::ListAction::ScheduleNow => {
            operate(queue, targets, |targets| Operation::Schedule { targets, at }).await
        }
        proto::ListAction::SetPriority => {
            let priority = new_priority(request)?;
            operate(queue, targets, |targets| Operation::SetPriority { targets, priority }).await
        }
    }
}

pub(super) const fn target(stored: &Stored, waiting: &OpenRecipient) -> Target {
    Target { locator: stored.locator, recipient: waiting.recipient, record: None }
}

fn row(
    stored: &Stored,
    waiting: &OpenRecipient,
    recipient: &Recipient,
    held: &PauseMatcher,
    waves: &[Wave],
    now: Timestamp,
) -> proto::ListRow {
    let envelope = &stored.envelope;
    let mail = Mail { envelope, recipient, open: waiting, pauses: held, waves, now };
    let wait = message::waiting_for(&mail);
    proto::ListRow {
        message: envelope.id.to_string(),
        orig: envelope.sender.to_string(),
        rcpt: recipient.address.to_string(),
        queue: recipient.queue.to_string(),
        tenant: envelope.owner_of(recipient).unwrap_or_default().to_owned(),
        job_id: envelope.job.clone().unwrap_or_default(),
        env_id: envelope.envid.clone().unwrap_or_default(),
        received_ms: envelope.received_at.as_millis(),
        due_ms: waiting.due.as_millis(),
        bytes: envelope.size_bytes,
        attempts: waiting.attempts,
        held: waiting.held,
        priority: Some(waiting.priority.into()),
        last_error: message::last_event(stored, waiting),
        unknown: waiting.unknown.map(message::unknown),
        next: wait.with_command(),
        cause: wait.cause,
        statement: wait.text,
    }
}

/// Timeout for another node to change the recipients of one page.
pub(super) const CHANGE_DEADLINE: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests;
