//! Limits on connections and rates that queues, and nodes, share.
//!
//! `total-max-smtp-out` is a limit of this node. All others hold for the cluster: what part of them
//! this node may use, [`Shared`] says, and `book` keeps to it. Of those that wait for a connection,
//! the queue of the highest priority gets the next one.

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

/// After somebody has found no place, places are taken to be scarce for so long.
const SCARCE_FOR: Duration = Duration::from_secs(10);

/// The right to one connection; it ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    recall: Arc<Recall>,
    places: Mutex<Vec<Place>>,
    _total: Vec<Place>,
    _socket: Lease,
}

impl Permit {
    /// Resolves when the connection is to end after its current message.
    pub(crate) async fn recalled(&self) {
        self.recall.raised(Stage::Finish).await;
    }

    /// Resolves when the connection is to end before anything else becomes final.
    pub(crate) async fn stopped(&self) {
        self.recall.raised(Stage::Stop).await;
    }

    /// Has the connection been asked to end after its current message?
    pub(crate) fn is_recalled(&self) -> bool {
        self.recall.stage() > Stage::Stay
    }

    /// What the connection has to do, as of now: after a pause of this node, too. Looks at each limit.
    pub(crate) fn stage(&self) -> Stage {
        let now = monotonic();
        for place in &*self.places.lock() {
            place.look(now);
        }
        self.recall.stage()
    }
}

/// `total-max-smtp-out`. With 0 nothing is sent. The budget of file descriptors can lower it.
fn total(config: &Config) -> Bound {
    let most = descriptors::budget().map_or(u32::MAX, |budget| budget.most(Consumer::Outbound));
    let units = u64::from(config.server.total_max_smtp_out.min(most));
    Bound { units, ..Bound::places(Key::from_text("total-max-smtp-out"), 1) }
}

/// All shared limits of a node.
#[derive(Debug)]
pub(crate) struct Limits {
    book: Arc<Book>,
    /// What is in use of `total`, which this node shares with nobody.
    own: Arc<Book>,
    total: Mutex<Bound>,
    /// Until when places are scarce.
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

    /// Has somebody found no place of late? Then connections without work are better closed soon.
    pub(crate) fn are_scarce(&self) -> bool {
        self.scarce_until.lock().is_some_and(|until| monotonic() < until)
    }

    fn note_scarcity(&self) {
        *self.scarce_until.lock() = Some(monotonic() + SCARCE_FOR);
    }

    /// Takes the limits of a new configuration; connections beyond them end after their current
    /// message. The limits of queues are named anew by whoever asks for them.
    pub(crate) fn reconfigure(&self, config: &Config) {
        let total = total(config);
        self.own.resize(&total, monotonic());
        *self.total.lock() = total;
    }

    /// Changes when [`Self::settle`] has something to do.
    pub(crate) fn changed(&self) -> tokio::sync::watch::Receiver<u64> {
        self.book.shared().changed()
    }

    /// Does what changed shares ask for, and looks after those that wait. To be called every second.
    pub(crate) fn settle(&self) {
        let now = monotonic();
        self.book.settle(now);
        self.own.settle(now);
    }

    /// Waits for the right to a connection under all of `bounds`. `more` is how many could be used
    /// now.
    pub(crate) async fn acquire(&self, bounds: &[Bound], more: u64, priority: Priority) -> Permit {
        loop {
            let recall = Arc::new(Recall::new(priority));
            let places = self.places(&self.book, bounds, &recall, more).await;
            let total = [self.total.lock().clone()];
            // Always in this order: nobody holds the scarcer right while waiting for the other.
            let total = tokio::select! {
                biased;
                total = self.places(&self.own, &total, &recall, 1) => total,
                // Nor does it keep what somebody of higher priority could use.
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

    /// Waits for a file descriptor. Idle connections close sooner while one is waited for.
    async fn socket(&self) -> Lease {
        if let Some(lease) = descriptors::try_lease(Consumer::Outbound) {
            return lease;
        }
        self.note_scarcity();
        descriptors::lease(Consumer::Outbound).await
    }

    /// Waits for a place under each of `bounds`.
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

    /// Takes further limits for a connection that has a permit: those of its source address. False
    /// when one of them has no place left.
    pub(crate) fn extend(&self, permit: &Permit, bounds: &[Bound]) -> bool {
        let Some(places) = self.book.try_take(bounds, &permit.recall, monotonic()) else {
            self.note_scarcity();
            return false;
        };
        permit.places.lock().extend(places);
        true
    }

    /// Gives back the places of `bounds`, for a connection that did not come about.
    pub(crate) fn give_back(&self, permit: &Permit, bounds: &[Bound]) {
        let of_bounds = |place: &Place| bounds.iter().any(|bound| place.is_of(&bound.key));
        let gone: Vec<Place> = permit.places.lock().extract_if(.., |p| of_bounds(p)).collect();
        // Outside of the lock, since that looks at the limits.
        drop(gone);
    }

    /// Takes `events` of each of `bounds`, or says when that may be tried again.
    pub(crate) fn spend(&self, bounds: &[Bound], events: u32, now: Instant) -> Result<(), Instant> {
        self.book.spend(bounds, events, now)
    }

    /// Takes back `events` of each of `bounds` that did not happen.
    pub(crate) fn unspend(&self, bounds: &[Bound], events: u32) {
        self.book.give_back(bounds, events);
    }

    /// Would [`Self::spend`] take anything of `bounds` now? Else when that may be.
    pub(crate) fn ready(&self, bounds: &[Bound], now: Instant) -> Result<(), Instant> {
        self.book.spend(bounds, 0, now)
    }

    /// Takes the bytes of a message that goes now, as [`Self::spend`] does; what is not delivered
    /// comes back, so it may be tried again before its time. None without bounds.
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
