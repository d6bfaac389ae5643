//! What a message's own header asks for: encryption and signatures.

use convoy_config::settings::SourceSettings;
use convoy_message::headers::Headers;
use convoy_message::{DkimWishes, KeyText, RequireTls};

/// Characters of `x-dkim-options:` that are read.
const MAX_OPTIONS_CHARS: usize = 2_000;
/// A longer `x-dkim-key:` is none: an RSA key of 8192 bits has 6 KB.
const MAX_KEY_BYTES: usize = 16 * 1024;

/// The parameter of `MAIL`, or without it the field `TLS-Required`, whose only value is `no`
/// (RFC 8689 5). A field that stands twice is malformed and asks for nothing.
pub(super) fn require_tls(parameter: bool, headers: &Headers<'_>) -> RequireTls {
    const FIELD: &str = "tls-required";
    if parameter {
        return RequireTls::Required;
    }
    let value = headers.get(FIELD).filter(|_| headers.count(FIELD) == 1);
    let lifted = value.is_some_and(|v| without_comments(&v).trim().eq_ignore_ascii_case("no"));
    if lifted { RequireTls::NotRequired } else { RequireTls::Unasked }
}

/// What the message says about its signature, where its source may say anything.
pub(super) fn dkim_wishes(settings: &SourceSettings, headers: &Headers<'_>) -> Option<DkimWishes> {
    let given = |processed: bool, name| processed.then(|| headers.get(name)).flatten();
    let options = given(settings.process_x_dkim_options, "x-dkim-options");
    let key = given(settings.process_x_dkim_key, "x-dkim-key");
    if options.is_none() && key.is_none() {
        return None;
    }
    let options: String = options.unwrap_or_default().chars().take(MAX_OPTIONS_CHARS).collect();
    let key = key.filter(|key| key.len() <= MAX_KEY_BYTES);
    let key = key.and_then(|key| KeyText::from_header(&key));
    Some(DkimWishes { key, ..DkimWishes::parse(&options) })
}

/// A structured value without what stands in parentheses (RFC 5322 3.2.2).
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
