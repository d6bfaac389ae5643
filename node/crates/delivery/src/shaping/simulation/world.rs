//! The senders and the receiver of a simulation. The senders offer mail at constant rates, and what
//! they cannot send at once is not made up for later.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_message::sender_domains::SenderDomains;
use convoy_proto::shaping::{Flow, ReportRequest, Sample, ScopedController};
use convoy_state::meta::shaping::Controllers;

use crate::shaping::coordinator::tests::store;
use crate::shaping::coordinator::{Coordinator, expiry};
use crate::shaping::row::millis;
use crate::shaping::window::report_period;

const PROVIDER: &str = "provider.rollup";
/// A run lasts this many periods, and at least this long.
const PERIODS: u32 = 60;
const MIN_LENGTH: Duration = Duration::from_secs(300);
const SEED: u64 = 1;
/// The part of their rate that the other senders must keep.
const GOAL: f64 = 0.9;

/// Mail with the same domains.
#[derive(Clone)]
pub(super) struct Stream {
    senders: SenderDomains,
    recipient: &'static str,
    per_s: f64,
    /// Whether the receiver has a limit for this mail alone.
    is_throttled: bool,
    /// Whether its backlog keeps all other mail waiting, unless it has a controller of its own.
    is_first: bool,
    /// The period in which it begins.
    begins: u32,
}

impl Stream {
    pub(super) fn new(sender: &str, per_s: f64) -> Self {
        let senders =
            SenderDomains { author: sender.into(), envelope: sender.into(), tenant: String::new() };
        let recipient = "mailbox.example";
        Self { senders, recipient, per_s, is_throttled: false, is_first: false, begins: 0 }
    }

    pub(super) fn envelope(mut self, domain: &str) -> Self {
        self.senders.envelope = domain.into();
        self
    }

    pub(super) fn to(self, recipient: &'static str) -> Self {
        Self { recipient, ..self }
    }

    pub(super) fn throttled(self) -> Self {
        Self { is_throttled: true, ..self }
    }

    pub(super) fn first(self) -> Self {
        Self { is_first: true, ..self }
    }

    pub(super) fn after(self, periods: u32) -> Self {
        Self { begins: periods, ..self }
    }

    fn controllers<'a>(&self, stored: &'a Controllers) -> Vec<&'a ScopedController> {
        stored.narrow_for(PROVIDER, &self.senders, self.recipient).collect()
    }
}

/// The mail that a limit of the receiver counts.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Of {
    /// That of each source address.
    Address,
    Author(&'static str),
    Envelope(&'static str),
    Recipient(&'static str),
}

#[derive(Clone, Copy)]
enum Shape {
    /// A token bucket that holds the tokens of this many seconds.
    Bucket(f64),
    /// A quota that is renewed after this many seconds.
    Quota(f64),
    /// A quota for any span of this many seconds.
    Sliding(f64),
    /// Everything is deferred from the first of these seconds until the second.
    Outage(f64, f64),
    /// This share is deferred at any rate.
    Random(f64),
}

#[derive(Clone, Copy, PartialEq)]
enum Reply {
    Unexplained,
    /// It says which domain it means, or that it means the address.
    Named,
    /// The connection is closed, half of the times before a transaction.
    Silent,
}

/// A limit of the receiver.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    of: Of,
    per_s: f64,
    shape: Shape,
    reply: Reply,
}

impl Limit {
    pub(super) const fn bucket(of: Of, per_s: f64) -> Self {
        Self { of, per_s, shape: Shape::Bucket(10.0), reply: Reply::Unexplained }
    }

    pub(super) const fn block(of: Of) -> Self {
        Self::bucket(of, 0.0)
    }

    pub(super) const fn random(share: f64) -> Self {
        Self::block(Of::Address).share(share)
    }

    pub(super) const fn share(self, share: f64) -> Self {
        Self { shape: Shape::Random(share), ..self }
    }

    pub(super) const fn burst_s(self, seconds: f64) -> Self {
        Self { shape: Shape::Bucket(seconds), ..self }
    }

    pub(super) const fn quota_s(self, seconds: f64) -> Self {
        Self { shape: Shape::Quota(seconds), ..self }
    }

    pub(super) const fn sliding_s(self, seconds: f64) -> Self {
        Self { shape: Shape::Sliding(seconds), ..self }
    }

    pub(super) const fn outage(from_s: f64, until_s: f64) -> Self {
        Self { shape: Shape::Outage(from_s, until_s), ..Self::block(Of::Address) }
    }

    pub(super) const fn named(self) -> Self {
        Self { reply: Reply::Named, ..self }
    }

    pub(super) const fn silent(self) -> Self {
        Self { reply: Reply::Silent, ..self }
    }

    fn counts(&self, stream: &Stream) -> bool {
        match self.of {
            Of::Address => true,
            Of::Author(domain) => stream.senders.author == domain,
            Of::Envelope(domain) => stream.senders.envelope == domain,
            Of::Recipient(domain) => stream.recipient == domain,
        }
    }
}

pub(super) struct Scenario {
    name: &'static str,
    streams: Vec<Stream>,
    limits: Vec<Limit>,
    addresses: u8,
    interval: Duration,
    /// The domains that should get controllers.
    culprits: &'static [&'static str],
    /// The recipients per second of the other mail that the receiver would accept.
    capacity: f64,
    min_length: Duration,
}

