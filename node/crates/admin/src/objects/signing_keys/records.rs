//! Looks up the DNS records of the keys with which this node signs, to notice one that is deleted
//! or changed.
//!
//! It watches the keys that have signed recently, and those whose `domain-key` names one domain.
//! Nothing is stored, and no key changes its state.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::Config;
use convoy_mailauth::dkim::record;
use convoy_message::address::{check_domain, domain_key};
use convoy_proto::objects::{DkimKey, DkimKeyState};
use convoy_state::meta::directory::Directory;
use futures_util::future::join_all;
use tokio::task::spawn_blocking;

use super::names::record_name;
use super::verify::{self, Lookup};
use crate::objects::commit;
use crate::ports::Ports;
use crate::ports::dkim_faults::DkimFault;

/// The pause between steps, and the most records that a step looks up. A step visits every key, so
/// both grow by these amounts for each further `KEYS_PER_STEP`.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
const LOOKUPS_PER_STEP: usize = 10;
const KEYS_PER_STEP: usize = 2000;
/// The least time between two lookups of a record.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// How long a key counts as in use after its last signature.
const IN_USE: Duration = Duration::from_secs(24 * 3600);
/// The most keys that are watched because they have signed.
const USED_MAX: usize = 10_000;

/// A key's `DOMAIN/SELECTOR`, and its record. Virtual MTAs may have different keys of one name.
type KeyId = (String, String);

