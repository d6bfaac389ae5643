//! Queues that wait because their hosts could not be reached, and that new mail has tried at once
//! (`retry-upon-new-mail`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::QueueName;
use convoy_state::model::Wake;
use parking_lot::Mutex;

use super::Scheduler;
use crate::context::Environment;
use crate::destination::can_send::is_free;
use crate::messages::Hasten;

/// Queues remembered. One that is forgotten waits for its time.
const QUEUES_MAX: usize = 10_000;
/// However much mail comes, a server that does not answer is left alone for so long.
const PAUSE: Duration = Duration::from_secs(10);
/// Mail that another node has taken may be due a little later by the clock of this one.
const SKEW: Duration = Duration::from_secs(1);

/// All that wait in this way.
#[derive(Debug, Default)]
pub(crate) struct Eager {
    queues: Mutex<HashMap<QueueName, Failure>>,
}

#[derive(Debug)]
struct Failure {
    at: Instant,
    /// New mail has come, and somebody is about to try the queue.
    is_expected: bool,
}

impl Eager {
    /// The queue waits since `at`.
    pub(crate) fn put(&self, queue: &QueueName, at: Instant) {
        let mut queues = self.queues.lock();
        if queues.len() >= QUEUES_MAX && !queues.contains_key(queue) {
            // It may be one whose mail has bounced since, and of which nobody tells any more.
            let any = queues.keys().next().cloned();
            if let Some(any) = any {
                queues.remove(&any);
            }
        }
        queues.insert(queue.clone(), Failure { at, is_expected: false });
    }

    /// It does not wait any more.
    pub(crate) fn free(&self, queue: &QueueName) {
        self.queues.lock().remove(queue);
    }

    /// Since when queues wait that are to be tried because of this work.
    fn woken(&self, wakes: &[Wake], now: Timestamp) -> Vec<(QueueName, Instant)> {
        let mut queues = self.queues.lock();
        if queues.is_empty() {
            return Vec::new();
        }
        let mut found = Vec::new();
        for wake in wakes.iter().filter(|wake| wake.is_new && wake.due <= now + SKEW) {
            if let Some(failure) = queues.get_mut(&wake.queue)
                && !std::mem::replace(&mut failure.is_expected, true)
            {
                found.push((wake.queue.clone(), failure.at));
            }
        }
        found
    }

    /// Does it still wait since then? It is not remembered any longer.
    fn take(&self, queue: &QueueName, since: Instant) -> bool {
        let mut queues = self.queues.lock();
        let still = queues.get(queue).is_some_and(|failure| failure.at == since);
        if still {
            queues.remove(queue);
        }
        still
    }

    /// Lets time pass.
    #[cfg(test)]
    pub(crate) fn grow_older(&self, by: Duration) {
        self.queues.lock().values_mut().for_each(|failure| failure.at -= by);
    }
}

/// Has queues tried for which new mail has come.
pub(crate) fn follow(
    env: &Arc<Environment>,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    for (queue, since) in env.eager.woken(wakes, Timestamp::now()) {
        let trying = try_again(Arc::clone(env), Arc::clone(scheduler), queue, since);
        // On failure the arbiter has stopped, and with it the node.
        env.arbiter().spawn(trying);
    }
}

async fn try_again(
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    queue: QueueName,
    since: Instant,
) {
    tokio::time::sleep_until((since + PAUSE).into()).await;
    // In back-off mode it is slow on purpose.
    if env.eager.take(&queue, since) && is_free(&env, &queue) {
        let scheduler = scheduler.lock().clone();
        // One that is gone is replaced by one that looks at everything.
        let _gone = scheduler.send(Hasten(queue)).await;
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_base::id::GroupId;

    use super::*;

    #[test]
    fn new_mail_has_a_waiting_queue_tried_once_for_each_failure() {
        let (eager, queue): (_, QueueName) = (Eager::default(), "x.example".parse().unwrap());
        let (now, first) = (Timestamp::now(), monotonic());
        let wake = |is_new, due| {
            let (group, queue) = (GroupId(2), queue.clone());
            Wake { group, queue, due, is_new, arrivals: None }
        };
        let woken = |wake: Wake| eager.woken(&[wake], now).len();
        assert_eq!(woken(wake(true, now)), 0, "it does not wait");
        eager.put(&queue, first);
        assert_eq!(woken(wake(false, now)), 0, "a later attempt is not new mail");
        assert_eq!(woken(wake(true, now + Duration::from_secs(60))), 0, "it is not due yet");
        assert_eq!(woken(wake(true, now)), 1);
        assert_eq!(woken(wake(true, now)), 0, "somebody is about to try it");
        // It was tried for another reason, and failed again.
        let second = first + Duration::from_secs(1);
        eager.put(&queue, second);
        assert!(!eager.take(&queue, first));
        assert_eq!(woken(wake(true, now)), 1);
        assert!(eager.take(&queue, second) && !eager.take(&queue, second));
        eager.put(&queue, second);
        eager.free(&queue);
        assert_eq!(woken(wake(true, now)), 0);
    }
}
