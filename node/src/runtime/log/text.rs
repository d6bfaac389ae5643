//! Formats a `tracing` event as a single, sanitized log line.

use std::fmt::{self, Write as _};

use tracing::Event;
use tracing::field::{Field, Visit};

/// Maximum line length in bytes; the rest is truncated. Remote replies can be long.
const MAX_LINE_BYTES: usize = 8 * 1024;

/// Formats the message, followed by any fields as `name=value`. Only events from libraries have
/// fields.
pub(super) fn of(event: &Event<'_>) -> String {
    let mut text = Text::default();
    event.record(&mut text);
    sanitize(&if text.fields.is_empty() { text.message } else { text.message + &text.fields })
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Text {
    fn add(&mut self, field: &Field, value: fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _infallible = if field.name() == "message" {
            self.message.write_fmt(value)
        } else {
            write!(self.fields, " {}={value}", field.name())
        };
    }
}

impl Visit for Text {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format_args!("{value:?}"));
    }
}

/// Keeps the text on one line by escaping control characters, which a remote host may have sent, as
/// `\xNN`.
fn sanitize(text: &str) -> String {
    let mut line = String::with_capacity(text.len().min(MAX_LINE_BYTES) + 16);
    for c in text.trim_end().chars() {
        if line.len() >= MAX_LINE_BYTES {
            line.push_str(" [cut]");
            break;
        }
        if c == '\t' || !c.is_control() {
            line.push(c);
        } else {
            let _infallible = write!(line, "\\x{:02X}", u32::from(c));
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_long_lines_truncated() {
        for (text, expected) in [
            ("hello", "hello"),
            ("a\r\nb\n", "a\\x0D\\x0Ab"),
            ("tab\tkept", "tab\tkept"),
            ("\u{1b}[31m", "\\x1B[31m"),
        ] {
            assert_eq!(sanitize(text), expected);
        }
        let long = sanitize(&"x".repeat(MAX_LINE_BYTES * 2));
        assert!(long.len() < MAX_LINE_BYTES + 10 && long.ends_with(" [cut]"));
    }
}
