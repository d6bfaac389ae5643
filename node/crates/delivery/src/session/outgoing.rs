//! An outgoing message in each of its forms: assigned, loaded, being signed, and ready to send. A
//! session takes its messages from a [`MessageSource`].

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::Echoes;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::{Address, ReversePath};
use convoy_state::model::{Excerpt, OpenRecipient};
use convoy_tls::policy::PolicyInput;
use tokio::sync::mpsc;

use super::inconclusive::Unrecorded;
use crate::content::adapt;
use crate::content::body_cache::SMALL_BODY_BYTES;
use crate::content::dkim::Signatures;
use crate::content::rewrite::{self, HeaderSection};
use crate::content::workers::Job;
use crate::messages::Batch;
use crate::observe::alignment::Alignment;
use crate::outcome::attempt;
use crate::outcome::in_flight::InFlightGuard;

/// The message and the recipients of a batch, loaded from the store.
pub(crate) struct LoadedBatch {
    pub(crate) stored: Excerpt,
    pub(crate) waiting: Vec<OpenRecipient>,
    /// Header fields that this attempt prepends to the message: its DKIM signatures.
    pub(crate) head: Bytes,
    /// The message as it is stored, with a malformed header repaired.
    pub(crate) body: Bytes,
    /// The rewritten header section, if it differs from the stored one.
    pub(crate) section: Option<HeaderSection>,
    /// The whole message without signatures, if it was folded or converted for this attempt.
    pub(crate) adapted: Option<Bytes>,
    /// The DMARC alignment of the signed message, if it is tracked.
    pub(crate) alignment: Option<Alignment>,
    /// Whether the header is sent as internationalised, which takes SMTPUTF8.
    pub(crate) has_utf8_header: bool,
    /// Whether some recipients of the batch were left out because they need a different connection.
    pub(crate) is_partial: bool,
    /// Whether some recipients were left out because they need a transaction of their own, for
    /// their header fields or their domain.
    pub(crate) is_split: bool,
    /// The TLS policy inputs of the message's domain, if the connection may have been opened for
    /// another domain.
    pub(crate) situation: Option<PolicyInput>,
    /// Whether the connection goes on to its next message while the result is being committed.
    pub(crate) is_in_background: bool,
    /// Whether the connection does not need the result to be committed at once.
    pub(crate) can_wait: bool,
    /// The failures of the transaction, once it has ended.
    pub(crate) unrecorded: Option<Box<Unrecorded>>,
    /// The envelope sender as it is stored, if it may have been rewritten.
    original_sender: Option<Box<ReversePath>>,
}

impl LoadedBatch {
    /// Whether a deferral of unknown cause may be the greylisting of this recipient.
    pub(crate) fn is_probed(&self, i: usize, settings: &DomainSettings) -> bool {
        let age = self.waiting[i].first_attempt_at.map(|at| Timestamp::now().since(at));
        crate::outcome::retry::is_probed(settings, age.unwrap_or_default())
    }

    /// Rewrites a stored message for sending through `vmta`.
    pub(super) fn new(
        (config, settings): (&Config, &DomainSettings),
        vmta: &str,
        mut stored: Excerpt,
        waiting: Vec<OpenRecipient>,
        body: Bytes,
        now: Timestamp,
    ) -> Self {
        let may_rewrite = !config.rewrite_lists.is_empty();
        let original_sender = may_rewrite.then(|| Box::new(stored.envelope.sender.clone()));
        rewrite::rewrite_sender(config, vmta, &mut stored.envelope);
        let body = adapt::with_repaired_header(body);
        let section =
            rewrite::rewrite_headers(config, settings, vmta, &stored.envelope, &body, now);
        Self {
            stored,
            waiting,
            head: Bytes::new(),
            body,
            section,
            adapted: None,
            alignment: None,
            has_utf8_header: false,
            is_partial: false,
            is_split: false,
            situation: None,
            is_in_background: false,
            can_wait: false,
            unrecorded: None,
            original_sender,
        }
    }

