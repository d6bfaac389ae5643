//! Tests of how visitors are identified.

use convoy_admin::web::Client;
use convoy_proto::objects::{ApiKey, Scope};
use convoy_state::meta::directory::token_hash;

use super::*;

pub(crate) fn connection(address: &str, role: Option<Role>) -> ConsoleConnection {
    let address = address.parse().unwrap();
    let client = Client { address, encrypted: false, role, has_failed_too_often: false };
    ConsoleConnection {
        client,
        host_name: "mta.example".to_owned(),
        is_rebinding_safe: true,
        idle_time: None,
    }
}

/// Stores a key whose token is its name.
pub(crate) fn add_key(access: &Access, name: &str, scope: Scope, revoked: bool) {
    let key =
        ApiKey { name: name.into(), scopes: vec![scope.into()], revoked, ..ApiKey::default() };
    access.directory.insert(key, token_hash(name.as_bytes()));
}

fn logged_in(access: &Access, name: &str, scope: Scope) -> HeaderMap {
    add_key(access, name, scope, false);
    let id = access.sessions.open(name, Timestamp::now());
    let cookie = session_cookie(&connection("::1", None));
    HeaderMap::from_iter([(
        COOKIE,
        format!("convoy_session_other=b; {cookie}={id}").parse().unwrap(),
    )])
}

#[test]
fn a_session_has_the_role_of_its_key_until_the_key_is_revoked() {
    let access = Access::new(Directory::default());
    let (cookie, local) = (logged_in(&access, "ann", Scope::Operator), connection("::1", None));
    let visitor = access.identify(&cookie, &local, Idle::default()).unwrap();
    assert_eq!((visitor.name.as_str(), visitor.role), ("API key ann", Role::Operator));
    add_key(&access, "ann", Scope::Operator, true);
    assert_eq!(access.identify(&cookie, &local, Idle::default()).err(), Some(Login::SessionEnded));
}

#[test]
fn a_session_is_ignored_where_tokens_are_refused() {
    let access = Access::new(Directory::default());
    let cookie = logged_in(&access, "ann", Scope::Admin);
    let mut remote = connection("192.0.2.1", Some(Role::Monitor));
    assert_eq!(access.identify(&cookie, &remote, Idle::default()).unwrap().role, Role::Monitor);
    remote.client.encrypted = true;
    assert_eq!(access.identify(&cookie, &remote, Idle::default()).unwrap().role, Role::Admin);
}

#[test]
fn dns_rebinding_yields_no_role() {
    let (access, headers) = (Access::new(Directory::default()), HeaderMap::new());
    let safe = connection("192.0.2.1", Some(Role::Operator));
    let rebound = ConsoleConnection { is_rebinding_safe: false, ..safe.clone() };
    let roles = [safe, rebound]
        .map(|it| access.identify(&headers, &it, Idle::default()).ok().map(|it| it.role));
    assert_eq!(roles, [Some(Role::Operator), None]);
}

#[test]
fn a_token_is_valid_only_for_its_holder() {
    let (access, headers) = (Access::new(Directory::default()), HeaderMap::new());
    let [one, other] = ["::1", "127.0.0.1"].map(|address| connection(address, Some(Role::Admin)));
    let token = access.identify(&headers, &one, Idle::default()).unwrap().csrf_token;
    assert!(token.matches(&access.identify(&headers, &one, Idle::default()).unwrap().csrf_token.0));
    let session = logged_in(&access, "ann", Scope::Admin);
    for foreign in [
        access.identify(&headers, &other, Idle::default()).unwrap().csrf_token,
        access.identify(&session, &one, Idle::default()).unwrap().csrf_token,
        access.login_token(&one),
        CsrfToken(String::new()),
    ] {
        assert!(!token.matches(&foreign.0));
    }
}
