//! The standard Prometheus process metrics, read from `/proc`, and the metrics of the file
//! descriptor budget, of replication and of the serial parts.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::time::Duration;

use convoy_base::descriptors::{self, Consumer};
use convoy_base::{counters, serial};
use rustix::process::{Resource, getrlimit};

/// `USER_HZ`, the unit of times in `/proc`. It is part of the Linux ABI.
const TICKS_PER_SECOND: f64 = 100.0;
/// A lock has a series once it has been held for this long, which most never are.
const MIN_LOCK_TIME: Duration = Duration::from_millis(1);

/// The number of descriptors that this process has open.
#[must_use]
pub fn open_descriptors() -> Option<u32> {
    // One of the entries is the directory that is being read.
    let entries = fs::read_dir("/proc/self/fd").ok()?.count();
    u32::try_from(entries.saturating_sub(1)).ok()
}

/// Renders the process metrics in the Prometheus text format, leaving out any value that cannot be
/// read. This function blocks, because it reads files.
pub(crate) fn metrics() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    let bytes = |key| keyed(&status, key).map(|kib| kib * 1024);
    let cpu = seconds(&stat, 14).zip(seconds(&stat, 15)).map(|(user, system)| user + system);
    let booted = keyed(&read("/proc/stat"), "btime");
    let started = booted.zip(seconds(&stat, 22)).map(|(booted, after)| booted as f64 + after);
    let rounded = |value: Option<f64>| value.map(|value| format!("{value:.2}"));
    let limit = getrlimit(Resource::Nofile).current;
    [
        metric("process_cpu_seconds_total", "User and system CPU time.", rounded(cpu)),
        metric("process_resident_memory_bytes", "Resident memory size.", bytes("VmRSS:")),
        metric("process_virtual_memory_bytes", "Virtual memory size.", bytes("VmSize:")),
        metric("process_open_fds", "Open file descriptors.", open_descriptors()),
        metric("process_max_fds", "Maximum number of open file descriptors.", limit),
        metric(
            "process_start_time_seconds",
            "Start time of the process, as Unix time.",
            rounded(started),
        ),
        metric("process_threads", "Operating system threads.", keyed(&status, "Threads:")),
        shortages(),
        replication(),
        serial_parts(),
    ]
    .concat()
}

fn shortages() -> String {
    let name = "convoy_descriptor_shortages_total";
    let line = |consumer: Consumer| {
        format!("{name}{{consumer=\"{}\"}} {}\n", consumer.name(), descriptors::shortages(consumer))
    };
    let help = "Operations that were refused or delayed for lack of file descriptors, by consumer.";
    head(name, help) + &Consumer::ALL.map(line).concat()
}

fn replication() -> String {
    let (calls, bytes) = ("convoy_peer_calls_total", "convoy_peer_bytes_total");
    let of_call = |(call, count)| format!("{calls}{{call=\"{call}\"}} {count}\n");
    let directions =
        [("sent", &counters::PEER_BYTES_SENT), ("received", &counters::PEER_BYTES_RECEIVED)];
    [
        metric(
            "convoy_log_entries_total",
            "Entries appended to this node's Raft logs, as the leader or as a follower.",
            Some(counters::LOG_ENTRIES.get()),
        ),
        metric(
            "convoy_log_syncs_total",
            "Syncs of the write-ahead log that all Raft groups of this node share.",
            Some(counters::LOG_SYNCS.get()),
        ),
        metric(
            "convoy_forwarded_messages_total",
            "Attempts to store a new message in a partition that another node leads.",
            Some(counters::FORWARDED_MESSAGES.get()),
        ),
        head(
            calls,
            "Calls that this node has received on its cluster listener from nodes. Each request on \
             a stream of log entries or accounting records counts as one. The names of the calls \
             may change between releases.",
        ),
        counters::peer_calls().into_iter().map(of_call).collect(),
        head(bytes, "Bytes exchanged with other nodes, without the overhead of TLS and TCP."),
        directions.map(|(to, it)| format!("{bytes}{{direction=\"{to}\"}} {}\n", it.get())).concat(),
    ]
    .concat()
}

fn serial_parts() -> String {
    let name = "convoy_serial_seconds_total";
    let mut parts: BTreeMap<_, Duration> = BTreeMap::new();
    for (part, time) in serial::totals() {
        *parts.entry((without_paths(part.name), part.scope.name(), part.kind)).or_default() += time;
    }
    parts.retain(|(_, _, kind), time| *kind != "lock" || *time >= MIN_LOCK_TIME);
    let lines = parts.into_iter().map(|((part, scope, kind), time)| {
        let labels = format!("part=\"{part}\",scope=\"{scope}\",kind=\"{kind}\"");
        format!("{name}{{{labels}}} {:.6}\n", time.as_secs_f64())
    });
    let help = "CPU time of the threads, tasks and locks that can use only one core each. The \
                names of the parts may change between releases.";
    head(name, help) + &lines.collect::<String>()
}

/// Shortens the name of a Rust type: Convoy's own types keep their module, and others none.
fn without_paths(name: &str) -> String {
    let shorten = |path: &str| {
        let kept = usize::from(path.starts_with("convoy"));
        path.rmatch_indices("::").nth(kept).map_or(path, |(at, _)| &path[at + 2..]).to_owned()
    };
    name.split_inclusive(['<', '(', '[', '&', ' ']).map(shorten).collect()
}

fn metric(name: &str, help: &str, value: Option<impl Display>) -> String {
    value.map(|value| format!("{}{name} {value}\n", head(name, help))).unwrap_or_default()
}

fn head(name: &str, help: &str) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

/// Reads a time, in seconds, from the contents of `/proc/self/stat`. `field` is the field's number
/// in proc(5). Fields are counted from the last `)`, because the second field, the program's name,
/// can contain spaces and parentheses.
fn seconds(stat: &str, field: usize) -> Option<f64> {
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?.parse().ok()?;
    Some(ticks as f64 / TICKS_PER_SECOND)
}

/// The number that follows `key` at the start of a line.
fn keyed(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_named_by_its_type_without_paths() {
        let name = "std::collections::HashMap<convoy_state::lane::Lane, alloc::vec::Vec<(u8, u8)>>";
        assert_eq!(without_paths(name), "HashMap<lane::Lane, Vec<(u8, u8)>>");
        assert_eq!(without_paths("accounting applier"), "accounting applier");
    }

    #[test]
    fn stat_fields_are_counted_after_the_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 250 31 0 0 20 0 9 0 12345 1000 5";
        assert_eq!([14, 15, 22].map(|n| seconds(stat, n)), [Some(2.5), Some(0.31), Some(123.45)]);
        assert_eq!(seconds("", 14), None);
    }

    #[test]
    fn this_process_has_plausible_metrics() {
        let text = metrics();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_else(|| panic!("no {name} in {text}")).trim().parse::<f64>().unwrap()
        };
        assert!(value("process_cpu_seconds_total") >= 0.0 && value("process_threads") >= 1.0);
        let resident = value("process_resident_memory_bytes");
        assert!(1e6 < resident && resident <= value("process_virtual_memory_bytes"));
        assert!((3.0..value("process_max_fds")).contains(&value("process_open_fds")));
        let age = convoy_base::clock::Timestamp::now().as_secs() as f64
            - value("process_start_time_seconds");
        assert!((-2.0..86_400.0).contains(&age), "{age}");
    }
}
