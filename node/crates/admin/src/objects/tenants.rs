//! The gRPC service for tenants.

pub(crate) mod sender_domains;
mod settings;
mod warnings;

use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::admin::SwitchReply;
use convoy_proto::objects::{
    self as proto, ApiKey, DkimKey, Pause, PauseNote, StoredOptions, Tenant, TenantOptions,
    TenantReply, User,
};
use convoy_proto::pauses::PauseType::{OwnJob, OwnTransmission, TenantJob};
use convoy_proto::tenant_lists::is_all;
use convoy_state::meta::directory::{Entry, Object};
use convoy_state::meta::model::Change;
use convoy_state::meta::pause::supersedes;
use convoy_state::partition::tenants::{PERIODS, Volume};
use tonic::{Request, Status};

use self::warnings::warnings;
use super::page::page;
use super::usage::usage;
use super::{commit, names};
use crate::actions::Action;
use crate::ports::Ports;
use crate::rpc::reply::{Reply, not_recorded};

pub(crate) async fn create_or_update(
    ports: &Arc<Ports>,
    request: Request<proto::UpdateTenantRequest>,
) -> Reply<TenantReply> {
    let proto::UpdateTenantRequest { expected_version, options, .. } = request.get_ref();
    if *expected_version == Some(0) && options.is_some() {
        let action = Action::begin(ports, "tenant create", &request).await;
        let proto::UpdateTenantRequest { tenant, options, .. } = request.into_inner();
        return action.run(create(ports, tenant.unwrap_or_default(), options)).await;
    }
    let action = Action::begin(ports, "tenant update", &request).await;
    action.run(update(ports, request.into_inner())).await
}

pub(crate) async fn list(
    ports: &Ports,
    request: Request<proto::ListRequest>,
) -> Reply<proto::TenantPage> {
    let request = proto::ListRequest { tenant: None, ..request.into_inner() };
    let (tenants, next_page_token) = page::<Tenant>(ports, &request)?;
    let options_of = |it: &Tenant| (it.name.clone(), stored_options(ports, &it.name));
    let options = tenants.iter().map(options_of).collect();
    Ok(proto::TenantPage { tenants, next_page_token, options }.into())
}

pub(crate) async fn create(
    ports: &Ports,
    tenant: Tenant,
    options: Option<TenantOptions>,
) -> Result<TenantReply, Status> {
    let tenant = Tenant { revision: None, pause_note: None, suspension_note: None, ..tenant };
    names::check(Tenant::NOUN, &tenant.name)?;
    let tenant = settings::normalise(tenant)?;
    check_level(ports, &tenant)?;
    settings::check_vmtas(&ports.runtime.config(), &tenant.vmtas, &[])?;
    settings::check_filters(&ports.runtime.config(), &tenant.content_filters, &[])?;
    let options = options_row(&tenant.name, options)?;
    let tenant = commit::create_with(ports, tenant, Bytes::new(), options).await?;
    Ok(with_warnings(ports, (tenant, true)))
}

/// A node of 0.6 would take `*` for the name of a domain or a virtual MTA.
fn check_level(ports: &Ports, tenant: &Tenant) -> Result<(), Status> {
    let has_all = is_all(&tenant.sender_domains) || is_all(&tenant.vmtas);
    if has_all && ports.meta.cluster().borrow().level < 7 {
        let text =
            "'*' needs format level 7: run `mtactl cluster upgrade --finish`, or list the names";
        return Err(Status::failed_precondition(text));
    }
    Ok(())
}

fn options_row(name: &str, new: Option<TenantOptions>) -> Result<Option<StoredOptions>, Status> {
    let options = new.map(settings::normalise_options).transpose()?;
    Ok(options.map(|options| StoredOptions::of_tenant(name, options)))
}

fn stored_options(ports: &Ports, name: &str) -> TenantOptions {
    Arc::unwrap_or_clone(commit::directory(ports).tenant_options(name))
}

async fn update(
    ports: &Ports,
    proto::UpdateTenantRequest { tenant, expected_version, options }: proto::UpdateTenantRequest,
) -> Result<TenantReply, Status> {
    let new = settings::normalise(tenant.unwrap_or_default())?;
    check_level(ports, &new)?;
    let edit = |Entry { value: old, .. }: &mut Entry<Tenant>| {
        settings::check_vmtas(&ports.runtime.config(), &new.vmtas, &old.vmtas)?;
        let (filters, kept) = (&new.content_filters, &old.content_filters);
        settings::check_filters(&ports.runtime.config(), filters, kept)?;
        let Tenant { revision, suspended, paused, pause_note, suspension_note, .. } = old.clone();
        *old = Tenant { revision, suspended, paused, pause_note, suspension_note, ..new.clone() };
        Ok(())
    };
    let options = options_row(&new.name, options)?;
    let stored = commit::update_with(ports, &new.name, expected_version, options, edit).await?;
    Ok(with_warnings(ports, stored))
}

pub(crate) async fn get(ports: &Ports, name: &str, is_tenant: bool) -> Result<TenantReply, Status> {
    let tenant = commit::find::<Tenant>(ports, name)?.value.clone();
    // The warnings are for operators, and compare the tenant with all others.
    let stored = (tenant, false);
    let reply = if is_tenant { updated(ports, stored) } else { with_warnings(ports, stored) };
    let own_pauses = ports.queue.pause_rules().pauses_of(&[OwnJob, OwnTransmission], name);
    let counters = match ports.queue.tenant_counters(name).await {
        Ok(counters) => counters,
        Err(usage_problem) => return Ok(TenantReply { usage_problem, own_pauses, ..reply }),
    };
    let Volume { recipients: queued_recipients, bytes: queued_bytes, .. } = counters.queued;
    let usage = Some(proto::TenantUsage { queued_recipients, queued_bytes });
    let recent = |(seconds, Volume { messages, recipients, .. }): (u32, Volume)| {
        proto::RecentMail { period_seconds: seconds.into(), messages, recipients }
    };
    let recent = PERIODS.into_iter().zip(counters.recent).map(recent).collect();
    Ok(TenantReply { usage, recent, own_pauses, ..reply })
}

