//! A test double of all services. It records each call and gives a fixed reply.

use std::fmt::Debug;
use std::sync::Mutex;

use convoy_admin::calls::{self, Pending, Stream};
use convoy_base::id::Peer;
use convoy_proto::addresses::{
    AddressRange, AssignReply, AssignRequest, ListAddressesReply, ListAddressesRequest,
    RebalanceRequest,
};
use convoy_proto::admin::{self, job_item, list_item, queue_item};
use convoy_proto::controllers::{
    ControllerScope, FixControllersRequest, ListControllersReply, ListControllersRequest,
    ListedController, ResetControllersRequest,
};
use convoy_proto::deferrals::{ShowDeferralsReply, ShowDeferralsRequest};
use convoy_proto::delays;
use convoy_proto::erasure::{EraseReply, EraseRequest};
use convoy_proto::events::{MessageEvent, MessageEventPage, ReadEventsRequest};
use convoy_proto::jobs::{
    ControlReply, ControlRequest, ListJobsReply, ListJobsRequest, ListScheduledReply,
    ListScheduledRequest, MailState, PauseJobRequest, TenantMail,
};
use convoy_proto::lookups::{
    FoundMessage, MessageLookup, OutcomesReply, OutcomesRequest, ReportReply, ReportRequest,
    SearchRequest, StatisticsReply, StatisticsRequest, StatisticsRow,
};
use convoy_proto::machine::{ListMachinesReply, ListMachinesRequest, Machine};
use convoy_proto::objects::*;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest, PauseUserRequest};
use convoy_proto::shaping::{ChangeReply, Controller};
use convoy_proto::webhooks;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

/// The number of rows in each table.
const ROWS: u64 = 5;
const REVISION: Option<Revision> = Some(Revision { version: 7, created_at: 1, updated_at: 1500 });

pub(super) struct Call {
    /// `Service.method`.
    pub(super) name: String,
    /// The request in debug format.
    pub(super) request: String,
    pub(super) peer: Peer,
}

#[derive(Default)]
pub(super) struct Fake {
    pub(super) calls: Mutex<Vec<Call>>,
    /// The code with which every call fails.
    pub(super) failure: Mutex<Option<Code>>,
    /// The senders of the deletions with DSNs, which run until the test ends them.
    pub(super) deletions: Mutex<Vec<mpsc::Sender<Result<admin::DeleteProgress, Status>>>>,
}

impl Fake {
    fn call<T: Debug, R>(
        &self,
        name: String,
        request: &Request<T>,
        reply: impl FnOnce(&Self, &T) -> R,
    ) -> Result<Response<R>, Status> {
        let peer = request.extensions().get::<Peer>().unwrap().clone();
        let call = Call { name, request: format!("{:?}", request.get_ref()), peer };
        self.calls.lock().unwrap().push(call);
        match *self.failure.lock().unwrap() {
            Some(code) => Err(Status::new(code, "refused")),
            None => Ok(Response::new(reply(self, request.get_ref()))),
        }
    }
}

macro_rules! fake {
    ($service:ident in $module:ident: $($call:ident($request:ty) -> $reply:ty = $make:expr;)*) => {
        impl calls::$module::Methods for Fake {
            $(fn $call(&self, request: Request<$request>) -> Pending<'_, $reply> {
                let name = format!("{}.{}", stringify!($service), stringify!($call));
                Box::pin(std::future::ready(self.call(name, &request, |_, _| $make)))
            })*
        }
    };
}

impl calls::backups::Methods for Fake {}
impl calls::notifications::Methods for Fake {}
impl calls::warm_ups::Methods for Fake {}

fn tenant() -> TenantReply {
    let tenant = Tenant {
        name: "acme".into(),
        revision: REVISION,
        weight: 3,
        max_message_rates: vec![Rate { count: 5, period_seconds: 3600 }],
        ..Tenant::default()
    };
    TenantReply { tenant: Some(tenant), ..TenantReply::default() }
}

