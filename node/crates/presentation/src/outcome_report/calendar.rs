//! Minutes, hours, days, weeks and months in a time zone. Times are milliseconds since 1970, and
//! saturate there and at [`LATEST_MS`].

use jiff::civil::Date;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

use crate::moment::{Moment, first_second, moment_at};

pub(super) const MINUTE_MS: u64 = 60_000;
/// The year 3000.
const LATEST_MS: u64 = 32_503_680_000_000;
/// No time zone is further from UTC.
const MAX_OFFSET_S: i32 = 14 * 3600;
const WEEKDAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// A unit of the calendar. A week begins on Monday.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Minute,
    Hour,
    Day,
    Week,
    Month,
}

impl Unit {
    pub(super) const ALL: [Self; 5] =
        [Self::Minute, Self::Hour, Self::Day, Self::Week, Self::Month];

    pub(super) const fn name(self) -> &'static str {
        ["minute", "hour", "day", "week", "month"][self as usize]
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| unit.name() == name)
    }

    /// The length without a change of the clocks; for a month, the longest.
    pub(super) const fn length_ms(self) -> u64 {
        [1, 60, 1440, 7 * 1440, 31 * 1440][self as usize] * MINUTE_MS
    }

    fn span(self, count: u64) -> Option<Span> {
        let (span, count) = (Span::new(), i64::try_from(count).ok()?);
        match self {
            Self::Minute => span.try_minutes(count).ok(),
            Self::Hour => span.try_hours(count).ok(),
            Self::Day => span.try_days(count).ok(),
            Self::Week => span.try_weeks(count).ok(),
            Self::Month => span.try_months(count).ok(),
        }
    }
}

/// What a time in a question stands for: a whole unit, or without one, an instant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) start_ms: u64,
    pub(super) unit: Option<Unit>,
}

#[derive(Clone, Debug)]
pub(super) struct Calendar(TimeZone);

fn saturated(at_ms: i64) -> u64 {
    u64::try_from(at_ms).unwrap_or(0).min(LATEST_MS)
}

impl Calendar {
    pub(super) const fn utc() -> Self {
        Self(TimeZone::UTC)
    }

    pub(super) fn new(zone: &str) -> Result<Self, String> {
        let found = match zone {
            "" | "UTC" => Ok(TimeZone::UTC),
            "local" => Ok(TimeZone::system()),
            _ if zone.starts_with(['+', '-']) => DateTimeParser::new().parse_time_zone(zone),
            // In a URL, an unescaped `+` becomes a space.
            _ if zone.trim_start().starts_with(|c: char| c.is_ascii_digit()) => {
                return Self::new(&format!("+{}", zone.trim_start()));
            }
            _ => TimeZone::get(&zone.replace(' ', "+")),
        };
        let exists = |it: &Self| it.at(0).offset().seconds().abs() <= MAX_OFFSET_S;
        found.ok().map(Self).filter(exists).ok_or_else(|| {
            format!(
                "unknown time zone {zone:?}: write, for example, Europe/Berlin, +05:45 or local"
            )
        })
    }

    pub(super) fn at(&self, at_ms: u64) -> ZonedDateTime {
        let at = Timestamp::from_millisecond(at_ms.min(LATEST_MS).cast_signed());
        at.unwrap_or(Timestamp::UNIX_EPOCH).to_zoned_datetime(self.0.clone())
    }

    fn midnight(&self, date: Date) -> u64 {
        let start = date.to_zoned_datetime(self.0.clone());
        start.map_or(0, |start| saturated(start.timestamp().as_millisecond()))
    }

    /// The start of the unit that contains a time.
    pub(super) fn floor(&self, unit: Unit, at_ms: u64) -> u64 {
        let at = self.at(at_ms);
        match unit {
            Unit::Minute | Unit::Hour => {
                let local_ms = at_ms.saturating_add_signed(i64::from(at.offset().seconds()) * 1000);
                at_ms.saturating_sub(local_ms % unit.length_ms())
            }
            Unit::Day => self.midnight(at.date()),
            Unit::Week => self.latest_weekday(0, at.date()),
            Unit::Month => self.midnight(at.date().first_of_month()),
        }
    }

