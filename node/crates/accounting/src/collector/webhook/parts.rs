//! Splits a batch of records that a webhook's server cannot take whole, because it is too large,
//! takes too long, or has a record that the server refuses. It does no I/O.
//!
//! A batch is only ever split into halves, and those into halves again. A new collector that meets
//! the same failures therefore posts the same parts with the same idempotency keys, so the server
//! can recognise the parts that it already has.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use convoy_state::webhook_policy::{Failure, Fault};

/// How often a request may time out before the first split. A server that has finished a request
/// late recognises its key in the retry, but would not recognise the keys of the parts.
const TIMEOUTS_BEFORE_SPLIT: u32 = 3;
/// After this many accepted requests, a limited size doubles.
const GROW_AFTER: u32 = 64;
/// The limits of the search for refused records, for a server that refuses all of them.
const MAX_REFUSALS_IN_A_ROW: u32 = 20;
const MAX_REFUSED_PARTS: usize = 64;

/// The content of a batch, with the places at which it can be cut.
pub(super) struct Records {
    body: Bytes,
    /// Where each record begins, and where the last one ends. A CSV header precedes the first.
    bounds: Vec<usize>,
}

impl Records {
    pub(super) fn new(body: Bytes, is_csv: bool) -> Self {
        let (mut bounds, mut is_quoted) = (if is_csv { Vec::new() } else { vec![0] }, false);
        for (at, byte) in body.iter().enumerate() {
            is_quoted ^= is_csv && *byte == b'"';
            if *byte == b'\n' && !is_quoted || at + 1 == body.len() {
                bounds.push(at + 1);
            }
        }
        Self { body, bounds }
    }

    pub(super) const fn count(&self) -> usize {
        self.bounds.len().saturating_sub(1)
    }

    /// The body of the request for a part, and what is appended to the batch's key.
    pub(super) fn request(&self, part: &Range<usize>) -> (Bytes, String) {
        if part.len() == self.count() {
            return (self.body.clone(), String::new());
        }
        let header = &self.body[..self.bounds[0]];
        let records = &self.body[self.bounds[part.start]..self.bounds[part.end]];
        ([header, records].concat().into(), format!("-{}-{}", part.start + 1, part.end))
    }
}

/// What the requests for all batches have shown about the web server.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    /// The most records in a request, if there is a limit.
    records: Option<usize>,
    accepted: u64,
    accepted_at_limit: u32,
}

impl Capacity {
    fn accept(&mut self, records: usize) {
        self.accepted += 1;
        let Some(limit) = self.records.filter(|limit| records >= limit / 2) else { return };
        self.accepted_at_limit += 1;
        if self.accepted_at_limit >= GROW_AFTER {
            (self.records, self.accepted_at_limit) = (Some(limit.saturating_mul(2)), 0);
        }
    }

    /// If even one record is too much, the size is not the cause.
    fn exceed(&mut self, records: usize) {
        (self.records, self.accepted_at_limit) = ((records > 1).then(|| records.div_ceil(2)), 0);
    }
}

/// The records of one batch that the server has not accepted yet.
#[derive(Debug, Default)]
pub(super) struct Parts {
    records: usize,
    pending: VecDeque<Range<usize>>,
    /// The parts that wait for the next turn of the batch.
    refused: Vec<Range<usize>>,
    refusals: u32,
    timeouts: u32,
    /// [`Capacity::accepted`] at the first failure of this batch that had no clear cause.
    suspected_at: Option<u64>,
}

impl Parts {
    /// Begins a turn of a batch that has this number of records.
    pub(super) fn begin(&mut self, records: usize) {
        // A repair can change the file.
        if self.is_done() || self.records != records {
            *self = Self { records, ..Self::default() };
            self.pending.push_back(0..records);
        }
        self.pending.extend(self.refused.drain(..));
        self.refusals = 0;
    }

    pub(super) fn is_done(&self) -> bool {
        self.pending.is_empty() && self.refused.is_empty()
    }

    /// The part to post now, or `None` at the end of the turn.
    pub(super) fn next(&mut self, capacity: &Capacity) -> Option<Range<usize>> {
        loop {
            let part = self.pending.front()?.clone();
            if capacity.records.is_none_or(|limit| part.len() <= limit) {
                return (self.refusals < MAX_REFUSALS_IN_A_ROW).then_some(part);
            }
            self.split();
        }
    }

    /// Notes the result for the part of [`Self::next`], and returns whether the turn goes on.
    pub(super) fn note(&mut self, failure: Option<&Failure>, capacity: &mut Capacity) -> bool {
        let records = self.pending.front().map_or(0, |part| part.len());
        let is_slow = failure.is_some_and(|it| it.fault == Fault::Slow);
        self.timeouts = if is_slow { self.timeouts + 1 } else { 0 };
        let Some(failure) = failure else {
            self.pending.pop_front();
            self.refusals = 0;
            capacity.accept(records);
            return true;
        };
        match failure.fault {
            Fault::Slow => return self.time_out(records, capacity),
            Fault::Refused if failure.status == 413 && records > 1 => capacity.exceed(records),
            Fault::Refused => self.refuse(records),
            Fault::Unclear if self.suspect(capacity) => self.refuse(records),
            Fault::Unclear | Fault::Unavailable => return false,
        }
        true
    }

    /// Notes a failure without a clear cause. Returns whether the server is known to be working,
    /// because it has accepted something else since the first one.
    fn suspect(&mut self, capacity: &Capacity) -> bool {
        *self.suspected_at.get_or_insert(capacity.accepted) < capacity.accepted
    }

