//! Adaptive shaping for one provider and source address, on the leader of the meta group.
//!
//! It runs the address's controller. A lower rate for the address slows all of its mail, so a cut
//! is delayed or undone if the throttling turns out to concern only a few sender or recipient
//! domains.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::shaping::{
    self as proto, Flow, Sample, Scope, ScopedController, ScopedUpdate, Suspects, Update,
};
use convoy_state::erasure::Person;

use super::context::{Arrival, Clock, Context, Decisions};
use super::watched::{Stored, Verb, Watched};
use crate::shaping::controller::Controller;
use crate::shaping::domains::{Domains, Subject, acquittal};
use crate::shaping::evidence::Evidence;
use crate::shaping::window::Window;
use crate::shaping::{row, suspects};

/// Maximum number of flows in a period.
const MAX_FLOWS: usize = 2000;
/// Throttling is about some domains if they have this part of it.
const ABOUT: f64 = 0.8;
/// A cut that may be about a few domains waits for more evidence, until the period has this many
/// throttled recipients and has lasted `1 / DELAY_DIVISOR` of the interval.
const DELAY_THROTTLED: u64 = 30;
const DELAY_DIVISOR: u32 = 2;
/// The number of cuts that are remembered, and the least part of a cut for which a domain is.
const MAX_CUTS: usize = 16;
const MIN_PART: f64 = 0.05;
/// The mail of narrow controllers is throttled because of the address if this many other recipients
/// are, and their share is at least this part of its own.
const SPREAD_THROTTLED: u64 = 2;
const SPREAD_PART: f64 = 0.5;

/// A cut of the rate that can be undone.
struct Cut {
    before: Controller,
    /// Each domain's part of the throttling that caused it.
    parts: Vec<(Subject, f64)>,
}

/// The replies of the open period by their domains.
#[derive(Default)]
struct Breakdown {
    /// The passed and throttled recipients, as they are charged to the address. Without suspects,
    /// counting begins with the first throttled one.
    flows: HashMap<Domains, Window>,
    /// The recipients that have a narrow controller and the others, since the first throttled one
    /// and however they are charged.
    narrow: Window,
    other: Window,
    /// Whether a reply in `flows` has named the address.
    names_address: bool,
}

impl Breakdown {
    fn domains(&self, is_wanted: impl Fn(&Window) -> bool) -> Vec<&Domains> {
        self.flows.iter().filter(|(_, it)| is_wanted(it)).map(|(domains, _)| domains).collect()
    }

    fn sum(&self, is_wanted: impl Fn(&Domains) -> bool) -> Window {
        let wanted = self.flows.iter().filter(|(domains, _)| is_wanted(domains));
        wanted.fold(Window::default(), |sum, (_, counts)| sum.plus(*counts))
    }

    /// Each domain's part of `throttled` recipients.
    fn parts(&self, throttled: u64) -> Vec<(Subject, f64)> {
        let mut sums: BTreeMap<&Subject, u64> = BTreeMap::new();
        for (domains, counts) in &self.flows {
            for subject in domains.subjects() {
                *sums.entry(subject).or_default() += counts.throttled;
            }
        }
        let parts = sums.into_iter().map(|(it, sum)| (it, sum as f64 / throttled.max(1) as f64));
        parts.filter(|(_, part)| *part >= MIN_PART).map(|(it, part)| (it.clone(), part)).collect()
    }
}

/// The state of one provider and source address.
pub(super) struct Address {
    source: IpAddr,
    watched: Watched,
    interval: Duration,
    breakdown: Breakdown,
    evidence: Evidence,
    /// The oldest cut and the latest ones.
    cuts: Vec<Cut>,
    /// Whether any sample has shown throttling, whichever controller was charged with it.
    pub(super) was_throttled: bool,
}

impl Address {
    pub(super) fn new(source: IpAddr, arrival: Arrival) -> Self {
        Self {
            source,
            watched: Watched::new(arrival.began),
            interval: arrival.interval,
            breakdown: Breakdown::default(),
            evidence: Evidence::default(),
            cuts: Vec::new(),
            was_throttled: false,
        }
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.watched.is_active(now)
    }

    /// Whether it has an open period, or any knowledge of the provider's limits.
    pub(super) fn is_needed(&self, context: Context<'_>) -> bool {
        self.watched.period.is_some() || self.was_throttled || context.has_controller(self.source)
    }

