//! Masks the parts of a URL that may be secrets: the user information, the query, and path segments
//! that look like tokens.

use std::ops::Range;

/// The minimum length of a path segment that is taken for a token.
const MIN_TOKEN_BYTES: usize = 20;
/// The fixed-length mask that replaces a secret when a whole file is shown.
pub(crate) const MASK: &str = "********";

/// Replaces each secret of the URLs in `text` with a mask of fixed length.
pub(crate) fn masked(text: &str) -> String {
    replace_in_words(text, |_| MASK.to_owned())
}

/// Replaces each character of these secrets with an asterisk, so that columns keep their places.
pub(crate) fn starred(text: &str) -> String {
    replace_in_words(text, |secret| "*".repeat(secret.chars().count()))
}

/// Like [`masked`], for a value that is meant to be a URL but may lack the scheme.
pub(crate) fn masked_value(value: &str) -> String {
    replace(value, after_scheme(value).unwrap_or(0), |_| MASK.to_owned())
}

fn replace_in_words(text: &str, mask: fn(&str) -> String) -> String {
    let precedes_url = |word: &str| {
        word.ends_with("-url") || matches!(word, "slack" | "mattermost" | "alertmanager")
    };
    let is_url_directive = text.split_whitespace().any(precedes_url);
    let shown = |word: &str| {
        let start = after_scheme(word).or_else(|| is_url_directive.then_some(0));
        start.map_or_else(|| word.to_owned(), |start| replace(word, start, mask))
    };
    text.split_inclusive(char::is_whitespace).map(shown).collect()
}

/// The offset after `http://` or `https://`.
fn after_scheme(word: &str) -> Option<usize> {
    let at = word.find("://")?;
    let scheme = word[..at].to_ascii_lowercase();
    (scheme.ends_with("http") || scheme.ends_with("https")).then_some(at + "://".len())
}

/// Masks the secrets of the URL whose authority begins at `start`.
fn replace(word: &str, start: usize, mask: fn(&str) -> String) -> String {
    let (before, url) = word.split_at(start);
    let (mut shown, mut done) = (before.to_owned(), 0);
    for secret in secrets(url.trim_end().trim_end_matches('"')) {
        shown.push_str(&url[done..secret.start]);
        done = secret.end;
        shown.push_str(&mask(&url[secret]));
    }
    shown.push_str(&url[done..]);
    shown
}

/// The byte ranges of the secrets in a URL without its scheme, in order.
fn secrets(url: &str) -> Vec<Range<usize>> {
    let query = url.find('?').unwrap_or(url.len());
    let mut segments = url[..query].split('/');
    let authority = segments.next().unwrap_or_default();
    // A bare `/` or `?` in a password makes its beginning look like a port.
    let port = authority.rsplit_once(':').map_or("", |(_, port)| port);
    let is_password = !port.contains(['@', ']']) && port.contains(|c: char| !c.is_ascii_digit());
    if is_password && url.contains('@') {
        return std::iter::once(0..url.len()).collect();
    }
    let mut found: Vec<_> = authority.rfind('@').map(|at| 0..at).into_iter().collect();
    let mut start = authority.len() + 1;
    for segment in segments {
        if is_token(segment) {
            found.push(start..start + segment.len());
        }
        start += segment.len() + 1;
    }
    if query + 1 < url.len() {
        found.push(query + 1..url.len());
    }
    found
}

/// Whether a path segment is long and, unlike words, has digits or letters of both cases.
fn is_token(segment: &str) -> bool {
    let has = |class: fn(&u8) -> bool| segment.as_bytes().iter().any(class);
    segment.len() >= MIN_TOKEN_BYTES
        && (has(u8::is_ascii_digit) || has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_parts_of_urls_are_masked() {
        for (text, shown) in [
            ("x https://a.example/in?token=abc y", "x https://a.example/in?******** y"),
            ("\"HTTP://ann:pw@a.example?é\"", "\"HTTP://********@a.example?********\""),
            ("https://a.example/T01/aB3dE6gH9jK2mN5pQ8sT/x", "https://a.example/T01/********/x"),
            ("http://ann:p/w@a.example:9093 1m", "http://******** 1m"),
            ("http://a.example:9093/a@b", ""),
            ("https://a.example/delivery-events-receiver?", ""),
            ("reply /try again?/ mode=backoff", ""),
        ] {
            assert_eq!(masked(text), if shown.is_empty() { text } else { shown });
        }
        assert_eq!(starred("http-webhook-url a.example/?é=1"), "http-webhook-url a.example/?***");
        assert_eq!(masked_value("a.example/?token=1"), "a.example/?********");
    }
}
