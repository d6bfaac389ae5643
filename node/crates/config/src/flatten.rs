//! Flattening of a bundle into a single equivalent file, for `config show`.
//!
//! An `include` line is replaced by the files that it names. Files of addresses, patterns, domains
//! and header lines cannot be written as directives, so their text is embedded in comments below
//! the directive that names them, where the parser finds it:
//!
//! ```text
//! address-file suppressed.txt
//! #embedded-file
//! #|ann@example.com
//! ```

use std::path::Path;
use std::sync::Arc;

use crate::bundle::{Bundle, BundleFiles, MAX_BUNDLE_BYTES};
use crate::position::{SourceLine, Text};
use crate::providers;
use crate::schema::table::FILE_DIRECTIVES;
use crate::source::{Files as _, resolve};
use crate::syntax::file_reader::{EMBEDDED, PREFIX, embedded};
use crate::syntax::lexer;
use crate::syntax::parser::MAX_INCLUDE_DEPTH;

/// Bytes reserved for the file name within the bundle size limit, so that the flattened file still
/// fits when it is pushed to the cluster as a bundle.
const NAME_BYTES: usize = 255;

impl Bundle {
    /// Returns a single equivalent text without includes. Returns `None` if it would be too large
    /// to push, or if a file is missing.
    #[must_use]
    pub fn flattened(&self) -> Option<String> {
        if let [(_, only), rest @ ..] = self.files()
            && rest.iter().all(|(name, _)| Self::is_copy(name))
        {
            return Some(only.clone());
        }
        let files = BundleFiles::new(self, Path::new(""));
        let mut flat = Flattener { files: &files, text: String::new() };
        flat.file(&files.main(), 0)?;
        Some(flat.text)
    }
}

struct Flattener<'a> {
    files: &'a BundleFiles<'a>,
    text: String,
}

impl Flattener<'_> {
    fn file(&mut self, path: &Path, depth: usize) -> Option<()> {
        if depth > MAX_INCLUDE_DEPTH {
            return None;
        }
        let all = self.lines(path)?;
        let mut lines = all.as_slice();
        while let Some(line) = lines.split_off_first() {
            match named_file(line) {
                Some(("include", name)) => self.include(path, &name, depth)?,
                Some((_, name)) => {
                    self.push(&line.text)?;
                    let text =
                        embedded(&mut lines).or_else(|| self.lines(&resolve(path, &name)))?;
                    self.push(EMBEDDED)?;
                    text.iter()
                        .try_for_each(|line| self.push(&format!("{PREFIX}{}", line.text)))?;
                }
                None => self.push(&line.text)?,
            }
        }
        Some(())
    }

    fn include(&mut self, from: &Path, name: &str, depth: usize) -> Option<()> {
        let path = resolve(from, name);
        let is_pattern = name.contains(['*', '?', '[']);
        let paths = if is_pattern { self.files.glob(&path).ok()? } else { vec![path] };
        for path in paths {
            let name = path.display().to_string().replace(char::is_control, "?");
            self.push(&format!("# ---- {name}"))?;
            self.file(&path, depth + 1)?;
            self.push(&format!("# ---- end of {name}"))?;
        }
        Some(())
    }

    fn lines(&self, path: &Path) -> Option<Vec<Arc<SourceLine>>> {
        let built_in = || path.ends_with(providers::FILE).then(|| providers::TEXT.into());
        lexer::decoded_lines(path, &self.files.read(path).ok().or_else(built_in)?)
    }

    fn push(&mut self, line: &str) -> Option<()> {
        self.text.push_str(line);
        self.text.push('\n');
        (self.text.len() + NAME_BYTES <= MAX_BUNDLE_BYTES).then_some(())
    }
}

/// The directive of a line and the file that it names, if that file is part of the configuration.
fn named_file(line: &Arc<SourceLine>) -> Option<(&'static str, String)> {
    let (keyword, rest) = lexer::split_word(&lexer::without_comment(&Text::of_line(line.clone())));
    let keyword =
        FILE_DIRECTIVES.into_iter().find(|name| keyword.as_str().eq_ignore_ascii_case(name))?;
    let name = lexer::take_rest(&rest).ok()??.value;
    (!name.is_empty()).then_some((keyword, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::Diagnostics;
    use crate::syntax::parser::{Item, parse};

    fn bundle(files: &[(&str, &str)]) -> Bundle {
        let owned = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        Bundle::new(owned.collect()).unwrap()
    }

    /// The parse tree of a bundle, without positions.
    fn meaning(bundle: &Bundle) -> Vec<String> {
        fn outline(item: &Item) -> String {
            match item {
                Item::Statement(one) => {
                    let more: Vec<_> = one.continued.iter().map(Text::as_str).collect();
                    format!("{} {} {more:?}", one.keyword.as_str(), one.rest.as_str())
                }
                Item::Section(one) => {
                    let body: Vec<_> = one.body.iter().map(outline).collect();
                    format!("<{} {}> {body:?}", one.tag.as_str(), one.argument.as_str())
                }
            }
        }
        let (files, mut found) = (BundleFiles::new(bundle, Path::new("")), Diagnostics::default());
        let items = parse(&files.main(), &files, &mut found);
        assert!(!found.has_errors(), "{:?}", found.into_sorted());
        items.iter().map(outline).collect()
    }

    #[test]
    fn flattened_text_is_equivalent_and_self_contained() {
        let original = bundle(&[
            (
                "main",
                "Include d/*.conf # all\r\ninclude none/*\n<domain a>\n include \"x y\"\n</domain>",
            ),
            ("d/2.conf", "<address-list l>\n address-file ../list\n</address-list>\n"),
            ("d/1.conf", "\u{feff}<domain b>\ninclude ../x y\n</domain>\ninclude-headers-from /h"),
            ("x y", "max-smtp-out 3"),
            ("list", "ann@example.com\n\n# note\ninclude this\n#embedded-file\n"),
            ("/h", "X-Tag: #1\n  folded \n"),
        ]);
        let text = original.flattened().unwrap();
        let flat = bundle(&[("other", &text)]);
        assert_eq!(flat.missing(&[]), Vec::<String>::new());
        assert_eq!(meaning(&flat), meaning(&original));
        let again = bundle(&[("top", "include d/flat"), ("d/flat", &text)]).flattened().unwrap();
        assert_eq!(meaning(&bundle(&[("again", &again)])), meaning(&original));
    }

    #[test]
    fn flattening_fails_for_oversized_or_recursive_bundles() {
        let large = bundle(&[("main", "include a\n"), ("a", "# a comment\n")]);
        let files = BundleFiles::new(&large, Path::new(""));
        let text = "#".repeat(MAX_BUNDLE_BYTES - NAME_BYTES - 20);
        assert_eq!(Flattener { files: &files, text }.file(&files.main(), 0), None);
        assert_eq!(bundle(&[("main", "include a\n"), ("a", "include main\n")]).flattened(), None);
    }
}
