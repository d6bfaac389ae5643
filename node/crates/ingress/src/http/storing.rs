//! Stores the messages of an HTTP or gRPC request, under its idempotency key if it has one.

use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::MessageId;
use convoy_config::settings::Config;
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::reply::Reply;
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::sharing::BodyOwner;
use sha2::{Digest as _, Sha256};
use tracing::warn;

use super::response::ApiError;
use super::transmission;
use crate::admission::ByteLease;
use crate::context::{IngressContext, Submitted, Unconfirmed};
use crate::replies::{busy, refusal};
use crate::submission::ConnectionInfo;
use crate::submission::annotation::RequestAnnotations;
use crate::tenants::refusal::is_throttled;

/// Maximum bytes of an idempotency key.
const MAX_KEY_BYTES: usize = 255;

/// A request that is ready to be stored.
pub(super) struct Job {
    pub(super) config: Arc<Config>,
    pub(super) passage: ConnectionInfo,
    pub(super) posting: MessageOrBatch,
    pub(super) key: Option<KeyedRequest>,
    pub(super) lease: ByteLease,
}

/// A request whose messages are all stored.
pub(super) struct Stored {
    /// The id of the first message.
    pub(super) id: MessageId,
    /// What is needed to recognise a retry that has no idempotency key.
    pub(super) unconfirmed: Option<Unconfirmed>,
}

/// Why a request is not stored, or not completely.
pub(super) enum NotStored {
    Refused(Reply),
    /// The idempotency key belongs to a different request.
    KeyConflict,
}

pub(super) const KEY_CONFLICT: &str = "the idempotency key was used for a different request";

/// Identifies a request by its credential, its idempotency key and its content.
pub(super) fn keyed_request(
    owner: BodyOwner,
    key: &[u8],
    content: &[&[u8]],
) -> Result<KeyedRequest, ApiError> {
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(ApiError::invalid(format!(
            "an idempotency key has 1 to {MAX_KEY_BYTES} bytes"
        )));
    }
    Ok(KeyedRequest { key: hash(&[&owner.0, key]), digest: hash(content) })
}

fn hash(fields: &[&[u8]]) -> [u8; 16] {
    let mut hash = Sha256::new();
    for field in fields {
        hash.update((field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    let digest: [u8; 32] = hash.finalize().into();
    std::array::from_fn(|at| digest[at])
}

impl Job {
    /// Stores the messages that are missing. Must run on an arbiter.
    pub(super) async fn run(mut self, shared: &Arc<IngressContext>) -> Result<Stored, NotStored> {
        let Some(mut key) = self.key else { return self.submit(shared).await };
        if self.can_split() {
            // Stored keys have this digest.
            key.digest = hash(&[&key.digest, b"split"]);
        }
        let party = self.lease.party().clone();
        if !shared.refused_keys.allows(monotonic(), &party) {
            let text = "too many requests with idempotency keys were refused, try again later";
            return Err(NotStored::Refused(Reply::new(450, 7, 1, text)));
        }
        let reserved = shared.inbox.reserve_key(key, false).await;
        match reserved.map_err(|error| NotStored::Refused(refusal(&error)))? {
            Reservation::Open(id) => self.passage.request.keyed_id = Some(id),
            // The answer does not depend on limits that the first attempt may have used up.
            Reservation::Complete(id) => return Ok(Stored { id, unconfirmed: None }),
            Reservation::Conflict => return Err(NotStored::KeyConflict),
        }
        let stored = self.submit(shared).await;
        // Other temporary refusals are not the tenant's doing.
        if let Err(NotStored::Refused(reply)) = &stored
            && (is_throttled(reply) || !reply.is_transient())
        {
            shared.refused_keys.record(monotonic(), &party);
        }
        let stored = stored?;
        // If this fails, a repetition submits the messages again, and the queue drops them.
        if let Err(error) = shared.inbox.reserve_key(key, true).await {
            warn!("cannot mark the request of message {} as complete: {error}", stored.id);
        }
        Ok(Stored { unconfirmed: None, ..stored })
    }

    /// Whether the request is one message whose recipients have different annotations. It is then
    /// stored as one message per recipient.
    fn can_split(&self) -> bool {
        let annotations = self.passage.request.annotations.as_deref();
        matches!(self.posting, MessageOrBatch::Whole(_))
            && annotations.is_some_and(RequestAnnotations::differ)
    }

    async fn submit(self, shared: &Arc<IngressContext>) -> Result<Stored, NotStored> {
        let can_split = self.can_split();
        let Self { config, passage, posting, lease, .. } = self;
        let posting = match posting {
            MessageOrBatch::Whole(one) if can_split => {
                let (workers, party) = (&shared.admission.workers, lease.party());
                let batch = workers.run(party, move || transmission::split(*one)).await;
                let batch = batch.map_err(|_| NotStored::Refused(busy()))?;
                MessageOrBatch::Each(batch.map_err(|fault| NotStored::Refused(fault.into_reply()))?)
            }
            posting => posting,
        };
        let submitted = match posting {
            MessageOrBatch::Whole(one) => {
                Box::pin(shared.submit(&config, passage, *one, lease, None)).await
            }
            MessageOrBatch::Each(batch) => {
                Box::pin(shared.submit_merge(&config, passage, &batch, &lease, None)).await
            }
        };
        match submitted {
            Submitted::Stored { id, unconfirmed } => Ok(Stored { id, unconfirmed }),
            Submitted::Refused(reply) => Err(NotStored::Refused(reply)),
        }
    }
}
