//! Stores the holds on failing mail (waves) in the meta group's state. Their number is limited, and
//! the one that ended first makes room for a new one.

use convoy_proto::waves::{Wave, WaveState};
use prost::Message as _;

use super::keys;
use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row, number};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::waves::{
    KEPT_MS, MAX_KINDS, MAX_NAME_BYTES, MAX_OF_TENANTS, MAX_PER_TENANT, MAX_TEXT_BYTES, MAX_WAVES,
};

pub(super) fn open(view: &dyn View) -> Result<Vec<Wave>, MachineError> {
    let mut waves = Vec::new();
    for_each_row(view, keys::WAVES, |_, value| {
        waves.push(decode(value)?);
        Ok(())
    })?;
    Ok(waves)
}

impl MetaMachine {
    /// Creates or replaces a wave, and yields its id. A refusal changes nothing.
    pub(super) fn put_wave(
        &mut self,
        at: EntryInfo,
        mut wave: Wave,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let known = self.cluster.waves();
        let is_current = wave.id == 0
            || known.iter().any(|old| (old.id, old.revision) == (wave.id, wave.revision));
        let is_enabled = Feature::RefusalWaves.is_enabled_at(self.cluster.level);
        if !is_enabled || !is_current || !is_valid(&wave) {
            return Ok(CommandResult::Refused);
        }
        let stays = |old: &&Wave| old.id != wave.id && !is_outdated(old, at.proposed_at);
        let mut waves: Vec<Wave> = known.iter().filter(stays).cloned().collect();
        if !make_room(&mut waves, tenant_of(&wave)) {
            return Ok(CommandResult::Refused);
        }
        if wave.id == 0 {
            (wave.id, wave.revision) = (number(changes, keys::LAST_WAVE)?.unwrap_or(0) + 1, 0);
            changes.put(Table::State, keys::LAST_WAVE, &wave.id.to_be_bytes());
        }
        wave.revision += 1;
        // A replica of format 6 would not store it.
        if self.cluster.level < 7 {
            wave.end_cause = 0;
        }
        wave.kinds.truncate(MAX_KINDS);
        for text in [&mut wave.reply, &mut wave.evidence] {
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        }
        let id = wave.id;
        changes.put(Table::State, &keys::wave(id), &wave.encode_to_vec());
        waves.insert(waves.partition_point(|old| old.id < id), wave);
        self.keep_waves(at, waves, changes);
        Ok(CommandResult::Number(id))
    }

    /// Deletes the waves that are confined to a named tenant.
    pub(super) fn delete_waves(&mut self, at: EntryInfo, tenant: &str, changes: &mut dyn Changes) {
        let (known, stays) = (self.cluster.waves(), |wave: &Wave| tenant_of(wave) != Some(tenant));
        if !known.iter().all(stays) {
            let waves = known.iter().filter(|wave| stays(wave)).cloned().collect();
            self.keep_waves(at, waves, changes);
        }
    }

    /// Publishes `waves`, and deletes the rows of all others.
    fn keep_waves(&mut self, at: EntryInfo, waves: Vec<Wave>, changes: &mut dyn Changes) {
        for old in self.cluster.waves().iter() {
            if waves.binary_search_by_key(&old.id, |wave| wave.id).is_err() {
                changes.delete(Table::State, &keys::wave(old.id));
            }
        }
        self.cluster.set_waves(waves);
        self.cluster.index = at.index;
        self.is_changed = true;
    }
}

/// What selects mail cannot be cut off, because it would then select other mail.
fn is_valid(wave: &Wave) -> bool {
    let Some(scope) = &wave.scope else { return false };
    let of_kinds = wave.kinds.iter().flat_map(|kind| [&kind.status, &kind.cause]);
    let mut names = of_kinds.chain([&scope.provider, &scope.domain]).chain(&scope.tenant);
    let mut texts = [&wave.text, &scope.job, &scope.sender, &scope.route, &scope.host].into_iter();
    names.all(|name| name.len() <= MAX_NAME_BYTES) && texts.all(|it| it.len() <= MAX_TEXT_BYTES)
}

fn tenant_of(wave: &Wave) -> Option<&str> {
    wave.scope.as_ref()?.tenant.as_deref().filter(|name| !name.is_empty())
}

fn has_ended(wave: &Wave) -> bool {
    wave.state() != WaveState::Active
}

fn is_outdated(wave: &Wave, now_ms: u64) -> bool {
    has_ended(wave) && wave.ended_at.saturating_add(KEPT_MS) <= now_ms
}

/// Makes room for one more wave of `tenant`. Returns false if active waves fill a limit.
fn make_room(waves: &mut Vec<Wave>, tenant: Option<&str>) -> bool {
    let fits_tenant = tenant.is_none()
        || (make_room_among(waves, MAX_PER_TENANT, |wave| tenant_of(wave) == tenant)
            && make_room_among(waves, MAX_OF_TENANTS, |wave| tenant_of(wave).is_some()));
    fits_tenant && make_room_among(waves, MAX_WAVES, |_| true)
}

/// If `limit` waves count, removes the one of them that ended first.
fn make_room_among(waves: &mut Vec<Wave>, limit: usize, counts: impl Fn(&Wave) -> bool) -> bool {
    if waves.iter().filter(|wave| counts(wave)).count() < limit {
        return true;
    }
    let ended = waves.iter().enumerate().filter(|(_, wave)| counts(wave) && has_ended(wave));
    let Some((first, _)) = ended.min_by_key(|(_, wave)| wave.ended_at) else { return false };
    waves.remove(first);
    true
}
