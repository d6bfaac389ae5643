//! Logging in with the token of an API key, and logging out. The listener logs and counts the
//! failures, which it recognises by the statuses 401 and 429.

use askama::Template;
use convoy_admin::access::role_of_key;
use convoy_admin::web::{ConsoleConnection, ProxyUser};
use convoy_base::clock::Timestamp;
use hyper::header::{HeaderValue, SET_COOKIE};
use hyper::{Method, StatusCode};
use tracing::info;

use crate::access::{Access, session_cookie};
use crate::context::Context;
use crate::parameters::{Parameters, Visit};
use crate::response::{self, Response};
use crate::sessions::MAX_AGE;
use crate::{assets, links};

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    /// Without it the page has no form, so that no token is sent in plaintext.
    may_send_tokens: bool,
    /// Whether the address would have a role under the node's own name.
    is_foreign: bool,
    has_ended: bool,
    /// Whether the address has a role without a login.
    has_role: bool,
    csrf: String,
    next: &'a str,
    problem: &'a str,
}

pub(crate) fn answer(access: &Access, Visit { head, connection, parameters }: &Visit) -> Response {
    if head.extensions.get::<ProxyUser>().is_some() {
        return response::redirect(links::local(parameters.get("next")));
    } else if head.method == Method::POST {
        return submit(access, connection, parameters);
    }
    let page = page(access, connection, parameters, (StatusCode::OK, ""));
    // Without the old cookie, the role of the address applies again.
    if parameters.get("ended").is_empty() { page } else { with_cookie(page, connection, "", 0) }
}

fn page(
    access: &Access,
    connection: &ConsoleConnection,
    parameters: &Parameters,
    (status, problem): (StatusCode, &str),
) -> Response {
    let page = LoginPage {
        may_send_tokens: connection.client.may_send_tokens(),
        is_foreign: connection.client.role.is_some() && !connection.is_rebinding_safe,
        has_ended: !parameters.get("ended").is_empty(),
        has_role: access.by_address(connection).is_some(),
        csrf: access.login_token(connection).0,
        next: links::local(parameters.get("next")),
        problem,
    };
    response::with_status(status, response::html(&page))
}

fn submit(access: &Access, connection: &ConsoleConnection, form: &Parameters) -> Response {
    let refuse = |status, problem| page(access, connection, form, (status, problem));
    let (client, token, now) = (connection.client, form.get("token"), Timestamp::now());
    if !client.may_send_tokens() || !access.login_token(connection).matches(form.get("csrf")) {
        return refuse(StatusCode::FORBIDDEN, "The form has expired. Try again.");
    }
    let Some(key) = access.directory.authenticate(token.as_bytes(), now) else {
        if client.has_failed_too_often {
            return refuse(StatusCode::TOO_MANY_REQUESTS, "Too many invalid API keys.");
        }
        let text = "The API key is unknown, revoked or expired.";
        let mut refusal = refuse(StatusCode::UNAUTHORIZED, text);
        if let Some(lapsed) = access.directory.lapsed_key(token.as_bytes(), now) {
            refusal.extensions_mut().insert(lapsed);
        }
        return refusal;
    };
    if role_of_key(&key.value).is_none() {
        let text = "The console needs an API key with the scope monitor, operator or admin.";
        return refuse(StatusCode::FORBIDDEN, text);
    }
    info!("console: {} logged in with API key {}", client.address, key.value.name);
    let id = access.sessions.open(token, now);
    with_cookie(
        response::redirect(links::local(form.get("next"))),
        connection,
        &id,
        MAX_AGE.as_secs(),
    )
}

pub(crate) fn log_out(context: &Context) -> Response {
    if let Some(id) = &context.visitor.session {
        context.shared.access.sessions.close(id);
    }
    with_cookie(response::redirect(links::HOME), &context.connection, "", 0)
}

fn with_cookie(
    mut response: Response,
    connection: &ConsoleConnection,
    id: &str,
    max_age_s: u64,
) -> Response {
    let name = session_cookie(connection);
    let secure = if connection.client.encrypted { "; Secure" } else { "" };
    let cookie =
        format!("{name}={id}; Path=/console; Max-Age={max_age_s}; HttpOnly; SameSite=Lax{secure}");
    let cookie = HeaderValue::from_str(&cookie).expect("a session id is hexadecimal");
    response.headers_mut().insert(SET_COOKIE, cookie);
    response
}

#[cfg(test)]
mod tests {
    use convoy_admin::web::Client;
    use convoy_proto::objects::Scope;
    use convoy_state::meta::directory::{Directory, LapsedKey};

    use super::*;
    use crate::access::tests::{add_key, connection};

    fn log_in(token: &str, change: fn(&mut Client)) -> Response {
        let access = Access::new(Directory::default());
        add_key(&access, "valid", Scope::Monitor, false);
        add_key(&access, "revoked", Scope::Monitor, true);
        add_key(&access, "sender", Scope::Send, false);
        let mut connection = connection("192.0.2.1", None);
        connection.client.encrypted = true;
        change(&mut connection.client);
        let form = format!("token={token}&csrf={}", access.login_token(&connection).0);
        submit(&access, &connection, &Parameters::parse(form.as_bytes()).unwrap())
    }

    #[test]
    fn only_a_valid_key_with_a_role_opens_a_session() {
        let plain = |client: &mut Client| client.encrypted = false;
        let locked = |client: &mut Client| client.has_failed_too_often = true;
        for (response, status) in [
            (log_in("valid", |_| {}), 303),
            (log_in("valid", locked), 303),
            (log_in("valid", plain), 403),
            (log_in("sender", |_| {}), 403),
            (log_in("wrong", |_| {}), 401),
            (log_in("wrong", locked), 429),
        ] {
            assert_eq!(response.status(), status);
            assert_eq!(response.headers().contains_key(SET_COOKIE), status == 303);
        }
    }

    #[test]
    fn a_revoked_key_is_named_for_the_log() {
        assert_eq!(
            log_in("revoked", |_| {}).extensions().get::<LapsedKey>().unwrap().name,
            "revoked"
        );
    }

    #[test]
    fn the_cookie_is_secure_over_tls() {
        let response = log_in("valid", |_| {});
        let cookie = response.headers()[SET_COOKIE].to_str().unwrap();
        assert!(cookie.ends_with("; HttpOnly; SameSite=Lax; Secure"), "{cookie}");
    }
}
