//! The last hour's results at each provider by sender domain, job and tenant, in bounded memory.
//!
//! Each period has a table of its own. A full table keeps its most important half. A row's
//! importance falls steeply with the number of larger rows that its tenant has in that dimension,
//! so a tenant with many jobs or senders displaces only its own small ones. Counting delivered mail
//! allocates only for a new row.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use convoy_base::clock::Instant;
use convoy_message::attempt_stats::OTHER;
use convoy_message::sender_domains::SenderDomains;
use convoy_proto::deferrals::{Dimension, Row};

use super::causes::Counts;
use super::heavy_hitters::HeavyHitters;

const PERIOD_S: u64 = 600;
/// The number of periods that are kept, including the current one.
const PERIODS: u64 = 6;
/// The number of providers that are named at a time. The rest count as `other`.
const PROVIDERS_MAX: usize = 256;
/// The number of rows of senders, jobs and tenants at which a period's table is full.
const ROWS_MAX: usize = 8192;
/// The size at which a name is cut off.
const NAME_BYTES_MAX: usize = 255;
/// How many deliveries a failure outweighs when rows or providers compete for a place.
const FAILURE_WEIGHT: u64 = 10;

/// Whose a message is. What it does not have is empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owner<'a> {
    pub(super) senders: &'a SenderDomains,
    pub(super) job: &'a str,
    pub(super) tenant: &'a str,
}

impl<'a> Owner<'a> {
    /// The rows in which the message counts, apart from that of its provider.
    fn names(self) -> impl Iterator<Item = (Dimension, &'a str)> {
        let others = [(Dimension::Job, self.job), (Dimension::Tenant, self.tenant)];
        let all = self.senders.iter().map(|domain| (Dimension::Sender, domain)).chain(others);
        all.map(|(dimension, name)| (dimension, &name[..name.floor_char_boundary(NAME_BYTES_MAX)]))
    }
}

/// This node's recent results.
#[derive(Debug)]
pub(super) struct RecentResults {
    hasher: RandomState,
    began: Option<Instant>,
    /// The providers that the current period names.
    busiest: HeavyHitters,
    /// Oldest first. A reader shares them, so that it works without holding up delivery.
    periods: VecDeque<Arc<Period>>,
}

/// The results of one period. Its maps have hashes as keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Period {
    number: u64,
    /// The totals of each provider that was named at some time. A provider takes the place of
    /// another only with twice its count, so there are few such replacements.
    providers: HashMap<u64, (String, Counts)>,
    entries: HashMap<u64, Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    /// A key of `Period::providers`.
    provider: u64,
    dimension: Dimension,
    tenant: String,
    name: String,
    counts: Counts,
}

impl Default for RecentResults {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            began: None,
            busiest: HeavyHitters::new(PROVIDERS_MAX),
            periods: VecDeque::new(),
        }
    }
}

impl RecentResults {
    pub(super) fn add(&mut self, now: Instant, provider: &str, owner: Owner<'_>, counts: &Counts) {
        self.advance(now);
        let Self { hasher, busiest, periods, .. } = self;
        let Some(period) = periods.back_mut().map(Arc::make_mut) else { return };
        let (name, provider) = match hasher.hash_one(provider) {
            key if busiest.add(key, weight(counts)) => (provider, key),
            _ => (OTHER, hasher.hash_one(OTHER)),
        };
        let new = || (name.to_owned(), Counts::default());
        period.providers.entry(provider).or_insert_with(new).1.add(counts);
        for (dimension, name) in owner.names() {
            let key = hasher.hash_one((provider, dimension, owner.tenant, name));
            let entry = period.entries.entry(key).or_insert_with(|| Entry {
                provider,
                dimension,
                tenant: owner.tenant.to_owned(),
                name: name.to_owned(),
                counts: Counts::default(),
            });
            entry.counts.add(counts);
        }
        if period.entries.len() >= ROWS_MAX {
            period.trim();
        }
    }

