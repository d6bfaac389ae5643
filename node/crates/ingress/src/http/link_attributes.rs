//! Removes SparkPost's link attributes from the content of a request: `data-msys-*` in an HTML tag,
//! and `[[data-msys-*]]` after a link. They control click tracking, which Convoy does not have.

use memchr::memmem;

use super::request::Content;
use super::response::ApiError;
use super::template::{RenderMemory, Templates, TextKind};
use super::whole_template;

const PREFIX: &str = "data-msys-";
/// The halves of `PREFIX`, as text in both cases and at its three alignments in base64. A line
/// break of a transfer encoding can split only one half of a pair.
const TRACES: [&str; 10] = [
    "ata-m", "sys-", "ATA-M", "SYS-", "ZGF0YS", "1tc3lzL", "RhdGEt", "bXN5cy", "kYXRhL", "W1zeXMt",
];

/// Removes the attributes, and returns a warning if there were any.
pub(super) fn remove(
    content: &mut Content,
    memory: Option<RenderMemory>,
) -> Result<Option<ApiError>, ApiError> {
    let mut had_any = false;
    let texts = [(&mut content.text, TextKind::Plain), (&mut content.html, TextKind::Html)];
    for (text, kind) in texts {
        if let Some(new) = text.as_deref().and_then(|text| without(text, kind)) {
            (*text, had_any) = (Some(new), true);
        }
    }
    if let Some(whole) = content.email_rfc822.as_mut().filter(|whole| may_have_any(whole)) {
        let mut memory = Templates::new(1).charged_to(memory);
        if let Some(new) = whole_template::with_texts(whole, &mut memory, without)? {
            (*whole, had_any) = (new, true);
        }
    }
    let warning = "link attributes (data-msys-*) are not supported and have been removed; a click \
                   on such a link unsubscribes no recipient";
    Ok(had_any.then(|| ApiError::ignored(warning.to_owned())))
}

/// A test that saves parsing nearly all messages.
fn may_have_any(message: &str) -> bool {
    TRACES.iter().any(|trace| memmem::find(message.as_bytes(), trace.as_bytes()).is_some())
}

/// The text without attributes, or `None` if it has none. Tags of a template may stand in them.
fn without(text: &str, kind: TextKind) -> Option<String> {
    ["msys-", "MSYS-"].iter().find_map(|word| memmem::find(text.as_bytes(), word.as_bytes()))?;
    let mut new = without_brackets(text);
    if kind != TextKind::Plain {
        new = without_html_attributes(&new);
    }
    (new.len() < text.len()).then_some(new)
}

