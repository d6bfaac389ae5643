//! Runs the planner on the leader of `meta`, and carries out an operator's moves on any node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::retry::Retry;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_proto::waves::{EndCause, Wave};
use convoy_state::api::put_wave;
use convoy_state::floating::{MoveError, Mover};
use convoy_state::health::{Hindrance, Job, Judgement};
use convoy_state::meta::floating::{Assignments, Batch};
use convoy_state::meta::model::{ChangeOutcome, Member, MemberLifecycle};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::super::plan::{self, Condition, Held, Inputs, Node, Planner};
use super::super::protocol::SILENCE;
use super::super::reports::Report;
use super::{Driver, State, log};
use crate::egress::is_source_address;

/// The interval between the planner's passes.
const PLAN_INTERVAL: Duration = Duration::from_millis(250);
/// How long `meta` may take to apply a batch.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often an operator's move is computed, if the assignments keep changing meanwhile.
const ATTEMPTS: u32 = 4;

/// What the planner knows about a member. `is_silent` applies if there is no report.
fn node(
    (id, member): (&NodeId, &Member),
    report: Option<&Report>,
    is_silent: bool,
    digest: u32,
    assignments: &Assignments,
) -> Node {
    let is_removing = member.standing == MemberLifecycle::Removing;
    let condition = match report {
        None if is_silent => Condition::Silent,
        None => Condition::Healthy,
        Some(_) if is_removing => Condition::Removing,
        Some(report) if report.is_stopping => Condition::Stopping,
        Some(report) if report.is_drained => Condition::Drained,
        Some(_) => Condition::Healthy,
    };
    let static_addresses = match report {
        Some(report) => Arc::clone(&report.statics),
        None if is_silent && !is_removing => {
            // The machine keeps its static addresses while `mtad` is down. Those that only
            // listeners use are not among its source addresses.
            let stored = assignments.iter().filter(|(_, one)| one.is_static && one.node == *id);
            let stored = stored.map(|(address, _)| address);
            Arc::new(stored.chain(&member.egress_addresses).copied().collect())
        }
        None => Arc::default(),
    };
    Node {
        name: member.name.clone(),
        condition,
        is_current: report.is_some_and(|report| report.config_digest == digest),
        candidate_for: report.map(|report| Arc::clone(&report.candidate)).unwrap_or_default(),
        static_addresses,
        hindered: BTreeMap::new(),
    }
}

/// The floating addresses for which `node` cannot accept or send mail. An address that is no source
/// address is taken to be one for clients.
fn hindered(config: &Config, judgement: &Judgement, node: NodeId) -> BTreeMap<IpAddr, Hindrance> {
    let jobs = [Job::Accept, Job::Send { is_ipv6: false }, Job::Send { is_ipv6: true }];
    let [accept, ipv4, ipv6] = jobs.map(|job| judgement.hindrance(node, job));
    if accept.is_none() && ipv4.is_none() && ipv6.is_none() {
        return BTreeMap::new();
    }
    let worst = |address: &IpAddr| {
        let is_source = is_source_address(config, *address);
        let mut listened = config.listeners.iter().map(|listener| listener.address.ip());
        let has_clients = !is_source || listened.any(|on| on == *address || on.is_unspecified());
        let send = if address.is_ipv4() { &ipv4 } else { &ipv6 };
        let both = [accept.as_ref().filter(|_| has_clients), send.as_ref().filter(|_| is_source)];
        Some((*address, both.into_iter().flatten().max_by_key(|one| one.is_total)?.clone()))
    };
    config.floating.addresses.keys().filter_map(worst).collect()
}

/// Whether a node that has `loaded` may plan while the shared configuration is at `version`. After
/// refusing that version, it still plans for the addresses that it knows. If it knows none, it has
/// no reports either, and would take every assignment for obsolete.
const fn may_plan(loaded: &ActiveConfigVersion, version: u64, has_addresses: bool) -> bool {
    loaded.version >= version || (loaded.tried >= version && has_addresses)
}

impl State {
    /// The group and the node of each chosen hold.
    pub(super) fn held_groups(&self, is_chosen: impl Fn(&Held) -> bool) -> Vec<(String, NodeId)> {
        let named = |it: &Held| Some((self.config.group_of(it.address)?.name.to_string(), it.node));
        self.planner.held.iter().filter(|it| is_chosen(it)).filter_map(named).collect()
    }
}

