//! Parser for the field groups in the machine-readable part of a report (RFC 3464 2.1, RFC 5965 2).

use super::extract;

/// A group of consecutive fields, with names in lower case.
#[derive(Debug, Default)]
pub(super) struct Group(Vec<(String, String)>);

impl Group {
    /// The value of the first field with this name.
    pub(super) fn get(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// The values of all fields with this name.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Merges all groups into one.
    pub(super) fn joined(groups: Vec<Self>) -> Self {
        Self(groups.into_iter().flat_map(|group| group.0).collect())
    }

    /// Returns the names and values, with each value normalised to one line.
    pub(super) fn into_lines(self) -> Vec<(String, String)> {
        self.0.into_iter().map(|(name, value)| (name, extract::line(&value))).collect()
    }

    /// Splits the group before each field called `name`, except the first.
    pub(super) fn split_at_repeats(self, name: &str) -> Vec<Self> {
        let mut groups = vec![Self::default()];
        for field in self.0 {
            let last = groups.len() - 1;
            if field.0 == name && groups[last].has(name) {
                groups.push(Self(vec![field]));
            } else {
                groups[last].0.push(field);
            }
        }
        groups
    }
}

/// Parses groups of fields separated by blank lines. A line that is not a field continues the
/// previous one, because some servers do not indent continuation lines.
pub(super) fn groups(text: &[u8]) -> Vec<Group> {
    let text = String::from_utf8_lossy(text);
    let (mut groups, mut group) = (Vec::new(), Group::default());
    for line in text.lines() {
        if line.trim().is_empty() {
            if !group.is_empty() {
                groups.push(std::mem::take(&mut group));
            }
        } else if let Some((name, value)) = field(line) {
            group.0.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        } else if let Some((_, value)) = group.0.last_mut() {
            value.push(' ');
            value.push_str(line.trim());
        }
    }
    groups.extend(Some(group).filter(|group| !group.is_empty()));
    groups
}

fn field(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(':')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    is_name.then_some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_end_at_blank_lines_and_non_field_lines_are_continuations() {
        let text = b"\r\nA: 1\r\n  2\r\nb:3: 4\r\nnot a field\r\n \r\n\r\nA : x\r\na: 5\r\nA:6";
        let read = groups(text);
        let shown: Vec<_> = read.iter().map(|group| group.0.clone()).collect();
        let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            shown,
            [
                vec![field("a", "1 2"), field("b", "3: 4 not a field")],
                vec![field("a", "5"), field("a", "6")]
            ]
        );
        assert_eq!((read[1].get("a"), read[1].get("b")), ("5", ""));
        assert!(groups(b"\r\n").is_empty());
    }

    #[test]
    fn a_group_is_split_where_a_name_repeats() {
        let group = groups(b"x: 0\r\na: 1\r\nb: 2\r\na: 3\r\nb: 4\r\n").remove(0);
        let split = group.split_at_repeats("a");
        let shown: Vec<_> = split.iter().map(|one| (one.get("a"), one.get("b"))).collect();
        assert_eq!(shown, [("1", "2"), ("3", "4")]);
        assert_eq!(split[0].get("x"), "0");
    }
}
