//! The forms that change something. Each makes one gRPC call, which records itself in the action
//! log, and then redirects to a page that shows the result.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::calls::{
    Admin, Controllers, Credentials, Jobs, Notifications, QueueStates, Senders, Suppressions,
    Tenants,
};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::{self, Missing, SwitchReply};
use convoy_proto::backlog::ConfirmWavesRequest;
use convoy_proto::controllers::{ControllerFilter, ControllerScope, ResetControllersRequest};
use convoy_proto::format::{caveats, deletion};
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::notifications::SetSilenceRequest;
use convoy_proto::objects::{self, PauseTarget};
use convoy_proto::senders::PauseUserRequest;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::StatusCode;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::links;
use crate::notice::Notice;
use crate::parameters::Parameters;
use crate::response::{self, Response};

/// How long the response waits for an action. The action keeps running after that.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);

type Outcome = Result<Notice, Status>;
pub(crate) type Action = fn(&Context) -> BoxFuture<'_, Outcome>;

/// The actions by the paths to which their forms post.
pub(crate) const ALL: &[(&str, Action)] = &[
    ("pause", |it| pause(it).boxed()),
    ("pause-job", |it| pause_job(it).boxed()),
    ("resume", |it| resume(it).boxed()),
    ("revoke-user", |it| revoke_user(it).boxed()),
    ("restore-user", |it| restore_user(it).boxed()),
    ("revoke-key", |it| revoke_key(it).boxed()),
    ("retry", |it| retry(it).boxed()),
    ("end-backoff", |it| end_backoff(it).boxed()),
    ("release-hold", |it| end_hold(it, true).boxed()),
    ("confirm-hold", |it| end_hold(it, false).boxed()),
    ("enable-source", |it| enable_source(it).boxed()),
    ("enable-diversion", |it| set_diversion(it, true).boxed()),
    ("disable-diversion", |it| set_diversion(it, false).boxed()),
    ("reset-shaping", |it| reset_shaping(it).boxed()),
    ("delete", |it| delete(it).boxed()),
    ("silence", |it| silence(it).boxed()),
    ("suspend", |it| suspend(it).boxed()),
    ("suppress", |it| suppress(it).boxed()),
    ("unsuppress", |it| unsuppress(it).boxed()),
];

/// Runs an action in its own task, so that it finishes even if the browser stops waiting.
pub(crate) async fn run(action: Action, context: Context) -> Response {
    let shared = Arc::clone(&context.shared);
    let (back, form) = (context.here.clone(), context.parameters.clone());
    let permit = Arc::clone(&shared.action_permits).try_acquire_owned();
    let task = tokio::spawn(async move {
        let _permit = permit.map_err(|_| Status::unavailable("too many actions are running"))?;
        action(&context).await
    });
    let result = match timeout(RESULT_TIMEOUT, task).await {
        Ok(Ok(Err(status))) if status.code() == Code::PermissionDenied => {
            return response::refusal(StatusCode::FORBIDDEN, &Notice::from(status).text);
        }
        Ok(Ok(outcome)) => outcome.unwrap_or_else(|it| Notice { tone: "critical", ..it.into() }),
        Ok(Err(failed)) => Status::internal(failed.to_string()).into(),
        Err(_) => Notice::warning("The action is still running. Its result will be in the log."),
    };
    let input = if result.tone == "critical" { form } else { Parameters::default() };
    response::redirect(&links::with_result(&back, &shared.results.keep((result, input))))
}

/// A result that is a warning if nothing was affected, or if there is anything to add to `done`.
fn result(done: String, has_effect: bool, remarks: Vec<String>) -> Notice {
    let tone = if has_effect && remarks.is_empty() { "ok" } else { "warning" };
    Notice { tone, text: [vec![done], remarks].concat().join(" ") }
}

fn switched(done: String, reply: &SwitchReply) -> Notice {
    let mut remarks = caveats(reply);
    if !reply.still_held_by.is_empty() {
        remarks.push(format!("Still restricted by {}.", reply.still_held_by.join(", ")));
    }
    result(if reply.changed { done } else { "Nothing was changed.".into() }, reply.changed, remarks)
}

fn if_changed(done: String, changed: bool) -> Notice {
    switched(done, &SwitchReply { changed, ..SwitchReply::default() })
}

