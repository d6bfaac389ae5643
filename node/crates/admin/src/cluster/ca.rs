//! The `cluster authority` call: shows the cluster's CA, and starts or finishes a CA rotation.

use convoy_base::clock::{self, Timestamp};
use convoy_proto::admin as proto;
use convoy_state::meta::model::Cluster;
use tonic::Status;

use super::reports::known_cluster;
use crate::ports::{CaRotationStep, Ports};

/// How long `cluster authority replace` waits for the nodes to adopt the new CA. If all nodes are
/// reachable, they finish sooner.
const ROTATION_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// Interval between polls of the rotation's progress.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// Shows the CA, starts a rotation, or stops trusting the previous CA.
pub(crate) async fn authority(
    ports: &Ports,
    request: proto::ClusterAuthorityRequest,
) -> Result<proto::ClusterAuthorityReply, Status> {
    use proto::cluster_authority_request::Step;
    match request.step() {
        Step::Show => {}
        Step::Replace => {
            ports.founding.succession(CaRotationStep::Begin).await?;
            await_rotation(ports).await;
        }
        Step::Forget => {
            ports.founding.succession(CaRotationStep::End).await?;
        }
    }
    show(&known_cluster(ports)).ok_or_else(|| {
        Status::failed_precondition(
            "this node belongs to no cluster: see mtactl cluster init --config FILE",
        )
    })
}

/// Waits until all nodes use the new CA, or until the timeout if a node is unreachable.
async fn await_rotation(ports: &Ports) {
    let until = clock::monotonic() + ROTATION_TIMEOUT;
    let is_under_way = || {
        let cluster = known_cluster(ports);
        let other = cluster.identity.as_ref().and_then(|identity| identity.other.as_ref());
        let is_next = other.is_none_or(|other| other.key_pem.is_some());
        is_next || cluster.distrustful().next().is_some()
    };
    while is_under_way() && clock::monotonic() < until {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn show(cluster: &Cluster) -> Option<proto::ClusterAuthorityReply> {
    let identity = cluster.identity.as_ref()?;
    let waits: Vec<u64> = cluster.distrustful().map(|node| node.0).collect();
    let other = identity.other.as_ref();
    let (next, former) = match other {
        None => (0, 0),
        Some(next) if next.key_pem.is_some() => (next.since.0, 0),
        Some(former) => (0, former.since.0),
    };
    // List the operators who would lose access if the previous CA were removed: those whose valid
    // credentials were all issued by that CA.
    let now = Timestamp::now();
    let passes = cluster.passes.values();
    let good = passes.filter(|pass| pass.expires_at > now && pass.revoked_at.is_none());
    let (old, new): (Vec<_>, Vec<_>) =
        good.partition(|pass| former != 0 && pass.made_at.0 < former);
    let ends = old.iter().filter(|old| new.iter().all(|new| new.name != old.name));
    let mut operators: Vec<String> = ends.map(|pass| pass.name.clone()).collect();
    operators.sort();
    operators.dedup();
    Some(proto::ClusterAuthorityReply {
        cluster: identity.id.clone(),
        next_since_ms: next,
        former_since_ms: former,
        waits_for: waits,
        operators,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use convoy_base::id::{NodeId, Role};
    use convoy_state::meta::model::{
        Identity, InactiveCa, Member, OperatorCertRecord, Serial, trust_fingerprint,
    };

    use super::*;

    fn cluster(other: Option<InactiveCa>) -> Cluster {
        let identity = Identity {
            id: "c".to_owned(),
            authority_certificate_pem: "one".to_owned(),
            authority_key_pem: String::new(),
            founded_at: Timestamp(1),
            other,
        };
        let trust = trust_fingerprint(&identity.trusted_pem());
        let pass = |made: u64| OperatorCertRecord {
            name: format!("made at {made}"),
            role: Role::Admin,
            made_at: Timestamp(made),
            expires_at: Timestamp(u64::MAX),
            revoked_at: None,
        };
        Cluster {
            members: BTreeMap::from([
                (NodeId(1), Member { trust, ..Member::default() }),
                (NodeId(2), Member::default()),
            ]),
            passes: BTreeMap::from([
                (Serial(vec![1]), pass(5)),
                (Serial(vec![2]), pass(15)),
                (Serial(vec![3]), OperatorCertRecord { name: pass(15).name, ..pass(4) }),
            ]),
            identity: Some(identity),
            ..Cluster::default()
        }
    }

    #[test]
    fn the_reply_lists_pending_nodes_and_operators_who_would_lose_access() {
        let other = |key_pem| InactiveCa {
            certificate_pem: "two".to_owned(),
            key_pem,
            bridge_pem: String::new(),
            since: Timestamp(10),
        };
        let next = show(&cluster(Some(other(Some("key".to_owned()))))).unwrap();
        assert_eq!((next.next_since_ms, next.former_since_ms), (10, 0));
        assert_eq!((next.waits_for, next.operators.len()), (vec![2], 0));
        let former = show(&cluster(Some(other(None)))).unwrap();
        assert_eq!((former.next_since_ms, former.former_since_ms), (0, 10));
        assert_eq!(former.operators, ["made at 5"]);
        assert!(show(&Cluster::default()).is_none());
    }
}
