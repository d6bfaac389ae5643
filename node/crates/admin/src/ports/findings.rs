//! The node's latest overview of the cluster, for readers that must not make calls.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_schema::admin::{FindingStart, HealthFinding, OverviewReply};

/// The findings of an older overview, as on a node that was suspended, may have ended in between.
const MAX_AGE: Duration = Duration::from_secs(60);

/// The latest overview, and when it was made.
#[derive(Debug, Default)]
pub(crate) struct Findings(Mutex<Option<(Instant, Arc<OverviewReply>)>>);

impl Findings {
    pub(crate) fn publish(&self, overview: &OverviewReply) {
        *self.0.lock() = Some((monotonic(), Arc::new(overview.clone())));
    }

    /// The latest overview. It is empty until one has been published.
    pub(crate) fn latest(&self) -> Arc<OverviewReply> {
        self.0.lock().as_ref().map(|(_, overview)| Arc::clone(overview)).unwrap_or_default()
    }

    pub(crate) fn age(&self) -> Duration {
        self.0
            .lock()
            .as_ref()
            .map_or(Duration::MAX, |(at, _)| monotonic().saturating_duration_since(*at))
    }

    /// The start times of the current findings.
    pub(crate) fn starts(&self) -> Vec<FindingStart> {
        if self.age() > MAX_AGE {
            return Vec::new();
        }
        let start = |one: &HealthFinding| FindingStart {
            name: one.name.clone(),
            subject: one.subject.clone(),
            since_ms: one.since_ms,
        };
        self.latest().all_findings.iter().map(start).collect()
    }
}
