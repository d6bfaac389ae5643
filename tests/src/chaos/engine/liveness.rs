//! Checks what must happen during a fault: roles move, mail flows, and the nodes keep running.

use super::*;

/// How long a healthy majority may take to accept new mail, and to deliver and account for all mail
/// up to that.
const FLOW_TIME: Duration = Duration::from_secs(30);

impl Engine<'_> {
    pub(super) fn healthy_majority(&self) -> Option<Vec<u8>> {
        healthy_majority(&self.faults, &self.trial.cluster.all())
    }

    /// Lets the current faults take effect. If a majority is healthy, it must do all the work.
    pub(super) async fn check(&mut self) -> Result<()> {
        let healthy = self.healthy_majority();
        if let Some(healthy) = &healthy {
            for (kind, node) in self.faults.clone() {
                self.check_hand_over(kind, node, healthy[0]).await;
            }
        }
        let duration = self.faults.iter().map(|(kind, _)| kind.min_duration()).max();
        sleep((self.since + duration.unwrap_or_default()).saturating_sub(self.trial.now())).await;
        let Some(healthy) = healthy else { return Ok(()) };
        if self.faults.iter().any(|(kind, _)| kind.is_backlog()) {
            return self.wait_full(&healthy).await;
        }
        self.check_flow(&healthy).await?;
        if !self.faults.is_empty() && self.faults.iter().all(|(kind, _)| kind.is_harmless()) {
            self.check_nothing_refused();
        }
        Ok(())
    }

    async fn check_hand_over(&mut self, kind: FaultKind, node: u8, observer: u8) {
        let Some((prefix, limit)) = kind.hand_over() else { return };
        let id = self.id(node);
        loop {
            let asked = self.trial.now().saturating_sub(self.since);
            let problem = match self.trial.cluster.status_of(observer).await {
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

    async fn check_flow(&mut self, healthy: &[u8]) -> Result<()> {
        let from = self.trial.now();
        // The recipients that were accepted until every healthy node had accepted a new message.
        let mut due = None;
        loop {
            let is_last_try = self.trial.now() > from + FLOW_TIME;
            self.check_exits()?;
            let sent = self.source.sent();
            let idle = healthy.iter().find(|node| !has_accepted(&sent, **node, from));
            let problem = match idle {
                Some(node) => Some(format!("node {node} has accepted no mail")),
                None => {
                    let due = due.get_or_insert_with(|| self.deliverable(&sent));
                    self.missing_rows(due, healthy)?
                }
            };
            match problem {
                None => return Ok(()),
                Some(problem) if is_last_try => {
                    self.violate(Invariant::MailFlows, &format!("after {FLOW_TIME:?}, {problem}"));
                    return Ok(());
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The accepted recipients, except those whose receiver defers all mail.
    fn deliverable(&self, sent: &[Sent]) -> Vec<Recipient> {
        let defers = self.faults.iter().any(|(kind, _)| *kind == FaultKind::Deferrals);
        let accepted = sent.iter().filter(|sent| sent.is_accepted()).flat_map(Sent::recipients);
        accepted.filter(|to| !defers || self.load.domain_of(*to) != DEFERRING).collect()
    }

    fn missing_rows(&self, due: &[Recipient], nodes: &[u8]) -> Result<Option<String>> {
        for node in nodes {
            let rows = test_run::read(&self.trial.cluster.member(*node).directory)?;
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
        let cluster = &mut self.trial.cluster;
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

fn has_accepted(sent: &[Sent], node: u8, from: At) -> bool {
    let mut attempts = sent.iter().flat_map(|sent| &sent.attempts);
    attempts.any(|n| n.node == node && n.dot > Some(from) && n.result == SubmitResult::Accepted)
}
