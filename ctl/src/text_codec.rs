//! Parses the messages of nodes of earlier releases, which give some facts only as text and not in
//! a field of their replies.

use convoy_schema::admin::ListRow;
use convoy_schema::backlog::Cause;
use tonic::{Code, Status};

/// Whether a recipient waits until someone releases or resumes it.
pub(crate) fn is_stopped(row: &ListRow) -> bool {
    Cause::try_from(row.cause).is_ok_and(Cause::is_stopped)
        || row.statement.is_empty() && row.next.contains(" is resumed")
}

/// Whether the node does not know the call. Its cluster listener takes an unknown call for one of
/// those between nodes, and denies it with one of these texts; the second is that of release 0.1.0.
pub(crate) fn is_unknown_call(status: &Status) -> bool {
    let texts = ["only cluster nodes may make this call", "this is for nodes only"];
    status.code() == Code::Unimplemented
        || status.code() == Code::PermissionDenied && texts.contains(&status.message())
}

/// Whether `status` says that there is nothing called `name`, and has no suggestion yet.
pub(crate) fn is_refused_for(status: &Status, name: &str) -> bool {
    let has = |wanted: &str| {
        let mut words = status.message().split(' ');
        words.any(|word| word.trim_matches(['"', '`', ':', ';', ',']) == wanted)
    };
    (status.code() == Code::NotFound || has("no")) && has(name) && !has("mean")
}
