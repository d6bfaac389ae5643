//! Parsing and formatting of times, sizes and text for output.

use std::time::Duration;

pub(crate) use convoy_presentation::moment::parse_duration;
pub(crate) use convoy_proto::format::{age, kbytes, plain, time, time_zoned};

/// The text, or a dash in place of an empty one.
pub(crate) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

/// Formats a duration for [`parse_duration`], in the largest unit that divides it exactly.
pub(crate) fn duration(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [(604_800, 'w'), (86_400, 'd'), (3600, 'h'), (60, 'm')];
    let whole = units.into_iter().find(|(unit, _)| seconds > 0 && seconds.is_multiple_of(*unit));
    let (unit, name) = whole.unwrap_or((1, 's'));
    format!("{}{name}", seconds / unit)
}

/// Parses a node id, written as `n3` or `3`.
pub(crate) fn parse_node(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix(['n', 'N']).unwrap_or(text);
    let number = digits.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("`{text}` is not a node id: write, for example, n3"))
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Follows counts of all mail in the queues, which exceed those of `report`. It fits 80 columns.
pub(crate) const ALL_MAIL_NOTE: &str =
    "Totals include DSNs and reports, sent or received; bounced includes suppressed.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_parse_with_or_without_prefix() {
        for (text, node) in [("n3", Some(3)), ("3", Some(3)), ("n0", None), ("", None), ("x", None)]
        {
            assert_eq!(parse_node(text).ok(), node, "{text}");
        }
    }

    #[test]
    fn durations_parse_as_in_the_configuration() {
        for (text, expected) in [
            ("300", Some(300)),
            ("30s", Some(30)),
            ("4d12h", Some(4 * 86_400 + 12 * 3600)),
            ("1w", Some(604_800)),
            ("2H", Some(7200)),
            ("", None),
            ("h", None),
            ("1h30", None),
            ("5x", None),
            ("99999999999999999999s", None),
        ] {
            assert_eq!(parse_duration(text).ok().map(|d| d.as_secs()), expected, "{text}");
        }
    }

    #[test]
    fn formatted_durations_parse_back() {
        for (seconds, text) in [
            (0, "0s"),
            (61, "61s"),
            (5400, "90m"),
            (7200, "2h"),
            (388_800, "108h"),
            (604_800, "1w"),
        ] {
            let time = Duration::from_secs(seconds);
            assert_eq!(duration(time), text);
            assert_eq!(parse_duration(text), Ok(time));
        }
    }

    #[test]
    fn control_characters_in_remote_text_are_replaced() {
        assert_eq!(plain("a\u{1b}[2Jb\r\n"), "a?[2Jb??");
    }
}
