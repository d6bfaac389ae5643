//! Source address selection: picks an address that is available on some node and within its limits.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_config::settings::SourceHost;
use convoy_dns::mx_route::Candidate;

use super::context::SessionContext;
use super::sending_node::SendingNode;
use crate::backoff::ModeTrigger;
use crate::limits::{Ends, LimitSpec};
use crate::queue_limits::{RemoteHostLimits, SourceLimits};
use crate::route::origin::{self, Origin};
use crate::shaping::MAX_RATE_WAIT;

/// Retry delay when all source addresses are at their connection limits.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum retry delay when an address is at the rate that adaptive shaping allows.
const SHAPED_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of failed origins to try for one host.
const ORIGINS_MAX: usize = 4;
/// The pause before an origin that has failed is tried again because its node is still said to have
/// the address.
const RECHECK_DELAY: Duration = Duration::from_millis(250);

/// Why no source address can be used.
pub(crate) enum NoSource {
    /// No address is on a live node, or none could be used.
    Unavailable(String),
    /// The addresses are at their limits until this time.
    Throttled(Instant),
    /// The connection must wait for this floating address, for the given reason.
    Moving(IpAddr, String),
}

/// Whether the connection has been charged to the connection rate limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counted {
    No,
    /// The destination has charged the connection. If source addresses have their own limits, it
    /// has left `max-connect-rate` to be charged once an address is available.
    ByDestination,
    /// It has been charged, for example for an earlier origin that failed to connect.
    Already,
}

/// An origin that may open a connection and whose slots have been taken.
struct Admitted<'a> {
    origin: Origin<'a>,
    address: Option<IpAddr>,
    slot_limits: Vec<LimitSpec>,
    /// The connection rate limits, including those of the queue.
    connects: Vec<LimitSpec>,
    /// Whether the next connection has already been charged.
    counted: bool,
}

/// Selects the source address for connections to one host. Dropping it releases its slots.
pub(crate) struct SourceSelector<'a> {
    session: &'a SessionContext,
    to: SocketAddr,
    of_host: RemoteHostLimits,
    /// The origins that may still be used, including the current one.
    remaining: VecDeque<Origin<'a>>,
    failed: usize,
    current: Admitted<'a>,
}

impl<'a> SourceSelector<'a> {
    /// Selects the first of `origins` whose limits allow a connection to `host`. `counted` says
    /// whether the destination has already charged the connection.
    pub(crate) async fn of(
        session: &'a SessionContext,
        host: &Candidate,
        origins: Result<VecDeque<Origin<'a>>, NoSource>,
        counted: bool,
    ) -> Result<Self, NoSource> {
        let (left, to) = (origins?, host.address);
        let of_host = RemoteHostLimits::new(&session.config, &host.host, to.ip());
        let counted = if counted { Counted::ByDestination } else { Counted::No };
        let now = admit_first(session, &left, (to, &of_host), counted).await;
        let now = now.map_err(NoSource::Throttled)?;
        Ok(Self { session, to, of_host, remaining: left, failed: 0, current: now })
    }

    /// Like [`Self::of`], for an attempt that races another one. It never waits, and has no effect
    /// on the queue if it finds no source address.
    pub(crate) async fn of_rival(
        sender: &SendingNode<'a>,
        default: Origin<'a>,
        host: &Candidate,
        (rotation, preferred): (usize, Option<IpAddr>),
    ) -> Option<Self> {
        let (session, limits) = (sender.session, &sender.session.shared.limits);
        let to = host.address;
        let of_host = RemoteHostLimits::new(&session.config, &host.host, to.ip());
        let mut remaining = candidates(session, default, to, rotation).ok()?;
        remaining
            .retain(|origin| !origin.is_moving && !session.is_disabled(origin.address_towards(to)));
        sender.narrow(&mut remaining, to);
        if remaining.is_empty() {
            return None;
        }
        prefer(&mut remaining, preferred);
        limits.spend(&session.limits.connects, 1, monotonic()).ok()?;
        let admitted = admit_now(session, &remaining, (to, &of_host), Counted::Already).await;
        let current = admitted.inspect_err(|_| limits.refund(&session.limits.connects, 1)).ok()?;
        Some(Self { session, to, of_host, remaining, failed: 0, current })
    }

