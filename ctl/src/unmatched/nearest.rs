//! Compares a name with the names that exist. Performs no I/O.

use convoy_proto::idn::{matches_address, to_ascii};

use crate::cli::names::{Kind, Name};

/// The virtual MTA of mail that has none.
const DEFAULT_VMTA: &str = "{default}";
/// A name of this length may have two typing errors, and a shorter one only one.
const LONG_CHARS: usize = 8;

/// The names of one kind, the most important first. For the kinds that select queues, these are
/// queues with mail or recent traffic.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) names: Vec<String>,
    /// Whether the name that is examined cannot match anything else.
    pub(super) is_complete: bool,
}

/// The finding about a name that matches nothing that is known.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mismatch {
    pub(super) is_certain: bool,
    pub(super) nearest: Option<String>,
}

/// The queue pattern that a name stands for, as domain and virtual MTA.
pub(super) fn queue_pattern(name: &Name) -> Option<(&str, &str)> {
    let text = name.text.as_str();
    match name.kind {
        Kind::Queue => Some(text.split_once('/').unwrap_or((text, DEFAULT_VMTA))),
        Kind::Domain => Some(text.split_once('/').unwrap_or((text, "*"))),
        Kind::Recipient => Some((text.rsplit_once('@')?.1.trim_end_matches('>'), "*")),
        Kind::Vmta => Some(("*", text)),
        _ => None,
    }
}

/// `None` if the name matches. A queue pattern is known to match no queue with mail.
pub(super) fn mismatch(name: &Name, known: &Known) -> Option<Mismatch> {
    let (text, names) = (name.text.as_str(), known.names.iter().map(String::as_str));
    let is_pattern = text.contains('*') || name.kind == Kind::Job;
    let is_match = |other: &str| other == text || is_pattern && matches_address(text, other);
    let nearest = match queue_pattern(name) {
        Some(pattern) => nearest_queue(pattern, &known.names).map(|near| respelt(name, near)),
        None if names.clone().any(is_match) => return None,
        None => nearest(text, names).map(str::to_owned),
    };
    Some(Mismatch { is_certain: known.is_complete, nearest })
}

/// The first of the most similar candidates, if a typing error explains the difference.
fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.to_lowercase();
    let most = if name.chars().count() < LONG_CHARS { 1 } else { 2 };
    let rated = candidates.map(|it| (strsim::osa_distance(&name, &it.to_lowercase()), it));
    let near = rated.filter(|(distance, _)| *distance <= most);
    near.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

/// The pattern with a corrected domain or virtual MTA, if there is a correction.
fn nearest_queue<'a>(
    (domain, vmta): (&'a str, &'a str),
    queues: &'a [String],
) -> Option<(&'a str, &'a str)> {
    let queues: Vec<_> = queues.iter().filter_map(|queue| queue.rsplit_once('/')).collect();
    let new_domain = corrected(domain, queues.iter().map(|queue| queue.0));
    let of_domain = queues.iter().filter(|queue| matches_address(new_domain, queue.0));
    let own: Vec<_> = of_domain.map(|queue| queue.1).collect();
    let near = corrected(vmta, queues.iter().map(|queue| queue.1));
    let is_own = own.iter().any(|other| matches_address(near, other));
    let new_vmta = match own.first().filter(|_| !is_own) {
        Some(_) if vmta == DEFAULT_VMTA => "*",
        // The domain's mail is in another queue.
        Some(&largest) if !domain.contains('*') => largest,
        Some(_) | None => near,
    };
    Some((new_domain, new_vmta)).filter(|new| *new != (domain, vmta))
}

/// If `part` matches no candidate, the one whose first label it is, or else the nearest.
fn corrected<'a>(part: &'a str, candidates: impl Iterator<Item = &'a str> + Clone) -> &'a str {
    if candidates.clone().any(|candidate| matches_address(part, candidate)) {
        return part;
    }
    let name = to_ascii(part);
    let start = format!("{}.", name.to_lowercase());
    let completed = candidates.clone().find(|candidate| candidate.starts_with(&start));
    completed.or_else(|| nearest(&name, candidates)).unwrap_or(part)
}

/// A queue pattern in the form of the argument that it corrects.
fn respelt(name: &Name, (domain, vmta): (&str, &str)) -> String {
    let (old_domain, old_vmta) = queue_pattern(name).unwrap_or_default();
    match (name.kind, name.text.rsplit_once('@')) {
        (Kind::Vmta, _) => vmta.to_owned(),
        (Kind::Recipient, Some((local, rest))) => {
            format!("{local}@{}", rest.replacen(old_domain, domain, 1))
        }
        _ if vmta == old_vmta && !name.text.contains('/') => domain.to_owned(),
        _ => format!("{domain}/{vmta}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(kind: Kind, text: &str, names: &[&str]) -> Option<Option<String>> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let name = Name { kind, text: text.to_owned() };
        mismatch(&name, &Known { names, is_complete: true }).map(|found| found.nearest)
    }

    #[test]
    fn a_typing_error_gets_a_suggestion_and_another_name_does_not() {
        let names = ["acme", "spring-sale", "acne"];
        for (kind, text, expected) in [
            (Kind::Tenant, "acme", None),
            (Kind::Tenant, "ac*", None),
            (Kind::Job, "Spring-Sale", None),
            (Kind::User, "Acme", Some(Some("acme"))),
            (Kind::Tenant, "ace", Some(Some("acme"))),
            (Kind::Tenant, "cane", Some(Some("acne"))),
            (Kind::Job, "sprng_sale", Some(Some("spring-sale"))),
            (Kind::Tenant, "ac", Some(None)),
            (Kind::Job, "winter-*", Some(None)),
        ] {
            let found = check(kind, text, &names);
            assert_eq!(found.as_ref().map(Option::as_deref), expected, "{text}");
        }
    }

    #[test]
    fn only_the_wrong_part_of_a_queue_pattern_is_corrected() {
        let queues = ["yahoo.com/news", "hotmail.com/{default}", "xn--bcher-kva.example/bills"];
        for (kind, text, expected) in [
            (Kind::Queue, "yahooo.com/*", Some("yahoo.com/*")),
            (Kind::Queue, "*/nwes", Some("*/news")),
            (Kind::Queue, "yaho.com/new", Some("yahoo.com/news")),
            (Kind::Queue, "yahoo.com", Some("yahoo.com/*")),
            (Kind::Queue, "hotmial.com", Some("hotmail.com")),
            (Kind::Domain, "yhaoo.com", Some("yahoo.com")),
            (Kind::Recipient, "<bob@yaho.com>", Some("<bob@yahoo.com>")),
            (Kind::Vmta, "bils", Some("bills")),
            (Kind::Queue, "yahoo.com/bills", Some("yahoo.com/news")),
            (Kind::Domain, "hotmail.com/out1", Some("hotmail.com/{default}")),
            (Kind::Queue, "*/out1", None),
            (Kind::Domain, "Yahoo", Some("yahoo.com")),
            (Kind::Queue, "yahoo", Some("yahoo.com/*")),
            (Kind::Domain, "hot", None),
            (Kind::Domain, "gmail.com", None),
            (Kind::Domain, "YAHOO.com", None),
            (Kind::Domain, "bücher.example", None),
        ] {
            assert_eq!(check(kind, text, &queues).unwrap().as_deref(), expected, "{text}");
        }
    }
}
