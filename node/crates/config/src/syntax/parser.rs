//! The parser: turns lines into a tree of sections and statements, with included files expanded in
//! place. It does not interpret statements, except for `include`, `domain-macro` lists that
//! continue on the next line, `<pattern-list>` at the end of a line, and directives that name files
//! of addresses, regular expressions or header lines.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::lexer::{self, MAX_LINE_BYTES, Tag};
use super::position::{Position, SourceLine, Text};
use crate::diagnostic::{Diagnostic, Diagnostics, did_you_mean};
use crate::flatten;
use crate::schema::directive::{Scope, TagArgument};
use crate::source::{Files, normalized, resolve};

/// The maximum nesting depth of included files.
pub(crate) const MAX_INCLUDE_DEPTH: usize = 16;
/// The maximum nesting depth of pattern lists.
const MAX_LIST_DEPTH: usize = 16;
/// The maximum total number of lines in all files.
const MAX_LINES: usize = 5_000_000;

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

/// Reads the main file and all that it includes.
pub(crate) fn parse(file: &Path, files: &dyn Files, diagnostics: &mut Diagnostics) -> Vec<Item> {
    let mut parser = Parser { files, diagnostics, including: Vec::new(), lines: 0 };
    match files.read(file) {
        Ok(content) => parser.file(file, &content, Some(Scope::Global)),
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
    files: &'a dyn Files,
    diagnostics: &'a mut Diagnostics,
    /// The files that are open, outermost first.
    including: Vec<PathBuf>,
    /// Lines read so far.
    lines: usize,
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
    fn file(&mut self, file: &Path, content: &[u8], scope: Option<Scope>) -> Vec<Item> {
        if std::str::from_utf8(content).is_err() {
            self.report_invalid_utf8(file, content);
        }
        let content = String::from_utf8_lossy(content);
        self.including.push(file.to_owned());
        let items = self.body(lexer::lines(file, &content), scope);
        self.including.pop();
        items
    }

    /// Reports the first line that is not UTF-8. Comments are ignored, so they may be in any
    /// encoding.
    fn report_invalid_utf8(&mut self, file: &Path, content: &[u8]) {
        let is_bad = |line: &[u8]| {
            let text = line.split(|byte| *byte == b'#').next().unwrap_or_default();
            std::str::from_utf8(text).is_err()
        };
        let Some(bad) = content.split(|byte| *byte == b'\n').position(is_bad) else { return };
        let shown = String::from_utf8_lossy(content);
        if let Some(line) = lexer::lines(file, &shown).into_iter().nth(bad) {
            self.diagnostics.error(&Text::of_line(line), "this line is not UTF-8");
        }
    }

    /// Reads the lines of one file. Every section opened in it must be closed in it.
    fn body(&mut self, lines: Vec<Arc<SourceLine>>, scope: Option<Scope>) -> Vec<Item> {
        let mut items = Vec::new();
        let mut open: Vec<OpenSection> = Vec::new();
        let mut lines = lines.into_iter().peekable();
        while let Some(line) = lines.next() {
            if !self.check_line_limits(&line) {
                continue;
            }
            let text = lexer::without_comment(&Text::of_line(line));
            if text.is_empty() {
                continue;
            }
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
                statement.continued = match flatten::embedded(&mut lines) {
                    Some(text) => self.text_of(text),
                    None => self.read_data_file(&statement.rest),
                };
            }
            let body = open.last_mut().map_or(&mut items, |o| &mut o.body);
            if is_keyword(&statement, "include") {
                body.extend(self.include(&statement, here));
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

    fn check_line_limits(&mut self, line: &Arc<SourceLine>) -> bool {
        self.lines += 1;
        let message = if self.lines == MAX_LINES {
            "the configuration has too many lines: the rest is not read"
        } else if self.lines > MAX_LINES {
            return false;
        } else if line.text.len() > MAX_LINE_BYTES {
            "this line is too long"
        } else {
            return true;
        };
        self.diagnostics.error(&Text::of_line(line.clone()).part(0, 0), message);
        false
    }

    /// Consumes the continuation lines of a list that ends with a comma.
    fn continuation(
        &mut self,
        first: &Text,
        lines: &mut std::iter::Peekable<impl Iterator<Item = Arc<SourceLine>>>,
    ) -> Vec<Text> {
        let mut more: Vec<Text> = Vec::new();
        while more.last().unwrap_or(first).as_str().ends_with(',') {
            let Some(line) = lines.peek() else { break };
            let text = lexer::without_comment(&Text::of_line(line.clone()));
            if text.as_str().starts_with('<') {
                break;
            }
            if self.check_line_limits(line) && !text.is_empty() {
                more.push(text);
            }
            lines.next();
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

    /// Reads the lines of a data file (such as an address list), which has no directives but is
    /// part of the configuration. Returns no lines if the directive gives no file name; that error
    /// is reported elsewhere.
    fn read_data_file(&mut self, name: &Text) -> Vec<Text> {
        let Ok(Some(token)) = lexer::take_rest(name) else { return Vec::new() };
        if token.value.is_empty() {
            return Vec::new();
        }
        let from = self.including.last().map(PathBuf::as_path).unwrap_or(Path::new(""));
        let path = resolve(from, &token.value);
        let content = self.files.read(&path).map_err(|error| error.to_string());
        let content = content.and_then(|content| {
            String::from_utf8(content).map_err(|_| "it is not UTF-8".to_owned())
        });
        match content {
            Ok(content) => self.text_of(lexer::lines(&path, &content)),
            Err(error) => {
                let message = format!("{} cannot be read: {error}", path.display());
                self.diagnostics.error(&token.text, message);
                Vec::new()
            }
        }
    }

    fn text_of(&mut self, lines: Vec<Arc<SourceLine>>) -> Vec<Text> {
        lines.into_iter().filter(|line| self.check_line_limits(line)).map(Text::of_line).collect()
    }

    fn include(&mut self, statement: &Statement, here: Option<Scope>) -> Vec<Item> {
        let Some(scope) = here else { return Vec::new() };
        match self.included_files(statement, scope) {
            Ok(paths) => paths
                .into_iter()
                .flat_map(|path| self.included_file(&statement.rest, &path, scope))
                .collect(),
            Err(diagnostic) => {
                self.diagnostics.push(diagnostic);
                Vec::new()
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
        if self.including.iter().any(|open| normalized(open) == normalized(path)) {
            self.diagnostics.error(at, format!("{shown} includes itself"));
            return Vec::new();
        }
        if self.including.len() > MAX_INCLUDE_DEPTH {
            let message = format!("includes are nested more than {MAX_INCLUDE_DEPTH} deep");
            self.diagnostics.error(at, message);
            return Vec::new();
        }
        match self.files.read(path) {
            Ok(content) => self.file(path, &content, Some(scope)),
            Err(error) => {
                self.diagnostics.error(at, format!("{shown} cannot be read: {error}"));
                Vec::new()
            }
        }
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
