//! Messages that were stored, or may be, while the client cannot know it (RFC 1047).
//!
//! When the answer to a message was lost, a sound client sends it again. Here it is remembered for
//! a while, so that the second time is answered without a second copy. A message whose answer
//! arrived is not remembered: sent again on purpose, it is two messages.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::MessageId;
use convoy_message::headers::Headers;
use convoy_smtp::merge::Batch;
use convoy_smtp::server::{HEADROOM_BYTES, Incoming, MAX_HEADER_BYTES};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

/// How long a message is remembered. The queue has to know its id for longer.
const LIFETIME: Duration = Duration::from_secs(600);
/// Messages remembered; the oldest goes first.
const MAX_TOKENS: usize = 10_000;

/// What other nodes hear of a submission, and tell of theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// SHA-256 over what makes two submissions the same.
    pub fingerprint: [u8; 32],
    /// Its message.
    pub id: MessageId,
    /// What is known of it.
    pub fate: ToldFate,
}

/// What a node tells of a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToldFate {
    /// Stored, and the client may not know it.
    Stored,
    /// It may not be stored, or the client knows that it is.
    Forgotten,
}

/// The other nodes of a cluster, where a client may come again.
pub trait Others: Send + Sync + 'static {
    /// Lets them know. Does not wait, and may be lost.
    fn tell(&self, told: Told);
}

/// What makes two submissions the same: client, envelope, size and text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// What other nodes are told of this submission. What is not certain they could not settle if
    /// this node died: for them it is one that was never made.
    pub(crate) const fn told(&self, id: MessageId, fate: Option<Fate>) -> Told {
        let fate = match fate {
            Some(Fate::Stored) => ToldFate::Stored,
            Some(Fate::Pending | Fate::Unknown) | None => ToldFate::Forgotten,
        };
        Told { fingerprint: self.0, id, fate }
    }

    /// That of a message, and whether it has a `Message-ID`. Without one nothing tells a repetition from
    /// a second message, unless the client was told to repeat it.
    pub(crate) fn of(client: IpAddr, incoming: &Incoming) -> (Self, bool) {
        let text = &incoming.body[HEADROOM_BYTES..];
        let start = &text[..text.len().min(MAX_HEADER_BYTES)];
        let message_id = Headers::first(start, "message-id").unwrap_or_default();
        let mut hash = Sha256::new();
        add_address(&mut hash, client);
        let mut add = |part: &[u8]| add_to(&mut hash, part);
        add(message_id.as_bytes());
        let recipients = incoming.recipients.iter().map(|recipient| &recipient.address);
        for address in incoming.mail.path.address().into_iter().chain(recipients) {
            add(address.local().as_bytes());
            add(address.domain().as_bytes());
        }
        add(&text.len().to_be_bytes());
        add(&crc32fast::hash(text).to_be_bytes());
        (Self(hash.finalize().into()), !message_id.is_empty())
    }
}

impl Fingerprint {
    /// That of a merge: all its recipients with their variables, and its parts. One without
    /// `Message-ID` is remembered only while its client certainly has no answer.
    pub(crate) fn of_merge(client: IpAddr, batch: &Batch) -> Self {
        let mut hash = Sha256::new();
        add_to(&mut hash, b"merge");
        add_address(&mut hash, client);
        let mut add = |part: &[u8]| add_to(&mut hash, part);
        for one in &batch.recipients {
            add(one.rcpt.address.to_string().as_bytes());
            add(one.sender.to_string().as_bytes());
            for (name, value) in one.variables.iter() {
                add(name.as_bytes());
                add(value.as_bytes());
            }
            // Where the next recipient begins.
            add(b"");
        }
        for (number, part) in &batch.parts {
            add(&number.to_be_bytes());
            add(&part.len().to_be_bytes());
            add(&crc32fast::hash(part).to_be_bytes());
        }
        Self(hash.finalize().into())
    }
}

fn add_address(hash: &mut Sha256, client: IpAddr) {
    match client {
        IpAddr::V4(client) => add_to(hash, &client.octets()),
        IpAddr::V6(client) => add_to(hash, &client.octets()),
    }
}

/// With its length, so that no two lists of parts look the same.
fn add_to(hash: &mut Sha256, part: &[u8]) {
    hash.update((part.len() as u64).to_be_bytes());
    hash.update(part);
}

/// What is known about a submission whose answer did not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Its commit is still awaited.
    Pending,
    /// Stored on a majority.
    Stored,
    /// It may have been stored; repeating it under its id settles that.
    Unknown,
}

/// A remembered submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) id: MessageId,
    pub(crate) fate: Fate,
}

/// The submissions that are remembered.
#[derive(Default)]
pub(crate) struct Tokens {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    tokens: HashMap<Fingerprint, (Instant, Token)>,
    /// By age; those taken or replaced since are passed over.
    ages: VecDeque<(Instant, Fingerprint)>,
}

impl Tokens {
    /// Remembers a submission.
    pub(crate) fn leave(&self, now: Instant, fingerprint: Fingerprint, token: Token) {
        let mut inner = self.inner.lock();
        inner.forget_old(now);
        inner.tokens.insert(fingerprint, (now, token));
        inner.ages.push_back((now, fingerprint));
    }

