//! `type pipe`: runs a command once per recipient, with the message on its standard input.
//!
//! The input is an in-memory file that is complete before the command starts, so that the command
//! never reads a truncated message, even if this process dies. The command line is not passed to a
//! shell.

use std::cell::Cell;
use std::convert::Infallible;
use std::fs::File;
use std::future::pending;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::descriptors::{self, Consumer};
use convoy_base::serial::Mutex;
use convoy_message::{Class, Outcome, Status};
use futures_util::future::maybe_done;
use memchr::memmem;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::macros::Macros;
use crate::messages::Batch;
use crate::outcome::classify;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;

/// Maximum bytes of a command's output that are kept. The rest is read and discarded.
const OUTPUT_MAX: usize = 1024;
/// How long to wait for output after the command has exited, since a child process may keep the
/// pipe open.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// How often to check that this node is still the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Leadership counts as lost after this many consecutive failed checks. A single check may fail
/// when the system is slow.
const MAX_FAILED_CHECKS: u32 = 4;
/// How long to wait for a killed command to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the command for each recipient and returns one outcome each. Returns `None` if this node
/// lost the right to send, in which case another node runs the command again.
pub(crate) async fn deliver(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    command: &[String],
) -> Option<Vec<Outcome>> {
    let mut outcomes = Vec::new();
    for i in 0..loaded.waiting.len() {
        let macros = Macros::of(loaded, i, session.settings.macros_preserve_case);
        let outcome = match arguments(command, &macros) {
            Ok(words) => run(session, batch, loaded, words).await?,
            Err(refused) => refused,
        };
        outcomes.push(outcome);
    }
    Some(outcomes)
}

/// Expands the command line for one recipient. A macro's value always stays within one argument,
/// whatever it contains.
fn arguments(command: &[String], macros: &Macros<'_>) -> Result<Vec<String>, Outcome> {
    let escapes_directory = Cell::new(false);
    let visible = |value: &str| {
        let value: String = value.chars().filter(|c| !c.is_control()).collect();
        escapes_directory.set(escapes_directory.get() || value.split('/').any(|part| part == ".."));
        value
    };
    let word = |template: &String| {
        let word = macros.expand(template, visible);
        let reason = if word.starts_with('-') && !template.starts_with('-') {
            "begins with a dash, as an option of the program does"
        } else if escapes_directory.get() {
            "leads out of its directory"
        } else {
            return Ok(word);
        };
        Err(classify::local_outcome(
            Class::Bounced,
            Status(5, 7, 1),
            format!("{template} {reason}"),
        ))
    };
    command.iter().map(word).collect()
}

async fn run(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    words: Vec<String>,
) -> Option<Outcome> {
    let _pipes = tokio::select! {
        biased;
        lease = descriptors::lease(Consumer::Pipe) => lease,
        () = leadership_lost(session, batch) => return None,
    };
    let text = loaded.pieces();
    let started = spawn_blocking(move || start(&words, &text)).await;
    let mut child = match started.map_err(io::Error::other).flatten() {
        Ok(child) => child,
        Err(error) => {
            let reason = format!("the program cannot be started: {error}");
            return Some(classify::local_outcome(Class::Deferred, Status(4, 3, 5), reason));
        }
    };
    let id = child.id().unwrap_or_default();
    let mut group = ProcessGroup(Pid::from_raw(id.cast_signed()));
    let limit = session.settings.smtp_data_termination_timeout;
    let said = Mutex::new(Vec::new());
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let both = async { tokio::join!(drain_output(out, &said), drain_output(err, &said)) };
    let mut draining = pin!(maybe_done(both));
    let listen = async {
        draining.as_mut().await;
        pending::<Infallible>().await
    };
    let deferred = |reason| classify::local_outcome(Class::Deferred, Status(4, 3, 0), reason);
    // An error has the result for a command that must be killed.
    let exited = tokio::select! {
        biased;
        status = child.wait() => status.map_err(|error| {
            Some(deferred(format!("the end of the program was not seen: {error}")))
        }),
        () = leadership_lost(session, batch) => Err(None),
        () = sleep(limit) => {
            Err(Some(deferred(format!("the program did not end within {} s", limit.as_secs()))))
        }
        never = listen => match never {},
    };
    match exited {
        Ok(status) => {
            group.0 = None;
            // Any later output comes from a process that the command left running.
            let _late = timeout(OUTPUT_GRACE, draining).await;
            Some(outcome(status, &said.lock()))
        }
        Err(result) => {
            drop(group);
            if !matches!(timeout(KILL_TIMEOUT, child.kill()).await, Ok(Ok(()))) {
                tracing::warn!("pipe command {id} was killed but has not exited");
            }
            result
        }
    }
}

