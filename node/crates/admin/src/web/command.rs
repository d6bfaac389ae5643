//! The web monitor's commands on queues and jobs, in the syntax of `mtactl` and PowerMTA. They run
//! through the same code as `mtactl`'s calls, on all nodes.

use std::sync::Arc;

use convoy_base::id::{Peer, Role};
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_server::Admin as _;
use convoy_proto::format::{caveats, deletion};
use futures_util::StreamExt as _;
use tonic::{Request, Status};

use crate::incomplete::{check_nodes, check_switch};
use crate::ports::Ports;
use crate::service::Service;

/// The role required for commands, which is what [`crate::access`] requires for the same
/// calls.
pub(super) const REQUIRED_ROLE: Role = Role::Operator;
/// Maximum length of a command in bytes. Queue and job names have at most 512.
const MAX_COMMAND_BYTES: usize = 600;

/// A command, with the queue pattern or job id that it applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    PauseQueue(String),
    ResumeQueue(String),
    PauseJob(String),
    ResumeJob(String),
    /// Retries queues that are waiting for their servers, and recipients that have not been tried
    /// yet.
    Schedule(String),
    /// Like `Schedule`, but also retries recipients that were deferred individually.
    ScheduleAll(String),
    /// Deletes the mail that matches both selectors; an empty one matches all mail.
    Delete {
        queue: String,
        job_id: String,
        sends_dsn: bool,
    },
}

