//! The forms that change something. Each makes one gRPC call, which records itself in the action
//! log, and then redirects to a page that shows the result.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::calls::{
    Admin, Controllers, Credentials, Jobs, Notifications, Senders, Suppressions, Tenants,
};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::{self, Missing, SwitchReply};
use convoy_proto::controllers::{ControllerFilter, ControllerScope, ResetControllersRequest};
use convoy_proto::format::{caveats, deletion};
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::notifications::SetSilenceRequest;
use convoy_proto::objects::{self, PauseTarget};
use convoy_proto::pauses::stops_user;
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
use crate::response::{self, Response};

/// How long the response waits for an action. The action keeps running after that.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);

/// The value of a form's field `target` for a user, which `PauseTarget` lacks.
pub(crate) const USER_TARGET: &str = "USER";

type Outcome = Result<Notice, Status>;
type Action = fn(&Context) -> BoxFuture<'_, Outcome>;

/// The action that a form posts to `path`.
pub(crate) fn find(path: &str) -> Option<Action> {
    let action: Action = match path {
        "pause" => |context| pause(context).boxed(),
        "pause-job" => |context| pause_job(context).boxed(),
        "resume" => |context| resume(context).boxed(),
        "pause-user" => |context| pause_user(context).boxed(),
        "resume-user" => |context| resume_user(context).boxed(),
        "revoke-user" => |context| revoke_user(context).boxed(),
        "restore-user" => |context| restore_user(context).boxed(),
        "revoke-key" => |context| revoke_key(context).boxed(),
        "retry" => |context| retry(context).boxed(),
        "end-backoff" => |context| end_backoff(context).boxed(),
        "enable-source" => |context| enable_source(context).boxed(),
        "enable-diversion" => |context| set_diversion(context, true).boxed(),
        "disable-diversion" => |context| set_diversion(context, false).boxed(),
        "reset-shaping" => |context| reset_shaping(context).boxed(),
        "delete" | "delete-user-mail" => |context| delete(context).boxed(),
        "silence" => |context| silence(context).boxed(),
        "suspend" => |context| suspend(context).boxed(),
        "suppress" => |context| suppress(context).boxed(),
        "unsuppress" => |context| unsuppress(context).boxed(),
        _ => return None,
    };
    Some(action)
}

/// Runs an action in its own task, so that it finishes even if the browser stops waiting.
pub(crate) async fn run(action: Action, context: Context) -> Response {
    let shared = Arc::clone(&context.shared);
    let back = links::local(context.parameters.get("back")).to_owned();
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
    response::redirect(&links::with_result(&back, &shared.results.keep(result)))
}

/// A result that is a warning if there is anything to add to `done`.
fn result(done: String, remarks: Vec<String>) -> Notice {
    match remarks.is_empty() {
        true => Notice::success(done),
        false => Notice::warning(format!("{done} {}", remarks.join(" "))),
    }
}

fn switched(done: String, reply: &SwitchReply) -> Notice {
    let mut remarks = caveats(reply);
    if !reply.still_held_by.is_empty() {
        remarks.push(format!("Still restricted by {}.", reply.still_held_by.join(", ")));
    }
    result(if reply.changed { done } else { "Nothing was changed.".to_owned() }, remarks)
}

fn if_changed(done: String, changed: bool) -> Notice {
    switched(done, &SwitchReply { changed, ..SwitchReply::default() })
}

fn named(context: &Context) -> objects::NameRequest {
    objects::NameRequest { name: context.text("name"), expected_version: None }
}

fn unreached(missing: &[Missing]) -> Vec<String> {
    let text = |gone: &Missing| format!("n{} was not reached: {}.", gone.node, gone.reason);
    missing.iter().map(text).collect()
}

/// The value of the field `target` in the form that ends `pause`.
pub(crate) fn target_name(pause: &objects::Pause) -> &'static str {
    if stops_user(pause) { USER_TARGET } else { pause.target().as_str_name() }
}

fn target(context: &Context) -> Result<PauseTarget, Status> {
    let target = PauseTarget::from_str_name(context.parameters.get("target"));
    target.ok_or_else(|| Status::invalid_argument("the form names no queue, job or tenant"))
}

fn duration_ms(context: &Context) -> Result<u64, Status> {
    let ms = context.parameters.number("minutes").map(|minutes| minutes.saturating_mul(60_000));
    ms.ok_or_else(|| Status::invalid_argument("the form has no duration"))
}

