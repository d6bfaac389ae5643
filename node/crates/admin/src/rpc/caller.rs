//! Caller identity and permissions: the caller's name for logs and history, whether it is a node,
//! and whether it may see passwords or have the node read files.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use convoy_base::id::{Peer, Role};
use tonic::transport::server::UdsConnectInfo;
use tonic::{Request, Status};

/// The file that maps local user ids to names.
const USERS: &str = "/etc/passwd";

/// Set by an erasure once it goes on without its caller.
#[derive(Clone, Debug, Default)]
pub struct Accepted(pub Arc<AtomicBool>);

/// The extension of a request that an API key has made. It holds the key's name.
#[derive(Clone)]
pub(crate) struct FromKey(pub(crate) String);

/// The name of a caller with the API key `name`, for the logs.
#[must_use]
pub fn key_author(name: &str) -> String {
    format!("API key {name}")
}

/// The caller's name, from its certificate or from the local user at the other end of the Unix
/// socket.
pub(crate) async fn name<T>(request: &Request<T>) -> String {
    if let Some(peer) = request.extensions().get::<Peer>() {
        return match peer {
            Peer::Operator { name, .. } => name.clone(),
            Peer::Node(node) => node.to_string(),
        };
    }
    let socket = request.extensions().get::<UdsConnectInfo>();
    let Some(user) = socket.and_then(|info| info.peer_cred).map(|user| user.uid()) else {
        return "unknown".to_owned();
    };
    let users = tokio::fs::read_to_string(USERS).await.unwrap_or_default();
    user_name(&users, user).unwrap_or_else(|| format!("uid {user}"))
}

/// Whether the caller is another node, which is fanning out a call that it received.
pub(crate) fn is_node<T>(request: &Request<T>) -> bool {
    matches!(request.extensions().get::<Peer>(), Some(Peer::Node(_)))
}

/// Whether the caller is a tenant with its own API key.
pub(crate) fn is_tenant<T>(request: &Request<T>) -> bool {
    tenant(request).is_some()
}

/// The tenant whose API key has made the request.
pub(crate) fn tenant<T>(request: &Request<T>) -> Option<&str> {
    request.extensions().get::<FromTenant>().map(|tenant| tenant.0.as_str())
}

/// Checks that the caller may see passwords. This needs the admin role or access to the Unix
/// socket.
pub(crate) fn may_see_secrets<T>(request: &Request<T>) -> Result<(), Status> {
    if is_administrator(request) {
        return Ok(());
    }
    let text = format!("only the role {} may see passwords: leave --secrets out", Role::Admin);
    Err(Status::permission_denied(text))
}

/// Checks that the caller may have the node read a file as configuration. This needs the admin
/// role, because diagnostics quote the file, which could be the node's private key.
pub(crate) fn may_read_files<T>(request: &Request<T>) -> Result<(), Status> {
    if is_administrator(request) {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "this needs the role {}, because errors quote the content of files on the node; without \
         a file, the running configuration is checked",
        Role::Admin
    )))
}

/// Whether the caller has the admin role. Nodes and clients of the Unix socket always do.
fn is_administrator<T>(request: &Request<T>) -> bool {
    match request.extensions().get::<Peer>() {
        Some(Peer::Operator { role, .. }) => *role >= Role::Admin,
        Some(Peer::Node(_)) | None => true,
    }
}

/// Looks up a user id in text with one `NAME:PASSWORD:UID:...` line per user.
fn user_name(users: &str, id: u32) -> Option<String> {
    let id = id.to_string();
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        (fields.nth(1) == Some(id.as_str())).then(|| name.to_owned())
    })
}

/// The extension of a request that a tenant makes with its own API key.
#[derive(Clone)]
pub(crate) struct FromTenant(pub(crate) String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_id_is_resolved_to_its_name() {
        let users = "root:x:0:0::/root:/bin/sh\nbroken\nmail:x:8:8:mail\n";
        assert_eq!(user_name(users, 0).as_deref(), Some("root"));
        assert_eq!(user_name(users, 8).as_deref(), Some("mail"));
        assert_eq!(user_name(users, 80), None);
    }

    #[tokio::test]
    async fn an_operators_name_and_permissions_come_from_the_certificate() {
        let mut request = Request::new(());
        assert_eq!(name(&request).await, "unknown");
        assert!(may_see_secrets(&request).is_ok());
        for (role, may) in [(Role::Monitor, false), (Role::Operator, false), (Role::Admin, true)] {
            request.extensions_mut().insert(Peer::Operator { name: "anna".into(), role });
            assert_eq!(name(&request).await, "anna");
            assert_eq!(may_see_secrets(&request).is_ok(), may, "{role}");
            assert_eq!(may_read_files(&request).is_ok(), may, "{role}");
        }
    }
}
