//! The text forms of a suppression entry, of its times and of its list.

use std::fmt::Write as _;

use convoy_proto::csv_cell;
use convoy_proto::objects::{SelectedEntry, Suppression};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::commands::acct::csv_reader::dates::{self, Reading};
use crate::format::{parse_duration, plain, time, time_zoned};
use crate::moment::{millis_ago, second};
use crate::table::{Align, Table};

pub(super) const CSV_HEADER: &str = "address,reason,source,created,expires,allowsTransactional\n";

/// A Unix timestamp above this is in milliseconds. In seconds, it would be after the year 5000.
const MAX_SECONDS: u64 = 100_000_000_000;
/// An earlier creation time, in 1973, comes from a number that was not meant as a timestamp.
const FIRST_CREATION_MS: u64 = 100_000_000_000;

pub(super) fn data(entry: &Suppression) -> Value {
    json!({
        "address": entry.address,
        "tenant": entry.tenant,
        "reason": entry.reason,
        "source": entry.source,
        "created": time_zoned(entry.created_at),
        "expires": entry.expires_at.map(time_zoned).unwrap_or_default(),
        "allowsTransactional": entry.allows_transactional,
    })
}

pub(super) fn selected_data(selected: &SelectedEntry) -> Value {
    let mut data = selected.entry.as_ref().map_or_else(|| json!({}), data);
    data["import"] = selected.import_id.as_str().into();
    data["covered"] = selected.covered.into();
    data
}

/// Renders entries as a table; empty if there are none.
pub(super) fn table(entries: &[SelectedEntry]) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let titles = ["address", "list", "stops", "source", "created", "expires", "reason"];
    let mut table = Table::new(&titles.map(|title| (title, Align::Left)));
    for SelectedEntry { entry, import_id, covered } in entries {
        let Some(entry) = entry else { continue };
        let stops = if entry.allows_transactional { "non-transactional" } else { "all" };
        table.row([
            entry.address.clone(),
            if entry.tenant.is_empty() { "(global)" } else { &entry.tenant }.to_owned(),
            if *covered { "(covered)" } else { stops }.to_owned(),
            match (entry.source.as_str(), import_id.as_str()) {
                (source, "") => source.to_owned(),
                ("import", id) => format!("import {id}"),
                (source, id) => format!("{source}, import {id}"),
            },
            time(entry.created_at),
            entry.expires_at.map_or_else(|| "never".to_owned(), time),
            entry.reason.clone(),
        ]);
    }
    table.text()
}

/// Appends an entry as a line under [`CSV_HEADER`].
pub(super) fn push_csv(line: &mut String, entry: &Suppression) {
    // An import would take `@example.com` for a broken address.
    let whole = entry.address.starts_with('@').then(|| format!("*{}", entry.address));
    for text in [whole.as_ref().unwrap_or(&entry.address), &entry.reason, &entry.source] {
        let cell = csv_cell::escape(text.into());
        // Quotes also keep a line from being read as a comment, or split at another separator.
        let _infallible = if cell.contains([',', '"', ';', '|', '#']) {
            write!(line, "\"{}\",", cell.replace('"', "\"\""))
        } else {
            write!(line, "{cell},")
        };
    }
    for at_ms in [Some(entry.created_at), entry.expires_at] {
        let at = at_ms.and_then(|ms| Timestamp::from_second(i64::try_from(ms / 1000).ok()?).ok());
        let _infallible = at.map(|at| write!(line, "{at}"));
        line.push(',');
    }
    line.push_str(if entry.allows_transactional { "yes\n" } else { "no\n" });
}

/// Parses a point in time into milliseconds. Returns `None` if it is invalid, or if the order of
/// day and month is unclear.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    if let Ok(at) = text.parse::<Timestamp>() {
        return at.as_millisecond().try_into().ok();
    }
    let seconds = match dates::read(text) {
        Reading::Unchanged => second(text),
        Reading::Certain(date) | Reading::Decisive(_, date) => second(&date),
        Reading::Ambiguous { .. } | Reading::Invalid => None,
    };
    let number = u64::try_from(seconds?).ok()?;
    Some(if number > MAX_SECONDS { number } else { number * 1000 })
}

/// Parses the value of `--expires` into milliseconds since 1970.
pub(super) fn expiry(text: &str) -> Result<u64, String> {
    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    let duration = parse_duration(text).ok().filter(|_| text.ends_with(char::is_alphabetic));
    let after = duration.map(|time| now.saturating_add(time.as_secs().saturating_mul(1000)));
    match after.or_else(|| parse_time(text)) {
        Some(end) if end > now => Ok(end),
        Some(_) => Err("this time is in the past".to_owned()),
        None => Err("write a duration such as 30d, or a date such as 2031-01-31".to_owned()),
    }
}

/// Parses the value of `--since` or `--until` into milliseconds since 1970.
pub(super) fn creation(text: &str) -> Result<u64, String> {
    let age = parse_duration(text).ok().filter(|_| text.ends_with(char::is_alphabetic));
    let at = age.map(millis_ago).or_else(|| parse_time(text).filter(|at| *at >= FIRST_CREATION_MS));
    at.ok_or_else(|| {
        "write 1h for an hour ago, or a date: 2026-01-31, '2026-01-31 14:30'".to_owned()
    })
}

/// Describes the result of storing entries.
pub(super) fn stored(changed: u64, unchanged: u64, tenant: &str) -> String {
    let list = list_name(tenant);
    match (changed, unchanged) {
        (0, 0) => "Nothing was changed.".to_owned(),
        (0, _) => format!("Nothing was changed: {list} already has {}.", counted(unchanged)),
        (_, 0) => format!("Added {} to {list}.", counted(changed)),
        _ => format!("Added {} to {list}; it already had {unchanged}.", counted(changed)),
    }
}

pub(super) fn list_name(tenant: &str) -> String {
    match tenant {
        "" => "the global list".to_owned(),
        _ => format!("the list of tenant {}", plain(tenant)),
    }
}

pub(super) fn counted(count: u64) -> String {
    format!("{count} address{}", if count == 1 { "" } else { "es" })
}
