//! The logs of administrative actions: their rows in the meta group, and how they are read.
//!
//! All actions of a log share one sequence of numbers, but an action displaces only one of the same
//! owner. The rows of operators have positions without gaps, so the oldest is found by subtraction.
//! The rows of tenants follow, newest first, and each tenant has a ring buffer of its numbers.

use std::cmp::Reverse;

use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::Action;
use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::wildcard::matches;
use prost::Message as _;

use super::model::{BadRow, Change};
use crate::machine::{Changes, MachineError, Row, Table, View};

/// The number of actions that each log keeps, besides those of tenants.
pub const MAX_ACTIONS: u64 = 20_000;
/// The number of actions that each log keeps of each tenant.
const MAX_OF_TENANT: u64 = 1000;
/// The number of rows that are read at a time.
const READ_ROWS: u16 = 256;

/// The key of a log's last position, and the prefix of its rows.
fn log_key(log: i32) -> Vec<u8> {
    [b"actions/", &log.to_be_bytes()[..]].concat()
}

fn row_key(log: i32, position: u64) -> Vec<u8> {
    [&log_key(log)[..], &position.to_be_bytes()].concat()
}

fn tenant_row_key(log: i32, number: u64, tenant: &str) -> Vec<u8> {
    [&row_key(log, !number)[..], tenant.as_bytes()].concat()
}

/// The tenant whose API key has made the action with this row key, or `""`.
pub(crate) fn tenant_in(key: &[u8]) -> &str {
    std::str::from_utf8(key.get(row_key(0, 0).len()..).unwrap_or_default()).unwrap_or_default()
}

/// The key of the count of all tenants' actions, and the prefix of their counts and ring buffers.
fn count_key(log: i32) -> Vec<u8> {
    [b"action-counts/", &log.to_be_bytes()[..]].concat()
}

fn number_at(view: &dyn View, key: &[u8]) -> Result<u64, MachineError> {
    let Some(row) = view.get(Table::State, key)? else { return Ok(0) };
    Ok(u64::from_be_bytes(row.try_into().map_err(|_| BadRow("the number of an action"))?))
}

fn increment(key: &[u8], changes: &mut dyn Changes) -> Result<u64, MachineError> {
    let count = number_at(changes, key)? + 1;
    changes.put(Table::State, key, &count.to_be_bytes());
    Ok(count)
}

/// Stores an action, deletes the oldest one if the log is full, and returns the new number.
pub(super) fn append(action: Action, changes: &mut dyn Changes) -> Result<u64, MachineError> {
    let (log, position) = (action.log, increment(&log_key(action.log), changes)?);
    let number = position + number_at(changes, &count_key(log))?;
    let row = Action { number, ..action }.encode_to_vec();
    changes.put(Table::State, &row_key(log, position), &row);
    if position > MAX_ACTIONS {
        changes.delete(Table::State, &row_key(log, position - MAX_ACTIONS));
    }
    Ok(number)
}

/// Like [`append`], among the actions of `tenant`. Those of a suspension have a ring buffer of
/// their own, so that they cannot displace the evidence of its cause.
pub(super) fn append_for(
    tenant: &str,
    is_suspended: bool,
    action: Action,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let log = action.log;
    let number = increment(&count_key(log), changes)? + number_at(changes, &log_key(log))?;
    let suffix = if is_suspended { "/suspended/" } else { "/" };
    let ring = [&count_key(log)[..], tenant.as_bytes(), suffix.as_bytes()].concat();
    let count = increment(&ring, changes)?;
    let slot = [&ring[..], &(count % MAX_OF_TENANT).to_be_bytes()].concat();
    if count > MAX_OF_TENANT {
        let oldest = number_at(changes, &slot)?;
        changes.delete(Table::State, &tenant_row_key(log, oldest, tenant));
    }
    changes.put(Table::State, &slot, &number.to_be_bytes());
    let row = Action { number, ..action }.encode_to_vec();
    changes.put(Table::State, &tenant_row_key(log, number, tenant), &row);
    Ok(number)
}

/// The actions that a request selects, newest first.
///
/// # Errors
///
/// Fails if a row cannot be read.
pub fn find(view: &dyn View, request: &ActionsRequest) -> Result<ActionsReply, MachineError> {
    let (log, most) = (request.log, request.max_items as usize);
    let after_last = number_at(view, &log_key(log))? + 1;
    let next = after_last + number_at(view, &count_key(log))?;
    let before = if request.before == 0 { next } else { request.before.min(next) };
    // The position of an action is at most its number.
    let (mut actions, mut end) = (Vec::new(), before.min(after_last));
    while actions.len() <= most && end > after_last.saturating_sub(MAX_ACTIONS).max(1) {
        let start = end.saturating_sub(READ_ROWS.into());
        let rows = view.scan(Table::State, &row_key(log, start), &row_key(log, end), usize::MAX)?;
        actions.extend(select(&rows, request, before)?);
        end = start;
    }
    let of_operators = actions.len();
    let (mut from, to) = (tenant_row_key(log, before, ""), tenant_row_key(log, 0, ""));
    while actions.len() - of_operators <= most {
        let rows = view.scan(Table::State, &from, &to, READ_ROWS.into())?;
        let Some(last) = rows.last() else { break };
        actions.extend(select(&rows, request, before)?);
        from = [&last.key[..], &[0]].concat();
    }
    actions.sort_unstable_by_key(|action| Reverse(action.number));
    let more = actions.len() > most;
    actions.truncate(most);
    Ok(ActionsReply { actions, more })
}

