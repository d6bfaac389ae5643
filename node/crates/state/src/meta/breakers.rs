//! What the meta group keeps of circuit breakers: the recent trips and ends of pauses.
//!
//! Every replica of the accounting group may propose a trip. The meta group decides whether it has
//! an effect, so that it is recorded once, and never on evidence from before a `resume`.

use std::sync::Arc;

use convoy_proto::format::{BREAKER_AUTHOR, pause_target, paused_name};
use convoy_proto::objects::{Action, ActionLog, BreakerTrip, Pause, PauseNote, Resumption, Tenant};
use convoy_proto::pauses::PauseType;
use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::waves::Wave;
use convoy_proto::wildcard::matches;

use super::change::Change;
use super::directory::Directory;
use super::pause::PauseRules;

/// The most trips, and the most resumptions, that are kept.
pub const MAX_KEPT: usize = 1000;

/// The replicated state of the circuit breakers. All lists have the oldest item first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Breakers {
    /// The trips whose window has not passed or whose notification is outstanding, and some more.
    pub trips: Vec<BreakerTrip>,
    /// The ends of pauses of jobs and tenants.
    pub resumptions: Vec<Resumption>,
    /// The waves of refusals.
    pub(crate) waves: Arc<Vec<Wave>>,
}

/// The effect of a proposed trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TripEffect {
    /// It is outdated or known, or the job or tenant has its pause already.
    None,
    /// It is recorded and announced.
    Notify,
    /// The mail is also paused.
    Pause,
}

/// Whether a resumption covers a tenant's job, or with an empty `job` the tenant as a whole.
#[must_use]
pub fn covers(resumption: &Resumption, tenant: &str, job: &str) -> bool {
    match &resumption.tenant {
        Some(own) => own == tenant && (resumption.job.is_empty() || resumption.job == job),
        None => !job.is_empty() && matches(&resumption.job, job),
    }
}

impl Breakers {
    /// When a job or tenant was last resumed; 0 if that is not known.
    #[must_use]
    pub fn resumed_at(&self, tenant: &str, job: &str) -> u64 {
        let own = self.resumptions.iter().filter(|one| covers(one, tenant, job));
        own.map(|one| one.at).max().unwrap_or(0)
    }

    /// The trips that paused nothing and whose window has not passed.
    pub fn warnings(&self, now_ms: u64) -> impl Iterator<Item = &BreakerTrip> {
        self.trips.iter().filter(move |trip| !trip.pauses && is_recent(trip, now_ms))
    }

    /// What a trip would do in the given state.
    #[must_use]
    pub fn effect_of(
        &self,
        trip: &BreakerTrip,
        (rules, directory): (&PauseRules, &Directory),
        now_ms: u64,
    ) -> TripEffect {
        let BreakerTrip { rule, tenant, job, .. } = trip;
        let resumed_at = self.resumed_at(tenant, job);
        let is_settled = match job.is_empty() {
            true => directory.get::<Tenant>(tenant).is_none_or(|entry| entry.value.paused),
            false => rules.get(PauseType::TenantJob, tenant, job).is_some(),
        };
        if is_settled || trip.evidence_from < resumed_at {
            return TripEffect::None;
        }
        if trip.pauses && (job.is_empty() || rules.has_room(PauseType::TenantJob, tenant)) {
            return TripEffect::Pause;
        }
        let is_same = |old: &BreakerTrip| {
            (&old.rule, &old.tenant, &old.job) == (rule, tenant, job) && old.at >= resumed_at
        };
        match self.warnings(now_ms).any(is_same) || self.warnings(now_ms).count() >= MAX_KEPT {
            true => TripEffect::None,
            false => TripEffect::Notify,
        }
    }

    pub(super) fn add_trip(&mut self, trip: BreakerTrip) {
        // An announced pause is in the pause rules, and needs no record here.
        let now_ms = trip.at;
        self.trips.retain(|old| !old.is_announced || !old.pauses && is_recent(old, now_ms));
        push_bounded(&mut self.trips, trip);
    }

    pub(super) fn add_resumption(&mut self, new: Resumption) {
        self.resumptions.retain(|old| (&old.job, &old.tenant) != (&new.job, &new.tenant));
        push_bounded(&mut self.resumptions, new);
    }
}

const fn is_recent(trip: &BreakerTrip, now_ms: u64) -> bool {
    now_ms < trip.at.saturating_add(trip.window_ms)
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() >= MAX_KEPT {
        list.remove(0);
    }
    list.push(item);
}

/// The pause that a trip sets, or would set.
#[must_use]
pub fn pause_of(trip: &BreakerTrip) -> Pause {
    let reason = format!("rule {}: {}", trip.rule, trip.evidence);
    let note = PauseNote {
        author: BREAKER_AUTHOR.to_owned(),
        reason,
        since: trip.at,
        until: 0,
        ..Default::default()
    };
    if !trip.job.is_empty() {
        return PauseType::TenantJob.pause(&trip.tenant, &trip.job, Some(note));
    }
    PauseType::Tenant.pause("", &trip.tenant, Some(note))
}

/// The record of a trip in the log of automatic actions.
#[must_use]
pub fn action_of(trip: &BreakerTrip) -> Action {
    let (pause, verb) = (pause_of(trip), if trip.pauses { "pause" } else { "report" });
    Action {
        log: ActionLog::Automatic.into(),
        node: trip.node,
        author: BREAKER_AUTHOR.to_owned(),
        command: format!("{verb} {} {}", pause_target(pause.target()), paused_name(&pause)),
        result: pause.note.unwrap_or_default().reason,
        ..Action::default()
    }
}

impl Change {
    /// Records a trip with its action and its pause, and yields the number of trips recorded.
    /// Refused in format 1, and if the same log entry has changed the tenant.
    #[must_use]
    pub const fn trip_breaker(trip: BreakerTrip) -> Self {
        Self::of(Kind::TripBreaker(trip))
    }

    /// Notes that the notifications of the trips up to `number` are queued. Refused in format 1.
    #[must_use]
    pub const fn announce_trips(number: u64) -> Self {
        Self::of(Kind::AnnounceTrips(number))
    }
}