impl Scenario {
    pub(super) fn new(name: &'static str, streams: Vec<Stream>, limits: Vec<Limit>) -> Self {
        let interval = Duration::from_secs(60);
        let (capacity, min_length) = (f64::MAX, MIN_LENGTH);
        Self { name, streams, limits, addresses: 1, interval, culprits: &[], capacity, min_length }
    }

    pub(super) fn addresses(self, addresses: u8) -> Self {
        Self { addresses, ..self }
    }

    pub(super) fn interval_s(self, seconds: u64) -> Self {
        Self { interval: Duration::from_secs(seconds), ..self }
    }

    pub(super) fn blames(self, culprits: &'static [&'static str]) -> Self {
        Self { culprits, ..self }
    }

    pub(super) fn at_least_s(self, seconds: f64) -> Self {
        Self { min_length: Duration::from_secs_f64(seconds), ..self }
    }

    pub(super) fn length(&self) -> Duration {
        (self.interval * PERIODS).max(self.min_length)
    }

    pub(super) fn leaves(self, capacity: f64) -> Self {
        Self { capacity, ..self }
    }
}

/// Tokens, and the second in which they were last refilled.
#[derive(Clone, Copy)]
struct Bucket(f64, f64);

impl Bucket {
    fn refill(&mut self, per_s: f64, size: f64, second: f64) -> &mut f64 {
        *self = Self((self.0 + (second - self.1) * per_s).min(size), second);
        &mut self.0
    }
}

#[derive(Default)]
pub(super) struct Totals {
    /// The recipients of the other mail that were delivered, and that were offered.
    others: f64,
    offered: f64,
    /// The second of each delivery and of each deferral.
    pub(super) delivered: Vec<f64>,
    pub(super) deferred: Vec<f64>,
    pub(super) blamed: BTreeSet<String>,
    /// The log of automatic actions, each with its second.
    pub(super) actions: Vec<(f64, String)>,
}

struct World<'a> {
    scenario: &'a Scenario,
    random: u64,
    second: f64,
    tick_s: f64,
    /// The rows that the senders obey.
    in_force: Controllers,
    /// The senders' limits by subject, and the receiver's by limit and address.
    allowances: HashMap<String, Bucket>,
    tokens: HashMap<(usize, u8), Bucket>,
    /// The seconds of the deliveries that a sliding window still counts.
    recent: HashMap<(usize, u8), VecDeque<f64>>,
    totals: Totals,
}

/// The next number from 0 to 1 of the sequence whose state is `seed`.
pub(super) fn random(seed: &mut u64) -> f64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    (*seed >> 11) as f64 / (1u64 << 53) as f64
}

