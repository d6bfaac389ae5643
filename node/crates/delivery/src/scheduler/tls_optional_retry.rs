//! Retries a queue that is blocked by the recipient domain's TLS policy as soon as it receives a
//! message with `TLS-Required: no` (RFC 8689 3).

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_state::model::Wake;

use super::Scheduler;
use crate::bulk::tls_optional_search::search;
use crate::messages::RetryNow;
use crate::runtime::Runtime;
use crate::schedule::ScheduleTables;
use crate::store::QueueStore;

/// Delay before a search, so that it covers a burst of new mail.
const SEARCH_DELAY: Duration = Duration::from_millis(500);

/// Schedules a search of each blocked queue that has received new mail.
pub(crate) fn on_new_work(
    store: &Arc<QueueStore>,
    schedule: &Arc<ScheduleTables>,
    runtime: &Runtime,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    let now = Timestamp::now();
    for wake in wakes.iter().filter(|wake| schedule.tls_blocked.woken(wake, now)) {
        let (store, schedule) = (Arc::clone(store), Arc::clone(schedule));
        let searching =
            search_and_retry(store, schedule, Arc::clone(scheduler), wake.queue.clone());
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        runtime.arbiter().spawn(searching);
    }
}

/// Searches the queue, and retries it immediately if it contains a message with `TLS-Required: no`.
async fn search_and_retry(
    store: Arc<QueueStore>,
    schedule: Arc<ScheduleTables>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    queue: QueueName,
) {
    tokio::time::sleep(SEARCH_DELAY).await;
    schedule.tls_blocked.begin(&queue);
    let found = search(&store, &schedule.tls_blocked, &queue).await;
    found
        .iter()
        .for_each(|one| schedule.tls_blocked.mark_unsent(&queue, one.locator.group, one.due));
    if !found.is_empty() {
        let scheduler = scheduler.lock().clone();
        // If the scheduler has died, its replacement rechecks every queue.
        let _gone = scheduler.send(RetryNow(queue)).await;
    }
}
