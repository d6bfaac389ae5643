//! Per-recipient merge variables, defined with `XDFN`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use convoy_message::address::ReversePath;
use convoy_message::loose_address;

use super::template;
use crate::command::CommandError;

/// Maximum memory for the variables of one recipient.
const MAX_BYTES: usize = 64 * 1024;
/// Estimated memory overhead per variable, excluding its name and value.
const VARIABLE_BYTES: usize = 96;
/// Maximum characters in the names and ids that are stored in the envelope.
const MAX_ID_CHARS: usize = 255;
/// Maximum bytes of a `*schedule` value.
const MAX_SCHEDULE_BYTES: usize = 8 * 1024;
/// The highest part number, which is also the maximum number of parts in a message.
pub(super) const MAX_PARTS: u16 = 1000;

/// The characters that separate definitions.
const GAPS: [char; 2] = [' ', '\t'];

const USAGE: CommandError = CommandError::Usage("syntax: XDFN name=value name=\"long value\" ...");
const BAD_PARTS: CommandError = CommandError::Usage("*parts is a list like 1,3 or 1-3");

/// The variables of one recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Variables {
    /// The values, keyed by lower-case name.
    values: BTreeMap<String, String>,
    /// The original bytes of the values that are not UTF-8. They are inserted as they came.
    raw: BTreeMap<String, Vec<u8>>,
    held_bytes: usize,
    /// The parsed value of `*from`.
    sender: Option<ReversePath>,
    /// The parsed value of `*parts`, in message order. Empty means all parts.
    parts: Vec<RangeInclusive<u16>>,
}

impl Variables {
    /// Parses space-separated `name=value` pairs. A value with spaces must be in double quotes,
    /// within which `""` and `\"` stand for a quote.
    pub(super) fn parse(text: &str) -> Result<Self, CommandError> {
        let mut variables = Self::default();
        let mut rest = text.trim_start_matches(' ');
        if rest.is_empty() {
            return Err(USAGE);
        }
        while !rest.is_empty() {
            let (name, value, after) = leading_pair(rest)?;
            variables.set(name, value)?;
            rest = after;
        }
        Ok(variables)
    }

