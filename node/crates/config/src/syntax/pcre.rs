//! Expressions as PCRE reads them, for engines that give some of their signs another meaning.

/// The expression in the words of the engines here.
///
/// There `\<` and `\>` are the ends of a word, which in PCRE are those signs themselves; and a bracket
/// opens a class within a class, where PCRE has a bracket.
pub(crate) fn translated(pattern: &str) -> String {
    let mut text = String::with_capacity(pattern.len());
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        rest = match first {
            '\\' => escape(rest, &mut text),
            '[' => class(rest, &mut text),
            _ => as_it_is(rest, first.len_utf8(), &mut text),
        };
    }
    text
}

/// Copies so many bytes; gives what follows.
fn as_it_is<'a>(pattern: &'a str, bytes: usize, text: &mut String) -> &'a str {
    let (part, rest) = pattern.split_at(bytes);
    text.push_str(part);
    rest
}

/// A backslash, and the sign behind it.
fn escape<'a>(pattern: &'a str, text: &mut String) -> &'a str {
    match pattern[1..].chars().next() {
        Some('<' | '>') => as_it_is(&pattern[1..], 1, text),
        Some(escaped) => as_it_is(pattern, 1 + escaped.len_utf8(), text),
        None => as_it_is(pattern, 1, text),
    }
}

/// All between brackets.
fn class<'a>(pattern: &'a str, text: &mut String) -> &'a str {
    let mut rest = as_it_is(pattern, 1, text);
    // A closing bracket that stands first stands for itself.
    for sign in ['^', ']'] {
        if rest.starts_with(sign) {
            rest = as_it_is(rest, 1, text);
        }
    }
    while let Some(first) = rest.chars().next() {
        rest = match first {
            ']' => return as_it_is(rest, 1, text),
            '\\' => escape(rest, text),
            '[' if named(rest).is_none() => {
                text.push('\\');
                as_it_is(rest, 1, text)
            }
            _ => as_it_is(rest, named(rest).unwrap_or(first.len_utf8()), text),
        };
    }
    rest
}

/// The length of `[:alpha:]` and its like at the start.
fn named(pattern: &str) -> Option<usize> {
    let name = pattern.strip_prefix("[:")?;
    let end = name.find(|c: char| !c.is_ascii_alphabetic() && c != '^')?;
    name[end..].starts_with(":]").then_some(end + 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::value::compile;

    #[test]
    fn only_what_engines_read_differently_is_changed() {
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
    fn expressions_find_what_they_find_in_pcre() {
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
