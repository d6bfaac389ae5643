//! Stores the secrets for recipient tokens, one after another in a single row.

use super::keys::RECIPIENT_SECRETS;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::learning::RecipientSecrets;
use crate::meta::model::{BadRow, Cluster};

/// Maximum number of secrets. A cluster gains one with each restore of another cluster's backup.
const MAX_SECRETS: usize = 64;

pub(super) fn open(view: &dyn View) -> Result<RecipientSecrets, MachineError> {
    let row = view.get(Table::State, RECIPIENT_SECRETS)?.unwrap_or_default();
    match row.as_chunks() {
        (secrets, []) => Ok(RecipientSecrets(secrets.to_vec())),
        _ => Err(BadRow("the secrets for recipient tokens").into()),
    }
}

/// Adds a secret. The command is idempotent.
pub(super) fn add(
    cluster: &mut Cluster,
    secret: &[u8],
    changes: &mut dyn Changes,
) -> CommandResult {
    let Ok(secret) = <[u8; 32]>::try_from(secret) else { return CommandResult::Refused };
    let secrets = &mut cluster.recipient_secrets.0;
    if !secrets.contains(&secret) {
        if secrets.len() >= MAX_SECRETS {
            return CommandResult::Refused;
        }
        secrets.push(secret);
        changes.put(Table::State, RECIPIENT_SECRETS, secrets.as_flattened());
    }
    CommandResult::Done
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Memory;

    #[test]
    fn secrets_are_added_once_and_survive_a_restart() {
        let mut state = Memory::default();
        let mut cluster = Cluster::default();
        assert_eq!(add(&mut cluster, &[1; 31], &mut state), CommandResult::Refused);
        for byte in [7, 3, 7] {
            assert_eq!(add(&mut cluster, &[byte; 32], &mut state), CommandResult::Done);
        }
        assert_eq!(open(&state).unwrap().0, [[7; 32], [3; 32]]);
        assert_eq!(open(&state).unwrap(), cluster.recipient_secrets);
    }
}
