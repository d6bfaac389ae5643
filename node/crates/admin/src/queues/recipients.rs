//! The `list` and `delete` calls on queued recipients. They run on this node first, then on each
//! other node in sequence.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_message::headers::Headers;
use convoy_message::{Class, Envelope, Origin, Outcome, Recipient, Record, RecordType};
use convoy_proto::admin as proto;
use convoy_proto::admin::list_item::Item;
use convoy_state::codec::entry_size::SPLIT_BYTES;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{OpenRecipient, Operation, Stored, Target};
use tokio::sync::mpsc;
use tonic::Status;

use super::filter::Filter;
use super::paginate::{MessageCursor, operate};
use super::{message, reroute};
use crate::rpc::fan_out::{self, Peer, Scope};
use crate::rpc::reply::{refused, stream};
use crate::service::Ports;

pub(crate) type Items<T> = mpsc::Sender<Result<T, Status>>;

/// Lists or changes the matching recipients.
pub(crate) fn list(
    ports: &Arc<Ports>,
    scope: Scope,
    mut request: proto::ListRequest,
) -> Result<crate::rpc::reply::Stream<proto::ListItem>, Status> {
    let filter = Filter::read(request.filter.as_ref()).map_err(refused)?;
    let goals = reroute::target_vmtas(ports, &filter, &request)?;
    if goals.is_some() {
        request.max_items = 0;
    }
    let ports = Arc::clone(ports);
    Ok(stream(move |items| async move {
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
        let _gone = items.send(Ok(proto::ListItem { item: Some(Item::Done(done)) })).await;
        Ok(())
    }))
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
            // An older node does not know the action, and lists the recipients instead.
            Some(Item::Row(_)) if !shows(request.action()) => {
                return Err(Status::unimplemented("its version does not support this action"));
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
    let held = PauseMatcher::new(&ports.queue.switches());
    let now = Timestamp::now();
    let mut walk = MessageCursor::new(Arc::clone(&ports.queue));
    let mut done = proto::ListDone::default();
    'pages: while let Some(page) = walk.next().await {
        let mut targets = Vec::new();
        for stored in &page {
            for (waiting, recipient) in filter.select(stored, now) {
                if done.recipients + targets.len() as u64 >= most {
                    done.more = true;
                    break;
                }
                if shows(action) {
                    let item = Some(Item::Row(row(stored, waiting, recipient, &held, now)));
                    if items.send(Ok(proto::ListItem { item })).await.is_err() {
                        return Ok(done);
                    }
                    done.recipients += 1;
                } else {
                    targets.push(target(stored, waiting, None));
                }
            }
        }
        done.recipients += change(ports, action, targets, now).await?;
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

/// Holds, releases or schedules the targets. Returns how many were changed.
async fn change(
    ports: &Ports,
    action: proto::ListAction,
    targets: Vec<Target>,
    at: Timestamp,
) -> Result<u64, Status> {
    let queue = ports.queue.as_ref();
    match action {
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
    }
}

fn target(stored: &Stored, waiting: &OpenRecipient, record: Option<Record>) -> Target {
    Target { locator: stored.locator, recipient: waiting.recipient, record }
}

fn row(
    stored: &Stored,
    waiting: &OpenRecipient,
    recipient: &Recipient,
    held: &PauseMatcher,
    now: Timestamp,
) -> proto::ListRow {
    let envelope = &stored.envelope;
    proto::ListRow {
        message: envelope.id.to_string(),
        orig: envelope.sender.to_string(),
        rcpt: recipient.address.to_string(),
        queue: recipient.queue.to_string(),
        job_id: envelope.job.clone().unwrap_or_default(),
        env_id: envelope.envid.clone().unwrap_or_default(),
        received_ms: envelope.received_at.as_millis(),
        due_ms: waiting.due.as_millis(),
        bytes: envelope.size_bytes,
        attempts: waiting.attempts,
        held: waiting.held,
        last_error: waiting.last.as_ref().map(message::explanation).unwrap_or_default(),
        unknown: waiting.unknown.map(message::unknown),
        next: message::waiting_for(stored, waiting, recipient, held, now),
    }
}

/// Deletes the matching recipients.
pub(crate) fn delete(
    ports: &Arc<Ports>,
    scope: Scope,
    request: proto::DeleteRequest,
) -> Result<crate::rpc::reply::Stream<proto::DeleteProgress>, Status> {
    let filter = Filter::read(request.filter.as_ref()).map_err(refused)?;
    if filter.queue.is_none() && filter.job_id.is_none() {
        return Err(Status::invalid_argument(
            "delete needs --queue or --jobid; use --queue=*/* to select everything",
        ));
    }
    let accounted = !request.no_accounting;
    let ports = Arc::clone(ports);
    Ok(stream(move |items| async move {
        let Some(mut progress) = delete_here(&ports, &filter, accounted, &items).await? else {
            return Ok(());
        };
        let (others, missing) = fan_out::others(&ports, scope);
        progress.missing = missing;
        for (node, peer) in others {
            let (examined, deleted) = (progress.examined, progress.deleted);
            let before = proto::DeleteProgress { examined, deleted, ..Default::default() };
            if let Err(status) = delete_there(peer, &request, &mut progress, &before, &items).await
            {
                progress.missing.push(fan_out::missing(node, &fan_out::reason(&status)));
            }
        }
        progress.finished = true;
        let _gone = items.send(Ok(progress)).await;
        Ok(())
    }))
}

/// Runs the deletion on another node, and forwards its progress.
async fn delete_there(
    mut peer: Peer,
    request: &proto::DeleteRequest,
    progress: &mut proto::DeleteProgress,
    before: &proto::DeleteProgress,
    items: &Items<proto::DeleteProgress>,
) -> Result<(), Status> {
    let late = |_| fan_out::timed_out(CHANGE_DEADLINE);
    let called = tokio::time::timeout(fan_out::DEADLINE, peer.delete(request.clone()));
    let mut theirs = called.await.map_err(late)??.into_inner();
    loop {
        let page =
            tokio::time::timeout(CHANGE_DEADLINE, theirs.message()).await.map_err(late)??;
        let page = page.ok_or_else(|| Status::unavailable("its reply was cut short"))?;
        progress.examined = before.examined + page.examined;
        progress.deleted = before.deleted + page.deleted;
        if page.finished || items.is_closed() {
            return Ok(());
        }
        let shown = proto::DeleteProgress { missing: Vec::new(), ..progress.clone() };
        let _gone = items.send(Ok(shown)).await;
    }
}

/// Timeout for another node to change the recipients of one page.
const CHANGE_DEADLINE: Duration = Duration::from_secs(20);

/// Deletes on this node, page by page. Returns `None` if the client disconnected.
async fn delete_here(
    ports: &Ports,
    filter: &Filter,
    accounted: bool,
    items: &Items<proto::DeleteProgress>,
) -> Result<Option<proto::DeleteProgress>, Status> {
    let now = Timestamp::now();
    let mut walk = MessageCursor::new(Arc::clone(&ports.queue));
    let mut progress = proto::DeleteProgress::default();
    while let Some(page) = walk.next().await {
        let delete = |targets| Operation::Delete { targets };
        let (mut targets, mut logged_bytes) = (Vec::new(), 0);
        for stored in &page {
            let selected: Vec<_> = filter.select(stored, now).collect();
            let has_rows = accounted && selected.iter().any(|&(_, one)| wants_row(ports, one));
            let headers = match has_rows {
                true => headers(ports, stored.locator).await,
                false => Vec::new(),
            };
            for (waiting, recipient) in selected {
                let record = (accounted && wants_row(ports, recipient)).then(|| Record {
                    headers: headers.clone(),
                    ..deletion(ports, &stored.envelope, waiting, now)
                });
                targets.push(target(stored, waiting, record));
                // Each accounting record holds its own copy of the logged headers, so the records
                // of a whole page might not fit into memory. Delete in smaller batches when the
                // headers add up.
                logged_bytes += headers.iter().map(|(_, value)| value.len()).sum::<usize>();
                if logged_bytes >= SPLIT_BYTES {
                    let targets = std::mem::take(&mut targets);
                    progress.deleted += operate(ports.queue.as_ref(), targets, delete).await?;
                    logged_bytes = 0;
                }
            }
        }
        progress.deleted += operate(ports.queue.as_ref(), targets, delete).await?;
        progress.examined = walk.examined;
        if items.send(Ok(progress.clone())).await.is_err() {
            tracing::info!(
                "delete stopped after {} recipients: mtactl disconnected",
                progress.deleted
            );
            return Ok(None);
        }
    }
    tracing::info!("{} recipients deleted by administrator", progress.deleted);
    Ok(Some(progress))
}

/// Whether any accounting file records the recipient's deletion.
fn wants_row(ports: &Ports, recipient: &Recipient) -> bool {
    let config = ports.runtime.config();
    let queue = &recipient.queue;
    config.wants_records(RecordType::Bounce)
        && !config
            .queue(&queue.domain, &queue.vmta)
            .disable_acct_records
            .contains(&RecordType::Bounce)
}

/// The message's header fields that accounting files log in bounce records.
async fn headers(ports: &Ports, message: Locator) -> Vec<(String, String)> {
    let config = ports.runtime.config();
    let names = config.accounting_headers(RecordType::Bounce);
    if names.is_empty() {
        return Vec::new();
    }
    let text = ports.queue.text(message).await.unwrap_or_default();
    Headers::parse(&text).values(names)
}

/// Builds the accounting record of a deletion.
fn deletion(ports: &Ports, envelope: &Envelope, waiting: &OpenRecipient, now: Timestamp) -> Record {
    let number = usize::from(waiting.recipient);
    let config = ports.runtime.config();
    let mut record = Record::of(RecordType::Bounce, now, envelope, number);
    // Use the sender as rewritten by the virtual MTA, as the message's other rows do.
    if envelope.origin != Origin::Internal
        && let Some(sender) = config.sender_by(&record.vmta, &record.orig)
    {
        record.orig = sender;
    }
    let outcome = Outcome {
        class: Class::Bounced,
        status: convoy_message::Status(5, 0, 0),
        reply: String::new(),
        reason: "deleted by administrator".to_owned(),
        mta: String::new(),
    };
    record.set_outcome(&outcome);
    record.first_attempt_at = waiting.first_attempt_at;
    // Bounce category patterns are matched against the bare status code, followed by the
    // diagnostic.
    let text = format!("{};{}", outcome.status, record.dsn_diag);
    record.bounce_cat = config.bounce_category(&text).to_owned();
    record
}
