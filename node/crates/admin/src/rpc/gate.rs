//! Admits or refuses the API calls of tenants, so that one tenant cannot crowd out the others.
//!
//! It checks that the tenant's state allows the call and that its quota of calls per minute is not
//! used up, and it lets only a few of the tenant's calls run at a time. Further calls wait here,
//! and not at a shared resource, where other callers would have to wait behind all of them.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::objects::Tenant;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Extensions, Status};

use super::caller::FromTenant;
use crate::ports::Ports;
use crate::ports::call_quota::Cost;

/// How long a call waits for the earlier ones of its tenant.
const TURN_WAIT: Duration = Duration::from_secs(10);
/// An erasure waits for as long as its route waits for the result, which is less than this.
const ERASURE_WAIT: Duration = Duration::from_secs(45);

/// The extension of a tenant's request that has passed. Work that outlasts its call keeps a clone.
#[derive(Clone)]
pub(crate) struct Turn {
    _permit: Arc<OwnedSemaphorePermit>,
}

/// Admits or refuses a request for `call`. A caller that is no tenant passes at once.
pub(crate) async fn enter(
    ports: &Ports,
    call: &str,
    cost: Option<Cost>,
    request: &mut Extensions,
) -> Result<Option<Turn>, Status> {
    let Some(FromTenant(tenant)) = request.get::<FromTenant>() else { return Ok(None) };
    let cost = cost.ok_or_else(|| Status::permission_denied("this call is not open to tenants"))?;
    check_state(ports, tenant, cost)?;
    let turns = ports.monitor.call_quota.lock().admit(tenant, call, cost, monotonic());
    let turns = turns.map_err(|wait| {
        let most = cost.limits().per_minute;
        let mut status = try_later(&format!("a tenant can make {most} such calls a minute"));
        status.metadata_mut().insert("retry-after", (wait.as_secs() + 1).into());
        status
    })?;
    let wait = if cost == Cost::Erase { ERASURE_WAIT } else { TURN_WAIT };
    let Ok(Ok(permit)) = tokio::time::timeout(wait, turns.acquire_owned()).await else {
        return Err(try_later("this tenant's earlier calls of this kind are still running"));
    };
    // The tenant may have been suspended during the wait.
    check_state(ports, tenant, cost)?;
    let turn = Turn { _permit: Arc::new(permit) };
    request.insert(turn.clone());
    Ok(Some(turn))
}

pub(crate) fn is_suspended(ports: &Ports, tenant: &str) -> bool {
    let stored = ports.meta.cluster().borrow().directory.get::<Tenant>(tenant);
    stored.is_some_and(|it| it.value.suspended)
}

fn check_state(ports: &Ports, tenant: &str, cost: Cost) -> Result<(), Status> {
    if !cost.limits().while_suspended && is_suspended(ports, tenant) {
        let text = format!("tenant {tenant} is suspended: ask the operator to do this");
        return Err(Status::permission_denied(text));
    }
    Ok(())
}

fn try_later(cause: &str) -> Status {
    Status::unavailable(format!("nothing was changed: {cause}. Try again later"))
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;
    use tonic::Code;

    use super::*;
    use crate::testing::{Runtime, ports};

    async fn call(ports: &Ports, tenant: &str, cost: Option<Cost>) -> Result<Option<Turn>, Code> {
        let mut request = Extensions::new();
        request.insert(FromTenant(tenant.to_owned()));
        enter(ports, "call", cost, &mut request).await.map_err(|status| status.code())
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_needs_a_cost_and_waits_only_for_its_own_tenant() {
        let ports = ports(Arc::new(Runtime::new(Config::from_text("").unwrap())));
        assert_eq!(call(&ports, "a", None).await.err(), Some(Code::PermissionDenied));
        let first = call(&ports, "a", Some(Cost::Erase)).await.unwrap();
        let mut second = Box::pin(call(&ports, "a", Some(Cost::Erase)));
        assert!(tokio::time::timeout(2 * TURN_WAIT, second.as_mut()).await.is_err());
        assert!(call(&ports, "b", Some(Cost::Erase)).await.is_ok());
        drop(first);
        assert!(second.await.is_ok());
    }
}
