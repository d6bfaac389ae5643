//! Formats a tree as `path.key="value"` lines, which scripts can parse line by line. This is the
//! format of PowerMTA's `--dom` option.

use std::fmt::Write as _;

use serde_json::Value;

/// Formats a tree as lines that each begin with `path`, which is empty for a complete response.
///
/// Quotes in values are not escaped: scripts take the text between the first quote and the last.
#[must_use]
pub fn lines(path: &str, tree: &Value) -> String {
    let mut text = String::new();
    branch(&mut text, &mut path.to_owned(), tree);
    text
}

fn branch(into: &mut String, path: &mut String, value: &Value) {
    let here = path.len();
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if here > 0 {
                    path.push('.');
                }
                path.push_str(name);
                branch(into, path, value);
                path.truncate(here);
            }
        }
        Value::Array(items) => {
            for (number, item) in items.iter().enumerate() {
                // Writing to a `String` cannot fail.
                let _ = write!(path, "[{number}]");
                branch(into, path, item);
                path.truncate(here);
            }
        }
        Value::Null => leaf(into, path, ""),
        Value::String(text) => leaf(into, path, text),
        Value::Bool(_) | Value::Number(_) => leaf(into, path, &value.to_string()),
    }
}

/// Writes one value. The text may come from a remote host, so control characters are replaced to
/// keep it on one line.
fn leaf(into: &mut String, path: &str, text: &str) {
    into.push_str(path);
    into.push_str("=\"");
    into.extend(text.chars().map(|c| if c.is_control() { '?' } else { c }));
    into.push_str("\"\n");
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_value_is_a_line_with_its_path() {
        let tree = json!({
            "status": {"conn": {"smtpIn": {"cur": 3}}},
            "queue": [
                {"name": "a.example/v", "paused": false, "event": [{"text": "421 \"busy\"\r\nx=1"}]},
                {"priority": null},
            ],
            "missing": [],
        });
        let expected = "\
queue[0].event[0].text=\"421 \"busy\"??x=1\"
queue[0].name=\"a.example/v\"
queue[0].paused=\"false\"
queue[1].priority=\"\"
status.conn.smtpIn.cur=\"3\"
";
        assert_eq!(lines("", &tree), expected);
        assert_eq!(lines("queue[7]", &json!({"rcp": 1})), "queue[7].rcp=\"1\"\n");
    }
}
