//! The first screen of `--help`, the word `help`, and the suggestions for typos.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, CommandFactory};

/// The commands that the first screen describes one by one.
const EVERYDAY: [(&str, &str); 11] = [
    ("status", "Show traffic, connections and queues"),
    ("top", "Watch health, traffic and the providers with delivery problems, live"),
    ("findings", "List the current problems, the most harmful first, each with a next step"),
    ("why", "Explain why mail is waiting, and what to do about it"),
    ("report", "Count the mail that was delivered, deferred and bounced"),
    ("history", "Show what happened to the mail of a recipient, sender, message, job or tenant"),
    ("show", "Show queues, domains, virtual MTAs, jobs, settings or a message"),
    ("list", "List queued recipients, or hold, release or retry them"),
    ("pause", "Pause delivery for queues, jobs, a tenant or a user"),
    ("resume", "Resume paused delivery"),
    ("doctor", "Check DNS records, certificates, port 25, disks and clocks, and name the fixes"),
];

/// The other commands, by task.
const TASKS: &[(&str, &[&str])] = &[
    ("Change queued mail", &["schedule", "reroute", "delete"]),
    ("Control sending", &["set", "disable", "enable", "wave"]),
    ("Test delivery", &["send-test", "preflight", "check", "resolve", "trace"]),
    ("Configure", &["config", "reload"]),
    ("Manage customers and access", &["tenant", "user", "apikey", "webhook"]),
    ("Block or erase recipients", &["suppress", "erase"]),
    ("Sign and encrypt mail", &["dkim", "cert", "tls", "sts", "tlsrpt"]),
    ("Read the accounting records", &["acct", "events", "audit"]),
    ("Run the cluster", &["cluster", "drain", "address", "notify"]),
    ("Back up and recover", &["backup", "restore", "import-mail"]),
    ("Maintain nodes", &["rotate", "clear", "reset", "support-bundle"]),
    ("Set up your shell", &["completions", "man"]),
    ("Run PowerMTA scripts", &["test"]),
];

/// The layout of the first screen. It leaves out the notes, which `help basics` prints.
pub(super) fn template() -> String {
    let everyday = EVERYDAY.map(|(name, text)| format!("  {name:<10}{text}\n")).concat();
    let row = |(task, names): &(&str, &[&str])| format!("  {task:<29}{}\n", names.join(", "));
    let tasks: String = TASKS.iter().map(row).collect();
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\nEveryday commands:\n{everyday}\n\
         Other commands, by task:\n{tasks}\nOptions:\n{{options}}\n\n\
         `mtactl help COMMAND` describes a command, with examples.\n\
         `mtactl help basics` explains queue names, exit codes and use from another machine."
    )
}

/// Parses a command line. As in clap, help is returned as an error.
///
/// `help` is not declared as a command, because `h` abbreviates `history`.
pub(super) fn parse<C: CommandFactory>(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    C::command().try_get_matches_from(words).map_err(|error| {
        let unknown = error.get(ContextKind::InvalidSubcommand);
        let is_help = matches!(unknown, Some(ContextValue::String(word)) if word == "help");
        let help = if is_help { help_for::<C>(words) } else { None };
        help.unwrap_or_else(|| without_abbreviations(error))
    })
}

/// The help that a command line with the word `help` asks for.
fn help_for<C: CommandFactory>(words: &[OsString]) -> Option<clap::Error> {
    let at = words.iter().position(|word| word == "help")?;
    let (before, after) = (&words[..at], &words[at + 1..]);
    if after.first().is_some_and(|word| word == "basics") {
        let notes = C::command().help_template("{after-help}");
        return notes.try_get_matches_from(["mtactl", "--help"]).err();
    }
    let subject = after.iter().take_while(|word| !word.to_string_lossy().starts_with('-'));
    let mut line: Vec<OsString> = before.iter().chain(subject).cloned().collect();
    line.push("--help".into());
    parse::<C>(&line).err()
}

