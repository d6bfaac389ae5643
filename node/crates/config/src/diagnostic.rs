//! Configuration diagnostics: errors and warnings. All of them are collected, and none stops the
//! parsing.

use std::collections::HashMap;
use std::fmt;

use crate::key_text::{self, DIRECTIVE, is_key, names_directive};
use crate::position::{Position, Text};
use crate::schema::table;
use crate::url_secrets::{self, MASK};

/// The maximum number of diagnostics that are listed.
const MAX_LISTED: usize = 500;
/// The number of diagnostics that may suggest a name, each of which searches all names.
const MAX_SUGGESTED: usize = 20;

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The configuration is rejected.
    Error,
    /// The configuration is accepted.
    Warning,
}

/// One error or warning.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Diagnostic {
    /// Whether this is an error or a warning.
    pub severity: Severity,
    /// What is wrong, or what was ignored.
    pub message: String,
    /// The position in the file; `None` for a diagnostic about the whole configuration.
    pub position: Option<Position>,
    /// The number of characters that the carets underline.
    pub width: usize,
    /// What to write instead.
    pub help: Option<String>,
}

impl Diagnostic {
    /// The error for a line with invalid bytes in a value.
    pub(crate) fn not_utf8(line: &Text) -> Self {
        Self::error(line, "this line is not UTF-8").with_help("save the file as UTF-8")
    }

    pub(crate) fn error(at: &Text, message: impl Into<String>) -> Self {
        Self::at(Severity::Error, at, message.into())
    }

    pub(crate) fn warning(at: &Text, message: impl Into<String>) -> Self {
        Self::at(Severity::Warning, at, message.into())
    }

    /// A warning about the configuration as a whole.
    pub(crate) fn general(message: impl Into<String>) -> Self {
        let severity = Severity::Warning;
        Self { severity, message: message.into(), position: None, width: 0, help: None }
    }

    fn at(severity: Severity, at: &Text, message: String) -> Self {
        let width = at.width().max(1);
        let position = at.position();
        let message = match may_have_key(position.source()) {
            true => key_text::masked(&message, |_| MASK.to_owned()),
            false => message,
        };
        Self { severity, message, position: Some(position), width, help: None }
    }

    pub(crate) fn into_error(mut self) -> Self {
        self.severity = Severity::Error;
        self
    }

    pub(crate) fn into_warning(mut self) -> Self {
        self.severity = Severity::Warning;
        self
    }

    pub(crate) fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    pub(crate) fn with_optional_help(mut self, help: Option<String>) -> Self {
        self.help = help;
        self
    }

    /// Whether this diagnostic causes the configuration to be rejected.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

/// Formats the diagnostic as `FILE:LINE:COL: error: message`, followed by the source line, carets
/// under the error, and the help text.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        let Some(position) = &self.position else {
            write!(f, "{severity}: {}", self.message)?;
            return write_help(f, self.help.as_deref());
        };
        write!(f, "{position}: {severity}: {}", self.message)?;
        if !position.source().is_empty() {
            let line = masked_line(position.source());
            let indent: String = line
                .chars()
                .take(position.column() as usize - 1)
                .map(|c| if c == '\t' { '\t' } else { ' ' })
                .collect();
            write!(f, "\n    {}\n    {indent}{}", line.trim_end(), "^".repeat(self.width))?;
        }
        write_help(f, self.help.as_deref())
    }
}

fn write_help(f: &mut fmt::Formatter<'_>, help: Option<&str>) -> fmt::Result {
    match help {
        Some(help) => write!(f, "\n    help: {help}"),
        None => Ok(()),
    }
}

/// Directives whose values must not be logged, each with the 1-based index of its first secret
/// argument.
const SECRETS: &[(&str, usize)] = &[
    ("password", 1),
    ("password-hash", 1),
    ("tls-key-password", 1),
    ("auth-password", 1),
    ("auth-oauth-client-secret", 1),
    ("auth-oauth-refresh-token", 1),
    ("domain-key-password", 1),
    ("domain-key-inline", 3),
    ("api-key", 1),
    ("http-api-key", 1),
    ("http-webhook-secret", 1),
    ("hook-secret", 1),
    ("access-token", 1),
    ("volume-audit-api-key", 1),
    ("imprinter-password", 1),
    ("smtp-server-tls-certificate", 2),
    ("smtp-server-tls-key", 2),
    ("smtp-client-certificate", 2),
    ("tls-certificate", 2),
    ("tls-key", 2),
    ("privacy-policy", 2),
];

