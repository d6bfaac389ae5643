//! Decodes the facts that reach this crate only as Convoy's own text: from older nodes, from stored
//! rows, and in released types, which cannot get a field (ADR 13). A new fact gets a field.

use convoy_schema::admin as proto;
use convoy_schema::backlog::Trouble;
use convoy_schema::text_codec::NEXT_STEP;

/// Fills in the fields that the report of an older node lacks.
pub(crate) fn complete_overview(report: &mut proto::OverviewReply) {
    let findings = report.findings.iter_mut().chain(&mut report.external_findings);
    for one in findings.filter(|it| it.name.is_empty()) {
        let (evidence, step) = one.text.split_once(NEXT_STEP).unwrap_or((&one.text, ""));
        (one.evidence, one.next_step) = (evidence.to_owned(), step.to_owned());
    }
    for one in report.providers.iter_mut().filter(|it| it.conditions.is_empty()) {
        let all = (1..).map_while(|number: i32| Trouble::try_from(number).ok());
        let named = all.filter(|it| one.trouble.split(", ").any(|part| part == it.text()));
        one.conditions = named.map(i32::from).collect();
    }
}

#[cfg(test)]
mod tests {
    use convoy_schema::finding::Kind;

    use super::*;

    #[test]
    fn only_the_texts_of_an_older_node_are_decoded() {
        let finding = |text: &str| proto::HealthFinding { text: text.into(), ..Default::default() };
        let provider = |text: &str, conditions: &[Trouble]| proto::ProviderOverview {
            trouble: text.into(),
            conditions: conditions.iter().map(|it| *it as i32).collect(),
            ..Default::default()
        };
        let current = Kind::WebhookFailing.of("w", "a; next: b").with_step("c");
        let older = "hosts unavailable, in back-off, 100% deferred";
        let mut report = proto::OverviewReply {
            findings: vec![finding("a; b"), finding("a; b; next: c"), current],
            providers: vec![provider(older, &[]), provider("paused", &[Trouble::Wave])],
            ..Default::default()
        };
        complete_overview(&mut report);
        let parts = Vec::from_iter(report.findings.iter().map(|it| [&it.evidence, &it.next_step]));
        assert_eq!(parts, [["a; b", ""], ["a; b", "c"], ["a; next: b", "c"]]);
        let decoded = provider(older, &[Trouble::Unreachable, Trouble::Backoff]);
        assert_eq!(report.providers, [decoded, provider("paused", &[Trouble::Wave])]);
    }
}