fn named(context: &Context) -> objects::NameRequest {
    objects::NameRequest { name: context.exact("name"), expected_version: None }
}

fn unreached(missing: &[Missing]) -> Vec<String> {
    let text = |gone: &Missing| format!("n{} was not reached: {}.", gone.node, gone.reason);
    missing.iter().map(text).collect()
}

fn target(context: &Context) -> Result<PauseTarget, Status> {
    let target = PauseTarget::from_str_name(context.parameters.get("target"));
    target.ok_or_else(|| Status::invalid_argument("the form names no queue, job, tenant or user"))
}

fn duration_ms(context: &Context) -> Result<u64, Status> {
    let ms = context.parameters.number("minutes").map(|minutes| minutes.saturating_mul(60_000));
    ms.ok_or_else(|| Status::invalid_argument("the form has no duration"))
}

async fn pause(context: &Context) -> Outcome {
    let (target, duration_ms) = (target(context)?, duration_ms(context)?);
    let (name, reason) = (context.exact("name"), context.text("reason"));
    let name = if target == PauseTarget::User { name } else { name.trim().to_owned() };
    let done = format!("Paused {name}.");
    let reply = if target == PauseTarget::User {
        context.change(Senders::pause_user, PauseUserRequest { name, reason, duration_ms }).await?
    } else {
        let request = admin::PauseRequest { target: target.into(), name, reason, duration_ms };
        context.change(Admin::pause, request).await?
    };
    Ok(switched(done, &reply))
}

/// Pauses exactly one job of one tenant.
async fn pause_job(context: &Context) -> Outcome {
    let (id, tenant) = (context.exact("name"), context.text("tenant"));
    let request = PauseJobRequest { id, tenant, is_exact: true, ..Default::default() };
    Ok(switched(format!("Paused {}.", request.id), &context.change(Jobs::pause, request).await?))
}

async fn revoke_user(context: &Context) -> Outcome {
    let done = format!("Revoked {}. This does not stop its queued mail.", context.text("name"));
    Ok(if_changed(done, context.change(Credentials::revoke_user, named(context)).await?.changed))
}

async fn restore_user(context: &Context) -> Outcome {
    let reply = context.change(Senders::restore_user, named(context)).await?;
    let done = format!("{} can log in again with its current password.", context.text("name"));
    let notice = if_changed(done, reply.changed);
    let remark = (!reply.warning.is_empty()).then(|| format!("Warning: {}.", reply.warning));
    Ok(result(notice.text, reply.changed, remark.into_iter().collect()))
}

async fn revoke_key(context: &Context) -> Outcome {
    let done = format!("Revoked {}.", context.text("name"));
    Ok(if_changed(done, context.change(Credentials::revoke_api_key, named(context)).await?.changed))
}

async fn resume(context: &Context) -> Outcome {
    let (name, tenant) =
        (context.exact("name"), context.parameters.exact("tenant").map(Into::into));
    let pause = objects::Pause { target: target(context)?.into(), name, tenant, note: None };
    Ok(switched(
        format!("Resumed {}.", pause.name),
        &context.change(Admin::end_pause, pause).await?,
    ))
}

async fn end_hold(context: &Context, releases: bool) -> Outcome {
    let (call, done) = match releases {
        true => (QueueStates::release_waves, "Released the hold. Its mail is tried again."),
        false => (QueueStates::confirm_waves, "Confirmed the hold. Mail that is refused bounces."),
    };
    let request = ConfirmWavesRequest { target: context.text("name") };
    Ok(if_changed(done.to_owned(), context.change(call, request).await?.changed))
}

async fn retry(context: &Context) -> Outcome {
    let request = admin::ScheduleRequest {
        pattern: context.text("name"),
        retry_recipients: true,
        wake_only: false,
    };
    let reply = context.change(Admin::schedule, request).await?;
    let done = format!("Scheduled a new attempt for {}.", reply.matching.of("queue"));
    Ok(result(done, reply.matching > 0, unreached(&reply.missing)))
}

async fn end_backoff(context: &Context) -> Outcome {
    let (pattern, mode) = (context.text("name"), admin::QueueMode::Normal.into());
    let done = format!("{pattern} is in normal mode.");
    let request = admin::SetQueueModeRequest { pattern, mode };
    Ok(switched(done, &context.change(Admin::set_queue_mode, request).await?))
}

