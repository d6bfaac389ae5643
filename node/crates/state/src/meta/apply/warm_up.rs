//! Applying warm-up quota claims and holds: grants nodes shares of the daily limits of cold virtual
//! MTAs (those whose IP addresses are still being warmed up).

use convoy_base::DAYS_MAX;
use convoy_base::clock::Timestamp;
use convoy_proto::objects::{Action, ActionLog};
use convoy_proto::storage::cluster_change::ClaimWarmUp;
use convoy_proto::storage::{WarmUp, WarmUpTally};
use prost::Message;

use super::keys;
use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table};
use crate::meta::actions;
use crate::meta::model::tls::day_of;
use crate::meta::model::warm_up::{DayChange, Hold, begin_day, grant, limit_on};

/// The maximum number of (cold virtual MTA, domain) pairs with counters. Mail to further domains
/// does not use the cold virtual MTA.
const MAX_PAIRS: u32 = 100_000;
/// A (cold virtual MTA, domain) pair that is unused for this many days restarts its warm-up,
/// because receivers will have forgotten the IP address.
const KEEP_DAYS: u32 = 30;
/// The maximum combined length of the domain and the virtual MTA name.
const MAX_NAMES_BYTES: usize = 1000;
/// The key prefix of holds.
pub(super) const HOLDS: &[u8] = b"cluster/warm-up-hold/";
/// The author in the log of automatic actions.
const AUTHOR: &str = "warm-up";

/// The key range of all holds.
#[must_use]
pub fn hold_keys() -> (Vec<u8>, Vec<u8>) {
    (HOLDS.to_vec(), [HOLDS, &[0xff]].concat())
}

fn hold_key(row: &WarmUp) -> Vec<u8> {
    [HOLDS, row.domain.as_bytes(), b"/", row.vmta.as_bytes()].concat()
}

fn last_hold(row: &WarmUp, changes: &dyn Changes) -> Result<Option<Hold>, MachineError> {
    changes.get(Table::State, &hold_key(row))?.map(|value| decode(&value)).transpose()
}

/// A node's day is in its time zone, so it may differ from the UTC day by one. A larger difference
/// means that the node's clock is wrong.
fn is_in_time(at: EntryInfo, day: u32) -> bool {
    day.abs_diff(day_of(Timestamp(at.proposed_at))) <= 1
}

/// Grants a node a share of the day's remaining quota.
pub(super) fn claim(
    at: EntryInfo,
    claim: &ClaimWarmUp,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if !is_in_time(at, claim.day) || !(1..=DAYS_MAX).contains(&claim.schedule.len()) {
        return Ok(CommandResult::Refused);
    }
    let Some((mut row, _)) = find_or_begin(&claim.domain, &claim.vmta, claim.day, changes)? else {
        return Ok(CommandResult::Refused);
    };
    let hold = last_hold(&row, changes)?;
    let part = grant(&mut row, hold.as_ref(), claim);
    changes.put(Table::State, &keys::warm_up(&claim.domain, &claim.vmta), &row.encode_to_vec());
    Ok(CommandResult::Number(part))
}

/// Returns the counter of a pair and whether it is new, in which case the caller must store it.
/// `None` if no counter can be kept for the pair.
fn find_or_begin(
    domain: &str,
    vmta: &str,
    today: u32,
    changes: &mut dyn Changes,
) -> Result<Option<(WarmUp, bool)>, MachineError> {
    if domain.len() + vmta.len() > MAX_NAMES_BYTES {
        return Ok(None);
    }
    let tally = up_to_date(today, changes)?;
    Ok(match changes.get(Table::State, &keys::warm_up(domain, vmta))? {
        Some(row) => Some((decode(&row)?, false)),
        None if tally.count >= MAX_PAIRS => None,
        None => {
            put_tally(&WarmUpTally { count: tally.count + 1, ..tally }, changes);
            let (vmta, domain) = (vmta.to_owned(), domain.to_owned());
            Some((WarmUp { vmta, domain, first_day: today, ..WarmUp::default() }, true))
        }
    })
}

impl MetaMachine {
    /// Sets the day of a warm-up, and tells the nodes that an exhausted quota may have risen.
    pub(super) fn set_warm_up_day(
        &mut self,
        at: EntryInfo,
        change: &DayChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::WarmUpDays.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        changes.put(Table::State, keys::WARM_UP_SET_AT, &at.index.to_be_bytes());
        self.cluster.directory.contents().write().warm_up_set_at = at.index;
        set_day(at, change, changes)
    }
}

