//! Lookup of a finished message in the accounting files of this node and of other nodes.

use std::time::Duration;

use convoy_base::id::MessageId;
use convoy_proto::admin as proto;

use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// Timeout for another node's search of its files.
const DEADLINE: Duration = Duration::from_secs(10);

/// Finds a message's accounting rows on this node, or else on the first other node that has any.
pub(crate) async fn find_rows(ports: &Ports, scope: Scope, id: MessageId) -> proto::MessageReply {
    let mut own = find_local_rows(ports, id).await;
    if scope == Scope::Here || !own.outcomes.is_empty() {
        return own;
    }
    let (others, _) = fan_out::call_all(ports, scope, DEADLINE, |mut peer| async move {
        let request = proto::MessageRequest { id: id.to_string(), in_files: true };
        Ok(peer.message(request).await?.into_inner())
    })
    .await;
    for (_, other) in others {
        own.unnamed |= other.unnamed;
        own.cut |= other.cut;
        if own.outcomes.is_empty() {
            own.outcomes = other.outcomes;
        }
    }
    own
}

/// Finds a message's rows in this node's accounting files.
pub(crate) async fn find_local_rows(ports: &Ports, id: MessageId) -> proto::MessageReply {
    let found = ports.accounting.find(id).await;
    proto::MessageReply {
        id: id.to_string(),
        outcomes: found.rows,
        unnamed: found.unnamed,
        cut: found.cut,
        ..proto::MessageReply::default()
    }
}

/// Returns a suffix for the "message not found" error that explains why the search of the
/// accounting files may have missed rows.
pub(crate) fn why_no_row(filed: &proto::MessageReply) -> &'static str {
    match (filed.unnamed, filed.cut) {
        (true, _) => "; add messageId to their record-fields so that this command can find rows",
        (false, true) => "; the newest files have no row for it, and older ones were not read",
        (false, false) => "",
    }
}
