//! Connection reuse: whether an open connection meets the TLS requirements of a message.
//!
//! The messages of a queue share connections, but only some of them request REQUIRETLS (RFC 8689).
//! Such a message uses a shared connection if that qualifies, and otherwise gets a new one.

use convoy_message::RequireTls;

/// The security properties of an open connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ConnectionSecurity {
    /// Whether the server was authenticated, by DANE or by its certificate's chain and name.
    pub authenticated: bool,
    /// Whether the host name cannot have been forged: it is configured, is the domain itself, or
    /// comes from a signed MX record or an MTA-STS policy.
    pub sound_route: bool,
    /// Whether the server advertises REQUIRETLS after STARTTLS.
    pub offers: bool,
}

/// The reason why a connection cannot carry a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReuseError {
    /// The server or its host name is not authenticated.
    Unproved,
    /// The server does not advertise REQUIRETLS.
    NotOffered,
}

impl ConnectionSecurity {
    /// Checks whether the connection may carry a message with this TLS requirement.
    ///
    /// # Errors
    ///
    /// Returns the property that the connection lacks.
    pub const fn carries(self, require: RequireTls) -> Result<(), ReuseError> {
        match require {
            RequireTls::Unasked | RequireTls::NotRequired => Ok(()),
            RequireTls::Required if !(self.authenticated && self.sound_route) => {
                Err(ReuseError::Unproved)
            }
            RequireTls::Required if !self.offers => Err(ReuseError::NotOffered),
            RequireTls::Required => Ok(()),
        }
    }
}

/// How the server of an open connection was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServerAuthentication {
    /// The connection is in plaintext.
    Clear,
    /// The connection is encrypted, but the server's certificate was not verified, which the
    /// connection's policy allowed.
    Encrypted,
    /// The certificate's chain and name were verified.
    Chain,
    /// The certificate matched a TLSA record.
    Tlsa,
}

#[cfg(test)]
mod tests {
    use convoy_config::settings::TlsFallback;

    use super::*;
    use crate::policy::labels::Level;
    use crate::policy::{Dane, PolicyInput, Sts};

    #[test]
    fn a_connection_is_reused_only_if_its_authentication_meets_the_policy() {
        use ServerAuthentication::{Chain, Clear, Encrypted, Tlsa};
        let plain = PolicyInput {
            level: Level::May,
            guards_credentials: false,
            dane: Dane::Absent,
            sts: Sts::None,
            require: RequireTls::Unasked,
            sound_route: true,
            fallback: TlsFallback::AtOnce,
            waited: false,
            broken: false,
        };
        let dane = |dane| PolicyInput { dane, ..plain };
        let sts = |sts| PolicyInput { sts, ..plain };
        for (situation, accepted) in [
            (plain, &[Clear, Encrypted, Chain, Tlsa][..]),
            (dane(Dane::Usable), &[Tlsa]),
            (dane(Dane::Unusable), &[Encrypted, Chain, Tlsa]),
            (dane(Dane::Bogus), &[]),
            (sts(Sts::Enforce { names: true }), &[Chain]),
            (sts(Sts::Enforce { names: false }), &[]),
            (sts(Sts::Testing { names: false }), &[Clear, Encrypted, Chain, Tlsa]),
            (PolicyInput { level: Level::Verify, ..plain }, &[Clear, Chain]),
            (PolicyInput { require: RequireTls::Required, ..plain }, &[Chain]),
        ] {
            let found = [Clear, Encrypted, Chain, Tlsa].map(|proof| situation.accepts(proof));
            let expected = [Clear, Encrypted, Chain, Tlsa].map(|proof| accepted.contains(&proof));
            assert_eq!(found, expected, "{situation:?}");
        }
    }

    #[test]
    fn only_requiretls_restricts_connection_reuse() {
        for bits in 0..8 {
            let protection = ConnectionSecurity {
                authenticated: bits & 1 != 0,
                sound_route: bits & 2 != 0,
                offers: bits & 4 != 0,
            };
            assert_eq!(protection.carries(RequireTls::Unasked), Ok(()));
            assert_eq!(protection.carries(RequireTls::NotRequired), Ok(()));
            let expected = match bits {
                7 => Ok(()),
                3 => Err(ReuseError::NotOffered),
                _ => Err(ReuseError::Unproved),
            };
            assert_eq!(protection.carries(RequireTls::Required), expected, "{protection:?}");
        }
    }
}
