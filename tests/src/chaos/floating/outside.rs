//! The steps in which another program manages the addresses.

use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};

use super::checks::DELIVERY_TIMEOUT;
use super::mail::{delayed, home_addresses, stalled_receiver};
use super::site::{FIRST, NODES, Site, add_static, with_prefix};
use super::steps::SECOND;
use super::{Goal, shell};
use crate::node::eventually;

/// Longer than any scenario waits, in milliseconds.
const STALL: u64 = 600_000;

impl Site {
    /// Lets every node bind any address, which must not make it believe that it has the address.
    pub(super) async fn nonlocal_bind(&mut self) -> Result<()> {
        let script = "for v in 4 6; do echo 1 > /proc/sys/net/ipv$v/ip_nonlocal_bind; done";
        for node in NODES {
            self.shell(node, script).await?;
            self.run.cluster.mtactl(node, &["reload"]).await?;
        }
        for listener in self.run.cluster.listeners() {
            for source in self.routes.sources.clone() {
                self.submit(self.single(source, listener)).await?;
            }
        }
        let waiting = self.run.wait_for_rows(&self.singles, DELIVERY_TIMEOUT).await;
        ensure!(waiting.is_empty(), "{} messages were not delivered", waiting.len());
        Ok(())
    }

    pub(super) async fn outside_move(&mut self) -> Result<()> {
        for address in home_addresses(FIRST) {
            self.move_by_hand(address, FIRST, SECOND).await?;
            self.move_by_hand(address, SECOND, FIRST).await?;
        }
        self.mail_flows().await
    }

    /// Moves a static address while one of its connections waits for the reply to a message.
    async fn move_by_hand(&mut self, address: IpAddr, from: u8, to: u8) -> Result<()> {
        let number = stalled_receiver(address);
        self.stall_connection(address, number).await?;
        let stalled = self.run.now();
        self.watcher.seen().may_leave.insert((from, address));
        self.watcher.note(&format!("{address} is moved to node {to}"));
        self.run.begin_fault("outside move", None, false);
        self.shell(from, &format!("ip address del {} dev eth0", with_prefix(address))).await?;
        self.shell(to, &add_static(address)).await?;
        // This stands for the announcement that a program such as keepalived sends.
        shell(&format!("ip neighbour flush to {address}")).await?;
        let moved = self.run.now();
        self.submit(self.single(address, self.run.cluster.member(FIRST).smtp)).await?;
        let took = self.mail_from(address, moved).await?.saturating_sub(moved);
        self.watcher.note(&format!("mail leaves from {address} again after {took:.2?}"));
        self.times.push((Goal::OutsideMove, took));
        let connections = format!("ss -Htnoi state established src '[{address}]'");
        let mut open = String::new();
        eventually("the former owner to close its connections", async || {
            open = self.shell(from, &connections).await.ok()?;
            open.is_empty().then_some(())
        })
        .await
        .with_context(|| format!("node {from} still has {open}"))?;
        eventually("the stalled message to be sent again", async || {
            self.run.receiver_log.first_accepted(stalled, |t| t.receiver == number)
        })
        .await?;
        self.run.end_faults();
        Ok(())
    }

    /// Sends a message from `address` to which the receiver does not reply.
    async fn stall_connection(&mut self, address: IpAddr, number: u8) -> Result<()> {
        let (index, now) = (usize::from(number), self.run.now());
        self.run.receivers[index].set_policy(delayed(STALL, STALL));
        let mut load = self.single(address, self.run.cluster.member(FIRST).smtp);
        load.domains = vec![self.run.receivers[index].domain.clone()];
        self.submit(load).await?;
        eventually("the message that stalls", async || {
            self.run.receiver_log.first_accepted(now, |t| t.receiver == number)
        })
        .await?;
        self.run.receivers[index].set_policy(delayed(0, 0));
        Ok(())
    }
}
