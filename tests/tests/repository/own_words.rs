//! Product code does not decide by a text that Convoy has written. It passes the fact as a type.
//!
//! Two rules are checked on the tokens of the sources, which include the arguments of macros:
//!
//! 1. No search, comparison or pattern has a phrase that product code also writes.
//! 2. Nothing searches a field or variable that holds a sentence, such as `reason` or `error`.
//!
//! The rules do not follow a text through variables with other names.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use crate::tidy::{is_test_code, sources};

/// The beginnings of the paths that may read such texts, and why.
const EXEMPT: &[(&str, &str)] = &[
    ("proto/src/text_codec.rs", "decodes stored rows"),
    ("node/crates/admin/src/text_codec.rs", "decodes stored rows and diagnostics"),
    ("ctl/src/text_codec.rs", "decodes the node's errors"),
    ("node/crates/state/src/codec/", "decodes the notes in stored rows"),
    ("proto/src/advice.rs", "reads the texts in a queue's row"),
    ("node/crates/admin/src/rpc/redaction.rs", "masks any text, and keeps commands whole"),
    ("node/crates/presentation/src/redact.rs", "masks the lines of log files"),
    ("ctl/src/commands/top/view.rs", "wraps any text, and keeps commands whole"),
    ("ctl/src/commands/config/stamp.rs", "reads the version that a saved file names"),
    ("ctl/src/cli/suggest.rs", "fills in its own templates"),
    ("node/crates/message/src/report/", "reads the bounces that other servers write"),
    ("node/crates/admin/src/queues/state/derive.rs", "reads the status code in a server's reply"),
    ("ctl/src/client.rs", "reads the errors of rustls"),
    ("ctl/src/error.rs", "reads the errors of tonic"),
];

/// Reserved names in stored formats, which only look like phrases.
const NAMES: [&str; 3] = ["circuit breaker", "(all others)", "# (node-local line omitted)"];

/// The methods of `str` that look for their argument.
const SEARCHES: &str = "contains starts_with ends_with strip_prefix strip_suffix split rsplit \
    splitn rsplitn split_once rsplit_once split_terminator split_inclusive find rfind matches \
    match_indices trim_start_matches trim_end_matches replace replacen eq eq_ignore_ascii_case";

/// The names of fields, methods and variables that hold a sentence.
const SENTENCES: &str = "reason mode_reason hold_reason evidence trouble next_step headline \
    problem error last_error err waiting_for detail summary why cause dsn_diag fix warning";

/// The names of fields and methods that hold a sentence in some types, and input in others. Only a
/// search for something with a space counts.
const TEXTS: &str = "text message next statement subject";

/// A comment, a raw string, a string, a character, a word or an operator.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let strings = r###"b?r##"(?s:.*?)"##|b?r#"(?s:.*?)"#|b?r"[^"]*"|b?"(?s:[^"\\]|\\.)*""###;
    let others = r"b?'(?:[^'\\]|\\.[^']*)'|[A-Za-z0-9_]+|==|!=|=>|::|[!-~]";
    Regex::new(&format!("//.*|{strings}|{others}")).unwrap()
});
static INLINE_TESTS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"#\[cfg\(test\)\]\n(pub\S* )?mod \w+ \{").unwrap());
static IMPORT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^ *(pub\S* )?use [^;]*;").unwrap());
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\\\n *").unwrap());
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{([^{}]*)\}").unwrap());
/// Two words that are not both in capitals, or one between separators.
static PHRASE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"[a-z]{2}\S* +\S*[A-Za-z]|[A-Z] +[a-z]{2}|^[^A-Za-z0-9].*[a-z]{2}.* $").unwrap()
});

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// The content of a string literal.
fn literal(token: &str) -> Option<String> {
    let inside = token.trim_end_matches('#').strip_suffix('"')?.split_once('"')?.1;
    Some(CONTINUATION.replace_all(inside, "").into_owned())
}

/// A file's product code.
struct File<'a> {
    path: &'a str,
    text: &'a str,
    tokens: Vec<&'a str>,
}

/// A constant of the type `&str`.
struct Constant<'a> {
    path: &'a str,
    name: &'a str,
    value: String,
}

impl<'a> File<'a> {
    fn new(path: &'a str, text: &'a str) -> Self {
        let product = INLINE_TESTS.split(text).next().unwrap();
        let tokens = IMPORT.split(product).flat_map(|part| TOKEN.find_iter(part));
        let tokens = tokens.map(|it| it.as_str()).filter(|it| !it.starts_with("//"));
        Self { path, text, tokens: tokens.collect() }
    }

