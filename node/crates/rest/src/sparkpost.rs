//! The routes of SparkPost's API other than submission. Its clients have one address for all calls,
//! so the transmissions listener serves these routes, and authenticates their requests.

mod suppression_list;
mod transmissions;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{delete, get};
use convoy_admin::calls::{Jobs, Suppressions};
use http_body_util::BodyExt as _;
use serde_json::json;

use self::suppression_list as list;
use self::suppression_list::check_subaccount;
use crate::access::{Identity, Requirement, TenantScope};
use crate::backend::Shared;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::Params;

/// The query parameters by which SparkPost's API selects entries or mail. No change takes them.
const SELECTORS: &str =
    "campaign_id domain from list_id source sources subaccount_id subaccounts to type types";

pub(crate) fn routes() -> Router<Shared> {
    let [read, control, suppress] = [
        Requirement::of(&Jobs::show).or(TenantScope::Read),
        Requirement::of(&Jobs::control).or(TenantScope::Control),
        Requirement::of(&Suppressions::add),
    ];
    let (transmission, entry) =
        ("/api/v1/transmissions/{id}", "/api/v1/suppression-list/{*address}");
    let routes = [
        (transmission, read, get(transmissions::get)),
        (transmission, control, delete(transmissions::delete)),
        ("/api/v1/suppression-list", suppress, get(list::search).put(list::put_all)),
        ("/api/v1/suppression-list/", suppress, get(list::search).put(list::put_all)),
        (entry, suppress, get(list::get).put(list::put).delete(list::delete)),
    ];
    let mut router = Router::<Shared>::new();
    for (path, needed, route) in routes {
        router = router.route(path, route.route_layer(from_fn_with_state(needed, guard)));
    }
    router.fallback(unknown).method_not_allowed_fallback(unknown)
}

async fn guard(
    State(needed): State<Requirement>,
    mut request: Request,
    next: Next,
) -> Result<Response> {
    let anonymous = || ErrorCode::Unauthenticated.because("this needs an API key");
    let grant = request.extensions().get::<Identity>().ok_or_else(anonymous)?.authorise(needed)?;
    let is_change = ![Method::GET, Method::HEAD].contains(request.method());
    // The header narrows nothing where an id names the mail.
    if request.uri().path().starts_with("/api/v1/suppression-list") {
        for value in request.headers().get_all("x-msys-subaccount") {
            let named = String::from_utf8_lossy(value.as_bytes());
            check_subaccount(&named, grant.tenant.as_deref(), "X-MSYS-SUBACCOUNT")?;
        }
    }
    for (name, value) in Params::<Vec<(String, String)>>::of(request.uri())?.0 {
        if is_change && !value.is_empty() && SELECTORS.split(' ').any(|it| it == name) {
            return Err(Error::invalid(format!("nothing was changed: `{name}` is not supported")));
        }
    }
    request.extensions_mut().insert(grant);
    request.extensions_mut().insert(needed);
    Ok(next.run(request).await)
}

async fn unknown() -> Error {
    ErrorCode::NotFound.because("there is no such route")
}

/// The status, body and `Retry-After` of a route's response, with an error in SparkPost's format.
pub(crate) async fn render(response: Response) -> (StatusCode, String, Option<u64>) {
    let (head, body) = response.into_parts();
    let Some(error) = head.extensions.get::<Error>() else {
        let body = body.collect().await.unwrap_or_default().to_bytes();
        return (head.status, String::from_utf8_lossy(&body).into_owned(), None);
    };
    let (message, code) = (head.status.canonical_reason(), head.status.as_str());
    let wait = error.retry_after();
    let error = json!({"message": message, "description": error.message(), "code": code});
    (head.status, json!({"errors": [error]}).to_string(), wait)
}
