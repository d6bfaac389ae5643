//! Reads, pauses, resumes and cancels one job or transmission on behalf of its tenant.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::{self as proto, DeleteProgress, DeleteRequest, PauseAwaitReply};
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::jobs::{ControlAction, ControlReply, ControlRequest, MailState, TenantMail};
use convoy_proto::objects::{PauseNote, Tenant};
use convoy_proto::pauses::PauseType;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::own_pauses::{MAX_OF_ALL, MAX_OF_TENANT, OwnMail};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::partition::index::TenantJob;
use futures_util::StreamExt as _;
use tokio::sync::{Semaphore, watch};
use tonic::{Code, Status};

use super::delete::{Dsn, delete};
use super::filter::Filter;
use super::paginate::MessageCursor;
use super::{pause, scheduled};
use crate::cluster::members::Leaders;
use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::gate::Turn;
use crate::rpc::reply::{not_recorded, refused};

/// No message has a longer job id.
const MAX_JOB_CHARS: usize = 255;
/// How long another node may take to count a transmission.
const COUNT_DEADLINE: Duration = Duration::from_secs(10);
/// How long a reply waits for a cancellation.
const CANCEL_WAIT: Duration = Duration::from_secs(15);

/// The mail that a valid request names.
#[derive(Clone)]
struct Selected {
    named: TenantMail,
    mail: OwnMail,
}

impl Selected {
    fn read(named: TenantMail) -> Result<Self, Status> {
        let mail = OwnMail::parse(&named.job_id, &named.transmission_id).map_err(refused)?;
        let mail = mail.ok_or_else(|| refused("give a job id or a transmission id"))?;
        if named.job_id.chars().count() > MAX_JOB_CHARS || named.job_id.contains(char::is_control) {
            return Err(refused(format_args!(
                "a job id is text of up to {MAX_JOB_CHARS} characters"
            )));
        }
        Ok(Self { named, mail })
    }

    /// The name of a tenant that exists has no `*`, so [`Self::filter`] selects no other tenant.
    fn check(&self, ports: &Ports) -> Result<(), Status> {
        commit::find::<Tenant>(ports, &self.named.tenant).map(drop)
    }

    fn filter(&self) -> proto::Filter {
        let TenantMail { tenant, job_id: exact_job_id, transmission_id } = self.named.clone();
        let all = proto::Filter::default();
        proto::Filter { tenant, exact_job_id, transmission_id, submitted: true, ..all }
    }

    fn is_paused(&self, ports: &Ports) -> bool {
        let (rules, tenant) = (ports.queue.pause_rules(), &self.named.tenant);
        let pause = self.mail.pause(tenant, None);
        PauseType::of(&pause).is_some_and(|kind| rules.get(kind, tenant, &pause.name).is_some())
    }
}

/// Handles `Jobs.Show`.
pub(super) async fn show(
    ports: &Ports,
    scope: Scope,
    named: TenantMail,
) -> Result<MailState, Status> {
    let selected = &Selected::read(named)?;
    if !selected.named.tenant.is_empty() || matches!(selected.mail, OwnMail::Job(_)) {
        selected.check(ports)?;
    }
    let leaders = Leaders::now(ports, scope).await;
    let there = |node| async move { JobsClient::new(node).show(selected.named.clone()).await };
    let others = fan_out::call_service(ports, scope, COUNT_DEADLINE, there);
    let (own, (others, missing)) = tokio::join!(count_here(ports, selected), others);
    let missing = leaders.relevant(ports, missing).await;
    if !missing.is_empty() {
        return Err(Status::unavailable("a part of the queue cannot be counted now"));
    }
    let mut state = own?;
    for (_, part) in others {
        let part = part.into_inner();
        state.recipients += part.recipients;
        state.bytes += part.bytes;
        state.stopped |= part.stopped;
        state.start_ms = state.start_ms.max(part.start_ms);
        state.job_id = state.job_id.max(part.job_id);
    }
    Ok(state)
}

async fn count_here(ports: &Ports, selected: &Selected) -> Result<MailState, Status> {
    let (tenant, pauses) = (&selected.named.tenant, PauseMatcher::new(&ports.queue.pause_rules()));
    let (paused, stopped) = (selected.is_paused(ports), pauses.is_tenant_held(tenant));
    let mut state = MailState { paused, stopped, ..MailState::default() };
    if let OwnMail::Job(id) = &selected.mail {
        ports.queue.counted().await;
        let job = ports.queue.tenant_job(&TenantJob { tenant: tenant.clone(), id: id.clone() });
        (state.recipients, state.bytes) = (job.recipients, job.bytes);
        state.stopped |= pauses.is_job_stopped(tenant, id);
        return Ok(state);
    }
    let (filter, now) =
        (Filter::read(Some(&selected.filter())).map_err(refused)?, Timestamp::now());
    let mut walk = MessageCursor::matching(ports, &filter).await;
    while let Some(page) = walk.next().await {
        for stored in &page {
            let recipients = filter.select(stored, now).count() as u64;
            let job = stored.envelope.job.as_deref().unwrap_or_default();
            state.recipients += recipients;
            state.bytes += recipients * stored.envelope.size_bytes;
            if recipients > 0 {
                state.stopped |= pauses.is_job_stopped(tenant, job);
                state.start_ms =
                    scheduled::start_ms(&stored.envelope, now).unwrap_or(state.start_ms);
                job.clone_into(&mut state.job_id);
            }
        }
    }
    Ok(state)
}