    /// The submission with this fingerprint, if it is remembered. It is forgotten by this, unless
    /// it is pending.
    pub(crate) fn take(&self, now: Instant, fingerprint: &Fingerprint) -> Option<Token> {
        let mut inner = self.inner.lock();
        inner.forget_old(now);
        let (_, token) = *inner.tokens.get(fingerprint)?;
        if token.fate != Fate::Pending {
            inner.tokens.remove(fingerprint);
        }
        Some(token)
    }

    /// The fate of a pending submission became known; `None` says that it was not stored. False
    /// when it is not remembered.
    pub(crate) fn settle(
        &self,
        fingerprint: &Fingerprint,
        id: MessageId,
        fate: Option<Fate>,
    ) -> bool {
        let mut inner = self.inner.lock();
        let Some((_, token)) = inner.tokens.get_mut(fingerprint) else { return false };
        if token.id != id {
            return false;
        }
        match fate {
            Some(fate) => token.fate = fate,
            None => {
                inner.tokens.remove(fingerprint);
            }
        }
        true
    }

    /// Takes what another node tells.
    pub(crate) fn hear(&self, now: Instant, told: Told) {
        let (fingerprint, id) = (Fingerprint(told.fingerprint), told.id);
        match told.fate {
            ToldFate::Stored => self.leave(now, fingerprint, Token { id, fate: Fate::Stored }),
            ToldFate::Forgotten => {
                let _unknown = self.settle(&fingerprint, id, None);
            }
        }
    }
}

impl Inner {
    /// Drops what is too old, and the oldest while there is no room for one more.
    fn forget_old(&mut self, now: Instant) {
        while let Some((left_at, fingerprint)) = self.ages.front().copied() {
            let expired = now.saturating_duration_since(left_at) >= LIFETIME;
            if !expired && self.ages.len() < MAX_TOKENS {
                return;
            }
            self.ages.pop_front();
            let same = self.tokens.get(&fingerprint).is_some_and(|(at, _)| *at == left_at);
            if same {
                self.tokens.remove(&fingerprint);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    fn print(n: u32) -> Fingerprint {
        let mut bytes = [0; 32];
        bytes[..4].copy_from_slice(&n.to_be_bytes());
        Fingerprint(bytes)
    }

    const STORED: Token = Token { id: MessageId(7), fate: Fate::Stored };
    const PENDING: Token = Token { id: MessageId(8), fate: Fate::Pending };

    #[test]
    fn what_another_node_tells_is_recognised_here() {
        let (tokens, now) = (Tokens::default(), monotonic());
        let stored = |n| print(n).told(PENDING.id, Some(Fate::Stored));
        tokens.hear(now, stored(1));
        let taken = tokens.take(now, &print(1));
        assert_eq!(taken, Some(Token { id: PENDING.id, fate: Fate::Stored }));
        tokens.hear(now, stored(2));
        tokens.hear(now, print(2).told(MessageId(99), None));
        assert!(tokens.take(now, &print(2)).is_some(), "another message was forgotten");
        // What is forgotten, and what nobody but the other node could settle.
        for (n, fate) in [(3, None), (4, Some(Fate::Pending)), (5, Some(Fate::Unknown))] {
            tokens.hear(now, stored(n));
            tokens.hear(now, print(n).told(PENDING.id, fate));
            assert_eq!(tokens.take(now, &print(n)), None, "{fate:?}");
        }
    }

    #[test]
    fn a_token_is_good_once_and_for_ten_minutes() {
        let (tokens, start) = (Tokens::default(), monotonic());
        tokens.leave(start, print(1), STORED);
        assert_eq!(tokens.take(start, &print(2)), None);
        assert_eq!(tokens.take(start, &print(1)), Some(STORED));
        assert_eq!(tokens.take(start, &print(1)), None);

        tokens.leave(start, print(1), STORED);
        assert_eq!(tokens.take(start + LIFETIME, &print(1)), None);
    }

    #[test]
    fn the_queue_knows_what_may_still_be_repeated_under_its_id() {
        // One was stored long before it is left here: the answer was waited for. So it may be when it is
        // repeated.
        let waits = Duration::from_secs(2 * 20);
        assert!(convoy_state::model::REMEMBERED > LIFETIME + waits);
    }

    #[test]
    fn a_pending_submission_stays_until_it_is_settled() {
        let (tokens, now) = (Tokens::default(), monotonic());
        tokens.leave(now, print(1), PENDING);
        assert_eq!(tokens.take(now, &print(1)), Some(PENDING));
        tokens.settle(&print(1), MessageId(9), None);
        assert_eq!(tokens.take(now, &print(1)), Some(PENDING), "another message settles nothing");
        tokens.settle(&print(1), PENDING.id, Some(Fate::Stored));
        assert_eq!(tokens.take(now, &print(1)).map(|t| t.fate), Some(Fate::Stored));

        tokens.leave(now, print(2), PENDING);
        tokens.settle(&print(2), PENDING.id, None);
        assert_eq!(tokens.take(now, &print(2)), None);
    }

    #[test]
    fn the_oldest_make_room() {
        let (tokens, now) = (Tokens::default(), monotonic());
        for n in 0..=u32::try_from(MAX_TOKENS).unwrap() {
            tokens.leave(now, print(n), STORED);
        }
        assert_eq!(tokens.take(now, &print(0)), None);
        assert_eq!(tokens.take(now, &print(1)), None, "there is room for one more at any time");
        assert_eq!(tokens.take(now, &print(2)), Some(STORED));
    }
}
