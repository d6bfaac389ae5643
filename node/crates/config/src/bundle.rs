//! A configuration bundle: the main file of the cluster's shared configuration and all files that
//! it includes, in the form in which they are sent between nodes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::diagnostic::Diagnostics;
use crate::source::{Files, normalized};
use crate::syntax::parser;

/// The maximum total size of the files in a bundle.
pub(crate) const MAX_BUNDLE_BYTES: usize = 48 << 20;
/// A bundle has at most this many files.
const MAX_BUNDLE_FILES: usize = 50_000;

/// The name and text of the main file, followed by those of the included files. Names are relative
/// to the main file's directory, or absolute if they were included by an absolute path.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Bundle {
    files: Arc<Vec<(String, String)>>,
}

/// Prints only the file names, because the contents may include passwords.
impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.files.iter().map(|(name, _)| name)).finish()
    }
}

/// Why a set of files is not a valid bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// There is no main file.
    #[error("the configuration contains no files")]
    Empty,
    /// The files exceed the total size limit.
    #[error("the files are larger than {} MiB in total", MAX_BUNDLE_BYTES >> 20)]
    TooLarge,
    /// The number of files exceeds the limit.
    #[error("there are more than {MAX_BUNDLE_FILES} files")]
    TooMany,
    /// Two files have the same name.
    #[error("the configuration contains {0} twice")]
    Twice(String),
    /// The name cannot be written in an `include`.
    #[error(
        "{0:?} is not the name of a configuration file: use at most 255 letters, digits and the \
         characters - _ . @ /, without two dots in a row"
    )]
    BadName(String),
    /// The main file was to be deleted.
    #[error("{0} is the main file, which cannot be deleted")]
    IsMain(String),
}

impl Bundle {
    /// The maximum total size of the files.
    pub const MAX_BYTES: usize = MAX_BUNDLE_BYTES;

    /// Creates a bundle from these files. The main file comes first.
    ///
    /// # Errors
    /// See [`BundleError`].
    pub fn new(files: Vec<(String, String)>) -> Result<Self, BundleError> {
        if files.is_empty() {
            return Err(BundleError::Empty);
        }
        if files.len() > MAX_BUNDLE_FILES {
            return Err(BundleError::TooMany);
        }
        if files.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>()
            > MAX_BUNDLE_BYTES
        {
            return Err(BundleError::TooLarge);
        }
        let mut names = BTreeSet::new();
        for (name, _) in &files {
            if !names.insert(normalized(Path::new(name))) {
                return Err(BundleError::Twice(name.clone()));
            }
        }
        Ok(Self { files: Arc::new(files) })
    }

    /// Name and text of each file.
    #[must_use]
    pub fn files(&self) -> &[(String, String)] {
        &self.files
    }

    /// Consumes the bundle and returns the name and text of each file.
    #[must_use]
    pub fn into_files(self) -> Vec<(String, String)> {
        Arc::unwrap_or_clone(self.files)
    }

    /// The text of a file.
    #[must_use]
    pub fn file(&self, name: &str) -> Option<&str> {
        self.files.iter().find(|it| it.0 == name).map(|it| &*it.1)
    }

    /// Replaces, adds or, without a `text`, removes a file. The main file gets an `include` for a
    /// new file that no pattern matches, and loses that line again.
    ///
    /// # Errors
    /// See [`BundleError`].
    pub fn with_file(&self, name: &str, text: Option<String>) -> Result<Self, BundleError> {
        let (mut files, line) = (self.files.to_vec(), format!("include {name}"));
        let is_plain = |c: char| c.is_alphanumeric() || "-_.@/".contains(c);
        match (files.iter().position(|it| it.0 == name), text) {
            (Some(at), Some(text)) => files[at].1 = text,
            (Some(0), None) => return Err(BundleError::IsMain(name.to_owned())),
            (Some(at), None) => {
                files.remove(at);
                let lines = files[0].1.split_inclusive('\n');
                files[0].1 = lines.filter(|it| it.trim() != line).collect();
            }
            (None, Some(_))
                if !(1..256).contains(&name.len())
                    || !name.chars().all(is_plain)
                    || name.contains("..") =>
            {
                return Err(BundleError::BadName(name.to_owned()));
            }
            (None, Some(text)) => {
                let options =
                    glob::MatchOptions { require_literal_separator: true, ..Default::default() };
                let matches = |pattern: &String| {
                    glob::Pattern::new(pattern).is_ok_and(|it| it.matches_with(name, options))
                };
                let is_included = self.missing(&[]).iter().any(matches);
                if let Some((_, main)) = files.first_mut().filter(|_| !is_included) {
                    *main = format!("{}\n{line}\n", main.strip_suffix('\n').unwrap_or(main));
                }
                files.push((name.to_owned(), text));
            }
            (None, None) => {}
        }
        Self::new(files)
    }

