//! The settings of sections in the form in which lookups need them.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_message::RecordType;
use ipnet::IpNet;
use parking_lot::Mutex;

use super::domains::DomainTable;
use super::precedence::{Settings, View};
use crate::model::address_list::Addresses;
use crate::model::bounce_categories::BounceCategories;
use crate::schema::directive::Scope;
use crate::settings::{DomainSettings, SourceSettings};
use crate::syntax::network::{DomainPattern, domain_to_ascii, holds};

/// Different combinations of `<domain>` sections whose outcome is kept, and as many of `<source>`.
const MAX_CACHED: usize = 4_096;

/// What the questions in `lookup.rs` are answered from.
#[derive(Clone)]
pub(crate) struct Rules {
    pub(crate) domains: Levels,
    /// Mail of some domain goes by the queue of another one: `queue-to`.
    pub(crate) has_redirections: bool,
    /// Some virtual MTA warms others up.
    pub(crate) warms_up: bool,
    pub(crate) sources: SourceTable,
    /// For which recipients anyone may leave mail here: `relay-domain`, `relay-address`, the local
    /// names, and what is read here.
    pub(crate) relay: Addresses,
    /// Queues of mail that ends once it was read, by what it was read for.
    pub(crate) bounces_read: Arc<DomainSettings>,
    pub(crate) complaints_read: Arc<DomainSettings>,
    /// Other queues from which nothing is sent.
    pub(crate) aside: Arc<DomainSettings>,
    /// `<address-list>` sections with a name.
    pub(crate) address_lists: HashMap<String, Addresses>,
    /// Some virtual MTA adds header lines out of a file.
    pub(crate) includes_headers: bool,
    pub(crate) categories: Arc<BounceCategories>,
    /// Headers that accounting files name, by record type.
    pub(crate) headers: HashMap<RecordType, Vec<String>>,
    /// Fields of complaint reports that accounting files name.
    pub(crate) report_fields: Vec<String>,
}

/// Says nothing: settings may hold passwords.
impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rules").finish_non_exhaustive()
    }
}

/// `<domain>` sections at all levels.
#[derive(Clone)]
pub(crate) struct Levels {
    pub(crate) global: DomainTable,
    pub(crate) vmtas: HashMap<String, DomainTable>,
    pub(crate) pools: HashMap<String, DomainTable>,
    /// The pool with `<domain>` sections in which a virtual MTA is.
    pub(crate) pool_of: HashMap<String, String>,
    /// Outcomes by the sections that took part. They depend on nothing else.
    cache: Arc<Mutex<HashMap<CacheKey, Arc<DomainSettings>>>>,
}

/// Virtual MTA, if it or its pool has sections, and the sections of each level.
type CacheKey = (Option<String>, [Vec<u32>; 3]);

impl Levels {
    /// Levels of which only the global one has sections.
    pub(crate) fn new(global: DomainTable) -> Self {
        let [vmtas, pools] = Default::default();
        Self { global, vmtas, pools, pool_of: HashMap::new(), cache: Arc::default() }
    }

    /// Virtual MTA, pool, global: what each level has for a virtual MTA.
    fn tables(&self, vmta: &str) -> [Option<&DomainTable>; 3] {
        let pool = self.pool_of.get(vmta).and_then(|pool| self.pools.get(pool));
        [self.vmtas.get(vmta), pool, Some(&self.global)]
    }

    /// Does any section set this directive?
    pub(crate) fn has(&self, name: &str) -> bool {
        let tables = self.vmtas.values().chain(self.pools.values()).chain([&self.global]);
        tables.into_iter().any(|table| table.has(name))
    }

