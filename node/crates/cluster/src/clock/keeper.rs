//! The state machine that decides which time a node uses. It reads no clock itself.
//!
//! The node's time advances with a steady clock, which counts from boot and cannot be set. Only a
//! majority of the members can step it. A single node steps it once a jump of its system clock has
//! lasted for [`HOLD`], and so does a majority whose clocks have booted before the saved time.
//!
//! `Timestamp::now()` checks the system clock against this time. A member proposes nothing until
//! its time is confirmed.

use std::time::Duration;

use convoy_base::clock::{Reference, Skipped, TOLERANCE, Timestamp};
use convoy_proto::machine::{Clock, ClockState};

/// How long a doubtful clock is given to be corrected. NTP clients can take over half an hour to
/// undo a jump.
pub(super) const HOLD: Duration = Duration::from_secs(3600);
/// The age above which another node's reading is ignored.
pub(super) const MAX_READING_AGE: Duration = Duration::from_secs(3);
/// How long a majority must agree on a new time. This outlasts a reading, so that two clocks that
/// are wrong one after the other do not form a majority.
const SETTLE: Duration = Duration::from_secs(4);
/// How long a starting node that has a quorum waits for an agreement.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long the time may be unconfirmed before the node reports it.
const GRACE: Duration = Duration::from_secs(10);
/// The time follows a slewed system clock by at most one part in this many. NTP clients slew by up
/// to one in twelve.
const SLEW_DIVISOR: u32 = 10;
/// How far a member's clock may be from the cluster's time and still be used. Mail that is stamped
/// too late waits for that long on the other members. The error of a reading is smaller.
const MAX_MEMBER_OFFSET: Duration = Duration::from_secs(5);

/// Another member's clocks, advanced to the present.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub system: Timestamp,
    /// The time that the member uses.
    pub used: Timestamp,
    pub is_confirmed: bool,
}

/// Everything that one decision is based on.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub steady: Duration,
    pub system: Timestamp,
    /// The number of members, including this node and those that are down.
    pub members: usize,
    pub others: Vec<Reading>,
    /// Whether any group has a leader with a quorum. Only a starting node needs to know.
    pub has_quorum: bool,
}

impl Observation {
    /// The time on which a majority's system clocks agree. A majority always includes the median;
    /// of an even number of clocks, that is the time between the middle two that is nearest `near`.
    fn majority(&self, near: Timestamp) -> Option<Timestamp> {
        let mut all: Vec<_> = self.others.iter().map(|other| other.system).collect();
        all.push(self.system);
        all.sort_unstable();
        let median = near.clamp(all[(all.len() - 1) / 2], all[all.len() / 2]);
        let agreeing = all.iter().filter(|time| time.agrees_with(median)).count();
        (self.members > 1 && agreeing > self.members / 2).then_some(median)
    }

    fn confirmed_times(&self) -> impl Iterator<Item = Timestamp> {
        self.others.iter().filter(|other| other.is_confirmed).map(|other| other.used)
    }

    fn is_in_use(&self, time: Timestamp) -> bool {
        self.confirmed_times().any(|used| used.agrees_with(time))
    }

    /// The latest time of the members whose clocks show `system`. A clock that has just been
    /// corrected is left out, because for a moment its member reports the offset of the old one.
    fn latest_used_with(&self, system: Timestamp) -> Option<Timestamp> {
        let alike = self.others.iter().filter(|other| other.system.agrees_with(system));
        alike.filter(|other| other.is_confirmed).map(|other| other.used).max()
    }
}

/// What a node remembers across a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Memory {
    pub time: Timestamp,
    /// The steady clock at `time`.
    pub steady: Duration,
    /// Whether a majority has agreed with this time, and it can no longer be suspected of being
    /// behind. All clocks may be behind alike soon after a boot, and after they were set back.
    pub is_agreed: bool,
    pub skipped: Skipped,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The node has no confirmed time yet.
    Starting {
        quorum_since: Option<Duration>,
    },
    Running,
}

/// A time that contradicts the node's, as it was first seen.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    time: Timestamp,
    since: Duration,
}

/// Keeps one node's time.
#[derive(Clone, Debug)]
pub(super) struct Keeper {
    now: Memory,
    phase: Phase,
    /// The steady clock when the process started.
    started: Duration,
    /// The last time before the restart, or before the time was set back. An earlier one is
    /// probably wrong.
    floor: Timestamp,
    candidate: Option<Candidate>,
    /// Since when another member has used another time, with no majority to decide.
    disputed_since: Option<Duration>,
    has_peers: bool,
    report: Clock,
}

