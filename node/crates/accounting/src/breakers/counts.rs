//! The state machine of the circuit breakers: counts rows, and says which limits are exceeded. It
//! does no I/O and takes the time as an argument.
//!
//! A bounce or complaint counts at the time when its message was sent. It therefore counts only if
//! that message is in the volume, which is not so for mail from before a restart or a `resume`.

use std::collections::{HashMap, HashSet};

use convoy_base::clock::Timestamp;
use convoy_config::model::circuit_breakers::{CircuitBreaker, Share, SubjectKind};
use convoy_message::Record;
use convoy_message::signal::{Harm, Signal, name_hash};
use convoy_proto::objects::BreakerTrip;
use convoy_proto::wildcard::matches;
use convoy_state::meta::breakers::{Breakers, covers};

use super::window::{Span, Totals, Window};

/// The most jobs or tenants that one rule counts. Beyond that, the smaller half is forgotten.
const MAX_SUBJECTS: usize = 20_000;
/// At least this many reports are remembered, so that their duplicates are not counted.
const REMEMBERED_REPORTS: usize = 100_000;
/// How often the counters of jobs and tenants without recent mail are removed.
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// A tenant's name and the hash of a job, which is 0 in a rule for tenants.
type Key = (String, u64);

/// The counts of all rules.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    rules: Vec<RuleCounts>,
    /// The recent and the older reports.
    reports: [HashSet<u64>; 2],
    /// The log index of the last resumption that has been applied.
    resumed_upto: u64,
    swept_at: u64,
}

#[derive(Debug)]
struct RuleCounts {
    rule: CircuitBreaker,
    /// Mail that was sent before this time is not counted.
    counts_from: u64,
    subjects: HashMap<Key, Subject>,
    /// The subjects whose counts have changed since they were examined.
    changed: HashSet<Key>,
}

#[derive(Debug)]
struct Subject {
    /// Empty in a rule for tenants.
    job: String,
    window: Window,
}

impl Counts {
    /// Switches to `rules`. A rule keeps its counts unless it now counts other mail.
    pub(crate) fn set_rules(&mut self, rules: &[CircuitBreaker], now: Timestamp) {
        if self.rules.iter().map(|counts| &counts.rule).eq(rules) {
            return;
        }
        let mut old = std::mem::take(&mut self.rules);
        for rule in rules {
            let is_same = |known: &RuleCounts| {
                let known = &known.rule;
                (&known.name, known.subject, known.window)
                    == (&rule.name, rule.subject, rule.window)
            };
            self.rules.push(match old.iter().position(is_same) {
                Some(position) => old.swap_remove(position).with_rule(rule.clone()),
                None => RuleCounts::new(rule.clone(), now),
            });
        }
    }

    /// Starts again from nothing, because rows have been missed.
    pub(crate) fn clear(&mut self) {
        self.rules.clear();
    }

    /// Counts a row, which the collector received at `now`.
    pub(crate) fn count(&mut self, row: &Record, now: Timestamp) {
        let Some(signal) = row.signal else { return };
        let (sent_at, job_hash) = match signal {
            Signal::Result(_) | Signal::FirstResult(_) | Signal::FirstDeferral { .. } => {
                (row.logged_at, name_hash(&row.job_id))
            }
            Signal::Report(_, copy) if !self.is_new_report(copy.id) => return,
            Signal::Report(_, copy) => (copy.sent_at, copy.job_hash),
        };
        let event = Totals::of(sent_at.min(now).0, signal);
        for counts in &mut self.rules {
            counts.add(row, job_hash, event, now);
        }
    }

    fn is_new_report(&mut self, id: u64) -> bool {
        let [recent, older] = &mut self.reports;
        if recent.len() >= REMEMBERED_REPORTS {
            *older = std::mem::take(recent);
        }
        !older.contains(&id) && recent.insert(id)
    }

    /// The trips that the counts call for, among those that have changed since the last call.
    pub(crate) fn trips(&mut self, replicated: &Breakers, now: Timestamp) -> Vec<BreakerTrip> {
        for resumed in replicated.resumptions.iter().filter(|one| one.index > self.resumed_upto) {
            for ((tenant, _), subject) in self.rules.iter_mut().flat_map(|it| &mut it.subjects) {
                if covers(resumed, tenant, &subject.job) {
                    subject.window.restart(resumed.at);
                }
            }
        }
        self.resumed_upto = replicated.resumptions.last().map_or(0, |last| last.index);
        if now.0.abs_diff(self.swept_at) >= SWEEP_INTERVAL_MS {
            self.swept_at = now.0;
            self.rules.iter_mut().for_each(|counts| counts.sweep(now));
        }
        let mut trips = Vec::new();
        for counts in &mut self.rules {
            let changed = std::mem::take(&mut counts.changed);
            trips.extend(changed.iter().filter_map(|key| counts.trip(key, replicated, now)));
        }
        trips
    }

    /// Makes the next call of [`Self::trips`] examine the subject of this trip again.
    pub(crate) fn check_again(&mut self, trip: &BreakerTrip) {
        if let Some(counts) = self.rules.iter_mut().find(|counts| counts.rule.name == trip.rule) {
            counts.changed.insert((trip.tenant.clone(), name_hash(&trip.job)));
        }
    }
}