impl World<'_> {
    fn random(&mut self) -> f64 {
        random(&mut self.random)
    }

    /// The streams that offer a recipient in this tick, in random order.
    fn offers(&mut self, period: u32) -> Vec<usize> {
        let (mut offers, mut wanted) = (Vec::new(), 0.0);
        let streams = self.scenario.streams.iter().enumerate();
        for (index, stream) in streams.filter(|(_, stream)| stream.begins <= period) {
            let count = (stream.per_s * self.tick_s + self.random()) as usize;
            offers.extend((0..count).map(|_| (self.random(), index)));
            wanted += if stream.is_throttled { 0.0 } else { count as f64 };
        }
        self.totals.offered += wanted;
        offers.sort_by(|a, b| a.0.total_cmp(&b.0));
        offers.into_iter().map(|(_, index)| index).collect()
    }

    /// Takes a token from each of these limits per hour, if all have one.
    fn spend(&mut self, limits: &[(String, f64)]) -> bool {
        let mut change = |(name, per_hour): &(String, f64), spent: f64| {
            let bucket = self.allowances.entry(name.clone()).or_insert(Bucket(1.0, self.second));
            let per_s = per_hour / 3600.0;
            let tokens = bucket.refill(per_s, per_s * self.tick_s + 1.0, self.second);
            *tokens -= spent;
            *tokens >= 1.0
        };
        let is_allowed = limits.iter().all(|limit| change(limit, 0.0));
        for limit in limits.iter().filter(|_| is_allowed) {
            change(limit, 1.0);
        }
        is_allowed
    }

    /// Whether the limits let a destination send a recipient, within the address's rate or as a
    /// probe beyond it.
    fn may_send(&mut self, stream: &Stream, source: IpAddr) -> bool {
        let stored = &self.in_force;
        let rate = |row: &ScopedController| Some((row.subject.clone(), row.per_hour()? as f64));
        let mut limits: Vec<_> = stream.controllers(stored).into_iter().filter_map(rate).collect();
        let own = stored.get(PROVIDER, source).and_then(|row| row.limits?.per_hour);
        let is_ahead = |other: &Stream| other.is_first && other.controllers(stored).is_empty();
        let is_behind = !stream.is_first && self.scenario.streams.iter().any(is_ahead);
        let SenderDomains { author, envelope, .. } = &stream.senders;
        let suspects = stored.suspects(PROVIDER, source);
        let is_probe = suspects.is_some_and(|it| !it.covers(author, envelope, stream.recipient));
        if is_probe {
            let fewest = 12.0 * 3600.0 / self.scenario.interval.as_secs_f64();
            let probes = (format!("probes {source}"), (own.unwrap_or(0) as f64 / 2.0).max(fewest));
            if self.spend(&[limits.as_slice(), &[probes]].concat()) {
                return true;
            }
        }
        limits.extend(own.map(|own| (source.to_string(), own as f64)));
        !is_behind && self.spend(&limits)
    }

    /// The limit of the receiver that refuses a recipient, if any.
    fn refusal(&mut self, stream: &Stream, address: u8) -> Option<Limit> {
        let mut used = Vec::new();
        let limits = self.scenario.limits.iter().enumerate();
        for (index, limit) in limits.filter(|(_, limit)| limit.counts(stream)) {
            let key = (index, if limit.of == Of::Address { address } else { 0 });
            let (chance, second) = (self.random(), self.second);
            let bucket = self.tokens.entry(key).or_insert(Bucket(f64::MAX, -1.0));
            let tokens = match limit.shape {
                Shape::Bucket(seconds) => {
                    *bucket.refill(limit.per_s, limit.per_s * seconds, second)
                }
                Shape::Quota(seconds) => {
                    let (size, start) = (limit.per_s * seconds, second - second % seconds);
                    *bucket.refill(limit.per_s, size, start)
                }
                Shape::Sliding(seconds) => {
                    let recent = self.recent.entry(key).or_default();
                    recent.drain(..recent.partition_point(|at| *at <= second - seconds));
                    limit.per_s * seconds - recent.len() as f64
                }
                Shape::Outage(from, until) => f64::from(!(from..until).contains(&second)),
                Shape::Random(share) => f64::from(chance >= share),
            };
            if tokens < 1.0 {
                return Some(*limit);
            }
            used.push(key);
        }
        for key in used {
            self.tokens.entry(key).and_modify(|bucket| bucket.0 -= 1.0);
            self.recent.entry(key).and_modify(|recent| recent.push_back(self.second));
        }
        None
    }

    /// Tries a recipient, and counts the reply as a meter would.
    fn send(&mut self, stream: &Stream, address: u8, sample: &mut Sample) {
        let SenderDomains { author, envelope, .. } = stream.senders.clone();
        let recipient = stream.recipient.to_owned();
        let mut flow = Flow { author, envelope, recipient, transactions: 1, ..Flow::default() };
        if let Some(limit) = self.refusal(stream, address) {
            self.totals.deferred.push(self.second);
            flow.reply = "451 slow down".into();
            match (limit.reply, limit.of) {
                (Reply::Named, Of::Author(_)) => flow.of_author = 1,
                (Reply::Named, Of::Envelope(_)) => flow.of_envelope = 1,
                (Reply::Named, Of::Recipient(_)) => flow.of_recipient = 1,
                (Reply::Named, Of::Address) => (flow.unexplained, flow.of_address) = (1, 1),
                (Reply::Silent, _) if self.random() < 0.5 => return sample.throttled += 1,
                (Reply::Silent | Reply::Unexplained, _) => flow.unexplained = 1,
            }
        } else {
            self.totals.delivered.push(self.second);
            self.totals.others += f64::from(!stream.is_throttled);
            flow.passed = 1;
        }
        sample.passed += flow.passed;
        sample.throttled += flow.unexplained;
        let is_same = |other: &&mut Flow| {
            (&other.author, &other.envelope, &other.recipient)
                == (&flow.author, &flow.envelope, &flow.recipient)
        };
        let Some(sum) = sample.flows.iter_mut().find(is_same) else {
            return sample.flows.push(flow);
        };
        sum.transactions += 1;
        sum.passed += flow.passed;
        sum.unexplained += flow.unexplained;
        sum.of_address += flow.of_address;
        sum.of_author += flow.of_author;
        sum.of_envelope += flow.of_envelope;
        sum.of_recipient += flow.of_recipient;
    }

    /// Sends the mail of one tick, and returns the sample of each address.
    fn tick(&mut self, period: u32) -> Vec<Sample> {
        let scenario = self.scenario;
        let source = |address: u8| IpAddr::from([192, 0, 2, address]);
        let new = |address| Sample {
            provider: PROVIDER.into(),
            source: source(address).to_string(),
            interval_ms: millis(scenario.interval),
            ..Sample::default()
        };
        let mut samples: Vec<_> = (0..scenario.addresses).map(new).collect();
        for index in self.offers(period) {
            let address = (self.random() * f64::from(scenario.addresses)) as u8;
            if self.may_send(&scenario.streams[index], source(address)) {
                self.send(&scenario.streams[index], address, &mut samples[usize::from(address)]);
            }
        }
        samples
    }
}

