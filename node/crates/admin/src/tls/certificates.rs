//! The `cert show` and `cert reload` calls, for this node or the whole cluster.

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;

use crate::ports::Ports;
pub use crate::ports::{CertificatePort, CertificateStatus};
use crate::rpc::fan_out::{self, Scope};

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
        acme: ports.certificates.acme(),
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
