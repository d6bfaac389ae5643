//! Runs `floating-address-command`, the operator's program that moves a group of addresses through
//! a cloud's API.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The maximum number of programs that run at once, for each action. Releases have their own
/// limit, so that they never delay an acquisition.
const RUNNING_MAX: usize = 8;
/// How much of the output of one attempt is logged.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;
const OUTPUT_LINES_MAX: usize = 100;
/// How long output is awaited after the program has exited. A process that it left behind can keep
/// the pipe open.
const OUTPUT_GRACE: Duration = Duration::from_millis(100);
/// The pause before the first retry. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The program, and the limits on running it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub path: PathBuf,
    /// The arguments that precede the action.
    pub arguments: Vec<String>,
    /// The time limit of one attempt.
    pub timeout: Duration,
    /// The number of attempts after the first.
    pub retries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Acquire,
    Release,
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Acquire => "acquire",
            Self::Release => "release",
        })
    }
}

/// Why the last attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("floating-address-command cannot be run: {0}")]
    Io(#[from] io::Error),
    #[error("floating-address-command did not finish within {0:?}")]
    TimedOut(Duration),
    #[error("floating-address-command failed ({0})")]
    Failed(ExitStatus),
}

/// Runs the program, and limits how many copies run at once.
#[derive(Debug)]
pub struct Runner {
    acquiring: Semaphore,
    releasing: Semaphore,
}

impl Default for Runner {
    fn default() -> Self {
        Self { acquiring: Semaphore::new(RUNNING_MAX), releasing: Semaphore::new(RUNNING_MAX) }
    }
}

impl Runner {
    /// Runs `PROGRAM [ARG...] acquire|release GROUP ADDRESS...` without a shell, until it succeeds
    /// or the retries are used up. Its output and every failure are logged. Dropping the future
    /// kills the program's process group.
    ///
    /// # Errors
    ///
    /// Fails if no attempt succeeds.
    pub async fn run(
        &self,
        program: &Program,
        action: Action,
        group: &str,
        addresses: &[IpAddr],
    ) -> Result<(), CommandError> {
        let slots = match action {
            Action::Acquire => &self.acquiring,
            Action::Release => &self.releasing,
        };
        let (mut retries, mut pause) = (program.retries, RETRY_PAUSE);
        loop {
            let slot = slots.acquire().await;
            let result = attempt(program, action, group, addresses).await;
            drop(slot);
            match &result {
                Ok(()) => tracing::info!("floating-address-command {action} {group} succeeded"),
                Err(error) => tracing::warn!("{action} {group}: {error}; retries left: {retries}"),
            }
            if result.is_ok() || retries == 0 {
                return result;
            }
            sleep(pause).await;
            (retries, pause) = (retries - 1, RETRY_PAUSE_MAX.min(pause * 2));
        }
    }
}

async fn attempt(
    program: &Program,
    action: Action,
    group: &str,
    addresses: &[IpAddr],
) -> Result<(), CommandError> {
    let (reader, writer) = io::pipe()?;
    let output = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let mut command = Command::new(&program.path);
    command
        .args(&program.arguments)
        .args([&action.to_string(), group])
        .args(addresses.iter().map(IpAddr::to_string))
        .env_remove("MTAD_TOKEN")
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0);
    // Starting a program waits for the disk, which the heartbeats on this thread must not do.
    let mut process = spawn_blocking(move || command.spawn().map(ProcessGroup))
        .await
        .map_err(io::Error::from)??;
    let mut log = OutputLog::new(format!("floating-address-command {action} {group}"));
    let mut copying = std::pin::pin!(log.copy(output));
    let finished = async {
        tokio::select! {
            status = process.0.wait() => {
                let _ = timeout(OUTPUT_GRACE, &mut copying).await;
                status
            }
            () = &mut copying => process.0.wait().await,
        }
    };
    match timeout(program.timeout, finished).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(CommandError::Failed(status)),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(CommandError::TimedOut(program.timeout)),
    }
}

/// The leader of a process group. The group is killed if the leader is dropped before it has
/// exited.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A child has an id only until it is reaped, so the id cannot belong to another process.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Logs a program's output line by line, up to the limits.
struct OutputLog {
    prefix: String,
    line: Vec<u8>,
    bytes: usize,
    lines: usize,
    is_cut: bool,
}

impl OutputLog {
    fn new(prefix: String) -> Self {
        Self { prefix, line: Vec::new(), bytes: 0, lines: 0, is_cut: false }
    }

    /// Reads to the end even beyond the limits, because a full pipe would block the program.
    async fn copy(&mut self, mut output: Receiver) {
        let mut buffer = vec![0; 8192];
        while let Ok(length @ 1..) = output.read(&mut buffer).await {
            self.push(&buffer[..length]);
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if self.bytes == OUTPUT_BYTES_MAX || self.lines == OUTPUT_LINES_MAX {
                self.is_cut = true;
                return;
            }
            self.bytes += 1;
            if byte == b'\n' { self.end_line() } else { self.line.push(byte) }
        }
    }

    fn end_line(&mut self) {
        let text = String::from_utf8_lossy(&self.line).replace(char::is_control, " ");
        if !text.trim().is_empty() {
            tracing::info!("{}: {}", self.prefix, text.trim_end());
            self.lines += 1;
        }
        self.line.clear();
    }
}

impl Drop for OutputLog {
    fn drop(&mut self) {
        self.end_line();
        if self.is_cut {
            tracing::info!("{}: further output is not logged", self.prefix);
        }
    }
}

#[cfg(test)]
mod tests;