/// The 1-based index of a directive's first secret argument, if it has one.
pub(crate) fn first_secret(name: &str) -> Option<usize> {
    SECRETS.iter().find(|(secret, _)| name.eq_ignore_ascii_case(secret)).map(|(_, first)| *first)
}

/// The index of the first secret word of a line, which may hold more than one directive.
pub(crate) fn first_secret_word(line: &str) -> Option<usize> {
    let first = |(index, word)| Some(index + first_secret(&convoy_text::visible(word))?);
    line.split_whitespace().enumerate().find_map(first)
}

/// The index of the first secret argument of a misspelled directive. Its arguments are as secret as
/// those of the directive that was meant.
fn first_secret_if_misspelled(name: &str) -> Option<usize> {
    if !table::named(name).is_empty() {
        return None;
    }
    let name = name.to_ascii_lowercase();
    let near = nearest(&name, SECRETS.iter().map(|(secret, _)| *secret));
    let looks_secret =
        ["passw", "secret", "api-key", "token"].iter().any(|part| name.contains(part));
    near.and_then(first_secret).or(looks_secret.then_some(1))
}

/// Returns the line with each character of a secret replaced by an asterisk, for printing.
fn masked_line(line: &str) -> String {
    let line = without_key(&convoy_text::visible(line), |length| "*".repeat(length));
    let line = &*url_secrets::starred(&line);
    // `name=value` is a syntax error, but the value is just as secret as in `name value`.
    let name =
        line.trim_start().split(|c: char| c.is_whitespace() || c == '=').next().unwrap_or_default();
    let first = first_secret(name).or_else(|| first_secret_if_misspelled(name));
    let Some(first) = first.or_else(|| first_secret_word(line)) else {
        return line.to_owned();
    };
    let mut word = 0;
    let mut in_word = false;
    let mut shown = String::with_capacity(line.len());
    for c in line.chars() {
        if c.is_whitespace() || (c == '=' && word == 1) {
            in_word = false;
        } else if !in_word {
            in_word = true;
            word += 1;
        }
        shown.push(if in_word && word > first { '*' } else { c });
    }
    shown
}

/// Masks a private key wherever it stands in a line that may have one.
fn without_key(line: &str, mask: impl Fn(usize) -> String) -> String {
    if may_have_key(line) { key_text::masked(line, mask) } else { line.to_owned() }
}

/// Whether the line has the mask of [`without_secrets`] where a secret should be.
#[must_use]
pub fn has_masked_secret(line: &str) -> bool {
    let directive = line.split('#').next().unwrap_or_default();
    let is_masked_url = |word: &str| word.contains("://") && word.contains(MASK);
    directive.split_whitespace().any(is_masked_url)
        || directive.contains(MASK) && without_secrets(&directive.replace(MASK, "x")).contains(MASK)
}

/// Masks the secrets in a line, for showing a whole file. This is stricter than the masking in
/// diagnostics: it also finds directives later in the line and in comments, and hides the length of
/// secrets.
#[must_use]
pub fn without_secrets(line: &str) -> String {
    let line = &without_key(line, |_| MASK.to_owned());
    let bare = |word: &str| convoy_text::visible(word).trim_start_matches('#').to_owned();
    let mut hidden_from = None;
    let mut shown = String::with_capacity(line.len());
    for (number, (whitespace, word)) in words(line).enumerate() {
        shown.push_str(whitespace);
        let name = bare(word);
        let (key, glued) = name.split_once('=').unwrap_or((&name, ""));
        let first =
            first_secret(key).or_else(|| (number == 0).then(|| first_secret_if_misspelled(key))?);
        if hidden_from.is_some_and(|from| number >= from) {
            shown.push_str(MASK);
            continue;
        }
        match first {
            Some(_) if !glued.is_empty() => {
                let end = word.find('=').map_or(word.len(), |at| at + 1);
                shown.push_str(&word[..end]);
                shown.push_str(MASK);
                hidden_from = Some(number + 1);
            }
            Some(first) => {
                shown.push_str(word);
                hidden_from = Some(number + first);
            }
            None => shown.push_str(&url_secrets::masked(word)),
        }
    }
    shown
}

