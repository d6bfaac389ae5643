//! Per-message TLS and DKIM options taken from header fields.

use convoy_config::settings::SourceSettings;
use convoy_message::headers::Headers;
use convoy_message::{KeyText, MessageDkimOptions, RequireTls};
use convoy_tls::cert::key::dkim::raw_ed25519_to_pem;

/// Maximum characters of `x-dkim-options:` that are parsed.
const MAX_OPTIONS_CHARS: usize = 2_000;
/// A longer `x-dkim-key:` is ignored. For comparison, an 8192-bit RSA key takes 6 KB.
const MAX_KEY_BYTES: usize = 16 * 1024;

/// Determines the TLS requirement from the `REQUIRETLS` parameter of `MAIL`, or else from the
/// `TLS-Required` field, whose only valid value is `no` (RFC 8689 5). A repeated field is malformed
/// and is ignored.
pub(super) fn require_tls(parameter: bool, headers: &Headers<'_>) -> RequireTls {
    const FIELD: &str = "tls-required";
    if parameter {
        return RequireTls::Required;
    }
    let value = headers.get(FIELD).filter(|_| headers.count(FIELD) == 1);
    let lifted = value.is_some_and(|v| without_comments(&v).trim().eq_ignore_ascii_case("no"));
    if lifted { RequireTls::NotRequired } else { RequireTls::Unasked }
}

/// The DKIM signing options in the message's header, if its source is configured to process them.
pub(super) fn dkim_options(
    settings: &SourceSettings,
    headers: &Headers<'_>,
) -> Option<MessageDkimOptions> {
    let given = |processed: bool, name| processed.then(|| headers.get(name)).flatten();
    let options = given(settings.process_x_dkim_options, "x-dkim-options");
    let key = given(settings.process_x_dkim_key, "x-dkim-key");
    if options.is_none() && key.is_none() {
        return None;
    }
    let options: String = options.unwrap_or_default().chars().take(MAX_OPTIONS_CHARS).collect();
    let key = key.filter(|key| key.len() <= MAX_KEY_BYTES);
    // The key is stored as PEM, which nodes of every release can read.
    let pem = |key: &str| raw_ed25519_to_pem(key).map(KeyText);
    let key = key.and_then(|key| KeyText::from_header(&key).or_else(|| pem(&key)));
    Some(MessageDkimOptions { key, ..MessageDkimOptions::parse(&options) })
}

/// Whether a field has more than white space, comments and punctuation such as `<>`.
pub(super) fn has_value(value: &str) -> bool {
    without_comments(value).contains(char::is_alphanumeric)
}

/// Strips parenthesised comments from a structured field value (RFC 5322 3.2.2).
fn without_comments(value: &str) -> String {
    let (mut depth, mut escaped) = (0_usize, false);
    let outside = |c: &char| {
        let quoted = escaped;
        escaped = !quoted && *c == '\\';
        let before = depth;
        match c {
            '(' if !quoted => depth += 1,
            ')' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        before == 0 && depth == 0
    };
    value.chars().filter(outside).collect()
}
