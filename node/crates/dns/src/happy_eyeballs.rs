//! Happy Eyeballs (RFC 8305): connects to the address of a host that answers first, and remembers
//! the addresses that did not answer.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_base::serial::Mutex;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// How long a connection attempt runs before the next address is tried as well (RFC 8305 5).
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long a silent address is tried after the others (RFC 6555 4.2).
const SILENCE_TTL: Duration = Duration::from_secs(600);
/// The maximum number of silent addresses that are remembered.
const SILENT_MAX: usize = 4096;
/// The maximum number of a service's addresses that are tried.
const ADDRESSES_MAX: usize = 10;

/// The silent addresses of all services that this process connects to.
static SERVICES: LazyLock<SilentAddresses> = LazyLock::new(SilentAddresses::default);

/// The addresses that have recently not answered, each with the time at which it is forgotten.
#[derive(Debug, Default)]
pub struct SilentAddresses(Mutex<HashMap<SocketAddr, Instant>>);

impl SilentAddresses {
    /// Remembers that `address` did not answer, unless the table is full.
    pub fn insert(&self, address: SocketAddr, now: Instant) {
        let mut silent = self.0.lock();
        if silent.len() >= SILENT_MAX {
            silent.retain(|_, until| *until > now);
        }
        if silent.len() < SILENT_MAX {
            silent.insert(address, now + SILENCE_TTL);
        }
    }

    /// Forgets an address that has answered.
    pub fn remove(&self, address: SocketAddr) {
        self.0.lock().remove(&address);
    }

    /// Whether `address` has recently not answered.
    pub fn contains(&self, address: SocketAddr, now: Instant) -> bool {
        self.0.lock().get(&address).is_some_and(|until| *until > now)
    }

    /// Moves the items with a silent address to the end, and otherwise keeps the order.
    pub fn put_last<T>(&self, items: &mut [T], address: impl Fn(&T) -> SocketAddr, now: Instant) {
        let silent = self.0.lock();
        items.sort_by_key(|item| silent.get(&address(item)).is_some_and(|until| *until > now));
    }
}

/// Races the addresses of a service with `dial`, which applies the timeout. Returns the first
/// connection, or else the error that came last. Returns `None` if there is no address.
pub async fn race<T, E, F: Future<Output = Result<T, E>>>(
    addresses: Vec<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> Option<Result<T, E>> {
    race_with(&SERVICES, addresses, dial).await
}

/// Races plain TCP connections. The caller limits the time.
///
/// # Errors
/// Fails if no address accepts a connection.
pub async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let raced = race(addresses, TcpStream::connect).await;
    raced.unwrap_or_else(|| Err(io::Error::other("the name has no address")))
}

/// Like [`connect`], for a `HOST:PORT` that the system's `getaddrinfo` resolves.
///
/// # Errors
/// Fails if the name does not resolve, or no address accepts a connection.
pub async fn connect_to_peer(address: &str) -> io::Result<TcpStream> {
    let addresses = lookup_host(address).await?.collect();
    connect(addresses).await
}

async fn race_with<T, E, F: Future<Output = Result<T, E>>>(
    silent: &SilentAddresses,
    addresses: Vec<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> Option<Result<T, E>> {
    let mut waiting = in_order(silent, addresses);
    let (mut running, mut started, mut failure) = (FuturesUnordered::new(), Vec::new(), None);
    loop {
        if let Some(address) = waiting.front().copied()
            && let Some(lease) = descriptor(running.len())
        {
            started.extend(waiting.pop_front());
            running.push(attempt(address, dial(address), lease));
        }
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some((winner, Ok(connection)))) => {
                record_winner(silent, &started, winner);
                return Some(Ok(connection));
            }
            Ok(Some((_, Err(error)))) => failure = Some(error),
            Ok(None) => return failure.map(Err),
            Err(_unanswered) => {}
        }
    }
}

async fn attempt<F: Future>(
    address: SocketAddr,
    dialing: F,
    lease: Lease,
) -> (SocketAddr, F::Output) {
    let result = dialing.await;
    drop(lease);
    (address, result)
}

/// The lease for an attempt beside `running` others. The caller has provided for one socket.
fn descriptor(running: usize) -> Option<Lease> {
    if running == 0 { Some(Lease::default()) } else { descriptors::try_lease(Consumer::Outbound) }
}

