//! The queue's implementation of the meta group and Raft group interfaces: cluster metadata,
//! leadership and placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::{
    EntryFilter, SelectedEntries, Suppression, SuppressionEdit, SuppressionPage,
};
use convoy_proto::storage::command::Kind;
use convoy_state::api::{ListsUnreadable, Meta, Peers, RaftGroups, ReportError};
use convoy_state::command::Draft;
use convoy_state::floating::FloatingAddresses;
use convoy_state::health::MachineHealth;
use convoy_state::machine::{CommandResult, MachineError, Row, Table};
use convoy_state::meta::apply::{configuration, keys, warm_up};
use convoy_state::meta::floating::AppliedAssignments;
use convoy_state::meta::model::tls::TlsDay;
use convoy_state::meta::model::warm_up::{Hold, WarmUp};
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, Configuration, Placement};
use convoy_state::meta::{actions, suppression};
use convoy_state::model::{MoveProgress, RaftGroupStatus};
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::dequeue::report_error;
use crate::proposer::AckWhen;
use crate::queue::Queue;
use crate::raft::membership;

/// The cluster listener address of each member.
pub(crate) fn addresses(cluster: &Cluster) -> BTreeMap<NodeId, String> {
    let members = cluster.members.iter();
    members.map(|(node, member)| (*node, member.address.clone())).collect()
}

/// Spawns the task that keeps the peer addresses in sync with the cluster metadata.
pub(crate) fn follow_addresses(queue: &Queue) -> JoinHandle<()> {
    let (mut cluster, peers) = (queue.meta.cluster.clone(), queue.peers.clone());
    tokio::spawn(async move {
        loop {
            peers.learn(&addresses(&cluster.borrow_and_update()));
            if cluster.changed().await.is_err() {
                return;
            }
        }
    })
}

impl Queue {
    /// The connections to other nodes.
    #[must_use]
    pub fn peers(&self) -> Arc<dyn Peers> {
        Arc::clone(&self.peers)
    }

    /// The condition of this node's machine and of the others.
    #[must_use]
    pub fn health(&self) -> Arc<MachineHealth> {
        Arc::clone(&self.health)
    }

    /// The voters of the meta group according to this node's log, whether or not that membership
    /// is committed: one set, or two during joint consensus.
    #[must_use]
    pub fn meta_voters(&self) -> Vec<BTreeSet<NodeId>> {
        match self.groups.get(&GroupId::META).map(|group| group.figures()) {
            Some(status) if status.joint.is_empty() => vec![status.voters],
            Some(status) => status.joint,
            None => Vec::new(),
        }
    }
}

impl Meta for Queue {
    fn me(&self) -> NodeId {
        self.node
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.meta.cluster.clone()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        Box::pin(async move { Ok(self.change_at(change).await?.0) })
    }

