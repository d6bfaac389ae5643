//! Generates the manual page mtad.conf(5), and the description of a single directive, from the
//! directive table.

use std::fmt::Write as _;

use crate::diagnostic::did_you_mean;
use crate::schema::directive::{Applies, ConfigPlacement, Directive, Scope, Support, TagArgument};
use crate::schema::directives::SECTIONS;
use crate::schema::{postfix, table};
use crate::syntax::parser::place;
use crate::syntax::value::syntax;

const INTRODUCTION: &str = include_str!("manual/introduction.roff");

/// The manual page in roff.
#[must_use]
pub fn manual() -> String {
    let mut page = INTRODUCTION.to_owned();
    for scope in Scope::ALL {
        section(&mut page, scope);
    }
    page += ".SH SEE ALSO\n.BR mtad (8),\n.BR mtactl (1)\n";
    page
}

fn section(page: &mut String, scope: Scope) {
    let known = SECTIONS.iter().find(|s| s.scope == scope);
    match scope.tag() {
        "" => *page += ".SH TOP LEVEL\nDirectives that appear outside of any section.\n",
        tag => {
            let argument = match scope.tag_argument() {
                TagArgument::None => String::new(),
                TagArgument::Optional(label) => format!(" [{label}]"),
                TagArgument::Required(label) => format!(" {label}"),
            };
            let _ = writeln!(page, ".SH SECTION <{}{}>", escaped(tag), escaped(&argument));
        }
    }
    if let Some(known) = known {
        let _ = writeln!(page, "{}", text(known.doc));
        let places: Vec<_> =
            Scope::ALL.into_iter().filter(|o| scope.allowed_in(*o)).map(place).collect();
        let _ = writeln!(page, "Allowed {}.", text(&places.join(" or ")));
        if let Some(state) = support(known.support) {
            let _ = writeln!(page, "{}", text(&state));
        }
        let _ = writeln!(page, "{}", text(home(scope.home())));
        let _ = writeln!(page, ".PP\n.nf\n.RS\n{}\n.RE\n.fi", text(known.example));
    }
    for row in table::all().filter(|row| row.scopes.contains(&scope)) {
        entry(page, row, scope);
    }
}

fn entry(page: &mut String, row: &Directive, scope: Scope) {
    let _ = writeln!(page, ".TP\n.B {}", escaped(&syntax(row.name, row.args)));
    let _ = writeln!(page, "{}", text(row.doc));
    for fact in facts(row, &[scope]) {
        let _ = writeln!(page, ".br\n{}", text(&fact));
    }
    let _ = writeln!(page, ".br\nExample:\n.B {}", escaped(row.example));
}

/// Returns one sentence for each of these facts about a directive: its default, whether it may
/// repeat, whether it is supported, its first version, when a change takes effect, and which file
/// of a cluster's configuration it belongs in.
fn facts(row: &Directive, scopes: &[Scope]) -> Vec<String> {
    let mut facts = Vec::new();
    if !row.default.is_empty() {
        facts.push(format!("Default: {}.", row.default));
    }
    if row.repeats {
        facts.push("May be given more than once.".to_owned());
    }
    facts.extend(support(row.support));
    let applies = match row.applies {
        Applies::Live => "mtactl reload",
        Applies::Restart => "a restart",
    };
    facts.push(format!("Since {}. A change takes effect with {applies}.", row.since));
    facts.extend(homes(row, scopes));
    facts
}

/// Describes which file of a cluster's configuration (shared or node-local) the directive belongs
/// in. If that depends on the section, each case is described.
fn homes(row: &Directive, scopes: &[Scope]) -> Vec<String> {
    let mut homes: Vec<(ConfigPlacement, Vec<String>)> = Vec::new();
    for scope in scopes {
        let here = row.home_in(*scope);
        match homes.iter_mut().find(|(home, _)| *home == here) {
            Some((_, places)) => places.push(place(*scope)),
            None => homes.push((here, vec![place(*scope)])),
        }
    }
    if let [(only, _)] = homes.as_slice() {
        return vec![home(*only).to_owned()];
    }
    let describe_group = |(at, places): (ConfigPlacement, Vec<String>)| {
        format!("{}: {}", places.join(", "), home(at))
    };
    homes.into_iter().map(describe_group).collect()
}

const fn home(home: ConfigPlacement) -> &'static str {
    match home {
        ConfigPlacement::Shared => "Shared in a cluster.",
        ConfigPlacement::NodeLocal => "Node-local: belongs in the node's own file.",
        ConfigPlacement::Overridable => {
            "Shared in a cluster; a value in the node's own file overrides it."
        }
        ConfigPlacement::Anywhere => {
            "Allowed in both the node's own file and the cluster's shared configuration."
        }
    }
}

fn support(support: Support) -> Option<String> {
    match support {
        Support::Active => None,
        Support::Moot(why) => Some(format!("Accepted without effect: {why}.")),
        Support::Alias(target) => Some(format!("Old spelling of {target}.")),
    }
}

/// Describes the directive or section called `name`. A directive is described for every section
/// that allows it.
///
/// # Errors
/// If the name is unknown, returns a message that suggests the nearest known one.
pub fn describe(name: &str) -> Result<String, String> {
    let mut description = String::new();
    for row in table::named(name) {
        let places: Vec<_> = row.scopes.iter().map(|scope| place(*scope)).collect();
        let _ =
            writeln!(description, "{}\n    ({})\n", syntax(row.name, row.args), places.join(", "));
        let _ = writeln!(description, "{}\n", wrapped(row.doc));
        for fact in facts(row, row.scopes) {
            let _ = writeln!(description, "{}", wrapped(&fact));
        }
        let _ = writeln!(description, "    Example: {}\n", row.example);
    }
    let tag = name.trim_matches(['<', '>']);
    if let Some(section) = SECTIONS.iter().find(|s| s.scope.tag().eq_ignore_ascii_case(tag)) {
        let _ = writeln!(description, "{}\n\n{}\n", section.example, wrapped(section.doc));
        let _ = writeln!(description, "{}", wrapped(home(section.scope.home())));
        let rows = table::all().filter(|row| row.scopes.contains(&section.scope));
        let names: Vec<_> = rows.map(|row| row.name).collect();
        let _ = writeln!(description, "{}", wrapped(&format!("Directives: {}", names.join(", "))));
    }
    if description.is_empty() {
        let near = did_you_mean(name, table::all().map(|row| row.name));
        let near = postfix::help(name, near).map(|n| format!(": {n}")).unwrap_or_default();
        return Err(format!("there is no directive `{name}`{near}"));
    }
    Ok(description)
}

/// Wraps a paragraph into indented lines of at most 80 columns.
fn wrapped(paragraph: &str) -> String {
    let mut lines = String::from("   ");
    let mut column = 3;
    for word in paragraph.split_whitespace() {
        if column + 1 + word.len() > 80 {
            lines += "\n   ";
            column = 3;
        }
        lines.push(' ');
        lines += word;
        column += 1 + word.len();
    }
    lines
}

/// Escapes text so that roff interprets none of it as a request or an escape.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace('"', "\\(dq")
}

/// Escapes a line of running text for roff. Long words, such as cipher lists, may break after a
/// colon.
fn text(line: &str) -> String {
    let line = line.replace('\\', "\\e").replace('-', "\\-").replace(':', ":\\:");
    if line.starts_with(['.', '\'']) { format!("\\&{line}") } else { line }
}

#[cfg(test)]
mod reference;
