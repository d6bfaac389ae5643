//! The order in which replicated DKIM keys are considered for a domain's mail.

use std::cmp::Reverse;
use std::iter::successors;
use std::sync::Arc;

use convoy_proto::objects::{DkimKey, DkimKeyState};

use super::{Directory, Entry};

impl Directory {
    /// A tenant's keys in `state` for a domain (lower case, ASCII form) and its parents, in order
    /// of precedence: the longest domain first, then RSA before Ed25519, then the key that was
    /// verified last.
    #[must_use]
    pub fn matching_dkim_keys(
        &self,
        tenant: &str,
        domain: &str,
        state: DkimKeyState,
    ) -> Vec<Arc<Entry<DkimKey>>> {
        let domains = successors(Some(domain), |domain| Some(domain.split_once('.')?.1));
        let keys = domains.flat_map(|domain| self.dkim_keys(tenant, domain));
        let mut keys: Vec<_> = keys.filter(|entry| entry.value.state() == state).collect();
        keys.sort_by_key(|entry| {
            let key = &entry.value;
            (Reverse(key.domain.len()), key.algorithm != "rsa", Reverse(key.verified_at))
        });
        keys
    }
}
