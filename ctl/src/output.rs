//! Output formats: text for people, and for scripts JSON (`{"status":"success","data":…}`),
//! PowerMTA's XML or its `path.key="value"` lines.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use convoy_proto::admin::Missing;
use convoy_proto::format::is_bidi_control;
use convoy_proto::powermta;
use convoy_proto::{dom, xml};
use serde_json::{Value, json};

use crate::error::Error;
use crate::format::plain;
use crate::missing;

/// The result of a command, both as text and as structured data.
#[derive(Debug, PartialEq)]
pub(crate) struct CommandOutput {
    /// Human-readable lines. May be empty.
    pub(crate) text: String,
    /// The machine-readable data. Null if the result consists only of the message.
    pub(crate) data: Value,
    /// One sentence that says what was done. May be empty.
    pub(crate) message: String,
}

impl CommandOutput {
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
pub(crate) enum OutputFormat {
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
    form: OutputFormat,
    /// Whether the output follows PowerMTA's conventions.
    is_pmta: bool,
    /// Whether standard output carries a file, so that all else goes to standard error.
    uses_stderr: bool,
    /// Whether a name on the command line may match nothing.
    doubts_names: AtomicBool,
}

impl Output {
    pub(crate) const fn new(form: OutputFormat) -> Self {
        Self { form, is_pmta: false, uses_stderr: false, doubts_names: AtomicBool::new(false) }
    }

    /// Selects PowerMTA's conventions if `program`, the first word of the command line, names a
    /// file `pmta`.
    pub(crate) fn for_program(self, program: &OsStr) -> Self {
        Self { is_pmta: Path::new(program).file_name() == Some(OsStr::new("pmta")), ..self }
    }

    /// Sends all further output to standard error.
    pub(crate) const fn use_stderr(&mut self) {
        self.uses_stderr = true;
    }

    /// Whether the output follows PowerMTA's conventions.
    pub(crate) const fn is_pmta(&self) -> bool {
        self.is_pmta
    }

    /// Asks for a check of the command's names after its end, as an empty result should.
    pub(crate) fn check_names_if(&self, condition: bool) {
        self.doubts_names.fetch_or(condition, Ordering::Relaxed);
    }

    /// Whether a check was asked for. Output that is meant for scripts gets none.
    pub(crate) fn wants_name_check(&self) -> bool {
        self.doubts_names.load(Ordering::Relaxed) && !self.is_pmta && !self.is_machine_readable()
    }

    /// Whether booleans are written as `yes` and `no`.
    const fn spells_booleans(&self) -> bool {
        self.is_pmta && matches!(self.form, OutputFormat::Xml | OutputFormat::Dom)
    }

    fn format(&self, answer: &CommandOutput, fault: Option<&str>) -> String {
        let data = spelt(&answer.data, self.spells_booleans());
        match data {
            Cow::Borrowed(_) => format_output(self.form, answer, fault),
            Cow::Owned(data) => {
                let message = answer.message.clone();
                let answer = CommandOutput { text: String::new(), data, message };
                format_output(self.form, &answer, fault)
            }
        }
    }

    /// Prints the result of a change. The command fails if any node did not respond.
    pub(crate) fn change(
        &self,
        mut answer: CommandOutput,
        missing: &[Missing],
    ) -> Result<(), Error> {
        if missing.is_empty() {
            return Ok(self.answer(&answer)?);
        }
        let done = std::mem::take(&mut answer.message);
        answer.text.push_str(&format!("{done}\n{}", missing::text(missing)));
        if answer.data.is_null() {
            answer.data = json!({"missing": missing::data(missing)});
        }
        let names: Vec<String> = missing.iter().map(|gone| format!("n{}", gone.node)).collect();
        let message = format!(
            "The other nodes have done this, but {} did not confirm it: repeat the command later.",
            names.join(", ")
        );
        Err(self.fail_with(&answer, &message))
    }

    /// Prints a result whose text is a table. Under the name `pmta`, the table is `pmta_table`.
    pub(crate) fn table(
        &self,
        answer: &CommandOutput,
        missing: &[Missing],
        pmta_table: impl FnOnce() -> String,
    ) -> io::Result<()> {
        if !self.is_pmta || self.is_machine_readable() {
            return self.answer(answer);
        }
        self.end_pmta_table(&pmta_table(), missing)
    }

    /// Prints the end of a table in PowerMTA's layout. Missing nodes go to standard error, because
    /// scripts count the lines that follow the rows.
    pub(crate) fn end_pmta_table(&self, text: &str, missing: &[Missing]) -> io::Result<()> {
        let _closed = write!(io::stderr(), "{}", missing::text(missing));
        self.raw(text)
    }

