//! Connection and rate limits that are shared between queues and between nodes.
//!
//! `total-max-smtp-out` applies to this node alone. All other limits are cluster-wide:
//! `LimitAllocator` determines this node's share, and the usage table enforces it. When queues wait
//! for a connection, the one with the highest priority gets the next slot.

mod key;
mod preempt;
pub mod rate_limiter;
mod settings;
mod shared;
mod usage;
mod volume;
mod wait_queue;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_config::Config;
use convoy_config::settings::Priority;
use parking_lot::Mutex;

pub(crate) use self::key::precise;
pub use self::key::{Bound, Key, Measure};
use self::preempt::Recall;
pub(crate) use self::preempt::Stage;
pub(crate) use self::settings::{OfHost, OfQueue, OfSources};
pub use self::shared::{Alone, Share, Shared, Usage};
use self::usage::{Book, Place};
pub(crate) use self::volume::{LOOK_AGAIN, Volume};

/// Connection slots count as scarce for this long after a request found none free.
const SCARCE_FOR: Duration = Duration::from_secs(10);

/// The permission to hold one connection. Released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    recall: Arc<Recall>,
    places: Mutex<Vec<Place>>,
    _total: Vec<Place>,
    _socket: Lease,
}

impl Permit {
    /// Resolves when the connection must close after its current message.
    pub(crate) async fn recalled(&self) {
        self.recall.raised(Stage::Finish).await;
    }

    /// Resolves when the connection must close immediately, without sending another final dot.
    pub(crate) async fn stopped(&self) {
        self.recall.raised(Stage::Stop).await;
    }

    /// Whether the connection has been asked to close after its current message.
    pub(crate) fn is_recalled(&self) -> bool {
        self.recall.stage() > Stage::Stay
    }

    /// Re-evaluates every limit and returns whether the connection must close. The answer is
    /// current even if this process was just suspended.
    pub(crate) fn stage(&self) -> Stage {
        let now = monotonic();
        for place in &*self.places.lock() {
            place.look(now);
        }
        self.recall.stage()
    }
}

/// The limit `total-max-smtp-out`, lowered to the file descriptor budget if necessary. With 0,
/// nothing is sent.
fn total(config: &Config) -> Bound {
    let most = descriptors::budget().map_or(u32::MAX, |budget| budget.most(Consumer::Outbound));
    let units = u64::from(config.server.total_max_smtp_out.min(most));
    Bound { units, ..Bound::places(Key::from_text("total-max-smtp-out"), 1) }
}

/// All shared limits of a node.
#[derive(Debug)]
pub(crate) struct Limits {
    book: Arc<Book>,
    /// The usage of `total`, which is not shared with other nodes.
    own: Arc<Book>,
    total: Mutex<Bound>,
    /// Connection slots count as scarce until this time.
    scarce_until: Mutex<Option<Instant>>,
}

impl Limits {
    pub(crate) fn new(config: &Config, shared: Arc<dyn Shared>) -> Self {
        Self {
            book: Arc::new(Book::new(shared)),
            own: Arc::new(Book::new(Arc::new(Alone::default()))),
            total: Mutex::new(total(config)),
            scarce_until: Mutex::default(),
        }
    }

    /// Whether a request recently found no free slot, in which case idle connections should close
    /// sooner.
    pub(crate) fn are_scarce(&self) -> bool {
        self.scarce_until.lock().is_some_and(|until| monotonic() < until)
    }

    fn note_scarcity(&self) {
        *self.scarce_until.lock() = Some(monotonic() + SCARCE_FOR);
    }

    /// Applies the node's limit from a new configuration; excess connections close after their
    /// current message. Per-queue limits need no update, because callers pass them with every
    /// request.
    pub(crate) fn reconfigure(&self, config: &Config) {
        let total = total(config);
        self.own.resize(&total, monotonic());
        *self.total.lock() = total;
    }

    /// A watch that changes when shares have changed and `rebalance` should be called.
    pub(crate) fn changed(&self) -> tokio::sync::watch::Receiver<u64> {
        self.book.shared().changed()
    }

    /// Applies changed shares and serves waiting requests. Must be called every second.
    pub(crate) fn settle(&self) {
        let now = monotonic();
        self.book.settle(now);
        self.own.settle(now);
    }

