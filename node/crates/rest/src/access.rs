//! Authentication by API key or by a proxy, and what a caller may do.
//!
//! An address alone never gives access to a call. A browser does not add a bearer token to a
//! request that another site causes, but it does add a proxy's cookie. The user of a proxy can
//! therefore change something only by a request that no other site can send without a preflight.

use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, Method};
use convoy_admin::access::role_of_key;
use convoy_admin::calls::{Call, Cost, Services, SuppressionEntries, Suppressions};
use convoy_admin::client;
use convoy_admin::web::{Client, ProxyUser, Refused};
use convoy_base::clock::Timestamp;
use convoy_base::id::Role;
use convoy_proto::objects::{ApiKey, Scope as KeyScope, Tenant};
use convoy_state::meta::directory::{Directory, LapsedKey};

use crate::error::{ErrorCode, Result};
use crate::values::Text;

/// A scope that stands in for the role of a call on some routes. A tenant's key can have it, so
/// each such route must confine its caller to [`Caller::tenant`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum TenantScope {
    Dkim,
    Suppress,
    Read,
    Webhooks,
    Control,
}

impl TenantScope {
    const fn stored(self) -> KeyScope {
        match self {
            Self::Dkim => KeyScope::Dkim,
            Self::Suppress => KeyScope::Suppress,
            Self::Read => KeyScope::Read,
            Self::Webhooks => KeyScope::Webhooks,
            Self::Control => KeyScope::Control,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Dkim => "dkim",
            Self::Suppress => "suppress",
            Self::Read => "read",
            Self::Webhooks => "webhooks",
            Self::Control => "control",
        }
    }
}

/// What a call requires of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    role: Role,
    /// The scope that can stand in for the role.
    scope: Option<TenantScope>,
    pub(crate) cost: Option<Cost>,
}

impl Requirement {
    /// The requirement of a gRPC call.
    pub(crate) fn of<Q, R>(call: &Call<Q, R>) -> Self {
        let is_for_lists = [Suppressions::NAME, SuppressionEntries::NAME].contains(&call.service);
        let scope = is_for_lists.then_some(TenantScope::Suppress);
        Self { role: call.role, scope, cost: (call.cost)() }
    }

    /// The same requirement, which `scope` meets too.
    pub(crate) const fn or(self, scope: TenantScope) -> Self {
        Self { scope: Some(scope), ..self }
    }

    /// The scopes that meet the requirement, as a phrase.
    pub(crate) fn scopes(self) -> String {
        let roles = match self.role {
            Role::Monitor => "`monitor`, `operator` or `admin`",
            Role::Operator => "`operator` or `admin`",
            Role::Admin => "`admin`",
        };
        match self.scope {
            Some(scope) if self.role == Role::Admin => format!("`{}` or {roles}", scope.name()),
            Some(scope) => format!("`{}`, {roles}", scope.name()),
            None => roles.to_owned(),
        }
    }
}

/// The valid API key of a request.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    key: ApiKey,
    /// See [`Caller::created_ms`].
    created_ms: u64,
}

impl Key {
    /// Finds the key whose token the request carries. The listener logs a failure.
    pub(crate) fn authenticate(
        directory: &Directory,
        headers: &HeaderMap,
        client: Client,
    ) -> Result<Self> {
        let address = client.address;
        if !client.may_send_tokens() {
            return Err(ErrorCode::TlsRequired.because(format!(
                "use HTTPS: plaintext is accepted only from loopback and from addresses with the \
                 http-access level admin, not from {address}"
            )));
        }
        let Some(header) = headers.get(AUTHORIZATION) else {
            let text = "send an API key in the header `Authorization: Bearer TOKEN`";
            return Err(ErrorCode::Unauthenticated.because(text));
        };
        let token = header.to_str().ok().and_then(bearer_token);
        let entry = token.and_then(|t| directory.authenticate(t.as_bytes(), Timestamp::now()));
        entry.map(|entry| Self::new(directory, entry.value.clone())).ok_or_else(|| {
            if client.has_failed_too_often {
                return ErrorCode::TooManyFailures.because("too many invalid API keys");
            }
            ErrorCode::Unauthenticated.because(match token {
                Some(_) => "the API key is unknown, revoked or expired",
                None => "the Authorization header must have the form `Bearer TOKEN`",
            })
        })
    }

    pub(crate) fn new(directory: &Directory, key: ApiKey) -> Self {
        let revision = directory.get::<Tenant>(&key.tenant).and_then(|it| it.value.revision);
        Self { key, created_ms: revision.map_or(0, |revision| revision.created_at) }
    }

    fn author(&self) -> String {
        client::key_author(&self.key.name)
    }

