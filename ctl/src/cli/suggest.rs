//! Suggests a command line for one that uses another MTA's words, or that lacks a word.

use std::ffi::OsString;
use std::net::IpAddr;

use clap::CommandFactory;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use convoy_schema::format::shell_word;

/// The words of other MTAs, with `|` between alternatives, and Convoy's command. The first match
/// applies. `QUEUES` stands for the mail that the command line names, or else for all.
const EQUIVALENTS: &[(&str, &str)] = &[
    ("flush|retry|requeue|etrn|-f|-q", "schedule QUEUES --retry-recipients"),
    ("postqueue -s|postqueue -i|postsuper -r", "schedule QUEUES --retry-recipients"),
    ("unhold|release|thaw|postsuper -H", "list --queue QUEUES --maxitems 0 --release"),
    ("hold|freeze|postsuper -h", "list --queue QUEUES --maxitems 0 --hold"),
    ("purge|postsuper", "delete --queue QUEUES --dry-run"),
    ("mailq|postqueue|showq|-p|sendmail -bp", "list --queue QUEUES"),
    ("qshape", "show queues QUEUES"),
    ("postcat", "show message ID --headers --body"),
    ("postconf", "show settings DOMAIN"),
    ("postfix check", "config check"),
    ("postfix reload|postmap|postalias|newaliases", "reload"),
    ("postfix status", "status"),
    ("posttls-finger", "resolve DOMAIN --connect"),
    ("pflogsumm", "report"),
    ("unpause", "resume queue QUEUES"),
    ("findings", "cluster status"),
];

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
    let (before, rest) = words.split_at(at);
    let before = match before {
        [start @ .., "show"] if unknown == "findings" => start,
        _ => before,
    };
    // Only the top level has the command `man`.
    let lines = match equivalent(rest).filter(|_| fits::<C>(&[before, &["man"]].concat())) {
        Some(command) => vec![format!("{} {command}", quoted(before))],
        None => completed::<C>(before, rest, error.get(ContextKind::SuggestedSubcommand).is_some()),
    };
    if !lines.is_empty() {
        let tips = lines.iter().map(|line| StyledStr::from(format!("try: {line}")));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.collect()));
    }
    error
}

fn equivalent(words: &[&str]) -> Option<String> {
    let is_used = |phrase: &str| phrase.split(' ').all(|word| words.contains(&word));
    let (_, command) = EQUIVALENTS.iter().find(|(phrases, _)| phrases.split('|').any(is_used))?;
    if let Some(address) = words.iter().find(|word| word.contains('@')) {
        let (_, domain) = address.rsplit_once('@')?;
        let command = command.replace("--queue QUEUES", "--queue '*/*' --rcpt QUEUES");
        let is_exact = command.contains("--rcpt");
        let mail = if is_exact { (*address).to_owned() } else { format!("{domain}/*") };
        return Some(command.replace("QUEUES", &shell_word(&mail)));
    }
    // A line that names some mail, as with a queue id, must not lead to a command for all mail.
    let is_name = |word: &&str| {
        let mut known = EQUIVALENTS.iter().flat_map(|(phrases, _)| phrases.split(['|', ' ']));
        !word.starts_with(['-', '/']) && !known.any(|it| it == *word)
    };
    let otherwise = if words.iter().any(is_name) { "DOMAIN/*" } else { "*/*" };
    let pattern = words.iter().copied().find_map(queues);
    Some(command.replace("QUEUES", &shell_word(pattern.as_deref().unwrap_or(otherwise))))
}

/// The command lines that result from one more word before `rest`, or from a provider's name
/// without its option.
fn completed<C: CommandFactory>(before: &[&str], rest: &[&str], may_be_typo: bool) -> Vec<String> {
    let (word, pattern) = (rest[0], queues(rest[0]));
    let missing: &[&str] = match word {
        "--provider" | "--domain" if before.iter().any(|it| WITH_PROVIDER.contains(it)) => {
            let line = [before, &rest[1..]].concat();
            return Vec::from_iter(fits::<C>(&line).then(|| quoted(&line)));
        }
        "--provider" | "--domain" if before.iter().any(|it| WITH_QUEUES.contains(it)) => {
            return with_pattern::<C>(before, &rest[1..]);
        }
        "silence" | "unsilence" => &["notify"],
        _ if word.starts_with('-') => &[],
        _ if word.parse::<IpAddr>().is_ok() => &["source"],
        _ if word.contains('@') => &["why", "--rcpt", "user"],
        _ if pattern.is_some() => &["why", "queue", "--queue", "shaping"],
        _ if may_be_typo => &["show"],
        _ => &["show", "job", "tenant", "user", "message", "--job", "--tenant"],
    };
    let line = |added: &&str| {
        let line = [before, &[*added, pattern.as_deref().unwrap_or(word)], &rest[1..]].concat();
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
        for (phrases, command) in EQUIVALENTS {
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
            ("show findings", "cluster status"),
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
