//! Builds messages from generated requests, and lets Python's `email` package read them back.

use std::io::{Seek as _, Write as _};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::*;

const REQUESTS: u64 = 120;

/// Reads one message per line as a JSON string, and prints what a reader sees of each.
const READER: &str = r#"
import base64, email, email.policy, json, re, sys
policy = email.policy.default

def boxes(field):
    problems.extend(map(repr, field.defects))
    return [[group.display_name, one.display_name, one.addr_spec]
            for group in field.groups for one in group.addresses]

def text(part):
    return part and part.get_content().replace("\r\n", "\n")

def file(part):
    if part.get_content_maintype() == "message":
        content = text(part.get_payload(0))
    else:
        content = base64.b64encode(part.get_payload(decode=True)).decode()
    return [part.get_content_type(), part["Content-Disposition"].params["filename"], content]

for line in sys.stdin:
    data = json.loads(line).encode()
    message, problems = email.message_from_bytes(data, policy=policy), []
    header = data.partition(b"\r\n\r\n")[0].decode("ascii")
    problems += [it for it in header.split("\r\n") if "=?" in it and len(it) > 78]
    problems += [repr(it) for it in data.split(b"\r\n")
                 if len(it) > 998 or re.search(b"[\0\r\n]", it)]
    for part in message.walk():
        problems += map(repr, part.defects)
        encoding = str(part.get("Content-Transfer-Encoding", "7bit"))
        if part.is_multipart() and encoding not in ("7bit", "8bit"):
            problems.append("an encoded " + part.get_content_type())
    if not data.isascii() and message["Content-Transfer-Encoding"] != "8bit":
        problems.append("undeclared 8-bit content")
    list_id = dict(message.raw_items())["List-Id"].replace("\r\n", "").replace("<news.", "<news@")
    print(json.dumps({
        **{name: boxes(message[name]) for name in ("from", "to", "cc", "reply-to")},
        "list-id": boxes(policy.header_factory("to", list_id)),
        **{name: str(message[name]) for name in ("subject", "x-note")},
        **{kind: text(message.get_body((kind,))) for kind in ("plain", "html")},
        "files": [file(part) for part in message.walk() if part.is_attachment()],
        "problems": problems,
    }))
"#;

const WORDS: [&str; 16] = [
    "Ann",
    "Doe,",
    "\"Post\"",
    "5\"",
    "a\\b",
    "(x)",
    ":(",
    "<a@b.c>",
    "Re:",
    "x;",
    "O'Neil",
    "Zoë",
    "Größe,",
    "東京",
    "\"Пётр\"",
    "🙂",
];
const LINES: [&str; 9] = ["", ".", "--", "a=20 ", "From x", "[to]", "Grüße\t", "a\0b\rc", "日本語"];

struct Generator(StdRng);

