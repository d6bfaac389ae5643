//! The calls that pause, resume and schedule queues and jobs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin as proto;
use convoy_state::meta::pause::{
    MAX_PAUSE_RULES, PauseAction, PauseChange, PauseKind, PauseOutcome,
};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::model::{Operation, Target};
use tonic::Status;

use super::paginate::{MessageCursor, operate};
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{not_recorded, refused};
use crate::service::Ports;

/// Maximum length in bytes of a job id that can be paused.
const MAX_JOB_ID_BYTES: usize = 512;
/// How long a node waits for a committed pause to reach its own replica.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which it checks.
const APPLY_POLL: Duration = Duration::from_millis(5);

/// Adds or removes one pause rule, on all nodes.
async fn change(
    ports: &Ports,
    switch: PauseKind,
    turn: PauseAction,
    what: &str,
) -> Result<proto::SwitchReply, Status> {
    let change = PauseChange { switch, turn, what: what.to_owned() };
    let mut known = ports.queue.switches();
    let switched = ports.queue.switch(change.clone()).await.map_err(not_recorded)?;
    if switched == PauseOutcome::TooMany {
        return Err(Status::resource_exhausted(format!(
            "the limit of {MAX_PAUSE_RULES} patterns is reached: use one with * instead of many"
        )));
    }
    if turn == PauseAction::On {
        let is_job = switch == PauseKind::PausedJobs;
        applied_everywhere(ports, &proto::PauseAwaitRequest { rule: what.to_owned(), is_job })
            .await;
    }
    // This node's pause rules may not reflect the change yet, so apply it to a copy to find the
    // patterns that still hold the queues.
    change.apply(&mut known);
    let still_held_by = change.still_held_by(&known);
    Ok(proto::SwitchReply { changed: switched == PauseOutcome::Changed, still_held_by })
}

/// Waits until all nodes that respond have applied a committed pause. Followers learn of a commit
/// later than the leader, and would meanwhile send mail that was submitted after the pause.
async fn applied_everywhere(ports: &Ports, request: &proto::PauseAwaitRequest) {
    let others = fan_out::call_all(ports, Scope::Everywhere, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { peer.pause_await(request).await }
    });
    let (own, (_, missing)) = tokio::join!(applied_here(ports, request), others);
    if let Err(status) = own {
        tracing::warn!("pause of {}: {}", request.rule, status.message());
    }
    for proto::Missing { node, reason } in missing {
        tracing::warn!("n{node} has not confirmed the pause of {}: {reason}", request.rule);
    }
}

/// Waits until this node has applied a pause.
pub(crate) async fn applied_here(
    ports: &Ports,
    request: &proto::PauseAwaitRequest,
) -> Result<proto::PauseAwaitReply, Status> {
    let is_applied = || {
        let rules = ports.queue.switches();
        let rules = if request.is_job { rules.paused_jobs } else { rules.paused_queues };
        rules.contains(&request.rule)
    };
    let applied = async {
        while !is_applied() {
            tokio::time::sleep(APPLY_POLL).await;
        }
    };
    match tokio::time::timeout(APPLY_TIMEOUT, applied).await {
        Ok(()) => Ok(proto::PauseAwaitReply {}),
        Err(_) => Err(Status::deadline_exceeded("the node has not applied the pause yet")),
    }
}

/// Pauses the matching queues, including those created later.
pub(crate) async fn pause_queue(ports: &Ports, text: &str) -> Result<proto::SwitchReply, Status> {
    let pattern = QueuePattern::parse_idn(text).map_err(refused)?.to_string();
    let reply = change(ports, PauseKind::PausedQueues, PauseAction::On, &pattern).await?;
    tracing::info!("queue(s) {pattern} paused by administrator");
    Ok(reply)
}

/// Resumes the matching queues.
pub(crate) async fn resume_queue(ports: &Ports, text: &str) -> Result<proto::SwitchReply, Status> {
    let pattern = QueuePattern::parse_idn(text).map_err(refused)?;
    let lift = |rule| change(ports, PauseKind::PausedQueues, PauseAction::Off, rule);
    let (stored, rules) = (pattern.to_string(), ports.queue.switches().paused_queues);
    let mut reply = lift(&stored).await?;
    // The state machine compares patterns byte by byte, so U-labels are compared here.
    for rule in rules.iter().filter(|rule| !rule.is_ascii() || !stored.is_ascii()) {
        let Ok(paused) = QueuePattern::parse_idn(rule) else { continue };
        reply.still_held_by.retain(|other| other != rule);
        if pattern.covers(&paused) {
            reply.changed |= lift(rule).await?.changed;
        } else if pattern.touches(&paused) {
            reply.still_held_by.push(rule.clone());
        }
    }
    tracing::info!("queue(s) {pattern} resumed by administrator");
    Ok(reply)
}

/// Pauses the recipients of a job.
pub(crate) async fn pause_job(ports: &Ports, id: &str) -> Result<proto::SwitchReply, Status> {
    let id = job(id)?;
    let reply = change(ports, PauseKind::PausedJobs, PauseAction::On, id).await?;
    tracing::info!("job {id} paused by administrator");
    Ok(reply)
}

/// Resumes the recipients of a job.
pub(crate) async fn resume_job(ports: &Ports, id: &str) -> Result<proto::SwitchReply, Status> {
    let id = job(id)?;
    let reply = change(ports, PauseKind::PausedJobs, PauseAction::Off, id).await?;
    tracing::info!("job {id} resumed by administrator");
    Ok(reply)
}

fn job(id: &str) -> Result<&str, Status> {
    if id.is_empty() || id.len() > MAX_JOB_ID_BYTES || id.contains(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "a job id must be text of 1 to {MAX_JOB_ID_BYTES} bytes"
        )));
    }
    Ok(id)
}

/// Timeout for another node's scan of its store.
const SCHEDULE_DEADLINE: Duration = Duration::from_secs(60);

/// Retries the matching queues now, on all nodes in `scope`.
pub(crate) async fn schedule(
    ports: &Ports,
    scope: Scope,
    request: &proto::ScheduleRequest,
) -> Result<proto::ScheduleReply, Status> {
    let pattern = QueuePattern::parse_idn(&request.pattern).map_err(refused)?.to_string();
    let request = &proto::ScheduleRequest { pattern, ..*request };
    let others = fan_out::call_all(ports, scope, SCHEDULE_DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.schedule(request).await?.into_inner()) }
    });
    let (own, (others, missing)) = tokio::join!(schedule_here(ports, request), others);
    let own = own?;
    if scope == Scope::Here {
        return Ok(own);
    }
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
    ports.queue.counted().await;
    let now = Timestamp::now();
    let mut matching: BTreeSet<QueueName> =
        ports.queue.queues().into_iter().map(|(name, _)| name).collect();
    matching.retain(|name| pattern.matches(name));
    let activity = ports.delivery.activity();
    let waiting_queue = |name: &&QueueName| {
        activity.get(*name).and_then(|a| a.retry_at).is_some_and(|retry| retry > now)
    };
    let mut scheduled: BTreeSet<QueueName> =
        matching.iter().filter(waiting_queue).cloned().collect();
    let recipients =
        make_due(ports, &pattern, request.retry_recipients, now, &mut scheduled).await?;
    for name in &matching {
        ports.delivery.wake(name.clone());
    }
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
                let name = &stored.envelope.recipients[usize::from(waiting.recipient)].queue;
                let later = waiting.due > now && (retry_recipients || waiting.attempts == 0);
                if !later || !pattern.matches(name) {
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
