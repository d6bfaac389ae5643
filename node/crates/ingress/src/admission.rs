//! Admission control: permits for connections and TLS handshakes, and a limit on the bytes of
//! messages that have been received but not yet stored. Those bytes are reserved through leases
//! (`ByteLease`).
//!
//! Every permit and lease is released when its guard is dropped.

pub(crate) mod memory;
pub(crate) mod merge_budget;
pub(crate) mod per_client_semaphore;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::Lease;
use convoy_config::settings::SourceGroup;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout_at};

use self::merge_budget::MergeBudget;
use self::per_client_semaphore::FairSemaphore;
use crate::metrics::Counters;

/// Maximum concurrent TLS handshakes with clients. A handshake is the most CPU-intensive work that
/// an untrusted client can trigger.
const MAX_HANDSHAKES: usize = 256;
/// Maximum concurrent TLS handshakes per client. It is generous because one address may be a load
/// balancer or a whole network.
const MAX_HANDSHAKES_PER_CLIENT: usize = MAX_HANDSHAKES / 2;

/// A message counts as large once this many bytes have arrived. Large messages are throttled when
/// memory is scarce.
const LARGE_MESSAGE_BYTES: u64 = 128 << 10;
/// The number of lanes. A lane is a permit that lets one large message continue to be read while
/// memory is scarce.
const LANES: usize = 4;
/// A client counts as slow if its message has held a lane for this long and is still incomplete.
const SLOW_CLIENT_THRESHOLD: Duration = Duration::from_millis(500);
/// How often a throttled connection checks whether memory is still scarce.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The key under which per-client limits are tracked: the IPv4 address, or the /64 prefix for IPv6,
/// since one client typically controls the whole prefix.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

/// The limits shared by all connections.
pub(crate) struct Admission {
    counters: Arc<Counters>,
    grouped: Arc<GroupCounts>,
    in_flight: Arc<InFlight>,
    pub(crate) handshakes: FairSemaphore,
    pub(crate) merges: MergeBudget,
}

impl Admission {
    pub(crate) fn new(counters: Arc<Counters>) -> Self {
        Self {
            counters,
            grouped: Arc::default(),
            in_flight: Arc::new(InFlight {
                bytes: AtomicU64::new(0),
                lanes: Arc::new(Semaphore::new(LANES)),
            }),
            handshakes: FairSemaphore::new(MAX_HANDSHAKES, MAX_HANDSHAKES_PER_CLIENT),
            merges: MergeBudget::default(),
        }
    }

    /// Acquires a connection permit, unless `total_max` connections are already open.
    pub(crate) fn connection(&self, total_max: u32) -> Option<ConnectionPermit> {
        let (counters, grouped) = (&self.counters, &self.grouped);
        let permit = || ConnectionPermit {
            counters: Arc::clone(counters),
            grouped: Arc::clone(grouped),
            group: None,
            descriptor: Lease::default(),
        };
        self.counters.open_connection(u64::from(total_max)).then(permit)
    }

    /// Creates a lease that holds no message bytes yet.
    pub(crate) fn lease(&self) -> ByteLease {
        ByteLease { total: Arc::clone(&self.in_flight), held_bytes: 0, lane: Lane::NotRequested }
    }

    pub(crate) fn bytes_in_flight(&self) -> u64 {
        self.in_flight.bytes.load(Ordering::Acquire)
    }
}

/// The number of open connections per `<source-group>`. Groups without connections have no entry.
#[derive(Default)]
struct GroupCounts(Mutex<HashMap<String, u32>>);

/// The permit held by one open connection.
pub(crate) struct ConnectionPermit {
    counters: Arc<Counters>,
    grouped: Arc<GroupCounts>,
    group: Option<String>,
    descriptor: Lease,
}

impl ConnectionPermit {
    /// Attaches the socket's share of the file descriptor budget, so that the share stays reserved
    /// until the connection ends.
    pub(crate) fn with_descriptor(mut self, descriptor: Lease) -> Self {
        self.descriptor = descriptor;
        self
    }

    /// Counts the connection against `own`, the `<source-group>` of its source, if there is one.
    /// Returns false if that group is full, or if the only free connection slots are reserved for
    /// other groups.
    pub(crate) fn join_group(
        &mut self,
        groups: &HashMap<String, SourceGroup>,
        own: Option<&str>,
        total_max: u64,
    ) -> bool {
        let mut open = self.grouped.0.lock();
        let all = self.counters.figures().connections;
        if !has_free_slot(groups, own, &open, all, total_max) {
            self.counters.recount_as_refused();
            return false;
        }
        if let Some(own) = own {
            *open.entry(own.to_owned()).or_default() += 1;
            self.group = Some(own.to_owned());
        }
        true
    }
}