    fn row<'a>(&self, context: Context<'a>) -> Option<&'a proto::Controller> {
        context.stored.get(context.provider, self.source)
    }

    fn suspects<'a>(&self, context: Context<'a>) -> Option<&'a Suspects> {
        context.stored.suspects(context.provider, self.source)
    }

    /// Looks at the flows of a sample before they are charged. Returns whether throttling without a
    /// scope is about the address even for the mail that `is_narrow`.
    pub(super) fn observe(
        &mut self,
        flows: &[(Domains, Flow)],
        is_narrow: impl Fn(&Domains) -> bool,
        context: Context<'_>,
        now: Instant,
    ) -> bool {
        self.evidence.add(flows, now);
        let Breakdown { narrow, other, .. } = &mut self.breakdown;
        let is_throttled = narrow.throttled + other.throttled > 0
            || flows.iter().any(|(_, flow)| flow.unexplained > 0);
        for (domains, flow) in flows.iter().filter(|_| is_throttled) {
            let sum = if is_narrow(domains) { &mut *narrow } else { &mut *other };
            sum.passed += flow.passed;
            sum.throttled += flow.unexplained;
        }
        let is_spread = other.throttled >= SPREAD_THROTTLED
            && other.throttled_share() >= narrow.throttled_share() * SPREAD_PART;
        is_spread || self.watched.controller(self.row(context)).pause.is_some()
    }

    /// Adds a sample whose counts and flows have only the throttling that is the address's.
    pub(super) fn add(
        &mut self,
        sample: Sample,
        flows: Vec<(Domains, Flow)>,
        context: Context<'_>,
        arrival: Arrival,
    ) {
        let has_suspects = self.suspects(context).is_some();
        let Some(period) = self.watched.period_for(arrival) else { return };
        let shared = flows.iter().map(|(_, it)| it.unexplained.saturating_sub(it.transactions));
        let transactions = sample.throttled.saturating_sub(shared.sum());
        period.add(sample, transactions, arrival);
        self.interval = period.interval;
        if period.window.throttled == 0 && !has_suspects {
            return;
        }
        let known = &mut self.breakdown.flows;
        for (domains, flow) in flows {
            self.breakdown.names_address |= flow.of_address > 0 && flow.unexplained > 0;
            if known.len() < MAX_FLOWS || known.contains_key(&domains) {
                let sum = known.entry(domains).or_default();
                sum.passed += flow.passed;
                sum.throttled += flow.unexplained;
            }
        }
    }

    /// The domains that the latest replies show to be the cause of the throttling.
    pub(super) fn culprits(&mut self, now: Instant) -> Option<Vec<Subject>> {
        Some(self.evidence.proven(now, self.interval)).filter(|subjects| !subjects.is_empty())
    }

    /// Subtracts what the address was charged for the mail of `culprits`, which `were_suspects` of
    /// this address or have been found in another way.
    pub(super) fn acquit(
        &mut self,
        culprits: &[Subject],
        were_suspects: bool,
        context: Context<'_>,
        clock: Clock,
    ) -> Option<Update> {
        if self.breakdown.sum(|domains| domains.has_any(culprits)).throttled > 0 {
            self.drop_period();
        }
        let is_theirs = |cut: &mut Cut| {
            let parts = cut.parts.iter().filter(|(subject, _)| culprits.contains(subject));
            parts.map(|(_, part)| part).sum::<f64>() >= ABOUT
        };
        let undone = std::iter::from_fn(|| self.cuts.pop_if(is_theirs)).last();
        // A new leader does not know the rate before the cuts.
        let before = undone.map(|cut| cut.before).or(were_suspects.then(Controller::default))?;
        let row = self.row(context)?;
        let new = row::read(row).with_rate_of(before);
        if !row::read(row).is_slower_than(&new) {
            return None;
        }
        self.drop_period();
        let stored = Stored { row: Some(row), name: &self.name(context) };
        self.watched.replace(stored, (new, Verb::Restore), acquittal(culprits), clock)
    }

    fn name(&self, context: Context<'_>) -> String {
        format!("{} from {}", context.provider, self.source)
    }

    fn drop_period(&mut self) {
        (self.watched.period, self.breakdown) = (None, Breakdown::default());
    }

    /// Runs the controller if its period is complete.
    pub(super) fn decide(&mut self, context: Context<'_>, clock: Clock, out: &mut Decisions) {
        let row = self.row(context);
        let Some(window) = self.watched.window(clock.now) else { return };
        if let Some(known) = self.suspects(context) {
            let wider = self.widen(Some(known), &window, context);
            if wider.as_ref() != Some(known) {
                return out.scoped.extend(self.store_suspects(wider, context));
            }
        }
        if !self.watched.is_ready(row) {
            return;
        }
        if self.watched.would_cut(row, clock) && self.awaits_evidence(&window, clock.now) {
            // The next period has the rate of its own time, and the evidence remains.
            if window.elapsed >= self.interval {
                self.drop_period();
            }
            return;
        }
        self.step(&window, context, clock, out);
    }

    /// Whether the throttling may be about a few domains, while other mail passes that can show it.
    fn awaits_evidence(&self, window: &Window, now: Instant) -> bool {
        let likely = &self.evidence.likely(now, self.interval);
        let theirs = self.breakdown.sum(|domains| domains.has_any(likely));
        let others = self.breakdown.sum(|domains| !domains.has_any(likely));
        theirs.throttled as f64 >= window.throttled as f64 * ABOUT
            && others.passed > 0
            && window.refused == 0
            && (window.throttled < DELAY_THROTTLED
                || window.elapsed < self.interval / DELAY_DIVISOR)
    }

    fn step(&mut self, window: &Window, context: Context<'_>, clock: Clock, out: &mut Decisions) {
        let row = self.row(context);
        let old = self.watched.controller(row);
        let mut update = self.watched.step(Stored { row, name: &self.name(context) }, clock);
        if let Some(new) = update.as_mut().and_then(|update| update.controller.as_mut()) {
            (new.provider, new.source) = (context.provider.to_owned(), self.source.to_string());
            if self.watched.controller(Some(new)).is_cut_from(&old) {
                self.note_cut(Cut { before: old, parts: self.breakdown.parts(window.throttled) });
                out.scoped.extend(self.suspect(window, context));
            }
        }
        self.breakdown = Breakdown::default();
        out.addresses.extend(update);
    }

    /// The `known` suspects and the mail that was throttled in this period. There are none if the
    /// provider has said that it means the address.
    fn widen(
        &self,
        known: Option<&Suspects>,
        window: &Window,
        context: Context<'_>,
    ) -> Option<Suspects> {
        // A reply that is in no flow came outside a transaction, and so was about the address.
        let is_in_flows = self.breakdown.sum(|_| true).throttled == window.throttled;
        (is_in_flows && !self.breakdown.names_address).then_some(())?;
        let refused = self.breakdown.domains(|counts| counts.throttled > 0);
        suspects::widen(known, &refused, context.provider)
    }

    /// Records the suspects of a cut, unless other mail is in sight anyway.
    fn suspect(&self, window: &Window, context: Context<'_>) -> Option<ScopedUpdate> {
        let new = self.widen(None, window, context)?;
        let others = self.breakdown.sum(|domains| !suspects::covers(&new, domains));
        (others.passed == 0 && self.suspects(context) != Some(&new)).then_some(())?;
        self.store_suspects(Some(new), context)
    }

    fn note_cut(&mut self, cut: Cut) {
        if cut.before.limits.per_hour.is_none() {
            self.cuts.clear();
        } else if self.cuts.len() == MAX_CUTS {
            self.cuts.remove(1);
        }
        self.cuts.push(cut);
    }

    /// Stores or removes the suspects.
    fn store_suspects(
        &self,
        suspects: Option<Suspects>,
        Context { provider, stored }: Context<'_>,
    ) -> Option<ScopedUpdate> {
        let (subject, remove) = (self.source.to_string(), suspects.is_none());
        let new = || (!remove).then(|| ScopedController::new(provider, Scope::Suspects, &subject));
        let row = stored.scoped(provider, Scope::Suspects, &subject).cloned().or_else(new)?;
        let scoped = Some(ScopedController { suspects, ..row });
        Some(ScopedUpdate { scoped, remove, ..ScopedUpdate::default() })
    }

    /// Masks an address in the replies that a cut may quote.
    pub(super) fn erase(&mut self, person: &Person) {
        self.watched.erase(person);
    }
}
