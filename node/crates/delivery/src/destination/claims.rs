//! Who works on what: recipients that were handed out and are not reported yet.
//!
//! Claims belong to the node and not to an actor, so that a recipient in the middle of its
//! transaction is not handed out a second time, whatever restarts around it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_base::id::Locator;
use parking_lot::Mutex;

/// A recipient of a stored message.
pub(crate) type Key = (Locator, u16);

/// Whose claims they are, to tell those of a queue's sessions from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder(u64);

/// Everybody but the feeds of queues.
const OTHERS: Holder = Holder(0);

/// All claims of a node. As many as recipients are in work: bounded by the connections.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    held: Mutex<HashMap<Key, Holder>>,
    holders: AtomicU64,
}

impl Claims {
    /// A new one, for the feed of a queue.
    pub(crate) fn holder(&self) -> Holder {
        Holder(self.holders.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Claims those of `recipients` that nobody holds; none if all are held.
    pub(crate) fn take(
        self: &Arc<Self>,
        locator: Locator,
        recipients: impl IntoIterator<Item = u16>,
    ) -> Option<Claim> {
        self.take_as(OTHERS, locator, recipients).0
    }

    /// The same for a feed. Also tells whether somebody else holds any of them.
    pub(crate) fn take_as(
        self: &Arc<Self>,
        holder: Holder,
        locator: Locator,
        recipients: impl IntoIterator<Item = u16>,
    ) -> (Option<Claim>, bool) {
        let (mut held, mut elsewhere) = (self.held.lock(), false);
        let free = |recipient: &u16| match held.entry((locator, *recipient)) {
            Entry::Vacant(entry) => {
                entry.insert(holder);
                true
            }
            Entry::Occupied(entry) => {
                elsewhere |= *entry.get() != holder;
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
        (claim, elsewhere)
    }

    /// How many recipients are in work.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.held.lock().len()
    }
}

/// The right to work on some recipients of one message; ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    claims: Arc<Claims>,
    /// The message.
    pub(crate) locator: Locator,
    /// Numbers of the recipients.
    pub(crate) recipients: Vec<u16>,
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
    fn nobody_claims_twice_until_the_claim_ends() {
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
