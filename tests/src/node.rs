//! Runs a real `mtad` process in its own directory.

mod delays;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};

use crate::client::submit;
use crate::rows::{self, Row};
use crate::simulation::control;

/// How long a node may take to become ready or to stop.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a command or a stop may take. Either may wait a minute for a slow session.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(120);
/// The shortest and the longest pause between two polls. Most polls start `mtactl`, so a long wait at
/// the shortest pause would take the CPU from the nodes.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// A running node; it is killed when dropped.
pub struct Node {
    /// The directory with the configuration, spool, accounting files and admin socket.
    pub directory: PathBuf,
    /// SMTP listeners in the order of the configuration.
    pub listeners: Vec<SocketAddr>,
    /// Listeners for submissions over HTTP, in the order of the configuration.
    pub api: Vec<SocketAddr>,
    /// The address of the `health-listener`.
    pub health: Option<SocketAddr>,
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    /// The length of the log when the process started.
    log_start: usize,
}

impl Drop for Node {
    /// Prints the node's elections and delays, which nextest shows only for a test that has failed.
    fn drop(&mut self) {
        if std::env::var_os("NEXTEST").is_some() {
            let log = self.log();
            let own = log.get(self.log_start..).unwrap_or(&log);
            eprint!("{}", delays::report(&self.directory, own, self.pid()));
        }
    }
}

/// How to start a node in a directory that already contains its configuration.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// The node's directory.
    pub directory: PathBuf,
    /// A command prefix that runs the binary, such as `ip netns exec NAME`.
    pub command_prefix: Vec<String>,
    /// Arguments in addition to `--config`.
    pub arguments: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// An alternative binary to run instead of this build's `mtad`.
    pub program: Option<PathBuf>,
}

/// The error returned when `mtad` exits before it is ready.
#[derive(Debug)]
pub struct EarlyExit {
    /// The exit status.
    pub status: ExitStatus,
    /// The process's standard error output.
    pub stderr: String,
}

impl std::fmt::Display for EarlyExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "mtad exited before it was ready:\n{}({})", self.stderr, self.status)
    }
}

impl std::error::Error for EarlyExit {}

/// Sends a GET request to a `health-listener` and returns the raw response.
pub(crate) async fn get(address: SocketAddr, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// The directives that every test node needs: the spool, log and admin socket in its directory.
#[must_use]
pub fn base_config(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "spool {directory}/spool\nlog-file {directory}/mtad.log\n\
         admin-socket {directory}/mtad.sock\nhost-name mta.example\n"
    )
}

impl Node {
    /// Starts a node with [`base_config`] and `config`, and waits until it accepts mail.
    ///
    /// # Errors
    ///
    /// Fails if `mtad` cannot be started or exits early; the error contains its output.
    pub async fn start(directory: &Path, config: &str) -> Result<Self> {
        let text = format!("{}{config}", base_config(directory));
        std::fs::write(directory.join("config"), text)?;
        Self::restart(directory).await
    }

    /// Starts a node in a directory that already contains its configuration.
    ///
    /// # Errors
    ///
    /// As [`Node::start`].
    pub async fn restart(directory: &Path) -> Result<Self> {
        Self::restart_with(directory, &[]).await
    }

    /// Starts a node in a directory that already contains its configuration, with additional
    /// arguments.
    ///
    /// # Errors
    ///
    /// As [`Node::start`].
    pub async fn restart_with(directory: &Path, arguments: &[&str]) -> Result<Self> {
        let arguments = arguments.iter().map(|&word| word.to_owned()).collect();
        let directory = directory.to_owned();
        Self::launch(&Launch { directory, arguments, ..Launch::default() }).await
    }

