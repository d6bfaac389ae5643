//! Maps the paths below `/console/` to pages and actions.

use futures_util::FutureExt as _;
use hyper::StatusCode;

use crate::context::Context;
use crate::pages::{
    action_log, addresses, certificates, configuration, confirm, credentials, findings, health,
    jobs, message, messages, nodes, overview, pauses, providers, queue, queues, reports, senders,
    sources, suppression, tenants, tls, webhooks,
};
use crate::response::{self, Response};
use crate::{actions, login};

pub(crate) async fn get(path: &str, context: &Context) -> Response {
    let page = match path {
        "" => overview::page(context).boxed(),
        "health" => health::fragment(context).boxed(),
        "findings" => findings::page(context).boxed(),
        "providers" => providers::page(context).boxed(),
        "queues" => queues::page(context).boxed(),
        "queue" => queue::page(context).boxed(),
        "jobs" => jobs::page(context).boxed(),
        "messages" => messages::page(context).boxed(),
        "message" => message::page(context).boxed(),
        "reports" => reports::page(context).boxed(),
        "sources" => sources::page(context).boxed(),
        "senders" => senders::page(context).boxed(),
        "credentials" => credentials::page(context).boxed(),
        "nodes" => nodes::page(context).boxed(),
        "tenants" => tenants::page(context).boxed(),
        "suppression" => suppression::page(context).boxed(),
        "webhooks" => webhooks::page(context).boxed(),
        "pauses" => pauses::page(context).boxed(),
        "addresses" => addresses::page(context).boxed(),
        "tls" => tls::page(context).boxed(),
        "certificates" => certificates::page(context).boxed(),
        "configuration" => configuration::page(context).boxed(),
        "actions" => action_log::page(context).boxed(),
        "delete" => confirm::deletion(context).boxed(),
        "delete-job" => confirm::job_deletion(context).boxed(),
        "delete-user-mail" => confirm::user_deletion(context).boxed(),
        "revoke-key" => confirm::key_revocation(context).boxed(),
        "suspend" => confirm::suspension(context).boxed(),
        "unsuppress" => confirm::removal(context).boxed(),
        _ => return not_found(),
    };
    let page = page.await;
    match context.permissions.denied_all() {
        true => response::with_status(StatusCode::FORBIDDEN, page),
        false => page,
    }
}

pub(crate) async fn post(path: &str, context: Context) -> Response {
    match path {
        "logout" => login::log_out(&context),
        "message" => message::page_with_subject(context).boxed().await,
        _ => match actions::find(path) {
            Some(action) => actions::run(action, context).await,
            None => not_found(),
        },
    }
}

fn not_found() -> Response {
    response::refusal(StatusCode::NOT_FOUND, "The console has no such page.")
}
