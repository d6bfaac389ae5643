//! Tests of pauses with notes.

use convoy_proto::objects::{Action, Pause, PauseNote};
use convoy_proto::pauses::PauseType;

use super::*;
use crate::meta::queue_pattern::PauseMatcher;

fn pause(name: &str, author: &str, reason: &str, until: u64) -> Pause {
    let note = PauseNote {
        author: author.into(),
        reason: reason.into(),
        since: 1,
        until,
        ..Default::default()
    };
    PauseKind::PausedQueues.pause(name.into(), Some(note))
}

impl Meta {
    /// The paused queues, as a restart reads them.
    fn stored_pauses(&self) -> Vec<Pause> {
        let (mut again, view) = MetaMachine::with_formats(TWO);
        again.opened(&self.state).unwrap();
        let rules = view.switches.borrow();
        assert_eq!(*rules, *self.view.switches.borrow());
        rules.pauses(PauseType::Queue).collect()
    }
}

#[test]
fn notes_and_actions_are_refused_in_format_1() {
    let mut meta = Meta::new();
    for change in
        [Change::add_pause(pause("a/*", "", "", 0)), Change::add_action(Action::default())]
    {
        assert_eq!(meta.change(&change), CommandResult::Refused);
    }
    assert_eq!(meta.stored_pauses(), []);
}

#[test]
fn pausing_again_replaces_the_note_only_for_another_end_or_reason() {
    let mut meta = Meta::at_format_2();
    for (author, reason, until, changed, noted) in [
        ("ann", "spam", 0, 1, "ann"),
        ("bob", "", 0, 0, "ann"),
        ("bob", "spam", 0, 0, "ann"),
        ("bob", "blocked", 0, 1, "bob"),
        ("cid", "", 9, 1, "cid"),
        ("dee", "", 0, 1, "dee"),
    ] {
        let change = Change::add_pause(pause("a/*", author, reason, until));
        assert_eq!(meta.change(&change), CommandResult::Changed(changed), "{author} {reason}");
        assert_eq!(meta.stored_pauses()[0].note.as_ref().unwrap().author, noted);
    }
    let (switch, what) = (PauseKind::PausedQueues, "*/*".to_owned());
    meta.propose(Draft::switch(&PauseChange { switch, turn: PauseAction::Off, what }));
    assert_eq!(*meta.view.switches.borrow(), PauseRules::default());
}

#[test]
fn the_end_of_a_pause_leaves_narrower_and_prolonged_pauses() {
    let mut meta = Meta::at_format_2();
    let (wide, narrow) = (pause("*/*", "ann", "", 5), pause("a/*", "bob", "", 9));
    meta.change(&Change::add_pause(wide.clone()));
    meta.change(&Change::add_pause(narrow.clone()));
    assert_eq!(meta.change(&Change::end_pause(wide)), CommandResult::Changed(1));
    let earlier = pause("a/*", "bob", "", 5);
    assert_eq!(meta.change(&Change::end_pause(earlier)), CommandResult::Changed(0));
    assert_eq!(meta.stored_pauses(), [narrow]);
}

fn job_of_acme(name: &str, author: &str, until: u64) -> Pause {
    let note = pause(name, author, "", until).note;
    Pause { tenant: Some("acme".into()), ..PauseKind::PausedJobs.pause(name.into(), note) }
}

#[test]
fn only_an_operators_pause_of_a_tenants_job_is_a_pattern() {
    let mut meta = Meta::of_two_at(3);
    meta.change(&Change::add_pause(job_of_acme("welcom*", "ann", 0)));
    meta.change(&Change::add_pause(job_of_acme("s*", convoy_proto::format::BREAKER_AUTHOR, 0)));
    let paused = PauseMatcher::new(&meta.view.switches.borrow());
    for (tenant, job, expected) in [
        ("acme", "Welcome", true),
        ("acme", "s*", true),
        ("acme", "spring", false),
        ("beta", "welcome", false),
        ("", "welcome", false),
    ] {
        assert_eq!(paused.is_tenant_job_paused(tenant, job), expected, "{tenant} {job}");
    }
    assert!(paused.is_job_paused("welcome") && !paused.is_job_paused("spring"));
}

#[test]
fn a_tenants_job_that_is_paused_again_outlasts_its_first_end_from_format_3_on() {
    for (level, renewed) in [(2, 0), (3, 1)] {
        let mut meta = Meta::of_two_at(level);
        let (timed, lasting) = (job_of_acme("a", "ann", 5), job_of_acme("a", "bob", 0));
        meta.change(&Change::add_pause(timed.clone()));
        assert_eq!(meta.change(&Change::add_pause(lasting)), CommandResult::Changed(renewed));
        assert_eq!(meta.change(&Change::end_pause(timed)), CommandResult::Changed(1 - renewed));
    }
}

#[test]
fn a_type_that_the_format_lacks_is_applied_as_by_an_older_node() {
    use PauseType::{OwnJob, OwnTransmission, Tenant, TenantJob, User};
    for (level, sent, stored) in [
        (2, User, None),
        (3, User, Some(User)),
        (3, OwnJob, Some(TenantJob)),
        (4, OwnJob, Some(OwnJob)),
        // The name is no transmission id.
        (4, OwnTransmission, Some(TenantJob)),
        (4, Tenant, None),
    ] {
        let mut meta = Meta::of_two_at(level);
        let pause = |kind: PauseType| kind.pause("acme", "a", Some(PauseNote::default()));
        meta.change(&Change::add_pause(pause(sent)));
        let row = crate::codec::switches(&meta.view.switches.borrow());
        assert_eq!(row.notes, Vec::from_iter(stored.map(pause)), "{level} {sent:?}");
        meta.change(&Change::end_pause(pause(sent)));
        assert_eq!(*meta.view.switches.borrow(), PauseRules::default());
    }
}