    /// The numbers of the transaction's recipients in the envelope.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u16> + Clone {
        self.waiting.iter().map(|waiting| waiting.recipient)
    }

    /// The address of the recipient at position `i` of the transaction.
    pub(super) fn address(&self, i: usize) -> &Address {
        &self.stored.recipient(self.waiting[i].recipient).address
    }

    /// The envelope sender before rewriting, by which adaptive shaping knows the message.
    pub(super) fn stored_sender(&self) -> &ReversePath {
        self.original_sender.as_deref().unwrap_or(&self.stored.envelope.sender)
    }

    /// Text that begins with the header as it is sent.
    pub(super) fn header(&self) -> &[u8] {
        self.section.as_ref().map_or(&self.body, |section| &section.text)
    }

    /// The sender and the recipients at these positions, which a reply may repeat.
    pub(super) fn echoes(&self, positions: Range<usize>) -> Echoes {
        attempt::echoes(&self.stored, &self.waiting[positions])
    }

    pub(super) const fn is_large(&self) -> bool {
        self.stored.envelope.size_bytes > SMALL_BODY_BYTES
    }

    pub(super) fn has_unknown(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.unknown.is_some())
    }

    /// The message as it is sent, without signatures, in two parts. The first is the rewritten
    /// header section, which consists of whole lines and is usually empty.
    pub(crate) fn pieces(&self) -> (Bytes, Bytes) {
        if let Some(message) = &self.adapted {
            return (Bytes::new(), message.clone());
        }
        match &self.section {
            Some(HeaderSection { text, rest }) => (text.clone(), self.body.slice(*rest..)),
            None => (Bytes::new(), self.body.clone()),
        }
    }
}

/// The adapted message, if it differs, and the signatures.
pub(super) type JobOutput = (Option<Bytes>, Signatures);

/// A prefetched message whose job has yet to finish.
pub(crate) struct SigningMessage {
    pub(crate) batch: Batch,
    pub(crate) loaded: LoadedBatch,
    pub(crate) job: Job<JobOutput>,
}

/// A message that is loaded, signed and ready to send.
pub(crate) struct PreparedMessage {
    pub(crate) batch: Batch,
    pub(crate) in_flight: InFlightGuard,
    pub(crate) loaded: LoadedBatch,
    /// Whether its first commands were already pipelined after the previous message's final dot.
    pub(crate) has_begun: bool,
}

/// The next message to send.
pub(crate) enum NextMessage {
    /// A batch that has not been loaded yet.
    Batch(Batch),
    Signing(Box<SigningMessage>),
    Prepared(Box<PreparedMessage>),
}

/// The source of a session's messages.
#[derive(Default)]
pub(crate) struct MessageSource<'q> {
    /// The channel from the destination, or `None` for a session that sends a single message.
    pub(crate) assignments: Option<&'q mut mpsc::Receiver<Batch>>,
    /// The message that was prefetched while the previous one was finishing.
    pub(crate) next: Option<NextMessage>,
}

impl MessageSource<'_> {
    /// Waits for the next message, or returns `None` if there will be no more. This method is
    /// cancel safe.
    pub(crate) async fn wait(&mut self) -> Option<NextMessage> {
        if let Some(next) = self.next.take() {
            return Some(next);
        }
        self.assignments.as_mut()?.recv().await.map(NextMessage::Batch)
    }

    /// Returns a batch that is already waiting, or that arrives within `patience`.
    pub(crate) async fn try_next(&mut self, patience: Option<Duration>) -> Option<Batch> {
        let assignments = self.assignments.as_mut()?;
        match assignments.try_recv() {
            Ok(batch) => Some(batch),
            Err(_) => tokio::time::timeout(patience?, assignments.recv()).await.ok()?,
        }
    }

    /// Turns the prefetched message back into a batch, because it was prepared for, and perhaps
    /// begun on, a connection that is being left. The next one may have another source address, so
    /// the batch is charged again.
    pub(crate) fn undo_prefetch(&mut self) {
        let batch = self.next.take().map(|next| match next {
            NextMessage::Prepared(prepared) => prepared.batch,
            NextMessage::Signing(message) => message.batch,
            NextMessage::Batch(batch) => batch,
        });
        let uncharged = |batch| Batch { is_charged: false, volumes: Vec::new(), ..batch };
        self.next = batch.map(uncharged).map(NextMessage::Batch);
    }

    /// Whether the first commands of the next message have been sent.
    pub(crate) fn has_begun(&self) -> bool {
        matches!(&self.next, Some(NextMessage::Prepared(next)) if next.has_begun)
    }

    /// Closes the channel and drops all pending batches, releasing their claims.
    pub(crate) fn close(&mut self) {
        self.next = None;
        if let Some(assignments) = &mut self.assignments {
            assignments.close();
            while assignments.try_recv().is_ok() {}
        }
    }
}
