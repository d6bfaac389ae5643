//! Matching of a domain against the `<domain>` sections of one level: global, virtual MTA or pool.

use std::collections::HashMap;

use ipnet::IpNet;

use super::layers::Settings;
use crate::syntax::network::{DomainPattern, literal_address, network_contains, patterns_of};

/// The `<domain>` sections of one level (global, virtual MTA or pool), indexed by pattern.
#[derive(Clone, Default)]
pub(crate) struct DomainTable {
    entries: Vec<Entry>,
    /// Indices into `entries` by pattern, in file order.
    by_pattern: HashMap<DomainPattern, Vec<u32>>,
    /// Patterns of address literals, the longest prefix first.
    literals: Vec<IpNet>,
}

#[derive(Clone)]
struct Entry {
    settings: Settings,
    /// Whether the pattern was written explicitly rather than expanded from a macro.
    explicit: bool,
}

impl DomainTable {
    /// Adds a section. Sections are added in file order.
    pub(crate) fn add(
        &mut self,
        patterns: Vec<DomainPattern>,
        explicit: bool,
        mut settings: Settings,
    ) {
        settings.is_general = patterns.contains(&DomainPattern::Any);
        let index = u32::try_from(self.entries.len())
            .expect("a configuration has fewer than 2^32 sections");
        self.entries.push(Entry { settings, explicit });
        for pattern in patterns {
            if let DomainPattern::Literal(net) = &pattern
                && !self.by_pattern.contains_key(&pattern)
            {
                let place = self.literals.partition_point(|it| it.prefix_len() >= net.prefix_len());
                self.literals.insert(place, *net);
            }
            let list = self.by_pattern.entry(pattern).or_default();
            // A macro may list a domain more than once.
            if list.last() != Some(&index) {
                list.push(index);
            }
        }
    }

    /// Whether the table has no sections.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether any section sets this directive.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| !entry.settings.all(name).is_empty())
    }

    /// The values that the sections give to this directive.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        let settings = self.entries.iter().flat_map(move |entry| entry.settings.all(name));
        settings.filter_map(|setting| setting.text(0))
    }

    /// All patterns of the table's sections.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &DomainPattern> {
        self.by_pattern.keys()
    }

    /// The patterns of the sections that set any of these directives.
    pub(crate) fn patterns_that_set(&self, names: &[&str]) -> impl Iterator<Item = &DomainPattern> {
        let sets = |entry: &Entry| names.iter().any(|name| !entry.settings.all(name).is_empty());
        let is_setting: Vec<bool> = self.entries.iter().map(sets).collect();
        let found = self
            .by_pattern
            .iter()
            .filter(move |(_, indices)| indices.iter().any(|i| is_setting[*i as usize]));
        found.map(|(pattern, _)| pattern)
    }

    /// The index and the settings of each section.
    pub(crate) fn sections(&self) -> impl Iterator<Item = (u32, &Settings)> {
        (0..).zip(self.entries.iter().map(|entry| &entry.settings))
    }

    pub(crate) fn settings(&self, index: u32) -> &Settings {
        &self.entries[index as usize].settings
    }

    /// Indices of the sections that match this domain, highest precedence first.
    pub(crate) fn matching(&self, domain: &str) -> Vec<u32> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let mut found = Vec::new();
        // An explicit pattern precedes one from a macro, and a later section an earlier one.
        let mut add = |pattern| {
            let Some(list) = self.by_pattern.get(&pattern) else { return };
            for explicit in [true, false] {
                let fits = |index: &&u32| self.entries[**index as usize].explicit == explicit;
                found.extend(list.iter().rev().filter(fits));
            }
        };
        if let Some(address) = literal_address(domain) {
            for net in self.literals.iter().filter(|net| network_contains(net, address)) {
                add(DomainPattern::Literal(*net));
            }
        } else {
            for pattern in patterns_of(domain) {
                add(pattern);
            }
        }
        add(DomainPattern::Any);
        found
    }
}
