//! Client authentication: `<smtp-user>` by password or certificate, and rate limiting of failed
//! attempts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_config::settings::{Config, Rate, SmtpUser, UserMethod};
use convoy_smtp::sasl::Credentials;
use convoy_smtp::server::Identity;
use convoy_tls::TlsError;
use convoy_tls::cert::roots;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use crate::admission::network_of;

/// Delay before replying to a failed AUTH.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of clients whose failures are tracked.
const MAX_CLIENTS: usize = 10_000;

/// Maps client certificates to users. A user's certificate is the first one in that user's file.
#[derive(Default)]
pub(crate) struct CertificateUsers {
    names: HashMap<Vec<u8>, String>,
}

impl CertificateUsers {
    /// Loads the certificate files of all users with `authentication-method certificate`.
    pub(crate) fn load(config: &Config) -> Result<Self, TlsError> {
        let mut names = HashMap::new();
        for user in config.users.values() {
            let UserMethod::Certificate(path) = &user.method else { continue };
            let certificates = roots::certificates(path)?;
            if let Some(first) = certificates.first() {
                names.insert(first.as_ref().to_vec(), user.name.clone());
            }
        }
        Ok(Self { names })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The user whose certificate is identical to the presented one.
    pub(crate) fn user(&self, presented: &CertificateDer<'_>) -> Option<&str> {
        self.names.get(presented.as_ref()).map(String::as_str)
    }
}

/// Returns the user if the credentials match that user's password.
pub(crate) fn verify_password<'a>(
    config: &'a Config,
    credentials: &Credentials,
) -> Option<&'a SmtpUser> {
    let user = config.users.get(credentials.user())?;
    match &user.method {
        UserMethod::Password(password) => credentials.prove(password).then_some(user),
        UserMethod::Certificate(_) => None,
    }
}

/// The user's identity, with the source settings that apply to the user at this client address.
pub(crate) fn identity(
    config: &Config,
    client: IpAddr,
    listener_source: Option<&str>,
    user: &SmtpUser,
) -> Identity {
    Identity {
        user: user.name.clone(),
        settings: config.source(client, listener_source, Some(user)),
    }
}

/// Failed authentication attempts per client.
#[derive(Default)]
pub(crate) struct AuthFailures {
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

impl AuthFailures {
    /// Whether the client has reached `smtp-max-auth-failure-rate` and is locked out.
    pub(crate) fn is_locked_out(&self, now: Instant, client: IpAddr, rate: Option<Rate>) -> bool {
        let Some(rate) = rate else { return false };
        let windows = self.windows.lock();
        let current = windows.get(&network_of(client)).filter(|window| !window.is_over(now));
        current.map_or(0, |window| window.failures) >= rate.events
    }

    /// Counts a failure.
    pub(crate) fn record(&self, now: Instant, client: IpAddr, rate: Option<Rate>) {
        let Some(rate) = rate else { return };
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
        let fresh = Window { started: now, period: rate.period, failures: 0 };
        let window = windows.entry(client).or_insert(fresh);
        if window.is_over(now) {
            *window = fresh;
        }
        window.failures = window.failures.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const RATE: Option<Rate> = Some(Rate { events: 2, period: Duration::from_secs(60) });

    #[test]
    fn a_client_is_locked_out_for_the_rest_of_the_period() {
        let (failures, now) = (AuthFailures::default(), monotonic());
        let (one, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        failures.record(now, one, RATE);
        assert!(!failures.is_locked_out(now, one, RATE));
        failures.record(now, one, RATE);
        assert!(failures.is_locked_out(now, one, RATE));
        assert!(!failures.is_locked_out(now, other, RATE));
        assert!(!failures.is_locked_out(now, one, None));
        assert!(!failures.is_locked_out(now + Duration::from_secs(60), one, RATE));
    }

    #[test]
    fn failures_are_counted_per_ipv6_network() {
        let (failures, now) = (AuthFailures::default(), monotonic());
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
        let (failures, now) = (AuthFailures::default(), monotonic());
        for n in 0..u32::try_from(MAX_CLIENTS).unwrap() + 10 {
            failures.record(now, IpAddr::from(n.to_be_bytes()), RATE);
        }
        assert_eq!(failures.windows.lock().len(), MAX_CLIENTS);
    }
}
