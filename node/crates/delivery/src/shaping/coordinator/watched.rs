//! The control loop of one controller of adaptive shaping. It sums the nodes' counts of replies
//! over a control period, and then computes the change to the controller's replicated limits.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::shaping::{self as proto, Sample, Update};
use convoy_proto::shaping_text;
use convoy_state::erasure::Person;
use convoy_state::meta::shaping::note_adjustment;

use super::context::{Arrival, Clock};
use crate::shaping::baseline::{Baseline, Step};
use crate::shaping::controller::{
    Conditions, Controller, Pause, RatePhase, ShapedLimits, TOLERATED_REFUSALS,
};
use crate::shaping::row;
use crate::shaping::window::{Window, report_period};

/// The time in which a cut reaches all nodes and their leases. Replies in that time belong to the
/// old limits, and would cause a second cut for the same reason.
const CUT_DELAY: Duration = Duration::from_secs(2);
/// A controller without reports for this long is no longer watched.
const WATCH_TIME: Duration = Duration::from_secs(600);
/// The part of `Watched::estimate` that a cut leaves, and the part below which the rate searches.
const ESTIMATE_FADE: f64 = 0.75;
const ESTIMATE_PART: f64 = 0.5;

/// The open control period.
pub(super) struct Period {
    started: Instant,
    pub(super) interval: Duration,
    pub(super) window: Window,
    /// The time of the first report of throttling.
    throttled_at: Option<Instant>,
    /// The configured limits, by virtual MTA.
    ceilings: BTreeMap<String, ShapedLimits>,
    /// The latest peak of connections by node and virtual MTA, and when it ceases to count.
    connections: BTreeMap<(u64, String), (u32, Instant)>,
    /// The most connections of all nodes in the whole period, and since its first refusal.
    peak: u32,
    peak_since_refusal: u32,
    pub(super) reply: String,
}

impl Period {
    fn new(started: Instant) -> Self {
        Self {
            started,
            interval: Duration::MAX,
            window: Window::default(),
            throttled_at: None,
            ceilings: BTreeMap::new(),
            connections: BTreeMap::new(),
            peak: 0,
            peak_since_refusal: 0,
            reply: String::new(),
        }
    }

    /// Adds the recipients of some `transactions`. `reply` is the last one that throttled them.
    pub(super) fn count(&mut self, passed: u64, throttled: u64, transactions: u64, reply: &str) {
        let run = if passed > 0 { 0 } else { throttled.min(transactions) };
        self.window = self.window.plus(Window { passed, throttled, run, ..Window::default() });
        if throttled > 0 && !reply.is_empty() {
            reply.clone_into(&mut self.reply);
        }
    }

    /// Adds the sample of a source address, which covers this many `transactions`.
    pub(super) fn add(&mut self, sample: Sample, transactions: u64, arrival: Arrival) {
        let Arrival { node, began, now, .. } = arrival;
        self.count(sample.passed, sample.throttled, transactions, &sample.reply);
        self.window.opened += sample.opened;
        self.window.refused += sample.refused;
        self.ceilings.insert(sample.vmta.clone(), row::read_limits(sample.ceiling));
        self.connections.retain(|_, (_, until)| *until > now);
        let peak = (sample.peak_connections, now + (now - began) * 2);
        self.connections.insert((node, sample.vmta), peak);
        let open = self.connections.values().map(|(peak, _)| peak).sum();
        self.peak = self.peak.max(open);
        if self.window.refused > 0 {
            self.peak_since_refusal = self.peak_since_refusal.max(open);
        }
        let may_be_lowered = self.window.refused_share() > TOLERATED_REFUSALS;
        self.window.peak_connections =
            if may_be_lowered { self.peak_since_refusal } else { self.peak };
        if sample.refused > 0 {
            self.reply = sample.reply;
        }
    }

    fn conditions(&self, clock: Clock) -> Conditions {
        // What the queues that use the address may send together. A domain has no ceiling.
        let all = || self.ceilings.values();
        let ceiling = ShapedLimits {
            per_hour: all().try_fold(0u64, |sum, one| sum.checked_add(one.per_hour?)),
            connections: all().try_fold(0u32, |sum, one| sum.checked_add(one.connections?)),
        };
        let ceiling = if self.ceilings.is_empty() { ShapedLimits::default() } else { ceiling };
        Conditions { now_ms: clock.time.0, interval: self.interval, ceiling }
    }

