//! Generation of delivery status notifications (DSNs, RFC 3464) as `multipart/report` messages (RFC
//! 6522).

mod part;
mod template;

use std::fmt::Write as _;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use mail_builder::headers::{Header, address, text};
use mail_parser::MessageParser;

use self::part::Part;
pub use self::template::{DsnTemplates, TEMPLATE_NAMES};
use self::template::{Variable, fill, format_duration};
use crate::address::ReversePath;
use crate::envelope::{Envelope, RequireTls, Ret};
use crate::headers::{Headers, MAX_LINE_BYTES};
use crate::outcome::{Class, Outcome, Stage};
use crate::received;
use crate::transport::{self, Width};

/// Maximum number of bytes of the original message that a DSN returns, whatever the sender
/// requested.
const RETURNED_BYTES_MAX: usize = 64 * 1024;

/// Maximum line length in characters for the human-readable text. Longer lines are split.
const LINE_CHARS_MAX: usize = 240;
/// Maximum length in characters of a subject or a `From` display name from an operator's template.
const HEADER_CHARS_MAX: usize = 300;
/// Maximum number of recipients or replies that a template variable lists.
const VALUES_MAX: usize = 100;
/// Maximum number of characters of the original subject, before decoding, that are used in a
/// template.
const RETURNED_SUBJECT_CHARS_MAX: usize = 1000;

/// The kind of event that a DSN reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Delivery failed permanently.
    Failure,
    /// Delivery is delayed.
    Delay,
    /// Delivery succeeded, and the sender requested a notification.
    Success,
}

/// The part of a DSN that concerns one recipient.
#[derive(Clone, Debug)]
pub struct DsnRecipient<'a> {
    /// Index of the recipient in the envelope.
    pub recipient: usize,
    /// The delivery outcome.
    pub outcome: &'a Outcome,
    /// For a success DSN: whether this was the final delivery (`delivered`) rather than a transfer
    /// to another MTA (`relayed`).
    pub final_delivery: bool,
}

/// All the data needed to compose a DSN.
#[derive(Clone, Debug)]
pub struct Dsn<'a> {
    /// Whether the DSN reports a failure, a delay or a success.
    pub kind: Kind,
    /// Message id of the DSN itself.
    pub id: MessageId,
    /// Envelope of the original message.
    pub envelope: &'a Envelope,
    /// The recipients to report on; at least one.
    pub reported: Vec<DsnRecipient<'a>>,
    /// The original message. Empty if it cannot be read, in which case the DSN returns none of it.
    pub original: &'a [u8],
    /// Name of this host.
    pub host_name: &'a str,
    /// The `From:` field of the DSN. `None` means `MAILER-DAEMON` at this host.
    pub from: Option<&'a str>,
    /// How much of the message to return if the sender gave no `RET` parameter.
    pub default_return: Ret,
    /// The time at which the DSN is generated.
    pub at: Timestamp,
    /// For a delay DSN: the time at which the message expires.
    pub give_up_at: Option<Timestamp>,
    /// For a failure DSN: the operator's templates.
    pub wording: DsnTemplates<'a>,
    /// Whether to write only human-readable text, without the machine-readable part (`dsn-format
    /// plain-text`).
    pub is_plain: bool,
}

/// Composes the DSN as a complete message, with header and CRLF line endings.
#[must_use]
pub fn compose(dsn: &Dsn<'_>) -> Vec<u8> {
    let (mut header, mut text) = (String::new(), String::new());
    push_header(&mut header, dsn);
    push_explanation(&mut text, dsn);
    let mut message = header.into_bytes();
    if dsn.is_plain {
        push_header_section(&mut text, dsn.original);
        Part::text(text).write(&mut message);
    } else {
        let (text, status) = (Part::text(text), Part::status(status_fields(dsn)));
        let boundary = format!("=_{}", dsn.id);
        part::write_report(&mut message, &boundary, [text, status], original(dsn));
    }
    if transport::fits(&message, Width::EightBit) {
        return message;
    }
    transport::adapt(&message, Width::EightBit)
}