/// Removes the suggestions that name an alias such as `p`, which only keeps an abbreviation.
fn without_abbreviations(mut error: clap::Error) -> clap::Error {
    let is_word =
        |name: &str| name.trim_start_matches('-').len() > 2 && !["sup", "supp"].contains(&name);
    for kind in
        [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::Suggested]
    {
        let Some(mut value) = error.remove(kind) else { continue };
        let keep = match &mut value {
            ContextValue::String(name) => is_word(name.as_str()),
            ContextValue::Strings(names) => {
                names.retain(|name| is_word(name.as_str()));
                !names.is_empty()
            }
            // An option that precedes its command gets the tip "'list --hold' exists".
            ContextValue::StyledStrs(tips) => {
                tips.retain(|tip| {
                    let tip = tip.to_string();
                    let named = tip.strip_suffix("' exists").and_then(|it| it.rsplit_once(' '));
                    named.is_none_or(|(_, option)| is_word(option))
                });
                !tips.is_empty()
            }
            _ => true,
        };
        if keep {
            error.insert(kind, value);
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn printed(line: &str) -> String {
        Cli::read(["mtactl"].into_iter().chain(line.split(' '))).unwrap_err().to_string()
    }

    #[test]
    fn the_first_screen_has_at_most_50_lines_of_100_columns() {
        for option in ["-h", "--help"] {
            let asked = Cli::command().term_width(100).try_get_matches_from(["mtactl", option]);
            let help = asked.unwrap_err().to_string();
            assert!(help.lines().count() <= 50, "{help}");
            assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
            assert!(help.contains("--socket") && help.contains("mtactl help basics"), "{help}");
        }
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut listed = EVERYDAY.map(|(name, _)| name).to_vec();
        listed.extend(TASKS.iter().flat_map(|(_, names)| names.iter().copied()));
        let root = Cli::command();
        for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(listed.iter().filter(|it| **it == name).count(), 1, "{name}");
        }
        for name in listed {
            assert!(root.find_subcommand(name).is_some(), "{name}");
        }
    }

    #[test]
    fn the_word_help_prints_help_and_runs_nothing() {
        for (line, same) in [
            ("help", "--help"),
            ("--json help", "--help"),
            ("help tenant resume", "tenant resume --help"),
            ("tenant help", "tenant --help"),
            ("help pause queue --", "pause queue --help"),
            ("help nonsense", "nonsense"),
        ] {
            assert_eq!(printed(line), printed(same), "{line}");
        }
        let basics = printed("help basics");
        for subject in ["DOMAIN/VMTA", "Exit codes:", "--credentials", "Examples:"] {
            assert!(basics.contains(subject), "{basics}");
        }
    }

    #[test]
    fn suggestions_name_no_abbreviations() {
        for (line, alias) in
            [("wyh", "'w'"), ("pasue", "'p'"), ("status --dx", "'--d'"), ("--px list", " --p'")]
        {
            assert!(!printed(line).contains(alias), "{}", printed(line));
        }
        assert!(printed("pasue").contains("'pause'"));
        assert!(!printed("suport-bundle").contains("'sup'"));
        assert!(printed("status --jsno").contains("'--json'"));
    }

    #[test]
    fn a_thing_has_one_flag_name() {
        fn visit(command: &clap::Command) {
            for option in command.get_arguments() {
                let Some(long) = option.get_long() else { continue };
                let primary = match long {
                    "orig" | "from" => "sender",
                    // The `--to` of `reroute` is a virtual MTA.
                    "to" if command.get_name() != "reroute" => "rcpt",
                    "jobid" => "job",
                    "limit" => "maxitems",
                    "match" => "reply",
                    "reenable-after" => "for",
                    other => other,
                };
                assert_eq!(long, primary, "{}", command.get_name());
            }
            command.get_subcommands().for_each(visit);
        }
        visit(&Cli::command());
    }
}
