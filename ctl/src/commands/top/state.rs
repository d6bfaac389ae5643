//! What the screen of `top` shows: the latest replies, and whether the node still answers.

use convoy_proto::admin::{OverviewReply, TrafficReply, TrafficSpan};
use tokio::time::Instant;

use super::causes::Causes;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The node's socket or address.
    pub(super) place: String,
    pub(super) has_colour: bool,
    /// The latest overview, and when it arrived.
    pub(super) overview: Option<(OverviewReply, Instant)>,
    /// Why the latest call for the overview failed, if it did.
    pub(super) failure: Option<String>,
    pub(super) causes: Causes,
    pub(super) span: TrafficSpan,
    /// The traffic of `span`, or the reason why there is none. `None` until the node has answered.
    pub(super) traffic: Option<Result<TrafficReply, String>>,
}

impl State {
    /// Takes the result of a call for the overview. After a failure, the last overview stays.
    pub(super) fn receive(&mut self, result: Result<OverviewReply, String>, now: Instant) {
        match result {
            Ok(reply) => (self.overview, self.failure) = (Some((reply, now)), None),
            Err(reason) => self.failure = Some(reason),
        }
    }

    /// Switches the charts to `span`.
    pub(super) fn select(&mut self, span: TrafficSpan) {
        if span != self.span {
            (self.span, self.traffic) = (span, None);
        }
    }
}
