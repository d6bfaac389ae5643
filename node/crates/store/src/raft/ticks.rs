//! The shared tick of all Raft groups: schedules heartbeats and switches election timers on and
//! off.
//!
//! openraft's own timer wakes every group fifty times a second, usually to do nothing. Instead, one
//! task checks all groups ten times a second. Groups led by this node send their heartbeats at the
//! same moment. Followers that hear from their leader have the timer disabled, since it only
//! triggers elections; it is enabled again as soon as a heartbeat is late, long before an election
//! is due.
//!
//! The election timeout allows for a leader that is merely slow. If the leader's connections have
//! closed, the followers campaign as soon as its lease has expired, staggered to avoid a split
//! vote.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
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

/// A guard that re-enables openraft's own timers when it is dropped.
struct TimerGuard(Arc<BTreeMap<GroupId, Arc<Group>>>);

impl Drop for TimerGuard {
    fn drop(&mut self) {
        for group in self.0.values() {
            group.raft().runtime_config().tick(true);
        }
    }
}

/// Spawns the task that ticks all groups until it is aborted.
pub(crate) fn spawn(groups: Arc<BTreeMap<GroupId, Arc<Group>>>, timing: Timing) -> JoinHandle<()> {
    let groups = TimerGuard(groups);
    tokio::spawn(async move {
        let mut ticker = interval(Duration::from_millis(timing.heartbeat_ms));
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for count in (0..TICKS_PER_HEARTBEAT).cycle() {
            ticker.tick().await;
            for group in groups.0.values() {
                group.pace(count == 0, timing);
            }
        }
    })
}

/// Whether a follower that last heard from its leader at `heard` needs its election timer.
fn is_late(heard: Option<Instant>, now: Instant, timing: Timing) -> bool {
    // Slightly more than one heartbeat interval, so that a lost heartbeat starts the timer but no
    // election yet.
    let threshold =
        Duration::from_millis(timing.heartbeat_ms * u64::from(TICKS_PER_HEARTBEAT) * 5 / 4);
    heard.is_none_or(|heard| now.saturating_duration_since(heard) >= threshold)
}

/// When the follower with rank `place` starts an election, after the leader has died. `heard` is
/// when the follower last heard from the leader.
fn campaign_at(heard: Instant, place: u32, timing: Timing) -> Instant {
    let lease = Duration::from_millis(timing.election_max_ms);
    // Stagger the candidates by one heartbeat interval each, which is longer than an election
    // takes.
    heard + lease + Duration::from_millis(timing.heartbeat_ms) * TICKS_PER_HEARTBEAT * place
}

impl Group {
    fn pace(&self, beats: bool, timing: Timing) {
        let raft = self.raft();
        let may_lead = self.parts.log.is_whole();
        raft.runtime_config().elect(may_lead);
        let (leads, others, votes) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let (now, committed) =
                (&metrics.membership_config, &metrics.committed_membership_config);
            self.note_progress(&metrics);
            let mut voters = now.voter_ids().chain(committed.voter_ids());
            let votes = voters.any(|id| id == metrics.id);
            (metrics.state == ServerState::Leader, now.nodes().take(2).count() > 1, votes)
        };
        let must_tick = if leads && beats && others {
            // If the core's request channel is full, the core is busy; enable its own timer to send
            // the heartbeat.
            tokio::task::unconstrained(raft.trigger().heartbeat()).now_or_never().is_none()
        } else {
            // Only voters can campaign.
            !leads && votes && is_late(self.heard(), monotonic(), timing)
        };
        raft.runtime_config().tick(must_tick);
        if must_tick && !leads && may_lead && self.is_next(timing) {
            // A needless election attempt is harmless, because a node that still hears the leader
            // grants no vote. If the core's channel is full, the next tick retries.
            let _ = tokio::task::unconstrained(raft.trigger().elect(true)).now_or_never();
        }
    }

    /// Records the replicas' progress in the log's retention state, if this node is the leader.
    pub(super) fn note_progress(&self, metrics: &RaftMetrics<TypeConfig>) {
        if let Some(progress) = &metrics.replication {
            let matched = progress.values().map(|last| last.map_or(0, |last| last.index()));
            self.parts.log.set_replicated_to_all(matched.min().unwrap_or(0));
        }
        self.parts.log.set_lacking(first_lacking(metrics));
    }

    /// Whether the leader has died and this node's time to campaign has come.
    fn is_next(&self, timing: Timing) -> bool {
        let Some(heard) = self.heard() else { return false };
        let rank = self.candidate_rank();
        rank.is_some_and(|place| campaign_at(heard, place, timing) < monotonic())
    }

    /// This node's rank among the remaining voters, if the leader's connections have closed. The
    /// order differs between groups, so that one node does not win them all.
    fn candidate_rank(&self) -> Option<u32> {
        let raft = self.raft();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        if !self.parts.peers.is_lost(NodeId(leader)) {
            return None;
        }
        let voters = metrics.membership_config.voter_ids();
        let mut candidates: Vec<u64> = voters.filter(|id| *id != leader).collect();
        candidates.sort_unstable();
        candidates.dedup();
        let first = self.id().0 as usize % candidates.len().max(1);
        candidates.rotate_left(first);
        let place = candidates.iter().position(|id| *id == metrics.id)?;
        u32::try_from(place).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_election_timer_runs_only_when_a_heartbeat_is_late() {
        let timing = Timing::default();
        let now = monotonic() + Duration::from_secs(10);
        let heard = |ms| Some(now - Duration::from_millis(ms));
        assert!(is_late(None, now, timing));
        let between = timing.heartbeat_ms * u64::from(TICKS_PER_HEARTBEAT);
        assert!(!is_late(heard(between), now, timing), "heartbeats are regular");
        // The check runs once per tick, so it must report lateness one tick before the election is
        // due.
        assert!(is_late(heard(timing.election_min_ms - timing.heartbeat_ms), now, timing));
    }

    #[test]
    fn candidates_start_after_the_lease_and_before_the_election_timeout() {
        let timing = Timing::default();
        let heard = monotonic();
        let lease = Duration::from_millis(timing.election_max_ms);
        assert_eq!(campaign_at(heard, 0, timing), heard + lease);
        let clock = lease + Duration::from_millis(timing.election_min_ms);
        assert!(campaign_at(heard, 1, timing) < heard + clock, "the second of two");
        assert!(campaign_at(heard, 1, timing) > campaign_at(heard, 0, timing));
    }
}
