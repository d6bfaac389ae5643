//! Tests of the API with test doubles behind it.

mod access;
mod fakes;
mod message_events;
mod protocol;
mod reading;
mod reference;
mod routes;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request};
use convoy_admin::calls::Services;
use convoy_admin::web::Client;
use convoy_proto::objects::{ApiKey, Revision, Scope, Tenant};
use convoy_state::meta::directory::{Directory, token_hash};
use http_body_util::BodyExt as _;
use serde_json::Value;

use self::fakes::{Call, Fake};
use crate::Api;
use crate::timeouts::Timeouts;

const LOCAL: Client = Client {
    address: IpAddr::V4(Ipv4Addr::LOCALHOST),
    encrypted: false,
    role: None,
    has_failed_too_often: false,
};

/// When the tenant `acme` was created.
const ACME_CREATED_MS: u64 = 77;

struct Site {
    api: Arc<Api>,
    fake: Arc<Fake>,
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Reply {
    /// The status and the code of an error.
    fn error(&self) -> (u16, &str) {
        assert!(self.body["error"]["message"].is_string(), "{} {}", self.status, self.body);
        assert_eq!(self.headers["content-type"], "application/json");
        (self.status, self.body["error"]["code"].as_str().unwrap())
    }
}

/// The API keys. The name of each is also its token.
fn keys() -> Vec<ApiKey> {
    let key = |name: &str, scopes: &[Scope]| ApiKey {
        name: name.into(),
        scopes: scopes.iter().map(|scope| (*scope).into()).collect(),
        ..ApiKey::default()
    };
    let scoped = |name: &str, tenant: &str, scope: Scope| ApiKey {
        tenant: tenant.into(),
        scopes: vec![scope.into()],
        ..key(name, &[])
    };
    vec![
        scoped("dkim", "", Scope::Dkim),
        scoped("acme-dkim", "acme", Scope::Dkim),
        scoped("read", "", Scope::Read),
        scoped("webhooks", "", Scope::Webhooks),
        scoped("control", "", Scope::Control),
        scoped("acme-control", "acme", Scope::Control),
        scoped("acme-read", "acme", Scope::Read),
        scoped("acme-webhooks", "acme", Scope::Webhooks),
        key("send", &[Scope::Send]),
        key("suppress", &[Scope::Suppress]),
        key("monitor", &[Scope::Monitor]),
        key("operator", &[Scope::Monitor, Scope::Operator]),
        key("admin", &[Scope::Admin]),
        ApiKey { tenant: "acme".into(), ..key("acme", &[Scope::Suppress, Scope::Admin]) },
        ApiKey { revoked: true, ..key("revoked", &[Scope::Admin]) },
        ApiKey { expires_at: Some(1), ..key("expired", &[Scope::Admin]) },
    ]
}

/// A request from a line such as `POST /tenants {"name": "acme"}`.
fn request(line: &str, headers: &[(&str, &str)]) -> Request<Body> {
    let mut words = line.splitn(3, ' ');
    let request = Request::builder().method(words.next().unwrap());
    let mut request = request.uri(format!("/api/v1{}", words.next().unwrap()));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Body::from(words.next().unwrap_or_default().to_owned())).unwrap()
}

impl Site {
    fn new() -> Self {
        Self::with_timeouts(Timeouts::DEFAULT)
    }

    fn impatient() -> Self {
        let short = Duration::from_millis(100);
        Self::with_timeouts(Timeouts { body: short, permit: short, scan: short })
    }

    fn with_timeouts(timeouts: Timeouts) -> Self {
        let (fake, directory) = (Arc::new(Fake::default()), Directory::default());
        for key in keys() {
            let hash = token_hash(key.name.as_bytes());
            directory.insert(key, hash);
        }
        let revision = Some(Revision { created_at: ACME_CREATED_MS, ..Revision::default() });
        directory.insert(Tenant { name: "acme".into(), revision, ..Tenant::default() }, "");
        let services = Services {
            tenants: fake.clone(),
            credentials: fake.clone(),
            signing_keys: fake.clone(),
            suppression_entries: fake.clone(),
            suppressions: fake.clone(),
            webhooks: fake.clone(),
            notifications: fake.clone(),
            warm_ups: fake.clone(),
            backups: fake.clone(),
            admin: fake.clone(),
            machines: fake.clone(),
            addresses: fake.clone(),
            controllers: fake.clone(),
            deferrals: fake.clone(),
            erasures: fake.clone(),
            events: fake.clone(),
            jobs: fake.clone(),
            queue_states: fake.clone(),
            lookups: fake.clone(),
            senders: fake.clone(),
        };
        Self { api: Arc::new(Api::with_timeouts(Arc::new(services), directory, timeouts)), fake }
    }

    async fn respond(
        &self,
        mut request: Request<Body>,
        client: Client,
    ) -> axum::response::Response {
        request.extensions_mut().insert(client);
        tower::ServiceExt::oneshot(self.api.routes(), request).await.unwrap()
    }

    async fn send(&self, request: Request<Body>, client: Client) -> Reply {
        let (head, body) = self.respond(request, client).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let body = serde_json::from_slice(&body).unwrap_or_default();
        Reply { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn ask_with(&self, token: &str, line: &str, headers: &[(&str, &str)]) -> Reply {
        let bearer = format!("Bearer {token}");
        let usual = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        self.send(request(line, &[&usual[..], headers].concat()), LOCAL).await
    }

    async fn ask(&self, token: &str, line: &str) -> Reply {
        self.ask_with(token, line, &[]).await
    }

    /// Takes the call that the last request made, if any.
    fn call(&self) -> Option<Call> {
        let mut calls = self.fake.calls.lock().unwrap();
        assert!(calls.len() <= 1);
        calls.pop()
    }
}

#[test]
fn openapi_reference_is_current() {
    let json = crate::description().to_pretty_json().unwrap();
    convoy_base::testing::reference::check("openapi.json", &json);
}
