//! A semaphore for async tasks whose permits are shared out by a [`Ledger`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

use super::ledger::{Decision, Ledger, Policy, Ticket, Use};
use super::party::Party;
use crate::clock::Instant;
use crate::serial::Mutex;

/// A resource that parties share. Clones refer to the same pool. It needs no runtime.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    books: Mutex<Books>,
    // Copies of the ledger's figures, which are read without the lock.
    capacity: AtomicU64,
    used: AtomicU64,
    is_contended: AtomicBool,
}

#[derive(Debug)]
struct Books {
    ledger: Ledger,
    signals: BTreeMap<Ticket, Arc<Signal>>,
}

/// Carries the decisions about one ticket to its owner.
#[derive(Debug, Default)]
struct Signal {
    is_granted: AtomicBool,
    is_revoked: AtomicBool,
    changed: Notify,
}

impl Signal {
    async fn until(&self, flag: &AtomicBool) {
        loop {
            // The future receives `notify_waiters` from its creation on.
            let changed = self.changed.notified();
            if flag.load(Ordering::Acquire) {
                return;
            }
            changed.await;
        }
    }
}

impl Pool {
    /// Creates a pool of `capacity` units.
    #[must_use]
    pub fn new(capacity: u64, policy: Policy) -> Self {
        let books = Books { ledger: Ledger::new(capacity, policy), signals: BTreeMap::new() };
        Self(Arc::new(Shared {
            books: Mutex::new(books),
            capacity: AtomicU64::new(capacity),
            used: AtomicU64::new(0),
            is_contended: AtomicBool::new(false),
        }))
    }

    /// The number of units.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.0.capacity.load(Ordering::Acquire)
    }

    /// Changes the number of units. It takes no lock if the number is the same.
    pub fn set_capacity(&self, capacity: u64) {
        if capacity != self.capacity() {
            self.update(|books| {
                self.0.capacity.store(capacity, Ordering::Release);
                books.ledger.set_capacity(capacity);
            });
        }
    }

    /// The units in use. It takes no lock.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.0.used.load(Ordering::Acquire)
    }

    /// Whether any request waits. It takes no lock.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.0.is_contended.load(Ordering::Acquire)
    }

    /// See [`Ledger::held_by`].
    #[must_use]
    pub fn held_by(&self, party: &Party) -> u64 {
        self.update(|books| books.ledger.held_by(party))
    }

    /// See [`Ledger::waiting`]. The pool itself does not limit the number of waiting requests.
    #[must_use]
    pub fn waiting(&self, party: &Party) -> usize {
        self.update(|books| books.ledger.waiting(party))
    }

    /// Takes units if that needs no wait. It revokes nothing. An amount of 0 is always granted.
    #[must_use]
    pub fn try_acquire(&self, party: &Party, amount: u64) -> Option<Permit> {
        self.open(amount, |ledger| Some((ledger.try_take(party, amount)?, true)))
    }

    /// Waits for units, forever if `amount` exceeds the capacity. Cancel-safe.
    pub async fn acquire(&self, party: &Party, amount: u64) -> Permit {
        self.request(party, amount).granted().await
    }

    /// Takes units or queues a request for them, at once.
    #[must_use]
    pub fn request(&self, party: &Party, amount: u64) -> Request {
        let permit = self.open(amount, |ledger| {
            let taken = ledger.try_take(party, amount);
            Some((taken.unwrap_or_else(|| ledger.request(party, amount)), taken.is_some()))
        });
        Request(permit.expect("a request always gets a ticket"))
    }

    /// See [`Ledger::replace_idle`].
    pub fn replace_idle(&self, party: &Party, cutoff: Instant) {
        self.update(|books| books.ledger.replace_idle(party, cutoff));
    }

    /// Makes the permit for the ticket that `ask` returns, with whether that is granted already.
    fn open(
        &self,
        amount: u64,
        ask: impl FnOnce(&mut Ledger) -> Option<(Ticket, bool)>,
    ) -> Option<Permit> {
        let (ticket, signal) = self.update(|books| {
            let (ticket, is_granted) = ask(&mut books.ledger)?;
            let signal = Arc::new(Signal { is_granted: is_granted.into(), ..Signal::default() });
            books.signals.insert(ticket, Arc::clone(&signal));
            Some((ticket, signal))
        })?;
        Some(Permit { pool: self.clone(), ticket, amount, signal })
    }

    /// Changes the ledger, and passes its decisions on.
    fn update<T>(&self, change: impl FnOnce(&mut Books) -> T) -> T {
        let mut books = self.0.books.lock();
        let result = change(&mut books);
        self.0.used.store(books.ledger.used(), Ordering::Release);
        self.0.is_contended.store(books.ledger.is_contended(), Ordering::Release);
        let mut changed = Vec::new();
        while let Some(decision) = books.ledger.poll() {
            let (Decision::Granted(ticket) | Decision::Revoked(ticket)) = decision;
            let Some(signal) = books.signals.get(&ticket) else { continue };
            match decision {
                Decision::Granted(_) => signal.is_granted.store(true, Ordering::Release),
                Decision::Revoked(_) => signal.is_revoked.store(true, Ordering::Release),
            }
            changed.push(Arc::clone(signal));
        }
        // Waking a task of a runtime that has stopped can drop it, and with it a permit.
        drop(books);
        for signal in changed {
            signal.changed.notify_waiters();
        }
        result
    }
}

/// A place in the queue of a pool. Dropping it withdraws the request.
#[derive(Debug)]
pub struct Request(Permit);

