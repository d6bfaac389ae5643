//! Decides how many connections one lane may be opening, from the backlog of its signing jobs.
//!
//! A connection that is being opened will soon submit a job, so both count against one window. The
//! window grows while the signers have little to do, which means that the connections wait for the
//! network. It shrinks while jobs queue up.
//!
//! The signers also have little to do while the connections wait for an overloaded cluster to
//! commit their results. More handshakes would add to that load, so the window then shrinks too,
//! and those results count against it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::commits::Commits;

/// A lane has a backlog from this many jobs, or late results, per signer thread.
const BACKLOG_PER_THREAD: usize = 2;
/// The smallest window, as a multiple of that backlog.
const MIN_WINDOW_FACTOR: usize = 4;
/// A connection that is being opened counts for this many ticks. After that it waits for something
/// other than the CPU, such as a host that does not answer or a connection limit.
const OPENING_TICKS: u32 = 4;
/// The window grows while fewer than one job in so many finds a backlog.
const QUEUED_RATIO: usize = 3;
/// A lane is forgotten after this many ticks without a job or a request.
const IDLE_TICKS: u32 = 40;

/// Whether a queue has a connection already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    First,
    Further,
}

/// A request's position among those of its kind: by `queue-priority`, then in order of arrival.
pub(super) type Position = (Reverse<u8>, u64);

/// The jobs since the last tick.
#[derive(Default)]
struct Period {
    begun: usize,
    /// Those of them that found a backlog.
    queued: usize,
    /// The lowest number of jobs at any time.
    fewest: usize,
}

/// The signing jobs and the new connections of one lane. `W` notifies a waiting queue.
pub(super) struct Window<W> {
    backlog: usize,
    size: usize,
    /// The jobs that are waiting or running.
    jobs: usize,
    period: Period,
    /// The moving average of the time from the submission of a job to its end.
    latency: Duration,
    /// The requests that have been admitted and have not connected yet, with their ages in ticks.
    opening: BTreeMap<Position, u32>,
    /// The waiting requests, by [`Need`].
    waiting: [BTreeMap<Position, W>; 2],
    /// The kind that was admitted last. The two take turns.
    last: Need,
    /// The jobs that have ended since a first connection was admitted.
    ended: usize,
    idle_ticks: u32,
    pub(super) commits: Commits,
    /// Whether the late results amounted to a backlog at the last tick.
    commits_are_late: bool,
    /// Whether many jobs of the last tick found a backlog.
    is_busy: bool,
    /// Whether a busy lane has reached a backlog, and has had a job for each thread ever since.
    has_lasting_backlog: bool,
}

impl<W> Window<W> {
    pub(super) fn new(threads: usize) -> Self {
        let backlog = threads * BACKLOG_PER_THREAD;
        Self {
            backlog,
            size: backlog * MIN_WINDOW_FACTOR,
            jobs: 0,
            period: Period::default(),
            latency: Duration::ZERO,
            opening: BTreeMap::new(),
            waiting: Default::default(),
            last: Need::Further,
            ended: 0,
            idle_ticks: 0,
            commits: Commits::default(),
            commits_are_late: false,
            is_busy: false,
            has_lasting_backlog: false,
        }
    }

    fn load(&self) -> usize {
        let results = if self.commits_are_late { self.commits.len() } else { 0 };
        self.jobs + self.opening.len() + results
    }

    fn has_room(&self) -> bool {
        self.load() < self.size
    }

    /// The number of admissions for which a new request would wait.
    pub(super) fn line_length(&self) -> usize {
        if self.has_room() { 0 } else { 1 + self.waiting.iter().map(BTreeMap::len).sum::<usize>() }
    }

    /// The time that a job takes, if the lane has a backlog.
    pub(super) fn backlog_latency(&self) -> Option<Duration> {
        (self.jobs >= self.backlog).then_some(self.latency)
    }

    pub(super) const fn has_late_commits(&self) -> bool {
        self.commits_are_late
    }

    pub(super) const fn has_lasting_backlog(&self) -> bool {
        self.has_lasting_backlog
    }

    pub(super) fn begin_job(&mut self) {
        self.period.begun += 1;
        self.period.queued += usize::from(self.jobs >= self.backlog);
        self.jobs += 1;
        self.has_lasting_backlog |= self.is_busy && self.jobs >= self.backlog;
    }

