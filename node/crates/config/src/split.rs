//! Splits a single-node configuration into two sides: a node-local file and a file that the nodes
//! of a cluster share. Comments stay with the lines that they precede. An included file that
//! belongs entirely to one side is copied unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::loader::load;
use crate::position::{SourceLine, Text};
use crate::schema::directive::{ConfigPlacement, Kind, Scope};
use crate::schema::table::{self, FILE_DIRECTIVES};
use crate::source::{Files, normalized, quoted, resolve};
use crate::syntax::parser::{self, Item};
use crate::syntax::{lexer, wrapped};

/// The name of the file with the node-local settings.
pub const NODE_FILE: &str = "node.conf";
/// The name of the file with the shared settings.
pub const CLUSTER_FILE: &str = "cluster.conf";

const NODE_TITLE: &str = "# Node-local settings. Everything else is in cluster.conf.\n";
const CLUSTER_TITLE: &str = "# Settings shared by all nodes: mtactl config push cluster.conf\n";

/// The result of splitting a configuration.
#[derive(Debug)]
pub struct Split {
    /// The path (relative to the output directory) and text of each file: [`NODE_FILE`],
    /// [`CLUSTER_FILE`], and copies of included files.
    pub files: Vec<(String, String)>,
    /// A summary of what each output file contains, one line per file.
    pub told: Vec<String>,
}

/// One of the two output files: the node-local file or the cluster's shared file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Node,
    Cluster,
}

/// Splits the configuration in `path`, which must be absolute.
///
/// # Errors
/// Returns all diagnostics if the configuration has errors, or the error that prevents the split.
pub fn split(path: &Path, files: &dyn Files) -> Result<Split, Vec<Diagnostic>> {
    let loaded = load(path, files);
    if loaded.config.is_none() {
        return Err(loaded.diagnostics);
    }
    let root = path.parent().unwrap_or_else(|| Path::new("")).to_owned();
    let mut splitter = Splitter {
        files,
        root,
        sides: BTreeMap::from([
            (Side::Node, SideOutput::new(NODE_TITLE)),
            (Side::Cluster, SideOutput::new(CLUSTER_TITLE)),
        ]),
        copies: BTreeMap::new(),
        last: None,
    };
    splitter.file(path);
    splitter.finish().map_err(|error| vec![error])
}

/// The output collected so far for one of the two output files.
struct SideOutput {
    text: String,
    /// The names of the directives and sections written, each with its count.
    names: Vec<(String, u32)>,
}

impl SideOutput {
    fn new(title: &str) -> Self {
        Self { text: title.to_owned(), names: Vec::new() }
    }

    fn name(&mut self, name: String) {
        match self.names.iter_mut().find(|(known, _)| *known == name) {
            Some((_, times)) => *times += 1,
            None => self.names.push((name, 1)),
        }
    }

    fn told(&self) -> String {
        let name = |(name, times): &(String, u32)| match times {
            1 => name.clone(),
            n => format!("{name} ({n})"),
        };
        self.names.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

struct Splitter<'a> {
    files: &'a dyn Files,
    /// Directory of the main file.
    root: PathBuf,
    sides: BTreeMap<Side, SideOutput>,
    /// Included files that are copied unchanged, by path relative to `root`.
    copies: BTreeMap<PathBuf, String>,
    /// The output file to which the previous directive or section was written.
    last: Option<Side>,
}

type Line = Arc<SourceLine>;

impl Splitter<'_> {
    fn half(&mut self, side: Side) -> &mut SideOutput {
        self.sides.get_mut(&side).expect("both sides are created at the start")
    }

    /// The lines of a file. Loading the configuration has already shown that it is readable.
    fn lines(&self, file: &Path) -> Vec<Line> {
        let content = self.files.read(file).unwrap_or_default();
        lexer::decoded_lines(file, &content).unwrap_or_default()
    }

    /// Assigns each line of a top-level file to a side.
    fn file(&mut self, file: &Path) {
        let lines = self.lines(file);
        let mut above: Vec<Line> = Vec::new();
        let mut at = 0;
        while at < lines.len() {
            let text = lexer::without_comment(&Text::of_line(lines[at].clone()));
            if text.is_empty() {
                above.push(lines[at].clone());
                at += 1;
                continue;
            }
            self.write_trailing_comments(&mut above);
            let end = at + extent(&text, &lines[at..]);
            let block = &lines[at..end];
            let (keyword, rest) = lexer::split_word(&text);
            if text.as_str().starts_with('<') {
                self.section(&text, &std::mem::take(&mut above), block);
            } else if keyword.as_str().eq_ignore_ascii_case("include") {
                self.include(file, &rest, &std::mem::take(&mut above), &block[0]);
            } else {
                let side = side_of(keyword.as_str());
                let name = keyword.as_str().to_ascii_lowercase();
                self.assign(side, name, &std::mem::take(&mut above), block);
            }
            at = end;
        }
        self.write(Side::Cluster, &above);
    }