    fn constants(&self) -> impl Iterator<Item = Constant<'a>> {
        self.tokens.windows(7).filter_map(|tokens| match *tokens {
            ["const", name, ":", "&", "str", "=", value] => {
                Some(Constant { path: self.path, name, value: literal(value)? })
            }
            _ => None,
        })
    }

    /// The fixed texts in a literal or a constant.
    fn texts(&self, token: &str, constants: &[Constant<'_>]) -> Vec<String> {
        if let Some(text) = literal(token) {
            let names = PLACEHOLDER.captures_iter(&text);
            let named = names.flat_map(|it| self.texts(&it[1], constants));
            return PLACEHOLDER.split(&text).map(str::to_owned).chain(named).collect();
        }
        if !token.starts_with(|c: char| c.is_ascii_uppercase()) {
            return Vec::new();
        }
        // Of the constants with this name, the file means its own, or else one that it imports.
        let nearness = |it: &Constant<'_>| {
            let module = it.path.trim_end_matches(".rs").rsplit('/').next().unwrap();
            (it.path == self.path, self.text.contains(&format!("{module}::")))
        };
        let all = || constants.iter().filter(|it| it.name == token);
        let nearest = all().map(nearness).max();
        all().filter(|it| Some(nearness(it)) == nearest).map(|it| it.value.clone()).collect()
    }

    /// The phrases outside the definitions of constants, and whether each is looked for.
    fn phrases(&self, constants: &[Constant<'_>]) -> Vec<(String, bool)> {
        let mut found = Vec::new();
        for (at, token) in self.tokens.iter().enumerate() {
            let (before, after) = (&self.tokens[..at], &self.tokens[at + 1..]);
            if !matches!(before, [.., "const"] | [.., "const", _, ":", "&", "str", "="]) {
                let phrases = self.texts(token, constants).into_iter();
                let phrases = phrases.filter(|it| PHRASE.is_match(it));
                found.extend(phrases.map(|it| (it, is_pattern(after) || is_argument(before))));
            }
        }
        found
    }

    /// The places where a sentence is searched or compared with a fixed text.
    fn searches(&self, constants: &[Constant<'_>]) -> Vec<String> {
        let mut found = Vec::new();
        for (at, name) in self.tokens.iter().enumerate().skip(1) {
            let is_text = self.tokens[at - 1] == "." && is_in(TEXTS, name);
            let Some((how, needle)) = search(&self.tokens[at + 1..]) else { continue };
            let is_read = match needle {
                [] => false,
                [first, ..] if is_text => {
                    *first == "' '"
                        || self.texts(first, constants).iter().any(|it| it.contains(' '))
                }
                _ if !is_in(SENTENCES, name) => false,
                [first, ..] if matches!(how, "==" | "!=") => {
                    self.texts(first, constants).iter().any(|it| !it.is_empty())
                }
                // A class of characters is no wording, and a list has `contains` too.
                ["char" | "|", ..] => false,
                ["&", what, ..] if how == "contains" => *what == "format",
                _ => !how.starts_with("replace"),
            };
            found.extend(is_read.then(|| format!("`{name}` is read with `{how}`")));
        }
        found
    }
}

/// The search or comparison that `tokens` apply to what precedes them, and its argument.
fn search<'t, 'a>(tokens: &'t [&'a str]) -> Option<(&'a str, &'t [&'a str])> {
    match tokens {
        ["(", ")", rest @ ..]
        | [".", "as_str" | "to_string" | "to_lowercase" | "trim", rest @ ..] => search(rest),
        [how @ ("==" | "!="), rest @ ..] => Some((*how, rest)),
        [".", how, "(", rest @ ..] if is_in(SEARCHES, how) => Some((*how, rest)),
        _ => None,
    }
}

/// Whether the text that `after` follows is a pattern, or the left side of a comparison.
fn is_pattern(after: &[&str]) -> bool {
    match after {
        ["==" | "!=" | "=>" | "if", ..] | [")", "=>", ..] | ["]", ".", "contains", ..] => true,
        ["|" | ",", next, rest @ ..] => literal(next).is_some() && is_pattern(rest),
        _ => false,
    }
}

/// Whether the text that follows `before` is what a search, a comparison or `matches!` looks for.
fn is_argument(mut before: &[&str]) -> bool {
    let (mut depth, mut is_later) = (0, false);
    while let [rest @ .., last] = before {
        before = rest;
        match (*last, rest) {
            (")" | "]" | "}", _) => depth += 1,
            ("(" | "[" | "{", _) if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            ("[", _) | ("(", [.., "Some" | "Ok" | "Err"] | [.., "format", "!"]) => is_later = false,
            ("(", [.., "matches", "!"]) => return is_later,
            ("(", [.., "Regex", "::", "new"]) => return true,
            ("(", [.., ".", how]) => {
                return is_in(SEARCHES, how) && !(is_later && how.starts_with("replace"));
            }
            ("==" | "!=", _) => return !is_later,
            (",", _) => is_later = true,
            ("|", [.., other]) if literal(other).is_some() => {}
            ("(" | "{" | "|" | "." | "=" | "=>" | ";" | "?" | "+", _) => return false,
            _ => {}
        }
    }
    false
}

/// The violations of both rules, by file.
fn violations<'a>(files: &[File<'a>]) -> BTreeSet<(&'a str, String)> {
    let constants: Vec<_> = files.iter().flat_map(File::constants).collect();
    let (mut found, mut sought, mut written) = (BTreeSet::new(), Vec::new(), Vec::new());
    for file in files {
        found.extend(file.searches(&constants).into_iter().map(|what| (file.path, what)));
        for (phrase, is_sought) in file.phrases(&constants) {
            if is_sought { &mut sought } else { &mut written }.push((file.path, phrase));
        }
    }
    for (path, phrase) in sought.iter().filter(|(_, phrase)| !NAMES.contains(&phrase.as_str())) {
        if let Some((writer, _)) = written.iter().find(|(_, text)| text.contains(phrase)) {
            found.insert((*path, format!("looks for \"{phrase}\", which {writer} writes")));
        }
    }
    found
}

