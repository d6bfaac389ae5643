//! Templates for failure DSNs: expansion of `${name}` variables in the operator's text.

use std::time::Duration;

/// The operator's templates (`dsn-failed-…`). Where one is `None`, the built-in text is used.
#[derive(Clone, Copy, Debug, Default)]
pub struct DsnTemplates<'a> {
    /// Template for the `From:` field.
    pub from: Option<&'a str>,
    /// Template for the `Subject:` field.
    pub subject: Option<&'a str>,
    /// Template for the human-readable text.
    pub body: Option<&'a str>,
    /// The retry interval after the first failure.
    pub retry_after: Duration,
    /// The maximum time that a message stays queued.
    pub bounce_after: Duration,
}

/// The variables that a template may use in `${}`. Names are case-insensitive.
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

/// A template variable and its single-line value.
pub(super) type Variable = (&'static str, String);

/// Replaces the variables in a template with their values. Unknown variables are left as they are.
pub(super) fn fill(template: &str, variables: &[Variable]) -> String {
    let mut filled = String::with_capacity(template.len() + 256);
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        filled += before;
        let known = after.split_once('}').and_then(|(name, tail)| {
            let variable = variables.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
            Some((variable.1.as_str(), tail))
        });
        let (value, tail) = known.unwrap_or(("${", after));
        filled += value;
        rest = tail;
    }
    filled + rest
}

/// Formats a duration in configuration syntax, such as `4d12h` or `90s`.
pub(super) fn format_duration(length: Duration) -> String {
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
    fn variables_are_replaced_with_values() {
        let variables =
            [("hostname", "mx.example".to_owned()), ("subject", "${hostname}".to_owned())];
        for (template, expected) in [
            ("", ""),
            ("no names", "no names"),
            ("at ${hostname}, ${HostName}.", "at mx.example, mx.example."),
            ("${subject}", "${hostname}"),
            ("${unknown} ${hostname}", "${unknown} mx.example"),
            ("$5 ${ ${hostname", "$5 ${ ${hostname"),
            ("${${hostname}}", "${mx.example}"),
        ] {
            assert_eq!(fill(template, &variables), expected, "{template}");
        }
    }

    #[test]
    fn durations_are_formatted_in_configuration_syntax() {
        for (seconds, expected) in [(0, "0s"), (90, "1m30s"), (600, "10m"), (388_800, "4d12h")] {
            assert_eq!(format_duration(Duration::from_secs(seconds)), expected);
        }
    }
}
