//! Which key signs mail of which domain: `domain-key` at the top level, of virtual MTAs, and in lists
//! that messages choose from.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use convoy_mailauth::dkim::Key;

use crate::resolve::domains::patterns_of;
use crate::settings::CertificateFile;
use crate::syntax::network::DomainPattern;
use crate::syntax::position::Position;

/// Private keys by the file that they are in.
pub type SigningKeys = HashMap<PathBuf, Arc<Key>>;

/// One `domain-key`.
#[derive(Clone, Debug)]
pub struct DomainKey {
    /// Where its public half is in the DNS, below `_domainkey`.
    pub selector: String,
    /// For which domains it is, as written.
    pub domains: String,
    /// The private key.
    pub file: CertificateFile,
    /// Where the file is named.
    pub position: Position,
}

/// A key that fits a domain.
#[derive(Clone, Debug)]
pub struct Fit<'a> {
    /// The key.
    pub key: &'a DomainKey,
    /// The domain that signs: the one that was asked for, or one above it.
    pub domain: String,
}

/// All keys of a configuration.
#[derive(Clone, Debug, Default)]
pub struct DomainKeys {
    pub(crate) global: KeyTable,
    /// Those of virtual MTAs, and of pools for their members.
    pub(crate) vmtas: HashMap<String, KeyTable>,
    /// `<domain-key-list>`.
    pub(crate) lists: HashMap<String, KeyTable>,
}

impl DomainKeys {
    /// Keys for mail of `domain` (lower case, DNS form) sent by a virtual MTA, the one that counts
    /// first: those of the virtual MTA before the others, and each in the order of the file. A key of
    /// a domain above this one fits as well.
    #[must_use]
    pub fn fitting<'a>(&'a self, vmta: &str, domain: &str) -> Vec<Fit<'a>> {
        let tables: Vec<_> = self.vmtas.get(vmta).into_iter().chain([&self.global]).collect();
        fitting(&tables, domain)
    }

    /// The same among the keys of a list; none if there is no such list.
    #[must_use]
    pub fn fitting_in<'a>(&'a self, list: &str, domain: &str) -> Vec<Fit<'a>> {
        self.lists.get(list).map_or_else(Vec::new, |table| fitting(&[table], domain))
    }

    /// Keys for mail sent by a virtual MTA, whatever its domain, in the order in which they count.
    pub fn of(&self, vmta: &str) -> impl Iterator<Item = &DomainKey> {
        self.vmtas.get(vmta).into_iter().chain([&self.global]).flat_map(|table| &table.keys)
    }

    /// Every key, in no order.
    pub fn all(&self) -> impl Iterator<Item = &DomainKey> {
        self.tables().flat_map(|table| &table.keys)
    }

    /// Tells of a domain (lower case, DNS form) whether any key fits it, wherever that stands.
    pub(crate) fn any_fits(&self) -> impl Fn(&str) -> bool {
        let known: HashSet<_> = self.tables().flat_map(|table| table.by_pattern.keys()).collect();
        move |domain| patterns_for(domain).any(|(pattern, _)| known.contains(&pattern))
    }

    fn tables(&self) -> impl Iterator<Item = &KeyTable> {
        self.vmtas.values().chain(self.lists.values()).chain([&self.global])
    }
}

fn fitting<'a>(tables: &[&'a KeyTable], domain: &str) -> Vec<Fit<'a>> {
    tables.iter().flat_map(|table| table.fitting(domain)).collect()
}

/// Keys of one place, found by domain however many there are.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    keys: Vec<DomainKey>,
    /// Places in `keys`.
    by_pattern: HashMap<DomainPattern, Vec<usize>>,
}

impl KeyTable {
    /// Adds keys, each with the domains that it is for, in the order in which they count.
    pub(crate) fn extend(
        &mut self,
        keys: impl IntoIterator<Item = (Vec<DomainPattern>, DomainKey)>,
    ) {
        for (patterns, key) in keys {
            for pattern in patterns {
                self.by_pattern.entry(pattern).or_default().push(self.keys.len());
            }
            self.keys.push(key);
        }
    }

    /// Those that fit, in the order of the file, each with the domain that signs.
    fn fitting(&self, domain: &str) -> Vec<Fit<'_>> {
        let mut found = BTreeMap::new();
        for (pattern, signing) in patterns_for(domain) {
            for place in self.by_pattern.get(&pattern).into_iter().flatten() {
                found.entry(*place).or_insert(signing);
            }
        }
        let fit = |(place, signing): (usize, &str)| Fit {
            key: &self.keys[place],
            domain: signing.to_owned(),
        };
        found.into_iter().map(fit).collect()
    }
}

/// What the keys that fit a domain are for, each with the domain that signs.
fn patterns_for(domain: &str) -> impl Iterator<Item = (DomainPattern, &str)> {
    let own = patterns_of(domain).into_iter().chain([DomainPattern::Any]);
    let above = domain.match_indices('.').map(move |(dot, _)| &domain[dot + 1..]);
    let above = above.map(|parent| (DomainPattern::Exact(parent.to_owned()), parent));
    own.map(move |pattern| (pattern, domain)).chain(above)
}
