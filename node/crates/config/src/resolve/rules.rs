//! The settings of `<domain>`, `<source>` and other sections, indexed and cached for lookups by
//! queue and by client.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::serial::Mutex;
use convoy_message::RecordType;
use ipnet::IpNet;

use super::domain_precedence::DomainTable;
use super::layers::{Settings, View};
use crate::model::address_list::AddressSet;
use crate::model::bounce_categories::BounceCategories;
use crate::model::domain::DomainSettings;
use crate::model::inbound::SourceSettings;
use crate::model::logins::PasswordForms;
use crate::model::reply_table::ReplyTable;
use crate::model::rollups::is_rollup;
use crate::model::smtp_patterns::ReplyPatterns;
use crate::schema::directive::Scope;
use crate::syntax::network::{DomainPattern, domain_to_ascii, network_contains};

/// The maximum number of cached combinations of `<source>` sections.
const MAX_CACHED: usize = 4_096;
/// The same for `<domain>` sections, which thousands of virtual MTAs may each have for themselves.
const MAX_CACHED_QUEUES: usize = 65_536;

/// The tables behind the lookup methods of `Config`.
#[derive(Clone)]
pub(crate) struct Rules {
    /// How the passwords of the users are stored.
    pub(crate) password_forms: PasswordForms,
    pub(crate) domains: DomainLevels,
    /// Whether any `<domain>` section sets `queue-to`.
    pub(crate) has_redirections: bool,
    /// The domains that `queue-to` names.
    pub(crate) queue_targets: HashSet<String>,
    /// The patterns of the domains that `queue-filter` names.
    pub(crate) filtered_domains: Vec<String>,
    /// The rollup that the last MX lookup has found for a domain whose settings depend on it.
    pub(crate) known_rollups: Arc<Mutex<HashMap<String, String>>>,
    /// Whether any virtual MTA has a cold virtual MTA to warm up.
    pub(crate) warms_up: bool,
    pub(crate) sources: SourceTable,
    /// The recipients for which any client may send mail: `relay-domain`, `relay-address` and
    /// the addresses of processors.
    pub(crate) relay: AddressSet,
    /// The settings of the pseudo-queue for processed bounces. The next field is the same for
    /// processed FBL complaints.
    pub(crate) processed_bounces: Arc<DomainSettings>,
    pub(crate) processed_complaints: Arc<DomainSettings>,
    /// The settings of the other pseudo-queues.
    pub(crate) pseudo_queue: Arc<DomainSettings>,
    /// `<address-list>` sections with a name.
    pub(crate) address_lists: HashMap<String, AddressSet>,
    /// Whether any virtual MTA adds headers with `include-headers-from`.
    pub(crate) includes_headers: bool,
    pub(crate) categories: Arc<BounceCategories>,
    /// The entries of `reply-cause`.
    pub(crate) reply_table: ReplyTable,
    /// Headers that accounting files name, by record type.
    pub(crate) headers: HashMap<RecordType, Vec<String>>,
    /// The FBL (ARF) report fields that accounting files name.
    pub(crate) report_fields: Vec<String>,
    /// Whether `track-dmarc-alignment` is set, or an accounting file names `dmarcAlignment`.
    pub(crate) tracks_alignment: bool,
}

/// Prints no fields, because settings may contain passwords.
impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rules").finish_non_exhaustive()
    }
}

/// The rules of `provider-rules`.
pub(crate) struct BuiltInRules {
    /// The settings of the providers' rollups.
    pub(crate) domains: DomainTable,
    /// The actions for a reply that no line of the configuration matches.
    pub(crate) patterns: Arc<ReplyPatterns>,
}

/// `<domain>` sections at all levels.
#[derive(Clone)]
pub(crate) struct DomainLevels {
    pub(crate) built_in: Option<Arc<BuiltInRules>>,
    pub(crate) global: DomainTable,
    pub(crate) vmtas: HashMap<String, DomainTable>,
    pub(crate) pools: HashMap<String, DomainTable>,
    /// For each virtual MTA, the pool from which it inherits `<domain>` sections.
    pub(crate) pool_of: HashMap<String, String>,
    /// Whether a section is for a rollup.
    pub(crate) names_rollup: bool,
    /// The directives that any section sets.
    directives: HashSet<&'static str>,
    /// Cache of resolved settings. The key is the set of matching sections, because queues that
    /// match the same sections have the same settings.
    cache: Arc<Mutex<HashMap<CacheKey, Arc<DomainSettings>>>>,
}

