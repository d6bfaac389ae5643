//! A configuration as a tree that can be edited and written again with its comments.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checker::section_support;
use crate::diagnostic::Diagnostics;
use crate::position::{SourceLine, Text};
use crate::schema::directive::{ConfigPlacement, Directive, Scope, Support};
use crate::schema::table::{self, FILE_DIRECTIVES};
use crate::source::Files;
use crate::split;
use crate::syntax::lexer;
use crate::syntax::parser::{self, Item, Statement};

/// A directive or a section.
#[derive(Clone)]
pub(super) struct Entry {
    /// The keyword or tag as written.
    pub(super) at: Text,
    /// The same in lower case, with an alias resolved.
    pub(super) name: String,
    pub(super) arguments: String,
    /// The scope in which it stands.
    pub(super) scope: Scope,
    /// Exactly one of these two is set.
    pub(super) statement: Option<Statement>,
    pub(super) section: Option<Scope>,
    pub(super) body: Vec<Self>,
    /// Why it has no effect.
    pub(super) no_effect: Option<&'static str>,
    /// The comments above it, and the one on its line.
    pub(super) comments: (Vec<String>, String),
}

impl Entry {
    pub(super) fn row(&self) -> Option<&'static Directive> {
        table::row(&self.name, self.scope).filter(|_| self.section.is_none())
    }

    pub(super) fn names_data_file(&self) -> bool {
        FILE_DIRECTIVES.contains(&&*self.name)
    }

    /// The arguments without quotes around them.
    pub(super) fn value(&self) -> String {
        let token = lexer::take_rest(&Text::detached("", &self.arguments));
        token.ok().flatten().map(|it| it.value).unwrap_or_default()
    }

    /// The first line in one spelling.
    pub(super) fn words(&self) -> String {
        let words =
            self.value().split_whitespace().collect::<Vec<_>>().join(" ").replace(", ", ",");
        let is_switch =
            self.row().and_then(|it| it.args.first()).is_some_and(|it| it.label == "BOOLEAN");
        match (self.section, &*words.to_ascii_lowercase()) {
            (Some(_), "") => format!("<{}>", self.name),
            (Some(Scope::Domain), lower) => format!("<{} {lower}>", self.name),
            (Some(_), _) => format!("<{} {words}>", self.name),
            (None, "true" | "yes") if is_switch => format!("{} yes", self.name),
            (None, "false" | "no") if is_switch => format!("{} no", self.name),
            (None, _) => format!("{} {words}", self.name),
        }
    }

    fn write(&self, indent: &str, text: &mut String) {
        let (keyword, (above, note)) = (self.at.as_str(), &self.comments);
        let mut line = |line: &str| {
            text.extend([format!("{indent}{line}").trim_end(), "\n"]);
        };
        above.iter().for_each(|it| line(it));
        let head = format!("{keyword} {}", self.arguments);
        let Some(section) = self.section else {
            let mark = if self.no_effect.is_some() { "# no effect: " } else { "" };
            return line(&format!("{mark}{head}  {note}"));
        };
        // An unnamed nested list is opened at the end of the line above it.
        if section != Scope::PatternList || !self.arguments.is_empty() {
            line(&format!("<{}>  {note}", head.trim_end()));
        }
        self.body.iter().for_each(|it| it.write(&format!("{indent}    "), text));
        text.push_str(&format!("{indent}</{keyword}>\n"));
    }
}

pub(super) fn text<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let mut text = String::new();
    entries.into_iter().for_each(|it| it.write("", &mut text));
    text
}

pub(super) fn for_each(entries: &mut [Entry], visit: &mut dyn FnMut(&mut Entry)) {
    for entry in entries {
        visit(entry);
        for_each(&mut entry.body, visit);
    }
}

/// Reads a configuration, with the included files in the places of their `include` lines.
pub(super) fn read(path: &Path, files: &dyn Files) -> Vec<Entry> {
    let items = parser::parse(path, files, &mut Diagnostics::default());
    Reader { files, lines: HashMap::new() }.entries(items, Scope::Global)
}

struct Reader<'a> {
    files: &'a dyn Files,
    lines: HashMap<PathBuf, Vec<Arc<SourceLine>>>,
}

impl Reader<'_> {
    fn entries(&mut self, items: Vec<Item>, scope: Scope) -> Vec<Entry> {
        items.into_iter().map(|item| self.entry(item, scope)).collect()
    }

    fn entry(&mut self, item: Item, scope: Scope) -> Entry {
        let why = |support| if let Support::Moot(why) = support { Some(why) } else { None };
        let (at, arguments) = match &item {
            Item::Statement(it) => (it.keyword.clone(), it.rest.as_str().to_owned()),
            Item::Section(it) => (it.tag.clone(), it.argument.as_str().to_owned()),
        };
        let (name, comments) = (at.as_str().to_ascii_lowercase(), self.comments(&at));
        let (statement, section, body, no_effect) = Default::default();
        let mut entry =
            Entry { at, name, arguments, scope, statement, section, body, no_effect, comments };
        match item {
            Item::Section(it) => {
                entry.no_effect = why(section_support(it.scope));
                (entry.section, entry.body) = (Some(it.scope), self.entries(it.body, it.scope));
            }
            Item::Statement(it) => {
                let row = entry.row().map(|row| table::resolved(row, scope));
                // A second directive can follow on the line.
                let is_alone =
                    entry.arguments.split_whitespace().all(|it| table::row(it, scope).is_none());
                let is_heeded = is_alone && section_support(scope) == Support::Active;
                entry.no_effect = row.filter(|_| is_heeded).and_then(|row| why(row.support));
                if entry.name == "domain-macro" {
                    entry
                        .arguments
                        .extend(it.continued.iter().flat_map(|it| ["\n    ", it.as_str()]));
                }
                row.into_iter().for_each(|row| row.name.clone_into(&mut entry.name));
                entry.statement = Some(it);
            }
        }
        entry
    }

    fn comments(&mut self, at: &Text) -> (Vec<String>, String) {
        let (files, position) = (self.files, at.position());
        let lines = self.lines.entry(position.file().to_owned()).or_insert_with_key(|file| {
            lexer::decoded_lines(file, &files.read(file).unwrap_or_default()).unwrap_or_default()
        });
        let Some((own, before)) = lines.get(..position.line() as usize).and_then(<[_]>::split_last)
        else {
            return Default::default();
        };
        let texts = before.iter().rev().map(|it| it.text.trim());
        let above = texts.take_while(|it| it.is_empty() || it.starts_with('#'));
        let mut above: Vec<_> = above.map(str::to_owned).collect();
        above.reverse();
        (above, own.text.find('#').map(|at| own.text[at..].to_owned()).unwrap_or_default())
    }
}

/// Divides top-level entries into the node's own and the shared ones. A shared section with
/// node-local sections in it becomes one of each.
pub(super) fn divide(all: Vec<Entry>) -> (Vec<Entry>, Vec<Entry>) {
    let is_local =
        |it: &Entry| it.section.is_some_and(|it| it.home() == ConfigPlacement::NodeLocal);
    let (mut own, mut shared) = (Vec::new(), Vec::new());
    for mut entry in all {
        if is_local(&entry) || entry.section.is_none() && split::is_for_node(&entry.name) {
            own.push(entry);
            continue;
        }
        let body: Vec<_> = entry.body.extract_if(.., |it| is_local(it)).collect();
        own.extend((!body.is_empty()).then(|| Entry { body, ..entry.clone() }));
        shared.push(entry);
    }
    (own, shared)
}
