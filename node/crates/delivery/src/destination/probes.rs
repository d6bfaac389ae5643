//! Sends a little mail of other domains through a throttled source address, to find out what the
//! provider is throttling.
//!
//! If all throttled mail had the same few sender or recipient domains (the *suspects*), the
//! provider may be limiting those domains and not the address. Only other mail can show the
//! difference. These probes go ahead of the backlog, and in addition to the rate that adaptive
//! shaping allows.

use std::sync::Arc;

use convoy_base::clock::{Instant, monotonic};
use convoy_proto::shaping::{Controller, Scope, Suspects};

use super::lanes::Lanes;
use crate::bulk::probe_search::{Found, Positions, ProbeSearch};
use crate::messages::Batch;
use crate::queue_context::QueueContext;
use crate::queue_limits::narrow::ShapedRate;

/// The number of searches in one control period.
const SEARCHES_PER_INTERVAL: u32 = 4;
/// A search supplies half as many recipients as the address's rate allows until the next one,
/// within these bounds.
const PROBES_MIN: usize = 3;
const PROBES_MAX: usize = 256;

/// What a destination remembers between searches.
#[derive(Default)]
pub(super) struct Probes {
    /// The suspects for which `positions` hold.
    suspects: Vec<Suspects>,
    positions: Positions,
    /// No search begins before this time.
    hold: Option<Instant>,
    is_searching: bool,
}

impl Probes {
    /// Starts a search if mail waits at an address that has suspects. This needs no timer, because
    /// a destination that waits for an adaptive rate wakes at least once a second.
    pub(super) fn search(
        &mut self,
        queue: &QueueContext,
        lanes: &Lanes,
    ) -> Option<impl Future<Output = (Vec<Found>, Positions)> + use<>> {
        let (shaping, provider) = (&queue.shared.shaping, &queue.name.domain);
        let (interval, controllers) = (shaping.interval(&queue.settings)?, shaping.controllers());
        if !controllers.has_scoped(provider, Scope::Suspects)
            || lanes.ready() == 0
            || lanes.probes() > 0
            || self.is_searching
            || self.hold.is_some_and(|hold| hold > monotonic())
        {
            return None;
        }
        let pause = interval / SEARCHES_PER_INTERVAL;
        let with_rate = |(source, row): (_, &Controller)| {
            let suspects = controllers.suspects(provider, source).filter(|_| queue.uses(source))?;
            Some((suspects.clone(), row.limits?.per_hour?))
        };
        let (mut suspects, rates): (Vec<_>, Vec<_>) =
            controllers.of(provider).filter_map(with_rate).unzip();
        self.hold = Some(monotonic() + pause);
        let rate = ShapedRate { per_hour: rates.into_iter().min()?, interval };
        let wanted = rate.recipients_in(pause / 2).clamp(PROBES_MIN, PROBES_MAX);
        let is_blocked = controllers
            .of(provider)
            .any(|(it, _)| shaping.is_blocked(provider, it) && queue.uses(it));
        suspects.dedup();
        if self.suspects != suspects {
            self.suspects.clone_from(&suspects);
            self.positions.clear();
        }
        self.is_searching = true;
        let (shared, queue) = (Arc::clone(&queue.shared), queue.name.clone());
        Some(
            ProbeSearch { shared, queue, suspects, wanted, is_blocked }.run(self.positions.clone()),
        )
    }

    /// Ends a search, and puts the recipients that it has found ahead of the lanes.
    pub(super) fn add(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        (found, positions): (Vec<Found>, Positions),
    ) {
        (self.positions, self.is_searching) = (positions, false);
        if found.is_empty() || queue.is_rerouted() {
            return;
        }
        // The recipients may be in ready batches, behind the suspects.
        lanes.release_ready();
        let batch_max = queue.batch_max();
        for Found { term, first, recipients, size_bytes } in found {
            for part in recipients.chunks(batch_max) {
                let claim = queue.shared.store.claims.take(first.locator, part.iter().copied());
                let Some(claim) = claim else { continue };
                let (lane, batch) = (first.lane.clone(), Batch::new(term, first.at, claim));
                lanes.add_probe(Batch { lane, size_bytes, is_probe: true, ..batch });
            }
        }
    }
}
