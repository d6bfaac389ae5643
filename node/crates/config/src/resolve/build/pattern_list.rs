//! `<pattern-list>`: from lines such as `mail-from /^news@/ virtual-mta=news` to lists that choose.

use std::collections::HashMap;

use super::{Checked, Diagnostic, Diagnostics, Scope, Setting, Text, sections};
use crate::model::pattern_list::{Line, Outcome, PatternLists, Subject, circle};
use crate::syntax::value::parse_integer;

/// A part of what stands behind a pattern.
#[derive(Debug)]
pub(crate) enum Order {
    /// `virtual-mta=NAME`: the name.
    Vmta(Text),
    /// `call-to:NAME`: the name.
    List(Text),
    /// `<pattern-list>`: the lines up to its closing tag.
    Below(Text),
    /// `recipient-priority=N`: all of it.
    Priority(Text),
}

const NO_PRIORITY: &str = "mail of a queue goes out as it becomes due, and queue-priority says \
     which queue comes first";
const ORDERS: &str = "virtual-mta=NAME, call-to:PATTERN-LIST, recipient-priority=N";

/// What a line of a list says about messages that fit.
pub(crate) fn orders(setting: &Setting) -> Result<Vec<Order>, Diagnostic> {
    let Some(text) = setting.texts.last() else { return Ok(Vec::new()) };
    text.split(',').iter().map(order).collect()
}

fn order(text: &Text) -> Result<Order, Diagnostic> {
    let word = text.as_str();
    if word.starts_with('<') {
        return Ok(Order::Below(text.clone()));
    }
    let wrong = || Diagnostic::error(text, format!("`{word}` is not one of {ORDERS}"));
    let sign = word.find(['=', ':']).ok_or_else(wrong)?;
    let value = text.after(sign + 1).trim();
    if value.is_empty() {
        return Err(Diagnostic::error(text, format!("`{word}` needs a value")));
    }
    match word[..sign].trim_end().to_ascii_lowercase().as_str() {
        "virtual-mta" => Ok(Order::Vmta(value)),
        "call-to" => Ok(Order::List(value)),
        "recipient-priority" | "priority" => match parse_integer(value.as_str(), 0, 100) {
            Ok(_) => Ok(Order::Priority(text.clone())),
            Err(message) => Err(Diagnostic::error(&value, message)),
        },
        _ => Err(wrong()),
    }
}

/// All lists. Those of the same name are one.
pub(super) fn pattern_lists(root: &Checked, diagnostics: &mut Diagnostics) -> PatternLists {
    let mut names: HashMap<String, usize> = HashMap::new();
    for section in sections(root, Scope::PatternList) {
        let next = names.len();
        names.entry(section.name.clone()).or_insert(next);
    }
    let mut reader = Reader {
        lists: vec![Vec::new(); names.len()],
        calls: vec![Vec::new(); names.len()],
        names,
        diagnostics,
    };
    for section in sections(root, Scope::PatternList) {
        reader.section(section, reader.names[&section.name]);
    }
    if let Some(call) = circle(&reader.calls) {
        let message = format!("<pattern-list {}> leads back to itself", call.as_str());
        reader.diagnostics.error(call, message);
    }
    PatternLists::new(&reader.lists, reader.names)
}

struct Reader<'a> {
    /// The lists with a name come first.
    lists: Vec<Vec<Line>>,
    /// The lists that each one names, and where.
    calls: Vec<Vec<(usize, Text)>>,
    names: HashMap<String, usize>,
    diagnostics: &'a mut Diagnostics,
}

impl Reader<'_> {
    /// The number of a list; its name may have any case.
    fn list(&self, name: &str) -> Option<usize> {
        let alike = || self.names.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        self.names.get(name).or_else(|| alike().map(|(_, list)| list)).copied()
    }

    fn section(&mut self, section: &Checked, number: usize) {
        // Lists without a name stand in the order of the lines that open them.
        let mut below = section.sections.iter();
        for setting in &section.settings {
            let Some(orders) = self.diagnostics.keep(orders(setting)) else { continue };
            let outcome = self.outcome(orders, number, &mut below);
            let line = self.line(setting, outcome);
            self.lists[number].push(line);
        }
    }

    fn outcome(
        &mut self,
        orders: Vec<Order>,
        number: usize,
        below: &mut std::slice::Iter<'_, Checked>,
    ) -> Outcome {
        let mut outcome = Outcome::Nothing;
        for order in orders {
            let (at, new) = match order {
                Order::Vmta(name) => (name.clone(), Outcome::Vmta(name.as_str().to_owned())),
                Order::List(name) => match self.list(name.as_str()) {
                    Some(list) => {
                        self.calls[number].push((list, name.clone()));
                        (name, Outcome::List(list))
                    }
                    // That it does not exist is said elsewhere.
                    None => continue,
                },
                Order::Below(tag) => {
                    let list = self.lists.len();
                    self.lists.push(Vec::new());
                    self.calls.push(Vec::new());
                    self.calls[number].push((list, tag.clone()));
                    if let Some(section) = below.next() {
                        self.section(section, list);
                    }
                    (tag, Outcome::List(list))
                }
                Order::Priority(text) => {
                    let (name, _) = text.as_str().split_once(['=', ':']).unwrap_or_default();
                    let message = format!("`{}` has no effect: {NO_PRIORITY}", name.trim());
                    self.diagnostics.warning(&text, message);
                    continue;
                }
            };
            if outcome != Outcome::Nothing {
                self.diagnostics.error(&at, "a line chooses one virtual MTA, or one list");
            }
            outcome = new;
        }
        outcome
    }

    fn line(&mut self, setting: &Setting, outcome: Outcome) -> Line {
        let text = |index| setting.text(index).unwrap_or_default().to_owned();
        let (subject, pattern) = match setting.row.name {
            "mail-from" => (Subject::Sender, text(0)),
            "rcpt-to" => (Subject::Recipient, text(0)),
            "header" => {
                let pattern = text(1);
                if starts_with_a_word(&pattern) {
                    let message = "a header begins with the blank behind its colon";
                    let warning = Diagnostic::warning(setting.at(1), message);
                    let help = format!("/^\\s*{}/ passes over it", &pattern[1..]);
                    self.diagnostics.push(warning.with_help(help));
                }
                (Subject::Header(text(0).trim_end_matches(':').to_lowercase()), pattern)
            }
            _ => (Subject::Anything, String::new()),
        };
        Line { subject, pattern, outcome }
    }
}

/// Such a pattern finds nothing in a header as programs write them.
fn starts_with_a_word(pattern: &str) -> bool {
    pattern.strip_prefix('^').is_some_and(|rest| rest.starts_with(char::is_alphanumeric))
}
