//! IP warm-up: the daily quota of each cold virtual MTA (one whose IP addresses are still being
//! warmed up) for each domain.
//!
//! All nodes share the quota. So that a node need not ask for each message, it is granted a small
//! share of the remaining quota at a time. The unused part of a share is lost if the node stops.
//! The mail sent in a day may therefore stay below the quota, but never exceeds it.
//!
//! A [`Hold`] repeats a day's quota. It does so by moving `first_day` forward when the next day
//! begins, and keeps the real first day itself.

use convoy_proto::storage as proto;
pub use convoy_proto::storage::WarmUp;
pub use convoy_proto::warmup::{DayChange, Hold};
use proto::cluster_change::{ClaimWarmUp, Kind};

use crate::meta::change::Change;

/// Sets the minimum size of a grant: 1/50 of the daily limit, or what is left of the day's quota if
/// that is less. A grant is larger if more recipients are waiting. With a daily limit below 50,
/// each grant covers only the waiting recipients.
const GRANTS_PER_DAY: u64 = 50;

/// The warm-up limit for `day`: how many recipients may get mail. After the end of the schedule,
/// its last value applies to every day.
#[must_use]
pub fn limit_on(row: &WarmUp, day: u32) -> u64 {
    let passed = usize::try_from(day.saturating_sub(row.first_day)).unwrap_or(usize::MAX);
    row.schedule.get(passed).or_else(|| row.schedule.last()).copied().unwrap_or_default()
}

/// How much of the limit for `day` has been granted to nodes.
#[must_use]
pub const fn given_on(row: &WarmUp, day: u32) -> u64 {
    if row.day == day { row.given } else { 0 }
}

/// Moves the row on to `day`, if that is a later one. A new day starts for all nodes as soon as it
/// starts for one, so that nothing is granted twice when their time zones differ. After a day with
/// a hold, the new day has the same quota, however many days without mail lie between them.
pub fn begin_day(row: &mut WarmUp, hold: Option<&Hold>, day: u32) {
    if day <= row.day {
        return;
    }
    if hold.is_some_and(|hold| hold.day == row.day) {
        row.first_day = row.first_day.saturating_add(day - row.day);
    }
    (row.day, row.given) = (day, 0);
}

/// Grants a share of the remaining quota of the claim's day.
pub(crate) fn grant(row: &mut WarmUp, hold: Option<&Hold>, claim: &ClaimWarmUp) -> u64 {
    begin_day(row, hold, claim.day);
    row.schedule.clone_from(&claim.schedule);
    let limit = limit_on(row, row.day);
    let left = limit.saturating_sub(row.given);
    let part = claim.wanted.max(limit / GRANTS_PER_DAY).min(left);
    row.given += part;
    part
}

impl Change {
    /// Requests quota for `wanted` waiting recipients of a domain on a cold virtual MTA; `day` is
    /// in the node's time zone. Yields the number granted, which is 0 when the day's quota is used
    /// up. Refused if no counter can be kept for the pair.
    #[must_use]
    pub fn claim_warm_up(
        (domain, vmta): (&str, &str),
        day: u32,
        schedule: &[u64],
        wanted: u64,
    ) -> Self {
        Self::of(Kind::ClaimWarmUp(ClaimWarmUp {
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

    /// Each tuple is one claim in a sequence: day, waiting messages, schedule and expected grant.
    #[test]
    fn the_daily_quota_is_granted_in_shares_and_never_exceeded() {
        for claims in [
            &[(7, 1, &[3][..], 1), (7, 1, &[3], 1), (7, 5, &[3], 1), (7, 1, &[3], 0)][..],
            &[(7, 1, &[1000], 20), (7, 100, &[1000], 100), (7, 9000, &[1000], 880)],
            // A new day starts while another node is still on the previous day.
            &[(7, 9, &[3, 5], 3), (8, 1, &[3, 5], 1), (7, 9, &[3, 5], 4), (8, 1, &[3, 5], 0)],
            // An operator raises the limit, or lowers it below what was already sent.
            &[(7, 9, &[3], 3), (7, 9, &[5], 2), (7, 9, &[2], 0), (7, 9, &[6], 1)],
            &[(7, 1, &[0], 0), (8, 1, &[0], 0)],
        ] {
            let mut row = WarmUp { first_day: 7, ..WarmUp::default() };
            for (day, wanted, schedule, given) in claims {
                let part = grant(&mut row, None, &claim(*day, *wanted, schedule));
                assert_eq!(part, *given, "{claims:?}: {day} {wanted}");
            }
        }
    }
}
