//! Which messages may go over a connection that is open already.
//!
//! Connections are shared by the messages of a queue, and only some of these ask for more
//! (RFC 8689). A message that does goes over a shared connection that gives it, and else over one
//! that is opened for it.

use convoy_message::RequireTls;

use super::{Applied, Demand, Situation};

/// What an open connection gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Protection {
    /// The server has proved who it is, by DANE or by its certificate's chain and name.
    pub authenticated: bool,
    /// Its name is beyond doubt; see [`super::Situation::sound_route`].
    pub sound_route: bool,
    /// It lists REQUIRETLS inside TLS.
    pub offers: bool,
}

/// Why a message may not go over a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unfit {
    /// The server has not proved who it is.
    Unproved,
    /// It does not promise to keep the message protected.
    NotOffered,
}

impl Protection {
    /// May a message with this wish go over the connection?
    ///
    /// # Errors
    /// What is lacking.
    pub const fn carries(self, require: RequireTls) -> Result<(), Unfit> {
        match require {
            RequireTls::Unasked | RequireTls::NotRequired => Ok(()),
            RequireTls::Required if !(self.authenticated && self.sound_route) => {
                Err(Unfit::Unproved)
            }
            RequireTls::Required if !self.offers => Err(Unfit::NotOffered),
            RequireTls::Required => Ok(()),
        }
    }
}

/// How far the server of an open connection has proved who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proof {
    /// In clear.
    Clear,
    /// Not at all, or not more than it had to.
    Encrypted,
    /// By its certificate's chain and name.
    Chain,
    /// By a TLSA record.
    Tlsa,
}

impl Situation {
    /// Does a connection that was opened for another domain do for one in this situation? The host and
    /// the settings are the same.
    #[must_use]
    pub const fn accepts(&self, proof: Proof) -> bool {
        let Ok(rule) = self.admits() else { return false };
        match rule.applied {
            Applied::Dane => matches!(proof, Proof::Tlsa),
            Applied::Sts | Applied::RequireTls => matches!(proof, Proof::Chain),
            Applied::DaneUnusable if matches!(proof, Proof::Clear) => false,
            // What the settings ask for was found then, unless a record took its place.
            Applied::None
            | Applied::May
            | Applied::MayVerify
            | Applied::Encrypt
            | Applied::Verify
            | Applied::DaneUnusable
            | Applied::StsTesting
            | Applied::SetAside => {
                !(matches!(rule.demand, Demand::Pkix) && matches!(proof, Proof::Tlsa))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::settings::TlsFallback;

    use super::*;
    use crate::policy::{Dane, Level, Sts};

    #[test]
    fn a_domain_that_asks_for_proof_does_not_take_a_connection_without() {
        use Proof::{Chain, Clear, Encrypted, Tlsa};
        let plain = Situation {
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
        let dane = |dane| Situation { dane, ..plain };
        let sts = |sts| Situation { sts, ..plain };
        for (situation, accepted) in [
            (plain, &[Clear, Encrypted, Chain, Tlsa][..]),
            (dane(Dane::Usable), &[Tlsa]),
            (dane(Dane::Unusable), &[Encrypted, Chain, Tlsa]),
            (dane(Dane::Bogus), &[]),
            (sts(Sts::Enforce { names: true }), &[Chain]),
            (sts(Sts::Enforce { names: false }), &[]),
            (sts(Sts::Testing { names: false }), &[Clear, Encrypted, Chain, Tlsa]),
            (Situation { level: Level::Verify, ..plain }, &[Clear, Encrypted, Chain]),
            (Situation { require: RequireTls::Required, ..plain }, &[Chain]),
        ] {
            let found = [Clear, Encrypted, Chain, Tlsa].map(|proof| situation.accepts(proof));
            let expected = [Clear, Encrypted, Chain, Tlsa].map(|proof| accepted.contains(&proof));
            assert_eq!(found, expected, "{situation:?}");
        }
    }

    #[test]
    fn only_a_wish_for_tls_makes_a_difference() {
        for bits in 0..8 {
            let protection = Protection {
                authenticated: bits & 1 != 0,
                sound_route: bits & 2 != 0,
                offers: bits & 4 != 0,
            };
            assert_eq!(protection.carries(RequireTls::Unasked), Ok(()));
            assert_eq!(protection.carries(RequireTls::NotRequired), Ok(()));
            let expected = match bits {
                7 => Ok(()),
                3 => Err(Unfit::NotOffered),
                _ => Err(Unfit::Unproved),
            };
            assert_eq!(protection.carries(RequireTls::Required), expected, "{protection:?}");
        }
    }
}
