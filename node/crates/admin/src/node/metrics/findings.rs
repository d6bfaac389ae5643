//! The metric of the cluster's findings.

use convoy_schema::admin::HealthFinding;

use super::writer::{MetricsWriter, label};

pub(super) fn write(page: &mut MetricsWriter, findings: &[HealthFinding]) {
    let series = |one: &HealthFinding| {
        let labels = [
            label("name", &one.name),
            label("severity", one.severity()),
            label("subject", &one.subject),
        ];
        (labels.join(","), one.since_ms / 1000)
    };
    page.family(
        "convoy_finding_start_time_seconds",
        "gauge",
        "When each current finding of the cluster began, in seconds since 1970. Every node exports \
         the whole list, and renews it every 10 seconds.",
        findings.iter().map(series),
    );
}
