//! Parses the values of a tenant's settings.

use clap::ValueEnum;
use convoy_proto::objects::Rate;

use crate::error::Error;

/// The value that removes a limit.
pub(super) const UNLIMITED: &str = "unlimited";
/// The list that allows everything.
pub(super) const ALL: &str = "*";
/// Stands for an empty list, which allows what no other tenant has.
pub(super) const UNASSIGNED: &str = "unassigned";
/// Stands for an empty list of content filters.
pub(super) const NO_FILTERS: &str = "none";

/// The seconds and the spellings of each period. The first spelling is the one that is printed.
const PERIODS: [(u64, &[&str]); 4] = [
    (1, &["s", "sec", "second"]),
    (60, &["m", "min", "minute"]),
    (3600, &["h", "hr", "hour"]),
    (86_400, &["d", "day"]),
];

/// Rates that all apply; empty for no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RateList(pub(super) Vec<Rate>);

/// A limit; `None` for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit(pub(super) Option<u64>);

/// A tenant's own value for a directive.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Override {
    Yes,
    No,
    Default,
}

impl Override {
    pub(crate) const fn value(self) -> Option<bool> {
        match self {
            Self::Yes => Some(true),
            Self::No => Some(false),
            Self::Default => None,
        }
    }
}

/// The value of a setting that is on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum YesNo {
    Yes,
    No,
}

/// The word for the value of an [`Override`].
pub(crate) fn choice(choice: Option<bool>) -> String {
    choice.map_or("default", |on| if on { "yes" } else { "no" }).to_owned()
}

/// A bounce domain. An empty one is refused, as in [`item`].
pub(crate) fn domain(text: &str) -> Result<String, String> {
    item(text).map_err(|_| "a domain is missing; 'none' removes all".to_owned())
}

/// An item of a list. An empty one is refused, so that an unset shell variable cannot lift a
/// restriction.
pub(crate) fn item(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err(format!("a name is missing; '{ALL}' allows all")),
        name => Ok(name.to_owned()),
    }
}

/// The name of a content filter. An empty one is refused, as in [`item`].
pub(crate) fn filter(text: &str) -> Result<String, String> {
    item(text).map_err(|_| format!("a name is missing; '{NO_FILTERS}' removes all filters"))
}

/// The stored form of a list of content filters.
pub(super) fn filters(names: &[String]) -> Result<Vec<String>, Error> {
    match names {
        [only] if only == NO_FILTERS => Ok(Vec::new()),
        _ if names.iter().any(|name| name == NO_FILTERS) => Err(Error::Local(format!(
            "'{NO_FILTERS}' removes all filters, so it must be the only item of its list"
        ))),
        _ => Ok(names.to_vec()),
    }
}

/// The stored form of a list of allowed names, which is empty if all are allowed.
pub(super) fn allowed(items: &[String]) -> Result<Vec<String>, Error> {
    match items {
        [only] if only == UNASSIGNED => Ok(Vec::new()),
        [_] => Ok(items.to_vec()),
        _ if items.iter().any(|item| item == ALL) => Err(Error::Local(format!(
            "'{ALL}' allows all, so it must be the only item of its list"
        ))),
        _ => Ok(items.to_vec()),
    }
}

pub(crate) fn rates(text: &str) -> Result<RateList, String> {
    if is_unlimited(text) {
        return Ok(RateList(Vec::new()));
    }
    let rates = text.split(',').map(rate).collect::<Option<_>>();
    rates.map(RateList).ok_or_else(|| format!("expected 100/s, 100/m, 100/h, 100/d or {UNLIMITED}"))
}

pub(crate) fn rate(text: &str) -> Option<Rate> {
    let (count, period) = text.split_once('/')?;
    let period = period.trim().to_ascii_lowercase();
    let (period_seconds, _) = PERIODS.iter().find(|(_, names)| names.contains(&period.as_str()))?;
    Some(Rate { count: count.trim().parse().ok()?, period_seconds: *period_seconds })
}

/// Formats a rate as [`rates`] reads it.
pub(super) fn rate_text(rate: &Rate) -> String {
    match PERIODS.iter().find(|(seconds, _)| *seconds == rate.period_seconds) {
        Some((_, names)) => format!("{}/{}", rate.count, names[0]),
        None => format!("{}/{}s", rate.count, rate.period_seconds),
    }
}

pub(crate) fn count(text: &str) -> Result<Limit, String> {
    if is_unlimited(text) {
        return Ok(Limit(None));
    }
    let number = text.trim().parse().map_err(|_| format!("expected a number or {UNLIMITED}"))?;
    Ok(Limit(Some(number)))
}

/// Parses a size. As in the configuration, the units are powers of 1,024.
pub(crate) fn size(text: &str) -> Result<Limit, String> {
    if is_unlimited(text) {
        return Ok(Limit(None));
    }
    let text = text.trim().to_ascii_lowercase();
    let (digits, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let shift = match unit.trim_start() {
        "" | "b" => Some(0),
        "k" | "kb" | "kib" => Some(10),
        "m" | "mb" | "mib" => Some(20),
        "g" | "gb" | "gib" => Some(30),
        "t" | "tb" | "tib" => Some(40),
        _ => None,
    };
    let bytes = shift.and_then(|shift| digits.parse::<u64>().ok()?.checked_mul(1 << shift));
    let expected = || format!("expected a whole number with K, M, G or T, or {UNLIMITED}");
    bytes.map(|bytes| Limit(Some(bytes))).ok_or_else(expected)
}

fn is_unlimited(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case(UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_in_their_usual_spellings() {
        let read = rates("5/s, 100/Min,2000 / hour,9/day").unwrap();
        let texts: Vec<_> = read.0.iter().map(rate_text).collect();
        assert_eq!(texts, ["5/s", "100/m", "2000/h", "9/d"]);
        assert_eq!(rates("Unlimited"), Ok(RateList(Vec::new())));
        for bad in ["", "5", "5/week", "-1/s", "1,000/h"] {
            assert!(rates(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_have_binary_units() {
        for (text, bytes) in [("0", 0), ("512", 512), ("2k", 2048), ("10 GB", 10 << 30)] {
            assert_eq!(size(text), Ok(Limit(Some(bytes))), "{text}");
        }
        for bad in ["", "G", "1.5G", "1x", "99999999999T"] {
            assert!(size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_an_explicit_asterisk_allows_everything() {
        assert!(item(" ").is_err());
        assert_eq!(allowed(&["*".to_owned()]).unwrap(), ["*"]);
        assert!(allowed(&["unassigned".to_owned()]).unwrap().is_empty());
        assert!(allowed(&["*".to_owned(), "a.example".to_owned()]).is_err());
    }
}
