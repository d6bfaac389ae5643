//! Ends exactly one pause, for the console and for a pause whose time is over.

use convoy_proto::admin::SwitchReply;
use convoy_proto::format;
use convoy_proto::objects::{Pause, PauseNote, PauseTarget};
use convoy_proto::pauses::PauseType::{self, Job, Queue, SuspendedTenant, Tenant, TenantJob};
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::queue_pattern::{QueuePattern, jobs_overlap, matches};
use tonic::Status;

use super::list;
use crate::objects::tenants;
use crate::ports::Ports;
use crate::rpc::reply::not_recorded;

/// Ends a pause, unless an operator has ended or changed it meanwhile.
pub(super) async fn end(ports: &Ports, pause: &Pause) -> Result<bool, Status> {
    if matches!(pause.target(), PauseTarget::Tenant | PauseTarget::SuspendedTenant) {
        return tenants::end_pause(ports, pause).await;
    }
    let outcome = ports.meta.change(Change::end_pause(pause.clone())).await;
    Ok(outcome.map_err(not_recorded)? == ChangeOutcome::Number(1))
}

/// Handles `EndPause`.
pub(crate) async fn named(ports: &Ports, asked: Pause) -> Result<SwitchReply, Status> {
    let is_asked = |it: &Pause| {
        (it.target, &it.name, &it.tenant) == (asked.target, &asked.name, &asked.tenant)
    };
    let (own, others): (Vec<_>, Vec<_>) = list::all(ports).into_iter().partition(is_asked);
    let changed = match own.first() {
        Some(pause) => end(ports, pause).await?,
        None => false,
    };
    let remaining = others.iter().filter(|it| overlaps(own.first().unwrap_or(&asked), it));
    let describe = |it: &Pause| match it.target() {
        PauseTarget::SuspendedTenant => format!("the suspension of {}", it.name),
        _ => format!("the pause of {} {}", format::pause_kind(it), format::paused_name(it)),
    };
    Ok(SwitchReply {
        changed,
        still_held_by: remaining.map(describe).collect(),
        ..Default::default()
    })
}

/// Whether `other` stops some of the mail that `ended` has stopped.
fn overlaps(ended: &Pause, other: &Pause) -> bool {
    let is_exact = |it: &Pause| it.note.as_ref().is_some_and(PauseNote::names_one_job);
    let shares_tenant =
        ended.tenant.is_none() || other.tenant.is_none() || ended.tenant == other.tenant;
    match PauseType::of(ended).zip(PauseType::of(other)) {
        Some((Queue, Queue)) => {
            let [one, other] = [ended, other].map(|it| QueuePattern::parse_idn(&it.name).ok());
            one.zip(other).is_some_and(|(one, other)| one.touches(&other))
        }
        Some((Job | TenantJob, Job | TenantJob)) => {
            shares_tenant
                && match (is_exact(ended), is_exact(other)) {
                    (true, true) => ended.name == other.name,
                    (true, false) => matches(&other.name, &ended.name),
                    (false, true) => matches(&ended.name, &other.name),
                    (false, false) => jobs_overlap(&ended.name, &other.name),
                }
        }
        Some((TenantJob, Tenant | SuspendedTenant)) => ended.tenant.as_ref() == Some(&other.name),
        Some((Tenant | SuspendedTenant, Tenant | SuspendedTenant)) => ended.name == other.name,
        _ => false,
    }
}