    /// Whether the files contain only comments and whitespace.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        let has_content = |line: &str| {
            !convoy_text::visible(line.split('#').next().unwrap_or_default()).trim().is_empty()
        };
        !self.files.iter().any(|(_, text)| text.split(['\r', '\n']).any(has_content))
    }

    /// Returns the included file names and glob patterns that the caller still has to add to the
    /// bundle. Entries of `asked` are left out, because the caller has already added every existing
    /// file for them. Call this again after adding files, because those may include further files.
    #[must_use]
    pub fn missing(&self, asked: &[String]) -> Vec<String> {
        let files = BundleFiles::new(self, Path::new(""));
        let mut ignored = Diagnostics::default();
        parser::parse(&files.main(), &files, &mut ignored);
        let mut missing = files.missing.into_inner();
        asked.iter().for_each(|name| _ = missing.remove(name));
        missing.into_iter().collect()
    }
}

/// A read-only view of a bundle's files, under a virtual directory that appears only in
/// diagnostics.
pub(crate) struct BundleFiles<'a> {
    bundle: &'a Bundle,
    /// The text of each file, by normalized name.
    texts: BTreeMap<PathBuf, &'a str>,
    below: PathBuf,
    /// The files that were requested but not found, and every glob pattern that was expanded.
    missing: RefCell<BTreeSet<String>>,
}

impl<'a> BundleFiles<'a> {
    pub(crate) fn new(bundle: &'a Bundle, prefix: &Path) -> Self {
        let texts = bundle.files.iter().map(|(name, text)| (normalized(Path::new(name)), &**text));
        Self {
            bundle,
            texts: texts.collect(),
            below: prefix.to_owned(),
            missing: RefCell::default(),
        }
    }

    /// The main file.
    pub(crate) fn main(&self) -> PathBuf {
        let name = self.bundle.files.first().map(|(name, _)| name.as_str());
        self.below.join(name.unwrap_or_default())
    }

    /// Converts a path to the file's name in the bundle by stripping the virtual directory. A file
    /// included by an absolute path keeps that path as its name.
    fn bundle_name(&self, path: &Path) -> PathBuf {
        normalized(path.strip_prefix(&self.below).unwrap_or(path))
    }

    fn record_missing(&self, name: &Path) {
        self.missing.borrow_mut().insert(name.display().to_string());
    }
}

