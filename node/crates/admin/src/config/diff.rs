//! Unified diff of two bundles of configuration files.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use convoy_config::{Bundle, without_secrets};
use convoy_state::meta::model::Configuration;
use similar::{ChangeTag, TextDiff};

/// Number of context lines around a change.
const CONTEXT: usize = 3;
/// After this time the diff algorithm gives up on finding a minimal diff.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

/// One side of a diff: its label and its files.
pub(crate) struct Side {
    pub(crate) label: String,
    pub(crate) files: Vec<(String, String)>,
}

impl Side {
    pub(crate) fn of(version: &Configuration) -> Self {
        Self { label: format!("version {}", version.version), files: version.files.clone() }
    }

    pub(crate) fn new(bundle: Bundle) -> Self {
        Self { label: "new".to_owned(), files: bundle.into_files() }
    }

    fn texts(&self) -> HashMap<&str, &str> {
        self.files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect()
    }

    /// Pairs up the file names of the two sides. The main files are paired even if their names
    /// differ.
    fn names(&self, other: &Self) -> Vec<(String, String)> {
        let main = |side: &Self| side.files.first().map(|(name, _)| name.clone());
        let mains = main(self).zip(main(other));
        let is_main =
            |name: &String| mains.as_ref().is_some_and(|(old, new)| name == old || name == new);
        let all: BTreeSet<_> = self.files.iter().chain(&other.files).map(|(n, _)| n).collect();
        let rest = all.into_iter().filter(|name| !is_main(name));
        let same = rest.map(|name| (name.clone(), name.clone()));
        mains.clone().into_iter().chain(same).collect()
    }
}

/// Returns the unified diff, which is empty if the sides are equal. A changed secret counts as a
/// difference, but its value is masked unless `secrets` is true.
pub(crate) fn unified(old: &Side, new: &Side, secrets: bool) -> String {
    let (mut text, old_texts, new_texts) = (String::new(), old.texts(), new.texts());
    for (was, is) in old.names(new) {
        let (before, after) = (old_texts.get(&*was).copied(), new_texts.get(&*is).copied());
        if before == after {
            continue;
        }
        if Bundle::is_copy(&is) {
            // A copy comes and goes with the line that names its file, and local files have none.
            text.extend(before.and(after).map(|_| format!("Files {was} differ\n")));
            continue;
        }
        let head = |there: bool, label: &str, name: &str| {
            if there { format!("{label}/{name}") } else { "/dev/null".to_owned() }
        };
        text += &format!("--- {}\n", head(before.is_some(), &old.label, &was));
        text += &format!("+++ {}\n", head(after.is_some(), &new.label, &is));
        hunks(before.unwrap_or_default(), after.unwrap_or_default(), secrets, &mut text);
    }
    text
}

fn hunks(before: &str, after: &str, secrets: bool, text: &mut String) {
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(before, after);
    for hunk in diff.unified_diff().context_radius(CONTEXT).iter_hunks() {
        *text += &format!("{}\n", hunk.header());
        for change in hunk.iter_changes() {
            text.push(match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            });
            let line = change.value().trim_end_matches(['\r', '\n']);
            *text += &if secrets { line.to_owned() } else { without_secrets(line) };
            text.push('\n');
        }
    }
}

/// Returns the text with its secrets masked.
pub(crate) fn mask_secrets(text: &str) -> String {
    text.lines().map(|line| without_secrets(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(label: &str, files: &[(&str, &str)]) -> Side {
        let owned = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        Side { label: label.into(), files: files.iter().map(owned).collect() }
    }

    #[test]
    fn changed_lines_are_shown_by_file() {
        let old =
            side("version 1", &[("a.conf", "x 1\ny 2\n"), ("gone", "z 3\n"), ("same", "q\n")]);
        let new = side("version 2", &[("b.conf", "x 1\ny 3\n"), ("new", "w 4\n"), ("same", "q\n")]);
        let expected = "\
--- version 1/a.conf
+++ version 2/b.conf
@@ -1,2 +1,2 @@
 x 1
-y 2
+y 3
--- version 1/gone
+++ /dev/null
@@ -1 +0,0 @@
-z 3
--- /dev/null
+++ version 2/new
@@ -0,0 +1 @@
+w 4
";
        assert_eq!(unified(&old, &new, false), expected);
        assert_eq!(unified(&old, &old, false), "");
    }

    #[test]
    fn a_changed_password_appears_as_a_masked_change() {
        let old = side("1", &[("c", "<smtp-user a>\npassword one\n</smtp-user>\n")]);
        let new = side("2", &[("c", "<smtp-user a>\npassword twotwo\n</smtp-user>\n")]);
        let shown = unified(&old, &new, false);
        assert!(shown.contains("-password ********\n+password ********\n"), "{shown}");
        assert!(unified(&old, &new, true).contains("+password twotwo\n"));
        assert_eq!(mask_secrets("password one"), "password ********\n");
    }
}
