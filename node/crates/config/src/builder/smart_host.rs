//! Builds a queue's settings for a smart host: the route, implicit TLS and credentials.

use super::View;
use crate::model::smart_host::{ImplicitTls, OAuth};
use crate::model::smtp_hosts::parse_smtp_hosts;
use crate::settings::{Credentials, RouteHost};

pub(super) fn implicit_tls(view: &View<'_>) -> ImplicitTls {
    match view.text("use-implicit-tls").as_deref() {
        Some("yes" | "true") => ImplicitTls::Always,
        Some("no" | "false") => ImplicitTls::Never,
        Some(_) | None => ImplicitTls::Auto,
    }
}

pub(super) fn route(view: &View<'_>) -> Vec<Vec<RouteHost>> {
    view.text("smtp-hosts").and_then(|hosts| parse_smtp_hosts(&hosts).ok()).unwrap_or_default()
}

/// The value of an `auth-…` directive, if it is meant for the queue's hosts.
///
/// It belongs to the hosts of the `smtp-hosts` line that is in its section or that the section
/// inherits. Without one, it belongs to the hosts of the section's domains; in `<domain *>`, to the
/// smart hosts if there are any.
fn for_route(view: &View<'_>, name: &str) -> Option<String> {
    let text = view.text(name)?;
    let (hosts, meant) = (route(view).concat(), route(&view.starting_at(view.rank(name))).concat());
    let is_meant = |host: &RouteHost| meant.iter().any(|it| it.target == host.target);
    let fits = match (hosts.is_empty(), meant.is_empty()) {
        (true, true) => !view.is_general(name) || view.is_direct || view.text("queue-to").is_some(),
        (true, false) => false,
        (false, true) => true,
        (false, false) => hosts.iter().all(is_meant),
    };
    fits.then_some(text)
}

pub(super) fn credentials(view: &View<'_>) -> Option<Credentials> {
    let [username, password] = ["auth-username", "auth-password"].map(|it| for_route(view, it));
    if password.is_none() && (username.is_none() || view.text("auth-password").is_some()) {
        return None;
    }
    let [username, password] = [username, password].map(Option::unwrap_or_default);
    Some(Credentials { username, password })
}

pub(super) fn oauth(view: &View<'_>) -> Option<OAuth> {
    Some(OAuth {
        token_url: for_route(view, "auth-oauth-token-url")?.parse().ok()?,
        username: view.text("auth-username").unwrap_or_default(),
        client_id: view.text("auth-oauth-client-id").unwrap_or_default(),
        client_secret: for_route(view, "auth-oauth-client-secret"),
        refresh_token: for_route(view, "auth-oauth-refresh-token"),
        scope: view.text("auth-oauth-scope"),
    })
}