/// Appends formatted text; writing to a `String` cannot fail.
macro_rules! put {
    ($text:expr, $($arg:tt)*) => {
        write!($text, $($arg)*).expect("writing to a String cannot fail")
    };
}

fn push_header(text: &mut String, dsn: &Dsn<'_>) {
    let host = dsn.host_name;
    let subject = match dsn.kind {
        Kind::Failure => "Delivery failure",
        Kind::Delay => "Delivery delayed",
        Kind::Success => "Delivery report",
    };
    let default_from = format!("Mail Delivery System <MAILER-DAEMON@{host}>");
    let from =
        expand_template(dsn, dsn.wording.from).map(|from| sanitize_from(strip_controls(&from)));
    let encoded = dsn.from.filter(|from| !from.is_ascii()).map(|from| sanitize_from(from.into()));
    let from = from.as_deref().or(encoded.as_deref()).or(dsn.from).unwrap_or(&default_from);
    put!(text, "From: {from}\r\n");
    put!(text, "To: {}\r\n", addressee(&dsn.envelope.sender));
    let subject = expand_template(dsn, dsn.wording.subject)
        .map_or_else(|| subject.to_owned(), |subject| format_subject(&strip_controls(&subject)));
    put!(text, "Subject: {subject}\r\nDate: {}\r\n", received::date(dsn.at));
    put!(text, "Message-ID: <{}@{host}>\r\n", dsn.id);
    let is_usable = |id: &String| {
        "In-Reply-To: ".len() + id.len() <= MAX_LINE_BYTES && *id == printable_ascii(id)
    };
    if let Some(id) = Headers::parse(dsn.original).get("message-id").filter(is_usable) {
        put!(text, "In-Reply-To: {id}\r\n");
    }
    put!(text, "Auto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n");
}

/// The address for the `To` field. An internationalised domain is written with A-labels, so that
/// only a non-ASCII local part makes the DSN depend on SMTPUTF8.
fn addressee(sender: &ReversePath) -> String {
    match sender.address().filter(|address| !address.domain().is_ascii()) {
        Some(address) => address.with_a_labels().standard().into_owned(),
        None => sender.standard().to_string(),
    }
}

/// Expands an operator's template. Returns `None` if there is none or if this is not a failure DSN.
fn expand_template(dsn: &Dsn<'_>, template: Option<&str>) -> Option<String> {
    let template = template.filter(|_| dsn.kind == Kind::Failure)?;
    Some(fill(template, &template_variables(dsn)))
}

/// The value of each variable in [`TEMPLATE_NAMES`].
fn template_variables(dsn: &Dsn<'_>) -> [Variable; 9] {
    let recipients = dsn.reported.iter().map(|one| {
        let recipient = &dsn.envelope.recipients[one.recipient];
        recipient.address.to_string()
    });
    let responses = dsn.reported.iter().map(|one| match one.outcome.reply.as_str() {
        "" => one.outcome.reason.clone(),
        reply => reply.to_owned(),
    });
    let subject = Headers::parse(dsn.original).get("subject").unwrap_or_default();
    // The sender controls the subject, so limit its length.
    let subject: String = subject.chars().take(RETURNED_SUBJECT_CHARS_MAX).collect();
    [
        ("hostname", dsn.host_name.to_owned()),
        ("originator", dsn.envelope.sender.to_string()),
        ("recipient", join_values(recipients.collect())),
        ("subject", strip_controls(&decode_subject(&subject))),
        ("retryAfter", format_duration(dsn.wording.retry_after)),
        ("bounceAfter", format_duration(dsn.wording.bounce_after)),
        ("date", received::date(dsn.at)),
        ("timeQueued", received::date(dsn.envelope.received_at)),
        ("response", join_values(responses.collect())),
    ]
}

fn join_values(mut values: Vec<String>) -> String {
    values.dedup();
    if values.len() > VALUES_MAX {
        values.truncate(VALUES_MAX);
        values.push("...".to_owned());
    }
    strip_controls(&values.join(", "))
}