    fn describe(&self) -> String {
        let Window { elapsed, throttled, refused, peak_connections, .. } = self.window;
        let (attempts, seconds) = (self.window.attempts(), elapsed.as_secs_f64());
        let mut text = format!("{throttled} of {attempts} attempts throttled in {seconds:.1} s");
        if refused > 0 {
            text += &format!(", {refused} connection(s) refused with {peak_connections} open");
        }
        text
    }
}

/// The stored state of a controller.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    /// `None` while it has no limits.
    pub(super) row: Option<&'a proto::Controller>,
    /// Its name in the log of automatic actions.
    pub(super) name: &'a str,
}

/// The coordinator's state for one controller.
pub(super) struct Watched {
    pub(super) period: Option<Period>,
    /// Reports count from this time.
    counts_from: Instant,
    /// The controller while it has no limits, and so no row.
    unlimited: Controller,
    /// The part of the controller that its row lacks.
    pause: Option<Pause>,
    baseline: Baseline,
    /// The highest rate that a cut or the end of a pause has set. It fades with each further cut.
    estimate: f64,
}

impl Watched {
    pub(super) fn new(counts_from: Instant) -> Self {
        let (unlimited, baseline) = Default::default();
        Self { period: None, counts_from, unlimited, pause: None, baseline, estimate: 0.0 }
    }

    /// The period to which a report belongs, unless it covers the time just after a cut.
    pub(super) fn period_for(&mut self, arrival: Arrival) -> Option<&mut Period> {
        if arrival.now <= self.counts_from {
            return None;
        }
        let period = self.period.get_or_insert_with(|| Period::new(arrival.began));
        period.interval = period.interval.min(arrival.interval);
        Some(period)
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.period.is_some() || now < self.counts_from + WATCH_TIME
    }

    pub(super) fn controller(&self, row: Option<&proto::Controller>) -> Controller {
        let Some(stored) = row.map(row::read) else { return self.unlimited };
        Controller { pause: stored.limits.per_hour.and(self.pause).or(stored.pause), ..stored }
    }

    /// Extends the open period to `now`, and returns its window.
    pub(super) fn window(&mut self, now: Instant) -> Option<Window> {
        let period = self.period.as_mut()?;
        period.window.elapsed = now.saturating_duration_since(period.started);
        if period.window.throttled > 0 {
            period.throttled_at.get_or_insert(now);
        }
        Some(period.window)
    }

    /// Whether the period is complete, as of the last call of `window`. When throttling begins, it
    /// takes one more report to show whether the provider still accepts some mail.
    pub(super) fn is_ready(&self, row: Option<&proto::Controller>) -> bool {
        self.period.as_ref().is_some_and(|period| {
            let Period { started, interval, window, throttled_at, .. } = *period;
            let next_report = throttled_at.map_or(started, |at| at + report_period(interval));
            let is_settled = window.passed == 0 || started + window.elapsed >= next_report;
            let is_ready = self.baseline.is_ready(&self.controller(row), &window, interval);
            is_ready && (is_settled || window.has_stopped() || window.elapsed >= interval)
        })
    }

    /// Whether `step` would lower the rate.
    pub(super) fn would_cut(&self, row: Option<&proto::Controller>, clock: Clock) -> bool {
        let old = self.controller(row);
        self.period.as_ref().is_some_and(|period| {
            let step = self.baseline.clone().step(old, period.window, &period.conditions(clock));
            step.controller.is_cut_from(&old)
        })
    }

