//! The interface through which any node creates or updates a hold on failing mail (a wave) in the
//! meta group.

use convoy_proto::storage::command::Kind;
use convoy_proto::waves::Wave;

use super::delivery::ReportError;
use super::meta::Meta;
use crate::machine::CommandResult;

/// Creates a wave if its id is 0, or else replaces the one with its id and revision. This node may
/// apply the change slightly later.
///
/// Returns the id; `None` if the wave is stale or exceeds a limit, and below format 5.
///
/// # Errors
///
/// Fails if the meta group does not confirm the change, which may still take effect.
pub async fn put_wave(meta: &dyn Meta, wave: Wave) -> Result<Option<u64>, ReportError> {
    let (result, _) = meta.propose_command(Kind::PutWave(wave)).await?;
    let Some(CommandResult::Number(id)) = result else { return Ok(None) };
    Ok(Some(id))
}
