//! The parser: turns lines into a tree of sections and statements, with included files expanded in
//! place. It does not interpret statements, except for `include`, statements that continue on the
//! next line, `<pattern-list>` at the end of a line, and directives that name files of addresses,
//! regular expressions or header lines.

use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use convoy_text::INVALID;

use super::file_reader::{Content, FileReader, ReadError, embedded};
use super::lexer::{self, MAX_LINE_BYTES, Tag, Token};
use super::{typography, wrapped};
use crate::diagnostic::{Diagnostic, Diagnostics, did_you_mean};
use crate::position::{Position, SourceLine, Text};
use crate::providers;
use crate::schema::directive::{Scope, TagArgument};
use crate::source::{Files, normalized, resolve};

/// The maximum nesting depth of included files.
pub(crate) const MAX_INCLUDE_DEPTH: usize = 16;
/// The maximum nesting depth of pattern lists.
const MAX_LIST_DEPTH: usize = 16;

/// A keyword and its value.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    /// The keyword as written.
    pub(crate) keyword: Text,
    /// The rest of the line, without its comment.
    pub(crate) rest: Text,
    /// The continuation lines of a `domain-macro`, or the lines of the file that the statement
    /// names.
    pub(crate) continued: Vec<Text>,
}

/// A section and its contents.
#[derive(Clone, Debug)]
pub(crate) struct Section {
    pub(crate) scope: Scope,
    /// Name in the opening tag.
    pub(crate) tag: Text,
    /// Argument in the opening tag; may be empty.
    pub(crate) argument: Text,
    pub(crate) body: Vec<Item>,
}

/// One entry of a section.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    Statement(Statement),
    Section(Section),
}

/// Reads the main file and all that it includes. Returns nothing if the files exceed a limit.
pub(crate) fn parse(file: &Path, files: &dyn Files, diagnostics: &mut Diagnostics) -> Vec<Item> {
    let mut parser = Parser { files: FileReader::new(files), diagnostics, including: Vec::new() };
    match parser.files.main(file) {
        Ok(content) => {
            let items = parser.file(file, &content, Some(Scope::Global));
            if parser.files.is_exhausted() { Vec::new() } else { items }
        }
        Err(error) => {
            let message = format!("cannot be read: {error}");
            let mut diagnostic = Diagnostic::general(message).into_error();
            diagnostic.position = Some(Position::start_of(file));
            parser.diagnostics.push(diagnostic);
            Vec::new()
        }
    }
}

struct Parser<'a> {
    files: FileReader<'a>,
    diagnostics: &'a mut Diagnostics,
    /// The files that are open, outermost first.
    including: Vec<PathBuf>,
}

/// The name of the `<aliases>` tag, which some configuration files put around `alias` lines. The
/// enclosed lines are still treated as top-level directives.
pub(crate) const ALIASES: &str = "aliases";

/// A section whose closing tag has not been reached yet.
struct OpenSection {
    tag: Tag,
    /// `None` for an unknown or misplaced tag, whose body is skipped without further errors.
    scope: Option<Scope>,
    body: Vec<Item>,
}