/// The key of the `<domain>` settings cache: the name of the virtual MTA, or else of its pool, if
/// one of its sections matches, and the indices of the matching sections at each level, for the
/// queue's domain and for each whose settings it inherits.
type CacheKey = (Option<String>, Vec<[Vec<u32>; 4]>);

impl DomainLevels {
    pub(crate) fn new(
        global: DomainTable,
        [vmtas, pools]: [HashMap<String, DomainTable>; 2],
        pool_of: HashMap<String, String>,
    ) -> Self {
        let tables = vmtas.values().chain(pools.values()).chain([&global]);
        let names_rollup =
            tables.clone().flat_map(DomainTable::patterns).any(|it| is_rollup(&representative(it)));
        let lines = tables.flat_map(DomainTable::sections).flat_map(|(_, it)| it.lines());
        let directives = lines.map(|line| line.row.name).collect();
        Self {
            built_in: None,
            global,
            vmtas,
            pools,
            pool_of,
            names_rollup,
            directives,
            cache: Arc::default(),
        }
    }

    /// The tables that apply to a virtual MTA: its own, its pool's and the global one.
    pub(crate) fn tables(&self, vmta: &str) -> [Option<&DomainTable>; 3] {
        let pool = self.pool_of.get(vmta).and_then(|pool| self.pools.get(pool));
        [self.vmtas.get(vmta), pool, Some(&self.global)]
    }

    /// Like [`Self::tables`], followed by the built-in one if it can match the domain.
    fn tables_for(&self, domain: &str, vmta: &str) -> [Option<&DomainTable>; 4] {
        let [own, pool, global] = self.tables(vmta);
        let built_in = self.built_in.as_deref().filter(|_| is_rollup(domain));
        [own, pool, global, built_in.map(|rules| &rules.domains)]
    }

    /// Whether any section sets this directive.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.directives.contains(name)
    }

    /// The domains that any section names in `queue-to`, in lower-case ASCII form.
    pub(crate) fn queue_targets(&self) -> HashSet<String> {
        let tables = self.vmtas.values().chain(self.pools.values()).chain([&self.global]);
        let names = tables.flat_map(|table| table.texts("queue-to"));
        names.map(|name| domain_to_ascii(name).unwrap_or_else(|| name.to_lowercase())).collect()
    }

    /// The layers of settings for a queue, in order of precedence.
    pub(crate) fn view(&self, domain: &str, vmta: &str) -> View<'_> {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        let tables = self.tables_for(&domain, vmta);
        let layers = tables.into_iter().flatten().flat_map(|table| {
            table.matching(&domain).into_iter().map(|index| table.settings(index))
        });
        let mut view = View::new(Scope::Domain, layers.collect());
        view.is_direct = !self.has("smtp-hosts") && !self.has("queue-to");
        view
    }

    /// Sample queues (domain, virtual MTA) that together cover every `<domain>` section.
    pub(crate) fn representatives(&self) -> Vec<(String, String)> {
        self.representatives_for(|_| true)
    }

    /// Leaves out the virtual MTAs whose own and whose pool's sections set no directive that
    /// `matters`. In these directives, their queues are like those of the default virtual MTA.
    pub(crate) fn representatives_for(&self, matters: fn(&str) -> bool) -> Vec<(String, String)> {
        let sets_any = |table: &&DomainTable| {
            table.sections().flat_map(|(_, it)| it.lines()).any(|line| matters(line.row.name))
        };
        let differs = |vmta: &&str| self.tables(vmta)[..2].iter().flatten().any(sets_any);
        let shown = |table: Option<&DomainTable>| -> Vec<String> {
            table.map(|t| t.patterns().map(representative).collect()).unwrap_or_default()
        };
        let default = convoy_base::id::DEFAULT_VMTA;
        let vmtas = self.vmtas.keys().chain(self.pool_of.keys()).map(String::as_str);
        let mut queues: Vec<_> = std::iter::once(default)
            .chain(vmtas.filter(differs))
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

    /// The settings of a queue. Calls `build` if they are not cached.
    pub(crate) fn settings(
        &self,
        domain: &str,
        shared: &[String],
        vmta: &str,
        build: impl FnOnce() -> DomainSettings,
    ) -> Arc<DomainSettings> {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        let of = |name: &String| {
            self.tables_for(name, vmta).map(|t| t.map(|t| t.matching(name)).unwrap_or_default())
        };
        let matched: Vec<_> = std::iter::once(&domain).chain(shared).map(of).collect();
        let has = |level: usize| matched.iter().any(|indices| !indices[level].is_empty());
        let pool = || self.pool_of.get(vmta).filter(|_| has(1)).cloned();
        let owner = if has(0) { Some(vmta.to_owned()) } else { pool() };
        let key = (owner, matched);
        if let Some(known) = self.cache.lock().get(&key) {
            return known.clone();
        }
        let settings = Arc::new(build());
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED_QUEUES {
            cache.clear();
        }
        cache.insert(key, settings.clone());
        settings
    }
}

