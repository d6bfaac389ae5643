//! The latency benchmark: how long a server takes to accept a message at half of its maximum rate.
//! The baselines are one fsync on the same disk, and a bare write-ahead log that receives the same
//! messages.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::flow::{Workload, curve, flow, measure, ms};
use super::results::{Curve, Metric, Sample};
use super::source::Load;
use super::statistics::quantile;
use super::testbed::Testbed;

/// The number of fsyncs to time.
const SYNCS: usize = 200;

/// Finds the maximum rate, then measures latency at half of that rate.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn latency(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let highest = flow(stage, workload).await?;
    let rate =
        highest.metrics.get(&Metric::Rate).copied().context("the run measured no rate")? / 2.0;
    let directory = stage.directory.clone();
    let sync = spawn_blocking(move || sync(&directory)).await??;
    let load = Load { rate: Some(rate), ..stage.load(workload)? };
    let (stationery, first) = (load.generator.clone(), stage.counters.allocated());
    let mut sample = measure(stage, load).await?;
    let sent = (first..stage.counters.allocated()).step_by(workload.recipients as usize);
    let sizes: Vec<usize> = sent.map(|number| stationery.size(number)).collect();
    let directory = stage.directory.clone();
    let log = spawn_blocking(move || bare_log(&directory, &sizes, rate)).await??;
    let most = sample.metrics.get(&Metric::AcceptP99).copied().unwrap_or_default();
    sample.metrics.extend([
        (Metric::Sync, sync),
        (Metric::AcceptSyncs, most / sync),
        (Metric::LogMedian, ms(&log, 0.5)),
        (Metric::LogP99, ms(&log, 0.99)),
        (Metric::AcceptLogs, most / ms(&log, 0.99)),
    ]);
    sample.curves.insert(Curve::Log, curve(&log));
    Ok(sample)
}

/// The median time, in milliseconds, to append 4 KiB to a file and fsync it.
fn sync(directory: &Path) -> Result<f64> {
    let path = directory.join("sync");
    let mut file = File::create(&path)?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let began = Instant::now();
        file.write_all(&[b'.'; 4096])?;
        file.sync_data()?;
        times.push(u32::try_from(began.elapsed().as_micros())?);
    }
    std::fs::remove_file(path)?;
    times.sort_unstable();
    Ok(f64::from(quantile(&times, 0.5).max(1)) / 1e3)
}

/// Runs a bare write-ahead log: a single thread that writes all messages that are due, syncs, and
/// does nothing else. Its latency is close to a lower bound for any server. Returns the sorted
/// latencies, in microseconds, from each message's due time until it was on disk.
fn bare_log(directory: &Path, sizes: &[usize], rate: f64) -> Result<Vec<u32>> {
    let path = directory.join("bare-log");
    let mut file = File::create(&path)?;
    // Preallocate the file, so that a sync writes only message data and no metadata.
    let all: usize = sizes.iter().sum();
    io::copy(&mut io::repeat(b'.').take(all as u64), &mut file)?;
    file.sync_all()?;
    file.rewind()?;
    let (mut text, mut times) = (Vec::new(), Vec::with_capacity(sizes.len()));
    let (began, mut awake) = (Instant::now(), Duration::ZERO);
    while times.len() < sizes.len() {
        let wait = due(times.len(), rate).saturating_sub(began.elapsed());
        if !wait.is_zero() {
            thread::sleep(wait);
            // If the timer wakes this thread late, that delay is not counted as latency. The load
            // generator does the same.
            awake = began.elapsed();
        }
        let batch = ready(times.len()..sizes.len(), rate, began.elapsed());
        text.resize(sizes[batch.clone()].iter().sum(), b'.');
        file.write_all(&text)?;
        file.sync_data()?;
        let stored = began.elapsed();
        for number in batch {
            let took = stored - due(number, rate).max(awake);
            times.push(u32::try_from(took.as_micros())?);
        }
    }
    std::fs::remove_file(path)?;
    times.sort_unstable();
    Ok(times)
}

/// The due time of a message, relative to the first message.
fn due(number: usize, rate: f64) -> Duration {
    Duration::from_secs_f64(number as f64 / rate)
}

/// The numbers of the messages at the start of `rest` that are due at `now`.
fn ready(rest: Range<usize>, rate: f64, now: Duration) -> Range<usize> {
    let start = rest.start;
    start..start + rest.take_while(|&number| due(number, rate) <= now).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_due_at_an_even_rate() {
        let at = |ms| ready(3..9, 1000.0, Duration::from_millis(ms));
        assert_eq!([at(2), at(3), at(5), at(60)], [3..3, 3..4, 3..6, 3..9]);
    }

    #[test]
    fn a_bare_log_times_every_message() {
        let directory = tempfile::tempdir().unwrap();
        let times = bare_log(directory.path(), &[100, 5000, 1, 4096], 1000.0).unwrap();
        assert_eq!(times.len(), 4);
        assert!(times.is_sorted());
    }
}