fake! { Tenants in tenants:
    add_sender_domain(SenderDomainRequest) -> SenderDomainReply = SenderDomainReply::default();
    create(Tenant) -> TenantReply = tenant();
    update(UpdateTenantRequest) -> TenantReply = tenant();
    get(GetRequest) -> TenantReply =
        TenantReply { usage: Some(TenantUsage::default()), ..tenant() };
    list(ListRequest) -> TenantPage = TenantPage {
        tenants: Vec::from_iter(tenant().tenant),
        next_page_token: "acme".into(),
        ..TenantPage::default()
    };
    suspend(NameRequest) -> TenantReply = tenant();
    resume(NameRequest) -> TenantReply = tenant();
    delete(DeleteTenantRequest) -> DeleteReply = DeleteReply {};
}

fake! { Credentials in credentials:
    create_user(CreateUserRequest) -> UserReply =
        UserReply { password: "generated".into(), ..UserReply::default() };
    update_user(UpdateUserRequest) -> UserReply = UserReply::default();
    get_user(GetRequest) -> UserReply = UserReply::default();
    list_users(ListRequest) -> UserPage = UserPage::default();
    revoke_user(NameRequest) -> UserReply = UserReply::default();
    delete_user(NameRequest) -> DeleteReply = DeleteReply {};
    create_api_key(CreateApiKeyRequest) -> ApiKeyReply =
        ApiKeyReply { token: "generated".into(), ..ApiKeyReply::default() };
    get_api_key(GetRequest) -> ApiKeyReply = ApiKeyReply::default();
    list_api_keys(ListRequest) -> ApiKeyPage = ApiKeyPage::default();
    revoke_api_key(NameRequest) -> ApiKeyReply = ApiKeyReply::default();
    delete_api_key(NameRequest) -> DeleteReply = DeleteReply {};
}

fake! { SigningKeys in signing_keys:
    create(CreateDkimKeyRequest) -> DkimKeyReply = DkimKeyReply::default();
    import(ImportDkimKeyRequest) -> DkimKeyReply = DkimKeyReply::default();
    rotate(CreateDkimKeyRequest) -> DkimKeyReply = DkimKeyReply::default();
    verify(NameRequest) -> DkimKeyReply = DkimKeyReply::default();
    get(GetRequest) -> DkimKeyReply = DkimKeyReply::default();
    list(ListRequest) -> DkimKeyPage = DkimKeyPage::default();
    delete(NameRequest) -> DeleteReply = DeleteReply {};
}

/// An entry of the global list, and one of the tenant `acme`.
fn entries() -> Vec<Suppression> {
    let entry = |tenant: &str| Suppression { tenant: tenant.into(), ..Suppression::default() };
    vec![entry(""), entry("acme")]
}

fake! { Suppressions in suppressions:
    add(AddSuppressionsRequest) -> AddSuppressionsReply = AddSuppressionsReply::default();
    remove(RemoveSuppressionsRequest) -> RemoveSuppressionsReply =
        RemoveSuppressionsReply { removed: 1 };
    check(CheckSuppressionRequest) -> CheckSuppressionReply =
        CheckSuppressionReply { entries: entries() };
}

fake! { SuppressionEntries in suppression_entries:
    import(ImportEntriesRequest) -> ImportEntriesReply = ImportEntriesReply::default();
    select(SelectEntriesRequest) -> SelectedEntries = SelectedEntries::default();
    remove(RemoveEntriesRequest) -> RemoveEntriesReply = RemoveEntriesReply::default();
}

fake! { Webhooks in webhooks:
    create(webhooks::CreateWebhookRequest) -> webhooks::WebhookReply = Default::default();
    update(webhooks::UpdateWebhookRequest) -> webhooks::WebhookReply = Default::default();
    get(webhooks::WebhookRequest) -> webhooks::WebhookReply = Default::default();
    list(ListRequest) -> webhooks::WebhookPage = Default::default();
    delete(webhooks::WebhookRequest) -> DeleteReply = DeleteReply {};
    test(webhooks::WebhookRequest) -> webhooks::TestWebhookReply = Default::default();
    retry(webhooks::WebhookRequest) -> webhooks::RetryWebhookReply = Default::default();
}

fake! { Machines in machines:
    list(ListMachinesRequest) -> ListMachinesReply =
        ListMachinesReply { machines: vec![Machine::default()], silences: Vec::new() };
}

fn addresses() -> ListAddressesReply {
    let addresses = vec!["192.0.2.1".into(), "192.0.2.2".into()];
    let range = AddressRange { addresses, assigned_node: 2, ..AddressRange::default() };
    ListAddressesReply { ranges: vec![range], findings: Vec::new() }
}

