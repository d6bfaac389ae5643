//! Parses the node's errors, which give some facts only as text.

use tonic::{Code, Status};

/// Whether the node does not know the call. Its cluster listener takes an unknown call for one of
/// those between nodes, and denies it with this text.
pub(crate) fn is_unknown_call(status: &Status) -> bool {
    let text = "only cluster nodes may make this call";
    status.code() == Code::Unimplemented
        || status.code() == Code::PermissionDenied && status.message() == text
}

/// Whether `status` says that there is nothing called `name`, and has no suggestion yet.
pub(crate) fn is_refused_for(status: &Status, name: &str) -> bool {
    let has = |wanted: &str| {
        let mut words = status.message().split(' ');
        words.any(|word| word.trim_matches(['"', '`', ':', ';', ',']) == wanted)
    };
    (status.code() == Code::NotFound || has("no")) && has(name) && !has("mean")
}
