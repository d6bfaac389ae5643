//! Sums the reports of all nodes into one window for each provider and source address, and runs the
//! controller when a window is complete.
//!
//! It is a pure state machine on the leader of the meta group. Only the open windows are lost with
//! the leader, because each decision starts from the replicated row.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_schema::shaping::{self as proto, ReportRequest, Sample, Update};
use convoy_schema::shaping_text;
use convoy_state::meta::shaping::{Controllers, note_adjustment};

use super::controller::{Conditions, Controller, RatePhase, ShapedLimits};
use super::row;
use super::window::Window;

/// The time in which a cut reaches all nodes and their leases. Replies in that time belong to the
/// old limits, and would cause a second cut for the same reason.
const CUT_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of providers and addresses that are watched without having been throttled.
const MAX_WATCHED: usize = 20_000;
/// A provider and address without reports for this long is no longer watched.
const WATCH_TIME: Duration = Duration::from_secs(600);
/// A controller that has had no mail for this long is removed.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The open window of one provider and source address.
struct Evidence {
    started: Instant,
    interval: Duration,
    window: Window,
    /// The configured limits, by virtual MTA.
    ceilings: BTreeMap<String, ShapedLimits>,
    /// The latest peak of connections by node and virtual MTA, and when it ceases to count.
    connections: BTreeMap<(u64, String), (u32, Instant)>,
    reply: String,
}

impl Evidence {
    fn new(started: Instant) -> Self {
        Self {
            started,
            interval: Duration::MAX,
            window: Window::default(),
            ceilings: BTreeMap::new(),
            connections: BTreeMap::new(),
            reply: String::new(),
        }
    }

    /// Adds a sample that covers the time `elapsed` before `now`.
    fn add(&mut self, node: u64, sample: Sample, elapsed: Duration, now: Instant) {
        self.interval = self.interval.min(Duration::from_millis(sample.interval_ms));
        self.window.passed += sample.passed;
        self.window.throttled += sample.throttled;
        self.window.opened += sample.opened;
        self.window.refused += sample.refused;
        self.ceilings.insert(sample.vmta.clone(), row::read_limits(sample.ceiling));
        self.connections.retain(|_, (_, until)| *until > now);
        self.connections.insert((node, sample.vmta), (sample.peak_connections, now + elapsed * 2));
        let open = self.connections.values().map(|(peak, _)| peak).sum();
        self.window.peak_connections = self.window.peak_connections.max(open);
        if !sample.reply.is_empty() {
            self.reply = sample.reply;
        }
    }