/// Whether a new connection in group `own` may stay open. `all` is the number of open connections,
/// including the new one.
fn has_free_slot(
    groups: &HashMap<String, SourceGroup>,
    own: Option<&str>,
    open: &HashMap<String, u32>,
    all: u64,
    total_max: u64,
) -> bool {
    let count = |name: &str| open.get(name).copied().unwrap_or_default();
    let max = own.and_then(|own| groups.get(own)?.max_smtp_in);
    let is_full = own.zip(max).is_some_and(|(own, max)| count(own) >= max);
    let others = groups.iter().filter(|(name, _)| own != Some(name.as_str()));
    let reserved: u64 = others
        .map(|(name, group)| u64::from(group.reserved_smtp_in.saturating_sub(count(name))))
        .sum();
    // If the connection's own group still has an unused reserved slot, the connection uses that
    // slot, so the reservations of other groups do not matter.
    let is_reserved = own.is_some_and(|own| {
        groups.get(own).is_some_and(|group| count(own) < group.reserved_smtp_in)
    });
    !is_full && (is_reserved || all + reserved <= total_max)
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if let Some(group) = self.group.take() {
            let mut open = self.grouped.0.lock();
            let count = open.get(&group).copied().unwrap_or_default();
            if count > 1 {
                open.insert(group, count - 1);
            } else {
                open.remove(&group);
            }
        }
        self.counters.close_connection();
    }
}

/// Accounting for messages that have been received but not yet stored, across all connections.
struct InFlight {
    bytes: AtomicU64,
    lanes: Arc<Semaphore>,
}

/// Whether a large message holds a lane. A lane is a permit to continue reading while memory is
/// scarce.
enum Lane {
    NotRequested,
    /// The message waits for a lane until this deadline at most. The deadline is set once, so
    /// repeated waits for the same message do not extend it.
    Waiting(Instant),
    Held {
        _permit: OwnedSemaphorePermit,
        since: Instant,
    },
}

/// A reservation for the message bytes that one connection or submission holds in memory.
pub(crate) struct ByteLease {
    total: Arc<InFlight>,
    held_bytes: u64,
    lane: Lane,
}

impl ByteLease {
    pub(crate) const fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// Resizes the lease to `bytes`. Returns false and leaves the lease unchanged if growing it
    /// would take the total over `max_total`.
    pub(crate) fn resize(&mut self, bytes: u64, max_total: u64) -> bool {
        if let Some(more) = bytes.checked_sub(self.held_bytes) {
            let before = self.total.bytes.fetch_add(more, Ordering::AcqRel);
            if more > 0 && before.saturating_add(more) > max_total {
                self.total.bytes.fetch_sub(more, Ordering::AcqRel);
                return false;
            }
        } else {
            self.total.bytes.fetch_sub(self.held_bytes - bytes, Ordering::AcqRel);
        }
        self.held_bytes = bytes;
        if bytes < LARGE_MESSAGE_BYTES {
            self.lane = Lane::NotRequested;
        }
        true
    }

