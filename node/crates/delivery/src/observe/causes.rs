//! Counts of deferrals and bounces by the cause and scope of their replies, and the counters that
//! the metrics export for each provider.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::{Cause, Reading, Scope};
use convoy_message::attempt_stats::OTHER;
use convoy_message::{Class, Outcome, Outcomes};
use convoy_proto::deferrals::{CauseCount, Dimension, Row};
use convoy_proto::labels::NO_REPLY;

use super::heavy_hitters::HeavyHitters;

/// The number of providers that are named in the metrics.
const PROVIDERS_MAX: usize = 50;
/// The half-life of the counts that decide which providers are named.
const HALF_LIFE_S: u64 = 3600;

/// The names of a cause and a scope. The scope is empty if the reply has none.
pub(crate) type Labels = (&'static str, &'static str);

/// The results of attempts, counted in recipients. Only failures allocate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(super) all: Outcomes,
    failures: Vec<(Labels, Outcomes)>,
}

impl Counts {
    /// Counts the results that came from a remote host. A local failure, such as a suppressed
    /// recipient, says nothing about the provider.
    pub(crate) fn of<'a>(results: impl Iterator<Item = (&'a Outcome, Option<Reading>)>) -> Self {
        let mut counts = Self::default();
        for (outcome, reading) in results.filter(|(outcome, _)| !outcome.mta.is_empty()) {
            let one = match outcome.class {
                Class::Delivered => {
                    counts.all.delivered += 1;
                    continue;
                }
                Class::Deferred => Outcomes { deferred: 1, ..Outcomes::default() },
                Class::Bounced => Outcomes { bounced: 1, ..Outcomes::default() },
            };
            counts.add_failures(reason(outcome, reading), one);
        }
        counts
    }

    pub(super) const fn failed(&self) -> u64 {
        self.all.deferred + self.all.bounced
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.all.delivered += other.all.delivered;
        for (reason, outcomes) in &other.failures {
            self.add_failures(*reason, *outcomes);
        }
    }

    fn add_failures(&mut self, reason: Labels, outcomes: Outcomes) {
        self.all += outcomes;
        match self.failures.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, sum)) => *sum += outcomes,
            None => self.failures.push((reason, outcomes)),
        }
    }

    pub(super) fn row(&self, dimension: Dimension, name: &str, tenant: &str) -> Row {
        let causes = self.failures.iter().map(|&((cause, scope), outcomes)| CauseCount {
            cause: cause.to_owned(),
            scope: scope.to_owned(),
            deferred: outcomes.deferred,
            bounced: outcomes.bounced,
        });
        Row {
            dimension: dimension.into(),
            name: name.to_owned(),
            tenant: tenant.to_owned(),
            delivered: self.all.delivered,
            deferred: self.all.deferred,
            bounced: self.all.bounced,
            causes: causes.collect(),
        }
    }
}

pub(crate) fn reason(outcome: &Outcome, reading: Option<Reading>) -> Labels {
    match reading {
        Some(reading) => (reading.cause.name(), reading.scope.map_or("", Scope::name)),
        None if outcome.reply.is_empty() => (NO_REPLY, ""),
        None => (Cause::Unknown.name(), ""),
    }
}

/// This node's failures since startup. The providers with the most recent failures are named, and
/// the rest count as `other`. A count never moves to another provider, so every series is
/// monotonic.
#[derive(Debug)]
pub(super) struct CauseCounters {
    hasher: RandomState,
    named: HeavyHitters,
    /// The number of the half-life period in which the counts last decayed.
    period: u64,
    /// The members of `named`, by the hash of their name.
    providers: HashMap<u64, (String, Counts)>,
    other: Counts,
}

impl Default for CauseCounters {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            named: HeavyHitters::new(PROVIDERS_MAX),
            period: 0,
            providers: HashMap::new(),
            other: Counts::default(),
        }
    }
}

impl CauseCounters {
    pub(super) fn add(&mut self, now: Timestamp, provider: &str, counts: &Counts) {
        let period = now.as_secs() / HALF_LIFE_S;
        let times = period.saturating_sub(std::mem::replace(&mut self.period, period));
        if times > 0 {
            self.named.decay(times);
        }
        let key = self.hasher.hash_one(provider);
        if provider == OTHER || !self.named.add(key, counts.failed()) {
            return self.other.add(counts);
        }
        let new = || (provider.to_owned(), Counts::default());
        self.providers.entry(key).or_insert_with(new).1.add(counts);
        if self.providers.len() > PROVIDERS_MAX {
            self.providers.retain(|key, _| self.named.contains(*key));
        }
    }

    /// The failures of each provider, in no particular order.
    pub(super) fn exported(&self) -> Vec<(String, Vec<CauseCount>)> {
        let named = self.providers.values().map(|(name, counts)| (name.as_str(), counts));
        let all = named.chain([(OTHER, &self.other)]);
        let rows = all.map(|(name, counts)| counts.row(Dimension::Provider, name, ""));
        rows.map(|row| (row.name, row.causes)).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use convoy_config::Config;
    use convoy_config::model::reply_table::Echoes;
    use convoy_message::Status;

    use super::*;

    fn outcome(class: Class, reply: &str, mta: &str) -> Outcome {
        let (reply, mta) = (reply.to_owned(), mta.to_owned());
        Outcome { class, status: Status(4, 0, 0), reply, reason: String::new(), mta }
    }

    /// The counts of one recipient whose attempt ended without a reply.
    pub(in crate::observe) fn one(class: Class) -> Counts {
        Counts::of([(&outcome(class, "", "mx"), None)].into_iter())
    }

    #[test]
    fn only_the_results_from_a_remote_host_count_and_each_failure_has_a_cause() {
        let slow = "421 4.7.28 Gmail has detected an unusual rate of unsolicited mail originating \
                    from your DKIM domain";
        let reading = Config::from_text("").unwrap().read_reply(slow, &Echoes::default());
        let results = [
            (outcome(Class::Delivered, "250 ok", "mx"), None),
            (outcome(Class::Deferred, slow, "mx"), Some(reading)),
            (outcome(Class::Bounced, slow, "mx"), Some(reading)),
            (outcome(Class::Deferred, "", "mx"), None),
            (outcome(Class::Bounced, "554 no", "mx"), None),
            (outcome(Class::Bounced, "", ""), None),
        ];
        let counts = Counts::of(results.iter().map(|(outcome, reading)| (outcome, *reading)));
        assert_eq!(counts.all, Outcomes { delivered: 1, deferred: 2, bounced: 2 });
        let causes = counts.row(Dimension::Provider, "", "").causes;
        let causes = causes.iter().map(|it| (&*it.cause, &*it.scope, it.deferred, it.bounced));
        let expected = [
            (reading.cause.name(), "sender-domain", 1, 1),
            ("no-reply", "", 1, 0),
            ("unknown", "", 0, 1),
        ];
        assert_eq!(causes.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_provider_that_fails_often_is_named_after_a_long_tail_of_others() {
        let (mut counters, start) = (CauseCounters::default(), Timestamp(0));
        for n in 0..1000 {
            counters.add(start, &format!("d{n}.example"), &one(Class::Deferred));
        }
        for _ in 0..100 {
            counters.add(start + Duration::from_secs(7200), "large", &one(Class::Deferred));
        }
        let exported: HashMap<_, _> = counters.exported().into_iter().collect();
        let deferred = |name: &str| exported[name][0].deferred;
        assert_eq!(exported.len(), PROVIDERS_MAX + 1);
        assert_eq!((deferred("large"), deferred(OTHER)), (81, 950 + 19));
    }
}
