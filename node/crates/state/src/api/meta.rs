//! Cluster metadata and the control of Raft groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::{
    EntryFilter, OptionsChange, SelectedEntries, Suppression, SuppressionChange, SuppressionEdit,
    SuppressionPage,
};
use convoy_proto::shaping::{ScopedUpdate, ScopedUpdates};
use convoy_proto::storage::command::Kind;
use convoy_proto::webhooks::WebhookChange;
use futures_util::future::BoxFuture;

use super::delivery::ReportError;
use super::suppressions::ListsUnreadable;
use crate::floating::FloatingAddresses;
use crate::health::MachineHealth;
use crate::machine::CommandResult;
use crate::meta::floating::{AppliedAssignments, Batch};
use crate::meta::model::tls::TlsDay;
use crate::meta::model::warm_up::{DayChange, Hold, WarmUp};
use crate::meta::model::{Change, ChangeOutcome, Cluster, Configuration, Placement};
use crate::meta::suppression::TenantOutcome;
use crate::model::{MoveProgress, RaftGroupStatus};

/// A command in progress, which yields its result and its log index.
type Proposed<'a, T> = BoxFuture<'a, Result<(T, u64), ReportError>>;

/// The interface for reading and changing the cluster metadata held by the meta group.
pub trait Meta: Send + Sync + 'static {
    /// The id of this node.
    fn me(&self) -> NodeId;

    /// Watches the cluster metadata as applied on this node.
    fn cluster(&self) -> tokio::sync::watch::Receiver<Arc<Cluster>>;

    /// Proposes a change through the meta group's leader, which may be another node. Resolves when
    /// the leader has applied it; this node may apply it slightly later.
    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>>;

    /// Like `change`, but also returns the log index of the change. The default implementation
    /// returns index 0.
    fn change_at(&self, change: Change) -> Proposed<'_, ChangeOutcome> {
        Box::pin(async move { Ok((self.change(change).await?, 0)) })
    }

    /// Like `change_at`, for any command of the meta group. Below the level of the command's
    /// feature, and in the default, nothing is proposed and there is no result.
    fn propose_command(&self, _command: Kind) -> Proposed<'_, Option<CommandResult>> {
        Box::pin(std::future::ready(Ok((None, 0))))
    }

    /// Reads a version of the shared configuration, including its files.
    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>>;

    /// Reads the active version. It lacks its files only if the store cannot be read.
    fn active_configuration(&self) -> BoxFuture<'_, Option<Configuration>> {
        let active = self.cluster().borrow().configuration.clone();
        Box::pin(async move {
            match active? {
                large if large.files.is_empty() => {
                    self.configuration(large.version).await.or(Some(large))
                }
                whole => Some(whole),
            }
        })
    }

    /// The sizes of the stored parts of large configurations, by hash. The default knows none.
    fn configuration_parts(&self) -> BoxFuture<'_, BTreeMap<Bytes, u64>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }

    /// Returns the TLS report counters in order of day and domain, starting at the given pair; at
    /// most `limit` rows. The default implementation returns none.
    fn tls_days(&self, _from: (u32, String), _limit: usize) -> BoxFuture<'_, Vec<TlsDay>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns the warm-up counters of each cold virtual MTA and domain. The default implementation
    /// returns none.
    fn warm_ups(&self) -> BoxFuture<'_, Vec<WarmUp>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns the last hold of each warm-up. The default implementation returns none.
    fn warm_up_holds(&self) -> BoxFuture<'_, Vec<Hold>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns the unexpired suppression entries for an address: the tenant's, then the global one.
    /// The default implementation fails.
    fn suppressions_of(
        &self,
        _tenant: String,
        _address: String,
    ) -> BoxFuture<'_, Result<Vec<Suppression>, ListsUnreadable>> {
        Box::pin(std::future::ready(Err(ListsUnreadable)))
    }

    /// Returns the hashed name of a normalised address, if it was erased. The default knows none.
    fn erased_name(
        &self,
        _address: String,
    ) -> BoxFuture<'_, Result<Option<String>, ListsUnreadable>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns up to `limit` unexpired entries of a suppression list, whose addresses follow
    /// `after`. The default implementation fails.
    fn suppression_page(
        &self,
        _tenant: String,
        _after: String,
        _limit: usize,
    ) -> BoxFuture<'_, Result<SuppressionPage, ListsUnreadable>> {
        Box::pin(std::future::ready(Err(ListsUnreadable)))
    }

    /// Like `suppression_page`, for the entries that match a filter.
    fn select_suppressions(
        &self,
        _tenant: String,
        _filter: EntryFilter,
        _after: String,
        _limit: usize,
    ) -> BoxFuture<'_, Result<SelectedEntries, ListsUnreadable>> {
        Box::pin(std::future::ready(Err(ListsUnreadable)))
    }

    /// Returns the number of entries that an edit would add or change. The default implementation
    /// fails.
    fn preview_suppressions(
        &self,
        _edit: SuppressionEdit,
    ) -> BoxFuture<'_, Result<u64, ListsUnreadable>> {
        Box::pin(std::future::ready(Err(ListsUnreadable)))
    }

    /// Reads the action log as this node has applied it; `None` if it cannot be read, as in the
    /// default implementation.
    fn actions(&self, _request: ActionsRequest) -> BoxFuture<'_, Option<ActionsReply>> {
        Box::pin(std::future::ready(None))
    }

    /// The leader of `group`, as far as this node knows.
    fn leader(&self, group: GroupId) -> Option<NodeId>;

    /// The time to use for shared state. Fakes override it.
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    /// The condition of this node's machine and of the others. The default has no reports.
    fn health(&self) -> Arc<MachineHealth> {
        Arc::default()
    }

    /// Watches the assignments of floating addresses as applied on this node. The default has none.
    fn assignments(&self) -> tokio::sync::watch::Receiver<AppliedAssignments> {
        tokio::sync::watch::channel(AppliedAssignments::default()).1
    }

    /// Where the floating addresses are. The default has none.
    fn floating(&self) -> Arc<FloatingAddresses> {
        Arc::default()
    }

    // Shorthands for `propose_command`. A new command needs none.

    /// Proposes a hold of a warm-up quota, and returns whether it was stored. The default does not.
    fn hold_warm_up(&self, hold: Hold) -> BoxFuture<'_, Result<bool, ReportError>> {
        let proposed = self.propose_command(Kind::HoldWarmUp(hold));
        Box::pin(async move { Ok(proposed.await?.0 == Some(CommandResult::Done)) })
    }

    /// Like `change_at`, for the day of a warm-up. Yields the previous day, or 0 if the warm-up had
    /// not begun. Refused below format 4, and by the default.
    fn set_warm_up_day(&self, change: DayChange) -> Proposed<'_, ChangeOutcome> {
        outcome(self.propose_command(Kind::SetWarmUpDay(change)))
    }

    /// Like `change`, for the assignments of floating addresses. The default refuses the batch.
    fn assign_addresses(&self, batch: Batch) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        let proposed = outcome(self.propose_command(Kind::AssignAddresses((&batch).into())));
        Box::pin(async move { Ok(proposed.await?.0) })
    }

    /// Like `change_at`, for the scoped controllers of adaptive shaping. Yields the number of
    /// updates that were not stale. Refused below format 3, and by the default.
    fn shape_scoped(&self, updates: Vec<ScopedUpdate>) -> Proposed<'_, ChangeOutcome> {
        outcome(self.propose_command(Kind::ShapeScoped(ScopedUpdates { updates })))
    }

    /// Like `change_at`, for webhooks. Yields the number of edits that were valid. Refused below
    /// format 3, and by the default.
    fn change_webhooks(&self, change: WebhookChange) -> Proposed<'_, ChangeOutcome> {
        outcome(self.propose_command(Kind::ChangeWebhooks(change)))
    }

    /// Like `change_at`, for objects together with their options. Refused below format 3, and by
    /// the default.
    fn change_options(&self, change: OptionsChange) -> Proposed<'_, ChangeOutcome> {
        outcome(self.propose_command(Kind::ChangeOptions(change)))
    }

    /// Like `change_at`, for a tenant's change of its own suppression list. Fails below format 3,
    /// and in the default.
    fn suppress_as_tenant(&self, change: SuppressionChange) -> Proposed<'_, TenantOutcome> {
        list_outcome(self.propose_command(Kind::SuppressAsTenant(change)))
    }

    /// Like `change_at`, for an import or a removal by filter. Fails below format 3, and in the
    /// default.
    fn edit_suppressions(&self, edit: SuppressionEdit) -> Proposed<'_, TenantOutcome> {
        list_outcome(self.propose_command(Kind::EditSuppressions(edit)))
    }
}

