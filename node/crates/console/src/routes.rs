//! The router of the paths below `/console`.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::routing::{any, get, post};
use convoy_admin::calls::Services;
use convoy_state::meta::directory::Directory;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use tokio::sync::Semaphore;

use crate::access::Access;
use crate::context::{Context, Shared};
use crate::notice::Results;
use crate::pages::{
    action_log, addresses, certificates, configuration, confirm, credentials, findings, health,
    jobs, message, messages, nodes, overview, pauses, providers, queue, queues, reports, senders,
    sources, suppression, tenants, tls, webhooks,
};
use crate::response::{self, Response};
use crate::{actions, assets, links, login};

/// The maximum number of pages that scan the store concurrently.
const MAX_SCANS: usize = 2;
/// The maximum number of actions that run concurrently.
const MAX_ACTIONS: usize = 4;

type Page = fn(&Context) -> BoxFuture<'_, Response>;

const PAGES: &[(&str, Page)] = &[
    ("", |it| overview::page(it).boxed()),
    ("health", |it| health::fragment(it).boxed()),
    ("findings", |it| findings::page(it).boxed()),
    ("providers", |it| providers::page(it).boxed()),
    ("queues", |it| queues::page(it).boxed()),
    ("queue", |it| queue::page(it).boxed()),
    ("jobs", |it| jobs::page(it).boxed()),
    ("messages", |it| messages::page(it).boxed()),
    ("message", |it| message::page(it).boxed()),
    ("reports", |it| reports::page(it).boxed()),
    ("sources", |it| sources::page(it).boxed()),
    ("senders", |it| senders::page(it).boxed()),
    ("credentials", |it| credentials::page(it).boxed()),
    ("nodes", |it| nodes::page(it).boxed()),
    ("tenants", |it| tenants::page(it).boxed()),
    ("suppression", |it| suppression::page(it).boxed()),
    ("webhooks", |it| webhooks::page(it).boxed()),
    ("pauses", |it| pauses::page(it).boxed()),
    ("addresses", |it| addresses::page(it).boxed()),
    ("tls", |it| tls::page(it).boxed()),
    ("certificates", |it| certificates::page(it).boxed()),
    ("configuration", |it| configuration::page(it).boxed()),
    ("actions", |it| action_log::page(it).boxed()),
    ("delete", |it| confirm::deletion(it).boxed()),
    ("delete-job", |it| confirm::job_deletion(it).boxed()),
    ("delete-user-mail", |it| confirm::user_deletion(it).boxed()),
    ("delete-key-mail", |it| confirm::key_deletion(it).boxed()),
    ("revoke-user", |it| confirm::user_revocation(it).boxed()),
    ("revoke-key", |it| confirm::key_revocation(it).boxed()),
    ("confirm-hold", |it| confirm::hold(it).boxed()),
    ("suspend", |it| confirm::suspension(it).boxed()),
    ("unsuppress", |it| confirm::removal(it).boxed()),
];

/// The console on top of `services`, for the API keys in `directory`. Each request needs a
/// [`ConsoleConnection`](convoy_admin::web::ConsoleConnection) among its extensions.
pub fn routes(services: Arc<Services>, directory: Directory) -> Router {
    let at = |path: &str| format!("{}{path}", links::HOME);
    let log_in = async |shared: State<Arc<Shared>>, visit| login::answer(&shared.access, &visit);
    let unknown = async |_: Context| {
        response::refusal(StatusCode::NOT_FOUND, "The console has no such page.")
    };
    let mut router = Router::new()
        .route("/console", any(async || response::redirect(links::HOME)))
        .route(&at("login"), get(log_in).post(log_in))
        .route(&at("logout"), post(async |context| login::log_out(&context)))
        .route(&at("message"), post(show_subject))
        .route(&at("{*path}"), any(unknown));
    for &(path, page) in PAGES {
        router = router.route(&at(path), get(move |context| show(page, context)));
    }
    for &(path, action) in actions::ALL {
        let run =
            async move |context: Context| context.marker(true)(actions::run(action, context).await);
        router = router.route(&at(path), post(run));
    }
    for (path, media_type, text) in assets::ALL {
        router = router.route(&at(path), get(async move || response::asset(media_type, text)));
    }
    router.with_state(Arc::new(Shared {
        services,
        access: Access::new(directory),
        results: Results::default(),
        scan_permits: Semaphore::new(MAX_SCANS),
        action_permits: Arc::new(Semaphore::new(MAX_ACTIONS)),
    }))
}

async fn show(page: Page, context: Context) -> Response {
    let page = context.marker(false)(page(&context).await);
    match context.permissions.denied_all() {
        true => response::with_status(StatusCode::FORBIDDEN, page),
        false => page,
    }
}

async fn show_subject(context: Context) -> Response {
    context.marker(true)(message::page_with_subject(context).boxed().await)
}
