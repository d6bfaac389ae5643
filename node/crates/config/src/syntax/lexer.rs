//! The lexer: splits a file into lines and tokens, and handles comments, quotes, `/REGEX/` patterns
//! and section tags.

use std::path::Path;
use std::sync::Arc;

use super::typography;
use crate::position::{SourceLine, Text};

/// The maximum length of a line, in bytes.
pub(crate) const MAX_LINE_BYTES: usize = 64 * 1024;

/// A lexical error in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LexError {
    #[error("this quote is not closed on its line")]
    UnclosedQuote,
    #[error("a space is expected after the closing quote")]
    TextAfterQuote,
    #[error("a pattern must be enclosed in slashes: /REGEX/")]
    NoPattern,
    #[error("the pattern's closing slash is missing")]
    UnclosedPattern,
    #[error("the tag's closing > is missing")]
    UnclosedTag,
    #[error("a tag must be on a line of its own")]
    AfterTag,
    #[error("the tag has no name")]
    EmptyTag,
}

/// One word of a line.
#[derive(Clone, Debug)]
pub(crate) struct Token {
    /// The token as written, including quotes.
    pub(crate) text: Text,
    /// The token's value, with quotes and escapes removed.
    pub(crate) value: String,
    /// Whether the token was quoted.
    pub(crate) quoted: bool,
}

/// The lines of a file in any supported encoding. `None` if the file is not text.
pub(crate) fn decoded_lines(file: &Path, content: &[u8]) -> Option<Vec<Arc<SourceLine>>> {
    Some(lines(file, &convoy_text::decode(content).ok()?))
}

/// The lines of a decoded file.
pub(crate) fn lines(file: &Path, content: &str) -> Vec<Arc<SourceLine>> {
    let file: Arc<Path> = file.into();
    let number = |n: usize| u32::try_from(n + 1).unwrap_or(u32::MAX);
    content
        .lines()
        .enumerate()
        .map(|(n, text)| SourceLine { file: file.clone(), number: number(n), text: text.into() })
        .map(Arc::new)
        .collect()
}

/// The statement or tag on a line: [`before_comment`], with typographic quotes and invisible
/// characters repaired.
pub(crate) fn without_comment(line: &Text) -> Text {
    typography::repaired(&before_comment(line)).0
}

/// Strips the comment and surrounding whitespace from a line. A `#` always starts a comment, even
/// inside quotes.
pub(crate) fn before_comment(line: &Text) -> Text {
    let end = line.as_str().find('#').unwrap_or(line.as_str().len());
    line.part(0, end).trim()
}

/// Splits off the first whitespace-delimited word and returns it with the trimmed rest. Quotes are
/// not interpreted.
pub(crate) fn split_word(text: &Text) -> (Text, Text) {
    let text = text.trim();
    let end = text.as_str().find(char::is_whitespace).unwrap_or(text.as_str().len());
    (text.part(0, end), text.after(end).trim())
}

/// Returns the next word or quoted string, and the trimmed rest. Returns `None` at the end of the
/// line.
pub(crate) fn take_token(text: &Text) -> Result<Option<(Token, Text)>, LexError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let Some(inner) = text.as_str().strip_prefix('"') else {
        let (word, rest) = split_word(&text);
        let value = word.as_str().to_owned();
        return Ok(Some((Token { text: word, value, quoted: false }, rest)));
    };
    let (value, length) = unquote(inner).ok_or(LexError::UnclosedQuote)?;
    let end = 1 + length;
    let rest = text.after(end);
    if rest.as_str().starts_with(|c: char| !c.is_whitespace()) {
        return Err(LexError::TextAfterQuote);
    }
    Ok(Some((Token { text: text.part(0, end), value, quoted: true }, rest.trim())))
}

/// Parses a quoted string, starting after its opening quote. Returns its value and the number of
/// bytes consumed, including the closing quote. `\"` and `\\` are escapes, and `""` is a quote; any
/// other backslash is literal.
fn unquote(text: &str) -> Option<(String, usize)> {
    let mut value = String::new();
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        let next = chars.peek().map(|(_, next)| *next);
        match (c, next) {
            ('\\', Some(escaped @ ('"' | '\\'))) => {
                value.push(escaped);
                chars.next();
            }
            ('"', Some('"')) => {
                value.push('"');
                chars.next();
            }
            ('"', _) => return Some((value, at + 1)),
            (c, _) => value.push(c),
        }
    }
    None
}

