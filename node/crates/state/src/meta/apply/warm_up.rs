//! Applying warm-up quota claims: grants nodes shares of the daily limits of cold virtual MTAs
//! (those whose IP addresses are still being warmed up).

use convoy_base::DAYS_MAX;
use convoy_base::clock::Timestamp;
use convoy_schema::storage::cluster_change::ClaimWarmUp;
use convoy_schema::storage::{WarmUp, WarmUpTally};
use prost::Message;

use super::rows::{decode, for_each_row};
use super::{EntryInfo, keys};
use crate::machine::{Changes, CommandResult, MachineError, Table};
use crate::meta::model::tls::day_of;
use crate::meta::model::warm_up::grant;

/// The maximum number of (cold virtual MTA, domain) pairs with counters. Mail to further domains
/// does not use the cold virtual MTA.
const MAX_PAIRS: u32 = 100_000;
/// A (cold virtual MTA, domain) pair that is unused for this many days restarts its warm-up,
/// because receivers will have forgotten the IP address.
const KEEP_DAYS: u32 = 30;
/// The maximum combined length of the domain and the virtual MTA name.
const MAX_NAMES_BYTES: usize = 1000;

/// Grants a node a share of the day's remaining quota.
pub(super) fn claim(
    at: EntryInfo,
    claim: &ClaimWarmUp,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    // The claim's day is in the node's time zone, so it may differ from the UTC day by one. A
    // larger difference means that the node's clock is wrong.
    let in_time = claim.day.abs_diff(day_of(Timestamp(at.proposed_at))) <= 1;
    let has_schedule = (1..=DAYS_MAX).contains(&claim.schedule.len());
    if !in_time || !has_schedule || claim.domain.len() + claim.vmta.len() > MAX_NAMES_BYTES {
        return Ok(CommandResult::Refused);
    }
    let tally = up_to_date(claim.day, changes)?;
    let key = keys::warm_up(&claim.domain, &claim.vmta);
    let mut row: WarmUp = match changes.get(Table::State, &key)? {
        Some(row) => decode(&row)?,
        None if tally.count >= MAX_PAIRS => return Ok(CommandResult::Refused),
        None => {
            put_tally(&WarmUpTally { count: tally.count + 1, ..tally }, changes);
            let (vmta, domain) = (claim.vmta.clone(), claim.domain.clone());
            WarmUp { vmta, domain, first_day: claim.day, ..WarmUp::default() }
        }
    };
    let part = grant(&mut row, claim);
    changes.put(Table::State, &key, &row.encode_to_vec());
    Ok(CommandResult::Number(part))
}

/// Whether the warm-up counter in `row` was used recently enough to be kept on `today`.
pub const fn is_kept(row: &WarmUp, today: u32) -> bool {
    row.day.saturating_add(KEEP_DAYS) >= today
}

/// Restores a counter from a backup, unless there are too many pairs.
pub(super) fn restore(saved: WarmUp, changes: &mut dyn Changes) -> Result<(), MachineError> {
    if saved.domain.len() + saved.vmta.len() > MAX_NAMES_BYTES {
        return Ok(());
    }
    // Passing day 0 reads the summary without expiring any counter.
    let tally = up_to_date(0, changes)?;
    let key = keys::warm_up(&saved.domain, &saved.vmta);
    let row = match changes.get(Table::State, &key)? {
        Some(known) => merged(&decode(&known)?, &saved),
        None if tally.count >= MAX_PAIRS => return Ok(()),
        None => {
            put_tally(&WarmUpTally { count: tally.count + 1, ..tally }, changes);
            saved
        }
    };
    changes.put(Table::State, &key, &row.encode_to_vec());
    Ok(())
}

/// Merges two warm-up counters of the same virtual MTA and domain. The result has the earlier first
/// day, and the count of the later day (the higher count if the days are equal).
pub fn merged(known: &WarmUp, saved: &WarmUp) -> WarmUp {
    let later = if (saved.day, saved.given) > (known.day, known.given) { saved } else { known };
    WarmUp { first_day: known.first_day.min(saved.first_day), ..later.clone() }
}

/// Returns the summary of all counters as of `day`. The first claim of each day deletes the
/// counters that have long been unused.
fn up_to_date(day: u32, changes: &mut dyn Changes) -> Result<WarmUpTally, MachineError> {
    let known = changes.get(Table::State, keys::WARM_UP_TALLY)?;
    let tally: WarmUpTally = known.map(|row| decode(&row)).transpose()?.unwrap_or_default();
    if day <= tally.day {
        return Ok(tally);
    }
    let mut old = Vec::new();
    for_each_row(&*changes, keys::WARM_UPS, |key, value| {
        let row: WarmUp = decode(value)?;
        if !is_kept(&row, day) {
            old.push(key.to_vec());
        }
        Ok(())
    })?;
    old.iter().for_each(|key| changes.delete(Table::State, key));
    let gone = u32::try_from(old.len()).unwrap_or(u32::MAX);
    let tally = WarmUpTally { day, count: tally.count.saturating_sub(gone) };
    put_tally(&tally, changes);
    Ok(tally)
}

fn put_tally(tally: &WarmUpTally, changes: &mut dyn Changes) {
    changes.put(Table::State, keys::WARM_UP_TALLY, &tally.encode_to_vec());
}