impl Files for BundleFiles<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let name = self.bundle_name(path);
        let Some(text) = self.texts.get(&name) else {
            self.record_missing(&name);
            return Err(io::Error::new(io::ErrorKind::NotFound, "there is no such file"));
        };
        Ok(text.as_bytes().to_vec())
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        let pattern = self.bundle_name(pattern);
        let wrong = |e: &str| io::Error::new(io::ErrorKind::InvalidInput, e.to_owned());
        let text = pattern.to_str().ok_or_else(|| wrong("not UTF-8"))?;
        let parsed = glob::Pattern::new(text).map_err(|e| wrong(e.msg))?;
        self.record_missing(&pattern);
        let options = glob::MatchOptions { require_literal_separator: true, ..Default::default() };
        // Each customer may have a pattern, so only the names below its literal start are tried.
        let is_literal = |part: &&OsStr| !part.to_string_lossy().contains(['*', '?', '[']);
        let start: PathBuf = pattern.iter().take_while(is_literal).collect();
        let names = self.texts.range(start.clone()..).map(|(name, _)| name);
        let below = names.take_while(|name| name.starts_with(&start));
        let matching = below.filter(|name| parsed.matches_path_with(name, options));
        let mut found: Vec<_> = matching.map(|name| self.below.join(name)).collect();
        found.sort();
        Ok(found)
    }

    fn host_name(&self) -> String {
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(files: &[(&str, &str)]) -> Bundle {
        let owned = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        Bundle::new(owned.collect()).unwrap()
    }

    #[test]
    fn missing_includes_are_reported_one_level_at_a_time() {
        let main = ("cluster.conf", "include a.conf\ninclude d/*.conf\n# include not.conf\n");
        assert_eq!(bundle(&[main]).missing(&[]), ["a.conf", "d/*.conf"]);
        let deeper = ("d/x.conf", "include ../b.conf\ninclude /etc/isp.conf\ninclude ../../up\n");
        let more = bundle(&[main, ("a.conf", "postmaster a@b\n"), deeper]);
        assert_eq!(more.missing(&["d/*.conf".into()]), ["../up", "/etc/isp.conf", "b.conf"]);
        let all = bundle(&[
            main,
            ("a.conf", ""),
            deeper,
            ("b.conf", ""),
            ("/etc/isp.conf", ""),
            ("../up", ""),
        ]);
        assert!(all.missing(&["d/*.conf".into()]).is_empty());
        let without = bundle(&[main, ("d/x.conf", "")]);
        assert_eq!(without.missing(&["d/*.conf".into(), "a.conf".into()]), Vec::<String>::new());
    }

    #[test]
    fn a_pattern_matches_only_within_its_directories() {
        let names = ["m", "d-x/a", "d/a", "d/e/a", "d/f/a", "d0/a", "/d/a"];
        let all = bundle(&names.map(|name| (name, "")));
        let files = BundleFiles::new(&all, Path::new(""));
        for (pattern, expected) in [
            ("d/*", &["d/a"][..]),
            ("d/*/a", &["d/e/a", "d/f/a"]),
            ("d?/a", &["d0/a"]),
            ("/d/[a]", &["/d/a"]),
        ] {
            let found = files.glob(Path::new(pattern)).unwrap();
            assert_eq!(found, Vec::from_iter(expected.iter().map(PathBuf::from)), "{pattern}");
        }
    }

    #[test]
    fn a_new_file_is_included_once_and_its_removal_restores_the_rest() {
        let before = bundle(&[("main", "include d/*.conf\n")]);
        for (name, added) in [("d/a.conf", ""), ("e/a.conf", "include e/a.conf\n")] {
            let with = before.with_file(name, Some("x".into())).unwrap();
            let with = with.with_file(name, Some("y".into())).unwrap();
            assert_eq!(
                with,
                bundle(&[("main", &format!("include d/*.conf\n{added}")), (name, "y")])
            );
            assert_eq!(with.with_file(name, None).unwrap(), before);
        }
        assert!(before.with_file("main", None).is_err());
        for name in ["", "a\npostmaster b", "*", "a#b", "../a"] {
            assert!(before.with_file(name, Some(String::new())).is_err(), "{name}");
        }
    }

    #[test]
    fn bundle_with_only_comments_is_blank() {
        for (text, expected) in [("", true), ("\n # postmaster a@b\n", true), ("a # b", false)] {
            assert_eq!(bundle(&[("a.conf", ""), ("b.conf", text)]).is_blank(), expected, "{text}");
        }
    }

    #[test]
    fn rejects_empty_oversized_and_duplicate_file_sets() {
        let file = |name: &str, bytes| (name.to_owned(), " ".repeat(bytes));
        assert_eq!(Bundle::new(Vec::new()), Err(BundleError::Empty));
        let large = vec![file("a", MAX_BUNDLE_BYTES)];
        assert_eq!(Bundle::new(large), Err(BundleError::TooLarge));
        let many = (0..=MAX_BUNDLE_FILES).map(|n| file(&n.to_string(), 0)).collect();
        assert_eq!(Bundle::new(many), Err(BundleError::TooMany));
        let twice = vec![file("a", 1), file("./a", 1)];
        assert_eq!(Bundle::new(twice), Err(BundleError::Twice("./a".into())));
    }
}
