//! The layers of the product: the modules of each crate import each other in one direction only, and
//! a delivery session runs its stages in order.
//!
//! The rules are checked on the paths in the source text. A module counts together with its
//! submodules, and a parent's own file counts as one more module beside its children. A re-export
//! is an import too, so a module cannot hide a cycle by importing through its parent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The modules of `session`, from the top down. Each may import only those after it.
const SESSION_LAYERS: [&[&str]; 4] = [
    &["agent", "tls_optional", "rollup", "message_loop", "transfer", "reconnect", "any_node"],
    &["stages", "race"],
    &STAGES,
    &[
        "next_step",
        "outgoing",
        "replies",
        "watched",
        "opening",
        "inconclusive",
        "sharing",
        "source_ip",
        "sending_node",
        "context",
    ],
];
const STAGES: [&str; 5] = ["route", "connect", "secure", "send", "record"];
/// Maximum length of the driver, so that it stays an overview.
const DRIVER_LINES_MAX: usize = 150;

/// A module's path below the crate root.
type Module = Vec<String>;
/// The code of each module, without comments and tests.
type Sources = BTreeMap<Module, String>;
/// The modules that each module imports.
type Graph = BTreeMap<Module, BTreeSet<Module>>;

fn module(path: &str) -> Module {
    path.split("::").map(str::to_owned).collect()
}

/// The root files of the libraries and programs in `directory` and below it.
fn crate_roots(directory: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let own = ["src/lib.rs", "src/main.rs"].map(|root| directory.join(root));
    let below = below.filter(|path| path.is_dir()).flat_map(|path| crate_roots(&path));
    own.into_iter().filter(|root| root.exists()).chain(below).collect()
}

fn sources_at(root: &Path) -> Sources {
    let mut sources = Sources::new();
    collect(root.parent().unwrap(), Module::new(), root, &mut sources);
    sources
}

fn sources_of(name: &str) -> Sources {
    sources_at(&convoy_tests::package_directory().join(format!("../node/crates/{name}/src/lib.rs")))
}

/// Reads the module in `file`, and the submodules that it declares, from `directory`.
fn collect(directory: &Path, name: Module, file: &Path, sources: &mut Sources) {
    let code = code(&fs::read_to_string(file).unwrap());
    for words in tokens(&code).windows(3).filter(|words| words[0] == "mod" && words[2] == ";") {
        let child = [name.clone(), module(words[1])].concat();
        let below = directory.join(words[1]);
        collect(&below, child, &below.with_extension("rs"), sources);
    }
    sources.insert(name, code);
}

/// The text without test modules and comments.
fn code(text: &str) -> String {
    let (mut lines, mut code) = (text.lines().peekable(), String::new());
    let is_module = |line: &str| line.split(' ').take(2).any(|word| word == "mod");
    while let Some(line) = lines.next() {
        match lines.next_if(|next| line == "#[cfg(test)]" && is_module(next)) {
            Some(head) if head.ends_with('{') => while lines.next().is_some_and(|it| it != "}") {},
            Some(_) => {}
            None => code.extend([line.split("//").next().unwrap_or(line), "\n"]),
        }
    }
    code
}

/// Splits code into words, `::` and single characters.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// All paths of more than one segment, with the braces of `use` expanded.
fn paths(code: &str) -> Vec<Vec<&str>> {
    let (tokens, mut found) = (tokens(code), Vec::new());
    let mut rest = tokens.as_slice();
    while !rest.is_empty() {
        rest = read_path(rest, Vec::new(), &mut found);
    }
    found.retain(|path| path.len() > 1);
    found
}

/// Reads the path that continues `prefix`, and returns the tokens after it.
fn read_path<'t, 'a>(
    tokens: &'t [&'a str],
    mut prefix: Vec<&'a str>,
    found: &mut Vec<Vec<&'a str>>,
) -> &'t [&'a str] {
    prefix.push(tokens[0]);
    match &tokens[1..] {
        ["::", "{", list @ ..] => {
            let mut rest = list;
            while rest[0] != "}" {
                let is_separator = rest[0] == ",";
                rest =
                    if is_separator { &rest[1..] } else { read_path(rest, prefix.clone(), found) };
            }
            &rest[1..]
        }
        ["::", rest @ ..] => read_path(rest, prefix, found),
        ["as", _, rest @ ..] if prefix.len() > 1 => {
            found.push(prefix);
            rest
        }
        rest => {
            found.push(prefix);
            rest
        }
    }
}

/// The paths of `code`, and the full form of those that start with an imported module.
fn full_paths(code: &str) -> Vec<Vec<&str>> {
    let mut all = paths(code);
    let own = all.iter().filter(|path| ["crate", "super", "self"].contains(&path[0]));
    let imported: BTreeMap<&str, &[&str]> = own
        .map(|path| path.strip_suffix(&["self"]).unwrap_or(path))
        .map(|path| (path[path.len() - 1], path))
        .collect();
    let continued =
        all.iter().filter_map(|path| Some([*imported.get(path[0])?, &path[1..]].concat()));
    let continued: Vec<_> = continued.collect();
    all.extend(continued);
    all
}

/// The module that `path` leads into when it is written in `from`. That is `from` itself if the
/// path starts with an imported name or with another crate.
fn resolve(sources: &Sources, from: &Module, path: &[&str]) -> Module {
    let mut target = from.clone();
    for segment in path {
        match *segment {
            "crate" => target.clear(),
            "super" => target.truncate(target.len() - 1),
            "self" => {}
            name => {
                target.push(name.to_owned());
                if !sources.contains_key(&target) {
                    target.pop();
                    break;
                }
            }
        }
    }
    target
}

