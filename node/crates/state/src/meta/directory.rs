//! The directory: this node's copy of all tenants, users, API keys and DKIM keys.
//!
//! The meta state machine changes the directory in place, so a change costs the same however many
//! objects there are. A [`Directory`] is a handle that stays current for the life of the node.

mod claims;
mod objects;
mod options;
mod signing;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_proto::notifications::NotificationState;
use convoy_proto::objects::{ApiKey, DkimKey, Pause, Tenant};
use convoy_proto::pauses::PauseType;
use convoy_proto::tenant_lists::has_domain;
use parking_lot::RwLock;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use self::claims::backwards;
pub(crate) use self::objects::Webhooks;
pub use self::objects::{Collection, Contents, Entry, Object, delete, put};
use super::pause::PauseRules;

/// A handle to the directory. Clones share the content.
#[derive(Clone, Default)]
pub struct Directory {
    contents: Arc<RwLock<Contents>>,
    /// The revoked users of the configuration. They are stored with the pause rules.
    revoked: Arc<RwLock<BTreeSet<String>>>,
    applied: watch::Sender<u64>,
}

/// An API key that is no longer valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LapsedKey {
    /// The name of the key.
    pub name: String,
    /// Whether the key is revoked. Otherwise it has expired.
    pub is_revoked: bool,
}

fn is_valid(key: &ApiKey, now: Timestamp) -> bool {
    !key.revoked && key.expires_at.is_none_or(|end| now.0 < end)
}

impl Directory {
    /// The object called `name`.
    #[must_use]
    pub fn get<T: Object>(&self, name: &str) -> Option<Arc<Entry<T>>> {
        self.contents.read().get(name).cloned()
    }

    /// The log index at which the day of a warm-up was last set, or 0.
    #[must_use]
    pub fn warm_up_set_at(&self) -> u64 {
        self.contents.read().warm_up_set_at
    }

    /// The silences, and the findings that each target of notifications knows.
    #[must_use]
    pub fn notifications(&self) -> Arc<NotificationState> {
        Arc::clone(&self.contents.read().notifications)
    }

    /// The number of objects of one kind.
    #[must_use]
    pub fn count<T: Object>(&self) -> usize {
        self.contents.read().count::<T>()
    }

    /// Up to `limit` objects whose names follow `after`, optionally only those of one tenant. The
    /// empty tenant name selects the objects without a tenant.
    #[must_use]
    pub fn page<T: Object>(
        &self,
        tenant: Option<&str>,
        after: &str,
        limit: usize,
    ) -> Vec<Arc<Entry<T>>> {
        let contents = self.contents.read();
        let Some(tenant) = tenant else {
            let following = (Bound::Excluded(after), Bound::Unbounded);
            let names = T::collection(&contents).names.range::<str, _>(following);
            return names.take(limit).filter_map(|name| contents.get(name).cloned()).collect();
        };
        let names = contents.names_of::<T>(tenant, after).filter(|name| *name != after);
        names.take(limit).filter_map(|name| contents.get(name).cloned()).collect()
    }

    /// The API key that has this token, unless it is revoked or has expired.
    #[must_use]
    pub fn authenticate(&self, token: &[u8], now: Timestamp) -> Option<Arc<Entry<ApiKey>>> {
        let hash = token_hash(token);
        let entry = self.contents.read().tokens.get(&hash).cloned()?;
        is_valid(&entry.value, now).then_some(entry)
    }

    /// The API key that has this token, if it is revoked or has expired.
    #[must_use]
    pub fn lapsed_key(&self, token: &[u8], now: Timestamp) -> Option<LapsedKey> {
        let hash = token_hash(token);
        let entry = self.contents.read().tokens.get(&hash).cloned()?;
        let key = &entry.value;
        (!is_valid(key, now)).then(|| LapsedKey { name: key.name.clone(), is_revoked: key.revoked })
    }

    /// A tenant's DKIM keys for exactly this domain, in any state, in order of their selectors.
    #[must_use]
    pub fn dkim_keys(&self, tenant: &str, domain: &str) -> Vec<Arc<Entry<DkimKey>>> {
        let (contents, prefix) = (self.contents.read(), format!("{domain}/"));
        let names = contents.names_of::<DkimKey>(tenant, &prefix);
        let names = names.take_while(|name| name.starts_with(&prefix));
        names.filter_map(|name| contents.get(name).cloned()).collect()
    }

    /// When a tenant was created, in milliseconds since 1970; 0 if it does not exist. What happened
    /// earlier under its name belongs to a deleted tenant.
    #[must_use]
    pub fn tenant_created_at(&self, tenant: &str) -> u64 {
        self.get::<Tenant>(tenant).map_or(0, |entry| entry.value.revision().created_at)
    }