    /// Checks that the key may make a call.
    fn authorise(&self, needed: Requirement) -> Result<Grant> {
        let key = &self.key;
        let tenant = Some(key.tenant.clone()).filter(|tenant| !tenant.is_empty());
        let role = role_of_key(key);
        let has_scope = needed.scope.is_some_and(|scope| scope.stored().is_held_by(key));
        let role = role.filter(|role| *role >= needed.role).or(has_scope.then_some(needed.role));
        let role = role.ok_or_else(|| {
            let text = format!("this needs an API key with the scope {}", needed.scopes());
            ErrorCode::PermissionDenied.because(text)
        })?;
        let (name, key) = (self.author(), Some(key.name.clone()));
        Ok(Grant { name, key, role, has_scope, tenant, created_ms: self.created_ms })
    }
}

/// Who has sent a request.
#[derive(Clone, Debug)]
pub(crate) enum Identity {
    Key(Box<Key>),
    User(ProxyUser),
}

impl Identity {
    /// The user of a proxy, unless another web site may have caused the request.
    pub(crate) fn of_user(user: ProxyUser, method: &Method, headers: &HeaderMap) -> Result<Self> {
        let site = headers.get("sec-fetch-site");
        if site.is_some_and(|site| site == "cross-site" || site == "same-site") {
            return Err(ErrorCode::PermissionDenied.because("another web site sent this request"));
        }
        let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
        let is_json = kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"));
        if *method == Method::POST && !is_json {
            return Err(ErrorCode::PermissionDenied.because(
                "behind an authenticating proxy, every POST needs `Content-Type: application/json`",
            ));
        }
        Ok(Self::User(user))
    }

    /// The caller, as the access log records it with a refusal.
    pub(crate) fn refused(&self) -> Refused {
        match self {
            Self::Key(key) => Refused { author: key.author(), tenant: key.key.tenant.clone() },
            Self::User(user) => Refused { author: user.author.clone(), tenant: String::new() },
        }
    }

    /// Checks that the caller may make a call.
    pub(crate) fn authorise(&self, needed: Requirement) -> Result<Grant> {
        match self {
            Self::Key(key) => key.authorise(needed),
            Self::User(ProxyUser { role, .. }) if *role < needed.role => {
                let needed = needed.role;
                let text = format!("this needs the role {needed}, and you have the role {role}");
                Err(ErrorCode::PermissionDenied.because(text))
            }
            Self::User(ProxyUser { author, role }) => Ok(Grant {
                name: author.clone(),
                key: None,
                role: *role,
                has_scope: false,
                tenant: None,
                created_ms: 0,
            }),
        }
    }
}

/// A caller that may make the call of the matched route.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) name: String,
    key: Option<String>,
    role: Role,
    /// Whether the key has the route's [`TenantScope`].
    has_scope: bool,
    pub(crate) tenant: Option<String>,
    created_ms: u64,
}

/// The client of a request, with which its route calls the services.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) name: String,
    /// The tenant to which the caller is confined.
    pub(crate) tenant: Option<String>,
    /// When that tenant was created; 0 without one. Earlier mail is that of a deleted tenant which
    /// had the same name.
    pub(crate) created_ms: u64,
    pub(crate) client: client::Client,
}

impl Caller {
    pub(crate) fn new(grant: Grant, services: Arc<Services>) -> Self {
        let Grant { name, key, role, has_scope, tenant, created_ms } = grant;
        let client = client::Client::new(services, name.clone(), role).seeing_recipients(has_scope);
        Self { client: client.with_key(key).of_tenant(tenant.as_deref()), name, tenant, created_ms }
    }

    /// See [`client::Client::noting`].
    pub(crate) fn noting(self, accepted: client::Accepted) -> Self {
        Self { client: self.client.noting(accepted), ..self }
    }

    /// See [`client::Client::in_role`].
    pub(crate) fn in_role(self, role: Role) -> Self {
        Self { client: self.client.in_role(role), ..self }
    }

    /// The tenant that a request is about: the caller's own, or else the one that it names. The
    /// refusal of another tenant does not depend on whether that tenant exists.
    pub(crate) fn tenant_for(&self, named: Option<Text>) -> Result<Option<String>> {
        match (&self.tenant, named) {
            (Some(own), Some(Text(named))) if *own != named => Err(ErrorCode::PermissionDenied
                .because(format!("this API key is confined to the tenant {own:?}"))),
            (Some(own), _) => Ok(Some(own.clone())),
            (None, named) => Ok(named.map(|named| named.0)),
        }
    }

    /// Makes a gRPC call in process.
    pub(crate) async fn call<Q, R>(&self, call: Call<Q, R>, message: Q) -> Result<R> {
        Ok(self.client.call(call, message).await?)
    }
}

/// The revoked or expired key whose token a request carries.
pub(crate) fn lapsed_key(directory: &Directory, headers: &HeaderMap) -> Option<LapsedKey> {
    let token = bearer_token(headers.get(AUTHORIZATION)?.to_str().ok()?)?;
    directory.lapsed_key(token.as_bytes(), Timestamp::now())
}

fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
