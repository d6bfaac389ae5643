//! Checks of the documentation: links, paths and test names refer to things that exist, and prose
//! uses the field's terms.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

const ARCHITECTURE_MAX_WORDS: usize = 2_000;
const GLOSSARY_MAX_TERMS: usize = 45;

/// Discouraged words, as regular expressions, with what to write instead.
const DISCOURAGED: &[(&str, &str)] = &[
    ("exchangers?", "MX host"),
    ("delivery notices?", "DSN"),
    ("in clear", "in plaintext"),
    ("for good", "permanently"),
    ("by turns", "round-robin"),
    ("under way", "in flight"),
    ("strangers?", "untrusted client"),
    ("founding|founder", "bootstrap"),
    ("steward(ship)?", "reconciler"),
    ("whoever|nobody|somebody|everybody|anybody", "the client, the node, the caller"),
    ("anew", "again"),
    ("of late", "recently"),
    ("dear(er)?", "expensive"),
];

fn root() -> PathBuf {
    convoy_tests::package_directory().join("..")
}

/// The path and text of every file with this extension in or below `path`.
fn files(path: &Path, extension: &str) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        return entries.flat_map(|entry| files(&entry.unwrap().path(), extension)).collect();
    }
    let matches = path.extension().is_some_and(|own| own == extension);
    Vec::from_iter(matches.then(|| (path.to_owned(), std::fs::read_to_string(path).unwrap())))
}

fn documents() -> Vec<(PathBuf, String)> {
    let places =
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "SECURITY.md", "docs", "deploy", "node"];
    let found: Vec<_> = places.iter().flat_map(|place| files(&root().join(place), "md")).collect();
    assert!(found.len() > 40, "only {} documents were found", found.len());
    found
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The code spans that are paths of source files or of their directories.
fn named_files(text: &str) -> Vec<&str> {
    let is_file = |word: &&str| {
        let is_path = !word.contains([' ', '<', '*']) && word.contains('/');
        is_path && [".rs", ".proto", ".md", ".toml", "/"].iter().any(|end| word.ends_with(end))
    };
    code_spans(text).filter(is_file).collect()
}

#[test]
fn the_architecture_is_short_and_names_files_that_exist() {
    let text = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let words = text.split_whitespace().count();
    assert!(words <= ARCHITECTURE_MAX_WORDS, "the text has {words} words");
    let named = named_files(&text);
    assert!(named.len() > 15, "only {} files were found in the text", named.len());
    // Directories of the spool, and examples of the module style.
    let is_exempt =
        |path: &str| ["store/", "accounting/"].contains(&path) || path.starts_with("foo/");
    let missing: Vec<_> =
        named.into_iter().filter(|path| !root().join(path).exists() && !is_exempt(path)).collect();
    assert!(missing.is_empty(), "these do not exist: {missing:?}");
}

#[test]
fn paths_are_distinguished_from_other_code_spans() {
    let text = "see `state/api.rs` and `a b/c.rs`, `<x/y.rs>`, `mtad`, `store/raft/`";
    assert_eq!(named_files(text), ["state/api.rs", "store/raft/"]);
}

#[test]
fn the_glossary_is_short() {
    let text = std::fs::read_to_string(root().join("docs/explanation/concepts.md")).unwrap();
    let (_, glossary) = text.split_once("\n## Glossary\n").unwrap();
    let is_term = |line: &&str| line.starts_with("| ") && !line.starts_with("| Term |");
    let terms = glossary.lines().filter(is_term).count();
    assert!((1..=GLOSSARY_MAX_TERMS).contains(&terms), "the glossary has {terms} terms");
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn links_between_documents_resolve() {
    let mut broken = Vec::new();
    for (path, text) in documents() {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let has_heading = |text: String| {
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                headings.any(|line| anchor(line.trim_start_matches('#')) == fragment)
            };
            let resolves = match fragment {
                "" => target.exists(),
                _ => std::fs::read_to_string(target).is_ok_and(has_heading),
            };
            if !resolves {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// Whether `name` is a transcript, or `PLACE::TEST` with an internal crate or a module in
/// `tests/tests` as the place.
fn is_a_test(name: &str) -> bool {
    let Some((place, test)) = name.split_once("::") else {
        return root().join("tests/transcripts").join(name).exists();
    };
    let modules = ["node", "cluster"].map(|program| format!("tests/tests/{program}/{place}.rs"));
    let places = modules.into_iter().chain([format!("node/crates/{place}")]);
    let places = places.map(|place| root().join(place)).filter(|place| place.exists());
    let mut sources = places.flat_map(|place| files(&place, "rs"));
    sources.any(|(_, text)| text.contains(&format!("fn {test}(")))
}

#[test]
fn the_tests_cited_for_tls_claims_exist() {
    let text = std::fs::read_to_string(root().join("docs/development/tls-tests.md")).unwrap();
    let is_citation = |word: &&str| {
        !word.contains(['*', ' ', '\n']) && (word.ends_with(".txt") || word.contains("::"))
    };
    let cited: Vec<&str> = code_spans(&text).filter(is_citation).collect();
    assert!(cited.len() > 40, "only {} tests were found in the text", cited.len());
    let tests = cited.into_iter().filter(|name| !is_a_test(name));
    let files =
        code_spans(&text).filter(|path| path.ends_with(".rs") && !root().join(path).exists());
    let missing: Vec<_> = tests.chain(files).collect();
    assert!(missing.is_empty(), "these do not exist: {missing:?}");
}

/// The discouraged words in `prose`, each with its replacement. Code and quotations are exempt,
/// because external names and stored texts cannot change.
fn discouraged_in(prose: &str) -> Vec<String> {
    static EXEMPT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?s:```.*?```)|`[^`]*`|"[^"\n]*"|(?i:mail\s+exchangers?)"#).unwrap()
    });
    static WORDS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
        let whole = |word: &str| format!(r"(?i-u)\b({})\b", word.replace(' ', r"\s+"));
        DISCOURAGED.iter().map(|(word, to)| (Regex::new(&whole(word)).unwrap(), *to)).collect()
    });
    let prose = EXEMPT.replace_all(prose, "_");
    let advice = |(word, to): &(Regex, &str)| {
        word.find(&prose).map(|found| format!("\"{}\": write {to}", found.as_str()))
    };
    WORDS.iter().filter_map(advice).collect()
}

fn comments(source: &str) -> String {
    let lines = source.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
    lines.map(|line| line.trim_start_matches(['/', '!'])).collect::<Vec<_>>().join("\n")
}

#[test]
fn documents_and_comments_avoid_discouraged_words() {
    let places = ["proto", "node", "ctl", "tests"].map(|place| root().join(place));
    let sources = places.iter().flat_map(|place| [files(place, "rs"), files(place, "proto")]);
    let prose = sources.flatten().map(|(path, source)| (path, comments(&source)));
    let mut found = Vec::new();
    for (path, prose) in prose.chain(documents()) {
        let words = discouraged_in(&prose).into_iter();
        found.extend(words.map(|word| format!("{}: {word}", path.display())));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn discouraged_words_are_found_in_prose_only() {
    assert_eq!(discouraged_in("Sent in\n clear."), ["\"in\n clear\": write in plaintext"]);
    assert!(
        discouraged_in("A mail exchanger, `in clear`, \"nobody\", within clearance").is_empty()
    );
}
