//! The calls that show, fix and reset the controllers of adaptive shaping. Their state is
//! replicated, so no other node is asked.

mod creation;
mod selector;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_proto::controllers::{
    ControllerFilter, ControllerScope, FixControllersRequest, ListControllersReply,
    ListControllersRequest,
};
use convoy_proto::shaping::controller::Phase;
use convoy_proto::shaping::{
    ChangeReply, Controller, FixRequest, Limits, ResetRequest, Scope, ScopedController,
    ScopedUpdate, ShowReply, ShowRequest, Update,
};
use convoy_proto::shaping_text::UNTIL_RESET;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::shaping::{Controllers, MAX_UPDATES, is_preset, note_adjustment};
use tonic::Status;

use self::selector::Selector;
pub(crate) use self::selector::is_shaped;
use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::reply::refused;

/// How often a change is tried while the controller changes by itself.
const ATTEMPTS: usize = 8;
/// The highest limits that can be set.
const MAX_PER_HOUR: u64 = 1_000_000_000;
const MAX_CONNECTIONS: u32 = 100_000;
const MAX_DURATION_MS: u64 = 365 * 24 * 3_600_000;
/// How many domains the reason for a queue's wait names.
const MAX_NAMED_DOMAINS: usize = 3;

/// What happens to a controller.
enum Edit {
    Replace(Box<Controller>),
    Remove,
}

/// The controllers as this node has applied them.
pub(crate) fn controllers(ports: &Ports) -> Arc<Controllers> {
    Arc::clone(&ports.meta.cluster().borrow().shaping)
}

/// The sender and recipient domains that have a limit at `provider`, such as `sender domain
/// a.example or recipient domain b.example`. The slowest come first.
pub(crate) fn limited_domains(all: &Controllers, provider: &str) -> Option<String> {
    let is_domain = |scope| matches!(scope, Scope::SenderDomain | Scope::RecipientDomain);
    let mut rows: Vec<_> = all.scoped_of(provider).filter(|row| is_domain(row.scope())).collect();
    rows.sort_by_key(|row| row.per_hour().unwrap_or(u64::MAX));
    let named = rows.iter().take(MAX_NAMED_DOMAINS).map(|row| row.describe_subject());
    let more = (rows.len() > MAX_NAMED_DOMAINS)
        .then(|| format!("{} more domain(s)", rows.len() - MAX_NAMED_DOMAINS));
    (!rows.is_empty()).then(|| named.chain(more).collect::<Vec<_>>().join(" or "))
}

fn of_addresses(provider: &str, source: &str) -> ControllerFilter {
    let scope = ControllerScope::SourceAddress.into();
    ControllerFilter { provider: provider.to_owned(), scope, subject: source.to_owned() }
}

/// The call of the admin service, which knows only source addresses.
pub(crate) async fn show(ports: &Ports, request: ShowRequest) -> Result<ShowReply, Status> {
    let filter = Some(of_addresses(&request.provider, ""));
    let reply =
        list(ports, ListControllersRequest { filter, max_items: request.max_items }).await?;
    let controllers = reply.controllers.into_iter().filter_map(|it| it.controller).collect();
    Ok(ShowReply { controllers, total: reply.total })
}

/// The call of the admin service, which knows only source addresses.
pub(crate) async fn fix(
    ports: &Ports,
    request: &FixRequest,
    author: &str,
) -> Result<ChangeReply, Status> {
    let filter = Some(of_addresses(&request.provider, &request.source));
    let (limits, duration_ms) = (request.limits, request.duration_ms);
    fix_selected(ports, FixControllersRequest { filter, limits, duration_ms }, author).await
}

/// The call of the admin service, which knows only source addresses.
pub(crate) async fn reset(ports: &Ports, request: &ResetRequest) -> Result<ChangeReply, Status> {
    reset_selected(ports, of_addresses(&request.provider, &request.source)).await
}

pub(crate) async fn list(
    ports: &Ports,
    request: ListControllersRequest,
) -> Result<ListControllersReply, Status> {
    let selector = Selector::new(ports, request.filter.unwrap_or_default()).await?;
    let all = controllers(ports);
    let mut rows = selector.select(&all, &ports.runtime.config());
    rows.sort_by_key(|row| Reverse(row.state.adjustments.last().map(|last| last.at)));
    let total = rows.len() as u64;
    let address_total = rows.iter().filter(|row| row.scoped.is_none()).count() as u64;
    let mut counts = BTreeMap::new();
    rows.retain(|row| {
        let count = counts.entry(row.scope).or_insert(0);
        *count += 1;
        request.max_items == 0 || *count <= request.max_items
    });
    let controllers = rows.iter().map(|row| row.listed(&all)).collect();
    Ok(ListControllersReply { controllers, total, address_total })
}

fn check_limits(scope: ControllerScope, limits: Limits) -> Result<(), Status> {
    if scope == ControllerScope::Connection {
        return Err(refused(
            "the messages of a connection cannot be fixed: configure max-msg-per-connection",
        ));
    }
    if limits.per_hour.is_some_and(|rate| !(1..=MAX_PER_HOUR).contains(&rate)) {
        return Err(refused(format_args!("the rate must be from 1/h to {MAX_PER_HOUR}/h")));
    }
    if limits.connections.is_some() && scope != ControllerScope::SourceAddress {
        return Err(refused("only a source address has a limit on connections"));
    }
    if limits.connections.is_some_and(|limit| !(1..=MAX_CONNECTIONS).contains(&limit)) {
        return Err(refused(format_args!("the connections must be from 1 to {MAX_CONNECTIONS}")));
    }
    Ok(())
}