impl Parser<'_> {
    fn file(&mut self, file: &Path, content: &Content, scope: Option<Scope>) -> Vec<Item> {
        let code = |line: &Arc<SourceLine>| lexer::without_comment(&Text::of_line(line.clone()));
        let suspects = content.lines.iter().filter(|line| line.text.contains(INVALID));
        if let Some(line) = suspects.map(code).find(|code| code.as_str().contains(INVALID)) {
            self.diagnostics.push(Diagnostic::not_utf8(&line));
        }
        self.including.push(file.to_owned());
        let items = self.body(&content.lines, scope);
        self.including.pop();
        items
    }

    /// Reads the lines of one file. Every section opened in it must be closed in it.
    fn body(&mut self, mut lines: &[Arc<SourceLine>], scope: Option<Scope>) -> Vec<Item> {
        let mut items = Vec::new();
        let mut open: Vec<OpenSection> = Vec::new();
        while let Some(line) = lines.split_off_first() {
            if self.files.is_exhausted() {
                return Vec::new();
            }
            let Some(text) = self.content(line, &mut lines) else { continue };
            if text.as_str().starts_with('<') {
                self.tag(&text, scope, &mut open, &mut items);
                continue;
            }
            let here = open.last().map_or(scope, |o| o.scope);
            let (keyword, rest) = lexer::split_word(&text);
            let mut statement = Statement { keyword, rest, continued: Vec::new() };
            if is_keyword(&statement, "domain-macro") {
                statement.continued = self.continuation(&statement.rest, &mut lines);
            } else if here.is_some_and(|here| names_data_file(&statement, here)) {
                // Only the reader of a table knows which columns are used.
                let is_table = matches!(here, Some(Scope::AddressList | Scope::Dns));
                statement.continued = self.data_file(&statement.rest, is_table, &mut lines);
            }
            let body = open.last_mut().map_or(&mut items, |o| &mut o.body);
            if is_keyword(&statement, "include") {
                self.include(&statement, here, body);
            } else if here.is_some() {
                body.push(Item::Statement(statement));
            }
            if here.is_none_or(|here| here == Scope::PatternList)
                && let Some(tag) = trailing_list_tag(&text)
            {
                let scope = here.filter(|_| self.check_list_depth(&tag, open.len()));
                open.push(OpenSection { tag, scope, body: Vec::new() });
            }
        }
        while let Some(unclosed) = open.pop() {
            let name = unclosed.tag.name.as_str();
            self.diagnostics.error(&unclosed.tag.name, format!("<{name}> is never closed"));
            close(unclosed, &mut open, &mut items);
        }
        items
    }

    fn check_list_depth(&mut self, tag: &Tag, depth: usize) -> bool {
        if depth > MAX_LIST_DEPTH {
            let message = format!("pattern lists are nested more than {MAX_LIST_DEPTH} deep");
            self.diagnostics.error(&tag.name, message);
        }
        depth <= MAX_LIST_DEPTH
    }

    fn check_line_length(&mut self, line: &Arc<SourceLine>) -> bool {
        let fits = line.text.len() <= MAX_LINE_BYTES;
        if !fits {
            let error = Diagnostic::error(
                &Text::of_line(line.clone()).replaced(""),
                "this line is too long",
            );
            self.diagnostics.push(error.with_help("a line may have at most 64 KiB"));
        }
        fits
    }

    /// The tag or statement that begins on a line, if any. Consumes the lines of `below` on which a
    /// pattern continues.
    fn content(&mut self, line: &Arc<SourceLine>, below: &mut &[Arc<SourceLine>]) -> Option<Text> {
        let text = self.repaired(line)?;
        let Some((whole, taken)) = wrapped::pattern(&text, below) else { return Some(text) };
        *below = &below[taken..];
        let lines = if taken == 1 { "line".to_owned() } else { format!("{taken} lines") };
        let warning =
            Diagnostic::warning(&whole, format!("this line is joined with the next {lines}"));
        self.diagnostics.push(warning.with_help("check the result, and write it on one line"));
        Some(whole)
    }

    /// A line without its comment, or `None` if that leaves nothing.
    fn repaired(&mut self, line: &Arc<SourceLine>) -> Option<Text> {
        if !self.check_line_length(line) {
            return None;
        }
        let (text, warning) =
            typography::repaired(&lexer::before_comment(&Text::of_line(line.clone())));
        warning.into_iter().for_each(|warning| self.diagnostics.push(warning));
        (!text.is_empty()).then_some(text)
    }

    /// Consumes the continuation lines of a `domain-macro`.
    fn continuation(&mut self, first: &Text, lines: &mut &[Arc<SourceLine>]) -> Vec<Text> {
        let (taken, rest) = lines.split_at(wrapped::list_length(first, lines));
        *lines = rest;
        let more: Vec<Text> = taken.iter().filter_map(|line| self.repaired(line)).collect();
        if !more.is_empty() && lexer::split_word(first).1.is_empty() {
            let warning = Diagnostic::warning(first, "the list is read from the next line");
            self.diagnostics.push(warning.with_help("begin the list on the line of its name"));
        }
        let last = more.last().unwrap_or(first);
        if last.as_str().ends_with(',') {
            self.diagnostics.error(last, "the list ends with a comma: another name is expected");
        }
        more
    }

    fn tag(
        &mut self,
        text: &Text,
        base: Option<Scope>,
        open: &mut Vec<OpenSection>,
        items: &mut Vec<Item>,
    ) {
        let tag = match lexer::read_tag(text) {
            Ok(tag) => tag,
            Err(error) => return self.diagnostics.error(text, error.to_string()),
        };
        if tag.closing {
            return self.close_tag(&tag, open, items);
        }
        let outer = open.last().map_or(base, |o| o.scope);
        let scope = outer.and_then(|outer| self.opened_scope(&tag, outer));
        open.push(OpenSection { tag, scope, body: Vec::new() });
    }

    /// The scope that an opening tag starts. Reports an error and returns `None` if the tag is
    /// invalid here.
    fn opened_scope(&mut self, tag: &Tag, outer: Scope) -> Option<Scope> {
        let name = tag.name.as_str();
        if outer == Scope::Global && name.eq_ignore_ascii_case(ALIASES) {
            return Some(Scope::Global);
        }
        let Some(scope) = Scope::of_tag(name) else {
            let known = Scope::ALL.iter().map(|s| s.tag()).filter(|t| !t.is_empty());
            let help = did_you_mean(name, known).map(|h| h.replace('`', ""));
            let unknown = Diagnostic::error(&tag.name, format!("unknown section <{name}>"));
            self.diagnostics.push(unknown.with_optional_help(help));
            return None;
        };
        if !scope.allowed_in(outer) {
            let places: Vec<_> =
                Scope::ALL.into_iter().filter(|o| scope.allowed_in(*o)).map(place).collect();
            let message = format!("<{}> is not allowed {}", scope.tag(), place(outer));
            let help = format!("it belongs {}", places.join(" or "));
            self.diagnostics.push(Diagnostic::error(&tag.name, message).with_help(help));
            return None;
        }
        let given = !tag.argument.is_empty();
        match scope.tag_argument() {
            TagArgument::Required(label) if !given => {
                let message = format!("argument missing: <{} {label}> is expected", scope.tag());
                self.diagnostics.error(&tag.name, message);
                None
            }
            TagArgument::None if given => {
                self.diagnostics.error(&tag.argument, format!("<{}> takes no name", scope.tag()));
                Some(scope)
            }
            TagArgument::None | TagArgument::Optional(_) | TagArgument::Required(_) => Some(scope),
        }
    }

    fn close_tag(&mut self, tag: &Tag, open: &mut Vec<OpenSection>, items: &mut Vec<Item>) {
        let name = tag.name.as_str();
        let same = |o: &OpenSection| o.tag.name.as_str().eq_ignore_ascii_case(name);
        let Some(depth) = open.iter().rposition(same) else {
            let expected = open.last().map(|o| format!("</{}> is expected", o.tag.name.as_str()));
            let message = format!("</{name}> has no matching opening tag");
            let wrong = Diagnostic::error(&tag.name, message).with_optional_help(expected);
            return self.diagnostics.push(wrong);
        };
        while open.len() > depth + 1 {
            let inner = open.pop().expect("more than depth + 1 sections are open");
            let inner_name = inner.tag.name.as_str();
            let message = format!("<{inner_name}> is not closed before </{name}>");
            let help = format!("</{name}> is at {}", tag.name.position());
            self.diagnostics.push(Diagnostic::error(&inner.tag.name, message).with_help(help));
            close(inner, open, items);
        }
        let closed = open.pop().expect("the section being closed is on the stack of open sections");
        close(closed, open, items);
    }

    /// The lines of a data file (such as an address list), which has no directives but is part of
    /// the configuration. Returns no lines if the directive gives no file name; that error is
    /// reported elsewhere.
    fn data_file(
        &mut self,
        name: &Text,
        is_table: bool,
        below: &mut &[Arc<SourceLine>],
    ) -> Vec<Text> {
        let embedded = embedded(below);
        let token = lexer::take_rest(name).ok().flatten().filter(|it| !it.value.is_empty());
        let Some(token) = token else { return Vec::new() };
        let Some(lines) = embedded.or_else(|| self.read_data_file(&token)) else {
            return Vec::new();
        };
        if lines.iter().all(|line| line.text.trim().is_empty()) {
            self.diagnostics.warning(&token.text, format!("{} is empty", token.value));
        }
        let is_value =
            |line: &&Arc<SourceLine>| !is_table && !line.text.trim_start().starts_with('#');
        if let Some(line) = lines.iter().filter(is_value).find(|it| it.text.contains(INVALID)) {
            self.diagnostics.push(Diagnostic::not_utf8(&Text::of_line(line.clone())));
        }
        lines.into_iter().filter(|line| self.check_line_length(line)).map(Text::of_line).collect()
    }

    fn read_data_file(&mut self, name: &Token) -> Option<Vec<Arc<SourceLine>>> {
        let from = self.including.last().map(PathBuf::as_path).unwrap_or(Path::new(""));
        Some(self.read(&name.text, &resolve(from, &name.value))?.lines.clone())
    }

    fn read(&mut self, at: &Text, path: &Path) -> Option<Rc<Content>> {
        let cannot =
            |error| Diagnostic::error(at, format!("{} cannot be read: {error}", path.display()));
        self.diagnostics.keep(self.files.included(path).map_err(cannot))
    }

    fn include(&mut self, statement: &Statement, here: Option<Scope>, body: &mut Vec<Item>) {
        let Some(scope) = here else { return };
        let paths = self.included_files(statement, scope);
        for path in self.diagnostics.keep(paths).unwrap_or_default() {
            if self.files.is_exhausted() {
                return;
            }
            let mut items = self.included_file(&statement.rest, &path, scope);
            if body.is_empty() {
                *body = items;
            } else {
                body.append(&mut items);
            }
        }
    }

    fn included_files(
        &mut self,
        statement: &Statement,
        scope: Scope,
    ) -> Result<Vec<PathBuf>, Diagnostic> {
        let at = &statement.rest;
        if !may_include(scope) {
            let message = format!("include is not allowed {}", place(scope));
            return Err(Diagnostic::error(&statement.keyword, message));
        }
        let token = lexer::take_rest(at).map_err(|e| Diagnostic::error(at, e.to_string()))?;
        let Some(token) = token.filter(|t| !t.value.is_empty()) else {
            let message = "argument missing: include FILE is expected";
            return Err(Diagnostic::error(&statement.keyword, message));
        };
        if token.value.contains("://") {
            let message = "a configuration cannot be included over the network";
            let help = "fetch the file first and include its local name";
            return Err(Diagnostic::error(&token.text, message).with_help(help));
        }
        let from = self.including.last().map(PathBuf::as_path).unwrap_or(Path::new(""));
        let path = resolve(from, &token.value);
        if !token.value.contains(['*', '?', '[']) {
            return Ok(vec![path]);
        }
        let cannot = |e| Diagnostic::error(&token.text, format!("cannot be included: {e}"));
        let found = self.files.glob(&path).map_err(cannot)?;
        if found.is_empty() {
            self.diagnostics.warning(&token.text, "no file matches");
        }
        Ok(found)
    }

    fn included_file(&mut self, at: &Text, path: &Path, scope: Scope) -> Vec<Item> {
        let shown = path.display();
        let name = normalized(path);
        let is_same =
            |open: &PathBuf| open.file_name() == path.file_name() && normalized(open) == name;
        if self.including.iter().any(is_same) {
            self.diagnostics.error(at, format!("{shown} includes itself"));
            return Vec::new();
        }
        if self.including.len() > MAX_INCLUDE_DEPTH {
            let message = format!("includes are nested more than {MAX_INCLUDE_DEPTH} deep");
            self.diagnostics.error(at, message);
            return Vec::new();
        }
        let is_missing = |error| matches!(error, ReadError::Io(it) if it.kind() == NotFound);
        if path.ends_with(providers::FILE) && self.files.included(path).is_err_and(is_missing) {
            let message =
                format!("{shown} does not exist, so the built-in provider rules are read");
            self.diagnostics.warning(at, message);
            let content = Content { lines: lexer::lines(path, providers::TEXT), bytes: 0 };
            return self.file(path, &content, Some(scope));
        }
        let Some(content) = self.read(at, path) else { return Vec::new() };
        self.file(path, &content, Some(scope))
    }
}

