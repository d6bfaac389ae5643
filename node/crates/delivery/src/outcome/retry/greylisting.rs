//! Keeps the source address of a greylisted recipient for its retry (RFC 6647).
//!
//! The address is not stored separately. Its position in the virtual MTA's list becomes the
//! millisecond part of the retry time, which delays the retry by less than a second. The choice
//! thus survives restarts and failover and needs no memory. Recipients that are due in the same
//! second from the same address are also adjacent in the queue, and so share a connection.

use std::net::IpAddr;
use std::slice;

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_message::Class;
use convoy_state::model::{Excerpt, OpenRecipient};

use crate::outcome::attempt::{Attempt, echoes};
use crate::outcome::judge::{Greylisting, Verdict};

/// How many consecutive attempts use one address if the reply does not mention greylisting. The
/// server may be throttling that address, so the next one is then tried.
const ATTEMPTS_PER_ADDRESS: u32 = 4;

fn may_be_greylisting(verdict: &Verdict) -> bool {
    verdict.outcome.class == Class::Deferred && verdict.greylisting() != Greylisting::No
}

/// Whether the attempt after attempt number `attempts` should use the same source address.
pub(crate) fn keeps_source(verdict: &Verdict, attempts: u32) -> bool {
    let is_stated = verdict.greylisting() == Greylisting::Stated;
    may_be_greylisting(verdict) && (is_stated || !attempts.is_multiple_of(ATTEMPTS_PER_ADDRESS))
}

/// The number of milliseconds after which the encoded positions repeat.
fn period_ms(sources: &[SourceHost]) -> u64 {
    sources.len().max(1000) as u64
}

/// The first time from `at` that encodes the source address for the recipient's retry. Returns `at`
/// if any address will do.
pub(crate) fn retry_time(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    verdict: &Verdict,
    at: Timestamp,
) -> Timestamp {
    let queue = &attempt.stored.recipient(waiting.recipient).queue;
    let sources = attempt.config.source_hosts(&queue.vmta);
    let used = attempt.path.source_ip.parse().ok();
    let Some(used) = used.filter(|_| sources.len() > 1) else { return at };
    encode(sources, used, verdict, waiting.attempts.saturating_add(1), at).unwrap_or(at)
}

fn encode(
    sources: &[SourceHost],
    used: IpAddr,
    verdict: &Verdict,
    attempts: u32,
    at: Timestamp,
) -> Option<Timestamp> {
    if !may_be_greylisting(verdict) {
        return None;
    }
    let used = sources.iter().position(|source| source.address == used)?;
    let is_probed = verdict.early_retry.is_some() && verdict.throttle.is_none();
    let stays = is_probed || keeps_source(verdict, attempts);
    let position = (used + usize::from(!stays)) % sources.len();
    let period = period_ms(sources);
    Some(Timestamp(at.0 + (period + position as u64 - at.0 % period) % period))
}

/// The source address that a recipient's retry should use, if it matters.
pub(crate) fn source_of(
    config: &Config,
    sources: &[SourceHost],
    stored: &Excerpt,
    waiting: &OpenRecipient,
) -> Option<IpAddr> {
    let last = waiting.last.as_ref().filter(|_| sources.len() > 1)?;
    let echoes = echoes(stored, slice::from_ref(waiting));
    if !may_be_greylisting(&Verdict::recalled(config, last.clone(), &echoes)) {
        return None;
    }
    let position = usize::try_from(waiting.due.0 % period_ms(sources)).ok()?;
    sources.get(position).map(|source| source.address)
}

#[cfg(test)]
mod tests {
    use convoy_base::id::Locator;
    use convoy_message::{Outcome, Status};

    use super::*;
    use crate::outcome::classify::local_outcome;
    use crate::testing::{GROUP, Message};

    #[test]
    fn the_retry_time_selects_the_source_address() {
        let address = |last| IpAddr::from([192, 0, 2, last]);
        let source = |last| SourceHost { address: address(last), host_name: None, way: None };
        let sources: Vec<_> = (0..3).map(source).collect();
        let config = Config::from_text("").unwrap();
        let message = Message { to: &["greylist@x.example"], ..Message::default() };
        let stored = message.stored(Locator { group: GROUP, index: 1, slot: 0 }, Timestamp(0));
        for (reply, attempts, expected) in [
            ("450 4.2.0 Greylisted", 1, Some(2)),
            ("421 gray-listed, come back", 4, Some(2)),
            ("451 try again later", 3, Some(2)),
            ("451 try again later", 4, Some(0)),
            ("421 too many connections", 1, None),
            ("452 out of storage", 1, None),
            ("450 4.2.2 mailbox full", 1, None),
            ("452 <greylist@x.example> try again later", 1, None),
        ] {
            let deferred = local_outcome(Class::Deferred, Status(4, 0, 0), "");
            let outcome = Outcome { reply: reply.to_owned(), ..deferred };
            let verdict =
                Verdict::recalled(&config, outcome.clone(), &echoes(&stored, &stored.waiting));
            for at in [5000, 5002, 5003, 5999].map(Timestamp) {
                let due = encode(&sources, address(2), &verdict, attempts, at).unwrap_or(at);
                assert!((at.0..at.0 + 1000).contains(&due.0));
                let waiting = OpenRecipient {
                    recipient: 0,
                    due,
                    attempts,
                    first_attempt_at: None,
                    last: Some(outcome.clone()),
                    reason: None,
                    limited_deferrals: 0,
                    postponed_for: None,
                    held: false,
                    unknown: None,
                    priority: convoy_message::priority::DEFAULT,
                };
                let source = source_of(&config, &sources, &stored, &waiting);
                assert_eq!(source, expected.map(address), "{reply}");
            }
        }
    }
}
