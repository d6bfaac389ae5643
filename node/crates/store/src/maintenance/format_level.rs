//! The initial cluster format version of a new store.

use convoy_base::id::GroupId;
use convoy_state::api::{Meta as _, ReportError};
use convoy_state::format::formats;
use convoy_state::meta::model::Change;

use crate::queue::Queue;

impl Queue {
    /// Raises a store created during this startup to the newest format version, since no older
    /// binary has to read it. Any other store keeps its version. Must be called on the multi-thread
    /// runtime.
    ///
    /// # Errors
    ///
    /// Fails if the change cannot be committed.
    pub async fn init_level(&self) -> Result<(), ReportError> {
        if self.is_new() {
            self.change(Change::raise_level(formats().newest)).await?;
        }
        Ok(())
    }

    /// Whether the store was created during this startup. A group's only voter is elected in a new
    /// term at every start, so it leads in term 1 only during the start that bootstrapped the
    /// group.
    fn is_new(&self) -> bool {
        self.groups.get(&GroupId::META).map(|meta| meta.figures()).is_some_and(|meta| {
            meta.term == 1 && meta.leader == Some(self.node) && meta.voters.len() == 1
        })
    }
}