    fn change_at(
        &self,
        change: Change,
    ) -> BoxFuture<'_, Result<(ChangeOutcome, u64), ReportError>> {
        Box::pin(async move {
            let (result, index) = self.propose_command(Kind::Cluster(change.0)).await?;
            Ok((result.map_or(ChangeOutcome::Refused, Into::into), index))
        })
    }

    fn propose_command(
        &self,
        command: Kind,
    ) -> BoxFuture<'_, Result<(Option<CommandResult>, u64), ReportError>> {
        Box::pin(async move {
            let level = self.meta.cluster.borrow().level;
            let Some(draft) = Draft::meta(command, level) else { return Ok((None, 0)) };
            let receipt = self.propose(GroupId::META, draft, AckWhen::Applied).await;
            let receipt = receipt.map_err(report_error)?;
            Ok((receipt.answer, receipt.at.index))
        })
    }

    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>> {
        Box::pin(self.read(GroupId::META, move |state| configuration::read(state.view(), version)))
    }

    fn configuration_parts(&self) -> BoxFuture<'_, BTreeMap<Bytes, u64>> {
        Box::pin(self.read(GroupId::META, |state| configuration::part_sizes(state.view())))
    }

    fn tls_days(&self, from: (u32, String), limit: usize) -> BoxFuture<'_, Vec<TlsDay>> {
        Box::pin(self.meta_rows((keys::tls_day(from.0, &from.1), keys::tls_days_end()), limit))
    }

    fn warm_ups(&self) -> BoxFuture<'_, Vec<WarmUp>> {
        // No limit is needed: the state machine bounds the number of these rows.
        Box::pin(self.meta_rows(keys::warm_ups(), usize::MAX))
    }

    fn warm_up_holds(&self) -> BoxFuture<'_, Vec<Hold>> {
        // A warm-up has at most one such row.
        Box::pin(self.meta_rows(warm_up::hold_keys(), usize::MAX))
    }

    fn suppressions_of(
        &self,
        tenant: String,
        address: String,
    ) -> BoxFuture<'_, Result<Vec<Suppression>, ListsUnreadable>> {
        let now = self.now();
        Box::pin(self.read_lists(move |view| suppression::entries(view, &tenant, &address, now)))
    }

    fn erased_name(
        &self,
        address: String,
    ) -> BoxFuture<'_, Result<Option<String>, ListsUnreadable>> {
        Box::pin(self.read_lists(move |view| suppression::hashed::of_erased(view, &address)))
    }

    fn suppression_page(
        &self,
        tenant: String,
        after: String,
        limit: usize,
    ) -> BoxFuture<'_, Result<SuppressionPage, ListsUnreadable>> {
        let now = self.now();
        Box::pin(self.read_lists(move |view| suppression::page(view, &tenant, &after, limit, now)))
    }

    fn select_suppressions(
        &self,
        tenant: String,
        filter: EntryFilter,
        after: String,
        limit: usize,
    ) -> BoxFuture<'_, Result<SelectedEntries, ListsUnreadable>> {
        let now = self.now();
        Box::pin(self.read_lists(move |view| {
            suppression::select(view, &tenant, &filter, &after, limit, now)
        }))
    }

    fn preview_suppressions(
        &self,
        edit: SuppressionEdit,
    ) -> BoxFuture<'_, Result<u64, ListsUnreadable>> {
        let (directory, now) = (self.meta.cluster.borrow().directory.clone(), self.now());
        Box::pin(self.read_lists(move |view| suppression::preview(view, &directory, edit, now)))
    }

    fn actions(&self, request: ActionsRequest) -> BoxFuture<'_, Option<ActionsReply>> {
        Box::pin(
            async move { self.read_lists(move |view| actions::find(view, &request)).await.ok() },
        )
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.leader_of(group)
    }

    fn health(&self) -> Arc<MachineHealth> {
        Arc::clone(&self.health)
    }

    fn assignments(&self) -> watch::Receiver<AppliedAssignments> {
        self.meta.assignments.clone()
    }

    fn floating(&self) -> Arc<FloatingAddresses> {
        Arc::clone(&self.floating)
    }
}

impl Queue {
    /// Decodes the meta group's rows in a range of keys. Yields none if that fails.
    async fn meta_rows<T>(&self, (from, to): (Vec<u8>, Vec<u8>), limit: usize) -> Vec<T>
    where
        T: Message + Default + Send + 'static,
    {
        let found = self.read(GroupId::META, move |state| {
            let rows = state.rows(Table::State, &from, &to, limit)?;
            let read = |row: &Row| T::decode(row.value.as_slice());
            let all = rows.iter().map(read).collect::<Result<Vec<_>, _>>();
            all.map(Some).map_err(|e| MachineError::Inconsistent(e.to_string()))
        });
        found.await.unwrap_or_default()
    }
}

impl RaftGroups for Queue {
    fn figures(&self) -> Vec<RaftGroupStatus> {
        self.groups.values().map(|group| self.tracked_figures(group)).collect()
    }

    fn successors(&self, group: GroupId) -> Vec<NodeId> {
        let figures = self.groups.get(&group).map(|group| self.tracked_figures(group));
        figures.map(|figures| membership::successors(self.node, &figures)).unwrap_or_default()
    }

    fn move_to(
        &self,
        group: GroupId,
        placement: Placement,
    ) -> BoxFuture<'_, Result<MoveProgress, String>> {
        Box::pin(async move {
            let group = self.groups.get(&group).ok_or_else(|| format!("no group {group} here"))?;
            group.move_to(&placement, &self.tracked_figures(group)).await
        })
    }

    fn retire(&self, group: GroupId) -> bool {
        self.index.retire(group)
    }

    fn resume(&self, group: GroupId) {
        self.index.resume(group);
    }

    fn transfer(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let group = self.groups.get(&group).ok_or_else(|| format!("no group {group} here"))?;
            group.transfer(to).await
        })
    }

    fn health(&self) -> Arc<MachineHealth> {
        Arc::clone(&self.health)
    }
}
