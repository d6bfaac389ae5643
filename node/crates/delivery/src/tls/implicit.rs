//! The points in which the TLS policy of a host with implicit TLS (RFC 8314) differs from STARTTLS.

use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_message::Status;
use convoy_smtp::client::{Failure, Phase};
use convoy_tls::policy::{Decision, Event, SkipHost, Step};

use super::policy_lookup::HostTlsPolicy;
use crate::outcome::classify;

/// Timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// A failed handshake defers even REQUIRETLS mail. Before its greeting, a host that fails the
/// handshake cannot be told from one that is down, or from a wrong port in our configuration.
const HANDSHAKE_FAILED: SkipHost = SkipHost {
    bounces: false,
    status: Status(4, 7, 5),
    reason: "the implicit TLS handshake failed",
    held: "",
};

impl HostTlsPolicy {
    /// Decides what to do after `event`.
    pub(crate) const fn decide(&self, event: Event) -> Decision {
        let decision = self.situation.decide(event);
        if self.is_implicit && matches!(event, Event::HandshakeFailed) {
            Decision { step: Step::Leave(HANDSHAKE_FAILED), ..decision }
        } else {
            decision
        }
    }

    /// How long the handshake may take. With implicit TLS it is part of the wait for the greeting.
    pub(crate) fn handshake_timeout(&self, settings: &DomainSettings) -> Duration {
        if self.is_implicit {
            HANDSHAKE_TIMEOUT.min(settings.smtp_greeting_timeout)
        } else {
            HANDSHAKE_TIMEOUT
        }
    }

    /// Whether a failure of the SMTP session is a failure of TLS. In TLS 1.3, a server rejects a
    /// client certificate after the client has finished the handshake, so with implicit TLS its
    /// alert arrives in place of the greeting.
    pub(crate) fn is_broken_by(
        &self,
        failure: &Failure,
        in_tls: bool,
        has_tls_error: bool,
    ) -> bool {
        match failure {
            _ if !self.is_implicit => classify::breaks_tls(failure, in_tls),
            Failure::Closed { phase: Phase::Greeting, .. } => has_tls_error,
            _ => false,
        }
    }
}
