//! Implicit TLS (RFC 8314 3.3): the TLS handshake precedes the greeting.

use convoy_base::clock::Instant;

use super::state::{Client, State};

impl Client {
    /// Reports that the connection began with a TLS handshake, which is complete. Call this before
    /// passing any input. The greeting timeout starts now.
    pub fn implicit_tls_started(&mut self, now: Instant) {
        if matches!(self.state, State::Greeting) {
            self.in_tls = true;
            self.reset_deadline(now);
        }
    }
}
