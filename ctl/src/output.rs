//! Output formats: text for people, and for scripts JSON (`{"status":"success","data":…}`),
//! PowerMTA's XML or its `path.key="value"` lines.

use std::io::{self, Write};

use convoy_proto::{dom, xml};
use serde_json::{Value, json};

use crate::error::Error;
use crate::format::plain;

/// The result of a command, both as text and as structured data.
#[derive(Debug, PartialEq)]
pub(crate) struct Answer {
    /// Human-readable lines. May be empty.
    pub(crate) text: String,
    /// The machine-readable data. Null if the result consists only of the message.
    pub(crate) data: Value,
    /// One sentence that says what was done. May be empty.
    pub(crate) message: String,
}

impl Answer {
    /// A result that consists only of a message.
    pub(crate) fn message(message: impl Into<String>) -> Self {
        Self { text: String::new(), data: Value::Null, message: message.into() }
    }

    /// A result with text and data but no message.
    pub(crate) const fn data(text: String, data: Value) -> Self {
        Self { text, data, message: String::new() }
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Human-readable text.
    Text,
    /// One JSON object.
    Json,
    /// One XML element, `rsp`.
    Xml,
    /// One `path.key="value"` line for each value.
    Dom,
}

/// Writes to standard output in the selected format.
pub(crate) struct Output {
    form: Form,
}

impl Output {
    pub(crate) const fn new(form: Form) -> Self {
        Self { form }
    }

    /// Whether the format is machine-readable.
    pub(crate) fn is_for_programs(&self) -> bool {
        self.form != Form::Text
    }

    /// Starts a machine-readable list whose items are printed as they arrive.
    pub(crate) const fn items(&self, name: &'static str) -> Items {
        Items { form: self.form, name, count: 0 }
    }

    /// Prints the result of a command.
    pub(crate) fn answer(&self, answer: &Answer) -> io::Result<()> {
        self.raw(&written(self.form, answer, None))
    }

    /// Prints a document that is meant to be saved to a file, such as the man page.
    pub(crate) fn document(&self, text: &str) -> io::Result<()> {
        self.answer(&Answer::data(text.to_owned(), json!({"text": text})))
    }

    /// Prints the findings, and returns the error that fails the command with `message`.
    pub(crate) fn found(&self, answer: &Answer, message: &str) -> Error {
        let printed = self.raw(&written(self.form, answer, Some(message)));
        printed.map_or_else(Error::from, |()| Error::Found(message.to_owned()))
    }

    /// Prints text verbatim.
    pub(crate) fn raw(&self, text: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes())?;
        out.flush()
    }

    /// Prints an error: to standard error in text mode, otherwise to standard output in the
    /// selected format.
    pub(crate) fn failure(&self, error: &Error) {
        let text = plain(&error.to_string());
        let silent = match error {
            Error::Output(closed) => closed.kind() == io::ErrorKind::BrokenPipe,
            // Machine-readable output has already included the error with the findings.
            Error::Found(_) => self.is_for_programs(),
            Error::Unreachable { .. } | Error::Refused(_) | Error::Local(_) => false,
        };
        if silent {
            return;
        }
        // If the stream is closed, there is nowhere left to report the error.
        let _closed = match self.form {
            Form::Text => writeln!(io::stderr(), "mtactl: {text}"),
            Form::Json => self.raw(&format!("{}\n", json!({"status": "error", "message": text}))),
            Form::Xml => self.raw(&xml::failure(&text)),
            Form::Dom => self.raw(&dom::lines("error", &Value::from(text))),
        };
    }
}

/// Formats a result. With a `fault`, the output reports that error instead of the success message.
fn written(form: Form, answer: &Answer, fault: Option<&str>) -> String {
    match (form, fault) {
        (Form::Text, None) => human(answer),
        (Form::Text, Some(_)) => answer.text.clone(),
        (Form::Json, None) => machine(answer) + "\n",
        (Form::Json, Some(fault)) => {
            let object = json!({"status": "error", "message": fault, "data": answer.data});
            format!("{object}\n")
        }
        (Form::Xml, _) => {
            format!("{}{}{}", xml::BEGIN, xml::fields(&told(answer, fault)), xml::end(fault))
        }
        (Form::Dom, _) => {
            let fault_line = fault.map(|fault| dom::lines("error", &Value::from(fault)));
            dom::lines("", &told(answer, fault)) + &fault_line.unwrap_or_default()
        }
    }
}

/// The data of a result, with the success message added as a field because PowerMTA's formats have
/// no other place for it.
fn told(answer: &Answer, fault: Option<&str>) -> Value {
    let mut data = if answer.data.is_null() { json!({}) } else { answer.data.clone() };
    if fault.is_none()
        && !answer.message.is_empty()
        && let Some(fields) = data.as_object_mut()
    {
        fields.insert("message".to_owned(), Value::from(answer.message.clone()));
    }
    data
}

/// Formats a successful result as JSON.
pub(crate) fn machine(answer: &Answer) -> String {
    let mut object = json!({"status": "success"});
    if !answer.data.is_null() {
        object["data"] = answer.data.clone();
    }
    if !answer.message.is_empty() {
        object["message"] = Value::from(answer.message.clone());
    }
    object.to_string()
}

