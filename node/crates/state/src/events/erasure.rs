//! Erases an address from the records of the event stream, which keep their numbers.

use convoy_message::verp;
use convoy_proto::accounting::EventChunk;
use prost::Message as _;

use super::{BOUNDS_KEY, CHUNKS, CHUNKS_END, bounds, decode};
use crate::machine::{Changes, MachineError, Row, Table};
use crate::person::rows::{Owned, Rows};
use crate::person::{PLACEHOLDER, Person};

pub(crate) const RECORDS: Rows = Rows { table: CHUNKS, from: &[], to: &CHUNKS_END, erase };

/// The beginnings of the names of fields, in lower case: those with free text, and with the sender.
const FREE_TEXT: [&str; 6] = ["orcpt", "dsndiag", "envid", "userstring", "header_", "arf_"];
const SENDERS: [&str; 4] = ["orig", "header_from", "header_return-path", "arf_original-mail-from"];

/// What the tenant owns in a chunk.
pub(crate) fn owned(person: &Person, row: &Row) -> Result<Owned, MachineError> {
    let chunk: EventChunk = decode(&row.value)?;
    let mut found = Owned::default();
    for record in &chunk.records {
        found.recipients.extend(in_dsn(person, record, chunk.added_ms));
        if person.covers(field(record, "tenant"), chunk.added_ms) {
            found.recipients.extend(recipient(person, record, &split(record)));
            // A report can name any sender.
            if !is_report(record) {
                found.verp_senders.extend(person.verp_sender(field(record, "orig")));
            }
        }
    }
    Ok(found)
}

fn is_report(record: &str) -> bool {
    matches!(field(record, "type"), "rb" | "rs" | "f")
}

/// A report that came back by mail has the VERP address as its sender.
fn in_dsn(person: &Person, record: &str, at_ms: u64) -> Option<String> {
    let find = |name: &str| person.in_dsn(field(record, "tenant"), field(record, name), at_ms);
    find("rcpt").or_else(|| find("orig").filter(|_| is_report(record)))
}

fn erase(person: &Person, row: &Row, changes: &mut dyn Changes) -> Result<u64, MachineError> {
    let mut chunk: EventChunk = decode(&row.value)?;
    let size = |chunk: &EventChunk| chunk.records.iter().map(|it| it.len() as u64).sum::<u64>();
    let (old_bytes, mut count) = (size(&chunk), 0);
    for record in &mut chunk.records {
        if person.covers(field(record, "tenant"), chunk.added_ms)
            || in_dsn(person, record, chunk.added_ms).is_some()
        {
            count += u64::from(erase_record(person, record));
        }
    }
    if count > 0 {
        changes.put(CHUNKS, &row.key, &chunk.encode_to_vec());
        let mut extent = bounds(changes)?.unwrap_or_default();
        extent.bytes = (extent.bytes + size(&chunk)).saturating_sub(old_bytes);
        changes.put(Table::State, BOUNDS_KEY, &extent.encode_to_vec());
    }
    Ok(count)
}

/// Returns whether the record has changed.
fn erase_record(person: &Person, record: &mut String) -> bool {
    if !person.is_by_ownership() {
        let is_own = person.is(field(record, "rcpt"));
        return person.mask_in(record, is_own);
    }
    let mut parts = split(record);
    let is_own = recipient(person, record, &parts).is_some();
    for [_, name, _, value] in parts.as_chunks_mut::<4>().0 {
        let name = name.to_ascii_lowercase();
        let is_among = |names: &[&str]| names.iter().any(|it| name.starts_with(it));
        if is_among(&SENDERS) {
            person.mask_sender(value, is_own);
        } else if is_own && name == "rcpt" {
            PLACEHOLDER.clone_into(value);
        } else if is_own && is_among(&FREE_TEXT) {
            value.clear();
        } else if !(person.subject().by_tenant && name == "rcvsmtpuser") {
            person.mask_in(value, is_own);
        }
    }
    let old = std::mem::replace(record, parts.join("\""));
    old != *record
}

/// Splits a record at its unescaped quotes. All values are strings, so each field has four parts:
/// `{` or `,`, its name, `:` and its value.
fn split(record: &str) -> Vec<String> {
    let mut is_escaped = false;
    let is_quote = |c: char| {
        let is_quote = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_quote
    };
    record.split(is_quote).map(str::to_owned).collect()
}

/// After forwarding or redaction, a report has its recipient only in the VERP sender.
fn recipient(person: &Person, record: &str, parts: &[String]) -> Option<String> {
    let rcpt = parts.as_chunks::<4>().0.iter().find(|it| it[1].eq_ignore_ascii_case("rcpt"));
    let named = rcpt.and_then(|[.., value]| person.listed(&value.replace("\\\"", "\"")));
    if named.is_some() || !is_report(record) {
        return named;
    }
    person.listed(&verp::decode(field(record, "orig"))?)
}

/// A text field of a JSON record; empty if it has none. Quotes within values are escaped, so no
/// value can imitate a field.
fn field<'a>(record: &'a str, name: &str) -> &'a str {
    let rest = record.split_once(format!("\"{name}\":\"").as_str()).map_or("", |(_, rest)| rest);
    rest.split_once('"').map_or("", |(value, _)| value)
}
