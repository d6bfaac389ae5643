//! Detects a second process with a member's identity, such as one on a copy of its disk.
//!
//! A node asks the other members which process answers them under its id. The process at the
//! recorded address is the member. If none answers there, the node has moved and may record its own
//! address.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_proto::machine::{IdentifyReply, IdentifyRequest, ProcessRequest};
use convoy_state::api::{Meta, Peers};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;
use tonic::{Code, Status};
use tracing::warn;

/// How long a process may take to answer.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to find out which process answers.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for each further member after one has answered. A member that is down would
/// otherwise delay every start.
const FURTHER_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum length of an advertised address.
const MAX_ADDRESS_BYTES: usize = 300;

/// Which process holds a node's identity. Of several members' verdicts, the greatest counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// No member has answered.
    Unknown,
    /// Nothing answers at the recorded address, if the member has named one.
    Nobody(Option<String>),
    /// A process has answered until a moment ago.
    Undecided,
    /// Another process answers at this address.
    Other(String),
    /// The process that asks.
    Caller,
}

/// The id of the process that answers as `node`, which is 0 for release 0.3.0 or earlier.
///
/// # Errors
///
/// Fails with `DEADLINE_EXCEEDED` if no answer comes in time, and otherwise if there is no process.
pub async fn process_of(peers: &dyn Peers, node: NodeId) -> Result<u64, Code> {
    let mut client = ProbeClient::new(peers.channel(node).map_err(|_| Code::NotFound)?);
    let asking = client.process(ProcessRequest {});
    match timeout(peers.call_timeout(PROCESS_TIMEOUT), asking).await {
        Ok(Ok(reply)) => Ok(reply.get_ref().id),
        Ok(Err(status)) if status.code() == Code::Unimplemented => Ok(0),
        Ok(Err(status)) => Err(status.code()),
        Err(_) => Err(Code::DeadlineExceeded),
    }
}

/// Answers the question of a process of `node`, and reports that process if it is a second one.
pub(crate) async fn answer(
    meta: &dyn Meta,
    peers: &dyn Peers,
    node: NodeId,
    request: IdentifyRequest,
) -> Result<IdentifyReply, Status> {
    if request.address.len() > MAX_ADDRESS_BYTES {
        let text = format!("the address is longer than {MAX_ADDRESS_BYTES} bytes");
        return Err(Status::invalid_argument(text));
    }
    let recorded = meta.cluster().borrow().members.get(&node).map(|it| it.address.clone());
    let Some(address) = recorded else { return Ok(IdentifyReply::default()) };
    let health = meta.health();
    let process = match process_of(peers, node).await {
        Err(Code::DeadlineExceeded) if health.round_trips().contains_key(&node) => {
            return Err(Status::aborted(format!("{node} has only just stopped answering")));
        }
        answered => answered.ok(),
    };
    if process.is_some_and(|id| id != request.process) {
        warn!("refusing a second process of {node} at {}: {address} answers", request.address);
        health.process().note_duplicate(node, request.address, monotonic());
    }
    Ok(IdentifyReply { address, process })
}

/// Asks the other members which process holds the identity of `me`.
pub async fn holder(peers: &dyn Peers, me: NodeId, own: &IdentifyRequest) -> Holder {
    let mut asking = FuturesUnordered::new();
    for node in peers.known() {
        if node != me {
            asking.push(ask(peers, node, own));
        }
    }
    let (mut holder, mut limit) = (Holder::Unknown, peers.call_timeout(IDENTIFY_TIMEOUT));
    while let Ok(Some(verdict)) = timeout(limit, asking.next()).await {
        holder = holder.max(verdict);
        if holder != Holder::Unknown {
            limit = peers.call_timeout(FURTHER_TIMEOUT);
        }
    }
    holder
}

async fn ask(peers: &dyn Peers, node: NodeId, own: &IdentifyRequest) -> Holder {
    let Ok(channel) = peers.channel(node) else { return Holder::Unknown };
    let reply = ProbeClient::new(channel).identify(own.clone()).await;
    verdict(own.process, reply.map(tonic::Response::into_inner).map_err(|status| status.code()))
}

/// What one member's reply means for the process `own`.
fn verdict(own: u64, reply: Result<IdentifyReply, Code>) -> Holder {
    match reply {
        Ok(IdentifyReply { process: Some(id), .. }) if id == own => Holder::Caller,
        Ok(IdentifyReply { process: Some(_), address }) => Holder::Other(address),
        Ok(IdentifyReply { process: None, address }) => {
            Holder::Nobody((!address.is_empty()).then_some(address))
        }
        Err(Code::Aborted) => Holder::Undecided,
        // A member of an earlier release cannot tell, and must not keep a node from moving.
        // One that has removed the node looks for it nowhere.
        Err(Code::Unimplemented | Code::PermissionDenied) => Holder::Nobody(None),
        Err(_) => Holder::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_a_duplicate_if_a_member_reaches_another_and_none_reaches_it() {
        let at = || "mx2:2526".to_owned();
        let found = |process| Ok(IdentifyReply { address: at(), process });
        for (replies, expected) in [
            ([found(None), found(Some(8))], Holder::Other(at())),
            ([Err(Code::Aborted), found(Some(0))], Holder::Other(at())),
            ([found(Some(7)), found(Some(8))], Holder::Caller),
            ([found(None), Err(Code::Aborted)], Holder::Undecided),
            ([found(None), Err(Code::Unimplemented)], Holder::Nobody(Some(at()))),
            ([Err(Code::Unavailable), Err(Code::Unimplemented)], Holder::Nobody(None)),
            ([Err(Code::Unavailable), Err(Code::Unavailable)], Holder::Unknown),
        ] {
            let verdicts = replies.into_iter().map(|reply| verdict(7, reply));
            assert_eq!(verdicts.max(), Some(expected));
        }
    }
}
