//! Parses Convoy's own messages, where a fact is available only as text.
//!
//! That is so in stored data and in diagnostics. Keeping all such parsing here shows which wordings
//! must not change.
//! New code should pass a fact in a field instead.

use std::net::SocketAddr;

use convoy_config::validate::{NO_API_KEY, NO_LOG_FILE, unused_filter};
use convoy_config::{Bundle, Diagnostic};
use convoy_mailauth::auth_results::AuthCheckResult;
use convoy_mailauth::spf::SEVERAL_POLICIES;
use convoy_proto::admin as proto;
use convoy_proto::text_codec::NO_SOURCE;
use convoy_proto::webhooks::WebhookStatus;

/// The stored error of a webhook while the history is off.
pub(crate) const NO_HISTORY: &str = "there are no events, because `history no` is set";

pub(crate) fn lacks_history(status: &WebhookStatus) -> bool {
    status.error == NO_HISTORY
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
