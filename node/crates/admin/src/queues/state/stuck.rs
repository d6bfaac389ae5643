//! Tells the recipients that wait because of a failure from those that wait as healthy mail does.
//! It reads their stored results, so the answer does not change between two retries.

use std::collections::HashMap;

use convoy_config::model::reply_table::{Cause, Echoes, Scope};
use convoy_config::{Config, DomainSettings};
use convoy_message::Status;
use convoy_proto::backlog::Stuck;

/// Servers greylist for up to five minutes, and a probe needs a little longer to show it.
const GREYLISTING_S: u64 = 400;

/// A sampled recipient that has been deferred, and that nothing but its retry delays.
pub(super) struct Deferred {
    /// Empty if the attempt has failed without a reply.
    pub(super) reply: String,
    pub(super) status: Status,
    pub(super) waited_s: u64,
    pub(super) weight: f64,
}

/// For how many seconds healthy receivers give this reply, and Convoy needs no help with it.
fn expected_s(one: &Deferred, config: &Config, settings: &DomainSettings) -> u64 {
    let reading = config.read_reply(&one.reply, &Echoes::default());
    let is_expected = matches!(reading.cause, Cause::Greylisting | Cause::MailboxFull)
        || reading.scope == Some(Scope::Mailbox)
        || reading.throttling().is_some() && settings.adaptive_shaping.is_some();
    // The statuses 4.3.x to 4.5.x admit a fault of the server, the network or the protocol.
    let may_be_greylisting = (reading.cause == Cause::Unknown && one.reply.starts_with("45"))
        && !matches!(one.status.1, 3..=5)
        && (settings.probes_unknown_deferrals && !settings.retry_after_greylisting.is_empty());
    if is_expected { u64::MAX } else { u64::from(may_be_greylisting) * GREYLISTING_S }
}

pub(super) fn among(all: &[Deferred], config: &Config, settings: &DomainSettings) -> Stuck {
    let (mut known, mut stuck) = (HashMap::new(), Stuck::default());
    let (mut weight, mut waited_s) = (0.0, 0.0);
    for one in all {
        let expected = known.entry(&one.reply).or_insert_with(|| expected_s(one, config, settings));
        if one.waited_s >= *expected {
            weight += one.weight;
            waited_s += one.weight * one.waited_s as f64;
            if !one.reply.is_empty() {
                stuck.reply.clone_from(&one.reply);
            }
        }
    }
    let waited_s = (waited_s / f64::max(weight, 1.0)) as u64;
    Stuck { recipients: weight.round() as u64, waited_s, ..stuck }
}

/// The sum of two parts, with the reply of the larger.
pub(crate) fn sum(one: Stuck, other: Stuck) -> Stuck {
    let recipients = one.recipients + other.recipients;
    let waited_s = one.waited_s * one.recipients + other.waited_s * other.recipients;
    let larger = [one, other].into_iter().max_by_key(|it| (!it.reply.is_empty(), it.recipients));
    Stuck { recipients, waited_s: waited_s / recipients.max(1), ..larger.unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replies_that_need_attention_count() {
        let config =
            Config::from_text("<domain other.test>\nadaptive-shaping no\n</domain>\n").unwrap();
        for (domain, reply, expected) in [
            ("shaped.test", "451 4.3.0 Temporary local problem", 3),
            ("shaped.test", "", 3),
            ("shaped.test", "450 4.7.0 Knock again", 0),
            ("shaped.test", "450 4.2.0 <a@b.test>: Recipient address rejected: Greylisted", 0),
            ("shaped.test", "452 4.2.2 Mailbox full", 0),
            ("shaped.test", "451 4.7.1 Rate limit exceeded", 0),
            ("other.test", "451 4.7.1 Rate limit exceeded", 3),
        ] {
            let status = Status(4, if reply.contains("4.3.") { 3 } else { 7 }, 0);
            let one =
                |(waited_s, weight)| Deferred { reply: reply.to_owned(), status, waited_s, weight };
            let all = [(30, 1.0), (60, 2.0)].map(one);
            let found = among(&all, &config, &config.queue(domain, "{default}"));
            assert_eq!((found.recipients, found.waited_s), (expected, expected.min(1) * 50));
        }
    }
}