/// Decodes the encoded words (RFC 2047) in a subject or a display name.
#[must_use]
pub fn decode_subject(subject: &str) -> String {
    let field = format!("Subject: {subject}\r\n\r\n");
    let read = MessageParser::new().parse_headers(&field);
    read.and_then(|message| message.subject().map(str::to_owned)).unwrap_or_default()
}

/// Formats a header value, with encoded words where needed. `column` is the number of characters
/// already on the line.
fn encode_header_value(value: &impl Header, column: usize) -> String {
    let mut text = Vec::new();
    value.write_header(&mut text, column);
    String::from_utf8_lossy(&text).trim_end().to_owned()
}

/// Formats a subject for the header: truncates it, then folds or encodes it.
fn format_subject(value: &str) -> String {
    let value: String = value.chars().take(HEADER_CHARS_MAX).collect();
    if value.is_ascii() {
        return fold(&value);
    }
    encode_header_value(&text::Text::new(value), "Subject: ".len())
}

/// Makes a `From` value safe by quoting or encoding the display name, which a template may have
/// filled with arbitrary text.
fn sanitize_from(value: String) -> String {
    let Some((name, address)) = value.rsplit_once('<') else { return value };
    let name = name.trim();
    let bare = name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).unwrap_or(name);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " .'_-".contains(c);
    if bare.len() <= HEADER_CHARS_MAX && bare.chars().all(is_plain) {
        return value;
    }
    let bare: String = bare.chars().take(HEADER_CHARS_MAX).collect();
    let address = address.trim_end().trim_end_matches('>');
    encode_header_value(&address::Address::new_address(Some(bare), address), "From: ".len())
}

/// Appends the original header section inline, because a plain-text DSN has no MIME part for it.
fn push_header_section(text: &mut String, original: &[u8]) {
    if original.is_empty() {
        return;
    }
    let section = Headers::parse(original).section();
    let section = whole_lines(&section[..section.len().min(RETURNED_BYTES_MAX)]);
    put!(text, "\r\nThe header of your message:\r\n\r\n{}", String::from_utf8_lossy(section));
}

fn push_explanation(text: &mut String, dsn: &Dsn<'_>) {
    if let Some(words) = expand_template(dsn, dsn.wording.body) {
        for line in words.lines().flat_map(split_long_line) {
            // The template file may contain a bare CR as an old-style line ending. Servers reject
            // that, so control characters are replaced.
            put!(text, "{}\r\n", strip_controls(line));
        }
        return;
    }
    put!(text, "This is the mail system at {}.\r\n\r\n", dsn.host_name);
    text.push_str(match dsn.kind {
        Kind::Failure => "Your message could not be delivered to:\r\n\r\n",
        Kind::Delay => "Your message has not been delivered yet to:\r\n\r\n",
        Kind::Success => "Your message was delivered to:\r\n\r\n",
    });
    for reported in &dsn.reported {
        let recipient = &dsn.envelope.recipients[reported.recipient];
        put!(text, "    {}\r\n", recipient.address);
        for line in explanation(reported.outcome) {
            put!(text, "        {line}\r\n");
        }
    }
    if let (Kind::Delay, Some(until)) = (dsn.kind, dsn.give_up_at) {
        put!(text, "\r\nDelivery will be tried again until {}.\r\n", received::date(until));
        text.push_str("You need not send the message again.\r\n");
    }
}

/// Splits a long line into pieces of at most `LINE_CHARS_MAX` characters. An empty line gives one
/// empty piece.
fn split_long_line(mut line: &str) -> Vec<&str> {
    let mut pieces = Vec::new();
    while let Some((end, _)) = line.char_indices().nth(LINE_CHARS_MAX) {
        let (piece, rest) = line.split_at(end);
        pieces.push(piece);
        line = rest;
    }
    pieces.push(line);
    pieces
}

