//! Prints the commands that Convoy suggests to operators, who paste them into a shell.
//!
//! A printed command must not be masked, shortened or wrapped. Code that must do so omits it.

use std::fmt::Display;

use crate::escape::{plain, shell_word};

/// A longer command might not fit on one line of a mail.
const MAX_BYTES: usize = 800;

/// The `mtactl` command with the words of `template`, in which each value replaces a placeholder:
///
/// - `%` is quoted if a shell needs that, and `'%'` always.
/// - `%name` is like `%`, where the command takes a pattern that must match only this name.
///
/// If a value cannot be shown as it is, or would select something else, this is the command's help.
#[must_use]
pub fn mtactl(template: &str, values: &[&dyn Display]) -> String {
    let words: Vec<&str> = template.split(' ').collect();
    fill(&words, values).filter(|line| line.len() <= MAX_BYTES).unwrap_or_else(|| {
        let name = words.into_iter().take_while(|word| word.starts_with(char::is_lowercase));
        format!("mtactl {} --help", name.collect::<Vec<_>>().join(" "))
    })
}

fn fill(words: &[&str], values: &[&dyn Display]) -> Option<String> {
    let (mut line, mut values) = ("mtactl".to_owned(), values.iter());
    for (at, &word) in words.iter().enumerate() {
        if !word.contains('%') {
            line.extend([" ", word]);
            continue;
        }
        let value = values.next()?.to_string();
        let selects_others = word == "%name" && (value.is_empty() || value.contains('*'));
        // HTML shows several spaces as one.
        if selects_others || plain(&value) != value || value.contains("  ") {
            return None;
        }
        let follows_option = words[at - 1].starts_with("--") && !words[at - 1].contains('=');
        line += match value.starts_with('-') {
            false => " ",
            true if follows_option => "=",
            true if at + 1 == words.len() => " -- ",
            true => return None,
        };
        // A shell does not expand braces that have no comma between them.
        let rest = value.replace("{default}", "default");
        line += &match word != "'%'" && shell_word(&rest) == rest {
            true => value,
            false => format!("'{}'", value.replace('\'', r"'\''")),
        };
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_one_word_or_the_help_is_suggested() {
        let long = "'".repeat(255);
        for (template, value, expected) in [
            ("why %", "a.example/{default}", "why a.example/{default}"),
            ("why %", "a.example/{a,b}", "why 'a.example/{a,b}'"),
            ("why '%'", "a.example", "why 'a.example'"),
            ("resume job %", "-a'", r"resume job -- '-a'\'''"),
            ("set queue --mode=normal %", "-a", "set queue --mode=normal -- -a"),
            ("list --rcpt %name --release", "-a@b", "list --rcpt=-a@b --release"),
            ("list --rcpt %name --release", "*@b", "list --help"),
            ("schedule % --retry-recipients", "-a", "schedule --help"),
            ("resume job %", "a\u{202e}", "resume job --help"),
            ("resume job %", "a\nb", "resume job --help"),
            ("resume job %", "a  b", "resume job --help"),
            ("resume job %", &long, "resume job --help"),
        ] {
            assert_eq!(mtactl(template, &[&value]), format!("mtactl {expected}"));
        }
    }
}
