//! The messages of a mail merge are made and stored, a few at a time.
//!
//! A merge is answered once, for all its messages. What can be refused for good is looked for in
//! all of them before the first is stored. When something fails later, or the answer is lost, the
//! client repeats the merge: the messages have the same ids then, by which the queue knows those
//! that it has.

use std::net::{IpAddr, Ipv4Addr};

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::MessageId;
use convoy_config::settings::Config;
use convoy_message::headers::Headers;
use convoy_message::received;
use convoy_smtp::merge::{Batch, Terms};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::HEADROOM_BYTES;
use convoy_state::model::{Pressure, SubmitError};
use futures_util::future::join_all;
use tracing::warn;

use crate::admission::ByteLease;
use crate::context::{Shared, Submitted, Unconfirmed, refusal, undecided};
use crate::policy::sender_checks::Findings;
use crate::submission::dedup::{Fate, Fingerprint, Token};
use crate::submission::{Entrance, Passage, Reception};

/// Messages in memory at a time, and their bytes; one that is longer is alone.
const AT_ONCE: usize = 128;
const AT_ONCE_BYTES: u64 = 8 * 1024 * 1024;

impl Shared {
    /// Stores a message for each recipient. `text` stands for what they are made of.
    pub(crate) async fn submit_merge(
        &self,
        config: &Config,
        passage: Passage,
        batch: &Batch,
        text: &ByteLease,
        findings: Option<&Findings>,
    ) -> Submitted {
        let at = Timestamp::now();
        let terms = Terms {
            date: received::date(at),
            expands_undefined: config.server.mailmerge_expands_undefined,
        };
        let first = MessageId::generate();
        let (shared, Passage { entrance, client, local }) = (self, passage);
        let mut merge = Merge {
            shared,
            config,
            entrance,
            client,
            local,
            batch,
            text,
            findings,
            terms,
            first,
            at,
        };
        let letters = match merge.check().await {
            Ok(letters) => letters,
            Err(reply) => return Submitted::Refused(reply),
        };
        let fingerprint = Fingerprint::of_merge(client, batch);
        if let Some(token) = self.tokens.take(monotonic(), &fingerprint) {
            merge.first = token.id;
        }
        let id = merge.first;
        // From here on a client that comes again, to whichever node, continues this merge.
        self.leave(fingerprint, Token { id, fate: Fate::Stored });
        if let Err(reply) = merge.store(&letters, &mut Progress::default()).await {
            return Submitted::Refused(reply);
        }
        // Forgotten meanwhile: the client came again elsewhere and has its answer from there.
        let is_known = self.tokens.settle(&fingerprint, id, Some(Fate::Stored));
        let is_named = merge.is_named();
        let unconfirmed = Unconfirmed { fingerprint, id, repeated: true, is_named };
        let unconfirmed = is_known.then_some(unconfirmed);
        Submitted::Stored { id, unconfirmed }
    }

    /// Stores the messages that a file is for its recipients, but for those that `progress` names.
    /// Others that are there already, under ids that count on from `first`, stay as they are.
    pub(crate) async fn submit_file(
        &self,
        config: &Config,
        batch: &Batch,
        text: &ByteLease,
        first: MessageId,
        progress: &mut Progress,
    ) -> Result<(), Unstored> {
        let at = Timestamp::now();
        let terms = Terms {
            date: received::date(at),
            expands_undefined: config.server.mailmerge_expands_undefined,
        };
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let (entrance, client, local) = (Entrance::Pickup, here, here);
        let (shared, findings) = (self, None);
        let merge = Merge {
            shared,
            config,
            entrance,
            client,
            local,
            batch,
            text,
            findings,
            terms,
            first,
            at,
        };
        let letters = merge.check().await.map_err(Unstored::Refused)?;
        merge.store(&letters, progress).await.map_err(Unstored::Failed)
    }
}

/// Why the messages of a file are not all stored.
#[derive(Debug)]
pub(crate) enum Unstored {
    /// They will never be.
    Refused(Reply),
    /// Some may be.
    Failed(Reply),
}

/// Which messages of a merge are certainly stored, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// All before this one.
    from: usize,
    /// Some behind them.
    others: Vec<usize>,
}

/// A merge on its way into the queue.
struct Merge<'a> {
    shared: &'a Shared,
    config: &'a Config,
    entrance: Entrance,
    client: IpAddr,
    local: IpAddr,
    batch: &'a Batch,
    /// The room that the batch takes.
    text: &'a ByteLease,
    findings: Option<&'a Findings>,
    terms: Terms,
    /// The id of the first message. The others count on from it.
    first: MessageId,
    at: Timestamp,
}

/// The messages of a merge: one for each recipient, and then their copies for others.
#[derive(Default)]
struct Letters {
    sizes: Vec<u64>,
    /// The recipients whose messages are copied.
    copies: Vec<usize>,
}

