//! What a few servers need: time for replies that come line by line, an end of the session where they
//! answer too early, and care for the firewalls that stand before them.

use bytes::Bytes;
use convoy_base::clock::Instant;

use super::transaction::Course;
use super::{Answer, Client, Event, Failure, Phase, State};

/// PIX firewalls put asterisks in the place of most letters of a greeting.
const MASKED_MIN: usize = 10;

/// A PIX firewall of Cisco's between us and the server.
#[derive(Debug, Default)]
pub(super) struct Pix {
    is_there: bool,
    /// The end of a message, which goes out when all before it has.
    held: Option<Bytes>,
}

impl Pix {
    /// Does the end of a message wait for its packet?
    pub(super) const fn holds_end(&self) -> bool {
        self.held.is_some()
    }
}

impl Client {
    /// Does the greeting show a PIX firewall?
    #[must_use]
    pub const fn is_behind_pix(&self) -> bool {
        self.pix.is_there
    }

    /// The server is ready for us.
    pub(super) fn greeted(&mut self, now: Instant, answer: &Answer) {
        let asterisks = answer.lines.iter().map(|line| line.matches('*').count()).sum::<usize>();
        self.pix.is_there = asterisks >= MASKED_MIN;
        self.hello(now);
    }

    /// Sends the end of a message: behind a PIX firewall when all before it is on its way, so that it has
    /// a packet of its own.
    pub(super) fn end_with(&mut self, end: Bytes) {
        let waits = self.pix.is_there && self.profile.spares_pix && !self.out.is_empty();
        if waits {
            self.pix.held = Some(end);
        } else {
            self.out.push_back(end);
        }
    }

    /// What was handed out is on its way: the end of the message may follow, if that is all of it.
    pub(super) fn let_end_follow(&mut self) {
        if matches!(self.state, State::End(..)) && self.out.is_empty() {
            self.out.extend(self.pix.held.take());
        }
    }

    /// A server that answers before the message has ended refuses it; nobody knows where the two
    /// sides stand after that.
    pub(super) fn answered_early(&mut self, course: Course, answer: Answer) {
        let failure = Failure::Unexpected { phase: Phase::Body, answer: answer.clone() };
        let verdicts = if answer.is_transient() || answer.is_permanent() {
            course.ended(&answer)
        } else {
            course.broken(&failure)
        };
        self.events.push_back(Event::Done(verdicts));
        self.fail(failure);
    }

    /// A server that has sent the first line of a reply has some time for the others.
    pub(super) fn await_rest(&mut self, now: Instant) {
        let is_awaited = self.deadline.is_some() && !matches!(self.state, State::Quit);
        if self.reader.has_begun() && is_awaited {
            self.deadline = Some(now + self.profile.rest_timeout);
        }
    }
}
