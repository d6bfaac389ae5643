//! Recipient claims: tracks recipients that have been handed out and whose result is not yet
//! committed.
//!
//! Claims belong to the node and not to an actor, so that a recipient in the middle of a
//! transaction is never handed out twice, even if actors restart.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_base::id::Locator;
use convoy_base::serial::Mutex;
use convoy_state::lane::Lane;

/// A recipient of a stored message.
pub(crate) type Key = (Locator, u16);

/// Identifies the owner of a claim, to distinguish a queue's own sessions from other claimants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClaimOwner(u64, u64);

impl ClaimOwner {
    /// The owner for one lane of the same queue. Each lane is a different owner, so that it reads
    /// a recipient again that was in flight for another lane when its priority changed.
    pub(crate) fn of_lane(self, lane: &Lane) -> Self {
        Self(self.0, BuildHasherDefault::<DefaultHasher>::new().hash_one(lane))
    }
}

/// The owner id used for every claim that is not made by a `QueueReader`.
const ANONYMOUS: ClaimOwner = ClaimOwner(0, 0);

/// All claims of a node, one per recipient in flight. The connection limits bound their number.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    held: Mutex<HashMap<Key, ClaimOwner>>,
    holders: AtomicU64,
}

impl Claims {
    /// Allocates a new owner id for a queue reader.
    pub(crate) fn new_owner(&self) -> ClaimOwner {
        ClaimOwner(self.holders.fetch_add(1, Ordering::Relaxed) + 1, 0)
    }

    /// Claims the unclaimed ones among `recipients`. Returns `None` if all of them are already
    /// claimed.
    pub(crate) fn take(
        self: &Arc<Self>,
        locator: Locator,
        recipients: impl IntoIterator<Item = u16>,
    ) -> Option<Claim> {
        self.take_for(ANONYMOUS, locator, recipients).0
    }

    /// Claims the unclaimed ones among `recipients` for a queue reader. Also returns whether any of
    /// them is claimed by a different owner.
    pub(crate) fn take_for(
        self: &Arc<Self>,
        holder: ClaimOwner,
        locator: Locator,
        recipients: impl IntoIterator<Item = u16>,
    ) -> (Option<Claim>, bool) {
        let (mut held, mut has_foreign_claim) = (self.held.lock(), false);
        let free = |recipient: &u16| match held.entry((locator, *recipient)) {
            Entry::Vacant(entry) => {
                entry.insert(holder);
                true
            }
            Entry::Occupied(entry) => {
                has_foreign_claim |= *entry.get() != holder;
                false
            }
        };
        let recipients: Vec<u16> = recipients.into_iter().filter(free).collect();
        drop(held);
        let claim = (!recipients.is_empty()).then(|| Claim {
            claims: Arc::clone(self),
            locator,
            recipients,
        });
        (claim, has_foreign_claim)
    }

    /// The number of claimed recipients.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.held.lock().len()
    }
}

/// The exclusive right to process some recipients of one message. Released on drop.
#[derive(Debug)]
pub(crate) struct Claim {
    claims: Arc<Claims>,
    /// The message whose recipients are claimed.
    pub(crate) locator: Locator,
    /// Indexes of the claimed recipients in the envelope.
    pub(crate) recipients: Vec<u16>,
}

impl Claim {
    /// Moves those of `numbers` that the claim has to a new claim.
    pub(crate) fn split_off(&mut self, numbers: &[u16]) -> Self {
        let recipients = self.recipients.extract_if(.., |it| numbers.contains(it)).collect();
        Self { claims: Arc::clone(&self.claims), locator: self.locator, recipients }
    }

    /// Gives up the recipients that `is_unwanted` selects, and returns them.
    pub(crate) fn release(&mut self, is_unwanted: impl FnMut(&u16) -> bool) -> Vec<Key> {
        let unwanted: Vec<u16>;
        (unwanted, self.recipients) = self.recipients.iter().copied().partition(is_unwanted);
        let keys: Vec<Key> = unwanted.into_iter().map(|number| (self.locator, number)).collect();
        let mut held = self.claims.held.lock();
        for key in &keys {
            held.remove(key);
        }
        keys
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut held = self.claims.held.lock();
        for recipient in &self.recipients {
            held.remove(&(self.locator, *recipient));
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;

    use super::*;

    #[test]
    fn a_recipient_cannot_be_claimed_twice() {
        let claims = Arc::new(Claims::default());
        let at = Locator { group: GroupId(2), index: 1, slot: 0 };
        let first = claims.take(at, [0, 1]).unwrap();
        let second = claims.take(at, [0, 1, 2]).unwrap();
        assert_eq!(second.recipients, [2]);
        assert!(claims.take(at, [0, 2]).is_none());
        drop(first);
        assert_eq!(claims.take(at, [0, 2]).unwrap().recipients, [0]);
        drop(second);
        assert_eq!(claims.len(), 0);
    }
}
