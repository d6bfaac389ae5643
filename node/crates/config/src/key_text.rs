//! Finds the Base64 text of a private key in a mistyped `domain-key-inline`, where its position
//! among the arguments does not identify it.

pub(crate) const DIRECTIVE: &str = "domain-key-inline";

/// Minimum length of text that is taken for a part of a key, such as the last line of a PEM file.
const MIN_CHARS: usize = 16;
/// Minimum length if the text could also be a name or a path.
const MIN_PLAIN_CHARS: usize = 40;

const fn is_base64(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=')
}

/// Whether a word looks like the text of a key, or like one line of it.
pub(crate) fn is_key(word: &str) -> bool {
    let is_plain = word.chars().all(|c| c.is_ascii_alphabetic() || c == '/');
    word.len() >= if is_plain { MIN_PLAIN_CHARS } else { MIN_CHARS }
        && word.chars().all(is_base64)
        && word.contains(|c: char| c.is_ascii_uppercase())
        && word.contains(|c: char| c.is_ascii_lowercase())
}

pub(crate) fn names_directive(line: &str) -> bool {
    line.to_ascii_lowercase().contains(DIRECTIVE)
}

/// Replaces each key in `text` with the result of `mask` for its length.
pub(crate) fn masked(text: &str, mask: impl Fn(usize) -> String) -> String {
    let mut shown = String::with_capacity(text.len());
    for part in text.split_inclusive(|c| !is_base64(c)) {
        let run = part.trim_end_matches(|c| !is_base64(c));
        if is_key(run) {
            shown.push_str(&mask(run.len()));
            shown.push_str(&part[run.len()..]);
        } else {
            shown.push_str(part);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::source::MemoryFiles;
    use crate::without_secrets;

    const KEY: &str = "MC4CAQAwBQYDK2VwBCIEIHf0q+Zr8xLw/7TnUe5YbKd3Vs9PaGm1JcRi4oXtE6hW";

    fn diagnostics(text: &str) -> String {
        let loaded = crate::load(Path::new("config"), &MemoryFiles::default().with("config", text));
        loaded.diagnostics.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_mistyped_key_is_not_shown() {
        for line in [
            format!("domain-key-inline s1,example.com,{KEY}"),
            format!("domain-key-inline s1 {KEY}"),
            format!("domain-key-inline {KEY} s1 example.com"),
            format!("domain-key-inlne s1,example.com,{KEY}"),
            KEY.to_owned(),
            format!("/{KEY}"),
            format!("{}==", &KEY[14..36]),
        ] {
            let said = diagnostics(&line);
            assert!(said.contains("error") && !said.contains(&KEY[20..30]), "{said}");
            for line in [format!("# {line}"), format!("#{line}"), line] {
                assert!(!without_secrets(&line).contains(&KEY[20..30]), "{line}");
            }
        }
    }

    #[test]
    fn the_help_names_the_mistake() {
        let said = diagnostics(&format!("domain-key-inline s1,example.com,{KEY}"));
        assert!(said.contains("with spaces, not commas"), "{said}");
        assert!(diagnostics(KEY).contains("on one line"));
    }

    #[test]
    fn other_long_words_are_shown() {
        for line in [
            "domain-key s1,example.com,/etc/Convoy/keys2027/ExampleCom/private",
            "# /etc/Convoy/providers",
            "# ================================================",
        ] {
            assert_eq!(without_secrets(line), line);
        }
    }
}
