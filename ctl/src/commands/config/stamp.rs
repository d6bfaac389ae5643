//! The comment by which a saved copy of the shared configuration names its version.

use std::path::Path;

const START: &str = "# Based on version ";

fn version_in(line: &str) -> Option<u64> {
    convoy_text::visible(line).trim().strip_prefix(START)?.split(' ').next()?.parse().ok()
}

/// Appends the comment, so that the other lines keep their numbers.
pub(super) fn add(text: &str, version: u64) -> String {
    let end_of_line = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end_of_line}{START}{version} (mtactl reads and updates this line)\n")
}

/// Removes the comment, and returns its version, or else 0.
pub(super) fn take(text: &mut String) -> u64 {
    let Some(version) = text.lines().filter_map(version_in).min() else { return 0 };
    let mut lines: Vec<_> = text.split_inclusive('\n').collect();
    lines.pop_if(|line| version_in(line).is_some());
    *text = lines.into_iter().map(|it| version_in(it).map_or(it, |_| "\n")).collect();
    version
}

/// Records in a file with the comment that it has been pushed as version `new`.
pub(super) fn update(file: &Path, old: u64, new: u64) {
    if old == 0 || old == new {
        return;
    }
    let rewrite = || {
        let is_regular = file != Path::new("-") && file.is_file();
        let text = std::fs::read_to_string(is_regular.then_some(file)?).ok()?;
        let [from, to] = [old, new].map(|version| format!("{START}{version} "));
        std::fs::write(file, text.replace(&from, &to)).ok()
    };
    if rewrite().is_none() {
        eprintln!("mtactl: before the next push, make the file's line \"{START}{old}\" say {new}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comment_is_found_wherever_an_edit_leaves_it_and_moves_no_line() {
        for (appended, expected) in [("", "a\n"), ("b\n", "a\n\nb\n")] {
            let mut text = add("a\n", 12) + appended;
            assert_eq!((take(&mut text), &*text), (12, expected));
            assert_eq!(take(&mut text), 0);
        }
    }
}