    /// Ends the period, and returns the change of the row. A new row lacks its provider and source.
    pub(super) fn step(&mut self, stored: Stored<'_>, clock: Clock) -> Option<Update> {
        let period = self.period.take()?;
        self.counts_from = clock.now;
        if stored.row.is_some_and(|row| row.fixed_until > 0) {
            self.pause = None;
            return None;
        }
        let old = self.controller(stored.row);
        let Step { controller: new, futile_at } =
            self.baseline.step(old, period.window, &period.conditions(clock));
        let (new, mut evidence) = (self.keep_searching(&old, new), period.describe());
        let verb = if let Some(share) = futile_at {
            evidence = format!("{:.0} % of the attempts are throttled at any rate", share * 100.0);
            Some(Verb::Restore)
        } else if new.is_cut_from(&old) || new.has_fewer_connections_than(&old) {
            Some(Verb::Cut(&period.reply))
        } else if new.is_blocked() && !old.is_blocked() {
            "no attempt has passed for a whole period".clone_into(&mut evidence);
            Some(Verb::Block)
        } else {
            (old.pause.is_some() && new.pause.is_none()).then_some(Verb::Resume)
        };
        if new.pause.is_some() && !new.is_blocked() {
            // The pause must end or become a block even if no further report arrives.
            let Period { interval, ceilings, .. } = period;
            self.period = Some(Period { interval, ceilings, ..Period::new(clock.now) });
        }
        self.change(stored, new, verb, evidence, clock)
    }

    /// Lets the rate rise in large steps while it is far below a recent estimate. A full
    /// sliding window takes only a trickle for a while, and then all of its quota again.
    fn keep_searching(&mut self, old: &Controller, new: Controller) -> Controller {
        if new.is_cut_from(old) {
            self.estimate *= ESTIMATE_FADE;
        }
        if new.is_cut_from(old) || (old.pause.is_some() && new.pause.is_none()) {
            let set = new.limits.per_hour.filter(|_| new.pause.is_none());
            self.estimate = self.estimate.max(set.unwrap_or(0) as f64);
        }
        let is_far_below = new.pause.is_none() && new.rate() < self.estimate * ESTIMATE_PART;
        if is_far_below { Controller { phase: RatePhase::Searching, ..new } } else { new }
    }

    /// Drops the period and replaces the controller, for a reason that its own replies do not show.
    pub(super) fn replace(
        &mut self,
        stored: Stored<'_>,
        (new, verb): (Controller, Verb<'_>),
        evidence: String,
        clock: Clock,
    ) -> Option<Update> {
        *self = Self::new(clock.now);
        if stored.row.is_some_and(|row| row.fixed_until > 0) {
            return None;
        }
        self.change(stored, new, Some(verb), evidence, clock)
    }

    fn change(
        &mut self,
        stored: Stored<'_>,
        new: Controller,
        verb: Option<Verb<'_>>,
        evidence: String,
        clock: Clock,
    ) -> Option<Update> {
        let old = self.controller(stored.row);
        self.pause = new.pause;
        let remove = new.limits == ShapedLimits::default();
        self.unlimited = if remove { new } else { Controller::default() };
        if new == old || (remove && stored.row.is_none()) {
            return None;
        }
        let mut row = stored.row.cloned().unwrap_or_default();
        row::write(&new, &mut row);
        let mut update = Update { remove, ..Update::default() };
        if let Some(verb) = verb {
            let limits = shaping_text::limits(row.limits);
            let blocked = if new.is_blocked() { " (blocked)" } else { "" };
            update.action = format!("{} {} at {limits}{blocked}", verb.name(), stored.name);
            update.evidence.clone_from(&evidence);
        }
        if let Some(Verb::Cut(reply)) = verb {
            self.counts_from = clock.now + CUT_DELAY;
            reply.clone_into(&mut row.reply);
            update.evidence += &format!(": {reply}");
        }
        if verb.is_some() || (new.limits != old.limits && new.pause.is_none()) {
            note_adjustment(&mut row, clock.time.0, evidence);
        }
        Some(Update { controller: Some(row), ..update })
    }

    /// Masks an address in the replies that a cut may quote.
    pub(super) fn erase(&mut self, person: &Person) {
        if let Some(period) = &mut self.period {
            person.mask(&mut period.reply);
        }
    }
}

/// A change that goes into the log of automatic actions.
#[derive(Clone, Copy)]
pub(super) enum Verb<'a> {
    /// Because of this reply.
    Cut(&'a str),
    /// A pause has become a block.
    Block,
    /// After a pause.
    Resume,
    /// Earlier cuts are undone.
    Restore,
}

impl Verb<'_> {
    const fn name(self) -> &'static str {
        match self {
            Self::Cut(_) | Self::Block => "cut",
            Self::Resume => "resume",
            Self::Restore => "restore",
        }
    }
}