impl Driver {
    pub(super) async fn keep_planning(&self, in_force: watch::Receiver<ActiveConfigVersion>) {
        let (mut view, mut assignments) = (self.live.watch(), self.assignments.clone());
        // Only for its log: a failover must not wait for the end of a pause.
        let mut retry = Retry::default();
        loop {
            let is_idle = view.borrow_and_update().addresses.is_empty();
            if is_idle && assignments.borrow_and_update().assignments.is_empty() {
                tokio::select! {
                    Ok(()) = view.changed() => continue,
                    Ok(()) = assignments.changed() => continue,
                    else => return,
                }
            }
            let loaded = in_force.borrow().clone();
            let is_planner = self.is_planner(&loaded);
            let held = self.holds().into_iter().map(|it| it.1).collect();
            let batch = self.with_inputs(|planner, now, inputs, is_informed| {
                planner.observe(now, inputs);
                planner.held = held;
                (is_planner && is_informed).then(|| planner.plan(now, inputs))?
            });
            if let Some(batch) = batch {
                retry.note("assign floating addresses", self.propose(batch).await);
            }
            sleep(PLAN_INTERVAL).await;
        }
    }

    /// The holds on floating addresses that are active or armed.
    fn holds(&self) -> Vec<(Wave, Held)> {
        let (waves, now) = (Arc::clone(self.cluster.borrow().waves()), Timestamp::now().0);
        let held = |wave: &Wave| {
            let origin = wave.origin().filter(|it| it.node != 0)?;
            let (address, node) = (origin.source.parse().ok()?, NodeId(origin.node));
            let (is_active, is_trial) = (wave.is_active(now), wave.is_trial);
            let counts = is_active || wave.is_armed(now) && wave.end_cause() != EndCause::Released;
            counts.then(|| (wave.clone(), Held { address, node, is_active, is_trial }))
        };
        waves.iter().filter_map(held).collect()
    }

    /// Ends the holds that would undo an operator's move.
    async fn overrule(&self, is_named: impl Fn(&Held) -> bool) -> Result<(), MoveError> {
        for (wave, _) in self.holds().iter().filter(|(_, it)| it.is_active && is_named(it)) {
            let ended = wave.recovered(EndCause::Released, Timestamp::now().0);
            if !matches!(timeout(TIMEOUT, put_wave(&*self.deps.meta, ended)).await, Ok(Ok(Some(_))))
            {
                return Err(MoveError::Unavailable(format!(
                    "cannot end wave {}: try again",
                    wave.id
                )));
            }
        }
        Ok(())
    }

    /// Whether `address` is held on `node`, or that node cannot deliver what others can.
    #[must_use]
    pub fn has_failed_on(&self, address: IpAddr, node: NodeId) -> bool {
        let (holds, config) = (self.holds(), self.deps.config.load());
        let group = |address| config.floating.group_of(address).map(|it| &it.name);
        holds
            .iter()
            .any(|(_, it)| it.is_active && it.node == node && group(it.address) == group(address))
            || self.deps.meta.health().judgement(self.me.node).is_cut_off(node, address.is_ipv6())
    }

    /// Whether this node leads `meta` and has a configuration with which it may plan.
    fn is_planner(&self, loaded: &ActiveConfigVersion) -> bool {
        let version = self.cluster.borrow().configuration.as_ref().map_or(0, |it| it.version);
        let config = self.deps.config.load();
        may_plan(loaded, version, !config.floating.is_empty())
            && !config.is_part
            && self.deps.meta.leader(GroupId::META) == Some(self.me.node)
    }

