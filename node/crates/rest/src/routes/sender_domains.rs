//! `/sender-domains`: a tenant adds a sender domain by publishing a DNS record.

use axum::Json;
use convoy_admin::calls::Tenants;
use convoy_proto::objects::{SenderDomainReply, SenderDomainRequest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::self_service::tenant;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Input;
use crate::operation::calling_for;
use crate::values::{Text, non_empty};

pub(super) fn routes() -> Routes {
    let add =
        calling_for(TenantScope::Dkim, Tenants::add_sender_domain, routes!(add_sender_domain));
    Routes::default().routes(add)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewSenderDomain {
    /// A tenant's key can name only its own, which is the default. Other keys must name one.
    tenant: Option<Text>,
    /// One exact name, without its subdomains.
    domain: Text,
}

#[derive(Serialize, ToSchema)]
struct SenderDomain {
    domain: String,
    /// The domain is among the tenant's sender domains.
    verified: bool,
    /// This request has added it.
    changed: bool,
    /// The name of the TXT record.
    dns_name: String,
    /// Its text, which is valid only for this tenant and this domain.
    dns_record: String,
    /// Why the domain is not verified.
    dns_problem: Option<String>,
}

/// Add a sender domain by a DNS record
///
/// Publish the record of the response, and repeat the request until `verified` is true. The
/// operator must have set `tenant-domain-verification`.
#[utoipa::path(
    post,
    path = "/sender-domains",
    tag = "self-service",
    request_body = NewSenderDomain,
    responses((status = 200, description = "The record and the result.", body = SenderDomain))
)]
async fn add_sender_domain(
    caller: Caller,
    Input(new): Input<NewSenderDomain>,
) -> Result<Json<SenderDomain>> {
    let request =
        SenderDomainRequest { tenant: tenant(&caller, new.tenant)?, domain: new.domain.0 };
    let SenderDomainReply { domain, dns_name, dns_record, dns_problem, changed } =
        caller.call(Tenants::add_sender_domain, request).await?;
    let (verified, dns_problem) = (dns_problem.is_empty(), non_empty(dns_problem));
    Ok(Json(SenderDomain { domain, verified, changed, dns_name, dns_record, dns_problem }))
}
