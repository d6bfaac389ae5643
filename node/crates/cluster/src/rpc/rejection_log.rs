//! Rate-limited logging of rejected connections. The first rejection from a source is logged
//! immediately, and further ones as one summary line per minute. This module does no I/O.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;

/// Minimum interval between two log lines about the same source.
pub(crate) const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of sources tracked individually. All further sources share one entry.
const MAX_SOURCES: usize = 1024;

/// The rejections that have not been logged yet, by source.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    sources: HashMap<Option<IpAddr>, Suppressed>,
}

/// The rejections suppressed since the last log line about a source.
#[derive(Debug)]
struct Suppressed {
    since: Instant,
    count: u64,
    last: String,
}

impl RejectionLog {
    /// Records a rejection. Returns a log line unless it is suppressed.
    pub(crate) fn record(&mut self, from: IpAddr, reason: &str, now: Instant) -> Option<String> {
        let is_known = self.sources.contains_key(&Some(from));
        let source = (is_known || self.sources.len() < MAX_SOURCES).then_some(from);
        if let Some(suppressed) = self.sources.get_mut(&source) {
            suppressed.count += 1;
            reason.clone_into(&mut suppressed.last);
            return None;
        }
        let suppressed = Suppressed { since: now, count: 0, last: String::new() };
        self.sources.insert(source, suppressed);
        Some(format!("cluster connection from {} refused: {reason}", name(source)))
    }

    /// Returns summary lines for sources that were rejected again since their last line. Other
    /// sources are forgotten, so their next rejection is logged immediately.
    pub(crate) fn summarize(&mut self, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        self.sources.retain(|source, suppressed| {
            if now.saturating_duration_since(suppressed.since) < PERIOD {
                return true;
            }
            let (count, from) = (suppressed.count, name(*source));
            if count > 0 {
                let last = std::mem::take(&mut suppressed.last);
                lines.push(format!(
                    "cluster connections from {from} refused {count} more times, last reason: \
                     {last}"
                ));
            }
            (suppressed.since, suppressed.count) = (now, 0);
            count > 0
        });
        lines
    }
}

fn name(source: Option<IpAddr>) -> String {
    source.map_or_else(|| "further addresses".to_owned(), |address| address.to_string())
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn first_rejection_is_logged_immediately_and_later_ones_are_counted() {
        let (mut refusals, start) = (RejectionLog::default(), monotonic());
        let [one, two] = ["192.0.2.1", "192.0.2.2"].map(|text| text.parse::<IpAddr>().unwrap());
        let first = refusals.record(one, "no certificate", start).unwrap();
        assert_eq!(first, "cluster connection from 192.0.2.1 refused: no certificate");
        for _ in 0..500 {
            assert_eq!(refusals.record(one, "no handshake in time", start), None);
        }
        assert!(refusals.record(two, "no certificate", start).is_some());
        assert!(refusals.summarize(start + PERIOD / 2).is_empty());
        assert_eq!(
            refusals.summarize(start + PERIOD),
            ["cluster connections from 192.0.2.1 refused 500 more times, last reason: no \
                 handshake in time"]
        );
        // A source that keeps failing is summarised, and one that has stopped is forgotten.
        assert!(refusals.record(two, "no certificate", start + PERIOD).is_some());
        assert!(refusals.record(one, "no certificate", start + PERIOD).is_none());
        assert_eq!(refusals.summarize(start + PERIOD * 2).len(), 1);
        assert!(refusals.summarize(start + PERIOD * 3).is_empty());
        assert!(refusals.record(one, "no certificate", start + PERIOD * 3).is_some());
    }

    #[test]
    fn sources_beyond_the_limit_share_one_entry() {
        let (mut refusals, now) = (RejectionLog::default(), monotonic());
        let lines = (0..MAX_SOURCES as u32 + 100)
            .filter_map(|n| refusals.record(IpAddr::from(n.to_be_bytes()), "no certificate", now));
        let lines: Vec<String> = lines.collect();
        assert_eq!(lines.len(), MAX_SOURCES + 1);
        assert!(lines[MAX_SOURCES].contains("from further addresses"), "{}", lines[MAX_SOURCES]);
        assert!(refusals.summarize(now + PERIOD)[0].contains("refused 99 more times"));
    }
}
