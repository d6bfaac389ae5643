//! The `queue-filter` directive: selects the queues whose rows are written to a file.

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_message::RecordType;
use convoy_proto::wildcard::matches;

use crate::wire;

/// An ordered list of patterns; the first match decides.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueFilter {
    patterns: Vec<Pattern>,
}

#[derive(Clone, Debug)]
struct Pattern {
    negated: bool,
    domain: String,
    vmta: String,
}

impl QueueFilter {
    /// Builds a filter from `domain/vmta` patterns. A pattern without a virtual MTA refers to the
    /// default one.
    pub(crate) fn new(patterns: &[wire::QueuePattern]) -> Self {
        let patterns = patterns
            .iter()
            .map(|p| {
                let (domain, vmta) =
                    p.pattern.split_once('/').unwrap_or((&p.pattern, DEFAULT_VMTA));
                Pattern {
                    negated: p.negated,
                    domain: domain.to_lowercase(),
                    vmta: vmta.to_lowercase(),
                }
            })
            .collect();
        Self { patterns }
    }

    /// Whether a row of `kind` for `queue` passes the filter. If there are no patterns, every row
    /// passes. Otherwise a queue that matches no pattern is rejected, so a list of only negated
    /// patterns passes nothing. Rows that have no queue (receipts and inbound reports) always pass.
    pub(crate) fn passes(&self, kind: RecordType, queue: &str) -> bool {
        let about_queue = match kind {
            RecordType::Delivery
            | RecordType::Bounce
            | RecordType::Transient
            | RecordType::TransientQueue => true,
            RecordType::Receipt
            | RecordType::RemoteBounce
            | RecordType::RemoteStatus
            | RecordType::FeedbackLoop => false,
        };
        if !about_queue || self.patterns.is_empty() {
            return true;
        }
        let Ok(QueueName { domain, vmta }) = queue.parse();
        let (domain, vmta) = (domain.to_lowercase(), vmta.to_lowercase());
        self.patterns
            .iter()
            .find(|p| domain_matches(&p.domain, &domain) && matches(&p.vmta, &vmta))
            .is_some_and(|p| !p.negated)
    }
}

/// Matches a domain against a pattern. `[*.]base` matches `base` and all its subdomains.
fn domain_matches(pattern: &str, domain: &str) -> bool {
    let Some(base) = pattern.strip_prefix("[*.]") else { return matches(pattern, domain) };
    let above = domain.strip_suffix(base);
    above.is_some_and(|above| above.is_empty() || above.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(list: &str) -> QueueFilter {
        let patterns: Vec<wire::QueuePattern> = list
            .split_whitespace()
            .map(|p| wire::QueuePattern {
                negated: p.starts_with('!'),
                pattern: p.trim_start_matches('!').to_owned(),
            })
            .collect();
        QueueFilter::new(&patterns)
    }

    #[test]
    fn the_first_matching_pattern_decides() {
        let check = |list: &str, queue: &str, expected: bool| {
            let passes = filter(list).passes(RecordType::Delivery, queue);
            assert_eq!(passes, expected, "queue {queue} with filter {list:?}");
        };
        check("", "a.example/v1", true);
        check("a.example/v1", "a.example/v1", true);
        check("A.example/V1", "a.example/v1", true);
        check("a.example/v1", "a.example/v2", false);
        check("a.example/*", "a.example/v2", true);
        check("*/v1", "b.example/v1", true);
        check("*.example/v1", "example/v1", false);
        check("*/*", "b.example/{default}", true);
        check("a.example", "a.example/{default}", true);
        check("a.example", "a.example/v1", false);
        check("*", "b.example/v1", false);
        check("!a.example/*", "b.example/v1", false);
        check("!a.example/* !b.example/*", "c.example/v1", false);
        check("!a.example/* */*", "a.example/v1", false);
        check("!a.example/* */*", "b.example/v1", true);
        check("*/* !a.example/*", "a.example/v1", true);
        check("yahoo.rollup/vmta1*", "yahoo.rollup/vmta18", true);
        check("[*.]b.example/*", "b.example/v1", true);
        check("[*.]b.example/*", "mail.b.example/v1", true);
        check("[*.]b.example/*", "bb.example/v1", false);
        check("![*.]b.example/* */*", "b.example/v1", false);
        check("bücher.de/*", "BÜCHER.de/v", true);
    }

    #[test]
    fn rows_without_a_queue_always_pass() {
        let check = |kind, expected: bool| {
            assert_eq!(filter("!*/*").passes(kind, "a.example/v1"), expected, "{kind:?}");
        };
        check(RecordType::Delivery, false);
        check(RecordType::Bounce, false);
        check(RecordType::Transient, false);
        check(RecordType::TransientQueue, false);
        check(RecordType::Receipt, true);
        check(RecordType::RemoteBounce, true);
        check(RecordType::RemoteStatus, true);
        check(RecordType::FeedbackLoop, true);
    }
}