    /// Whether the format is machine-readable.
    pub(crate) fn is_machine_readable(&self) -> bool {
        self.form != OutputFormat::Text
    }

    /// Starts a machine-readable list whose items are printed as they arrive.
    pub(crate) const fn items(&self, name: &'static str) -> ListWriter {
        ListWriter { form: self.form, name, count: 0, spells_booleans: self.spells_booleans() }
    }

    /// Prints the result of a command.
    pub(crate) fn answer(&self, answer: &CommandOutput) -> io::Result<()> {
        self.raw(&self.format(answer, None))
    }

    /// Prints a document that is meant to be saved to a file, such as the man page.
    pub(crate) fn document(&self, text: &str) -> io::Result<()> {
        self.answer(&CommandOutput::data(text.to_owned(), json!({"text": text})))
    }

    /// Prints the findings, and returns the error that fails the command with `message`.
    pub(crate) fn fail_with(&self, answer: &CommandOutput, message: &str) -> Error {
        // A closed pipe must not hide the failure.
        let _closed = self.raw(&self.format(answer, Some(message)));
        Error::Found(message.to_owned())
    }

    /// Like [`Self::fail_with`], for a command that found no fault but has no complete result.
    pub(crate) fn inconclusive(&self, answer: &CommandOutput, message: &str) -> Error {
        match self.fail_with(answer, message) {
            Error::Found(message) => Error::Inconclusive(message),
            other => other,
        }
    }

    /// Returns the error that ends a list early. A machine-readable list that has begun is closed
    /// with that error, so that the output stays one valid document.
    pub(crate) fn fail_list(&self, items: ListWriter, error: Error) -> Error {
        if items.count == 0 {
            return error;
        }
        let message = plain(&error.to_string());
        let _closed = self.raw(&items.end(&json!({}), Some(&message)));
        Error::Found(message)
    }

    /// Prints text that is formatted already, without its bidirectional control characters.
    pub(crate) fn raw(&self, text: &str) -> io::Result<()> {
        let text = without_bidi_controls(self.form, text);
        if self.uses_stderr { io::stderr().write_all(text.as_bytes()) } else { write_out(&text) }
    }

    /// Prints remarks on text or CSV output to standard error.
    pub(crate) fn notes(&self, notes: impl IntoIterator<Item = String>) {
        for note in notes.into_iter().filter(|_| !self.is_machine_readable()) {
            let _closed = writeln!(io::stderr(), "{}", plain(&note));
        }
    }

    /// Like [`Self::answer`], for the operator's own text, which must survive being saved.
    pub(crate) fn verbatim(&self, answer: &CommandOutput) -> io::Result<()> {
        if self.is_machine_readable() { self.answer(answer) } else { write_out(&to_text(answer)) }
    }

    /// Prints an error: to standard error in text mode, otherwise to standard output in the
    /// selected format.
    pub(crate) fn failure(&self, error: &Error) {
        let text = plain(&error.to_string());
        let silent = match error {
            Error::Output(closed) => closed.kind() == io::ErrorKind::BrokenPipe,
            // Machine-readable output has already included the error with the findings.
            Error::Found(_) | Error::Inconclusive(_) => self.is_machine_readable(),
            Error::Unhealthy(_) => true,
            Error::Unreachable { .. } | Error::Refused(_) | Error::Local(_) => false,
        };
        if silent {
            return;
        }
        // If the stream is closed, there is nowhere left to report the error.
        let _closed = match self.form {
            OutputFormat::Text => writeln!(io::stderr(), "mtactl: {text}"),
            OutputFormat::Json => {
                self.raw(&format!("{}\n", json!({"status": "error", "message": text})))
            }
            OutputFormat::Xml => self.raw(&xml::failure(&text)),
            OutputFormat::Dom => self.raw(&dom::lines("error", &Value::from(text))),
        };
    }
}

fn write_out(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Replaces the characters with which remote text could reorder a line on the screen. JSON gets
/// escapes, so that its values do not change.
fn without_bidi_controls(form: OutputFormat, text: &str) -> Cow<'_, str> {
    if !text.contains(is_bidi_control) {
        return Cow::Borrowed(text);
    }
    let shown = |c: char| match form {
        _ if !is_bidi_control(c) => c.to_string(),
        OutputFormat::Json => format!("\\u{:04x}", u32::from(c)),
        OutputFormat::Text | OutputFormat::Xml | OutputFormat::Dom => "?".to_owned(),
    };
    Cow::Owned(text.chars().map(shown).collect::<String>())
}

/// Returns `data`, with `yes` and `no` for its booleans if `spells_booleans` is set.
fn spelt(data: &Value, spells_booleans: bool) -> Cow<'_, Value> {
    let mut data = Cow::Borrowed(data);
    if spells_booleans {
        powermta::spell_booleans(data.to_mut());
    }
    data
}

