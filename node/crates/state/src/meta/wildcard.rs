//! Wildcard patterns for queue names, as written by operators. `*` matches any sequence of
//! characters, and case is ignored.

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_message::Recipient;
use convoy_proto::idn;
use convoy_proto::wildcard::matches;

/// A pattern for queues, `domain/vmta`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuePattern {
    domain: String,
    vmta: String,
    /// Whether domains are compared as U-labels, because `domain` has a `*` within a U-label.
    in_u_labels: bool,
}

/// The text is not a valid queue pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a queue pattern: write DOMAIN, DOMAIN/VMTA or */VMTA")]
pub struct InvalidPattern(pub String);
/// The maximum length of a pattern in bytes. No mail domain or virtual MTA name is longer.
const MAX_PATTERN_BYTES: usize = 512;

impl QueuePattern {
    /// Parses a pattern. The virtual MTA defaults to `{default}`.
    ///
    /// The domain is taken byte by byte. State machines rely on that, because the IDNA tables may
    /// differ between nodes. Use [`Self::parse_idn`] for an operator's input.
    ///
    /// # Errors
    ///
    /// Fails if a part is empty, or the text contains whitespace or a control character or is too
    /// long.
    pub fn parse(text: &str) -> Result<Self, InvalidPattern> {
        let (domain, vmta) = text.split_once('/').unwrap_or((text, DEFAULT_VMTA));
        let strange = |c: char| c.is_whitespace() || c.is_control();
        if domain.is_empty()
            || vmta.is_empty()
            || text.len() > MAX_PATTERN_BYTES
            || text.contains(strange)
        {
            return Err(InvalidPattern(
                text.chars().take(80).filter(|c| !c.is_control()).collect(),
            ));
        }
        let (domain, vmta) = (domain.to_ascii_lowercase(), vmta.to_ascii_lowercase());
        Ok(Self { domain, vmta, in_u_labels: false })
    }

    /// Parses a pattern whose domain may be in U-labels, and converts them to A-labels.
    ///
    /// # Errors
    ///
    /// As for [`Self::parse`].
    pub fn parse_idn(text: &str) -> Result<Self, InvalidPattern> {
        let mut typed = Self::parse(text)?;
        // A name may be written as in a zone file.
        if typed.domain.len() > 1 && typed.domain.ends_with('.') {
            typed.domain.pop();
        }
        if typed.domain.is_ascii() {
            return Ok(typed);
        }
        // Conversion can make the domain empty or too long, so the result is checked again.
        let pattern = Self::parse(&format!("{}/{}", idn::to_ascii(&typed.domain), typed.vmta))
            .map_err(|_| InvalidPattern(text.chars().take(80).collect()))?;
        let in_u_labels = !pattern.domain.is_ascii() && !pattern.domain.starts_with('{');
        Ok(Self { in_u_labels, ..pattern })
    }

    /// Whether the domain has no spelling in A-labels, because a U-label contains `*`.
    #[must_use]
    pub const fn needs_u_labels(&self) -> bool {
        self.in_u_labels
    }

    /// Applies `compare` to the domains of both patterns, in the same spelling.
    fn compare_domains(&self, other: &Self, compare: fn(&str, &str) -> bool) -> bool {
        match self.in_u_labels || other.in_u_labels {
            true => compare(&idn::to_unicode(&self.domain), &idn::to_unicode(&other.domain)),
            false => compare(&self.domain, &other.domain),
        }
    }

    /// The pattern that matches every queue.
    #[must_use]
    pub fn all() -> Self {
        Self { domain: "*".to_owned(), vmta: "*".to_owned(), in_u_labels: false }
    }

    /// Whether the pattern matches `queue`.
    #[must_use]
    pub fn matches(&self, queue: &QueueName) -> bool {
        self.matches_domain(&queue.domain) && self.matches_vmta(&queue.vmta)
    }

    /// Whether the pattern matches the recipient's queue, or its own domain in a queue that several
    /// domains share. A queue whose name is in braces holds mail that is not for its domains yet.
    #[must_use]
    pub fn selects(&self, Recipient { address, queue, .. }: &Recipient) -> bool {
        self.matches_vmta(&queue.vmta)
            && (self.matches_domain(&queue.domain)
                || !queue.domain.starts_with('{') && self.matches_domain(&address.domain_key()))
    }

    fn matches_domain(&self, domain: &str) -> bool {
        let matches_domain = if self.in_u_labels { idn::matches_domain } else { matches };
        matches_domain(&self.domain, domain)
    }

    /// Whether the pattern's virtual MTA matches `vmta`.
    #[must_use]
    pub fn matches_vmta(&self, vmta: &str) -> bool {
        matches(&self.vmta, vmta)
    }

    /// The domain, if the pattern names exactly one.
    #[must_use]
    pub fn single_domain(&self) -> Option<&str> {
        Some(self.domain.as_str()).filter(|domain| !domain.contains('*'))
    }

    /// The pattern's virtual MTA, which may contain `*`.
    #[must_use]
    pub fn vmta(&self) -> &str {
        &self.vmta
    }

