//! Finds the pattern in failures that the server does not explain: disconnects without a reply, and
//! deferrals that name no scope. If they come after the same number of messages, they are a limit
//! on messages per connection. Otherwise, repeated disconnects are throttling.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;

use crate::bounded_map::BoundedMap;

/// How long a setback is remembered.
const WINDOW: Duration = Duration::from_secs(300);
/// How many setbacks are remembered for each provider and source address.
const RECENT_MAX: usize = 8;

/// One unexplained failure of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setback {
    pub(crate) at: Instant,
    /// When the connection was opened.
    pub(crate) opened_at: Instant,
    /// The number of messages that the connection had carried, or 0 if no limit can be the cause.
    pub(crate) carried: u32,
    /// `None` before the greeting.
    pub(crate) message: Option<MessageId>,
    /// Whether the server closed the connection without a reply.
    pub(crate) is_silent: bool,
}

/// What a setback means together with the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Isolated,
    /// The message has had a setback before, and so may be the cause itself.
    SameMessage,
    /// The server keeps closing connections without a reply.
    Throttling,
    /// A new connection will show whether a limit or the message is the cause.
    PossibleLimit,
    /// The server takes only as many messages as the connection had carried.
    Limit,
}

/// The recent setbacks by provider and source address, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Setbacks(Mutex<BoundedMap<(String, IpAddr), VecDeque<Setback>>>);

impl Setbacks {
    pub(crate) fn record(&self, provider: &str, source: IpAddr, new: Setback) -> Finding {
        let (mut all, key) = (self.0.lock(), (provider.to_owned(), source));
        // Keys with repeated setbacks stay longest.
        all.make_room(&key, |recent| recent.iter().filter(|old| new.at < old.at + WINDOW).count());
        let recent = all.get_or_insert_with(key, VecDeque::new);
        recent.retain(|old| new.at < old.at + WINDOW);
        // Parallel connections in step meet a rate limit after the same number of messages.
        // Only a later connection shows that the server takes as many again.
        let is_parallel = |old: &Setback| old.carried == new.carried && new.opened_at < old.at;
        if new.carried > 0 && recent.back().is_some_and(is_parallel) {
            return Finding::PossibleLimit;
        }
        let finding = judge(recent, new);
        // Such a setback refutes the limit that the earlier ones suggest.
        let carried = if finding == Finding::SameMessage { 0 } else { new.carried };
        if recent.len() >= RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(Setback { carried, ..new });
        finding
    }
}

fn judge(recent: &VecDeque<Setback>, new: Setback) -> Finding {
    let run = recent.iter().rev().take_while(|old| old.carried == new.carried).count();
    let is_retry = new.message.is_some() && recent.iter().any(|old| old.message == new.message);
    // Random failures and rate limits repeat a number now and then, but have others too. It takes
    // three different messages.
    if new.carried > 0 && run == recent.len() && run > 1 + usize::from(is_retry) {
        Finding::Limit
    } else if is_retry {
        Finding::SameMessage
    } else if new.carried > 0 && run > 0 {
        Finding::PossibleLimit
    } else if new.is_silent && recent.iter().any(|old| old.is_silent) {
        Finding::Throttling
    } else if new.carried > 0 {
        Finding::PossibleLimit
    } else {
        Finding::Isolated
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::Finding::{Isolated, Limit, PossibleLimit, SameMessage, Throttling};
    use super::*;

    const SOURCE: [u8; 4] = [192, 0, 2, 1];

    #[test]
    fn repeated_setbacks_survive_a_flood_of_single_ones() {
        let (table, at) = (Setbacks::default(), monotonic());
        let silent = Setback { at, opened_at: at, carried: 0, message: None, is_silent: true };
        let record = |provider: &str| table.record(provider, SOURCE.into(), silent);
        assert_eq!([record("a"), record("a")], [Isolated, Throttling]);
        for n in 0..20_000 {
            record(&format!("d{n}"));
        }
        assert!(table.0.lock().keys().len() <= 10_000);
        assert_eq!(record("a"), Throttling);
    }

    #[test]
    fn the_last_setback_is_judged_with_the_earlier_ones() {
        // Each setback is the number of messages carried, and the message; 0 is the greeting.
        for (setbacks, is_silent, expected) in [
            (&[(0, 1)][..], true, Isolated),
            (&[(0, 1), (0, 2)], true, Throttling),
            (&[(0, 0), (0, 0)], true, Throttling),
            (&[(3, 1), (5, 2)], true, Throttling),
            (&[(3, 1)], false, PossibleLimit),
            (&[(3, 1), (5, 2)], false, PossibleLimit),
            (&[(3, 1), (0, 1), (0, 1)], true, SameMessage),
            (&[(1, 1), (1, 2), (1, 1)], false, SameMessage),
            (&[(1, 1), (1, 1), (1, 2), (1, 3), (1, 4)], false, PossibleLimit),
            (&[(4, 1), (4, 2), (4, 3), (4, 1)], false, Limit),
            (&[(4, 1), (4, 2)], true, PossibleLimit),
            (&[(4, 1), (4, 2), (4, 3)], true, Limit),
            (&[(4, 1), (4, 2), (4, 3)], false, Limit),
            // Every fifth message is refused, on a new connection too.
            (&[(4, 1), (4, 2), (0, 2), (4, 3)], false, PossibleLimit),
            (&[(0, 1), (4, 2), (4, 3), (4, 4)], true, PossibleLimit),
        ] {
            let (table, at) = (Setbacks::default(), monotonic());
            let record = |&(carried, id): &(u32, u128)| {
                let message = (id > 0).then_some(MessageId(id));
                let setback = Setback { at, opened_at: at, carried, message, is_silent };
                table.record("a.test", SOURCE.into(), setback)
            };
            let findings: Vec<Finding> = setbacks.iter().map(record).collect();
            assert_eq!(findings.last(), Some(&expected), "{setbacks:?}");
        }
    }

    #[test]
    fn only_connections_that_follow_each_other_establish_a_limit() {
        let (table, start) = (Setbacks::default(), monotonic());
        for (round, first) in [(0, PossibleLimit), (1, PossibleLimit), (2, Limit)] {
            let opened_at = start + Duration::from_secs(2 * round);
            let at = opened_at + Duration::from_secs(1);
            let setback = Setback { at, opened_at, carried: 2, message: None, is_silent: false };
            let record = || table.record("a.test", SOURCE.into(), setback);
            assert_eq!(record(), first, "{round}");
            assert!((0..20).all(|_| record() == PossibleLimit), "{round}");
        }
    }

    #[test]
    fn old_setbacks_and_those_of_others_do_not_count() {
        let (table, at) = (Setbacks::default(), monotonic());
        let first = Setback { at, opened_at: at, carried: 0, message: None, is_silent: true };
        let later = Setback { at: first.at + WINDOW, ..first };
        for (provider, source, setback, expected) in [
            ("a.test", SOURCE, first, Isolated),
            ("b.test", SOURCE, first, Isolated),
            ("a.test", [192, 0, 2, 2], first, Isolated),
            ("a.test", SOURCE, later, Isolated),
            ("a.test", SOURCE, later, Throttling),
        ] {
            assert_eq!(table.record(provider, source.into(), setback), expected, "{provider}");
        }
    }
}
