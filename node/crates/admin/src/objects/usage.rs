//! The mail that a tenant has queued.

use convoy_proto::objects::TenantUsage;
use tonic::Status;

use crate::ports::Ports;

/// Counts a tenant's queued recipients and bytes in the whole cluster.
///
/// # Errors
///
/// Fails with `UNAVAILABLE` if a partition cannot be counted.
pub(crate) async fn usage(ports: &Ports, tenant: &str) -> Result<TenantUsage, Status> {
    ports.queue.tenant_usage(tenant).await.map_err(|reason| {
        Status::unavailable(format!("cannot count the mail of tenant {tenant}: {reason}"))
    })
}
