//! The shared tick of all Raft groups: schedules heartbeats and elections.
//!
//! One task checks all groups ten times a second. Groups led by this node send their heartbeats at
//! the same moment, so that they can share a call.
//!
//! When a leader has been silent for the election timeout, its followers campaign in turn, which
//! avoids a split vote. If the leader's connections have closed, they wait only for its lease.
//!
//! Time in which this node did not run is not its leader's silence: the heartbeats may be waiting to
//! be read, or the leader may have been paused with it. The lateness of each tick therefore
//! postpones the campaign.
//!
//! All other elections start after a random timeout. That is openraft's by default. It cannot be
//! changed while a group runs, so a longer one is kept here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::DEFAULT_ELECTION_TIMEOUT;
use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use super::TypeConfig;
use super::group::{Group, Timing};
use super::membership::first_lacking;

/// The number of ticks between heartbeats; a tick lasts [`Timing::heartbeat_ms`].
const TICKS_PER_HEARTBEAT: u32 = 2;
/// A pause of this length is logged. It can cost the node its leaderships and leases.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A guard that re-enables openraft's own timers when it is dropped.
struct TimerGuard(Arc<BTreeMap<GroupId, Arc<Group>>>);

impl Drop for TimerGuard {
    fn drop(&mut self) {
        for group in self.0.values() {
            group.switch_timers(true, group.parts.log.is_whole());
        }
    }
}

/// Spawns the task that ticks all groups until it is aborted.
pub(crate) fn spawn(groups: Arc<BTreeMap<GroupId, Arc<Group>>>, timing: Timing) -> JoinHandle<()> {
    let groups = TimerGuard(groups);
    tokio::spawn(async move {
        let Some(any) = groups.0.values().next().map(|group| &group.parts) else { return };
        let offering = any.beats.offer.follow(&*any.peers, any.database.dir());
        tokio::join!(run(&groups, timing), offering);
    })
}

async fn run(groups: &TimerGuard, timing: Timing) {
    let tick = Duration::from_millis(timing.heartbeat_ms);
    let mut ticker = interval(tick);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut next_beat = monotonic();
    let mut timers: Vec<_> = groups.0.values().map(|_| ElectionTimer::new(next_beat)).collect();
    loop {
        let due = ticker.tick().await.into_std();
        let now = monotonic();
        let lateness = now.saturating_duration_since(due);
        if lateness >= LONG_PAUSE {
            tracing::warn!("this node did not run for {:.1} s", lateness.as_secs_f64());
        }
        // Heartbeats go by the time, because a node that waits for a CPU misses ticks.
        let beats = now >= next_beat;
        if beats {
            next_beat = now + tick * TICKS_PER_HEARTBEAT - tick / 2;
        }
        for (group, timer) in groups.0.values().zip(&mut timers) {
            group.pace(beats, lateness, timer, timing);
        }
    }
}

/// A randomised election timer whose timeout can change. It stands still while this node does not
/// run.
#[derive(Debug)]
struct ElectionTimer {
    /// The term and the last contact with a leader. A change of either restarts the timer.
    seen: (u64, Option<Instant>),
    started: Instant,
    /// How long this node has not run since the last contact, or else since `started`.
    paused: Duration,
    /// The random factor by which this run of the timer exceeds the timeout.
    factor: f64,
}

impl ElectionTimer {
    fn new(now: Instant) -> Self {
        let factor = rand::random_range(1.0..1.5);
        Self { seen: (0, None), started: now, paused: Duration::ZERO, factor }
    }

    /// Takes note of a tick that came `lateness` after it was due.
    fn tick(&mut self, seen: (u64, Option<Instant>), lateness: Duration, now: Instant) {
        if seen == self.seen {
            self.paused += lateness;
            return;
        }
        // The contact may have come before the pause or after it.
        let silence = seen.1.map_or(Duration::ZERO, |heard| now.saturating_duration_since(heard));
        *self = Self { seen, paused: lateness.min(silence), ..Self::new(now) };
    }

    /// Returns whether the timer has expired, and restarts it if so.
    fn poll(&mut self, timeout: Duration, now: Instant) -> bool {
        let has_expired = now >= self.started + self.paused + timeout.mul_f64(self.factor);
        if has_expired {
            *self = Self { seen: self.seen, ..Self::new(now) };
        }
        has_expired
    }
}

/// When the followers of a leader that was last `heard` start to campaign. They wait for the end of
/// its `silence` and of the lease that they have `promised`.
fn first_turn(heard: Instant, silence: Duration, promised: Option<Instant>) -> Instant {
    promised.map_or(heard + silence, |promised| promised.max(heard + silence))
}

