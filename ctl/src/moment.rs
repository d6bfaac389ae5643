//! Parsing of points in time given on the command line, as an age or as a date.

use std::time::Duration;

pub(crate) use convoy_presentation::moment::{Moment, second};
use convoy_presentation::moment::{SYNTAX_HINT, first_second, moment_at, parse_duration};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

fn now_in(zone: TimeZone) -> ZonedDateTime {
    Timestamp::now().to_zoned_datetime(zone)
}

/// Parses a point in time, with `today` in local time.
pub(crate) fn moment(text: &str) -> Result<Moment, String> {
    moment_at(text, &now_in(TimeZone::system()))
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

/// The start of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Since {
    age: Duration,
    is_local_date: bool,
}

impl Since {
    /// Parses the same forms as [`age`].
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let is_local_date = parse_duration(text).is_err()
            && matches!(moment(text), Ok(Moment::Date(date)) if second(&date).is_none());
        Ok(Self { age: age(text)?, is_local_date })
    }

    pub(crate) fn millis(self) -> u64 {
        millis_ago(self.age)
    }

    /// A sentence that names the time zone, if the start depends on it.
    pub(crate) fn note(self) -> Option<String> {
        let zone = now_in(TimeZone::system()).strftime("%:Q").to_string();
        self.is_local_date.then(|| format!("Dates are in local time ({zone})."))
    }
}

/// Parses a point in time and returns its UTC day.
pub(crate) fn day(text: &str) -> Result<Date, String> {
    let day = match moment_at(text, &now_in(TimeZone::UTC))? {
        Moment::Second(second) => {
            Timestamp::from_second(second).map(|at| at.to_zoned_datetime(TimeZone::UTC).date())
        }
        Moment::Date(date) => date.parse(),
    };
    day.map_err(|_| SYNTAX_HINT.to_owned())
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
    fn only_a_date_without_an_offset_depends_on_the_time_zone() {
        let has_note = |text: &str| Since::parse(text).unwrap().note().is_some();
        assert!(["today", "2020-01-31 14:30"].into_iter().all(has_note));
        assert!(!["1h", "3600", "2020-01-31 14:30:00+0100"].into_iter().any(has_note));
        assert!(age("yesterday").unwrap() > age("today").unwrap());
    }

    #[test]
    fn days_are_in_utc() {
        assert_eq!(day("2026-11-24"), Ok(Date::constant(2026, 11, 24)));
        assert_eq!(day("1768046400"), Ok(Date::constant(2026, 1, 10)));
        assert!(day("1d").is_ok() && day("2026-11").is_err());
    }
}
