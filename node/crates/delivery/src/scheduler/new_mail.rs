//! Reacts to new mail in a deferred queue, which would otherwise lie unread until the retry time.
//!
//! - A queue without a source address is scanned, so that the mail gets its reason or moves.
//! - A queue that the recipient domain's TLS policy blocks is retried if it has received a message
//!   with `TLS-Required: no` (RFC 8689 3).
//! - A queue with `retry-upon-new-mail` is retried if its hosts were unreachable.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_state::model::Wake;

use super::Scheduler;
use crate::bulk::no_source_ip::NoSourceScan;
use crate::bulk::tls_optional_search::{mark_unsent, progress, search};
use crate::context::SharedContext;
use crate::destination::can_send::can_send_now;
use crate::messages::RetryNow;
use crate::schedule::memory::FollowUp;

/// Delay before a search, so that it covers a burst of new mail.
const SEARCH_DELAY: Duration = Duration::from_millis(500);
/// Minimum interval between attempts at an unreachable server, however much mail arrives.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Starts a task for each follow-up that `wakes` call for.
pub(crate) fn on_new_work(
    shared: &Arc<SharedContext>,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    for (queue, follow_up) in shared.schedule.woken(wakes, Timestamp::now()) {
        let (arbiter, shared) = (shared.runtime.arbiter(), Arc::clone(shared));
        let scheduler = Arc::clone(scheduler);
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        arbiter.spawn(async move {
            let must_retry = match follow_up {
                FollowUp::Scan(outcome) => {
                    return NoSourceScan::new(&shared, &queue, outcome).run_after_delay().await;
                }
                FollowUp::TlsSearch => has_tls_optional_mail(&shared, &queue).await,
                FollowUp::Retry(failed_at) => may_retry(&shared, &queue, failed_at).await,
            };
            if must_retry {
                let scheduler = scheduler.lock().clone();
                // If the scheduler has died, its replacement rechecks every queue.
                let _gone = scheduler.send(RetryNow(queue)).await;
            }
        });
    }
}

async fn has_tls_optional_mail(shared: &SharedContext, queue: &QueueName) -> bool {
    tokio::time::sleep(SEARCH_DELAY).await;
    // Later mail schedules another search.
    progress(shared, queue, |it| it.is_scheduled = false);
    let found = search(shared, queue).await;
    found.iter().for_each(|message| mark_unsent(shared, queue, message));
    !found.is_empty()
}

/// Waits for the earliest time of a retry. Returns false if the queue has been retried meanwhile,
/// or cannot send. In particular, the retry delay of back-off mode must not be cut short.
async fn may_retry(shared: &SharedContext, queue: &QueueName, failed_at: Instant) -> bool {
    tokio::time::sleep_until((failed_at + MIN_RETRY_INTERVAL).into()).await;
    let retry =
        shared.schedule.memory(queue, |it| it.early_retry.take_if(|it| it.failed_at == failed_at));
    retry.is_some() && can_send_now(shared, queue)
}
