//! DKIM key selection by domain, from `domain-key` directives at the top level, in virtual MTAs,
//! and in lists that a message can select.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use convoy_mailauth::dkim::Key;

use super::tls::CertificateFile;
use crate::position::Position;
use crate::syntax::idn;
use crate::syntax::network::{DomainPattern, patterns_of};

/// Loaded private keys, by file path.
pub type SigningKeys = HashMap<PathBuf, Arc<Key>>;

/// One `domain-key`.
#[derive(Clone, Debug)]
pub struct DomainKey {
    /// The selector: the DNS label under `_domainkey` at which the public key is published.
    pub selector: String,
    /// The domain pattern that the key signs for, as written.
    pub domains: String,
    /// The file with the private key. For an inline key, the path is `FILE:LINE` of the directive,
    /// and only names the key.
    pub file: CertificateFile,
    /// The key of a `domain-key-inline`.
    pub inline: Option<InlineKey>,
    /// The position of the file name in the configuration.
    pub position: Position,
}

/// A private key as Base64 text.
#[derive(Clone)]
pub struct InlineKey(pub String);

/// Never prints the key.
impl std::fmt::Debug for InlineKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InlineKey").finish_non_exhaustive()
    }
}

/// A key that matches a domain.
#[derive(Clone, Debug)]
pub struct KeyMatch<'a> {
    /// The key.
    pub key: &'a DomainKey,
    /// The signing domain: the domain that was looked up, or one of its parents.
    pub domain: String,
}

/// All keys of a configuration.
#[derive(Clone, Debug, Default)]
pub struct DomainKeys {
    pub(crate) global: KeyTable,
    /// Keys by virtual MTA, including those inherited from pools.
    pub(crate) vmtas: HashMap<String, KeyTable>,
    /// `<domain-key-list>`.
    pub(crate) lists: HashMap<String, KeyTable>,
    /// The names in `vmtas`, by the patterns of their keys.
    owners: OnceLock<HashMap<DomainPattern, Vec<String>>>,
}

impl DomainKeys {
    /// The keys that match `domain` (lower case, either spelling) for mail sent by a virtual MTA,
    /// in order of precedence: the virtual MTA's keys before the global ones, each in file order.
    /// The key of a parent domain also matches.
    #[must_use]
    pub fn fitting<'a>(&'a self, vmta: &str, domain: &str) -> Vec<KeyMatch<'a>> {
        let tables: Vec<_> = self.vmtas.get(vmta).into_iter().chain([&self.global]).collect();
        fitting(&tables, domain)
    }

    /// The virtual MTAs that have a key for `domain` besides the global ones.
    #[must_use]
    pub fn owners(&self, domain: &str) -> BTreeSet<&String> {
        let owners = self.owners.get_or_init(|| {
            let mut owners: HashMap<_, Vec<_>> = HashMap::new();
            for (vmta, table) in &self.vmtas {
                for pattern in table.by_pattern.keys() {
                    owners.entry(pattern.clone()).or_default().push(vmta.clone());
                }
            }
            owners
        });
        let domain = idn::a_labels(domain);
        patterns_for(&domain).filter_map(|(pattern, _)| owners.get(&pattern)).flatten().collect()
    }

    /// The keys in a `<domain-key-list>` that match `domain`. Empty if there is no such list.
    #[must_use]
    pub fn fitting_in<'a>(&'a self, list: &str, domain: &str) -> Vec<KeyMatch<'a>> {
        self.lists.get(list).map_or_else(Vec::new, |table| fitting(&[table], domain))
    }

    /// All keys available to a virtual MTA, for any domain, in order of precedence.
    pub fn of(&self, vmta: &str) -> impl Iterator<Item = &DomainKey> {
        self.vmtas.get(vmta).into_iter().chain([&self.global]).flat_map(|table| &table.keys)
    }

    /// Every key, in no particular order.
    pub fn all(&self) -> impl Iterator<Item = &DomainKey> {
        self.tables().flat_map(|table| &table.keys)
    }

    /// Returns a predicate for whether any key, in any scope, matches a domain (lower case, ASCII
    /// form).
    pub(crate) fn any_matches(&self) -> impl Fn(&str) -> bool {
        let known: HashSet<_> = self.tables().flat_map(|table| table.by_pattern.keys()).collect();
        move |domain| patterns_for(domain).any(|(pattern, _)| known.contains(&pattern))
    }

    /// Whether a key in any scope is for this domain (lower case, ASCII form), for a parent, or for
    /// all of its subdomains. A key for `*` names no domain.
    #[must_use]
    pub fn name_domain(&self, domain: &str) -> bool {
        let below = DomainPattern::Subdomains(domain.to_owned());
        let patterns = patterns_for(domain).map(|(pattern, _)| pattern).chain([below]);
        patterns
            .filter(|pattern| *pattern != DomainPattern::Any)
            .any(|pattern| self.tables().any(|table| table.by_pattern.contains_key(&pattern)))
    }

    fn tables(&self) -> impl Iterator<Item = &KeyTable> {
        self.vmtas.values().chain(self.lists.values()).chain([&self.global])
    }
}

fn fitting<'a>(tables: &[&'a KeyTable], domain: &str) -> Vec<KeyMatch<'a>> {
    let domain = idn::a_labels(domain);
    tables.iter().flat_map(|table| table.fitting(&domain)).collect()
}

/// The keys of one scope, indexed by domain pattern so that lookups stay fast with many keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    keys: Vec<DomainKey>,
    /// Indices into `keys`.
    by_pattern: HashMap<DomainPattern, Vec<usize>>,
}

impl KeyTable {
    /// The keys, in order of precedence.
    pub(crate) fn keys(&self) -> &[DomainKey] {
        &self.keys
    }

    /// Adds keys with their domain patterns, in order of precedence.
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

    /// The keys that match the domain, in file order, each with its signing domain.
    fn fitting(&self, domain: &str) -> Vec<KeyMatch<'_>> {
        let mut found = BTreeMap::new();
        for (pattern, signing) in patterns_for(domain) {
            for index in self.by_pattern.get(&pattern).into_iter().flatten() {
                found.entry(*index).or_insert(signing);
            }
        }
        let fit = |(index, signing): (usize, &str)| KeyMatch {
            key: &self.keys[index],
            domain: signing.to_owned(),
        };
        found.into_iter().map(fit).collect()
    }
}

/// The key patterns that match a domain, each with the resulting signing domain.
fn patterns_for(domain: &str) -> impl Iterator<Item = (DomainPattern, &str)> {
    let own = patterns_of(domain).into_iter().chain([DomainPattern::Any]);
    let above = domain.match_indices('.').map(move |(dot, _)| &domain[dot + 1..]);
    let above = above.map(|parent| (DomainPattern::Exact(parent.to_owned()), parent));
    own.map(move |pattern| (pattern, domain)).chain(above)
}