/// Returns the rest of the line: unquoted if it is a single quoted string, otherwise verbatim.
pub(crate) fn take_rest(text: &Text) -> Result<Option<Token>, LexError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    match take_token(&text) {
        Ok(Some((token, rest))) if token.quoted && rest.is_empty() => Ok(Some(token)),
        Err(LexError::UnclosedQuote) => Err(LexError::UnclosedQuote),
        Ok(_) | Err(_) => {
            let value = text.as_str().to_owned();
            Ok(Some(Token { text, value, quoted: false }))
        }
    }
}

/// Parses `/REGEX/` and returns it with the trimmed rest. Inside the pattern, `\/` is a literal
/// slash.
pub(crate) fn take_pattern(text: &Text) -> Result<(Token, Text), LexError> {
    let text = text.trim();
    let inner = text.as_str().strip_prefix('/').ok_or(LexError::NoPattern)?;
    let mut value = String::new();
    let mut chars = inner.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '/' => {
                let end = at + 2;
                let token = Token { text: text.part(0, end), value, quoted: false };
                return Ok((token, text.after(end).trim()));
            }
            '\\' => match chars.next() {
                Some((_, '/')) => value.push('/'),
                Some((_, other)) => value.extend(['\\', other]),
                None => return Err(LexError::UnclosedPattern),
            },
            c => value.push(c),
        }
    }
    Err(LexError::UnclosedPattern)
}

/// A section tag: the text between `<` and `>`.
#[derive(Clone, Debug)]
pub(crate) struct Tag {
    /// Whether this is a closing tag, `</...>`.
    pub(crate) closing: bool,
    /// Name without `<`, `/`, `>`.
    pub(crate) name: Text,
    /// The trimmed text after the name; may be empty.
    pub(crate) argument: Text,
}

