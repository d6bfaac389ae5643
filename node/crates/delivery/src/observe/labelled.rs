//! Counters of delivery results by provider, virtual MTA and tenant, with bounded cardinality.
//!
//! Each label has a limited number of values, which go to the names with the most recent results.
//! The rest are counted as `other`. A count never moves from one series to another, so every series
//! is monotonic. Counting allocates only when it creates a series.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::model::rollups::is_rollup;
use convoy_message::Attempts;
use convoy_message::attempt_stats::{LabelledAttempts, Labels, OTHER};

use super::heavy_hitters::HeavyHitters;

/// The number of rollups, of domains, of virtual MTAs and of tenants that are named.
const NAMES_MAX: usize = 50;
/// The number of combinations of labels that have a series. Further ones keep only their provider.
const COMBINATIONS_MAX: usize = 500;
/// The number of series at which those that are no longer exported are dropped. Until then, a
/// series that returns continues from its last value.
const KEPT_MAX: usize = 2000;
/// The half-life of the counts that decide which names are the largest.
const HALF_LIFE_S: u64 = 3600;

/// The keys of the two label values that need no place among the names. All other keys are odd.
const OTHER_KEY: u64 = 0;
const EMPTY_KEY: u64 = 2;

/// The hashes of a series' label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SeriesKey {
    provider: u64,
    vmta: u64,
    tenant: u64,
}

impl SeriesKey {
    const fn only_provider(self) -> Self {
        Self { vmta: OTHER_KEY, tenant: OTHER_KEY, ..self }
    }
}

/// The series of this node since startup.
#[derive(Debug)]
pub(super) struct LabelledCounters {
    hasher: RandomState,
    /// Rollups do not compete with domains, so that even a quiet one is named.
    rollups: HeavyHitters,
    domains: HeavyHitters,
    vmtas: HeavyHitters,
    tenants: HeavyHitters,
    combinations: HeavyHitters,
    /// The number of the half-life period in which the counts last decayed.
    period: u64,
    series: HashMap<SeriesKey, LabelledAttempts>,
}

impl Default for LabelledCounters {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            rollups: HeavyHitters::new(NAMES_MAX),
            domains: HeavyHitters::new(NAMES_MAX),
            vmtas: HeavyHitters::new(NAMES_MAX),
            tenants: HeavyHitters::new(NAMES_MAX),
            combinations: HeavyHitters::new(COMBINATIONS_MAX),
            period: 0,
            series: HashMap::new(),
        }
    }
}

impl LabelledCounters {
    /// The counters to which the caller must add the results of `recipients` recipients.
    pub(super) fn select(
        &mut self,
        now: Timestamp,
        queue: &QueueName,
        tenant: &str,
        recipients: u64,
    ) -> &mut Attempts {
        self.decay(now);
        let key = self.rank(queue, tenant, recipients);
        if self.series.len() >= KEPT_MAX {
            self.drop_unexported();
        }
        let value = |key, name: &str| if key == OTHER_KEY { OTHER } else { name }.to_owned();
        let new = || LabelledAttempts {
            labels: Arc::new(Labels {
                provider: value(key.provider, &queue.domain),
                vmta: value(key.vmta, &queue.vmta),
                tenant: value(key.tenant, tenant),
            }),
            attempts: Attempts::default(),
        };
        &mut self.series.entry(key).or_insert_with(new).attempts
    }

    /// The series whose labels are currently among the largest, in no particular order.
    pub(super) fn exported(&self) -> Vec<LabelledAttempts> {
        let exported = self.series.iter().filter(|(key, _)| self.is_exported(**key));
        exported.map(|(_, series)| series.clone()).collect()
    }

    /// Adds recipients to the ranking of each label, and returns the series that counts them.
    fn rank(&mut self, queue: &QueueName, tenant: &str, recipients: u64) -> SeriesKey {
        let key_of = |largest: &mut HeavyHitters, name: &str| match name {
            OTHER => OTHER_KEY,
            "" => EMPTY_KEY,
            _ => Some(self.hasher.hash_one(name) | 1)
                .filter(|key| largest.add(*key, recipients))
                .unwrap_or(OTHER_KEY),
        };
        let providers =
            if is_rollup(&queue.domain) { &mut self.rollups } else { &mut self.domains };
        let key = SeriesKey {
            provider: key_of(providers, &queue.domain),
            vmta: key_of(&mut self.vmtas, &queue.vmta),
            tenant: key_of(&mut self.tenants, tenant),
        };
        let has_series = key == key.only_provider()
            || self.combinations.add(self.hasher.hash_one(key), recipients);
        if has_series { key } else { key.only_provider() }
    }

    fn is_exported(&self, key: SeriesKey) -> bool {
        let has = |largest: &HeavyHitters, key| {
            matches!(key, OTHER_KEY | EMPTY_KEY) || largest.contains(key)
        };
        (has(&self.rollups, key.provider) || has(&self.domains, key.provider))
            && has(&self.vmtas, key.vmta)
            && has(&self.tenants, key.tenant)
            && (key == key.only_provider() || self.combinations.contains(self.hasher.hash_one(key)))
    }

    fn drop_unexported(&mut self) {
        let mut series = std::mem::take(&mut self.series);
        series.retain(|key, _| self.is_exported(*key));
        self.series = series;
    }

    fn decay(&mut self, now: Timestamp) {
        let period = now.as_secs() / HALF_LIFE_S;
        let times = period.saturating_sub(std::mem::replace(&mut self.period, period));
        if times > 0 {
            let Self { rollups, domains, vmtas, tenants, combinations, .. } = self;
            for largest in [rollups, domains, vmtas, tenants, combinations] {
                largest.decay(times);
            }
        }
    }
}

#[cfg(test)]
mod tests;
