//! Merges the shared settings of several servers.
//!
//! What only some servers have is added. What several have under one name must be equal, since
//! either choice would change the mail of a server. Only the members of a pool are added up.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::entry::Entry;
use crate::diagnostic::{Diagnostic, without_secrets};
use crate::schema::directive::Scope;

/// The sections in which the order of different directives means nothing.
const UNORDERED: [Scope; 6] = [
    Scope::Domain,
    Scope::Source,
    Scope::SmtpUser,
    Scope::VirtualMta,
    Scope::VirtualMtaPool,
    Scope::AcctFile,
];
/// The sections that concern only the mail that names them.
const NAMED: [Scope; 6] = [
    Scope::VirtualMta,
    Scope::VirtualMtaPool,
    Scope::SmtpUser,
    Scope::PatternList,
    Scope::SmtpPatternList,
    Scope::DomainKeyList,
];

/// What a top-level entry sets. It has no secret.
fn subject(entry: &Entry) -> String {
    let word = |n| entry.arguments.split_whitespace().nth(n).unwrap_or_default();
    match &*entry.name {
        "domain-macro" => format!("domain-macro {}", word(0)),
        "domain-key-inline" => format!("domain-key for {}", word(1)),
        "domain-key" => {
            format!("domain-key for {}", entry.arguments.split(',').nth(1).unwrap_or("").trim())
        }
        name if entry.row().is_some_and(|row| !row.repeats) => name.to_owned(),
        _ => without_secrets(&entry.words()),
    }
}

fn by_subject(entries: &[Entry]) -> HashMap<String, Vec<&Entry>> {
    let mut all = HashMap::<_, Vec<_>>::new();
    entries.iter().for_each(|it| all.entry(subject(it)).or_default().push(it));
    all
}

fn is_member(entry: &Entry) -> bool {
    entry.scope == Scope::VirtualMtaPool && entry.name == "virtual-mta" && entry.section.is_none()
}

/// A line that has an effect: its place among the others, its words and itself.
type Line<'a> = (String, String, &'a Entry);

fn add_lines<'a>(entry: &'a Entry, within: &str, lines: &mut Vec<Line<'a>>) {
    let words = entry.words();
    if entry.section.is_some() {
        entry.body.iter().for_each(|it| add_lines(it, &format!("{within}{words}"), lines));
    } else if entry.no_effect.is_none() && !is_member(entry) {
        let name = if UNORDERED.contains(&entry.scope) { &*entry.name } else { "" };
        lines.push((format!("{within} {name}"), words, entry));
    }
}

/// The lines in which two servers' entries of one subject differ: the first of each directive.
fn differences(first: &[&Entry], second: &[&Entry]) -> Vec<Diagnostic> {
    let mut places = BTreeMap::<String, [Vec<(String, &Entry)>; 2]>::new();
    for (side, entries) in [first, second].into_iter().enumerate() {
        let mut lines = Vec::new();
        entries.iter().for_each(|it| add_lines(it, "", &mut lines));
        for (place, words, entry) in lines {
            let own = &mut places.entry(place).or_default()[side];
            own.extend(own.last().is_none_or(|it| it.0 != words).then_some((words, entry)));
        }
    }
    let differ = |[a, b]: [Vec<(String, &Entry)>; 2]| {
        let at = a.iter().zip(&b).take_while(|(x, y)| x.0 == y.0).count();
        Some(match (a.get(at), b.get(at)) {
            (Some(x), Some(y)) => disagreement(y.1, x.1, "differs from"),
            (Some(x), None) => disagreement(x.1, second[0], "is missing from"),
            (None, y) => disagreement(y?.1, first[0], "is missing from"),
        })
    };
    places.into_values().filter_map(differ).collect()
}

fn disagreement(own: &Entry, other: &Entry, what: &str) -> Diagnostic {
    let line = |it: &Entry| it.at.position().source().trim().to_owned();
    let what =
        if line(own) == line(other) { "names a file that differs from that of" } else { what };
    let message = format!(
        "the servers disagree: this line {what} {}: {}",
        other.at.position(),
        without_secrets(&line(other))
    );
    let help = "make them equal; a virtual MTA, user or list can also get another name";
    Diagnostic::error(&own.at, message).with_help(help)
}

/// The subjects of `own` that `cluster` lacks or has otherwise.
pub(super) fn lacking(own: &[Entry], cluster: &[Entry]) -> Vec<String> {
    let known = by_subject(cluster);
    let differs = |(subject, own): &(String, Vec<&Entry>)| {
        own[0].no_effect.is_none()
            && known.get(subject).is_none_or(|known| !differences(known, own).is_empty())
    };
    let all: BTreeSet<_> = by_subject(own).into_iter().filter(differs).map(|it| it.0).collect();
    all.into_iter().collect()
}

/// Adds to `widened` what only some servers had, and what concerns the mail of all.
pub(super) fn merge(
    servers: Vec<Vec<Entry>>,
    widened: &mut BTreeSet<String>,
) -> Result<Vec<Entry>, Vec<Diagnostic>> {
    let (count, mut servers) = (servers.len(), servers.into_iter());
    let (mut merged, mut errors) = (servers.next().unwrap_or_default(), Vec::new());
    let is_general =
        |it: &Entry| it.no_effect.is_none() && it.section.is_none_or(|it| !NAMED.contains(&it));
    for server in servers {
        let (known, own) = (by_subject(&merged), by_subject(&server));
        let mut members = HashMap::<String, Vec<Entry>>::new();
        for (subject, entries) in own.iter().filter(|it| known.contains_key(it.0)) {
            errors.extend(differences(&known[subject], entries));
            let [old, new] = [&known[subject], entries]
                .map(|all| all.iter().flat_map(|it| &it.body).filter(|it| is_member(it)));
            let old: HashSet<_> = old.map(Entry::words).collect();
            members.insert(
                subject.clone(),
                new.filter(|it| !old.contains(&it.words())).cloned().collect(),
            );
        }
        for (one, other) in [(&known, &own), (&own, &known)] {
            let single = one.iter().filter(|it| !other.contains_key(it.0) && is_general(it.1[0]));
            widened.extend(single.map(|it| it.0.clone()));
        }
        let new: Vec<_> =
            server.iter().filter(|it| !known.contains_key(&subject(it))).cloned().collect();
        for entry in &mut merged {
            let added = members.remove(&subject(entry)).unwrap_or_default();
            widened
                .extend((!added.is_empty()).then(|| format!("the members of {}", subject(entry))));
            entry.body.extend(added);
        }
        merged.extend(new);
    }
    // The first matching key signs, so one server's key for all domains must not hide the others'.
    merged.sort_by_cached_key(|it| count > 1 && subject(it) == "domain-key for *");
    errors.sort_by(|a, b| a.position.cmp(&b.position));
    if errors.is_empty() { Ok(merged) } else { Err(errors) }
}
