//! A message that begins before the one before it is answered.

use convoy_base::clock::Instant;

use super::transaction::{Course, Transaction};
use super::{Client, Event, State};

impl Client {
    /// After [`Self::finish`]: sends the first commands of another message behind the end of this one,
    /// in one group (RFC 2920 3.1). False when it has to wait for [`Event::Ready`] and
    /// [`Self::send`].
    pub fn follow(&mut self, now: Instant, transaction: Transaction) -> bool {
        let State::End(_, None) = &self.state else { return false };
        if self.pix.holds_end() {
            return false;
        }
        let mut next = Course::plan(transaction, &self.extensions, &self.profile, false);
        if next.is_decided() || !next.is_pipelined() {
            return false;
        }
        self.say(next.commands());
        if let State::End(_, following) = &mut self.state {
            *following = Some(Box::new(next));
        }
        self.wait(now);
        true
    }

    /// The message before it is answered: what comes now is about this one.
    pub(super) fn go_on_with(&mut self, now: Instant, next: Box<Course>) {
        self.events.push_back(Event::Next);
        self.state = State::Envelope(next);
        self.wait(now);
    }
}