    /// Like [`Self::parse`], for a trusted client. The list may be empty, tabs count as spaces,
    /// values may be in any character set, and `*from` is read like the path of a lenient `MAIL`.
    pub(super) fn parse_lenient(bytes: &[u8], host_name: &str) -> Result<Self, CommandError> {
        if bytes.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return Err(CommandError::InvalidCharacters);
        }
        // One character per byte, so that the bytes of each value can be recovered.
        let text: String = bytes.iter().copied().map(char::from).collect();
        let mut variables = Self::default();
        let mut rest = text.trim_start_matches(GAPS);
        while !rest.is_empty() {
            let (name, value, after) = leading_pair(rest)?;
            let raw: Vec<u8> = value.chars().filter_map(|c| u8::try_from(c).ok()).collect();
            let mut value = String::from_utf8_lossy(&raw).into_owned();
            let keeps_raw = value.as_bytes() != raw;
            if keeps_raw && name.starts_with('*') {
                return Err(CommandError::InvalidCharacters);
            } else if name == "*from" {
                let sender = loose_address::parse_sender(&value, host_name);
                value = sender.map_err(CommandError::Sender)?.to_string();
            } else if name.starts_with('*') && value.contains(char::is_control) {
                return Err(CommandError::InvalidCharacters);
            }
            variables.set(name.clone(), value)?;
            if keeps_raw {
                variables.insert_raw(name, raw);
            }
            rest = after;
        }
        Ok(variables)
    }

    /// Builds variables from name and value pairs instead of an `XDFN` command. Names must be in
    /// lower case.
    ///
    /// # Errors
    ///
    /// Fails if a reserved variable has an invalid value, or if the variables take too much memory.
    pub fn of<'a>(
        given: impl IntoIterator<Item = (&'a str, String)>,
    ) -> Result<Self, CommandError> {
        let mut variables = Self::default();
        for (name, value) in given {
            variables.set(name.to_owned(), value)?;
        }
        let too_long = CommandError::Usage("a recipient has too much text of its own");
        if variables.held_bytes > MAX_BYTES { Err(too_long) } else { Ok(variables) }
    }

    fn set(&mut self, name: String, value: String) -> Result<(), CommandError> {
        match name.as_str() {
            "*from" => {
                self.sender = Some(ReversePath::parse(&value).map_err(CommandError::Sender)?);
            }
            "*parts" => self.parts = selection(&value).ok_or(BAD_PARTS)?,
            "*priority" => {
                let number = value.parse().ok().filter(|number| (1..=100_u8).contains(number));
                number.ok_or(CommandError::Usage("*priority is a number from 1 to 100"))?;
            }
            "*vmta" | "*jobid" | "*envid" | "*subaccountid" | "*custommessageid"
                if value.chars().count() <= MAX_ID_CHARS => {}
            "*to" | "*date" => return Err(CommandError::Usage("*to and *date cannot be set")),
            // The schedule is parsed later, but before any message of the merge is stored.
            "*schedule" if value.len() <= MAX_SCHEDULE_BYTES => {}
            reserved if reserved.starts_with('*') => {
                return Err(CommandError::Usage("reserved variable unknown or too long"));
            }
            _ => {}
        }
        self.insert(name, value);
        Ok(())
    }

    fn insert(&mut self, name: String, value: String) {
        let (name_bytes, value_bytes) = (name.len(), value.len());
        self.held_bytes += value_bytes;
        self.held_bytes -= self.raw.remove(&name).map_or(0, |raw| raw.len() + VARIABLE_BYTES);
        match self.values.insert(name, value) {
            Some(earlier) => self.held_bytes -= earlier.len(),
            None => self.held_bytes += name_bytes + VARIABLE_BYTES,
        }
    }

    fn insert_raw(&mut self, name: String, raw: Vec<u8>) {
        self.held_bytes += raw.len() + VARIABLE_BYTES;
        self.raw.insert(name, raw);
    }

    /// The original bytes of a value that is not UTF-8. `name` must be in lower case.
    pub(super) fn raw(&self, name: &str) -> Option<&[u8]> {
        self.raw.get(name).map(Vec::as_slice)
    }

    pub(super) fn has_raw_values(&self) -> bool {
        !self.raw.is_empty()
    }

    /// Adds the variables of another `XDFN`; a later definition replaces an earlier one. Returns
    /// false if the memory limit is exceeded.
    pub(crate) fn extend(&mut self, more: Self) -> bool {
        let Self { values, raw, held_bytes: _, sender, parts } = more;
        self.sender = sender.or_else(|| self.sender.take());
        if !parts.is_empty() {
            self.parts = parts;
        }
        values.into_iter().for_each(|(name, value)| self.insert(name, value));
        raw.into_iter().for_each(|(name, raw)| self.insert_raw(name, raw));
        self.held_bytes <= MAX_BYTES
    }

    /// The approximate memory usage in bytes.
    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The value of a variable. `name` must be in lower case.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Iterates over all variables, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(super) const fn sender(&self) -> Option<&ReversePath> {
        self.sender.as_ref()
    }

    pub(super) fn parts(&self) -> &[RangeInclusive<u16>] {
        &self.parts
    }
}

/// Splits off the definition at the start of `text`. Returns the name in lower case, the value and
/// the text from the next definition on.
fn leading_pair(text: &str) -> Result<(String, String, &str), CommandError> {
    let (name, after) = text.split_once('=').ok_or(USAGE)?;
    if !template::is_name(name) {
        return Err(CommandError::Usage("bad name of a variable"));
    }
    let (value, after) = leading_value(after).ok_or(USAGE)?;
    Ok((name.to_ascii_lowercase(), value, after.trim_start_matches(GAPS)))
}

