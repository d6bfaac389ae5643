//! Counts failed logins by client address, and within an address by the secret that was guessed at.
//!
//! Many clients can share an address, so its failures alone only change how wrong credentials are
//! answered and logged. Correct ones are refused only where their secret could have been guessed.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::fair_share::network_of;
use convoy_base::serial::Mutex;

/// Maximum number of clients whose failures are tracked.
const MAX_CLIENTS: usize = 10_000;
/// A client that has guessed at this many secrets may try no other, unless its limit is higher.
const MAX_SECRETS: u64 = 20;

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

struct Window {
    started: Instant,
    period: Duration,
    failures: u64,
    /// The failures that were guesses, by the name of the secret.
    guesses: HashMap<Box<str>, u64>,
}

impl Window {
    fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.started) >= self.period
    }
}

impl Lockout {
    /// Whether the client's failures of all kinds have reached the limit.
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

    /// Whether the client has used up its guesses at the secret of this name, or has guessed at too
    /// many secrets. Its attempt must then be refused without a check.
    #[must_use]
    pub fn is_out_of_guesses(
        &self,
        now: Instant,
        client: IpAddr,
        name: &str,
        limit: Option<impl Into<Limit>>,
    ) -> bool {
        let Some(limit) = limit.map(Into::<Limit>::into) else { return false };
        let windows = self.windows.lock();
        let current = windows.get(&network_of(client)).filter(|window| !window.is_over(now));
        let (guesses, secrets) = current.map_or((0, 0), |Window { guesses, .. }| {
            (guesses.get(name).copied().unwrap_or_default(), guesses.len() as u64)
        });
        guesses >= limit.failures || secrets >= limit.failures.max(MAX_SECRETS)
    }

    /// The time until the client's failures are forgotten, which ends a lockout.
    #[must_use]
    pub fn time_left(&self, now: Instant, client: IpAddr) -> Duration {
        self.windows.lock().get(&network_of(client)).map_or(Duration::ZERO, |window| {
            window.period.saturating_sub(now.saturating_duration_since(window.started))
        })
    }

    /// Counts a failure that was no guess at a secret, such as the use of a revoked key.
    pub fn record(&self, now: Instant, client: IpAddr, limit: Option<impl Into<Limit>>) {
        self.record_guess(now, client, None, limit);
    }

    /// Counts a failure, and a guess at the secret of this name if there is one.
    pub fn record_guess(
        &self,
        now: Instant,
        client: IpAddr,
        name: Option<&str>,
        limit: Option<impl Into<Limit>>,
    ) {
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
        let fresh =
            || Window { started: now, period: limit.period, failures: 0, guesses: HashMap::new() };
        let window = windows.entry(client).or_insert_with(fresh);
        if window.is_over(now) {
            *window = fresh();
        }
        if let Some(name) = name {
            *window.guesses.entry(name.into()).or_default() += 1;
        }
        window.failures = window.failures.saturating_add(1);
        if window.failures == limit.failures {
            let left = window.period.saturating_sub(now.saturating_duration_since(window.started));
            tracing::warn!(
                "{client} has reached smtp-max-auth-failure-rate with {} failed logins: further \
                 ones are not logged for {} s",
                window.failures,
                left.as_secs()
            );
        }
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
    fn guesses_are_limited_per_secret_and_by_the_number_of_secrets() {
        let (failures, now) = (Lockout::default(), monotonic());
        let (one, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let is_out = |client, name| failures.is_out_of_guesses(now, client, name, RATE);
        (0..100).for_each(|_| failures.record(now, one, RATE));
        (0..2).for_each(|_| failures.record_guess(now, one, Some("ann"), RATE));
        assert!(is_out(one, "ann") && !is_out(one, "bob") && !is_out(other, "ann"));
        for n in 1..MAX_SECRETS {
            assert!(!is_out(one, "bob"), "{n}");
            failures.record_guess(now, one, Some(&n.to_string()), RATE);
        }
        assert!(is_out(one, "bob") && !is_out(other, "bob"));
        assert!(!failures.is_out_of_guesses(now + Duration::from_secs(60), one, "ann", RATE));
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
