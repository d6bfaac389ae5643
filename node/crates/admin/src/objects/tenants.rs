//! The gRPC service for tenants.

mod settings;

use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::admin::{SwitchReply, TenantRequest};
use convoy_proto::objects::tenants_server::Tenants;
use convoy_proto::objects::{self as proto, ApiKey, DkimKey, Tenant, TenantReply, User};
use convoy_state::meta::directory::{Entry, Object};
use tonic::{Request, Status};
use tracing::info;

use super::page::page;
use super::usage::usage;
use super::{commit, names};
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::reply::{Reply, reply};

/// The tenant service of a node.
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }
}

#[tonic::async_trait]
impl Tenants for Service {
    async fn create(&self, request: Request<Tenant>) -> Reply<TenantReply> {
        reply(create(&self.ports, request)).await
    }

    async fn update(&self, request: Request<proto::UpdateTenantRequest>) -> Reply<TenantReply> {
        reply(update(&self.ports, request)).await
    }

    async fn get(&self, request: Request<proto::GetRequest>) -> Reply<TenantReply> {
        reply(get(&self.ports, &request.get_ref().name)).await
    }

    async fn list(&self, request: Request<proto::ListRequest>) -> Reply<proto::TenantPage> {
        let request = proto::ListRequest { tenant: None, ..request.into_inner() };
        let (tenants, next_page_token) = page(&self.ports, &request)?;
        Ok(proto::TenantPage { tenants, next_page_token }.into())
    }

    async fn suspend(&self, request: Request<proto::NameRequest>) -> Reply<TenantReply> {
        reply(set_suspended(&self.ports, request, true)).await
    }

    async fn resume(&self, request: Request<proto::NameRequest>) -> Reply<TenantReply> {
        reply(set_suspended(&self.ports, request, false)).await
    }

    async fn delete(
        &self,
        request: Request<proto::DeleteTenantRequest>,
    ) -> Reply<proto::DeleteReply> {
        reply(delete(&self.ports, request)).await
    }
}

async fn create(ports: &Ports, request: Request<Tenant>) -> Result<TenantReply, Status> {
    let who = caller::name(&request).await;
    let tenant = Tenant { revision: None, ..request.into_inner() };
    names::check(Tenant::NOUN, &tenant.name)?;
    let tenant = settings::normalise(tenant)?;
    settings::check_vmtas(&ports.runtime.config(), &tenant.vmtas, &[])?;
    let tenant = commit::create(ports, tenant, Bytes::new()).await?;
    info!("tenant {} created by {who}", tenant.name);
    Ok(TenantReply { tenant: Some(tenant), changed: true, ..TenantReply::default() })
}

async fn update(
    ports: &Ports,
    request: Request<proto::UpdateTenantRequest>,
) -> Result<TenantReply, Status> {
    let who = caller::name(&request).await;
    let proto::UpdateTenantRequest { tenant, expected_version } = request.into_inner();
    let new = settings::normalise(tenant.unwrap_or_default())?;
    let edit = |Entry { value: old, .. }: &mut Entry<Tenant>| {
        settings::check_vmtas(&ports.runtime.config(), &new.vmtas, &old.vmtas)?;
        let Tenant { revision, suspended, paused, .. } = *old;
        *old = Tenant { revision, suspended, paused, ..new.clone() };
        Ok(())
    };
    let updated = commit::update(ports, &new.name, expected_version, edit).await?;
    Ok(logged(updated, "updated", &who))
}

async fn get(ports: &Ports, name: &str) -> Result<TenantReply, Status> {
    let tenant = commit::find::<Tenant>(ports, name)?.value.clone();
    let (usage, usage_problem) = match ports.queue.tenant_usage(name).await {
        Ok(usage) => (Some(usage), String::new()),
        Err(reason) => (None, reason),
    };
    Ok(TenantReply { tenant: Some(tenant), changed: false, usage, usage_problem })
}

async fn set_suspended(
    ports: &Ports,
    request: Request<proto::NameRequest>,
    suspended: bool,
) -> Result<TenantReply, Status> {
    let who = caller::name(&request).await;
    let proto::NameRequest { name, expected_version } = request.into_inner();
    let edit = |entry: &mut Entry<Tenant>| {
        entry.value.suspended = suspended;
        // A tenant that is resumed sends again, whatever had stopped it.
        entry.value.paused &= suspended;
        Ok(())
    };
    let updated = commit::update(ports, &name, expected_version, edit).await?;
    Ok(logged(updated, if suspended { "suspended" } else { "resumed" }, &who))
}

/// Pauses or resumes the delivery of a tenant's mail. After a resume, `still_held_by` has the
/// tenant's name if it is suspended.
pub(crate) async fn set_paused(
    ports: &Ports,
    request: Request<TenantRequest>,
    paused: bool,
) -> Result<SwitchReply, Status> {
    let who = caller::name(&request).await;
    let edit = |entry: &mut Entry<Tenant>| {
        entry.value.paused = paused;
        Ok(())
    };
    let (tenant, changed) = commit::update(ports, &request.get_ref().name, None, edit).await?;
    if changed {
        let action = if paused { "paused" } else { "resumed" };
        info!("delivery for tenant {} {action} by {who}", tenant.name);
    }
    let still_held_by = Vec::from_iter((!paused && tenant.suspended).then_some(tenant.name));
    Ok(SwitchReply { changed, still_held_by })
}

fn logged((tenant, changed): (Tenant, bool), action: &str, who: &str) -> TenantReply {
    if changed {
        info!("tenant {} {action} by {who}", tenant.name);
    }
    TenantReply { tenant: Some(tenant), changed, ..TenantReply::default() }
}

async fn delete(
    ports: &Ports,
    request: Request<proto::DeleteTenantRequest>,
) -> Result<proto::DeleteReply, Status> {
    let who = caller::name(&request).await;
    let proto::DeleteTenantRequest { name, expected_version, with_credentials } =
        request.into_inner();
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
    commit::delete::<Tenant>(ports, &name, expected_version).await?;
    info!("tenant {name} deleted by {who}");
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
