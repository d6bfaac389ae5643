//! Suggests a command line for one that uses another MTA's words, or that lacks a word.

use std::ffi::OsString;
use std::net::IpAddr;

use clap::CommandFactory;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use convoy_proto::format::shell_word;

/// The words of other MTAs, with `|` between alternatives, and Convoy's command. The first match
/// applies. `QUEUES` stands for the mail that the command line names, or else for all.
type Equivalent = (&'static str, &'static str);

/// The equivalents that change something. A line that has a word of [`READING`] gets none of them.
const CHANGING: &[Equivalent] = &[
    ("flush|retry|requeue|etrn|sendmail -q|exim -q", "schedule QUEUES --retry-recipients"),
    ("postqueue -f|postqueue -s|postqueue -i|postsuper -r", "schedule QUEUES --retry-recipients"),
    ("unhold|release|thaw|postsuper -H", "list --queue QUEUES --maxitems 0 --release"),
    ("hold|freeze|postsuper -h", "list --queue QUEUES --maxitems 0 --hold"),
    ("purge|postsuper", "delete --queue QUEUES --dry-run"),
    ("postfix reload|postmap|postalias|newaliases", "reload"),
    ("unpause", "resume queue QUEUES"),
];
const SHOWING: &[Equivalent] = &[
    ("mailq|postqueue|showq|-p|sendmail -bp|exim -bp", "list --queue QUEUES"),
    ("qshape", "show queues QUEUES"),
    ("postcat", "show message ID --headers --body"),
    ("postconf", "show settings DOMAIN"),
    ("postfix check", "config check"),
    ("postfix status", "status"),
    ("posttls-finger", "resolve DOMAIN --connect"),
    ("pflogsumm|stats|statistics|bounces|complaints", "report"),
    ("log|logs|tail", "history --rcpt ADDRESS"),
    ("alerts|problems|health|warnings|show findings|list findings", "findings"),
];

/// The words that can precede an equivalent, besides those of [`READING`].
const LEADING: &str = "postfix queue queues mail";
/// The words of a guess that only reads.
const READING: &str = "ls list show get info describe inspect view cat print display status count \
    find search grep log logs tail watch stats help version";
/// Further words that are not taken for names, besides the commands.
const VERBS: &str = "add new create rm del remove edit update modify rename start stop restart \
    export import";

/// A word of each command that takes a provider or domain as its argument.
const WITH_PROVIDER: &[&str] = &["why", "deferrals", "shaping", "rates", "domains", "wave"];
/// A word of each command that takes a queue pattern instead.
const WITH_QUEUES: &[&str] =
    &["list", "delete", "reroute", "pause", "resume", "schedule", "queues", "topqueues", "limits"];

/// Adds tips to the error about an unknown word.
pub(super) fn add<C: CommandFactory>(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let unknown = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(unknown)) = unknown else { return error };
    let words = words.iter().skip(1).filter_map(|word| word.to_str());
    let words: Vec<&str> = words
        .flat_map(|word| match word.split_once('=') {
            Some((name, value)) if name == unknown.as_str() => vec![name, value],
            _ => vec![word],
        })
        .collect();
    let Some(at) = words.iter().position(|word| *word == unknown.as_str()) else { return error };
    let start = (0..=at).rfind(|end| are_options::<C>(&words[..*end])).unwrap_or(0);
    let ((options, command), (before, rest)) = (words.split_at(start), words.split_at(at));
    let mut lines = reworded::<C>(options, command);
    if lines.is_empty() {
        let may_be_typo = error.get(ContextKind::SuggestedSubcommand).is_some();
        lines = match equivalent(command) {
            Some(command) => vec![format!("{} {command}", quoted(options))],
            None => completed::<C>(before, rest, may_be_typo),
        };
    }
    if !lines.is_empty() {
        let tips = lines.iter().map(|line| StyledStr::from(format!("try: {line}")));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.collect()));
    }
    error
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// Whether `words` are only global options.
fn are_options<C: CommandFactory>(words: &[&str]) -> bool {
    let parsed = C::command().try_get_matches_from([&["mtactl"][..], words, &["man"]].concat());
    parsed.is_ok_and(|matches| matches.subcommand_name() == Some("man"))
}