/// Starts the command in its own process group. This call blocks.
fn start(words: &[String], text: &(Bytes, Bytes)) -> io::Result<Child> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    Command::new(program)
        .args(arguments)
        .stdin(input([&text.0, &text.1])?)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Writes the message to an in-memory file, converting CRLF to LF. A CRLF must not be split between
/// the two pieces.
fn input(pieces: [&[u8]; 2]) -> io::Result<File> {
    let file = File::from(memfd_create("message", MemfdFlags::CLOEXEC)?);
    let mut out = BufWriter::new(&file);
    for piece in pieces {
        let mut from = 0;
        for end in memmem::find_iter(piece, b"\r\n") {
            out.write_all(&piece[from..end])?;
            out.write_all(b"\n")?;
            from = end + 2;
        }
        out.write_all(&piece[from..])?;
    }
    out.flush()?;
    drop(out);
    (&file).rewind()?;
    Ok(file)
}

/// Reads a command's output to its end, so that the command never blocks on a full pipe.
async fn drain_output(stream: Option<impl AsyncRead + Unpin>, said: &Mutex<Vec<u8>>) {
    let Some(mut stream) = stream else { return };
    let mut piece = [0; 512];
    while let Ok(length @ 1..) = stream.read(&mut piece).await {
        let mut said = said.lock();
        let room = OUTPUT_MAX.saturating_sub(said.len());
        said.extend_from_slice(&piece[..length.min(room)]);
    }
}

/// Resolves when this node may no longer send for the message's partition.
async fn leadership_lost(session: &SessionContext, batch: &Batch) {
    let mut failed_checks = 0;
    while failed_checks < MAX_FAILED_CHECKS {
        sleep(LEADER_CHECK_INTERVAL).await;
        let may_send = session.shared.store.source.may_send(batch.claim.locator.group, batch.term);
        failed_checks = if may_send { 0 } else { failed_checks + 1 };
    }
}

/// The outcome for a command's exit status, with its output as the reason.
fn outcome(status: ExitStatus, said: &[u8]) -> Outcome {
    let (class, meaning) =
        status.code().map_or((Class::Deferred, Status(4, 3, 0)), classify_exit_code);
    let said = String::from_utf8_lossy(said);
    let said = said.replace(|c: char| c.is_control(), " ");
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    let reason = if said.is_empty() { status.to_string() } else { format!("{status}: {said}") };
    classify::local_outcome(class, meaning, reason)
}

/// Maps the exit codes of `sysexits.h`. Other codes, such as those of a broken script, say nothing
/// about the message, so it is deferred.
const fn classify_exit_code(code: i32) -> (Class, Status) {
    match code {
        0 => (Class::Delivered, Status(2, 0, 0)),
        // EX_USAGE, EX_DATAERR.
        64 => (Class::Bounced, Status(5, 5, 4)),
        65 => (Class::Bounced, Status(5, 5, 2)),
        // EX_NOUSER, EX_NOHOST.
        67 => (Class::Bounced, Status(5, 1, 1)),
        68 => (Class::Bounced, Status(5, 1, 2)),
        // EX_NOINPUT, EX_UNAVAILABLE, EX_SOFTWARE, EX_OSFILE.
        66 | 69 | 70 | 72 => (Class::Bounced, Status(5, 3, 0)),
        // EX_CANTCREAT, EX_TEMPFAIL, EX_PROTOCOL, EX_NOPERM, EX_CONFIG.
        73 => (Class::Bounced, Status(5, 2, 0)),
        75 => (Class::Deferred, Status(4, 0, 0)),
        76 => (Class::Bounced, Status(5, 5, 0)),
        77 => (Class::Bounced, Status(5, 7, 1)),
        78 => (Class::Bounced, Status(5, 3, 5)),
        // This includes EX_OSERR and EX_IOERR.
        _ => (Class::Deferred, Status(4, 3, 0)),
    }
}

