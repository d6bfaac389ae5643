//! Whether the next entry waits for the clients that the last one has answered.
//!
//! A client sends its next message when it has the `250` of the last one. If the next entry goes at
//! once, they all just miss it: they wait for that commit and then for their own, and each entry holds
//! half of them. Where commits are slow it is better to wait for them, as journals of file systems do.
//!
//! That pays when they come back, and hardly anybody else comes while their entry is on its way. Mail
//! that comes at a pace of its own would only be held up, and is waited for less and less.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout_at;

use super::linger_backoff::Distrust;

/// While commits are quicker, processors would only be idle: they have work for the time of one.
const WORTH: Duration = Duration::from_micros(1500);
/// Clients are waited for as long as a commit takes, and this: busy processors need that to serve them all.
const WAY_BACK: Duration = Duration::from_millis(3);
/// From here on it is the time of a commit alone. With more, sessions that have time to spare would all be
/// gathered, too, and then look like those that have none: nobody is left to come late.
const ENOUGH: Duration = Duration::from_millis(6);
/// No wait is longer.
const LONGEST: Duration = Duration::from_millis(20);
/// One client of so many is not waited for: some always have something else to do.
const STRAGGLERS: usize = 8;
/// A wait was in vain if more than one message for so many has missed the entry.
const LATE: usize = 4;

/// What a proposer knows of its clients.
#[derive(Default)]
pub(super) struct Linger {
    clients: Mutex<Clients>,
    /// Rings when the last one that is waited for is back.
    back: Notify,
}

impl Linger {
    /// So many clients are about to be answered, whose entry `took` so long.
    pub(super) fn answered(&self, clients: usize, took: Duration) {
        self.clients.lock().answered(monotonic(), clients, took);
    }

    /// A client has brought a message.
    pub(super) fn came(&self) {
        if self.clients.lock().came() {
            self.back.notify_waiters();
        }
    }

    /// Waits for those who were answered, if that is worth it. The entry has `room` for so many.
    pub(super) async fn wait(&self, room: usize) {
        // From here on it hears the ring.
        let back = self.back.notified();
        let Some(until) = self.clients.lock().wait(monotonic(), room) else { return };
        // What has come of it is in the state.
        let _ = timeout_at(until.into(), back).await;
        self.clients.lock().waited();
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Nobody is expected.
    #[default]
    Idle,
    /// So many are not back yet. They may come until then.
    Away { clients: usize, until: Instant },
    /// They were waited for and came. So many have come since.
    Gathered { late: usize },
}

#[derive(Debug, Default)]
struct Clients {
    state: State,
    /// How long the last commit took.
    took: Duration,
    distrust: Distrust,
}

impl Clients {
    fn answered(&mut self, now: Instant, clients: usize, took: Duration) {
        match self.state {
            State::Gathered { late } if late * LATE > clients => self.distrust.in_vain(),
            State::Gathered { .. } => self.distrust.paid(),
            State::Idle | State::Away { .. } => {}
        }
        // One slow commit says nothing of the next one.
        let usual = took.min(std::mem::replace(&mut self.took, took));
        self.state = if usual < WORTH {
            State::Idle
        } else {
            let until = now + (usual + WAY_BACK).min(ENOUGH).max(usual).min(LONGEST);
            State::Away { clients: clients - clients / STRAGGLERS, until }
        };
    }

    /// True for the last one that is expected.
    const fn came(&mut self) -> bool {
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

    /// Until when the next entry waits.
    fn wait(&mut self, now: Instant, room: usize) -> Option<Instant> {
        let State::Away { clients, until } = std::mem::take(&mut self.state) else { return None };
        // Where the entry will be full, others have to wait anyway.
        if clients == 0 || clients > room || until <= now || !self.distrust.allows() {
            return None;
        }
        self.state = State::Away { clients, until };
        Some(until)
    }

    fn waited(&mut self) {
        match std::mem::take(&mut self.state) {
            State::Away { clients: 0, .. } => self.state = State::Gathered { late: 0 },
            State::Away { .. } => self.distrust.in_vain(),
            State::Idle | State::Gathered { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests;
