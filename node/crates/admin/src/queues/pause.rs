//! The calls that pause and resume queues, jobs and tenants.

pub(crate) mod end;
pub(crate) mod expiry;
pub(crate) mod list;

use std::time::Duration;

use convoy_proto::admin as proto;
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::objects::{Pause, PauseNote, PauseTarget, Tenant};
use convoy_proto::pauses::PauseType;
use convoy_state::legacy::Feature;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::pause::{
    MAX_PAUSE_RULES, MAX_TRIPPED_JOBS_OF_TENANT, PauseAction, PauseChange, PauseKind, PauseOutcome,
};
use convoy_state::meta::queue_pattern::{QueuePattern, jobs_overlap, matches};
use tonic::Status;

use super::job_sums::{self as sums, Grouping};
use super::show;

use super::names;
use super::selection::Selection;
use crate::objects::pause_note::note;
use crate::objects::{commit, tenants};
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{not_recorded, refused};

/// Maximum length in bytes of a job pattern.
const MAX_JOB_ID_BYTES: usize = 512;
/// No job that a message can have is longer.
const MAX_EXACT_NAME_BYTES: usize = 1024;
/// How long a node waits for a committed pause to reach its own replica.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which it checks.
const APPLY_POLL: Duration = Duration::from_millis(5);

/// Pauses the matching mail on all nodes, including mail that arrives later. `tenant` confines
/// the pause of a job to that tenant, and with `is_exact` to one job.
pub(crate) async fn pause(
    ports: &Ports,
    request: proto::PauseRequest,
    (tenant, is_exact): (Option<String>, bool),
    author: String,
) -> Result<proto::SwitchReply, Status> {
    if let Some(tenant) = &tenant {
        check_tenant_of_job(ports, tenant)?;
    }
    let has_exact_names =
        Feature::ExactJobPauses.is_enabled_at(ports.meta.cluster().borrow().level);
    if is_exact && !has_exact_names && request.name.contains('*') {
        let text = "until `mtactl cluster upgrade --finish`, the * would also pause other jobs";
        return Err(Status::failed_precondition(text));
    }
    let note =
        PauseNote { is_exact: is_exact && has_exact_names, ..note(ports, &request, author)? };
    let (kind, rule) = match request.target() {
        PauseTarget::Queue => {
            let pattern = names::queues(&request.name)?;
            names::check_vmta(ports, &pattern).await?;
            (PauseKind::PausedQueues, pattern.to_string())
        }
        PauseTarget::Job => (PauseKind::PausedJobs, job(&request.name)?.to_owned()),
        PauseTarget::Tenant => {
            let note = with_old_reason(ports, (PauseTarget::Tenant, &request.name, None), note);
            return tenants::pause_delivery(ports, &request.name, note).await;
        }
        _ => {
            return Err(refused("only a queue, a job or a tenant can be paused"));
        }
    };
    let note = with_old_reason(ports, (request.target(), &rule, tenant.as_deref()), note);
    let outcome = add(ports, (kind, &rule, tenant.clone()), note).await?;
    if outcome == PauseOutcome::TooMany {
        return Err(too_many(tenant.as_deref()));
    }
    let awaited = proto::PauseAwaitRequest { rule, is_job: kind == PauseKind::PausedJobs };
    let (unconfirmed, matches_nothing) = tokio::join!(
        applied_everywhere(ports, &awaited, tenant.as_deref()),
        Box::pin(matches_nothing(ports, &awaited, tenant.as_deref())),
    );
    let changed = outcome == PauseOutcome::Changed;
    Ok(proto::SwitchReply {
        changed,
        unconfirmed,
        matches_nothing,
        ..proto::SwitchReply::default()
    })
}

/// Whether all nodes have answered in time, and none has mail that the rule pauses.
async fn matches_nothing(
    ports: &Ports,
    paused: &proto::PauseAwaitRequest,
    tenant: Option<&str>,
) -> bool {
    let search = async {
        if paused.is_job {
            let (all, missing) =
                sums::sum(ports, Scope::Everywhere, Grouping::ByTenant(tenant)).await;
            return missing.is_empty() && !all.iter().any(|job| matches(&paused.rule, &job.id));
        }
        let request = proto::QueuesRequest {
            pattern: paused.rule.clone(),
            max_items: 1,
            ..Default::default()
        };
        let found = show::list_queues(ports, Scope::Everywhere, &request).await;
        found.is_ok_and(|it| it.recipients == 0 && it.end.missing.is_empty())
    };
    tokio::time::timeout(APPLY_TIMEOUT, search).await.unwrap_or(false)
}

fn check_tenant_of_job(ports: &Ports, tenant: &str) -> Result<(), Status> {
    // A misspelt name would seem to stop mail that is still sent.
    if !tenant.is_empty() {
        commit::find::<Tenant>(ports, tenant)?;
    }
    Ok(())
}

