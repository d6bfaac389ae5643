//! The `Authentication-Results` header field (RFC 8601), which records the results of sender
//! authentication checks.

use convoy_message::headers::Headers;

const NAME: &str = "Authentication-Results";
/// Maximum line length in characters, unless a single word is longer (RFC 5322 2.1.1).
const LINE_MAX: usize = 78;
/// Maximum length in characters of a value that comes from an untrusted source.
const MAX_VALUE_CHARS: usize = 256;

/// The result of an authentication check, as defined in RFC 8601 2.7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is no policy or signature to check.
    None,
    /// The identity is authenticated.
    Pass,
    /// Authentication failed.
    Fail,
    /// The client is probably not authorized.
    SoftFail,
    /// The check makes no assertion either way.
    Neutral,
    /// The identity may be authentic, but local policy does not accept the evidence.
    Policy,
    /// A temporary error, such as a DNS timeout, prevented the check.
    TempError,
    /// The published record or the signature is unusable.
    PermError,
}

impl Verdict {
    /// The result keyword that appears in the header field.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::SoftFail => "softfail",
            Self::Neutral => "neutral",
            Self::Policy => "policy",
            Self::TempError => "temperror",
            Self::PermError => "permerror",
        }
    }
}

/// The result of a check with its reason, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthCheckResult {
    /// The result.
    pub verdict: Verdict,
    /// A human-readable explanation.
    pub reason: String,
}

impl AuthCheckResult {
    /// Creates a result with a reason.
    #[must_use]
    pub fn new(verdict: Verdict, reason: impl Into<String>) -> Self {
        Self { verdict, reason: reason.into() }
    }
}

impl From<Verdict> for AuthCheckResult {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, reason: String::new() }
    }
}

/// The result of one authentication method, as listed in the header field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodResult {
    /// `spf`, `dkim` or `iprev`.
    pub method: &'static str,
    /// The result of the check.
    pub judgement: AuthCheckResult,
    /// The properties that were checked, such as `smtp.mailfrom`, with their values.
    pub properties: Vec<(&'static str, String)>,
}

/// Formats the header field, folded and with its final CRLF. `host` is the authserv-id, which
/// readers use to decide whether to trust the field.
#[must_use]
pub fn field(host: &str, findings: &[MethodResult]) -> String {
    let mut field = format!("{NAME}: {host}");
    if findings.is_empty() {
        field.push_str("; none");
    }
    for finding in findings {
        let AuthCheckResult { verdict, reason } = &finding.judgement;
        field.push_str(&format!(";\r\n\t{}={}", finding.method, verdict.name()));
        if !reason.is_empty() {
            push_word(&mut field, &format!("reason={}", quoted(reason)));
        }
        for (name, value) in &finding.properties {
            push_word(&mut field, &format!("{name}={}", plain_or_quoted(value)));
        }
    }
    field.push_str("\r\n");
    field
}

/// Appends a word, folding first if the line would become too long.
fn push_word(field: &mut String, word: &str) {
    let column = field.rsplit('\n').next().map_or(0, str::len);
    let separator = if column + 1 + word.len() > LINE_MAX { "\r\n\t " } else { " " };
    field.extend([separator, word]);
}

