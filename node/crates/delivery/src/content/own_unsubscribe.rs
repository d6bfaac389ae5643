//! Reads the `List-Unsubscribe` fields (RFC 2369) that a sender has written, to decide whether the
//! one-click link can join them.

use convoy_mailauth::dkim::signatures;
use convoy_message::encoded_words;
use convoy_message::headers::Headers;

pub(crate) const LINK_FIELD: &str = "List-Unsubscribe";
pub(crate) const POST_FIELD: &str = "List-Unsubscribe-Post";
/// Maximum size of an item that is written again, so that it fits into a line.
const MAX_ITEM_BYTES: usize = 990;

/// The text that follows the one-click link in its field: the sender's own links, each after a
/// comma. Returns `None` if the sender's fields must stay as they are.
pub(crate) fn after_link(headers: &Headers<'_>) -> Option<Vec<u8>> {
    if headers.count(LINK_FIELD) + headers.count(POST_FIELD) == 0 {
        return Some(Vec::new());
    }
    let signed = signatures(headers);
    let is_signed = |name: &str| signed.iter().any(|one| one.covers(&name.to_ascii_lowercase()));
    if is_signed(LINK_FIELD) || is_signed(POST_FIELD) {
        return None;
    }
    let mut text = Vec::new();
    for (field, colon) in headers.fields() {
        if field[..colon].trim_ascii_end().eq_ignore_ascii_case(LINK_FIELD.as_bytes()) {
            push_links(&mut text, field[colon + 1..].trim_ascii())?;
        }
    }
    Some(text)
}

/// Appends the links of one field. Returns `None` if one is an https link, of which a message may
/// have only one (RFC 8058 3.1), or cannot be written.
fn push_links(text: &mut Vec<u8>, value: &[u8]) -> Option<()> {
    let given = String::from_utf8_lossy(value);
    let decoded = encoded_words::decode(&given, String::push_str);
    let items = items(&decoded);
    if items.iter().any(|item| is_https(item)) {
        return None;
    }
    let is_bracketed = |item: &String| item.starts_with('<');
    if decoded == given && !items.is_empty() && items.iter().all(is_bracketed) {
        text.extend([b",\r\n ".as_slice(), value].concat());
        return Some(());
    }
    for item in &items {
        let is_printable = item.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if item.len() > MAX_ITEM_BYTES || !is_printable {
            return None;
        }
        let needs_brackets = !is_bracketed(item) && item.contains(':');
        let (open, close) = if needs_brackets { ("<", ">") } else { ("", "") };
        text.extend(format!(",\r\n {open}{item}{close}").bytes());
    }
    Some(())
}

/// The items of a list, without comments and line breaks.
fn items(value: &str) -> Vec<String> {
    let (mut items, mut item) = (Vec::new(), String::new());
    let (mut in_brackets, mut open_comments) = (false, 0_usize);
    let mut end_item = |item: &mut String| {
        items.extend(Some(item.trim().to_owned()).filter(|text| !text.is_empty()));
        item.clear();
    };
    for c in value.chars().filter(|c| !matches!(c, '\r' | '\n')) {
        match c {
            '(' if !in_brackets => open_comments += 1,
            ')' if open_comments > 0 => open_comments -= 1,
            _ if open_comments > 0 => {}
            ',' if !in_brackets => end_item(&mut item),
            '<' if !in_brackets => {
                end_item(&mut item);
                (in_brackets, item) = (true, c.into());
            }
            _ => {
                in_brackets &= c != '>';
                item.push(c);
            }
        }
    }
    end_item(&mut item);
    items
}

/// White space within the brackets is ignored (RFC 2369 2).
fn is_https(item: &str) -> bool {
    let start = item.chars().filter(|c| *c != '<' && !c.is_whitespace()).take("https:".len());
    start.collect::<String>().eq_ignore_ascii_case("https:")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(header: &str) -> Option<String> {
        after_link(&Headers::parse(header.as_bytes())).map(|text| String::from_utf8(text).unwrap())
    }

    #[test]
    fn the_link_joins_fields_without_an_https_link() {
        let unchanged = [
            "<mailto:u@a.example?subject=stop%20it,(now)>",
            "(see <https://a.example>) <MAILTO:u@a.example>,\r\n\t<mailto:v@a.example> (é)",
            "<mailto:u@a.example?body=https://a.example>, <http://a.example/u>",
        ];
        let rewritten = [
            ("", ""),
            ("mailto:u@a, <mailto:v@a>", ",\r\n <mailto:u@a>,\r\n <mailto:v@a>"),
            ("=?utf-8?q?=3Cmailto=3Au?=\r\n =?utf-8?q?=40a=3E?=", ",\r\n <mailto:u@a>"),
            (
                "<mailto:u@a>\r\nlist-unsubscribe :<mailto:v@a>",
                ",\r\n <mailto:u@a>,\r\n <mailto:v@a>",
            ),
        ];
        let unchanged = unchanged.map(|value| (value, format!(",\r\n {value}")));
        let rewritten = rewritten.map(|(value, expected)| (value, expected.to_owned()));
        for (value, expected) in unchanged.into_iter().chain(rewritten) {
            assert_eq!(after(&format!("List-Unsubscribe: {value}\r\n")), Some(expected), "{value}");
        }
        assert_eq!(after("List-Unsubscribe-Post: x\r\n").as_deref(), Some(""));
    }

    #[test]
    fn fields_with_an_https_link_or_an_unwritable_one_stay() {
        for value in [
            "<mailto:u@a.example>,\r\n < HT\r\n TPS://a.example/u>",
            "<mailto:u@a.example> <https://a.example/u>",
            "<mailto:u@a.example>\r\nList-Unsubscribe: https://a.example/u",
            "=?utf-8?q?=3Chttps=3A//a.example/u=3E?=",
            "=?utf-8?q?=3Cmailto=3A=00=3E?=",
        ] {
            assert_eq!(after(&format!("List-Unsubscribe: {value}\r\n")), None, "{value}");
        }
    }

    #[test]
    fn a_field_that_its_sender_has_signed_stays() {
        for (fields, stays) in [("From:List-Unsubscribe", true), ("From:Subject", false)] {
            let header = format!(
                "DKIM-Signature: v=1; a=rsa-sha256; d=a.example; s=s; h={fields}; bh=AAAA; \
                 b=AAAA\r\nList-Unsubscribe: <mailto:u@a.example>\r\n"
            );
            assert_eq!(after(&header).is_none(), stays, "{fields}");
        }
    }
}
