//! The metric of the cluster's findings.

use convoy_proto::admin::HealthFinding;

use super::writer::{MetricsWriter, label};
use crate::notifications::subject_label;

pub(super) fn write(page: &mut MetricsWriter, findings: &[HealthFinding]) {
    let series = |one: &HealthFinding| {
        let labels = [
            label("name", &one.name),
            label("severity", one.severity()),
            label("subject", &subject_label(&one.subject)),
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

#[cfg(test)]
mod tests {
    use convoy_proto::finding::Kind;

    use super::*;

    #[test]
    fn a_label_has_no_mail_address() {
        let mut page = MetricsWriter { text: String::new() };
        write(&mut page, &[Kind::BreakerTripped.of("job reset-ann@a.example", "")]);
        let text = page.text;
        assert!(text.contains("subject=\"job *** #") && !text.contains("ann@"), "{text}");
    }
}
