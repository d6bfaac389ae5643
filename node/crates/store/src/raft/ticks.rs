//! When groups beat, and when their clocks tick.
//!
//! Raft's own clock wakes every group fifty times a second, to find out that nothing is to be
//! done. Here one task looks at all groups ten times a second: those that are led here beat, all
//! at the same moment; those that hear from their leader need no clock, which only decides on
//! elections. As soon as a leader is late, long before an election is due, the clock runs again.
//!
//! That clock waits for a leader that may only be slow. One whose connections have ended is not
//! slow: as soon as its lease is over, the others ask for votes, one after the other, so that they
//! do not take them from each other.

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

/// Looks between two heartbeats, counted in [`Timing::heartbeat_ms`].
const BEAT_EVERY: u32 = 2;

/// Clocks run again when this is dropped.
struct Groups(Arc<BTreeMap<GroupId, Arc<Group>>>);

impl Drop for Groups {
    fn drop(&mut self) {
        for group in self.0.values() {
            group.raft().runtime_config().tick(true);
        }
    }
}

/// Looks after the groups until the task is aborted.
pub(crate) fn keep(groups: Arc<BTreeMap<GroupId, Arc<Group>>>, timing: Timing) -> JoinHandle<()> {
    let groups = Groups(groups);
    tokio::spawn(async move {
        let mut look = interval(Duration::from_millis(timing.heartbeat_ms));
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for count in (0..BEAT_EVERY).cycle() {
            look.tick().await;
            for group in groups.0.values() {
                group.pace(count == 0, timing);
            }
        }
    })
}

/// Does a follower that heard from its leader then need its clock?
fn is_late(heard: Option<Instant>, now: Instant, timing: Timing) -> bool {
    // A heartbeat and a half: one that was lost starts the clock, and no election yet.
    let patience = Duration::from_millis(timing.heartbeat_ms * u64::from(BEAT_EVERY) * 5 / 4);
    heard.is_none_or(|heard| now.saturating_duration_since(heard) >= patience)
}

/// When the one at `place` among those who could succeed a leader that has died asks for votes.
fn turn(heard: Instant, place: u32, timing: Timing) -> Instant {
    let lease = Duration::from_millis(timing.election_max_ms);
    // An election takes less than the time between two turns.
    heard + lease + Duration::from_millis(timing.heartbeat_ms) * BEAT_EVERY * place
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
            // A core with no room for a word is busy, and then its clock beats for it.
            tokio::task::unconstrained(raft.trigger().heartbeat()).now_or_never().is_none()
        } else {
            // Only voters are elected.
            !leads && votes && is_late(self.heard(), monotonic(), timing)
        };
        raft.runtime_config().tick(must_tick);
        if must_tick && !leads && may_lead && self.is_next(timing) {
            // Nobody grants a vote who still hears the leader. No room for a word: the next look.
            let _ = tokio::task::unconstrained(raft.trigger().elect(true)).now_or_never();
        }
    }

    /// Notes how far the others have the log, if this node leads them.
    pub(super) fn note_progress(&self, metrics: &RaftMetrics<TypeConfig>) {
        if let Some(progress) = &metrics.replication {
            let matched = progress.values().map(|last| last.map_or(0, |last| last.index()));
            self.parts.log.set_everywhere(matched.min().unwrap_or(0));
        }
        self.parts.log.set_lacking(first_lacking(metrics));
    }

    /// Has the leader died, and is it this node's turn to succeed it?
    fn is_next(&self, timing: Timing) -> bool {
        let Some(heard) = self.heard() else { return false };
        let heir = self.place_after_lost_leader();
        heir.is_some_and(|place| turn(heard, place, timing) < monotonic())
    }

    /// This node's place among the voters that are left, when the leader's connections have ended.
    /// It differs from group to group, so that one node does not succeed in all of them.
    fn place_after_lost_leader(&self) -> Option<u32> {
        let raft = self.raft();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        if !self.parts.peers.is_lost(NodeId(leader)) {
            return None;
        }
        let voters = metrics.membership_config.voter_ids();
        let mut heirs: Vec<u64> = voters.filter(|id| *id != leader).collect();
        heirs.sort_unstable();
        heirs.dedup();
        let first = self.id().0 as usize % heirs.len().max(1);
        heirs.rotate_left(first);
        let place = heirs.iter().position(|id| *id == metrics.id)?;
        u32::try_from(place).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_runs_before_an_election_is_due_and_not_while_the_leader_is_heard() {
        let timing = Timing::default();
        let now = monotonic() + Duration::from_secs(10);
        let heard = |ms| Some(now - Duration::from_millis(ms));
        assert!(is_late(None, now, timing));
        let between = timing.heartbeat_ms * u64::from(BEAT_EVERY);
        assert!(!is_late(heard(between), now, timing), "heartbeats are regular");
        // Looked at once per heartbeat: it must be late a look before the election.
        assert!(is_late(heard(timing.election_min_ms - timing.heartbeat_ms), now, timing));
    }

    #[test]
    fn nobody_asks_for_votes_under_the_lease_of_a_leader_and_all_before_the_clock_does() {
        let timing = Timing::default();
        let heard = monotonic();
        let lease = Duration::from_millis(timing.election_max_ms);
        assert_eq!(turn(heard, 0, timing), heard + lease);
        let clock = lease + Duration::from_millis(timing.election_min_ms);
        assert!(turn(heard, 1, timing) < heard + clock, "the second of two");
        assert!(turn(heard, 1, timing) > turn(heard, 0, timing));
    }
}
