//! Adds a sender domain to a tenant that proves control of it with a TXT record.
//!
//! The record is derived from the tenant and the domain, so nothing is stored before the proof.

use std::iter::successors;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use convoy_proto::objects::{DkimKey, SenderDomainReply, SenderDomainRequest, Tenant};
use convoy_proto::tenant_lists::{NONE, has_domain};
use convoy_state::meta::directory::{Entry, Object as _};
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::settings;
use crate::objects::commit;
use crate::objects::signing_keys::verify::published_texts;
use crate::ports::Ports;
use crate::rpc::reply::refused;

/// The number of a domain's DKIM keys whose owners are checked.
const MAX_KEYS_READ: usize = 1000;

/// Handles `Tenants.AddSenderDomain`.
pub(crate) async fn add(
    ports: &Ports,
    request: SenderDomainRequest,
) -> Result<SenderDomainReply, Status> {
    if !ports.runtime.config().esp.tenants_add_domains {
        let text = "tenant-domain-verification is off: ask the operator to add the domain";
        return Err(Status::failed_precondition(text));
    }
    let domain = settings::sender_domain(&request.domain)?;
    // A top-level domain begins with a letter, unlike the last part of an IP address.
    let (_, top_level) = domain.rsplit_once('.').unwrap_or_default();
    if domain.starts_with('*') || !top_level.starts_with(char::is_alphabetic) {
        return Err(refused("name one domain, such as example.com"));
    }
    let tenant = commit::find::<Tenant>(ports, &request.tenant)?;
    let mut reply = SenderDomainReply {
        dns_name: format!("_convoy-verify.{domain}"),
        dns_record: record(&tenant.value, &domain),
        domain,
        ..SenderDomainReply::default()
    };
    if !is_listed(&tenant.value, &reply.domain)? {
        let dns = ports.runtime.proof_resolver().await.unwrap_or_else(|| ports.dns.clone());
        match published_texts(&*dns, &reply.dns_name).await {
            Ok(texts) if texts.iter().any(|text| text.trim() == reply.dns_record) => {
                reply.changed = Box::pin(store(ports, &request.tenant, &reply)).await?;
            }
            Ok(_) => reply.dns_problem = format!("{} lacks this TXT record", reply.dns_name),
            Err(problem) => reply.dns_problem = problem,
        }
    }
    Ok(reply)
}

/// The time of creation keeps a later tenant of the same name from using the record.
fn record(tenant: &Tenant, domain: &str) -> String {
    let hash = Sha256::digest(format!("{} {} {domain}", tenant.name, tenant.revision().created_at));
    format!("convoy-verify={}", URL_SAFE_NO_PAD.encode(&hash[..24]))
}

/// Fails for a tenant without a list, because a first item would forbid all other domains.
fn is_listed(tenant: &Tenant, domain: &str) -> Result<bool, Status> {
    if !convoy_proto::tenant_lists::is_closed(&tenant.sender_domains) {
        return Err(Status::failed_precondition("the tenant is not limited to a list of domains"));
    }
    Ok(has_domain(&tenant.sender_domains, domain))
}

/// Returns whether the tenant has changed. Only after the proof does the caller learn that a domain
/// is in use, so that it cannot search for the operator's other customers.
async fn store(ports: &Ports, name: &str, proof: &SenderDomainReply) -> Result<bool, Status> {
    let domain = &proof.domain;
    let in_use = || Status::permission_denied(format!("{domain} is in use: ask the operator"));
    let add = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        if record(tenant, domain) != proof.dns_record {
            return Err(Status::aborted("the tenant was replaced during the DNS lookup"));
        }
        if is_listed(tenant, domain)? {
            return Ok(());
        }
        if is_in_use(ports, name, domain) {
            return Err(in_use());
        }
        tenant.sender_domains.push(domain.clone());
        *tenant = settings::normalise(tenant.clone())?;
        Ok(())
    };
    let (_, changed) = commit::update(ports, name, None, add).await?;
    if !changed || !is_in_use(ports, name, domain) {
        return Ok(changed);
    }
    // Of two claims at the same time, the later one in the log sees the other only now.
    let withdraw = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        if let Some(own) = tenant.sender_domains.iter_mut().find(|own| *own == domain) {
            NONE.clone_into(own);
        }
        *tenant = settings::normalise(tenant.clone())?;
        Ok(())
    };
    commit::update(ports, name, None, withdraw).await?;
    Err(in_use())
}

/// Whether the operator or another tenant names the domain.
fn is_in_use(ports: &Ports, tenant: &str, domain: &str) -> bool {
    let (config, directory) = (ports.runtime.config(), commit::directory(ports));
    let is_signed_by_operator = |name: &str| {
        config.esp.operator_dkim_domain.as_deref() == Some(name)
            || !directory.dkim_keys("", name).is_empty()
    };
    let keys = directory.page::<DkimKey>(None, &format!("{domain}/"), MAX_KEYS_READ);
    // A key also signs for the subdomains of its domain.
    successors(Some(domain), |name| Some(name.split_once('.')?.1)).any(is_signed_by_operator)
        || config.domain_keys.name_domain(domain)
        || keys.iter().any(|key| key.value.domain == domain && key.value.tenant != tenant)
        || directory.rival_claim(tenant, domain).is_some()
        || directory.is_bounce_domain(domain)
        || config.processors.name_domain(domain)
        || config.rewrite_lists.values().any(|list| list.has_return_path_in(domain))
}
