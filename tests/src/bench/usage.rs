//! Resource usage from `/proc`: CPU time, bytes written and memory. Usage is summed over whole
//! process trees, including exited children, because some servers consist of many short-lived
//! processes.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The resource usage of processes since they started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// CPU time, user and system.
    pub cpu: Duration,
    /// Bytes written to disk.
    pub written: u64,
}

impl Usage {
    /// The usage of these processes and their descendants, including those that have exited.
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

    /// The increase since `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let written = self.written.saturating_sub(earlier.written);
        Self { cpu: self.cpu.saturating_sub(earlier.cpu), written }
    }
}

/// The context switches of each thread of some processes. The kernel keeps no total in `/proc`.
#[derive(Clone, Debug, Default)]
pub struct Switches(HashMap<PathBuf, u64>);

impl Switches {
    /// Reads the voluntary and the involuntary switches of these processes.
    #[must_use]
    pub fn of(processes: &[u32]) -> Self {
        let threads = processes.iter().flat_map(|id| fs::read_dir(format!("/proc/{id}/task")));
        let count = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let kinds = ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"];
            (thread.path(), kinds.iter().map(|kind| field(&status, kind)).sum())
        };
        Self(threads.flatten().flatten().map(count).collect())
    }

    /// The switches since `earlier`, without those of threads that have exited meanwhile.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> u64 {
        let before = |thread| earlier.0.get(thread).copied().unwrap_or(0);
        self.0.iter().map(|(thread, count)| count.saturating_sub(before(thread))).sum()
    }
}

/// The CPU time of the whole machine since boot, in clock ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTimes {
    all: u64,
    /// Time spent idle or in I/O wait.
    idle: u64,
    /// Steal time: the virtual machine had work, but the hypervisor did not run it.
    stolen: u64,
}

impl CpuTimes {
    /// Reads the current values; all zero if the system does not provide them.
    #[must_use]
    pub fn now() -> Self {
        fs::read_to_string("/proc/stat").ok().and_then(|stat| Self::of(&stat)).unwrap_or_default()
    }

    fn of(stat: &str) -> Option<Self> {
        // See proc_stat(5). Only the first eight columns are read, because the later ones count
        // time that these already include.
        let columns = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = columns.map_while(|ticks| ticks.parse().ok()).collect();
        let [_, _, _, idle, disk, _, _, stolen] = ticks[..] else { return None };
        Some(Self { all: ticks.iter().sum(), idle: idle + disk, stolen })
    }

    /// The increase since `earlier`.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            all: self.all.saturating_sub(earlier.all),
            idle: self.idle.saturating_sub(earlier.idle),
            stolen: self.stolen.saturating_sub(earlier.stolen),
        }
    }

    /// The percentage of time that the CPUs were idle.
    #[must_use]
    pub fn idle_percent(self) -> f64 {
        100.0 * self.idle as f64 / self.all.max(1) as f64
    }

    /// The percentage of time that the CPUs were busy with other processes. `own` is the CPU time
    /// to leave out.
    #[must_use]
    pub fn others_percent(self, own: Duration) -> f64 {
        let own = own.as_secs_f64() * rustix::param::clock_ticks_per_second() as f64;
        let busy = self.all.saturating_sub(self.idle + self.stolen) as f64;
        100.0 * (busy - own).max(0.0) / self.all.max(1) as f64
    }

    /// The percentage of time stolen by the hypervisor.
    #[must_use]
    pub fn stolen_percent(self) -> f64 {
        100.0 * self.stolen as f64 / self.all.max(1) as f64
    }
}

/// The resident memory of these processes and their descendants, in bytes. Shared pages count once
/// (PSS).
#[must_use]
pub fn memory(roots: &[u32]) -> u64 {
    let share = |process: &u32| {
        let rollup =
            fs::read_to_string(format!("/proc/{process}/smaps_rollup")).unwrap_or_default();
        field(&rollup, "Pss:") * 1024
    };
    tree(roots).iter().map(|(process, _)| share(process)).sum()
}

/// The sum of the peak resident memory of these processes, in bytes.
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
    // The command name, in parentheses, may contain any character. No later field contains a
    // parenthesis, so split at the last one.
    let fields: Vec<&str> = line.rsplit_once(") ")?.1.split(' ').collect();
    // Fields 14 to 17 in proc(5): the CPU time of the process and of its exited children.
    let ticks: u64 = fields.get(11..15)?.iter().filter_map(|field| field.parse::<u64>().ok()).sum();
    let cpu =
        Duration::from_secs(ticks) / u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    Some(Stat { parent: fields.get(1)?.parse().ok()?, cpu })
}

fn written(process: u32) -> u64 {
    let io = fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default();
    field(&io, "write_bytes:").saturating_sub(field(&io, "cancelled_write_bytes:"))
}

/// Parses the number after `name` at the start of a line.
fn field(text: &str, name: &str) -> u64 {
    let found = text.lines().find_map(|line| line.strip_prefix(name));
    found.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_of_exited_children_is_counted() {
        let line = "7 (a (b) c) S 1 7 7 0 -1 4194560 5 6 7 8 100 50 30 20 20 0 1 0 99 1 1";
        let stat = parse(line).expect("the line has the format of proc(5)");
        let ticks = Duration::from_secs(200);
        let per_second = u32::try_from(rustix::param::clock_ticks_per_second()).expect("small");
        assert_eq!((stat.parent, stat.cpu), (1, ticks / per_second));
    }

    #[test]
    fn steal_time_is_not_counted_as_idle() {
        let earlier = CpuTimes::of("cpu  10 0 10 10 10 0 0 10 7 0\ncpu0 1 2 3\n").unwrap();
        let later = CpuTimes::of("cpu  90 5 50 40 20 5 10 30 9 0\ncpu0 1 2 3\n").unwrap();
        let between = later.since(earlier);
        assert_eq!((between.idle_percent(), between.stolen_percent()), (20.0, 10.0));
        let others = |own| between.others_percent(Duration::from_secs(own));
        assert_eq!((others(0), others(60)), (70.0, 0.0));
        assert_eq!(CpuTimes::of("cpu  1 2 3\ncpu0 1 2 3 4 5 6\n"), None);
    }

    #[test]
    fn a_sleep_is_a_context_switch() {
        let before = Switches::of(&[std::process::id()]);
        (0..20).for_each(|_| std::thread::sleep(Duration::from_millis(1)));
        assert!(Switches::of(&[std::process::id()]).since(&before) >= 20);
    }

    #[test]
    fn a_running_process_has_nonzero_memory_use() {
        let own = [std::process::id()];
        assert!(memory(&own) > 100_000);
        assert!(tree(&own).iter().any(|(process, _)| *process == own[0]));
    }
}