/// Formats a successful result as text.
pub(crate) fn human(answer: &Answer) -> String {
    let mut text = answer.text.clone();
    if !answer.message.is_empty() {
        text.push_str(&answer.message);
        text.push('\n');
    }
    text
}

/// A streaming writer for a machine-readable list. Items are not retained, so the list can be of
/// any length.
pub(crate) struct Items {
    form: Form,
    name: &'static str,
    count: u64,
}

impl Items {
    /// Formats the next item, preceded by the list's opening or a separator.
    pub(crate) fn next(&mut self, item: &Value) -> String {
        let Self { form, name, count } = *self;
        self.count += 1;
        let opening = if count == 0 { opening(form, name) } else { String::new() };
        match form {
            Form::Json | Form::Text => {
                let comma = if count == 0 { "" } else { ",\n" };
                format!("{opening}{comma}{item}")
            }
            Form::Xml => opening + &xml::fields(&json!({name: item})),
            Form::Dom => dom::lines(&format!("{name}[{count}]"), item),
        }
    }

    /// Formats the end of the list and the remaining fields `rest`. With a `fault`, the output
    /// reports a failure.
    pub(crate) fn end(self, rest: &Value, fault: Option<&str>) -> String {
        let opening = if self.count == 0 { opening(self.form, self.name) } else { String::new() };
        match self.form {
            Form::Json | Form::Text => {
                let rest = rest.as_object().into_iter().flatten();
                let rest: String =
                    rest.map(|(name, value)| format!(",{}:{value}", json!(name))).collect();
                let status = match fault {
                    None => r#""status":"success""#.to_owned(),
                    Some(fault) => format!(r#""status":"error","message":{}"#, json!(fault)),
                };
                format!("{opening}]{rest}}},{status}}}\n")
            }
            Form::Xml => opening + &xml::fields(rest) + &xml::end(fault),
            Form::Dom => {
                let fault = fault.map(|fault| dom::lines("error", &Value::from(fault)));
                dom::lines("", rest) + &fault.unwrap_or_default()
            }
        }
    }
}

/// The text that precedes the first item of a list.
fn opening(form: Form, name: &str) -> String {
    match form {
        Form::Json | Form::Text => format!(r#"{{"data":{{{}:["#, json!(name)),
        Form::Xml => xml::BEGIN.to_owned(),
        Form::Dom => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer() -> Answer {
        let data = json!({"queue": [{"name": "a<b"}], "shown": 1});
        Answer { text: "a<b\n".into(), data, message: "Done.".into() }
    }

    #[test]
    fn all_output_formats_carry_the_same_result() {
        for (form, good, bad) in [
            (Form::Text, "a<b\nDone.\n", "a<b\n"),
            (
                Form::Xml,
                "<rsp><data><message>Done.</message><queue><name>a&lt;b</name></queue>\
                 <shown>1</shown></data><succ/></rsp>\n",
                "<err>no</err></rsp>\n",
            ),
            (
                Form::Dom,
                "message=\"Done.\"\nqueue[0].name=\"a<b\"\nshown=\"1\"\n",
                "queue[0].name=\"a<b\"\nshown=\"1\"\nerror=\"no\"\n",
            ),
        ] {
            assert_eq!(written(form, &answer(), None), good);
            let failed = written(form, &answer(), Some("no"));
            assert!(failed.ends_with(bad), "{failed}");
        }
        let json: Value = serde_json::from_str(&written(Form::Json, &answer(), None)).unwrap();
        assert_eq!((&json["status"], &json["message"]), (&json!("success"), &json!("Done.")));
        let said = written(Form::Dom, &Answer::message("Queue(s) paused."), None);
        assert_eq!(said, "message=\"Queue(s) paused.\"\n");
    }

    #[test]
    fn a_streamed_list_is_one_valid_document_on_success_and_failure() {
        let item = json!({"text": "\"x\" <y>"});
        let list = |form, count: usize, fault| {
            let mut items = Output::new(form).items("line");
            let pieces: String = (0..count).map(|_| items.next(&item)).collect();
            pieces + &items.end(&json!({"shown": count}), fault)
        };
        for (count, fault, status) in
            [(0, None, "success"), (1, None, "success"), (2, Some("\"gone\""), "error")]
        {
            let text = list(Form::Json, count, fault);
            let json: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(json["data"]["line"].as_array().unwrap().len(), count);
            assert_eq!((&json["data"]["shown"], &json["status"]), (&json!(count), &json!(status)));
            assert_eq!(json.get("message").is_some(), fault.is_some());
        }
        assert_eq!(
            list(Form::Xml, 2, None),
            "<rsp><data><line><text>\"x\" &lt;y&gt;</text></line>\
             <line><text>\"x\" &lt;y&gt;</text></line><shown>2</shown></data><succ/></rsp>\n"
        );
        assert_eq!(list(Form::Xml, 0, None), "<rsp><data><shown>0</shown></data><succ/></rsp>\n");
        assert_eq!(
            list(Form::Dom, 2, Some("gone")),
            "line[0].text=\"\"x\" <y>\"\nline[1].text=\"\"x\" <y>\"\nshown=\"2\"\nerror=\"gone\"\n"
        );
    }
}
