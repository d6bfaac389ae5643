//! A read barrier for the meta group.

use super::cluster::Change;
use super::command::Draft;
use super::door::ReportError;
use super::local::Queue;
use super::proposer::When;
use super::work::report_error;
use crate::id::GroupId;

impl Queue {
    /// Waits until this node has applied everything that the meta group had committed when the call
    /// began. It commits an empty change, which every released version can read, and waits for that.
    /// The caller sets the time limit.
    ///
    /// # Errors
    ///
    /// When the meta group has no leader, or the node is stopping.
    pub async fn catch_up(&self) -> Result<(), ReportError> {
        let draft = Draft::cluster(&Change::restrain(&[]));
        let told = self.propose(GroupId::META, draft, When::Applied).await.map_err(report_error)?;
        let mut cluster = self.meta.cluster.clone();
        let applied = cluster.wait_for(|cluster| cluster.index >= told.at.index).await;
        applied.map(drop).map_err(|_| ReportError::Stopping)
    }
}
