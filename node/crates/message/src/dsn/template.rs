//! Notices of failure in the operator's words: names in `${}` give way to what is known.

use std::time::Duration;

/// `dsn-failed-…`; what is none is said in our own words.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wording<'a> {
    /// `From:`.
    pub from: Option<&'a str>,
    /// `Subject:`.
    pub subject: Option<&'a str>,
    /// The text for people.
    pub body: Option<&'a str>,
    /// How long mail waits after the first failure.
    pub retry_after: Duration,
    /// How long mail waits at most.
    pub bounce_after: Duration,
}

/// The names in `${}` that give way to something, in any case of letters.
pub const TEMPLATE_NAMES: [&str; 9] = [
    "hostname",
    "originator",
    "recipient",
    "subject",
    "retryAfter",
    "bounceAfter",
    "date",
    "timeQueued",
    "response",
];

/// A name and its value, which is one line.
pub(super) type Fact = (&'static str, String);

/// The template with values in place of names. Names that nobody knows stay.
pub(super) fn fill(template: &str, facts: &[Fact]) -> String {
    let mut filled = String::with_capacity(template.len() + 256);
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        filled += before;
        let known = after.split_once('}').and_then(|(name, behind)| {
            let fact = facts.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
            Some((fact.1.as_str(), behind))
        });
        let (value, behind) = known.unwrap_or(("${", after));
        filled += value;
        rest = behind;
    }
    filled + rest
}

/// As configurations write it: `4d12h`, `90s`.
pub(super) fn period(length: Duration) -> String {
    let mut left_s = length.as_secs();
    let mut text = String::new();
    for (unit, seconds) in [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)] {
        if left_s >= seconds {
            text += &format!("{}{unit}", left_s / seconds);
            left_s %= seconds;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_give_way_to_values() {
        let facts = [("hostname", "mx.example".to_owned()), ("subject", "${hostname}".to_owned())];
        for (template, expected) in [
            ("", ""),
            ("no names", "no names"),
            ("at ${hostname}, ${HostName}.", "at mx.example, mx.example."),
            ("${subject}", "${hostname}"),
            ("${unknown} ${hostname}", "${unknown} mx.example"),
            ("$5 ${ ${hostname", "$5 ${ ${hostname"),
            ("${${hostname}}", "${mx.example}"),
        ] {
            assert_eq!(fill(template, &facts), expected, "{template}");
        }
    }

    #[test]
    fn periods_are_written_as_in_configurations() {
        for (seconds, expected) in [(0, "0s"), (90, "1m30s"), (600, "10m"), (388_800, "4d12h")] {
            assert_eq!(period(Duration::from_secs(seconds)), expected);
        }
    }
}
