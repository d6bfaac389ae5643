//! The calls that show, fix and reset the controllers of adaptive shaping. Their state is
//! replicated, so no other node is asked.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_schema::shaping::controller::Phase;
use convoy_schema::shaping::{
    ChangeReply, Controller, FixRequest, Limits, ResetRequest, ShowReply, ShowRequest, Update,
};
use convoy_schema::shaping_text::UNTIL_RESET;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::meta::shaping::{MAX_UPDATES, note_adjustment};
use tonic::Status;

use super::filter::queues_or_all;
use super::selection::Selection;
use crate::objects::commit;
use crate::rpc::reply::refused;
use crate::service::Ports;

/// How often a change is tried while the controller changes by itself.
const ATTEMPTS: usize = 8;
/// The highest limits that can be set.
const MAX_PER_HOUR: u64 = 1_000_000_000;
const MAX_CONNECTIONS: u32 = 100_000;
const MAX_DURATION_MS: u64 = 365 * 24 * 3_600_000;

/// The controllers that a request names.
struct Selector {
    queues: Selection,
    source: Option<IpAddr>,
}

impl Selector {
    async fn new(ports: &Ports, provider: &str, source: &str) -> Result<Self, Status> {
        let is_domain = !provider.is_empty() && !provider.contains('/');
        let pattern = if is_domain { format!("{provider}/*") } else { provider.to_owned() };
        let invalid = |_| refused("the source is not an IP address");
        let source = (!source.is_empty()).then(|| source.parse()).transpose().map_err(invalid)?;
        Ok(Self { queues: Selection::resolve(ports, queues_or_all(&pattern)?).await, source })
    }

    /// For a change. A controller serves all virtual MTAs, so the request must name none.
    async fn for_change(ports: &Ports, provider: &str, source: &str) -> Result<Self, Status> {
        let domain = provider.strip_suffix("/*").unwrap_or(provider);
        if domain.is_empty() || domain.contains('/') {
            return Err(refused(
                "name a domain, a rollup or '*', and choose addresses by --source",
            ));
        }
        Self::new(ports, domain, source).await
    }

    fn select(&self, ports: &Ports) -> Vec<Controller> {
        let all = Arc::clone(&ports.meta.cluster().borrow().shaping);
        let is_selected = |(source, controller): &(IpAddr, &Controller)| {
            let queues = QueueName { domain: controller.provider.clone(), vmta: "*".to_owned() };
            self.source.is_none_or(|wanted| wanted == *source)
                && QueuePattern::parse(&queues.to_string()).is_ok_and(|it| self.queues.touches(&it))
        };
        all.all().filter(is_selected).map(|(_, controller)| controller.clone()).collect()
    }
}

pub(crate) async fn show(ports: &Ports, request: ShowRequest) -> Result<ShowReply, Status> {
    let mut controllers = Selector::new(ports, &request.provider, "").await?.select(ports);
    if let Some((_, vmta)) = request.provider.split_once('/').filter(|it| !it.1.contains('*')) {
        let config = ports.runtime.config();
        let sources = config.vmtas.get(vmta).map(|vmta| &vmta.source_hosts[..]).unwrap_or_default();
        let is_used = |source: &str| sources.iter().any(|it| it.address.to_string() == source);
        controllers.retain(|it| {
            config.queue(&it.provider, vmta).adaptive_shaping.is_some()
                && (sources.is_empty() || is_used(&it.source))
        });
    }
    controllers.sort_by_key(|it| Reverse(it.adjustments.last().map(|last| last.at)));
    let total = controllers.len() as u64;
    if request.max_items > 0 {
        controllers.truncate(request.max_items as usize);
    }
    Ok(ShowReply { controllers, total })
}

pub(crate) async fn fix(
    ports: &Ports,
    request: &FixRequest,
    author: &str,
) -> Result<ChangeReply, Status> {
    let Limits { per_hour, connections } = request.limits.unwrap_or_default();
    if per_hour.is_some_and(|rate| !(1..=MAX_PER_HOUR).contains(&rate)) {
        return Err(refused(format_args!("the rate must be from 1/h to {MAX_PER_HOUR}/h")));
    }
    if connections.is_some_and(|limit| !(1..=MAX_CONNECTIONS).contains(&limit)) {
        return Err(refused(format_args!("the connections must be from 1 to {MAX_CONNECTIONS}")));
    }
    let now = ports.meta.now().0;
    let fixed_until = match request.duration_ms {
        0 => UNTIL_RESET,
        duration_ms @ ..=MAX_DURATION_MS => now + duration_ms,
        _ => return Err(refused("limits can be fixed for at most 365d, or until a reset")),
    };
    let selector = Selector::for_change(ports, &request.provider, &request.source).await?;
    if selector.select(ports).is_empty() {
        return Err(Status::not_found(
            "no controller matches: see `mtactl show shaping`. To limit a provider that has not \
             throttled, configure source-ip-max-msg-rate or source-ip-max-smtp-out",
        ));
    }
    change(ports, &selector, |old| {
        let current = old.limits.unwrap_or_default();
        let limits = Some(Limits {
            per_hour: per_hour.or(current.per_hour),
            connections: connections.or(current.connections),
        });
        if (limits, fixed_until) == (old.limits, old.fixed_until) {
            return None;
        }
        let mut new = Controller { limits, fixed_until, phase: Some(Phase::Probes(0)), ..old };
        note_adjustment(&mut new, now, format!("fixed by {author}"));
        Some(Update { controller: Some(new), ..Update::default() })
    })
    .await
}

pub(crate) async fn reset(ports: &Ports, request: &ResetRequest) -> Result<ChangeReply, Status> {
    let selector = Selector::for_change(ports, &request.provider, &request.source).await?;
    let remove = |old| Some(Update { controller: Some(old), remove: true, ..Update::default() });
    change(ports, &selector, remove).await
}

/// Commits the update of each selected controller. `update` returns `None` if there is nothing
/// left to change.
async fn change(
    ports: &Ports,
    selector: &Selector,
    update: impl Fn(Controller) -> Option<Update> + Send + Sync,
) -> Result<ChangeReply, Status> {
    let mut changed = 0;
    for _ in 0..ATTEMPTS {
        let updates: Vec<_> = selector.select(ports).into_iter().filter_map(&update).collect();
        let wanted = changed + updates.len() as u64;
        for batch in updates.chunks(MAX_UPDATES) {
            let outcome = commit::commit(ports, Change::shape(batch.to_vec())).await?;
            changed += if let ChangeOutcome::Number(applied) = outcome { applied } else { 0 };
        }
        if changed == wanted {
            return Ok(ChangeReply { changed });
        }
    }
    Err(Status::aborted(format!("only {changed} controller(s) could be changed; try again")))
}