/// The status and remote host, followed by the reply or reason, split into lines short enough for
/// RFC 5322.
fn explanation(outcome: &Outcome) -> Vec<String> {
    let mut lines = vec![crate::status::labelled(outcome.status)];
    if !outcome.mta.is_empty() {
        lines[0].push_str(&format!(" from {}", strip_controls(&outcome.mta)));
    }
    // Without this, a bounce processor would take the reply for one about the recipient.
    if outcome.stage() == Stage::Session {
        lines.push("The server refused before it knew the recipient:".to_owned());
    }
    let detail = if outcome.reply.is_empty() { &outcome.reason } else { &outcome.reply };
    if !detail.is_empty() {
        lines.extend(split_long_line(&strip_controls(detail)).into_iter().map(str::to_owned));
    }
    lines
}

/// The content of the machine-readable part. Only its addresses can be other than ASCII.
fn status_fields(dsn: &Dsn<'_>) -> String {
    let (envelope, mut text) = (dsn.envelope, String::new());
    if let Some(envid) = envelope.envid.as_ref().filter(|_| envelope.is_trusted) {
        put!(text, "Original-Envelope-Id: {}\r\n", printable_ascii(envid));
    }
    put!(text, "Reporting-MTA: dns; {}\r\n", ascii_host(dsn.host_name));
    put!(text, "Arrival-Date: {}\r\n", received::date(envelope.received_at));
    for reported in &dsn.reported {
        push_recipient(&mut text, dsn, reported);
    }
    text
}

fn push_recipient(text: &mut String, dsn: &Dsn<'_>, reported: &DsnRecipient<'_>) {
    let recipient = &dsn.envelope.recipients[reported.recipient];
    let outcome = reported.outcome;
    text.push_str("\r\n");
    // An untrusted client could put any text there.
    let is_address = |text: &str| {
        text.split_once(';').is_some_and(|it| crate::address::Address::parse(it.1).is_ok())
    };
    if let Some(original) =
        recipient.orcpt.as_ref().filter(|it| dsn.envelope.is_trusted || is_address(it))
    {
        let (kind, address) = original.split_once(';').unwrap_or(("rfc822", original));
        let kind = if address.is_ascii() { printable_ascii(kind) } else { "utf-8".to_owned() };
        put!(text, "Original-Recipient: {kind}; {}\r\n", strip_controls(address));
    }
    let utf8 = !recipient.address.to_string().is_ascii();
    let kind = if utf8 { "utf-8" } else { "rfc822" };
    put!(text, "Final-Recipient: {kind}; {}\r\n", recipient.address);
    put!(text, "Action: {}\r\nStatus: {}\r\n", action(reported), outcome.status);
    if let Some((name, _)) = outcome.mta.split_once(' ') {
        put!(text, "Remote-MTA: dns; {}\r\n", ascii_host(name));
    }
    let diagnostic = outcome.diagnostic();
    if let Some((kind, detail)) = diagnostic.split_once(';') {
        // DSNs go to third parties, so a locally generated diagnostic gets the type `X-Convoy`
        // instead of the `x-pmta` that accounting uses.
        let kind = if outcome.reply.is_empty() { "X-Convoy" } else { kind };
        put!(text, "Diagnostic-Code: {kind}; {}\r\n", fold(&printable_ascii(detail)));
    }
    put!(text, "Last-Attempt-Date: {}\r\n", received::date(dsn.at));
    if let Some(until) = dsn.give_up_at {
        put!(text, "Will-Retry-Until: {}\r\n", received::date(until));
    }
}

