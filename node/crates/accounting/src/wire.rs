//! The protobuf messages of the accounting protocol, and conversions between them and internal
//! types.

use convoy_base::id::GroupId;
pub(crate) use convoy_proto::accounting::*;
use convoy_state::model::{OutboxPosition, OutboxRow};

use crate::model::Marks;

/// Converts a position from its wire form. A missing position means the start of the outbox.
pub(crate) fn position(position: Option<Position>) -> OutboxPosition {
    position.map_or_else(OutboxPosition::default, |p| OutboxPosition {
        index: p.index,
        n: u16::try_from(p.n).unwrap_or(u16::MAX),
    })
}

/// The wire form of a position.
pub(crate) fn position_of(position: OutboxPosition) -> Position {
    Position { index: position.index, n: u32::from(position.n) }
}

/// The position of a row in its outbox.
pub(crate) fn row_position(row: &OutboxRow) -> OutboxPosition {
    OutboxPosition { index: row.index, n: row.n }
}

/// The wire form of the high-water marks.
pub(crate) fn marks(marks: &Marks) -> Vec<Mark> {
    marks
        .iter()
        .map(|(group, upto)| Mark { partition: group.0, upto: Some(position_of(*upto)) })
        .collect()
}

/// Converts a partition number from its wire form.
pub(crate) const fn partition(number: u32) -> GroupId {
    GroupId(number)
}