fake! { Addresses in addresses:
    list(ListAddressesRequest) -> ListAddressesReply = addresses();
    assign(AssignRequest) -> AssignReply = AssignReply::default();
    rebalance(RebalanceRequest) -> AssignReply = AssignReply::default();
}

/// The fixed controllers of the sender domains `0.example`, `1.example` and so on.
fn controllers() -> ListControllersReply {
    let listed = |n| ListedController {
        scope: ControllerScope::SenderDomain.into(),
        subject: format!("{n}.example"),
        controller: Some(Controller { fixed_until: u64::MAX, ..Controller::default() }),
        ..ListedController::default()
    };
    let controllers = (0..ROWS).map(listed).collect();
    ListControllersReply { controllers, total: ROWS, address_total: 0 }
}

fake! { Controllers in controllers:
    list(ListControllersRequest) -> ListControllersReply = controllers();
    fix(FixControllersRequest) -> ChangeReply = ChangeReply::default();
    reset(ResetControllersRequest) -> ChangeReply = ChangeReply::default();
}

fake! { Deferrals in deferrals:
    show(ShowDeferralsRequest) -> ShowDeferralsReply = ShowDeferralsReply::default();
}

fake! { MessageEvents in events:
    read(ReadEventsRequest) -> MessageEventPage =
        MessageEventPage { events: vec![MessageEvent::default()], ..MessageEventPage::default() };
}

fake! { Senders in senders:
    list(ListSendersRequest) -> ListSendersReply = ListSendersReply::default();
    pause_user(PauseUserRequest) -> admin::SwitchReply = admin::SwitchReply::default();
    resume_user(GetRequest) -> admin::SwitchReply = admin::SwitchReply::default();
    restore_user(NameRequest) -> UserReply = UserReply::default();
}

fake! { QueueStates in queue_states:
    list(admin::QueuesRequest) -> convoy_proto::backlog::QueueStatesReply = Default::default();
}

fake! { Jobs in jobs:
    list(ListJobsRequest) -> ListJobsReply = ListJobsReply::default();
    pause(PauseJobRequest) -> admin::SwitchReply = admin::SwitchReply::default();
    list_scheduled(ListScheduledRequest) -> ListScheduledReply = ListScheduledReply::default();
    show(TenantMail) -> MailState = MailState::default();
    control(ControlRequest) -> ControlReply = ControlReply::default();
}

fn statistics() -> StatisticsReply {
    let rows = vec![StatisticsRow { day: Some(20_000), ..StatisticsRow::default() }];
    StatisticsReply { rows, warning: "n2 is slow".into(), ..StatisticsReply::default() }
}

fake! { Erasures in erasures:
    erase(EraseRequest) -> EraseReply = EraseReply::default();
}

fake! { Lookups in lookups:
    search(SearchRequest) -> admin::HistoryReply = admin::HistoryReply::default();
    message(MessageLookup) -> FoundMessage = FoundMessage::default();
    statistics(StatisticsRequest) -> StatisticsReply = statistics();
    report(ReportRequest) -> ReportReply = ReportReply::default();
    outcomes(OutcomesRequest) -> OutcomesReply = OutcomesReply {
        warning: "n2 is slow".into(),
        supplement: Some(convoy_proto::lookups::Supplement::default()),
        ..OutcomesReply::default()
    };
    delays(delays::DelaysRequest) -> delays::DelaysReply = delays::DelaysReply::default();
}

fn stream<T>(items: impl Iterator<Item = T>) -> Stream<T> {
    let (sender, receiver) = mpsc::channel(64);
    items.for_each(|item| sender.try_send(Ok(item)).unwrap());
    Stream::new(receiver)
}

fn end(max_items: u32) -> admin::ListEnd {
    admin::ListEnd { shown: ROWS.min(max_items.into()), total: ROWS, missing: Vec::new() }
}

fn queues(_: &Fake, request: &admin::QueuesRequest) -> Stream<admin::QueueItem> {
    let end = end(request.max_items);
    let row = |bytes| queue_item::Item::Row(admin::QueueRow { bytes, ..Default::default() });
    let items = (0..end.shown).map(row).chain([queue_item::Item::End(end)]);
    stream(items.map(|item| admin::QueueItem { item: Some(item) }))
}