fn outcome(proposed: Proposed<'_, Option<CommandResult>>) -> Proposed<'_, ChangeOutcome> {
    Box::pin(async move {
        let (result, index) = proposed.await?;
        Ok((result.map_or(ChangeOutcome::Refused, Into::into), index))
    })
}

fn list_outcome(proposed: Proposed<'_, Option<CommandResult>>) -> Proposed<'_, TenantOutcome> {
    Box::pin(async move {
        let (result, index) = proposed.await?;
        Ok((result.ok_or(ReportError::LostLeadership)?.into(), index))
    })
}

impl From<CommandResult> for ChangeOutcome {
    fn from(result: CommandResult) -> Self {
        match result {
            CommandResult::Done => Self::Done,
            CommandResult::Number(number) | CommandResult::Changed(number) => Self::Number(number),
            CommandResult::Refused
            | CommandResult::Stored(_)
            | CommandResult::Repeated(_)
            | CommandResult::Piece(_) => Self::Refused,
        }
    }
}

/// The interface through which the placement controller manages this node's Raft groups.
pub trait RaftGroups: Send + Sync + 'static {
    /// The status of every group on this node.
    fn figures(&self) -> Vec<RaftGroupStatus>;

    /// The voters that could take over `group` immediately, if this node leads it: they have
    /// responded recently and their logs are up to date.
    fn successors(&self, group: GroupId) -> Vec<NodeId>;

    /// As the leader of `group`, makes one membership change towards `placement`.
    fn move_to(
        &self,
        group: GroupId,
        placement: Placement,
    ) -> BoxFuture<'_, Result<MoveProgress, String>>;

    /// Stops taking new work from `group` before a leadership transfer. Returns false if this node
    /// was not taking work from the group anyway, because it is not the leader or was only just
    /// elected.
    fn retire(&self, group: GroupId) -> bool;

    /// Resumes taking work from `group`, if this node still leads it.
    fn resume(&self, group: GroupId);

    /// Starts a leadership transfer of `group` to `to`, without waiting for the result.
    fn transfer(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), String>>;

    /// The condition of this node's machine and of the others. The default has no reports.
    fn health(&self) -> Arc<MachineHealth> {
        Arc::default()
    }
}
