//! Warnings about conflicting settings: each is valid, but one of them keeps the other from taking
//! effect.
//!
//! A general setting is often overridden on purpose for some clients or queues. A directive therefore
//! gets a warning only if it has no effect anywhere, on a whole listener, or for all ordinary
//! domains. Replicated users and DKIM keys are not in the configuration, so the checks assume that
//! they exist.
//!
//! `mtad --check-config` knows the MX hosts of only the largest mailbox domains. A running node
//! also looks up those of 100 other domains, for at most two seconds.

pub(crate) mod all;
mod clients;
mod encryption;
mod host_address;
mod logins;
mod queues;
mod signing;
mod submission;
mod trusted_networks;
mod unused;

use std::collections::BTreeMap;

use crate::builder::sections;
use crate::checker::{Checked, Setting};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::position::{Position, Text};
use crate::schema::directive::Scope;
use crate::syntax::value::Value;

/// The maximum number of lines that are listed for one kind of conflict.
const MAX_LISTED: usize = 5;

fn warning(at: &Text, message: impl Into<String>, help: impl Into<String>) -> Diagnostic {
    Diagnostic::warning(at, message).with_help(help)
}

/// Reports the first warnings of one kind, and counts the others.
fn report(warnings: impl IntoIterator<Item = Diagnostic>, diagnostics: &mut Diagnostics) {
    report_at_most(MAX_LISTED, warnings, diagnostics);
}

fn report_at_most(
    limit: usize,
    warnings: impl IntoIterator<Item = Diagnostic>,
    diagnostics: &mut Diagnostics,
) {
    let mut warnings: Vec<_> = warnings.into_iter().collect();
    warnings.sort_by(|a, b| a.position.cmp(&b.position));
    // A file may be included several times.
    warnings.dedup_by(|a, b| a.position == b.position);
    let unlisted = warnings.len().saturating_sub(limit);
    warnings.truncate(limit);
    if let Some(last) = warnings.last_mut().filter(|_| unlisted > 0) {
        let lines = if unlisted == 1 { "line" } else { "lines" };
        last.message = format!("{} (also on {unlisted} more {lines})", last.message);
    }
    warnings.into_iter().for_each(|warning| diagnostics.push(warning));
}

/// What is known about the lines of one kind: whether each takes effect anywhere.
#[derive(Default)]
struct Verdicts {
    /// The warning for each line that has been seen, or `None` once it has taken effect.
    lines: BTreeMap<Position, Option<Diagnostic>>,
    /// The warnings that stand even if their lines take effect elsewhere.
    certain: BTreeMap<Position, Diagnostic>,
}

impl Verdicts {
    fn takes_effect(&mut self, setting: &Setting) {
        self.lines.insert(setting.keyword.position(), None);
    }

    fn is_defeated(&mut self, setting: &Setting, warning: impl FnOnce() -> Diagnostic) {
        self.lines.entry(setting.keyword.position()).or_insert_with(|| Some(warning()));
    }

    /// Records a conflict that is too broad to be an intended exception.
    fn is_broadly_defeated(&mut self, setting: &Setting, warning: impl FnOnce() -> Diagnostic) {
        self.certain.entry(setting.keyword.position()).or_insert_with(warning);
    }

    /// Whether there is any warning so far.
    fn has_warnings(&self) -> bool {
        !self.certain.is_empty() || self.lines.values().any(Option::is_some)
    }

    fn into_warnings(self) -> impl Iterator<Item = Diagnostic> {
        self.certain.into_values().chain(self.lines.into_values().flatten())
    }
}

/// The lines of a directive in one section.
fn lines<'a>(section: &'a Checked, name: &'a str) -> impl Iterator<Item = &'a Setting> {
    section.settings.iter().filter(move |setting| setting.row.name == name)
}

/// The lines of a directive in all `<source>` sections.
fn source_lines<'a>(root: &'a Checked, name: &'a str) -> impl Iterator<Item = &'a Setting> {
    sections(root, Scope::Source).flat_map(move |section| lines(section, name))
}

/// Whether any `<source>` section turns the directive on.
fn any_source_enables(root: &Checked, name: &str) -> bool {
    source_lines(root, name).any(is_on)
}

/// Whether a line gives its directive a value other than `no` or `""`.
fn is_on(setting: &Setting) -> bool {
    match setting.value(0) {
        None | Some(Value::Bool(false)) => false,
        Some(Value::Text(word)) => word != "no" && word != "false",
        Some(_) => true,
    }
}
