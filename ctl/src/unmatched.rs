//! Says which of a command's names match nothing, and suggests the nearest ones.
//!
//! The candidates come from the calls that list them, so an operator learns no name that the role
//! may not read. A failure to list them leaves the command's result as it is.

mod known;
mod nearest;

use std::io::{self, Write as _};
use std::time::Duration;

use convoy_proto::format::shell_word;
use convoy_proto::suggestion::mtactl;
use tokio::time::timeout;
use tonic::Status;

use self::nearest::Mismatch;
use crate::cli::names::{Kind, Name};
use crate::cli::{Cli, Command};
use crate::client::{Target, open};
use crate::commands::queues::pause::options::Set;
use crate::dispatch;
use crate::error::Error;
use crate::format::plain;
use crate::output::Output;
use crate::text_codec::is_refused_for;

/// The longest time by which the search for candidates delays the end of a command.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// Runs the command, and examines its names if it has matched nothing or was refused for one.
pub(crate) async fn run(mut cli: Cli, output: &mut Output) -> Result<(), Error> {
    let mut names = std::mem::take(&mut cli.names);
    let target = Target::of(cli.socket.clone(), cli.node.clone(), cli.credentials.clone()).ok();
    let local = cli.local;
    let says_so = matches!(
        cli.command,
        Command::Why(_) | Command::History(_) | Command::Suppress(_) | Command::Wave(_)
    );
    let has_paused = matches!(cli.command, Command::Pause(_));
    // For these commands, a bare domain stands for all its queues.
    if matches!(
        cli.command,
        Command::Pause(_)
            | Command::Resume(_)
            | Command::Schedule { .. }
            | Command::Disable(_)
            | Command::Enable(_)
            | Command::Set(Set::Queue { .. })
    ) {
        let bare = names.iter_mut().filter(|it| it.kind == Kind::Queue && !it.text.contains('/'));
        bare.for_each(|it| it.text.push_str("/*"));
    }
    let result = Box::pin(dispatch::run(cli, output)).await;
    let Some(target) = target else { return result };
    match result {
        Ok(()) if output.wants_name_check() => {
            for (name, mismatch) in Box::pin(examine(&target, local, &names)).await {
                let Some(note) = note(name, &mismatch, says_so) else { continue };
                for line in [note].into_iter().chain(undo(name, &names).filter(|_| has_paused)) {
                    let _closed = writeln!(io::stderr(), "mtactl: {}", plain(&line));
                }
            }
            Ok(())
        }
        Err(Error::Refused(status)) => {
            names.retain(|name| is_refused_for(&status, &name.text));
            let mismatches = Box::pin(examine(&target, local, &names)).await;
            let near = mismatches.iter().find_map(|(_, mismatch)| mismatch.nearest.as_deref());
            let Some(near) = near else { return Err(Error::Refused(status)) };
            Err(Status::new(status.code(), format!("{}{}", status.message(), hint(near))).into())
        }
        other => other,
    }
}

/// The names that match nothing, as far as they are found in time.
async fn examine<'a>(target: &Target, local: bool, names: &'a [Name]) -> Vec<(&'a Name, Mismatch)> {
    let mut found = Vec::new();
    if names.is_empty() {
        return found;
    }
    let search = async {
        let Ok(connection) = open(target, local).await else { return };
        for name in names {
            let known = known::fetch(&connection, name).await.ok().flatten();
            found.extend(known.and_then(|it| nearest::mismatch(name, &it)).map(|it| (name, it)));
        }
    };
    let _late = timeout(SEARCH_TIME, search).await;
    found
}

/// The note about a name. If the command `says_so` itself, only a suggestion is worth one.
fn note(name: &Name, mismatch: &Mismatch, says_so: bool) -> Option<String> {
    let statement = match mismatch.is_certain {
        true => format!("{} {}", name.kind.absence(), shell_word(&name.text)),
        false => format!("nothing was found for {}", shell_word(&name.text)),
    };
    match &mismatch.nearest {
        Some(near) => Some(statement + &hint(near)),
        None => (mismatch.is_certain && !says_so).then_some(statement),
    }
}

/// How to end the pause of `name`, which is one of the `names` of a `pause` command.
fn undo(name: &Name, names: &[Name]) -> Option<String> {
    let tenant = names.iter().find(|other| other.kind == Kind::Tenant);
    let what = match (name.kind, tenant) {
        (Kind::Queue, _) => "queue".to_owned(),
        (Kind::Job, None) => "job".to_owned(),
        (Kind::Job, Some(tenant)) => format!("job --tenant {}", shell_word(&tenant.text)),
        _ => return None,
    };
    let command = mtactl(&format!("resume {what} %"), &[&name.text]);
    Some(format!("the pause applies to later mail; to undo it: {command}"))
}

fn hint(near: &str) -> String {
    format!("; did you mean {}?", shell_word(near))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_a_refusal_that_denies_the_name_gets_a_suggestion() {
        for (code, message, expected) in [
            (Code::NotFound, "there is no tenant \"acm\"", true),
            (Code::InvalidArgument, "there is no virtual MTA or pool `acm`", true),
            (Code::InvalidArgument, "there is no virtual MTA `acm`; did you mean `acme`?", false),
            (Code::NotFound, "the tenant \"acme\" has no webhook \"x\"", false),
            (Code::AlreadyExists, "the tenant \"acm\" already exists", false),
        ] {
            assert_eq!(is_refused_for(&Status::new(code, message), "acm"), expected, "{message}");
        }
    }

    #[test]
    fn a_note_claims_no_more_than_is_known_and_does_not_repeat_the_command() {
        let name = Name { kind: Kind::Tenant, text: "acm".into() };
        for (is_certain, near, says_so, expected) in [
            (true, None, false, Some("no tenant matches acm")),
            (true, None, true, None),
            (true, Some("acme"), true, Some("no tenant matches acm; did you mean acme?")),
            (false, None, false, None),
            (false, Some("acme"), false, Some("nothing was found for acm; did you mean acme?")),
        ] {
            let mismatch = Mismatch { is_certain, nearest: near.map(str::to_owned) };
            assert_eq!(note(&name, &mismatch, says_so).as_deref(), expected);
        }
    }
}