impl Generator {
    fn pick<'a>(&mut self, items: &[&'a str]) -> &'a str {
        items[self.0.random_range(0..items.len())]
    }

    fn words(&mut self, max: usize) -> String {
        let count = self.0.random_range(1..=max);
        (0..count).map(|_| self.pick(&WORDS)).collect::<Vec<_>>().join(" ")
    }

    /// Python puts a space between adjacent encoded words of a phrase. A name therefore has no run
    /// of words that needs two of them.
    fn name(&mut self) -> String {
        let count = self.0.random_range(1..=5);
        (0..count).map(|_| self.words(3)).collect::<Vec<_>>().join(" of ")
    }

    /// A list of mailboxes and groups, and the group, name and address of each mailbox.
    fn list(&mut self) -> (String, Value) {
        let (mut items, mut expected) = (Vec::new(), Vec::new());
        for number in 0..self.0.random_range(1..=4) {
            let (name, address) = (self.name(), format!("u{number}@x.example"));
            let mailbox = format!("{} <{address}>", quoted(&name));
            let (item, group, name) = match self.0.random_range(0..3) {
                0 => (format!("{address} (a, \"b)"), None, String::new()),
                1 => (mailbox, None, name),
                _ => {
                    let group = self.words(2);
                    (format!("{}: {mailbox};", quoted(&group)), Some(group), name)
                }
            };
            items.push(item);
            expected.push(json!([group, name, address]));
        }
        (items.join(self.pick(&[",", ", "])), expected.into())
    }

    fn text(&mut self) -> String {
        let mut text = String::new();
        for _ in 0..self.0.random_range(1..6) {
            let times = [1, 1, 30, 700][self.0.random_range(0..4_usize)];
            text.push_str(&self.pick(&LINES).repeat(times));
            text.push_str(self.pick(&["\n", "\r\n"]));
        }
        text
    }

    /// An attachment, and its type, name and content.
    fn file(&mut self) -> (Value, Value) {
        let name = format!("{}.x", self.words(30));
        let kind = self.pick(&["text/csv", "image/png", "message/rfc822"]);
        let (mut data, mut content) = (self.text(), None);
        if kind == "message/rfc822" {
            let text = data.replace("\r\n", "\n").replace(['\0', '\r'], "");
            data = format!(
                "MIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\n\
                 Content-Transfer-Encoding: 8bit\n\n{text}"
            );
            content = Some(text);
        }
        let data = STANDARD.encode(data);
        let expected = json!([kind, name, content.as_ref().unwrap_or(&data)]);
        (json!({"name": name, "type": kind, "data": data}), expected)
    }

    /// A request, and what the reader is to see.
    fn request(&mut self) -> (Value, Value) {
        let (author, list) = (self.name(), self.name());
        let from = match self.0.random_range(0..3) {
            0 => json!({"name": author, "email": "s@z.example"}),
            1 => json!(format!("{} <s@z.example>", quoted(&author))),
            _ => json!("\"{{author}}\" <s@z.example>"),
        };
        let (to, cc, reply_to) = (self.list(), self.list(), self.list());
        let (subject, note, text) = (self.words(40), self.words(40), self.text());
        let html = self.0.random_bool(0.5).then(|| self.text());
        let count = self.0.random_range(0..3);
        let (files, expected_files): (Vec<_>, Vec<_>) = (0..count).map(|_| self.file()).unzip();
        let list_id = format!("{} <news.z.example>", quoted(&list));
        let request = json!({
            "recipients": [{"address": {"email": "a@x.example", "header_to": to.0}}],
            "substitution_data": {"author": author},
            "content": {
                "from": from, "subject": subject, "reply_to": reply_to.0, "text": text,
                "html": html, "attachments": files,
                "headers": {"CC": cc.0, "X-Note": note, "List-Id": list_id},
            },
        });
        let lines = |text: String| text.replace("\r\n", "\n");
        let expected = json!({
            "from": [[null, author, "s@z.example"]], "to": to.1, "cc": cc.1, "reply-to": reply_to.1,
            "list-id": [[null, list, "news@z.example"]], "subject": subject, "x-note": note,
            "plain": lines(text), "html": html.map(lines), "files": expected_files, "problems": [],
        });
        (request, expected)
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

#[test]
fn python_reads_what_the_requests_say() {
    let parser = RequestParser { max_bytes: 1_000_000, ..parser("") };
    let (mut input, mut cases) = (tempfile::tempfile().unwrap(), Vec::new());
    for seed in 0..REQUESTS {
        let (request, expected) = Generator(StdRng::seed_from_u64(seed)).request();
        let parsed = parser.parse(request.to_string());
        let posting = parsed.unwrap_or_else(|faults| panic!("seed {seed}: {faults:?}")).posting;
        let (.., message) = messages(&posting).remove(0);
        input.write_all(format!("{}\n", json!(message)).as_bytes()).unwrap();
        cases.push((message, expected));
    }
    input.rewind().unwrap();
    let mut python = Command::new("python3");
    let output = python.args(["-X", "utf8", "-c", READER]).stdin(input).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    assert_eq!(lines.lines().count(), cases.len());
    for (seed, (line, (message, expected))) in lines.lines().zip(cases).enumerate() {
        let read: Value = serde_json::from_str(line).unwrap();
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(&read[name], value, "seed {seed}, {name}: {message:.4000}");
        }
    }
}