impl Keeper {
    /// Starts from the system clock, or from the remembered time if that is later.
    pub(super) fn after_boot(before: Memory, steady: Duration, system: Timestamp) -> Self {
        let now = Memory { time: system.max(before.time), steady, is_agreed: false, ..before };
        Self::new(now, Phase::Starting { quorum_since: None }, steady, before.time)
    }

    /// Continues with the time of a process that ran since the same boot.
    pub(super) fn after_restart(before: Memory, steady: Duration) -> Self {
        let mut keeper = Self::new(before, Phase::Running, steady, before.time);
        keeper.advance(steady);
        keeper
    }

    fn new(now: Memory, phase: Phase, started: Duration, floor: Timestamp) -> Self {
        let (candidate, disputed_since, report) = (None, None, Clock::default());
        Self { now, phase, started, floor, candidate, disputed_since, has_peers: false, report }
    }

    pub(super) fn reference(&self) -> Reference {
        Reference {
            time: self.now.time,
            max_offset: match (self.is_off(), self.has_peers) {
                (true, _) => Duration::ZERO,
                (false, true) => MAX_MEMBER_OFFSET,
                (false, false) => TOLERANCE,
            },
            is_confirmed: matches!(self.phase, Phase::Running),
            skipped: self.now.skipped,
        }
    }

    /// What to remember; nothing while the time is unconfirmed.
    pub(super) const fn memory(&self) -> Option<Memory> {
        match self.phase {
            Phase::Starting { .. } => None,
            Phase::Running => Some(self.now),
        }
    }

    /// The state for the node's report; none during a normal start.
    pub(super) fn report(&self) -> Option<Clock> {
        match self.phase {
            Phase::Starting { .. } => (self.elapsed(self.started) >= GRACE)
                .then(|| Clock { state: ClockState::Unconfirmed.into(), ..Clock::default() }),
            Phase::Running => Some(self.report),
        }
    }

    /// Decides on the time at `seen.steady`.
    pub(super) fn observe(&mut self, seen: &Observation) {
        let max_slew = self.advance(seen.steady) / SLEW_DIVISOR;
        let majority = seen.majority(self.now.time);
        self.has_peers = seen.members > 1;
        if !self.start(seen, majority) {
            return;
        }
        match majority {
            Some(time) => self.follow_majority(seen, time),
            None => self.follow_system(seen, max_slew),
        }
        self.judge(seen, majority);
    }

    /// Advances the time by whole milliseconds, and returns by how much.
    fn advance(&mut self, steady: Duration) -> Duration {
        let time = self.now.time + steady.saturating_sub(self.now.steady);
        let elapsed = time.since(self.now.time);
        self.now = Memory { time, steady: self.now.steady + elapsed, ..self.now };
        elapsed
    }

    /// Chooses the first time of a starting node, and returns whether the node has one.
    fn start(&mut self, seen: &Observation, majority: Option<Timestamp>) -> bool {
        let Phase::Starting { quorum_since } = self.phase else { return true };
        let quorum_since = seen.has_quorum.then(|| quorum_since.unwrap_or(self.now.steady));
        let has_waited = quorum_since.is_some_and(|since| self.elapsed(since) >= PATIENCE);
        // By the earliest of the possible times, nothing expires sooner than by any other.
        let earliest = || {
            let all = seen.others.iter().map(|other| other.system).chain([seen.system]);
            all.filter(|time| !self.is_past(*time)).min().unwrap_or(self.now.time)
        };
        // After a power cut, all clocks may have been reset.
        let or_saved = |time: Timestamp| {
            let is_reset = self.is_past(time) && !seen.is_in_use(time);
            if is_reset { self.floor + self.elapsed(self.started) } else { time }
        };
        let first = majority
            .map(or_saved)
            .or_else(|| seen.confirmed_times().min())
            .or_else(|| (seen.members < 2 || has_waited).then(earliest));
        self.phase = match first {
            Some(_) => Phase::Running,
            None => Phase::Starting { quorum_since },
        };
        self.now.time = first.unwrap_or(self.now.time);
        // The others may have stamped mail with an earlier time, for lack of a majority.
        if let (Some(first), Some(used)) = (first, seen.confirmed_times().min())
            && used + TOLERANCE < first
        {
            self.now.skipped = Skipped { from: used, length: first.since(used) };
        }
        first.is_some()
    }