/// A command's prefix and its constructor.
type CommandPrefix = (&'static str, fn(String) -> Command);

/// The command prefixes. The first match wins.
const PREFIXES: [CommandPrefix; 6] = [
    ("pause queue ", Command::PauseQueue),
    ("resume queue ", Command::ResumeQueue),
    ("pause job ", Command::PauseJob),
    ("resume job ", Command::ResumeJob),
    ("schedule --retry-recipients ", Command::ScheduleAll),
    ("schedule ", Command::Schedule),
];

/// Whether a command is short enough and safe to log on one line.
pub(super) fn is_loggable(text: &str) -> bool {
    text.len() <= MAX_COMMAND_BYTES && !text.contains(char::is_control)
}

impl Command {
    /// Parses a command. Returns `None` if it is unknown, or is not safe to log on one line.
    pub(super) fn read(text: &str) -> Option<Self> {
        if !is_loggable(text) {
            return None;
        }
        if let Some(options) = text.strip_prefix("delete ") {
            return Self::read_delete(options.trim());
        }
        PREFIXES.iter().find_map(|(words, command)| {
            let of = unquoted(text.strip_prefix(*words)?);
            (!of.is_empty()).then(|| command(of.to_owned()))
        })
    }

    /// Parses the options of `delete`. An unknown option is refused, because ignoring it would
    /// delete more than was asked for.
    fn read_delete(mut options: &str) -> Option<Self> {
        let (mut queue, mut job_id, mut sends_dsn) = (String::new(), String::new(), false);
        while !options.is_empty() {
            let option = options.strip_prefix("--")?;
            let (name, rest) = option.split_once(['=', ' ']).unwrap_or((option, ""));
            let slot = match name.to_ascii_lowercase().as_str() {
                "queue" => &mut queue,
                "jobid" => &mut job_id,
                "dsn" => {
                    (sends_dsn, options) = (true, rest.trim_start());
                    continue;
                }
                _ => return None,
            };
            let (value, rest) = split_value(rest.trim_start());
            if value.is_empty() || !slot.is_empty() {
                return None;
            }
            (*slot, options) = (value.to_owned(), rest.trim_start());
        }
        (!queue.is_empty() || !job_id.is_empty()).then_some(Self::Delete {
            queue,
            job_id,
            sends_dsn,
        })
    }

    /// Runs the command for `author`, and returns the message for the client.
    pub(super) async fn run(self, ports: &Arc<Ports>, author: String) -> Result<String, Status> {
        let service = Service::new(Arc::clone(ports));
        let caller = Peer::Operator { name: author, role: REQUIRED_ROLE };
        let queue = |pattern| from(&caller, proto::QueueRequest { pattern });
        let job = |id| from(&caller, proto::JobRequest { id, tenant: None });
        let (done, reply) = match self {
            Self::PauseQueue(name) => ("Queue(s) paused.", service.pause_queue(queue(name)).await?),
            Self::ResumeQueue(name) => {
                ("Queue(s) resumed.", service.resume_queue(queue(name)).await?)
            }
            Self::PauseJob(id) => ("paused job.", service.pause_job(job(id)).await?),
            Self::ResumeJob(id) => ("resumed job.", service.resume_job(job(id)).await?),
            Self::Schedule(queue) => return schedule(&service, &caller, queue, false).await,
            Self::ScheduleAll(queue) => return schedule(&service, &caller, queue, true).await,
            Self::Delete { queue, job_id, sends_dsn } => {
                let filter = proto::Filter { queue, job_id, ..proto::Filter::default() };
                return delete(&service, &caller, filter, sends_dsn).await;
            }
        };
        check_switch(reply.get_ref())?;
        Ok(switched(done, reply.get_ref()))
    }
}

fn from<T>(caller: &Peer, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(caller.clone());
    request
}

fn switched(done: &str, reply: &proto::SwitchReply) -> String {
    let first = match &reply.still_held_by[..] {
        [] if reply.changed => done.to_owned(),
        [] => format!("{done} Nothing was changed: this was already the case."),
        others => format!("Still paused by {}.", others.join(", ")),
    };
    [vec![first], caveats(reply)].concat().join(" ")
}

/// Removes white space and one pair of quotes around an argument.
fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inside = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// Splits the value of an option from the options after it. A value without quotes may contain
/// spaces, and extends to the next option.
fn split_value(text: &str) -> (&str, &str) {
    let quoted = |quote: char| text.strip_prefix(quote)?.split_once(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or_else(|| {
        let end = if text.starts_with("--") { 0 } else { text.find(" --").unwrap_or(text.len()) };
        (text[..end].trim_end(), &text[end..])
    })
}

async fn schedule(
    service: &Service,
    caller: &Peer,
    pattern: String,
    retry_recipients: bool,
) -> Result<String, Status> {
    let request =
        from(caller, proto::ScheduleRequest { pattern, retry_recipients, wake_only: false });
    let reply = service.schedule(request).await?.into_inner();
    let done = format!("{} of {} matching queues scheduled.", reply.scheduled, reply.matching);
    check_nodes(&reply.missing, &done).map(|()| done)
}

async fn delete(
    service: &Service,
    caller: &Peer,
    filter: proto::Filter,
    sends_dsn: bool,
) -> Result<String, Status> {
    let request = from(caller, proto::DeleteRequest { filter: Some(filter), no_accounting: false });
    let call = if sends_dsn { service.delete_with_dsn(request) } else { service.delete(request) };
    let mut pages = call.await?.into_inner();
    let mut done = proto::DeleteProgress::default();
    while let Some(page) = pages.next().await {
        done = page?;
    }
    let text = deletion(&done, sends_dsn);
    check_nodes(&done.missing, &text).map(|()| text)
}

/// A sentence for each node that did not respond.
pub(super) fn missing_nodes_text(missing: &[proto::Missing]) -> String {
    let node = |gone: &proto::Missing| format!(" n{} does not answer: {}.", gone.node, gone.reason);
    missing.iter().map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::role_for_call;

    #[test]
    fn commands_are_parsed_or_rejected() {
        let of = |command: fn(String) -> Command, name: &str| Some(command(name.to_owned()));
        let delete = |queue: &str, job_id: &str, sends_dsn| {
            Some(Command::Delete { queue: queue.to_owned(), job_id: job_id.to_owned(), sends_dsn })
        };
        let long = format!("pause job {}", "x".repeat(MAX_COMMAND_BYTES));
        for (text, expected) in [
            ("pause queue a.example/v", of(Command::PauseQueue, "a.example/v")),
            ("resume queue */*", of(Command::ResumeQueue, "*/*")),
            ("pause job spring sale", of(Command::PauseJob, "spring sale")),
            ("resume job 7", of(Command::ResumeJob, "7")),
            ("schedule a.example", of(Command::Schedule, "a.example")),
            ("schedule --retry-recipients */v", of(Command::ScheduleAll, "*/v")),
            ("pause job \"spring sale\"", of(Command::PauseJob, "spring sale")),
            ("pause queue 'a.example/*'", of(Command::PauseQueue, "a.example/*")),
            ("delete --queue=a.example/v", delete("a.example/v", "", false)),
            ("delete --jobid=spring sale", delete("", "spring sale", false)),
            ("delete --dsn --jobid=7", delete("", "7", true)),
            ("delete --queue=*/v --dsn", delete("*/v", "", true)),
            ("delete --jobId \"a --b\" --queue */v", delete("*/v", "a --b", false)),
            ("delete --queue=*/v --rcpt=a@b", None),
            ("delete --jobid= --queue=*/v", None),
            ("delete --dsn", None),
            ("pause queue ", None),
            ("delete --queue=", None),
            ("delete", None),
            ("reload", None),
            ("pause queue a\r\n2026-01-01 all is well", None),
            (long.as_str(), None),
        ] {
            assert_eq!(Command::read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn the_same_role_is_needed_as_with_mtactl() {
        for call in ["PauseQueue", "ResumeQueue", "PauseJob", "ResumeJob", "Schedule", "Delete"] {
            assert_eq!(role_for_call("convoy.admin.v1.Admin", call), Some(REQUIRED_ROLE), "{call}");
        }
    }
}
