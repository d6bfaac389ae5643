//! The `reroute` action, which moves queued recipients to other virtual MTAs.

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_proto::admin as proto;
use convoy_proto::admin::list_item::Item;
use convoy_state::model::Stored;
use tonic::Status;

use super::filter::Filter;
use super::paginate::MessageCursor;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::Items;

/// The target virtual MTAs of a reroute request, or `None` for any other action.
pub(crate) fn target_vmtas(
    ports: &Ports,
    filter: &Filter,
    request: &proto::ListRequest,
) -> Result<Option<Vec<String>>, Status> {
    if request.action() != proto::ListAction::Reroute {
        return Ok(None);
    }
    if !filter.is_specific() {
        return Err(Status::invalid_argument(
            "reroute needs --tenant, --queue or --job; use --queue=*/* to select everything",
        ));
    }
    let (config, name) = (ports.runtime.config(), &request.vmta);
    if config.vmtas.contains_key(name) {
        return Ok(Some(vec![name.clone()]));
    }
    let unknown = || {
        let hint = config.vmta_hint(name);
        Status::invalid_argument(format!("there is no virtual MTA or pool `{name}`{hint}"))
    };
    config.pools.get(name).map(|pool| Some(pool.members.clone())).ok_or_else(unknown)
}

/// Scans this node's messages and reroutes the matching recipients.
pub(crate) async fn here(
    ports: &Ports,
    scope: Scope,
    filter: &Filter,
    by: &[String],
    items: &Items<proto::ListItem>,
) -> proto::ListDone {
    let now = Timestamp::now();
    let mut walk = MessageCursor::matching(ports, filter).await;
    let mut done = proto::ListDone::default();
    while let Some(page) = walk.next().await {
        let selected: Vec<_> =
            page.iter().filter_map(|stored| recipients(stored, filter, by, now)).collect();
        let count: u64 = selected.iter().map(|(_, recipients)| recipients.len() as u64).sum();
        if count > 0 {
            let moved = ports.delivery.reroute(selected, by.to_vec()).await;
            done.recipients += moved;
            done.in_work += count.saturating_sub(moved);
        }
        if scope == Scope::Here {
            let examined = Some(Item::Examined(walk.examined));
            let _gone = items.send(Ok(proto::ListItem { item: examined })).await;
        }
        if items.is_closed() {
            break;
        }
    }
    let by = by.join(", ");
    tracing::info!("{} recipients rerouted to {by} on this node", done.recipients);
    done
}

/// The recipients of a message that match the filter and can be rerouted.
fn recipients(
    stored: &Stored,
    filter: &Filter,
    by: &[String],
    now: Timestamp,
) -> Option<(Locator, Vec<u16>)> {
    let selected = filter.select(stored, now).filter(|(_, known)| can_reroute(&known.queue, by));
    let selected: Vec<u16> = selected.map(|(waiting, _)| waiting.recipient).collect();
    (!selected.is_empty()).then_some((stored.locator, selected))
}

/// Whether mail in `queue` can be rerouted to the virtual MTAs in `by`: at least one of them must
/// differ from the queue's own. Mail in a pseudo-queue, which is never sent, cannot be rerouted.
fn can_reroute(queue: &QueueName, by: &[String]) -> bool {
    !sends_nothing(&queue.domain) && by.iter().any(|vmta| *vmta != queue.vmta)
}
