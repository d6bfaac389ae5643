//! Reading the suppression lists, as this node has applied them.

use convoy_proto::objects::Suppression;
use futures_util::future::BoxFuture;

use crate::meta::suppression::SuppressionQuery;

/// The suppression lists cannot be read, so it is unknown whether mail may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the suppression lists cannot be read")]
pub struct ListsUnreadable;

/// The interface through which ingress and delivery check recipients.
pub trait Suppressions: Send + Sync + 'static {
    /// Whether the global list or the tenant's list may have an entry. Cheap: it reads only memory.
    fn may_have_entries(&self, tenant: &str) -> bool;

    /// For each address, an unexpired entry of the tenant's or the global list that suppresses this
    /// message, if there is one.
    fn find(
        &self,
        query: SuppressionQuery,
    ) -> BoxFuture<'_, Result<Vec<Option<Suppression>>, ListsUnreadable>>;
}
