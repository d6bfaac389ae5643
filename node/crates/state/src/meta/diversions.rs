//! The diversions of pools: for each pool and provider that blocks some of its members, which
//! member takes their mail. The leader of the meta group decides them, and every node routes by
//! them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_proto::objects::{Diversion, DiversionChange, DiversionChanges};
use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::wildcard::matches;

use super::change::Change;

/// The maximum number of diversions.
pub const MAX_DIVERSIONS: usize = 10_000;

/// All diversions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diversions {
    /// By provider, then by pool.
    by_provider: BTreeMap<String, BTreeMap<String, Diversion>>,
    /// The providers that contain `*`, the longest first.
    patterns: Vec<String>,
}

impl Diversions {
    /// Whether there is no diversion.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_provider.is_empty()
    }

    /// All diversions, by provider and pool.
    pub fn all(&self) -> impl Iterator<Item = &Diversion> {
        self.by_provider.values().flat_map(BTreeMap::values)
    }

    /// The diversion with exactly this pool and provider.
    #[must_use]
    pub fn get(&self, pool: &str, provider: &str) -> Option<&Diversion> {
        self.by_provider.get(provider)?.get(pool)
    }

    /// The diversions that match the domain of a queue, the most specific first.
    pub fn matching<'a>(&'a self, domain: &str) -> impl Iterator<Item = &'a Diversion> {
        let patterns = self.patterns.iter().filter(move |pattern| matches(pattern, domain));
        let of_patterns = patterns.filter_map(|pattern| self.by_provider.get(pattern));
        self.by_provider.get(domain).into_iter().chain(of_patterns).flat_map(BTreeMap::values)
    }

    /// Adds or replaces a diversion.
    pub fn insert(&mut self, diversion: Diversion) {
        let provider = diversion.provider.clone();
        if provider.contains('*') && !self.by_provider.contains_key(&provider) {
            self.patterns.push(provider.clone());
            self.patterns.sort_by_cached_key(|pattern| (Reverse(pattern.len()), pattern.clone()));
        }
        self.by_provider.entry(provider).or_default().insert(diversion.pool.clone(), diversion);
    }

    /// Removes a diversion, if it exists.
    pub fn remove(&mut self, pool: &str, provider: &str) {
        let Some(pools) = self.by_provider.get_mut(provider) else { return };
        pools.remove(pool);
        if pools.is_empty() {
            self.by_provider.remove(provider);
            self.patterns.retain(|pattern| pattern != provider);
        }
    }
}

impl Change {
    /// Adds, replaces or removes diversions. Refused in format 1, if one of them has changed since
    /// it was read, or if there would be more than [`MAX_DIVERSIONS`].
    #[must_use]
    pub const fn divert(changes: Vec<DiversionChange>) -> Self {
        Self::of(Kind::Divert(DiversionChanges { changes }))
    }
}
