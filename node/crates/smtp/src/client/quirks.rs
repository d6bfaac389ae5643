//! Workarounds for unusual servers: slow multi-line replies, replies before the end of the message,
//! and Cisco PIX firewalls.

use bytes::Bytes;
use convoy_base::clock::Instant;

use super::event::Event;
use super::failure::{Failure, Phase};
use super::reply_parser::RemoteReply;
use super::state::{Client, State};
use super::transaction::ActiveTransaction;

/// Minimum number of asterisks that identifies a greeting masked by a PIX firewall, which replaces
/// most characters with them.
const MIN_MASKED_CHARS: usize = 10;

impl Client {
    /// Whether the greeting indicates a PIX firewall.
    #[must_use]
    pub const fn is_behind_pix(&self) -> bool {
        self.pix.is_detected
    }

    /// Handles a positive greeting: detects a PIX firewall and sends EHLO.
    pub(super) fn on_greeting(&mut self, now: Instant, answer: &RemoteReply) {
        let asterisks = answer.lines.iter().map(|line| line.matches('*').count()).sum::<usize>();
        self.pix.is_detected = asterisks >= MIN_MASKED_CHARS;
        self.hello(now);
    }

    /// Queues the end-of-data marker. Behind a PIX firewall it is held back until all earlier data
    /// is written, so that it gets its own packet.
    pub(super) fn queue_end_of_data(&mut self, end: Bytes) {
        let waits = self.pix.is_detected && self.options.spares_pix && !self.out.is_empty();
        if waits {
            self.pix.held = Some(end);
        } else {
            self.out.push_back(end);
        }
    }

    /// Releases the held-back end-of-data marker, if all earlier data of the message has been
    /// written.
    pub(super) fn release_end_of_data(&mut self) {
        if matches!(self.state, State::End(..)) && self.out.is_empty() {
            self.out.extend(self.pix.held.take());
        }
    }

    /// Handles a reply that arrives before the end of the message. The message counts as not
    /// accepted, and the session ends because the two sides are out of sync.
    pub(super) fn on_early_reply(&mut self, active: ActiveTransaction, answer: RemoteReply) {
        let failure = Failure::Unexpected { phase: Phase::Body, answer: answer.clone() };
        let verdicts = if answer.is_transient() || answer.is_permanent() {
            active.on_final_reply(&answer)
        } else {
            active.on_failure(&failure)
        };
        self.events.push_back(Event::Done(verdicts));
        self.fail(failure);
    }

    /// Starts the timeout for the remaining lines once the first line of a multi-line reply has
    /// arrived.
    pub(super) fn await_rest(&mut self, now: Instant) {
        let is_awaited = self.deadline.is_some() && !matches!(self.state, State::Quit);
        if self.reader.has_begun() && is_awaited {
            self.deadline = Some(now + self.options.rest_timeout);
        }
    }
}
