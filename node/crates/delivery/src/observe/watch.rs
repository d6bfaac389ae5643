//! Watches on single messages, for `mtactl send-test`. A watch reports the connections that may
//! carry its message, the transaction that does, and the committed results.
//!
//! While there is no watch, each check on the delivery path is one atomic load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;
use convoy_message::Outcome;
use convoy_proto::admin::WatchEvent;
use convoy_proto::admin::watch_event::Event;
use tokio::sync::mpsc;

/// Maximum number of watches on a node.
const WATCHES_MAX: usize = 16;
/// Maximum number of events buffered per watch.
const EVENTS_MAX: usize = 2000;
/// The part of the buffer that transcript lines may not use, so that they cannot displace a result.
const RESERVED_EVENTS: usize = 100;
/// Maximum number of connections whose opening is reported to one watch.
const OPENINGS_MAX: u32 = 64;

/// The subscription to one message.
#[derive(Debug)]
pub(crate) struct Watch {
    id: MessageId,
    domains: Vec<String>,
    openings: AtomicU32,
    events: mpsc::Sender<WatchEvent>,
}

impl Watch {
    /// Reports an event. A slow reader misses events; delivery never waits for it.
    pub(crate) fn send(&self, connection: u64, event: Event) {
        if matches!(event, Event::Line(_)) && self.events.capacity() <= RESERVED_EVENTS {
            return;
        }
        let at_ms = Timestamp::now().as_millis();
        drop(self.events.try_send(WatchEvent { at_ms, connection, event: Some(event) }));
    }
}

/// A set of watches: all those of the node, or those that follow one connection.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    has_any: AtomicBool,
    all: Mutex<Vec<Arc<Watch>>>,
}

impl Watches {
    /// Adds a watch, which ends when the receiver is dropped. Returns `None` if there are too many.
    pub(crate) fn subscribe(
        &self,
        id: MessageId,
        domains: Vec<String>,
    ) -> Option<mpsc::Receiver<WatchEvent>> {
        let mut all = self.all.lock();
        all.retain(|watch| !watch.events.is_closed());
        if all.len() >= WATCHES_MAX {
            return None;
        }
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        all.push(Arc::new(Watch { id, domains, openings: AtomicU32::new(0), events }));
        self.has_any.store(true, Ordering::Release);
        Some(receiver)
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Makes `watches` the only members of the set.
    pub(crate) fn replace(&self, watches: Vec<Arc<Watch>>) {
        let mut all = self.all.lock();
        self.has_any.store(!watches.is_empty(), Ordering::Release);
        *all = watches;
    }

    /// The watch on a message.
    pub(crate) fn of_message(&self, id: MessageId) -> Option<Arc<Watch>> {
        self.matching(|watch| watch.id == id).pop()
    }

    /// The watches that want the opening of a new connection for one of `domains`.
    pub(crate) fn of_new_connection(&self, domains: &[&str]) -> Vec<Arc<Watch>> {
        self.matching(|watch| {
            watch.domains.iter().any(|domain| domains.contains(&domain.as_str()))
                && watch.openings.fetch_add(1, Ordering::Relaxed) < OPENINGS_MAX
        })
    }

    /// Reports an event to all watches.
    pub(crate) fn send(&self, connection: u64, event: impl Fn() -> Event) {
        self.matching(|_| true).iter().for_each(|watch| watch.send(connection, event()));
    }

    fn matching(&self, is_wanted: impl Fn(&Watch) -> bool) -> Vec<Arc<Watch>> {
        if !self.has_any() {
            return Vec::new();
        }
        let mut all = self.all.lock();
        all.retain(|watch| !watch.events.is_closed());
        self.has_any.store(!all.is_empty(), Ordering::Release);
        all.iter().filter(|watch| is_wanted(watch)).cloned().collect()
    }
}

/// The server's reply and the local reason, as far as an outcome has them.
pub(crate) fn describe(Outcome { reply, reason, .. }: &Outcome) -> String {
    if reply.is_empty() || reason.is_empty() {
        format!("{reply}{reason}")
    } else {
        format!("{reply} ({reason})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_ends_with_its_reader_and_watches_are_limited() {
        let watches = Watches::default();
        let subscribe = |n| watches.subscribe(MessageId(n as u128), Vec::new());
        let readers: Vec<_> = (0..=WATCHES_MAX).filter_map(subscribe).collect();
        assert_eq!(readers.len(), WATCHES_MAX);
        assert!(watches.of_message(MessageId(1)).is_some());
        drop(readers);
        assert!(watches.of_message(MessageId(1)).is_none() && !watches.has_any());
    }

    #[test]
    fn a_busy_queue_cannot_displace_the_result() {
        let watches = Watches::default();
        let mut reader = watches.subscribe(MessageId(1), vec!["a.example".to_owned()]).unwrap();
        assert!(watches.of_new_connection(&["b.example"]).is_empty());
        let openings = (0..1000).flat_map(|_| watches.of_new_connection(&["a.example"]));
        assert_eq!(openings.count(), OPENINGS_MAX as usize);
        (0..2 * EVENTS_MAX).for_each(|_| watches.send(1, || Event::Line(String::new())));
        watches.send(0, || Event::Result(Default::default()));
        let last = std::iter::from_fn(|| reader.try_recv().ok()).last().unwrap();
        assert!(matches!(last.event, Some(Event::Result(_))));
    }
}
