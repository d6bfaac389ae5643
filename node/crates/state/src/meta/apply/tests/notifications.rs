//! Tests of the command for notifications. Each command also checks what a restart reads.

use convoy_proto::notifications::{NotificationChange, Silence, notification_change};
use convoy_proto::storage::command::Kind as Command;

use super::*;
use crate::machine::CommandResult::{Number, Refused};

fn silence(meta: &mut Meta, subject: u32, duration_ms: u64) -> CommandResult {
    let (subject, until) = (subject.to_string(), meta.now + duration_ms);
    let silence = Silence { subject, until, ..Silence::default() };
    let change = NotificationChange { kind: Some(notification_change::Kind::Silence(silence)) };
    meta.propose(Draft::meta(Command::ChangeNotifications(change), 5).unwrap())
}

#[test]
fn silences_need_level_5_are_bounded_and_expire() {
    assert_eq!(silence(&mut Meta::of_two_at(4), 0, 60_000), Refused);
    let mut meta = Meta::of_two_at(5);
    for subject in 0..200 {
        assert_eq!(silence(&mut meta, subject, 60_000), Number(1));
    }
    assert_eq!(silence(&mut meta, 200, 60_000), Refused);
    assert_eq!(silence(&mut meta, 0, 0), Number(1));
    meta.now += 60_000;
    assert_eq!(silence(&mut meta, 1, 0), Number(0));
    assert!(meta.cluster().directory.notifications().silences.is_empty());
}
