//! How much of the machine's memory this process has: beyond `max-memory-usage-percent` it takes no new
//! messages, and goes on with those that it has.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tracing::{info, warn};

use crate::context::Shared;

/// Between looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Is there too little for new messages?
#[derive(Debug, Default)]
pub(crate) struct Memory {
    is_short: AtomicBool,
    /// The last look told nothing.
    is_unknown: AtomicBool,
    used_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

/// What the process has, and what there is for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Bytes in memory.
    pub used_bytes: u64,
    /// Bytes that the machine has, or that the process may have.
    pub total_bytes: u64,
}

impl Usage {
    fn percent(self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.total_bytes.max(1)
    }
}

impl Memory {
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// As it was seen last; zero before that.
    pub(crate) fn usage(&self) -> Usage {
        let read = |bytes: &AtomicU64| bytes.load(Ordering::Relaxed);
        Usage { used_bytes: read(&self.used_bytes), total_bytes: read(&self.total_bytes) }
    }

    /// Takes a look into account; `most` is what the configuration allows, in percent. Where the system
    /// does not tell, there is enough: else mail would be refused for ever for what was once seen.
    fn note(&self, usage: Option<Usage>, most: u32) {
        let was_unknown = self.is_unknown.swap(usage.is_none(), Ordering::Relaxed);
        let Some(usage) = usage else {
            self.is_short.store(false, Ordering::Relaxed);
            if !was_unknown {
                warn!("new messages are taken whatever memory mtad has: the system does not tell");
            }
            return;
        };
        self.used_bytes.store(usage.used_bytes, Ordering::Relaxed);
        self.total_bytes.store(usage.total_bytes, Ordering::Relaxed);
        let percent = usage.percent();
        let is_short = percent > u64::from(most);
        if self.is_short.swap(is_short, Ordering::Relaxed) == is_short {
            return;
        }
        if is_short {
            warn!("no new messages are taken: mtad has {percent}% of the machine's memory");
        } else {
            info!("new messages are taken again: mtad has {percent}% of the machine's memory");
        }
    }
}

/// Looks again and again.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut every = tokio::time::interval(LOOK_EVERY);
    loop {
        every.tick().await;
        let most = shared.config.load().server.max_memory_percent;
        let usage = spawn_blocking(measure).await.ok().flatten();
        shared.memory.note(usage, most);
    }
}

/// What the process has in memory. Blocks.
pub(crate) fn resident_bytes() -> Option<u64> {
    bytes_of(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

fn measure() -> Option<Usage> {
    let used_bytes = resident_bytes()?;
    let machine = bytes_of(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")?;
    // A container or a service may be given less.
    let group = fs::read_to_string("/proc/self/cgroup").ok().and_then(|text| limit_file(&text));
    let own = group.and_then(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    let total_bytes = own.map_or(machine, |own: u64| own.min(machine));
    Some(Usage { used_bytes, total_bytes })
}

/// The value of a line such as `VmRSS:    1234 kB`.
fn bytes_of(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kilobytes: u64 = value.split_ascii_whitespace().next()?.parse().ok()?;
    kilobytes.checked_mul(1024)
}

/// The file with the limit of a control group (version 2), which holds `max` where there is none.
fn limit_file(groups: &str) -> Option<PathBuf> {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    Some(PathBuf::from("/sys/fs/cgroup").join(group).join("memory.max"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_system_tells_is_read() {
        let status = "Name:\tmtad\nVmPeak:\t  900 kB\nVmRSS:\t  512 kB\n";
        assert_eq!(bytes_of(status, "VmRSS:"), Some(512 * 1024));
        assert_eq!(bytes_of(status, "VmSwap:"), None);
        assert_eq!(bytes_of("VmRSS: much\n", "VmRSS:"), None);
        for (groups, expected) in [
            ("0::/\n", Some("/sys/fs/cgroup/memory.max")),
            (
                "1:cpu:/\n0::/system.slice/convoy.service\n",
                Some("/sys/fs/cgroup/system.slice/convoy.service/memory.max"),
            ),
            ("4:memory:/x\n", None),
        ] {
            assert_eq!(limit_file(groups), expected.map(PathBuf::from), "{groups}");
        }
    }

    #[test]
    fn more_than_the_allowed_share_is_too_much() {
        let memory = Memory::default();
        for (used_bytes, most, expected) in
            [(900, 90, false), (910, 90, true), (910, 91, false), (1000, 100, false)]
        {
            memory.note(Some(Usage { used_bytes, total_bytes: 1000 }), most);
            assert_eq!(memory.is_short(), expected, "{used_bytes} {most}");
            assert_eq!(memory.usage().used_bytes, used_bytes);
        }
    }

    #[test]
    fn what_is_not_known_any_more_refuses_nothing() {
        let memory = Memory::default();
        memory.note(Some(Usage { used_bytes: 950, total_bytes: 1000 }), 90);
        assert!(memory.is_short());
        memory.note(None, 90);
        assert!(!memory.is_short());
    }
}