    /// Whether the pattern contains a wildcard.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.domain.contains('*') || self.vmta.contains('*')
    }

    /// Whether this pattern matches every queue that `other` matches. Exact for patterns with one
    /// `*`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.compare_domains(other, matches) && matches(&self.vmta, &other.vmta)
    }

    /// Whether any queue name could match both patterns.
    #[must_use]
    pub fn touches(&self, other: &Self) -> bool {
        self.compare_domains(other, |a, b| overlap(a.as_bytes(), b.as_bytes()))
            && overlap(self.vmta.as_bytes(), other.vmta.as_bytes())
    }
}

impl std::fmt::Display for QueuePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.domain, self.vmta)
    }
}

/// Whether any job matches both patterns.
#[must_use]
pub fn jobs_overlap(a: &str, b: &str) -> bool {
    overlap(a.to_ascii_lowercase().as_bytes(), b.to_ascii_lowercase().as_bytes())
}

/// Whether any string matches both patterns. Uses dynamic programming, with one table row per
/// character of `a`.
fn overlap(a: &[u8], b: &[u8]) -> bool {
    // `row[j]` is true if some string matches both the prefix of `a` processed so far and `b[..j]`.
    let mut row = vec![false; b.len() + 1];
    for i in 0..=a.len() {
        let mut next = vec![false; b.len() + 1];
        for j in 0..=b.len() {
            next[j] = match (i.checked_sub(1).map(|i| a[i]), j.checked_sub(1).map(|j| b[j])) {
                (None, None) => true,
                (Some(x), None) => x == b'*' && row[0],
                (None, Some(y)) => y == b'*' && next[j - 1],
                (Some(x), Some(y)) => {
                    let either_star = x == b'*' || y == b'*';
                    either_star && (row[j] || next[j - 1]) || x == y && row[j - 1]
                }
            };
        }
        row = next;
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_without_vmta_means_the_default_one() {
        for (pattern, queue, expected) in [
            ("yahoo.com", "yahoo.com/{default}", true),
            ("yahoo.com", "yahoo.com/customer1", false),
            ("yahoo.com/*", "yahoo.com/customer1", true),
            ("*/customer1", "gmail.com/customer1", true),
            ("*/Customer1", "gmail.com/customer1", true),
            ("*/*", "gmail.com/customer2", true),
        ] {
            let queue: QueueName = queue.parse().unwrap();
            let pattern = QueuePattern::parse(pattern).unwrap();
            assert_eq!(pattern.matches(&queue), expected, "{pattern} {queue}");
        }
    }

    #[test]
    fn u_labels_match_only_in_an_operators_pattern() {
        let queue: QueueName = "xn--bcher-kva.example/v".parse().unwrap();
        let exact = QueuePattern::parse(&queue.to_string()).unwrap();
        for text in ["bücher.example/v", "BÜCHER.example/*", "Bü*/v", "*ücher.example/v"] {
            let (typed, stored) = (QueuePattern::parse_idn(text), QueuePattern::parse(text));
            let (typed, stored) = (typed.unwrap(), stored.unwrap());
            assert!(typed.matches(&queue) && typed.covers(&exact) && exact.touches(&typed));
            assert!(!stored.matches(&queue) && !stored.covers(&exact), "{text}");
        }
        assert_eq!(QueuePattern::parse_idn("Bücher.example/V"), Ok(exact));
        assert!(QueuePattern::parse_idn("\u{ad}/v").is_err());
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for text in ["", "/", "/a", "a/", "a b/c", "a\n/b", &"x".repeat(600)] {
            assert!(QueuePattern::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn patterns_that_match_a_common_queue_overlap() {
        for (a, b, expected) in [
            ("yahoo.com/*", "*/customer1", true),
            ("yahoo.com/x", "yahoo.com/x", true),
            ("yahoo.com/x", "yahoo.com/y", false),
            ("a*/x", "*b/x", true),
            ("a*c/x", "ab*/x", true),
            ("a*/x", "b*/x", false),
            ("*a/x", "*b/x", false),
            ("*/*", "gmail.com/{default}", true),
            ("a*b*c/x", "axc/x", false),
            ("a*b*c/x", "a*x/x", false),
        ] {
            let (one, two) = (QueuePattern::parse(a).unwrap(), QueuePattern::parse(b).unwrap());
            assert_eq!(one.touches(&two), expected, "{a} {b}");
            assert_eq!(two.touches(&one), expected, "{b} {a}");
        }
    }

    #[test]
    fn a_wider_pattern_covers_a_narrower_one() {
        for (wide, narrow, expected) in [
            ("*/*", "yahoo.com/*", true),
            ("yahoo.com/*", "yahoo.com/x", true),
            ("yahoo.com/x", "yahoo.com/*", false),
            ("*.com/*", "*.org/*", false),
        ] {
            let (one, two) =
                (QueuePattern::parse(wide).unwrap(), QueuePattern::parse(narrow).unwrap());
            assert_eq!(one.covers(&two), expected, "{wide} {narrow}");
        }
    }
}
