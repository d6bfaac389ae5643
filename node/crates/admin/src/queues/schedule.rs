//! The `schedule` call, which retries queues and recipients now.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin as proto;
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::model::{Operation, Target};
use tonic::Status;

use super::paginate::{MessageCursor, operate};
use super::selection::Selection;
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::refused;

/// Timeout for another node's scan of its store.
const SCHEDULE_DEADLINE: Duration = Duration::from_secs(60);

/// Retries the matching queues now, on all nodes in `scope`.
pub(crate) async fn schedule(
    ports: &Ports,
    scope: Scope,
    request: &proto::ScheduleRequest,
) -> Result<proto::ScheduleReply, Status> {
    let pattern = super::names::queues(&request.pattern)?;
    if scope == Scope::Everywhere {
        super::names::check_vmta(ports, &pattern).await?;
    }
    let pattern = pattern.to_string();
    let request = &proto::ScheduleRequest { pattern, ..*request };
    let leaders = Leaders::now(ports, scope).await;
    let others = fan_out::call_all(ports, scope, SCHEDULE_DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.schedule(request).await?.into_inner()) }
    });
    let (own, (others, missing)) = tokio::join!(schedule_here(ports, request), others);
    let own = own?;
    if scope == Scope::Here {
        return Ok(own);
    }
    let missing = leaders.relevant(ports, missing).await;
    let all: Vec<_> = std::iter::once(own).chain(others.into_iter().map(|(_, r)| r)).collect();
    let distinct = |of: fn(&proto::ScheduleReply) -> &Vec<String>| {
        all.iter().flat_map(of).collect::<BTreeSet<_>>().len() as u64
    };
    Ok(proto::ScheduleReply {
        scheduled: distinct(|reply| &reply.scheduled_queues),
        matching: distinct(|reply| &reply.matching_queues),
        recipients: all.iter().map(|reply| reply.recipients).sum(),
        missing,
        scheduled_queues: Vec::new(),
        matching_queues: Vec::new(),
    })
}

/// Retries the matching queues on this node. A recipient that was deferred individually keeps its
/// retry time unless `retry_recipients` is set.
async fn schedule_here(
    ports: &Ports,
    request: &proto::ScheduleRequest,
) -> Result<proto::ScheduleReply, Status> {
    let pattern = QueuePattern::parse_idn(&request.pattern).map_err(refused)?;
    let selection = Selection::resolve(ports, pattern.clone()).await;
    ports.queue.counted().await;
    let now = Timestamp::now();
    let mut matching: BTreeSet<QueueName> =
        ports.queue.queues().into_iter().map(|(name, _)| name).collect();
    matching.retain(|name| selection.matches(name));
    let activity = ports.delivery.activity();
    let waiting_queue = |name: &&QueueName| {
        activity.get(*name).and_then(|a| a.retry_at).is_some_and(|retry| retry > now)
    };
    let mut scheduled: BTreeSet<QueueName> =
        matching.iter().filter(waiting_queue).cloned().collect();
    // This comes first, or the recipients would be deferred by the failures that a queue remembers.
    // A queue whose partitions have moved away keeps its delay, and they may return.
    let delayed = activity.keys().filter(waiting_queue).filter(|name| selection.matches(name));
    for name in delayed.chain(&matching).collect::<BTreeSet<_>>() {
        ports.delivery.wake(name.clone());
    }
    let recipients = match request.wake_only {
        true => 0,
        false => make_due(ports, &pattern, request.retry_recipients, now, &mut scheduled).await?,
    };
    // A scheduled queue is missing from `matching` if it received its mail after the queues were
    // listed, so add it.
    matching.extend(scheduled.iter().cloned());
    let names = |queues: &BTreeSet<QueueName>| queues.iter().map(ToString::to_string).collect();
    Ok(proto::ScheduleReply {
        scheduled: scheduled.len() as u64,
        matching: matching.len() as u64,
        recipients,
        missing: Vec::new(),
        scheduled_queues: names(&scheduled),
        matching_queues: names(&matching),
    })
}

/// Makes the matching recipients due now, and adds their queues to `queues`. Returns how many were
/// changed.
pub(crate) async fn make_due(
    ports: &Ports,
    pattern: &QueuePattern,
    retry_recipients: bool,
    now: Timestamp,
    queues: &mut BTreeSet<QueueName>,
) -> Result<u64, Status> {
    let mut walk = MessageCursor::new(Arc::clone(&ports.queue));
    let mut changed = 0;
    while let Some(page) = walk.next().await {
        let mut targets = Vec::new();
        for stored in &page {
            for waiting in &stored.waiting {
                let recipient = &stored.envelope.recipients[usize::from(waiting.recipient)];
                let name = &recipient.queue;
                let later = waiting.due > now && (retry_recipients || waiting.attempts == 0);
                if !later || !pattern.selects(recipient) {
                    continue;
                }
                if !queues.contains(name) {
                    queues.insert(name.clone());
                }
                targets.push(Target {
                    locator: stored.locator,
                    recipient: waiting.recipient,
                    record: None,
                });
            }
        }
        let schedule = |targets| Operation::Schedule { targets, at: now };
        changed += operate(ports.queue.as_ref(), targets, schedule).await?;
    }
    Ok(changed)
}
