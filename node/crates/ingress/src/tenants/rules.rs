//! The sender domains, bounce domains and virtual MTAs that a tenant may use.

use std::collections::HashSet;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::settings::{Config, SourceSettings};
use convoy_message::address::{ReversePath, domain_key};
use convoy_message::headers::Headers;
use convoy_proto::objects::Tenant;
use convoy_proto::tenant_lists::{has_domain, is_all, is_none};
use convoy_state::meta::directory::Directory;

use super::refusal::{Refusal, RefusalKind};
use super::{Tenants, authors};
use crate::qualify::qualify_address;
use crate::vmta::{self, Selection, VmtaChoice};

/// The maximum number of addresses in the `From` fields of a tenant that may not use all domains.
const MAX_AUTHORS: usize = 100;
/// The maximum length of a domain.
const MAX_DOMAIN_CHARS: usize = 255;

impl Tenants {
    /// Checks the domain of the envelope sender, which may be a bounce domain. The null sender is
    /// allowed, unless the tenant has no sender domain.
    pub(crate) fn check_sender(
        &self,
        tenant: &Tenant,
        config: &Config,
        settings: &SourceSettings,
        sender: &ReversePath,
    ) -> Result<(), Refusal> {
        if is_none(&tenant.sender_domains) {
            let text = format!("tenant {} has no sender domain yet", tenant.name);
            return Err(Refusal { reason: RefusalKind::SenderDomain, text, remedy: None });
        }
        let Some(mut address) = sender.address().cloned() else { return Ok(()) };
        qualify_address(config, settings, &mut address);
        let domain = address.domain();
        let options = self.directory.tenant_options(&tenant.name);
        let own = &options.return_path_domain;
        if may_use(&self.directory, tenant, domain)
            || allows(&options.bounce_domains, domain)
            || !own.is_empty() && allows(std::slice::from_ref(own), domain)
        {
            return Ok(());
        }
        Err(forbidden(tenant, domain, "the envelope sender"))
    }
}

/// Checks every address of every `From` field.
pub(crate) fn check_authors(
    directory: &Directory,
    tenant: &Tenant,
    headers: &Headers<'_>,
) -> Result<(), Refusal> {
    if is_all(&tenant.sender_domains) {
        return Ok(());
    }
    let mut count = 0;
    for value in headers.all("from") {
        let domains = authors::domains(&value);
        count += domains.len();
        if (domains.is_empty() && !tenant.sender_domains.is_empty()) || count > MAX_AUTHORS {
            let name = &tenant.name;
            let text = format!("tenant {name} needs 1 to {MAX_AUTHORS} addresses in a From field");
            return Err(Refusal { reason: RefusalKind::SenderDomain, text, remedy: None });
        }
        if let Some(domain) = domains.iter().find(|it| !may_use(directory, tenant, it)) {
            return Err(forbidden(tenant, domain, "the From field"));
        }
    }
    Ok(())
}

fn may_use(directory: &Directory, tenant: &Tenant, domain: &str) -> bool {
    if !tenant.sender_domains.is_empty() {
        return is_all(&tenant.sender_domains) || allows(&tenant.sender_domains, domain);
    }
    // A reader ignores what follows the domain in a malformed field, such as a quote.
    let is_plain = |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || ".-_".contains(c);
    let mut names = domain.split(|c| !is_plain(c)).map(|name| name.trim_end_matches('.'));
    domain.chars().nth(MAX_DOMAIN_CHARS).is_none()
        && !names.any(|name| directory.is_domain_of_another(&tenant.name, &domain_key(name)))
}

/// Whether mail for `name` can leave through a virtual MTA that a tenant lists, or has in a pool.
fn is_assigned(config: &Config, directory: &Directory, name: &str) -> bool {
    if !directory.has_assigned_vmtas() {
        return false;
    }
    let members = config.pools.get(name).into_iter().flat_map(|pool| &pool.members);
    let mut names: HashSet<&str> = members.map(String::as_str).chain([name]).collect();
    names.remove(DEFAULT_VMTA);
    let mut pools = config.pools.values().filter(|pool| directory.is_vmta_assigned(&pool.name));
    names.iter().any(|name| directory.is_vmta_assigned(name))
        || pools.any(|pool| pool.members.iter().any(|member| names.contains(member.as_str())))
}

fn allows(patterns: &[String], domain: &str) -> bool {
    domain.chars().nth(MAX_DOMAIN_CHARS).is_none()
        && has_domain(patterns, &domain_key(domain.strip_suffix('.').unwrap_or(domain)))
}

fn forbidden(tenant: &Tenant, domain: &str, place: &str) -> Refusal {
    let shown: String = domain.chars().take(MAX_DOMAIN_CHARS).collect();
    let text = format!("tenant {} may not use the domain \"{shown}\" in {place}", tenant.name);
    Refusal { reason: RefusalKind::SenderDomain, text, remedy: None }
}

/// The virtual MTA or pool for a tenant's message. A default that the tenant may not use gives way
/// to the first of the tenant's that the configuration has.
pub(crate) fn route(
    config: &Config,
    directory: &Directory,
    tenant: &Tenant,
    selection: Selection,
) -> Result<VmtaChoice, Refusal> {
    let Selection { choice, is_default } = selection;
    let (VmtaChoice::One(name) | VmtaChoice::Pool(name)) = &choice;
    let is_allowed = match tenant.vmtas.as_slice() {
        [] => is_default || !is_assigned(config, directory, name),
        own => is_all(own) || own.iter().any(|own| own.eq_ignore_ascii_case(name)),
    };
    if is_allowed {
        return Ok(choice);
    }
    if !is_default {
        let text = format!("tenant {} may not use the virtual MTA \"{name}\"", tenant.name);
        return Err(Refusal { reason: RefusalKind::Vmta, text, remedy: None });
    }
    let find = |own: &String| match own.as_str() {
        DEFAULT_VMTA => Some(VmtaChoice::default_vmta()),
        name => vmta::find(config, name),
    };
    tenant.vmtas.iter().find_map(find).ok_or_else(|| Refusal {
        remedy: None,
        reason: RefusalKind::NoVmta,
        text: if is_none(&tenant.vmtas) {
            format!("tenant {} has no virtual MTA yet", tenant.name)
        } else {
            format!("none of the virtual MTAs of tenant {} is configured", tenant.name)
        },
    })
}
