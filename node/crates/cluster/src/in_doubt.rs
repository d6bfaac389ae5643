//! In-doubt deliveries: SMTP transactions whose outcome is unknown, because the node stopped
//! between sending the final dot and committing the result.
//!
//! - The journal tracks this node's open transactions, in memory and as records in a file that
//!   survives the process.
//! - The publisher sends the journal's changes to the other nodes.
//! - The service receives those updates and stores them as peer state.
//! - The marker records in the queue partitions that the affected recipients have an unknown
//!   outcome. It does so for this node's transactions after a restart or a loss of leadership, and
//!   for another node's transactions when this node takes over its partitions.
//!
//! This is best effort by design: the file is not synced, and a node's last update may be lost when
//! it fails. A missing mark hides a duplicate from `list --unknown`, accounting and `audit`, but
//! does no other harm.

mod journal;
mod marker;
mod peers;
mod publisher;
mod record;
mod service;

use std::sync::Arc;

pub use convoy_proto::indoubt::in_doubt_server::InDoubtServer;
use convoy_state::api::{DeliverySource, MarkUnknown, Meta, Peers};
use tokio::task::JoinHandle;

pub use self::journal::Journal;
pub use self::peers::PeerTransactions;
pub use self::service::InDoubtService;

/// The dependencies of the in-doubt tasks.
pub struct InDoubtDeps {
    /// Marks recipients as having an unknown outcome.
    pub mark: Arc<dyn MarkUnknown>,
    /// Reports which partitions this node leads.
    pub work: Arc<dyn DeliverySource>,
    /// Provides the cluster's membership.
    pub meta: Arc<dyn Meta>,
    /// Connections to the other nodes.
    pub peers: Arc<dyn Peers>,
}

/// Starts the tasks on the current runtime; they run until they are aborted.
#[must_use]
pub fn start(
    journal: &Arc<Journal>,
    peer_state: &Arc<PeerTransactions>,
    deps: InDoubtDeps,
) -> Vec<JoinHandle<()>> {
    let InDoubtDeps { mark, work, meta, peers } = deps;
    let own = marker::run_own(Arc::clone(journal), Arc::clone(&mark), meta.me());
    let taken_over = marker::run_takeovers(Arc::clone(journal), Arc::clone(peer_state), mark, work);
    vec![
        tokio::spawn(own),
        tokio::spawn(taken_over),
        tokio::spawn(publisher::run(Arc::clone(journal), meta, peers)),
    ]
}

/// Marks the transactions that a previous run of this node left open, in groups that already have a
/// leader. Await this, with a short timeout, before any delivery is retried; the background tasks
/// handle the rest.
pub async fn mark_left_open(journal: &Journal, mark: &dyn MarkUnknown, meta: &dyn Meta) {
    marker::mark_own(journal, mark, meta.me()).await;
}

#[cfg(test)]
mod tests;
