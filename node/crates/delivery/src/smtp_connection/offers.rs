//! The node's table of idle connections that other queues may take over. A connection stays with
//! its session while it is listed, so the table holds only the means to ask for it.
//!
//! The table also counts the connections that are being opened. Once there are a few to one next
//! hop, further queues wait for an offer, which costs both sides less than a handshake.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use tokio::sync::oneshot;

use super::SmtpConnection;
use super::terms::{Hop, Terms};
use crate::bounded_map::BoundedMap;
use crate::limits::Permit;

/// Maximum number of offers that one search examines.
const SEARCHED_MAX: usize = 64;
/// After this many refusals in a row, a server is taken to accept one domain per connection. The
/// number is high enough that a server which defers some of its mail does not reach it.
const REFUSALS_MAX: u32 = 10;
/// How long the connections to such a server are not shared.
const SUSPEND_FOR: Duration = Duration::from_secs(300);

/// While this many queues are opening a connection to a next hop, further ones wait for an offer.
const OPENING_MAX: usize = 4;
/// How long they wait before they open a connection too.
const OFFER_WAIT: Duration = Duration::from_millis(200);

/// A request for an offered connection. Dropping it declines the request.
pub(crate) struct Request {
    /// The permit that takes over the connection's per-host slots.
    pub(crate) permit: Arc<Permit>,
    pub(crate) reply: oneshot::Sender<Box<SmtpConnection>>,
}

struct Offer {
    terms: Arc<Terms>,
    /// The thread that polls the connection's socket.
    thread: ThreadId,
    requests: oneshot::Sender<Request>,
}

/// A queue that waits for an offer on its terms.
type Waiter = (Arc<Terms>, oneshot::Sender<oneshot::Sender<Request>>);

/// The queues that need their first connection to one next hop.
#[derive(Default)]
struct Demand {
    opening: usize,
    /// Oldest first.
    waiting: VecDeque<Waiter>,
    /// Whether the connection that was opened last cannot be shared.
    is_unshared: bool,
}

/// The idle connections of a node that may be shared.
#[derive(Default)]
pub(crate) struct Offers(Mutex<Table>);

#[derive(Default)]
struct Table {
    last_number: u64,
    by_number: HashMap<u64, Offer>,
    by_hop: HashMap<Hop, BTreeSet<u64>>,
    demand: HashMap<Hop, Demand>,
    /// For each server, the number of refusals in a row and the time of the last.
    refusals: BoundedMap<SocketAddr, (u32, Instant)>,
}

impl Table {
    fn remove(&mut self, number: u64) -> Option<oneshot::Sender<Request>> {
        let Offer { terms, requests, .. } = self.by_number.remove(&number)?;
        let numbers = self.by_hop.get_mut(&terms.hop)?;
        numbers.remove(&number);
        if numbers.is_empty() {
            self.by_hop.remove(&terms.hop);
        }
        Some(requests)
    }

    /// The oldest offer on `terms`, since busy queues are about to use their connections again.
    /// Sockets of the calling thread come first: any other costs a thread wake-up for each reply.
    fn find(&self, terms: &Terms) -> Option<u64> {
        let numbers = self.by_hop.get(&terms.hop)?.iter().copied().take(SEARCHED_MAX);
        let mut fitting = numbers.filter(|number| self.fits(*number, terms)).peekable();
        let (oldest, here) = (*fitting.peek()?, thread::current().id());
        Some(fitting.find(|number| self.by_number[number].thread == here).unwrap_or(oldest))
    }

    fn fits(&self, number: u64, terms: &Terms) -> bool {
        self.by_number.get(&number).is_some_and(|offer| offer.terms.agree_with(terms))
    }

    /// Removes the queue that has waited longest for an offer on `terms`.
    fn take_waiter(&mut self, terms: &Terms) -> Option<Waiter> {
        let waiting = &mut self.demand.get_mut(&terms.hop)?.waiting;
        let fits = |(wanted, reply): &Waiter| !reply.is_closed() && wanted.agree_with(terms);
        let position = waiting.iter().take(SEARCHED_MAX).position(fits)?;
        waiting.remove(position)
    }

    fn is_suspended(&self, server: SocketAddr) -> bool {
        let refusals = self.refusals.get(&server);
        refusals
            .is_some_and(|(count, at)| *count >= REFUSALS_MAX && monotonic() < *at + SUSPEND_FOR)
    }
}

