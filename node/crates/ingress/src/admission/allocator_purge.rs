//! Gives freed memory back to the system while many long messages come in.
//!
//! The allocator keeps it for ten seconds, since a page that it has is far cheaper than a new one. Long
//! messages come and go so fast that this would be as much again as is in use. Giving all back at once takes
//! half as much processor time again, so it is done only near `max-bytes-in-flight`.

use std::sync::Arc;
use std::time::Duration;

use tikv_jemalloc_ctl::{Access as _, AsName as _, arenas};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::memory::resident_bytes;
use crate::context::Shared;

/// Between looks; some 20 MiB can come meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Looks again and again while long texts take turns.
pub(crate) async fn watch(shared: Arc<Shared>) {
    loop {
        shared.admission.crowded().await;
        let near = shared.config.load().server.max_bytes_in_flight / 16 * 11;
        let look = move || resident_bytes().is_none_or(|used| used <= near) || trim();
        // The task fails only when the node stops.
        if matches!(spawn_blocking(look).await, Ok(false)) {
            tracing::warn!("Freed memory cannot be given back early; the node may take more.");
            return;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// An arena that is told to keep free pages for no time lets go of those that it has (jemalloc(3),
/// `arena.<i>.dirty_decay_ms`); `arena.<i>.purge` cannot be called from safe code. False when no arena has
/// done so. Blocks.
fn trim() -> bool {
    let mut has_worked = false;
    for arena in 0..arenas::narenas::read().unwrap_or_default() {
        let name = format!("arena.{arena}.dirty_decay_ms\0");
        let decay = name.name();
        // An arena that no thread has used yet has no such setting.
        let told = decay.read().and_then(|ms: isize| decay.write(0_isize).and(decay.write(ms)));
        has_worked |= told.is_ok();
    }
    has_worked
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn what_was_freed_goes_back_and_the_allocator_stays_as_it_was() {
        let decay = || -> isize { "arena.0.dirty_decay_ms\0".name().read().unwrap() };
        let kept_for = decay();
        drop(black_box(vec![vec![1_u8; 64 << 10]; 2048]));
        let before = resident_bytes().unwrap();
        assert!(trim());
        let after = resident_bytes().unwrap();
        assert!(after + (64 << 20) < before, "{before} bytes, then {after}");
        assert_eq!(decay(), kept_for);
    }
}
