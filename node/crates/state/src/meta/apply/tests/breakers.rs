//! Tests of the trips of circuit breakers.

use bytes::Bytes;
use convoy_proto::admin::ActionsRequest;
use convoy_proto::format;
use convoy_proto::objects::{ActionLog, BreakerTrip, PauseNote, Tenant};
use convoy_proto::pauses::PauseType;

use super::*;
use crate::legacy::Feature;
use crate::meta::pause::MAX_TRIPPED_JOBS_OF_TENANT;
use crate::meta::queue_pattern::PauseMatcher;
use crate::meta::{actions, directory};

const DONE: CommandResult = CommandResult::Changed(1);
const IGNORED: CommandResult = CommandResult::Changed(0);

fn trip(tenant: &str, job: &str, evidence_from: u64) -> BreakerTrip {
    BreakerTrip {
        rule: "r".into(),
        tenant: tenant.into(),
        job: job.into(),
        pauses: true,
        evidence: "9 of 10".into(),
        evidence_from,
        window_ms: 500,
        ..BreakerTrip::default()
    }
}

impl Meta {
    fn trip(&mut self, trip: BreakerTrip) -> CommandResult {
        self.change(&Change::trip_breaker(trip))
    }

    /// Whether such a message waits, as a restart reads the pauses.
    fn holds(&self, tenant: Option<&str>, job: Option<&str>) -> bool {
        let (mut again, view) = MetaMachine::with_formats(TWO);
        again.opened(&self.state).unwrap();
        let sender = convoy_message::address::ReversePath::Null;
        let mut envelope =
            convoy_message::Envelope::new(MessageId(1), Timestamp(1), sender, vec![]);
        (envelope.tenant, envelope.job) = (tenant.map(Into::into), job.map(Into::into));
        PauseMatcher::new(&view.switches.borrow()).holds(&envelope)
    }

    fn automatic_actions(&self) -> Vec<String> {
        let log = ActionLog::Automatic.into();
        let request = ActionsRequest { log, max_items: 1000, ..ActionsRequest::default() };
        let found = actions::find(&self.state, &request).unwrap().actions.into_iter();
        found.map(|action| format!("{}: {}", action.command, action.result)).collect()
    }

    fn put_tenant(&mut self, pause_note: Option<PauseNote>) {
        let paused = pause_note.is_some();
        let tenant = Tenant { name: "acme".into(), paused, pause_note, ..Tenant::default() };
        self.change(&Change::objects(vec![directory::put(tenant, Bytes::new(), None)]));
    }
}

#[test]
fn a_trip_pauses_exactly_one_job_of_one_tenant_once() {
    assert_eq!(Meta::new().trip(trip("acme", "s*", 1)), CommandResult::Refused);
    let mut meta = Meta::at_format_2();
    assert_eq!([(); 2].map(|()| meta.trip(trip("acme", "s*'", 1))), [DONE, IGNORED]);
    assert_eq!(meta.trip(trip("acme", "*", 1)), DONE);
    assert!(meta.holds(Some("acme"), Some("s*'")) && meta.holds(Some("acme"), Some("*")));
    for (tenant, job) in [
        (Some("acme"), Some("s'")),
        (Some("acme"), None),
        (Some("b"), Some("*")),
        (None, Some("*")),
    ] {
        assert!(!meta.holds(tenant, job), "{tenant:?} {job:?}");
    }
    assert_eq!(meta.automatic_actions()[1..], ["pause job s*' of tenant acme: rule r: 9 of 10"]);
    let pause = meta.view.switches.borrow().pauses_of(&[PauseType::TenantJob], "acme").remove(1);
    assert!(format::pause(&pause).ends_with(r"10: mtactl resume job --tenant acme 's*'\'''"));
}

