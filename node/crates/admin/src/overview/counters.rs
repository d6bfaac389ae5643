//! One node's findings from its counters of faults, and about its file descriptors.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::descriptors::{self, Consumer};
use convoy_base::id::NodeId;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use rustix::process::{Resource, getrlimit};

use crate::node::process_metrics::open_descriptors;
use crate::ports::Ports;
use crate::ports::increases::Increases;

/// How long the scans of a filter must have been failing. Its restart is shorter.
const FILTER_GRACE: Duration = Duration::from_secs(60);
/// The share of the limit on open files, in percent, above which a node is short of descriptors.
const OPEN_PERCENT: u64 = 90;
const RAISE_LIMIT: &str = "raise the limit on open files (LimitNOFILE= under systemd), and restart";

/// For each counter of a node: the kind, the words around the number, and the next step.
const COUNTERS: [(Kind, &str, &str, &str); 4] = [
    (
        Kind::DescriptorsShort,
        "refused or delayed",
        "operation(s) for lack of file descriptors",
        RAISE_LIMIT,
    ),
    (
        Kind::SignaturesMissing,
        "failed to make",
        "DKIM signature(s)",
        "add a key for the domain, or set `dkim-sign no` for mail that needs none",
    ),
    (
        Kind::OutcomeUnknown,
        "found",
        "recipient(s) that may get a message twice",
        "run `mtactl list --unknown`",
    ),
    (
        Kind::ResultNotRecorded,
        "put",
        "recipient(s) on hold, because it could not record their results",
        "find the messages in its log, and run `mtactl show message ID`",
    ),
];

pub(super) fn findings(ports: &Ports, now: Instant) -> Vec<HealthFinding> {
    let (me, verdicts) = (ports.cluster.me(), ports.ingress.filter_verdicts());
    // Mail that is deferred for lack of a signature is not among the missing signatures.
    let unsigned: u64 = ports.delivery.unsigned_messages().iter().map(|(_, _, held)| held).sum();
    // In the order of `COUNTERS`.
    let totals = [
        Consumer::ALL.into_iter().map(descriptors::shortages).sum::<u64>(),
        ports.delivery.signatures().1 + unsigned,
        ports.runtime.health().map_or(0, |health| health.marked_unknown()),
        ports.delivery.attempts().unrecorded,
    ];
    let usage = open_descriptors().zip(getrlimit(Resource::Nofile).current);
    let of_usage = usage.and_then(|(open, limit)| nearly_all_open(me, open.into(), limit));
    let mut increases = ports.monitor.increases.lock();
    let mut findings = of_node(me, totals, &mut increases, now);
    // All nodes lack the same keys, so they share one finding.
    if let Some(it) = findings.iter_mut().find(|it| it.is(Kind::SignaturesMissing)) {
        let details = ports.delivery.unsigned_reasons().join("; ");
        *it = HealthFinding { subject: String::new(), ..it.clone().with_details(&details) };
    }
    findings.extend(of_filters(me, &verdicts, &mut increases, now));
    findings.extend(of_usage);
    findings
}

fn of_node(
    me: NodeId,
    totals: [u64; 4],
    increases: &mut Increases,
    now: Instant,
) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for ((kind, verb, what, step), total) in COUNTERS.into_iter().zip(totals) {
        if let Some(increase) = increases.read(kind, "", total, now) {
            let evidence = format!("{me} has recently {verb} {} {what}", increase.count);
            findings.push(kind.of(me, evidence).with_step(step));
        }
    }
    findings
}

fn of_filters(
    me: NodeId,
    verdicts: &[(String, &'static str, u64)],
    increases: &mut Increases,
    now: Instant,
) -> Vec<HealthFinding> {
    let (mut failed, mut findings) = (BTreeMap::<&str, u64>::new(), Vec::new());
    for (filter, verdict, count) in verdicts {
        if matches!(*verdict, "unavailable" | "invalid" | "busy") {
            *failed.entry(filter.as_str()).or_default() += count;
        }
    }
    for (filter, total) in failed {
        let increase = increases.read(Kind::FilterFailing, filter, total, now);
        if let Some(it) = increase.filter(|it| it.last >= it.first + FILTER_GRACE) {
            let evidence = format!(
                "the content filter {filter} has recently failed to scan {} message(s) for {me}",
                it.count
            );
            let step = "search the log for the cause, and see on-failure in `mtactl config show`";
            findings.push(Kind::FilterFailing.of(filter, evidence).with_step(step));
        }
    }
    findings
}

fn nearly_all_open(me: NodeId, open: u64, limit: u64) -> Option<HealthFinding> {
    let evidence = format!("{me} uses {open} of its {limit} file descriptors");
    (open * 100 > limit.saturating_mul(OPEN_PERCENT))
        .then(|| Kind::DescriptorsShort.of(me, evidence).with_step(RAISE_LIMIT))
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_finding_lasts_while_its_counter_has_risen_recently() {
        let (mut increases, start) = (Increases::default(), monotonic());
        for (minute, totals, expected) in [
            (0, [0, 0, 0, 0], ""),
            (1, [1, 2, 0, 0], "DescriptorsShort 1, SignaturesMissing 2"),
            (15, [1, 3, 0, 0], "DescriptorsShort 1, SignaturesMissing 3"),
            (16, [1, 3, 4, 5], "SignaturesMissing 3, OutcomeUnknown 4, ResultNotRecorded 5"),
            (31, [1, 3, 4, 5], ""),
            (32, [1, 4, 4, 5], "SignaturesMissing 1"),
        ] {
            let now = start + Duration::from_secs(minute * 60);
            let found = of_node(NodeId(1), totals, &mut increases, now).into_iter().map(|it| {
                assert!(it.is_advisory);
                let count = it.evidence.split(' ').find_map(|word| word.parse::<u64>().ok());
                format!("{} {}", it.name, count.unwrap())
            });
            assert_eq!(found.collect::<Vec<_>>().join(", "), expected, "minute {minute}");
        }
    }

    #[test]
    fn a_filter_is_named_only_if_its_scans_keep_failing() {
        let (mut increases, start) = (Increases::default(), monotonic());
        for (second, n, expected) in [(0, 1, ""), (70, 1, ""), (80, 2, "bad"), (980, 2, "")] {
            let verdicts = [("bad".to_owned(), "invalid", n), ("good".to_owned(), "reject", n)];
            let now = start + Duration::from_secs(second);
            let found = of_filters(NodeId(1), &verdicts, &mut increases, now);
            assert_eq!(found.into_iter().map(|it| it.subject).collect::<String>(), expected);
        }
    }

    #[test]
    fn descriptors_are_short_above_nine_tenths_of_the_limit() {
        let found = [(900, 1000), (901, 1000), (901, u64::MAX)]
            .map(|(open, limit)| nearly_all_open(NodeId(1), open, limit).is_some());
        assert_eq!(found, [false, true, false]);
    }
}
