//! The index of all tenants' sender domains, which finds a domain that two tenants claim.

use std::collections::BTreeSet;

use convoy_proto::objects::Tenant;
use convoy_proto::tenant_lists::is_none;

/// Each sender domain with its tenant. A domain is spelled backwards, so that its subdomains and
/// their wildcards are one range.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Claims(BTreeSet<(String, String)>);

pub(super) fn backwards(text: &str) -> String {
    text.chars().rev().collect()
}

impl Claims {
    /// Adds or removes the sender domains of a tenant.
    pub(super) fn update(&mut self, tenant: &Tenant, is_present: bool) {
        if is_none(&tenant.sender_domains) {
            return;
        }
        for domain in &tenant.sender_domains {
            let claim = (backwards(domain), tenant.name.clone());
            if is_present {
                self.0.insert(claim);
            } else {
                self.0.remove(&claim);
            }
        }
    }

    pub(super) fn rival(&self, tenant: &str, pattern: &str) -> Option<&(String, String)> {
        let first = |start: &str, is_prefix: bool| {
            let fits = |key: &str| if is_prefix { key.starts_with(start) } else { key == start };
            let claims = self.0.range((start.to_owned(), String::new())..);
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
