//! Pseudo-queues, from which no mail is sent. The queue's domain says what happens to its mail, and
//! has a form that no real address can have.

use std::fmt;

use super::processors::ProcessorKind;

/// The kind of a pseudo-queue. Mail that a bounce or FBL processor has consumed goes to other
/// pseudo-queues, which `ProcessorKind` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PseudoQueue<'a> {
    /// The mail bounces because its recipients are in this `<address-list>`.
    Suppressed(&'a str),
    /// The mail bounces because the recipients that the client gave are not valid addresses.
    Malformed,
    /// The mail waits for its scheduled time and then moves to its regular queue.
    Scheduled,
}

const SUPPRESSED: &str = "{suppressed:";
const MALFORMED: &str = "{malformed}";
const SCHEDULED: &str = "{scheduled}";

impl<'a> PseudoQueue<'a> {
    /// Parses the domain of a queue. Returns `None` if it is not one of these pseudo-queues.
    #[must_use]
    pub fn of(domain: &'a str) -> Option<Self> {
        match domain {
            MALFORMED => Some(Self::Malformed),
            SCHEDULED => Some(Self::Scheduled),
            other => other.strip_prefix(SUPPRESSED)?.strip_suffix('}').map(Self::Suppressed),
        }
    }
}

/// Formats the pseudo-queue's domain.
impl fmt::Display for PseudoQueue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suppressed(list) => write!(f, "{SUPPRESSED}{list}}}"),
            Self::Malformed => f.write_str(MALFORMED),
            Self::Scheduled => f.write_str(SCHEDULED),
        }
    }
}

/// Whether `domain` belongs to a pseudo-queue, from which no mail is sent regardless of the
/// configuration.
#[must_use]
pub fn sends_nothing(domain: &str) -> bool {
    domain.starts_with('{')
        && (ProcessorKind::from_queue_domain(domain).is_some() || PseudoQueue::of(domain).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pseudo_queue_domains_round_trip_and_send_nothing() {
        for aside in
            [PseudoQueue::Suppressed("un}sub"), PseudoQueue::Malformed, PseudoQueue::Scheduled]
        {
            let domain = aside.to_string();
            assert_eq!(PseudoQueue::of(&domain), Some(aside));
            assert!(sends_nothing(&domain));
        }
        assert!(sends_nothing(ProcessorKind::Bounces.queue_domain()));
        for domain in ["x.example", "", "{sparkpost}", "{suppressed:a", "[192.0.2.1]"] {
            assert!(!sends_nothing(domain), "{domain}");
        }
    }
}
