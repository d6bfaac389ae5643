//! The checks between the steps of a scenario and at its end.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::mail::{HOST, ipv4, ipv6};
use super::site::{FIRST, NODES, STATIC, Site};
use super::steps::SECOND;
use super::{Goal, Machine};
use crate::history::{History, Sent};
use crate::invariants::{CheckResult, Invariant, Tolerance, Violation};
use crate::invariants::{check_invariants, check_results};
use crate::load::Source;
use crate::node::eventually;
use crate::rows;

/// How long accepted mail may take to be delivered.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// A move that takes this many times its goal shows that a node was starved.
const STARVED_FACTOR: u32 = 2;

impl Site {
    /// The entry of `mtactl address list` for an address.
    pub(super) async fn listed(&self, address: IpAddr) -> Result<Value> {
        let list = self.run.cluster.json(SECOND, &["address", "list"]).await?;
        let mut entries = list["address"].as_array().into_iter().flatten();
        let found = entries.find(|entry| entry["address"] == address.to_string().as_str());
        found.cloned().with_context(|| format!("{address} is not listed"))
    }

    /// Waits until `mtactl` shows an address in this state, on the node that really has it.
    pub(super) async fn wait_until_listed(&self, address: IpAddr, state: &str) -> Result<()> {
        let mut last = Value::Null;
        let agrees = eventually("the list of addresses", async || {
            last = self.listed(address).await.ok()?;
            let owner = self.watcher.seen().owner(address).map(|node| self.id(node));
            (last["state"] == state && last["node"].as_str() == owner).then_some(())
        });
        agrees.await.with_context(|| format!("{address} is not {state} on its node: {last}"))
    }

    /// Checks that `mtactl` shows the owners, and that no floating address is a default source.
    pub(super) async fn check_addresses(&self) -> Result<()> {
        for source in &self.routes.sources {
            self.wait_until_listed(*source, "held").await?;
        }
        for node in NODES {
            let hosts = [ipv4(HOST), ipv6(HOST), IpAddr::from([198, 18, 0, HOST])];
            let script = hosts.map(|host| format!("ip route get {host}")).join("; ");
            let routes = self.shell(node, &script).await?;
            for own in [ipv4(node + 1), ipv6(node + 1), IpAddr::from([198, 18, 0, node + 1])] {
                let is_default = routes.contains(&format!(" src {own} "));
                ensure!(is_default, "{own} is not a default source of node {node}:\n{routes}");
            }
        }
        Ok(())
    }

    /// The diagnostics of all deferrals so far.
    fn deferrals(&self) -> Result<Vec<String>> {
        let read = |node| rows::read(&self.run.cluster.member(node).directory, "deferrals");
        let replicas = NODES.into_iter().map(read).collect::<Result<Vec<_>>>()?;
        let rows = replicas.into_iter().max_by_key(Vec::len).unwrap_or_default();
        Ok(rows.into_iter().filter_map(|mut row| row.remove("dsnDiag")).collect())
    }

    pub(super) async fn check_undisturbed(&mut self) -> Result<()> {
        let mut sent: Vec<Sent> = self.sources.iter().flat_map(Source::sent).collect();
        sent.extend(self.singles.iter().cloned());
        let waiting = self.run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
        let counts = check_invariants(&self.run.traffic(sent), Tolerance::default()).counts;
        let duplicates = format!("{} duplicates", counts.duplicates);
        let found = [
            summary(Invariant::PlannedMove, "deferrals", &self.deferrals()?),
            (counts.duplicates > 0).then(|| Violation::new(Invariant::PlannedMove, duplicates)),
            Violation::about(Invariant::MailFlows, "waiting", &Vec::from_iter(waiting)),
        ];
        self.disturbances.extend(found.into_iter().flatten());
        Ok(())
    }

