//! Reports what may have delayed a node: its elections, pauses and slow syncs, and its waits for a
//! CPU.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

/// The log lines about elections and delays contain one of these.
const PHRASES: [&str; 10] = [
    "is elected in term",
    " leads ",
    "did not run for",
    "a synced write to the store took",
    "does not respond",
    "does not commit",
    "this node is slow",
    "this node is stalled",
    "lost the connection to",
    "the lease has run out",
];
/// The number of lines that are reported, from the end of the log.
const MAX_LINES: usize = 40;

/// The report on the node in `directory`, from its log and, if it still runs, from the kernel.
pub(super) fn report(directory: &Path, log: &str, pid: Option<u32>) -> String {
    let mut text = format!("--- elections and delays of {}", directory.display());
    if let Some((ran, waited)) = pid.and_then(busiest_runtime_thread) {
        let _ = write!(text, ": its runtime ran for {ran:.1?} and waited {waited:.1?} for a CPU");
    }
    let is_wanted = |line: &&str| PHRASES.iter().any(|phrase| line.contains(phrase));
    let lines: Vec<_> = log.lines().filter(is_wanted).collect();
    for line in &lines[lines.len().saturating_sub(MAX_LINES)..] {
        let _ = write!(text, "\n{line}");
    }
    text + "\n"
}

/// How long the thread that sends the heartbeats has run, and how long it has waited for a CPU.
fn busiest_runtime_thread(pid: u32) -> Option<(Duration, Duration)> {
    let times = |thread: std::fs::DirEntry| {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).ok();
        read("comm").filter(|name| name.trim() == "runtime")?;
        let statistics = read("schedstat")?;
        let mut times = statistics.split(' ').map(|ns| ns.parse().ok().map(Duration::from_nanos));
        times.next()?.zip(times.next()?)
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().filter_map(times).max()
}