/// Moves a warm-up to a day of its schedule. Today's count and hold stay.
fn set_day(
    at: EntryInfo,
    change: &DayChange,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let DayChange { domain, vmta, today, day, schedule } = change;
    let is_in_schedule = (1..=schedule.len()).contains(&(*day as usize));
    if !is_in_time(at, *today) || !is_in_schedule || schedule.len() > DAYS_MAX {
        return Ok(CommandResult::Refused);
    }
    let Some((mut row, is_new)) = find_or_begin(domain, vmta, *today, changes)? else {
        return Ok(CommandResult::Refused);
    };
    let hold = last_hold(&row, changes)?;
    begin_day(&mut row, hold.as_ref(), *today);
    let previous = if is_new { 0 } else { row.day.saturating_sub(row.first_day).saturating_add(1) };
    if previous != *day {
        row.first_day = row.day.saturating_sub(*day - 1);
        row.schedule.clone_from(schedule);
        changes.put(Table::State, &keys::warm_up(domain, vmta), &row.encode_to_vec());
    }
    Ok(CommandResult::Number(previous.into()))
}

/// Stores a hold and its action. Refused if the pair has no warm-up, if its quota is the last of
/// the schedule, or if the day has a hold already.
pub(super) fn hold(
    level: u32,
    at: EntryInfo,
    hold: Hold,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let key = keys::warm_up(&hold.domain, &hold.vmta);
    let is_valid = Feature::WarmUpHolds.is_enabled_at(level) && is_in_time(at, hold.day);
    let Some(value) = changes.get(Table::State, &key)?.filter(|_| is_valid) else {
        return Ok(CommandResult::Refused);
    };
    let mut row: WarmUp = decode(&value)?;
    let last = last_hold(&row, changes)?;
    let first_day = last.as_ref().map_or(row.first_day, |last| last.first_day);
    begin_day(&mut row, last.as_ref(), hold.day);
    let is_last_quota = row.day.saturating_sub(row.first_day) as usize + 1 >= row.schedule.len();
    if is_last_quota || last.is_some_and(|last| last.day == row.day) {
        return Ok(CommandResult::Refused);
    }
    let hold = Hold { day: row.day, first_day, ..hold };
    changes.put(Table::State, &key, &row.encode_to_vec());
    changes.put(Table::State, &hold_key(&row), &hold.encode_to_vec());
    let limit = limit_on(&row, row.day);
    let action = Action {
        log: ActionLog::Automatic.into(),
        at: at.proposed_at,
        node: hold.node,
        author: AUTHOR.to_owned(),
        command: format!("hold the quota of {}/{} at {limit}/d", hold.domain, hold.vmta),
        result: hold.reason,
        ..Action::default()
    };
    actions::append(action, changes)?;
    Ok(CommandResult::Done)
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
        Some(known) => {
            let known: WarmUp = decode(&known)?;
            let mut row = merged(&known, &saved);
            // The earlier first day of a backup would undo the holds since then.
            if last_hold(&known, changes)?.is_some() {
                row.first_day = known.first_day;
            }
            row
        }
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
            old.push([key.to_vec(), hold_key(&row)]);
        }
        Ok(())
    })?;
    old.iter().flatten().for_each(|key| changes.delete(Table::State, key));
    let gone = u32::try_from(old.len()).unwrap_or(u32::MAX);
    let tally = WarmUpTally { day, count: tally.count.saturating_sub(gone) };
    put_tally(&tally, changes);
    Ok(tally)
}

