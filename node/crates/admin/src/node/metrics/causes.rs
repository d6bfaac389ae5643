//! The metrics of deferrals and bounces by the cause and scope of their replies.

use convoy_config::model::reply_table::NO_SCOPE;
use convoy_proto::deferrals::CauseCount;

use super::writer::{MetricsWriter, label};

pub(super) fn write(page: &mut MetricsWriter, providers: &[(String, Vec<CauseCount>)]) {
    page.family(
        "convoy_reply_deferred_recipients_total",
        "counter",
        "Deferrals of recipients by remote hosts, by provider and by the cause and scope of the \
         reply; the 50 providers with the most recent failures are named.",
        series(providers, |count| count.deferred),
    );
    page.family(
        "convoy_reply_bounced_recipients_total",
        "counter",
        "Recipients bounced by remote hosts, by provider and by the cause and scope of the reply; \
         the 50 providers with the most recent failures are named.",
        series(providers, |count| count.bounced),
    );
}

/// The series whose value is not zero, in the order of their labels.
fn series(
    providers: &[(String, Vec<CauseCount>)],
    value: fn(&CauseCount) -> u64,
) -> Vec<(String, u64)> {
    let mut series = Vec::new();
    for (provider, counts) in providers {
        for count in counts.iter().filter(|count| value(count) > 0) {
            let scope = if count.scope.is_empty() { NO_SCOPE } else { &count.scope };
            let labels =
                [label("provider", provider), label("cause", &count.cause), label("scope", scope)];
            series.push((labels.join(","), value(count)));
        }
    }
    series.sort_unstable();
    series
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Counters with one series of each metric.
    pub(in crate::node::metrics) fn figures() -> Vec<(String, Vec<CauseCount>)> {
        let count = |cause: &str, scope: &str, deferred, bounced| CauseCount {
            cause: cause.to_owned(),
            scope: scope.to_owned(),
            deferred,
            bounced,
        };
        let counts = vec![count("rate", "", 3, 0), count("bad-mailbox", "mailbox", 0, 4)];
        vec![("google.rollup".to_owned(), counts), ("other".to_owned(), Vec::new())]
    }

    #[test]
    fn a_cause_has_a_series_only_for_the_results_that_it_has_had() {
        let mut page = MetricsWriter::default();
        write(&mut page, &figures());
        let samples: Vec<_> = page.text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            ("deferred", r#"cause="rate",scope="none"} 3"#),
            ("bounced", r#"cause="bad-mailbox",scope="mailbox"} 4"#),
        ];
        let line = |(result, rest)| {
            format!(r#"convoy_reply_{result}_recipients_total{{provider="google.rollup",{rest}"#)
        };
        assert_eq!(samples, expected.map(line));
    }
}
