//! Proposes a new version of the shared configuration to the meta group.
//!
//! One large log entry would delay Raft's heartbeats. A large configuration is therefore stored in
//! parts first, in separate entries, and only the parts that the cluster lacks are sent.

use convoy_proto::storage::ConfigureInParts;
use convoy_proto::storage::command::Kind;
use convoy_state::api::{Meta, ReportError};
use convoy_state::codec::entry_size::runs;
use convoy_state::meta::config_parts::Part;
use convoy_state::meta::model::{Change, ChangeOutcome};

/// Proposes the `parts` that the cluster lacks, and then `change`. Without parts, the change has
/// the files itself.
pub(crate) async fn propose(
    meta: &dyn Meta,
    change: Change,
    parts: &[Part],
) -> Result<ChangeOutcome, ReportError> {
    if parts.is_empty() {
        return meta.change(change).await;
    }
    let stored = meta.configuration_parts().await;
    let new = parts.iter().filter(|part| !stored.contains_key(&part.hash));
    let new = new.map(|part| part.content.clone()).collect();
    for parts in runs(new, usize::MAX, bytes::Bytes::len) {
        let command = ConfigureInParts { parts, ..ConfigureInParts::default() };
        meta.propose_command(Kind::ConfigureInParts(command)).await?;
    }
    let hashes = parts.iter().map(|part| part.hash.clone()).collect();
    let command = ConfigureInParts { parts: Vec::new(), change: Some(change.0), hashes };
    let (result, _) = meta.propose_command(Kind::ConfigureInParts(command)).await?;
    Ok(result.map_or(ChangeOutcome::Refused, Into::into))
}
