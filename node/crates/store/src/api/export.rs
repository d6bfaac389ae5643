//! The read barrier and the export of the meta group, for backups.

use convoy_base::id::GroupId;
use convoy_proto::backup::Backup;
use convoy_state::api::{Export, Meta as _, ReportError};
use convoy_state::command::Draft;
use convoy_state::machine::Table;
use convoy_state::meta::apply::export;
use convoy_state::meta::model::Change;
use futures_util::future::BoxFuture;

use super::dequeue::report_error;
use crate::proposer::AckWhen;
use crate::queue::Queue;

impl Export for Queue {
    fn catch_up(&self) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(async {
            // Use an empty throttle change as a no-op entry, because every released version can
            // read it.
            let draft = Draft::cluster(&Change::restrain(&[]));
            let proposed = self.propose(GroupId::META, draft, AckWhen::Applied).await;
            let index = proposed.map_err(report_error)?.at.index;
            let mut cluster = self.meta.cluster.clone();
            let applied = cluster.wait_for(|cluster| cluster.index >= index).await;
            applied.map(drop).map_err(|_| ReportError::Stopping)
        })
    }

    fn export(&self) -> BoxFuture<'_, Option<Backup>> {
        Box::pin(async {
            let read = self.read(GroupId::META, |state| {
                export::export(state.rows(Table::State, &[], &[0xff], usize::MAX)?).map(Some)
            });
            let backup = read.await?;
            let made_by_version = convoy_base::version().to_owned();
            Some(Backup { made_at: self.now().0, made_by_version, ..backup })
        })
    }
}