    /// Calls `decide` with the planner's inputs, and with whether they can be trusted. They cannot
    /// just after this node has started, has been paused or has been cut off, because a member
    /// then seems silent or isolated without being so.
    fn with_inputs<T>(
        &self,
        decide: impl FnOnce(&mut Planner, Instant, Inputs<'_>, bool) -> T,
    ) -> T {
        let cluster = Arc::clone(&self.cluster.borrow());
        let alone = cluster.members.is_empty().then(|| Member {
            name: self.deps.config.load().server.host_name.clone(),
            ..Member::default()
        });
        let members = || cluster.members.iter().chain(alone.iter().map(|it| (&self.me.node, it)));
        let assignments = Arc::clone(&self.assignments.borrow().assignments);
        let judgement = self.deps.meta.health().judgement(self.me.node);
        let (mut state, now) = (self.state.lock(), monotonic());
        let State { owner, reports, planner, config, digest, .. } = &mut *state;
        let contact = owner.holder.in_contact_since(now);
        let has_listened = contact.is_some_and(|since| now >= since + SILENCE);
        let is_heard = |id: &NodeId| reports.get(*id).is_some_and(|report| !report.is_isolated);
        let is_informed = config.is_empty()
            || has_listened
            || (contact.is_some() && members().all(|(id, _)| is_heard(id)));
        let described = |member @ (id, _): (&NodeId, &Member)| {
            let node = node(member, reports.get(*id), has_listened, *digest, &assignments);
            (*id, Node { hindered: hindered(&self.deps.config.load(), &judgement, *id), ..node })
        };
        let nodes = members().map(described).collect();
        let inputs = Inputs { config, nodes: &nodes, assignments: &assignments };
        decide(planner, now, inputs, is_informed)
    }

    /// Returns whether `meta` has applied the batch.
    async fn propose(&self, batch: Batch) -> Result<bool, MoveError> {
        let mut moves: BTreeMap<NodeId, Vec<IpAddr>> = BTreeMap::new();
        batch.moves().for_each(|(address, node)| moves.entry(node).or_default().push(address));
        let unavailable = |why: &str| MoveError::Unavailable(format!("meta is unavailable: {why}"));
        let outcome = timeout(TIMEOUT, self.deps.meta.assign_addresses(batch)).await;
        let outcome = outcome.map_err(|_| unavailable("it has not answered in time"))?;
        if outcome.map_err(|error| unavailable(&error.to_string()))? == ChangeOutcome::Refused {
            return Ok(false);
        }
        for (node, addresses) in moves {
            info!("assigned floating address {} to {node}", log::list(&addresses));
        }
        Ok(true)
    }

    /// Proposes the batch that `decide` computes, and returns its moves.
    async fn change(
        &self,
        decide: impl Fn(Inputs<'_>) -> Result<Batch, String>,
    ) -> Result<BTreeMap<IpAddr, NodeId>, MoveError> {
        let mut obstacle = "";
        for _ in 0..ATTEMPTS {
            let decided =
                self.with_inputs(|_, _, inputs, is_informed| is_informed.then(|| decide(inputs)));
            obstacle = "this node has not heard from a majority of the cluster";
            if let Some(batch) = decided.transpose().map_err(MoveError::Refused)? {
                let moves = batch.moves().collect();
                if batch.changes.is_empty() || self.propose(batch).await? {
                    return Ok(moves);
                }
                obstacle = "the addresses are being reassigned";
            }
            sleep(SILENCE / 3).await;
        }
        Err(MoveError::Unavailable(format!("{obstacle}: try again")))
    }
}

impl Mover for Driver {
    fn move_group(&self, group: Arc<str>, node: NodeId) -> BoxFuture<'_, Result<(), MoveError>> {
        Box::pin(async move {
            let decide = |inputs: Inputs<'_>| match inputs.config.find(&group) {
                Some(group) => plan::move_group(inputs, group, node),
                None => Err(format!("{group} is no floating address or group")),
            };
            let config = self.deps.config.load_full();
            let is_own =
                |it: &Held| config.floating.group_of(it.address).is_some_and(|it| it.name == group);
            self.overrule(|it| it.node == node && is_own(it)).await?;
            self.change(decide).await.map(drop)
        })
    }

    fn rebalance(&self) -> BoxFuture<'_, Result<BTreeMap<IpAddr, NodeId>, MoveError>> {
        Box::pin(async {
            self.overrule(|_| true).await?;
            self.change(|inputs| Ok(plan::rebalance(inputs))).await
        })
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::floating::Assignment;

    use super::super::super::protocol::Addresses;
    use super::*;

    #[test]
    fn a_silent_member_keeps_its_static_addresses_until_it_is_being_removed() {
        let [source, listener, leased, foreign] = [1, 2, 3, 4].map(|n| IpAddr::from([10, 0, 0, n]));
        let on = |node, is_static| Assignment { is_static, ..Assignment::to(NodeId(node)) };
        let assignments = [(listener, on(1, true)), (leased, on(1, false)), (foreign, on(2, true))];
        let assignments = Assignments::from(assignments);
        for (standing, expected) in [
            (MemberLifecycle::Active, Addresses::from([source, listener])),
            (MemberLifecycle::Removing, Addresses::new()),
        ] {
            let member =
                Member { standing, egress_addresses: [source].into(), ..Member::default() };
            let node = node((&NodeId(1), &member), None, true, 0, &assignments);
            assert_eq!((node.condition, &*node.static_addresses), (Condition::Silent, &expected));
        }
    }

    #[test]
    fn a_leader_with_an_older_configuration_plans_only_for_addresses_that_it_keeps() {
        let table =
            [(5, 5, false, true), (4, 4, true, false), (4, 5, true, true), (4, 5, false, false)];
        for (version, tried, has_addresses, expected) in table {
            let loaded = ActiveConfigVersion { version, tried, refused: String::new() };
            assert_eq!(may_plan(&loaded, 5, has_addresses), expected, "{version} {tried}");
        }
    }
}
