//! The `dkim check` call: finds a domain's DKIM signing keys and checks that receivers can verify
//! them with the published DNS records.

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::settings::SigningKey;
use convoy_dns::DnsError;
use convoy_mailauth::dkim::{record, record_problems};
use convoy_proto::admin as proto;
use tonic::Status;

use crate::service::Ports;
use crate::tls::mta_sts_tlsrpt::domain;

/// Maximum number of keys in a reply. More than a few match a domain only by mistake.
const KEYS_MAX: usize = 20;

/// Looks up the DNS records of all keys that match the domain.
pub(crate) async fn keys(
    ports: &Ports,
    request: proto::DkimKeysRequest,
) -> Result<proto::DkimKeysReply, Status> {
    let domain = domain(&request.domain)?;
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA } else { &request.vmta };
    let keys = ports.runtime.config().signing_keys(&domain, vmta);
    let mut reply = proto::DkimKeysReply::default();
    for key in keys.into_iter().take(KEYS_MAX) {
        reply.keys.push(look_up(ports, key).await);
    }
    Ok(reply)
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