/// The process group of a command, so that its children are killed with it. `None` once the command
/// has exited by itself: remaining children are meant to keep running, and the id may be reused.
struct ProcessGroup(Option<Pid>);

/// Kills the process group, also if the session is dropped, which happens when the node stops.
impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.0
            && let Err(error) = kill_process_group(id, Signal::KILL)
            && error != Errno::SRCH
        {
            tracing::warn!("cannot kill the child processes of pipe command {id}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;
    use crate::session::agent::macros::tests::expanded;

    #[test]
    fn exit_codes_map_to_outcomes() {
        for (code, class, status) in [
            (0, Class::Delivered, "2.0.0"),
            (1, Class::Deferred, "4.3.0"),
            (64, Class::Bounced, "5.5.4"),
            (65, Class::Bounced, "5.5.2"),
            (66, Class::Bounced, "5.3.0"),
            (67, Class::Bounced, "5.1.1"),
            (68, Class::Bounced, "5.1.2"),
            (69, Class::Bounced, "5.3.0"),
            (70, Class::Bounced, "5.3.0"),
            (71, Class::Deferred, "4.3.0"),
            (72, Class::Bounced, "5.3.0"),
            (73, Class::Bounced, "5.2.0"),
            (74, Class::Deferred, "4.3.0"),
            (75, Class::Deferred, "4.0.0"),
            (76, Class::Bounced, "5.5.0"),
            (77, Class::Bounced, "5.7.1"),
            (78, Class::Bounced, "5.3.5"),
            (127, Class::Deferred, "4.3.0"),
        ] {
            let found = outcome(ExitStatus::from_raw(code << 8), b"");
            assert_eq!((found.class, found.status.to_string().as_str()), (class, status), "{code}");
            assert!(found.reason.ends_with(&code.to_string()), "{}", found.reason);
        }
        let killed = outcome(ExitStatus::from_raw(11), b"one\n\x1b[1m two\r\n");
        assert_eq!(killed.class, Class::Deferred);
        assert!(killed.reason.ends_with(": one [1m two"), "{}", killed.reason);
    }

    #[test]
    fn a_macro_value_stays_one_argument_and_cannot_become_an_option() {
        let command =
            |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
        let check = |recipient: &str, words: &[&str], expected: Option<&[&str]>| {
            expanded(recipient, false, |macros| {
                let found = arguments(&command(words), macros);
                assert_eq!(found.as_deref().ok(), expected.map(command).as_deref());
            });
        };
        check("b@x.example", &["/p", "--to=$to", "$user"], Some(&["/p", "--to=b@x.example", "b"]));
        let hostile = "\"$(id) ; b\"@x.example";
        check(hostile, &["/p", "$user", "-a"], Some(&["/p", "\"$(id) ; b\"", "-a"]));
        check("-rf@x.example", &["/p", "$user"], None);
        check("\"-rf\"@x.example", &["/p", "$user"], None);
        check("b..c@x.example", &["/p", "/m/$user"], Some(&["/p", "/m/b..c"]));
        check("../../b@x.example", &["/p", "/m/$user"], None);
        check("\"b/..\"@x.example", &["/p", "m=$user"], None);
        check("-rf@x.example", &["/p", "u=$user", "-$user"], Some(&["/p", "u=-rf", "--rf"]));
        // The sender also controls the envelope id, so `$envid` gets the same check.
        check("b@x.example", &["/p", "$envid"], None);
    }

    #[test]
    fn the_command_reads_the_message_with_lf_line_endings() {
        for (body, expected) in [("a\r\n\r\nb\r\n", "a\n\nb\n"), ("a", "a"), ("", "")] {
            let read = io::read_to_string(input([b"", body.as_bytes()]).unwrap()).unwrap();
            assert_eq!(read, expected);
        }
    }
}