    pub(super) fn end_job(&mut self, took: Duration) {
        self.jobs -= 1;
        self.has_lasting_backlog &= self.jobs >= self.backlog / BACKLOG_PER_THREAD;
        self.period.fewest = self.period.fewest.min(self.jobs);
        self.latency = (self.latency * 7 + took) / 8;
        self.ended += 1;
    }

    pub(super) fn request(&mut self, need: Need, position: Position, waiter: W) {
        self.waiting[need as usize].insert(position, waiter);
        self.idle_ticks = 0;
    }

    /// Withdraws a request, or records that it has connected or failed.
    pub(super) fn end_request(&mut self, need: Need, position: Position) {
        self.waiting[need as usize].remove(&position);
        self.opening.remove(&position);
    }

    /// Admits a request if one is due. Call this until it returns `None` after each change.
    pub(super) fn admit(&mut self) -> Option<W> {
        let order: &[Need] = match self.last {
            // Together, the queues without a connection get at least as many turns at the signers
            // as one connection does. Large queues could otherwise keep the window full.
            _ if !self.has_room() && self.ended > self.jobs.max(self.backlog) => &[Need::First],
            _ if !self.has_room() => &[],
            Need::First => &[Need::Further, Need::First],
            Need::Further => &[Need::First, Need::Further],
        };
        let next = |need: &Need| Some((*need, self.waiting[*need as usize].pop_first()?));
        let (need, (position, waiter)) = order.iter().find_map(next)?;
        if need == Need::First {
            self.ended = 0;
        }
        self.opening.insert(position, 0);
        self.last = need;
        Some(waiter)
    }

