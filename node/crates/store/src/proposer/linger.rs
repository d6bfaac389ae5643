//! Group commit delay: decides whether the next entry waits for the clients that the previous entry
//! acknowledged.
//!
//! A client sends its next message once it has the `250` for the previous one. If the next entry
//! starts immediately, all those clients just miss it: they wait for that commit and then for their
//! own, and each entry serves only half of the clients. If commits are slow, it is better to wait
//! for them, as file system journals do.
//!
//! The delay pays off if those clients do send again, and few other messages arrive while their
//! entry is in flight. Mail whose arrival does not depend on acknowledgements would only be held
//! up, so after useless delays the proposer backs off exponentially. A replicated entry costs
//! several syncs and calls, so there a delay pays off as soon as it gathers half as many messages
//! as the previous entry had.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// If commits take less time than this, no delay is used. The CPUs have enough other work for the
/// duration of such a commit, so a delay would only leave them idle.
const MIN_COMMIT_TIME: Duration = Duration::from_micros(1500);
/// The delay is the duration of one commit plus this margin, which gives busy CPUs time to serve
/// all the returning clients.
const RETURN_MARGIN: Duration = Duration::from_millis(3);
/// `RETURN_MARGIN` does not extend the delay beyond this. A longer delay would also gather the
/// sessions that pause between messages. No message would then arrive late, so those sessions would
/// be mistaken for sessions that send as fast as they can, and the delay for a success.
const MARGIN_CAP: Duration = Duration::from_millis(6);
/// The maximum delay.
const MAX_DELAY: Duration = Duration::from_millis(20);
/// The delay does not wait for one in this many clients, because some are always busy with
/// something else.
const STRAGGLER_RATIO: usize = 8;
/// A delay counts as useless (a miss) if the messages that arrived too late for the entry exceed
/// the number of messages in the entry divided by this number.
const LATE_RATIO: usize = 4;

/// The group commit delay of one proposer.
#[derive(Default)]
pub(super) struct Linger {
    clients: Mutex<Clients>,
    /// Notified when the last awaited client has returned.
    back: Notify,
}

impl Linger {
    /// Records that `clients` clients are about to be acknowledged, and that their commit took
    /// `took`.
    pub(super) fn answered(&self, clients: usize, took: Duration, is_replicated: bool) {
        let mut state = self.clients.lock();
        state.is_replicated = is_replicated;
        state.answered(monotonic(), clients, took);
    }

    /// Records that a client has submitted a message. An awaited client that does so has
    /// "returned".
    pub(super) fn record_arrival(&self) {
        if self.clients.lock().record_arrival() {
            self.back.notify_waiters();
        }
    }

    /// Waits for the acknowledged clients to return, if that is worthwhile. `room` is the number of
    /// commands that still fit into the entry.
    pub(super) async fn wait(&self, room: usize) {
        // Register first, so that no notification from here on is missed.
        let back = self.back.notified();
        let Some(until) = self.clients.lock().wait(monotonic(), room) else { return };
        // The result is ignored: the state records whether the clients returned.
        let _ = timeout_at(until.into(), back).await;
        self.clients.lock().waited();
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// No client is expected.
    #[default]
    Idle,
    /// This many clients have not returned yet; they are awaited until `until`.
    Away { clients: usize, until: Instant },
    /// The awaited clients have returned; `late` more messages have arrived since.
    Gathered { late: usize },
}

#[derive(Debug, Default)]
struct Clients {
    state: State,
    /// How long the last commit took.
    took: Duration,
    /// The number of clients that it acknowledged.
    answered: usize,
    is_replicated: bool,
    backoff: LingerBackoff,
}

impl Clients {
    fn answered(&mut self, now: Instant, clients: usize, took: Duration) {
        match self.state {
            State::Gathered { late } if !self.is_replicated && late * LATE_RATIO > clients => {
                self.backoff.record_miss()
            }
            State::Gathered { .. } => self.backoff.record_hit(),
            State::Idle | State::Away { .. } => {}
        }
        self.answered = clients;
        // Use the faster of the last two commits, because a single slow commit does not predict the
        // next.
        let usual = took.min(std::mem::replace(&mut self.took, took));
        self.state = if usual < MIN_COMMIT_TIME {
            State::Idle
        } else {
            let until = now + (usual + RETURN_MARGIN).min(MARGIN_CAP).max(usual).min(MAX_DELAY);
            State::Away { clients: clients - clients / STRAGGLER_RATIO, until }
        };
    }

    /// Records an arrival and returns true if it was the last one expected.
    const fn record_arrival(&mut self) -> bool {
        match &mut self.state {
            State::Idle | State::Away { clients: 0, .. } => false,
            State::Away { clients, .. } => {
                *clients -= 1;
                *clients == 0
            }
            State::Gathered { late } => {
                *late += 1;
                false
            }
        }
    }

    /// Returns the deadline until which the next entry waits, or `None` if it does not wait.
    fn wait(&mut self, now: Instant, room: usize) -> Option<Instant> {
        let State::Away { clients, until } = std::mem::take(&mut self.state) else { return None };
        // Do not wait if the entry will be full, because some clients would miss it anyway.
        if clients == 0 || clients > room || until <= now || !self.backoff.allows() {
            return None;
        }
        self.state = State::Away { clients, until };
        Some(until)
    }

    fn waited(&mut self) {
        match std::mem::take(&mut self.state) {
            State::Away { clients: 0, .. } => self.state = State::Gathered { late: 0 },
            State::Away { clients, .. } if self.is_replicated && clients * 2 <= self.answered => {
                self.state = State::Gathered { late: 0 }
            }
            State::Away { .. } => self.backoff.record_miss(),
            State::Idle | State::Gathered { .. } => {}
        }
    }
}

// Exponential back-off for group commit delays. When a delay gathers no further writes, the next
// opportunities to delay are skipped: four times as many after each miss, up to 256.

/// The factor by which the number of skipped opportunities grows after each useless delay.
const GROWTH: u32 = 4;
/// The maximum number of opportunities skipped before a delay is tried again.
const PAUSE_MAX: u32 = 256;

/// The back-off state, derived from the results of recent delays.
#[derive(Debug, Default)]
struct LingerBackoff {
    /// The number of opportunities that remain to be skipped.
    pause: u32,
    /// The number of opportunities to skip after the next useless delay.
    next_pause: u32,
}

impl LingerBackoff {
    /// Consumes one opportunity to delay and returns whether to use it.
    const fn allows(&mut self) -> bool {
        let allows = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        allows
    }

    /// Records that a delay gathered further writes.
    const fn record_hit(&mut self) {
        self.next_pause /= 2;
    }

    /// Records that a delay gathered nothing.
    fn record_miss(&mut self) {
        self.pause = self.next_pause;
        self.next_pause = (self.next_pause.max(1) * GROWTH).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests;