    pub(crate) const fn origin(&self) -> Origin<'a> {
        self.current.origin
    }

    /// The selected source address, or `None` to let the system choose.
    pub(crate) const fn address(&self) -> Option<IpAddr> {
        self.current.address
    }

    /// The per-source and per-host limits under which the connection holds a slot.
    pub(crate) fn slot_limits(&self) -> &[LimitSpec] {
        &self.current.slot_limits
    }

    /// Like [`Self::next`], after a failure on our side. A floating address is waited for. If no
    /// other origin is left, the address is located again, since it may have changed nodes.
    pub(crate) async fn origin_failed(
        &mut self,
        reason: String,
        connected: bool,
    ) -> Result<(), NoSource> {
        let bad = self.current.origin;
        if bad.proxy().is_some() {
            return self.next(reason, connected).await;
        }
        self.release_slots();
        if let (None, Some(node)) = (bad.source, bad.node) {
            self.session.shared.schedule.failed_nodes.put_unavailable(node, monotonic());
            return Err(NoSource::Throttled(monotonic()));
        }
        let egress = &self.session.shared.routing.egress;
        let (has_others, is_last) = (self.remaining.len() > 1, self.failed + 1 >= ORIGINS_MAX);
        if let Some(source) = bad.address().filter(|source| egress.fails_over(*source))
            && (!has_others || is_last || should_wait(self.session))
        {
            return Err(NoSource::Moving(source, reason));
        }
        if has_others || is_last {
            return self.next(reason, connected).await;
        }
        self.failed += 1;
        let (session, to) = (self.session, self.to);
        let locate = || origins(session, Origin::SYSTEM, to, (0, bad.address()));
        self.remaining = locate()?;
        if self.remaining.front() == Some(&bad) {
            tokio::time::sleep(RECHECK_DELAY).await;
            self.remaining = locate()?;
        }
        self.select(connected).await
    }

    /// Like [`Self::next`], for all origins on the node of the current one.
    pub(crate) async fn node_failed(&mut self, reason: String) -> Result<(), NoSource> {
        let node = self.current.origin.node;
        self.remaining.retain(|origin| origin.node != node);
        self.next(reason, false).await
    }

    /// Abandons the current origin and selects the next one. `connected` says whether the current
    /// origin made a connection, in which case the next one is charged separately.
    pub(crate) async fn next(&mut self, reason: String, connected: bool) -> Result<(), NoSource> {
        self.release_slots();
        let bad = self.current.origin;
        let routing = &self.session.shared.routing;
        let is_down =
            |origin: &Origin<'_>| origin.proxy().is_some_and(|way| routing.proxies.is_down(way));
        self.remaining.retain(|origin| *origin != bad && !is_down(origin));
        // Proxy failures do not count towards `ORIGINS_MAX`, so that every listed proxy is tried. A
        // failed proxy is marked as down for all sessions.
        self.failed += usize::from(bad.proxy().is_none());
        if self.remaining.is_empty() || self.failed >= ORIGINS_MAX {
            // If all origins have become unavailable, report that instead of the last error.
            let gone = candidates(self.session, Origin::SYSTEM, self.to, 0).err();
            return Err(NoSource::Unavailable(gone.unwrap_or(reason)));
        }
        self.select(connected).await
    }

    async fn select(&mut self, connected: bool) -> Result<(), NoSource> {
        let counted = if connected { Counted::No } else { Counted::Already };
        let next =
            admit_first(self.session, &self.remaining, (self.to, &self.of_host), counted).await;
        self.current = next.map_err(NoSource::Throttled)?;
        Ok(())
    }

    /// Waits until the rate limits allow the next connection.
    pub(crate) async fn ready(&mut self) {
        if !std::mem::take(&mut self.current.counted) {
            wait(self.session, &self.current.connects).await;
        }
    }

    /// Releases the slots of an origin that did not yield a connection.
    pub(crate) fn release_slots(&mut self) {
        let places = std::mem::take(&mut self.current.slot_limits);
        self.session.shared.limits.release_slots(&self.session.permit, &places);
    }

    /// Leaves the slots to the connection that has been opened.
    pub(crate) fn keep_slots(&mut self) {
        self.current.slot_limits.clear();
    }
}

impl Drop for SourceSelector<'_> {
    fn drop(&mut self) {
        self.release_slots();
    }
}