    /// The start of the last such day, which may be `today`. Monday is 0.
    fn latest_weekday(&self, weekday: i8, today: Date) -> u64 {
        let days = (today.weekday().to_monday_zero_offset() - weekday).rem_euclid(7);
        self.midnight(today.checked_sub(Span::new().days(days)).unwrap_or(today))
    }

    /// The end of the unit that contains a time.
    pub(super) fn next(&self, unit: Unit, at_ms: u64) -> u64 {
        let (start_ms, length_ms) = (self.floor(unit, at_ms), unit.length_ms());
        match unit {
            Unit::Minute | Unit::Hour => start_ms + length_ms,
            Unit::Day | Unit::Week | Unit::Month => self.floor(unit, start_ms + length_ms * 3 / 2),
        }
    }

    /// The same time `count` units earlier. A day that a month lacks becomes that month's end.
    pub(super) fn back(&self, unit: Unit, count: u64, at_ms: u64) -> u64 {
        let at = self.at(at_ms);
        let Some(then) = unit.span(count).and_then(|span| at.checked_sub(span).ok()) else {
            return 0;
        };
        let then_ms = saturated(then.timestamp().as_millisecond());
        let lacks_day = unit == Unit::Month && then.day() != at.day() && then_ms > 0;
        if lacks_day { self.next(unit, then_ms) } else { then_ms }
    }

    pub(super) fn end(&self, period: Period) -> u64 {
        period.unit.map_or(period.start_ms, |unit| self.next(unit, period.start_ms))
    }

    /// Parses any time of a question.
    pub(super) fn period(&self, text: &str, now_ms: u64) -> Result<Period, String> {
        let named = self.named(&text.to_ascii_lowercase(), now_ms);
        named.or_else(|| self.moment(text, now_ms)).ok_or_else(|| {
            format!(
                "{text:?} is not a time: write 1h for an hour ago, today, yesterday, tuesday, \
                 this-week, last-month, or a date: 2026-01, 2026-01-31, '2026-01-31 14:30'"
            )
        })
    }

    /// Parses a weekday, or a name such as `this-week` or `last-month`.
    fn named(&self, text: &str, now_ms: u64) -> Option<Period> {
        if let Some((weekday, _)) = (0_i8..).zip(WEEKDAYS).find(|(_, name)| *name == text) {
            let start_ms = self.latest_weekday(weekday, self.at(now_ms).date());
            return Some(Period { start_ms, unit: Some(Unit::Day) });
        }
        let (which, unit) = text.split_once(['-', ' '])?;
        let unit = Unit::parse(unit)?;
        let within_ms = match which {
            "this" => now_ms,
            "last" => self.floor(unit, now_ms).saturating_sub(1),
            _ => return None,
        };
        Some(Period { start_ms: self.floor(unit, within_ms), unit: Some(unit) })
    }

    /// Parses an RFC 3339 time or a [`Moment`].
    pub(super) fn moment(&self, text: &str, now_ms: u64) -> Option<Period> {
        let from_url = text.replace(' ', "+");
        if let Ok(at) = text.parse::<Timestamp>().or_else(|_| from_url.parse::<Timestamp>()) {
            return Some(Period { start_ms: saturated(at.as_millisecond()), unit: None });
        }
        let (second, unit) = match moment_at(text, &self.at(now_ms)).ok()? {
            Moment::Second(second) => (second, None),
            Moment::Date(date) => {
                let unit = match date.len() {
                    7 => Some(Unit::Month),
                    10 => Some(Unit::Day),
                    13 => Some(Unit::Hour),
                    _ => None,
                };
                (first_second(&date, self.0.clone())?, unit)
            }
        };
        Some(Period { start_ms: saturated(second.saturating_mul(1000)), unit })
    }
}