async fn enable_source(context: &Context) -> Outcome {
    let (source, pattern) = (context.text("source"), context.text("name"));
    let done = format!("Enabled {source} for {pattern}.");
    let request = admin::EnableSourceRequest { source, pattern };
    Ok(switched(done, &context.change(Admin::enable_source, request).await?))
}

async fn set_diversion(context: &Context, enabled: bool) -> Outcome {
    let (pool, domain) = (context.text("pool"), context.text("name"));
    let verb = if enabled { "Restarted" } else { "Disabled" };
    let done = format!("{verb} the diversion of {domain} in pool {pool}.");
    let request = admin::SetDiversionRequest { pool, domain, enabled };
    Ok(switched(done, &context.change(Admin::set_diversion, request).await?))
}

async fn reset_shaping(context: &Context) -> Outcome {
    let scope = ControllerScope::from_str_name(context.parameters.get("scope"));
    let scope = scope.ok_or_else(|| Status::invalid_argument("the form names no controller"))?;
    let (subject, provider) = (context.text("subject"), context.text("name"));
    let what = if subject.is_empty() { "a connection" } else { subject.as_str() };
    let done = format!("Removed the adaptive limits of {what} for {provider}.");
    let filter = Some(ControllerFilter { provider, scope: scope.into(), subject });
    let request = ResetControllersRequest { filter };
    let changed = context.change(Controllers::reset, request).await?.changed > 0;
    Ok(if_changed(done, changed))
}

/// Deletes the mail that was queued when the confirmation counted it.
async fn delete(context: &Context) -> Outcome {
    let counted = context.parameters.number("counted");
    let counted = counted.ok_or_else(|| Status::invalid_argument("the mail was not counted"))?;
    let older_than_ms = Timestamp::now().as_millis().saturating_sub(counted);
    let filter = admin::Filter { older_than_ms, ..context.deleted_mail() };
    let request = admin::DeleteRequest { filter: Some(filter), no_accounting: false };
    let sends_dsn = context.parameters.get("dsn") == "yes";
    let mut pages = match sends_dsn {
        true => context.change(Admin::delete_with_dsn, request).await?,
        false => context.change(Admin::delete, request).await?,
    };
    let mut done = admin::DeleteProgress::default();
    while let Some(page) = pages.next().await {
        done = page?;
    }
    Ok(result(deletion(&done, sends_dsn), done.deleted > 0, unreached(&done.missing)))
}

/// Silences a finding, or ends its silence if the duration is 0.
async fn silence(context: &Context) -> Outcome {
    let (name, duration_ms) = (context.text("name"), duration_ms(context)?);
    let subject = context.parameters.exact("subject").unwrap_or_default().to_owned();
    let what =
        if subject.is_empty() { format!("every {name}") } else { format!("{name} {subject}") };
    let done = match duration_ms {
        0 => format!("Ended the silence of {what}."),
        _ => format!("Silenced {what} for {}.", duration_ms.period()),
    };
    let request = SetSilenceRequest { name, subject, duration_ms };
    Ok(if_changed(done, context.change(Notifications::set_silence, request).await?.changed))
}

async fn suspend(context: &Context) -> Outcome {
    let done = format!("Suspended {}.", context.text("name"));
    Ok(if_changed(done, context.change(Tenants::suspend, named(context)).await?.changed))
}

async fn suppress(context: &Context) -> Outcome {
    let entry = objects::Suppression {
        tenant: context.text("tenant"),
        address: context.address("address"),
        reason: context.text("reason"),
        source: "manual".to_owned(),
        ..objects::Suppression::default()
    };
    let done = format!("Suppressed {}.", entry.address);
    let request = objects::AddSuppressionsRequest { entries: vec![entry] };
    match context.change(Suppressions::add, request).await?.skipped.pop() {
        Some(skipped) => Err(Status::invalid_argument(skipped.reason)),
        None => Ok(Notice::success(done)),
    }
}

async fn unsuppress(context: &Context) -> Outcome {
    let (tenant, addresses) = (context.text("tenant"), vec![context.text("address")]);
    let request = objects::RemoveSuppressionsRequest { tenant, addresses };
    Ok(match context.change(Suppressions::remove, request).await?.removed {
        0 => Notice::warning("Nothing was changed: the address is not on this list."),
        _ => Notice::success(format!("Removed {} from the list.", context.text("address"))),
    })
}
