//! The gRPC calls that the console makes in process. Each checks the visitor's role as the cluster
//! listener does, and carries the visitor's name for the action log.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::Service;
use convoy_admin::rpc::access::role_for_call;
use convoy_base::id::Peer;
use convoy_proto::admin::admin_server::Admin;
use convoy_proto::admin::{self, ListDone, ListEnd, ListRow, QueueRow, list_item, queue_item};
use convoy_proto::objects;
use convoy_proto::objects::suppressions_server::Suppressions;
use convoy_proto::objects::tenants_server::Tenants;
use convoy_proto::shaping;
use futures_util::StreamExt as _;
use tokio::time::timeout;
use tonic::{Request, Status};

use crate::context::Context;

/// How long a call may take to reply or to start its stream.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// The same for a call that changes something.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

/// The services behind the console.
pub struct Services {
    /// The service behind most pages.
    pub admin: Service,
    /// The service behind the page of tenants.
    pub tenants: Arc<dyn Tenants>,
    /// The service behind the page of suppression lists.
    pub suppressions: Arc<dyn Suppressions>,
}

/// Defines a method of [`Context`] for each line: its name, the field of [`Services`] with its
/// method, the gRPC name of the call, and the types of its request and reply.
macro_rules! calls {
    ($limit:ident; $($name:ident = $field:ident.$method:ident, $call:literal,
        $request:ty => $reply:ty;)*) => {
        impl Context {
            $(pub(crate) async fn $name(&self, message: $request) -> Result<$reply, Status> {
                let request = self.request($call, message)?;
                let reply = timeout($limit, self.shared.services.$field.$method(request)).await;
                Ok(reply.map_err(|_| timed_out($limit))??.into_inner())
            })*
        }
    };
}

calls! {
    CALL_TIMEOUT;
    overview = admin.overview, "Admin/Overview", admin::OverviewRequest => admin::OverviewReply;
    traffic = admin.traffic, "Admin/Traffic", admin::TrafficRequest => admin::TrafficReply;
    history = admin.history, "Admin/History", admin::HistoryRequest => admin::HistoryReply;
    queue_stream = admin.queues, "Admin/Queues",
        admin::QueuesRequest => <Service as Admin>::QueuesStream;
    list_stream = admin.list, "Admin/List", admin::ListRequest => <Service as Admin>::ListStream;
    limits = admin.limits, "Admin/Limits", admin::LimitsRequest => admin::LimitsReply;
    shaping = admin.shaping, "Admin/Shaping", shaping::ShowRequest => shaping::ShowReply;
    disabled_sources = admin.disabled_sources, "Admin/DisabledSources",
        admin::DisabledSourcesRequest => admin::DisabledSourcesReply;
    message = admin.message, "Admin/Message", admin::MessageRequest => admin::MessageReply;
    message_content = admin.message_content, "Admin/MessageContent",
        admin::MessageContentRequest => <Service as Admin>::MessageContentStream;
    pauses = admin.pauses, "Admin/Pauses", admin::PausesRequest => admin::PausesReply;
    actions = admin.actions, "Admin/Actions", admin::ActionsRequest => admin::ActionsReply;
    tls = admin.tls, "Admin/Tls", admin::TlsRequest => admin::TlsReply;
    broken_tls = admin.broken_tls, "Admin/BrokenTls",
        admin::BrokenTlsRequest => admin::BrokenTlsReply;
    certificates = admin.cert_show, "Admin/CertShow",
        admin::CertShowRequest => admin::CertShowReply;
    config_history = admin.config_history, "Admin/ConfigHistory",
        admin::ConfigHistoryRequest => admin::ConfigHistoryReply;
    config_diff = admin.config_diff, "Admin/ConfigDiff",
        admin::ConfigDiffRequest => admin::ConfigDiffReply;
    config_show = admin.config_show, "Admin/ConfigShow",
        admin::ConfigShowRequest => admin::ConfigShowReply;
    tenants = tenants.list, "Tenants/List", objects::ListRequest => objects::TenantPage;
    tenant = tenants.get, "Tenants/Get", objects::GetRequest => objects::TenantReply;
    suppressions = suppressions.list, "Suppressions/List",
        objects::ListSuppressionsRequest => objects::SuppressionPage;
    check_suppression = suppressions.check, "Suppressions/Check",
        objects::CheckSuppressionRequest => objects::CheckSuppressionReply;
}