    /// The periods of the last hour.
    pub(super) fn periods(&mut self, now: Instant) -> Vec<Arc<Period>> {
        self.advance(now);
        self.periods.iter().cloned().collect()
    }

    /// Starts a new period if one is due, and drops those that are too old.
    fn advance(&mut self, now: Instant) {
        let began = *self.began.get_or_insert(now);
        let number = now.saturating_duration_since(began).as_secs() / PERIOD_S;
        if self.periods.back().is_none_or(|last| last.number < number) {
            self.periods.retain(|period| period.number + PERIODS > number);
            self.periods.push_back(Arc::new(Period { number, ..Period::default() }));
            self.busiest = HeavyHitters::new(PROVIDERS_MAX);
        }
    }
}

impl Period {
    /// The rows of the selected providers. A name has one for each provider and tenant.
    pub(super) fn rows(&self, is_selected: &dyn Fn(&str) -> bool) -> Vec<Row> {
        let selected: HashMap<_, _> =
            self.providers.iter().filter(|(_, (name, _))| is_selected(name)).collect();
        let totals =
            selected.values().map(|(name, counts)| counts.row(Dimension::Provider, name, ""));
        let entries = self.entries.values().filter(|entry| selected.contains_key(&entry.provider));
        let rows = entries.map(|entry| {
            let tenant = if entry.dimension == Dimension::Job { entry.tenant.as_str() } else { "" };
            entry.counts.row(entry.dimension, &entry.name, tenant)
        });
        totals.chain(rows).collect()
    }

    /// Drops the less important half of the rows.
    fn trim(&mut self) {
        let mut entries: Vec<_> = self.entries.iter().collect();
        entries.sort_unstable_by_key(|(_, entry)| Reverse(weight(&entry.counts)));
        let mut ranks: HashMap<(Dimension, &str), f64> = HashMap::new();
        let mut scores = Vec::with_capacity(entries.len());
        for (key, entry) in entries {
            let rank = ranks.entry((entry.dimension, entry.tenant.as_str())).or_default();
            *rank += 1.0;
            scores.push((weight(&entry.counts) as f64 / rank.powi(2), *key));
        }
        let (_, _, dropped) =
            scores.select_nth_unstable_by(ROWS_MAX / 2, |a, b| b.0.total_cmp(&a.0));
        for (_, key) in dropped.iter() {
            self.entries.remove(key);
        }
    }
}