    /// Writes the comments in `above` that come before its first blank line to the same output file
    /// as the preceding directive. They stand directly below that directive, so they belong to it
    /// rather than to the next one.
    fn write_trailing_comments(&mut self, above: &mut Vec<Line>) {
        let blank = |line: &Line| line.text.trim().is_empty();
        if let (Some(side), Some(end)) = (self.last, above.iter().position(blank)) {
            let behind: Vec<Line> = above.drain(..end).collect();
            self.write(side, &behind);
        }
    }

    fn assign(&mut self, side: Side, name: String, above: &[Line], block: &[Line]) {
        self.last = Some(side);
        self.half(side).name(name);
        self.write(side, above);
        self.write(side, block);
    }

    /// Appends lines to one of the output files. Files that the lines include are copied, and paths
    /// are adjusted so that they still refer to the same content.
    fn write(&mut self, side: Side, lines: &[Line]) {
        for line in lines {
            let text = match included(line) {
                Some(named) => self.relocated_line(line, &named),
                None => line.text.to_string(),
            };
            let half = self.half(side);
            half.text.push_str(text.trim_end());
            half.text.push('\n');
        }
    }

    /// Assigns a section to one side as a whole, except that node-local sections nested in a shared
    /// one go to the node's file.
    fn section(&mut self, tag: &Text, above: &[Line], block: &[Line]) {
        let scope = scope_of(tag);
        if scope.is_some_and(|scope| scope.home() == ConfigPlacement::NodeLocal) {
            return self.assign(Side::Node, named(tag), above, block);
        }
        let mut kept = Vec::new();
        let mut at = 0;
        while at < block.len() {
            let text = lexer::without_comment(&Text::of_line(block[at].clone()));
            let inner = if at > 0 { scope_of(&text) } else { None };
            let end = if inner.is_some() { at + extent(&text, &block[at..]) } else { at + 1 };
            if inner.is_some_and(|inner| inner.home() == ConfigPlacement::NodeLocal) {
                self.assign(Side::Node, named(&text), &[], &block[at..end]);
            } else {
                kept.extend_from_slice(&block[at..end]);
            }
            at = end;
        }
        self.assign(Side::Cluster, named(tag), above, &kept);
    }

    /// Handles an `include` line. The line is kept if everything that it includes belongs in the
    /// same output file. Otherwise each included file gets an `include` line in the output file
    /// that it belongs to, and a file with content for both output files is inlined.
    fn include(&mut self, from: &Path, name: &Text, above: &[Line], line: &Line) {
        let value = unquoted(name);
        let found = self.matching(from, &value);
        let sides: BTreeSet<Side> = found.iter().flat_map(|file| self.sides_of(file)).collect();
        let only = sides.iter().next().copied().unwrap_or(Side::Cluster);
        if sides.len() < 2 {
            return self.assign(
                only,
                format!("include {value}"),
                above,
                std::slice::from_ref(line),
            );
        }
        self.write(Side::Cluster, above);
        self.last = None;
        for file in found {
            let sides = self.sides_of(&file);
            let shown = file.strip_prefix(&self.root).unwrap_or(&file).to_owned();
            if sides.len() > 1 {
                for side in [Side::Node, Side::Cluster] {
                    self.half(side).text.push_str(&format!("# from {}\n", shown.display()));
                }
                self.file(&file);
            } else {
                let side = sides.first().copied().unwrap_or(Side::Cluster);
                self.copy_included(&file);
                let half = self.half(side);
                half.name(format!("include {}", shown.display()));
                half.text.push_str(&format!("include {}\n", quoted(&shown)));
            }
        }
    }

    /// The sides that the content of a file belongs to, including the files that it includes.
    fn sides_of(&self, file: &Path) -> BTreeSet<Side> {
        let items = parser::parse(file, self.files, &mut Diagnostics::default());
        items.iter().flat_map(sides_of_item).collect()
    }

    fn matching(&self, from: &Path, name: &str) -> Vec<PathBuf> {
        let path = resolve(from, name);
        if name.contains(['*', '?', '[']) {
            return self.files.glob(&path).unwrap_or_default();
        }
        vec![path]
    }

    /// Copies the files that a line names, and rewrites the line so that its path is correct from
    /// the main directory.
    fn relocated_line(&mut self, line: &Line, named: &FileDirective<'_>) -> String {
        let FileDirective { keyword, from, name } = named;
        for file in self.matching(from, name) {
            self.copy_included(&file);
        }
        let target = normalized(&resolve(from, name));
        let at_root = from.parent() == Some(self.root.as_path());
        match target.strip_prefix(&self.root) {
            Ok(_) if at_root || Path::new(name).is_absolute() => line.text.to_string(),
            Ok(below) => format!("{keyword} {}", quoted(below)),
            Err(_) => format!("{keyword} {}", quoted(&target)),
        }
    }

