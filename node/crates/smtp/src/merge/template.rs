//! Merge template tokeniser: splits text into literals and `[name]` variables.

use memchr::memchr;

/// Maximum length of a variable name. Longer text in brackets is treated as a literal.
const MAX_NAME_BYTES: usize = 64;

/// A token of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece<'a> {
    /// Literal text.
    Text(&'a [u8]),
    /// A variable reference: the name as written, without brackets.
    Variable(&'a str),
}

/// Iterates over the tokens of a template. Tokens are not stored, because a template full of
/// variables would take many times its size in memory.
pub(super) struct Pieces<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Pieces<'a> {
    type Item = Piece<'a>;

    fn next(&mut self) -> Option<Piece<'a>> {
        let bracket = memchr(b'[', self.0).unwrap_or(self.0.len());
        if bracket > 0 {
            return Some(Piece::Text(self.take(bracket)));
        }
        if self.0.starts_with(b"[[]") {
            return Some(Piece::Text(&self.take(3)[..1]));
        }
        if let Some(name) = self.0.get(1..).and_then(leading_name) {
            self.take(name.len() + "[]".len());
            return Some(Piece::Variable(name));
        }
        (!self.0.is_empty()).then(|| Piece::Text(self.take(1)))
    }
}

impl<'a> Pieces<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken
    }
}

/// The variable name at the start of `text`, if a closing bracket follows it.
fn leading_name(text: &[u8]) -> Option<&str> {
    let end = memchr(b']', &text[..text.len().min(MAX_NAME_BYTES + 1)])?;
    std::str::from_utf8(&text[..end]).ok().filter(|name| is_name(name))
}

/// Whether `text` is a valid variable name: a letter followed by letters, digits and underscores.
/// Reserved names have a leading asterisk.
pub(super) fn is_name(text: &str) -> bool {
    let word = text.strip_prefix('*').unwrap_or(text);
    text.len() <= MAX_NAME_BYTES
        && word.starts_with(|first: char| first.is_ascii_alphabetic())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tokenises `text` and renders literals unchanged and variables in braces.
    fn read(text: &str) -> String {
        let shown = |piece| match piece {
            Piece::Text(text) => String::from_utf8_lossy(text).into_owned(),
            Piece::Variable(name) => format!("{{{name}}}"),
        };
        Pieces(text.as_bytes()).map(shown).collect()
    }

    #[test]
    fn valid_names_in_brackets_are_variables_and_the_rest_is_literal() {
        let long = "x".repeat(MAX_NAME_BYTES);
        let (name, too_long) = (format!("[{long}]"), format!("[{long}x]"));
        for (text, expected) in [
            ("", ""),
            ("Dear [Name],", "Dear {Name},"),
            ("[a][b_2]", "{a}{b_2}"),
            ("[*to]", "{*to}"),
            ("[[]name]", "[name]"),
            ("[[name]]", "[{name}]"),
            ("[[][[]", "[["),
            ("[if mso]", "[if mso]"),
            ("[]", "[]"),
            ("[1]", "[1]"),
            ("[*]", "[*]"),
            ("[a-b]", "[a-b]"),
            ("[na\r\nme]", "[na\r\nme]"),
            ("[ü]", "[ü]"),
            ("[name", "[name"),
            ("[", "["),
            (&name, &format!("{{{long}}}")),
            (&too_long, &too_long),
        ] {
            assert_eq!(read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn non_utf8_text_is_preserved() {
        let pieces: Vec<_> = Pieces(b"\xff[\xff][a]").collect();
        let text = [b"\xff".as_slice(), b"[", b"\xff]"].map(Piece::Text);
        assert_eq!(pieces[..3], text);
        assert_eq!(pieces[3..], [Piece::Variable("a")]);
    }
}