    /// Starts a node and waits until it accepts mail or reports what it is waiting for.
    ///
    /// # Errors
    ///
    /// As [`Node::start`].
    pub async fn launch(launch: &Launch) -> Result<Self> {
        let directory = &launch.directory;
        let errors = std::fs::File::create(directory.join("stderr"))?;
        let earlier_log = std::fs::metadata(directory.join("mtad.log"));
        let log_start = usize::try_from(earlier_log.map_or(0, |file| file.len()))?;
        let mut words = launch.command_prefix.iter().map(Into::into).collect::<Vec<OsString>>();
        words.push(launch.program.clone().unwrap_or_else(|| program("mtad")).into());
        let mut child = Command::new(&words[0])
            .args(&words[1..])
            .arg("--config")
            .arg(directory.join("config"))
            .args(&launch.arguments)
            .envs(launch.environment.iter().cloned())
            .current_dir(directory)
            .stdout(Stdio::piped())
            .stderr(errors)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start mtad")?;
        let stdout = child.stdout.take().context("mtad has no standard output")?;
        let mut node = Self {
            directory: directory.clone(),
            listeners: Vec::new(),
            api: Vec::new(),
            health: None,
            child,
            output: BufReader::new(stdout).lines(),
            log_start,
        };
        tokio::time::timeout(WAIT_TIMEOUT, node.wait_until_ready())
            .await
            .context("mtad did not become ready in time")??;
        Ok(node)
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        while let Some(line) = self.output.next_line().await? {
            if let Some(rest) = line.strip_prefix("mtad: smtp on ") {
                let address = rest.split_whitespace().next().unwrap_or_default();
                self.listeners.push(address.parse().with_context(|| line.clone())?);
            }
            if let Some(address) = line.strip_prefix("mtad: transmissions api on ") {
                self.api.push(address.parse().with_context(|| line.clone())?);
            }
            if let Some(address) = line.strip_prefix("mtad: health on ") {
                self.health = Some(address.parse().with_context(|| line.clone())?);
            }
            // A node that is waiting for a quorum or a configuration also counts as started,
            // because the test must supply them.
            if line == "mtad: ready" || line.starts_with("mtad: not ready: ") {
                return Ok(());
            }
        }
        let status = self.child.wait().await?;
        let stderr = std::fs::read_to_string(self.directory.join("stderr")).unwrap_or_default();
        Err(EarlyExit { status, stderr }.into())
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// The most memory that the process has had resident.
    ///
    /// # Errors
    ///
    /// Fails if the process has ended.
    pub fn peak_bytes(&self) -> Result<u64> {
        let pid = self.pid().context("the node has ended")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status.lines().find_map(|it| it.strip_prefix("VmHWM:")).context("no VmHWM")?;
        Ok(peak.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
    }

    /// Sends SIGKILL and waits for the exit.
    ///
    /// # Errors
    ///
    /// Fails if waiting for the process fails.
    pub async fn kill(mut self) -> Result<()> {
        self.child.kill().await?;
        Ok(())
    }

    /// Sends a signal.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.child.id().context("mtad has already exited")?;
        if control::is_simulated() {
            return Ok(control::signal(pid, signal)?);
        }
        Ok(kill_process(Pid::from_raw(i32::try_from(pid)?).context("not a process id")?, signal)?)
    }

    /// The exit status; `None` while the process is running.
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be queried.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Errors
    ///
    /// Fails if the process does not exit in time, or exits with an error.
    pub async fn stop(mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = tokio::time::timeout(SWITCH_TIMEOUT, self.child.wait())
            .await
            .context("mtad did not stop in time")??;
        anyhow::ensure!(status.success(), "mtad exited with {status}");
        Ok(())
    }

    /// Runs `mtactl` against this node and returns its standard output.
    ///
    /// # Errors
    ///
    /// Fails if `mtactl` fails; the error contains its output.
    pub async fn mtactl(&self, arguments: &[&str]) -> Result<String> {
        mtactl(&self.directory, arguments).await
    }

    /// Runs `mtactl --json` against this node and returns the `data` of its output.
    ///
    /// # Errors
    ///
    /// Fails if `mtactl` fails.
    pub async fn json(&self, arguments: &[&str]) -> Result<Value> {
        json(&self.directory, arguments).await
    }

    /// Sends a GET request to the `health-listener` and returns the raw response: status line,
    /// headers and body.
    ///
    /// # Errors
    ///
    /// Fails if there is no such listener or it does not respond.
    pub async fn get_health(&self, path: &str) -> Result<String> {
        get(self.health.context("no health-listener is configured")?, path).await
    }

    /// Submits a short message with these header lines, each of which must end in a newline.
    ///
    /// # Errors
    ///
    /// Fails if the node does not accept it.
    pub async fn submit(&self, to: &str, headers: &str) -> Result<()> {
        let text = format!("{headers}Subject: x\n\nhello");
        submit(self.listeners[0], &[to], &text).await.map(drop)
    }

    /// Waits for the row with this type and recipient in the `acct` accounting files.
    ///
    /// # Errors
    ///
    /// Fails if the row does not appear in time.
    pub async fn row(&self, kind: &str, rcpt: &str) -> Result<Row> {
        self.find_row(rcpt, |row| row["type"] == kind && row["rcpt"] == rcpt).await
    }

    /// Waits for the first row that satisfies `wanted` in the `acct` accounting files.
    ///
    /// # Errors
    ///
    /// Fails if none appears in time; `what` describes the row in the error.
    pub async fn find_row(&self, what: &str, wanted: impl Fn(&Row) -> bool) -> Result<Row> {
        let found = eventually(what, async || {
            rows::read(&self.directory, "acct").ok()?.into_iter().find(&wanted)
        });
        found.await.with_context(|| format!("the node's log:\n{}", self.log()))
    }

    /// Waits until the log contains `text`. A separate thread writes it, so a line can appear after
    /// the effects of what it reports.
    ///
    /// # Errors
    ///
    /// Fails if the text does not appear in time.
    pub async fn wait_for_log(&self, text: &str) -> Result<()> {
        let found = eventually(text, async || self.log().contains(text).then_some(()));
        found.await.with_context(|| format!("the node's log:\n{}", self.log()))
    }

    /// The node's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("mtad.log")).unwrap_or_default()
    }
}

