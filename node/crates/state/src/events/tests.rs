//! Tests of storing, expiring and reading events.

use super::*;
use crate::machine::Memory;

const LOG_ID: u64 = 7;
const ALL: Retention = Retention { max_bytes: u64::MAX, max_age: None };

struct Stream {
    state: Memory,
    bounds: EventBounds,
}

const fn position(number: u64) -> Position {
    Position { log_id: LOG_ID, number }
}

impl Stream {
    fn new() -> Self {
        Self {
            state: Memory::default(),
            bounds: EventBounds { log_id: LOG_ID, ..Default::default() },
        }
    }

    /// Adds `count` records of `size` bytes, each of which is its own number.
    fn add(&mut self, count: u64, size: usize, now_ms: u64, retention: Retention) {
        let first = self.bounds.last + 1;
        let records = (first..first + count).map(|number| format!("{number:0size$}"));
        append(&mut self.bounds, records, (Timestamp(now_ms), retention), &mut self.state).unwrap();
        assert_eq!(bounds(&self.state).unwrap(), Some(self.bounds));
    }

    fn numbers(&self, start: Start) -> Result<Vec<u64>, NoEvents> {
        let page = read(&self.state, start, 1000).unwrap()?;
        Ok(page.events.iter().map(|event| event.record.parse().unwrap()).collect())
    }
}

#[test]
fn pages_of_any_size_have_every_event_once() {
    let mut stream = Stream::new();
    assert_eq!(stream.numbers(Start::Oldest), Err(NoEvents::NotStarted));
    for count in [1, 0, 150, 49] {
        stream.add(count, 1000, 1, ALL);
    }
    for limit in [1, 7, 66, 1000] {
        let (mut start, mut numbers, mut more) = (Start::Oldest, Vec::new(), true);
        while more {
            let page = read(&stream.state, start, limit).unwrap().unwrap();
            for event in page.events {
                let number = event.record.parse().unwrap();
                assert_eq!(event.position.parse(), Ok(Start::After(position(number))));
                numbers.push(number);
            }
            (start, more) = (page.position.parse().unwrap(), page.more);
        }
        assert!(numbers.into_iter().eq(1..=200), "{limit}");
    }
    let end = read(&stream.state, Start::End, 5).unwrap().unwrap();
    assert_eq!((end.events.len(), end.position), (0, position(200).to_string()));
}

#[test]
fn old_events_are_removed_by_age_and_by_size() {
    let mut stream = Stream::new();
    let retention = Retention { max_bytes: 50, max_age: Some(Duration::from_millis(100)) };
    for now_ms in [10, 20, 30] {
        stream.add(2, 10, now_ms, retention);
    }
    assert_eq!(stream.numbers(Start::Oldest), Ok(vec![3, 4, 5, 6]));
    assert_eq!(retention.due(&stream.bounds), Some(Timestamp(120)));
    stream.add(0, 10, 120, retention);
    assert_eq!(stream.numbers(Start::After(position(4))), Ok(vec![5, 6]));
    stream.add(0, 10, 999, retention);
    assert_eq!((retention.due(&stream.bounds), stream.bounds.bytes), (None, 0));
    assert_eq!(stream.numbers(Start::After(position(6))), Ok(vec![]));
}

#[test]
fn a_reader_is_told_of_every_gap() {
    let mut stream = Stream::new();
    for _ in 0..2 {
        stream.add(2, 10, 1, Retention { max_bytes: 20, max_age: None });
    }
    for (after, expected) in [
        (position(1), NoEvents::Removed(position(2))),
        (position(5), NoEvents::Ahead(position(4))),
        (position(u64::MAX), NoEvents::Ahead(position(4))),
        (Position { log_id: 8, number: 3 }, NoEvents::Foreign(position(2))),
    ] {
        assert_eq!(stream.numbers(Start::After(after)), Err(expected));
    }
    clear(&mut stream.bounds, &mut stream.state);
    stream.add(1, 10, 1, ALL);
    assert_eq!(stream.numbers(Start::After(position(4))), Err(NoEvents::Removed(position(5))));
    assert_eq!(stream.numbers(Start::Oldest), Ok(vec![6]));
    for text in ["5", "x-1", "7-", "7--1", "latest"] {
        assert_eq!(text.parse::<Start>(), Err(InvalidPosition), "{text}");
    }
}
