//! Breaks the gauges of the queues down by provider, virtual MTA and tenant, with bounded
//! cardinality: the largest get a label value of their own, and the rest are summed as `other`.
//!
//! The work is linear in the number of queues, and copies only the names that are exported.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;
use std::ops::AddAssign;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::model::rollups::is_rollup;
use convoy_message::attempt_stats::{LabelledAttempts, OTHER};
use convoy_state::model::QueueStats;

/// The number of rollups, of domains, of virtual MTAs and of tenants that are named for their
/// queued recipients. Names that the counters use come in addition.
const NAMES_MAX: usize = 50;
/// The number of pairs of provider and virtual MTA that have a series. Further ones keep only their
/// provider.
const PAIRS_MAX: usize = 500;

/// The values of the labelled metrics.
#[derive(Debug, Default)]
pub(crate) struct Breakdown {
    /// The counters, sorted by their labels.
    pub(crate) attempts: Vec<LabelledAttempts>,
    /// The gauges by provider and virtual MTA, either of which may be `other`.
    pub(crate) queues: BTreeMap<QueueName, Load>,
    /// Queued recipients by tenant.
    pub(crate) tenants: BTreeMap<String, u64>,
}

/// The gauges of one or several queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) recipients: u64,
    pub(crate) connections: u64,
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.recipients += other.recipients;
        self.connections += other.connections;
    }
}

impl Breakdown {
    /// `queues` must be sorted by name, and `tenants` must have each tenant once.
    pub(crate) fn new(
        mut attempts: Vec<LabelledAttempts>,
        queues: &[(QueueName, QueueStats)],
        connections: &[(QueueName, u64)],
        tenants: &[(Arc<str>, u64)],
    ) -> Self {
        attempts.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        let queues = by_queue(&attempts, queues, connections);
        Self { queues, tenants: by_tenant(&attempts, tenants), attempts }
    }

    /// Up to `limit` of the queues that have a series of their own, those with the most recipients.
    pub(crate) fn largest_queues(&self, limit: usize) -> HashSet<&QueueName> {
        let own = self.queues.iter().filter(|(queue, load)| {
            load.recipients > 0 && queue.domain != OTHER && queue.vmta != OTHER
        });
        largest(limit, own.map(|(queue, load)| (queue, load.recipients)))
    }
}

/// The providers that get a label value. Sorted queues can be summed by domain without a table.
fn providers<'a>(
    attempts: &'a [LabelledAttempts],
    queues: &'a [(QueueName, QueueStats)],
) -> HashSet<&'a str> {
    let domains = queues.chunk_by(|(a, _), (b, _)| a.domain == b.domain).map(|queues| {
        (queues[0].0.domain.as_str(), queues.iter().map(|(_, stats)| stats.recipients).sum())
    });
    let (rollups, domains): (Vec<_>, Vec<_>) = domains.partition(|(name, _)| is_rollup(name));
    let mut providers = largest(NAMES_MAX, rollups);
    providers.extend(largest(NAMES_MAX, domains));
    providers.extend(attempts.iter().map(|series| series.labels.provider.as_str()));
    providers
}

fn by_queue(
    attempts: &[LabelledAttempts],
    queues: &[(QueueName, QueueStats)],
    connections: &[(QueueName, u64)],
) -> BTreeMap<QueueName, Load> {
    let providers = providers(attempts, queues);
    let queued = queues.iter().map(|(queue, stats)| (queue, stats.recipients, 0));
    let connected = connections.iter().map(|(queue, open)| (queue, 0, *open));
    let pairs = sums(queued.chain(connected).map(|(queue, recipients, connections)| {
        ((label(&providers, &queue.domain), queue.vmta.as_str()), Load { recipients, connections })
    }));
    let vmtas = sums(pairs.iter().map(|((_, vmta), load)| (*vmta, load.recipients)));
    let mut vmtas = largest(NAMES_MAX, vmtas);
    vmtas.extend(attempts.iter().map(|series| series.labels.vmta.as_str()));
    let named = |((provider, vmta), load)| ((provider, label(&vmtas, vmta)), load);
    limit_pairs(&sums(pairs.into_iter().map(named)))
}

fn limit_pairs(pairs: &HashMap<(&str, &str), Load>) -> BTreeMap<QueueName, Load> {
    let kept = largest(PAIRS_MAX, pairs.iter().map(|(pair, load)| (*pair, load.recipients)));
    let mut series: BTreeMap<_, Load> = BTreeMap::new();
    for (&(provider, vmta), load) in pairs {
        let vmta = if kept.contains(&(provider, vmta)) { vmta } else { OTHER };
        let labels = QueueName { domain: provider.to_owned(), vmta: vmta.to_owned() };
        *series.entry(labels).or_default() += *load;
    }
    series
}