#[test]
fn evidence_from_before_a_resume_trips_nothing() {
    let mut meta = Meta::at_format_2();
    meta.put_tenant(None);
    assert_eq!([meta.trip(trip("acme", "a", 1)), meta.trip(trip("acme", "", 1))], [DONE; 2]);
    assert!(meta.holds(Some("acme"), None));
    meta.now = 2000;
    meta.put_tenant(None);
    meta.now = 3000;
    assert_eq!(meta.change(&Change::end_tripped_job("acme", "a")), DONE);
    for turn in [PauseAction::On, PauseAction::Off] {
        let change = PauseChange { switch: PauseKind::PausedJobs, turn, what: "X*".into() };
        meta.propose(Draft::switch(&change));
    }
    for (tenant, job, resumed_at) in
        [("acme", "a", 3000), ("acme", "b", 2000), ("", "x1", 3000), ("acme", "", 2000)]
    {
        assert_eq!(meta.trip(trip(tenant, job, resumed_at - 1)), IGNORED, "{tenant} {job}");
        assert_eq!(meta.trip(trip(tenant, job, resumed_at)), DONE, "{tenant} {job}");
    }
    assert_eq!(meta.trip(trip("other", "a", 1)), DONE);
}

#[test]
fn evidence_from_before_a_tenant_was_deleted_trips_nothing() {
    let mut meta = Meta::new();
    let level = Feature::TenantGenerations.level();
    assert_eq!(meta.change(&Change::raise_level(level)), CommandResult::Done);
    meta.put_tenant(None);
    meta.now = 2000;
    meta.change(&Change::objects(vec![directory::delete::<Tenant>("acme", None)]));
    meta.put_tenant(None);
    for job in ["a", ""] {
        assert_eq!(meta.trip(trip("acme", job, 1999)), IGNORED, "{job}");
        assert_eq!(meta.trip(trip("acme", job, 2000)), DONE, "{job}");
    }
}

#[test]
fn the_pauses_of_operators_are_left_alone() {
    let mut meta = Meta::at_format_2();
    let note = Some(PauseNote { author: "ann".into(), until: 9, ..PauseNote::default() });
    meta.put_tenant(note.clone());
    let own = PauseKind::PausedJobs.pause("a".into(), note.clone());
    meta.change(&Change::add_pause(own.clone()));
    assert_eq!(meta.trip(trip("acme", "", 1)), IGNORED);
    assert_eq!(meta.trip(trip("deleted", "", 1)), IGNORED);
    assert_eq!(meta.trip(trip("", "a", 1)), DONE);
    assert_eq!(meta.change(&Change::end_tripped_job("", "a")), DONE);
    assert_eq!(meta.cluster().directory.get::<Tenant>("acme").unwrap().value.pause_note, note);
    assert!(meta.view.switches.borrow().pauses(PauseType::Job).eq([own]));
}

#[test]
fn a_trip_that_pauses_nothing_is_recorded_once_per_window() {
    let mut meta = Meta::at_format_2();
    for (now, expected) in [(1000, DONE), (1499, IGNORED), (1500, DONE)] {
        meta.now = now;
        assert_eq!(meta.trip(BreakerTrip { pauses: false, ..trip("", "a", 1) }), expected);
    }
    assert!(!meta.holds(None, Some("a")));
    meta.change(&Change::announce_trips(1));
    let trips = meta.cluster().breakers.trips.clone();
    assert!(trips.iter().map(|trip| trip.is_announced).eq([true, false]));
    assert_eq!(meta.trip(trip("", "a", 1)), DONE, "the rule has been changed to pause");
}

#[test]
fn one_tenant_cannot_use_up_the_pauses() {
    let mut meta = Meta::at_format_2();
    for job in 0..=MAX_TRIPPED_JOBS_OF_TENANT {
        assert_eq!(meta.trip(trip("acme", &job.to_string(), 1)), DONE);
    }
    let last = &meta.automatic_actions()[0];
    assert!(last.starts_with("report job 100 ") && last.contains("not paused"), "{last}");
    meta.trip(trip("other", "100", 1));
    assert!(!meta.holds(Some("acme"), Some("100")) && meta.holds(Some("other"), Some("100")));
}
