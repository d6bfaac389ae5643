//! Statistics, rates and SMTP transcripts of delivery, for operators.

pub(crate) mod alignment;
mod by_source;
pub(crate) mod causes;
mod deferrals;
mod delays;
mod heavy_hitters;
mod labelled;
pub(crate) mod rates;
pub(crate) mod status;
pub(crate) mod trace;
pub(crate) mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use convoy_config::Config;

use self::delays::DelayReports;
use self::status::StatusTable;
use self::trace::Traces;

/// What operators can see of delivery: queue status, counters and transcripts.
pub(crate) struct Observer {
    pub(crate) status: Arc<StatusTable>,
    pub(crate) traces: Traces,
    pub(crate) delays: DelayReports,
    next_connection: AtomicU64,
}

impl Observer {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self {
            status: Arc::new(StatusTable::new(config)),
            traces: Traces::default(),
            delays: DelayReports::default(),
            next_connection: AtomicU64::new(1),
        }
    }

    /// Allocates a connection number for use in the log.
    pub(crate) fn connection_number(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }
}
