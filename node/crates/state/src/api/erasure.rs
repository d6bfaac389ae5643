//! What administration needs to erase a person.

use std::sync::Arc;

use convoy_proto::erasure::StepResult;
use futures_util::future::BoxFuture;

use super::withdrawal::Withdraw;
use crate::erasure::Person;

/// One step of an erasure. The partitions come first, because their rows move to the other groups.
#[derive(Clone, Copy, Debug, Default)]
pub struct ErasureStep {
    /// The partitions, or else the other groups.
    pub partitions: bool,
    /// Erase nothing, and only find out which addresses were recipients of the tenant.
    pub find_recipients: bool,
    /// Only count.
    pub dry_run: bool,
}

/// Erases a person from the groups that this node leads.
pub trait Erase: Send + Sync + 'static {
    /// Runs one step. It reads all rows of its groups, and the queued bodies.
    fn erase(
        &self,
        person: Arc<Person>,
        step: ErasureStep,
        withdraw: Withdraw,
    ) -> BoxFuture<'_, StepResult>;
}
