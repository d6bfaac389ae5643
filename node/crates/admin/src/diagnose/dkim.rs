//! The `dkim check` call: finds a domain's DKIM signing keys and checks that receivers can verify
//! them with the published DNS records.

use std::iter::successors;
use std::sync::Arc;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::settings::SigningKey;
use convoy_dns::DnsError;
use convoy_mailauth::dkim::{record, record_problems};
use convoy_proto::admin as proto;
use convoy_proto::objects::{DkimKey, DkimKeyState};
use convoy_state::meta::directory::Entry;
use futures_util::future::join_all;
use tonic::Status;

use crate::dkim_key_state::describe;
use crate::objects::commit;
use crate::objects::signing_keys::verify;
use crate::ports::Ports;
use crate::tls::mta_sts_tlsrpt::domain;

/// Maximum number of keys in a reply. More than a few match a domain only by mistake.
const KEYS_MAX: usize = 20;
/// Maximum number of a domain's replicated keys that are read to find their tenants.
const KEYS_READ_MAX: usize = 1000;

/// Looks up the DNS records of all keys that match the domain.
pub(crate) async fn keys(
    ports: &Ports,
    request: proto::DkimKeysRequest,
) -> Result<proto::DkimKeysReply, Status> {
    let domain = domain(&request.domain)?;
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA } else { &request.vmta };
    commit::check_tenant(ports, &request.tenant)?;
    let mut reply = proto::DkimKeysReply::default();
    if request.tenant.is_empty() {
        let keys = ports.runtime.config().signing_keys(&domain, vmta);
        for key in keys.into_iter().take(KEYS_MAX) {
            reply.keys.push(look_up(ports, key).await);
        }
    }
    let mut keys = replicated(ports, &request.tenant, &domain);
    keys.truncate(KEYS_MAX - reply.keys.len());
    reply.keys.extend(join_all(keys.iter().map(|key| look_up_replicated(ports, &key.value))).await);
    Ok(reply)
}

/// The DNS record for the key with which the node signs under this domain and selector.
pub(super) fn own_record(
    ports: &Ports,
    tenant: &str,
    vmta: &str,
    domain: &str,
    selector: &str,
) -> Option<String> {
    let is_named = |d: &str, s: &str| d == domain && s.eq_ignore_ascii_case(selector);
    let configured = tenant.is_empty().then(|| ports.runtime.config().signing_keys(domain, vmta));
    let mut configured = configured.into_iter().flatten();
    if let Some(found) = configured.find(|key| is_named(&key.domain, &key.selector)) {
        return Some(record(&found.key));
    }
    let shared = commit::directory(ports).matching_dkim_keys(tenant, domain, DkimKeyState::Active);
    let found = shared.iter().find(|key| is_named(&key.value.domain, &key.value.selector))?;
    Some(found.value.dns_record.clone())
}

/// The active and then the pending keys of a tenant. The empty name selects the keys without a
/// tenant, followed by those of all tenants.
pub(super) fn replicated(ports: &Ports, tenant: &str, domain: &str) -> Vec<Arc<Entry<DkimKey>>> {
    let directory = commit::directory(ports);
    let mut tenants = vec![tenant.to_owned()];
    let domains = successors(Some(domain), |domain| Some(domain.split_once('.')?.1));
    for domain in domains.filter(|_| tenant.is_empty()) {
        let page = directory.page::<DkimKey>(None, &format!("{domain}/"), KEYS_READ_MAX);
        for entry in page.iter().take_while(|entry| entry.value.domain == domain) {
            if tenants.len() <= KEYS_MAX && !tenants.contains(&entry.value.tenant) {
                tenants.push(entry.value.tenant.clone());
            }
        }
    }
    let mut keys = Vec::new();
    for state in [DkimKeyState::Active, DkimKeyState::Pending] {
        keys.extend(tenants.iter().flat_map(|t| directory.matching_dkim_keys(t, domain, state)));
    }
    keys
}

async fn look_up_replicated(ports: &Ports, key: &DkimKey) -> proto::DkimKey {
    let verify::Lookup { name, published, problems: mut faults, .. } =
        verify::look_up(ports, key).await;
    if faults.is_empty() && key.state() == DkimKeyState::Pending {
        faults.push(format!("the key is not active yet: mtactl dkim verify {}", key.name));
    }
    if let Err(cause) = ports.runtime.config().sealing.keys.check(&key.sealed_with) {
        faults.push(format!("this node cannot open the key: {cause}"));
    }
    proto::DkimKey {
        name,
        algorithm: format!("{}-sha256", key.algorithm),
        bits: key.bits,
        file: format!("replicated ({})", describe(key)),
        record: key.dns_record.clone(),
        published,
        faults,
    }
}

async fn look_up(ports: &Ports, signing: SigningKey) -> proto::DkimKey {
    let SigningKey { selector, domain, file, key, signs_reports } = signing;
    let name = format!("{selector}._domainkey.{domain}");
    let (published, faults) = match ports.dns.texts(name.clone()).await {
        Ok(published) => {
            let faults = record_problems(&key, &published, signs_reports);
            (published, faults)
        }
        Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {
            (Vec::new(), record_problems(&key, &[], signs_reports))
        }
        Err(DnsError::Temporary(why)) => {
            (Vec::new(), vec![format!("the DNS lookup failed: {why}")])
        }
    };
    proto::DkimKey {
        name,
        algorithm: key.algorithm().name().to_owned(),
        bits: u32::try_from(key.bits()).unwrap_or(u32::MAX),
        file: file.display().to_string(),
        record: record(&key),
        published,
        faults,
    }
}
