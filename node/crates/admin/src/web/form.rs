//! Parses a posted command form, which is URL-encoded or `multipart/form-data`. Performs no I/O.

use std::borrow::Cow;

use mail_parser::{MessageParser, MessagePart};

use super::request::{ResponseFormat, parameters};

/// A submitted command form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CommandForm {
    pub(super) command: String,
    pub(super) token: String,
    pub(super) form: ResponseFormat,
    /// Whether the output of a `show` command is wanted as text within the JSON or XML.
    pub(super) as_text: bool,
}

impl CommandForm {
    pub(super) fn read(path: &str, content_type: &str, content: &[u8]) -> Self {
        let form =
            if path.starts_with("/ui/") { ResponseFormat::Html } else { ResponseFormat::Json };
        let mut posted =
            Self { command: String::new(), token: String::new(), form, as_text: false };
        for (name, value) in fields(content_type, content) {
            match name.as_str() {
                "command" => posted.command = value,
                "CSRFToken" => posted.token = value,
                "format" if form == ResponseFormat::Json => {
                    posted.as_text = value.ends_with("-text");
                    if value.starts_with("xml") {
                        posted.form = ResponseFormat::Xml;
                    }
                }
                _ => {}
            }
        }
        posted
    }
}

/// The names and values of a form.
fn fields(content_type: &str, content: &[u8]) -> Vec<(String, String)> {
    if !content_type.to_ascii_lowercase().starts_with("multipart/form-data") {
        return parameters(&String::from_utf8_lossy(content)).collect();
    }
    let entity = [b"Content-Type: ", content_type.as_bytes(), b"\r\n\r\n", content].concat();
    let Some(form) = MessageParser::default().parse(&entity) else { return Vec::new() };
    // A part without its closing boundary may have been cut short, and a command must be whole.
    let field = |part: MessagePart<'_>| {
        let name = part.content_disposition()?.attribute("name")?;
        let value = part.text().map(Cow::into_owned);
        let value = value.unwrap_or_else(|| String::from_utf8_lossy(&part.decoded()).into_owned());
        (!part.has_problems()).then(|| (name.to_owned(), value))
    };
    form.parts().filter_map(field).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn posted(command: &str, token: &str, form: ResponseFormat, as_text: bool) -> CommandForm {
        CommandForm { command: command.to_owned(), token: token.to_owned(), form, as_text }
    }

    #[test]
    fn forms_are_parsed() {
        use ResponseFormat::{Html, Json, Xml};
        for (path, content, expected) in [
            ("/ui/command", "CSRFToken=x&command=a+b%2Fc", posted("a b/c", "x", Html, false)),
            ("/ui/command", "command=a&format=xml", posted("a", "", Html, false)),
            ("/command", "command=a&format=json", posted("a", "", Json, false)),
            ("/command", "command=a&format=xml-text", posted("a", "", Xml, true)),
            ("/command", "", posted("", "", Json, false)),
        ] {
            assert_eq!(CommandForm::read(path, "", content.as_bytes()), expected, "{content}");
        }
    }

    #[test]
    fn multipart_forms_are_parsed() {
        let read = |content: &str| {
            CommandForm::read("/command", "multipart/form-data; boundary=--b", content.as_bytes())
        };
        let part = |name: &str, value: &str| {
            format!("----b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let whole = part("command", "show queues ü+%41") + &part("format", "json-text");
        let expected = posted("show queues ü+%41", "", ResponseFormat::Json, true);
        assert_eq!(read(&format!("{whole}----b--\r\n")), expected);
        assert_eq!(read(part("command", "delete --jobid=1").trim_end()).command, "");
        assert_eq!(read("nonsense").command, "");
    }
}
