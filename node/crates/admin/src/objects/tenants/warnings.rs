//! Finds the settings of a tenant that may allow more than the operator means.

use convoy_config::Config;
use convoy_proto::objects::Tenant;
use convoy_proto::tenant_lists::{NONE, is_none};
use convoy_state::meta::directory::Directory;

/// The maximum number of warnings about domains that another tenant claims.
const MAX_OVERLAPS: usize = 10;

pub(super) fn warnings(directory: &Directory, config: &Config, tenant: &Tenant) -> Vec<String> {
    let Tenant { name, sender_domains, vmtas, .. } = tenant;
    let mut found = Vec::new();
    if is_none(vmtas) && (config.vmtas.contains_key(NONE) || config.pools.contains_key(NONE)) {
        found.push(format!("tenant {name} may use the virtual MTA or pool that is called {NONE}"));
    }
    let options = directory.tenant_options(name);
    let senders = sender_domains.iter().map(|domain| ("sender", domain));
    let bounces = options.bounce_domains.iter().map(|domain| ("bounce", domain));
    let own = Some(("return-path", &options.return_path_domain)).filter(|(_, it)| !it.is_empty());
    let overlaps = senders.chain(bounces).chain(own).filter_map(|(kind, domain)| {
        let (rival, claimed) = directory.rival_claim(name, domain)?;
        Some(format!(
            "the {kind} domain {domain} of tenant {name} overlaps with the sender domain \
             {claimed} of tenant {rival}"
        ))
    });
    found.extend(overlaps.take(MAX_OVERLAPS));
    found
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::TenantOptions;

    use super::*;

    fn list(items: &str) -> Vec<String> {
        items.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn shared_domains_are_named() {
        let directory = Directory::default();
        let sender_domains = list("*.beta.example");
        directory.insert(Tenant { name: "beta".into(), sender_domains, ..Tenant::default() }, "");
        let options = |it| TenantOptions { bounce_domains: list(it), ..Default::default() };
        directory.set_tenant_options("beta", options("esp.example"));
        let called_none = "<virtual-mta none>\n</virtual-mta>\n";
        for (text, senders, bounces, vmtas, expected) in [
            ("", "none", "", "none", None),
            ("", "beta.example", "esp.example", "v", None),
            ("", "", "", "v", None),
            ("", "none", "", "", None),
            (called_none, "none", "", "none", Some("is called none")),
            ("", "a.beta.example", "", "v", Some("*.beta.example of tenant beta")),
            ("", "none", "a.beta.example", "v", Some("the bounce domain a.beta.example")),
        ] {
            let (sender_domains, vmtas) = (list(senders), list(vmtas));
            let acme = Tenant { name: "acme".into(), sender_domains, vmtas, ..Tenant::default() };
            directory.set_tenant_options("acme", options(bounces));
            let found = warnings(&directory, &Config::from_text(text).unwrap(), &acme);
            assert_eq!(found.len(), expected.iter().count(), "{found:?}");
            assert!(expected.is_none_or(|part| found[0].contains(part)), "{found:?}");
        }
    }
}
