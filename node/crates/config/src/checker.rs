//! Type checking of the parse tree against the directive table. Every statement becomes a setting
//! with typed values, or an error that says what was expected.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use crate::diagnostic::{Diagnostic, Diagnostics, first_secret, may_have_key, nearest};
use crate::key_text;
use crate::model::bounce_categories::CategoryRule;
use crate::position::Text;
use crate::schema::directive::{Directive, Scope, Support};
use crate::schema::directives::SECTIONS;
use crate::schema::{postfix, table};
use crate::syntax::lexer;
use crate::syntax::parser::{Item, Section, Statement, place};
use crate::syntax::value::{self, Rate, Value, ValueError};

/// If a section repeats this directive, its values are combined. For any other directive that is
/// not repeatable, the last value is used.
const RECORDS: &str = "records";

/// The placeholder that manuals print for omitted lines. Files copied from a manual may contain it.
const ELLIPSIS: &str = "...";

/// A size below this that has no unit is hardly meant in bytes.
const MIN_BARE_SIZE: u64 = 10_000;

/// A directive with its checked values.
#[derive(Clone)]
pub(crate) struct Setting {
    /// The directive's table row, with aliases resolved.
    pub(crate) row: &'static Directive,
    pub(crate) values: Vec<Value>,
    /// The source text and position of each value.
    pub(crate) texts: Vec<Text>,
    /// The keyword as written.
    pub(crate) keyword: Text,
    /// The lines of the file that the directive names, if that file is part of the configuration.
    pub(crate) lines: Vec<Text>,
}

/// A section whose statements have been type-checked.
pub(crate) struct Checked {
    pub(crate) scope: Scope,
    /// The argument as written in the opening tag.
    pub(crate) argument: Text,
    /// The argument without quotes.
    pub(crate) name: String,
    pub(crate) settings: Vec<Setting>,
    /// The names of this section's directives that had errors.
    pub(crate) invalid_directives: HashSet<&'static str>,
    /// Lines of `<bounce-category-patterns>`.
    pub(crate) categories: Vec<CategoryRule>,
    /// Nested sections, in file order.
    pub(crate) sections: Vec<Self>,
    /// The section's `domain-macro` statements.
    pub(crate) macros: Vec<Statement>,
}

/// Checks the whole tree.
pub(crate) fn check(items: Vec<Item>, diagnostics: &mut Diagnostics) -> Checked {
    let [root] = check_all([items], diagnostics);
    root
}

/// Checks trees that are parts of one configuration.
pub(crate) fn check_all<const N: usize>(
    parts: [Vec<Item>; N],
    diagnostics: &mut Diagnostics,
) -> [Checked; N] {
    let mut checker = Checker { diagnostics, warned_no_ops: HashSet::new() };
    let nowhere = Text::detached("config", "");
    parts.map(|body| {
        let (tag, argument) = (nowhere.clone(), nowhere.clone());
        checker.section(Section { scope: Scope::Global, tag, argument, body })
    })
}

struct Checker<'a> {
    diagnostics: &'a mut Diagnostics,
    /// The no-op directives and sections that have already been warned about.
    warned_no_ops: HashSet<String>,
}

