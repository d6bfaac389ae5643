//! Who calls: by name, for what is to be remembered, whether it is a node, and whether they may see
//! passwords and have files read.

use convoy_base::id::{Peer, Role};
use tonic::transport::server::UdsConnectInfo;
use tonic::{Request, Status};

/// Names of local users.
const USERS: &str = "/etc/passwd";

/// The caller's name: of the certificate, or the local user at the other end of the Unix socket.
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

/// Does another node ask, for what it is asked itself?
pub(crate) fn is_node<T>(request: &Request<T>) -> bool {
    matches!(request.extensions().get::<Peer>(), Some(Peer::Node(_)))
}

/// Refuses to show passwords to operators who are no administrators. Whoever may open the Unix
/// socket may see everything.
pub(crate) fn may_see_secrets<T>(request: &Request<T>) -> Result<(), Status> {
    if is_administrator(request) {
        return Ok(());
    }
    let text = format!("passwords are shown to the role {} only: leave --secrets out", Role::Admin);
    Err(Status::permission_denied(text))
}

/// Refuses to read files as a configuration for operators who are no administrators: what is wrong
/// in a file is quoted, and the node may read its own private key.
pub(crate) fn may_read_files<T>(request: &Request<T>) -> Result<(), Status> {
    if is_administrator(request) {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "this needs the role {}, since errors quote what stands in files of the node; without a \
         file, the running configuration is checked",
        Role::Admin
    )))
}

/// Nodes are, and whoever may open the Unix socket.
fn is_administrator<T>(request: &Request<T>) -> bool {
    match request.extensions().get::<Peer>() {
        Some(Peer::Operator { role, .. }) => *role >= Role::Admin,
        Some(Peer::Node(_)) | None => true,
    }
}

/// `NAME:PASSWORD:UID:...` a line.
fn user_name(users: &str, id: u32) -> Option<String> {
    let id = id.to_string();
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        (fields.nth(1) == Some(id.as_str())).then(|| name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_user_is_known_by_name() {
        let users = "root:x:0:0::/root:/bin/sh\nbroken\nmail:x:8:8:mail\n";
        assert_eq!(user_name(users, 0).as_deref(), Some("root"));
        assert_eq!(user_name(users, 8).as_deref(), Some("mail"));
        assert_eq!(user_name(users, 80), None);
    }

    #[tokio::test]
    async fn an_operator_is_known_by_certificate_and_sees_what_the_role_allows() {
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
