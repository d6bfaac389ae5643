//! The `cert show` and `cert reload` calls, for this node or the whole cluster.

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;
use futures_util::future::BoxFuture;

use crate::Ports;
use crate::rpc::fan_out::{self, Scope};

/// The certificates in use on a node.
#[derive(Clone, Debug, Default)]
pub struct CertificateStatus {
    /// One entry for each distinct certificate.
    pub certificates: Vec<proto::Certificate>,
    /// When the files were last loaded.
    pub loaded_at: Timestamp,
    /// The time and the reason, if files that changed since then were rejected.
    pub refused: Option<(Timestamp, String)>,
}

/// Access to the node's certificates.
pub trait CertificatePort: Send + Sync + 'static {
    /// Returns the certificates in use.
    fn certificates(&self) -> CertificateStatus;

    /// Reloads all certificate files atomically. Returns the warnings, or the reason why none of
    /// the files was applied.
    fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>>;
}

/// Lists the certificates in use on the nodes in `scope`.
pub(crate) async fn show(ports: &Ports, scope: Scope) -> proto::CertShowReply {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.cert_show(proto::CertShowRequest {}).await?.into_inner())
    });
    let (others, missing) = others.await;
    let mut nodes = vec![node(ports)];
    nodes.extend(others.into_iter().flat_map(|(_, reply)| reply.nodes));
    nodes.sort_by_key(|node| node.node);
    proto::CertShowReply { nodes, missing }
}

fn node(ports: &Ports) -> proto::CertNode {
    let figures = ports.runtime.figures();
    let facts = ports.certificates.certificates();
    let (refused_at, refused) = facts.refused.unwrap_or_default();
    proto::CertNode {
        node: figures.node.0,
        host_name: figures.host_name,
        now_ms: Timestamp::now().as_millis(),
        certificates: facts.certificates,
        loaded_ms: facts.loaded_at.as_millis(),
        refused,
        refused_ms: refused_at.as_millis(),
    }
}

/// Reloads the certificate files on the nodes in `scope`.
pub(crate) async fn reload(ports: &Ports, scope: Scope) -> proto::CertReloadReply {
    let own = async {
        let node = ports.runtime.figures().node.0;
        match ports.certificates.reload().await {
            Ok(warnings) => proto::CertReloaded { node, refused: String::new(), warnings },
            Err(refused) => proto::CertReloaded { node, refused, warnings: Vec::new() },
        }
    };
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.cert_reload(proto::CertReloadRequest {}).await?.into_inner())
    });
    let (own, (others, missing)) = tokio::join!(own, others);
    let mut nodes = vec![own];
    nodes.extend(others.into_iter().flat_map(|(_, reply)| reply.nodes));
    nodes.sort_by_key(|node| node.node);
    proto::CertReloadReply { nodes, missing }
}