fn too_many(tenant: Option<&str>) -> Status {
    Status::resource_exhausted(match tenant {
        Some(_) => format!(
            "a tenant can have {MAX_TRIPPED_JOBS_OF_TENANT} paused jobs, and all tenants together \
             {MAX_PAUSE_RULES}: resume some, or pause the tenant"
        ),
        None => format!(
            "the limit of {MAX_PAUSE_RULES} patterns is reached: use one with * instead of many"
        ),
    })
}

/// Keeps the reason of the existing pause with this target, name and tenant if the new note has
/// none.
fn with_old_reason(
    ports: &Ports,
    paused: (PauseTarget, &str, Option<&str>),
    note: PauseNote,
) -> PauseNote {
    let is_same = |old: &Pause| (old.target(), &*old.name, old.tenant.as_deref()) == paused;
    let old = list::all(ports).into_iter().find(is_same);
    match old.and_then(|old| old.note) {
        Some(PauseNote { reason, .. }) if note.reason.is_empty() => PauseNote { reason, ..note },
        _ => note,
    }
}

/// Stores a rule with its note.
async fn add(
    ports: &Ports,
    (kind, rule, tenant): (PauseKind, &str, Option<String>),
    note: PauseNote,
) -> Result<PauseOutcome, Status> {
    let change = Change::add_pause(Pause { tenant, ..kind.pause(rule.to_owned(), Some(note)) });
    Ok(match ports.meta.change(change).await.map_err(not_recorded)? {
        ChangeOutcome::Number(0) => PauseOutcome::Unchanged,
        ChangeOutcome::Number(_) | ChangeOutcome::Done => PauseOutcome::Changed,
        ChangeOutcome::Refused => PauseOutcome::TooMany,
    })
}

/// Waits until all nodes have applied a committed pause, and returns those that have not. Followers
/// learn of a commit later than the leader, and would meanwhile send mail.
async fn applied_everywhere(
    ports: &Ports,
    request: &proto::PauseAwaitRequest,
    tenant: Option<&str>,
) -> Vec<proto::Missing> {
    let there = |node| async move {
        let Some(tenant) = tenant.map(str::to_owned) else {
            return fan_out::admin_client(node).pause_await(request.clone()).await;
        };
        let job = PauseJobRequest { tenant, id: request.rule.clone(), ..Default::default() };
        JobsClient::new(node).pause_await(job).await
    };
    let others = fan_out::call_service(ports, Scope::Everywhere, fan_out::DEADLINE, there);
    let (own, (_, mut missing)) = tokio::join!(applied_here(ports, request, tenant), others);
    missing.extend(own.err().map(|status| fan_out::missing(ports.meta.me(), status.message())));
    missing
}

/// Waits until this node has applied a pause, which `tenant` may confine to one tenant's job.
pub(crate) async fn applied_here(
    ports: &Ports,
    request: &proto::PauseAwaitRequest,
    tenant: Option<&str>,
) -> Result<proto::PauseAwaitReply, Status> {
    let (kind, tenant) = match tenant {
        Some(tenant) => (PauseType::TenantJob, tenant),
        None if request.is_job => (PauseType::Job, ""),
        None => (PauseType::Queue, ""),
    };
    until_applied(|| ports.queue.pause_rules().get(kind, tenant, &request.rule).is_some()).await
}

/// Waits until `is_applied` finds a committed pause in this node's rules.
pub(super) async fn until_applied(
    is_applied: impl Fn() -> bool + Send,
) -> Result<proto::PauseAwaitReply, Status> {
    let applied = async move {
        while !is_applied() {
            tokio::time::sleep(APPLY_POLL).await;
        }
    };
    match tokio::time::timeout(APPLY_TIMEOUT, applied).await {
        Ok(()) => Ok(proto::PauseAwaitReply {}),
        Err(_) => Err(Status::deadline_exceeded("the node has not applied the pause yet")),
    }
}

/// Removes the rules that `what` selects in the state machine. Returns whether there were any.
async fn lift(ports: &Ports, switch: PauseKind, what: &str) -> Result<bool, Status> {
    let change = PauseChange { switch, turn: PauseAction::Off, what: what.to_owned() };
    Ok(ports.queue.switch(change).await.map_err(not_recorded)? == PauseOutcome::Changed)
}

