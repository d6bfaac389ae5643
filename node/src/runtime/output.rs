//! Prints lines and errors for the person who has started `mtad`.

use std::io::Write as _;

/// Prints a line to standard output. Write errors are ignored, so that a closed pipe (`mtad
/// --manual conf | head`) does not end the process.
pub fn print_line(line: impl std::fmt::Display) {
    let _gone = writeln!(std::io::stdout(), "{line}");
}

/// Formats an error and its causes on one line. Many errors include their cause in their own text;
/// such a cause is not repeated.
#[must_use]
pub fn format_error_chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
