//! Lookups in the suppression lists.
//!
//! Nearly every recipient is on no list, and the Bloom filters in memory can show that. The
//! caller's thread tests the filters itself, because handing the lookup to a reader thread would
//! cost several times as much as the test.

use std::sync::atomic::Ordering;

use convoy_base::id::GroupId;
use convoy_proto::objects::Suppression;
use convoy_state::api::{ListsUnreadable, Meta as _, SuppressionQuery, Suppressions};
use convoy_state::machine::{MachineError, View};
use convoy_state::meta::suppression;
use futures_util::future::BoxFuture;

use crate::db::database::Family;
use crate::db::keys;
use crate::queue::Queue;

/// The maximum number of addresses that the caller's thread tests, at a few microseconds each.
const MAX_INLINE_ADDRESSES: usize = 64;

impl Suppressions for Queue {
    fn may_have_entries(&self, tenant: &str) -> bool {
        let cluster = self.meta.cluster.borrow();
        suppression::lists_for(tenant).any(|list| cluster.directory.has_suppression_list(list))
    }

    fn find(
        &self,
        query: SuppressionQuery,
    ) -> BoxFuture<'_, Result<Vec<Option<Suppression>>, ListsUnreadable>> {
        Box::pin(async move {
            if self.is_certainly_unlisted(&query) {
                return Ok(vec![None; query.addresses.len()]);
            }
            let now = self.now();
            self.read_lists(move |view| suppression::find(view, &query, now)).await
        })
    }
}

impl Queue {
    /// Runs a query on the meta group's state, on a reader thread.
    pub(crate) async fn read_lists<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, MachineError> + Send + 'static,
    ) -> Result<T, ListsUnreadable> {
        let found = self.read(GroupId::META, move |state| read(state.view()).map(Some));
        found.await.ok_or(ListsUnreadable)
    }

    /// Whether memory alone shows that no address of a query has an entry. The write-back cache
    /// need not be read: the meta group writes its changes before it reports them as applied.
    pub(crate) fn is_certainly_unlisted(&self, query: &SuppressionQuery) -> bool {
        let (Some(database), Some(meta)) =
            (self.database.upgrade(), self.members.get(&GroupId::META))
        else {
            return false;
        };
        let (lists, secrets) = {
            let cluster = self.meta.cluster.borrow();
            let exists = |list: &&str| cluster.directory.has_suppression_list(list);
            let lists = Vec::from_iter(suppression::lists_for(&query.tenant).filter(exists));
            (lists, cluster.recipient_secrets.0.clone())
        };
        let prefix = keys::state(GroupId::META, meta.epoch.load(Ordering::Acquire));
        let may_be_listed = |address: String| {
            lists.iter().any(|list| {
                let key = [&prefix[..], &suppression::key(list, &address)].concat();
                database.may_exist(Family::Table(suppression::TABLE), &key)
            })
        };
        let addresses = query.addresses.iter().flat_map(|address| suppression::normalise(address));
        let mut names = addresses.flat_map(|address| {
            let whole = suppression::domain::of(&address).to_owned();
            suppression::hashed::names(&secrets, &address).into_iter().chain([whole])
        });
        query.addresses.len() <= MAX_INLINE_ADDRESSES && !names.any(may_be_listed)
    }
}
