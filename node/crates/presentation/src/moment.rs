//! Parsing of the times that users write: durations, ages and dates.

use std::time::Duration;

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// The error for a text that is not a [`Moment`].
pub const SYNTAX_HINT: &str =
    "write 1h for an hour ago, today, yesterday, or a date: 2026-01-31, '2026-01-31 14:30'";

/// A point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A Unix timestamp in seconds.
    Second(i64),
    /// The beginning of a date in the format of accounting files, such as `2026-01`. It matches
    /// every time that starts with this text.
    Date(String),
}

/// Parses an age (`1h` is an hour ago), `today`, `yesterday`, a date prefix, an RFC 3339 time in
/// UTC or a Unix timestamp.
///
/// # Errors
///
/// Fails with [`SYNTAX_HINT`].
pub fn moment_at(text: &str, now: &ZonedDateTime) -> Result<Moment, String> {
    let wrong = || SYNTAX_HINT.to_owned();
    if matches!(text, "today" | "yesterday") {
        let today = now.date();
        let day = if text == "today" { today } else { today.yesterday().map_err(|_| wrong())? };
        return Ok(Moment::Date(day.to_string()));
    }
    if let Some(time) = text.parse::<Timestamp>().ok().filter(|_| text.ends_with('Z')) {
        return Ok(Moment::Second(time.as_second()));
    }
    if text.ends_with(|c: char| c.is_ascii_alphabetic()) {
        let ago = parse_duration(text).map_err(|_| wrong())?.as_secs();
        let ago = i64::try_from(ago).map_err(|_| wrong())?;
        return Ok(Moment::Second(now.timestamp().as_second() - ago));
    }
    let text = text.replace('T', " ");
    let known = |c: char| c.is_ascii_digit() || matches!(c, '-' | ':' | ' ' | '+');
    let begins = text.len() >= 4 && text.starts_with(|c: char| c.is_ascii_digit());
    if !begins || !text.chars().all(known) {
        return Err(wrong());
    }
    // A short number, such as a bare year, is a date and not a timestamp.
    let second = text.parse::<i64>().ok().filter(|_| text.len() > "20260131".len());
    second.map(Moment::Second).or_else(|| date_prefix(&text).map(Moment::Date)).ok_or_else(wrong)
}

/// Returns `text` as the beginning of a date in the format of accounting files. Such dates are
/// compared as strings, so `2026-3-5` and `20260305` must become `2026-03-05`.
fn date_prefix(text: &str) -> Option<String> {
    let is_prefix = |text: &String| {
        let mut shape = text.bytes().zip("0000-00-00 00:00:00".bytes());
        shape.all(|(byte, model)| if model == b'0' { byte.is_ascii_digit() } else { byte == model })
    };
    let padded = || {
        let fields = text.split_inclusive(['-', ' ', ':']);
        let is_short = |field: &str| field.bytes().filter(u8::is_ascii_digit).count() == 1;
        fields.flat_map(|field| [if is_short(field) { "0" } else { "" }, field]).collect()
    };
    let compact = || Date::strptime("%Y%m%d", text).map(|date| date.to_string()).ok();
    Some(text.to_owned())
        .filter(is_prefix)
        .or_else(|| Some(padded()).filter(is_prefix))
        .or_else(compact)
}

/// Parses a time from an accounting file into a Unix timestamp. The text is a date with a time zone
/// or, with `iso-times no`, already a timestamp.
#[must_use]
pub fn second(text: &str) -> Option<i64> {
    if let Ok(second) = text.parse() {
        return Some(second);
    }
    Timestamp::strptime("%Y-%m-%d %H:%M:%S%z", text).ok().map(Timestamp::as_second)
}

/// The first second covered by a date prefix, in `zone` unless the text has a time zone.
#[must_use]
pub fn first_second(date: &str, zone: TimeZone) -> Option<i64> {
    const FIRST: &str = "0000-01-01 00:00:00";
    let rest = match date.len() {
        7 | 10 | 13 | 16 | 19 => &FIRST[date.len()..],
        // A complete date with a time zone.
        20.. => return second(date),
        // A prefix must end after a complete field: `2026-1` could be January or the start of
        // October.
        _ => return None,
    };
    let civil = DateTime::strptime("%Y-%m-%d %H:%M:%S", format!("{date}{rest}")).ok()?;
    let zoned = civil.to_zoned_datetime(zone).ok()?;
    Some(zoned.timestamp().as_second())
}

/// Parses a duration such as `4d12h`, `90m` or `300s`. A bare number means seconds.
///
/// # Errors
///
/// Fails with examples of valid durations.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong =
        || format!("`{text}` is not a duration: write, for example, 30s, 15m, 12h or 4d12h");
    let mut total: u64 = 0;
    let mut number: Option<u64> = None;
    for c in text.chars() {
        if let Some(digit) = c.to_digit(10) {
            let tens = number.unwrap_or(0).checked_mul(10).ok_or_else(wrong)?;
            number = Some(tens.checked_add(digit.into()).ok_or_else(wrong)?);
            continue;
        }
        let unit = match c.to_ascii_lowercase() {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            'd' => 86_400,
            'w' => 604_800,
            _ => return Err(wrong()),
        };
        let part = number.take().and_then(|n| n.checked_mul(unit)).ok_or_else(wrong)?;
        total = total.checked_add(part).ok_or_else(wrong)?;
    }
    let bare = number.filter(|_| total == 0);
    match (bare, number, text.is_empty()) {
        (Some(seconds), _, _) => Ok(Duration::from_secs(seconds)),
        (None, None, false) => Ok(Duration::from_secs(total)),
        (None, _, _) => Err(wrong()),
    }
}
