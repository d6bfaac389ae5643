//! Ends each command that changes mail with what still waits.
//!
//! The note goes to standard error, is left out for scripts, and never changes the exit code.

use std::time::Duration;

use convoy_proto::admin::Filter;
use tokio::time::timeout;

use crate::cli::{Cli, Command};
use crate::client::{Target, open};
use crate::commands::control::Reset;
use crate::commands::queues::pause::options::{Pause, Resume, Schedule, Set};
use crate::commands::queues::recipients::conditions;
use crate::commands::queues::sources::options::{Disable, Enable};
use crate::commands::queues::why::{of_all_vmtas, remaining};
use crate::commands::tenant::options::Tenant;
use crate::commands::wave;
use crate::error::Error;
use crate::output::Output;
use crate::unmatched;

/// The longest time by which the note delays the end of a command.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time by which it delays the start of a reroute.
const TIMEOUT_BEFORE: Duration = Duration::from_secs(2);

/// Runs the command and, if it has succeeded, describes the mail that it concerns.
pub(crate) async fn run(cli: Cli, output: &mut Output) -> Result<(), Error> {
    let is_for_script = output.is_pmta() || output.is_machine_readable();
    let (filter, local) = (concerned(&cli.command).filter(|_| !is_for_script), cli.local);
    let target = Target::of(cli.socket.clone(), cli.node.clone(), cli.credentials.clone());
    // Afterwards, nothing shows which domains had mail at the old virtual MTA.
    let mut moved = None;
    if let (Command::Reroute(reroute), Some(_), Ok(target)) = (&cli.command, &filter, &target) {
        let from = conditions(reroute.filter.clone(), false);
        let read = async { remaining::domains(&open(target, local).await.ok()?, &from).await };
        moved = timeout(TIMEOUT_BEFORE, Box::pin(read)).await.ok().flatten();
    }
    Box::pin(unmatched::run(cli, output)).await?;
    let (Some(filter), Ok(target)) = (filter, target) else { return Ok(()) };
    let lines = async {
        let connection = open(&target, local).await?;
        match &moved {
            Some(domains) => remaining::of_domains(&connection, domains).await,
            None => remaining::lines(&connection, filter).await,
        }
    };
    let unknown =
        |reason: &str| [format!("What still waits is unknown ({reason}): see mtactl why")];
    match timeout(TIMEOUT, Box::pin(lines)).await {
        Ok(Ok(lines)) => {
            output.notes((!lines.is_empty()).then(|| "Still queued:".to_owned()));
            output.notes(lines.iter().map(|line| format!("    {line}")));
        }
        Ok(Err(error)) => output.notes(unknown(&error.to_string())),
        Err(_) => output.notes(unknown("no answer in time")),
    }
    Ok(())
}

/// The mail that a command concerns, if the command changes mail.
fn concerned(command: &Command) -> Option<Filter> {
    let all = Filter::default();
    let queues = |name: &str| Filter { queue: of_all_vmtas(name.to_owned()), ..Filter::default() };
    Some(match command {
        Command::Schedule(Schedule { pattern, .. })
        | Command::Pause(Pause::Queue { pattern, .. })
        | Command::Resume(Resume::Queue { pattern })
        | Command::Set(Set::Queue { pattern, .. })
        | Command::Disable(Disable::Source { pattern, .. })
        | Command::Enable(Enable::Source { pattern, .. }) => queues(pattern),
        Command::Disable(Disable::Diversion(name)) | Command::Enable(Enable::Diversion(name)) => {
            queues(&name.domain)
        }
        Command::Set(Set::Shaping(options)) => queues(&options.controllers.provider),
        Command::Reset(Reset::Shaping(options)) => queues(&options.controllers.provider),
        Command::Wave(
            wave::Command::Confirm { target }
            | wave::Command::Release { target }
            | wave::Command::Hold { target, .. },
        ) => {
            if target.parse::<u64>().is_ok() {
                all
            } else {
                queues(target)
            }
        }
        Command::Pause(Pause::Job { id, tenant, .. })
        | Command::Resume(Resume::Job { id, tenant }) => {
            Filter { job_id: id.clone(), tenant: tenant.clone().unwrap_or_default(), ..all }
        }
        Command::Pause(Pause::Tenant { name, .. })
        | Command::Resume(Resume::Tenant { name })
        | Command::Tenant(Tenant::Suspend { name } | Tenant::Resume { name }) => {
            Filter { tenant: name.clone(), ..all }
        }
        Command::Pause(Pause::User { name, .. }) | Command::Resume(Resume::User { name }) => {
            Filter { user: name.clone(), ..all }
        }
        Command::List(list) if list.hold || list.release || list.retry_now => {
            conditions(list.filter.clone(), list.unknown)
        }
        Command::Delete(delete) if !delete.dry_run => conditions(delete.filter.clone(), false),
        Command::Set(Set::Priority { filter, .. }) => conditions(filter.clone(), false),
        // The mail is now in the queues of other virtual MTAs.
        Command::Reroute(reroute) => {
            let domain = reroute.filter.queue.as_deref().and_then(|it| it.split('/').next());
            let queue = format!("{}/*", domain.unwrap_or("*"));
            Filter { queue, ..conditions(reroute.filter.clone(), false) }
        }
        Command::ImportMail(_) => all,
        _ => return None,
    })
}