impl RuleCounts {
    fn new(rule: CircuitBreaker, now: Timestamp) -> Self {
        Self { rule, counts_from: now.0, subjects: HashMap::new(), changed: HashSet::new() }
    }

    fn with_rule(mut self, rule: CircuitBreaker) -> Self {
        self.subjects.retain(|(tenant, _), subject| !is_exempt(&rule, tenant, &subject.job));
        Self { rule, changed: self.subjects.keys().cloned().collect(), ..self }
    }

    fn window_ms(&self) -> u64 {
        self.rule.window.as_secs() * 1000
    }

    fn span(&self, now: Timestamp) -> Span {
        Span::new(self.window_ms(), now.0)
    }

    fn add(&mut self, row: &Record, job_hash: u64, event: Totals, now: Timestamp) {
        let (span, is_result) = (self.span(now), event.volume() > 0);
        let (key, job) = match self.rule.subject {
            SubjectKind::Job if job_hash != 0 => ((row.tenant.clone(), job_hash), &*row.job_id),
            SubjectKind::Tenant if !row.tenant.is_empty() => ((row.tenant.clone(), 0), ""),
            SubjectKind::Job | SubjectKind::Tenant => return,
        };
        if event.first_at < self.counts_from.max(span.start) {
            return;
        }
        if is_result && !self.subjects.contains_key(&key) && !is_exempt(&self.rule, &key.0, job) {
            self.make_room(span);
            let subject = Subject { job: job.to_owned(), window: Window::default() };
            self.subjects.insert(key.clone(), subject);
        }
        if let Some(subject) = self.subjects.get_mut(&key) {
            subject.window.add(event, span);
            self.changed.insert(key);
        }
    }

    /// If the rule counts too many subjects, forgets the half with the fewest recipients. A sender
    /// that gives each message its own job thus cannot displace a large job.
    fn make_room(&mut self, span: Span) {
        if self.subjects.len() < MAX_SUBJECTS {
            return;
        }
        let mut all: Vec<_> = self.subjects.drain().collect();
        all.sort_by_cached_key(|(_, subject)| subject.window.totals(span).volume());
        self.subjects.extend(all.drain(MAX_SUBJECTS / 2..));
        self.changed.retain(|key| self.subjects.contains_key(key));
    }

    fn sweep(&mut self, now: Timestamp) {
        let span = self.span(now);
        self.subjects.retain(|_, subject| !subject.window.is_idle(span));
    }

    fn trip(&mut self, key: &Key, replicated: &Breakers, now: Timestamp) -> Option<BreakerTrip> {
        let (span, window_ms) = (self.span(now), self.window_ms());
        let Subject { job, window } = self.subjects.get_mut(key)?;
        evidence(&self.rule, &window.totals(span))?;
        // Rows from before a resumption may have arrived after it.
        window.restart(replicated.resumed_at(&key.0, job));
        let totals = window.totals(span);
        Some(BreakerTrip {
            evidence: evidence(&self.rule, &totals)?,
            rule: self.rule.name.clone(),
            tenant: key.0.clone(),
            job: job.clone(),
            pauses: self.rule.pauses,
            evidence_from: totals.first_at,
            window_ms,
            ..BreakerTrip::default()
        })
    }
}

fn is_exempt(rule: &CircuitBreaker, tenant: &str, job: &str) -> bool {
    let exempts_job =
        |(jobs, tenants): &(String, String)| matches(jobs, job) && matches(tenants, tenant);
    !tenant.is_empty() && rule.exempt_tenants.iter().any(|tenants| matches(tenants, tenant))
        || !job.is_empty() && rule.exempt_jobs.iter().any(exempts_job)
}

/// Describes the first limit that the totals exceed, if any.
fn evidence(rule: &CircuitBreaker, totals: &Totals) -> Option<String> {
    harm_evidence(rule, totals).or_else(|| deferral_evidence(rule, totals))
}

fn deferral_evidence(rule: &CircuitBreaker, totals: &Totals) -> Option<String> {
    let (deferred, all) = (totals.deferred, totals.attempted);
    let has_volume = all >= u64::from(rule.min_recipients);
    let limit =
        rule.max_deferrals.filter(|limit| has_volume && limit.is_exceeded(deferred, all))?;
    let (share, since) = (Share::of(deferred, all), Timestamp(totals.first_at));
    Some(format!(
        "{share} deferrals ({deferred} of {all} first attempts since {since}), above {limit}"
    ))
}

fn harm_evidence(rule: &CircuitBreaker, totals: &Totals) -> Option<String> {
    let all = totals.recipients;
    let is_exceeded = |(harm, limit): &&(Harm, Share)| limit.is_exceeded(totals.harmed(*harm), all);
    let has_volume = all >= u64::from(rule.min_recipients);
    let (harm, limit) = rule.limits.iter().find(is_exceeded).filter(|_| has_volume)?;
    let noun = match harm {
        Harm::HardBounce => "hard bounces",
        Harm::Block => "blocks",
        Harm::Complaint => "complaints",
    };
    let (harmed, since) = (totals.harmed(*harm), Timestamp(totals.first_at));
    let share = Share::of(harmed, all);
    Some(format!("{share} {noun} ({harmed} of {all} recipients since {since}), above {limit}"))
}

#[cfg(test)]
mod tests;
