//! A fair semaphore for expensive work that untrusted clients can trigger, such as TLS handshakes.
//! Each client may hold only a share of the permits, so that one client cannot starve the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::network_of;

/// When this many clients are tracked, those that neither hold nor await a permit are evicted.
const MAX_CLIENTS: usize = 1024;

/// The permits for one kind of work, with a total and a per-client limit.
pub(crate) struct FairSemaphore {
    permits: Semaphore,
    per_client: usize,
    clients: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

impl FairSemaphore {
    /// Creates a semaphore with the given total and per-client numbers of permits.
    pub(crate) fn new(all: usize, of_client: usize) -> Self {
        Self { permits: Semaphore::new(all), per_client: of_client, clients: Mutex::default() }
    }

    fn client_semaphore(&self, client: IpAddr) -> Arc<Semaphore> {
        let network = network_of(client.to_canonical());
        let mut clients = self.clients.lock();
        if let Some(places) = clients.get(&network).and_then(Weak::upgrade) {
            return places;
        }
        if clients.len() >= MAX_CLIENTS {
            clients.retain(|_, places| places.strong_count() > 0);
        }
        let places = Arc::new(Semaphore::new(self.per_client));
        clients.insert(network, Arc::downgrade(&places));
        places
    }

    /// Runs `work` once the client has a permit. The caller is responsible for the timeout.
    pub(crate) async fn run<T>(&self, client: IpAddr, work: impl Future<Output = T>) -> T {
        let own = self.client_semaphore(client);
        // Acquire the per-client permit first, so that a client at its own limit holds no shared
        // permit while it waits.
        let _own = own.acquire().await;
        let _place = self.permits.acquire().await;
        work.await
    }

    /// Whether all permits are taken.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.permits.available_permits() == 0
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_stalled_client_does_not_block_other_clients() {
        let semaphore = FairSemaphore::new(4, 3);
        let [one, neighbour, other] =
            ["2001:db8::1", "2001:db8::2", "::ffff:192.0.2.1"].map(|ip| ip.parse().unwrap());
        let mut stalled: Vec<_> =
            (0..10).map(|_| Box::pin(semaphore.run(one, pending()))).collect();
        for work in &mut stalled {
            let waits: Option<()> = work.now_or_never();
            assert!(waits.is_none());
        }
        assert!(!semaphore.is_exhausted());
        assert!(
            semaphore.run(neighbour, ready(())).now_or_never().is_none(),
            "addresses in one /64 count as one client"
        );
        assert!(semaphore.run(other, ready(())).now_or_never().is_some());
        drop(stalled);
        assert!(semaphore.run(one, ready(())).now_or_never().is_some());
    }
}
