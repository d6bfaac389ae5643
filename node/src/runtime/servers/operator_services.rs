//! The services for operators, behind the admin socket, the cluster listener, the REST API and
//! the console.

use std::sync::{Arc, Weak};

use convoy_admin as admin;
use convoy_admin::backup::service as backup;
use convoy_admin::calls::Services;
use convoy_admin::objects::suppressions;
use convoy_ingress::{FieldCounter, Ingress};
use convoy_proto::MAX_CONFIG_MESSAGE_BYTES;
use convoy_proto::addresses::addresses_server::AddressesServer;
use convoy_proto::admin::admin_server::AdminServer;
use convoy_proto::backlog::queue_states_server::QueueStatesServer;
use convoy_proto::controllers::controllers_server::ControllersServer;
use convoy_proto::deferrals::deferrals_server::DeferralsServer;
use convoy_proto::erasure::erasures_server::ErasuresServer;
use convoy_proto::events::message_events_server::MessageEventsServer;
use convoy_proto::jobs::jobs_server::JobsServer;
use convoy_proto::lookups::lookups_server::LookupsServer;
use convoy_proto::machine::machines_server::MachinesServer;
use convoy_proto::notifications::notifications_server::NotificationsServer;
use convoy_proto::objects::credentials_server::CredentialsServer;
use convoy_proto::objects::signing_keys_server::SigningKeysServer;
use convoy_proto::objects::tenants_server::TenantsServer;
use convoy_proto::senders::senders_server::SendersServer;
use convoy_proto::warmup::warm_ups_server::WarmUpsServer;
use convoy_proto::webhooks::webhooks_server::WebhooksServer;
use convoy_rest::Api;
use convoy_store::Queue;
use futures_util::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{LayerExt as _, Routes, RoutesBuilder};
use tonic_health::pb::health_server::HealthServer;
use tonic_reflection::server::Builder;
use tower::layer::layer_fn;
use tower::util::MapRequestLayer;
use tower::{ServiceExt as _, service_fn};
use tracing::error;

use super::grpc_health::{NodeHealth, PUBLIC};
use super::submission;

