//! Submission of messages to the queue.

use std::sync::Arc;

use convoy_base::id::MessageId;
use convoy_message::Record;
use convoy_proto::peer::{TenantLedgerReply, TenantLedgerRequest};
use futures_util::future::BoxFuture;

use crate::idempotency::{KeyedRequest, Reservation};
use crate::model::{Accepted, Pressure, Submission, SubmitError};
use crate::partition::tenants::TenantIndex;
use crate::sharing::Sharing;

/// What a node has admitted for tenants, which other nodes count before they admit more.
pub trait TenantLedger: Send + Sync + 'static {
    fn answer(&self, request: &TenantLedgerRequest) -> TenantLedgerReply;
}

/// How the queue treats a submission.
#[derive(Clone, Debug)]
pub enum Handling {
    /// The message has a random id, and its body is stored as it is.
    Plain,
    /// The id is derived from the message's source, and is therefore the same when the message is
    /// submitted again, even after a restart. The id determines the partition, so that partition
    /// can recognise a repeated submission. It remembers an id for ten minutes; during the first
    /// minute after startup it also recognises older ids.
    Once,
    /// The store may keep the body as a difference from text that it shares with other bodies of
    /// the same owner. Readers get the submitted bytes either way.
    Shared {
        /// The owner, and what is known of the body.
        sharing: Sharing,
        /// Whether the id is treated as with [`Self::Once`].
        once: bool,
    },
    /// Like [`Self::Shared`] with `once`, for an id that comes from [`Inbox::reserve_key`]. The id
    /// is remembered for longer than the key.
    Keyed(Sharing),
}

/// The interface through which ingress submits messages.
pub trait Inbox: Send + Sync + 'static {
    /// Stores a message on a quorum of replicas. Resolves at commit; only then may `250` be sent.
    ///
    /// Cancel-safe: if the future is dropped, the message is stored either completely or not at
    /// all.
    fn enqueue_as(
        &self,
        submission: Submission,
        handling: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>>;

    /// Calls [`Self::enqueue_as`] with [`Handling::Plain`].
    fn enqueue(&self, submission: Submission) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        self.enqueue_as(submission, Handling::Plain)
    }

    /// Reserves an idempotency key for a request or, if `complete` is set, records that all its
    /// messages are stored. The default implementation refuses.
    fn reserve_key(
        &self,
        _request: KeyedRequest,
        _complete: bool,
    ) -> BoxFuture<'_, Result<Reservation, SubmitError>> {
        Box::pin(std::future::ready(Err(SubmitError::NoQuorum)))
    }

    /// Stores a record that belongs to no queued message, for the message events. Does nothing if
    /// the cluster keeps none, and so does the default implementation.
    fn enqueue_event(&self, _record: Record) -> BoxFuture<'_, Result<(), SubmitError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// How full the store is. Cheap: reads a value that a background task refreshes.
    fn pressure(&self) -> Pressure;

    /// Whether the disk is nearly full, and this tenant holds more of it than is left. Its mail is
    /// then not stored. Cheap while there is room, which the default implementation always has.
    fn must_yield_disk(&self, _tenant: &str) -> bool {
        false
    }

    /// A handle to the counters per tenant, which stays current. The default implementation counts
    /// nothing.
    fn tenant_counters(&self) -> Arc<TenantIndex> {
        Arc::default()
    }

    /// Makes this node's ledger available to other nodes. The default implementation ignores it.
    fn serve_tenant_ledger(&self, _ledger: Arc<dyn TenantLedger>) {}

    /// The replies of the ledgers of all other nodes that answer in time. The default
    /// implementation knows of no other node.
    fn query_tenant_ledgers(
        &self,
        _request: TenantLedgerRequest,
    ) -> BoxFuture<'_, Vec<TenantLedgerReply>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Whether a submission with this id is known to be stored already, so that submitting it again
    /// adds nothing to the queue. The default implementation knows of none.
    fn is_repetition(&self, _id: MessageId) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}
