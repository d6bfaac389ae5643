//! The `pause`, `resume`, `set queue` and `schedule` commands.

pub(crate) mod options;

use convoy_proto::admin::{
    JobRequest, PauseRequest, PausesRequest, QueueRequest, ScheduleReply, ScheduleRequest,
    SetQueueModeRequest, SwitchReply, TenantRequest,
};
use convoy_proto::format::{caveats, shell_word};
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::objects::{GetRequest, PauseTarget};
use convoy_proto::senders::PauseUserRequest;
use convoy_proto::suggestion::mtactl;
use serde_json::json;

use self::options::{Pause, PauseOptions, Resume, Schedule, Set};
use super::mode;
use crate::client::{Client, Connection, admin_client};
use crate::commands::{CommandStatus, senders};
use crate::error::Error;
use crate::format::duration;
use crate::missing;
use crate::output::{CommandOutput, Output};

pub(crate) async fn pause(connection: &Connection, output: &Output, what: Pause) -> CommandStatus {
    let (mut client, mut job_tenant) = (admin_client(connection.clone()), None);
    let (target, name, options, mut said) = match what {
        Pause::Queue { pattern, note } => {
            (PauseTarget::Queue, pattern, note, "Queue(s) paused.".to_owned())
        }
        Pause::Job { id, tenant, note } => {
            job_tenant = tenant;
            (PauseTarget::Job, id, note, "paused job.".to_owned())
        }
        Pause::Tenant { name, note } => (PauseTarget::Tenant, name, note, "Tenant paused.".into()),
        Pause::User { name, note } => return pause_user(connection, output, name, note).await,
    };
    said += &end_of(&options);
    let reply = match job_tenant {
        None => send_pause(&mut client, target, name, options).await?,
        Some(tenant) => {
            let (reason, duration_ms) = reason_and_duration(options);
            let request =
                PauseJobRequest { tenant, id: name, reason, duration_ms, ..Default::default() };
            JobsClient::new(connection.clone()).pause(request).await?.into_inner()
        }
    };
    output.check_names_if(target != PauseTarget::Tenant);
    print_result(output, &reply, &said, "")
}

async fn pause_user(
    connection: &Connection,
    output: &Output,
    name: String,
    options: PauseOptions,
) -> CommandStatus {
    let said = format!("User paused.{}", end_of(&options));
    let (reason, duration_ms) = reason_and_duration(options);
    let request = PauseUserRequest { name, reason, duration_ms };
    let reply = senders::client(connection).pause_user(request).await?.into_inner();
    print_result(output, &reply, &said, "")
}

/// The sentence about the end of a timed pause, or nothing.
fn end_of(options: &PauseOptions) -> String {
    let sentence = |time| format!(" The pause ends in {}.", duration(time));
    options.duration.map(sentence).unwrap_or_default()
}

async fn send_pause(
    client: &mut Client,
    target: PauseTarget,
    name: String,
    options: PauseOptions,
) -> Result<SwitchReply, Error> {
    let (reason, duration_ms) = reason_and_duration(options);
    let request = PauseRequest { target: target.into(), name, reason, duration_ms };
    Ok(client.pause(request).await?.into_inner())
}

fn reason_and_duration(PauseOptions { reason, duration }: PauseOptions) -> (String, u64) {
    let duration_ms = duration.map_or(0, |it| it.as_millis().try_into().unwrap_or(u64::MAX));
    (reason.unwrap_or_default(), duration_ms)
}

/// The command that ends the remaining pauses of a job. It names the tenant unless one of them
/// applies to all tenants.
async fn job_remedy(client: &mut Client, tenant: Option<String>, reply: &SwitchReply) -> String {
    if let Some(tenant) = tenant.filter(|_| !reply.still_held_by.is_empty())
        && let Ok(all) = client.pauses(PausesRequest {}).await
        && !all.get_ref().pauses.iter().any(|pause| {
            pause.target() == PauseTarget::Job
                && pause.tenant.is_none()
                && reply.still_held_by.contains(&pause.name)
        })
    {
        return format!("resume job --tenant {}", shell_word(&tenant));
    }
    "resume job".to_owned()
}

pub(crate) async fn resume(
    connection: &Connection,
    output: &Output,
    what: Resume,
) -> CommandStatus {
    let mut client = admin_client(connection.clone());
    let pattern = match what {
        Resume::Queue { pattern } => pattern,
        Resume::Job { id, tenant } => {
            let request = JobRequest { id, tenant: tenant.clone() };
            let reply = client.resume_job(request).await?.into_inner();
            let remedy = job_remedy(&mut client, tenant, &reply).await;
            return print_result(output, &reply, "resumed job.", &remedy);
        }
        Resume::User { name } => {
            let reply = senders::client(connection).resume_user(GetRequest { name }).await?;
            return print_result(output, reply.get_ref(), "User resumed.", "");
        }
        Resume::Tenant { name } => {
            let reply = client.resume_tenant(TenantRequest { name }).await?.into_inner();
            return print_tenant_resumed(output, &reply);
        }
    };
    let reply = client.resume_queue(QueueRequest { pattern }).await?.into_inner();
    print_result(output, &reply, "Queue(s) resumed.", "resume queue")
}