impl Group {
    fn pace(&self, beats: bool, lateness: Duration, timer: &mut ElectionTimer, timing: Timing) {
        let raft = self.raft();
        let (leads, others, term) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            self.note_progress(&metrics);
            let leads = metrics.state == ServerState::Leader;
            if leads && beats {
                self.note_round_trip(&metrics);
            }
            (leads, metrics.membership_config.nodes().take(2).count() > 1, metrics.current_term)
        };
        // If the core's request channel is full, the core is busy; enable its own timer to send the
        // heartbeat.
        let is_busy = leads
            && beats
            && others
            && tokio::task::unconstrained(raft.trigger().heartbeat()).now_or_never().is_none();
        let (may_lead, timeout) = (self.parts.log.is_whole(), self.parts.peers.election_timeout());
        let is_long = timeout > DEFAULT_ELECTION_TIMEOUT;
        let now = monotonic();
        timer.tick((term, self.heard()), lateness, now);
        // If the turns have produced no leader within a timeout, random timeouts take over.
        let turn = self.turn(timeout, timer.paused, timing).filter(|turn| now < *turn + timeout);
        // A leader needs openraft's election timer to recover from a transfer that has failed.
        self.switch_timers(is_busy, may_lead && (leads || (turn.is_none() && !is_long)));
        let is_due = match turn {
            Some(turn) => turn < now,
            None => is_long && timer.poll(timeout, now),
        };
        if may_lead && !leads && is_due {
            // A needless election attempt is harmless, because a node that still hears the leader
            // grants no vote. If the core's channel is full, a later tick retries.
            let _ = tokio::task::unconstrained(raft.trigger().elect(true)).now_or_never();
        }
    }

    /// Switches openraft's own timers. Setting a switch wakes the core, so only changes are set.
    fn switch_timers(&self, heartbeats: bool, elections: bool) {
        let raft = self.raft();
        let switches = raft.runtime_config();
        if switches.is_tick_enabled() != heartbeats {
            switches.tick(heartbeats);
        }
        if switches.is_elect_enabled() != elections {
            switches.elect(elections);
        }
    }

    fn note_round_trip(&self, metrics: &RaftMetrics<TypeConfig>) {
        let others = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id);
        let others: Vec<NodeId> = others.map(NodeId).collect();
        *self.round_trip.lock() = self.parts.beats.links.lock().to_quorum(&others);
    }

    /// Records the replicas' progress in the log's retention state, if this node is the leader.
    pub(super) fn note_progress(&self, metrics: &RaftMetrics<TypeConfig>) {
        if let Some(progress) = &metrics.replication {
            let matched = progress.values().map(|last| last.map_or(0, |last| last.index()));
            self.parts.log.set_replicated_to_all(matched.min().unwrap_or(0));
        }
        self.parts.log.set_lacking(first_lacking(metrics));
    }

    /// When this node campaigns unless it hears from its leader again; `None` if it follows none.
    /// The node was `paused` for that long since it heard the leader.
    fn turn(&self, timeout: Duration, paused: Duration, timing: Timing) -> Option<Instant> {
        let (heard, (leader, place)) = (self.heard()?, self.candidate_rank()?);
        let lease = Duration::from_millis(timing.election_max_ms);
        let usual = lease + Duration::from_millis(timing.election_min_ms);
        let silence = if self.parts.peers.is_lost(leader) { lease } else { timeout.max(usual) };
        // Stagger the candidates by one heartbeat interval each, or more on slow links, so that the
        // first one's vote request arrives before the next one votes for itself.
        let interval = Duration::from_millis(timing.heartbeat_ms) * TICKS_PER_HEARTBEAT;
        let stagger = self.parts.peers.call_timeout(interval) * place;
        Some(first_turn(heard, silence + paused, self.promised.lock().until()) + stagger)
    }

    /// The leader, and this node's rank among the other voters. The order differs between groups,
    /// so that one node does not win them all.
    fn candidate_rank(&self) -> Option<(NodeId, u32)> {
        let raft = self.raft();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let voters = metrics.membership_config.voter_ids();
        let mut candidates: Vec<u64> = voters.filter(|id| *id != leader).collect();
        candidates.sort_unstable();
        candidates.dedup();
        let first = self.id().0 as usize % candidates.len().max(1);
        candidates.rotate_left(first);
        let place = candidates.iter().position(|id| *id == metrics.id)?;
        Some((NodeId(leader), u32::try_from(place).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_election_timer_expires_only_after_a_silence_of_the_current_timeout() {
        let start = monotonic();
        let mut timer = ElectionTimer::new(start);
        // Each step has the time, the term, the last contact, the timeout and the result.
        for (now_s, term, heard_s, timeout_s, expected) in [
            (0, 1, 0, 4, false),
            (3, 1, 0, 4, false),
            (9, 1, 9, 4, false),
            (15, 1, 9, 7, false),
            (15, 1, 9, 4, true),
            (18, 1, 9, 4, false),
            (21, 2, 9, 4, false),
            (27, 2, 9, 4, true),
        ] {
            let at = |s| start + Duration::from_secs(s);
            let timeout = Duration::from_secs(timeout_s);
            timer.tick((term, Some(at(heard_s))), Duration::ZERO, at(now_s));
            assert_eq!(timer.poll(timeout, at(now_s)), expected, "at {now_s} s");
        }
    }

    #[test]
    fn only_pauses_after_the_last_contact_postpone_a_campaign() {
        let start = monotonic();
        let (at, ms) = (|ms| start + Duration::from_millis(ms), Duration::from_millis);
        let mut timer = ElectionTimer::new(start);
        // Each tick has its time, its lateness, the last contact, and the pause since that.
        for (now, lateness, heard, paused) in [
            (100, 0, 50, 0),
            (3200, 3000, 150, 3000),
            (3500, 200, 150, 3200),
            (9000, 5400, 8990, 10),
            (9100, 0, 9050, 0),
        ] {
            timer.tick((1, Some(at(heard))), ms(lateness), at(now));
            assert_eq!(timer.paused, ms(paused), "at {now} ms");
            assert!(!timer.poll(ms(2000), at(now)), "at {now} ms");
        }
        timer.tick((1, Some(at(9050))), Duration::ZERO, at(12_100));
        assert!(timer.poll(ms(2000), at(12_100)), "the leader is silent while this node runs");
    }

    #[test]
    fn no_follower_campaigns_before_its_promise_has_ended() {
        let heard = monotonic();
        let at = |ms| heard + Duration::from_millis(ms);
        for (promised, expected) in [(None, 600), (Some(100), 600), (Some(1000), 1000)] {
            let turn = first_turn(heard, Duration::from_millis(600), promised.map(at));
            assert_eq!(turn, at(expected));
        }
    }
}