    fn follow_majority(&mut self, seen: &Observation, time: Timestamp) {
        let is_reset = self.is_reset(time);
        let wait = if is_reset { HOLD } else { SETTLE };
        if time.agrees_with(self.now.time) {
            (self.now.time, self.candidate) = (time, None);
        } else if seen.is_in_use(time) || self.persistence(time) >= wait {
            self.step(time);
        } else {
            // The members have saved different times, and the latest is nearest to the present.
            let is_later = |used: &Timestamp| is_reset && *used > self.now.time + TOLERANCE;
            if let Some(latest) = seen.latest_used_with(time).filter(is_later) {
                self.step(latest);
            }
            return;
        }
        self.now.is_agreed |= self.elapsed(self.started) >= HOLD && !self.is_past(time);
    }

    fn is_past(&self, time: Timestamp) -> bool {
        time + TOLERANCE < self.floor
    }

    /// Whether clocks that show `time` seem to have been reset at boot.
    fn is_reset(&self, time: Timestamp) -> bool {
        !self.now.is_agreed && self.is_past(time) && !self.is_past(self.now.time)
    }

    fn follow_system(&mut self, seen: &Observation, max_slew: Duration) {
        if !self.is_contradicted_by(seen.system) {
            self.now.time = seen.system.clamp(self.now.time - max_slew, self.now.time + max_slew);
            self.candidate = None;
        } else if seen.members > 1 {
            self.candidate = None;
        } else if self.persistence(seen.system) >= HOLD {
            self.now.is_agreed = false;
            self.step(seen.system);
        }
    }

    /// How long `time` has been the candidate for a step.
    fn persistence(&mut self, time: Timestamp) -> Duration {
        let same = self.candidate.filter(|it| time.agrees_with(it.time + self.elapsed(it.since)));
        let candidate = same.unwrap_or(Candidate { time, since: self.now.steady });
        self.candidate = Some(candidate);
        self.elapsed(candidate.since)
    }

    /// Sets the time. Unless the old one was agreed, it may have been behind all along, and the
    /// mail that it stamped is younger than it now looks. Such steps add up.
    fn step(&mut self, time: Timestamp) {
        let (old, skipped) = (self.now.time, &mut self.now.skipped);
        if !self.now.is_agreed {
            skipped.from = if time > old { old } else { skipped.from };
            skipped.length = (skipped.length + time.since(old)).saturating_sub(old.since(time));
        }
        if time < old {
            (self.floor, self.now.is_agreed) = (self.floor.max(old), false);
        }
        (self.now.time, self.candidate) = (time, None);
    }

    fn judge(&mut self, seen: &Observation, majority: Option<Timestamp>) {
        let time = self.now.time;
        let is_disputed =
            majority.is_none() && seen.others.iter().any(|other| !other.used.agrees_with(time));
        self.disputed_since = is_disputed.then(|| self.disputed_since.unwrap_or(self.now.steady));
        let is_outvoted = majority
            .map_or(self.report.state() == ClockState::Wrong, |agreed| agreed.agrees_with(time));
        let state = match (self.is_contradicted_by(seen.system), is_outvoted) {
            (true, true) => ClockState::Wrong,
            (true, false) => ClockState::Jumped,
            (false, _) if self.disputed_since.is_some_and(|at| self.elapsed(at) >= GRACE) => {
                ClockState::Unconfirmed
            }
            (false, _) => ClockState::Right,
        };
        let is_held = seen.members < 2 || majority.is_some_and(|agreed| self.is_reset(agreed));
        let held = self.candidate.filter(|_| is_held);
        let hold_left = held.map(|it| HOLD.saturating_sub(self.elapsed(it.since)));
        self.report = Clock {
            state: state.into(),
            offset_ms: seen.system.0.wrapping_sub(time.0).cast_signed(),
            hold_left_ms: u64::try_from(hold_left.unwrap_or_default().as_millis()).unwrap_or(0),
        };
    }

    /// A clock that is off must come well within the tolerance again, so that the state of one
    /// that is near the limit does not alternate.
    fn is_contradicted_by(&self, system: Timestamp) -> bool {
        let limit = if self.is_off() { TOLERANCE / 2 } else { TOLERANCE };
        Duration::from_millis(system.0.abs_diff(self.now.time.0)) > limit
    }

    fn is_off(&self) -> bool {
        matches!(self.report.state(), ClockState::Wrong | ClockState::Jumped)
    }

    const fn elapsed(&self, since: Duration) -> Duration {
        self.now.steady.saturating_sub(since)
    }
}

#[cfg(test)]
mod tests;
