//! Places for work that strangers can ask for and that costs much. One client has a part of them at
//! most: whoever holds on to his own keeps nobody else waiting.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::network_of;

/// Clients that are remembered before those without a place are forgotten.
const CLIENTS_MAX: usize = 1024;

/// The places of one kind of work.
pub(crate) struct Turns {
    places: Semaphore,
    of_client: usize,
    clients: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

impl Turns {
    /// So many in all, and for each client.
    pub(crate) fn new(all: usize, of_client: usize) -> Self {
        Self { places: Semaphore::new(all), of_client, clients: Mutex::default() }
    }

    fn of(&self, client: IpAddr) -> Arc<Semaphore> {
        let network = network_of(client.to_canonical());
        let mut clients = self.clients.lock();
        if let Some(places) = clients.get(&network).and_then(Weak::upgrade) {
            return places;
        }
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, places| places.strong_count() > 0);
        }
        let places = Arc::new(Semaphore::new(self.of_client));
        clients.insert(network, Arc::downgrade(&places));
        places
    }

    /// Does work for a client when it is its turn. The caller limits the time.
    pub(crate) async fn take<T>(&self, client: IpAddr, work: impl Future<Output = T>) -> T {
        let own = self.of(client);
        // First his own: whoever waits for one of those keeps none of the others.
        let _own = own.acquire().await;
        let _place = self.places.acquire().await;
        work.await
    }

    /// Is there no place left?
    pub(crate) fn are_taken(&self) -> bool {
        self.places.available_permits() == 0
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn who_never_ends_keeps_nobody_else_waiting() {
        let turns = Turns::new(4, 3);
        let [one, neighbour, other] =
            ["2001:db8::1", "2001:db8::2", "::ffff:192.0.2.1"].map(|ip| ip.parse().unwrap());
        let mut stalled: Vec<_> = (0..10).map(|_| Box::pin(turns.take(one, pending()))).collect();
        for work in &mut stalled {
            let waits: Option<()> = work.now_or_never();
            assert!(waits.is_none());
        }
        assert!(!turns.are_taken());
        assert!(turns.take(neighbour, ready(())).now_or_never().is_none(), "it is the same client");
        assert!(turns.take(other, ready(())).now_or_never().is_some());
        drop(stalled);
        assert!(turns.take(one, ready(())).now_or_never().is_some());
    }
}
