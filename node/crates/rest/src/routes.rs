//! The routes, one module per subject, and the OpenAPI description that is generated from them.

#![allow(unused_qualifications, reason = "utoipa generates them for `params`")]

mod actions;
mod addresses;
mod api_keys;
mod configuration;
mod controls;
mod deferrals;
mod delays;
mod diversions;
mod dkim_keys;
mod erasures;
mod events;
mod findings;
mod history;
mod machines;
mod message_events;
mod messages;
mod objects;
mod pauses;
mod preflight;
mod queue_states;
mod queues;
mod recipients;
mod report;
mod self_service;
mod sender_domains;
mod senders;
mod shaping;
mod statistics;
mod status;
mod suppressions;
mod tables;
mod tenants;
mod transmissions;
mod users;
mod webhooks;

use convoy_admin::web::API_PREFIX;
use utoipa::OpenApi;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};

use crate::backend::Routes;
use crate::error::ErrorResponse;
use crate::operation::error_responses;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Convoy",
        version = "1",
        description = "Administration of a Convoy cluster, on the `http-mgmt-port` of any node. \
                       Mail is submitted to `/api/v1/transmissions`, which has its own listener."
    ),
    security(("api_key" = [])),
    components(schemas(ErrorResponse))
)]
struct Outline;

/// All routes with their description.
pub(crate) fn all() -> Routes {
    let mut outline = Outline::openapi();
    let components = outline.components.get_or_insert_default();
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    components.add_security_scheme("api_key", bearer);
    components.responses.extend(error_responses());
    let subjects = [
        tenants::routes(),
        users::routes(),
        senders::routes(),
        api_keys::routes(),
        dkim_keys::routes(),
        suppressions::routes(),
        webhooks::routes(),
        configuration::routes(),
        status::routes(),
        machines::routes(),
        findings::routes(),
        addresses::routes(),
        queues::routes(),
        queue_states::routes(),
        deferrals::routes(),
        controls::routes(),
        diversions::routes(),
        shaping::routes(),
        pauses::routes(),
        actions::routes(),
        events::routes(),
        message_events::routes(),
        recipients::routes(),
        messages::routes(),
        history::routes(),
        statistics::routes(),
        report::routes(),
        self_service::routes(),
        sender_domains::routes(),
        erasures::routes(),
        transmissions::routes(),
        preflight::routes(),
    ];
    let routes = subjects.into_iter().fold(Routes::default(), Routes::merge);
    Routes::with_openapi(outline).nest(API_PREFIX, routes)
}

/// The OpenAPI description of the REST API.
#[must_use]
pub fn description() -> utoipa::openapi::OpenApi {
    all().into_openapi()
}
