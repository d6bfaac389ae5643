//! The domains that a `From` field names, for comparison with a tenant's sender domains.
//!
//! Mail clients disagree about malformed fields, so every domain that one of them might show as the
//! author's is listed, not only the one that RFC 5322 selects.

/// The text after each `@` outside quoted strings and comments. If those are not balanced, they
/// hide nothing.
pub(super) fn domains(value: &str) -> Vec<String> {
    let bare = without_quotes_and_comments(value).unwrap_or_else(|| value.to_owned());
    let parts = bare.split(['<', '>', ',', ';', ':']);
    // The obsolete syntax allows white space between the labels of a domain.
    let domain = |part: &str| Some(part.split_once('@')?.1.replace([' ', '\t'], ""));
    parts.filter_map(domain).collect()
}

/// Removes comments, and reduces each quoted string to one quotation mark.
fn without_quotes_and_comments(value: &str) -> Option<String> {
    let mut bare = String::with_capacity(value.len());
    let (mut is_quoted, mut comments) = (false, 0_usize);
    let mut chars = value.chars();
    while let Some(next) = chars.next() {
        match next {
            '\\' if is_quoted || comments > 0 => _ = chars.next(),
            '"' if is_quoted => is_quoted = false,
            _ if is_quoted => {}
            '(' => comments += 1,
            ')' if comments > 0 => comments -= 1,
            _ if comments > 0 => {}
            _ => {
                is_quoted = next == '"';
                bare.push(next);
            }
        }
    }
    (!is_quoted && comments == 0).then_some(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_domain_outside_quotes_and_comments_is_listed() {
        for (value, expected) in [
            ("x@a.example", &["a.example"][..]),
            ("X, Inc. <x@a.example> (y@b.example (or) \\))", &["a.example"]),
            ("\"x@b.example \\\" (\" <\"y@z\"@a.example>", &["a.example"]),
            ("all: x@a.example, <y@b.example>;", &["a.example", "b.example"]),
            ("x@b.example <x@a.example>", &["b.example", "a.example"]),
            ("<x@b.example> <x@a.example>", &["b.example", "a.example"]),
            ("x@a.example(c) .b.example", &["a.example.b.example"]),
            ("x@a.example@b.example", &["a.example@b.example"]),
            ("The 12\" Shop <x@a.example>", &["a.example"]),
            ("<x@a.example> (<x@b.example>", &["a.example", "b.example"]),
            ("root", &[]),
        ] {
            assert_eq!(domains(value), expected, "{value}");
        }
    }
}