/// Runs `mtactl` against the node in `directory` and returns its standard output.
///
/// # Errors
///
/// Fails if `mtactl` fails or takes more than a minute; the error contains its output.
pub async fn mtactl(directory: &Path, arguments: &[&str]) -> Result<String> {
    mtactl_as(&program("mtactl"), directory, arguments).await
}

/// Like [`mtactl`], with another build of that program.
///
/// # Errors
///
/// As for [`mtactl`].
pub async fn mtactl_as(mtactl: &Path, directory: &Path, arguments: &[&str]) -> Result<String> {
    let words = arguments.join(" ");
    let asked = Command::new(mtactl)
        .arg("--socket")
        .arg(directory.join("mtad.sock"))
        .args(arguments)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(SWITCH_TIMEOUT, asked)
        .await
        .with_context(|| format!("mtactl {words} timed out"))??;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("mtactl {words} failed: {text}{errors}");
    }
    Ok(text)
}

/// Runs `mtactl --json` against the node in `directory` and returns the `data` of its output.
///
/// # Errors
///
/// As for [`mtactl`].
pub async fn json(directory: &Path, arguments: &[&str]) -> Result<Value> {
    let text = mtactl(directory, &[&["--json"], arguments].concat()).await?;
    Ok(serde_json::from_str::<Value>(&text)?["data"].take())
}

/// The path of one of this workspace's binaries. They are next to a running demo, and Cargo puts a
/// test into `build/PACKAGE/HASH/out` below them.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    let running = std::env::current_exe().unwrap_or_default();
    let build = running.ancestors().nth(4).filter(|it| it.ends_with("build"));
    let is_test = running.parent().is_some_and(|it| it.ends_with("out"));
    build.filter(|_| is_test).unwrap_or(&running).with_file_name(name)
}

/// Polls `probe` until it returns a value. Use it for things that a node does asynchronously.
///
/// # Errors
///
/// Fails after a minute; `what` describes the awaited condition in the error.
pub async fn eventually<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let began = tokio::time::Instant::now();
    let waiting = async {
        loop {
            if let Some(answer) = probe().await {
                return answer;
            }
            tokio::time::sleep((began.elapsed() / 5).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, waiting)
        .await
        .with_context(|| format!("timed out waiting for {what}"))
}
