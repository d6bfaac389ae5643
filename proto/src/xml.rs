//! Formats a tree as PowerMTA-style XML on one line: `<rsp><data>…</data><succ/></rsp>`.

use std::fmt::Write as _;

use serde_json::Value;

/// Formats a successful response. `counts` become XML attributes of the `<data>` element rather
/// than child elements, because clients treat every child element as a row.
#[must_use]
pub fn answer(counts: &[(&'static str, u64)], data: &Value) -> String {
    let mut text = String::from("<rsp><data");
    for (name, count) in counts {
        // Writing to a `String` cannot fail.
        let _ = write!(text, " {name}=\"{count}\"");
    }
    text.push('>');
    content(&mut text, data);
    text.push_str("</data><succ/></rsp>\n");
    text
}

/// The start of a streamed response. [`fields`] formats each piece, and [`end`] closes the
/// response.
pub const BEGIN: &str = "<rsp><data>";

/// Formats each field of an object as an element.
#[must_use]
pub fn fields(object: &Value) -> String {
    let mut text = String::new();
    content(&mut text, object);
    text
}

/// Closes a response that began with [`BEGIN`]. If `fault` is given, the response ends with that
/// error.
#[must_use]
pub fn end(fault: Option<&str>) -> String {
    let mut text = String::from("</data>");
    match fault {
        None => text.push_str("<succ/>"),
        Some(message) => {
            text.push_str("<err>");
            escape(&mut text, message);
            text.push_str("</err>");
        }
    }
    text.push_str("</rsp>\n");
    text
}

/// Formats a response that contains only an error.
#[must_use]
pub fn failure(message: &str) -> String {
    let mut text = String::from("<rsp><err>");
    escape(&mut text, message);
    text.push_str("</err></rsp>\n");
    text
}

/// Writes an element, or one element per item for an array.
fn element(into: &mut String, name: &str, value: &Value) {
    if let Value::Array(items) = value {
        return items.iter().for_each(|item| element(into, name, item));
    }
    let _ = write!(into, "<{name}>");
    content(into, value);
    let _ = write!(into, "</{name}>");
}

fn content(into: &mut String, value: &Value) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => into.push_str(if *flag { "true" } else { "false" }),
        Value::Number(number) => {
            let _ = write!(into, "{number}");
        }
        Value::String(text) => escape(into, text),
        Value::Array(items) => items.iter().for_each(|item| element(into, "item", item)),
        Value::Object(fields) => fields.iter().for_each(|(name, value)| element(into, name, value)),
    }
}

/// Escapes untrusted text. Control characters become `?`, since XML 1.0 cannot represent most of
/// them.
fn escape(into: &mut String, text: &str) {
    for c in text.chars() {
        match c {
            '&' => into.push_str("&amp;"),
            '<' => into.push_str("&lt;"),
            '>' => into.push_str("&gt;"),
            c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => into.push('?'),
            c => into.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_become_elements_and_arrays_repeat_them() {
        let tree = json!({
            "title": "queues",
            "queue": [{"name": "a/b", "rcp": 1, "paused": false}, {"kb": 2.0, "event": []}],
        });
        let expected = "<rsp><data shown=\"2\"><queue><name>a/b</name><paused>false</paused>\
            <rcp>1</rcp></queue><queue><kb>2.0</kb></queue><title>queues</title></data><succ/>\
            </rsp>\n";
        assert_eq!(answer(&[("shown", 2)], &tree), expected);
        assert_eq!(answer(&[], &json!({})), "<rsp><data></data><succ/></rsp>\n");
    }

    #[test]
    fn a_streamed_response_equals_a_complete_one() {
        let rows = [json!({"name": "a<b"}), json!({"name": "c"})];
        let pieces: String = rows.iter().map(|row| fields(&json!({"queue": row}))).collect();
        let whole = answer(&[], &json!({"queue": rows}));
        assert_eq!(format!("{BEGIN}{pieces}{}", end(None)), whole);
        assert_eq!(end(Some("a & b")), "</data><err>a &amp; b</err></rsp>\n");
    }

    #[test]
    fn hostile_text_is_escaped() {
        let tree = json!({"text": "</text><succ/>&\u{0}\u{1b}[31m\u{ffff}\"é\""});
        let expected = "<text>&lt;/text&gt;&lt;succ/&gt;&amp;??[31m?\"é\"</text>";
        assert!(answer(&[], &tree).contains(expected), "{}", answer(&[], &tree));
        assert_eq!(failure("a < b"), "<rsp><err>a &lt; b</err></rsp>\n");
    }
}
