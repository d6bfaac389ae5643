//! Counts a batch against the rate limits on recipients and bytes, or says when they will allow it.
//!
//! This happens just before the batch is sent. The queue's actor does it when it gives the batch to
//! an idle session. A busy session gets batches in advance, and does it when it comes to each one.

use std::net::IpAddr;

use convoy_base::clock::{Instant, monotonic};

use super::QueueContext;
use crate::limits::LimitSpec;
use crate::messages::Batch;
use crate::queue_limits::SourceLimits;
use crate::shaping::MAX_RATE_WAIT;

impl QueueContext {
    /// The limits of the queue's source addresses.
    pub(crate) fn source_limits(&self) -> SourceLimits<'_> {
        SourceLimits::new(&self.settings, &self.name)
            .sharing(&self.shared_queues)
            .shaped_by(&self.shared.shaping)
    }

    /// Charges a batch to the rates of the queue and of `source` if they allow it now. Otherwise
    /// returns the time to try again. `has_more` says whether further mail is due.
    pub(crate) fn charge(
        &self,
        batch: &mut Batch,
        source: Option<IpAddr>,
        has_more: impl Fn() -> bool,
    ) -> Result<(), Instant> {
        let (Self { shared, settings, limits, .. }, now) = (self, monotonic());
        let count = u32::try_from(batch.claim.recipients.len()).unwrap_or(u32::MAX);
        let of_sources = self.source_limits().for_probe(batch.is_probe);
        if limits.needs_sizes {
            let of_source = source.map(|source| of_sources.volumes(source)).unwrap_or_default();
            let bounds = limits.volumes.iter().cloned().chain(of_source).collect();
            batch.volumes.extend(shared.limits.charge(bounds, batch.size_bytes, now)?);
        }
        let of_source = source.map(|source| of_sources.messages(source)).unwrap_or_default();
        let spend = |bounds: &[LimitSpec]| match bounds.is_empty() || has_more() {
            true => shared.limits.spend_from_backlog(bounds, count, now),
            false => shared.limits.spend(bounds, count, now),
        };
        let spent = if of_source.is_empty() {
            spend(&limits.messages)
        } else {
            spend(&limits.messages.iter().cloned().chain(of_source).collect::<Vec<_>>())
        };
        batch.is_charged = spent.is_ok();
        if spent.is_err() {
            batch.volumes.clear();
        }
        let is_shaped = settings.adaptive_shaping.is_some();
        spent.map_err(|when| if is_shaped { when.min(now + MAX_RATE_WAIT) } else { when })
    }
}
