//! Assigning recipients to lanes, at submission and when an operator changes their priority.

use convoy_base::id::Locator;
use convoy_message::priority;
use convoy_proto::storage as proto;

use super::machine::ApplyContext;
use crate::codec;
use crate::lane::Lane;
use crate::machine::MachineError;
use crate::partition::index::Effect;

impl ApplyContext<'_> {
    /// The lane of a new recipient.
    pub(super) fn lane(
        &self,
        tenant: &str,
        job: &str,
        is_transactional: bool,
        recipient: &proto::RecipientOutline,
    ) -> Result<Lane, MachineError> {
        let given = codec::read_given_priority(recipient.priority)?;
        Ok(Lane::of_new_recipient(self.format, given, is_transactional, tenant, job))
    }

    /// Moves a recipient to the lane with this priority. Returns false if it is in that lane.
    pub(super) fn set_priority(
        &mut self,
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
        priority: u32,
    ) -> Result<bool, MachineError> {
        let priority = codec::read_priority(priority)?.min(priority::MAX);
        let old = Lane::from_stored(row.lane.clone());
        if old.priority() == priority && old.rank() == priority {
            return Ok(false);
        }
        let lane = Lane::in_format(self.format, priority, old.tenant(), &row.job).stored().clone();
        self.effects.push(Effect::Priority(codec::read_queue_name(row.queue.clone())?));
        self.replace(at, number, row, &proto::RecipientRow { lane, ..row.clone() })?;
        Ok(true)
    }
}
