//! The gRPC services for operators, which the admin socket and the cluster listener both offer.

use std::sync::Arc;

use convoy_admin as admin;
use convoy_admin::objects::{credentials, signing_keys, suppressions, tenants};
use convoy_proto::objects::credentials_server::CredentialsServer;
use convoy_proto::objects::signing_keys_server::SigningKeysServer;
use convoy_proto::objects::tenants_server::TenantsServer;
use convoy_store::Queue;
use tonic::service::{Routes, RoutesBuilder};
use tonic_health::pb::health_server::HealthServer;
use tonic_reflection::server::Builder;
use tracing::error;

use super::grpc_health::NodeHealth;

/// The service whose health is the node's readiness to accept mail.
pub(super) const SUBMISSION: &str = "convoy.submission.v1.Submission";

/// Convoy's services that are meant for clients. The others are protocols between nodes.
pub(super) const PUBLIC: [&str; 7] = [
    "convoy.admin.v1.Admin",
    "convoy.backup.v1.Backups",
    "convoy.objects.v1.Credentials",
    "convoy.objects.v1.SigningKeys",
    "convoy.objects.v1.Suppressions",
    "convoy.objects.v1.Tenants",
    SUBMISSION,
];

/// The standard services for health checks and reflection.
pub(super) const STANDARD: [&str; 3] = [
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

/// The routes of all services for operators.
pub(super) fn routes(ports: &Arc<admin::Ports>, queue: &Arc<Queue>) -> RoutesBuilder {
    let ports = || Arc::clone(ports);
    let mut routes = Routes::builder();
    routes
        .add_service(admin::server(admin::Service::new(ports())))
        .add_service(admin::backup::service::server(ports(), queue.clone()))
        .add_service(TenantsServer::new(tenants::Service::new(ports())))
        .add_service(CredentialsServer::new(credentials::Service::new(ports())))
        .add_service(SigningKeysServer::new(signing_keys::Service::new(ports())))
        .add_service(suppressions::server(ports()))
        .add_service(HealthServer::new(NodeHealth(ports())));
    if let Err(reason) = add_reflection(&mut routes) {
        error!("gRPC reflection is not available: {reason}");
    }
    routes
}

/// Adds both versions of the reflection service, because many clients know only `v1alpha`.
fn add_reflection(routes: &mut RoutesBuilder) -> Result<(), tonic_reflection::server::Error> {
    let builder = || {
        let described = Builder::configure()
            .register_encoded_file_descriptor_set(convoy_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        let listed = PUBLIC.iter().chain(&STANDARD[..1]);
        listed.fold(described, |builder, name| builder.with_service_name(*name))
    };
    routes.add_service(builder().build_v1()?).add_service(builder().build_v1alpha()?);
    Ok(())
}
