//! What a page or an action has to work with, after the limits on its input, the visitor's identity
//! and the CSRF token have been checked.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{FromRequest, Request};
use convoy_admin::calls::Services;
use convoy_admin::web::{ConsoleConnection, ProxyUser, Refused};
use hyper::{Method, StatusCode};
use tokio::sync::Semaphore;

use crate::access::{Access, Visitor};
use crate::links;
use crate::notice::{Notice, Results};
use crate::parameters::{Parameters, Visit};
use crate::response::{self, Response};
use crate::sessions::Idle;

/// The state that all requests share.
pub(crate) struct Shared {
    pub(crate) services: Arc<Services>,
    pub(crate) access: Access,
    /// Each with the input of its form, if that was refused.
    pub(crate) results: Results<(Notice, Parameters)>,
    pub(crate) scan_permits: Semaphore,
    pub(crate) action_permits: Arc<Semaphore>,
}

/// One request of a visitor who has a role.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) visitor: Visitor,
    pub(crate) connection: ConsoleConnection,
    /// The URL of the page, to which its forms return.
    pub(crate) here: String,
    pub(crate) parameters: Parameters,
    pub(crate) permissions: Arc<Permissions>,
}

/// Whether the visitor's role has allowed the calls of a request.
#[derive(Default)]
pub(crate) struct Permissions {
    was_allowed: AtomicBool,
    was_denied: AtomicBool,
}

impl Permissions {
    pub(crate) fn record(&self, is_denied: bool) {
        let flag = if is_denied { &self.was_denied } else { &self.was_allowed };
        flag.store(true, Ordering::Relaxed);
    }

    /// Whether the role was too low for some call.
    fn denied_any(&self) -> bool {
        self.was_denied.load(Ordering::Relaxed)
    }

    /// Whether the page has nothing to show but a refusal.
    pub(crate) fn denied_all(&self) -> bool {
        self.denied_any() && !self.was_allowed.load(Ordering::Relaxed)
    }
}

impl FromRequest<Arc<Shared>> for Context {
    type Rejection = Response;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self, Response> {
        let Visit { head, connection, parameters } = Visit::from_request(request, &()).await?;
        let (access, is_post) = (&shared.access, head.method == Method::POST);
        let here = match is_post {
            true => links::local(parameters.get("back")).to_owned(),
            false => links::canonical(&head.uri),
        };
        let is_refresh = here == links::HEALTH || parameters.get("refresh") == "yes";
        let idle = Idle { limit: connection.idle_time, is_refresh };
        let visitor = match head.extensions.get::<ProxyUser>() {
            Some(user) => Ok(access.by_proxy(user)),
            None => access.identify(&head.headers, &connection, idle),
        };
        let visitor = visitor.map_err(|why| response::redirect(&links::login(&here, why)))?;
        if is_post && !visitor.csrf_token.matches(parameters.get("csrf")) {
            let text = "The form has expired. Go back, reload the page and try again.";
            return Err(response::refusal(StatusCode::FORBIDDEN, text));
        }
        let (shared, permissions) = (Arc::clone(shared), Arc::default());
        Ok(Self { shared, visitor, connection, here, parameters, permissions })
    }
}

impl Context {
    /// Returns a function that marks a response for the access log if the role was too low. A page
    /// that only leaves out a part is no refusal: the visitor has not asked for it.
    pub(crate) fn marker(&self, is_action: bool) -> impl FnOnce(Response) -> Response + use<> {
        let (calls, author) = (Arc::clone(&self.permissions), self.visitor.name.clone());
        move |mut response| {
            if calls.denied_all() || (is_action && calls.denied_any()) {
                response.extensions_mut().insert(Refused { author, tenant: String::new() });
            }
            response
        }
    }

    /// Like [`Self::text`], with any surrounding spaces.
    pub(crate) fn exact(&self, name: &str) -> String {
        self.parameters.exact(name).unwrap_or_default().to_owned()
    }

    /// Like [`Self::text`], for an address that may be written as `Name <address>`.
    pub(crate) fn address(&self, name: &str) -> String {
        let text = self.parameters.get(name);
        let inner = text.strip_suffix('>').and_then(|it| it.rsplit_once('<')).map(|it| it.1.trim());
        inner.filter(|it| it.contains('@')).unwrap_or(text).to_owned()
    }

    /// The value of a parameter, which is empty if the request does not have it.
    pub(crate) fn text(&self, name: &str) -> String {
        self.parameters.get(name).to_owned()
    }
}
