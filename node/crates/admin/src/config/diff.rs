//! Unified diff of two bundles of configuration files.

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;
use std::time::Duration;

use convoy_config::{Bundle, without_secrets};
use convoy_state::meta::model::Configuration;
use regex::Regex;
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
pub(crate) fn unified(old: &Side, new: &Side, shown: Shown) -> String {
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
        hunks(before.unwrap_or_default(), after.unwrap_or_default(), shown, &mut text);
    }
    text
}

fn hunks(before: &str, after: &str, shown: Shown, text: &mut String) {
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
            *text += &shown.line(line);
            text.push('\n');
        }
    }
}

/// How much of a configuration's text a caller gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    Whole,
    /// With masks for its secrets.
    Masked,
    /// Also without comments and the paths of URLs, where no rule could recognise a secret.
    Bare,
}

impl Shown {
    fn line(self, line: &str) -> String {
        static PATH: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"(?i)((?:https?://|-url\s+"?[^\s:/]+)[^\s/?]*)(?:/[^\s/"]|\?)[^\s"]*"#)
                .expect("the pattern is valid")
        });
        match self {
            Self::Whole => line.to_owned(),
            Self::Masked => without_secrets(line),
            Self::Bare => {
                let masked = without_secrets(line.split('#').next().unwrap_or_default());
                PATH.replace_all(&masked, "$1/********").into_owned()
            }
        }
    }

    pub(crate) fn text(self, text: String) -> String {
        if self == Self::Whole {
            text
        } else {
            text.lines().map(|it| self.line(it) + "\n").collect()
        }
    }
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
        assert_eq!(unified(&old, &new, Shown::Masked), expected);
        assert_eq!(unified(&old, &old, Shown::Masked), "");
    }

    #[test]
    fn a_changed_password_appears_as_a_masked_change() {
        let old = side("1", &[("c", "<smtp-user a>\npassword one\n</smtp-user>\n")]);
        let new = side("2", &[("c", "<smtp-user a>\npassword twotwo\n</smtp-user>\n")]);
        let shown = unified(&old, &new, Shown::Masked);
        assert!(shown.contains("-password ********\n+password ********\n"), "{shown}");
        assert!(unified(&old, &new, Shown::Whole).contains("+password twotwo\n"));
        assert_eq!(Shown::Masked.text(("password one").to_owned()), "password ********\n");
    }

    #[test]
    fn a_reader_without_secrets_gets_no_comment_and_only_the_origin_of_a_url() {
        for (line, expected) in [
            (
                "notify slack https://a.example:8/x/tok 1s # pw",
                "notify slack https://a.example:8/******** 1s ",
            ),
            (
                "http-webhook-url \"HTTP://a.example/t\"",
                "http-webhook-url \"HTTP://a.example/********\"",
            ),
            ("http-webhook-url a.example/t", "http-webhook-url a.example/********"),
            ("#password old", ""),
            ("include /etc/a", "include /etc/a"),
        ] {
            assert_eq!(Shown::Bare.line(line), expected);
        }
    }
}
