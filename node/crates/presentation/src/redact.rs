//! Removes secrets, mail addresses and message content from the lines of a support bundle.
//!
//! It prefers losing detail to leaking data, so a word is kept only if it looks harmless. Text from
//! a server, a client or a program can contain anything, so a line is cut off where such text may
//! begin.

/// Replaces a word.
pub const MASK: &str = "***";
/// Replaces the rest of a line.
pub const CUT: &str = "[left out]";

/// Words after which a sentence may have a secret, a part of a message or a program's output.
const CUT_AFTER: &str = "password passwd secret token bearer authorization api-key subject \
                         command pipe exit filter matched parse rejected x-msys-api";

/// Whether a log line belongs to the transcript of a connection, which may have anything.
#[must_use]
pub fn is_transcript(line: &str) -> bool {
    line.starts_with('(') || line.contains(">>>") || line.contains("<<<")
}

/// Redacts a line of names and numbers, such as the row of a table.
#[must_use]
pub fn values(line: &str) -> String {
    redact(line, |_, _| None)
}

/// Redacts a sentence, which may repeat what a server, a client or a program has said.
#[must_use]
pub fn sentence(line: &str) -> String {
    if let Some(shown) = logged_command(line) {
        return shown;
    }
    redact(line, |word, rest| {
        reply_codes(word, rest).or_else(|| route(word)).or_else(|| keyword(word))
    })
}

/// The author and the name of a command in a line `command by AUTHOR: COMMAND: RESULT`, or of
/// a search or a refused request in such a line that begins with `access`.
fn logged_command(line: &str) -> Option<String> {
    let (log, rest) = line.split_once(" by ").filter(|it| matches!(it.0, "command" | "access"))?;
    let (author, rest) = rest.split_once(": ")?;
    let is_name = |word: &&str| {
        word.starts_with(|c: char| c.is_ascii_lowercase())
            && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
    };
    // A second word would be what was searched for.
    let words = if log == "access" || rest.starts_with("erase ") { 1 } else { 2 };
    let name: Vec<_> =
        rest.split(": ").next()?.split(' ').take(words).take_while(is_name).collect();
    Some(format!("{log} by {}: {} {CUT}", values(author), name.join(" ")))
}

/// Given a word and the rest of the line, `last` returns what to show if the line must end there.
fn redact(line: &str, last: fn(&str, &str) -> Option<String>) -> String {
    let (mut shown, mut rest) = (String::new(), line);
    for part in line.split_inclusive(' ') {
        rest = &rest[part.len()..];
        let word = part.trim_end_matches(' ');
        let is_open = word.contains('<') && !word.contains('>') && !word.starts_with("<1");
        if is_open || word.contains(['"', '|', '\u{201c}']) || word.starts_with('\'') {
            return shown + CUT;
        }
        if let Some(end) = last(word, rest) {
            let is_whole = rest.is_empty() && end == word;
            return if is_whole { shown + word } else { format!("{shown}{end} {CUT}") };
        }
        shown.push_str(&masked(word));
        shown.push_str(&part[word.len()..]);
    }
    shown
}

/// The code of the SMTP or HTTP reply that `word` may begin, with its enhanced status code.
fn reply_codes(word: &str, rest: &str) -> Option<String> {
    let word = word.trim_start_matches(['(', '[']);
    let (code, after) = word.split_at_checked(3)?;
    let is_code = code.parse::<u16>().is_ok_and(|code| (200..600).contains(&code));
    if !is_code || !(after.is_empty() || after.starts_with(['-', ':', ',', ')'])) {
        return None;
    }
    let next = after.strip_prefix('-').or_else(|| rest.split(' ').next()).unwrap_or_default();
    let is_status = next.split('.').map(|part| part.parse::<u16>().is_ok()).eq([true; 3]);
    Some(if is_status { format!("{code} {next}") } else { code.to_owned() })
}

/// The route of a REST path that goes on with what was looked up.
fn route(word: &str) -> Option<String> {
    let (route, _) = word.strip_prefix("/api/v1/")?.split_once('/')?;
    Some(format!("/api/v1/{}", masked(route)))
}

fn keyword(word: &str) -> Option<String> {
    let lower = word.to_ascii_lowercase();
    let found = CUT_AFTER.split(' ').find(|keyword| lower.contains(keyword));
    found.or_else(|| (word == "AUTH").then_some("AUTH")).map(str::to_owned)
}

/// The word if it is harmless. Of a URL, only the scheme and the host are kept.
fn masked(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return if is_harmless(word) { word } else { MASK }.to_owned();
    };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match !rest.contains('@') && is_harmless(scheme) && is_harmless(host) {
        true if host == rest => word.to_owned(),
        true => format!("{scheme}://{host}/{MASK}"),
        false => MASK.to_owned(),
    }
}

