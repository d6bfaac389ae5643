//! The task that deletes expired entries of the suppression lists.
//!
//! Readers ignore an expired entry, so its deletion only frees space and can wait. The leader of
//! the meta group therefore reads the lists slowly from end to end, which spares every entry a
//! second row in an index of expiry times.

use std::sync::Weak;
use std::time::Duration;

use convoy_base::clock;
use convoy_base::id::GroupId;
use convoy_proto::objects::SuppressionChange;
use convoy_state::api::Meta as _;
use convoy_state::meta::model::Change;
use convoy_state::meta::suppression::{self, Expired};
use convoy_state::watchdog::Affects;
use tokio::task::JoinHandle;

use crate::queue::Queue;

/// The number of rows that one step reads.
const STEP_ROWS: usize = 5000;
/// The pause between steps. One pass over 10 million entries takes about six hours.
const PAUSE: Duration = Duration::from_secs(10);
/// The pause after a step in which most entries had expired.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// Spawns the task.
pub(crate) fn spawn(queue: Weak<Queue>) -> JoinHandle<()> {
    let health = queue.upgrade().map(|queue| queue.health()).unwrap_or_default();
    tokio::spawn(health.watchdog().watch("suppression expiry", Affects::META, async move {
        let (mut cursor, mut pause) = (Vec::new(), PAUSE);
        loop {
            tokio::time::sleep(pause).await;
            let Some(queue) = queue.upgrade() else { return };
            let leads = queue.leader_of(GroupId::META) == Some(queue.node) && clock::is_confirmed();
            let found = if leads { step(&queue, &mut cursor).await } else { 0 };
            pause = if found > STEP_ROWS / 2 { SHORT_PAUSE } else { PAUSE };
        }
    }))
}

/// Deletes the expired entries among the rows at `cursor`, advances it, and returns their number.
pub(crate) async fn step(queue: &Queue, cursor: &mut Vec<u8>) -> usize {
    let (from, now) = (cursor.clone(), queue.now());
    let read = queue.read_lists(move |view| suppression::expired(view, &from, STEP_ROWS, now));
    let Ok(Expired { keys, next }) = read.await else { return 0 };
    *cursor = next;
    let found = keys.len();
    // `keep_stronger` protects an entry that was added again after it was read.
    let change = SuppressionChange { remove: keys, keep_stronger: true, ..Default::default() };
    // After a failure, the next pass finds the entries again.
    if found > 0 && queue.change(Change::suppress(change)).await.is_ok() { found } else { 0 }
}