    /// What the queues that use the address may send together.
    fn ceiling(&self) -> ShapedLimits {
        let all = || self.ceilings.values();
        ShapedLimits {
            per_hour: all().try_fold(0u64, |sum, one| sum.checked_add(one.per_hour?)),
            connections: all().try_fold(0u32, |sum, one| sum.checked_add(one.connections?)),
        }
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

/// The coordinator's state for one provider and source address.
struct Watched {
    evidence: Option<Evidence>,
    /// Reports count from this time.
    counts_from: Instant,
    /// The controller while it has no limits, and so no row.
    unlimited: Controller,
}

/// The evidence for all controllers.
#[derive(Default)]
pub(super) struct Coordinator {
    watched: HashMap<(String, IpAddr), Watched>,
}

impl Coordinator {
    /// Adds a node's report.
    pub(super) fn report(&mut self, report: ReportRequest, stored: &Controllers, now: Instant) {
        let elapsed = Duration::from_millis(report.elapsed_ms);
        let began = now.checked_sub(elapsed).unwrap_or(now);
        for sample in report.samples {
            let Ok(source) = sample.source.parse() else { continue };
            let key = (sample.provider.clone(), source);
            let is_needed = !sample.reply.is_empty() || stored.get(&key.0, source).is_some();
            let room = if is_needed { MAX_WATCHED * 2 } else { MAX_WATCHED };
            if self.watched.len() >= room && !self.watched.contains_key(&key) {
                continue;
            }
            let unlimited = Controller::default();
            let new = Watched { evidence: None, counts_from: began, unlimited };
            let watched = self.watched.entry(key).or_insert(new);
            if now > watched.counts_from {
                let evidence = watched.evidence.get_or_insert_with(|| Evidence::new(began));
                evidence.add(report.node, sample, elapsed, now);
            }
        }
    }

    /// Runs the controllers whose windows are complete, and returns their new rows.
    pub(super) fn decide(
        &mut self,
        stored: &Controllers,
        now: Instant,
        time: Timestamp,
    ) -> Vec<Update> {
        let mut updates = Vec::new();
        self.watched.retain(|(provider, source), watched| {
            let complete = watched.evidence.take_if(|evidence| {
                evidence.window.elapsed = now.saturating_duration_since(evidence.started);
                let controller = stored.get(provider, *source).map_or(watched.unlimited, row::read);
                controller.is_ready(&evidence.window, evidence.interval)
            });
            if let Some(evidence) = complete {
                let row = stored.get(provider, *source).cloned().unwrap_or_else(|| {
                    let (provider, source) = (provider.clone(), source.to_string());
                    let mut row = proto::Controller { provider, source, ..Default::default() };
                    row::write(&watched.unlimited, &mut row);
                    row
                });
                updates.extend(watched.step(row, &evidence, now, time));
            }
            watched.evidence.is_some() || now < watched.counts_from + WATCH_TIME
        });
        updates
    }

    /// Whether nothing is watched.
    pub(super) fn is_empty(&self) -> bool {
        self.watched.is_empty()
    }
}

impl Watched {
    fn step(
        &mut self,
        mut row: proto::Controller,
        evidence: &Evidence,
        now: Instant,
        time: Timestamp,
    ) -> Option<Update> {
        self.counts_from = now;
        let (interval, ceiling) = (evidence.interval, evidence.ceiling());
        let old = row::read(&row);
        let new = old.step(evidence.window, &Conditions { now_ms: time.0, interval, ceiling });
        let is_limited = new.limits != ShapedLimits::default();
        self.unlimited = if is_limited { Controller::default() } else { new };
        if !is_limited || new == old || row.fixed_until > 0 {
            return None;
        }
        row::write(&new, &mut row);
        let mut update = Update::default();
        let is_cut = new.limits.is_below(old.limits);
        let was_blocked = matches!(old.phase, RatePhase::Blocked(_)) && new.phase != old.phase;
        if is_cut || was_blocked {
            let verb = if is_cut { "cut" } else { "resume" };
            let limits = shaping_text::limits(row.limits);
            update.action = format!("{verb} {} from {} at {limits}", row.provider, row.source);
            if matches!(new.phase, RatePhase::Blocked(_)) {
                update.action += " (blocked)";
            }
            update.evidence = evidence.describe();
        }
        if is_cut {
            self.counts_from = now + CUT_DELAY;
            row.reply.clone_from(&evidence.reply);
            update.evidence += &format!(": {}", evidence.reply);
        }
        if new.limits != old.limits {
            note_adjustment(&mut row, time.0, evidence.describe());
        }
        Some(Update { controller: Some(row), ..update })
    }
}

/// Ends the overrides that have expired, and removes the controllers that have long been unused.
pub(super) fn expired(stored: &Controllers, time: Timestamp) -> Vec<Update> {
    let expire = |(_, row): (IpAddr, &proto::Controller)| {
        let (remove, verb, evidence) = match row.fixed_until {
            0 if time.since(Timestamp(row.updated_at)) >= RETENTION => {
                (true, "forget", "no mail for seven days")
            }
            until if (1..=time.0).contains(&until) => (false, "adapt", "the fixed limits expired"),
            _ => return None,
        };
        let mut row = proto::Controller { fixed_until: 0, ..row.clone() };
        note_adjustment(&mut row, time.0, evidence.to_owned());
        let action = format!("{verb} {} from {}", row.provider, row.source);
        Some(Update { controller: Some(row), remove, action, evidence: evidence.into(), node: 0 })
    };
    stored.all().filter_map(expire).collect()
}

#[cfg(test)]
mod tests;