/// The words of a line, each with its leading whitespace. Trailing whitespace is paired with an
/// empty word.
fn words(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = line;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let start = rest.find(|c: char| !c.is_whitespace()).unwrap_or(rest.len());
        let (whitespace, after) = rest.split_at(start);
        let end = after.find(char::is_whitespace).unwrap_or(after.len());
        let (word, left) = after.split_at(end);
        rest = left;
        Some((whitespace, word))
    })
}

/// Collects a bounded number of diagnostics.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    list: Vec<Diagnostic>,
    errors: usize,
    unlisted: usize,
}

impl Diagnostics {
    pub(crate) fn push(&mut self, diagnostic: Diagnostic) {
        if diagnostic.is_error() {
            self.errors += 1;
        }
        if self.list.len() < MAX_LISTED {
            self.list.push(diagnostic);
        } else {
            self.unlisted += 1;
        }
    }

    pub(crate) fn error(&mut self, at: &Text, message: impl Into<String>) {
        self.push(Diagnostic::error(at, message));
    }

    pub(crate) fn warning(&mut self, at: &Text, message: impl Into<String>) {
        self.push(Diagnostic::warning(at, message));
    }

    pub(crate) fn warning_with_help(&mut self, at: &Text, message: impl Into<String>, help: &str) {
        self.push(Diagnostic::warning(at, message).with_help(help));
    }

    /// Returns the value of an `Ok`, or records the diagnostic of an `Err`.
    pub(crate) fn keep<T>(&mut self, result: Result<T, Diagnostic>) -> Option<T> {
        result.map_err(|diagnostic| self.push(diagnostic)).ok()
    }

    /// Like [`did_you_mean`], for the next diagnostic, if it is among the first.
    pub(crate) fn suggest<'a>(
        &self,
        name: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<String> {
        let is_early = self.errors < MAX_SUGGESTED && self.list.len() < MAX_LISTED;
        is_early.then(|| did_you_mean(name, candidates)).flatten()
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.errors > 0
    }

    /// All diagnostics, sorted by file and line. Those without a position come last.
    pub(crate) fn into_sorted(mut self) -> Vec<Diagnostic> {
        self.list.sort_by(|a, b| match (&a.position, &b.position) {
            (Some(a), Some(b)) => a.cmp(b),
            (a, b) => a.is_none().cmp(&b.is_none()),
        });
        if self.unlisted > 0 {
            let mut rest = Diagnostic::general(format!("{} more are not listed", self.unlisted));
            if self.errors > 0 {
                rest.severity = Severity::Error;
            }
            self.list.push(rest);
        }
        self.list
    }
}

/// Prepares diagnostics for a reader: equal warnings become one, and the errors come last.
#[must_use]
pub fn condensed(all: &[Diagnostic]) -> Vec<Diagnostic> {
    let (mut warnings, mut places) = (Vec::<(&Diagnostic, usize)>::new(), HashMap::new());
    for one in all.iter().filter(|it| !it.is_error()) {
        let place = *places.entry(&one.message).or_insert(warnings.len());
        match warnings.get_mut(place) {
            Some((_, more)) => *more += 1,
            None => warnings.push((one, 0)),
        }
    }
    let counted = |(first, more): (&Diagnostic, usize)| {
        let message = match more {
            0 => first.message.clone(),
            1 => format!("{} (also on 1 more line)", first.message),
            _ => format!("{} (also on {more} more lines)", first.message),
        };
        Diagnostic { message, ..first.clone() }
    };
    warnings
        .into_iter()
        .map(counted)
        .chain(all.iter().filter(|it| it.is_error()).cloned())
        .collect()
}

/// The candidate most similar to `name`, if one is similar enough to be a likely typo.
pub(crate) fn nearest<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let name = name.to_ascii_lowercase();
    candidates
        .into_iter()
        // A much shorter candidate cannot reach the score below, and a long name is slow to compare.
        .filter(|c| name.len() < 4 * c.len())
        .map(|c| (strsim::jaro_winkler(&name, &c.to_ascii_lowercase()), c))
        .filter(|(score, _)| *score > 0.85)
        .max_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(b.1)))
        .map(|(_, candidate)| candidate)
}

/// Returns a `did you mean ...?` hint if one of the candidates is similar to `name`.
pub(crate) fn did_you_mean<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    nearest(name, candidates).map(|near| format!("did you mean `{near}`?"))
}