    /// Copies an included file and, recursively, the files that it includes. Files outside the main
    /// directory are left in place.
    fn copy_included(&mut self, file: &Path) {
        let file = normalized(file);
        let Ok(below) = file.strip_prefix(&self.root).map(Path::to_owned) else { return };
        if self.copies.contains_key(&below) {
            return;
        }
        self.copies.insert(below.clone(), String::new());
        let mut text = String::new();
        for line in self.lines(&file) {
            let mut written = line.text.to_string();
            if let Some(FileDirective { keyword, from, name }) = included(&line) {
                self.matching(from, &name).iter().for_each(|inner| self.copy_included(inner));
                let target = normalized(&resolve(from, &name));
                if !target.starts_with(&self.root) {
                    written = format!("{keyword} {}", quoted(&target));
                }
            }
            text.push_str(&written);
            text.push('\n');
        }
        self.copies.insert(below, text);
    }

    fn finish(self) -> Result<Split, Diagnostic> {
        let mut files = Vec::new();
        let mut told = Vec::new();
        for (side, half) in self.sides {
            let name = if side == Side::Node { NODE_FILE } else { CLUSTER_FILE };
            if self.copies.contains_key(Path::new(name)) {
                let message = format!("an included file is called {name}: rename it first");
                return Err(Diagnostic::general(message).into_error());
            }
            let all = half.told();
            told.push(format!("{name}: {}", if all.is_empty() { "nothing" } else { &all }));
            files.push((name.to_owned(), half.text));
        }
        for (name, text) in self.copies {
            told.push(format!("{}: copied unchanged", name.display()));
            files.push((name.display().to_string(), text));
        }
        Ok(Split { files, told })
    }
}

/// The number of lines that a statement or section spans, including the continuation lines of a
/// list.
pub(crate) fn extent(first: &Text, lines: &[Line]) -> usize {
    if !first.as_str().starts_with('<') {
        let (keyword, rest) = lexer::split_word(first);
        if keyword.as_str().eq_ignore_ascii_case("domain-macro") {
            return 1 + wrapped::list_length(&rest, &lines[1..]);
        }
        return 1 + wrapped::pattern(first, &lines[1..]).map_or(0, |(_, taken)| taken);
    }
    let mut depth = 0;
    for (n, line) in lines.iter().enumerate() {
        let text = lexer::without_comment(&Text::of_line(line.clone()));
        if !text.as_str().starts_with('<') {
            depth += i32::from(parser::trailing_list_tag(&text).is_some());
        } else if let Ok(tag) = lexer::read_tag(&text) {
            depth += if tag.closing { -1 } else { 1 };
        }
        if depth <= 0 {
            return n + 1;
        }
    }
    lines.len()
}

/// A directive that names a file which is part of the configuration.
struct FileDirective<'a> {
    keyword: &'static str,
    /// The file that contains the directive.
    from: &'a Path,
    name: String,
}

fn included(line: &Line) -> Option<FileDirective<'_>> {
    let text = lexer::without_comment(&Text::of_line(line.clone()));
    let (keyword, rest) = lexer::split_word(&text);
    let keyword =
        FILE_DIRECTIVES.into_iter().find(|name| keyword.as_str().eq_ignore_ascii_case(name))?;
    Some(FileDirective { keyword, from: &line.file, name: unquoted(&rest) })
}

fn unquoted(text: &Text) -> String {
    lexer::take_rest(text).ok().flatten().map(|token| token.value).unwrap_or_default()
}

fn scope_of(text: &Text) -> Option<Scope> {
    let tag = text.as_str().starts_with('<').then(|| lexer::read_tag(text).ok())??;
    if tag.closing { None } else { Scope::of_tag(tag.name.as_str()) }
}

/// Formats a section's tag for the summary, such as `<domain>`. The argument is omitted, because
/// there may be hundreds of different ones.
fn named(tag: &Text) -> String {
    format!("<{}>", scope_of(tag).map_or(parser::ALIASES, Scope::tag))
}

/// The output file for a top-level directive. An overridable directive goes to the node's file if
/// it names a host, path or address. Other overridable directives, such as limits and sizes, go to
/// the cluster's file.
fn side_of(directive: &str) -> Side {
    let Some(row) = table::row(directive, Scope::Global) else { return Side::Cluster };
    let names = |kind| {
        matches!(kind, Kind::Path | Kind::Host | Kind::Address | Kind::Endpoint | Kind::Network)
    };
    match row.home {
        ConfigPlacement::NodeLocal => Side::Node,
        ConfigPlacement::Overridable if row.args.iter().any(|arg| names(arg.kind)) => Side::Node,
        ConfigPlacement::Overridable | ConfigPlacement::Shared | ConfigPlacement::Anywhere => {
            Side::Cluster
        }
    }
}

/// Whether a top-level directive goes to the node's file.
pub(crate) fn is_for_node(directive: &str) -> bool {
    side_of(directive) == Side::Node
}

fn sides_of_item(item: &Item) -> BTreeSet<Side> {
    match item {
        Item::Statement(statement) => BTreeSet::from([side_of(statement.keyword.as_str())]),
        Item::Section(section) if section.scope.home() == ConfigPlacement::NodeLocal => {
            BTreeSet::from([Side::Node])
        }
        Item::Section(section) => {
            let inner = section.body.iter().filter(|item| matches!(item, Item::Section(_)));
            let mut sides: BTreeSet<_> = inner.flat_map(sides_of_item).collect();
            sides.insert(Side::Cluster);
            sides
        }
    }
}
