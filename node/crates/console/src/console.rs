//! The path of every request: the limits on its input, the visitor's identity, the CSRF check, then
//! its route.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_admin::calls::Services;
use convoy_admin::web::{ConsoleConnection, ConsolePort, IdleTime, ProxyUser, Refused};
use convoy_state::meta::directory::Directory;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::access::{Access, is_cross_site};
use crate::context::{Context, Permissions, Shared};
use crate::notice::Results;
use crate::parameters::Parameters;
use crate::response::{self, Response};
use crate::sessions::Idle;
use crate::{links, login, routes};

const MAX_FORM_BYTES: usize = 16 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of pages that scan the store concurrently.
const MAX_SCANS: usize = 2;
/// The maximum number of actions that run concurrently.
const MAX_ACTIONS: usize = 4;

/// The web console of a node.
pub struct Console {
    shared: Arc<Shared>,
}

impl Console {
    /// Creates the console on top of `services`, for the API keys in `directory`.
    #[must_use]
    pub fn new(services: Arc<Services>, directory: Directory) -> Self {
        let shared = Shared {
            services,
            access: Access::new(directory),
            results: Results::default(),
            scan_permits: Semaphore::new(MAX_SCANS),
            action_permits: Arc::new(Semaphore::new(MAX_ACTIONS)),
        };
        Self { shared: Arc::new(shared) }
    }

    async fn respond(&self, request: Request<Incoming>, connection: ConsoleConnection) -> Response {
        let (head, body) = request.into_parts();
        let Some(path) = head.uri.path().strip_prefix(links::HOME) else {
            return response::redirect(links::HOME);
        };
        let parameters = match read_parameters(&head, body).await {
            Ok(parameters) => parameters,
            Err((status, text)) => return response::refusal(status, &text),
        };
        let is_post = head.method == Method::POST;
        if is_post && is_cross_site(&head.headers) {
            return response::refusal(StatusCode::FORBIDDEN, "Another web site sent this form.");
        }
        let access = &self.shared.access;
        let of_proxy = head.extensions.get::<ProxyUser>().map(|user| access.by_proxy(user));
        match (path, is_post) {
            ("login", _) if of_proxy.is_some() => {
                return response::redirect(links::local(parameters.get("next")));
            }
            ("login", false) => return login::form(access, &connection, &parameters),
            ("login", true) => return login::submit(access, &connection, &parameters),
            _ => {}
        }
        if let Some(asset) = response::asset(path).filter(|_| !is_post) {
            return asset;
        }
        let here = if is_post { links::HOME.to_owned() } else { links::canonical(&head.uri) };
        let idle = Idle {
            limit: head.extensions.get::<IdleTime>().map(|time| time.0),
            is_refresh: path == "health" || parameters.get("refresh") == "yes",
        };
        let visitor = of_proxy.or_else(|| access.identify(&head.headers, &connection, idle));
        let Some(visitor) = visitor else {
            return response::redirect(&links::login(&here));
        };
        if is_post && !visitor.csrf_token.matches(parameters.get("csrf")) {
            let text = "The form has expired. Go back, reload the page and try again.";
            return response::refusal(StatusCode::FORBIDDEN, text);
        }
        let (calls, author) = (Arc::new(Permissions::default()), visitor.name.clone());
        let (shared, permissions) = (Arc::clone(&self.shared), Arc::clone(&calls));
        let context = Context { shared, visitor, connection, here, parameters, permissions };
        let mut response = match is_post {
            true => routes::post(path, context).await,
            false => routes::get(path, &context).await,
        };
        // A page that only leaves out a part is no refusal: the visitor has not asked for it.
        if calls.denied_all() || (is_post && calls.denied_any()) {
            response.extensions_mut().insert(Refused { author, tenant: String::new() });
        }
        response
    }
}

impl ConsolePort for Console {
    fn answer(
        &self,
        request: Request<Incoming>,
        connection: ConsoleConnection,
    ) -> BoxFuture<'_, Response> {
        Box::pin(self.respond(request, connection))
    }
}

/// Reads the query of a GET request or the form of a POST request.
async fn read_parameters(head: &Parts, body: Incoming) -> Result<Parameters, (StatusCode, String)> {
    let encoded = match head.method {
        Method::GET | Method::HEAD => Bytes::from(head.uri.query().unwrap_or_default().to_owned()),
        Method::POST => {
            let read = timeout(FORM_TIMEOUT, Limited::new(body, MAX_FORM_BYTES).collect()).await;
            let text = format!("The form is incomplete, or has over {MAX_FORM_BYTES} bytes.");
            read.ok().and_then(Result::ok).ok_or((StatusCode::BAD_REQUEST, text))?.to_bytes()
        }
        _ => return Err((StatusCode::METHOD_NOT_ALLOWED, "Use GET or POST.".to_owned())),
    };
    Parameters::parse(&encoded).map_err(|text| (StatusCode::BAD_REQUEST, text))
}