/// The origins of the configured source addresses, or `default` if there are none. Held ones are
/// used only if all are held.
fn candidates<'a>(
    session: &'a SessionContext,
    default: Origin<'a>,
    to: SocketAddr,
    rotation: usize,
) -> Result<VecDeque<Origin<'a>>, String> {
    let (sources, routing) = (session.sources(), &session.shared.routing);
    if sources.is_empty() {
        return Ok([default].into());
    }
    let mut all =
        origin::candidates(sources, to.ip(), routing.egress.as_ref(), &routing.proxies, rotation)?;
    let me = NodeId(session.shared.waves.me());
    let is_open = |it: &Origin<'_>| {
        it.is_moving || session.hold_on(it.node.unwrap_or(me), it.address()).is_none()
    };
    if all.iter().any(|it| is_open(it) && !session.is_disabled(it.address())) {
        all.retain(is_open);
    }
    Ok(all)
}

/// The available origins for a connection to `to`, in round-robin order. The `preferred` address
/// comes first. If the first address is moving, the connection waits for it, so that its share of
/// the mail goes to the others only during a long move.
pub(crate) fn origins<'a>(
    session: &'a SessionContext,
    default: Origin<'a>,
    to: SocketAddr,
    (rotation, preferred): (usize, Option<IpAddr>),
) -> Result<VecDeque<Origin<'a>>, NoSource> {
    let routing = &session.shared.routing;
    let all = candidates(session, default, to, rotation);
    let mut left = enabled(session, all.map_err(NoSource::Unavailable)?, to)?;
    prefer(&mut left, preferred);
    let is_cut_off =
        |origin: &Origin<'_>| origin.address().is_some_and(|it| routing.egress.is_cut_off(it));
    left.make_contiguous().sort_by_cached_key(is_cut_off);
    if let Some(source) = left.front().filter(|first| first.is_moving).and_then(Origin::address)
        && (left.iter().all(|origin| origin.is_moving) || should_wait(session))
    {
        let reason = format!("source address {source} is moving to another node");
        return Err(NoSource::Moving(source, reason));
    }
    left.retain(|origin| !origin.is_moving);
    Ok(left)
}

/// Moves the origin that has the `preferred` address to the front.
fn prefer(origins: &mut VecDeque<Origin<'_>>, preferred: Option<IpAddr>) {
    if let Some(position) = preferred.and_then(|address| origin::position(origins, address)) {
        origins.make_contiguous()[..=position].rotate_right(1);
    }
}

/// Whether a connection waits for a floating address although another address could be used.
fn should_wait(session: &SessionContext) -> bool {
    session.shared.routing.address_waits.should_wait(&session.queue.vmta, monotonic())
}

/// Whether the queue has a source address for connections to `to` that is not disabled.
pub(crate) fn has_enabled_source(session: &SessionContext, to: SocketAddr) -> bool {
    let is_of_kind = |source: &&SourceHost| source.address.is_ipv4() == to.is_ipv4();
    session.sources().iter().filter(is_of_kind).any(|source| !session.is_disabled(source.address))
}

/// Whether a connection that prefers `address` could be opened from it, if its limits allow.
pub(crate) fn is_usable(session: &SessionContext, address: IpAddr) -> bool {
    let origins = candidates(session, Origin::SYSTEM, (address, 0).into(), 0);
    origins.is_ok_and(|origins| origin::position(&origins, address).is_some())
        && !session.is_disabled(address)
}

/// Removes the addresses that are disabled for the queue.
fn enabled<'a>(
    session: &SessionContext,
    mut origins: VecDeque<Origin<'a>>,
    to: SocketAddr,
) -> Result<VecDeque<Origin<'a>>, NoSource> {
    let modes = &session.shared.backoff;
    if !modes.has_disabled_sources() {
        return Ok(origins);
    }
    let first = origins.front().and_then(Origin::address);
    origins.retain(|origin| !session.is_disabled(origin.address_towards(to)));
    if origins.is_empty() {
        let reason = format!("All SMTP sources for queue {} are now disabled.", session.queue);
        modes.on_trigger(&session.queue, &session.settings, ModeTrigger::NoSource, &reason, first);
        return Err(NoSource::Unavailable(reason));
    }
    Ok(origins)
}

