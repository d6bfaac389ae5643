//! Generates `docs/reference/mtactl.md` from the clap definitions.

use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, Command, CommandFactory as _};
use convoy_base::testing::reference::{Page, check, code, codes, link, text};

use super::Cli;

#[test]
fn mtactl_reference_is_current() {
    let mut root = Cli::command();
    root.build();
    let mut page = Page::new(
        "mtactl",
        "This page describes every command and option of `mtactl`, which administers a Convoy node \
         or cluster.",
        "the command-line definitions in `ctl/src`",
    );
    page.heading(2, "Usage");
    usage(&mut page, &root);
    page.paragraph("Commands and options may be abbreviated to any unambiguous prefix.");
    notes(&mut page, &root);
    page.heading(2, "Global options");
    page.table(["Option", "Description"], root.get_arguments().map(argument));
    page.heading(2, "Commands");
    subcommands(&mut page, &root, "mtactl");
    check("mtactl.md", page.markdown());
}

/// Adds a table of the subcommands, and then a section for each.
fn subcommands(page: &mut Page, parent: &Command, path: &str) {
    let path_of = |command: &Command| format!("{path} {}", command.get_name());
    let row = |command: &Command| {
        [link(&code(command.get_name()), &path_of(command)), sentence(command.get_about())]
    };
    page.table(["Command", "Description"], parent.get_subcommands().map(row));
    for command in parent.get_subcommands() {
        section(page, command, &path_of(command));
    }
}

fn section(page: &mut Page, command: &Command, path: &str) {
    page.heading(path.split(' ').count().min(3), &code(path));
    page.paragraph(&sentence(command.get_long_about().or(command.get_about())));
    usage(page, command);
    page.paragraph(&labelled("Also written as", &codes(command.get_all_aliases())));
    let own = command.get_arguments().filter(|arg| !arg.is_global_set() && arg.get_id() != "help");
    page.table(["Argument", "Description"], own.map(argument));
    notes(page, command);
    subcommands(page, command, path);
}

fn usage(page: &mut Page, command: &Command) {
    let usage = command.clone().render_usage().to_string();
    let lines: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    page.block("text", &lines.join("\n"));
}

/// Adds the text that follows the options in `--help`. Indented lines become a code block.
fn notes(page: &mut Page, command: &Command) {
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for paragraph in notes.split("\n\n") {
        let lines: Vec<_> = paragraph.lines().collect();
        for run in lines.chunk_by(|a, b| a.starts_with("  ") == b.starts_with("  ")) {
            let indented: Vec<_> = run.iter().filter_map(|line| line.strip_prefix("  ")).collect();
            if indented.is_empty() {
                page.paragraph(&text(&run.join(" ")));
            } else {
                page.block("text", &indented.join("\n"));
            }
        }
    }
}

fn argument(arg: &Arg) -> [String; 2] {
    let names = arg.get_short().map(|short| format!("-{short}")).into_iter();
    let aliases = arg.get_all_aliases().unwrap_or_default().into_iter();
    // An alias that is a prefix of the name only keeps an abbreviation unambiguous.
    let aliases = aliases.filter(|alias| !arg.get_long().unwrap_or_default().starts_with(alias));
    let mut parts = vec![sentence(arg.get_long_help().or(arg.get_help()))];
    if arg.get_action().takes_values() {
        let defaults = arg.get_default_values().iter().map(|value| value.to_string_lossy());
        parts.push(labelled("Values:", &values(arg)));
        parts.push(labelled("Default:", &codes(defaults)));
    }
    parts.push(labelled("Also written as", &codes(aliases.map(|alias| format!("--{alias}")))));
    parts.retain(|part| !part.is_empty());
    [codes(names.chain([arg.to_string()])), parts.join(" ")]
}

fn values(arg: &Arg) -> String {
    if arg.is_hide_possible_values_set() {
        return String::new();
    }
    let describe = |value: &PossibleValue| {
        let names = value.get_name_and_aliases().map(code).collect::<Vec<_>>().join(" or ");
        match value.get_help() {
            Some(help) => format!("{names} ({})", text(&help.to_string())),
            None => names,
        }
    };
    let values = arg.get_possible_values();
    values.iter().filter(|value| !value.is_hide_set()).map(describe).collect::<Vec<_>>().join(", ")
}

/// A help text with a full stop, which clap omits.
fn sentence(help: Option<&StyledStr>) -> String {
    let help = text(&help.map(ToString::to_string).unwrap_or_default());
    if help.is_empty() || help.ends_with('.') { help } else { help + "." }
}

/// A sentence that introduces `list`, or nothing if the list is empty.
fn labelled(label: &str, list: &str) -> String {
    if list.is_empty() { String::new() } else { format!("{label} {list}.") }
}