fn by_tenant(attempts: &[LabelledAttempts], tenants: &[(Arc<str>, u64)]) -> BTreeMap<String, u64> {
    let tenants = tenants.iter().map(|(tenant, recipients)| (&**tenant, *recipients));
    let mut named = largest(NAMES_MAX, tenants.clone());
    named.extend(attempts.iter().map(|series| series.labels.tenant.as_str()));
    let sums = sums(tenants.map(|(tenant, recipients)| (label(&named, tenant), recipients)));
    sums.into_iter().map(|(tenant, sum)| (tenant.to_owned(), sum)).collect()
}

fn label<'a>(named: &HashSet<&str>, name: &'a str) -> &'a str {
    if named.contains(name) { name } else { OTHER }
}

fn sums<K: Hash + Eq, V: AddAssign + Default>(
    parts: impl Iterator<Item = (K, V)>,
) -> HashMap<K, V> {
    let mut sums: HashMap<K, V> = HashMap::new();
    for (key, part) in parts {
        *sums.entry(key).or_default() += part;
    }
    sums
}

/// The `limit` keys with the largest sizes. Among equal sizes the first keys win, so that the
/// choice is the same at each scrape.
fn largest<K: Hash + Ord>(limit: usize, sizes: impl IntoIterator<Item = (K, u64)>) -> HashSet<K> {
    let mut ranked: Vec<_> = sizes.into_iter().map(|(key, size)| (Reverse(size), key)).collect();
    if ranked.len() > limit {
        ranked.select_nth_unstable(limit);
    }
    ranked.into_iter().take(limit).map(|(_, key)| key).collect()
}

#[cfg(test)]
mod tests {
    use convoy_message::Attempts;
    use convoy_message::attempt_stats::Labels;

    use super::*;

    fn name(text: &str) -> QueueName {
        text.parse().unwrap()
    }

    fn queue(text: &str, recipients: u64) -> (QueueName, QueueStats) {
        (name(text), QueueStats { recipients, ..QueueStats::default() })
    }

    fn counted(provider: &str, vmta: &str, tenant: &str) -> Vec<LabelledAttempts> {
        let labels = Labels { provider: provider.into(), vmta: vmta.into(), tenant: tenant.into() };
        vec![LabelledAttempts { labels: Arc::new(labels), attempts: Attempts::default() }]
    }

    #[test]
    fn a_hundred_thousand_queues_become_few_series_with_the_same_total() {
        let tail = (0..100_000).map(|n| queue(&format!("d{n}.example/v{}", n % 1000), 2));
        let special = [
            queue("gmail.com/v1", 900),
            queue("quiet.rollup/v1", 1),
            queue("flowing.example/z", 1),
        ];
        let mut queues: Vec<_> = tail.chain(special).collect();
        queues.sort_by(|(a, _), (b, _)| a.cmp(b));
        let connections = [(name("gmail.com/v1"), 7), (name("idle.example/v1"), 3)];
        let found = Breakdown::new(counted("flowing.example", "z", ""), &queues, &connections, &[]);
        for (labels, recipients, connections) in
            [("gmail.com/v1", 900, 7), ("quiet.rollup/v1", 1, 0), ("flowing.example/z", 1, 0)]
        {
            assert_eq!(found.queues[&name(labels)], Load { recipients, connections }, "{labels}");
        }
        assert_eq!(found.queues[&name("other/v1")].connections, 3);
        assert_eq!(found.queues.values().map(|load| load.recipients).sum::<u64>(), 200_902);
        assert!(found.queues.len() <= 2 * NAMES_MAX + 3, "{}", found.queues.len());
        assert_eq!(found.largest_queues(1), HashSet::from([&name("gmail.com/v1")]));
    }

    #[test]
    fn pairs_beyond_the_limit_keep_their_provider() {
        let queues: Vec<_> =
            (0..1600).map(|n| queue(&format!("d{}.example/v{}", n / 40, n % 40), 1)).collect();
        let found = Breakdown::new(Vec::new(), &queues, &[], &[]).queues;
        assert_eq!(found.keys().filter(|labels| labels.vmta != OTHER).count(), PAIRS_MAX);
        let of_one = found.iter().filter(|(labels, _)| labels.domain == "d9.example");
        assert_eq!(of_one.map(|(_, load)| load.recipients).sum::<u64>(), 40);
    }

    #[test]
    fn ten_thousand_tenants_become_few_series_with_the_same_total() {
        let tenants: Vec<_> = (1..=10_000).map(|n| (Arc::from(format!("t{n}")), n)).collect();
        let found = Breakdown::new(counted("a", "v", "t3"), &[], &[], &tenants).tenants;
        assert_eq!((found.len(), found["t10000"], found["t3"]), (NAMES_MAX + 2, 10_000, 3));
        assert_eq!(found.values().sum::<u64>(), 50_005_000);
    }
}