    /// The settings of a queue in the order in which they win.
    pub(crate) fn view(&self, domain: &str, vmta: &str) -> View<'_> {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        let tables = self.tables(vmta);
        let layers = tables.into_iter().flatten().flat_map(|table| {
            table.matching(&domain).into_iter().map(|index| table.settings(index))
        });
        View::new(Scope::Domain, layers.collect())
    }

    /// A domain and a virtual MTA for every `<domain>` section: queues that show what is
    /// configured.
    pub(crate) fn representatives(&self) -> Vec<(String, String)> {
        let shown = |table: Option<&DomainTable>| -> Vec<String> {
            table.map(|t| t.patterns().map(representative).collect()).unwrap_or_default()
        };
        let default = convoy_base::id::DEFAULT_VMTA;
        let vmtas = self.vmtas.keys().chain(self.pool_of.keys()).map(String::as_str);
        let mut queues: Vec<_> = std::iter::once(default)
            .chain(vmtas)
            .flat_map(|vmta| {
                let [own, pool, global] = self.tables(vmta);
                let global = if vmta == default { shown(global) } else { Vec::new() };
                let any = vec![representative(&DomainPattern::Any)];
                let domains = [any, shown(own), shown(pool), global].concat();
                domains.into_iter().map(|domain| (domain, vmta.to_owned()))
            })
            .collect();
        queues.sort_unstable();
        queues.dedup();
        queues
    }

    /// The settings of a queue, made by `build` unless they are known.
    pub(crate) fn settings(
        &self,
        domain: &str,
        vmta: &str,
        build: impl FnOnce(&View<'_>) -> DomainSettings,
    ) -> Arc<DomainSettings> {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        let tables = self.tables(vmta);
        let own = tables[0].is_some() || tables[1].is_some();
        let matched = tables.map(|t| t.map(|t| t.matching(&domain)).unwrap_or_default());
        let key = (own.then(|| vmta.to_owned()), matched);
        if let Some(known) = self.cache.lock().get(&key) {
            return known.clone();
        }
        let layers = tables.iter().zip(&key.1).flat_map(|(table, indices)| {
            table.iter().flat_map(|t| indices.iter().map(|i| t.settings(*i)))
        });
        let settings = Arc::new(build(&View::new(Scope::Domain, layers.collect())));
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, settings.clone());
        settings
    }
}

/// A domain that a pattern matches.
fn representative(pattern: &DomainPattern) -> String {
    match pattern {
        DomainPattern::Any => "any.invalid".to_owned(),
        DomainPattern::Exact(name) | DomainPattern::Within(name) => name.clone(),
        DomainPattern::Below(base) => format!("any.{base}"),
        DomainPattern::Literal(net) => match net.addr() {
            IpAddr::V4(address) => format!("[{address}]"),
            IpAddr::V6(address) => format!("[IPv6:{address}]"),
        },
    }
}

/// `<source>` sections.
#[derive(Clone, Default)]
pub(crate) struct SourceTable {
    /// What the top level says about every client.
    pub(crate) base: Settings,
    /// By network, the widest first.
    pub(crate) networks: Vec<(IpNet, Settings)>,
    pub(crate) named: HashMap<String, Settings>,
    /// Outcomes by the sections that took part. They depend on nothing else.
    cache: Arc<Mutex<HashMap<Sections, Arc<SourceSettings>>>>,
}

/// Names of sections, and places among the networks.
type Sections = (Vec<String>, Vec<usize>);

impl SourceTable {
    /// A table without sections.
    pub(crate) fn new(base: Settings) -> Self {
        Self { base, ..Self::default() }
    }

    /// Adds a section about a network. The same network again is merged.
    pub(crate) fn add_network(&mut self, network: IpNet, settings: Incoming) {
        match self.networks.iter_mut().find(|(known, _)| *known == network) {
            Some((_, known)) => known.extend(settings),
            None => self.networks.push((network, Settings::new(settings))),
        }
        self.networks.sort_by_key(|(net, _)| (net.prefix_len(), net.addr().is_ipv6()));
    }

    /// The layers for a client, the one that wins first, and the name of the winning section.
    /// Without an address no network counts.
    pub(crate) fn view(&self, client: Option<IpAddr>, names: &[&str]) -> (String, View<'_>) {
        let mut layers = Vec::new();
        let mut winner = None;
        for name in names {
            if let Some(settings) = self.named.get(*name) {
                winner = winner.or_else(|| Some((*name).to_owned()));
                layers.push(settings);
            }
        }
        for (network, settings) in self.networks.iter().rev() {
            if client.is_some_and(|client| holds(network, client)) {
                winner = winner.or_else(|| Some(network.to_string()));
                layers.push(settings);
            }
        }
        layers.push(&self.base);
        (winner.unwrap_or_default(), View::new(Scope::Source, layers))
    }

    /// The settings of a client, made by `build` unless they are known.
    pub(crate) fn settings(
        &self,
        client: IpAddr,
        names: &[&str],
        build: impl FnOnce(String, &View<'_>) -> SourceSettings,
    ) -> Arc<SourceSettings> {
        let named = names.iter().filter(|name| self.named.contains_key(**name));
        let about = |at: &usize| holds(&self.networks[*at].0, client);
        let networks = (0..self.networks.len()).filter(about).collect();
        let key = (named.map(|name| (*name).to_owned()).collect(), networks);
        if let Some(known) = self.cache.lock().get(&key) {
            return Arc::clone(known);
        }
        let (name, view) = self.view(Some(client), names);
        let settings = Arc::new(build(name, &view));
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, Arc::clone(&settings));
        settings
    }
}

/// Settings that are on their way into a table.
pub(crate) type Incoming = Vec<crate::schema::checker::Setting>;
