//! What happened with TLS on the way to other servers, counted. Counts of several nodes or domains
//! are added; each list is bounded, since parts of it come from other servers.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;

/// Different names in one list; what comes later counts as [`OTHER`].
const NAMES_MAX: usize = 24;
/// Characters of a reason that are kept.
const REASON_MAX: usize = 200;
/// What has no place in a full list.
const OTHER: &str = "other";

/// How often something was seen, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(Vec<(String, u64)>);

impl Counts {
    /// Counts a name.
    pub fn add(&mut self, name: &str, count: u64) {
        if let Some((_, known)) = self.0.iter_mut().find(|(known, _)| known == name) {
            *known += count;
        } else if self.0.len() < NAMES_MAX || name == OTHER {
            self.0.push((name.to_owned(), count));
        } else {
            self.add(OTHER, count);
        }
    }

    /// Names with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }

    /// How often a name was seen.
    #[must_use]
    pub fn of(&self, name: &str) -> u64 {
        self.iter().find(|(known, _)| *known == name).map_or(0, |(_, count)| count)
    }

    fn merge(&mut self, other: &Self) {
        other.iter().for_each(|(name, count)| self.add(name, count));
    }
}

/// Failures of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFailures {
    /// How many.
    pub count: u64,
    /// When the last one happened.
    pub last_at: Timestamp,
    /// Why, in the words of the log.
    pub last_reason: String,
}

/// Counts of sessions and failures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsTally {
    /// Sessions in TLS.
    pub encrypted: u64,
    /// Of them, those that resumed an earlier one.
    pub resumed: u64,
    /// Sessions in clear.
    pub clear: u64,
    /// Attempts at a host that TLS let fail: no session.
    pub failed: u64,
    /// Versions of the protocol.
    pub protocols: Counts,
    /// Ciphers, by OpenSSL's names.
    pub ciphers: Counts,
    /// Key exchange groups.
    pub groups: Counts,
    /// What certificates were worth.
    pub verdicts: Counts,
    /// Why sessions were in clear.
    pub clear_reasons: Counts,
    /// By kind.
    pub failures: Vec<(String, TlsFailures)>,
}

impl TlsTally {
    /// Sessions, encrypted or not.
    #[must_use]
    pub const fn sessions(&self) -> u64 {
        self.encrypted + self.clear
    }

    /// Counts a failure that happened at `at`.
    pub fn fail(&mut self, kind: &str, at: Timestamp, reason: &str) {
        let last_reason = reason.chars().take(REASON_MAX).collect();
        self.add_failures(kind, TlsFailures { count: 1, last_at: at, last_reason });
    }

    fn add_failures(&mut self, kind: &str, more: TlsFailures) {
        if let Some((_, known)) = self.failures.iter_mut().find(|(known, _)| known == kind) {
            known.count += more.count;
            if more.last_at >= known.last_at {
                known.last_at = more.last_at;
                known.last_reason = more.last_reason;
            }
        } else if self.failures.len() < NAMES_MAX || kind == OTHER {
            self.failures.push((kind.to_owned(), more));
        } else {
            self.add_failures(OTHER, more);
        }
    }

    /// Adds what was counted elsewhere.
    pub fn merge(&mut self, other: &Self) {
        self.encrypted += other.encrypted;
        self.resumed += other.resumed;
        self.clear += other.clear;
        self.failed += other.failed;
        self.protocols.merge(&other.protocols);
        self.ciphers.merge(&other.ciphers);
        self.groups.merge(&other.groups);
        self.verdicts.merge(&other.verdicts);
        self.clear_reasons.merge(&other.clear_reasons);
        for (kind, failures) in &other.failures {
            self.add_failures(kind, failures.clone());
        }
    }
}

/// What happened lately, by domain.
#[derive(Clone, Debug, Default)]
pub struct TlsLately {
    /// How long ago the oldest of it may be.
    pub window: Duration,
    /// By domain.
    pub domains: BTreeMap<String, TlsTally>,
    /// Domains beyond those that are counted by name.
    pub others: TlsTally,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tallies_add_up_and_the_latest_failure_speaks() {
        let mut one = TlsTally { encrypted: 2, clear: 1, ..TlsTally::default() };
        one.protocols.add("TLSv1.3", 2);
        one.fail("handshake", Timestamp(20), "later");
        let mut two = TlsTally { encrypted: 1, resumed: 1, failed: 3, ..TlsTally::default() };
        two.protocols.add("TLSv1.3", 1);
        two.protocols.add("TLSv1.2", 5);
        two.fail("handshake", Timestamp(10), "earlier");
        two.fail("certificate", Timestamp(10), "expired");
        one.merge(&two);
        assert_eq!((one.encrypted, one.resumed, one.clear, one.failed), (3, 1, 1, 3));
        assert_eq!(one.protocols.iter().collect::<Vec<_>>(), [("TLSv1.3", 3), ("TLSv1.2", 5)]);
        let handshake = &one.failures[0].1;
        assert_eq!((handshake.count, handshake.last_reason.as_str()), (2, "later"));
        assert_eq!(one.failures.len(), 2);
    }

    #[test]
    fn lists_are_bounded() {
        let mut tally = TlsTally::default();
        for n in 0..100 {
            tally.groups.add(&format!("group {n}"), 1);
            tally.fail(&format!("kind {n}"), Timestamp(n), &"x".repeat(1000));
        }
        assert_eq!(tally.groups.0.len(), NAMES_MAX + 1);
        assert_eq!(tally.groups.of(OTHER), 100 - NAMES_MAX as u64);
        assert_eq!(tally.failures.len(), NAMES_MAX + 1);
        let (kind, other) = tally.failures.last().unwrap();
        assert_eq!((kind.as_str(), other.count), (OTHER, 100 - NAMES_MAX as u64));
        assert_eq!((other.last_at, other.last_reason.len()), (Timestamp(99), REASON_MAX));
    }
}
