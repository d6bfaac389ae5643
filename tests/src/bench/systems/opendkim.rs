//! OpenDKIM, the milter that signs for Postfix.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tokio::process::Command;

use super::process::ServerProcess;
use crate::bench::campaign::SENDER_DOMAIN;
use crate::node::eventually;
use crate::signature::SELECTOR;

/// The path of the binary in Debian's package.
pub(super) const PROGRAM: &str = "/usr/sbin/opendkim";

/// Starts OpenDKIM, and returns it with the path of its socket. It only signs, logs nothing, holds
/// its one key in memory, and listens on a Unix socket, which is faster than TCP.
pub(super) async fn start(directory: &Path, key: &Path) -> Result<(ServerProcess, PathBuf)> {
    let (config, socket) = (directory.join("opendkim.conf"), directory.join("opendkim.sock"));
    let text = format!(
        "Mode s\nBackground no\nSyslog no\nUMask 000\nSocket local:{}\nDomain {SENDER_DOMAIN}\n\
         Selector {SELECTOR}\nKeyFile {}\nRequireSafeKeys no\nCanonicalization relaxed/relaxed\n",
        socket.display(),
        key.display()
    );
    std::fs::write(&config, text)?;
    let mut command = Command::new(PROGRAM);
    command.arg("-x").arg(config);
    let process = ServerProcess::spawn(command, directory)?;
    let listens = async || socket.exists().then_some(());
    eventually("OpenDKIM", listens).await.with_context(|| process.output_text())?;
    Ok((process, socket))
}
