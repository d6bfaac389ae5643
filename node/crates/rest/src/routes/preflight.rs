//! `/preflight`: checks a message against the bulk sender rules of the large providers.

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin as proto;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Input;
use crate::operation::calling;
use crate::values::{Text, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::preflight, routes!(preflight)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PreflightRequest {
    /// The message with its header, of up to 4,000,000 bytes.
    message: Text,
    /// A virtual MTA or pool. By default it is chosen as for submitted mail.
    vmta: Option<Text>,
    /// The envelope sender; `<>` is the null sender. By default it is taken from the message.
    sender: Option<Text>,
    /// At most 10. By default, one recipient at each provider is assumed.
    recipients: Option<Vec<String>>,
    tenant: Option<Text>,
    /// The name of a `<source>`, or the IP address of the submitting client. By default 127.0.0.1.
    source: Option<Text>,
    /// The client asks for VERP.
    verp: Option<bool>,
    /// The message is transactional, and so needs no unsubscribe link.
    transactional: Option<bool>,
    /// The IP addresses that receivers see, if they are not the configured source addresses.
    public_addresses: Option<Vec<String>>,
}

#[derive(Serialize, ToSchema)]
struct PreflightReport {
    status: PreflightStatus,
    /// The header field from which the envelope sender was taken, if the request had none.
    sender_field: Option<String>,
    copies: Vec<PreflightCopy>,
    findings: Vec<PreflightFinding>,
}

/// A `warning` breaks no rule. `unknown` means that a rule could not be checked, for example because
/// a DNS lookup failed. A report has the worst status of its findings.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum PreflightStatus {
    Pass,
    Warning,
    Unknown,
    Fail,
}

/// What would leave for one recipient through one virtual MTA.
#[derive(Serialize, ToSchema)]
struct PreflightCopy {
    recipient: String,
    queue: String,
    /// The envelope sender after rewriting and VERP; empty for the null sender.
    sender: String,
    sources: Vec<PreflightSource>,
    /// The header, cut off after 64 KiB. The node's signatures have no value in `b=`, and the tokens
    /// in its unsubscribe links are not valid.
    header: String,
    bytes: u64,
    signatures: Vec<PreflightSignature>,
    /// The domain whose DMARC record applies.
    dmarc_domain: Option<String>,
    dmarc_record: Option<String>,
    /// What the record asks for if DMARC fails: `none`, `quarantine` or `reject`.
    dmarc_policy: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct PreflightSource {
    /// Null if the node cannot know the address that receivers see.
    address: Option<String>,
    helo: String,
    /// A result as in RFC 8601, or `unknown`.
    spf: String,
    /// `pass`, `fail`, `none` or `unknown`.
    dmarc: String,
}

#[derive(Serialize, ToSchema)]
struct PreflightSignature {
    domain: String,
    selector: String,
    /// A result as in RFC 8601, or `unknown`.
    result: String,
    /// The message had the signature before it was submitted.
    submitted: bool,
}

#[derive(Serialize, ToSchema)]
struct PreflightFinding {
    /// `delivery`, `spf`, `dkim`, `dmarc`, `alignment`, `reverse-dns`, `tls`, `unsubscribe`,
    /// `header` or `sender`.
    check: String,
    status: PreflightStatus,
    detail: String,
    /// The DNS record, directive or header field to change.
    fix: Option<String>,
    /// The providers that have the rule: `Gmail`, `Yahoo` and `Outlook`.
    required_by: Vec<String>,
    queues: Vec<String>,
    addresses: Vec<String>,
}

/// Check a message before sending
///
/// Shows what would leave, and checks it against the bulk sender rules of Gmail, Yahoo and Outlook.
/// Nothing is queued or sent.
#[utoipa::path(
    post,
    path = "/preflight",
    tag = "preflight",
    request_body = PreflightRequest,
    responses((status = 200, description = "The report, whatever its status.", body = PreflightReport))
)]
async fn preflight(
    caller: Caller,
    Input(input): Input<PreflightRequest>,
) -> Result<Json<PreflightReport>> {
    let request = proto::PreflightRequest {
        message: input.message.0.into(),
        vmta: Text::or_empty(input.vmta),
        sender: Text::or_empty(input.sender),
        recipients: input.recipients.unwrap_or_default(),
        tenant: Text::or_empty(input.tenant),
        source: Text::or_empty(input.source),
        verp: input.verp.unwrap_or_default(),
        transactional: input.transactional.unwrap_or_default(),
        public_addresses: input.public_addresses.unwrap_or_default(),
    };
    let reply = caller.call(Admin::preflight, request).await?;
    Ok(Json(PreflightReport {
        status: reply.status().into(),
        sender_field: non_empty(reply.sender_field),
        copies: each(reply.copies),
        findings: each(reply.findings),
    }))
}

impl From<proto::PreflightStatus> for PreflightStatus {
    fn from(status: proto::PreflightStatus) -> Self {
        match status {
            proto::PreflightStatus::Pass => Self::Pass,
            proto::PreflightStatus::Warning => Self::Warning,
            proto::PreflightStatus::Unspecified | proto::PreflightStatus::Unknown => Self::Unknown,
            proto::PreflightStatus::Fail => Self::Fail,
        }
    }
}

impl From<proto::PreflightCopy> for PreflightCopy {
    fn from(copy: proto::PreflightCopy) -> Self {
        Self {
            recipient: copy.recipient,
            queue: copy.queue,
            sender: copy.sender,
            sources: each(copy.sources),
            header: copy.header,
            bytes: copy.bytes,
            signatures: each(copy.signatures),
            dmarc_domain: non_empty(copy.dmarc_domain),
            dmarc_record: non_empty(copy.dmarc_record),
            dmarc_policy: non_empty(copy.dmarc_policy),
        }
    }
}

impl From<proto::PreflightSource> for PreflightSource {
    fn from(proto::PreflightSource { address, helo, spf, dmarc }: proto::PreflightSource) -> Self {
        Self { address: non_empty(address), helo, spf, dmarc }
    }
}

impl From<proto::PreflightSignature> for PreflightSignature {
    fn from(signature: proto::PreflightSignature) -> Self {
        let proto::PreflightSignature { domain, selector, result, submitted } = signature;
        Self { domain, selector, result, submitted }
    }
}

impl From<proto::PreflightFinding> for PreflightFinding {
    fn from(finding: proto::PreflightFinding) -> Self {
        Self {
            status: finding.status().into(),
            check: finding.check,
            detail: finding.detail,
            fix: non_empty(finding.fix),
            required_by: finding.required_by,
            queues: finding.queues,
            addresses: finding.addresses,
        }
    }
}