/// The imports of a crate. Each is attributed to the two modules just below the common ancestor of
/// its ends, or to that ancestor if it is one of the ends. There is one graph per ancestor.
fn imports(sources: &Sources) -> BTreeMap<Module, Graph> {
    let mut by_parent = BTreeMap::<Module, Graph>::new();
    for (from, code) in sources {
        let targets = full_paths(code).into_iter().map(|path| resolve(sources, from, &path));
        for to in targets.filter(|to| to != from) {
            let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
            let lifted = |end: &Module| end.iter().take(common + 1).cloned().collect::<Module>();
            let graph = by_parent.entry(from[..common].to_vec()).or_default();
            graph.entry(lifted(from)).or_default().insert(lifted(&to));
        }
    }
    by_parent
}

fn reaches(graph: &Graph, from: &Module, to: &Module) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(one) = next.pop() {
        next.extend(graph.get(one).into_iter().flatten().filter(|other| seen.insert(*other)));
    }
    seen.contains(to)
}

/// The imports that are part of a cycle.
fn cyclic_imports(sources: &Sources) -> Vec<String> {
    let mut found = Vec::new();
    for graph in imports(sources).values() {
        for (from, targets) in graph {
            let cyclic = targets.iter().filter(|to| reaches(graph, to, from));
            found.extend(cyclic.map(|to| format!("{} -> {}", from.join("::"), to.join("::"))));
        }
    }
    found
}

#[test]
fn the_modules_of_each_crate_have_no_import_cycle() {
    let repository = convoy_tests::package_directory().join("..");
    let roots = ["ctl", "node", "proto"].map(|part| crate_roots(&repository.join(part))).concat();
    assert!(roots.len() > 20, "the crates were not found");
    let mut cyclic = Vec::new();
    for root in roots {
        let name = root.strip_prefix(&repository).unwrap().display();
        let mut sources = sources_at(&root);
        // It has a part of each state machine, which both uses it and is used by it.
        sources.retain(|module, _| module.first().is_none_or(|name| name != "legacy"));
        let imports = cyclic_imports(&sources);
        cyclic.extend(imports.iter().map(|import| format!("{name}: {import}")));
    }
    assert!(cyclic.is_empty(), "these imports form cycles:\n{}", cyclic.join("\n"));
}

#[test]
fn cycles_are_found_in_every_form_of_path() {
    let (top, nested) = (&["a -> b", "b -> a"][..], &["a -> a::x", "a::x -> a"][..]);
    for (a, x, b, expected) in [
        ("use crate::b::B;", "", "use crate::a::A;", top),
        ("", "fn f() { crate::b::g() }", "use crate::{Root, a::{self as c, A}};", top),
        ("use super::b;", "", "use super::a::x::X;", top),
        ("fn f() { x::g() }", "use super::A;", "", nested),
        ("pub use self::x::X;", "use crate::a::*;", "", nested),
        ("mod x;", "use super::A;", "use crate::a::A;", &[]),
        ("use self::x::X;", "pub(super) struct X; // super::A", "", &[]),
        ("use crate::b::B;", "", "#[cfg(test)]\nmod tests {\nuse crate::a::A;\n}", &[]),
        ("use crate::b::B;", "", "#[cfg(test)]\nmod tests;\nuse crate::a::A;", top),
        ("use crate::b::B;", "", "#[cfg(test)]\nmod tests {\n}\nuse crate::a::A;", top),
    ] {
        let files = [("a", a), ("a::x", x), ("b", b)];
        let sources = files.map(|(name, text)| (module(name), code(text))).into();
        assert_eq!(cyclic_imports(&sources), expected, "{files:?}");
    }
}

#[test]
fn a_cycle_is_found_behind_a_re_export_or_an_imported_module() {
    for (a, x, expected) in [
        ("pub use self::y::Y;", "use super::Y;", &["a -> a::y", "a::x -> a", "a::y -> a::x"][..]),
        ("", "use crate::a; fn f() { a::y::g() }", &["a::x -> a::y", "a::y -> a::x"]),
    ] {
        let files = [("a", a), ("a::x", x), ("a::y", "use super::x::X;")];
        let sources = files.map(|(name, text)| (module(name), code(text))).into();
        assert_eq!(cyclic_imports(&sources), expected, "{files:?}");
    }
}

#[test]
fn each_module_of_a_session_imports_only_lower_ones() {
    let (sources, session) = (sources_of("delivery"), module("session"));
    let order = SESSION_LAYERS.concat();
    let children = sources.keys().filter(|name| name.len() == 2 && name.starts_with(&session));
    let children: BTreeSet<&str> = children.map(|name| name[1].as_str()).collect();
    assert_eq!(children, order.iter().copied().collect(), "every module needs a layer");
    // The file of `session` itself has no position, and so comes before all others.
    let rank = |name: &Module| order.iter().position(|it| name.get(1).is_some_and(|own| own == it));
    let mut upward = Vec::new();
    for (from, targets) in &imports(&sources)[&session] {
        let higher = targets.iter().filter(|to| rank(to) < rank(from));
        upward.extend(higher.map(|to| format!("{} -> {}", from.join("::"), to.join("::"))));
    }
    assert!(upward.is_empty(), "these imports go upwards:\n{}", upward.join("\n"));
}

#[test]
fn the_driver_is_short_and_calls_the_stages_in_order() {
    let driver = &sources_of("delivery")[&module("session::stages")];
    assert!(driver.lines().count() <= DRIVER_LINES_MAX, "move details into the stages");
    let mut called = Vec::new();
    for path in paths(driver) {
        if STAGES.contains(&path[0]) && !called.contains(&path[0]) {
            called.push(path[0]);
        }
    }
    assert_eq!(called, STAGES);
}
