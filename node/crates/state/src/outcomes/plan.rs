//! Chooses the blocks that answer a query: a projection, and the steps that cover each period.

use convoy_base::clock::Timestamp;
use convoy_proto::lookups::{LabelFilter, OutcomesRequest};
use convoy_proto::outcomes::{Projection, Step, TableState};

use super::layout::{self, length_ms};

pub(super) struct Plan {
    pub(super) projection: Projection,
    /// The request's bounds, moved to those of steps. They may lie in the future.
    pub(super) bounds_ms: Vec<u64>,
    /// The steps to read, with their numbers since 1970. None crosses a bound.
    pub(super) steps: Vec<(Step, u32)>,
}

/// Uses the smallest of the projections that move the bounds least. The request has been checked.
pub(super) fn choose(request: &OutcomesRequest, state: &TableState, now: Timestamp) -> Plan {
    let can_answer = |projection: &Projection| {
        let mut needed = request.by().chain(request.filters.iter().map(LabelFilter::label));
        needed.all(|label| layout::labels(*projection).contains(&label))
            && (layout::has_delays(*projection) || !request.with_delays)
    };
    let wanted = wanted_bounds(&request.bounds_ms, first_kept_ms(state, now), now);
    let movement = |projection: &Projection| -> u64 {
        let moved = KeptSteps::new(*projection, wanted[0], state, now).align(&wanted);
        moved
            .into_iter()
            .zip(&wanted)
            .map(|(to, from)| now.0.min(to).abs_diff(now.0.min(*from)))
            .sum()
    };
    let best = layout::PROJECTIONS.into_iter().filter(can_answer).min_by_key(movement);
    let projection = best.unwrap_or(Projection::TenantDetail);
    let kept = KeptSteps::new(projection, wanted[0], state, now);
    let bounds_ms = kept.align(&wanted);
    let steps = bounds_ms.windows(2).flat_map(|pair| kept.cover(pair[0], pair[1])).collect();
    Plan { projection, bounds_ms, steps }
}

/// The start of the oldest day in the table.
pub(super) fn first_kept_ms(state: &TableState, now: Timestamp) -> u64 {
    layout::first_kept_ms(Projection::Totals, Step::Day, state.kept_days, now)
}

/// Replaces a future time by the end of today, which selects the same events and ends every step.
const fn cap(at_ms: u64, now: Timestamp) -> u64 {
    if at_ms > now.0 { (now.0 + 1).next_multiple_of(length_ms(Step::Day)) } else { at_ms }
}

fn wanted_bounds(bounds_ms: &[u64], first_ms: u64, now: Timestamp) -> Vec<u64> {
    let mut wanted: Vec<u64> = bounds_ms.iter().map(|at| cap(first_ms.max(*at), now)).collect();
    // The client's "now" has just passed. Rounding it down would leave out the newest events.
    let minute_ms = length_ms(Step::Minute);
    if let Some(last) = wanted.last_mut()
        && *last + minute_ms > now.0
        && !last.is_multiple_of(minute_ms)
    {
        *last = cap(u64::MAX, now);
    }
    wanted
}

/// The steps of a projection that a range can use.
struct KeptSteps {
    /// Coarsest first, each with the time from which it can be used.
    steps: Vec<(Step, u64)>,
    now: Timestamp,
}

impl KeptSteps {
    fn new(projection: Projection, since_ms: u64, state: &TableState, now: Timestamp) -> Self {
        let mut steps: Vec<(Step, u64)> = Vec::new();
        for &step in layout::steps(projection).iter().rev() {
            let mut from_ms = layout::first_kept_ms(projection, step, state.kept_days, now);
            if let Some(&(coarser, coarser_from_ms)) = steps.last() {
                // Only days have all the figures that were carried over.
                from_ms = from_ms.max(state.carried_until_ms.next_multiple_of(length_ms(step)));
                // A range that begins with coarser steps can change only where one of them ends.
                if since_ms < from_ms {
                    from_ms = from_ms.next_multiple_of(length_ms(coarser)).max(coarser_from_ms);
                }
            }
            steps.push((step, from_ms));
        }
        Self { steps, now }
    }

    /// The closest bounds of steps at or before, and at or after a time.
    fn around(&self, at_ms: u64) -> [u64; 2] {
        let finest = self.steps.iter().rfind(|(_, from_ms)| *from_ms <= at_ms);
        let length = length_ms(finest.map_or(Step::Day, |(step, _)| *step));
        [at_ms - at_ms % length, at_ms.next_multiple_of(length)]
    }

    /// Moves each bound to the nearest bound of a step. A range that would vanish is widened.
    fn align(&self, wanted: &[u64]) -> Vec<u64> {
        let nearest = |&at_ms: &u64| {
            let [before, after] = self.around(at_ms);
            if at_ms - before <= after - at_ms { before } else { cap(after, self.now) }
        };
        let (mut moved, last) = (wanted.iter().map(nearest).collect::<Vec<_>>(), wanted.len() - 1);
        if moved[0] == moved[last] && wanted[0] < wanted[last] {
            moved[0] = self.around(wanted[0])[0];
            moved[last] = cap(self.around(wanted[last])[1], self.now);
        }
        moved
    }

    /// The fewest steps that fill the time between two aligned bounds, up to the present.
    fn cover(&self, mut at_ms: u64, until_ms: u64) -> impl Iterator<Item = (Step, u32)> {
        std::iter::from_fn(move || {
            let (step, _) = self.steps.iter().copied().find(|&(step, from_ms)| {
                (from_ms..=self.now.0).contains(&at_ms)
                    && at_ms.is_multiple_of(length_ms(step))
                    && at_ms + length_ms(step) <= until_ms
            })?;
            let number = u32::try_from(at_ms / length_ms(step)).ok()?;
            at_ms += length_ms(step);
            Some((step, number))
        })
    }
}