const fn action(reported: &DsnRecipient<'_>) -> &'static str {
    match (reported.outcome.class, reported.final_delivery) {
        (Class::Bounced, _) => "failed",
        (Class::Deferred, _) => "delayed",
        (Class::Delivered, true) => "delivered",
        (Class::Delivered, false) => "relayed",
    }
}

/// The last MIME part: the whole message if the sender requested it and it is small,
/// otherwise its header section. Only a failure DSN returns the whole message (RFC 3461 4.3), and
/// never one that was sent with REQUIRETLS (RFC 8689 5). Nor does it return one whose lines cannot
/// be shortened, because the sender's server could refuse the DSN for them.
fn original(dsn: &Dsn<'_>) -> Option<Part> {
    if dsn.original.is_empty() {
        return None;
    }
    let requested = dsn.envelope.ret.unwrap_or(dsn.default_return);
    let whole = requested == Ret::Full
        && dsn.envelope.require_tls != RequireTls::Required
        && dsn.kind == Kind::Failure
        && dsn.original.len() <= RETURNED_BYTES_MAX
        && transport::fits(&transport::adapt(dsn.original, Width::EightBit), Width::EightBit);
    if whole {
        return Some(Part::message(dsn.original));
    }
    let section = Headers::parse(dsn.original).section();
    Some(Part::header(whole_lines(&section[..section.len().min(RETURNED_BYTES_MAX)])))
}

/// Drops the incomplete last line of a truncated text.
fn whole_lines(bytes: &[u8]) -> &[u8] {
    &bytes[..memchr::memrchr(b'\n', bytes).map_or(0, |n| n + 1)]
}

/// Replaces control characters with spaces, so that untrusted text cannot end a header line.
fn strip_controls(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Like [`strip_controls`], and replaces each non-ASCII character with a question mark.
fn printable_ascii(text: &str) -> String {
    strip_controls(text).replace(|c: char| !c.is_ascii(), "?")
}

/// A host name with A-labels.
fn ascii_host(name: &str) -> String {
    let converted = (!name.is_ascii()).then(|| idna::domain_to_ascii(name).ok()).flatten();
    printable_ascii(converted.as_deref().unwrap_or(name))
}

/// Folds a long header value at spaces.
fn fold(value: &str) -> String {
    let mut folded = String::with_capacity(value.len() + 16);
    let mut column = 20;
    for word in value.split_inclusive(' ') {
        if column + word.len() > 76 && column > 20 && word != " " {
            folded.push_str("\r\n ");
            column = 1;
        }
        folded.push_str(word);
        column += word.len();
    }
    folded
}

#[cfg(test)]
mod tests {
    use convoy_base::id::QueueName;

    use super::*;
    use crate::address::{Address, ReversePath};
    use crate::report::{self, Action, ParsedReport};
    use crate::{Notify, Recipient, Status};

    fn address(text: &str) -> Address {
        Address::parse(text).unwrap()
    }

    fn envelope() -> Envelope {
        let recipient = Recipient {
            address: address("user@example.org"),
            notify: Notify::Unspecified,
            orcpt: Some("rfc822;original@example.org".to_owned()),
            is_archive: false,
            priority: None,
            queue: "example.org/v1".parse::<QueueName>().unwrap(),
        };
        let sender = ReversePath::Address(address("sender@example.com"));
        Envelope {
            size_bytes: 10,
            envid: Some("env-1".to_owned()),
            ..Envelope::new(MessageId(7), Timestamp(0), sender, vec![recipient])
        }
    }

    fn outcome() -> Outcome {
        Outcome {
            class: Class::Bounced,
            status: Status(5, 1, 1),
            reply: "550 5.1.1 no such\r\nInjected: user".to_owned(),
            reason: String::new(),
            mta: "mx.example.org (192.0.2.9)".to_owned(),
        }
    }

    fn notice<'a>(envelope: &'a Envelope, outcome: &'a Outcome, original: &'a [u8]) -> Dsn<'a> {
        Dsn {
            kind: Kind::Failure,
            id: MessageId(9),
            envelope,
            reported: vec![DsnRecipient { recipient: 0, outcome, final_delivery: false }],
            original,
            host_name: "mta.example.com",
            from: None,
            default_return: Ret::Headers,
            at: Timestamp(1000),
            give_up_at: None,
            wording: DsnTemplates::default(),
            is_plain: false,
        }
    }

    const ORIGINAL: &[u8] = b"Message-ID: <1@example.com>\r\nSubject: hi\r\n\r\nsecret text\r\n";

    #[test]
    fn a_failure_dsn_has_recipient_status_and_reply() {
        let (envelope, outcome) = (envelope(), outcome());
        let text = String::from_utf8(compose(&notice(&envelope, &outcome, ORIGINAL))).unwrap();
        for line in [
            "To: sender@example.com\r\n",
            "In-Reply-To: <1@example.com>\r\n",
            "Content-Type: multipart/report; report-type=delivery-status;\r\n",
            "Original-Envelope-Id: env-1\r\n",
            "Original-Recipient: rfc822; original@example.org\r\n",
            "Final-Recipient: rfc822; user@example.org\r\n",
            "Action: failed\r\nStatus: 5.1.1\r\n",
            "Remote-MTA: dns; mx.example.org\r\n",
            "Diagnostic-Code: smtp; 550 5.1.1 no such  Injected: user\r\n",
        ] {
            assert!(text.contains(line), "no {line:?} in\n{text}");
        }
        assert!(!text.contains("\r\nInjected:"));
        let reason = "message expired".to_owned();
        let own = Outcome { reply: String::new(), reason, ..outcome };
        let text = String::from_utf8(compose(&notice(&envelope, &own, ORIGINAL))).unwrap();
        assert!(text.contains("Diagnostic-Code: X-Convoy; message expired\r\n"), "{text}");
    }

    #[test]
    fn a_bounce_processor_can_tell_a_refusal_of_the_sender() {
        for stage in [Stage::Session, Stage::Recipient] {
            let (envelope, outcome) = (envelope(), outcome().at(stage));
            let dsn = compose(&notice(&envelope, &outcome, ORIGINAL));
            assert_eq!(report::read_with_stages(&dsn).1, [stage]);
        }
    }

    #[test]
    fn the_body_is_returned_only_when_asked_for() {
        let outcome = outcome();
        let mut envelope = envelope();
        let short = compose(&notice(&envelope, &outcome, ORIGINAL));
        assert!(!String::from_utf8_lossy(&short).contains("secret text"));
        envelope.ret = Some(Ret::Full);
        let full = compose(&notice(&envelope, &outcome, ORIGINAL));
        assert!(String::from_utf8_lossy(&full).contains("message/rfc822\r\n\r\nMessage-ID"));
        assert!(String::from_utf8_lossy(&full).contains("secret text"));
        envelope.require_tls = RequireTls::Required;
        let protected = compose(&notice(&envelope, &outcome, ORIGINAL));
        assert!(!String::from_utf8_lossy(&protected).contains("secret text"));
    }

    #[test]
    fn a_plain_text_dsn_has_a_single_part() {
        let (envelope, outcome) = (envelope(), outcome());
        let dsn = Dsn { is_plain: true, ..notice(&envelope, &outcome, ORIGINAL) };
        let text = String::from_utf8(compose(&dsn)).unwrap();
        for part in [
            "Content-Type: text/plain;",
            "550 5.1.1 no such",
            "\r\n\r\nMessage-ID: <1@example.com>",
        ] {
            assert!(text.contains(part), "no {part:?} in\n{text}");
        }
        assert!(!text.contains("multipart") && !text.contains("--=_"), "{text}");
        assert!(!text.contains("secret text"));
    }

    #[test]
    fn templates_apply_only_to_failure_dsns() {
        let (envelope, outcome) = (envelope(), outcome());
        let wording = DsnTemplates {
            from: Some("Mail at ${hostname} <post@example.com>"),
            subject: Some("Nicht zugestellt für ${recipient}: ${subject}"),
            body: Some("Sorry, ${originator}.\n\n${response}\n"),
            ..DsnTemplates::default()
        };
        let mut dsn = Dsn { wording, ..notice(&envelope, &outcome, ORIGINAL) };
        let text = String::from_utf8(compose(&dsn)).unwrap();
        let read = report::read(text.as_bytes());
        assert!(matches!(read, ParsedReport::Delivery(_)), "the DSN must remain machine-readable");
        for part in [
            "From: Mail at mta.example.com <post@example.com>\r\n",
            "Subject: =?utf-8?",
            "\r\n\r\nSorry, sender@example.com.\r\n\r\n550 5.1.1 no such  Injected: user\r\n",
        ] {
            assert!(text.contains(part), "no {part:?} in\n{text}");
        }
        assert!(!text.contains("This is the mail system") && !text.contains("\r\nInjected:"));
        dsn.kind = Kind::Delay;
        assert!(String::from_utf8_lossy(&compose(&dsn)).contains("Subject: Delivery delayed"));
    }

    #[test]
    fn every_template_variable_has_a_value() {
        let (envelope, outcome) = (envelope(), outcome());
        let known = template_variables(&notice(&envelope, &outcome, ORIGINAL));
        assert_eq!(known.map(|(name, _)| name), TEMPLATE_NAMES);
    }

    #[test]
    fn subjects_are_truncated_and_folded_or_encoded() {
        assert_eq!(format_subject("short"), "short");
        let long = format_subject(&"word ".repeat(100));
        assert!(long.lines().all(|line| line.len() <= 78) && long.contains("\r\n "), "{long}");
        assert_eq!(long.replace("\r\n ", "").len(), HEADER_CHARS_MAX);
        for text in ["ü".repeat(60), "für alle".repeat(20)] {
            let words = format_subject(&text);
            assert!(words.is_ascii() && words.lines().all(|line| line.len() <= 78), "{words}");
            assert_eq!(decode_subject(&words), text);
        }
    }

    #[test]
    fn encoded_words_are_decoded_and_other_text_is_kept() {
        for (subject, expected) in [
            ("", ""),
            ("plain  =? text", "plain  =? text"),
            ("Re: =?iso-8859-1?q?J=F6rg_=3F?= here", "Re: Jörg ? here"),
            ("=?utf-8?B?w7w=?=  =?utf-8?B?w7w=?= b", "üü b"),
        ] {
            assert_eq!(decode_subject(subject), expected);
        }
    }

    #[test]
    fn display_names_from_templates_are_quoted_or_encoded() {
        for (value, expected) in [
            ("post@example.com", "post@example.com"),
            ("Mail at mx.example <post@a.example>", "Mail at mx.example <post@a.example>"),
            ("\"The Post\" <post@a.example>", "\"The Post\" <post@a.example>"),
            ("x@b.example, y <post@a.example>", "\"x@b.example, y\" <post@a.example>"),
            ("Jörg <post@a.example>", "=?utf-8?B?SsO2cmc=?= <post@a.example>"),
        ] {
            assert_eq!(sanitize_from(value.to_owned()), expected);
        }
    }

    #[test]
    fn parts_are_closed_and_lines_end_with_crlf() {
        let (envelope, outcome) = (envelope(), outcome());
        let text = compose(&notice(&envelope, &outcome, ORIGINAL));
        let boundary = format!("--=_{}", MessageId(9));
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.matches(&boundary).count(), 4);
        assert!(text.ends_with(&format!("{boundary}--\r\n")));
        assert_eq!(text.matches('\n').count(), text.matches("\r\n").count());
    }

    /// The type and transfer encoding of a DSN and of each of its parts.
    fn labels(text: &[u8]) -> Vec<String> {
        let message = MessageParser::new().parse(text).unwrap();
        let label = |part: mail_parser::MessagePart<'_>| {
            let kind = part.content_type().unwrap();
            let detail = kind.attribute("report-type").or_else(|| kind.attribute("charset"));
            let words = [kind.subtype(), detail, part.content_transfer_encoding()];
            words.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        message.root().parts().map(label).collect()
    }

    #[test]
    fn the_smtputf8_flag_does_not_change_the_types() {
        let (envelope, outcome) = (Envelope { smtputf8: true, ..envelope() }, outcome());
        let text = compose(&notice(&envelope, &outcome, ORIGINAL));
        let expected =
            ["report delivery-status", "plain us-ascii", "delivery-status", "rfc822-headers"];
        assert_eq!(labels(&text), expected);
    }

    #[test]
    fn an_8bit_reply_leaves_the_status_part_7bit() {
        let envelope = Envelope { envid: Some("\u{fc}".to_owned()), ..envelope() };
        let outcome = Outcome { reply: "550 f\u{fc}r\0\u{1b}x".to_owned(), ..outcome() };
        let text = compose(&notice(&envelope, &outcome, ORIGINAL));
        let expected = ["report delivery-status 8bit", "plain utf-8 8bit", "delivery-status"];
        assert_eq!(labels(&text)[..3], expected);
        let text = String::from_utf8(text).unwrap();
        let (words, status) = text.split_once("message/delivery-status").unwrap();
        assert!(words.contains("550 f\u{fc}r  x") && status.contains("smtp; 550 f?r  x"), "{text}");
        assert!(status.is_ascii());
    }

    #[test]
    fn an_international_recipient_makes_the_status_part_global() {
        let (mut envelope, outcome) = (envelope(), outcome());
        envelope.recipients[0].address = address("j\u{f6}rg@example.org");
        envelope.sender = ReversePath::Address(address("a@b\u{fc}cher.example"));
        let text = compose(&notice(&envelope, &outcome, ORIGINAL));
        let labels = labels(&text);
        assert_eq!(labels[0], "report global-delivery-status 8bit");
        assert_eq!(labels[2..], ["global-delivery-status 8bit", "rfc822-headers"]);
        assert!(Headers::parse(&text).section().is_ascii());
        let ParsedReport::Delivery(report) = report::read(&text) else { panic!("no report") };
        assert_eq!(report.recipients[0].recipient, "j\u{f6}rg@example.org");
    }

    #[test]
    fn the_returned_bytes_decide_the_type_of_the_last_part() {
        let utf8 = "Message-ID: <\u{fc}@a.example>\r\n\r\nx\r\n".as_bytes();
        let (latin1, body) = (b"Subject: \xfc\r\n\r\nx\r\n", b"Subject: u\r\n\r\n\xfc\r\n");
        for (original, ret, expected) in [
            (utf8, Ret::Headers, "global-headers 8bit"),
            (utf8, Ret::Full, "global 8bit"),
            (latin1, Ret::Headers, "rfc822-headers quoted-printable"),
            (latin1, Ret::Full, "rfc822"),
            (body, Ret::Headers, "rfc822-headers"),
            (body, Ret::Full, "rfc822 8bit"),
        ] {
            let envelope = Envelope { ret: Some(ret), ..envelope() };
            let text = compose(&notice(&envelope, &outcome(), original));
            assert_eq!(labels(&text)[3], expected);
            assert_eq!(text.is_ascii(), !expected.ends_with("8bit"), "{expected}");
            assert!(Headers::parse(&text).section().is_ascii());
        }
    }

    #[test]
    fn a_dsn_has_no_long_lines() {
        let long = "x".repeat(3000);
        let plain = format!("Message-ID: <{long}@a.example>\r\n\r\n{long}\r\n");
        let signed = format!("Content-Type: multipart/signed; boundary=b\r\n{plain}");
        let reply = format!("550 {long} {}", "\u{1f600}".repeat(600));
        let outcome = Outcome { reply, ..outcome() };
        for (original, ret, is_plain) in [
            (&plain, Ret::Full, false),
            (&signed, Ret::Full, false),
            (&plain, Ret::Headers, false),
            (&plain, Ret::Headers, true),
        ] {
            let envelope = Envelope { ret: Some(ret), ..envelope() };
            let dsn = Dsn { is_plain, ..notice(&envelope, &outcome, original.as_bytes()) };
            let text = String::from_utf8(compose(&dsn)).unwrap();
            assert!(text.lines().all(|line| line.len() <= MAX_LINE_BYTES), "{text}");
            let joined = text.replace("=\r\n", "").replace("\r\n ", "");
            assert!(joined.contains(&format!("<{long}@a.example>")));
        }
    }

    #[test]
    fn the_bounce_parser_reads_a_generated_dsn() {
        let (envelope, outcome) = (envelope(), outcome());
        let text = compose(&notice(&envelope, &outcome, ORIGINAL));
        let ParsedReport::Delivery(report) = report::read(&text) else { panic!("no report") };
        assert_eq!((report.envid.as_str(), report.recipients.len()), ("env-1", 1));
        let parsed = &report.recipients[0];
        assert_eq!((parsed.action, parsed.status), (Action::Failed, outcome.status));
        assert_eq!(parsed.recipient, "user@example.org");
        assert_eq!(parsed.original_recipient, "rfc822;original@example.org");
        assert_eq!(report.original.values(&["Subject".to_owned()])[0].1, "hi");
    }
}
