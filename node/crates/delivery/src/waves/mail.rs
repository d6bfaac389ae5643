//! Converts a message or a failure into the values by which holds group and count mail: its route,
//! its sender and the kind of failure.

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::domain_key;
use convoy_message::learning::UNCONFIRMED_BOUNCE;
use convoy_message::{Envelope, Record};
use convoy_proto::waves::{Attempts, Fault, Refusal, ReplyKind, WaveScope};
use convoy_state::history::without_type;

use super::key::hash;
use crate::route::departures::name_of;

const QUOTED_BYTES: usize = 300;

/// The first of a queue's `smtp-hosts`; empty if the MX records decide its route.
pub(crate) fn route_of(settings: &DomainSettings) -> String {
    settings.smtp_hosts.iter().flatten().next().map(name_of).unwrap_or_default()
}

/// A hash of the kind of a message: mail of which one message may tell how the rest fares. A
/// sender's name ends where a return path begins to vary.
pub(crate) fn kind_of(envelope: &Envelope) -> u64 {
    let sender = envelope.sender.address().map(|address| {
        let name = address.local().split(|it: char| !it.is_alphabetic()).next();
        hash((name, address.domain_key()))
    });
    hash((&envelope.tenant, envelope.transactional, &envelope.job, sender))
}

/// The sum for a failure without a server's reply, which counts for `weight` recipients.
pub(crate) fn failure(mail: WaveScope, fault: Fault, text: &str, weight: usize) -> Attempts {
    let kind = ReplyKind { cause: fault.as_str_name().to_owned(), ..ReplyKind::default() };
    let message: u64 = rand::random();
    // The mail for a missing domain bounces, whereas that behind another failure only waits.
    let one = |number: usize| Refusal {
        recipient: if fault == Fault::Domain { hash((message, number)) } else { message },
        kind: Some(kind.clone()),
        reply: text.to_owned(),
        fault: fault.into(),
        ..Refusal::default()
    };
    Attempts {
        mail: Some(mail),
        failures: (0..weight).map(one).collect(),
        message,
        ..Attempts::default()
    }
}

/// The sum for the row of a bounce by mail, if its suppression needs a second observation.
pub(crate) fn bounce_by_mail(row: &Record, config: &Config) -> Option<Attempts> {
    let learned = row.learned.as_ref().filter(|it| it.source == UNCONFIRMED_BOUNCE)?;
    let (local, domain) = learned.address.rsplit_once('@')?;
    let reply = without_type(row.dsn_diag.clone());
    let mut words = reply.split_whitespace();
    let code = words.next().and_then(|it| it.parse().ok()).unwrap_or_default();
    let status = words.next().filter(|it| it.starts_with("5.")).unwrap_or("5.0.0").to_owned();
    let refusal = Refusal {
        recipient: hash(learned.address.to_lowercase()),
        kind: Some(ReplyKind { code, status, cause: Fault::ByMail.as_str_name().to_owned() }),
        reply: quoted(&reply, local),
        fault: Fault::ByMail.into(),
        address: learned.address.clone(),
        ..Refusal::default()
    };
    let mail = WaveScope {
        provider: config.queue_domain(domain, DEFAULT_VMTA),
        domain: domain_key(domain),
        tenant: Some(learned.tenant.clone()),
        ..WaveScope::default()
    };
    let message = refusal.recipient;
    Some(Attempts { mail: Some(mail), failures: vec![refusal], message, ..Attempts::default() })
}

/// The beginning of a reply, without addresses and without the recipient's local part.
pub(crate) fn quoted(reply: &str, local: &str) -> String {
    let local = local.trim_matches('"').to_lowercase();
    let is_name = |word: &str| {
        let word = word.to_lowercase();
        let is_inner = |at: Option<char>| at.is_some_and(char::is_alphanumeric);
        let is_whole = |(at, _): (usize, &str)| {
            let (before, after) = (&word[..at], &word[at + local.len()..]);
            !is_inner(before.chars().next_back()) && !is_inner(after.chars().next())
        };
        word.contains('@') || word.match_indices(&local).any(is_whole)
    };
    let words = reply.split_whitespace().take(QUOTED_BYTES / 2);
    let words: Vec<_> = words.map(|word| if is_name(word) { "<address>" } else { word }).collect();
    let text = words.join(" ");
    text[..text.floor_char_boundary(QUOTED_BYTES)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_reply_names_no_recipient() {
        for name in ["<Ann@a.example>:", "ann", "(ANN)", "'ann'...", "user=ann", "ann%40a.example"]
        {
            let reply = format!("550 5.1.1 {name} cannot be found");
            assert_eq!(quoted(&reply, "ann"), "550 5.1.1 <address> cannot be found");
        }
    }
}
