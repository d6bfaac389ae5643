//! The diversions of pools: listing them, and the `disable diversion` and `enable diversion` calls.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin::{SetDiversionRequest, SwitchReply};
use convoy_proto::objects::{Diversion, DiversionChange, DiversionState};
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::queue_pattern::QueuePattern;
use tonic::Status;

use super::selection::Selection;
use crate::ports::Ports;
use crate::rpc::reply::{not_recorded, refused};

/// The diversions from or to the selected queues.
pub(super) fn selected(ports: &Ports, selection: &Selection) -> Vec<Diversion> {
    let is_selected = |one: &&Diversion| {
        let members = one.blocked.iter().chain([&one.substitute]);
        let mut queues =
            members.flat_map(|it| QueuePattern::parse(&format!("{}/{it}", one.provider)));
        one.state() != DiversionState::Ended && queues.any(|queues| selection.touches(&queues))
    };
    let all = Arc::clone(&ports.meta.cluster().borrow().diversions);
    all.all().filter(is_selected).cloned().collect()
}

/// Turns the pool's diversions for a domain off, or restarts them.
pub(crate) async fn set(
    ports: &Ports,
    request: &SetDiversionRequest,
    author: &str,
) -> Result<SwitchReply, Status> {
    let found = find(ports, request).await?;
    let state = if request.enabled { DiversionState::Waiting } else { DiversionState::Disabled };
    let is_affected = |one: &Diversion| match request.enabled {
        true => one.is_off(),
        false => one.state() != DiversionState::Disabled,
    };
    let overridden = |old: Diversion| {
        // A blocked substitute would stop the diversion again at once.
        let is_kept = !request.enabled || !old.blocked.contains(&old.substitute);
        let diversion = Diversion {
            state: state.into(),
            substitute: if is_kept { old.substitute.clone() } else { String::new() },
            since: Timestamp::now().as_millis(),
            evidence: format!("by administrator {author}"),
            ..old
        };
        DiversionChange { diversion: Some(diversion), action: None }
    };
    let changes: Vec<_> = found.into_iter().filter(is_affected).map(overridden).collect();
    if changes.is_empty() {
        return Ok(SwitchReply::default());
    }
    match ports.meta.change(Change::divert(changes)).await.map_err(not_recorded)? {
        ChangeOutcome::Refused => {
            Err(Status::aborted("the diversion has just changed: check it and repeat the command"))
        }
        ChangeOutcome::Done | ChangeOutcome::Number(_) => {
            Ok(SwitchReply { changed: true, ..SwitchReply::default() })
        }
    }
}

/// The diversions that a request names. Fails if there is none.
async fn find(ports: &Ports, request: &SetDiversionRequest) -> Result<Vec<Diversion>, Status> {
    let SetDiversionRequest { pool, domain, .. } = request;
    if domain.contains('/') {
        return Err(refused("a diversion belongs to a domain: leave out the virtual MTA"));
    }
    let pattern = QueuePattern::parse_idn(&format!("{domain}/*")).map_err(refused)?;
    let selection = Selection::resolve(ports, pattern).await;
    let mut found = selected(ports, &selection);
    found.retain(|one| one.pool.eq_ignore_ascii_case(pool));
    let wider = found.first().map(|one| one.provider.clone());
    found.retain(|one| {
        let queue = |vmta: &String| QueueName { domain: one.provider.clone(), vmta: vmta.clone() };
        one.blocked.iter().any(|member| selection.matches(&queue(member)))
    });
    if !found.is_empty() {
        return Ok(found);
    }
    Err(Status::not_found(match wider {
        Some(wider) => format!("the diversion covers more than this domain: name it as '{wider}'"),
        None => "this pool has no diversion for this domain; `mtactl show disabled sources` lists \
                 the diversions"
            .to_owned(),
    }))
}