pub(crate) async fn fix_selected(
    ports: &Ports,
    request: FixControllersRequest,
    author: &str,
) -> Result<ChangeReply, Status> {
    let mut filter = request.filter.unwrap_or_default();
    if filter.scope == i32::from(ControllerScope::Unspecified) {
        filter.set_scope(ControllerScope::SourceAddress);
    }
    let (scope, wanted) = (filter.scope(), request.limits.unwrap_or_default());
    check_limits(scope, wanted)?;
    let now = ports.meta.now().0;
    let fixed_until = match request.duration_ms {
        0 => UNTIL_RESET,
        duration_ms @ ..=MAX_DURATION_MS => now + duration_ms,
        _ => return Err(refused("limits can be fixed for at most 365d, or until a reset")),
    };
    let selector = Selector::for_change(ports, filter.clone()).await?;
    let is_empty = |all: &Controllers| selector.select(all, &ports.runtime.config()).is_empty();
    let has_none = is_empty(&controllers(ports));
    let has_limits = wanted != Limits::default();
    let blank = match has_none || (has_limits && scope == ControllerScope::SourceAddress) {
        true => Box::pin(creation::blank_controllers(ports, &filter)).await,
        false => Controllers::default(),
    };
    if has_none && is_empty(&blank) {
        return Err(Status::not_found(format!(
            "no controller matches at {}: see `mtactl show shaping`. To create one, name a single \
             domain that has `adaptive-shaping yes`, and if necessary its --source",
            filter.provider
        )));
    }
    change(ports, &selector, &blank, |old| {
        let current = old.limits.unwrap_or_default();
        let limits = Some(Limits {
            per_hour: wanted.per_hour.or(current.per_hour),
            connections: wanted.connections.or(current.connections),
        });
        if (limits, fixed_until) == (old.limits, old.fixed_until) {
            return None;
        }
        let is_created = old.revision == 0 || is_preset(old);
        let phase = (!is_created).then_some(Phase::Probes(0));
        let mut new = Controller { limits, fixed_until, phase, ..old.clone() };
        note_adjustment(&mut new, now, format!("fixed by {author}"));
        Some(Edit::Replace(Box::new(new)))
    })
    .await
}

pub(crate) async fn reset_selected(
    ports: &Ports,
    filter: ControllerFilter,
) -> Result<ChangeReply, Status> {
    let selector = Selector::for_change(ports, filter).await?;
    change(ports, &selector, &Controllers::default(), |_| Some(Edit::Remove)).await
}

/// Commits the edit of each selected controller, which is taken from `blank` if it is not stored.
/// `edit` returns `None` if there is nothing left to change.
async fn change(
    ports: &Ports,
    selector: &Selector,
    blank: &Controllers,
    edit: impl Fn(&Controller) -> Option<Edit> + Send + Sync,
) -> Result<ChangeReply, Status> {
    let applied = |outcome| if let ChangeOutcome::Number(count) = outcome { count } else { 0 };
    let mut changed = 0;
    for _ in 0..ATTEMPTS {
        let (addresses, scoped) = updates(ports, selector, blank, &edit);
        let wanted = changed + (addresses.len() + scoped.len()) as u64;
        for batch in addresses.chunks(MAX_UPDATES) {
            changed += applied(commit::commit(ports, Change::shape(batch.to_vec())).await?);
        }
        for batch in scoped.chunks(MAX_UPDATES) {
            let proposed = ports.meta.shape_scoped(batch.to_vec()).await;
            changed += applied(commit::confirm(ports, proposed).await?);
        }
        if changed == wanted {
            return Ok(ChangeReply { changed });
        }
    }
    Err(Status::aborted(format!("only {changed} controller(s) could be changed; try again")))
}

/// The updates of the selected controllers of source addresses, and those of the others.
fn updates(
    ports: &Ports,
    selector: &Selector,
    blank: &Controllers,
    edit: &impl Fn(&Controller) -> Option<Edit>,
) -> (Vec<Update>, Vec<ScopedUpdate>) {
    let (all, mut addresses, mut others) = (controllers(ports), Vec::new(), Vec::new());
    let config = ports.runtime.config();
    let missing = selector.select(blank, &config).into_iter().filter(|row| !row.is_in(&all));
    for row in selector.select(&all, &config).into_iter().chain(missing) {
        let (controller, remove) = match edit(row.state) {
            Some(Edit::Replace(new)) => (Some(*new), false),
            Some(Edit::Remove) => (Some(row.state.clone()), true),
            None => continue,
        };
        match row.scoped {
            None => addresses.push(Update { controller, remove, ..Update::default() }),
            Some(old) => {
                let scoped = Some(ScopedController { controller, ..old.clone() });
                others.push(ScopedUpdate { scoped, remove, ..ScopedUpdate::default() });
            }
        }
    }
    (addresses, others)
}

#[cfg(test)]
pub(crate) mod tests;