/// Remembers the addresses that the winner has overtaken. One that began later proves nothing.
fn record_winner(silent: &SilentAddresses, started: &[SocketAddr], winner: SocketAddr) {
    for address in started.iter().take_while(|address| **address != winner) {
        silent.insert(*address, monotonic());
    }
    silent.remove(winner);
}

/// Alternates between the address families (RFC 8305 4), and puts silent addresses last.
fn in_order(silent: &SilentAddresses, addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let mut counts = [0_usize; 2];
    let turn = |address: SocketAddr| {
        let count = &mut counts[usize::from(address.is_ipv6())];
        *count += 1;
        (*count, address)
    };
    let mut turns: Vec<_> = addresses.into_iter().map(turn).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    silent.put_last(&mut turns, |(_, address)| *address, monotonic());
    turns.into_iter().take(ADDRESSES_MAX).map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use tokio::time::sleep;

    use super::*;

    const TIMEOUT_MS: u64 = 5000;
    const SILENT: (u64, bool) = (TIMEOUT_MS, false);

    fn v4(port: u16) -> SocketAddr {
        ([192, 0, 2, 1], port).into()
    }

    /// Races hosts that each accept or fail after some milliseconds. A host's port is its index.
    /// Returns the port of the winner or of the error, and the time taken.
    async fn run(silent: &SilentAddresses, hosts: &[(u64, bool)]) -> (Result<u16, u16>, u128) {
        let dial = |address: SocketAddr| async move {
            let (delay_ms, accepts) = hosts[usize::from(address.port())];
            sleep(Duration::from_millis(delay_ms)).await;
            if accepts { Ok(address.port()) } else { Err(address.port()) }
        };
        let (start, addresses) = (monotonic(), (0..).take(hosts.len()).map(v4).collect());
        let result = race_with(silent, addresses, dial).await.unwrap();
        (result, (monotonic() - start).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_answer_wins_and_the_next_race_begins_with_it() {
        for (hosts, expected, first_ms, second_ms) in [
            (&[(10, true), (1, true)][..], Ok(0), 10, 10),
            (&[SILENT, (10, true)], Ok(1), 260, 10),
            (&[SILENT, SILENT, (10, true)], Ok(2), 510, 10),
            (&[(10, false), (10, true)], Ok(1), 20, 10),
            (&[(400, true), (400, true)], Ok(0), 400, 400),
            (&[(3000, true), (10, false)], Ok(0), 3000, 3000),
            (&[SILENT, SILENT], Err(1), 5250, 5250),
        ] {
            let silent = SilentAddresses::default();
            assert_eq!(run(&silent, hosts).await, (expected, first_ms), "{hosts:?}");
            assert_eq!(run(&silent, hosts).await, (expected, second_ms), "{hosts:?} again");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_is_still_tried_and_is_first_again_once_it_answers_or_expires() {
        let (silent, both) = (SilentAddresses::default(), [(10, true), (10, true)]);
        silent.insert(v4(0), monotonic());
        assert_eq!(run(&silent, &both).await, (Ok(1), 10));
        sleep(SILENCE_TTL).await;
        assert_eq!(run(&silent, &both).await, (Ok(0), 10));
        silent.insert(v4(0), monotonic());
        assert_eq!(run(&silent, &[(10, true), SILENT]).await, (Ok(0), 260));
        assert_eq!(run(&silent, &both).await, (Ok(0), 10));
    }

    #[test]
    fn many_addresses_of_one_family_do_not_displace_the_other() {
        let v6 = |port| SocketAddr::from((Ipv6Addr::LOCALHOST, port));
        let addresses = (0..20).map(v6).chain([v4(30), v4(31)]).collect();
        let order = in_order(&SilentAddresses::default(), addresses);
        let ports: Vec<u16> = order.iter().map(SocketAddr::port).collect();
        assert_eq!(ports, [0, 30, 1, 31, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn the_table_is_bounded_and_drops_expired_addresses() {
        let (silent, now) = (SilentAddresses::default(), monotonic());
        (0..4100).for_each(|port| silent.insert(v4(port), now));
        assert_eq!(silent.0.lock().len(), SILENT_MAX);
        silent.insert(v4(9999), now + SILENCE_TTL);
        assert_eq!(silent.0.lock().len(), 1);
    }
}
