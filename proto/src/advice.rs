//! Presents the advice on a queue's replies, for `mtactl why`, the web console and the REST API.

use serde_json::{Value, json};

use crate::admin::{Advice, AdviceKind, DisabledSource, QueueRow};
use crate::format::time_zoned;

impl Advice {
    /// The name of the kind in JSON, such as `reverse_dns`.
    #[must_use]
    pub fn kind_name(&self) -> String {
        self.kind().as_str_name().trim_start_matches("ADVICE_KIND_").to_ascii_lowercase()
    }

    /// The advice in the JSON output of `mtactl`.
    #[must_use]
    pub fn data(&self) -> Value {
        let steps = self.steps.iter().map(|it| json!({"text": it.text, "command": it.command}));
        json!({
            "kind": self.kind_name(),
            "reply": self.reply,
            "replyTime": time_zoned(self.reply_ms),
            "summary": self.summary,
            "step": steps.collect::<Vec<_>>(),
            "url": self.urls,
            "avoidRetry": self.avoid_retry,
        })
    }
}

impl QueueRow {
    /// Whether commands that retry early or end back-off mode must not be offered.
    #[must_use]
    pub fn avoids_retry(&self) -> bool {
        self.advice.as_ref().is_some_and(|advice| advice.avoid_retry)
    }

    /// Whether a reply has disabled `source`, and enabling it early would be against the advice.
    #[must_use]
    pub fn must_await_unblocking(&self, source: &DisabledSource) -> bool {
        self.avoids_retry() && source.reason.starts_with('"')
    }

    /// The kind of the advice, if a reply names a known cause.
    #[must_use]
    pub fn known_cause(&self) -> Option<AdviceKind> {
        self.advice.as_ref().map(Advice::kind).filter(|kind| *kind != AdviceKind::Unknown)
    }

    /// The queue's last error or, if there is none, the reply that deferred some of its recipients.
    /// The time is 0 if it is not known.
    #[must_use]
    pub fn latest_error(&self) -> Option<(u64, &str)> {
        if !self.last_error.is_empty() {
            return Some((self.last_error_ms, &self.last_error));
        }
        self.advice.as_ref().map(|advice| (advice.reply_ms, advice.reply.as_str()))
    }

    /// The reply that the advice concerns, unless [`Self::latest_error`] shows it.
    #[must_use]
    pub fn other_advised_reply(&self) -> Option<&str> {
        let reply = self.advice.as_ref()?.reply.as_str();
        (!self.latest_error()?.1.contains(reply)).then_some(reply)
    }
}

/// Whether a URL from a remote server may become a link.
#[must_use]
pub fn is_web_url(url: &str) -> bool {
    let scheme = url.split_once("://").map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_and_https_are_links() {
        for (url, expected) in [
            ("https://a.example/x", true),
            ("HTTP://a.example", true),
            ("www.a.example/help", false),
            ("www.a.example/?u=https://b.example", false),
            ("javascript://%0aalert(1)", false),
        ] {
            assert_eq!(is_web_url(url), expected, "{url}");
        }
    }
}