const fn weight(counts: &Counts) -> u64 {
    counts.all.delivered + FAILURE_WEIGHT * counts.failed()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_base::clock::monotonic;
    use convoy_message::Class::{Deferred, Delivered};

    use super::*;
    use crate::observe::causes::tests::one;

    static NO_SENDERS: SenderDomains =
        SenderDomains { author: String::new(), envelope: String::new(), tenant: String::new() };
    static UNNAMED: Owner<'static> = Owner { senders: &NO_SENDERS, job: "", tenant: "" };

    fn senders(author: &str, envelope: &str) -> SenderDomains {
        SenderDomains {
            author: author.to_owned(),
            envelope: envelope.to_owned(),
            tenant: String::new(),
        }
    }

    /// The deliveries and deferrals of a name at the provider `p`.
    fn counted(periods: &[Arc<Period>], dimension: Dimension, name: &str) -> (u64, u64) {
        let rows = periods.iter().flat_map(|period| period.rows(&|provider| provider == "p"));
        let rows = rows.filter(|row| row.dimension() == dimension && row.name == name);
        rows.fold((0, 0), |sum, row| (sum.0 + row.delivered, sum.1 + row.deferred))
    }

    #[test]
    fn a_message_counts_once_for_each_of_its_names_and_only_at_its_provider() {
        let (mut results, now) = (RecentResults::default(), monotonic());
        let (long, both) = ("é".repeat(200), senders("shop", "esp"));
        let first = Owner { senders: &both, job: &long, tenant: "acme" };
        results.add(now, "p", first, &one(Deferred));
        results.add(now, "q", first, &one(Deferred));
        for senders in &[senders("esp", "esp"), senders("esp", "")] {
            results.add(now, "p", Owner { senders, ..UNNAMED }, &one(Delivered));
        }
        let periods = results.periods(now);
        for (dimension, name, expected) in [
            (Dimension::Provider, "p", (2, 1)),
            (Dimension::Sender, "shop", (0, 1)),
            (Dimension::Sender, "esp", (2, 1)),
            (Dimension::Sender, "", (0, 0)),
            (Dimension::Job, &long[..254], (0, 1)),
            (Dimension::Job, "", (2, 0)),
            (Dimension::Tenant, "acme", (0, 1)),
            (Dimension::Tenant, "", (2, 0)),
        ] {
            assert_eq!(counted(&periods, dimension, name), expected, "{dimension:?} {name}");
        }
    }

    #[test]
    fn results_are_kept_for_an_hour() {
        let (mut results, start) = (RecentResults::default(), monotonic());
        let at = |minute: u64| start + Duration::from_secs(60 * minute);
        for minute in 0..100 {
            results.add(at(minute), "p", UNNAMED, &one(Delivered));
        }
        for (minute, expected) in [(99, 60), (100, 50), (149, 10), (150, 0)] {
            let periods = results.periods(at(minute));
            assert_eq!(counted(&periods, Dimension::Provider, "p").0, expected, "{minute}");
        }
    }

    #[test]
    fn the_many_jobs_of_a_tenant_displace_only_its_own_small_ones() {
        let (mut results, now) = (RecentResults::default(), monotonic());
        let domains = senders("large", "");
        let large = Owner { senders: &domains, job: "largest", tenant: "large" };
        let jobs: Vec<_> = (0..2 * ROWS_MAX).map(|n| n.to_string()).collect();
        let mut hundred = Counts::default();
        (0..100).for_each(|_| hundred.add(&one(Deferred)));
        for job in ["first", "second", "third"] {
            results.add(now, "p", Owner { job, tenant: "small", ..UNNAMED }, &one(Delivered));
        }
        for _ in 0..2 {
            results.add(now, "p", large, &hundred);
        }
        for job in &jobs {
            results.add(now, "p", Owner { job, ..large }, &hundred);
        }
        let (periods, all) = (results.periods(now), 100 * (jobs.len() as u64 + 2));
        assert!(periods[0].entries.len() < ROWS_MAX);
        for (dimension, name, expected) in [
            (Dimension::Job, "first", (1, 0)),
            (Dimension::Job, "second", (1, 0)),
            (Dimension::Job, "third", (1, 0)),
            (Dimension::Job, "largest", (0, 200)),
            (Dimension::Sender, "large", (0, all)),
            (Dimension::Tenant, "large", (0, all)),
            (Dimension::Provider, "p", (3, all)),
        ] {
            assert_eq!(counted(&periods, dimension, name), expected, "{dimension:?} {name}");
        }
    }

    #[test]
    fn a_provider_that_defers_is_named_after_a_long_tail_of_others() {
        let (mut results, now) = (RecentResults::default(), monotonic());
        for n in 0..1000 {
            results.add(now, &format!("d{n}.example"), UNNAMED, &one(Delivered));
        }
        for _ in 0..10 {
            results.add(now, "p", UNNAMED, &one(Deferred));
        }
        let periods = results.periods(now);
        assert_eq!(counted(&periods, Dimension::Provider, "p"), (0, 8));
        let totals = periods[0].providers.values().map(|(_, counts)| counts.all);
        assert_eq!(totals.map(|all| all.delivered + all.deferred).sum::<u64>(), 1010);
        assert_eq!(periods[0].providers.len(), PROVIDERS_MAX + 2);
    }
}