pub(crate) async fn suspend(
    ports: &Ports,
    request: proto::NameRequest,
    author: String,
) -> Result<TenantReply, Status> {
    let note = PauseNote { author, since: ports.meta.now().as_millis(), ..PauseNote::default() };
    let edit = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        if !std::mem::replace(&mut tenant.suspended, true) {
            tenant.suspension_note = Some(note.clone());
        }
        Ok(())
    };
    Ok(updated(ports, commit::update(ports, &request.name, request.expected_version, edit).await?))
}

/// Lets a tenant send again, whatever had stopped it.
pub(crate) async fn resume(
    ports: &Ports,
    request: proto::NameRequest,
) -> Result<TenantReply, Status> {
    let edit = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        (tenant.suspended, tenant.suspension_note) = (false, None);
        (tenant.paused, tenant.pause_note) = (false, None);
        Ok(())
    };
    Ok(updated(ports, commit::update(ports, &request.name, request.expected_version, edit).await?))
}

/// Pauses the delivery of a tenant's mail.
pub(crate) async fn pause_delivery(
    ports: &Ports,
    name: &str,
    note: PauseNote,
) -> Result<SwitchReply, Status> {
    let edit = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        if !tenant.paused || supersedes(&note, tenant.pause_note.as_ref()) {
            (tenant.paused, tenant.pause_note) = (true, Some(note.clone()));
        }
        Ok(())
    };
    let (tenant, changed) = commit::update(ports, name, None, edit).await?;
    let unconfirmed = commit::lacking(ports, tenant.revision().version).await;
    Ok(SwitchReply { changed, unconfirmed, ..SwitchReply::default() })
}

/// Resumes the delivery of a tenant's mail. `still_held_by` has the tenant's name if it is
/// suspended.
pub(crate) async fn resume_delivery(ports: &Ports, name: &str) -> Result<SwitchReply, Status> {
    let edit = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        (tenant.paused, tenant.pause_note) = (false, None);
        Ok(())
    };
    let (tenant, changed) = commit::update(ports, name, None, edit).await?;
    let still_held_by = Vec::from_iter(tenant.suspended.then_some(tenant.name));
    Ok(SwitchReply { changed, still_held_by, ..SwitchReply::default() })
}

/// Ends a tenant's pause or suspension unless its note has changed, and returns whether it did.
pub(crate) async fn end_pause(ports: &Ports, pause: &Pause) -> Result<bool, Status> {
    let edit = |Entry { value: tenant, .. }: &mut Entry<Tenant>| {
        let (is_set, note) = match pause.target() {
            proto::PauseTarget::Tenant => (&mut tenant.paused, &mut tenant.pause_note),
            _ => (&mut tenant.suspended, &mut tenant.suspension_note),
        };
        if *note == pause.note {
            (*is_set, *note) = (false, None);
        }
        Ok(())
    };
    Ok(commit::update(ports, &pause.name, None, edit).await?.1)
}

fn updated(ports: &Ports, (tenant, changed): (Tenant, bool)) -> TenantReply {
    let options = Some(stored_options(ports, &tenant.name));
    TenantReply { tenant: Some(tenant), changed, options, ..TenantReply::default() }
}

fn with_warnings(ports: &Ports, stored: (Tenant, bool)) -> TenantReply {
    let warnings = warnings(&commit::directory(ports), &ports.runtime.config(), &stored.0);
    TenantReply { warnings, ..updated(ports, stored) }
}

pub(crate) async fn delete(
    ports: &Ports,
    request: proto::DeleteTenantRequest,
) -> Result<proto::DeleteReply, Status> {
    let proto::DeleteTenantRequest { name, expected_version, with_credentials } = request;
    commit::check_version(&commit::find::<Tenant>(ports, &name)?.value, expected_version)?;
    if !with_credentials {
        check_has_no::<User>(ports, &name)?;
        check_has_no::<ApiKey>(ports, &name)?;
        check_has_no::<DkimKey>(ports, &name)?;
    }
    let queued = usage(ports, &name).await?.queued_recipients;
    if queued > 0 {
        return Err(Status::failed_precondition(format!(
            "the tenant {name} has {queued} queued recipient(s): wait for their delivery, or \
             delete them"
        )));
    }
    // A later tenant of this name must not inherit them.
    for pause in ports.queue.pause_rules().pauses_of(&[OwnJob, OwnTransmission, TenantJob], &name) {
        ports.meta.change(Change::end_pause(pause)).await.map_err(not_recorded)?;
    }
    commit::delete::<Tenant>(ports, &name, expected_version).await?;
    Ok(proto::DeleteReply {})
}

fn check_has_no<T: Object>(ports: &Ports, tenant: &str) -> Result<(), Status> {
    let Some(first) = commit::directory(ports).page::<T>(Some(tenant), "", 1).pop() else {
        return Ok(());
    };
    Err(Status::failed_precondition(format!(
        "the tenant {tenant} has the {} {:?}: delete its users and keys first, or delete it \
         with its credentials",
        T::NOUN,
        first.value.name()
    )))
}

#[cfg(test)]
mod tests;
