//! One `sh` on another machine, which reads commands and files from its standard input. So the
//! remote shell needs no quoting, and `ip netns exec` serves as well as `ssh`.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The start of the line that ends a command's output. The exit status follows.
const END: &str = "convoy-bench-status";
/// How long a command, the copy of a file, or the shell's exit may take.
const TIMEOUT: Duration = Duration::from_secs(120);
const ENDED: &str = "the remote shell has ended";

/// A running shell. Dropping it closes its input, so that it cleans up and exits by itself.
#[derive(Debug)]
pub(in crate::bench) struct Shell {
    /// The id of the local process.
    pub(in crate::bench) process: u32,
    login: String,
    /// `None` once a command has been left unfinished.
    session: Mutex<Option<Session>>,
}

#[derive(Debug)]
struct Session {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Shell {
    /// Runs `remote_shell login sh`. Its error messages go to this process's standard error.
    pub(super) fn start(remote_shell: &str, login: &str) -> Result<Self> {
        let mut words = remote_shell.split_whitespace();
        let program = words.next().context("--remote-shell is empty")?;
        let mut child = Command::new(program)
            .args(words)
            .args([login, "sh"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {program}"))?;
        let process = child.id().context(ENDED)?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).context(ENDED)?;
        let session = Mutex::new(Some(Session { child, input, output: BufReader::new(output) }));
        Ok(Self { process, login: login.to_owned(), session })
    }

    /// Runs a script and returns its output. Its variables and its working directory persist.
    pub(in crate::bench) async fn run(&self, script: &str) -> Result<String> {
        let request = format!("{{ {script}\n}} </dev/null 2>&1; printf '\\n{END} %s\\n' $?\n");
        self.exchange(request.as_bytes()).await
    }

    /// Writes a file in the shell's working directory.
    pub(in crate::bench) async fn upload(&self, name: &str, content: &[u8]) -> Result<()> {
        // The content follows only when the shell has read the command, because it reads ahead.
        // After a failure the shell must exit, or it would run the rest of the content.
        let copy = format!("head -c {} >{} || exit 1", content.len(), quoted(name));
        self.exchange(format!("echo {END} 0; {copy}; echo {END} 0\n").as_bytes()).await?;
        self.exchange(content).await.map(drop).with_context(|| format!("cannot copy {name}"))
    }

    async fn exchange(&self, request: &[u8]) -> Result<String> {
        let host = || format!("host {}", self.login);
        let mut slot = self.session.lock().await;
        let mut session = slot.take().context(ENDED).with_context(host)?;
        let reply = timeout(TIMEOUT, session.exchange(request)).await;
        let (succeeded, output) = reply.context("no answer").flatten().with_context(host)?;
        *slot = Some(session);
        ensure!(succeeded, "{}: {}", host(), output.trim());
        Ok(output)
    }

    /// Closes the shell's input and waits until it has exited.
    pub(super) async fn close(&self) {
        let session = self.session.lock().await.take();
        let Some(Session { mut child, input, .. }) = session else { return };
        drop(input);
        if timeout(TIMEOUT, child.wait()).await.is_err() {
            eprintln!("bench: host {} is still removing its files", self.login);
        }
    }
}

impl Session {
    /// Sends a request. Returns whether it succeeded, and its output.
    async fn exchange(&mut self, request: &[u8]) -> Result<(bool, String)> {
        self.input.write_all(request).await.context(ENDED)?;
        let (mut output, mut bytes) = (String::new(), Vec::new());
        while self.output.read_until(b'\n', &mut bytes).await? > 0 {
            let line = String::from_utf8_lossy(&bytes).into_owned();
            if let Some(status) = line.strip_prefix(END) {
                return Ok((status.trim() == "0", output));
            }
            output += &line;
            bytes.clear();
        }
        bail!(ENDED)
    }
}

/// A text as one word of the shell.
pub(in crate::bench) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
