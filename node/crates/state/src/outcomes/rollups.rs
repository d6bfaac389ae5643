//! Remembers the rollup through which each domain's mail has left, so that readers can add the
//! domain's cells to the rollup's. An acceptance may precede the MX lookup, and a report or a
//! suppressed recipient has none, so these are stored under their domain.
//!
//! A key consists of a prefix and the domain. Its value has the day of the last result (4 bytes)
//! and the name of the rollup.

use std::cmp::Reverse;
use std::collections::HashMap;

use convoy_proto::labels::{COMPLAINT, REMOTE_BOUNCE, UNSUBSCRIBE};
use convoy_proto::lookups::OutcomesRequest;
use convoy_proto::outcomes::{Label, Step};

use super::block::Values;
use super::layout::period_of;
use crate::machine::{Changes, MachineError, Table, View};

const KEYS: [&[u8]; 2] = [b"o/r", b"o/s"];
/// How the name of every rollup ends.
pub(super) const ENDING: &str = ".rollup";
const MAX_DOMAINS: usize = 40_000;
/// Reports and unsubscribes count for a rollup until this long after the domain's last result in it.
const LATE_DAYS: u32 = 30;

/// The stored rows, by domain.
#[derive(Debug, Default)]
pub(super) struct Rollups(HashMap<String, (u32, String)>);

impl Rollups {
    pub(super) fn read(view: &dyn View) -> Result<Self, MachineError> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let rows = view.scan(Table::State, KEYS[0], KEYS[1], MAX_DOMAINS)?;
        let known = rows.iter().filter_map(|row| {
            let (day, rollup) = row.value.split_first_chunk::<4>()?;
            Some((text(&row.key[KEYS[0].len()..]), (u32::from_be_bytes(*day), text(rollup))))
        });
        Ok(Self(known.collect()))
    }

    /// Those that a query needs. A domain that it selects without its rollup keeps its own cells.
    pub(super) fn of_query(
        view: &dyn View,
        request: &OutcomesRequest,
    ) -> Result<Self, MachineError> {
        let filters = || request.filters.iter().filter(|it| it.label() == Label::Provider);
        if filters().next().is_none() && request.by().all(|it| it != Label::Provider) {
            return Ok(Self::default());
        }
        let mut all = Self::read(view)?;
        all.0.retain(|_, known| filters().all(|it| it.values.contains(&known.1)));
        Ok(all)
    }

    /// Notes a result. It costs a write only once a day for each domain.
    pub(super) fn learn(
        &mut self,
        [domain, rollup]: [String; 2],
        day: u32,
        changes: &mut dyn Changes,
    ) {
        if self.0.get(&domain).is_some_and(|known| known.0 == day && known.1 == rollup) {
            return;
        }
        changes.put(
            Table::State,
            &key(&domain),
            &[&day.to_be_bytes()[..], rollup.as_bytes()].concat(),
        );
        self.0.insert(domain, (day, rollup));
        if self.0.len() > MAX_DOMAINS {
            self.remove_oldest(MAX_DOMAINS / 4, changes);
        }
    }

    pub(super) fn remove_before(&mut self, day: u32, changes: &mut dyn Changes) {
        let expired = self.0.values().filter(|known| known.0 < day).count();
        if expired > 0 {
            self.remove_oldest(expired, changes);
        }
    }

    /// Within a day, long names go first, since the large providers have short ones.
    fn remove_oldest(&mut self, count: usize, changes: &mut dyn Changes) {
        let ages = self.0.iter().map(|(name, known)| (known.0, Reverse(name.len()), name.clone()));
        let mut ages: Vec<_> = ages.collect();
        ages.sort_unstable();
        for (_, _, domain) in ages.into_iter().take(count) {
            changes.delete(Table::State, &key(&domain));
            self.0.remove(&domain);
        }
    }

    /// The provider under which a cell is shown, if its period begins at `start_ms`.
    pub(super) fn provider<'a>(&'a self, values: &Values<'a>, start_ms: u64) -> &'a str {
        let own = values[Label::Provider as usize];
        let Some((day, rollup)) = self.0.get(own) else { return own };
        let is_late =
            matches!(values[Label::Outcome as usize], REMOTE_BOUNCE | COMPLAINT | UNSUBSCRIBE);
        let last_day = day.saturating_add(if is_late { LATE_DAYS } else { 0 });
        if period_of(Step::Day, start_ms) <= last_day { rollup.as_str() } else { own }
    }
}

fn key(domain: &str) -> Vec<u8> {
    [KEYS[0], domain.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Memory;

    #[test]
    fn the_domains_are_bounded_and_the_same_after_a_restart() {
        let (mut state, mut rollups) = (Memory::default(), Rollups::default());
        for number in 0..=MAX_DOMAINS {
            rollups.learn([format!("d{number}"), "a.rollup".into()], 1, &mut state);
        }
        assert!(rollups.0.len() < MAX_DOMAINS && rollups.0.contains_key("d0"));
        assert_eq!(Rollups::read(&state).unwrap().0, rollups.0);
        rollups.learn(["d0".into(), "a.rollup".into()], 2, &mut state);
        rollups.remove_before(2, &mut state);
        assert_eq!(Rollups::read(&state).unwrap().0.len(), 1);
    }
}