impl Checker<'_> {
    fn section(&mut self, section: Section) -> Checked {
        let Section { scope, tag, argument, body } = section;
        let name = self.unquoted(&argument);
        self.warn_if_section_ignored(scope, &tag);
        let mut checked = Checked {
            scope,
            argument,
            name,
            settings: Vec::new(),
            invalid_directives: HashSet::new(),
            categories: Vec::new(),
            sections: Vec::new(),
            macros: Vec::new(),
        };
        for item in body {
            match item {
                Item::Section(inner) => checked.sections.push(self.section(inner)),
                Item::Statement(statement) => self.statement(statement, &mut checked),
            }
        }
        self.repeated(&checked);
        combine_records(&mut checked.settings);
        checked.settings.shrink_to_fit();
        checked
    }

    fn unquoted(&mut self, argument: &Text) -> String {
        match lexer::take_rest(argument) {
            Ok(token) => token.map(|t| t.value).unwrap_or_default(),
            Err(error) => {
                self.diagnostics.error(argument, error.to_string());
                String::new()
            }
        }
    }

    fn statement(&mut self, statement: Statement, section: &mut Checked) {
        let keyword = statement.keyword.as_str();
        let scope = section.scope;
        if scope == Scope::BounceCategoryPatterns && keyword.starts_with('/') {
            let rule = category_rule(&statement);
            section.categories.extend(self.diagnostics.keep(rule));
            return;
        }
        if scope == Scope::Global && keyword.eq_ignore_ascii_case("domain-macro") {
            section.macros.push(statement);
            return;
        }
        let mut statement = Some(statement);
        while let Some(current) = statement.take() {
            let found = self.row(&current.keyword, scope);
            let Some(row) = self.diagnostics.keep(found) else { return };
            match setting(row, scope, &current) {
                Ok((setting, rest)) => {
                    self.warn_if_directive_ignored(row, scope, &setting);
                    self.warn_if_unit_missing(&setting);
                    section.settings.push(setting);
                    statement = self.trailing_statement(row, scope, &rest);
                }
                Err(error) => {
                    section.invalid_directives.insert(row.name);
                    let has_commas =
                        row.name == key_text::DIRECTIVE && current.rest.as_str().contains(',');
                    let help = has_commas
                        .then(|| "separate the arguments with spaces, not commas".to_owned());
                    let error = Diagnostic::error(&error.at, error.message);
                    self.diagnostics.push(error.with_optional_help(help));
                }
            }
        }
    }

    fn row(&self, keyword: &Text, scope: Scope) -> Result<&'static Directive, Diagnostic> {
        let name = keyword.as_str();
        if let Some(row) = table::row(name, scope) {
            return Ok(row);
        }
        if name == ELLIPSIS {
            let said = format!("`{ELLIPSIS}` is a placeholder for omitted lines and is ignored");
            return Err(Diagnostic::warning(keyword, said));
        }
        if key_text::is_key(name) && may_have_key(keyword.position().source()) {
            let error =
                Diagnostic::error(keyword, "unknown directive: it looks like a private key");
            return Err(
                error.with_help("write `domain-key-inline SELECTOR DOMAIN KEY` on one line")
            );
        }
        let elsewhere: Vec<_> = table::named(name).iter().flat_map(|row| row.scopes).collect();
        if elsewhere.is_empty() {
            let near = nearest_name(name, scope);
            let help = match name.split_once('=') {
                Some((key, _)) => {
                    Some(format!("separate name and value with a space: {key} VALUE"))
                }
                None => near.map(|near| format!("did you mean `{near}`?")),
            };
            let shown = name.split_once('=').map_or(name, |(key, _)| key);
            let error = Diagnostic::error(keyword, format!("unknown directive `{shown}`"));
            return Err(error.with_optional_help(postfix::help(shown, help)));
        }
        let places: Vec<_> = elsewhere.into_iter().map(|scope| place(*scope)).collect();
        let message = format!("`{name}` is not allowed {}", place(scope));
        let help = format!("this directive belongs {}", places.join(" or "));
        Err(Diagnostic::error(keyword, message).with_help(help))
    }

    /// Handles the rest of a line after a directive's arguments. A second directive is parsed as a
    /// separate statement; any other text is an error.
    fn trailing_statement(
        &mut self,
        row: &'static Directive,
        scope: Scope,
        rest: &Text,
    ) -> Option<Statement> {
        let (keyword, after) = lexer::split_word(rest);
        if keyword.is_empty() {
            return None;
        }
        let name = keyword.as_str();
        if table::row(name, scope).is_some() {
            let message = format!("`{name}` is read as a separate directive");
            let warning = Diagnostic::warning(&keyword, message);
            self.diagnostics.push(warning.with_help("write one directive per line"));
            return Some(Statement { keyword, rest: after, continued: Vec::new() });
        }
        let syntax = value::syntax(row.name, row.args);
        let message = match first_secret(row.name) {
            Some(_) => {
                "unexpected words; a password that contains spaces must be in quotes".to_owned()
            }
            None => format!("unexpected `{}`", rest.as_str()),
        };
        let error = Diagnostic::error(rest, message);
        self.diagnostics.push(error.with_help(format!("the syntax is: {syntax}")));
        None
    }

    fn warn_if_section_ignored(&mut self, scope: Scope, tag: &Text) {
        if let Support::Moot(why) = section_support(scope) {
            self.warn_no_op(format!("<{}>", scope.tag()), why, tag);
        }
    }

    /// Warns about a no-op directive, unless it has its default value or its whole section has
    /// already been warned about.
    fn warn_if_directive_ignored(
        &mut self,
        row: &'static Directive,
        scope: Scope,
        setting: &Setting,
    ) {
        let keyword = &setting.keyword;
        let default = setting.values == default(scope, setting.row.name);
        if default || section_support(scope) != Support::Active {
            return;
        }
        let present = setting.row;
        for support in [row.support, present.support] {
            if let Support::Moot(why) = support {
                self.warn_no_op(present.name.to_owned(), why, keyword);
            }
        }
    }

    fn warn_if_unit_missing(&mut self, setting: &Setting) {
        for (value, text) in setting.values.iter().zip(&setting.texts) {
            let size = text.as_str().trim_matches('"').split('/').next().unwrap_or_default();
            if matches!(value, Value::Size(_) | Value::DataRate(_))
                && let Ok(n @ 1..MIN_BARE_SIZE) = size.parse::<u64>()
            {
                let message = format!("{} has no unit: this means {n} bytes", setting.row.name);
                let help = format!("write {n}K, {n}M or {n}G, or {n}B if bytes are intended");
                self.diagnostics.warning_with_help(text, message, &help);
            }
        }
    }

    fn warn_no_op(&mut self, name: String, why: &str, at: &Text) {
        let message = format!("`{name}` has no effect: {why}");
        if self.warned_no_ops.insert(name) {
            self.diagnostics.warning(at, message);
        }
    }

    /// Reports directives that are repeated within a section, except for those whose values
    /// accumulate.
    fn repeated(&mut self, section: &Checked) {
        let mut seen: HashMap<&str, &Setting> = HashMap::new();
        for setting in section.settings.iter().filter(|s| !s.row.repeats) {
            if let Some(earlier) = seen.insert(setting.row.name, setting) {
                let name = setting.row.name;
                let help = format!("the other occurrence is at {}", earlier.keyword.position());
                let used = if name == RECORDS { "both values are" } else { "this value is" };
                let message = format!("`{name}` is given twice: {used} used");
                self.diagnostics
                    .push(Diagnostic::warning(&setting.keyword, message).with_help(help));
            }
        }
    }
}