fn select(rows: &[Row], request: &ActionsRequest, before: u64) -> Result<Vec<Action>, BadRow> {
    let allows = |pattern: &str, text: &str| pattern.is_empty() || matches(pattern, text);
    let decode = |row: &Row| Action::decode(&row.value[..]).map_err(|_| BadRow("an action"));
    let mut actions = rows.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    actions.retain(|action| {
        action.number < before
            && action.at >= request.since_ms
            && allows(&request.author, &action.author)
            && allows(&request.command, &action.command)
    });
    Ok(actions)
}

impl Change {
    /// Adds an action to its log, and yields its number. Refused in format 1.
    #[must_use]
    pub const fn add_action(action: Action) -> Self {
        Self::of(Kind::AddAction(action))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Memory;

    fn numbers(state: &Memory, request: &ActionsRequest) -> (Vec<u64>, bool) {
        let reply = find(state, request).unwrap();
        (reply.actions.iter().map(|action| action.number).collect(), reply.more)
    }

    #[test]
    fn actions_are_filtered_and_paged_from_the_newest() {
        let mut state = Memory::default();
        let all = ActionsRequest { max_items: 10, ..ActionsRequest::default() };
        assert_eq!(numbers(&state, &all), (vec![], false));
        for (at, author, command) in
            [(1, "ann", "delete"), (2, "bob", "pause"), (3, "ann", "pause")]
        {
            let (author, command) = (author.to_owned(), command.to_owned());
            append(Action { at, author, command, ..Action::default() }, &mut state).unwrap();
        }
        for (request, expected, more) in [
            (all.clone(), &[3, 2, 1][..], false),
            (ActionsRequest { max_items: 2, ..all.clone() }, &[3, 2], true),
            (ActionsRequest { max_items: 1, before: 2, ..all.clone() }, &[1], false),
            (ActionsRequest { before: u64::MAX, since_ms: 2, ..all.clone() }, &[3, 2], false),
            (ActionsRequest { author: "A*".into(), ..all.clone() }, &[3, 1], false),
            (ActionsRequest { command: "del*".into(), ..all.clone() }, &[1], false),
            (ActionsRequest { log: 1, ..all }, &[], false),
        ] {
            assert_eq!(numbers(&state, &request), (expected.to_vec(), more), "{request:?}");
        }
    }

    #[test]
    fn a_tenant_displaces_only_its_own_actions_and_pages_have_all_others() {
        let (mut state, mut kept, mut flood) = (Memory::default(), Vec::new(), Vec::new());
        for n in 0..MAX_ACTIONS + 1000 {
            match n % 70 {
                0 => kept.push(append(Action::default(), &mut state).unwrap()),
                9 => kept.push(append_for("ab", false, Action::default(), &mut state).unwrap()),
                _ => flood.push(append_for("a", false, Action::default(), &mut state).unwrap()),
            }
        }
        kept.extend(flood.into_iter().rev().take(1000));
        kept.sort_unstable_by_key(|number| Reverse(*number));
        for max_items in [37, 256, 1600] {
            let (mut read, mut more) = (Vec::<u64>::new(), true);
            while more {
                let before = read.last().copied().unwrap_or(0);
                let request = ActionsRequest { max_items, before, ..ActionsRequest::default() };
                let page = numbers(&state, &request);
                read.extend(page.0);
                more = page.1;
            }
            assert_eq!(read, kept);
        }
        assert_eq!(tenant_in(&tenant_row_key(1, 7, "ab")), "ab");
        assert_eq!(tenant_in(&row_key(1, 7)), "");
    }

    #[test]
    fn a_full_log_drops_only_its_own_oldest_actions() {
        let mut state = Memory::default();
        append(Action::default(), &mut state).unwrap();
        for _ in 0..MAX_ACTIONS + 2 {
            append(Action { log: 1, ..Action::default() }, &mut state).unwrap();
        }
        let all = ActionsRequest { max_items: u32::MAX, ..ActionsRequest::default() };
        assert_eq!(numbers(&state, &all), (vec![1], false));
        let (kept, _) = numbers(&state, &ActionsRequest { log: 1, ..all });
        assert!(kept.into_iter().eq((3..=MAX_ACTIONS + 2).rev()));
        assert_eq!(state.get(Table::State, &row_key(1, 2)).unwrap(), None);
    }
}
