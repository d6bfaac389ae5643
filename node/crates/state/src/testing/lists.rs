//! Suppression lists in memory, with the cluster metadata that goes with them.

use std::future::ready;
use std::sync::Arc;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::objects::{Suppression, SuppressionChange, Tenant};
use convoy_proto::storage::cluster_change::Kind;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::api::{ListsUnreadable, Meta, ReportError, SuppressionQuery, Suppressions};
use crate::meta::learning::RecipientSecrets;
use crate::meta::model::{Change, ChangeOutcome, Cluster, Configuration};

/// The secret for recipient tokens in the metadata of [`FakeLists`].
pub const SECRET: [u8; 32] = [7; 32];

/// A fake meta group in format 2 that only adds suppression entries. It refuses a change that has
/// an address without `@`.
pub struct FakeLists {
    /// The entries of all lists.
    pub entries: Mutex<Vec<Suppression>>,
    /// The changes that were accepted.
    pub changes: Mutex<Vec<SuppressionChange>>,
    /// Makes lookups and changes fail.
    pub fails: Mutex<bool>,
    /// The number of lookups.
    pub lookups: Mutex<u32>,
    cluster: watch::Sender<Arc<Cluster>>,
}

impl FakeLists {
    /// Creates empty lists.
    #[must_use]
    pub fn new() -> Arc<Self> {
        let recipient_secrets = RecipientSecrets(vec![SECRET]);
        let cluster = Cluster { level: 2, recipient_secrets, ..Cluster::default() };
        Arc::new(Self {
            entries: Mutex::default(),
            changes: Mutex::default(),
            fails: Mutex::default(),
            lookups: Mutex::default(),
            cluster: watch::Sender::new(Arc::new(cluster)),
        })
    }

    /// Changes the cluster metadata.
    pub fn edit_cluster(&self, change: impl FnOnce(&mut Cluster)) {
        self.cluster.send_modify(|cluster| change(Arc::make_mut(cluster)));
    }

    /// Adds the entry that an unsubscribe creates.
    pub fn unsubscribe(&self, tenant: &str, address: &str) {
        drop(self.change(Change::unsubscribe(tenant.to_owned(), address.to_owned())));
    }

    /// Adds a tenant that turns all options for learning on or off.
    pub fn add_tenant(&self, name: &str, learns: bool) {
        let tenant = Tenant {
            name: name.to_owned(),
            suppress_hard_bounces: Some(learns),
            suppress_complaints: Some(learns),
            one_click_unsubscribe: Some(learns),
            ..Tenant::default()
        };
        self.cluster.borrow().directory.insert(tenant, Vec::new());
    }
}

impl Suppressions for FakeLists {
    fn may_have_entries(&self, _: &str) -> bool {
        !self.entries.lock().is_empty()
    }

    fn find(
        &self,
        query: SuppressionQuery,
    ) -> BoxFuture<'_, Result<Vec<Option<Suppression>>, ListsUnreadable>> {
        *self.lookups.lock() += 1;
        let entries = self.entries.lock();
        let applies = |entry: &&Suppression| {
            (entry.tenant.is_empty() || entry.tenant == query.tenant)
                && !(entry.allows_transactional && query.transactional)
        };
        let find = |to: &String| entries.iter().filter(applies).find(|e| e.address == *to).cloned();
        let found = query.addresses.iter().map(find).collect();
        Box::pin(ready(if *self.fails.lock() { Err(ListsUnreadable) } else { Ok(found) }))
    }
}

impl Meta for FakeLists {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.subscribe()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        let outcome = match change.0.kind {
            _ if *self.fails.lock() => Err(ReportError::LostLeadership),
            Some(Kind::Suppress(change)) if change.add.iter().all(|e| e.address.contains('@')) => {
                self.entries.lock().extend(change.add.iter().cloned());
                self.changes.lock().push(change);
                Ok(ChangeOutcome::Done)
            }
            _ => Ok(ChangeOutcome::Refused),
        };
        Box::pin(ready(outcome))
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        Box::pin(ready(None))
    }

    fn erased_name(&self, _: String) -> BoxFuture<'_, Result<Option<String>, ListsUnreadable>> {
        Box::pin(ready(if *self.fails.lock() { Err(ListsUnreadable) } else { Ok(None) }))
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        Some(self.me())
    }
}