    /// Waits for a connection permit under all of `bounds`. `more` is how many connections the
    /// caller could use now.
    pub(crate) async fn acquire(&self, bounds: &[Bound], more: u64, priority: Priority) -> Permit {
        loop {
            let recall = Arc::new(Recall::new(priority));
            let places = self.places(&self.book, bounds, &recall, more).await;
            let total = [self.total.lock().clone()];
            // Always take the node-wide slot last, so that this scarcer slot is never held while
            // waiting for the others.
            let total = tokio::select! {
                biased;
                total = self.places(&self.own, &total, &recall, 1) => total,
                // If preempted while waiting, release the slots for the higher-priority queue and
                // start over.
                () = recall.raised(Stage::Finish) => continue,
            };
            let _socket = tokio::select! {
                biased;
                socket = self.socket() => socket,
                () = recall.raised(Stage::Finish) => continue,
            };
            if recall.stage() == Stage::Stay {
                return Permit { recall, places: Mutex::new(places), _total: total, _socket };
            }
        }
    }

    /// Waits for a file descriptor. Idle connections close sooner during the wait.
    async fn socket(&self) -> Lease {
        if let Some(lease) = descriptors::try_lease(Consumer::Outbound) {
            return lease;
        }
        self.note_scarcity();
        descriptors::lease(Consumer::Outbound).await
    }

    /// Waits for a slot under each of `bounds`.
    async fn places(
        &self,
        book: &Arc<Book>,
        bounds: &[Bound],
        recall: &Arc<Recall>,
        more: u64,
    ) -> Vec<Place> {
        let mut held = None;
        loop {
            match book.take(bounds, held, recall, more, monotonic()) {
                Ok(places) => return places,
                Err(wait) => {
                    self.note_scarcity();
                    held = wait.over().await;
                }
            }
        }
    }

    /// Adds slots under further limits, those of the source address, to an existing permit. Returns
    /// false if one of them has no free slot.
    pub(crate) fn extend(&self, permit: &Permit, bounds: &[Bound]) -> bool {
        let Some(places) = self.book.try_take(bounds, &permit.recall, monotonic()) else {
            self.note_scarcity();
            return false;
        };
        permit.places.lock().extend(places);
        true
    }

    /// Releases a permit's slots under `bounds`, after a connection attempt has failed.
    pub(crate) fn give_back(&self, permit: &Permit, bounds: &[Bound]) {
        let of_bounds = |place: &Place| bounds.iter().any(|bound| place.is_of(&bound.key));
        let gone: Vec<Place> = permit.places.lock().extract_if(.., |p| of_bounds(p)).collect();
        // Drop the slots outside the lock, because releasing a slot re-evaluates its limit.
        drop(gone);
    }

    /// Charges `events` to each of `bounds`, or returns the time to try again.
    pub(crate) fn spend(&self, bounds: &[Bound], events: u32, now: Instant) -> Result<(), Instant> {
        self.book.spend(bounds, events, now)
    }

    /// Refunds `events` that were charged to each of `bounds` but did not happen.
    pub(crate) fn unspend(&self, bounds: &[Bound], events: u32) {
        self.book.give_back(bounds, events);
    }

    /// Checks whether [`Self::spend`] would succeed now, without charging anything. If not, returns
    /// the time to try again.
    pub(crate) fn ready(&self, bounds: &[Bound], now: Instant) -> Result<(), Instant> {
        self.book.spend(bounds, 0, now)
    }

    /// Charges a message's bytes like [`Self::spend`]. Undelivered bytes are refunded, so the retry
    /// time in an error is capped. Returns `None` if `bounds` is empty.
    pub(crate) fn charge(
        &self,
        bounds: Vec<Bound>,
        bytes: u32,
        now: Instant,
    ) -> Result<Option<Volume>, Instant> {
        if bounds.is_empty() {
            return Ok(None);
        }
        let spent = self.book.spend(&bounds, bytes, now);
        spent.map_err(|when| when.min(now + LOOK_AGAIN))?;
        Ok(Some(Volume::new(Arc::clone(&self.book), bounds, bytes)))
    }
}

#[cfg(test)]
mod tests;
