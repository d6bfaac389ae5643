//! End-to-end tests of the configuration language: from text to settings and diagnostics.

mod address_files;
mod checks;
mod combine;
mod conflicts;
mod dangling_names;
mod incoming;
mod international;
mod limits;
mod precedence;
mod processors;
mod providers;
mod replies;
mod robustness;
mod samples;
mod saved_files;
mod secrets;
mod selection;
mod shared_queues;
mod signing;
mod syntax;
mod warm_up;
mod webhooks;

use std::path::Path;

use super::*;
use crate::source::MemoryFiles;

/// The two lines that a configuration needs in order to produce no warnings.
const QUIET: &str = "log-file l\nsmtp-listener 127.0.0.1:25\n";

/// Parses `text`, which must have no errors.
fn parse_valid(text: &str) -> Config {
    Config::from_text(text).unwrap_or_else(|list| panic!("{text}\n{}", printed(&list)))
}

fn printed(list: &[Diagnostic]) -> String {
    list.iter().map(|d| format!("{d}\n")).collect()
}

/// The diagnostics for `text`, each as `LINE:COLUMN severity message`, or `- severity ...` if it
/// has no position.
fn diagnostics_of(text: &str) -> Vec<String> {
    let files = MemoryFiles::default().with("config", format!("{QUIET}{text}"));
    load(Path::new("config"), &files).diagnostics.iter().map(|d| numbered(d, 2)).collect()
}

fn line_of(diagnostic: &Diagnostic) -> String {
    numbered(diagnostic, 0)
}

/// Formats a diagnostic, subtracting the `before` lines of preamble from its line number.
fn numbered(diagnostic: &Diagnostic, before: u32) -> String {
    let severity = if diagnostic.is_error() { "error" } else { "warning" };
    match &diagnostic.position {
        Some(p) => {
            format!("{}:{} {severity} {}", p.line() - before, p.column(), diagnostic.message)
        }
        None => format!("- {severity} {}", diagnostic.message),
    }
}

/// Checks that each text produces exactly the expected diagnostics.
fn check_diagnostics(cases: &[(&str, &[&str])]) {
    for (text, expected) in cases {
        assert_eq!(&diagnostics_of(text), expected, "{text}");
    }
}

/// The help of the first diagnostic.
fn first_help(text: &str) -> Option<String> {
    let files = MemoryFiles::default().with("config", format!("{QUIET}{text}"));
    load(Path::new("config"), &files).diagnostics.into_iter().next()?.help
}
