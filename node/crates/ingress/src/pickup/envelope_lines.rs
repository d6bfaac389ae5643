//! Separates the `x-sender` and `x-receiver` lines of a pickup file from its message.
//!
//! They belong at the top, but applications also write them among the other header fields. A line
//! that stayed in the message would leave its recipient without mail and show the address to the
//! others.

use std::collections::HashSet;

use convoy_config::text::DecodeError;
use convoy_message::loose_address::visible;
use convoy_smtp::server::MAX_HEADER_BYTES;
use memchr::memchr;

use super::lines::split_line;
use super::parse_error::PickupParseError;

/// The parts of a pickup file with envelope lines.
#[derive(Debug, Default)]
pub(crate) struct SplitFile<'a> {
    pub(crate) sender: Option<String>,
    /// The values of the `x-receiver` lines.
    pub(crate) receivers: Vec<String>,
    /// The other header fields, with their line endings.
    pub(crate) fields: Vec<&'a [u8]>,
    /// The rest of the file, normally from the blank line on.
    pub(crate) rest: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Sender,
    Receiver,
    /// Another `x-` field, such as `x-job`, which may stand between envelope lines.
    Extension,
    /// `Received` or `Return-Path`. The fields below it are from an earlier transmission.
    Trace,
    Other,
}

/// Splits a file. It may have up to `max_receivers` lines with recipients.
pub(crate) fn split(file: &[u8], max_receivers: usize) -> Result<SplitFile<'_>, PickupParseError> {
    let mut split = SplitFile { rest: file, ..SplitFile::default() };
    let (mut is_in_message, mut named) = (false, HashSet::new());
    loop {
        if !is_in_message {
            split.rest = skip_spacing(split.rest);
        }
        let Some((kind, field, after)) = leading_field(split.rest) else { break };
        match kind {
            Kind::Trace => break,
            Kind::Sender | Kind::Receiver if field.len() > MAX_HEADER_BYTES => {
                return Err(PickupParseError::LongEnvelopeLine(MAX_HEADER_BYTES));
            }
            Kind::Sender if split.sender.is_none() => {
                split.sender = Some(value(field, split.rest, file)?)
            }
            Kind::Sender if split.fields.is_empty() => return Err(PickupParseError::ManySenders),
            Kind::Receiver if split.receivers.len() == max_receivers => {
                return Err(PickupParseError::ManyReceivers(max_receivers));
            }
            Kind::Receiver => {
                let value = value(field, split.rest, file)?;
                // A header field that repeats an envelope line does not ask for a second copy.
                if named.insert(value.to_lowercase()) || !is_in_message {
                    split.receivers.push(value);
                }
            }
            Kind::Sender | Kind::Extension | Kind::Other => split.keep(field, split.rest, file),
        }
        is_in_message |= kind == Kind::Other;
        split.rest = after;
    }
    Ok(split)
}

impl<'a> SplitFile<'a> {
    /// Keeps `field`, which is at the start of `rest`. Adjacent fields are kept as one piece, so
    /// that memory does not grow with their number.
    fn keep(&mut self, field: &'a [u8], rest: &[u8], file: &'a [u8]) {
        let start = file.len() - rest.len();
        match self.fields.last_mut() {
            Some(last) if last.as_ptr_range().end == field.as_ptr() => {
                *last = &file[start - last.len()..start + field.len()];
            }
            _ => self.fields.push(field),
        }
    }
}

/// Skips blank lines if the fields after them include `From`, and so are the header. Otherwise the
/// blank lines end the header of a message that has no fields of its own.
fn skip_spacing(text: &[u8]) -> &[u8] {
    let mut next = text;
    while !next.is_empty() && split_line(next).0.trim_ascii().is_empty() {
        next = split_line(next).1;
    }
    if next.len() == text.len() {
        return text;
    }
    let mut rest = next;
    while let Some((_, field, after)) = leading_field(rest) {
        if name(field).is_some_and(|name| name == "from") {
            return next;
        }
        rest = after;
    }
    text
}

/// Splits off the header field at the start of `text`, with its continuation lines.
fn leading_field(text: &[u8]) -> Option<(Kind, &[u8], &[u8])> {
    let (line, mut rest) = split_line(text);
    let kind = kind_of(line)?;
    // An indented envelope line below another is a line of its own. Below any other field it is
    // folded text, which may come from a user and must not name a recipient.
    let is_envelope = |kind| matches!(kind, Some(Kind::Sender | Kind::Receiver));
    let continues = |line: &[u8]| {
        matches!(line.first(), Some(b' ' | b'\t'))
            && !line.trim_ascii().is_empty()
            && !(is_envelope(Some(kind)) && is_envelope(kind_of(line)))
    };
    while continues(split_line(rest).0) {
        rest = split_line(rest).1;
    }
    Some((kind, &text[..text.len() - rest.len()], rest))
}

fn kind_of(line: &[u8]) -> Option<Kind> {
    Some(match name(line)?.as_str() {
        "x-sender" => Kind::Sender,
        "x-receiver" => Kind::Receiver,
        "received" | "return-path" => Kind::Trace,
        name if name.starts_with("x-") => Kind::Extension,
        _ => Kind::Other,
    })
}

/// The name of the field that starts on this line, in lower case.
fn name(line: &[u8]) -> Option<String> {
    let name = String::from_utf8_lossy(&line[..memchr(b':', line)?]);
    let name = visible(&name).trim().to_ascii_lowercase();
    (!name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic())).then_some(name)
}

/// The unfolded value of a field, which is at the start of `rest` in `file`.
fn value(field: &[u8], rest: &[u8], file: &[u8]) -> Result<String, DecodeError> {
    let line = || memchr::memchr_iter(b'\n', &file[..file.len() - rest.len()]).count() as u64 + 1;
    let text = str::from_utf8(field).map_err(|_| DecodeError::NotUtf8(line()))?;
    let (_, value) = text.split_once(':').unwrap_or_default();
    Ok(visible(&value.replace(['\r', '\n'], "")).trim().to_owned())
}
