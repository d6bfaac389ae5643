//! The `acct status` call: gets the accounting status of this node and merges it with that of the
//! other nodes.

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;

use crate::ports::{LocalAcctStatus, Ports};
use crate::rpc::fan_out::{self, Scope};

/// The accounting status of the nodes in `scope`.
pub(crate) async fn status(ports: &Ports, scope: Scope) -> proto::AcctStatusReply {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.acct_status(proto::AcctStatusRequest {}).await?.into_inner())
    });
    let (own, (others, missing)) = tokio::join!(own_status(ports), others);
    let gone = missing.into_iter().map(|gone| (NodeId(gone.node), Err(gone.reason)));
    merge(own, others.into_iter().map(|(node, reply)| (node, Ok(reply))).chain(gone).collect())
}

/// This node's own status, as a reply with one replica.
async fn own_status(ports: &Ports) -> proto::AcctStatusReply {
    let LocalAcctStatus { collector, here } = ports.accounting.figures().await;
    let pipes = ports.accounting.pipes().into_iter();
    let reply = proto::AcctStatusReply {
        collector: collector.map_or(0, |node| node.0),
        here: here.collector,
        waiting_rows: here.waiting_rows,
        files: here.files.clone(),
        pipes: pipes.map(|pipe| proto::AcctPipe { node: here.node, ..pipe }).collect(),
        replicas: vec![here],
    };
    merge(reply, Vec::new())
}

/// Merges this node's reply with the local status, or the error, of each other node.
fn merge(
    own: proto::AcctStatusReply,
    others: Vec<(NodeId, Result<proto::AcctStatusReply, String>)>,
) -> proto::AcctStatusReply {
    let mut all = own;
    for (node, reply) in others {
        match reply {
            Ok(reply) => {
                all.replicas.extend(reply.replicas);
                all.pipes.extend(reply.pipes);
            }
            Err(error) => all.replicas.push(proto::AcctReplica {
                node: node.0,
                error,
                ..proto::AcctReplica::default()
            }),
        }
    }
    all.replicas.sort_by_key(|replica| replica.node);
    // If two nodes claim to be the collector, the one that has applied fewer entries is a stale
    // leader.
    let collectors = all.replicas.iter().filter(|replica| replica.collector);
    let ahead = collectors.max_by_key(|replica| replica.applied);
    let ahead = ahead.map(|replica| (replica.node, replica.applied));
    if let Some((node, _)) = ahead {
        all.collector = node;
    }
    for replica in &mut all.replicas {
        let lag = ahead.map(|(_, applied)| applied.saturating_sub(replica.applied));
        replica.lag_entries = lag.filter(|_| replica.keeps);
    }
    all.waiting_rows = all.replicas.iter().map(|replica| replica.waiting_rows).sum();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(node: u64, collector: bool, applied: u64) -> proto::AcctStatusReply {
        let replica = proto::AcctReplica {
            node,
            collector,
            applied,
            keeps: applied > 0,
            waiting_rows: node,
            ..proto::AcctReplica::default()
        };
        proto::AcctStatusReply { replicas: vec![replica], ..proto::AcctStatusReply::default() }
    }

    #[test]
    fn lag_is_relative_to_the_collector_and_unreachable_nodes_have_an_error() {
        let others = vec![
            (NodeId(2), Ok(of(2, true, 50))),
            (NodeId(3), Err("it does not answer".to_owned())),
            (NodeId(4), Ok(of(4, false, 0))),
        ];
        // Node 1 does not know yet that it is no longer the collector.
        let all = merge(of(1, true, 47), others);
        let lags: Vec<Option<u64>> = all.replicas.iter().map(|r| r.lag_entries).collect();
        assert_eq!(lags, [Some(3), Some(0), None, None]);
        assert_eq!((all.collector, all.waiting_rows), (2, 7));
        assert_eq!(all.replicas[2].error, "it does not answer");

        let alone = merge(of(1, false, 47), Vec::new());
        assert_eq!(alone.replicas[0].lag_entries, None, "there is no collector to compare with");
    }
}