    /// Resizes the window. A result is late after `commit_ticks`. Returns false if the lane can be
    /// forgotten.
    pub(super) fn tick(&mut self, commit_ticks: u64) -> bool {
        self.commits_are_late = self.commits.tick(commit_ticks) >= self.backlog;
        let next = Period { fewest: self.jobs, ..Period::default() };
        let Period { begun, queued, fewest } = std::mem::replace(&mut self.period, next);
        let shrunk = self.size - self.size / 8;
        self.is_busy = queued * QUEUED_RATIO > begun;
        self.has_lasting_backlog &= self.is_busy;
        if fewest >= self.backlog || self.commits_are_late {
            self.size = shrunk;
        } else if queued * QUEUED_RATIO <= begun {
            self.size = shrunk.max(self.load() * 3 / 2);
        }
        self.size = self.size.max(self.backlog * MIN_WINDOW_FACTOR);
        self.idle_ticks = if begun + self.load() > 0 { 0 } else { self.idle_ticks + 1 };
        self.opening.values_mut().for_each(|age| *age += 1);
        self.opening.retain(|_, age| *age < OPENING_TICKS);
        self.idle_ticks < IDLE_TICKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOG: usize = 2 * BACKLOG_PER_THREAD;
    const MIN: usize = BACKLOG * MIN_WINDOW_FACTOR;
    const COMMIT_TICKS: u64 = 2;

    /// A window for two threads with `jobs` jobs, and with requests numbered from 0 to `waiting`.
    fn window(jobs: usize, waiting: u64) -> Window<u64> {
        let mut window = Window::new(2);
        (0..jobs).for_each(|_| window.begin_job());
        (0..waiting).for_each(|n| window.request(Need::First, (Reverse(50), n), n));
        window
    }

    fn admitted(window: &mut Window<u64>) -> Vec<u64> {
        std::iter::from_fn(|| window.admit()).collect()
    }

    #[test]
    fn jobs_and_new_connections_share_the_window() {
        let mut window = window(MIN - 2, 9);
        assert_eq!(admitted(&mut window), [0, 1]);
        window.end_job(Duration::ZERO);
        assert_eq!(admitted(&mut window), [2]);
        window.end_request(Need::First, (Reverse(50), 3));
        assert!(admitted(&mut window).is_empty(), "a withdrawn request frees nothing");
        window.end_request(Need::First, (Reverse(50), 0));
        assert_eq!(admitted(&mut window), [4]);
    }

    #[test]
    fn the_window_grows_while_connections_wait_for_the_network() {
        let mut window = window(0, 1000);
        let mut total = admitted(&mut window).len();
        let totals = [(); 3].map(|()| {
            window.tick(COMMIT_TICKS);
            total += admitted(&mut window).len();
            total
        });
        assert_eq!(totals, [24, 36, 54]);
    }

    /// The admissions after each of ten ticks, while `results` are never committed and each
    /// admitted request connects just after the next tick.
    fn admissions_with(results: usize) -> [usize; 10] {
        let mut window = window(0, 10_000);
        (0..results).for_each(|_| _ = window.commits.begin());
        let mut opening = admitted(&mut window);
        [(); 10].map(|()| {
            window.tick(COMMIT_TICKS);
            opening.drain(..).for_each(|n| window.end_request(Need::First, (Reverse(50), n)));
            opening = admitted(&mut window);
            opening.len()
        })
    }

    #[test]
    fn a_backlog_of_late_results_fills_the_window_for_a_limited_time() {
        assert_eq!(admissions_with(100), [24, 36, 0, 0, 0, 0, 0, 0, 16, 24]);
        assert_eq!(admissions_with(BACKLOG)[..5], [24, 36, 28, 24, 21]);
        assert_eq!(admissions_with(BACKLOG - 1), admissions_with(0));
    }

    #[test]
    fn hosts_that_do_not_answer_leave_the_window_even_during_a_backlog() {
        let mut window = window(MIN - 2, 9);
        let rounds = [(); 5].map(|()| {
            let count = admitted(&mut window).len();
            window.tick(COMMIT_TICKS);
            count
        });
        assert_eq!(rounds, [2, 0, 0, 0, 2]);
    }

    #[test]
    fn the_window_shrinks_only_while_the_backlog_lasts() {
        let mut window = window(BACKLOG, 0);
        window.tick(COMMIT_TICKS);
        window.size = 80;
        let sizes = [(); 3].map(|()| (window.tick(COMMIT_TICKS), window.size).1);
        assert_eq!(sizes, [70, 62, 55]);
        (0..100).for_each(|_| assert!(window.tick(COMMIT_TICKS)));
        assert_eq!(window.size, MIN);
    }

    #[test]
    fn a_backlog_is_lasting_after_a_busy_tick_while_each_thread_has_a_job() {
        let mut window = window(2 * BACKLOG, 0);
        let with_jobs = |window: &mut Window<u64>, jobs| {
            (window.jobs..jobs).for_each(|_| window.begin_job());
            (jobs..window.jobs).for_each(|_| window.end_job(Duration::ZERO));
            window.has_lasting_backlog()
        };
        assert!(!with_jobs(&mut window, 2));
        window.tick(COMMIT_TICKS);
        let lasts = [3, BACKLOG, 2, 1, 3, BACKLOG].map(|jobs| with_jobs(&mut window, jobs));
        assert_eq!(lasts, [false, true, true, false, false, true]);
        window.tick(COMMIT_TICKS);
        assert!(!window.has_lasting_backlog());
    }

    #[test]
    fn first_and_further_connections_take_turns_by_priority() {
        let mut window = window(0, 3);
        for (need, level, n) in
            [(Need::Further, 50, 10), (Need::Further, 50, 11), (Need::First, 80, 12)]
        {
            window.request(need, (Reverse(level), n), n);
        }
        assert_eq!(admitted(&mut window), [12, 10, 0, 11, 1, 2]);
    }

    #[test]
    fn a_full_window_admits_one_first_connection_for_each_round_of_jobs() {
        let mut window = window(2 * MIN, 9);
        window.request(Need::Further, (Reverse(50), 10), 10);
        let mut all = Vec::new();
        for _ in 0..3 * 2 * MIN {
            window.end_job(Duration::ZERO);
            all.extend(admitted(&mut window));
            window.begin_job();
        }
        assert_eq!(all, [0, 1, 2]);
    }

    #[test]
    fn only_an_unused_lane_is_forgotten() {
        let mut window = window(1, 0);
        assert!((0..2 * IDLE_TICKS).all(|_| window.tick(COMMIT_TICKS)));
        window.end_job(Duration::ZERO);
        assert!(!(0..IDLE_TICKS).all(|_| window.tick(COMMIT_TICKS)));
    }
}