impl Offers {
    /// Lists a connection until the result is dropped, or offers it to a queue that waits for one.
    pub(crate) fn add(&self, terms: &Arc<Terms>, thread: ThreadId) -> Offered<'_> {
        let (mut requests, request) = oneshot::channel();
        let mut table = self.0.lock();
        table.last_number += 1;
        let number = table.last_number;
        while let Some((_, waiter)) = table.take_waiter(terms) {
            let Err(unsent) = waiter.send(requests) else {
                return Offered { offers: self, number, request };
            };
            requests = unsent;
        }
        match table.by_hop.get_mut(&terms.hop) {
            Some(numbers) => numbers.extend([number]),
            None => drop(table.by_hop.insert(terms.hop.clone(), BTreeSet::from([number]))),
        }
        table.by_number.insert(number, Offer { terms: Arc::clone(terms), thread, requests });
        Offered { offers: self, number, request }
    }

    /// Removes an offer on `terms`, if possible the one numbered `preferred`.
    pub(crate) fn take_fitting(
        &self,
        terms: &Terms,
        preferred: Option<u64>,
    ) -> Option<oneshot::Sender<Request>> {
        let mut table = self.0.lock();
        if table.is_suspended(terms.hop.address) {
            return None;
        }
        let preferred = preferred.filter(|number| table.fits(*number, terms));
        let number = preferred.or_else(|| table.find(terms))?;
        table.remove(number)
    }

    /// Waits briefly for an offer on `terms`, if enough connections to that next hop are being
    /// opened, or if other queues are waiting already.
    pub(crate) async fn next_fitting(
        &self,
        terms: &Arc<Terms>,
    ) -> Option<oneshot::Sender<Request>> {
        // It is dropped after the receiver, and so removes this queue from the line.
        let _interest = Interest { offers: self, terms: Arc::clone(terms), is_opening: false };
        let offer = {
            let mut table = self.0.lock();
            if table.is_suspended(terms.hop.address) {
                return None;
            }
            if let Some(number) = table.find(terms) {
                return table.remove(number);
            }
            let demand = table.demand.get_mut(&terms.hop)?;
            if demand.is_unshared || (demand.opening < OPENING_MAX && demand.waiting.is_empty()) {
                return None;
            }
            let (reply, offer) = oneshot::channel();
            demand.waiting.push_back((Arc::clone(terms), reply));
            offer
        };
        tokio::time::timeout(OFFER_WAIT, offer).await.ok()?.ok()
    }

    /// Counts a connection that is being opened on `terms`, until the result is dropped.
    pub(crate) fn count_opening(&self, terms: Arc<Terms>) -> Interest<'_> {
        self.0.lock().demand.entry(terms.hop.clone()).or_default().opening += 1;
        Interest { offers: self, terms, is_opening: true }
    }

    /// Whether offer `number` is still listed, and on `terms`.
    pub(crate) fn fits(&self, number: u64, terms: &Terms) -> bool {
        self.0.lock().fits(number, terms)
    }

    pub(crate) fn take(&self, number: u64) -> Option<oneshot::Sender<Request>> {
        self.0.lock().remove(number)
    }

    /// Records whether a server refused the first message on a connection that changed queues.
    pub(crate) fn note_takeover(&self, server: SocketAddr, is_refused: bool) {
        let refusals = &mut self.0.lock().refusals;
        if !is_refused {
            refusals.remove(&server);
            return;
        }
        let count = refusals.get(&server).map_or(0, |(count, _)| *count);
        refusals.insert(server, (count.saturating_add(1), monotonic()));
        if count.saturating_add(1) == REFUSALS_MAX {
            tracing::info!(
                "{server} has refused {REFUSALS_MAX} messages in a row on connections that were \
                 opened for other domains: its connections are not shared for {} s",
                SUSPEND_FOR.as_secs()
            );
        }
    }

    #[cfg(test)]
    pub(crate) fn any_terms(&self) -> Arc<Terms> {
        Arc::clone(&self.0.lock().by_number.values().next().expect("there is an offer").terms)
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        let table = self.0.lock();
        table.by_number.len() + table.demand.len()
    }
}

/// A queue's part in the demand for a next hop.
pub(crate) struct Interest<'a> {
    offers: &'a Offers,
    terms: Arc<Terms>,
    is_opening: bool,
}

impl Interest<'_> {
    /// Records that the connection is open. No queue waits for one that cannot be shared.
    pub(crate) fn opened(self, is_shareable: bool) {
        if let Some(demand) = self.offers.0.lock().demand.get_mut(&self.terms.hop) {
            demand.is_unshared = !is_shareable;
        }
    }
}

impl Drop for Interest<'_> {
    fn drop(&mut self) {
        let mut table = self.offers.0.lock();
        let Some(demand) = table.demand.get_mut(&self.terms.hop) else { return };
        demand.opening -= usize::from(self.is_opening);
        while demand.waiting.pop_front_if(|(_, reply)| reply.is_closed()).is_some() {}
        if demand.opening == 0 && demand.waiting.is_empty() {
            table.demand.remove(&self.terms.hop);
        }
    }
}

/// A session's entry in the table. Dropping it withdraws the offer.
pub(crate) struct Offered<'a> {
    offers: &'a Offers,
    pub(crate) number: u64,
    request: oneshot::Receiver<Request>,
}

impl Offered<'_> {
    /// Waits until another session asks for the connection. This method is cancel safe.
    pub(crate) async fn requested(&mut self) -> Option<Request> {
        (&mut self.request).await.ok()
    }
}

impl Drop for Offered<'_> {
    fn drop(&mut self) {
        self.offers.take(self.number);
    }
}