/// The standard services for health checks and reflection.
pub(super) const STANDARD: [&str; 3] = [
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

/// The calls of `Admin` whose requests may exceed gRPC's usual 4 MiB.
const CONFIG_CALLS: [&str; 4] = ["/ConfigCheck", "/ConfigDiff", "/ConfigPush", "/ConfigVerify"];

/// A node's one instance of each service, so that a service's limits hold for all listeners
/// together.
pub(crate) struct OperatorServices {
    /// The gRPC routes. A clone shares the services.
    pub(crate) grpc: RoutesBuilder,
    pub(crate) rest: Arc<Api>,
    pub(crate) console: convoy_console::Router,
    ports: Weak<admin::Ports>,
}

impl OperatorServices {
    pub(crate) fn new(
        ports: &Arc<admin::Ports>,
        queue: &Arc<Queue>,
        ingress: &Arc<Ingress>,
        webhooks: Arc<admin::webhooks::Service>,
        notifications: Arc<admin::notifications::Service>,
    ) -> Self {
        let directory = ports.meta.cluster().borrow().directory.clone();
        let ports = || Arc::clone(ports);
        let commands = admin::Service::new(ports());
        let erasures = Arc::new(admin::ErasureService::new(ports(), queue.clone()));
        let jobs = Arc::new(admin::JobService::new(ports()));
        let suppressions = Arc::new(suppressions::Service::new(ports()));
        let backups = Arc::new(backup::Service::new(ports(), queue.clone(), queue.clone()));
        let (mut grpc, lists) = (Routes::builder(), MapRequestLayer::new(limit_entries));
        add_admin(&mut grpc, &commands)
            .add_service(backup::server(Arc::clone(&backups)))
            .add_service(MachinesServer::new(commands.clone()))
            .add_service(AddressesServer::new(commands.clone()))
            .add_service(ControllersServer::new(commands.clone()))
            .add_service(DeferralsServer::new(commands.clone()))
            .add_service(ErasuresServer::from_arc(Arc::clone(&erasures)))
            .add_service(JobsServer::from_arc(Arc::clone(&jobs)))
            .add_service(QueueStatesServer::new(commands.clone()))
            .add_service(LookupsServer::new(commands.clone()))
            .add_service(SendersServer::new(commands.clone()))
            .add_service(MessageEventsServer::new(commands.clone()))
            .add_service(TenantsServer::new(commands.clone()))
            .add_service(CredentialsServer::new(commands.clone()))
            .add_service(SigningKeysServer::new(commands.clone()))
            .add_service(lists.named_layer(suppressions::entries::server(suppressions.clone())))
            .add_service(lists.named_layer(suppressions::server(suppressions.clone())))
            .add_service(WarmUpsServer::new(commands.clone()))
            .add_service(WebhooksServer::from_arc(Arc::clone(&webhooks)))
            .add_service(NotificationsServer::from_arc(Arc::clone(&notifications)))
            .add_service(HealthServer::new(NodeHealth(ports())));
        submission::add_service(&mut grpc, ingress);
        if let Err(reason) = add_reflection(&mut grpc) {
            error!("gRPC reflection is not available: {reason}");
        }
        let admin = Arc::new(commands);
        let services = Arc::new(Services {
            machines: admin.clone(),
            addresses: admin.clone(),
            controllers: admin.clone(),
            deferrals: admin.clone(),
            erasures,
            events: admin.clone(),
            jobs,
            queue_states: admin.clone(),
            lookups: admin.clone(),
            senders: admin.clone(),
            tenants: admin.clone(),
            credentials: admin.clone(),
            signing_keys: admin.clone(),
            suppression_entries: suppressions.clone(),
            suppressions,
            webhooks,
            notifications,
            backups,
            warm_ups: admin.clone(),
            admin,
        });
        let console = convoy_console::routes(Arc::clone(&services), directory.clone());
        let rest = Arc::new(Api::new(services, directory));
        Self { grpc, rest, console, ports: Arc::downgrade(&ports()) }
    }

    /// Serves SparkPost's routes on the listeners of `ingress`. The services refer to `ingress`, so
    /// it must not keep them alive.
    pub(crate) fn serve_sparkpost_routes(&self, ingress: &Ingress, runtime: Handle) {
        let (rest, ports) = (Arc::downgrade(&self.rest), Weak::clone(&self.ports));
        ingress.serve_management(Box::new(move |key, request| {
            let (rest, ports) = (rest.upgrade()?, ports.upgrade()?);
            Some(runtime.spawn(async move {
                let line = format!("{} {}", request.method(), request.uri().path());
                let (status, body, wait) = rest.respond_as_sparkpost(key.clone(), request).await;
                if status.as_u16() == 403 {
                    admin::record_key_refusal(&ports, &key, &line);
                }
                (status, body, wait)
            }))
        }));
    }
}

/// Adds the service `Admin`. Tonic has one size limit for each server, so there are two.
fn add_admin<'a>(grpc: &'a mut RoutesBuilder, commands: &admin::Service) -> &'a mut RoutesBuilder {
    let large =
        AdminServer::new(commands.clone()).max_decoding_message_size(MAX_CONFIG_MESSAGE_BYTES);
    let large = InterceptedService::new(large, admin::check_api as admin::CheckApi);
    let by_size = layer_fn(|usual| {
        let servers = [usual, large.clone()];
        service_fn(move |request: Request<Body>| {
            let has_files = CONFIG_CALLS.iter().any(|it| request.uri().path().ends_with(it));
            servers[usize::from(has_files)].clone().oneshot(request)
        })
    });
    grpc.add_service(by_size.named_layer(admin::server(commands.clone())))
}

/// Refuses a request with far too many entries before they are decoded.
fn limit_entries(request: Request<Body>) -> Request<Body> {
    let ((head, body), mut fields) = (request.into_parts(), FieldCounter::default());
    let frames = BodyStream::new(body).map(move |frame| {
        let (frame, most) = (frame?, suppressions::MAX_ENTRIES);
        if frame.data_ref().is_some_and(|data| fields.count(data) > 2 * most) {
            return Err(Status::invalid_argument(format!(
                "a request has at most {most} addresses"
            )));
        }
        Ok(frame)
    });
    Request::from_parts(head, Body::new(StreamBody::new(frames)))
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
