//! How far cold virtual MTAs are with each domain: what of today's mail they may still send.
//!
//! All nodes share it. A node does not ask for each message: it is given a part of what is left,
//! which is small beside the whole, and which is lost when the node goes away. So a day may end with
//! fewer messages than it was to have, and never with more.

pub use convoy_proto::storage::WarmUp;

use super::{Change, change, proto};
use proto::cluster_change::{ClaimWarmUp, Kind};

/// Into how many parts a day's messages are given away at most, unless more of them wait. A limit
/// below it is given message by message.
const PARTS: u64 = 50;

/// How many recipients may get mail on a day. The last value of the schedule repeats.
#[must_use]
pub fn limit_on(row: &WarmUp, day: u32) -> u64 {
    let passed = usize::try_from(day.saturating_sub(row.first_day)).unwrap_or(usize::MAX);
    row.schedule.get(passed).or_else(|| row.schedule.last()).copied().unwrap_or_default()
}

/// How many of them were given away.
#[must_use]
pub const fn given_on(row: &WarmUp, day: u32) -> u64 {
    if row.day == day { row.given } else { 0 }
}

/// Gives away a part of what is left of the day. The day begins for all nodes when it begins for the
/// first one: nothing is given twice where their time zones differ.
pub(crate) fn give(row: &mut WarmUp, claim: &ClaimWarmUp) -> u64 {
    if claim.day > row.day {
        (row.day, row.given) = (claim.day, 0);
    }
    row.schedule.clone_from(&claim.schedule);
    let limit = limit_on(row, row.day);
    let left = limit.saturating_sub(row.given);
    let part = claim.wanted.max(limit / PARTS).min(left);
    row.given += part;
    part
}

impl Change {
    /// Asks for a part of what may go to a domain by a cold virtual MTA on `day`, as it is in the
    /// node's time zone, for so many recipients that wait. Gives how many may; none when the day has
    /// no more. Refused where nothing can be counted.
    #[must_use]
    pub fn claim_warm_up(
        (domain, vmta): (&str, &str),
        day: u32,
        schedule: &[u64],
        wanted: u64,
    ) -> Self {
        change(Kind::ClaimWarmUp(ClaimWarmUp {
            vmta: vmta.to_owned(),
            domain: domain.to_owned(),
            day,
            schedule: schedule.to_vec(),
            wanted,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(day: u32, wanted: u64, schedule: &[u64]) -> ClaimWarmUp {
        ClaimWarmUp { day, wanted, schedule: schedule.to_vec(), ..ClaimWarmUp::default() }
    }

    #[test]
    fn each_day_has_its_limit_and_the_last_one_repeats() {
        let row = WarmUp { first_day: 100, schedule: vec![1, 20, 300], ..WarmUp::default() };
        for (day, limit) in [(99, 1), (100, 1), (101, 20), (102, 300), (103, 300), (9000, 300)] {
            assert_eq!(limit_on(&row, day), limit, "{day}");
        }
        assert_eq!(limit_on(&WarmUp::default(), 1), 0);
    }

    /// Day, messages that wait and schedule of claims after each other, and what each is given.
    #[test]
    fn a_day_is_given_away_in_parts_and_never_exceeded() {
        for claims in [
            &[(7, 1, &[3][..], 1), (7, 1, &[3], 1), (7, 5, &[3], 1), (7, 1, &[3], 0)][..],
            &[(7, 1, &[1000], 20), (7, 100, &[1000], 100), (7, 9000, &[1000], 880)],
            // Another day, and a node on which it is still the day before.
            &[(7, 9, &[3, 5], 3), (8, 1, &[3, 5], 1), (7, 9, &[3, 5], 4), (8, 1, &[3, 5], 0)],
            // An operator allows more, or less than has gone already.
            &[(7, 9, &[3], 3), (7, 9, &[5], 2), (7, 9, &[2], 0), (7, 9, &[6], 1)],
            &[(7, 1, &[0], 0), (8, 1, &[0], 0)],
        ] {
            let mut row = WarmUp { first_day: 7, ..WarmUp::default() };
            for (day, wanted, schedule, given) in claims {
                let part = give(&mut row, &claim(*day, *wanted, schedule));
                assert_eq!(part, *given, "{claims:?}: {day} {wanted}");
            }
        }
    }
}
