//! The steps that follow the how-to, with its own commands and configurations.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use super::mail::{home_addresses, ipv4};
use super::site::{FIRST, NODES, Site, with_prefix};
use super::{Fault, shell};
use crate::node::{eventually, program};

/// The last octet of a floating address that another machine has too.
const CONFLICTING: u8 = 120;

/// The text of the code block that follows the line `<!-- test: NAME -->`.
fn block(name: &str) -> Result<String> {
    let path = crate::package_directory().join("../docs/how-to/floating-addresses.md");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let rest = text.split_once(&format!("<!-- test: {name} -->\n```"));
    let code = rest.and_then(|(_, rest)| rest.split_once('\n')?.1.split_once("```"));
    Ok(code.with_context(|| format!("the how-to has no block {name}"))?.0.to_owned())
}

impl Site {
    /// Runs commands on a node as its operator would.
    async fn operate(&self, node: u8, commands: &str) -> Result<()> {
        let socket = self.run.cluster.member(node).directory.join("mtad.sock");
        let (mtactl, socket) = (program("mtactl"), socket.display());
        let function = format!("mtactl() {{ '{}' --socket '{socket}' \"$@\"; }}", mtactl.display());
        self.shell(node, &format!("{function}\n{commands}")).await.map(drop)
    }

    pub(super) async fn migrate(&mut self) -> Result<()> {
        self.floating = block("migrate-config")?;
        for [_, ipv6] in NODES.map(home_addresses) {
            self.floating += &format!("floating-address {ipv6}\n");
        }
        std::fs::write(self.directory.join("cluster.conf"), self.configuration())?;
        self.operate(FIRST, &block("migrate-push")?).await?;
        for source in &self.routes.sources {
            self.wait_until_listed(*source, "static").await?;
        }
        let (hand_over, example) = (block("migrate-handover")?, ipv4(101));
        for node in NODES {
            for address in home_addresses(node) {
                let command = hand_over.replace(&with_prefix(example), &with_prefix(address));
                let option = if address.is_ipv6() { " noprefixroute" } else { "" };
                self.operate(node, &format!("{}{option}", command.trim_end())).await?;
            }
        }
        self.check_addresses().await?;
        self.expect_move(example);
        let moved = self.operate(FIRST, &block("migrate-move")?).await;
        self.record_troubles(moved.err().map(|error| format!("{error:#}")));
        self.mail_flows().await
    }

    /// Gives a floating address to the receivers' machine as well.
    pub(super) async fn conflict(&mut self) -> Result<()> {
        let (address, before) = (ipv4(CONFLICTING), self.floating.clone());
        self.floating += &format!("floating-address {address}\n");
        self.push().await?;
        self.wait_until_listed(address, "held").await?;
        let status = self.run.cluster.mtactl(FIRST, &["cluster", "status"]).await?;
        ensure!(status.contains("Floating addresses: "), "the status has no addresses:\n{status}");
        shell(&format!("ip address add {address}/32 dev lo")).await?;
        let mut report = String::new();
        let found = eventually("the doctor to find the conflict", async || {
            let run = self.run.cluster.mtactl(FIRST, &["doctor"]).await;
            report = run.unwrap_or_else(|error| format!("{error:#}"));
            report.contains(&format!("answers for {address}")).then_some(())
        });
        found.await.with_context(|| report.clone())?;
        shell(&format!("ip address del {address}/32 dev lo")).await?;
        self.watcher.seen().may_leave.extend(NODES.map(|node| (node, address)));
        self.floating = before;
        self.push().await?;
        self.watcher.until("the address to be removed", |seen| seen.owner(address).is_none()).await
    }

    pub(super) async fn keepalived(&mut self) -> Result<()> {
        let address = ipv4(101);
        self.watcher.seen().foreign = Some(address);
        self.run.begin_fault("keepalived", None, false);
        self.shell(FIRST, &format!("ip address del {} dev eth0", with_prefix(address))).await?;
        let first = self.start_keepalived(FIRST)?;
        self.wait_for_owner(address, FIRST).await?;
        let others = [self.start_keepalived(1)?, self.start_keepalived(2)?];
        self.mail_flows().await?;

        self.begin(Fault::Kill).await?;
        stop(first).await?;
        self.wait_for_takeover(&[address]).await?;
        self.end(Fault::Kill).await?;
        self.run.cluster.wait_healthy().await?;
        self.mail_flows().await?;
        self.programs.extend(others);
        Ok(())
    }

    fn start_keepalived(&self, node: u8) -> Result<Child> {
        let path = |extension| self.directory.join(format!("keepalived{node}.{extension}"));
        let priority = format!("priority {}", 150 - 10 * node);
        std::fs::write(path("conf"), block("keepalived")?.replace("priority 150", &priority))?;
        let log = std::fs::File::create(path("log"))?;
        let mut command = self.command(node, "keepalived");
        command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"]);
        for (option, file) in [("--use-file", "conf"), ("--pid", "pid"), ("--vrrp_pid", "vrrp")] {
            command.arg(option).arg(path(file));
        }
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
    }
}

/// Sends SIGTERM, upon which keepalived removes its address, and waits for the exit.
async fn stop(mut keepalived: Child) -> Result<()> {
    let pid = keepalived.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    kill_process(pid.context("keepalived has exited")?, Signal::TERM)?;
    keepalived.wait().await?;
    Ok(())
}
