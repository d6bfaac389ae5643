//! Parses Convoy's own messages, where a fact is available only as text.
//!
//! That is so in the replies of older nodes, in stored data, and in released types, which cannot
//! get a new field (ADR 13). Keeping all such parsing here shows which wordings must not change.
//! New code should pass a fact in a field instead.

use std::net::SocketAddr;

use convoy_config::validate::{NO_API_KEY, NO_LOG_FILE, unused_filter};
use convoy_config::{Bundle, Diagnostic};
use convoy_mailauth::auth_results::AuthCheckResult;
use convoy_mailauth::spf::SEVERAL_POLICIES;
use convoy_schema::admin as proto;
use convoy_schema::backlog::Trouble;
use convoy_schema::finding::Kind;
use convoy_schema::text_codec::{NEXT_STEP, NO_SOURCE};
use convoy_schema::webhooks::WebhookStatus;

/// The stored error of a webhook while the history is off.
pub(crate) const NO_HISTORY: &str = "there are no events, because `history no` is set";

pub(crate) fn lacks_history(status: &WebhookStatus) -> bool {
    status.error == NO_HISTORY
}

/// Fills in the fields that the report of an older node lacks.
pub(crate) fn complete_overview(report: &mut proto::OverviewReply) {
    let findings = report.findings.iter_mut().chain(&mut report.external_findings);
    for one in findings.filter(|it| it.name.is_empty()) {
        let (evidence, step) = one.text.split_once(NEXT_STEP).unwrap_or((&one.text, ""));
        (one.evidence, one.next_step) = (evidence.to_owned(), step.to_owned());
    }
    let findings = report.findings.iter_mut().chain(&mut report.external_findings);
    for one in findings.filter(|it| it.is(Kind::SourceListed) && it.source.is_empty()) {
        one.source = one.subject.split(' ').next().unwrap_or_default().to_owned();
    }
    for one in report.providers.iter_mut().filter(|it| it.conditions.is_empty()) {
        let all = (1..).map_while(|number: i32| Trouble::try_from(number).ok());
        let named = all.filter(|it| one.trouble.split(", ").any(|part| part == it.text()));
        one.conditions = named.map(i32::from).collect();
    }
}

/// A stored reply without the note that names a pattern list, which is not the server's text.
pub(crate) fn without_note(text: &str) -> &str {
    let before = text.rsplit_once(" smtp-pattern-list ").and_then(|(it, _)| it.rsplit_once(" ("));
    before.map_or(text, |(reply, _)| reply)
}

/// The warnings about a configuration that do not always apply.
pub(crate) enum Warning<'a> {
    NoApiKey,
    NoLogFile,
    UnusedFilter(&'a str),
}

impl Warning<'_> {
    pub(crate) fn is(&self, diagnostic: &Diagnostic) -> bool {
        match self {
            Self::NoApiKey => diagnostic.message == NO_API_KEY,
            Self::NoLogFile => diagnostic.message == NO_LOG_FILE,
            Self::UnusedFilter(name) => diagnostic.message == unused_filter(name),
        }
    }
}

/// Whether a node has refused a line of the shared configuration as node-local.
pub(crate) fn is_node_local(diagnostic: &proto::Diagnostic) -> bool {
    diagnostic.text.contains(Bundle::IS_NODE_LOCAL)
}

/// The name that has several SPF records, if that is why the check has failed.
pub(crate) fn name_with_several_policies(result: &AuthCheckResult) -> Option<&str> {
    result.reason.strip_suffix(SEVERAL_POLICIES)?.strip_suffix(": ")
}

/// The problem in a probe of `host`, and whether its source address is the cause.
pub(crate) fn probe_problem(step: &proto::ResolveStep, host: SocketAddr) -> (String, bool) {
    let text = step.text.strip_prefix(&format!("{host}: ")).unwrap_or(&step.text);
    (text.to_owned(), text.starts_with(NO_SOURCE))
}

#[cfg(test)]
mod tests {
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
            external_findings: vec![Kind::SourceListed.of("::1 list.test", "listed")],
            ..Default::default()
        };
        complete_overview(&mut report);
        assert_eq!(report.external_findings[0].source, "::1");
        let parts = Vec::from_iter(report.findings.iter().map(|it| [&it.evidence, &it.next_step]));
        assert_eq!(parts, [["a; b", ""], ["a; b", "c"], ["a; next: b", "c"]]);
        let decoded = provider(older, &[Trouble::Unreachable, Trouble::Backoff]);
        assert_eq!(report.providers, [decoded, provider("paused", &[Trouble::Wave])]);
    }
}