/// Adds the record types of each `records` line to the next one, so that the last has them all.
fn combine_records(settings: &mut [Setting]) {
    let mut all = Vec::new();
    for setting in settings.iter_mut().filter(|setting| setting.row.name == RECORDS) {
        let Some(Value::Records(kinds)) = setting.values.first_mut() else { continue };
        for kind in kinds.iter() {
            if !all.contains(kind) {
                all.push(*kind);
            }
        }
        kinds.clone_from(&all);
    }
}

/// Whether Convoy implements a section or ignores it as a whole.
pub(crate) fn section_support(scope: Scope) -> Support {
    SECTIONS.iter().find(|s| s.scope == scope).map_or(Support::Active, |s| s.support)
}

/// Parses the arguments of a statement. Returns the setting and the rest of the line.
fn setting(
    row: &'static Directive,
    scope: Scope,
    statement: &Statement,
) -> Result<(Setting, Text), ValueError> {
    let resolved = table::resolved(row, scope);
    let is_directive = |word: &str| table::row(word, scope).is_some();
    let keyword = &statement.keyword;
    let taken = value::take_arguments(row.args, keyword, &statement.rest, &is_directive)?;
    let values = match table::rate_of(row, scope) {
        Some(_) => taken.values.into_iter().map(per_hour).collect(),
        None => taken.values,
    };
    let (keyword, lines) = (keyword.clone(), statement.continued.clone());
    Ok((Setting { row: resolved, values, texts: taken.texts, keyword, lines }, taken.rest))
}

