//! The table of outcomes in a backup, which `mtactl` saves and restores page by page.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::backup::{
    ExportOutcomesReply, ExportOutcomesRequest, ImportOutcomesReply, ImportOutcomesRequest,
};
use convoy_proto::objects::ActionLog;
use convoy_proto::outcomes::Blocks;
use convoy_state::outcomes::transfer;
use tonic::{Code, Request, Response, Status};

use crate::accounting::history::{read_counts, read_replica, replica};
use crate::accounting::outcomes::DEADLINE;
use crate::actions;
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::fan_out::{Connection, Scope};
use crate::rpc::reply::{Reply, not_recorded, off_thread, refused};

/// How long an import waits for a collector, and how often it tries. The groups of a new cluster
/// are still changing their leaders.
const COLLECTOR_WAIT: Duration = Duration::from_secs(15);
const COLLECTOR_POLL: Duration = Duration::from_millis(250);

/// Whether a backup needs the table. It is false only if the table is known to be empty.
pub(super) async fn may_exist(ports: &Ports, scope: Scope) -> bool {
    let is_empty = |first: ExportOutcomesReply| {
        let has_blocks = first.page.is_some_and(|page| !page.blocks.is_empty());
        !has_blocks && first.next_page_token.is_empty() && first.warning.is_empty()
    };
    !export(ports, scope, ExportOutcomesRequest::default()).await.is_ok_and(is_empty)
}

pub(crate) async fn export(
    ports: &Ports,
    scope: Scope,
    request: ExportOutcomesRequest,
) -> Result<ExportOutcomesReply, Status> {
    read_counts!(ports, (scope, DEADLINE), BackupsClient::export_outcomes, request)
}

pub(crate) async fn import(
    ports: &Arc<Ports>,
    request: Request<ImportOutcomesRequest>,
) -> Reply<ImportOutcomesReply> {
    if request.get_ref().begins {
        let who = caller::name(&request).await;
        actions::record(ports, ActionLog::General, &who, "restore outcomes", "started").await;
    }
    // Only the collector can store a page, so `--local` has no effect.
    let scope = if caller::is_node(&request) { Scope::Here } else { Scope::Everywhere };
    let page = request.into_inner().page.unwrap_or_default();
    let level = ports.meta.cluster().borrow().level;
    let page = off_thread(move || transfer::is_valid(&page, level).then_some(page)).await?;
    let page = page.ok_or_else(|| {
        refused("a page of outcomes is malformed, or too large for the cluster level")
    })?;
    let until = monotonic() + COLLECTOR_WAIT;
    loop {
        let reply = Box::pin(store(ports, scope, &page)).await;
        let is_unavailable = reply.as_ref().is_err_and(|it| it.code() == Code::Unavailable);
        if !is_unavailable || scope == Scope::Here || monotonic() >= until {
            return reply.map(Response::new);
        }
        tokio::time::sleep(COLLECTOR_POLL).await;
    }
}

async fn store(ports: &Ports, scope: Scope, page: &Blocks) -> Result<ImportOutcomesReply, Status> {
    let here = async {
        let restored = replica(ports)?.import_outcomes(page.clone()).await.map_err(not_recorded)?;
        Ok(ImportOutcomesReply { restored })
    };
    let there = |connection: Connection| {
        let request = ImportOutcomesRequest { page: Some(page.clone()), begins: false };
        async move { BackupsClient::new(connection).import_outcomes(request).await }
    };
    Ok(read_replica(ports, (scope, DEADLINE), here, there).await?.0)
}
