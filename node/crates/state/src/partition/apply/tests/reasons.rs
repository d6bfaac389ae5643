//! Tests of how a partition keeps the reason of a deferral, before and after level 6.

use convoy_base::id::Locator;
use convoy_message::{Class, Reason};
use convoy_proto::storage::RecipientRow;
use prost::Message as _;

use super::duplicates::TermPartition;
use crate::command::Draft;
use crate::machine::{Table, View as _};
use crate::partition::keys;
use crate::{codec, testing};

/// Applies a deferral, and returns the recipient's row.
fn defer(led: &mut TermPartition, at: Locator, reason: Option<Reason>) -> RecipientRow {
    let mut result = testing::result(0, Class::Deferred);
    result.reason = reason;
    result.outcome.reason = reason.map(|it| it.to_string()).unwrap_or_default();
    led.apply(Draft::report(&testing::report(at, vec![result]), None));
    let row = led.partition.state.get(Table::Recipient, &keys::recipient(at, 0)).unwrap();
    RecipientRow::decode(row.unwrap().as_slice()).unwrap()
}

fn read(row: RecipientRow) -> (Option<Reason>, u32) {
    let open = codec::read_waiting(0, row).unwrap();
    (open.reason, open.limited_deferrals)
}

#[test]
fn other_attempts_do_not_count_as_limited_deferrals() {
    let (mut led, limited) = (TermPartition::new(6), Some(Reason::UnknownSenderRefusal));
    let at = led.submit(1);
    let steps = [(None, 0), (None, 0), (limited, 1), (Some(Reason::WaveHeld), 1), (limited, 2)];
    for (reason, count) in steps {
        assert_eq!(read(defer(&mut led, at, reason)), (reason, count));
    }
}

#[test]
fn below_level_6_the_row_has_only_the_sentence_and_is_still_read() {
    let mut led = TermPartition::new(5);
    let at = led.submit(1);
    for (reason, count) in [(Reason::WaveHeld, 1), (Reason::UnknownSenderRefusal, 2)] {
        let row = defer(&mut led, at, Some(reason));
        assert_eq!((&row.reason, row.limited_deferrals), (&None, 0));
        assert_eq!(read(row), (Some(reason), count));
    }
    led.format = 6;
    assert_eq!(read(defer(&mut led, at, None)), (None, 0));
}