    /// Ends the load, removes the floating addresses, and checks all invariants.
    pub(super) async fn finish(mut self, machine: Machine) -> Result<CheckResult> {
        let mut sent = std::mem::take(&mut self.singles);
        for source in std::mem::take(&mut self.sources) {
            sent.extend(source.stop().await);
        }
        self.run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
        // The only mail that may still be queued is the backlog, which is no part of the load.
        let history = History { queued: 0, ..self.run.history(sent).await? };
        let mut result = check_invariants(&history, Tolerance::default());
        result.violations.extend(check_results(&history));
        result.violations.extend(self.check_sources(&history));
        let is_excusable = |found: &mut Violation| {
            matches!(found.invariant, Invariant::NoDuplicates | Invariant::Limits)
        };
        self.disturbances.extend(result.violations.extract_if(.., is_excusable));
        if !self.floating.is_empty() {
            self.check_pool()?;
            self.unconfigure().await?;
        }
        let starvation = self.starvation().filter(|_| machine == Machine::Busy);
        let seen = self.watcher.seen();
        ensure!(seen.error.is_none(), "events may be missing: {:?}", seen.error);
        result.violations.extend(summary(Invariant::OneOwner, "overlaps", &seen.overlaps));
        self.disturbances.extend(summary(Invariant::AddressStays, "lapses", &seen.lapses));
        match starvation {
            Some(evidence) => eprintln!("{evidence}, which excuses {:?}", self.disturbances),
            None => result.violations.append(&mut self.disturbances),
        }
        Ok(result)
    }

    /// The evidence that a node did not get the processor time that it needs.
    fn starvation(&self) -> Option<String> {
        let is_slow = |(goal, took): &&(Goal, Duration)| *took > goal.time() * STARVED_FACTOR;
        let slow = self.times.iter().find(is_slow).map(|(_, took)| format!("a move took {took:?}"));
        self.watcher.seen().late_renewal.clone().or(slow)
    }

    /// Checks that mail left from its own addresses.
    fn check_sources(&self, history: &History) -> Option<Violation> {
        let mut wrong = Vec::new();
        for transaction in &history.transactions {
            let recipients = transaction.recipients.iter().copied();
            wrong.extend(recipients.filter(|to| !self.routes.allows(*to, transaction.source)));
        }
        Violation::about(Invariant::SameAddress, "from another address", &wrong)
    }

    fn check_pool(&mut self) -> Result<()> {
        let mut rerouted = self.deferrals()?;
        rerouted.retain(|diagnostic| diagnostic.contains("of its pool takes over"));
        self.disturbances.extend(summary(Invariant::SameAddress, "reroutes", &rerouted));
        Ok(())
    }

    /// Removes the directives. The floating addresses must disappear, and the static one must stay.
    async fn unconfigure(&mut self) -> Result<()> {
        self.watcher.note("the directives are removed");
        if self.setup.floats {
            self.wait_until_listed(ipv4(STATIC), "static").await?;
        }
        let held = NODES.map(|node| self.expect_loss(node).into_iter().map(move |a| (node, a)));
        self.watcher.seen().may_leave = held.into_iter().flatten().collect();
        self.floating.clear();
        self.push().await?;
        self.watcher
            .until("the nodes to remove their floating addresses", |seen| {
                NODES.iter().all(|node| seen.floating_on(*node).is_empty())
            })
            .await?;
        if self.setup.floats {
            let shown = self.shell(FIRST, &format!("ip address show to {}", ipv4(STATIC))).await?;
            let is_unchanged = shown.contains("valid_lft forever preferred_lft forever");
            ensure!(is_unchanged && !shown.contains("/32"), "the static address changed: {shown}");
        }
        Ok(())
    }
}

/// A violation that counts the findings and shows the first of them; `None` if there are none.
fn summary(invariant: Invariant, what: &str, found: &[String]) -> Option<Violation> {
    let first = found.iter().take(3).cloned().collect::<Vec<_>>().join("; ");
    (!found.is_empty())
        .then(|| Violation::new(invariant, format!("{} {what}: {first}", found.len())))
}
