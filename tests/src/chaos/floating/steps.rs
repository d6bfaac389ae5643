//! The steps in which Convoy moves addresses: faults and planned moves.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::sleep;

use super::mail::home_addresses;
use super::site::{FIRST, LISTENER_PORT, NODES, Site};
use super::{Fault, Goal, Role, Step};
use crate::invariants::{Invariant, Violation};
use crate::node::eventually;
use crate::shim::Hang;

/// The node to which addresses are moved on purpose.
pub(super) const SECOND: u8 = 1;
/// Long enough for the cluster to consider a node failed, or to move an address to it.
const FLAP_TIME: Duration = Duration::from_secs(3);
/// Longer than a witness keeps a promise.
const HANG_TIME: Duration = Duration::from_secs(6);

impl Site {
    pub(super) async fn execute(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Fail(fault, role) => self.fail(fault, role).await,
            Step::Flap(times) => self.flap(times).await,
            Step::HungDisks => self.hang_disks().await,
            Step::Move => self.move_first_addresses().await,
            Step::Drain => self.drain().await,
            Step::Stop => self.stop().await,
            Step::Undisturbed => self.check_undisturbed().await,
            Step::CloudTrouble => self.cloud_trouble().await,
            Step::PinnedAddress => self.pinned_address().await,
            Step::ForbiddenAddress => self.forbidden_address().await,
            Step::Conflict => self.conflict().await,
            Step::Migrate => self.migrate().await,
            Step::NonlocalBind => self.nonlocal_bind().await,
            Step::OutsideMove => self.outside_move().await,
            Step::Keepalived => self.keepalived().await,
        }?;
        let mut seen = self.watcher.seen();
        seen.may_leave.clear();
        seen.faulty = None;
        Ok(())
    }

    /// Expects a node to lose its floating addresses, and returns them.
    pub(super) fn expect_loss(&self, node: u8) -> Vec<IpAddr> {
        let mut seen = self.watcher.seen();
        let addresses = seen.floating_on(node);
        seen.may_leave = addresses.iter().map(|address| (node, *address)).collect();
        addresses
    }

    /// Runs `mtactl address move` until the address, with its group, is on the node. Returns the
    /// command's last error: it refuses a node that has just returned or does not answer in time.
    pub(super) async fn move_address(&self, address: IpAddr, to: u8) -> Result<Option<String>> {
        let arguments = ["address", "move", &address.to_string(), self.id(to)];
        let mut refusal = None;
        let moved = eventually("the move", async || {
            self.expect_move(address);
            let done = self.run.cluster.mtactl(to, &arguments).await;
            done.map_err(|error| refusal = Some(format!("{error:#}"))).ok()?;
            (self.watcher.seen().owner(address) == Some(to)).then_some(())
        });
        moved.await.with_context(|| format!("{address} to node {to}: {refusal:?}"))?;
        Ok(refusal)
    }

    /// Records what went wrong in a planned move, which only a starved node would excuse.
    pub(super) fn record_troubles(&mut self, troubles: impl IntoIterator<Item = String>) {
        let violation = |what| Violation::new(Invariant::PlannedMove, what);
        self.disturbances.extend(troubles.into_iter().map(violation));
    }

    /// Expects the owner of an address to lose it, and any address of the same group.
    pub(super) fn expect_move(&self, address: IpAddr) {
        let mut seen = self.watcher.seen();
        let Some(owner) = seen.owner(address) else { return };
        let homes = NODES.map(home_addresses);
        let is_in_group = |other: &IpAddr| match homes.iter().find(|home| home.contains(other)) {
            Some(home) => home.contains(&address),
            None => homes[0].contains(&address),
        };
        let group = seen.floating_on(owner).into_iter().filter(is_in_group);
        seen.may_leave.extend(group.map(|address| (owner, address)));
    }

    pub(super) async fn wait_for_owner(&self, address: IpAddr, node: u8) -> Result<()> {
        let what = format!("node {node} to have {address}");
        self.watcher.until(&what, |seen| seen.owner(address) == Some(node)).await
    }

    /// Returns each address to the node on which it began, so that every node has some.
    pub(super) async fn arrange(&self) -> Result<()> {
        for node in NODES {
            for address in home_addresses(node) {
                let is_home = self.watcher.seen().owner(address) == Some(node);
                if !is_home {
                    self.move_address(address, node).await?;
                }
            }
        }
        self.check_addresses().await
    }

    async fn fail(&mut self, fault: Fault, role: Role) -> Result<()> {
        self.arrange().await?;
        let leader = if role == Role::Leader { FIRST } else { SECOND };
        self.run.cluster.transfer("meta", leader).await?;
        self.mail_flows().await?;
        let addresses = self.expect_loss(FIRST);
        let from = self.run.now();
        self.begin(fault).await?;
        let took = self.wait_for_takeover(&addresses).await?.saturating_sub(from);
        let goal = self.setup.many.map_or(Goal::Failover, |_| Goal::ManyFailover);
        self.watcher.note(&format!("mail leaves from all addresses again after {took:.2?}"));
        self.times.push((goal, took));
        self.submit_to_floating_listeners().await?;
        self.limited_mail_flows().await?;
        self.check_addresses().await?;
        self.end(fault).await?;
        self.run.cluster.wait_healthy().await?;
        self.mail_flows().await
    }

    pub(super) async fn begin(&mut self, fault: Fault) -> Result<()> {
        self.watcher.note(&format!("{fault:?} begins"));
        self.watcher.seen().faulty = Some(FIRST);
        // Other nodes send through the faulty one, so its fault can affect any session.
        self.run.begin_fault(&format!("{fault:?}"), None, fault == Fault::Freeze);
        let cluster = &mut self.run.cluster;
        match fault {
            Fault::Kill => cluster.kill(FIRST).await.map(drop),
            Fault::Freeze => cluster.pause(FIRST).map(drop),
            Fault::Partition => cluster.topology.network()?.partition(&[FIRST], &NODES[1..]),
        }
    }

    pub(super) async fn end(&mut self, fault: Fault) -> Result<()> {
        self.watcher.note(&format!("{fault:?} ends"));
        let cluster = &mut self.run.cluster;
        match fault {
            Fault::Kill => cluster.restart(FIRST).await,
            Fault::Freeze => cluster.resume(FIRST),
            Fault::Partition => cluster.topology.network()?.heal(),
        }?;
        self.run.end_faults();
        Ok(())
    }

    /// Waits until other nodes have these addresses and mail has left from those that send any.
    /// Returns when that was.
    pub(super) async fn wait_for_takeover(&self, addresses: &[IpAddr]) -> Result<Duration> {
        self.watcher
            .until("other nodes to have the first node's addresses", |seen| {
                addresses.iter().all(|address| seen.owner(*address).is_some_and(|n| n != FIRST))
            })
            .await?;
        let mut done = self.run.now();
        for source in self.routes.sources.iter().filter(|source| addresses.contains(source)) {
            let left = self.watcher.seen().left.get(source).copied();
            let left = left.with_context(|| format!("{source} never left its node"))?;
            let arrived = self.mail_from(*source, left).await?;
            self.watcher.note(&format!("mail from {source} arrived at {arrived:.2?}"));
            done = done.max(arrived);
        }
        Ok(done)
    }

    async fn submit_to_floating_listeners(&mut self) -> Result<()> {
        if !self.setup.floats {
            return Ok(());
        }
        for address in home_addresses(FIRST) {
            self.submit(self.single(address, SocketAddr::new(address, LISTENER_PORT))).await?;
        }
        Ok(())
    }

    /// The node has no address, but is the preferred one for some. The watcher reports any move.
    async fn flap(&mut self, times: u8) -> Result<()> {
        for _ in 0..times {
            self.begin(Fault::Freeze).await?;
            sleep(FLAP_TIME).await;
            self.end(Fault::Freeze).await?;
            self.run.cluster.wait_healthy().await?;
            sleep(FLAP_TIME).await;
        }
        self.mail_flows().await
    }

    async fn hang_disks(&mut self) -> Result<()> {
        self.arrange().await?;
        self.watcher.note("all disks hang");
        self.run.begin_fault("hung disks", None, false);
        for node in NODES {
            self.run.cluster.control(node)?.hang(Hang::SyncsAndWrites, "")?;
        }
        sleep(HANG_TIME).await;
        // A disk that recovers first may rightly attract the listeners' addresses.
        let held = NODES.map(|node| self.expect_loss(node).into_iter().map(move |it| (node, it)));
        self.watcher.seen().may_leave = held.into_iter().flatten().collect();
        self.watcher.note("the disks respond again");
        for node in NODES {
            self.run.cluster.control(node)?.release()?;
        }
        sleep(HANG_TIME).await;
        self.run.cluster.wait_healthy().await?;
        self.run.end_faults();
        self.mail_flows().await
    }

    async fn move_first_addresses(&mut self) -> Result<()> {
        self.arrange().await?;
        for address in home_addresses(FIRST) {
            let refusal = self.move_address(address, SECOND).await?;
            self.record_troubles(refusal);
        }
        self.submit_to_floating_listeners().await?;
        self.mail_flows().await
    }

    async fn drain(&mut self) -> Result<()> {
        self.arrange().await?;
        let addresses = self.expect_loss(FIRST);
        let drained = self.run.cluster.mtactl(SECOND, &["cluster", "drain", self.id(FIRST)]).await;
        self.record_troubles(drained.err().map(|error| format!("{error:#}")));
        self.check_first_node_is_empty().await?;
        self.wait_for_takeover(&addresses).await?;
        self.submit_to_floating_listeners().await?;
        self.run.cluster.mtactl(SECOND, &["cluster", "undrain", self.id(FIRST)]).await?;
        self.run.cluster.wait_healthy().await
    }

    /// Asks the kernel, because the watcher may be behind.
    async fn check_first_node_is_empty(&mut self) -> Result<()> {
        let remaining = self.shell(FIRST, "ip -oneline address show deprecated").await?;
        self.record_troubles(remaining.lines().map(|line| format!("the node still has {line}")));
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.arrange().await?;
        let addresses = self.expect_loss(FIRST);
        self.run.cluster.terminate(FIRST).await?;
        self.check_first_node_is_empty().await?;
        self.wait_for_takeover(&addresses).await?;
        self.submit_to_floating_listeners().await?;
        self.run.cluster.restart(FIRST).await?;
        self.run.cluster.wait_healthy().await
    }
}
