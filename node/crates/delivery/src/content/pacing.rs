//! Paces new connections for signed mail, so that they are opened only while the others wait for
//! the network.
//!
//! Another connection cannot speed up mail that waits for the CPU or for an overloaded cluster. It
//! would cost a handshake and memory, and the receiver would count it against the sender. Each lane
//! has its own window, so a campaign does not hold back the connections of another tenant, priority
//! or job.

mod commits;
mod window;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_state::api::DeliverySource;
use convoy_state::lane::Lane;
use tokio::sync::oneshot;

pub(crate) use self::window::Need;
use self::window::Position;

/// How often [`Pacer::tick`] must be called.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// A result is late if its commit takes this many of the longest round trips that the cluster
/// allows, rounded up to whole ticks.
const LATE_ROUND_TRIPS: u32 = 3;

type Window = window::Window<oneshot::Sender<()>>;

/// The windows of the lanes that have recently had signed mail.
pub(crate) struct Pacer {
    threads: usize,
    requests: AtomicU64,
    windows: Mutex<HashMap<Lane, Window>>,
    /// Is told when a lane's backlog begins and ends.
    store: OnceLock<Arc<dyn DeliverySource>>,
}

/// Whether a queue's settings ask for signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signing {
    Never,
    Sometimes,
    Always,
}

/// The lane under which a queue asks for a connection.
pub(crate) struct Choice {
    pub(crate) lane: Lane,
    /// The number of admissions for which the request would wait.
    pub(crate) line_length: usize,
    /// The time that the lane's jobs take, if they have a backlog.
    pub(crate) backlog_latency: Option<Duration>,
}

impl Pacer {
    /// Creates the pacer for this number of signer threads.
    pub(crate) fn new(threads: usize) -> Self {
        let (windows, store) = Default::default();
        Self { threads, requests: AtomicU64::new(0), windows, store }
    }

    /// Reports the lanes that have a lasting backlog to `store`.
    pub(crate) fn report_to(&self, store: Arc<dyn DeliverySource>) {
        self.store.get_or_init(|| store);
    }

    /// Changes a window. The caller holds the lock, which keeps the reports in order.
    fn change<T>(
        &self,
        lane: &Lane,
        window: &mut Window,
        change: impl FnOnce(&mut Window) -> T,
    ) -> T {
        let (had_backlog, result) = (window.has_lasting_backlog(), change(window));
        if let Some(store) =
            self.store.get().filter(|_| window.has_lasting_backlog() != had_backlog)
        {
            store.set_signing_backlog(lane, !had_backlog);
        }
        result
    }

    /// Changes the window of a lane, and notifies the queues that it then admits.
    fn update(&self, lane: &Lane, change: impl FnOnce(&mut Window)) {
        let mut windows = self.windows.lock();
        let window = windows.entry(lane.clone()).or_insert_with(|| Window::new(self.threads));
        self.change(lane, window, change);
        let admitted: Vec<_> = std::iter::from_fn(|| window.admit()).collect();
        drop(windows);
        notify(admitted);
    }

    /// Counts a job of `lane` until the result is dropped.
    pub(crate) fn count_job(self: &Arc<Self>, lane: &Lane) -> CountedJob {
        self.update(lane, Window::begin_job);
        CountedJob { pacer: Arc::clone(self), lane: lane.clone(), began: monotonic() }
    }

    /// Counts a result of `lane` that is being committed, until the return value is dropped.
    pub(crate) fn count_commit<'a>(&'a self, lane: &'a Lane) -> Option<CountedCommit<'a>> {
        let mut windows = self.windows.lock();
        let window = windows.get_mut(lane)?;
        let (began, has_backlog) = (window.commits.begin(), window.has_lasting_backlog());
        Some(CountedCommit { pacer: self, lane, began, has_backlog })
    }