/// Converts the legacy `max-msg-per-hour N` to `max-msg-rate N/h`.
fn per_hour(value: Value) -> Value {
    match value {
        Value::Integer(events) => {
            let period = std::time::Duration::from_secs(3_600);
            Value::Rate((events > 0).then_some(Rate { events, period }))
        }
        other => other,
    }
}

/// Parses a `/REGEX/ CATEGORY` line.
fn category_rule(statement: &Statement) -> Result<CategoryRule, Diagnostic> {
    let line = statement.keyword.joined(&statement.rest);
    let (pattern, rest) =
        lexer::take_pattern(&line).map_err(|error| Diagnostic::error(&line, error.to_string()))?;
    let (category, after) = lexer::split_word(&rest);
    if category.is_empty() {
        return Err(Diagnostic::error(&line, "argument missing: /REGEX/ CATEGORY is expected"));
    }
    if !after.is_empty() {
        return Err(Diagnostic::error(&after, "a category must be a single word"));
    }
    let regex = value::compile(&pattern.value).map_err(|m| Diagnostic::error(&pattern.text, m))?;
    Ok(CategoryRule { regex, category: category.as_str().to_owned() })
}

impl Setting {
    /// The value at `index`, or `None` if it was omitted or is `""`.
    pub(crate) fn value(&self, index: usize) -> Option<&Value> {
        self.values.get(index).filter(|v| **v != Value::Empty)
    }

    /// The text value at `index`, or `None` if it was omitted or is `""`.
    pub(crate) fn text(&self, index: usize) -> Option<&str> {
        match self.value(index)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The position of the value at `index`, or of the keyword if there is no such value.
    pub(crate) fn at(&self, index: usize) -> &Text {
        self.texts.get(index).unwrap_or(&self.keyword)
    }

    /// All words after the keyword.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        self.texts.iter().flat_map(|text| text.as_str().split_whitespace())
    }

    /// The position of one item in a list of values.
    pub(crate) fn item(&self, item: &str) -> Text {
        let part_of_word = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
        for text in &self.texts {
            let all = text.as_str();
            let whole = |at: &usize| {
                !all[..*at].ends_with(part_of_word)
                    && !all[at + item.len()..].starts_with(part_of_word)
            };
            if let Some(at) = all.match_indices(item).map(|(at, _)| at).find(whole) {
                return text.part(at, at + item.len());
            }
        }
        self.at(0).clone()
    }
}

/// The default values of a directive; empty if it has no default.
pub(crate) fn default(scope: Scope, name: &str) -> &'static [Value] {
    static DEFAULTS: LazyLock<HashMap<(Scope, &'static str), Vec<Value>>> = LazyLock::new(|| {
        let mut defaults = HashMap::new();
        for row in table::all() {
            for scope in row.scopes {
                defaults.insert((*scope, row.name), default_values(row));
            }
        }
        defaults
    });
    let row = table::row(name, scope);
    row.and_then(|row| DEFAULTS.get(&(scope, row.name))).map_or(&[], Vec::as_slice)
}

fn default_values(row: &'static Directive) -> Vec<Value> {
    if row.default.is_empty() {
        return Vec::new();
    }
    let keyword = Text::detached("table", row.name);
    let rest = Text::detached("table", row.default);
    let taken = value::take_arguments(row.args, &keyword, &rest, &|_| false);
    taken.ok().filter(|t| t.rest.is_empty()).map_or_else(Vec::new, |taken| taken.values)
}

/// The directive that was probably meant, preferring those that are valid in this section.
fn nearest_name(name: &str, scope: Scope) -> Option<&'static str> {
    let here = table::all().filter(|row| row.scopes.contains(&scope)).map(|row| row.name);
    nearest(name, here).or_else(|| nearest(name, table::all().map(|row| row.name)))
}