/// A sample domain that the pattern matches.
fn representative(pattern: &DomainPattern) -> String {
    match pattern {
        DomainPattern::Any => "any.invalid".to_owned(),
        DomainPattern::Exact(name) | DomainPattern::DomainAndSubdomains(name) => name.clone(),
        DomainPattern::Subdomains(base) => format!("any.{base}"),
        DomainPattern::Literal(net) => match net.addr() {
            IpAddr::V4(address) => format!("[{address}]"),
            IpAddr::V6(address) => format!("[IPv6:{address}]"),
        },
    }
}

/// `<source>` sections.
#[derive(Clone, Default)]
pub(crate) struct SourceTable {
    /// Top-level settings that apply to every client.
    pub(crate) base: Settings,
    /// Sections by network, widest first.
    pub(crate) networks: Vec<(IpNet, Settings)>,
    pub(crate) named: HashMap<String, Settings>,
    /// Cache of resolved settings. The key is the set of matching sections, because clients that
    /// match the same sections have the same settings.
    cache: Arc<Mutex<HashMap<SourceCacheKey, Arc<SourceSettings>>>>,
}

/// The names of the matching named sections, the indices of the matching networks, and whether the
/// client has logged in.
type SourceCacheKey = (Vec<String>, Vec<usize>, bool);

impl SourceTable {
    /// A table without sections.
    pub(crate) fn new(base: Settings) -> Self {
        Self { base, ..Self::default() }
    }

    /// Adds a section for a network. Sections for the same network are merged.
    pub(crate) fn add_network(&mut self, network: IpNet, settings: SectionSettings) {
        match self.networks.iter_mut().find(|(known, _)| *known == network) {
            Some((_, known)) => known.extend(settings),
            None => self.networks.push((network, Settings::new(settings))),
        }
        self.networks.sort_by_key(|(net, _)| (net.prefix_len(), net.addr().is_ipv6()));
    }

    /// The networks that have a section.
    pub(crate) fn networks(&self) -> impl Iterator<Item = &IpNet> {
        self.networks.iter().map(|(network, _)| network)
    }

    /// The name of the highest-precedence section for a client, and the layers of settings in order
    /// of precedence. Without a client address, no network section applies.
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
            if client.is_some_and(|client| network_contains(network, client)) {
                winner = winner.or_else(|| Some(network.to_string()));
                layers.push(settings);
            }
        }
        layers.push(&self.base);
        (winner.unwrap_or_default(), View::new(Scope::Source, layers))
    }

    /// The settings of a client. Calls `build` if they are not cached.
    pub(crate) fn settings(
        &self,
        client: IpAddr,
        (names, has_login): (&[&str], bool),
        build: impl FnOnce(String, &View<'_>, bool) -> SourceSettings,
    ) -> Arc<SourceSettings> {
        let named = names.iter().filter(|name| self.named.contains_key(**name));
        let about = |at: &usize| network_contains(&self.networks[*at].0, client);
        let networks = (0..self.networks.len()).filter(about).collect();
        let key = (named.map(|name| (*name).to_owned()).collect(), networks, has_login);
        if let Some(known) = self.cache.lock().get(&key) {
            return Arc::clone(known);
        }
        let (name, view) = self.view(Some(client), names);
        let settings = Arc::new(build(name, &view, has_login));
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, Arc::clone(&settings));
        settings
    }
}

/// The settings of one section, before they are added to a table.
pub(crate) type SectionSettings = Vec<crate::checker::Setting>;
