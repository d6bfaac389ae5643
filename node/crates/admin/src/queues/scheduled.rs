//! Lists a tenant's transmissions whose start time is still to come.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_message::schedule::ScheduleState;
use convoy_message::{Envelope, Origin};
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::jobs::{ListScheduledReply, ListScheduledRequest, ScheduledTransmission};
use convoy_proto::objects::Tenant;
use convoy_state::meta::own_pauses::transmission_ids;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use super::filter::Filter;
use super::paginate::MessageCursor;
use crate::cluster::members::Leaders;
use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// How long a node may scan its queue, including the wait for a permit.
const DEADLINE: Duration = Duration::from_secs(20);
/// Enough for the last page that the REST API allows.
const MAX_ITEMS: u32 = 110_000;

/// The scans of all tenants together occupy at most two of the store's readers.
static SCANS: Semaphore = Semaphore::const_new(2);

/// The transmissions with the lowest ids.
struct Oldest {
    rows: BTreeMap<MessageId, ScheduledTransmission>,
    max_items: usize,
}

impl Oldest {
    /// Adds a part of a transmission, whose lowest id is `id`. Parts come in any order.
    fn add(&mut self, mut id: MessageId, mut part: ScheduledTransmission) {
        let neighbours = [self.rows.range(..=id).next_back(), self.rows.range(id..).next()];
        let same = neighbours.into_iter().flatten().map(|(other, _)| *other).find(|other| {
            part.is_api_request && transmission_ids(id.min(*other)).contains(&id.max(*other))
        });
        if let Some((other, row)) = same.and_then(|other| self.rows.remove_entry(&other)) {
            id = id.min(other);
            part.recipients += row.recipients;
        }
        self.rows.insert(id, ScheduledTransmission { id: id.to_string(), ..part });
        if self.rows.len() > self.max_items {
            self.rows.pop_last();
        }
    }
}

/// The time until which a message waits for its schedule, if it does.
pub(super) fn start_ms(envelope: &Envelope, now: Timestamp) -> Option<u64> {
    match envelope.schedule.as_ref()?.turn(now) {
        ScheduleState::From(start) => Some(start.as_millis()),
        ScheduleState::Now | ScheduleState::Over => None,
    }
}

/// Handles `Jobs.ListScheduled`.
pub(crate) async fn list(
    ports: &Ports,
    scope: Scope,
    request: &ListScheduledRequest,
) -> Result<ListScheduledReply, Status> {
    commit::find::<Tenant>(ports, &request.tenant)?;
    let leaders = Leaders::now(ports, scope).await;
    let others = fan_out::call_service(ports, scope, DEADLINE, |node| async move {
        let mut client = JobsClient::new(node).max_decoding_message_size(fan_out::MAX_REPLY_BYTES);
        client.list_scheduled(request.clone()).await
    });
    let (own, (others, missing)) = tokio::join!(timeout(DEADLINE, scan(ports, request)), others);
    let is_complete = leaders.relevant(ports, missing).await.is_empty();
    let Some(mut found) = own.ok().filter(|_| is_complete) else {
        return Err(Status::unavailable("a part of the queue cannot be read now"));
    };
    for part in others.into_iter().flat_map(|(_, reply)| reply.into_inner().transmissions) {
        let id = part.id.parse().map_err(|_| Status::internal("a node sent an invalid id"))?;
        found.add(id, part);
    }
    Ok(ListScheduledReply { transmissions: found.rows.into_values().collect() })
}

async fn scan(ports: &Ports, request: &ListScheduledRequest) -> Oldest {
    let max_items = match request.max_items {
        0 => MAX_ITEMS,
        wanted => wanted.min(MAX_ITEMS),
    };
    let mut found = Oldest { rows: BTreeMap::new(), max_items: max_items as usize };
    let usage = ports.queue.tenant_usage(&request.tenant).await;
    if usage.is_ok_and(|usage| usage.queued_recipients == 0) {
        return found;
    }
    let _permit = SCANS.acquire().await;
    let (tenant, now) = (Some(request.tenant.clone()), Timestamp::now());
    let filter = Filter { tenant, submitted: true, ..Filter::default() };
    let mut cursor = MessageCursor::matching(ports, &filter).await;
    while let Some(page) = cursor.next().await {
        for stored in &page {
            let (envelope, recipients) = (&stored.envelope, filter.select(stored, now).count());
            let Some(start) = start_ms(envelope, now).filter(|_| recipients > 0) else { continue };
            let part = ScheduledTransmission {
                id: String::new(),
                job_id: envelope.job.clone().unwrap_or_default(),
                start_ms: start,
                recipients: recipients as u64,
                is_api_request: matches!(envelope.origin, Origin::Api { .. }),
            };
            found.add(envelope.id, part);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_a_request_become_one_row_in_any_order() {
        let part =
            ScheduledTransmission { recipients: 1, is_api_request: true, ..Default::default() };
        for step in [1, 5, 7, 11] {
            let mut found = Oldest { rows: BTreeMap::new(), max_items: 2 };
            for n in (1..=12_u128).map(|n| n * step % 12) {
                found.add(MessageId(n / 4 * 1_000_000 + n % 4), part.clone());
            }
            let rows: Vec<_> = found.rows.iter().map(|(id, row)| (id.0, row.recipients)).collect();
            assert_eq!(rows, [(0, 4), (1_000_000, 4)]);
        }
    }
}
