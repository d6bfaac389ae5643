//! The index of all tenants' sender domains and virtual MTAs, which finds what another tenant has.

use std::collections::BTreeSet;

use convoy_proto::objects::Tenant;
use convoy_proto::tenant_lists::{is_all, is_none};

#[derive(Debug, Default, PartialEq)]
pub(super) struct Claims {
    /// Each sender domain with its tenant. A domain is spelled backwards, so that its subdomains and
    /// their wildcards are one range.
    domains: BTreeSet<(String, String)>,
    /// Each virtual MTA or pool, in lower case, with its tenant.
    vmtas: BTreeSet<(String, String)>,
}

pub(super) fn backwards(text: &str) -> String {
    text.chars().rev().collect()
}

impl Claims {
    /// Adds or removes the sender domains and virtual MTAs of a tenant.
    pub(super) fn update(&mut self, tenant: &Tenant, is_present: bool) {
        let update = |all: &mut BTreeSet<_>, list: &[String], key: fn(&str) -> String| {
            for item in list.iter().filter(|_| !is_none(list) && !is_all(list)) {
                let claim = (key(item), tenant.name.clone());
                _ = if is_present { all.insert(claim) } else { all.remove(&claim) };
            }
        };
        update(&mut self.domains, &tenant.sender_domains, backwards);
        update(&mut self.vmtas, &tenant.vmtas, str::to_ascii_lowercase);
    }

    pub(super) fn has_vmtas(&self) -> bool {
        !self.vmtas.is_empty()
    }

    /// Whether a tenant lists the virtual MTA or pool.
    pub(super) fn has_vmta(&self, name: &str) -> bool {
        let start = (name.to_ascii_lowercase(), String::new());
        self.vmtas.range(&start..).next().is_some_and(|(key, _)| *key == start.0)
    }

    pub(super) fn rival(&self, tenant: &str, pattern: &str) -> Option<&(String, String)> {
        let first = |start: &str, is_prefix: bool| {
            let fits = |key: &str| if is_prefix { key.starts_with(start) } else { key == start };
            let claims = self.domains.range((start.to_owned(), String::new())..);
            claims.take_while(|(key, _)| fits(key)).find(|(_, owner)| owner != tenant)
        };
        let key = backwards(pattern);
        let within = match key.strip_suffix('*') {
            Some(parent) => first(parent, true),
            None => first(&key, false),
        };
        let mut wider = key.match_indices('.').map(|(at, _)| format!("{}*", &key[..=at]));
        within.or_else(|| wider.find_map(|wildcard| first(&wildcard, false)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::directory::Directory;

    fn tenant(name: &str, domain: &str) -> Tenant {
        let sender_domains = vec![domain.to_owned()];
        Tenant { name: name.to_owned(), sender_domains, ..Tenant::default() }
    }

    #[test]
    fn two_patterns_overlap_if_one_domain_matches_both() {
        for (one, other, overlap) in [
            ("a.example", "a.example", true),
            ("a.example", "ba.example", false),
            ("a.example", "x.a.example", false),
            ("*.a.example", "a.example", false),
            ("*.a.example", "x.y.a.example", true),
            ("*.a.example", "x.ba.example", false),
            ("*.a.example", "*.a.example", true),
            ("*.a.example", "*.x.a.example", true),
            ("*.a.example", "*.b.example", false),
            ("none", "none", false),
        ] {
            for (held, wanted) in [(one, other), (other, one)] {
                let directory = Directory::default();
                directory.insert(tenant("acme", wanted), "");
                directory.insert(tenant("beta", held), "");
                let expected = overlap.then(|| ("beta".to_owned(), held.to_owned()));
                assert_eq!(directory.rival_claim("acme", wanted), expected, "{held} {wanted}");
                directory.insert(tenant("beta", "unrelated.test"), "");
                assert_eq!(directory.rival_claim("acme", wanted), None);
            }
        }
    }
}