/// Appends a closed section to its parent.
fn close(closed: OpenSection, open: &mut [OpenSection], items: &mut Vec<Item>) {
    let OpenSection { tag, scope: Some(scope), body } = closed else { return };
    let outer = open.last_mut().map_or(items, |o| &mut o.body);
    if scope == Scope::Global {
        outer.extend(body);
        return;
    }
    let section = Section { scope, tag: tag.name, argument: tag.argument, body };
    outer.push(Item::Section(section));
}

/// Detects `<pattern-list>` at the end of a line. It opens an unnamed nested list that extends to
/// the closing tag.
pub(crate) fn trailing_list_tag(text: &Text) -> Option<Tag> {
    let start = text.as_str().rfind('<').filter(|start| *start > 0)?;
    let tag = lexer::read_tag(&text.after(start)).ok()?;
    let is_list = Scope::of_tag(tag.name.as_str()) == Some(Scope::PatternList);
    (is_list && !tag.closing && tag.argument.is_empty()).then_some(tag)
}

fn is_keyword(statement: &Statement, name: &str) -> bool {
    statement.keyword.as_str().eq_ignore_ascii_case(name)
}

/// Whether the statement names a data file that is part of the configuration.
fn names_data_file(statement: &Statement, here: Scope) -> bool {
    match here {
        Scope::AddressList => is_keyword(statement, "address-file"),
        Scope::EmailPatterns => is_keyword(statement, "body-pattern-file"),
        Scope::Dns => is_keyword(statement, "precached-domains-file"),
        Scope::Global | Scope::VirtualMta | Scope::VirtualMtaPool => {
            is_keyword(statement, "include-headers-from")
        }
        _ => false,
    }
}

/// Whether the reference manual allows `include` in this section.
const fn may_include(scope: Scope) -> bool {
    matches!(
        scope,
        Scope::Global | Scope::Source | Scope::Domain | Scope::VirtualMta | Scope::SmtpPatternList
    )
}

/// Describes a scope for use in diagnostics, such as `in <domain>` or `at the top level`.
pub(crate) fn place(scope: Scope) -> String {
    match scope.tag() {
        "" => "at the top level".to_owned(),
        tag => format!("in <{tag}>"),
    }
}