fn jobs(_: &Fake, request: &admin::JobsRequest) -> Stream<admin::JobItem> {
    let end = end(request.max_items);
    let row = |bytes| job_item::Item::Row(admin::JobRow { bytes, ..Default::default() });
    let items = (0..end.shown).map(row).chain([job_item::Item::End(end)]);
    stream(items.map(|item| admin::JobItem { item: Some(item) }))
}

fn list(_: &Fake, request: &admin::ListRequest) -> Stream<admin::ListItem> {
    let recipients = ROWS.min(request.max_items);
    let done = admin::ListDone { recipients, more: recipients < ROWS, ..Default::default() };
    let row = |bytes| list_item::Item::Row(admin::ListRow { bytes, ..Default::default() });
    let items = (0..recipients).map(row).chain([list_item::Item::Done(done)]);
    stream(items.map(|item| admin::ListItem { item: Some(item) }))
}

fn delete(_: &Fake, _: &admin::DeleteRequest) -> Stream<admin::DeleteProgress> {
    let report = |deleted| admin::DeleteProgress {
        deleted,
        finished: deleted == ROWS,
        ..Default::default()
    };
    stream((1..=ROWS).map(report))
}

fn events(_: &Fake, _: &admin::EventsRequest) -> Stream<admin::EventPage> {
    stream(std::iter::once(admin::EventPage::default()))
}

fn endless(fake: &Fake, _: &admin::DeleteRequest) -> Stream<admin::DeleteProgress> {
    let (sender, receiver) = mpsc::channel(1);
    fake.deletions.lock().unwrap().push(sender);
    Stream::new(receiver)
}

fn empty<T, R: Default>(_: &Fake, _: &T) -> R {
    R::default()
}

macro_rules! fake_queue {
    ($($call:ident($request:ident) -> $reply:ty = $make:ident;)*) => {
        impl calls::admin::Methods for Fake {
            $(fn $call(&self, request: Request<admin::$request>) -> Pending<'_, $reply> {
                let reply = self.call(format!("Admin.{}", stringify!($call)), &request, $make);
                Box::pin(std::future::ready(reply))
            })*
        }
    };
}

fake_queue! {
    status(StatusRequest) -> admin::StatusReply = empty;
    overview(OverviewRequest) -> admin::OverviewReply = empty;
    queues(QueuesRequest) -> Stream<admin::QueueItem> = queues;
    jobs(JobsRequest) -> Stream<admin::JobItem> = jobs;
    preflight(PreflightRequest) -> admin::PreflightReply = empty;
    list(ListRequest) -> Stream<admin::ListItem> = list;
    delete(DeleteRequest) -> Stream<admin::DeleteProgress> = delete;
    delete_with_dsn(DeleteRequest) -> Stream<admin::DeleteProgress> = endless;
    events(EventsRequest) -> Stream<admin::EventPage> = events;
    pause(PauseRequest) -> admin::SwitchReply = empty;
    pauses(PausesRequest) -> admin::PausesReply = empty;
    actions(ActionsRequest) -> admin::ActionsReply = empty;
    pause_queue(QueueRequest) -> admin::SwitchReply = empty;
    resume_queue(QueueRequest) -> admin::SwitchReply = empty;
    pause_job(JobRequest) -> admin::SwitchReply = empty;
    resume_job(JobRequest) -> admin::SwitchReply = empty;
    pause_tenant(TenantRequest) -> admin::SwitchReply = empty;
    resume_tenant(TenantRequest) -> admin::SwitchReply = empty;
    set_queue_mode(SetQueueModeRequest) -> admin::SwitchReply = empty;
    disable_source(DisableSourceRequest) -> admin::SwitchReply = empty;
    enable_source(EnableSourceRequest) -> admin::SwitchReply = empty;
    config_show(ConfigShowRequest) -> admin::ConfigShowReply = empty;
    config_edit(ConfigEditRequest) -> admin::ConfigPushReply = empty;
    set_diversion(SetDiversionRequest) -> admin::SwitchReply = empty;
    disabled_sources(DisabledSourcesRequest) -> admin::DisabledSourcesReply = empty;
    schedule(ScheduleRequest) -> admin::ScheduleReply = empty;
}