/// Like [`admit_now`], but takes a slot from a tenant that holds more than its share of a limit.
async fn admit_first<'a>(
    session: &SessionContext,
    origins: &VecDeque<Origin<'a>>,
    to: (SocketAddr, &RemoteHostLimits),
    counted: Counted,
) -> Result<Admitted<'a>, Instant> {
    let again = match admit_now(session, origins, to, counted).await {
        Ok(admitted) => return Ok(admitted),
        Err(again) => again,
    };
    let (limits, permit) = (&session.shared.limits, &session.permit);
    let reclaimed = Box::pin(limits.reclaim(permit)).await.ok_or(again)?;
    let admitted = admit_now(session, origins, to, counted).await;
    // An origin that needs the slot shares it by now, and keeps it.
    limits.release_slots(permit, &[reclaimed]);
    admitted
}

/// The first origin that the limits allow, or else the time to try again. Only origins at the same
/// position in `use-proxy` as the first are considered: later proxies take over when earlier ones
/// are down, not when they are merely at their limits.
async fn admit_now<'a>(
    session: &SessionContext,
    origins: &VecDeque<Origin<'a>>,
    (to, of_host): (SocketAddr, &RemoteHostLimits),
    counted: Counted,
) -> Result<Admitted<'a>, Instant> {
    let limits = session.source_limits().for_probe(session.is_for_probe);
    let unlimited = |origin: Origin<'a>| {
        let (address, connects) = (origin.address(), session.limits.connects.clone());
        let counted = counted != Counted::No;
        Admitted { origin, address, slot_limits: Vec::new(), connects, counted }
    };
    if !limits.any() && !of_host.any() {
        return Ok(unlimited(origins.front().copied().unwrap_or(Origin::SYSTEM)));
    }
    let is_counted = match counted {
        Counted::No => false,
        Counted::ByDestination => !limits.any(),
        Counted::Already => true,
    };
    let mut again = None;
    let place = origins.front().map_or(0, Origin::rank);
    for origin in origins.iter().copied().take_while(|origin| origin.rank() == place) {
        let Some(address) = origin.address_towards(to) else {
            // The system has no route to the server; let the connection attempt report that.
            return Ok(unlimited(origin));
        };
        match admit(session, &limits, of_host, Ends { source: address, server: to }) {
            Ok(slot_limits) => {
                if !is_counted {
                    wait(session, &session.limits.connects).await;
                }
                let connects =
                    session.limits.connects.iter().cloned().chain(limits.connects(address));
                let (connects, address) = (connects.collect(), Some(address));
                return Ok(Admitted { origin, address, slot_limits, connects, counted: true });
            }
            Err(when) => again = Some(again.map_or(when, |again: Instant| again.min(when))),
        }
    }
    Err(again.unwrap_or_else(|| monotonic() + RETRY_DELAY))
}

/// Takes the slots and the rate allowance for a connection. Returns the limits under which slots
/// were taken.
fn admit(
    session: &SessionContext,
    limits: &SourceLimits<'_>,
    of_host: &RemoteHostLimits,
    ends: Ends,
) -> Result<Vec<LimitSpec>, Instant> {
    let (address, period) = (ends.source, session.shared.shaping.interval(&session.settings));
    let mut places = limits.connections(address);
    places.extend(of_host.connections(address));
    let of_server = period.map(|period| session.shared.limits.of_server(ends, period));
    places.extend(of_server.clone());
    if !session.shared.limits.extend(&session.permit, &places) {
        if let Some(full) = of_server.filter(|it| session.shared.limits.taken(&it.key) >= it.units)
        {
            session.memory(|it| it.server_limit = Some((monotonic(), full.units)));
        }
        return Err(monotonic() + RETRY_DELAY);
    }
    // An address that has used up its shaped rate has no use for another connection.
    let now = monotonic();
    let shaped = session.shared.limits.ready(limits.shaped_rate(address).as_slice(), now);
    let spent = shaped
        .map_err(|when| when.clamp(now + SHAPED_RETRY_DELAY, now + MAX_RATE_WAIT))
        .and_then(|()| session.shared.limits.spend(&limits.connects(address), 1, monotonic()));
    if let Err(when) = spent {
        session.shared.limits.release_slots(&session.permit, &places);
        return Err(when);
    }
    Ok(places)
}

/// Waits until the rates allow another connection.
async fn wait(session: &SessionContext, connects: &[LimitSpec]) {
    while let Err(when) = session.shared.limits.spend(connects, 1, monotonic()) {
        tokio::time::sleep_until(when.into()).await;
    }
}