/// Prints the result of `resume tenant`, which does not end a suspension.
fn print_tenant_resumed(output: &Output, reply: &SwitchReply) -> CommandStatus {
    let Some(name) = reply.still_held_by.first() else {
        return print_result(output, reply, "Tenant resumed.", "tenant resume");
    };
    let state = if reply.changed { "no longer" } else { "not" };
    let message = format!(
        "The tenant is {state} paused, but its mail waits because it is suspended: mtactl tenant \
         resume {name}"
    );
    let answer = CommandOutput { text: String::new(), ..render(reply, &message, "") };
    if reply.changed {
        Ok(output.answer(&answer)?)
    } else {
        Err(output.fail_with(&answer, &message))
    }
}

pub(crate) async fn set(connection: &Connection, output: &Output, what: Set) -> CommandStatus {
    let mut client = admin_client(connection.clone());
    let (chosen, pattern) = match what {
        Set::Queue { mode, pattern } => (mode, pattern),
        Set::Shaping(options) => return super::shaping::set(connection, output, options).await,
        Set::WarmUpDay { day, queue } => {
            return super::warm_up::set_day(connection, output, day, queue).await;
        }
        Set::Priority { priority, filter } => {
            return super::recipients::set_priority(client, output, priority, filter).await;
        }
    };
    let request = SetQueueModeRequest { pattern, mode: mode(chosen).into() };
    let reply = client.set_queue_mode(request).await?.into_inner();
    output.check_names_if(true);
    print_result(output, &reply, "Queue mode set.", "set queue --mode=normal")
}

/// Prints the result. The command fails if it had no effect because another pattern still applies
/// to the queues.
pub(crate) fn print_result(
    output: &Output,
    reply: &SwitchReply,
    said: &str,
    remedy: &str,
) -> CommandStatus {
    output.check_names_if(!reply.changed);
    let answer = render(reply, said, remedy);
    if !reply.unconfirmed.is_empty() {
        return Err(
            output.fail_with(&answer, &format!("{said} Not every node has confirmed this yet."))
        );
    }
    if reply.changed || reply.still_held_by.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    Err(output
        .fail_with(&answer, "Nothing was changed: another pattern still applies to this mail."))
}

/// Renders the confirmation, and the other patterns that still apply to some of the queues.
fn render(reply: &SwitchReply, said: &str, remedy: &str) -> CommandOutput {
    let still = |pattern: &String| {
        let command = mtactl(&format!("{remedy} '%'"), &[pattern]);
        format!("Some are still held by {pattern}: {command}\n")
    };
    let caveats = caveats(reply).into_iter().map(|sentence| sentence + "\n");
    let unchanged =
        if reply.changed { "" } else { " Nothing was changed: this was already the case." };
    CommandOutput {
        text: reply.still_held_by.iter().map(still).chain(caveats).collect(),
        data: json!({
            "changed": reply.changed,
            "stillHeldBy": reply.still_held_by,
            "unconfirmed": missing::data(&reply.unconfirmed),
            "sharedQueue": reply.shared_queues,
        }),
        message: format!("{said}{unchanged}"),
    }
}

pub(crate) async fn schedule(
    mut client: Client,
    output: &Output,
    options: Schedule,
) -> CommandStatus {
    let Schedule { pattern, retry_recipients } = options;
    let request = ScheduleRequest { pattern, retry_recipients, wake_only: false };
    let reply = client.schedule(request).await?.into_inner();
    output.check_names_if(reply.matching == 0);
    let mut answer = scheduled(&reply);
    if reply.scheduled == 0 && reply.matching > 0 && !output.is_pmta() {
        answer.text = nothing_scheduled(retry_recipients).to_owned();
    }
    output.change(answer, &reply.missing)
}

/// Explains why none of the matching queues was scheduled.
const fn nothing_scheduled(retry_recipients: bool) -> &'static str {
    if retry_recipients {
        "Nothing was waiting for a retry. `mtactl why` shows what the mail waits for.\n"
    } else {
        "No queue was waiting for a retry as a whole. Deferred recipients need --retry-recipients; \
         `mtactl why` shows what the mail waits for.\n"
    }
}

fn scheduled(reply: &ScheduleReply) -> CommandOutput {
    CommandOutput {
        text: String::new(),
        data: json!({
            "scheduled": reply.scheduled,
            "matching": reply.matching,
            "recipients": reply.recipients,
            "missing": missing::data(&reply.missing),
        }),
        message: format!("{} of {} matching queues scheduled.", reply.scheduled, reply.matching),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn confirmations_use_powermtas_wording() {
        let reply = |changed, still: &[&str]| SwitchReply {
            changed,
            still_held_by: still.iter().map(|s| (*s).to_owned()).collect(),
            ..SwitchReply::default()
        };
        let said = |r: &SwitchReply| to_text(&render(r, "Queue(s) resumed.", "resume queue"));
        assert_eq!(said(&reply(true, &[])), "Queue(s) resumed.\n");
        assert_eq!(
            said(&reply(true, &["*/*"])),
            "Some are still held by */*: mtactl resume queue '*/*'\nQueue(s) resumed.\n"
        );
        assert_eq!(
            said(&reply(false, &[])),
            "Queue(s) resumed. Nothing was changed: this was already the case.\n"
        );
        let reply = ScheduleReply { scheduled: 154, matching: 3888, ..ScheduleReply::default() };
        assert_eq!(to_text(&scheduled(&reply)), "154 of 3888 matching queues scheduled.\n");
    }
}