/// The commands that show what a guess such as `tenant ls` or `list queues` asks for.
fn reworded<C: CommandFactory>(options: &[&str], command: &[&str]) -> Vec<String> {
    let subject: Vec<&str> = command.iter().copied().filter(|it| !has(READING, it)).collect();
    let Some((noun, rest)) = subject.split_first().filter(|_| subject.len() < command.len()) else {
        return Vec::new();
    };
    let (root, singular) = (C::command(), noun.strip_suffix('s').unwrap_or(noun));
    let plural = format!("{singular}s");
    let own =
        ["list", "show", "status"].into_iter().flat_map(|verb| [[*noun, verb], [singular, verb]]);
    let exists = |[first, second]: &[&str; 2]| {
        root.find_subcommand(first).is_some_and(|it| it.find_subcommand(second).is_some())
    };
    let pairs = own.chain([["show", *noun], ["show", plural.as_str()]]).filter(exists);
    let mut lines = pairs.map(|pair| [options, &pair[..], rest].concat());
    Vec::from_iter(lines.find(|line| fits::<C>(line)).map(|line| quoted(&line)))
}

fn equivalent(words: &[&str]) -> Option<String> {
    let is_leading = |word: &&str| has(LEADING, word) || has(READING, word);
    let is_used = |phrase: &str| {
        let first = words.iter().position(|word| phrase.split(' ').next() == Some(*word));
        first.is_some_and(|at| words[..at].iter().all(is_leading))
            && phrase.split(' ').all(|word| words.contains(&word))
    };
    let is_query = matches!(words, ["postmap" | "postalias", "-q" | "-s", ..]);
    let only_reads = is_query || words.iter().any(|word| has(READING, word));
    let mut all = CHANGING.iter().filter(|_| !only_reads).chain(SHOWING);
    let (phrases, command) = all.find(|(phrases, _)| phrases.split('|').any(is_used))?;
    if let Some(address) = words.iter().find(|word| word.contains('@')) {
        let (_, domain) = address.rsplit_once('@')?;
        let command = command.replace("ADDRESS", "QUEUES");
        let command = command.replace("--queue QUEUES", "--queue '*/*' --rcpt QUEUES");
        let is_exact = command.contains("--rcpt");
        let mail = if is_exact { (*address).to_owned() } else { format!("{domain}/*") };
        return Some(command.replace("QUEUES", &shell_word(&mail)));
    }
    // A line that names some mail, as with a queue id, must not lead to a command for all mail.
    let is_name = |word: &&str| {
        let is_known = phrases.split(['|', ' ']).any(|it| it == *word) || is_leading(word);
        !word.starts_with(['-', '/']) && !is_known
    };
    let otherwise = if words.iter().any(is_name) { "DOMAIN/*" } else { "*/*" };
    let pattern = words.iter().copied().find_map(queues);
    Some(command.replace("QUEUES", &shell_word(pattern.as_deref().unwrap_or(otherwise))))
}

