//! Runs the program behind `make playground` as a user would, and ends it with Ctrl-C.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use convoy_tests::node::{eventually, program};
use convoy_tests::programs::run;
use convoy_tests::rows;
use regex::Regex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// Sends SIGINT to a process group when dropped, as a terminal does on Ctrl-C.
struct CtrlC(Pid);

impl Drop for CtrlC {
    fn drop(&mut self) {
        // The group is gone if the playground has failed, which the test reports.
        let _ = kill_process_group(self.0, Signal::INT);
    }
}

fn captures(pattern: &str, text: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).expect("the pattern is valid");
    pattern.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// The local addresses of the TCP and UDP sockets of these processes.
async fn socket_addresses(pids: &[String]) -> Result<Vec<String>> {
    let sockets = run("ss", &["--tcp", "--udp", "--all", "--numeric", "--processes"]).await?;
    let is_ours = |line: &&str| pids.iter().any(|pid| line.contains(&format!("pid={pid},")));
    let local = |line: &str| line.split_whitespace().nth(4).map(str::to_owned);
    Ok(sockets.lines().filter(is_ours).filter_map(local).collect())
}

#[tokio::test]
async fn the_playground_delivers_throttles_and_bounces_on_loopback_until_ctrl_c() -> Result<()> {
    let mut command = Command::new(program("playground"));
    // On a busy machine, the steady traffic alone can be too slow to be throttled.
    command.arg("provider-defers");
    let mut child = command.process_group(0).stdout(Stdio::piped()).spawn()?;
    let pid = child.id().context("the playground has exited")?;
    let ctrl_c = CtrlC(Pid::from_raw(pid.try_into()?).context("no process id")?);
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let mut guide = String::new();
    while !guide.contains("Press Ctrl-C") {
        guide += &(lines.next_line().await?.with_context(|| guide.clone())? + "\n");
    }
    let directory = PathBuf::from(&captures("three nodes in (.*)", &guide)[0]);
    let mut pids = captures(r"process (\d+)", &guide);
    assert_eq!(pids.len(), 3, "{guide}");
    assert!(guide.contains("Runbook: docs/runbooks/provider-defers.md"), "{guide}");
    pids.push(pid.to_string());

    for reply in ["250 ", "451 4.7.650", "452 4.2.2", "550 5.1.1"] {
        let is_recorded = async || {
            let rows = rows::read(&directory.join("node0"), "acct").ok()?;
            rows.iter().any(|row| row["dsnDiag"].contains(reply)).then_some(())
        };
        eventually(reply, is_recorded).await?;
    }
    for url in captures(r"(http://\S+)", &guide) {
        let page = run("curl", &["--silent", "--fail", "--noproxy", "*", &url]).await?;
        assert!(page.contains("Overview"), "{page}");
    }
    let addresses = socket_addresses(&pids).await?;
    assert!(addresses.len() >= 13, "{addresses:?}");
    let is_loopback =
        |address: &String| address.starts_with("127.") || address.starts_with("[::1]");
    assert!(addresses.iter().all(is_loopback), "{addresses:?}");

    drop(ctrl_c);
    assert!(child.wait().await?.success());
    assert!(!directory.exists());
    assert!(pids.iter().all(|pid| !Path::new("/proc").join(pid).exists()));
    Ok(())
}
