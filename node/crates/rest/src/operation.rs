//! What all operations share: the access check, the refusal of input that the description does not
//! declare, and the description of both.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::IF_MATCH;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use convoy_admin::calls::{Admin, Call};
use tracing::info;
use utoipa::openapi::path::{Operation, Parameter, ParameterIn};
use utoipa::openapi::{Content, Header, Ref, RefOr, ResponseBuilder};
use utoipa_axum::router::UtoipaMethodRouter;

use crate::access::{Identity, Requirement, TenantScope};
use crate::backend::Shared;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::Params;

/// The schemas of the responses that have an `ETag`.
const VERSIONED: [&str; 5] = ["Tenant", "User", "ApiKey", "DkimKey", "Webhook"];

/// The errors that any operation can return.
const ERRORS: [(&str, &str); 8] = [
    ("400", "The request is invalid."),
    ("401", "The API key is missing or invalid."),
    ("403", "The API key may not do this, or the request needs HTTPS."),
    ("404", "Something that the request names does not exist."),
    ("409", "The request conflicts with the current state."),
    ("429", "The API key is invalid, and the client has sent too many invalid keys."),
    ("500", "The node failed."),
    ("503", "The cluster cannot answer now. A change may or may not have taken effect."),
];
const BODY_ERRORS: [(&str, &str); 3] = [
    ("408", "The body arrived too slowly."),
    ("413", "The body is too large."),
    ("415", "The body is not declared as JSON."),
];
const VERSION_ERROR: (&str, &str) = ("412", "The object does not have the version in `If-Match`.");

/// What an operation accepts.
struct Rules {
    needed: Requirement,
    query: Vec<String>,
    has_body: bool,
    /// Whether it is a queue command, which is logged on arrival.
    is_command: bool,
}

/// Completes the route of one operation, which makes the gRPC call `call`.
pub(crate) fn calling<Q, R>(
    call: Call<Q, R>,
    route: UtoipaMethodRouter<Shared>,
) -> UtoipaMethodRouter<Shared> {
    guarded(Requirement::of(&call), call.service, route)
}

/// Like [`calling`], for a route that is also open to keys with `scope`. Its handler must confine
/// a tenant's key to that tenant.
pub(crate) fn calling_for<Q, R>(
    scope: TenantScope,
    call: Call<Q, R>,
    route: UtoipaMethodRouter<Shared>,
) -> UtoipaMethodRouter<Shared> {
    guarded(Requirement::of(&call).or(scope), call.service, route)
}

fn guarded(
    needed: Requirement,
    service: &str,
    (schemas, mut paths, router): UtoipaMethodRouter<Shared>,
) -> UtoipaMethodRouter<Shared> {
    let is_command = service == Admin::NAME && paths.paths.values().any(|item| item.post.is_some());
    let mut rules = Rules { needed, query: Vec::new(), has_body: false, is_command };
    let items = paths.paths.values_mut();
    let slots =
        items.flat_map(|i| [&mut i.get, &mut i.post, &mut i.put, &mut i.patch, &mut i.delete]);
    for operation in slots.flatten() {
        rules.query = parameters(operation, &ParameterIn::Query);
        rules.has_body = operation.request_body.is_some();
        describe(operation, needed);
    }
    (schemas, paths, router.route_layer(from_fn_with_state(Arc::new(rules), guard)))
}

fn parameters(operation: &Operation, place: &ParameterIn) -> Vec<String> {
    let name = |parameter: &RefOr<Parameter>| match parameter {
        RefOr::T(parameter) if parameter.parameter_in == *place => Some(parameter.name.clone()),
        _ => None,
    };
    operation.parameters.iter().flatten().filter_map(name).collect()
}

async fn guard(
    State(rules): State<Arc<Rules>>,
    mut request: Request,
    next: Next,
) -> Result<Response> {
    let anonymous = || ErrorCode::Unauthenticated.because("this needs an API key");
    let grant =
        request.extensions().get::<Identity>().ok_or_else(anonymous)?.authorise(rules.needed)?;
    if rules.is_command {
        info!("REST API: call of {} by {}", request.uri().path(), grant.name);
    }
    request.extensions_mut().insert(grant);
    request.extensions_mut().insert(rules.needed);
    let Params(query) = Params::<Vec<(String, String)>>::of(request.uri())?;
    if let Some((name, _)) = query.iter().find(|(name, _)| !rules.query.contains(name)) {
        let known = if rules.query.is_empty() { "none".to_owned() } else { rules.query.join(", ") };
        return Err(Error::invalid(format!("unknown query parameter `{name}`; expected: {known}")));
    }
    if !rules.has_body {
        // Some clients send an empty object with every POST.
        let body = axum::body::to_bytes(std::mem::take(request.body_mut()), 16).await;
        if !body.is_ok_and(|body| matches!(body.trim_ascii(), b"" | b"{}")) {
            return Err(Error::invalid("this operation takes no request body"));
        }
    }
    let is_conditional = request.headers().get(IF_MATCH).is_some_and(|tag| tag != "*");
    let mut response = next.run(request).await;
    if is_conditional && response.extensions().get() == Some(&ErrorCode::VersionConflict) {
        *response.status_mut() = StatusCode::PRECONDITION_FAILED;
    }
    Ok(response)
}

/// Adds the required scope, the `ETag` header and the error responses to an operation.
fn describe(operation: &mut Operation, needed: Requirement) {
    let own = operation.description.take().unwrap_or_default();
    let text = format!("{own}\n\nNeeds the scope {}.", needed.scopes());
    operation.description = Some(text.trim_start().to_owned());
    for response in operation.responses.responses.values_mut() {
        if let RefOr::T(response) = response
            && response.content.values().any(is_versioned)
        {
            let header = described_header("The object's version, for `If-Match`.");
            response.headers.insert("ETag".to_owned(), header);
        }
    }
    let mut errors = ERRORS.to_vec();
    errors.extend(operation.request_body.iter().flat_map(|_| BODY_ERRORS));
    errors.extend(parameters(operation, &ParameterIn::Header).first().map(|_| VERSION_ERROR));
    for (status, _) in errors {
        let shared = Ref::from_response_name(format!("Error{status}"));
        operation.responses.responses.insert(status.to_owned(), RefOr::Ref(shared));
    }
}

fn described_header(description: &str) -> RefOr<Header> {
    let mut header = Header::default();
    header.description = Some(description.to_owned());
    RefOr::T(header)
}

fn is_versioned(content: &RefOr<Content>) -> bool {
    let RefOr::T(Content { schema: Some(RefOr::Ref(schema)), .. }) = content else { return false };
    schema.ref_location.rsplit('/').next().is_some_and(|name| VERSIONED.contains(&name))
}

/// The error responses that the operations refer to, by name.
pub(crate) fn error_responses() -> impl Iterator<Item = (String, RefOr<utoipa::openapi::Response>)>
{
    ERRORS.into_iter().chain(BODY_ERRORS).chain([VERSION_ERROR]).map(|(status, text)| {
        let content = Content::new(Some(Ref::from_schema_name("ErrorResponse")));
        let mut response =
            ResponseBuilder::new().description(text).content("application/json", content).build();
        if matches!(status, "429" | "503") {
            let header = described_header("The number of seconds to wait before a retry.");
            response.headers.insert("Retry-After".to_owned(), header);
        }
        (format!("Error{status}"), RefOr::T(response))
    })
}
