//! What accounting files have of a finished message, on this node or on others.

use std::time::Duration;

use convoy_base::id::MessageId;
use convoy_proto::admin as proto;

use crate::rpc::fan_out::{self, Scope};
use crate::service::Ports;

/// How long another node may take to look through its files.
const DEADLINE: Duration = Duration::from_secs(10);

/// What a search in accounting files came to.
#[derive(Clone, Debug, Default)]
pub struct AcctRows {
    /// As far as their files have the columns, the newest file first.
    pub rows: Vec<proto::AcctRow>,
    /// Older files were not read.
    pub cut: bool,
    /// Some file does not name messages.
    pub unnamed: bool,
}

/// Rows about a message in accounting files: those of this node, or of the first other one that has
/// some.
pub(crate) async fn in_files(ports: &Ports, scope: Scope, id: MessageId) -> proto::MessageReply {
    let mut own = filed(ports, id).await;
    if scope == Scope::Here || !own.outcomes.is_empty() {
        return own;
    }
    let (others, _) = fan_out::ask(ports, scope, DEADLINE, |mut peer| async move {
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

/// Rows about a message in the accounting files of this node.
pub(crate) async fn filed(ports: &Ports, id: MessageId) -> proto::MessageReply {
    let found = ports.accounting.find(id).await;
    proto::MessageReply {
        id: id.to_string(),
        outcomes: found.rows,
        unnamed: found.unnamed,
        cut: found.cut,
        ..proto::MessageReply::default()
    }
}

/// Why rows may have been missed.
pub(crate) fn why_no_row(filed: &proto::MessageReply) -> &'static str {
    match (filed.unnamed, filed.cut) {
        (true, _) => "; with messageId among their record-fields, rows are found by this command",
        (false, true) => "; the newest ones have no row of it, older ones were not read",
        (false, false) => "",
    }
}
