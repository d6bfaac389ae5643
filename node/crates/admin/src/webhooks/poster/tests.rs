//! Runs the poster in virtual time, against a simulated history and endpoint.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use convoy_state::webhook_policy::classify;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::webhooks::backlog::Limits;
use crate::webhooks::skipped::MAX_LISTED;

/// Gives the status for a request with these events.
type Endpoint = Box<dyn FnMut(&[u64]) -> u16>;

/// An event's id is its number, and a position is the number of the next event.
struct Simulation {
    /// The events that the webhook selects.
    events: BTreeSet<u64>,
    /// The history has removed the events before this one.
    oldest: u64,
    pauses: Vec<MessageEvent>,
    is_readable: bool,
    endpoint: RefCell<Endpoint>,
    accepted: RefCell<Vec<u64>>,
    requests: Cell<u64>,
    saved: Progress,
}

impl Context for &Simulation {
    type Slot = ();

    async fn read(&self, after: &str, events: u64, _: bool) -> ReadResult {
        if !self.is_readable {
            return Err(EventsError::NotStarted);
        }
        let from = after.parse().unwrap_or(self.oldest);
        let missed = from < self.oldest;
        let size = if missed { 0 } else { events as usize };
        let found: Vec<u64> = self.events.range(from..).take(size).copied().collect();
        let next = found.last().map_or(from.max(self.oldest), |last| last + 1);
        let event = |n: &u64| MessageEvent { id: n.to_string(), ..MessageEvent::default() };
        let more = self.events.range(next..).next().is_some();
        Ok(MessageEventPage {
            events: found.iter().map(event).collect(),
            position: next.to_string(),
            more,
            missed,
            lag: None,
        })
    }

    async fn slot(&self, _: bool) {}

    async fn send(&self, (): (), _: String, events: &[MessageEvent]) -> Result<u16, Failure> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        self.requests.set(self.requests.get() + 1);
        let numbers: Vec<u64> = events.iter().map(|it| it.id.parse().unwrap()).collect();
        let status = self.endpoint.borrow_mut()(&numbers);
        classify(status, status.to_string(), None)
            .inspect(|_| self.accepted.borrow_mut().extend(numbers))
    }

    fn is_current(&self) -> bool {
        true
    }

    fn pauses(&self) -> Vec<MessageEvent> {
        self.pauses.clone()
    }

    fn has_history(&self) -> bool {
        true
    }

    fn limits(&self) -> Limits {
        Limits { events: 10_000, age: Duration::MAX }
    }
}

impl Simulation {
    fn new(events: u64, endpoint: Endpoint) -> Self {
        Self {
            events: (0..events).collect(),
            oldest: 0,
            pauses: Vec::new(),
            is_readable: true,
            endpoint: RefCell::new(endpoint),
            accepted: RefCell::default(),
            requests: Cell::default(),
            saved: Progress::default(),
        }
    }

    fn poster(&self) -> Poster<&Self> {
        let interval = watch::channel(Duration::from_secs(10)).1;
        Poster::new(self, Arc::default(), watch::Sender::new(self.saved.clone()), interval)
    }

    /// Runs a new collector for so many minutes, and keeps what it has replicated.
    async fn run(&mut self, minutes: u64) {
        let poster = self.poster();
        let progress = poster.progress.subscribe();
        let time = Duration::from_secs(60 * minutes);
        tokio::time::timeout(time, Box::pin(poster.run())).await.unwrap_err();
        self.saved = progress.borrow().clone();
        assert!(self.saved.status.skipped_events.len() <= MAX_LISTED);
    }

    fn missing(&self) -> Vec<u64> {
        let accepted = self.accepted.borrow();
        self.events.iter().copied().filter(|it| !accepted.contains(it)).collect()
    }

    /// The numbers of events that are waiting, skipped and dropped.
    fn counts(&self) -> [u64; 3] {
        let status = &self.saved.status;
        [status.waiting, status.skipped, status.dropped]
    }
}

fn refusing(status: u16, is_refused: fn(u64) -> bool) -> Endpoint {
    Box::new(move |events| if events.iter().copied().any(is_refused) { status } else { 200 })
}

/// An endpoint that fails in one of several patterns, and recovers after 300 requests.
fn unreliable(seed: u64) -> Endpoint {
    let mut random = StdRng::seed_from_u64(seed);
    let (period, share) = (random.random_range(2..14_u64), random.random_range(0.02..0.6));
    let statuses = [0, 400, 413, 500, 502, 503, 504, random.random_range(300..600)];
    let (mut status, varies) =
        (statuses[random.random_range(0..statuses.len())], random.random_bool(0.3));
    let (mut requests, mut previous) = (0_u64, 0);
    Box::new(move |events| {
        requests += 1;
        let is_up = match seed % 5 {
            0 => random.random_bool(share),
            1 => requests.is_multiple_of(period),
            2 => (requests / period).is_multiple_of(2),
            3 => requests == period + 8,
            // The worst case: it is up just for what may be a probe.
            _ => events.len() == 1 && events[0] > previous + period,
        };
        previous = events[0];
        if varies {
            status = statuses[random.random_range(0..statuses.len())];
        }
        if is_up || requests > 300 { 200 } else { status }
    })
}

