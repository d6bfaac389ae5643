//! The description of `/transmissions`. Ingress serves that route on its own listeners, and this
//! port only says so. An integration test compares these fields with those that ingress accepts.

#![allow(dead_code, reason = "the types exist only for their schemas")]

use std::collections::BTreeMap;

use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::backend::Routes;
use crate::error::{Error, ErrorCode, ErrorResponse};

pub(super) fn routes() -> Routes {
    Routes::default().routes(routes!(create_transmission))
}

/// Any JSON object.
#[derive(Deserialize, ToSchema)]
struct TransmissionData(BTreeMap<String, serde_json::Value>);

/// A message and its recipients, in the format of SparkPost's Transmissions API.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Transmission {
    #[schema(min_items = 1, max_items = 10000)]
    recipients: Vec<TransmissionRecipient>,
    content: TransmissionContent,
    options: Option<TransmissionOptions>,
    /// The envelope sender for recipients that have none of their own. The default is the address
    /// in `From`.
    return_path: Option<String>,
    /// The job id.
    campaign_id: Option<String>,
    /// Values for templates.
    substitution_data: Option<TransmissionData>,
    /// Values for templates, which the records of the mail also carry.
    metadata: Option<TransmissionData>,
    /// Ignored, with a warning.
    description: Option<String>,
    /// Ignored, with a warning.
    tracking_domain: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransmissionRecipient {
    address: TransmissionAddress,
    /// Takes the place of `address.header_to` if that is absent.
    header_to: Option<String>,
    /// The envelope sender for this recipient.
    return_path: Option<String>,
    /// These values take precedence over those of the request.
    substitution_data: Option<TransmissionData>,
    /// These values take precedence over those of the request.
    metadata: Option<TransmissionData>,
    /// Labels that the recipient's records carry.
    tags: Option<Vec<String>>,
}

/// `ann@example.org`, `Ann <ann@example.org>` or an object.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum TransmissionAddress {
    Text(String),
    Fields(TransmissionMailbox),
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransmissionMailbox {
    email: String,
    name: Option<String>,
    /// An address list that the `To` header shows instead of this recipient.
    header_to: Option<String>,
}

/// Either `email_rfc822` alone, or `from`, `subject`, and `text` or `html`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransmissionContent {
    /// A complete message.
    email_rfc822: Option<String>,
    from: Option<TransmissionAddress>,
    subject: Option<String>,
    /// An address list.
    reply_to: Option<String>,
    text: Option<String>,
    html: Option<String>,
    /// Further headers, by name.
    headers: Option<BTreeMap<String, String>>,
    attachments: Option<Vec<TransmissionFile>>,
    /// HTML refers to such an image as `cid:NAME`.
    inline_images: Option<Vec<TransmissionFile>>,
    /// Ignored, with a warning.
    amp_html: Option<String>,
    /// Not supported: the request is rejected.
    template_id: Option<String>,
    /// Ignored, with a warning.
    use_draft_template: Option<bool>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransmissionFile {
    name: String,
    /// The media type.
    #[serde(rename = "type")]
    kind: String,
    /// The content in base64.
    data: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransmissionOptions {
    /// The mail is also sent to recipients who have unsubscribed.
    transactional: Option<bool>,
    /// A virtual MTA or pool.
    ip_pool: Option<String>,
    /// Whether the content is a template.
    perform_substitutions: Option<bool>,
    /// The message requires SMTPUTF8 if its header contains UTF-8.
    smtputf8: Option<bool>,
    /// The mail is not sent before this time: `now`, or RFC 3339 and at most 31 days ahead.
    start_time: Option<String>,
    /// The mail bounces if it has not been sent by this RFC 3339 time.
    expires_at: Option<String>,
    /// Not supported: if true, the request is rejected.
    skip_suppression: Option<bool>,
    /// Ignored, with a warning.
    open_tracking: Option<bool>,
    /// Ignored, with a warning.
    initial_open: Option<bool>,
    /// Ignored, with a warning.
    click_tracking: Option<bool>,
    /// Ignored, with a warning.
    inline_css: Option<bool>,
    /// `true` is refused.
    sandbox: Option<bool>,
}

#[derive(ToSchema)]
struct TransmissionAccepted {
    results: TransmissionResults,
}

#[derive(ToSchema)]
struct TransmissionResults {
    /// The id of the message, or of the first one if each recipient gets its own.
    id: String,
    total_accepted_recipients: u64,
    total_rejected_recipients: u64,
    /// The first 20 invalid recipients.
    rcpt_to_errors: Option<Vec<TransmissionProblem>>,
    /// The fields that were ignored.
    warnings: Option<Vec<TransmissionProblem>>,
}

#[derive(ToSchema)]
struct TransmissionErrors {
    errors: Vec<TransmissionProblem>,
}

#[derive(ToSchema)]
struct TransmissionProblem {
    message: String,
    description: String,
    /// SparkPost's error code, the equivalent SMTP reply code, or the HTTP status.
    code: String,
}

// The default server is the port that served the description, so that a tool which follows it never
// sends its token to another host.
/// Submit mail
///
/// Send this request to a `<transmissions-api-listener>`, not to the management port.
///
/// Needs the scope `send`.
#[utoipa::path(
    post,
    path = "/transmissions",
    tag = "transmissions",
    servers((url = "{listener}", variables(("listener" = (
        default = "/",
        description = "The URL of the listener, such as `https://mta.example:8443`."
    ))))),
    params((
        "Idempotency-Key" = Option<String>,
        Header,
        nullable = false,
        description = "A unique value of 1 to 255 bytes, with which the request can be repeated."
    )),
    request_body = Transmission,
    responses(
        (status = 200, description = "The mail is stored.", body = TransmissionAccepted),
        (status = 400, description = "The request is invalid.", body = TransmissionErrors),
        (status = 401, description = "This is the management port.", body = ErrorResponse),
        (status = 403, description = "The API key may not send.", body = TransmissionErrors),
        (status = 404, description = "This is the management port.", body = ErrorResponse),
        (status = 408, description = "The request was too slow.", body = TransmissionErrors),
        (status = 413, description = "The request is too large.", body = TransmissionErrors),
        (
            status = 422,
            description = "The idempotency key was used for another request.",
            body = TransmissionErrors
        ),
        (
            status = 429,
            description = "The tenant is at a limit or suspended.",
            body = TransmissionErrors,
            headers(("Retry-After" = String, description = "The seconds to wait."))
        ),
        (
            status = 503,
            description = "The cluster cannot store mail now.",
            body = TransmissionErrors,
            headers(("Retry-After" = String, description = "The seconds to wait."))
        )
    )
)]
async fn create_transmission() -> Error {
    ErrorCode::NotFound.because("submit mail to a <transmissions-api-listener>")
}
