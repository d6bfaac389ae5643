//! `retry-upon-new-mail`: when new mail arrives for a queue whose hosts were unreachable, the queue
//! is retried early.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_state::model::Wake;

use super::Scheduler;
use crate::context::SharedContext;
use crate::destination::can_send::can_send_now;
use crate::messages::RetryNow;

/// Minimum interval between attempts at an unreachable server, however much mail arrives.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Schedules a retry for each deferred queue that has received new mail.
pub(crate) fn on_new_work(
    shared: &Arc<SharedContext>,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    for (queue, since) in shared.schedule.retry_on_new_mail.woken(wakes, Timestamp::now()) {
        let trying = try_again(Arc::clone(shared), Arc::clone(scheduler), queue, since);
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        shared.runtime.arbiter().spawn(trying);
    }
}

async fn try_again(
    shared: Arc<SharedContext>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    queue: QueueName,
    since: Instant,
) {
    tokio::time::sleep_until((since + MIN_RETRY_INTERVAL).into()).await;
    // Do not retry a queue that cannot send now. In particular, the retry delay of back-off mode is
    // intentional and must not be cut short.
    if shared.schedule.retry_on_new_mail.take(&queue, since) && can_send_now(&shared, &queue) {
        let scheduler = scheduler.lock().clone();
        // If the scheduler has died, its replacement rechecks every queue.
        let _gone = scheduler.send(RetryNow(queue)).await;
    }
}
