//! Memory monitor. Above `max-memory-usage-percent` of the machine's memory, the node refuses new
//! messages and continues to process those that it already has.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::resources::memory_limit::{self, bytes_of};
use convoy_config::settings::Config;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// Interval between measurements.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The latest memory measurement, and whether memory is too low to accept new messages.
#[derive(Debug, Default)]
pub(crate) struct MemoryMonitor {
    is_short: AtomicBool,
    /// Whether the last measurement failed.
    is_unknown: AtomicBool,
    used_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

/// The memory that the process uses and the memory available to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The resident set size in bytes.
    pub used_bytes: u64,
    /// The machine's total memory, or the process's cgroup limit if that is lower.
    pub total_bytes: u64,
}

impl Usage {
    fn percent(self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.total_bytes.max(1)
    }
}

impl MemoryMonitor {
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// The last successful measurement, or zeros before the first.
    pub(crate) fn usage(&self) -> Usage {
        let read = |bytes: &AtomicU64| bytes.load(Ordering::Relaxed);
        Usage { used_bytes: read(&self.used_bytes), total_bytes: read(&self.total_bytes) }
    }

    /// Records a measurement. `max_percent` is the configured limit. If usage cannot be measured,
    /// memory is assumed to be sufficient; otherwise one stale measurement could block mail
    /// forever.
    fn record(&self, usage: Option<Usage>, max_percent: u32) {
        let was_unknown = self.is_unknown.swap(usage.is_none(), Ordering::Relaxed);
        let Some(usage) = usage else {
            self.is_short.store(false, Ordering::Relaxed);
            if !was_unknown {
                warn!("cannot measure memory usage, accepting new messages without a memory limit");
            }
            return;
        };
        self.used_bytes.store(usage.used_bytes, Ordering::Relaxed);
        self.total_bytes.store(usage.total_bytes, Ordering::Relaxed);
        let percent = usage.percent();
        let is_short = percent > u64::from(max_percent);
        if self.is_short.swap(is_short, Ordering::Relaxed) == is_short {
            return;
        }
        if is_short {
            warn!("mtad uses {percent}% of the machine's memory, refusing new messages");
        } else {
            info!("mtad uses {percent}% of the machine's memory, accepting new messages again");
        }
    }
}

/// Measures memory usage periodically.
pub(crate) async fn watch(monitor: &MemoryMonitor, config: &ArcSwap<Config>) {
    let mut every = tokio::time::interval(POLL_INTERVAL);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        let max_percent = config.load().server.max_memory_percent;
        let usage = spawn_blocking(measure).await.ok().flatten();
        monitor.record(usage, max_percent);
    }
}

/// The resident set size of the process. Performs blocking I/O.
fn resident_bytes() -> Option<u64> {
    bytes_of(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

fn measure() -> Option<Usage> {
    Some(Usage { used_bytes: resident_bytes()?, total_bytes: memory_limit::read()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_above_the_configured_percentage_is_a_shortage() {
        let memory = MemoryMonitor::default();
        for (used_bytes, max_percent, expected) in
            [(900, 90, false), (910, 90, true), (910, 91, false), (1000, 100, false)]
        {
            memory.record(Some(Usage { used_bytes, total_bytes: 1000 }), max_percent);
            assert_eq!(memory.is_short(), expected, "{used_bytes} {max_percent}");
            assert_eq!(memory.usage().used_bytes, used_bytes);
        }
    }

    #[test]
    fn a_failed_measurement_clears_the_shortage() {
        let memory = MemoryMonitor::default();
        memory.record(Some(Usage { used_bytes: 950, total_bytes: 1000 }), 90);
        assert!(memory.is_short());
        memory.record(None, 90);
        assert!(!memory.is_short());
    }
}
