//! What processes cost: processor time, bytes written, memory. Those of a whole tree are added up,
//! the ended ones included, because some servers are many short-lived processes.

use std::collections::HashMap;
use std::fs;
use std::time::Duration;

/// Costs of processes since their start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Processor time, user and system.
    pub cpu: Duration,
    /// Bytes that went to disks.
    pub written: u64,
}

impl Usage {
    /// Of these processes, their descendants, and those of them that have ended.
    #[must_use]
    pub fn of(roots: &[u32]) -> Self {
        let all = tree(roots);
        let mut sum = Self::default();
        for (process, stat) in &all {
            sum.cpu += stat.cpu;
            sum.written += written(*process);
        }
        sum
    }

    /// What came to it since.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let written = self.written.saturating_sub(earlier.written);
        Self { cpu: self.cpu.saturating_sub(earlier.cpu), written }
    }
}

/// What all processors of the machine have done since its start, in ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Processors {
    all: u64,
    /// They had nothing to do, or waited for a disk.
    idle: u64,
    /// They had work, and the host of this virtual machine did not let them run.
    stolen: u64,
}

impl Processors {
    /// As it is now; nothing where the system does not tell.
    #[must_use]
    pub fn now() -> Self {
        fs::read_to_string("/proc/stat").ok().and_then(|stat| Self::of(&stat)).unwrap_or_default()
    }

    fn of(stat: &str) -> Option<Self> {
        // By proc_stat(5); the columns after the eighth are parts of those before.
        let columns = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = columns.map_while(|ticks| ticks.parse().ok()).collect();
        let [_, _, _, idle, disk, _, _, stolen] = ticks[..] else { return None };
        Some(Self { all: ticks.iter().sum(), idle: idle + disk, stolen })
    }

    /// What came to it since.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            all: self.all.saturating_sub(earlier.all),
            idle: self.idle.saturating_sub(earlier.idle),
            stolen: self.stolen.saturating_sub(earlier.stolen),
        }
    }

    /// Percent of the time in which they were idle.
    #[must_use]
    pub fn idle_percent(self) -> f64 {
        100.0 * self.idle as f64 / self.all.max(1) as f64
    }

    /// Percent of the time in which they worked, but for `own`.
    #[must_use]
    pub fn others_percent(self, own: Duration) -> f64 {
        let own = own.as_secs_f64() * rustix::param::clock_ticks_per_second() as f64;
        let busy = self.all.saturating_sub(self.idle + self.stolen) as f64;
        100.0 * (busy - own).max(0.0) / self.all.max(1) as f64
    }

    /// Percent of the time that the host gave to others.
    #[must_use]
    pub fn stolen_percent(self) -> f64 {
        100.0 * self.stolen as f64 / self.all.max(1) as f64
    }
}

/// Resident memory in bytes of these processes and their descendants; what several share is counted
/// once.
#[must_use]
pub fn memory(roots: &[u32]) -> u64 {
    let share = |process: &u32| {
        let rollup =
            fs::read_to_string(format!("/proc/{process}/smaps_rollup")).unwrap_or_default();
        field(&rollup, "Pss:") * 1024
    };
    tree(roots).iter().map(|(process, _)| share(process)).sum()
}

/// The most resident memory in bytes that each of these processes has ever had, added up.
#[must_use]
pub fn peak_memory(processes: &[u32]) -> u64 {
    let status = |process| fs::read_to_string(format!("/proc/{process}/status"));
    processes.iter().flat_map(status).map(|status| field(&status, "VmHWM:") * 1024).sum()
}

struct Stat {
    parent: u32,
    cpu: Duration,
}

/// These processes and their descendants.
fn tree(roots: &[u32]) -> Vec<(u32, Stat)> {
    let mut rest: HashMap<u32, Stat> = processes().filter_map(|id| Some((id, stat(id)?))).collect();
    let mut found: Vec<(u32, Stat)> =
        roots.iter().filter_map(|id| Some((*id, rest.remove(id)?))).collect();
    let mut at = 0;
    while at < found.len() {
        let parent = found[at].0;
        found.extend(rest.extract_if(|_, stat| stat.parent == parent));
        at += 1;
    }
    found
}

fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn stat(process: u32) -> Option<Stat> {
    parse(&fs::read_to_string(format!("/proc/{process}/stat")).ok()?)
}

/// Reads a line of `/proc/PID/stat`.
fn parse(line: &str) -> Option<Stat> {
    // The name of the program may hold anything, but nothing after it has a bracket.
    let fields: Vec<&str> = line.rsplit_once(") ")?.1.split(' ').collect();
    // Fields 14 to 17 by proc(5): own time and that of ended children.
    let ticks: u64 = fields.get(11..15)?.iter().filter_map(|field| field.parse::<u64>().ok()).sum();
    let cpu =
        Duration::from_secs(ticks) / u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    Some(Stat { parent: fields.get(1)?.parse().ok()?, cpu })
}

fn written(process: u32) -> u64 {
    let io = fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default();
    field(&io, "write_bytes:").saturating_sub(field(&io, "cancelled_write_bytes:"))
}

/// A number after a name at the beginning of a line.
fn field(text: &str, name: &str) -> u64 {
    let found = text.lines().find_map(|line| line.strip_prefix(name));
    found.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_ended_children_count() {
        let line = "7 (a (b) c) S 1 7 7 0 -1 4194560 5 6 7 8 100 50 30 20 20 0 1 0 99 1 1";
        let stat = parse(line).expect("a line of proc(5)");
        let ticks = Duration::from_secs(200);
        let per_second = u32::try_from(rustix::param::clock_ticks_per_second()).expect("small");
        assert_eq!((stat.parent, stat.cpu), (1, ticks / per_second));
    }

    #[test]
    fn time_that_the_host_keeps_is_not_idle() {
        let earlier = Processors::of("cpu  10 0 10 10 10 0 0 10 7 0\ncpu0 1 2 3\n").unwrap();
        let later = Processors::of("cpu  90 5 50 40 20 5 10 30 9 0\ncpu0 1 2 3\n").unwrap();
        let between = later.since(earlier);
        assert_eq!((between.idle_percent(), between.stolen_percent()), (20.0, 10.0));
        let others = |own| between.others_percent(Duration::from_secs(own));
        assert_eq!((others(0), others(60)), (70.0, 0.0));
        assert_eq!(Processors::of("cpu  1 2 3\ncpu0 1 2 3 4 5 6\n"), None);
    }

    #[test]
    fn a_running_process_costs_something() {
        let own = [std::process::id()];
        assert!(memory(&own) > 100_000);
        assert!(tree(&own).iter().any(|(process, _)| *process == own[0]));
    }
}
