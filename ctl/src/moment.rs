//! Parsing of points in time given on the command line, as an age or as a date.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

use crate::format::parse_duration;

const SYNTAX_HINT: &str =
    "write 1h for an hour ago, today, yesterday, or a date: 2026-01-31, '2026-01-31 14:30'";

/// A point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// A Unix timestamp in seconds.
    Second(i64),
    /// The beginning of a date in the format of accounting files, such as `2026-01`. It matches
    /// every time that starts with this text.
    Date(String),
}

/// Parses an age (`1h` is an hour ago), `today`, `yesterday`, a date prefix, an RFC 3339 time in
/// UTC or a Unix timestamp.
pub(crate) fn moment(text: &str) -> Result<Moment, String> {
    moment_in(text, TimeZone::system())
}

/// Like [`moment`], where `zone` decides which day is today.
fn moment_in(text: &str, zone: TimeZone) -> Result<Moment, String> {
    let wrong = || SYNTAX_HINT.to_owned();
    if matches!(text, "today" | "yesterday") {
        let today = Timestamp::now().to_zoned_datetime(zone).date();
        let day = if text == "today" { today } else { today.yesterday().map_err(|_| wrong())? };
        return Ok(Moment::Date(day.to_string()));
    }
    if let Some(time) = text.parse::<Timestamp>().ok().filter(|_| text.ends_with('Z')) {
        return Ok(Moment::Second(time.as_second()));
    }
    if text.ends_with(|c: char| c.is_ascii_alphabetic()) {
        let ago = parse_duration(text).map_err(|_| wrong())?.as_secs();
        let ago = i64::try_from(ago).map_err(|_| wrong())?;
        return Ok(Moment::Second(Timestamp::now().as_second() - ago));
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

/// The time that was `age` ago, in milliseconds since 1970; 0 if it was before then.
pub(crate) fn millis_ago(age: Duration) -> u64 {
    let time = Timestamp::now().checked_sub(age).ok();
    time.and_then(|time| time.as_millisecond().try_into().ok()).unwrap_or(0)
}

/// Parses a duration or a point in time into an age. A bare number means seconds, as in other
/// durations.
pub(crate) fn age(text: &str) -> Result<Duration, String> {
    if let Ok(age) = parse_duration(text) {
        return Ok(age);
    }
    let first = match moment(text)? {
        Moment::Second(second) => Some(second),
        Moment::Date(date) => first_second(&date, TimeZone::system()),
    };
    let ago = Timestamp::now().as_second().saturating_sub(first.ok_or(SYNTAX_HINT)?);
    u64::try_from(ago).map(Duration::from_secs).map_err(|_| "this time is in the future".to_owned())
}

/// Parses a point in time, with dates in UTC, into its start and end in milliseconds since 1970.
/// They differ for a month, a day and an hour, and are never 0.
pub(crate) fn utc_period(text: &str) -> Result<(u64, u64), String> {
    let (first, length) = match moment_in(text, TimeZone::UTC)? {
        Moment::Second(second) => (second, 0),
        Moment::Date(date) => {
            let days = |first: Date| i64::from(first.days_in_month());
            let length = match date.len() {
                7 => format!("{date}-01").parse::<Date>().map_or(0, days) * 86_400,
                10 => 86_400,
                13 => 3600,
                _ => 0,
            };
            (first_second(&date, TimeZone::UTC).ok_or(SYNTAX_HINT)?, length)
        }
    };
    let millis = |second: i64| u64::try_from(second).unwrap_or(0).saturating_mul(1000).max(1);
    Ok((millis(first), millis(first + length)))
}

/// Parses a point in time and returns its UTC day.
pub(crate) fn day(text: &str) -> Result<Date, String> {
    let day = match moment_in(text, TimeZone::UTC)? {
        Moment::Second(second) => {
            Timestamp::from_second(second).map(|at| at.to_zoned_datetime(TimeZone::UTC).date())
        }
        Moment::Date(date) => date.parse(),
    };
    day.map_err(|_| SYNTAX_HINT.to_owned())
}

/// Parses a time from an accounting file into a Unix timestamp. The text is a date with a time zone
/// or, with `iso-times no`, already a timestamp.
pub(crate) fn second(text: &str) -> Option<i64> {
    if let Ok(second) = text.parse() {
        return Some(second);
    }
    Timestamp::strptime("%Y-%m-%d %H:%M:%S%z", text).ok().map(Timestamp::as_second)
}

/// The first second covered by a date prefix, in `zone` unless the text has a time zone.
fn first_second(date: &str, zone: TimeZone) -> Option<i64> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_an_age_a_date_or_a_timestamp() {
        let date = |text: &str| Some(Moment::Date(text.to_owned()));
        for (text, expected) in [
            ("2026-01-31", date("2026-01-31")),
            ("2026-01-31T14:30", date("2026-01-31 14:30")),
            ("2026", date("2026")),
            ("2026-3-5 9:05", date("2026-03-05 09:05")),
            ("20260305", date("2026-03-05")),
            ("05-03-2026", None),
            ("1768046400", Some(Moment::Second(1_768_046_400))),
            ("31.01.2026", None),
            ("2026-01-10T12:00:00Z", Some(Moment::Second(1_768_046_400))),
            ("tomorrow", None),
            ("1h30", None),
            ("h", None),
            ("", None),
        ] {
            assert_eq!(moment(text).ok(), expected, "{text}");
        }
        let now = Timestamp::now().as_second();
        let Ok(Moment::Second(then)) = moment("1h30m") else {
            panic!("an age should parse to a timestamp")
        };
        assert!((0..60).contains(&(then + 5400 - now)), "{then}");
    }

    #[test]
    fn an_age_can_be_given_as_a_date() {
        for (text, expected) in [("300", Some(300)), ("4d12h", Some(388_800)), ("soon", None)] {
            assert_eq!(age(text).ok().map(|age| age.as_secs()), expected, "{text}");
        }
        let [later, earlier] = ["2020-02", "2020-01-31"].map(|date| age(date).unwrap().as_secs());
        assert!((86_400..86_460).contains(&(earlier - later)), "{earlier} {later}");
        assert_eq!(first_second("2020-01-31 14:30:00+0100", TimeZone::UTC), Some(1_580_477_400));
        for vague in ["2020-1", "2020-01-3", "2020-01-31 1", "2999-01-31"] {
            assert!(age(vague).is_err(), "{vague}");
        }
    }

    #[test]
    fn a_date_is_a_whole_period_and_an_age_is_not() {
        assert_eq!(utc_period("1970-01-02"), Ok((86_400_000, 172_800_000)));
        for (text, hours) in [("yesterday", 24), ("today", 24), ("2024-02", 29 * 24), ("1h", 0)] {
            let (start, end) = utc_period(text).unwrap();
            assert_eq!(end - start, hours * 3_600_000, "{text}");
        }
        assert!(age("yesterday").unwrap() > age("today").unwrap());
    }

    #[test]
    fn days_are_in_utc() {
        assert_eq!(day("2026-11-24"), Ok(Date::constant(2026, 11, 24)));
        assert_eq!(day("1768046400"), Ok(Date::constant(2026, 1, 10)));
        assert!(day("1d").is_ok() && day("2026-11").is_err());
    }
}