/// Formats a property value as a token or an address if possible, otherwise as a quoted string (RFC
/// 8601 2.2).
fn plain_or_quoted(value: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`{|}~@".contains(&byte);
    let plain = !value.is_empty() && value.len() <= MAX_VALUE_CHARS && value.bytes().all(is_plain);
    if plain { value.to_owned() } else { quoted(value) }
}

fn quoted(value: &str) -> String {
    let mut text = String::from('"');
    for c in value.chars().take(MAX_VALUE_CHARS) {
        if matches!(c, '"' | '\\') {
            text.push('\\');
        }
        text.push(if c == ' ' || c.is_ascii_graphic() { c } else { '?' });
    }
    text + "\""
}

/// Removes `Authentication-Results` fields that claim to come from one of `hosts`, because they
/// must be forged (RFC 8601 5). `section` is a header section without the blank line.
#[must_use]
pub fn strip_forged(section: Vec<u8>, hosts: &[String]) -> Vec<u8> {
    let headers = Headers::parse(&section);
    let is_forged = |whole: &[u8], colon: usize| {
        if !whole[..colon].trim_ascii_end().eq_ignore_ascii_case(NAME.as_bytes()) {
            return false;
        }
        let speaker = authserv_id(&String::from_utf8_lossy(&whole[colon + 1..]));
        hosts.iter().any(|host| host.eq_ignore_ascii_case(&speaker))
    };
    if headers.count(NAME) == 0 {
        return section;
    }
    let kept = headers.fields().filter(|(whole, colon)| !is_forged(whole, *colon));
    let mut kept: Vec<u8> = kept.flat_map(|(whole, _)| whole).copied().collect();
    // Keep anything after the last valid field: it belongs to the body.
    kept.extend_from_slice(&section[headers.section().len()..]);
    kept
}

/// Extracts the authserv-id from a field value: the first name after any comments and white space.
fn authserv_id(value: &str) -> String {
    let (mut name, mut depth, mut quoted) = (String::new(), 0_usize, false);
    let mut rest = value.chars();
    while let Some(c) = rest.next() {
        match c {
            '\\' if quoted || depth > 0 => {
                let literal = rest.next();
                name.extend(literal.filter(|_| depth == 0));
            }
            '(' if !quoted => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            '"' => quoted = !quoted,
            _ if quoted => name.push(c),
            c if c.is_whitespace() && name.is_empty() => {}
            c if c.is_whitespace() || c == ';' => break,
            c => name.push(c),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(method: &'static str, judgement: AuthCheckResult, value: &str) -> MethodResult {
        MethodResult { method, judgement, properties: vec![("smtp.mailfrom", value.to_owned())] }
    }

    #[test]
    fn each_result_is_on_its_own_line() {
        let findings = [
            finding("spf", Verdict::Pass.into(), "a@b.example"),
            finding("dkim", AuthCheckResult::new(Verdict::Fail, "a \"b\"\r\nX: y"), "2001:db8::1"),
        ];
        assert_eq!(
            field("mx.example", &findings),
            "Authentication-Results: mx.example;\r\n\tspf=pass smtp.mailfrom=a@b.example;\r\n\
             \tdkim=fail reason=\"a \\\"b\\\"??X: y\" smtp.mailfrom=\"2001:db8::1\"\r\n"
        );
        let long = AuthCheckResult::new(Verdict::PermError, "x".repeat(50));
        assert_eq!(
            field("mx", &[finding("spf", long, "a@b.example")]).lines().last(),
            Some("\t smtp.mailfrom=a@b.example")
        );
        assert_eq!(field("mx.example", &[]), "Authentication-Results: mx.example; none\r\n");
    }

    #[test]
    fn untrusted_values_cannot_escape_their_quotes() {
        for (value, expected) in [
            ("a+b@c.example", "a+b@c.example"),
            ("\"a b\"@c.example", "\"\\\"a b\\\"@c.example\""),
            ("", "\"\""),
            ("x;spf=pass", "\"x;spf=pass\""),
            ("x\\", "\"x\\\\\""),
            ("gr\u{fc}n", "\"gr?n\""),
        ] {
            assert_eq!(plain_or_quoted(value), expected);
        }
        assert!(plain_or_quoted(&"\\".repeat(9_000)).len() < 600);
    }

    #[test]
    fn forged_results_for_this_host_are_removed() {
        let hosts = ["mx2.example", "mx.example"].map(str::to_owned);
        for (value, is_forged) in [
            (" mx.example; spf=pass", true),
            ("MX.example;spf=pass", true),
            ("\r\n\tmx.example 1; spf=pass", true),
            (" (a (b) \\) c) mx.example(d); none", true),
            (" \"mx.exam\\ple\"; none", true),
            ("mx.example", true),
            (" mx2.example; dkim=pass", true),
            (" other.example; spf=pass", false),
            (" a.mx.example; spf=pass", false),
            (" (mx.example) other.example; x", false),
            ("", false),
        ] {
            let forged = format!("authentication-results :{value}\r\n");
            let text = format!("A: 1\r\n{forged}B: 2\r\n");
            let expected = if is_forged { "A: 1\r\nB: 2\r\n" } else { &text };
            let kept = strip_forged(text.clone().into_bytes(), &hosts);
            assert_eq!(String::from_utf8(kept).unwrap(), expected, "{value:?}");
        }
        let other = b"A: mx.example\r\n".to_vec();
        assert_eq!(strip_forged(other.clone(), &hosts), other);
    }
}
