//! Translation of PCRE syntax for the Rust regex engines, which give some characters a different
//! meaning.

/// Translates a PCRE pattern for the Rust regex engines.
///
/// In those engines `\<` and `\>` are word boundaries, and `[` inside a character class opens a
/// nested class. In PCRE all three are literal characters.
pub(crate) fn translated(pattern: &str) -> String {
    let mut text = String::with_capacity(pattern.len());
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        rest = match first {
            '\\' => escape(rest, &mut text),
            '[' => class(rest, &mut text),
            _ => copy_verbatim(rest, first.len_utf8(), &mut text),
        };
    }
    text
}

/// Copies the first `bytes` bytes of the pattern unchanged and returns the rest.
fn copy_verbatim<'a>(pattern: &'a str, bytes: usize, text: &mut String) -> &'a str {
    let (part, rest) = pattern.split_at(bytes);
    text.push_str(part);
    rest
}

/// Translates a backslash and the character after it.
fn escape<'a>(pattern: &'a str, text: &mut String) -> &'a str {
    match pattern[1..].chars().next() {
        Some('<' | '>') => copy_verbatim(&pattern[1..], 1, text),
        Some(escaped) => copy_verbatim(pattern, 1 + escaped.len_utf8(), text),
        None => copy_verbatim(pattern, 1, text),
    }
}

/// Translates a bracketed character class.
fn class<'a>(pattern: &'a str, text: &mut String) -> &'a str {
    let mut rest = copy_verbatim(pattern, 1, text);
    // A closing bracket at the start of a class is literal.
    for sign in ['^', ']'] {
        if rest.starts_with(sign) {
            rest = copy_verbatim(rest, 1, text);
        }
    }
    while let Some(first) = rest.chars().next() {
        rest = match first {
            ']' => return copy_verbatim(rest, 1, text),
            '\\' => escape(rest, text),
            '[' if posix_class_len(rest).is_none() => {
                text.push('\\');
                copy_verbatim(rest, 1, text)
            }
            _ => copy_verbatim(rest, posix_class_len(rest).unwrap_or(first.len_utf8()), text),
        };
    }
    rest
}

/// The length of the POSIX class, such as `[:alpha:]`, at the start of the pattern.
fn posix_class_len(pattern: &str) -> Option<usize> {
    let name = pattern.strip_prefix("[:")?;
    let end = name.find(|c: char| !c.is_ascii_alphabetic() && c != '^')?;
    name[end..].starts_with(":]").then_some(end + 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::value::compile;

    #[test]
    fn only_syntax_that_differs_from_pcre_is_translated() {
        for (pattern, expected) in [
            ("", ""),
            (r"^421 \[TS01\] \d+$", r"^421 \[TS01\] \d+$"),
            (r"\<a@b\>", "<a@b>"),
            (r"\\<a>", r"\\<a>"),
            (r"(?<name>a)\k<name>", r"(?<name>a)\k<name>"),
            ("[^[]x[]]", r"[^\[]x[]]"),
            (r"[[(]a[\]\<[]", r"[\[(]a[\]<\[]"),
            ("[[:alpha:]_[:^digit:]]", "[[:alpha:]_[:^digit:]]"),
            ("[[:x]", r"[\[:x]"),
            ("[[b\u{fc}]\u{fc}", "[\\[b\u{fc}]\u{fc}"),
            ("[a", "[a"),
            ("\\", "\\"),
        ] {
            assert_eq!(translated(pattern), expected, "{pattern}");
        }
    }

    #[test]
    fn translated_patterns_match_as_in_pcre() {
        for (pattern, text, found) in [
            (r"\<.*\>: recipient", "550 <a@b.example>: Recipient address rejected", true),
            (r"\<.*\>: recipient", "550 a@b.example: Recipient address rejected", false),
            (r"^450[^[]*\[blocked", "450 try later [blocked]", true),
            ("[[(]rbl", "550 [RBL] listed", true),
            ("^[[:digit:]]+ ok", "250 ok", true),
        ] {
            let regex = compile(pattern).unwrap();
            assert_eq!(regex.is_match(text).unwrap(), found, "{pattern} {text}");
        }
    }
}