#[tokio::test(start_paused = true)]
async fn a_refused_pause_event_delays_no_other_and_is_accepted_once() {
    let mut simulation = Simulation::new(3, refusing(400, |event| event == 99));
    simulation.pauses.push(MessageEvent { id: "99".into(), ..MessageEvent::default() });
    simulation.run(1).await;
    simulation.endpoint = RefCell::new(refusing(400, |_| false));
    for _collector in 0..2 {
        simulation.run(1).await;
    }
    assert_eq!(*simulation.accepted.borrow(), [0, 1, 2, 99]);
}

#[tokio::test(start_paused = true)]
async fn no_pattern_of_failures_costs_an_event() {
    let mut with_skips = 0;
    for seed in 0..200 {
        let mut simulation = Simulation::new(2 + seed % 67, unreliable(seed));
        let mut has_skipped = false;
        for minutes in [1, 2, 5, 10, 30].into_iter().chain([60; 40]) {
            simulation.run(minutes).await;
            has_skipped |= simulation.saved.status.skipped > 0;
            if simulation.counts() == [0; 3] {
                break;
            }
        }
        assert_eq!((simulation.missing(), simulation.counts()), (vec![], [0; 3]), "seed {seed}");
        with_skips += u32::from(has_skipped);
    }
    assert!(with_skips >= 10, "only {with_skips} patterns made the poster skip an event");
}

#[tokio::test(start_paused = true)]
async fn skipped_events_precede_the_backlog_when_the_endpoint_recovers() {
    let recovery = monotonic() + Duration::from_secs(1800);
    let endpoint =
        move |events: &[u64]| if events == [4] || monotonic() > recovery { 200 } else { 502 };
    let mut simulation = Simulation::new(20, Box::new(endpoint));
    simulation.run(32).await;
    let accepted = simulation.accepted.borrow();
    assert_eq!((accepted[0], &accepted[6..]), (4, &Vec::from_iter(6..20)[..]), "{accepted:?}");
}

#[tokio::test(start_paused = true)]
async fn refused_events_block_no_others_and_arrive_after_a_repair() {
    for status in [400, 403, 415, 422, 500, 502, 504] {
        let mut simulation = Simulation::new(40, refusing(status, |n| matches!(n, 0 | 9..12)));
        simulation.run(60).await;
        assert_eq!((simulation.missing(), simulation.counts()), (vec![0, 9, 10, 11], [0, 4, 0]));
        assert!(simulation.requests.get() < 150, "{status}: {:?}", simulation.requests);
        *simulation.endpoint.get_mut() = refusing(status, |n| n == 0);
        simulation.run(10).await;
        assert_eq!((simulation.missing(), simulation.accepted.borrow().len()), (vec![0], 39));
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_list_neither_blocks_nor_loses_events() {
    for refused in [MAX_LISTED as u64 + 1, 250] {
        let mut simulation = Simulation::new(2 * refused, refusing(422, |n| n.is_multiple_of(2)));
        simulation.run(refused * 2).await;
        assert_eq!(simulation.counts(), [0, refused, 0]);
        assert_eq!(simulation.accepted.borrow().len() as u64, refused);
        *simulation.endpoint.get_mut() = refusing(422, |n| n == 0);
        simulation.run(30).await;
        assert_eq!((simulation.missing(), simulation.counts()), (vec![0], [0, 1, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_posts_no_other_event_when_the_history_or_the_selection_has_changed() {
    let mut simulation = Simulation::new(14, refusing(422, |n| matches!(n, 1 | 5 | 10)));
    simulation.events.remove(&9);
    simulation.run(20).await;
    simulation.is_readable = false;
    simulation.run(5).await;
    assert_eq!(simulation.counts(), [0, 3, 0]);

    (simulation.is_readable, simulation.oldest) = (true, 3);
    simulation.events.remove(&5);
    simulation.events.insert(9);
    simulation.accepted.get_mut().clear();
    *simulation.endpoint.get_mut() = refusing(422, |_| false);
    simulation.run(1).await;
    assert_eq!((simulation.accepted.take(), simulation.counts()), (vec![10], [0, 0, 1]));
}

#[tokio::test]
async fn an_unreadable_history_skips_no_event_and_is_logged_once() {
    let simulation = Simulation { is_readable: false, ..Simulation::new(0, unreliable(0)) };
    let mut poster = simulation.poster();
    assert!(Box::pin(poster.next_page(1)).await.is_none());
    assert!(poster.warned_at.lock().is_none(), "a new cluster has no history yet");

    let limits = Limits { events: 10, age: Duration::MAX };
    for (position, events) in [("1", Vec::new()), ("2", vec![MessageEvent::default()])] {
        let page = MessageEventPage { events, position: position.into(), ..Default::default() };
        poster.backlog.count(page, limits, Timestamp(1));
    }
    assert!(!Box::pin(poster.post()).await.unwrap());
    let warned_at = *poster.warned_at.lock();
    assert!(warned_at.is_some());
    assert!(Box::pin(poster.next_page(1)).await.is_none());
    assert!(!Box::pin(poster.probe("1", 0)).await);
    assert_eq!(*poster.warned_at.lock(), warned_at);
    let Progress { position, status } = poster.backlog.progress();
    assert_eq!((position.as_str(), status.waiting, status.dropped), ("1", 1, 0));
}
