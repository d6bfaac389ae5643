//! Authorisation layer: checks the caller's permission before a call reaches its service.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use convoy_base::counters::count_peer_call;
use convoy_base::id::{Peer, Role};
use futures_util::future::Either;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tower::{Layer, Service};
use tracing::{info, warn};

use super::accept::Caller;

/// The permission that a call requires. Nodes may make all calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAccess {
    /// Any connected client, including a node that wants to join.
    Nothing,
    /// Operators with this role or a higher one.
    Role(Role),
    /// Nodes only.
    Node,
}

/// Returns the permission required for a gRPC path, such as `/convoy.admin.v1.Admin/Status`.
pub type AccessPolicy = fn(path: &str) -> RequiredAccess;

/// A Tower layer that rejects unauthorised calls. Services find the authenticated [`Peer`] in the
/// request's extensions.
#[derive(Clone, Copy)]
pub struct AuthorizeLayer(pub AccessPolicy);

impl<S> Layer<S> for AuthorizeLayer {
    type Service = Authorized<S>;

    fn layer(&self, inner: S) -> Authorized<S> {
        Authorized { policy: self.0, on_refusal: None, inner }
    }
}

/// Gets the name of an operator, and the gRPC path for which its role is too low.
pub type OnRefusal = Arc<dyn Fn(&str, &str) + Send + Sync>;

/// An [`AuthorizeLayer`] that also reports the refusals for lack of a role.
#[derive(Clone)]
pub struct ReportingLayer(pub AuthorizeLayer, pub OnRefusal);

impl<S> Layer<S> for ReportingLayer {
    type Service = Authorized<S>;

    fn layer(&self, inner: S) -> Authorized<S> {
        Authorized { on_refusal: Some(Arc::clone(&self.1)), ..self.0.layer(inner) }
    }
}

/// A service wrapped in the authorisation layer.
#[derive(Clone)]
pub struct Authorized<S> {
    policy: AccessPolicy,
    on_refusal: Option<OnRefusal>,
    inner: S,
}

type CallResult = Result<http::Response<Body>, Infallible>;

impl<S> Service<http::Request<Body>> for Authorized<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<CallResult>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let caller = request.extensions().get::<Caller>().cloned();
        if let Err(status) = authorize((self.policy)(path), caller.as_ref()) {
            let caller_name = match &caller {
                Some(Caller::Known(peer)) => Some(peer.to_string()),
                Some(Caller::Stranger(from)) => {
                    Some(format!("an unauthenticated client at {from}"))
                }
                // A removed node retries constantly, and was already logged when it connected.
                Some(Caller::Removed(_)) => None,
                None => Some("nobody".to_owned()),
            };
            if let Some(caller_name) = caller_name {
                warn!("call of {path} by {caller_name} refused: {}", status.message());
            }
            if let (Some(report), Some(Caller::Known(Peer::Operator { name, .. }))) =
                (&self.on_refusal, &caller)
                && matches!((self.policy)(path), RequiredAccess::Role(_))
            {
                report(name.as_str(), path);
            }
            return Either::Right(ready(Ok(status.into_http())));
        }
        if let Some(Caller::Known(peer)) = caller {
            let changes =
                matches!((self.policy)(path), RequiredAccess::Role(Role::Operator | Role::Admin));
            if changes && matches!(peer, Peer::Operator { .. }) {
                info!("call of {path} by {peer}");
            }
            if matches!(peer, Peer::Node(_)) {
                count_peer_call(path.rsplit_once('.').map_or(path, |(_package, call)| call));
            }
            request.extensions_mut().insert(peer);
        }
        Either::Left(self.inner.call(request))
    }
}

fn authorize(need: RequiredAccess, caller: Option<&Caller>) -> Result<(), Status> {
    match (need, caller) {
        (_, None) => Err(Status::unauthenticated("the caller cannot be identified")),
        (_, Some(Caller::Removed(node))) => Err(Status::permission_denied(format!(
            "{node} was removed from the cluster: stop it and empty its spool; after that it can \
             join as a new node"
        ))),
        (RequiredAccess::Nothing, Some(_)) | (_, Some(Caller::Known(Peer::Node(_)))) => Ok(()),
        (_, Some(Caller::Stranger(_))) => Err(Status::unauthenticated(
            "this call requires a certificate issued by the cluster's CA",
        )),
        (RequiredAccess::Node, Some(Caller::Known(Peer::Operator { .. }))) => {
            Err(Status::permission_denied("only cluster nodes may make this call"))
        }
        (RequiredAccess::Role(needed), Some(Caller::Known(Peer::Operator { role, .. }))) => {
            if *role >= needed {
                return Ok(());
            }
            Err(Status::permission_denied(format!(
                "this needs the role {needed}; your credentials have the role {role}"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::NodeId;

    use super::*;

    #[test]
    fn each_caller_is_authorised_according_to_its_role() {
        let node = Caller::Known(Peer::Node(NodeId(2)));
        let operator = |role| Caller::Known(Peer::Operator { name: "anna".to_owned(), role });
        let (monitor, admin) = (operator(Role::Monitor), operator(Role::Admin));
        let joining = Caller::Stranger("192.0.2.1:9".parse().unwrap());
        let removed = Caller::Removed(NodeId(2));
        let table = [
            (RequiredAccess::Nothing, [true, true, true, true]),
            (RequiredAccess::Role(Role::Monitor), [true, true, true, false]),
            (RequiredAccess::Role(Role::Operator), [true, false, true, false]),
            (RequiredAccess::Role(Role::Admin), [true, false, true, false]),
            (RequiredAccess::Node, [true, false, false, false]),
        ];
        for (need, allowed) in table {
            let callers = [&node, &monitor, &admin, &joining];
            let judged = callers.map(|caller| authorize(need, Some(caller)).is_ok());
            assert_eq!(judged, allowed, "{need:?}");
            assert!(authorize(need, None).is_err());
            let refusal = authorize(need, Some(&removed)).unwrap_err();
            assert!(refusal.message().starts_with("n2 was removed"), "{refusal}");
        }
    }
}