calls! {
    CHANGE_TIMEOUT;
    pause = admin.pause, "Admin/Pause", admin::PauseRequest => admin::SwitchReply;
    resume_queue = admin.resume_queue, "Admin/ResumeQueue",
        admin::QueueRequest => admin::SwitchReply;
    resume_job = admin.resume_job, "Admin/ResumeJob", admin::JobRequest => admin::SwitchReply;
    resume_tenant = admin.resume_tenant, "Admin/ResumeTenant",
        admin::TenantRequest => admin::SwitchReply;
    set_queue_mode = admin.set_queue_mode, "Admin/SetQueueMode",
        admin::SetQueueModeRequest => admin::SwitchReply;
    enable_source = admin.enable_source, "Admin/EnableSource",
        admin::EnableSourceRequest => admin::SwitchReply;
    set_diversion = admin.set_diversion, "Admin/SetDiversion",
        admin::SetDiversionRequest => admin::SwitchReply;
    reset_shaping = admin.reset_shaping, "Admin/ResetShaping",
        shaping::ResetRequest => shaping::ChangeReply;
    schedule = admin.schedule, "Admin/Schedule", admin::ScheduleRequest => admin::ScheduleReply;
    delete = admin.delete, "Admin/Delete", admin::DeleteRequest => <Service as Admin>::DeleteStream;
    delete_with_dsn = admin.delete_with_dsn, "Admin/DeleteWithDsn",
        admin::DeleteRequest => <Service as Admin>::DeleteWithDsnStream;
    suspend_tenant = tenants.suspend, "Tenants/Suspend",
        objects::NameRequest => objects::TenantReply;
    end_suspension = tenants.resume, "Tenants/Resume", objects::NameRequest => objects::TenantReply;
    add_suppressions = suppressions.add, "Suppressions/Add",
        objects::AddSuppressionsRequest => objects::AddSuppressionsReply;
    remove_suppressions = suppressions.remove, "Suppressions/Remove",
        objects::RemoveSuppressionsRequest => objects::RemoveSuppressionsReply;
}

pub(crate) fn timed_out(limit: Duration) -> Status {
    Status::deadline_exceeded(format!("the cluster did not answer within {} s", limit.as_secs()))
}

impl Context {
    /// A request from the visitor, if the visitor may make `call`, which is `SERVICE/METHOD`.
    fn request<T>(&self, call: &str, message: T) -> Result<Request<T>, Status> {
        let needed = call.split_once('/').and_then(|(service, call)| role_for_call(service, call));
        let needed = needed.ok_or_else(|| Status::internal(format!("{call} has no role")))?;
        let (name, role) = (self.visitor.name.clone(), self.visitor.role);
        if role < needed {
            let text = format!("this needs the role {needed}, and you have the role {role}");
            return Err(Status::permission_denied(text));
        }
        let mut request = Request::new(message);
        request.extensions_mut().insert(Peer::Operator { name, role });
        Ok(request)
    }

    /// Collects the reply of `Queues`. The request must limit the number of rows.
    pub(crate) async fn queues(
        &self,
        request: admin::QueuesRequest,
    ) -> Result<(Vec<QueueRow>, ListEnd), Status> {
        let (mut items, mut rows) = (self.queue_stream(request).await?, Vec::new());
        while let Some(item) = items.next().await {
            match item?.item {
                Some(queue_item::Item::Row(row)) => rows.push(row),
                Some(queue_item::Item::End(end)) => return Ok((rows, end)),
                None => {}
            }
        }
        Err(Status::unavailable("the list of queues was cut short"))
    }

    /// Passes up to `max_items` recipients of a queue to `visit`, or all for 0. This scans the
    /// store, so it waits for a permit. Returns `None` if the scan has not ended within `limit`.
    pub(crate) async fn scan(
        &self,
        (queue, max_items): (&str, u64),
        limit: Duration,
        mut visit: impl FnMut(ListRow),
    ) -> Result<Option<ListDone>, Status> {
        let filter = admin::Filter { queue: queue.to_owned(), ..admin::Filter::default() };
        let request = admin::ListRequest { filter: Some(filter), max_items, ..Default::default() };
        let scan = async {
            let _permit = self.shared.scan_permits.acquire().await;
            let mut items = self.list_stream(request).await?;
            while let Some(item) = items.next().await {
                match item?.item {
                    Some(list_item::Item::Row(row)) => visit(row),
                    Some(list_item::Item::Done(done)) => return Ok(done),
                    Some(list_item::Item::Examined(_)) | None => {}
                }
            }
            Err(Status::unavailable("the list of recipients was cut short"))
        };
        timeout(limit, scan).await.ok().transpose()
    }
}
