//! The rules for a DKIM key that a tenant creates with its own API key.

use convoy_proto::objects::{CreateDkimKeyRequest, DkimKey, DkimKeyReply, Tenant};
use convoy_proto::tenant_lists::has_domain;
use tonic::Status;

use super::{add, names};
use crate::objects::commit;
use crate::ports::Ports;

/// The number of keys up to which a tenant can add more, so that it cannot use up the cluster's.
pub(super) const KEYS_MAX: usize = 100;

/// Like [`add::create`], for the tenant that the request names.
pub(super) async fn create(
    ports: &Ports,
    request: CreateDkimKeyRequest,
) -> Result<DkimKeyReply, Status> {
    check(ports, &request)?;
    add::create(ports, request).await
}

/// No refusal names another tenant.
fn check(ports: &Ports, request: &CreateDkimKeyRequest) -> Result<(), Status> {
    let (name, domain) = (request.tenant.as_str(), names::domain(&request.domain)?);
    // An empty list lets the tenant send from all domains, but makes none of them its own.
    if !has_domain(&commit::find::<Tenant>(ports, name)?.value.sender_domains, &domain) {
        let text = format!("{domain} is not among the sender domains of tenant {name}");
        return Err(Status::permission_denied(text));
    }
    let directory = commit::directory(ports);
    if directory.rival_claim(name, &domain).is_some() {
        let text = format!("{domain} is a shared domain: ask the operator for its DKIM key");
        return Err(Status::permission_denied(text));
    }
    let key = format!("{domain}/{}", request.selector.to_ascii_lowercase());
    if directory.get::<DkimKey>(&key).is_some() {
        let text = format!("the DKIM key {key:?} already exists: use another selector");
        return Err(Status::already_exists(text));
    }
    if directory.page::<DkimKey>(Some(name), "", KEYS_MAX).len() >= KEYS_MAX {
        return Err(Status::resource_exhausted(format!(
            "tenant {name} has reached its limit of {KEYS_MAX} DKIM keys: ask the operator to \
             delete or add keys"
        )));
    }
    Ok(())
}
