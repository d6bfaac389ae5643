//! The rows of idempotency keys. They expire through the age index of the deduplication keys.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::{ApplyContext, decode};
use crate::idempotency::KEY_LIFETIME;
use crate::machine::{CommandResult, MachineError, Table};
use crate::partition::keys;

impl ApplyContext<'_> {
    /// Reserves a key, or marks its request as complete. The result has the time of the first
    /// reservation: as `Number` while the request is open, and as `Changed` once it is complete. A
    /// different request is refused.
    pub(super) fn reserve_key(
        &mut self,
        command: proto::ReserveKey,
    ) -> Result<CommandResult, MachineError> {
        let key = keys::idempotency_key(&command.key);
        let known = self.changes.get(Table::Token, &key)?;
        let mut row = match &known {
            Some(value) => decode(value.as_slice())?,
            // The key has expired since the request reserved it.
            None if command.complete => return Ok(CommandResult::Refused),
            None => {
                let by_age = keys::token_at((Timestamp(self.proposed_at) + KEY_LIFETIME).0, &key);
                self.changes.put(Table::Token, &by_age, &[]);
                let (digest, reserved_at) = (command.digest.clone(), self.proposed_at);
                proto::KeyRow { digest, reserved_at, complete: false }
            }
        };
        if row.digest != command.digest {
            return Ok(CommandResult::Refused);
        }
        if known.is_none() || (command.complete && !row.complete) {
            row.complete = command.complete;
            self.changes.put(Table::Token, &key, &row.encode_to_vec());
        }
        let result = if row.complete { CommandResult::Changed } else { CommandResult::Number };
        Ok(result(row.reserved_at))
    }
}