/// Resumes the matching queues.
pub(crate) async fn resume_queue(ports: &Ports, text: &str) -> Result<proto::SwitchReply, Status> {
    let pattern = names::queues(text)?;
    let (stored, rules) = (pattern.to_string(), ports.queue.pause_rules().names(PauseType::Queue));
    let mut changed = lift(ports, PauseKind::PausedQueues, &stored).await?;
    let mut remaining = Vec::new();
    for rule in rules {
        let Ok(paused) = QueuePattern::parse_idn(&rule) else { continue };
        if !pattern.covers(&paused) {
            remaining.push((rule, paused));
        } else if !rule.is_ascii() || !stored.is_ascii() {
            // The state machine compares patterns byte by byte, so it has missed U-labels.
            changed |= lift(ports, PauseKind::PausedQueues, &rule).await?;
        }
    }
    // A domain's mail also waits while its shared queue is paused.
    let selection = match remaining.is_empty() {
        true => Selection::literal(pattern),
        false => Selection::resolve(ports, pattern).await,
    };
    remaining.retain(|(_, paused)| selection.touches(paused));
    let still_held_by = remaining.into_iter().map(|(rule, _)| rule).collect();
    Ok(proto::SwitchReply { changed, still_held_by, ..proto::SwitchReply::default() })
}

/// Resumes the matching jobs.
pub(crate) async fn resume_job(
    ports: &Ports,
    request: &proto::JobRequest,
) -> Result<proto::SwitchReply, Status> {
    if let Some(tenant) = &request.tenant {
        return resume_tenant_job(ports, tenant, &request.id).await;
    }
    let rules = ports.queue.pause_rules();
    let pattern = job(&request.id)?;
    let changed = lift(ports, PauseKind::PausedJobs, pattern).await?;
    let mut reply = proto::SwitchReply { changed, ..proto::SwitchReply::default() };
    // The state machine removes only the identical rule, as it must on nodes of all versions.
    for rule in rules.names(PauseType::Job).into_iter().filter(|rule| rule != pattern) {
        if matches(pattern, &rule) {
            reply.changed |= lift(ports, PauseKind::PausedJobs, &rule).await?;
        } else if jobs_overlap(pattern, &rule) {
            reply.still_held_by.push(rule);
        }
    }
    end_covered(ports, rules.pauses(PauseType::TenantJob).collect(), pattern, reply).await
}

/// Resumes one tenant's jobs, and ends no pause that applies to another tenant.
async fn resume_tenant_job(
    ports: &Ports,
    tenant: &str,
    id: &str,
) -> Result<proto::SwitchReply, Status> {
    let rules = ports.queue.pause_rules();
    let is_tripped = rules.get(PauseType::TenantJob, tenant, id).is_some_and(|it| it.is_exact());
    let changed = end_tripped_job(ports, tenant, id).await?;
    if !changed && rules.list(PauseType::TenantJob, tenant).is_empty() {
        commit::check_tenant(ports, tenant)?;
    }
    let mut reply = proto::SwitchReply { changed, ..proto::SwitchReply::default() };
    let mut patterns = rules.pauses_of(&[PauseType::TenantJob], tenant);
    patterns.retain(|it| it.name != id && !is_exact(it));
    let jobs = rules.names(PauseType::Job).into_iter();
    if is_tripped {
        // A sender has chosen this name, so it is no pattern.
        let all = jobs.chain(patterns.into_iter().map(|pause| pause.name));
        reply.still_held_by.extend(all.filter(|rule| matches(rule, id)));
        return Ok(reply);
    }
    reply.still_held_by.extend(jobs.filter(|rule| jobs_overlap(rule, id)));
    end_covered(ports, patterns, id, reply).await
}

fn is_exact(pause: &Pause) -> bool {
    pause.note.as_ref().is_some_and(PauseNote::names_one_job)
}

/// Ends those pauses of tenants' jobs that `pattern` covers, and adds the result to `reply`.
async fn end_covered(
    ports: &Ports,
    pauses: Vec<Pause>,
    pattern: &str,
    mut reply: proto::SwitchReply,
) -> Result<proto::SwitchReply, Status> {
    for pause in pauses {
        if matches(pattern, &pause.name) {
            let tenant = pause.tenant.unwrap_or_default();
            reply.changed |= end_tripped_job(ports, &tenant, &pause.name).await?;
        } else if !is_exact(&pause)
            && jobs_overlap(pattern, &pause.name)
            && !reply.still_held_by.contains(&pause.name)
        {
            reply.still_held_by.push(pause.name);
        }
    }
    Ok(reply)
}

/// Ends the pause of exactly this job of a tenant. Returns whether there was one.
async fn end_tripped_job(ports: &Ports, tenant: &str, job: &str) -> Result<bool, Status> {
    if tenant.len().max(job.len()) > MAX_EXACT_NAME_BYTES {
        return Err(refused(format_args!("a name has at most {MAX_EXACT_NAME_BYTES} bytes")));
    }
    let outcome = ports.meta.change(Change::end_tripped_job(tenant, job)).await;
    Ok(outcome.map_err(not_recorded)? == ChangeOutcome::Number(1))
}

fn job(id: &str) -> Result<&str, Status> {
    if id.is_empty() || id.len() > MAX_JOB_ID_BYTES || id.contains(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "a job id must be text of 1 to {MAX_JOB_ID_BYTES} bytes"
        )));
    }
    Ok(id)
}
