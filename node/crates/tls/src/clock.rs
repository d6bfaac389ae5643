//! The time against which rustls checks certificates: the node's, instead of the system clock.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use rustls::time_provider::TimeProvider;
use rustls_pki_types::UnixTime;

#[derive(Debug)]
struct NodeTime;

impl TimeProvider for NodeTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(Timestamp::now()))
    }
}

/// The value for the field `time_provider` of every rustls configuration.
#[must_use]
pub fn time_provider() -> Arc<dyn TimeProvider> {
    Arc::new(NodeTime)
}

/// Converts to the type that rustls uses.
#[must_use]
pub fn unix_time(time: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(time.as_millis()))
}