/// Reads a line that starts with `<`.
pub(crate) fn read_tag(text: &Text) -> Result<Tag, LexError> {
    let end = text.as_str().rfind('>').ok_or(LexError::UnclosedTag)?;
    if !text.after(end + 1).trim().is_empty() {
        return Err(LexError::AfterTag);
    }
    let inner = text.part(1, end).trim();
    let closing = inner.as_str().starts_with('/');
    let inner = if closing { inner.after(1) } else { inner };
    let (name, argument) = split_word(&inner);
    if name.is_empty() { Err(LexError::EmptyTag) } else { Ok(Tag { closing, name, argument }) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(s: &str) -> Text {
        Text::detached("c", s)
    }

    /// Quotes a string, if necessary, so that [`take_token`] parses it back.
    fn quote(value: &str) -> String {
        let plain = |c: char| !c.is_whitespace() && c != '"';
        if !value.is_empty() && value.chars().all(plain) {
            return value.to_owned();
        }
        format!("\"{}\"", value.replace('\\', r"\\").replace('"', "\\\""))
    }

    #[test]
    fn comments_start_anywhere_even_in_quotes() {
        for (line, expected) in [
            ("# all", ""),
            ("  log-file x   # why", "log-file x"),
            ("password \"a#b\"", "password \"a"),
            ("retry-after 1m#x", "retry-after 1m"),
            ("\t", ""),
        ] {
            assert_eq!(without_comment(&text(line)).as_str(), expected);
        }
    }

    #[test]
    fn tokens_are_split_at_whitespace_and_unquoted() {
        let cases: &[(&str, &[&str])] = &[
            ("a  b\tc", &["a", "b", "c"]),
            (r#""a b" c"#, &["a b", "c"]),
            (r#""a \"b\" \\ \x23" "#, &[r#"a "b" \ \x23"#]),
            (r#""--from=""$from"" --to=""$to""""#, &[r#"--from="$from" --to="$to""#]),
            (r#""" x"#, &["", "x"]),
            (r#""""a""""#, &["\"a\""]),
            (r#""c:\my stuff\\acctproc.exe""#, &[r"c:\my stuff\acctproc.exe"]),
            (r#"a"b c"#, &["a\"b", "c"]),
            ("", &[]),
        ];
        for (line, expected) in cases {
            let mut rest = text(line);
            let mut words = Vec::new();
            while let Some((token, after)) = take_token(&rest).unwrap() {
                words.push(token.value);
                rest = after;
            }
            assert_eq!(&words, expected, "{line}");
        }
    }

    #[test]
    fn malformed_quotes_are_rejected() {
        assert_eq!(take_token(&text("\"a b")).unwrap_err(), LexError::UnclosedQuote);
        assert_eq!(take_token(&text(r#""a\""#)).unwrap_err(), LexError::UnclosedQuote);
        assert_eq!(take_token(&text("\"a\"b")).unwrap_err(), LexError::TextAfterQuote);
    }

    #[test]
    fn the_rest_of_a_line_is_unquoted_only_if_it_is_one_quoted_string() {
        for (line, expected) in [
            ("a b  c ", "a b  c"),
            ("\"a b\"", "a b"),
            ("\"a\" \"b\"", "\"a\" \"b\""),
            ("\"Mail\"@x", "\"Mail\"@x"),
        ] {
            assert_eq!(take_rest(&text(line)).unwrap().unwrap().value, expected);
        }
    }

    #[test]
    fn patterns_are_delimited_by_slashes() {
        for (line, pattern, rest) in [
            ("/^5\\.1/ bad-mailbox", "^5\\.1", "bad-mailbox"),
            ("// other", "", "other"),
            (r"/a\/b\\/ x", r"a/b\\", "x"),
            ("/a b/", "a b", ""),
        ] {
            let (token, after) = take_pattern(&text(line)).unwrap();
            assert_eq!((token.value.as_str(), after.as_str()), (pattern, rest));
        }
        assert_eq!(take_pattern(&text("a")).unwrap_err(), LexError::NoPattern);
        assert_eq!(take_pattern(&text("/a\\/")).unwrap_err(), LexError::UnclosedPattern);
        assert_eq!(take_pattern(&text("/a\\")).unwrap_err(), LexError::UnclosedPattern);
    }

    #[test]
    fn tags_have_a_name_and_an_optional_argument() {
        for (line, closing, name, argument) in [
            ("<domain *>", false, "domain", "*"),
            ("<mx-rollup-list >", false, "mx-rollup-list", ""),
            ("< Source  0/0 >", false, "Source", "0/0"),
            ("</domain>", true, "domain", ""),
            ("</domain-key-list k>", true, "domain-key-list", "k"),
            (
                "<acct-file |/usr/bin/php a.php --x=y>",
                false,
                "acct-file",
                "|/usr/bin/php a.php --x=y",
            ),
        ] {
            let tag = read_tag(&text(line)).unwrap();
            let found = (tag.closing, tag.name.as_str(), tag.argument.as_str());
            assert_eq!(found, (closing, name, argument));
        }
        assert_eq!(read_tag(&text("<a")).unwrap_err(), LexError::UnclosedTag);
        assert_eq!(read_tag(&text("<a> b")).unwrap_err(), LexError::AfterTag);
        assert_eq!(read_tag(&text("</>")).unwrap_err(), LexError::EmptyTag);
    }

    proptest! {
        #[test]
        fn quoted_values_round_trip(value in "[^#\r\n]{0,40}") {
            let line = format!("{} tail", quote(&value));
            let (token, rest) = take_token(&text(&line)).unwrap().unwrap();
            prop_assert_eq!(token.value, value);
            prop_assert_eq!(rest.as_str(), "tail");
        }

        #[test]
        fn no_line_makes_the_lexer_panic(line in "\\PC{0,60}") {
            let line = without_comment(&text(&line));
            let _ = take_token(&line);
            let _ = take_rest(&line);
            let _ = take_pattern(&line);
            if line.as_str().starts_with('<') {
                let _ = read_tag(&line);
            }
        }
    }
}