    /// The least loaded of a queue's lanes, or `None` if one of them is not paced.
    pub(crate) fn choose<'a>(
        &self,
        lanes: impl Iterator<Item = &'a Lane>,
        signing: Signing,
    ) -> Option<Choice> {
        let (windows, mut best) = (self.windows.lock(), None::<Choice>);
        let rank = |choice: &Choice| (choice.line_length, choice.backlog_latency.is_some());
        for lane in lanes {
            let (line_length, backlog_latency) = match (windows.get(lane), signing) {
                // A tenant's keys sign its mail whatever the queue's settings are.
                (_, Signing::Never) if lane.tenant().is_empty() => return None,
                (Some(window), _) => (window.line_length(), window.backlog_latency()),
                (None, Signing::Always) => (0, None),
                (None, Signing::Never | Signing::Sometimes) => return None,
            };
            let choice = Choice { lane: lane.clone(), line_length, backlog_latency };
            if rank(&choice) == (0, false) {
                return Some(choice);
            }
            best = best.into_iter().chain([choice]).min_by_key(rank);
        }
        best
    }

    /// The number of admissions for which a new request of `lane` would wait.
    pub(crate) fn line_length(&self, lane: &Lane) -> usize {
        self.windows.lock().get(lane).map_or(0, Window::line_length)
    }

    /// Whether late results hold back the connections of `lane`.
    pub(crate) fn has_late_commits(&self, lane: &Lane) -> bool {
        self.windows.lock().get(lane).is_some_and(Window::has_late_commits)
    }

    /// Asks for a connection of a queue with the priority `level`. The receiver resolves when the
    /// request is admitted.
    pub(crate) fn request(
        self: &Arc<Self>,
        lane: Lane,
        need: Need,
        level: u8,
    ) -> (Ticket, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        let position = (Reverse(level), self.requests.fetch_add(1, Ordering::Relaxed));
        self.update(&lane, |window| window.request(need, position, sender));
        (Ticket { pacer: Arc::clone(self), lane, need, position }, receiver)
    }

    /// Resizes the windows. `max_round_trip` is the longest one that the cluster's timeouts allow.
    pub(crate) fn tick(&self, max_round_trip: Duration) {
        let commit_ticks = (max_round_trip * LATE_ROUND_TRIPS).div_duration_f64(TICK).ceil() as u64;
        let mut admitted = Vec::new();
        self.windows.lock().retain(|lane, window| {
            let is_used = self.change(lane, window, |window| window.tick(commit_ticks));
            admitted.extend(std::iter::from_fn(|| window.admit()));
            is_used
        });
        notify(admitted);
    }
}

/// Must be called without the lock: waking a task of a stopped runtime can drop its ticket.
fn notify(admitted: Vec<oneshot::Sender<()>>) {
    for sender in admitted {
        // A queue that has stopped waiting drops its ticket too.
        let _ = sender.send(());
    }
}

/// A job that counts against the window of its lane.
pub(crate) struct CountedJob {
    pacer: Arc<Pacer>,
    lane: Lane,
    began: Instant,
}

impl Drop for CountedJob {
    fn drop(&mut self) {
        let took = monotonic().saturating_duration_since(self.began);
        self.pacer.update(&self.lane, |window| window.end_job(took));
    }
}

/// A result that is being committed.
pub(crate) struct CountedCommit<'a> {
    pacer: &'a Pacer,
    lane: &'a Lane,
    began: u64,
    /// Whether the signers had a lasting backlog of the lane when the commit began.
    pub(crate) has_backlog: bool,
}

impl Drop for CountedCommit<'_> {
    fn drop(&mut self) {
        self.pacer.update(self.lane, |window| window.commits.end(self.began));
    }
}

/// A request for a connection. It is dropped when the connection is open, or is not needed.
pub(crate) struct Ticket {
    pacer: Arc<Pacer>,
    lane: Lane,
    need: Need,
    position: Position,
}

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ticket").field("need", &self.need).finish_non_exhaustive()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.pacer.update(&self.lane, |window| window.end_request(self.need, self.position));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_holds_back_only_queues_that_have_no_other_mail() {
        let pacer = Arc::new(Pacer::new(2));
        let [campaign, other] = ["campaign", "receipts"].map(|job| Lane::new(50, "acme", job));
        let mut jobs: Vec<_> = (0..16).map(|_| pacer.count_job(&campaign)).collect();
        let line_length = |lanes: &[&Lane], signing| {
            pacer.choose(lanes.iter().copied(), signing).map(|choice| choice.line_length)
        };
        assert_eq!(line_length(&[&campaign], Signing::Never), Some(1));
        assert_eq!(line_length(&[&campaign, &other], Signing::Always), Some(0));
        assert_eq!(line_length(&[&campaign, &other], Signing::Sometimes), None);
        let _without_tenant = pacer.count_job(&Lane::default());
        assert_eq!(line_length(&[&Lane::default()], Signing::Sometimes), Some(0));
        assert_eq!(line_length(&[&Lane::default()], Signing::Never), None);

        let (first, mut admitted) = pacer.request(campaign.clone(), Need::First, 50);
        let (_second, mut next) = pacer.request(campaign, Need::First, 50);
        assert!(pacer.request(other, Need::First, 50).1.try_recv().is_ok());
        assert!(admitted.try_recv().is_err());
        jobs.pop();
        assert!(admitted.try_recv().is_ok() && next.try_recv().is_err());
        drop(first);
        assert!(next.try_recv().is_ok());
    }
}