    /// A tenant other than `tenant`, and one of its sender domains that matches some domain that
    /// `pattern` matches too.
    #[must_use]
    pub fn rival_claim(&self, tenant: &str, pattern: &str) -> Option<(String, String)> {
        let contents = self.contents.read();
        let (key, owner) = contents.claims.rival(tenant, pattern)?;
        Some((owner.clone(), backwards(key)))
    }

    /// Whether a domain belongs to a tenant other than `tenant`, which has no sender domains: it is
    /// at or below a sender domain, or has a DKIM key or a domain for bounces only of other tenants.
    #[must_use]
    pub fn is_domain_of_another(&self, tenant: &str, domain: &str) -> bool {
        let mut parents = std::iter::successors(Some(domain), |it| Some(it.split_once('.')?.1));
        let is_claimed = parents.any(|it| self.contents.read().claims.rival(tenant, it).is_some());
        let prefix = format!("{domain}/");
        let has_key = || {
            let contents = self.contents.read();
            let following = (Bound::Included(prefix.as_str()), Bound::Unbounded);
            let names = DkimKey::collection(&contents).names.range::<str, _>(following);
            let mut keys = names.take_while(|name| name.starts_with(&prefix));
            keys.any(|name| {
                contents.get::<DkimKey>(name).is_some_and(|it| !it.value.tenant.is_empty())
            })
        };
        let own = self.tenant_options(tenant);
        let is_own = own.return_path_domain == domain
            || has_domain(&own.bounce_domains, domain)
            || !self.dkim_keys(tenant, domain).is_empty();
        !is_own && (is_claimed || has_key() || self.is_bounce_domain(domain))
    }

    /// Whether any tenant lists a virtual MTA or pool.
    #[must_use]
    pub fn has_assigned_vmtas(&self) -> bool {
        self.contents.read().claims.has_vmtas()
    }

    /// Whether a tenant lists this virtual MTA or pool.
    #[must_use]
    pub fn is_vmta_assigned(&self, name: &str) -> bool {
        self.contents.read().claims.has_vmta(name)
    }

    /// The tenants whose queued mail waits, because they are suspended or paused.
    #[must_use]
    pub fn held_tenants(&self) -> Arc<BTreeSet<String>> {
        Arc::clone(&self.contents.read().held)
    }

    /// Whether the `<smtp-user>` of this name is revoked. This says nothing about a stored user.
    #[must_use]
    pub fn is_revoked_in_configuration(&self, name: &str) -> bool {
        self.revoked.read().contains(name)
    }

    /// The pauses by which operators and circuit breakers select mail by its job, tenant or user.
    #[must_use]
    pub fn pauses_of_senders(&self, rules: &PauseRules) -> Vec<Pause> {
        let mut all: Vec<_> = rules.pauses(PauseType::Job).collect();
        all.extend(rules.pauses(PauseType::TenantJob));
        for entry in rules.held_tenants.iter().filter_map(|name| self.get::<Tenant>(name)) {
            let Tenant { name, paused, pause_note, suspended, suspension_note, .. } = &entry.value;
            let pause = |kind: PauseType, note: &Option<_>| kind.pause("", name, note.clone());
            all.extend(paused.then(|| pause(PauseType::Tenant, pause_note)));
            all.extend(suspended.then(|| pause(PauseType::SuspendedTenant, suspension_note)));
        }
        all.extend(rules.pauses(PauseType::User));
        all
    }

    pub(crate) fn set_revoked_in_configuration(&self, rules: &PauseRules) {
        *self.revoked.write() = rules.names(PauseType::RevokedUser).into_iter().collect();
    }

    /// Whether a tenant's suppression list may have entries. The empty name is the global list.
    #[must_use]
    pub fn has_suppression_list(&self, tenant: &str) -> bool {
        self.contents.read().suppression_lists.contains(tenant)
    }

    /// The names of the suppression lists that may have entries.
    #[must_use]
    pub fn suppression_lists(&self) -> Vec<String> {
        self.contents.read().suppression_lists.iter().cloned().collect()
    }

    /// Watches the log index of the last command for objects or suppression lists that this node
    /// has applied or refused.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Adds an object without a log entry.
    #[cfg(any(test, feature = "testing"))]
    pub fn insert<T: Object>(&self, value: T, secret: impl Into<Bytes>) {
        self.contents.write().insert(Entry { value, secret: secret.into() });
        self.applied.send_modify(|index| *index += 1);
    }

    pub(crate) fn contents(&self) -> &RwLock<Contents> {
        &self.contents
    }

    pub(crate) fn publish(&self, index: u64) {
        self.applied.send_if_modified(|shown| std::mem::replace(shown, index) != index);
    }
}

/// The secret that is stored for an API key. Tokens are random and long, so a fast hash suffices.
#[must_use]
pub fn token_hash(token: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(token))
}

impl PartialEq for Directory {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.contents, &other.contents)
            || *self.contents.read() == *other.contents.read()
    }
}

impl Eq for Directory {}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory").finish_non_exhaustive()
    }
}