impl Request {
    /// See [`Ledger::is_promised`].
    #[must_use]
    pub fn is_promised(&self) -> bool {
        self.0.pool.update(|books| books.ledger.is_promised(self.0.ticket))
    }

    /// Resolves once the units are granted. Dropping the future keeps the place in the queue.
    pub async fn ready(&self) {
        self.0.signal.until(&self.0.signal.is_granted).await;
    }

    /// Waits for the units.
    pub async fn granted(self) -> Permit {
        self.ready().await;
        self.0
    }
}

/// Units of a pool. Dropping the permit releases them.
pub struct Permit {
    pool: Pool,
    ticket: Ticket,
    amount: u64,
    signal: Arc<Signal>,
}

impl Permit {
    /// The number of units.
    #[must_use]
    pub const fn amount(&self) -> u64 {
        self.amount
    }

    /// Changes the number of units if that needs no wait. Shrinking always succeeds, and a revoked
    /// permit never grows.
    pub fn try_resize(&mut self, amount: u64) -> bool {
        let is_resized = amount == self.amount
            || self.pool.update(|books| books.ledger.try_resize(self.ticket, amount));
        if is_resized {
            self.amount = amount;
        }
        is_resized
    }

    /// Waits for `more` units, and returns false if the permit is revoked first. Cancel-safe.
    ///
    /// Permits that together fill the pool and all wait to grow wait for each other, so the caller
    /// needs a timeout or an order of its own.
    pub async fn grow(&mut self, more: u64) -> bool {
        if self.try_resize(self.amount.saturating_add(more)) {
            return true;
        }
        let ask = |ledger: &mut Ledger| Some((ledger.request_more(self.ticket, more)?, false));
        let request = if self.is_revoked() { None } else { self.pool.open(more, ask) };
        let Some(request) = request.map(Request) else { return false };
        tokio::select! {
            biased;
            () = self.revoked() => return false,
            () = request.ready() => {}
        }
        self.pool.update(|books| books.ledger.merge(self.ticket, request.0.ticket));
        self.amount += more;
        true
    }

    /// Counts the units against another party, as after a login.
    pub fn reassign(&self, party: &Party) {
        self.pool.update(|books| books.ledger.reassign(self.ticket, party));
    }

    /// Records what the permit is used for, which decides whether and when it is revoked.
    pub fn set_use(&self, usage: Use) {
        self.pool.update(|books| books.ledger.set_use(self.ticket, usage));
    }

    /// Whether another party waits for these units. A revocation is final. It takes no lock.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.signal.is_revoked.load(Ordering::Acquire)
    }

    /// Resolves once the permit is revoked. The future does not borrow the permit.
    pub fn revoked(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let signal = Arc::clone(&self.signal);
        async move { signal.until(&signal.is_revoked).await }
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("amount", &self.amount).finish_non_exhaustive()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.pool.update(|books| {
            books.signals.remove(&self.ticket);
            books.ledger.release(self.ticket);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    fn parties() -> [Party; 2] {
        ["a", "b"].map(|name| Party::of(Some(name)))
    }

    #[tokio::test]
    async fn a_waiting_task_is_woken_when_the_revoked_permit_is_dropped() {
        let (pool, [a, b]) = (Pool::new(2, Policy::Revocation), parties());
        let [first, last] = [1, 1].map(|amount| pool.try_acquire(&a, amount).unwrap());
        let holder = tokio::spawn(async move { last.revoked().await });
        assert!(pool.try_acquire(&b, 1).is_none() && !pool.is_contended());
        let _permit = pool.acquire(&b, 1).await;
        holder.await.unwrap();
        assert!(!first.is_revoked());
        assert_eq!((pool.used(), pool.held_by(&a), pool.held_by(&b)), (2, 1, 1));
    }

    #[test]
    fn a_dropped_request_gives_back_its_place_or_its_units() {
        let (pool, [a, b]) = (Pool::new(1, Policy::Turns), parties());
        let held = pool.try_acquire(&a, 1).unwrap();
        let [first, second, third] = [1, 1, 1].map(|amount| pool.request(&b, amount));
        assert!(pool.is_contended() && !first.is_promised() && pool.waiting(&b) == 3);
        drop((first, held));
        assert!(second.is_promised() && third.ready().now_or_never().is_none());
        drop(second);
        drop(third.granted().now_or_never().unwrap());
        assert_eq!((pool.used(), pool.is_contended()), (0, false));
        assert!(pool.update(|books| books.signals.is_empty()));
    }

    #[test]
    fn a_permit_grows_at_the_expense_of_a_larger_holder() {
        let (pool, [a, b]) = (Pool::new(100, Policy::Revocation), parties());
        let mut large = pool.try_acquire(&a, 90).unwrap();
        let mut small = pool.try_acquire(&b, 0).unwrap();
        assert!(small.try_resize(10) && !small.try_resize(11) && !large.is_revoked());
        {
            let mut growing = pin!(small.grow(20));
            assert_eq!(growing.as_mut().now_or_never(), None);
            assert_eq!(large.grow(1).now_or_never(), Some(false));
            assert!(large.try_resize(70));
            assert_eq!(growing.now_or_never(), Some(true));
        }
        assert_eq!((small.amount(), pool.used()), (30, 100));
        drop(small);
        assert_eq!(pool.used(), 70);
    }

    #[test]
    fn a_higher_capacity_serves_the_waiting_requests() {
        let pool = Pool::new(0, Policy::Turns);
        let request = pool.request(&Party::Operator, 1);
        assert!(!request.is_promised());
        pool.set_capacity(1);
        assert!(request.granted().now_or_never().is_some());
    }
}