/// Splits off the value at the start of `text`, and returns it with the remainder.
fn leading_value(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let (value, after) = text.split_at(text.find(GAPS).unwrap_or(text.len()));
        return Some((value.to_owned(), after));
    };
    let mut value = String::new();
    loop {
        let (before, after) = rest.split_once('"')?;
        if let Some(before) = before.strip_suffix('\\') {
            value.push_str(before);
            rest = after;
        } else {
            value.push_str(before);
            match after.strip_prefix('"') {
                Some(more) => rest = more,
                None => {
                    return (after.is_empty() || after.starts_with(GAPS)).then_some((value, after));
                }
            }
        }
        value.push('"');
    }
}

/// Parses a part selection such as `1,3,2`, `1-3`, or a combination of both forms.
fn selection(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let number = |text: &str| {
        let digits = text.trim().bytes().all(|byte| byte.is_ascii_digit());
        let number = text.trim().parse().ok().filter(|_| digits)?;
        (1..=MAX_PARTS).contains(&number).then_some(number)
    };
    let mut count = 0;
    let ranges = text.split(',').map(|item| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let range = number(first)?..=number(last)?;
        count += range.len();
        (!range.is_empty() && count <= usize::from(MAX_PARTS)).then_some(range)
    });
    ranges.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_bare_words_or_quoted_strings() {
        fn check(text: &str, expected: &[(&str, &str)]) {
            let variables = Variables::parse(text).unwrap();
            let mut expected = expected.to_vec();
            expected.sort_unstable();
            assert_eq!(variables.iter().collect::<Vec<_>>(), expected, "{text:?}");
        }
        check("a=1", &[("a", "1")]);
        check("  First=Ann  last_2=\"van Dyk\"", &[("first", "Ann"), ("last_2", "van Dyk")]);
        check("a= b=\"\" c=x=y", &[("a", ""), ("b", ""), ("c", "x=y")]);
        check(
            r#"a="say ""hi""" b="or \"hi\" " c="C:\new""#,
            &[("a", r#"say "hi""#), ("b", r#"or "hi" "#), ("c", r"C:\new")],
        );
        check("a=1 A=2", &[("a", "2")]);
        check("*jobid=j7 *priority=100", &[("*jobid", "j7"), ("*priority", "100")]);
    }

    #[test]
    fn malformed_or_oversized_variables_are_rejected() {
        let long = format!("*vmta={}", "x".repeat(256));
        let spans = format!("*schedule={}", "x".repeat(MAX_SCHEDULE_BYTES + 1));
        for text in [
            "",
            " ",
            "a",
            "=1",
            "a =1",
            "2a=1",
            "a-b=1",
            "a=\"x",
            "a=\"x\"y",
            "a=\"x\\\"",
            "*to=a@b.c",
            "*date=x",
            "*what=x",
            "*priority=0",
            "*priority=101",
            "*from=a@",
            "*parts=",
            "*parts=0",
            "*parts=1,,2",
            "*parts=3-1",
            "*parts=+1",
            "*parts=1001",
            "*parts=1-1000,1",
            &long,
            &spans,
        ] {
            assert!(Variables::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn parts_are_numbers_and_ranges_in_the_order_given() {
        let parts = |text: &str| -> Vec<u16> {
            let variables = Variables::parse(&format!("*parts=\"{text}\"")).unwrap();
            variables.parts().iter().cloned().flatten().collect()
        };
        assert_eq!(parts("1,3,2"), [1, 3, 2]);
        assert_eq!(parts("1-3"), [1, 2, 3]);
        assert_eq!(parts("4, 1-2"), [4, 1, 2]);
    }

    #[test]
    fn later_definitions_add_and_replace_up_to_the_memory_limit() {
        let mut variables = Variables::parse("a=1 *parts=1 *from=a@b.example").unwrap();
        assert!(variables.extend(Variables::parse("A=2 b=3").unwrap()));
        assert_eq!(variables.iter().count(), 4);
        assert_eq!((variables.get("a"), variables.parts().len()), (Some("2"), 1));
        assert!(variables.sender().is_some());
        let before = variables.held_bytes();
        assert!(variables.extend(Variables::parse("a=4").unwrap()));
        assert_eq!(variables.held_bytes(), before, "a replaced value is no longer counted");
        let long = Variables::parse(&format!("c={}", "x".repeat(MAX_BYTES))).unwrap();
        assert!(!variables.extend(long));
    }
}
