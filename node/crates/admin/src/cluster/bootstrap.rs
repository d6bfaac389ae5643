//! The `cluster init`, `cluster token`, `cluster operator` and `cluster replicas` calls. They
//! validate the request and delegate to the runtime.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Role};
use convoy_proto::admin as proto;
use convoy_state::meta::model::{Cluster, MemberLifecycle, ReplicationFactor};
use tonic::Status;

use crate::ports::{Ports, Revoke};

/// Maximum lifetime of a join token, to limit the risk from a leaked one.
const MAX_TOKEN_TTL: Duration = Duration::from_secs(7 * 86_400);
/// Maximum lifetime of an operator's credentials.
const MAX_CREDENTIALS_TTL: Duration = Duration::from_secs(825 * 86_400);
/// Maximum length of an operator's name.
const MAX_NAME_LEN: usize = 64;

/// Bootstraps a cluster from this node.
pub(crate) async fn init(
    ports: &Ports,
    address: String,
) -> Result<proto::ClusterInitReply, Status> {
    let founded = ports.founding.init((!address.is_empty()).then_some(address)).await?;
    Ok(proto::ClusterInitReply {
        cluster: founded.cluster,
        node: ports.runtime.figures().node.0,
        address: founded.address,
    })
}

/// Issues a join token.
pub(crate) async fn token(
    ports: &Ports,
    request: proto::ClusterTokenRequest,
) -> Result<proto::ClusterTokenReply, Status> {
    let ttl = ttl(request.ttl_ms, MAX_TOKEN_TTL)?;
    let replaces = (request.replaces != 0).then_some(NodeId(request.replaces));
    let pass = ports.founding.token(ttl, replaces).await?;
    Ok(proto::ClusterTokenReply {
        token: pass.text,
        expires_ms: pass.expires_at.0,
        address: ports.founding.address(),
    })
}

/// Issues credentials for an operator.
pub(crate) async fn operator(
    ports: &Ports,
    request: proto::ClusterOperatorRequest,
) -> Result<proto::ClusterOperatorReply, Status> {
    let role = match request.role() {
        proto::Role::Monitor => Role::Monitor,
        proto::Role::Operator => Role::Operator,
        proto::Role::Admin => Role::Admin,
        proto::Role::Unspecified => {
            return Err(Status::invalid_argument("the role must be monitor, operator or admin"));
        }
    };
    let name = request.name.as_str();
    if !is_name(name) {
        return Err(Status::invalid_argument(format!(
            "`{name}` is not a valid operator name: use 1 to {MAX_NAME_LEN} letters, digits and .-_@"
        )));
    }
    let ttl = ttl(request.ttl_ms, MAX_CREDENTIALS_TTL)?;
    let pass = ports.founding.operator(name, role, ttl).await?;
    tracing::info!("credentials issued for {name} ({role}), valid until {}", pass.expires_at);
    Ok(proto::ClusterOperatorReply { credentials: pass.text, expires_ms: pass.expires_at.0 })
}

/// Lists the issued credentials that have not expired, sorted by name.
pub(crate) fn operators(ports: &Ports) -> proto::OperatorListReply {
    let cluster = ports.cluster.cluster();
    let now = Timestamp::now();
    let good = cluster.passes.iter().filter(|(_, pass)| pass.expires_at > now);
    let mut passes: Vec<_> = good
        .map(|(serial, pass)| proto::OperatorPass {
            serial: serial.to_string(),
            name: pass.name.clone(),
            role: pass.role.to_string(),
            made_ms: pass.made_at.0,
            expires_ms: pass.expires_at.0,
            revoked_ms: pass.revoked_at.map_or(0, |at| at.0),
        })
        .collect();
    passes.sort_by(|a, b| (&a.name, a.made_ms).cmp(&(&b.name, b.made_ms)));
    proto::OperatorListReply { passes }
}

