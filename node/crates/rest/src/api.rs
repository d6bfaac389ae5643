//! The path of every request: authentication, the limits on its body, then its route.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use axum::http::{HeaderValue, Method, Request, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get};
use axum::{Extension, Router};
use bytes::Bytes;
use convoy_admin::calls::Services;
use convoy_admin::web::{Client, ProxyUser};
use convoy_proto::objects::ApiKey;
use convoy_state::meta::directory::Directory;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::time::timeout;
use tower::ServiceExt as _;

use crate::access::{Identity, Key, lapsed_key};
use crate::error::{Error, ErrorCode, Result};
use crate::timeouts::Timeouts;
use crate::{backend, routes, sparkpost};

const DESCRIPTION_PATH: &str = "/api/v1/openapi.json";

const MAX_BODY_BYTES: usize = 4 << 20;
/// The maximum size of a body without a valid key, and the time in which it must arrive. It is read
/// only so that closing the connection does not reset it before the client has the response.
const ANONYMOUS_BODY_LIMITS: (usize, Duration) = (64 << 10, Duration::from_secs(1));
/// How often the key of a waiting request is checked again.
const KEY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The REST API of a node.
pub struct Api {
    router: Router,
    sparkpost: Router,
    directory: Directory,
    body_timeout: Duration,
}

impl Api {
    /// Creates the API on top of `services`, for the API keys in `directory`.
    #[must_use]
    pub fn new(services: Arc<Services>, directory: Directory) -> Self {
        Self::with_timeouts(services, directory, Timeouts::DEFAULT)
    }

    pub(crate) fn with_timeouts(
        services: Arc<Services>,
        directory: Directory,
        timeouts: Timeouts,
    ) -> Self {
        let (router, description) = routes::all().split_for_parts();
        let json = Bytes::from(description.to_json().expect("a description is plain data"));
        let describe = async move || ([(CONTENT_TYPE, "application/json")], json);
        let backend = Arc::new(backend::Backend::new(services, timeouts));
        let router = router
            .route(DESCRIPTION_PATH, get(describe))
            .route("/api/v1", any(unknown_path))
            .route("/api/v1/", any(unknown_path))
            .route("/api/v1/{*path}", any(unknown_path))
            .method_not_allowed_fallback(unknown_method)
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&backend));
        let sparkpost =
            sparkpost::routes().layer(DefaultBodyLimit::max(MAX_BODY_BYTES)).with_state(backend);
        Self { router, sparkpost, directory, body_timeout: timeouts.body }
    }

    /// The routes below `/api/v1`. Each request needs a [`Client`] among its extensions.
    pub fn routes(self: &Arc<Self>) -> Router {
        let surround = async |api: State<Arc<Self>>, client: Extension<Client>, request, next| {
            Box::pin(api.respond(request, *client, next)).await
        };
        self.router.clone().route_layer(from_fn_with_state(Arc::clone(self), surround))
    }

    async fn respond(&self, request: Request<Body>, client: Client, next: Next) -> Response {
        let (mut head, body) = request.into_parts();
        // A client that may read the web monitor may also read the description.
        let is_open = head.uri.path() == DESCRIPTION_PATH
            && client.role.is_some()
            && !head.headers.contains_key(AUTHORIZATION);
        let key = (!is_open).then(|| match head.extensions.get::<ProxyUser>() {
            Some(user) => Identity::of_user(user.clone(), &head.method, &head.headers),
            None => Key::authenticate(&self.directory, &head.headers, client)
                .map(|key| Identity::Key(Box::new(key))),
        });
        let mut lapsed = match key {
            Some(Err(_)) => lapsed_key(&self.directory, &head.headers),
            _ => None,
        };
        let refused = key.as_ref().and_then(|key| key.as_ref().ok()).map(Identity::refused);
        let limits = match key {
            Some(Ok(_)) => (MAX_BODY_BYTES, self.body_timeout),
            _ => ANONYMOUS_BODY_LIMITS,
        };
        let body = read(body, limits).await;
        let is_unread = body.is_err();
        let response = match (key.transpose(), body) {
            (Err(error), _) | (_, Err(error)) => error.into_response(),
            (Ok(key), Ok(body)) => {
                let headers = head.headers.clone();
                let has_token = matches!(key, Some(Identity::Key(_)));
                let check = || match has_token {
                    true => Key::authenticate(&self.directory, &headers, client).map(drop),
                    false => Ok(()),
                };
                if let Some(key) = key {
                    head.extensions.insert(key);
                }
                Self::route(Request::from_parts(head, Body::from(body)), next, check)
                    .await
                    .unwrap_or_else(|error| {
                        lapsed = lapsed_key(&self.directory, &headers);
                        error.into_response()
                    })
            }
        };
        let (mut head, body) = response.into_parts();
        head.headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(lapsed) = lapsed {
            head.extensions.insert(lapsed);
        }
        let is_denied = head.extensions.get::<ErrorCode>() == Some(&ErrorCode::PermissionDenied);
        if let Some(refused) = refused.filter(|_| is_denied) {
            head.extensions.insert(refused);
        }
        if is_unread {
            head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Response::from_parts(head, body)
    }

    /// Handles a request in SparkPost's format, whose `key` the caller has authenticated. Returns
    /// the status, the body, and the seconds until a quota that is used up is renewed.
    pub async fn respond_as_sparkpost(
        &self,
        key: ApiKey,
        mut request: Request<Bytes>,
    ) -> (StatusCode, String, Option<u64>) {
        request.extensions_mut().insert(Identity::Key(Box::new(Key::new(&self.directory, key))));
        let Ok(response) = self.sparkpost.clone().oneshot(request.map(Body::from)).await;
        sparkpost::render(response).await
    }

    /// Runs the route of a request, as long as `check` finds its key valid. A change that has begun
    /// is completed and answered, so that its client knows the result.
    async fn route(
        request: Request<Body>,
        next: Next,
        check: impl Fn() -> Result<()>,
    ) -> Result<Response> {
        check()?;
        let is_read = request.method().is_safe();
        let mut routed = Box::pin(next.run(request));
        loop {
            let step = timeout(KEY_CHECK_INTERVAL, &mut routed).await;
            if is_read {
                check()?;
            }
            if let Ok(response) = step {
                return Ok(response);
            }
        }
    }
}

async fn read(body: Body, (max_bytes, max_time): (usize, Duration)) -> Result<Bytes> {
    let too_large = || {
        let text = format!("the request body may have at most {max_bytes} bytes");
        ErrorCode::BodyTooLarge.because(text)
    };
    if body.size_hint().lower() > max_bytes as u64 {
        return Err(too_large());
    }
    match timeout(max_time, Limited::new(body, max_bytes).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(Error::invalid(format!("the request body is incomplete: {error}"))),
        Err(_) => Err(ErrorCode::RequestTimeout
            .because(format!("the request body must arrive within {} s", max_time.as_secs()))),
    }
}

async fn unknown_path() -> Error {
    ErrorCode::NotFound.because(format!("there is no such route: see {DESCRIPTION_PATH}"))
}

/// axum adds the `Allow` header.
async fn unknown_method(method: Method) -> Error {
    let text = format!("this route does not support {method}: see the Allow header");
    ErrorCode::MethodNotAllowed.because(text)
}
