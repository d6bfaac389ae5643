//! The calls of `show warmup` and `set warm-up-day`: the warm-up progress of cold virtual MTAs per
//! domain, and why a quota has stayed. The state is replicated, so no other node is asked.

use std::cmp::Reverse;
use std::collections::HashMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin as proto;
use convoy_proto::storage::command::Kind;
use convoy_proto::warmup::{DayChange, HoldsReply, HoldsRequest, SetDayReply, SetDayRequest};
use convoy_state::machine::CommandResult;
use convoy_state::meta::model::warm_up::{Hold, WarmUp, begin_day, given_on, limit_on};
use tonic::{Request, Response, Status};

use super::filter::queues_or_all;
use super::selection::{Selection, one_queue};
use crate::actions::{Arguments, Summary, Words, changed};
use crate::ports::Ports;
use crate::rpc::applied::applied_here;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, not_recorded, refused};

pub(crate) async fn holds(ports: &Ports, request: Request<HoldsRequest>) -> Reply<HoldsReply> {
    let pattern = queues_or_all(&request.get_ref().pattern)?;
    let selection = Selection::resolve(ports, pattern).await;
    let mut holds = ports.meta.warm_up_holds().await;
    holds.retain(|hold| selection.matches(&queue(&hold.domain, &hold.vmta)));
    Ok(Response::new(HoldsReply { holds }))
}

impl Arguments for SetDayRequest {
    fn add_to(&self, words: Words) -> Words {
        words.word(self.day).word(&self.queue)
    }
}

impl Summary for SetDayReply {
    fn summary(&self) -> String {
        changed(self.day != self.previous_day)
    }
}

pub(crate) async fn set_day(
    ports: &Ports,
    scope: Scope,
    request: &SetDayRequest,
) -> Result<SetDayReply, Status> {
    if scope == Scope::Here {
        return Err(refused("all nodes share the day of a warm-up: leave out --local"));
    }
    let (name, schedule) = configured(ports, one_queue(&request.queue)?).await?;
    let day = request.day;
    let Some(limit) = day.checked_sub(1).and_then(|at| schedule.get(at as usize)).copied() else {
        let last = schedule.len();
        return Err(refused(format!("the schedule of {name} has the days 1 to {last}")));
    };
    let (domain, vmta) = (name.domain.clone(), name.vmta.clone());
    let change = DayChange { domain, vmta, today: Timestamp::now().local_day(), day, schedule };
    let proposed = ports.meta.propose_command(Kind::SetWarmUpDay(change));
    let (result, index) = proposed.await.map_err(not_recorded)?;
    let Some(CommandResult::Number(previous)) = result else {
        return Err(Status::failed_precondition(
            "the day was not set: too many domains are being counted, or node clocks differ by \
             a day",
        ));
    };
    applied_here(ports, proto::ObjectsAwaitRequest { index }).await?;
    let previous_day = u32::try_from(previous).unwrap_or(u32::MAX);
    Ok(SetDayReply { domain: name.domain, vmta: name.vmta, day, previous_day, limit })
}

/// The name under which a domain's mail for a cold virtual MTA is counted, and its schedule.
async fn configured(ports: &Ports, cold: QueueName) -> Result<(QueueName, Vec<u64>), Status> {
    let config = ports.runtime.config();
    let warm: Vec<String> = config.warmer_than(&cold.vmta).into_iter().cloned().collect();
    for vmta in &warm {
        let home = ports.delivery.home(queue(&cold.domain, vmta)).await;
        if let Some((_, schedule)) = config.warm_up_by(&home) {
            return Ok((queue(&home.domain, &cold.vmta), schedule.to_vec()));
        }
    }
    let reason = if warm.is_empty() {
        format!("no cold-virtual-mta directive names {}", cold.vmta)
    } else {
        format!("the domain has no max-cold-virtual-mta-msg in {}", warm.join(", "))
    };
    Err(Status::failed_precondition(format!("{cold} is not warming up: {reason}")))
}

/// The matching warm-ups, with the number of recipients sent today.
pub(crate) async fn rows(
    ports: &Ports,
    request: proto::WarmUpsRequest,
) -> Result<proto::WarmUpsReply, Status> {
    let selection = Selection::resolve(ports, queues_or_all(&request.pattern)?).await;
    let today = Timestamp::now().local_day();
    let known = ports.meta.warm_ups().await;
    let holds = ports.meta.warm_up_holds().await;
    let holds: HashMap<_, _> =
        holds.into_iter().map(|hold| (queue(&hold.domain, &hold.vmta), hold)).collect();
    let selected = |one: WarmUp| {
        let name = queue(&one.domain, &one.vmta);
        selection.matches(&name).then(|| row(one, holds.get(&name), today))
    };
    let mut rows: Vec<_> = known.into_iter().filter_map(selected).collect();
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

fn queue(domain: &str, vmta: &str) -> QueueName {
    QueueName { domain: domain.to_owned(), vmta: vmta.to_owned() }
}

fn row(mut one: WarmUp, hold: Option<&Hold>, today: u32) -> proto::WarmUpRow {
    let (first_day, last_day) = (hold.map_or(one.first_day, |hold| hold.first_day), one.day);
    // If another node has already moved the warm-up on to the next day, that day counts as today on
    // all nodes.
    begin_day(&mut one, hold, today);
    proto::WarmUpRow {
        day: one.day.saturating_sub(one.first_day).saturating_add(1),
        sent: given_on(&one, one.day),
        limit: limit_on(&one, one.day),
        first_day,
        last_day,
        domain: one.domain,
        vmta: one.vmta,
    }
}
