//! Pipelining across messages: starts the next transaction before the reply to the previous message
//! arrives.

use convoy_base::clock::Instant;

use super::transaction::{ActiveTransaction, Transaction};
use super::{Client, Event, State};

impl Client {
    /// Pipelines the first commands of the next message after the end of the current one (RFC 2920
    /// 3.1). Call this after [`Self::finish`]. Returns false if that is not possible; the caller
    /// must then wait for [`Event::Ready`] and use [`Self::send`].
    pub fn follow(&mut self, now: Instant, transaction: Transaction) -> bool {
        let State::End(_, None) = &self.state else { return false };
        if self.pix.holds_end() {
            return false;
        }
        let mut next = ActiveTransaction::plan(transaction, &self.extensions, &self.options, false);
        if next.is_decided() || !next.is_pipelined() {
            return false;
        }
        self.send_group(next.commands());
        if let State::End(_, following) = &mut self.state {
            *following = Some(Box::new(next));
        }
        self.reset_deadline(now);
        true
    }

    /// Makes the pipelined transaction the current one, once the previous message has its reply.
    pub(super) fn switch_to_pipelined(&mut self, now: Instant, next: Box<ActiveTransaction>) {
        self.events.push_back(Event::Next);
        self.state = State::Envelope(next);
        self.reset_deadline(now);
    }
}
