//! Measures how long the oldest row of the partitions that this node leads has waited for the
//! collector. The node's report carries the result to the readers of the history and the events.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_state::api::Outbox;
use convoy_state::codec::{self, CollectedRow};

use crate::collector::status::SharedState;
use crate::streamer::Progress;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(crate) async fn run(
    shared: Arc<SharedState>,
    outbox: Arc<dyn Outbox>,
    progress: Arc<Mutex<Progress>>,
) {
    let mut before = Duration::ZERO;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let age = age_of_oldest_row(&*outbox, &progress).await;
        // A row can bear a time from long before it was stored, such as that of a slow client's
        // first command, so one sample is no evidence.
        let lag = age.min(std::mem::replace(&mut before, age) + INTERVAL);
        let lag_us = u64::try_from(lag.as_micros()).unwrap_or(u64::MAX);
        let health = shared.health();
        health.update(|report| report.latency.get_or_insert_default().accounting_us = lag_us);
    }
}

async fn age_of_oldest_row(outbox: &dyn Outbox, progress: &Mutex<Progress>) -> Duration {
    let mut oldest = Duration::ZERO;
    for group in outbox.led() {
        let collected = progress.lock().collected(group);
        for row in outbox.rows(group, collected, 1).await {
            let at = match codec::read_row(&row.record) {
                Ok(CollectedRow::Record(record)) => record.logged_at,
                Ok(CollectedRow::Acceptance(message)) => message.envelope.received_at,
                Ok(CollectedRow::Delay(report)) => Timestamp(report.at_ms),
                Err(_) => continue,
            };
            oldest = oldest.max(Timestamp::now().since(at));
        }
    }
    oldest
}
