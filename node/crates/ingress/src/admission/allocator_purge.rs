//! Allocator purging: returns freed memory to the system while many large messages are being
//! received.
//!
//! The allocator keeps freed pages for ten seconds, because reusing a page is much cheaper than
//! mapping a new one. Large messages are allocated and freed so quickly that the retained pages
//! would double memory usage. Always returning pages immediately costs 50% more CPU time, so pages
//! are purged only when usage approaches `max-bytes-in-flight`.

use std::sync::Arc;
use std::time::Duration;

use tikv_jemalloc_ctl::{Access as _, AsName as _, arenas};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::memory::resident_bytes;
use crate::context::IngressContext;

/// Interval between checks of memory usage. About 20 MiB of message data can arrive in this time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Checks memory usage periodically while large messages are being throttled, and purges if it is
/// high.
pub(crate) async fn watch(shared: Arc<IngressContext>) {
    loop {
        shared.admission.memory_contended().await;
        let threshold = shared.config.load().server.max_bytes_in_flight / 16 * 11;
        let check = move || resident_bytes().is_none_or(|used| used <= threshold) || purge();
        // The blocking task fails only when the node is stopping.
        if matches!(spawn_blocking(check).await, Ok(false)) {
            tracing::warn!("cannot return freed memory to the system early, memory usage may rise");
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Purges the free pages of all jemalloc arenas by briefly setting `arena.<i>.dirty_decay_ms` to
/// zero (see jemalloc(3)), since `arena.<i>.purge` cannot be called from safe code. Returns false
/// if no arena was purged. This call blocks the thread.
fn purge() -> bool {
    let mut has_worked = false;
    for arena in 0..arenas::narenas::read().unwrap_or_default() {
        let name = format!("arena.{arena}.dirty_decay_ms\0");
        let decay = name.name();
        // This fails for an arena that no thread has used yet.
        let purged = decay.read().and_then(|ms: isize| decay.write(0_isize).and(decay.write(ms)));
        has_worked |= purged.is_ok();
    }
    has_worked
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn purging_returns_freed_memory_and_restores_the_decay_setting() {
        let decay = || -> isize { "arena.0.dirty_decay_ms\0".name().read().unwrap() };
        let kept_for = decay();
        drop(black_box(vec![vec![1_u8; 64 << 10]; 2048]));
        let before = resident_bytes().unwrap();
        assert!(purge());
        let after = resident_bytes().unwrap();
        assert!(after + (64 << 20) < before, "{before} bytes, then {after}");
        assert_eq!(decay(), kept_for);
    }
}