/// Revokes credentials.
pub(crate) async fn revoke(
    ports: &Ports,
    request: proto::OperatorRevokeRequest,
) -> Result<proto::OperatorRevokeReply, Status> {
    let what = match (request.name.as_str(), request.serial.as_str()) {
        ("", "") => {
            return Err(Status::invalid_argument(
                "an operator name or a serial number is required",
            ));
        }
        ("", serial) => Revoke::Serial(serial.parse().map_err(|_| {
            Status::invalid_argument(format!("`{serial}` is not a valid serial number"))
        })?),
        (name, _) => Revoke::Operator(name.to_owned()),
    };
    let text = format!("{}{}", request.name, request.serial);
    let revoked = ports.founding.revoke(what).await?;
    if revoked == 0 {
        return Err(Status::not_found(format!("there are no valid credentials for {text}")));
    }
    Ok(proto::OperatorRevokeReply { revoked })
}

/// Sets the replication factor. The leaders of the groups then add or remove replicas.
pub(crate) async fn set_replication_factor(
    ports: &Ports,
    request: proto::SetReplicationFactorRequest,
) -> Result<proto::SetReplicationFactorReply, Status> {
    let factor = ReplicationFactor::new(request.factor.into())
        .ok_or_else(|| Status::invalid_argument("the replication factor must be 3 or 5"))?;
    let cluster = ports.cluster.cluster();
    if factor != cluster.replication_factor {
        check_factor(&cluster, factor).map_err(Status::failed_precondition)?;
        ports.cluster.set_replication_factor(factor).await?;
    }
    let previous = u32::try_from(cluster.replication_factor.voters()).unwrap_or(u32::MAX);
    Ok(proto::SetReplicationFactorReply { previous })
}

/// Whether the cluster can change to `factor`; the error says why not.
fn check_factor(cluster: &Cluster, factor: ReplicationFactor) -> Result<(), String> {
    let voters = factor.voters();
    let members =
        cluster.members.values().filter(|m| m.standing != MemberLifecycle::Removing).count();
    if voters > cluster.replication_factor.voters() && members < voters {
        return Err(format!(
            "a replication factor of {voters} needs {voters} nodes, and the cluster has {}",
            members.max(1)
        ));
    }
    Ok(())
}

/// Whether `name` is a valid operator name. It must be safe in the certificate's URI and in logs.
fn is_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || ".-_@".contains(c);
    (1..=MAX_NAME_LEN).contains(&name.len()) && name.chars().all(good)
}

fn ttl(ms: u64, max_ttl: Duration) -> Result<Duration, Status> {
    let ttl = Duration::from_millis(ms);
    if ttl.is_zero() || ttl > max_ttl {
        let days = max_ttl.as_secs() / 86_400;
        return Err(Status::invalid_argument(format!(
            "--ttl must be greater than zero and at most {days}d"
        )));
    }
    Ok(ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_names_are_validated() {
        for (name, good) in [
            ("anna", true),
            ("anna@example.com", true),
            ("", false),
            ("a b", false),
            ("a/b", false),
            ("anna?role=admin", false),
            (&"x".repeat(65), false),
        ] {
            assert_eq!(is_name(name), good, "{name}");
        }
    }

    #[test]
    fn five_replicas_need_level_two_and_five_nodes() {
        use ReplicationFactor::{Five, Three};
        let cluster = |level, nodes, replication_factor| Cluster {
            level,
            replication_factor,
            members: (1..=nodes).map(|node| (NodeId(node), Default::default())).collect(),
            ..Cluster::default()
        };
        assert!(check_factor(&cluster(2, 4, Three), Five).unwrap_err().ends_with("has 4"));
        assert_eq!(check_factor(&cluster(2, 5, Three), Five), Ok(()));
        assert_eq!(check_factor(&cluster(2, 2, Five), Three), Ok(()));
    }

    #[test]
    fn lifetimes_are_bounded() {
        assert!(ttl(0, MAX_TOKEN_TTL).is_err());
        assert!(ttl(1, MAX_TOKEN_TTL).is_ok());
        assert!(ttl(u64::MAX, MAX_TOKEN_TTL).is_err());
    }
}
