//! Builds the DKIM signing settings for outgoing mail from the `dkim-…` and `second-dkim-…`
//! directives.

use convoy_mailauth::dkim::Canon;

use super::View;
use crate::settings::{Identity, Sign, SignatureSettings};
use crate::syntax::network::parse_host;

/// Reads the directives that begin with `prefix`.
pub(super) fn signature(view: &View<'_>, prefix: &str) -> SignatureSettings {
    let name = |rest| format!("{prefix}{rest}");
    let canon = |rest| match view.text(&name(rest)).as_deref() {
        Some("simple") => Canon::Simple,
        Some(_) | None => Canon::Relaxed,
    };
    let identity = |rest| view.text(&name(rest)).and_then(|text| identity(&text).ok());
    SignatureSettings {
        sign: match view.text(&name("sign")).as_deref() {
            Some("yes") if view.written(&name("sign")).is_none() => Sign::IfKeyMatches,
            Some("yes" | "true") => Sign::Always,
            Some("if-x-dkim-options-present") => Sign::WhenAsked,
            Some(_) | None => Sign::Never,
        },
        headers_canon: canon("headers-canon"),
        body_canon: canon("body-canon"),
        headers: view.list(&name("headers")),
        closed_headers: view.list(&name("disallow-adding-headers")),
        identity: identity("identity").unwrap_or(Identity::Author),
        identity_fallback: identity("identity-fallback"),
        add_body_limit: view.flag(&name("add-body-limit")),
        add_timestamp: view.flag(&name("add-timestamp")),
        expire_after: view.time_or_never(&name("expire-after")),
        query_method: view.text(&name("query-method")),
    }
}

/// Parses a DKIM identity: a keyword, `local@domain`, `@domain` or `domain`.
///
/// # Errors
/// Returns a message for the operator if the text has none of these forms.
pub(crate) fn identity(text: &str) -> Result<Identity, String> {
    if ["from-or-sender", "sender-or-from"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Ok(Identity::Author);
    }
    if text.eq_ignore_ascii_case("strict-from") {
        return Ok(Identity::StrictFrom);
    }
    let (local, domain) = text.rsplit_once('@').unwrap_or(("", text));
    let wrong = |_| format!("`{text}` is not an address, a domain or from-or-sender");
    let domain = parse_host(domain).map_err(wrong)?;
    Ok(Identity::Fixed { local: local.to_owned(), domain })
}