/// Whether a line, which may be commented out, has `domain-key-inline` or a misspelling of it, or
/// is one line of a PEM file.
pub(crate) fn may_have_key(line: &str) -> bool {
    let text = line.trim_matches(|c: char| c == '#' || c.is_whitespace());
    let name = text.split_whitespace().next().unwrap_or_default();
    names_directive(line)
        || is_key(text)
        || table::named(name).is_empty() && nearest(name, [DIRECTIVE]).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_warnings_become_one_and_errors_come_last() {
        let [a, b] = ["a", "b"].map(Diagnostic::general);
        let all = condensed(&[a.clone(), b.clone().into_error(), b, a.clone(), a]);
        let said: Vec<_> = all.iter().map(ToString::to_string).collect();
        assert_eq!(said, ["warning: a (also on 2 more lines)", "warning: b", "error: b"]);
    }

    #[test]
    fn an_error_shows_the_line_and_a_caret_under_the_word() {
        let line = Text::detached("/etc/c", "\tuse-startls yes # try");
        let shown = Diagnostic::error(&line.part(1, 12), "unknown directive `use-startls`")
            .with_help("did you mean `use-starttls`?")
            .to_string();
        let expected = "/etc/c:1:2: error: unknown directive `use-startls`\n    \
                        \tuse-startls yes # try\n    \t^^^^^^^^^^^\n    \
                        help: did you mean `use-starttls`?";
        assert_eq!(shown, expected);
    }

    #[test]
    fn secrets_are_not_shown() {
        for (line, shown) in [
            ("  password hunter2 x", "  password ******* *"),
            ("tls-certificate /a.pem \"b c\"", "tls-certificate /a.pem ** **"),
            ("log-file password", "log-file password"),
            ("pasword hunter2", "pasword *******"),
            ("auth-username a auth-password bc", "auth-username a auth-password **"),
            ("Password: hunter2", "Password: *******"),
            ("smtp-password hunter2", "smtp-password *******"),
            ("password=hunter2", "password=*******"),
            ("smtp-client-certifcate /a.pem x", "smtp-client-certifcate /a.pem *"),
            ("use-startls yes", "use-startls yes"),
        ] {
            assert_eq!(masked_line(line), shown);
        }
    }

    #[test]
    fn secrets_are_masked_anywhere_in_a_line() {
        for (line, shown) in [
            ("  password hunter2 x", "  password ******** ********"),
            ("tls-certificate /a.pem \"b c\"", "tls-certificate /a.pem ******** ********"),
            ("auth-username a auth-password b", "auth-username a auth-password ********"),
            ("#password hunter2", "#password ********"),
            ("# api-key 0815 # old", "# api-key ******** ******** ********"),
            ("pasword hunter2", "pasword ********"),
            ("password=hunter2 x", "password=******** ********"),
            ("imprinter-password x", "imprinter-password ********"),
            ("smtp-client-certificate /a.pem", "smtp-client-certificate /a.pem"),
            ("# tokens of the trade ", "# tokens of the trade "),
            ("<domain *>", "<domain *>"),
            ("", ""),
        ] {
            assert_eq!(without_secrets(line), shown);
        }
    }

    #[test]
    fn a_name_is_suggested_only_when_it_is_similar() {
        let names = ["use-starttls", "require-starttls", "log-file"];
        assert_eq!(nearest("use-startls", names), Some("use-starttls"));
        assert_eq!(nearest("otype", names), None);
    }

    #[test]
    fn the_list_is_bounded_and_reports_the_overflow() {
        let at = Text::detached("c", "x");
        let mut all = Diagnostics::default();
        for _ in 0..MAX_LISTED + 7 {
            all.error(&at, "wrong");
        }
        let list = all.into_sorted();
        assert_eq!(list.len(), MAX_LISTED + 1);
        assert!(list[MAX_LISTED].message.starts_with("7 more"));
    }

    #[test]
    fn a_mask_is_detected_only_where_a_secret_belongs() {
        assert!(has_masked_secret(&without_secrets("  password hunter2")));
        assert!(!has_masked_secret("  password hunter2"));
        assert!(!has_masked_secret("# password ********"));
        assert!(!has_masked_secret("  reply /********/ mode=backoff"));
    }
}