    fn time_out(&mut self, records: usize, capacity: &mut Capacity) -> bool {
        let is_due = self.timeouts >= TIMEOUTS_BEFORE_SPLIT || capacity.records.is_some();
        if is_due {
            capacity.exceed(records);
        }
        if records == 1 && self.suspect(capacity) {
            // Each timeout takes long, so the next record needs new evidence.
            self.suspected_at = None;
            self.refuse(records);
            return true;
        }
        is_due && records > 1
    }

    fn refuse(&mut self, records: usize) {
        self.refusals += 1;
        if records > 1 && self.pending.len() + self.refused.len() < MAX_REFUSED_PARTS {
            self.split();
        } else {
            self.refused.extend(self.pending.pop_front());
        }
    }

    fn split(&mut self) {
        let Some(Range { start, end }) = self.pending.pop_front() else { return };
        let middle = start + (end - start) / 2;
        self.pending.push_front(middle..end);
        self.pending.push_front(start..middle);
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::webhook_policy::classify;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// One turn of a batch. Returns the accepted records and the number of requests.
    fn turn(
        (parts, capacity): &mut (Parts, Capacity),
        records: usize,
        mut status: impl FnMut(&Range<usize>) -> u16,
    ) -> (Vec<usize>, usize) {
        let (mut accepted, mut requests) = (Vec::new(), 0);
        parts.begin(records);
        while let Some(part) = parts.next(capacity) {
            let failure = classify(status(&part), String::new(), None).err();
            requests += 1;
            accepted.extend(part.filter(|_| failure.is_none()));
            if !parts.note(failure.as_ref(), capacity) {
                break;
            }
        }
        (accepted, requests)
    }

    #[test]
    fn a_part_has_whole_records_and_the_header() {
        let csv = Records::new(Bytes::from_static(b"a,b\n1,\"x\ny\"\n2,z\n"), true);
        assert_eq!(csv.request(&(0..1)), (Bytes::from_static(b"a,b\n1,\"x\ny\"\n"), "-1-1".into()));
        assert_eq!(csv.request(&(1..2)), (Bytes::from_static(b"a,b\n2,z\n"), "-2-2".into()));
        assert_eq!(csv.request(&(0..2)), (csv.body, String::new()));
        let json = Records::new(Bytes::from_static(b"{\"a\":\"\\\"\"}\n{}\n"), false);
        assert_eq!(json.request(&(1..2)).0, Bytes::from_static(b"{}\n"));
    }

    #[test]
    fn only_a_refused_record_stays_behind() {
        let mut state = <(Parts, Capacity)>::default();
        let status = |part: &Range<usize>| if part.contains(&2) { 422 } else { 200 };
        assert_eq!(turn(&mut state, 6, status).0, [0, 1, 3, 4, 5]);
        assert_eq!(turn(&mut state, 6, status), (vec![], 1));
        assert_eq!(turn(&mut state, 6, |_| 200), (vec![2], 1));
        assert!(state.0.is_done());
    }

    #[test]
    fn an_unclear_failure_isolates_a_record_only_once_another_batch_is_accepted() {
        for failure in [403, 500, 502, 504] {
            let mut state = <(Parts, Capacity)>::default();
            let status = |part: &Range<usize>| if part.contains(&0) { failure } else { 200 };
            for _ in 0..5 {
                let (accepted, requests) = turn(&mut state, 4, status);
                assert!(accepted.is_empty() && (requests == 1 || failure == 504), "{failure}");
            }
            state.1.accept(1);
            assert_eq!(turn(&mut state, 4, status).0, [1, 2, 3], "{failure}");
        }
    }

    #[test]
    fn a_batch_is_done_when_each_record_was_accepted_once_whatever_fails() {
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let (records, share) = (random.random_range(1..200), random.random_range(0.1..0.9));
            let (mut state, mut accepted) = (<(Parts, Capacity)>::default(), Vec::new());
            let is_done = (0..100_000).any(|_| {
                let status = |_: &Range<usize>| {
                    let failures = [400, 413, 502, 503, 504, random.random_range(300..600)];
                    if random.random_bool(share) {
                        200
                    } else {
                        failures[random.random_range(0..failures.len())]
                    }
                };
                accepted.extend(turn(&mut state, records, status).0);
                state.0.is_done()
            });
            accepted.sort_unstable();
            assert!(is_done && accepted.into_iter().eq(0..records), "seed {seed}");
        }
    }

    #[test]
    fn a_slow_server_gets_smaller_requests_of_later_batches_too() {
        let mut state = <(Parts, Capacity)>::default();
        let status = |part: &Range<usize>| if part.len() > 30 { 504 } else { 200 };
        for _ in 1..TIMEOUTS_BEFORE_SPLIT {
            assert_eq!(turn(&mut state, 100, status), (vec![], 1));
        }
        assert_eq!(turn(&mut state, 100, status), ((0..100).collect(), 6));
        assert_eq!(turn(&mut state, 100, status), ((0..100).collect(), 4));
    }

    #[test]
    fn a_server_that_refuses_everything_gets_few_requests() {
        let mut state = <(Parts, Capacity)>::default();
        for _ in 0..20 {
            assert!(turn(&mut state, 10_000, |_| 400).1 <= MAX_REFUSALS_IN_A_ROW as usize);
        }
        let (accepted, requests) = turn(&mut state, 10_000, |_| 200);
        assert!(accepted.len() == 10_000 && requests <= MAX_REFUSED_PARTS, "{requests}");
    }
}
