//! The gRPC services that the routes call.

use std::sync::Arc;

use convoy_proto::admin as proto;
use convoy_proto::admin::admin_server::Admin;
use convoy_proto::objects::credentials_server::Credentials;
use convoy_proto::objects::signing_keys_server::SigningKeys;
use convoy_proto::objects::suppressions_server::Suppressions;
use convoy_proto::objects::tenants_server::Tenants;
use futures_util::future::BoxFuture;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// The services behind the API.
pub struct Services {
    /// The service behind `/tenants`.
    pub tenants: Arc<dyn Tenants>,
    /// The service behind `/users` and `/api-keys`.
    pub credentials: Arc<dyn Credentials>,
    /// The service behind `/dkim-keys`.
    pub signing_keys: Arc<dyn SigningKeys>,
    /// The service behind `/suppressions`.
    pub suppressions: Arc<dyn Suppressions>,
    /// The service behind all other routes.
    pub queue: Arc<dyn QueueCommands>,
}

/// A streamed reply.
pub(crate) type Stream<T> = ReceiverStream<Result<T, Status>>;

/// A call in progress.
pub(crate) type Pending<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

macro_rules! queue_commands {
    ($($call:ident($request:ident) -> $reply:ty;)*) => {
        /// The calls of the service `Admin` that have a route.
        pub trait QueueCommands: Send + Sync + 'static {
            $(
                /// The call of the same name.
                fn $call(&self, request: Request<proto::$request>) -> Pending<'_, $reply>;
            )*
        }

        impl QueueCommands for convoy_admin::Service {
            $(fn $call(&self, request: Request<proto::$request>) -> Pending<'_, $reply> {
                Admin::$call(self, request)
            })*
        }
    };
}

queue_commands! {
    status(StatusRequest) -> proto::StatusReply;
    queues(QueuesRequest) -> Stream<proto::QueueItem>;
    jobs(JobsRequest) -> Stream<proto::JobItem>;
    message(MessageRequest) -> proto::MessageReply;
    preflight(PreflightRequest) -> proto::PreflightReply;
    list(ListRequest) -> Stream<proto::ListItem>;
    delete(DeleteRequest) -> Stream<proto::DeleteProgress>;
    delete_with_dsn(DeleteRequest) -> Stream<proto::DeleteProgress>;
    events(EventsRequest) -> Stream<proto::EventPage>;
    pause(PauseRequest) -> proto::SwitchReply;
    pauses(PausesRequest) -> proto::PausesReply;
    actions(ActionsRequest) -> proto::ActionsReply;
    pause_queue(QueueRequest) -> proto::SwitchReply;
    resume_queue(QueueRequest) -> proto::SwitchReply;
    pause_job(JobRequest) -> proto::SwitchReply;
    resume_job(JobRequest) -> proto::SwitchReply;
    pause_tenant(TenantRequest) -> proto::SwitchReply;
    resume_tenant(TenantRequest) -> proto::SwitchReply;
    set_queue_mode(SetQueueModeRequest) -> proto::SwitchReply;
    disable_source(DisableSourceRequest) -> proto::SwitchReply;
    enable_source(EnableSourceRequest) -> proto::SwitchReply;
    set_diversion(SetDiversionRequest) -> proto::SwitchReply;
    disabled_sources(DisabledSourcesRequest) -> proto::DisabledSourcesReply;
    schedule(ScheduleRequest) -> proto::ScheduleReply;
}