#[test]
fn no_code_decides_by_convoys_own_words() {
    let mut all = sources();
    all.retain(|(path, _)| {
        let is_tool = path.ends_with("/build.rs") || path.contains("/simulation");
        !path.starts_with("tests/") && !is_test_code(path) && !is_tool
    });
    let files: Vec<_> = all.iter().map(|(path, text)| File::new(path, text)).collect();
    let mut found = violations(&files);
    for (exempt, why) in EXEMPT {
        let before = found.len();
        found.retain(|(path, _)| !path.starts_with(exempt));
        assert!(found.len() < before, "{exempt} {why}, but needs no exemption");
    }
    let list: Vec<_> = found.iter().map(|(path, what)| format!("{path}: {what}")).collect();
    assert!(list.is_empty(), "pass these facts in a type or a field:\n{}", list.join("\n"));
}

/// Whether `code` violates a rule, beside a file that writes two phrases.
fn is_reported(code: &str) -> bool {
    let writer = r#"const HELD: &str = "held in a wave";
        fn write() { log(format!("{HELD}: the disk is full, \
            so {what} waits")); }"#;
    !violations(&[File::new("writer.rs", writer), File::new("reader.rs", code)]).is_empty()
}

#[test]
fn each_way_of_reading_a_phrase_is_reported() {
    for code in [
        r#"let a = line.contains("disk is full");"#,
        r#"let a = line.strip_prefix(&format!("{node}: the disk is full, so "));"#,
        r#"let a = line.splitn(2, "is full");"#,
        r#"let a = line == Some("held in a wave");"#,
        r#"let a = "disk is full" != line;"#,
        r#"let a = ["disk is full", "other"].contains(&line);"#,
        r#"match line { "disk is full" | "other" => 1, _ => 0 }"#,
        r#"let a = matches!(line, "other" | "disk is full");"#,
        r#"let a = Regex::new(r"disk is full");"#,
        "let a = line.ends_with(codec::HELD);",
        "match line { HELD => 1, _ => 0 }",
        r#"let a = outcome.reason.starts_with('"');"#,
        r#"let a = finding.evidence.split("; ").next();"#,
        "let a = outcome.reason.ends_with(&phase.to_string());",
        r#"let a = error.to_string().contains("TLS");"#,
        r#"let a = status.message() == "no leader yet";"#,
        r#"let a = event.text.split_once(": ");"#,
        r#"select! { x = next() => json!({"a": x.reason == "late"}) }"#,
    ] {
        assert!(is_reported(code), "{code}");
    }
}

#[test]
fn writing_a_phrase_and_reading_input_are_not_reported() {
    for code in [
        r#"let a = format!("{HELD}: the disk is full");"#,
        r#"let a = match kind { Full => "disk is full", Held => HELD };"#,
        r#"let a = all.find(|it| it.is_bad).expect("disk is full");"#,
        r#"let a = line.replace('%', "disk is full");"#,
        r#"check(a == b, "disk is full");"#,
        r#"let a = reply.contains("mailbox unavailable");"#,
        r#"let a = token.text == ";" || token.text.contains('@');"#,
        "let a = reason == Some(Reason::Held) || reason.contains(char::is_control);",
        "let a = state.trouble.contains(&paused);",
        r#"// line.contains("disk is full")"#,
        "#[cfg(test)]\nmod tests {\n fn a() { assert!(reason.contains(HELD)); } }",
    ] {
        assert!(!is_reported(code), "{code}");
    }
}