/// The command lines that result from one more word before `rest`, or from a provider's name
/// without its option.
fn completed<C: CommandFactory>(before: &[&str], rest: &[&str], may_be_typo: bool) -> Vec<String> {
    let (word, pattern) = (rest[0], queues(rest[0]));
    let root = C::command();
    let is_verb =
        |it: &str| has(READING, it) || has(VERBS, it) || root.find_subcommand(it).is_some();
    let is_plain = |word: &str| word.chars().all(char::is_alphabetic);
    let missing: &[&str] = match word {
        "--provider" | "--domain" if before.iter().any(|it| WITH_PROVIDER.contains(it)) => {
            let line = [before, &rest[1..]].concat();
            return Vec::from_iter(fits::<C>(&line).then(|| quoted(&line)));
        }
        "--provider" | "--domain" if before.iter().any(|it| WITH_QUEUES.contains(it)) => {
            return with_pattern::<C>(before, &rest[1..]);
        }
        "silence" | "unsilence" => &["notify"],
        _ if word.starts_with('-') || is_verb(word) => &[],
        _ if rest.get(1).is_some_and(|next| is_plain(next) && *next != "sources") => &[],
        _ if word.parse::<IpAddr>().is_ok() => &["source"],
        _ if word.contains('@') => &["why", "--rcpt", "user"],
        _ if pattern.is_some() => &["why", "queue", "--queue", "shaping"],
        _ if may_be_typo => &["show"],
        _ if is_plain(word) => &["show", "job", "tenant", "user", "--job", "--tenant"],
        _ => &["show", "job", "tenant", "user", "message", "--job", "--tenant"],
    };
    let line = |added: &&str| {
        // After a command whose subcommands are verbs, a plain word may be another verb.
        let may_be_verb = *added == "show" && is_plain(word) && !are_options::<C>(before);
        let name = if may_be_verb { "NAME" } else { pattern.as_deref().unwrap_or(word) };
        let line = [before, &[*added, name], &rest[1..]].concat();
        suggestion::<C>(&line)
    };
    missing.iter().filter_map(line).collect()
}

/// The command lines with a queue pattern in place of the provider at the start of `rest`.
fn with_pattern<C: CommandFactory>(before: &[&str], rest: &[&str]) -> Vec<String> {
    let Some((name, rest)) = rest.split_first() else { return Vec::new() };
    let pattern = queues(name).unwrap_or_else(|| format!("{name}.*/*"));
    let pattern = pattern.as_str();
    let forms: [&[&str]; 3] = [&[pattern], &["queue", pattern], &["--queue", pattern]];
    let lines = forms.into_iter().map(|form| [before, form, rest].concat());
    lines.filter_map(|line| suggestion::<C>(&line)).collect()
}

/// The text of `words` if they are a command line. A guess at a deletion is a dry run.
fn suggestion<C: CommandFactory>(words: &[&str]) -> Option<String> {
    let dry_run = [words, &["--dry-run"]].concat();
    if words.contains(&"delete") && fits::<C>(&dry_run) {
        return Some(quoted(&dry_run));
    }
    fits::<C>(words).then(|| quoted(words))
}

/// The pattern for all queues of `word`, if it has the form of a domain or a queue.
fn queues(word: &str) -> Option<String> {
    match word {
        "all" | "ALL" => Some("*/*".to_owned()),
        _ if word.starts_with(['-', '/']) || word.contains('@') => None,
        _ if word.parse::<IpAddr>().is_ok() => None,
        _ if word.contains('/') => Some(word.to_owned()),
        _ => word.contains(['.', '*']).then(|| format!("{word}/*")),
    }
}

/// Whether `words` are a command line, or lack only arguments that its own error would name.
fn fits<C: CommandFactory>(words: &[&str]) -> bool {
    let parsed = C::command().try_get_matches_from([&["mtactl"][..], words].concat());
    parsed.err().is_none_or(|error| error.kind() == ErrorKind::MissingRequiredArgument)
}