async fn pause(context: &Context) -> Outcome {
    let duration_ms = duration_ms(context)?;
    if context.parameters.get("target") == USER_TARGET {
        return pause_user(context).await;
    }
    let request = admin::PauseRequest {
        target: target(context)?.into(),
        name: context.text("name"),
        reason: context.text("reason"),
        duration_ms,
    };
    Ok(switched(format!("Paused {}.", request.name), &context.change(Admin::pause, request).await?))
}

/// Pauses one tenant's job.
async fn pause_job(context: &Context) -> Outcome {
    let id = context.parameters.exact("name").unwrap_or_default().to_owned();
    let request = PauseJobRequest { id, tenant: context.text("tenant"), ..Default::default() };
    Ok(switched(format!("Paused {}.", request.id), &context.change(Jobs::pause, request).await?))
}

/// Pauses the delivery of a user's mail, by default until it is resumed.
async fn pause_user(context: &Context) -> Outcome {
    let minutes = context.parameters.number("minutes").unwrap_or_default();
    let request = PauseUserRequest {
        name: context.text("name"),
        reason: context.text("reason"),
        duration_ms: minutes.saturating_mul(60_000),
    };
    let done = format!("Paused the mail of {}.", request.name);
    Ok(switched(done, &context.change(Senders::pause_user, request).await?))
}

async fn resume_user(context: &Context) -> Outcome {
    let request = objects::GetRequest { name: context.text("name") };
    let done = format!("Resumed the mail of {}.", request.name);
    Ok(switched(done, &context.change(Senders::resume_user, request).await?))
}

async fn revoke_user(context: &Context) -> Outcome {
    let done = format!("Revoked {}. This does not stop its queued mail.", context.text("name"));
    Ok(if_changed(done, context.change(Credentials::revoke_user, named(context)).await?.changed))
}

async fn restore_user(context: &Context) -> Outcome {
    let done = format!("{} can log in again with its current password.", context.text("name"));
    Ok(if_changed(done, context.change(Senders::restore_user, named(context)).await?.changed))
}

async fn revoke_key(context: &Context) -> Outcome {
    let done = format!("Revoked {}.", context.text("name"));
    Ok(if_changed(done, context.change(Credentials::revoke_api_key, named(context)).await?.changed))
}

async fn resume(context: &Context) -> Outcome {
    if context.parameters.get("target") == USER_TARGET {
        return resume_user(context).await;
    }
    let name = context.text("name");
    let done = format!("Resumed {name}.");
    let reply = match target(context)? {
        PauseTarget::Queue => {
            context.change(Admin::resume_queue, admin::QueueRequest { pattern: name }).await?
        }
        PauseTarget::Job => {
            let exact = |field| context.parameters.exact(field).map(str::to_owned);
            let request = admin::JobRequest {
                id: exact("name").unwrap_or_default(),
                tenant: exact("tenant"),
            };
            context.change(Admin::resume_job, request).await?
        }
        PauseTarget::Tenant => {
            context.change(Admin::resume_tenant, admin::TenantRequest { name }).await?
        }
        PauseTarget::SuspendedTenant => {
            let request = objects::NameRequest { name, expected_version: None };
            let changed = context.change(Tenants::resume, request).await?.changed;
            SwitchReply { changed, ..SwitchReply::default() }
        }
        _ => return Err(Status::invalid_argument("nothing to resume")),
    };
    Ok(switched(done, &reply))
}

async fn retry(context: &Context) -> Outcome {
    let request = admin::ScheduleRequest {
        pattern: context.text("name"),
        retry_recipients: true,
        wake_only: false,
    };
    let reply = context.change(Admin::schedule, request).await?;
    let done = format!("Scheduled a new attempt for {}.", reply.matching.of("queue"));
    Ok(result(done, unreached(&reply.missing)))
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
    let filter = admin::Filter {
        queue: context.text("name"),
        tenant: context.text("tenant"),
        user: context.text("user"),
        job_id: context.parameters.exact("job").unwrap_or_default().to_owned(),
        older_than_ms,
        ..Default::default()
    };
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
    Ok(result(deletion(&done, sends_dsn), unreached(&done.missing)))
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
        address: context.text("address"),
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