/// Runs until it is dropped.
pub(super) async fn run(ports: &Ports) {
    let mut records = Records::default();
    loop {
        tokio::time::sleep(STEP_INTERVAL.mul_f64(records.scale() as f64)).await;
        Box::pin(records.step(ports, monotonic())).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A `domain-key` that names the domain.
    Named,
    /// A `domain-key` with a wildcard or a macro. It may sign for domains that never publish it.
    Pattern,
    /// An active replicated key, whose record has therefore been verified once.
    Replicated,
}

/// The keys of one configuration.
#[derive(Default)]
struct Configured {
    config: Option<Arc<Config>>,
    named: HashSet<KeyId>,
    /// The selector and the record of every key.
    all: HashSet<(String, String)>,
}

impl Configured {
    fn new(config: Arc<Config>) -> Self {
        let (mut named, mut all) = (HashSet::new(), HashSet::new());
        for key in config.domain_keys.all() {
            let Some(loaded) = config.signing_keys.get(&key.file.path) else { continue };
            let (selector, text) = (key.selector.to_ascii_lowercase(), record(loaded));
            let domain = domain_key(key.domains.trim_start_matches("[*.]"));
            if check_domain(&domain).is_ok() {
                named.insert((format!("{domain}/{selector}"), text.clone()));
            }
            all.insert((selector, text));
        }
        Self { config: Some(config), named, all }
    }

    /// The origin and the tenant of a key. `None` if it no longer signs, or came with a message.
    fn origin(&self, directory: &Directory, id: &KeyId) -> Option<(Origin, String)> {
        if self.named.contains(id) {
            return Some((Origin::Named, String::new()));
        }
        let (name, text) = id;
        if let Some(entry) = directory.get::<DkimKey>(name)
            && entry.value.state() == DkimKeyState::Active
            && entry.value.dns_record == *text
        {
            return Some((Origin::Replicated, entry.value.tenant.clone()));
        }
        let (_, selector) = name.split_once('/')?;
        let is_configured = self.all.contains(&(selector.to_owned(), text.clone()));
        is_configured.then(|| (Origin::Pattern, String::new()))
    }
}

/// What is known about the record of one key.
struct Watched {
    origin: Origin,
    /// Has only the fields that a lookup needs.
    key: DkimKey,
    signed_at: Option<Instant>,
    looked_up_at: Option<Instant>,
    was_published: bool,
    /// What was wrong with the last answer; empty if nothing was.
    problem: String,
    /// Whether the log has the beginning of a fault, and not yet its end.
    is_logged: bool,
}

impl Watched {
    fn new((name, text): &KeyId, origin: Origin, tenant: String) -> Self {
        let (domain, selector) = name.split_once('/').unwrap_or_default();
        let (domain, selector, dns_record) = (domain.to_owned(), selector.to_owned(), text.clone());
        Self {
            origin,
            key: DkimKey { tenant, domain, selector, dns_record, ..DkimKey::default() },
            signed_at: None,
            looked_up_at: None,
            was_published: origin == Origin::Replicated,
            problem: String::new(),
            is_logged: false,
        }
    }

    /// A record that was never there matters only once its own key signs.
    fn is_faulty(&self) -> bool {
        let is_needed = self.origin == Origin::Named && self.signed_at.is_some();
        !self.problem.is_empty() && (self.was_published || is_needed)
    }

    /// A failed lookup neither begins nor ends a fault.
    fn observe(&mut self, found: &Lookup, now: Instant) {
        self.looked_up_at = Some(now);
        if found.has_failed {
            return;
        }
        self.problem = found.problems.join(", ");
        self.was_published |= self.problem.is_empty();
        match (self.is_logged, self.is_faulty()) {
            (false, true) => tracing::warn!("DKIM record {}: {}", found.name, self.problem),
            (true, false) => tracing::info!("DKIM record {} matches its key", found.name),
            (true, true) | (false, false) => {}
        }
        self.is_logged = self.is_faulty();
    }

    fn fault(&self) -> Option<DkimFault> {
        self.is_faulty().then(|| DkimFault {
            name: record_name(&self.key.selector, &self.key.domain),
            domain: self.key.domain.clone(),
            tenant: self.key.tenant.clone(),
            problem: self.problem.clone(),
            was_published: self.was_published,
        })
    }
}

/// The records that this node watches.
#[derive(Default)]
pub(super) struct Records {
    configured: Configured,
    watched: BTreeMap<KeyId, Watched>,
}

impl Records {
    fn scale(&self) -> usize {
        1 + self.watched.len() / KEYS_PER_STEP
    }

    /// Looks up the records that have waited longest, and publishes the faults.
    pub(super) async fn step(&mut self, ports: &Ports, now: Instant) {
        self.follow_keys(ports, now).await;
        let most = LOOKUPS_PER_STEP * self.scale();
        let mut due: Vec<&mut Watched> = self.watched.values_mut().collect();
        due.retain(|one| one.looked_up_at.is_none_or(|at| at + LOOKUP_INTERVAL <= now));
        due.sort_by_key(|one| one.looked_up_at);
        due.truncate(most);
        let lookups: Vec<_> = due.iter().map(|one| verify::look_up(ports, &one.key)).collect();
        let answers = join_all(lookups).await;
        for (one, found) in due.into_iter().zip(&answers) {
            one.observe(found, now);
        }
        let mut faults: Vec<_> = self.watched.values().filter_map(Watched::fault).collect();
        faults.sort_by_key(|fault| !fault.tenant.is_empty());
        faults.dedup_by(|next, kept| next.name == kept.name);
        *ports.monitor.dkim_faults.lock() = faults;
    }

    /// Adds the keys that have come into use, and forgets those that are no longer used.
    async fn follow_keys(&mut self, ports: &Ports, now: Instant) {
        let (config, directory) = (ports.runtime.config(), commit::directory(ports));
        let Self { configured, watched } = self;
        let is_same = configured.config.as_ref().is_some_and(|known| Arc::ptr_eq(known, &config));
        if !is_same {
            *configured = spawn_blocking(|| Configured::new(config)).await.unwrap_or_default();
            for id in &configured.named {
                let new = || Watched::new(id, Origin::Named, String::new());
                watched.entry(id.clone()).or_insert_with(new).origin = Origin::Named;
            }
        }
        watched.retain(|id, one| {
            one.signed_at = one.signed_at.filter(|at| now < *at + IN_USE);
            let origin = || configured.origin(&directory, id).map(|(origin, _)| origin);
            match one.origin {
                Origin::Named => is_same || configured.named.contains(id),
                Origin::Pattern | Origin::Replicated => {
                    one.signed_at.is_some() && origin() == Some(one.origin)
                }
            }
        });
        for id in ports.delivery.take_used_keys() {
            if let Some(known) = watched.get_mut(&id) {
                known.signed_at = Some(now);
            } else if watched.len() < configured.named.len() + USED_MAX
                && let Some((origin, tenant)) = configured.origin(&directory, &id)
            {
                let new = Watched { signed_at: Some(now), ..Watched::new(&id, origin, tenant) };
                watched.insert(id, new);
            }
        }
    }
}
