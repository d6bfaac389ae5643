//! Data volume charges: bytes are charged before a message is sent, and refunded unless it is
//! delivered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_outbound::limits::LimitSpec;

use super::usage::UsageTable;

/// Polling interval for a queue that waits on a volume limit. Polling is needed because refunds
/// send no notification.
pub(crate) const REFUND_POLL: Duration = Duration::from_secs(2);

/// The bytes of a message in flight, charged to data volume limits. They are refunded on drop
/// unless the message was delivered.
#[derive(Debug)]
pub(crate) struct VolumeCharge {
    table: Arc<UsageTable>,
    bounds: Vec<LimitSpec>,
    bytes: u32,
    is_delivered: AtomicBool,
}

impl VolumeCharge {
    /// Records that `bytes` have been charged to each of `bounds`.
    pub(super) const fn new(table: Arc<UsageTable>, bounds: Vec<LimitSpec>, bytes: u32) -> Self {
        Self { table, bounds, bytes, is_delivered: AtomicBool::new(false) }
    }

    /// Keeps the charge, because the message was delivered.
    pub(crate) fn keep(&self) {
        self.is_delivered.store(true, Ordering::Relaxed);
    }
}

impl Drop for VolumeCharge {
    fn drop(&mut self) {
        if !*self.is_delivered.get_mut() {
            self.table.refund(&self.bounds, self.bytes);
        }
    }
}
