//! Checks what must happen during a fault: roles move, mail flows, and the nodes keep running.

use std::net::SocketAddr;

use super::*;
use crate::history::History;
use crate::simulation::control::metrics;

impl Engine<'_> {
    /// The faults that have begun and not ended, and a crash for each node that a step has stopped.
    fn active_faults(&self) -> Vec<(FaultKind, u8)> {
        let down =
            self.test_run.cluster.all_down().into_iter().map(|node| (FaultKind::Crash, node));
        self.faults.iter().copied().chain(down).collect()
    }

    /// What the rule demands now.
    pub(super) fn demands(&self) -> Demands {
        let receivers = self.test_run.receivers.iter().map(|to| Family::of(to.address.ip()));
        let families: Vec<_> = receivers.collect();
        let mut demands =
            rule::demands(&self.active_faults(), &self.test_run.cluster.all(), &families);
        if rule::exhausts_attempts(&self.faults) {
            demands.receivers.clear();
        } else if self.floating == Floating::Both && rule::breaks_only_tls(&self.faults) {
            demands.receivers.retain(|it| *it != mail::TLS_RECEIVER);
        }
        demands
    }

    /// How soon queued mail must leave now.
    fn delivery_time(&self) -> Duration {
        rule::delivery_time(&self.faults, self.floating == Floating::Both)
    }

    pub(super) fn has_healthy_majority(&self) -> bool {
        2 * self.demands().healthy.len() > self.test_run.cluster.all().len()
    }

    /// Notes that the faults have stopped changing, so that the rule applies from now on.
    pub(super) fn begin_period(&mut self) {
        self.end_period();
        let (from, faults, demands) = (self.test_run.now(), self.active_faults(), self.demands());
        let limit = self.delivery_time();
        self.periods.push(Period { from, until: At::MAX, faults, demands, limit });
    }

    /// Notes that the faults are about to change.
    pub(super) fn end_period(&mut self) {
        if let Some(period) = self.periods.last_mut() {
            period.until = period.until.min(self.test_run.now());
        }
    }

    /// Lets the current faults take effect, and keeps them until the cluster has done what the rule
    /// demands, or has run out of time.
    pub(super) async fn check(&mut self) -> Result<()> {
        let demands = self.demands();
        if self.has_healthy_majority() {
            for (kind, node) in self.faults.clone() {
                self.check_hand_over(kind, node, demands.healthy[0]).await;
            }
        }
        let duration = self.faults.iter().map(|(kind, _)| kind.min_duration()).max();
        sleep((self.since + duration.unwrap_or_default()).saturating_sub(self.test_run.now()))
            .await;
        if self.faults.iter().any(|(kind, _)| kind.is_backlog()) {
            if self.has_healthy_majority() {
                self.wait_full(&demands.healthy).await?;
            }
            return Ok(());
        }
        let from = self.test_run.now();
        self.check_flow(&demands).await?;
        if let Some(client) = self.listener.filter(|_| demands.accepts) {
            // `check_listener` reports a listener that takes too long.
            let end = from + LISTENER_TIME;
            while client.accepted().pop() < Some(from) && self.test_run.now() <= end {
                sleep(POLL_INTERVAL).await;
            }
        }
        if !self.faults.is_empty() && self.faults.iter().all(|(kind, _)| kind.is_harmless()) {
            self.check_nothing_refused();
        }
        Ok(())
    }

    async fn check_hand_over(&mut self, kind: FaultKind, node: u8, observer: u8) {
        let Some((prefix, limit)) = kind.hand_over() else { return };
        let id = self.id(node);
        loop {
            let asked = self.test_run.now().saturating_sub(self.since);
            let problem = match self.test_run.cluster.status_of(observer).await {
                Ok(status) => {
                    let groups = status.groups.iter().filter(|g| g.name.starts_with(prefix));
                    let kept = groups.filter(|g| g.leader.as_ref().is_none_or(|by| *by == id));
                    let kept: Vec<_> = kept.map(|group| &group.name).collect();
                    if kept.is_empty() {
                        return self.note(&format!("{id} has handed over after {asked:.1?}"));
                    }
                    format!("no other node than {id} leads {kept:?}")
                }
                Err(error) => format!("{error:#}"),
            };
            if asked > limit {
                return self.violate(Invariant::HandOver, &format!("after {limit:?}, {problem}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Each healthy node must accept new mail, and get the rows of all that can be delivered.
    async fn check_flow(&mut self, demands: &Demands) -> Result<()> {
        let (from, limit) = (self.test_run.now(), self.delivery_time());
        let healthy = &demands.healthy;
        // The recipients that were accepted until every healthy node had accepted a new message.
        let mut due = None;
        loop {
            self.check_exits()?;
            let (sent, waited) = (self.source.sent(), self.test_run.now().saturating_sub(from));
            let is_last_try = waited > limit && {
                let mail = Mail::of(&self.test_run.traffic(sent.clone()), self.load, &self.periods);
                waited > limit + mail.longest_backlog_time(from, limit)
            };
            let idle = healthy.iter().find(|node| !has_accepted(&sent, **node, from));
            let problem = match idle {
                Some(node) => Some(format!("node {node} has accepted no mail")),
                None => {
                    let due = due.get_or_insert_with(|| self.deliverable(&sent, demands));
                    if rule::can_fail_after_dot(&self.faults) {
                        let hit = self.test_run.receiver_log.hit_in_data();
                        due.retain(|to| !hit.contains_key(to));
                    }
                    self.missing_rows(due, healthy)?
                }
            };
            match problem {
                None => return Ok(()),
                Some(problem) if is_last_try => {
                    self.violate(Invariant::MailFlows, &format!("after {waited:.0?}, {problem}"));
                    return Ok(());
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The accepted recipients that the rule demands a result for.
    fn deliverable(&self, sent: &[Sent], demands: &Demands) -> Vec<Recipient> {
        let accepted = sent.iter().filter(|sent| sent.is_accepted()).flat_map(Sent::recipients);
        accepted.filter(|to| demands.receivers.contains(&self.load.domain_of(*to))).collect()
    }

    /// The leader and the term of every group.
    pub(super) async fn leaders(&self) -> Result<Vec<String>> {
        let groups = self.test_run.cluster.status().await?.groups.into_iter();
        Ok(groups
            .map(|g| format!("{} {} {}", g.name, g.leader.unwrap_or_default(), g.term))
            .collect())
    }

    pub(super) async fn check_same_leaders(&mut self) -> Result<()> {
        let now = self.leaders().await?;
        let pairs = self.noted_leaders.iter().zip(&now);
        let moved: Vec<_> = pairs.filter(|(before, now)| before != now).collect();
        if !moved.is_empty() {
            let what = format!("group, leader and term, before and now: {moved:?}");
            self.violate(Invariant::NothingMoves, &what);
        }
        self.noted_leaders = now;
        Ok(())
    }

    /// Checks that no node has judged itself unfit for another node's fault. Only a simulation
    /// has no other faults than the injected ones: a real machine can starve any node.
    pub(super) async fn check_bystanders(&mut self) -> Result<()> {
        if !is_simulated() {
            return Ok(());
        }
        let faults: Vec<_> = self.periods.iter().flat_map(|it| it.faults.clone()).collect();
        let cluster = &self.test_run.cluster;
        for node in rule::bystanders(&faults, &cluster.all()) {
            let port = cluster.node(node)?.health.context("no health-listener")?.port();
            let address = SocketAddr::new(cluster.topology.address(node), port);
            self.violations.extend(rule::check_bystander(node, &metrics(address).await?));
        }
        Ok(())
    }

    fn missing_rows(&self, due: &[Recipient], nodes: &[u8]) -> Result<Option<String>> {
        for node in nodes {
            let rows = test_run::read(&self.test_run.cluster.member(*node).directory)?;
            let finished: HashSet<Recipient> = rows.iter().map(|row| row.recipient).collect();
            let mut by_domain = BTreeMap::<&str, usize>::new();
            for to in due.iter().filter(|to| !finished.contains(*to)) {
                *by_domain.entry(&self.load.domains[self.load.domain_of(*to)]).or_default() += 1;
            }
            if !by_domain.is_empty() {
                return Ok(Some(format!("node {node} lacks the rows of {by_domain:?}")));
            }
        }
        Ok(None)
    }

    fn check_nothing_refused(&mut self) {
        let sent = self.source.sent();
        let attempts = sent.iter().flat_map(|sent| &sent.attempts).filter(|n| n.ended > self.since);
        let failed = attempts.map(|n| n.result).filter(|result| *result != SubmitResult::Accepted);
        let failed: Vec<_> = failed.collect();
        if let Some(first) = failed.first() {
            let what = format!("{} submissions failed, the first with {first:?}", failed.len());
            self.violate(Invariant::MailFlows, &what);
        }
    }

    /// Fails if a node has exited, unless another program has filled its disk.
    pub(super) fn check_exits(&mut self) -> Result<()> {
        let cluster = &mut self.test_run.cluster;
        for node in cluster.all_running() {
            if cluster.has_ended(node)? && !self.faults.contains(&(FaultKind::FilledDisk, node)) {
                let errors =
                    std::fs::read_to_string(cluster.member(node).directory.join("stderr"))?;
                bail!("node {node} has exited: {}", errors.trim());
            }
        }
        Ok(())
    }
}

/// Applies the rule to the ordinary load in each period. The last period lasts until `end`.
pub(super) fn check_delivery(
    periods: &[Period],
    history: &History,
    load: &Load,
    end: At,
) -> Vec<Violation> {
    let mail = Mail::of(history, load, periods);
    let check = |period: &Period| {
        let period = Period { until: period.until.min(end), ..period.clone() };
        period.check_delivery(&mail)
    };
    periods.iter().filter_map(check).collect()
}

/// Applies the rule to the floating listener in each period. The last period lasts until `end`.
pub(super) fn check_listener(periods: &[Period], accepted: &[At], end: At) -> Vec<Violation> {
    let check = |period: &Period| {
        let period = Period { until: period.until.min(end), ..period.clone() };
        period.check_listener(accepted, LISTENER_TIME)
    };
    periods.iter().filter_map(check).collect()
}

fn has_accepted(sent: &[Sent], node: u8, from: At) -> bool {
    let mut attempts = sent.iter().flat_map(|sent| &sent.attempts);
    attempts.any(|n| n.node == node && n.dot > Some(from) && n.result == SubmitResult::Accepted)
}
