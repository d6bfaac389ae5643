//! The task that bounds the time to replay the write-ahead log after a crash.

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::db::StoreError;
use crate::db::reader::Reader;

/// The number of writes in the write-ahead log above which the write buffers are flushed. Each
/// takes about 2 µs to recover. A lower limit would make more and smaller table files. Mail that
/// leaves at once causes so few writes that the log reaches its size limit first.
const REPLAY_WRITES: u64 = 300_000;
/// The interval between checks. A growing queue can reach the limit within a second or two.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The extra pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(20);

/// Spawns the task.
pub(crate) fn spawn(reader: Reader) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut flushed = 0;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            match reader.read(move |database| database.limit_replay(flushed, REPLAY_WRITES)).await {
                Ok(upto) => flushed = upto,
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::warn!(
                        "cannot flush the store, a start after a crash may take longer: {error}"
                    );
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    })
}
