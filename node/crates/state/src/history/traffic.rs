//! Counts of the cluster's traffic for charts, in one ring of rows for each span of time.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::{HistoryEventKind as Kind, TrafficReply, TrafficSpan, TrafficStep};
use prost::Message as _;

use super::event::{kind, time};
use crate::machine::{Changes, MachineError, Table, View};
use crate::undecodable::get_or_log;

/// A fixed number of steps, whose rows are reused in turn.
struct Ring {
    prefix: &'static [u8],
    step_ms: u64,
    steps: u64,
}

const HOUR: Ring = Ring { prefix: b"traffic/h", step_ms: 10_000, steps: 360 };
const DAY: Ring = Ring { prefix: b"traffic/d", step_ms: 300_000, steps: 288 };

impl Ring {
    fn key(&self, step: u64) -> Vec<u8> {
        [self.prefix, &(step % self.steps).to_be_bytes()].concat()
    }

    /// The counts of a step. They are zero if its row is still that of an earlier round.
    fn read(&self, view: &dyn View, step: u64) -> Result<TrafficStep, MachineError> {
        let start_ms = step * self.step_ms;
        let row = get_or_log::<TrafficStep>(view, Table::State, &self.key(step))?;
        let row = row.filter(|row| row.start_ms == start_ms);
        Ok(row.unwrap_or(TrafficStep { start_ms, ..TrafficStep::default() }))
    }

    /// The numbers of the steps that the ring has at `now`.
    const fn steps_at(&self, now: Timestamp) -> std::ops::RangeInclusive<u64> {
        let last = now.0 / self.step_ms;
        last.saturating_sub(self.steps - 1)..=last
    }
}

/// Counts each event in the step in which it happened, however late its row arrives.
pub(super) fn count(
    events: &[RecipientEvent],
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    for ring in [HOUR, DAY] {
        let mut steps: BTreeMap<u64, Vec<Kind>> = BTreeMap::new();
        for event in events {
            steps.entry(time(event).min(now).0 / ring.step_ms).or_default().push(kind(event));
        }
        for (step, kinds) in steps.range(ring.steps_at(now)) {
            let mut row = ring.read(changes, *step)?;
            let number = |wanted| kinds.iter().filter(|kind| **kind == wanted).count() as u64;
            row.accepted += number(Kind::Accepted);
            row.delivered += number(Kind::Delivered);
            row.deferred += number(Kind::Deferred);
            row.bounced += number(Kind::Bounced);
            changes.put(Table::State, &ring.key(*step), &row.encode_to_vec());
        }
    }
    Ok(())
}

/// The counts of the span that ends at `now`.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn read(
    view: &dyn View,
    span: TrafficSpan,
    now: Timestamp,
) -> Result<TrafficReply, MachineError> {
    let ring = match span {
        TrafficSpan::Hour => HOUR,
        TrafficSpan::Day => DAY,
    };
    let steps = ring.steps_at(now).map(|step| ring.read(view, step));
    Ok(TrafficReply { step_ms: ring.step_ms, steps: steps.collect::<Result<_, _>>()? })
}
