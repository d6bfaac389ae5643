//! The `pause`, `resume`, `set queue` and `schedule` commands.

pub(crate) mod options;

use std::io::{self, IsTerminal as _, Write as _};

use convoy_proto::admin::{
    JobRequest, PauseRequest, PausesRequest, QueueRequest, QueuesRequest, RatesBy, RatesRequest,
    ScheduleReply, ScheduleRequest, SetQueueModeRequest, Sort, SwitchReply, TenantRequest,
};
use convoy_proto::format::{caveats, shell_word};
use convoy_proto::idn::matches_address;
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::objects::{GetRequest, PauseTarget};
use convoy_proto::senders::PauseUserRequest;
use convoy_proto::suggestion::mtactl;
use serde_json::json;

use self::options::{Pause, PauseOptions, Resume, Schedule, Set};
use super::mode;
use super::options::Mode;
use crate::client::{Client, Connection, admin_client};
use crate::commands::{CommandStatus, queues, senders};
use crate::error::Error;
use crate::format::{duration, plain};
use crate::missing;
use crate::output::{CommandOutput, Output};

/// The most queues that are examined for a hint.
const MAX_OTHERS: u32 = 100;

pub(crate) async fn pause(connection: &Connection, output: &Output, what: Pause) -> CommandStatus {
    let (mut client, mut job_tenant) = (admin_client(connection.clone()), None);
    let (target, name, options, mut said) = match what {
        Pause::Queue { pattern, note } => {
            let said = confirmation("Queue(s) paused.", &pattern);
            (PauseTarget::Queue, pattern, note, said)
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
        None => send_pause(&mut client, target, name.clone(), options).await?,
        Some(tenant) => {
            let (reason, duration_ms) = reason_and_duration(options);
            let request = PauseJobRequest { tenant, id: name.clone(), reason, duration_ms };
            JobsClient::new(connection.clone()).pause(request).await?.into_inner()
        }
    };
    output.check_names_if(target != PauseTarget::Tenant);
    print_result(output, &reply, &said, "")?;
    if target == PauseTarget::Queue {
        let others = QueuesRequest { running: true, ..QueuesRequest::default() };
        suggest_other_vmtas((&mut client, output), &name, "pause queue", "still send mail", others)
            .await;
    }
    Ok(())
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
    let reply = client.resume_queue(QueueRequest { pattern: pattern.clone() }).await?.into_inner();
    print_result(output, &reply, &confirmation("Queue(s) resumed.", &pattern), "resume queue")?;
    let others = QueuesRequest { paused: true, ..QueuesRequest::default() };
    suggest_other_vmtas(
        (&mut client, output),
        &pattern,
        "resume queue",
        "are still paused",
        others,
    )
    .await;
    Ok(())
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
    let request = SetQueueModeRequest { pattern: pattern.clone(), mode: mode(chosen).into() };
    let reply = client.set_queue_mode(request).await?.into_inner();
    output.check_names_if(true);
    print_result(
        output,
        &reply,
        &confirmation("Queue mode set.", &pattern),
        "set queue --mode=normal",
    )?;
    let (command, state, other) = match chosen {
        Mode::Normal => ("set queue --mode=normal", "are in back-off mode", Mode::Backoff),
        Mode::Backoff => ("set queue --mode=backoff", "are in normal mode", Mode::Normal),
    };
    let others = QueuesRequest { mode: mode(other).into(), ..QueuesRequest::default() };
    suggest_other_vmtas((&mut client, output), &pattern, command, state, others).await;
    Ok(())
}

/// Returns `said`, which is PowerMTA's confirmation text. If `pattern` is a bare domain, adds a
/// sentence that says that only the domain's `{default}` queue is affected.
pub(crate) fn confirmation(said: &str, pattern: &str) -> String {
    match pattern.contains('/') {
        true => said.to_owned(),
        false => format!("{said} A domain alone means its queue {pattern}/{{default}}."),
    }
}

/// Prints a hint about the domain's queues on other virtual MTAs. The command missed them if
/// `pattern` is a bare domain, which selects only the `{default}` queue. `others` is the request
/// that finds these queues, and `state` describes them in the hint.
pub(crate) async fn suggest_other_vmtas(
    (client, output): (&mut Client, &Output),
    pattern: &str,
    command: &str,
    state: &str,
    others: QueuesRequest,
) {
    let is_script = output.is_pmta() || output.is_machine_readable();
    if pattern.contains('/') || (is_script && !io::stderr().is_terminal()) {
        return;
    }
    let (all, is_pause) = (format!("{pattern}/*"), others.running);
    let sort = Sort::Recipients.into();
    let request = QueuesRequest { pattern: all.clone(), sort, max_items: MAX_OTHERS, ..others };
    // The command has already succeeded, so errors in producing the hint are ignored.
    let Ok((rows, _)) = queues::fetch_queues(client, request).await else { return };
    let mut names: Vec<String> = rows.into_iter().map(|row| row.name).collect();
    if is_pause {
        // A queue whose mail flows is empty most of the time.
        let by = RatesBy::Queue.into();
        let recent = client.rates(RatesRequest { pattern: all, by, max_items: MAX_OTHERS }).await;
        names.extend(recent.into_iter().flat_map(|it| it.into_inner().rates).map(|it| it.name));
        let Ok(pauses) = client.pauses(PausesRequest {}).await else { return };
        let pauses = pauses.into_inner().pauses;
        for pause in pauses.iter().filter(|pause| pause.target() == PauseTarget::Queue) {
            let own = |name: &str| Some(format!("{pattern}/{}", name.rsplit_once('/')?.1));
            let is_paused = |name: &str| matches_address(&pause.name, name);
            names.retain(|name| !is_paused(name) && own(name).is_some_and(|it| !is_paused(&it)));
        }
    }
    if let Some(hint) = hint(pattern, command, state, &names) {
        let _closed = writeln!(io::stderr(), "{hint}");
    }
}

fn hint(pattern: &str, command: &str, state: &str, queues: &[String]) -> Option<String> {
    let other = queues.iter().find(|name| !name.ends_with("/{default}") && !name.contains('*'))?;
    Some(format!(
        "Other queues of {pattern} {state}, such as {}: {}",
        plain(other),
        mtactl(&format!("{command} %"), &[&format!("{pattern}/*")])
    ))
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
    let request = ScheduleRequest { pattern: pattern.clone(), retry_recipients, wake_only: false };
    let reply = client.schedule(request).await?.into_inner();
    output.check_names_if(reply.matching == 0);
    let mut answer = scheduled(&reply);
    if reply.scheduled == 0 && reply.matching > 0 && !output.is_pmta() {
        answer.text = nothing_scheduled(retry_recipients).to_owned();
    }
    output.change(answer, &reply.missing)?;
    let command = schedule_command(retry_recipients);
    let others = QueuesRequest::default();
    suggest_other_vmtas((&mut client, output), &pattern, command, "were not scheduled", others)
        .await;
    Ok(())
}

/// Rebuilds the `schedule` command with its options, for use in a hint about other queues.
const fn schedule_command(retry_recipients: bool) -> &'static str {
    if retry_recipients { "schedule --retry-recipients" } else { "schedule" }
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
    fn a_bare_domain_does_not_select_all_of_its_queues() {
        assert_eq!(confirmation("Queue(s) resumed.", "a.com/*"), "Queue(s) resumed.");
        assert_eq!(
            confirmation("Queue(s) resumed.", "a.com"),
            "Queue(s) resumed. A domain alone means its queue a.com/{default}."
        );
        let rows = ["a.com/{default}", "a.com/news"].map(String::from);
        assert_eq!(hint("a.com", "resume queue", "are still paused", &rows[..1]), None);
        assert_eq!(
            hint("a.com", "resume queue", "are still paused", &rows).as_deref(),
            Some(
                "Other queues of a.com are still paused, such as a.com/news: mtactl resume queue \
                 'a.com/*'"
            )
        );
    }

    #[test]
    fn hints_keep_the_options_of_the_command() {
        let rows = ["a.com/news".to_owned()];
        let hint = hint("a.com", schedule_command(true), "were not scheduled", &rows).unwrap();
        assert!(hint.ends_with(": mtactl schedule --retry-recipients 'a.com/*'"), "{hint}");
    }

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
