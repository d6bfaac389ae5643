//! Locks out clients that fail to log in too often.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use convoy_base::clock::Instant;
use parking_lot::Mutex;

/// Maximum number of clients whose failures are tracked.
const MAX_CLIENTS: usize = 10_000;

/// The number of failures within a period at which a client is locked out for the rest of it.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The number of failures.
    pub failures: u64,
    /// The period, which begins with the first failure.
    pub period: Duration,
}

/// Failed logins per client.
#[derive(Default)]
pub struct Lockout {
    windows: Mutex<HashMap<IpAddr, Window>>,
}

#[derive(Clone, Copy)]
struct Window {
    started: Instant,
    period: Duration,
    failures: u64,
}

impl Window {
    fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.started) >= self.period
    }
}

impl Lockout {
    /// Whether the client has reached the limit and is locked out.
    #[must_use]
    pub fn is_locked_out(
        &self,
        now: Instant,
        client: IpAddr,
        limit: Option<impl Into<Limit>>,
    ) -> bool {
        let Some(limit) = limit.map(Into::<Limit>::into) else { return false };
        let windows = self.windows.lock();
        let current = windows.get(&network_of(client)).filter(|window| !window.is_over(now));
        current.map_or(0, |window| window.failures) >= limit.failures
    }

    /// The time until the client's failures are forgotten, which ends a lockout.
    #[must_use]
    pub fn time_left(&self, now: Instant, client: IpAddr) -> Duration {
        self.windows.lock().get(&network_of(client)).map_or(Duration::ZERO, |window| {
            window.period.saturating_sub(now.saturating_duration_since(window.started))
        })
    }

    /// Counts a failure.
    pub fn record(&self, now: Instant, client: IpAddr, limit: Option<impl Into<Limit>>) {
        let Some(limit) = limit.map(Into::<Limit>::into) else { return };
        let client = network_of(client);
        let mut windows = self.windows.lock();
        if windows.len() >= MAX_CLIENTS && !windows.contains_key(&client) {
            windows.retain(|_, window| !window.is_over(now));
            if windows.len() >= MAX_CLIENTS {
                let oldest = windows.iter().min_by_key(|(_, window)| window.started);
                let oldest = oldest.map(|(address, _)| *address);
                oldest.and_then(|address| windows.remove(&address));
            }
        }
        let fresh = Window { started: now, period: limit.period, failures: 0 };
        let window = windows.entry(client).or_insert(fresh);
        if window.is_over(now) {
            *window = fresh;
        }
        window.failures = window.failures.saturating_add(1);
        if window.failures == limit.failures {
            let left = window.period.saturating_sub(now.saturating_duration_since(window.started));
            tracing::warn!(
                "{client} cannot log in for {} s after {} failed logins (smtp-max-auth-failure-rate)",
                left.as_secs(),
                window.failures
            );
        }
    }
}

/// The IPv4 address, or the /64 prefix for IPv6, since one client typically controls all of it.
#[must_use]
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        address @ IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const RATE: Option<Limit> = Some(Limit { failures: 2, period: Duration::from_secs(60) });

    #[test]
    fn a_client_is_locked_out_for_the_rest_of_the_period() {
        let (failures, now) = (Lockout::default(), monotonic());
        let (one, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        failures.record(now, one, RATE);
        assert!(!failures.is_locked_out(now, one, RATE));
        failures.record(now, one, RATE);
        assert!(failures.is_locked_out(now, one, RATE));
        assert_eq!(failures.time_left(now + Duration::from_secs(20), one).as_secs(), 40);
        assert!(!failures.is_locked_out(now, other, RATE));
        assert!(!failures.is_locked_out(now, one, None::<Limit>));
        assert!(!failures.is_locked_out(now + Duration::from_secs(60), one, RATE));
    }

    #[test]
    fn failures_are_counted_per_ipv6_network() {
        let (failures, now) = (Lockout::default(), monotonic());
        let [one, neighbour, other] =
            ["2001:db8::1", "2001:db8::ffff:1", "2001:db8:0:1::1"].map(|ip| ip.parse().unwrap());
        failures.record(now, one, RATE);
        failures.record(now, neighbour, RATE);
        assert!(
            failures.is_locked_out(now, neighbour, RATE)
                && !failures.is_locked_out(now, other, RATE)
        );
    }

    #[test]
    fn the_number_of_clients_is_bounded() {
        let (failures, now) = (Lockout::default(), monotonic());
        for n in 0..u32::try_from(MAX_CLIENTS).unwrap() + 10 {
            failures.record(now, IpAddr::from(n.to_be_bytes()), RATE);
        }
        assert_eq!(failures.windows.lock().len(), MAX_CLIENTS);
    }
}