fn put_tally(tally: &WarmUpTally, changes: &mut dyn Changes) {
    changes.put(Table::State, keys::WARM_UP_TALLY, &tally.encode_to_vec());
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ActionsRequest;

    use super::*;
    use crate::machine::{Memory, View as _};

    const LEVEL: u32 = Feature::WarmUpHolds.level();

    fn on(day: u32) -> EntryInfo {
        EntryInfo { index: 1, proposed_at: u64::from(day) * 86_400_000 }
    }

    /// Claims all that is left of a day's quota.
    fn quota(state: &mut Memory, domain: &str, day: u32) -> CommandResult {
        let (vmta, domain, schedule) = ("cold".into(), domain.into(), vec![10, 20, 40, 80]);
        claim(on(day), &ClaimWarmUp { vmta, domain, day, schedule, wanted: 99 }, state).unwrap()
    }

    fn throttle(state: &mut Memory, level: u32, day: u32) -> bool {
        let (domain, vmta, reason) = ("a.example".into(), "cold".into(), "slow down".into());
        let request = Hold { domain, vmta, day, reason, ..Hold::default() };
        hold(level, on(day), request, state).unwrap() == CommandResult::Done
    }

    /// Each step is a day and the quota that it grants, or `None` for a throttle.
    #[test]
    fn the_next_day_with_mail_repeats_the_quota_of_a_throttled_day() {
        for steps in [
            &[(1, Some(10)), (2, Some(20)), (2, None), (3, Some(20)), (4, Some(40))][..],
            &[(1, Some(10)), (1, None), (1, Some(0)), (2, Some(10)), (2, None), (3, Some(10))],
            // Days without mail.
            &[(1, Some(10)), (1, None), (9, Some(10)), (11, Some(40))],
            // Retries are throttled before the day's first claim.
            &[(1, Some(10)), (1, None), (2, None), (2, Some(10)), (3, Some(10)), (4, Some(20))],
            // A node in another time zone is still on the previous day.
            &[(1, Some(10)), (2, Some(20)), (1, None), (1, Some(0)), (3, Some(20))],
            // An expired warm-up starts again without its hold.
            &[(1, Some(10)), (1, None), (40, Some(10)), (41, Some(20))],
        ] {
            let mut state = Memory::default();
            for &(day, expected) in steps {
                match expected {
                    Some(given) => {
                        let found = quota(&mut state, "a.example", day);
                        assert_eq!(found, CommandResult::Number(given), "{steps:?}: {day}");
                    }
                    None => assert!(throttle(&mut state, LEVEL, day), "{steps:?}: {day}"),
                }
            }
        }
    }

    #[test]
    fn a_hold_is_recorded_once_and_only_where_it_has_an_effect() {
        let mut state = Memory::default();
        assert!(!throttle(&mut state, LEVEL, 1), "there is no warm-up");
        quota(&mut state, "a.example", 1);
        quota(&mut state, "b.example", 1);
        assert!(!throttle(&mut state, LEVEL - 1, 1));
        assert!(throttle(&mut state, LEVEL, 1) && !throttle(&mut state, LEVEL, 1));
        assert_eq!(quota(&mut state, "b.example", 2), CommandResult::Number(20));
        assert_eq!(quota(&mut state, "a.example", 2), CommandResult::Number(10));
        assert!(!throttle(&mut state, LEVEL, 5), "the schedule has ended");

        let log = ActionLog::Automatic.into();
        let request = ActionsRequest { log, max_items: 10, ..ActionsRequest::default() };
        let found = actions::find(&state, &request).unwrap().actions;
        let lines: Vec<_> =
            found.iter().map(|it| format!("{}: {}", it.command, it.result)).collect();
        assert_eq!(lines, ["hold the quota of a.example/cold at 10/d: slow down"]);
    }

    #[test]
    fn a_warm_up_continues_from_the_day_that_is_set() {
        use CommandResult::{Number, Refused};
        let set = |state: &mut Memory, today, day| {
            let (vmta, domain, schedule) =
                ("cold".into(), "a.example".into(), vec![10, 20, 40, 80]);
            set_day(on(today), &DayChange { domain, vmta, today, day, schedule }, state).unwrap()
        };
        let mut state = Memory::default();
        assert_eq!([0, 5].map(|day| set(&mut state, 100, day)), [Refused, Refused]);
        assert_eq!([2, 2].map(|day| set(&mut state, 100, day)), [Number(0), Number(2)]);
        assert_eq!(quota(&mut state, "a.example", 100), Number(20));
        assert_eq!(quota(&mut state, "a.example", 101), Number(40));
        // What was granted today still counts.
        assert_eq!(set(&mut state, 101, 4), Number(3));
        assert_eq!(quota(&mut state, "a.example", 101), Number(40));
        assert_eq!(set(&mut state, 101, 1), Number(4));
        assert_eq!(quota(&mut state, "a.example", 101), Number(0));
        // Yesterday's hold does not move the day again.
        assert!(throttle(&mut state, LEVEL, 101));
        assert_eq!(set(&mut state, 102, 3), Number(1));
        assert_eq!(quota(&mut state, "a.example", 102), Number(40));
    }

    #[test]
    fn an_older_backup_does_not_undo_a_hold() {
        let mut state = Memory::default();
        quota(&mut state, "a.example", 1);
        let key = keys::warm_up("a.example", "cold");
        let saved = decode(&state.get(Table::State, &key).unwrap().unwrap()).unwrap();
        assert!(throttle(&mut state, LEVEL, 1));
        quota(&mut state, "a.example", 2);
        restore(saved, &mut state).unwrap();
        assert_eq!(quota(&mut state, "a.example", 3), CommandResult::Number(20));
    }
}