/// Handles `Jobs.Control`.
pub(super) async fn control(
    ports: &Arc<Ports>,
    scans: &Arc<Semaphore>,
    turn: Option<Turn>,
    request: ControlRequest,
    author: String,
) -> Result<ControlReply, Status> {
    let action = request.action();
    let selected = Selected::read(request.mail.unwrap_or_default())?;
    selected.check(ports)?;
    match action {
        ControlAction::Pause => set_pause(ports, &selected, author).await,
        ControlAction::Resume => {
            let changed = end_pause(ports, &selected).await?;
            Ok(ControlReply { changed, ..ControlReply::default() })
        }
        ControlAction::Cancel => {
            cancel(Arc::clone(ports), Arc::clone(scans), turn, selected, author).await
        }
        ControlAction::Unspecified => Err(refused("the action must be pause, resume or cancel")),
    }
}

/// Sets the pause, and waits until all nodes have applied it.
async fn set_pause(
    ports: &Ports,
    selected: &Selected,
    author: String,
) -> Result<ControlReply, Status> {
    let named = &selected.named;
    let note = PauseNote { author, since: ports.meta.now().as_millis(), ..PauseNote::default() };
    let change = Change::add_pause(selected.mail.pause(&named.tenant, Some(note)));
    let outcome = ports.meta.change(change).await.map_err(not_recorded)?;
    if outcome == ChangeOutcome::Refused {
        return Err(Status::resource_exhausted(format!(
            "a tenant can pause {MAX_OF_TENANT} jobs and transmissions, and all tenants together \
             {MAX_OF_ALL}: resume some"
        )));
    }
    let there = |node| async move { JobsClient::new(node).control_await(named.clone()).await };
    let others = fan_out::call_service(ports, Scope::Everywhere, fan_out::DEADLINE, there);
    let (own, (_, missing)) = tokio::join!(applied_here(ports, named.clone()), others);
    Ok(ControlReply {
        changed: outcome != ChangeOutcome::Number(0),
        paused: true,
        incomplete: own.is_err() || !missing.is_empty(),
        ..ControlReply::default()
    })
}

/// Handles `Jobs.ControlAwait`.
pub(crate) async fn applied_here(
    ports: &Ports,
    named: TenantMail,
) -> Result<PauseAwaitReply, Status> {
    let selected = Selected::read(named)?;
    pause::until_applied(|| selected.is_paused(ports)).await
}

/// Returns whether there was a pause.
async fn end_pause(ports: &Ports, selected: &Selected) -> Result<bool, Status> {
    let change = Change::end_pause(selected.mail.pause(&selected.named.tenant, None));
    Ok(ports.meta.change(change).await.map_err(not_recorded)? == ChangeOutcome::Number(1))
}

/// Cancels in a task of its own, which continues if the client or this call stops waiting.
async fn cancel(
    ports: Arc<Ports>,
    scans: Arc<Semaphore>,
    turn: Option<Turn>,
    selected: Selected,
    author: String,
) -> Result<ControlReply, Status> {
    let (progress, so_far) = watch::channel(DeleteProgress::default());
    let task = tokio::spawn({
        let (ports, selected) = (Arc::clone(&ports), selected.clone());
        async move {
            let work = pause_and_delete(&ports, &scans, &selected, author, &progress);
            let result = Box::pin(work).await;
            drop(turn);
            tracing::info!("cancellation of {:?} has ended: {result:?}", selected.named);
            result
        }
    });
    match tokio::time::timeout(CANCEL_WAIT, task).await {
        Ok(result) => result.map_err(|error| Status::internal(error.to_string()))?,
        Err(_) => {
            let DeleteProgress { deleted: cancelled, in_flight, .. } = *so_far.borrow();
            let (changed, paused) = (cancelled + in_flight > 0, selected.is_paused(&ports));
            Ok(ControlReply {
                changed,
                paused,
                cancelled,
                in_flight,
                running: true,
                incomplete: false,
            })
        }
    }
}

/// The pause keeps the mail from being sent before the deletion reaches it. It stays if the
/// deletion is incomplete, and on a job that had it before, which may get more mail.
async fn pause_and_delete(
    ports: &Arc<Ports>,
    scans: &Semaphore,
    selected: &Selected,
    author: String,
    progress: &watch::Sender<DeleteProgress>,
) -> Result<ControlReply, Status> {
    let before = match set_pause(ports, selected, author).await {
        Err(status) if status.code() == Code::ResourceExhausted => ControlReply::default(),
        result => result?,
    };
    let is_job = matches!(selected.mail, OwnMail::Job(_));
    let _permit = if is_job { scans.acquire().await.ok() } else { None };
    let request = DeleteRequest { filter: Some(selected.filter()), ..DeleteRequest::default() };
    let mut reports = delete(ports, Scope::Everywhere, request, Dsn::None, Timestamp::now())?;
    let mut incomplete = true;
    while let Some(report) = reports.next().await {
        let report = report?;
        incomplete = !report.finished || !report.missing.is_empty();
        progress.send_replace(report);
    }
    let paused = before.paused && (incomplete || is_job && !before.changed);
    if before.paused && !paused {
        end_pause(ports, selected).await?;
    }
    let DeleteProgress { deleted: cancelled, in_flight, .. } = *progress.borrow();
    let was_paused = before.paused && !before.changed;
    let changed = cancelled + in_flight > 0 || paused != was_paused;
    Ok(ControlReply { changed, paused, cancelled, in_flight, running: false, incomplete })
}
