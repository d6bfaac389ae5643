//! Fetches the periods in which recipients had to wait, such as for a pause or a limit, and merges
//! them in order of time with the events of each recipient's history.

use std::collections::HashMap;

use convoy_proto::admin::{HistoryEvent, Timeline};
use convoy_proto::delays::{Delay, DelaysReply, DelaysRequest};

/// The most timelines in one request.
pub const TIMELINES_MAX: usize = 100;

/// The delays of some timelines, by message id and recipient.
#[derive(Debug, Default)]
pub struct Delays(HashMap<(String, String), Vec<Delay>>);

/// One entry of a timeline.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step<'a> {
    /// Something that happened to the recipient.
    Event(&'a HistoryEvent),
    /// A time for which it waited.
    Delay(&'a Delay),
}

impl Delays {
    /// Reads the delays with `call`, which makes the call `Lookups.Delays`. If that fails,
    /// the remaining timelines have none.
    pub async fn fetch<F>(timelines: &[Timeline], mut call: impl FnMut(DelaysRequest) -> F) -> Self
    where
        F: Future<Output = Option<DelaysReply>>,
    {
        let mut known = HashMap::new();
        for chunk in timelines.chunks(TIMELINES_MAX) {
            let request = DelaysRequest { timelines: chunk.iter().map(without_replies).collect() };
            let Some(reply) = call(request).await else { break };
            for (timeline, found) in chunk.iter().zip(reply.timelines) {
                known.insert(key(timeline), found.delays);
            }
        }
        Self(known)
    }

    /// The delays of a timeline, oldest first.
    #[must_use]
    pub fn of(&self, timeline: &Timeline) -> &[Delay] {
        self.0.get(&key(timeline)).map_or(&[], Vec::as_slice)
    }

    /// The events and the delays of a timeline, in the order in which they began.
    #[must_use]
    pub fn steps<'a>(&'a self, timeline: &'a Timeline) -> Vec<Step<'a>> {
        let (mut delays, mut steps) = (self.of(timeline).iter().peekable(), Vec::new());
        for event in &timeline.events {
            while let Some(delay) = delays.next_if(|delay| delay.since_ms < event.at_ms) {
                steps.push(Step::Delay(delay));
            }
            steps.push(Step::Event(event));
        }
        steps.extend(delays.map(Step::Delay));
        steps
    }
}

fn key(timeline: &Timeline) -> (String, String) {
    (timeline.id.clone(), timeline.rcpt.clone())
}

fn without_replies(timeline: &Timeline) -> Timeline {
    let mut timeline = timeline.clone();
    timeline.events.iter_mut().for_each(|event| event.reply.clear());
    timeline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_follows_the_event_at_which_it_began() {
        let event = |at_ms| HistoryEvent { at_ms, ..HistoryEvent::default() };
        let delay = |since_ms| Delay { since_ms, ..Delay::default() };
        let timeline = Timeline { events: vec![event(10), event(20)], ..Timeline::default() };
        let delays = Delays([(key(&timeline), vec![delay(10), delay(15), delay(20)])].into());
        let shown = |step: Step<'_>| match step {
            Step::Event(event) => format!("e{}", event.at_ms),
            Step::Delay(delay) => format!("d{}", delay.since_ms),
        };
        let steps: Vec<_> = delays.steps(&timeline).into_iter().map(shown).collect();
        assert_eq!(steps, ["e10", "d10", "d15", "e20", "d20"]);
    }
}
