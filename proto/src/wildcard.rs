//! Wildcard patterns for operators: `*` matches any sequence of characters, and case is ignored.
//! Nodes and `mtactl` share this implementation.

/// Whether `text` matches `pattern`. The worst-case time is proportional to the product of their
/// lengths.
#[must_use]
pub fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t) = (0, 0);
    // Where to backtrack to on a mismatch: the pattern position after the last `*`, and the text
    // position up to which that `*` has matched so far.
    let mut retry: Option<(usize, usize)> = None;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            retry = Some((p + 1, t));
            p += 1;
        } else if pattern.get(p).is_some_and(|c| c.eq_ignore_ascii_case(&text[t])) {
            p += 1;
            t += 1;
        } else if let Some((after_star, taken)) = retry {
            retry = Some((after_star, taken + 1));
            (p, t) = (after_star, taken + 1);
        } else {
            return false;
        }
    }
    pattern[p..].iter().all(|c| *c == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_sequence_of_characters() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("*", "yahoo.com", true),
            ("yahoo.com", "YAHOO.com", true),
            ("yahoo.com", "yahoo.com.au", false),
            ("yahoo.*", "yahoo.com.au", true),
            ("*.au", "yahoo.com.au", true),
            ("*oo*oo*", "yahoo", false),
            ("*a*o", "yahoo", true),
            ("", "", true),
            ("", "a", false),
            ("a**b", "ab", true),
            ("a*a", "a", false),
            ("*ab*ab", "ab", false),
            ("*ab*ab", "abab", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
