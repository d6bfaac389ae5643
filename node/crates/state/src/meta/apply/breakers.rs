//! Applies the trips of circuit breakers, and records the ends of pauses for them.

use std::sync::Arc;

use convoy_proto::objects::{BreakerTrip, ObjectChange, Resumption, StoredBreakers, Tenant};
use prost::Message as _;

use super::machine::{EntryInfo, MetaMachine};
use super::rows::decode;
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::breakers::{Breakers, TripEffect, action_of, pause_of};
use crate::meta::{actions, directory};

const KEY: &[u8] = b"circuit-breakers";

pub(super) fn open(view: &dyn View) -> Result<Arc<Breakers>, MachineError> {
    let StoredBreakers { trips, resumptions } =
        decode(&view.get(Table::State, KEY)?.unwrap_or_default())?;
    Ok(Arc::new(Breakers { trips, resumptions, ..Breakers::default() }))
}

impl MetaMachine {
    pub(super) fn trip_breaker(
        &mut self,
        at: EntryInfo,
        mut trip: BreakerTrip,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let cluster = &self.cluster;
        trip.at = at.proposed_at;
        match cluster.breakers.effect_of(&trip, (&self.switches, &cluster.directory), trip.at) {
            TripEffect::None => return Ok(CommandResult::Changed(0)),
            TripEffect::Notify => {
                if std::mem::take(&mut trip.pauses) {
                    trip.evidence += "; not paused, because too many jobs are paused already";
                }
            }
            TripEffect::Pause => {
                if self.pause_tripped(at, &trip, changes)? == CommandResult::Refused {
                    return Ok(CommandResult::Refused);
                }
            }
        }
        let mut action = action_of(&trip);
        action.at = trip.at;
        (trip.number, trip.is_announced) = (actions::append(action, changes)?, false);
        self.edit_breakers(changes, |breakers| breakers.add_trip(trip));
        Ok(CommandResult::Changed(1))
    }

    fn pause_tripped(
        &mut self,
        at: EntryInfo,
        trip: &BreakerTrip,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let pause = pause_of(trip);
        if !trip.job.is_empty() {
            return Ok(self.add_pause(at, pause, changes));
        }
        let Some(old) = self.cluster.directory.get::<Tenant>(&trip.tenant) else {
            return Ok(CommandResult::Refused);
        };
        let tenant = Tenant { paused: true, pause_note: pause.note, ..old.value.clone() };
        let edit = directory::put(tenant, old.secret.clone(), None);
        self.edit_objects(at, ObjectChange { edits: vec![edit] }, Vec::new(), changes)
    }

    pub(super) fn announce_trips(&mut self, last: u64, changes: &mut dyn Changes) -> CommandResult {
        self.edit_breakers(changes, |breakers| {
            breakers.trips.iter_mut().for_each(|trip| trip.is_announced |= trip.number <= last);
        });
        CommandResult::Done
    }

    /// Records the end of a pause. `tenant` and `job` are as in [`Resumption`].
    pub(super) fn note_resumption(
        &mut self,
        at: EntryInfo,
        (tenant, job): (Option<String>, String),
        changes: &mut dyn Changes,
    ) {
        if Feature::CircuitBreakers.is_enabled_at(self.cluster.level) {
            let resumption = Resumption { job, tenant, at: at.proposed_at, index: at.index };
            self.edit_breakers(changes, |breakers| breakers.add_resumption(resumption));
        }
    }

    fn edit_breakers(&mut self, changes: &mut dyn Changes, edit: impl FnOnce(&mut Breakers)) {
        let breakers = Arc::make_mut(&mut self.cluster.breakers);
        edit(breakers);
        let Breakers { trips, resumptions, .. } = breakers.clone();
        changes.put(Table::State, KEY, &StoredBreakers { trips, resumptions }.encode_to_vec());
        self.is_changed = true;
    }
}