fn quoted(words: &[&str]) -> String {
    words.iter().fold("mtactl".to_owned(), |line, word| line + " " + &shell_word(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn read(line: &str) -> Result<Cli, clap::Error> {
        Cli::read(["mtactl"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn every_equivalent_is_a_command_and_is_suggested_for_its_words() {
        for (phrases, command) in CHANGING.iter().chain(SHOWING) {
            assert!(read(command).is_ok(), "{command}");
            let expected = format!("try: mtactl {}\n", command.replace("QUEUES", "'*/*'"));
            for phrase in phrases.split('|') {
                let said = read(phrase).unwrap_err().to_string();
                assert!(said.contains(&expected), "{phrase}: {said}");
            }
        }
    }

    #[test]
    fn a_line_for_some_mail_gets_no_command_for_all_mail() {
        for (line, expected) in [
            ("hold b@a.com", "list --queue '*/*' --rcpt b@a.com --maxitems 0 --hold"),
            ("flush b@a.com", "schedule 'a.com/*' --retry-recipients"),
            ("postsuper -h 4F3A1B", "list --queue 'DOMAIN/*' --maxitems 0 --hold"),
            ("postsuper -d ALL deferred", "delete --queue '*/*' --dry-run"),
            ("postfix flush", "schedule '*/*' --retry-recipients"),
        ] {
            let said = read(line).unwrap_err().to_string();
            assert!(said.contains(&format!("try: mtactl {expected}\n")), "{line}: {said}");
        }
    }

    #[test]
    fn a_guess_that_reads_changes_nothing_and_its_verb_is_no_name() {
        for (line, expected) in [
            ("logs -f", "history --rcpt ADDRESS"),
            ("tail -f b@a.com", "history --rcpt b@a.com"),
            ("--socket s tenant ls", "--socket s tenant list"),
            ("user get ann", "user show ann"),
            ("user passwd", "user show NAME"),
            ("queue ls", "show queues"),
            ("list jobs", "show jobs"),
            ("show tenants", "tenant list"),
            ("cluster info", "cluster status"),
            ("show bounces", "report"),
            ("pause list", "show pauses"),
            ("resume status", ""),
            ("show schedule", ""),
            ("hold list", ""),
            ("show hold", ""),
            ("-q status", ""),
            ("why -f", ""),
            ("postmap -q key", ""),
            ("sendmail -f a@a.com", ""),
            ("tenant rm", ""),
            ("queue drop", ""),
        ] {
            let said = read(line).unwrap_err().to_string();
            let tips = said.lines().filter_map(|line| Some(line.split_once("try: mtactl ")?.1));
            assert_eq!(Vec::from_iter(tips).join("; "), expected, "{line}");
        }
    }

    #[test]
    fn a_missing_word_is_supplied() {
        for (line, expected) in [
            ("--local flush a.com", "--local schedule 'a.com/*' --retry-recipients"),
            ("pause a.com --for 1h", "pause queue 'a.com/*' --for 1h"),
            ("resume a.com/v", "resume queue a.com/v"),
            ("pause spring", "pause job spring"),
            ("enable 192.0.2.1 a.com/v", "enable source 192.0.2.1 a.com/v"),
            ("delete a.com", "delete --queue 'a.com/*' --dry-run"),
            ("delete ALL", "delete --queue '*/*' --dry-run"),
            ("delete --domain a.com", "delete --queue 'a.com/*' --dry-run"),
            ("show findings", "findings"),
            ("silence NodeDown --for 1h", "notify silence NodeDown --for 1h"),
            ("list b@a.com", "list --rcpt b@a.com"),
            ("queues", "show queues"),
            ("show deferrals --provider a.com", "show deferrals a.com"),
            ("show deferrals --provider=a.com", "show deferrals a.com"),
            ("pause --provider yahoo --for 1h", "pause queue 'yahoo.*/*' --for 1h"),
            ("list --domain a.com --hold", "list --queue 'a.com/*' --hold"),
            ("schedule --provider a.com", "schedule 'a.com/*'"),
        ] {
            let said = read(line).unwrap_err().to_string();
            assert!(said.contains(&format!("try: mtactl {expected}\n")), "{line}: {said}");
        }
        for line in ["pause queuq", "cluster flush", "nonsense"] {
            assert!(!read(line).unwrap_err().to_string().contains("try: "), "{line}");
        }
    }
}
