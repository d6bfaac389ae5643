//! The `show warmup` call: the warm-up progress of cold virtual MTAs per domain. The state is
//! replicated, so no other node is asked.

use std::cmp::Reverse;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_schema::admin as proto;
use convoy_state::meta::model::warm_up::{WarmUp, given_on, limit_on};
use tonic::Status;

use super::filter::queues_or_all;
use super::selection::Selection;
use crate::service::Ports;

/// The matching warm-ups, with the number of recipients sent today.
pub(crate) async fn rows(
    ports: &Ports,
    request: proto::WarmUpsRequest,
) -> Result<proto::WarmUpsReply, Status> {
    let selection = Selection::resolve(ports, queues_or_all(&request.pattern)?).await;
    let today = Timestamp::now().local_day();
    let known = ports.meta.warm_ups().await;
    let mut rows: Vec<_> = known
        .into_iter()
        .filter(|one| is_selected(&selection, one))
        .map(|one| row(one, today))
        .collect();
    let total = rows.len() as u64;
    let sort_key =
        |row: &proto::WarmUpRow| (Reverse(row.sent), row.domain.clone(), row.vmta.clone());
    rows.sort_by_cached_key(sort_key);
    let max_rows = usize::try_from(request.max_items).unwrap_or(usize::MAX);
    if max_rows > 0 {
        rows.truncate(max_rows);
    }
    let end = proto::ListEnd { shown: rows.len() as u64, total, missing: Vec::new() };
    Ok(proto::WarmUpsReply { rows, end: Some(end) })
}

fn is_selected(selection: &Selection, one: &WarmUp) -> bool {
    selection.matches(&QueueName { domain: one.domain.clone(), vmta: one.vmta.clone() })
}

fn row(one: WarmUp, today: u32) -> proto::WarmUpRow {
    // If another node has already moved the warm-up on to the next day, that day counts as today on
    // all nodes.
    let today = today.max(one.day);
    proto::WarmUpRow {
        day: today.saturating_sub(one.first_day).saturating_add(1),
        sent: given_on(&one, today),
        limit: limit_on(&one, today),
        first_day: one.first_day,
        last_day: one.day,
        domain: one.domain,
        vmta: one.vmta,
    }
}
