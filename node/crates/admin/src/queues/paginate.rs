//! Paginated scan of the stored messages, so that memory use does not depend on their number.

use std::sync::Arc;

use convoy_base::id::Locator;
use convoy_state::api::Inspect;
use convoy_state::model::{Operation, Stored, Target};

/// Messages per page.
const PAGE: usize = 64;

/// Maximum number of recipients changed by one Raft log entry.
const TARGETS_PER_OPERATION: usize = 500;

/// A cursor over the stored messages. Messages that arrive during the scan may or may not be seen.
pub(crate) struct MessageCursor {
    store: Arc<dyn Inspect>,
    after: Option<Locator>,
    /// Number of messages seen so far.
    pub(crate) examined: u64,
}

impl MessageCursor {
    pub(crate) fn new(store: Arc<dyn Inspect>) -> Self {
        Self { store, after: None, examined: 0 }
    }

    /// The next page; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Vec<Stored>> {
        let page = self.store.page(self.after, PAGE).await;
        self.after = Some(page.last()?.locator);
        self.examined += page.len() as u64;
        Some(page)
    }
}

/// Applies an operation to `targets` in log entries of bounded size. Returns how many recipients
/// were changed.
pub(crate) async fn operate(
    store: &dyn Inspect,
    mut targets: Vec<Target>,
    operation: impl Fn(Vec<Target>) -> Operation,
) -> Result<u64, tonic::Status> {
    let mut changed = 0;
    while !targets.is_empty() {
        let rest = targets.split_off(targets.len().min(TARGETS_PER_OPERATION));
        changed +=
            store.operate(operation(targets)).await.map_err(crate::rpc::reply::not_recorded)?;
        targets = rest;
    }
    Ok(changed)
}
