//! Rules for the source tree that the compiler does not enforce: forbidden dependencies between
//! crates, the length of files, functions and lines, and the documentation of every dependency.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Crates that do no I/O and read no clock.
const PURE: &[&str] = &["message", "mailauth", "config", "smtp"];

/// Dependencies that a crate must not have, directly or through other members. Cargo rejects cycles,
/// but would accept these.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("interfaces", &["convoy-config", "convoy-proto"]),
    ("dns", &["rustls"]),
    ("tls", &["hyper"]),
    ("state", &["convoy-config", "convoy-presentation"]),
    ("store", &["convoy-config", "convoy-presentation"]),
    ("ingress", &["convoy-delivery", "convoy-presentation"]),
    ("delivery", &["convoy-ingress", "convoy-presentation"]),
    ("cluster", &["convoy-delivery", "convoy-presentation"]),
    ("admin", &["convoy-ingress", "convoy-delivery"]),
];

/// Crates whose tests open a real queue. The tests of all others build without RocksDB.
const TESTED_WITH_STORE: &[&str] = &["store", "accounting", "cluster"];

/// Files that are tables or only declarations, and may exceed [`FILE_MAX`].
const TABLES: &[&str] = &["node/crates/config/src/schema/directives/"];

/// Items that product code must not use, and what it uses instead. The constants do not
/// advance in `mtad-next`.
const SUPERSEDED: &[(&str, &str)] = &[
    ("VERSION", "convoy_base::version()"),
    ("FORMAT", "format::formats().newest"),
    ("FORMATS", "format::formats()"),
    ("OLDEST_FORMAT", "format::formats().oldest"),
];

const LINE_MAX: usize = 100;
const FUNCTION_MAX: usize = 70;
/// This function is one literal of a struct, with a row for each field.
const TABLE_FUNCTION: &str = "fn domain_settings(";
const FILE_MAX: usize = 800;

fn root() -> PathBuf {
    convoy_tests::package_directory().join("..")
}

pub(crate) fn sources() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for part in ["proto", "node", "ctl", "tests"] {
        collect(&root().join(part), "rs", &mut found);
    }
    found.sort();
    assert!(found.len() > 20, "the sources were not found");
    found
}

fn collect(directory: &Path, extension: &str, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, extension, found);
        } else if path.extension().is_some_and(|e| e == extension) {
            let name = path.strip_prefix(root()).unwrap().display().to_string();
            found.push((name, fs::read_to_string(&path).unwrap()));
        }
    }
}

/// The lines before the inline tests, without comments.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    product.lines().map(|line| line.split("//").next().unwrap_or(line))
}

pub(crate) fn is_test_code(file: &str) -> bool {
    file.split(['/', '.']).any(|part| part == "testing" || part.ends_with("tests"))
        && !file.starts_with("tests/src/")
        || file.ends_with("/tests.rs")
        || file.ends_with("/reference.rs")
}

/// The names of the crates under `node/crates`.
fn internal_crates() -> Vec<String> {
    let entries = fs::read_dir(root().join("node/crates")).unwrap().map(Result::unwrap);
    let folders = entries.filter(|entry| entry.path().is_dir());
    folders.map(|entry| entry.file_name().into_string().unwrap()).collect()
}

/// The names in those sections of a `Cargo.toml` whose heading ends in `suffix`.
fn names_in(manifest: &str, suffix: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(manifest)).unwrap();
    let mut names = Vec::new();
    let mut inside = false;
    for line in text.lines() {
        if line.starts_with('[') {
            inside = line.ends_with(suffix);
        } else if inside && line.starts_with(|c: char| c.is_ascii_lowercase()) {
            names.push(line.split(['.', ' ', '=']).next().unwrap_or(line).to_owned());
        }
    }
    assert!(!names.is_empty(), "{manifest} names no dependency");
    names
}

/// The dependencies of a manifest, including those of its tests and its build script.
fn dependencies(manifest: &str) -> Vec<String> {
    names_in(manifest, "dependencies]")
}

/// What an internal crate depends on, directly or through other internal crates.
fn reachable(name: &str, sections: &str) -> BTreeSet<String> {
    let direct = names_in(&format!("node/crates/{name}/Cargo.toml"), sections);
    let internal = internal_crates();
    let below = direct.iter().filter_map(|dependency| dependency.strip_prefix("convoy-"));
    let below = below.filter(|name| internal.iter().any(|known| known == name));
    let indirect: Vec<_> = below.flat_map(|name| reachable(name, "[dependencies]")).collect();
    direct.into_iter().chain(indirect).collect()
}