/// Formats a result. With a `fault`, the output reports that error instead of the success message.
fn format_output(form: OutputFormat, answer: &CommandOutput, fault: Option<&str>) -> String {
    match (form, fault) {
        (OutputFormat::Text, None) => to_text(answer),
        (OutputFormat::Text, Some(_)) => answer.text.clone(),
        (OutputFormat::Json, None) => to_json(answer) + "\n",
        (OutputFormat::Json, Some(fault)) => {
            let object = json!({"status": "error", "message": fault, "data": answer.data});
            format!("{object}\n")
        }
        (OutputFormat::Xml, _) => {
            format!(
                "{}{}{}",
                xml::BEGIN,
                xml::fields(&data_with_message(answer, fault)),
                xml::end(fault)
            )
        }
        (OutputFormat::Dom, _) => {
            let fault_line = fault.map(|fault| dom::lines("error", &Value::from(fault)));
            dom::lines("", &data_with_message(answer, fault)) + &fault_line.unwrap_or_default()
        }
    }
}

/// Returns the result's data with the success message added as a `message` field, because
/// PowerMTA's formats have no other place for the message.
fn data_with_message(answer: &CommandOutput, fault: Option<&str>) -> Value {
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
pub(crate) fn to_json(answer: &CommandOutput) -> String {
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
pub(crate) fn to_text(answer: &CommandOutput) -> String {
    let mut text = answer.text.clone();
    if !answer.message.is_empty() {
        text.push_str(&answer.message);
        text.push('\n');
    }
    text
}

/// A streaming writer for a machine-readable list. Items are not retained, so the list can be of
/// any length.
pub(crate) struct ListWriter {
    form: OutputFormat,
    name: &'static str,
    count: u64,
    spells_booleans: bool,
}

impl ListWriter {
    /// Formats the next item, preceded by the list's opening or a separator.
    pub(crate) fn next(&mut self, item: &Value) -> String {
        let Self { form, name, count, spells_booleans } = *self;
        let item = &*spelt(item, spells_booleans);
        self.count += 1;
        let opening = if count == 0 { opening(form, name) } else { String::new() };
        match form {
            OutputFormat::Json | OutputFormat::Text => {
                let comma = if count == 0 { "" } else { ",\n" };
                format!("{opening}{comma}{item}")
            }
            OutputFormat::Xml => opening + &xml::fields(&json!({name: item})),
            OutputFormat::Dom => dom::lines(&format!("{name}[{count}]"), item),
        }
    }

    /// Formats the end of the list and the remaining fields `rest`. With a `fault`, the output
    /// reports a failure.
    pub(crate) fn end(self, rest: &Value, fault: Option<&str>) -> String {
        let rest = &*spelt(rest, self.spells_booleans);
        let opening = if self.count == 0 { opening(self.form, self.name) } else { String::new() };
        match self.form {
            OutputFormat::Json | OutputFormat::Text => {
                let rest = rest.as_object().into_iter().flatten();
                let rest: String =
                    rest.map(|(name, value)| format!(",{}:{value}", json!(name))).collect();
                let status = match fault {
                    None => r#""status":"success""#.to_owned(),
                    Some(fault) => format!(r#""status":"error","message":{}"#, json!(fault)),
                };
                format!("{opening}]{rest}}},{status}}}\n")
            }
            OutputFormat::Xml => opening + &xml::fields(rest) + &xml::end(fault),
            OutputFormat::Dom => {
                let fault = fault.map(|fault| dom::lines("error", &Value::from(fault)));
                dom::lines("", rest) + &fault.unwrap_or_default()
            }
        }
    }
}

/// The text that precedes the first item of a list.
fn opening(form: OutputFormat, name: &str) -> String {
    match form {
        OutputFormat::Json | OutputFormat::Text => format!(r#"{{"data":{{{}:["#, json!(name)),
        OutputFormat::Xml => xml::BEGIN.to_owned(),
        OutputFormat::Dom => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer() -> CommandOutput {
        let data = json!({"queue": [{"name": "a<b"}], "shown": 1});
        CommandOutput { text: "a<b\n".into(), data, message: "Done.".into() }
    }

    #[test]
    fn all_output_formats_carry_the_same_result() {
        for (form, good, bad) in [
            (OutputFormat::Text, "a<b\nDone.\n", "a<b\n"),
            (
                OutputFormat::Xml,
                "<rsp><data><message>Done.</message><queue><name>a&lt;b</name></queue>\
                 <shown>1</shown></data><succ/></rsp>\n",
                "<err>no</err></rsp>\n",
            ),
            (
                OutputFormat::Dom,
                "message=\"Done.\"\nqueue[0].name=\"a<b\"\nshown=\"1\"\n",
                "queue[0].name=\"a<b\"\nshown=\"1\"\nerror=\"no\"\n",
            ),
        ] {
            assert_eq!(format_output(form, &answer(), None), good);
            let failed = format_output(form, &answer(), Some("no"));
            assert!(failed.ends_with(bad), "{failed}");
        }
        let json: Value =
            serde_json::from_str(&format_output(OutputFormat::Json, &answer(), None)).unwrap();
        assert_eq!((&json["status"], &json["message"]), (&json!("success"), &json!("Done.")));
        let said =
            format_output(OutputFormat::Dom, &CommandOutput::message("Queue(s) paused."), None);
        assert_eq!(said, "message=\"Queue(s) paused.\"\n");
    }

    #[test]
    fn no_format_prints_a_bidirectional_control_character() {
        let reply = "550 \u{202e}ko\u{2066}\u{61c} ü";
        let answer = CommandOutput::data(reply.into(), json!({"reply": reply}));
        let printed = |form| {
            let text = format_output(form, &answer, None);
            without_bidi_controls(form, &text).into_owned()
        };
        for form in [OutputFormat::Text, OutputFormat::Xml, OutputFormat::Dom] {
            assert!(printed(form).contains("550 ?ko?? ü"), "{form:?}");
        }
        let json = printed(OutputFormat::Json);
        assert!(!json.contains(is_bidi_control), "{json}");
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["data"]["reply"], reply);
        assert_eq!(plain(reply), "550 ?ko?? ü");
    }

    #[test]
    fn only_the_name_pmta_selects_yes_and_no() {
        let data = json!({"paused": false});
        for (program, form, expected) in [
            ("pmta", OutputFormat::Dom, "paused=\"no\""),
            ("/usr/sbin/pmta", OutputFormat::Xml, "<paused>no</paused>"),
            ("pmta", OutputFormat::Json, "\"paused\":false"),
            ("/opt/pmta/mtactl", OutputFormat::Dom, "paused=\"false\""),
            ("", OutputFormat::Xml, "<paused>false</paused>"),
        ] {
            let output = Output::new(form).for_program(OsStr::new(program));
            let whole = output.format(&CommandOutput::data(String::new(), data.clone()), None);
            let mut items = output.items("recipient");
            for text in [whole, items.next(&data), items.end(&data, None)] {
                assert!(text.contains(expected), "{program}: {text}");
            }
        }
    }

    #[test]
    fn a_list_that_has_begun_reports_its_error_itself() {
        let (output, lost) = (Output::new(OutputFormat::Json), || Error::Local("lost".into()));
        assert!(matches!(output.fail_list(output.items("line"), lost()), Error::Local(_)));
        let mut items = output.items("line");
        items.next(&json!(1));
        assert!(matches!(output.fail_list(items, lost()), Error::Found(text) if text == "lost"));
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
            let text = list(OutputFormat::Json, count, fault);
            let json: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(json["data"]["line"].as_array().unwrap().len(), count);
            assert_eq!((&json["data"]["shown"], &json["status"]), (&json!(count), &json!(status)));
            assert_eq!(json.get("message").is_some(), fault.is_some());
        }
        assert_eq!(
            list(OutputFormat::Xml, 2, None),
            "<rsp><data><line><text>\"x\" &lt;y&gt;</text></line>\
             <line><text>\"x\" &lt;y&gt;</text></line><shown>2</shown></data><succ/></rsp>\n"
        );
        assert_eq!(
            list(OutputFormat::Xml, 0, None),
            "<rsp><data><shown>0</shown></data><succ/></rsp>\n"
        );
        assert_eq!(
            list(OutputFormat::Dom, 2, Some("gone")),
            "line[0].text=\"\"x\" <y>\"\nline[1].text=\"\"x\" <y>\"\nshown=\"2\"\nerror=\"gone\"\n"
        );
    }
}
