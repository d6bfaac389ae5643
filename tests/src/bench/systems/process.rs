//! Runs a foreground server as a child process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::node::eventually;

/// How long the server may take to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A running server. Dropping it kills its whole process group, so that leftover children take no
/// CPU time from the next run.
#[derive(Debug)]
pub(super) struct ServerProcess {
    child: Child,
    group: Pid,
    output: PathBuf,
}

impl ServerProcess {
    /// Starts the server with its output in a file in `directory`, and waits until it listens.
    pub(super) async fn start(
        command: Command,
        directory: &Path,
        listener: SocketAddr,
    ) -> Result<Self> {
        let program = Self::spawn(command, directory)?;
        let listens = async || TcpStream::connect(listener).await.ok();
        eventually("the server", listens).await.with_context(|| program.output_text())?;
        Ok(program)
    }

    /// Starts the server with its output in a file in `directory`.
    pub(super) fn spawn(mut command: Command, directory: &Path) -> Result<Self> {
        let output = directory.join("output");
        let file = std::fs::File::create(&output)?;
        let child = command
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {:?}", command.as_std().get_program()))?;
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        Ok(Self { child, group: group.context("the server has no process id")?, output })
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// The server's output so far.
    pub(super) fn output_text(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Sends SIGTERM, then SIGKILL if the server does not exit in time.
    pub(super) async fn stop(mut self) -> Result<()> {
        kill_process(self.group, Signal::TERM)?;
        if tokio::time::timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            self.child.kill().await?;
        }
        Ok(())
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // Usually the group is already gone.
        let _ = kill_process_group(self.group, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn stopping_a_server_also_kills_its_children() -> Result<()> {
        let (directory, ours) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0").await?);
        let address = ours.local_addr()?;
        // The server's child keeps a connection open for as long as it lives.
        let child = format!("echo; exec sleep 600) >/dev/tcp/127.0.0.1/{}", address.port());
        let mut command = Command::new("bash");
        command.args(["-c", &format!("({child} & wait")]);
        let program = ServerProcess::start(command, directory.path(), address).await?;
        let mut held = loop {
            let (mut stream, _) = ours.accept().await?;
            if stream.read_u8().await.is_ok() {
                break stream;
            }
        };
        program.stop().await?;
        assert_eq!(tokio::time::timeout(STOP_TIMEOUT, held.read(&mut [0])).await??, 0);
        Ok(())
    }
}
