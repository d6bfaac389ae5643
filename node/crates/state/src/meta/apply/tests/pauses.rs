//! Tests of pauses with notes.

use convoy_schema::objects::{Action, Pause, PauseNote};

use super::*;

fn pause(name: &str, author: &str, reason: &str, until: u64) -> Pause {
    let note = PauseNote { author: author.into(), reason: reason.into(), since: 1, until };
    PauseKind::PausedQueues.pause(name.into(), Some(note))
}

impl Meta {
    /// The paused queues, as a restart reads them.
    fn stored_pauses(&self) -> Vec<Pause> {
        let (mut again, view) = MetaMachine::with_formats(TWO);
        again.opened(&self.state).unwrap();
        let rules = view.switches.borrow();
        assert_eq!(*rules, *self.view.switches.borrow());
        rules.pauses(PauseKind::PausedQueues).collect()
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