/// The names of HTML attributes ignore case.
fn has_prefix(text: &str) -> bool {
    text.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

fn without_brackets(mut rest: &str) -> String {
    let mut kept = String::with_capacity(rest.len());
    while let Some(start) = rest.find("[[") {
        let inside = rest[start + "[[".len()..].trim_start_matches(' ');
        let is_end =
            |text: &[u8]| matches!(text, [b']', b']', ..] | [b'[', b'[', ..] | [b'\n', ..]);
        let end = has_prefix(inside).then(|| skip_until(inside, 0, is_end));
        let after = end.and_then(|end| inside[end..].strip_prefix("]]"));
        // The text of a search that has failed is not searched again.
        let resumed = end.map_or(start + 1, |end| rest.len() - inside.len() + end);
        kept.push_str(&rest[..if after.is_some() { start } else { resumed }]);
        rest = after.unwrap_or(&rest[resumed..]);
    }
    kept + rest
}

fn without_html_attributes(html: &str) -> String {
    let (mut kept, mut copied, mut at) = (String::with_capacity(html.len()), 0, 0);
    let starts_tag = |text: &[u8]| matches!(text, [b'<', next, ..] if next.is_ascii_alphabetic());
    while at < html.len() {
        at = skip_until(html, at, starts_tag);
        // Each round passes one attribute, or the tag's name.
        loop {
            at = skip_until(html, at, |text| !text[0].is_ascii_whitespace());
            if matches!(html.as_bytes().get(at), None | Some(b'>')) {
                break;
            }
            let end = attribute_end(html, at);
            if has_prefix(&html[at..]) {
                kept.push_str(html[copied..at].trim_end_matches([' ', '\t']));
                // An attribute that follows without white space must not join the previous one.
                let meets_name = html[end..].starts_with(|c: char| c.is_ascii_alphabetic());
                kept.extend(meets_name.then_some(' '));
                copied = end;
            }
            at = end;
        }
    }
    kept + &html[copied..]
}

/// The end of the attribute that starts at `start`, with its value. It is always after `start`.
fn attribute_end(html: &str, start: usize) -> usize {
    let bytes = html.as_bytes();
    let ends_name = |byte: &u8| byte.is_ascii_whitespace() || b">={".contains(byte);
    let name_end = bytes[start..].iter().position(ends_name).map_or(html.len(), |at| start + at);
    let Some(value) = html[name_end..].trim_ascii_start().strip_prefix('=') else {
        return name_end.max(start + 1);
    };
    let at = html.len() - value.trim_ascii_start().len();
    match bytes.get(at) {
        Some(quote @ (b'"' | b'\'')) => {
            html.len().min(skip_until(html, at + 1, |text| text[0] == *quote) + 1)
        }
        _ => unquoted_end(html, at),
    }
}

/// The end of a value without quotes. A statement around the attribute is not part of it.
fn unquoted_end(html: &str, mut at: usize) -> usize {
    while let rest @ [byte, ..] = &html.as_bytes()[at..] {
        let tag = template_tag_length(rest).map(|length| &html[at..at + length]);
        let word = tag.and_then(|tag| tag.trim_matches(['{', '}']).split_whitespace().next());
        let is_statement = matches!(word, Some("if" | "elseif" | "else" | "each" | "end"));
        if is_statement || byte.is_ascii_whitespace() || *byte == b'>' {
            break;
        }
        at += tag.map_or(1, str::len);
    }
    at
}

/// The first position from `at` on, outside the tags of a template, at which `is_end` holds for the
/// remaining bytes. Without one, returns the length.
fn skip_until(text: &str, mut at: usize, is_end: impl Fn(&[u8]) -> bool) -> usize {
    while at < text.len() {
        let rest = &text.as_bytes()[at..];
        match template_tag_length(rest) {
            Some(length) => at += length,
            None if is_end(rest) => break,
            None => at += 1,
        }
    }
    at
}

fn template_tag_length(text: &[u8]) -> Option<usize> {
    let inside = text.strip_prefix(b"{{{").or_else(|| text.strip_prefix(b"{{"))?;
    let (braces, length) = (text.len() - inside.len(), memchr::memchr2(b'{', b'}', inside)?);
    inside[length..].starts_with(&b"}}}"[..braces]).then_some(length + 2 * braces)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn attributes_are_removed_from_links_and_similar_text_stays() {
        use TextKind::{Html, Plain};
        for (kind, text, expected) in [
            (Plain, r#"https://a/[[data-msys-clicktrack="0"]], é"#, Some("https://a/, é")),
            (Plain, "[{{u}}[[ data-msys-a='1' data-msys-b=2]][[data-msys-c]]]", Some("[{{u}}]")),
            (Plain, r#"a[[[data-msys-linkname="{{a[b[1]]}}"]]b"#, Some("a[b")),
            (Plain, r#"[[a]] [[data-msys-a [[b]] <a data-msys-a="1">"#, None),
            (Html, r#"<a href="a[[data-msys-a=&quot;0&quot;]]">"#, Some(r#"<a href="a">"#)),
            (Html, r#"<a data-msys-a = "b > é" href=c data-msys-d='e'>"#, Some("<a href=c>")),
            (Html, "<a\n data-msys-a=0 data-msys-b>é<b data-msys-c", Some("<a\n>é<b")),
            (Html, r#"<A DATA-MSYS-A="1">"#, Some("<A>")),
            (Html, r#"<a data-msys-a="1"href="b">"#, Some(r#"<a href="b">"#)),
            (Html, r#"<a data-msys-a="{{ b or "c" }}">"#, Some("<a>")),
            (Html, r#"<a {{if a > 1}}data-msys-a="0"{{end}}>"#, Some("<a {{if a > 1}}{{end}}>")),
            (Html, "<a {{if a}}data-msys-a=0{{end}}>", Some("<a {{if a}}{{end}}>")),
            (Html, "<a data-msys-a={{b}}-{{c}} d>", Some("<a d>")),
            (Html, r#"<p title="a data-msys-a=1" é{ =>Use data-msys-a="1" < b</p>"#, None),
        ] {
            assert_eq!(without(text, kind).as_deref(), expected, "{text}");
        }
    }

    /// A search from each bracket to the end of the text would take hours.
    #[test]
    fn brackets_that_never_close_take_linear_time() {
        assert_eq!(without(&"{{[[data-msys-}}".repeat(200_000), TextKind::Html), None);
    }

    #[test]
    fn no_line_break_or_alignment_hides_an_attribute() {
        for start in ["", "a", "ab"] {
            let text = format!("{start}[[{PREFIX}a]]");
            for (encoded, line_break) in [(STANDARD.encode(&text), "\r\n"), (text, "=\r\n")] {
                for at in 0..encoded.len() {
                    let (first, second) = encoded.split_at(at);
                    assert!(may_have_any(&[first, line_break, second].concat()), "{encoded} {at}");
                }
            }
        }
        assert!(!may_have_any("<p data-name=\"systems\">"));
    }
}