    /// Applies backpressure: waits until the caller may read more data of its message.
    ///
    /// Many large messages growing in parallel would reach `max_total` before any of them is
    /// complete, and all would have to be sent again. So once an eighth of `max_total` is in use, a
    /// large message is read further only if it holds one of a few permits, called lanes, which are
    /// granted in FIFO order.
    ///
    /// Two rules keep slow clients from blocking the others. While less than half of `max_total` is
    /// in use, a slow client gives up its lane and continues without one. At higher usage slow
    /// clients keep their lanes and may occupy all of them, so a message that has waited for
    /// `max_wait` continues without a lane.
    pub(crate) async fn throttle(&mut self, max_total: u64, max_wait: Duration) {
        let InFlight { bytes, lanes } = &*self.total;
        let is_scarce = || bytes.load(Ordering::Acquire) > max_total / 8;
        if self.held_bytes < LARGE_MESSAGE_BYTES || !is_scarce() {
            return;
        }
        let now = monotonic();
        if matches!(self.lane, Lane::Held { since, .. } if now - since > SLOW_CLIENT_THRESHOLD)
            && bytes.load(Ordering::Acquire) < max_total / 2
        {
            self.lane = Lane::Waiting(now);
        }
        let until = match self.lane {
            Lane::NotRequested => now + max_wait,
            Lane::Waiting(until) if now < until => until,
            Lane::Waiting(_) | Lane::Held { .. } => return,
        };
        self.lane = Lane::Waiting(until);
        let relief = async {
            while is_scarce() {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            Ok(_permit) = Arc::clone(lanes).acquire_owned() => {
                self.lane = Lane::Held { _permit, since: monotonic() };
            }
            _ = timeout_at(until.into(), relief) => {}
        }
    }
}

impl Drop for ByteLease {
    fn drop(&mut self) {
        self.total.bytes.fetch_sub(self.held_bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const MAX: u64 = 16 * LARGE_MESSAGE_BYTES;

    fn holding(admission: &Admission, bytes: u64) -> ByteLease {
        let mut lease = admission.lease();
        assert!(lease.resize(bytes, MAX));
        lease
    }

    fn proceeds(lease: &mut ByteLease) -> bool {
        lease.throttle(MAX, HOUR).now_or_never().is_some()
    }

    fn take_all_lanes(admission: &Admission) -> Vec<ByteLease> {
        let mut all: Vec<_> = (0..LANES).map(|_| holding(admission, LARGE_MESSAGE_BYTES)).collect();
        assert!(all.iter_mut().all(proceeds));
        all
    }

    #[tokio::test]
    async fn large_messages_get_lanes_in_fifo_order_while_memory_is_scarce() {
        let admission = Admission::new(Arc::default());
        let mut ahead = take_all_lanes(&admission);
        let mut next = holding(&admission, LARGE_MESSAGE_BYTES);
        let mut waiting = pin!(next.throttle(MAX, HOUR));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(proceeds(&mut ahead[0]), "a message keeps its lane");
        assert!(
            proceeds(&mut holding(&admission, LARGE_MESSAGE_BYTES - 1)),
            "small messages need no lane"
        );
        // The client holding the first lane abandons its message.
        ahead[0].resize(0, MAX);
        assert!(
            !proceeds(&mut holding(&admission, LARGE_MESSAGE_BYTES)),
            "an earlier waiter gets the lane first"
        );
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_slow_client_releases_its_lane_while_under_half_the_limit() {
        for (others_bytes, expected) in [(0, true), (MAX / 2, false)] {
            let admission = Admission::new(Arc::default());
            let mut ahead = take_all_lanes(&admission);
            let _others = holding(&admission, others_bytes);
            let Lane::Held { since, .. } = &mut ahead[0].lane else {
                panic!("the lease holds no lane")
            };
            *since -= 2 * SLOW_CLIENT_THRESHOLD;
            assert!(proceeds(&mut ahead[0]));
            assert_eq!(
                proceeds(&mut holding(&admission, LARGE_MESSAGE_BYTES)),
                expected,
                "{others_bytes}"
            );
            assert!(proceeds(&mut ahead[0]), "the slow client does not wait again");
        }
    }

    #[tokio::test]
    async fn a_message_waits_for_slow_clients_only_once() {
        let admission = Admission::new(Arc::default());
        let _slow = take_all_lanes(&admission);
        let mut next = holding(&admission, LARGE_MESSAGE_BYTES);
        next.throttle(MAX, Duration::from_millis(1)).await;
        assert!(proceeds(&mut next));
    }

    #[test]
    fn a_permit_is_released_when_its_connection_ends() {
        let counters = Arc::new(Counters::default());
        let admission = Admission::new(Arc::clone(&counters));
        let first = admission.connection(2).unwrap();
        let _second = admission.connection(2).unwrap();
        assert!(admission.connection(2).is_none());
        drop(first);
        assert!(admission.connection(2).is_some());
        let figures = counters.figures();
        assert_eq!((figures.connections, figures.top_connections), (1, 2));
        assert_eq!((figures.accepted_connections, figures.refused_connections), (3, 1));
    }

    #[test]
    fn source_groups_have_limits_and_reserved_slots() {
        let group = |max_smtp_in, reserved_smtp_in| SourceGroup { max_smtp_in, reserved_smtp_in };
        let groups = HashMap::from([
            ("big".to_owned(), group(Some(2), 0)),
            ("vip".to_owned(), group(None, 2)),
        ]);
        let admission = Admission::new(Arc::new(Counters::default()));
        let enter = |own: Option<&str>| {
            let mut permit = admission.connection(5)?;
            permit.join_group(&groups, own, 5).then_some(permit)
        };
        let [one, _two] = [enter(Some("big")).unwrap(), enter(Some("big")).unwrap()];
        assert!(enter(Some("big")).is_none(), "the group is full");
        let ungrouped = enter(None).unwrap();
        assert!(enter(None).is_none(), "the remaining two slots are reserved");
        let _vips = [enter(Some("vip")).unwrap(), enter(Some("vip")).unwrap()];
        assert!(enter(Some("vip")).is_none(), "all slots are in use");
        drop((one, ungrouped));
        assert!(enter(Some("vip")).is_some() && enter(Some("big")).is_some());
        let figures = admission.counters.figures();
        assert_eq!((figures.accepted_connections, figures.refused_connections), (7, 3));
    }

    #[test]
    fn bytes_are_counted_over_all_leases() {
        let admission = Admission::new(Arc::new(Counters::default()));
        let (mut one, mut other) = (admission.lease(), admission.lease());
        assert!(one.resize(60, 100));
        assert!(other.resize(40, 100));
        assert!(!other.resize(41, 100));
        assert!(!one.resize(61, 100));
        assert_eq!(admission.bytes_in_flight(), 100);
        assert!(one.resize(10, 100));
        assert!(other.resize(90, 100));
        drop(other);
        assert_eq!(admission.bytes_in_flight(), 10);
        assert!(one.resize(10, 5), "shrinking or keeping a lease always succeeds");
    }
}