pub(super) fn run(scenario: &Scenario) -> Totals {
    let tick = report_period(scenario.interval);
    let mut world = World {
        scenario,
        random: SEED,
        second: 0.0,
        tick_s: tick.as_secs_f64(),
        in_force: Controllers::default(),
        allowances: HashMap::new(),
        tokens: HashMap::new(),
        recent: HashMap::new(),
        totals: Totals::default(),
    };
    let (mut coordinator, mut stored) = (Coordinator::default(), Controllers::default());
    let (start, ticks) = (monotonic(), |time: Duration| time.div_duration_f64(tick).round() as u32);
    for count in 0..ticks(scenario.length()) {
        let elapsed = tick * (count + 1);
        let (now, time) = (start + elapsed, Timestamp(millis(elapsed)));
        world.second = elapsed.as_secs_f64();
        let samples = world.tick(count / ticks(scenario.interval));
        coordinator.report(
            ReportRequest { node: 1, elapsed_ms: millis(tick), samples },
            &stored,
            now,
        );
        // A decision takes effect one tick later.
        world.in_force = stored.clone();
        let decisions = coordinator.decide(&stored, now, time);
        let actions = store(&mut stored, decisions, time);
        world.totals.actions.extend(actions.into_iter().map(|action| (world.second, action)));
        let expired = expiry::expired(&stored, time);
        store(&mut stored, expired, time);
        let limited = stored.all_scoped().filter(|row| row.per_hour().is_some());
        world.totals.blamed.extend(limited.map(|row| row.subject.clone()));
    }
    world.totals
}

/// Prints a row for each scenario, and fails if other mail is slowed or a wrong domain is blamed.
pub(super) fn check(scenarios: Vec<Scenario>) {
    let mut missed = Vec::new();
    for scenario in scenarios {
        let Totals { others, offered, delivered, deferred, blamed, .. } = run(&scenario);
        let (delivered, deferred) = (delivered.len() as f64, deferred.len() as f64);
        let seconds = scenario.length().as_secs_f64();
        let possible = offered.min(scenario.capacity * seconds);
        let (kept, deferred) = (others / possible, deferred / (delivered + deferred));
        let (name, own) = (scenario.name, delivered - others);
        let own = match scenario.culprits {
            [] => String::new(),
            _ => format!("{:.0}/m", own * 60.0 / seconds),
        };
        println!("| {name} | {:.0} % | {own} | {:.1} % |", kept * 100.0, deferred * 100.0);
        if kept < GOAL || !blamed.iter().eq(scenario.culprits) {
            missed.push(format!("{name}: kept {kept:.2}, blamed {blamed:?}"));
        }
    }
    assert_eq!(missed, [""; 0]);
}