#[test]
fn no_crate_has_a_forbidden_dependency() {
    for (name, forbidden) in FORBIDDEN {
        let all = reachable(name, "[dependencies]");
        let found: Vec<_> = forbidden.iter().filter(|other| all.contains(**other)).collect();
        assert!(found.is_empty(), "convoy-{name} depends on {found:?}");
    }
}

#[test]
fn only_the_store_needs_rocksdb_and_openraft() {
    for name in internal_crates() {
        for library in ["rocksdb", "openraft"] {
            let builds = reachable(&name, "[dependencies]").contains(library);
            assert_eq!(builds, name == "store", "convoy-{name} and {library}");
            let tests = reachable(&name, "dependencies]").contains(library);
            let expected = TESTED_WITH_STORE.contains(&name.as_str());
            assert_eq!(tests, expected, "the tests of convoy-{name} and {library}");
        }
    }
}

#[test]
fn pure_crates_do_no_input_or_output() {
    let banned = ["tokio::", "std::fs", "std::net::Tcp", "Timestamp::now", "monotonic()", "actix"];
    let mut wrong = Vec::new();
    for (file, text) in sources() {
        let is_pure = PURE.iter().any(|name| file.starts_with(&format!("node/crates/{name}/")));
        // This file is exempt: it reads the configuration from disk, behind a trait.
        let reads = file == "node/crates/config/src/source.rs";
        if !is_pure || reads || is_test_code(&file) {
            continue;
        }
        for (n, line) in code(&text).enumerate() {
            if let Some(word) = banned.iter().find(|word| line.contains(**word)) {
                wrong.push(format!("{file}:{}: {word}", n + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// By default, an interval makes up for every tick that a paused process has missed.
#[test]
fn every_interval_says_what_becomes_of_missed_ticks() {
    let creates = regex::Regex::new(r"let \(?mut .*\binterval(_at)?\(").unwrap();
    for (file, text) in
        sources().iter().filter(|it| it.0.starts_with("node/") && !is_test_code(&it.0))
    {
        let settings = code(text).filter(|line| line.contains("set_missed_tick_behavior")).count();
        assert!(code(text).filter(|line| creates.is_match(line)).count() <= settings, "{file}");
    }
}

/// Whether `line` has the identifier `name`, other than at the start of a string literal.
fn has_identifier(line: &str, name: &str) -> bool {
    line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '"').any(|word| word == name)
}

/// Whether `text` defines an item called `name`.
fn defines(text: &str, name: &str) -> bool {
    let forms = [format!("const {name}:"), format!("static {name}:"), format!("fn {name}(")];
    forms.iter().any(|form| text.contains(form))
}

#[test]
fn product_code_uses_no_superseded_item() {
    let mut files = sources();
    collect(&root().join("node/crates/console/templates"), "html", &mut files);
    let mut wrong = Vec::new();
    for (file, text) in files {
        if !file.starts_with("node/") || file == "node/src/compat.rs" || is_test_code(&file) {
            continue;
        }
        for (name, successor) in SUPERSEDED.iter().filter(|(name, _)| !defines(&text, name)) {
            if let Some(n) = code(&text).position(|line| has_identifier(line, name)) {
                wrong.push(format!("{file}:{}: use {successor} instead of {name}", n + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn lines_and_files_stay_readable() {
    let mut wrong = Vec::new();
    for (file, text) in sources() {
        // Inline tests are not checked, because they may contain long lines that show tables as
        // they are printed.
        for (n, line) in code(&text).enumerate() {
            // A literal that cannot be broken may be longer.
            if line.chars().count() > LINE_MAX && !line.contains('"') {
                wrong.push(format!("{file}:{}: longer than {LINE_MAX} characters", n + 1));
            }
        }
        let lines = code(&text).count();
        let table = TABLES.iter().any(|prefix| file.starts_with(prefix));
        if lines > FILE_MAX && !table && !is_test_code(&file) {
            wrong.push(format!("{file}: {lines} lines without its tests"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The first line and the length of each function. As rustfmt writes it, a function ends at the
/// indentation at which it begins.
fn functions(text: &str) -> Vec<(usize, usize)> {
    let lines: Vec<&str> = code(text).map(str::trim_end).collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_qualifier = |word: &str| {
        word.starts_with("pub") || word.ends_with(')') || ["const", "async"].contains(&word)
    };
    let function = |(n, first): (usize, &&str)| {
        first.split_whitespace().find(|word| !is_qualifier(word)).filter(|word| *word == "fn")?;
        let is_last = |line: &&str| indent(line) == indent(first) && line.ends_with(['}', ';']);
        Some((n + 1, lines[n..].iter().position(is_last)? + 1))
    };
    lines.iter().enumerate().filter_map(function).collect()
}

#[test]
fn functions_of_the_product_stay_short() {
    let sample = "fn a();\n  pub(in x) async fn b(\n  ) {\n    c();\n  }\nfn d() {}";
    assert_eq!(functions(sample), [(1, 1), (2, 4), (6, 1)]);
    let mut wrong = Vec::new();
    for (file, text) in sources() {
        if !file.starts_with("tests/") && !is_test_code(&file) {
            let long = functions(&text).into_iter().filter(|(_, length)| *length > FUNCTION_MAX);
            let long =
                long.filter(|(n, _)| !text.lines().nth(n - 1).unwrap().contains(TABLE_FUNCTION));
            wrong.extend(long.map(|(n, length)| format!("{file}:{n}: {length} lines")));
        }
    }
    assert!(wrong.is_empty(), "split these functions:\n{}", wrong.join("\n"));
}

#[test]
fn no_file_has_a_generic_name() {
    let odd = ["util", "utils", "common", "misc", "helper", "helpers", "manager"];
    for (file, _) in sources() {
        let stem = Path::new(&file).file_stem().unwrap().to_string_lossy().into_owned();
        assert!(!odd.contains(&stem.as_str()), "{file}: name the file by its subject");
    }
}

#[test]
fn no_code_is_marked_as_unfinished() {
    let marks = [concat!("to", "do!("), concat!("unimple", "mented!("), concat!("FIX", "ME")];
    for (file, text) in sources() {
        for mark in marks {
            assert!(!text.contains(mark), "{file}: {mark}");
        }
    }
}

/// Crates that only generated code refers to.
const GENERATED: &[&str] = &["prost", "tonic-prost"];

/// Crates in the first column of the tables of docs/development/dependencies.md.
fn documented() -> Vec<String> {
    let text = fs::read_to_string(root().join("docs/development/dependencies.md")).unwrap();
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.filter_map(|row| row.split(" |").next());
    cells.flat_map(|cell| cell.split("`, `")).map(|name| name.replace('`', "")).collect()
}

/// Whether `text` contains a Rust path that starts with `path`.
fn has_path(text: &str, path: &str) -> bool {
    let longer = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    text.match_indices(path).any(|(at, _)| !text[..at].ends_with(longer))
}

#[test]
fn the_page_on_dependencies_lists_exactly_the_dependencies() {
    let ours = |name: &String| !name.starts_with("convoy-");
    let have: Vec<String> = dependencies("Cargo.toml").into_iter().filter(ours).collect();
    let documented = documented();
    let undocumented: Vec<_> = have.iter().filter(|name| !documented.contains(name)).collect();
    assert!(undocumented.is_empty(), "not in docs/development/dependencies.md: {undocumented:?}");
    let gone: Vec<_> = documented.iter().filter(|name| !have.contains(name)).collect();
    assert!(gone.is_empty(), "in docs/development/dependencies.md only: {gone:?}");
}

#[test]
fn every_dependency_is_used_by_a_member_that_names_it() {
    let sources = sources();
    let mut taken = Vec::new();
    let mut idle = Vec::new();
    let internal = internal_crates().into_iter().map(|name| format!("node/crates/{name}"));
    let members = ["proto", "proto/text", "proto/tlsrpt", "node", "ctl", "tests"].map(String::from);
    for member in members.into_iter().chain(internal) {
        let is_own = |file: &str| {
            file.starts_with(&format!("{member}/"))
                && !(member == "node" && file.starts_with("node/crates/"))
        };
        for name in dependencies(&format!("{member}/Cargo.toml")) {
            let library = if name == "md-5" { "md5".to_owned() } else { name.replace('-', "_") };
            let path = format!("{library}::");
            let mut own = sources.iter().filter(|(file, _)| is_own(file));
            if !GENERATED.contains(&name.as_str()) && !own.any(|(_, text)| has_path(text, &path)) {
                idle.push(format!("{member}: {name}"));
            }
            taken.push(name);
        }
    }
    assert!(idle.is_empty(), "named but not used: {idle:?}");
    let all = dependencies("Cargo.toml");
    let unwanted: Vec<_> = all.iter().filter(|name| !taken.contains(name)).collect();
    assert!(unwanted.is_empty(), "of the workspace but of no member: {unwanted:?}");
}
