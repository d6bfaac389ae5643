//! Waits for cluster conditions: health, full redundancy, leadership and a clean audit.

use super::*;
use crate::node::eventually;

/// A replica counts as up to date if it lags by at most this many entries.
const MAX_LAG: u64 = 100;

impl Cluster {
    /// Why the cluster is unhealthy, or `None` if it is healthy. Healthy means that all running
    /// members are reachable and have the latest configuration, every group has a leader and all
    /// its replicas, and no replica lags.
    pub async fn health_problem(&self) -> Option<String> {
        if !self.plan.clustered {
            return None;
        }
        match self.status().await {
            Ok(status) => status.health_problem(&self.running_ids()),
            Err(error) => Some(format!("{error:#}")),
        }
    }

    pub(super) fn running_ids(&self) -> Vec<&str> {
        self.all_running().into_iter().map(|number| self.member(number).id.as_str()).collect()
    }

    /// Waits until the cluster is healthy.
    ///
    /// # Errors
    ///
    /// Fails after two minutes, with the reason why it is unhealthy.
    pub async fn wait_healthy(&self) -> Result<()> {
        let end = Instant::now() + HEALTH_TIMEOUT;
        loop {
            match self.health_problem().await {
                None => return Ok(()),
                Some(why) if Instant::now() > end => bail!("the cluster is not healthy: {why}"),
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until the cluster is healthy, every voter has applied everything that its leader has,
    /// and `cluster status` reports that any node can be lost. Under load, these conditions rarely
    /// hold at the same time.
    ///
    /// # Errors
    ///
    /// Fails after two minutes, with the condition that is not met.
    pub async fn wait_redundant(&self) -> Result<()> {
        let end = Instant::now() + HEALTH_TIMEOUT;
        loop {
            match self.check_redundant().await {
                Ok(()) => return Ok(()),
                Err(why) if Instant::now() > end => {
                    return Err(why.context("the cluster is not fully redundant"));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn check_redundant(&self) -> Result<()> {
        if let Some(why) = self.health_problem().await {
            bail!(why);
        }
        let status = self.status().await?;
        let behind = status.groups.iter().filter(|group| !group.is_caught_up);
        let behind: Vec<_> = behind.map(|group| &group.name).collect();
        ensure!(behind.is_empty(), "a voter is behind in {behind:?}");
        ensure!(status.can_lose_any > 0, "the status does not say that any node can be lost");
        Ok(())
    }

    /// Transfers the leadership of a group to a node, and waits until that node leads.
    ///
    /// # Errors
    ///
    /// Fails if the node is not the leader within a minute.
    pub async fn transfer(&self, group: &str, to: u8) -> Result<()> {
        let id = &self.member(to).id;
        eventually(&format!("{id} to lead {group}"), async || {
            // A transfer is refused during an election, and while the node catches up.
            let _ = self.mtactl_any(&["cluster", "transfer", group, id]).await;
            (self.leader(group).await.ok()? == to).then_some(())
        })
        .await
    }

    /// Gives each group its preferred leader now, so that none moves in the middle of a later command.
    ///
    /// # Errors
    ///
    /// Fails if the leaders still move after a minute.
    pub async fn settle_leaders(&self) -> Result<()> {
        eventually("the preferred leaders", async || {
            let balanced = self.json(self.running()?, &["cluster", "balance"]).await.ok()?;
            (balanced["moved"] == 0 && self.health_problem().await.is_none()).then_some(())
        })
        .await
    }

    /// Waits until a running node leads the group, and returns that node.
    ///
    /// # Errors
    ///
    /// Fails if there is no such leader within a minute.
    pub async fn wait_leader(&self, group: &str) -> Result<u8> {
        let runs = |node: &u8| self.all_running().contains(node);
        let leader = async || self.leader(group).await.ok().filter(runs);
        eventually(&format!("a leader of {group}"), leader).await
    }

    /// Waits until `mtactl audit` succeeds.
    ///
    /// # Errors
    ///
    /// Fails after a minute, with the audit's last output.
    pub async fn wait_audited(&self) -> Result<()> {
        let adds_up = async || self.mtactl_any(&["audit"]).await.ok();
        if eventually("the audit", adds_up).await.is_err() {
            self.mtactl_any(&["audit"]).await.context("the audit failed")?;
        }
        Ok(())
    }
}

impl Status {
    /// As [`Cluster::health_problem`], given the ids of the running nodes.
    #[must_use]
    pub fn health_problem(&self, running: &[&str]) -> Option<String> {
        for id in running {
            match self.members.iter().find(|member| member.id == **id) {
                None => return Some(format!("{id} is not a member")),
                Some(member) if !member.reachable => return Some(format!("{id} is unreachable")),
                Some(_) => {}
            }
        }
        let runs = |member: &&MemberStatus| running.contains(&member.id.as_str());
        let mut versions = self.members.iter().filter(runs).map(|m| (m.configuration, &m.id));
        let newest = versions.clone().max().map_or(0, |(version, _)| version);
        if let Some((version, id)) = versions.find(|(version, _)| *version != newest) {
            return Some(format!("{id} runs with configuration {version}, not {newest}"));
        }
        let wanted = running.len().min(3);
        self.groups.iter().find_map(|group| group_problem(group, running, wanted))
    }

    /// Names a running node that leads no partition although it should. With fewer than two
    /// partitions per node, some nodes may lead none.
    #[must_use]
    pub fn imbalance(&self, running: &[&str]) -> Option<String> {
        let partitions = self.groups.iter().filter(|group| group.name.starts_with('p')).count();
        let leads = |id: &str| self.led_by(id).iter().any(|group| group.starts_with('p'));
        let idle = running.iter().copied().find(|&id| !leads(id))?;
        (partitions >= 2 * running.len()).then(|| format!("{idle} leads no partition"))
    }
}

fn group_problem(group: &GroupStatus, running: &[&str], wanted: usize) -> Option<String> {
    let GroupStatus { name, leader, voters, lag, .. } = group;
    let Some(leader) = leader else { return Some(format!("{name} has no leader")) };
    if !running.contains(&leader.as_str()) {
        return Some(format!("{leader} leads {name} but is not running"));
    }
    let present = voters.iter().filter(|voter| running.contains(&voter.as_str())).count();
    if present < wanted {
        return Some(format!("{name} has {present} running voters, expected {wanted}"));
    }
    (*lag > MAX_LAG).then(|| format!("a replica of {name} lags by {lag}"))
}