impl Merge<'_> {
    /// Looks whether every message can be taken.
    async fn check(&self) -> Result<Letters, Reply> {
        let most = self.room_bytes();
        let most = self.batch.settings.max_message_size_bytes.map_or(most, |own| own.min(most));
        let mut letters = Letters::default();
        for (number, personal) in self.batch.recipients.iter().enumerate() {
            let size_bytes = self.batch.text_bytes(personal, &self.terms);
            if size_bytes > most {
                return Err(Reply::new(552, 3, 4, "message too big"));
            }
            let reception = self.reception(number);
            let header = self.batch.header(personal, &self.terms);
            reception.check(&header)?;
            letters.sizes.push(size_bytes);
            if reception.is_copied_apart(header) {
                letters.copies.push(number);
            }
            // Texts may be long, and other connections wait for this thread.
            tokio::task::yield_now().await;
        }
        let copied: Vec<u64> = letters.copies.iter().map(|copy| letters.sizes[*copy]).collect();
        letters.sizes.extend(copied);
        Ok(letters)
    }

    /// Does the text have a `Message-ID`?
    fn is_named(&self) -> bool {
        let header = self.batch.header(&self.batch.recipients[0], &self.terms);
        Headers::first(&header.body[HEADROOM_BYTES..], "message-id").is_some()
    }

    /// Stores what is missing, and notes what is stored.
    async fn store(&self, letters: &Letters, progress: &mut Progress) -> Result<(), Reply> {
        let sizes = &letters.sizes;
        while progress.from < sizes.len() {
            let end = progress.from + group_len(&sizes[progress.from..]);
            let mut missing: Vec<usize> = (progress.from..end).collect();
            missing.retain(|number| !progress.others.contains(number));
            let group = missing.into_iter().map(|number| self.store_one(number, letters));
            let mut failure = None;
            // All are waited for: some may be stored although others are not.
            for stored in join_all(group).await {
                match stored {
                    Ok(number) => progress.others.push(number),
                    Err(reply) => failure = failure.or(Some(reply)),
                }
            }
            if let Some(reply) = failure {
                let (id, all) = (self.first, sizes.len());
                let stored = progress.from + progress.others.len();
                warn!("merge {id} is unfinished: {stored} of {all} messages are certainly stored");
                return Err(reply);
            }
            progress.from = end;
            progress.others.retain(|number| *number >= end);
        }
        Ok(())
    }

    /// Stores a message; gives its number.
    async fn store_one(&self, number: usize, letters: &Letters) -> Result<usize, Reply> {
        let (shared, size_bytes) = (self.shared, letters.sizes[number]);
        let mut lease = shared.admission.lease();
        // Else a long text would be in the way of the messages that are made of it.
        let most = self.room_bytes().saturating_add(self.text.held_bytes());
        let has_room = lease.resize(size_bytes, most);
        if !has_room || shared.inbox.pressure() != Pressure::Normal {
            return Err(refusal(&SubmitError::Busy));
        }
        let copy = number.checked_sub(self.batch.recipients.len());
        let recipient = copy.map_or(number, |copy| letters.copies[copy]);
        let personal = &self.batch.recipients[recipient];
        let mut incoming = self.batch.message(personal, &self.terms, size_bytes);
        incoming.choices.is_copy = copy.is_some();
        let mut submission = self.reception(number).compose(incoming)?;
        shared.place(self.config, &mut submission).await;
        let (recipients, size_bytes) =
            (submission.envelope.recipients.len(), submission.envelope.size_bytes);
        let patience = shared.patience.slow + shared.patience.given_up;
        let storing = tokio::time::timeout(patience, shared.inbox.submit_once(submission));
        let accepted = storing.await.map_err(|_| undecided())?.map_err(|error| refusal(&error))?;
        if !accepted.repeated {
            shared.counters.message(recipients, size_bytes);
        }
        Ok(number)
    }

    fn room_bytes(&self) -> u64 {
        self.batch.settings.share_of(self.config.server.max_bytes_in_flight)
    }

    fn reception(&self, number: usize) -> Reception<'_> {
        Reception {
            config: self.config,
            rounds: &self.shared.rounds,
            exchangers: self.shared.exchangers.as_deref(),
            entrance: self.entrance,
            client: self.client,
            local: self.local,
            findings: self.findings,
            // The time in it stays the same, and with it the partition that knows the message.
            id: MessageId::new(self.first.time(), self.first.0.wrapping_add(number as u128)),
            at: self.at,
        }
    }
}

/// How many messages are made together: at least one.
fn group_len(sizes: &[u64]) -> usize {
    let mut sum = 0_u64;
    let fits = sizes.iter().take(AT_ONCE).take_while(|size| {
        sum = sum.saturating_add(**size);
        sum <= AT_ONCE_BYTES
    });
    fits.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_bounded_by_number_and_size() {
        assert_eq!(group_len(&[1; 1000]), AT_ONCE);
        assert_eq!(group_len(&[1; 3]), 3);
        assert_eq!(group_len(&[AT_ONCE_BYTES / 2, AT_ONCE_BYTES / 2, 1]), 2);
        assert_eq!(group_len(&[u64::MAX, 1]), 1, "a long message is alone");
        assert_eq!(group_len(&[1, u64::MAX]), 1);
    }
}
