//! Documents name files: every one of them exists.

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Texts between backticks that are paths of source files or of directories of modules.
fn named_files(text: &str) -> Vec<&str> {
    let file = |word: &&str| {
        let path = !word.contains([' ', '<', '*']) && word.contains('/');
        let known = [".rs", ".proto", ".md", ".toml"].iter().any(|end| word.ends_with(end));
        path && (known || word.ends_with('/'))
    };
    text.split('`').skip(1).step_by(2).filter(file).collect()
}

/// Paths of the architecture's table are below `node/src` unless they begin elsewhere.
fn exists(path: &str) -> bool {
    [root(), root().join("node/src")].iter().any(|base| base.join(path).exists())
}

#[test]
fn the_architecture_names_files_that_exist() {
    let text = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let on_disk = ["store/", "accounting/"];
    let named = named_files(&text);
    assert!(named.len() > 80, "only {} files were found in the text", named.len());
    let missing: Vec<_> =
        named.into_iter().filter(|path| !exists(path) && !on_disk.contains(path)).collect();
    assert!(missing.is_empty(), "these do not exist: {missing:?}");
}

#[test]
fn links_between_documents_lead_somewhere() {
    for document in [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "docs/how-to/accounting.md",
        "docs/how-to/back-off.md",
        "docs/how-to/backup-and-restore.md",
        "docs/bugs.md",
        "docs/how-to/cluster.md",
        "docs/how-to/manage-queues.md",
        "docs/development/dependencies.md",
        "docs/how-to/dkim.md",
        "docs/how-to/inbound-checks.md",
        "docs/how-to/inbound-mail.md",
        "docs/how-to/rate-limits.md",
        "docs/how-to/mail-merge.md",
        "docs/how-to/monitoring.md",
        "docs/how-to/migrate-from-powermta.md",
        "docs/how-to/dsn.md",
        "docs/reference/open-files.md",
        "docs/performance.md",
        "docs/how-to/pickup-and-local-delivery.md",
        "docs/how-to/queue-priority.md",
        "docs/how-to/proxies.md",
        "docs/how-to/load-testing.md",
        "docs/how-to/bounce-processing.md",
        "docs/how-to/rewriting.md",
        "docs/how-to/mx-rollup.md",
        "docs/explanation/cluster-tls.md",
        "docs/development/testing.md",
        "docs/reference/tls-decisions.md",
        "docs/how-to/tls.md",
        "docs/reference/http-api.md",
        "docs/how-to/upgrade.md",
        "docs/how-to/virtual-mtas.md",
        "docs/how-to/ip-warm-up.md",
        "docs/how-to/webhooks.md",
    ] {
        let path = root().join(document);
        let text = std::fs::read_to_string(&path).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let target = link.split('#').next().unwrap();
            if !target.is_empty() && !target.contains("://") {
                let there = path.parent().unwrap().join(target).exists();
                assert!(there, "{document} links to {target}, which does not exist");
            }
        }
    }
}

#[test]
fn paths_are_told_from_other_words() {
    let text = "see `queue/door.rs` and `a b/c.rs`, `<x/y.rs>`, `mtad`, `queue/raft/`";
    assert_eq!(named_files(text), ["queue/door.rs", "queue/raft/"]);
}

/// Texts of all files of this name in a directory and below.
fn texts(directory: &Path, name: &str) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("a directory of the project");
    let entries = entries.map(|entry| entry.expect("an entry of it").path());
    let read = |path: PathBuf| match path.file_name().is_some_and(|file| file == name) {
        true => vec![std::fs::read_to_string(path).expect("a text")],
        false if path.is_dir() => texts(&path, name),
        false => Vec::new(),
    };
    entries.flat_map(read).collect()
}

/// A transcript, or a file of tests and a test in it.
fn is_a_test(word: &str) -> bool {
    let tests = root().join("tests");
    let Some((file, test)) = word.split_once("::") else {
        return tests.join("transcripts").join(word).exists();
    };
    let places = [root().join("node/src"), tests.join("tests")];
    let files = places.iter().flat_map(|place| texts(place, &format!("{file}.rs")));
    files.into_iter().any(|text| text.contains(&format!("fn {test}(")))
}

#[test]
fn the_tests_that_prove_what_is_said_of_tls_exist() {
    let text = std::fs::read_to_string(root().join("docs/how-to/tls.md")).unwrap();
    let words = text.split('`').skip(1).step_by(2);
    let tests = |word: &&str| {
        !word.contains(['*', ' ', '\n']) && (word.ends_with(".txt") || word.contains("::"))
    };
    let named: Vec<&str> = words.filter(tests).collect();
    assert!(named.len() > 40, "only {} tests were found in the text", named.len());
    let missing: Vec<_> = named.into_iter().filter(|word| !is_a_test(word)).collect();
    assert!(missing.is_empty(), "these do not exist: {missing:?}");
}