fn is_harmless(word: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:;/()[]{}*+'`#$~%=".contains(c);
    let is_encoded = word.split('%').skip(1).any(|it| it.starts_with(char::is_alphanumeric));
    // `ann=example.org` is an address in a VERP path.
    let is_safe_pair = word.split_once('=').is_none_or(|(name, value)| {
        let is_domain = value.contains('.') && value.contains(char::is_alphabetic);
        let name = name.to_ascii_lowercase();
        let is_secret = ["pass", "secret", "token", "key"].iter().any(|it| name.contains(it));
        !(is_domain || is_secret || value.is_empty() || value.contains('='))
    });
    word.chars().all(is_plain) && !is_encoded && is_safe_pair && !has_token(word)
}

/// Whether the word has a long run of letters and digits, as keys, hashes and tokens do.
fn has_token(word: &str) -> bool {
    let has = |run: &str, class: fn(char) -> bool| run.contains(class);
    let is_mixed = |run: &str| has(run, char::is_uppercase) && has(run, char::is_lowercase);
    let has_both = |run: &str| has(run, char::is_numeric) && has(run, char::is_alphabetic);
    let mut runs = word.split(|c: char| !c.is_alphanumeric());
    let mut base64 = word.split(|c: char| !c.is_alphanumeric() && !"+/-_".contains(c));
    runs.any(|run| run.len() >= 16 && (is_mixed(run) || has_both(run)))
        || base64.any(|run| run.len() >= 20 && is_mixed(run) && has_both(run))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn harmless_lines_are_kept() {
        for line in [
            "listening on 127.0.0.1:25",
            "yahoo.com/{default}: cannot connect to mx.yahoo.com (192.0.2.7)",
            "mtad uses 91% of the machine's memory",
            "login failed: client=127.0.0.1 reason=revoked",
        ] {
            assert_eq!(sentence(line), line);
        }
        assert_eq!(values("n1   450  yes"), "n1   450  yes");
    }

    #[test]
    fn addresses_and_tokens_are_masked_in_every_form() {
        for word in [
            "ann@example.org",
            "<ann@example.org>:",
            "<ann>",
            "b-ann=example.org@shop.example",
            "b-ann=example.org",
            "/list/ann%40example.org",
            "ann%2540example.org",
            "ann&#64;example.org",
            "ann\\u0040example.org",
            "ann\u{ff20}example.org",
            "/status?rcpt=ann",
            "https://ann:pw@example.org/",
            "https://ann:p/w@example.org/",
            "AGFubgBjb3JyZWN0IGhvcnNl",
            "a1B2c3-d4E5f6_g7H8i9-j0K1",
            "0123456789abcdef0123",
            "key=abc",
        ] {
            assert_eq!(sentence(&format!("to {word} now")), "to *** now", "{word}");
        }
        assert_eq!(values("at https://a.example/T1?x=y now"), "at https://a.example/*** now");
    }

    #[test]
    fn a_line_is_cut_where_text_from_outside_may_begin() {
        for (line, kept) in [
            ("a.example: 550 5.1.1 ann is unknown", "a.example: 550 5.1.1"),
            ("a.example: 421-4.7.0 Your results", "a.example: 421 4.7.0"),
            ("a.example: (554 ann)", "a.example: 554"),
            ("to \"ann smith\"@example.org", "to"),
            ("to <ann smith@example.org>", "to"),
            ("cannot write |/bin/load -p hunter2", "cannot write"),
            ("sent Authorization: Basic abc", "sent authorization"),
            ("got AUTH PLAIN abc", "got AUTH"),
            ("held Subject: Your results", "held subject"),
            ("the command said: hello", "the command"),
            ("command by root: dkim rotate a.example: done", "command by root: dkim rotate"),
            ("command by root: erase lindqvist: failed", "command by root: erase"),
            ("access by root: history --job lindqvist: searched", "access by root: history"),
            ("access by user eve: list lindqvist: refused", "access by user eve: list"),
            ("GET /api/v1/suppressions/lindqvist 400", "GET /api/v1/suppressions"),
            ("command by root: erase ann@example.org: done", "command by root: erase"),
            ("command by ann@example.org: reload: done", "command by ***: reload"),
        ] {
            assert_eq!(sentence(line), format!("{kept} {CUT}"));
        }
    }

    #[test]
    fn transcripts_are_recognised() {
        for line in ["(  7) 41 6e 6e  Ann", "(7) >>> hello", "web monitor: ::1 <<< hello"] {
            assert!(is_transcript(line), "{line}");
        }
        assert!(!is_transcript("listening on 127.0.0.1:25"));
    }
}
