//! Queues from which nothing is sent. Their names say what becomes of the mail in them; no address has a
//! domain like theirs.

use std::fmt;

use super::processors::Reads;

/// What becomes of the mail in such a queue. Mail that a processor has read is in others, see [`Reads`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aside<'a> {
    /// It bounces: the recipients are in this `<address-list>`.
    Suppressed(&'a str),
    /// It bounces: what the client gave as recipients are no addresses.
    Malformed,
    /// It waits for its schedule, and goes on in its own queue.
    Scheduled,
}

const SUPPRESSED: &str = "{suppressed:";
const MALFORMED: &str = "{malformed}";
const SCHEDULED: &str = "{scheduled}";

impl<'a> Aside<'a> {
    /// What the domain of a queue says.
    #[must_use]
    pub fn of(domain: &'a str) -> Option<Self> {
        match domain {
            MALFORMED => Some(Self::Malformed),
            SCHEDULED => Some(Self::Scheduled),
            other => other.strip_prefix(SUPPRESSED)?.strip_suffix('}').map(Self::Suppressed),
        }
    }
}

/// The domain of the queue.
impl fmt::Display for Aside<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suppressed(list) => write!(f, "{SUPPRESSED}{list}}}"),
            Self::Malformed => f.write_str(MALFORMED),
            Self::Scheduled => f.write_str(SCHEDULED),
        }
    }
}

/// Is nothing sent from the queues of this domain, whatever is configured?
#[must_use]
pub fn sends_nothing(domain: &str) -> bool {
    domain.starts_with('{') && (Reads::ending_in(domain).is_some() || Aside::of(domain).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_says_what_becomes_of_its_mail() {
        for aside in [Aside::Suppressed("un}sub"), Aside::Malformed, Aside::Scheduled] {
            let domain = aside.to_string();
            assert_eq!(Aside::of(&domain), Some(aside));
            assert!(sends_nothing(&domain));
        }
        assert!(sends_nothing(Reads::Bounces.queue_domain()));
        for domain in ["x.example", "", "{sparkpost}", "{suppressed:a", "[192.0.2.1]"] {
            assert!(!sends_nothing(domain), "{domain}");
        }
    }
}
