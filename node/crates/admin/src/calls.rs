//! The table of admin calls. It is the source of the role that the cluster listener, the REST API
//! and the console require for a call, and of the calls that a [`Client`] can make.
//!
//! [`Client`]: crate::client::Client

use convoy_base::id::Role;
use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

pub use crate::rpc::reply::Stream;

/// A call in progress.
pub type Pending<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

/// A call with the request `Q` and the reply `R`, such as [`Admin::status`].
pub struct Call<Q, R> {
    /// The full gRPC name of the service.
    pub service: &'static str,
    /// The minimum role of the caller.
    pub role: Role,
    pub(crate) start: fn(&Services, Request<Q>) -> Pending<'_, R>,
}

/// Generates `Services` and, for each service, a type with one [`Call`] constant per call and a
/// module with the trait `Methods`. The compiler checks each row against the service's tonic trait.
macro_rules! services {
    ($($service:ident($name:literal) in $field:ident:
        $package:ident::$server:ident::$tonic:ident for $implementation:ty
    {
        $($role:ident: $method:ident($request:ty) -> $reply:ty;)*
    })*) => {
        /// The services that a [`Client`](crate::client::Client) calls.
        pub struct Services {
            $(
                #[doc = concat!("The implementation of `", $name, "`.")]
                pub $field: std::sync::Arc<dyn $field::Methods>,
            )*
        }

        const IN_PROCESS: &[Entry] = &[$($(($name, stringify!($method), Some(Role::$role)),)*)*];

        $(
            #[doc = concat!("The calls of `", $name, "`.")]
            pub enum $service {}

            #[doc = concat!("The in-process interface of `", $name, "`.")]
            pub mod $field {
                use convoy_schema::$package::*;

                #[allow(unused_imports, reason = "not every service has a stream")]
                use super::{Call, Pending, Stream};

                /// The service's methods. Unlike with the tonic trait, an implementation may leave
                /// some out, and these then fail as they do on a gRPC server that lacks them.
                pub trait Methods: Send + Sync {
                    $(
                        /// The gRPC method of this name.
                        fn $method(&self, _: tonic::Request<$request>) -> Pending<'_, $reply> {
                            let status = tonic::Status::unimplemented(stringify!($method));
                            Box::pin(std::future::ready(Err(status)))
                        }
                    )*
                }

                impl Methods for $implementation {
                    $(fn $method(&self, request: tonic::Request<$request>) -> Pending<'_, $reply> {
                        $server::$tonic::$method(self, request)
                    })*
                }

                #[allow(non_upper_case_globals, reason = "a call has the name of its method")]
                impl super::$service {
                    /// The full gRPC name of the service.
                    pub const NAME: &str = $name;
                    $(
                        /// The gRPC call of this name.
                        pub const $method: Call<$request, $reply> = Call {
                            service: $name,
                            role: convoy_base::id::Role::$role,
                            start: |services, request| services.$field.$method(request),
                        };
                    )*
                }
            }
        )*
    };
}

// A service has its full gRPC name, its field in `Services`, its tonic trait and the type that
// implements the trait. A call has its minimum role and the signature of its method.
services! {
    Admin("convoy.admin.v1.Admin") in admin:
        admin::admin_server::Admin for crate::Service
    {
        Monitor: version(VersionRequest) -> VersionReply;
        Monitor: status(StatusRequest) -> StatusReply;
        Monitor: overview(OverviewRequest) -> OverviewReply;
        Monitor: traffic(TrafficRequest) -> TrafficReply;
        Monitor: queues(QueuesRequest) -> Stream<QueueItem>;
        Monitor: domains(DomainsRequest) -> Stream<DomainItem>;
        Monitor: vmtas(VmtasRequest) -> Stream<VmtaItem>;
        Monitor: jobs(JobsRequest) -> Stream<JobItem>;
        Monitor: pauses(PausesRequest) -> PausesReply;
        Monitor: rates(RatesRequest) -> RatesReply;
        Monitor: limits(LimitsRequest) -> LimitsReply;
        Monitor: warm_ups(WarmUpsRequest) -> WarmUpsReply;
        Monitor: shaping(convoy_schema::shaping::ShowRequest) -> convoy_schema::shaping::ShowReply;
        Monitor: settings(SettingsRequest) -> SettingsReply;
        Monitor: message(MessageRequest) -> MessageReply;
        Monitor: resolve(ResolveRequest) -> Stream<ResolveStep>;
        // Only for the running configuration. Checking a file needs the admin role:
        // `caller::may_read_files`.
        Monitor: config_check(ConfigCheckRequest) -> ConfigCheckReply;
        Monitor: acct_status(AcctStatusRequest) -> AcctStatusReply;
        // Passwords are shown only to the admin role: `caller::may_see_secrets`.
        Monitor: config_history(ConfigHistoryRequest) -> ConfigHistoryReply;
        Monitor: config_show(ConfigShowRequest) -> ConfigShowReply;
        Monitor: config_diff(ConfigDiffRequest) -> ConfigDiffReply;
        Monitor: cluster_status(ClusterStatusRequest) -> ClusterStatusReply;
        Monitor: cert_show(CertShowRequest) -> CertShowReply;
        Monitor: tls(TlsRequest) -> TlsReply;
        Monitor: broken_tls(BrokenTlsRequest) -> BrokenTlsReply;
        Monitor: sts_policies(StsPoliciesRequest) -> StsPoliciesReply;
        Monitor: tls_reports(TlsReportsRequest) -> TlsReportsReply;
        Monitor: tls_report_preview(TlsReportPreviewRequest) -> TlsReportPreviewReply;
        Monitor: disabled_sources(DisabledSourcesRequest) -> DisabledSourcesReply;
        Monitor: dkim_keys(DkimKeysRequest) -> DkimKeysReply;
        Monitor: spf(SpfRequest) -> SpfReply;
        Monitor: check_sources(CheckSourcesRequest) -> CheckSourcesReply;
        Monitor: doctor(DoctorRequest) -> DoctorReply;
        // `list` can also hold, release and schedule the recipients that it matches.
        Operator: list(ListRequest) -> Stream<ListItem>;
        Operator: delete(DeleteRequest) -> Stream<DeleteProgress>;
        Operator: delete_with_dsn(DeleteRequest) -> Stream<DeleteProgress>;
        // Filters and suppression changes reveal addresses.
        Operator: actions(ActionsRequest) -> ActionsReply;
        Operator: pause(PauseRequest) -> SwitchReply;
        Operator: pause_queue(QueueRequest) -> SwitchReply;
        Operator: resume_queue(QueueRequest) -> SwitchReply;
        Operator: pause_job(JobRequest) -> SwitchReply;
        Operator: resume_job(JobRequest) -> SwitchReply;
        Operator: pause_tenant(TenantRequest) -> SwitchReply;
        Operator: resume_tenant(TenantRequest) -> SwitchReply;
        Operator: set_queue_mode(SetQueueModeRequest) -> SwitchReply;
        Operator: fix_shaping(convoy_schema::shaping::FixRequest)
            -> convoy_schema::shaping::ChangeReply;
        Operator: reset_shaping(convoy_schema::shaping::ResetRequest)
            -> convoy_schema::shaping::ChangeReply;
        Operator: disable_source(DisableSourceRequest) -> SwitchReply;
        Operator: enable_source(EnableSourceRequest) -> SwitchReply;
        Operator: set_diversion(SetDiversionRequest) -> SwitchReply;
        Operator: schedule(ScheduleRequest) -> ScheduleReply;
        // A trace reveals addresses and message content, and can make recipients due.
        Operator: trace(TraceRequest) -> Stream<TraceLine>;
        Operator: message_content(MessageContentRequest) -> Stream<ContentPiece>;
        Operator: events(EventsRequest) -> Stream<EventPage>;
        Operator: history(HistoryRequest) -> HistoryReply;
        // The reply has no usable signature or token, but the call uses private keys and CPU time.
        Operator: preflight(PreflightRequest) -> PreflightReply;
        // The message is signed, but its text is fixed.
        Operator: send_test(SendTestRequest) -> Stream<SendTestItem>;
        Operator: clear_dns_cache(ClearDnsCacheRequest) -> ClearDnsCacheReply;
        Operator: forget_broken_tls(ForgetBrokenTlsRequest) -> ForgetBrokenTlsReply;
        Operator: reset_counters(ResetCountersRequest) -> ResetCountersReply;
        Operator: reload(ReloadRequest) -> ReloadReply;
        Operator: cert_reload(CertReloadRequest) -> CertReloadReply;
        Operator: rotate_acct(RotateAcctRequest) -> RotateAcctReply;
        Operator: rotate_log(RotateLogRequest) -> RotateLogReply;
        // An audit reads the entire store.
        Operator: audit(AuditRequest) -> AuditReply;
        Operator: sts_refresh(StsRefreshRequest) -> StsRefreshReply;
        Operator: sts_forget(StsForgetRequest) -> StsForgetReply;
        Admin: support_bundle(SupportBundleRequest) -> SupportBundleReply;
        Admin: drain(DrainRequest) -> DrainReply;
        Admin: config_push(ConfigPushRequest) -> ConfigPushReply;
        Admin: config_rollback(ConfigRollbackRequest) -> ConfigPushReply;
        Admin: set_standing(SetStandingRequest) -> SetStandingReply;
        Admin: transfer_group(TransferGroupRequest) -> TransferGroupReply;
        Admin: balance(BalanceRequest) -> BalanceReply;
        Admin: set_replication_factor(SetReplicationFactorRequest) -> SetReplicationFactorReply;
        Admin: cluster_upgrade(ClusterUpgradeRequest) -> ClusterUpgradeReply;
        Admin: cluster_authority(ClusterAuthorityRequest) -> ClusterAuthorityReply;
        Admin: cluster_init(ClusterInitRequest) -> ClusterInitReply;
        Admin: cluster_token(ClusterTokenRequest) -> ClusterTokenReply;
        Admin: cluster_operator(ClusterOperatorRequest) -> ClusterOperatorReply;
        Admin: operator_list(OperatorListRequest) -> OperatorListReply;
        Admin: operator_revoke(OperatorRevokeRequest) -> OperatorRevokeReply;
    }

    Machines("convoy.machine.v1.Machines") in machines:
        machine::machines_server::Machines for crate::MachineService
    {
        Monitor: list(ListMachinesRequest) -> ListMachinesReply;
    }

    Addresses("convoy.addresses.v1.Addresses") in addresses:
        addresses::addresses_server::Addresses for crate::AddressService
    {
        Monitor: list(ListAddressesRequest) -> ListAddressesReply;
        Admin: assign(AssignRequest) -> AssignReply;
        Admin: rebalance(RebalanceRequest) -> AssignReply;
    }

    Controllers("convoy.controllers.v1.Controllers") in controllers:
        controllers::controllers_server::Controllers for crate::ControllerService
    {
        Monitor: list(ListControllersRequest) -> ListControllersReply;
        Operator: fix(FixControllersRequest) -> convoy_schema::shaping::ChangeReply;
        Operator: reset(ResetControllersRequest) -> convoy_schema::shaping::ChangeReply;
    }

    Deferrals("convoy.deferrals.v1.Deferrals") in deferrals:
        deferrals::deferrals_server::Deferrals for crate::DeferralService
    {
        Monitor: show(ShowDeferralsRequest) -> ShowDeferralsReply;
        Monitor: read_replies(ReadRepliesRequest) -> ReadRepliesReply;
    }

    Jobs("convoy.jobs.v1.Jobs") in jobs:
        jobs::jobs_server::Jobs for crate::JobService
    {
        Monitor: list(ListJobsRequest) -> ListJobsReply;
        Operator: pause(PauseJobRequest) -> convoy_schema::admin::SwitchReply;
        Monitor: show(TenantMail) -> MailState;
        Operator: control(ControlRequest) -> ControlReply;
    }

    QueueStates("convoy.backlog.v1.QueueStates") in queue_states:
        backlog::queue_states_server::QueueStates for crate::QueueStateService
    {
        Monitor: list(convoy_schema::admin::QueuesRequest) -> QueueStatesReply;
    }

    Lookups("convoy.lookups.v1.Lookups") in lookups:
        lookups::lookups_server::Lookups for crate::LookupService
    {
        Monitor: delays(convoy_schema::delays::DelaysRequest) -> convoy_schema::delays::DelaysReply;
        Monitor: message(MessageLookup) -> FoundMessage;
        Monitor: statistics(StatisticsRequest) -> StatisticsReply;
        Monitor: report(ReportRequest) -> ReportReply;
        Operator: search(SearchRequest) -> convoy_schema::admin::HistoryReply;
    }

    Senders("convoy.senders.v1.Senders") in senders:
        senders::senders_server::Senders for crate::SenderService
    {
        Monitor: list(ListSendersRequest) -> ListSendersReply;
        Operator: pause_user(PauseUserRequest) -> convoy_schema::admin::SwitchReply;
        Operator: resume_user(convoy_schema::objects::GetRequest)
            -> convoy_schema::admin::SwitchReply;
        Admin: restore_user(convoy_schema::objects::NameRequest)
            -> convoy_schema::objects::UserReply;
    }

    // An erasure changes the action log.
    Erasures("convoy.erasure.v1.Erasures") in erasures:
        erasure::erasures_server::Erasures for crate::ErasureService
    {
        Admin: erase(EraseRequest) -> EraseReply;
    }

    // Events reveal addresses.
    MessageEvents("convoy.events.v1.MessageEvents") in events:
        events::message_events_server::MessageEvents for crate::MessageEventService
    {
        Operator: read(ReadEventsRequest) -> MessageEventPage;
    }

    Tenants("convoy.objects.v1.Tenants") in tenants:
        objects::tenants_server::Tenants for crate::objects::tenants::Service
    {
        Monitor: get(GetRequest) -> TenantReply;
        Monitor: list(ListRequest) -> TenantPage;
        Operator: suspend(NameRequest) -> TenantReply;
        Operator: resume(NameRequest) -> TenantReply;
        Admin: create(Tenant) -> TenantReply;
        Admin: update(UpdateTenantRequest) -> TenantReply;
        Admin: delete(DeleteTenantRequest) -> DeleteReply;
    }

    Credentials("convoy.objects.v1.Credentials") in credentials:
        objects::credentials_server::Credentials for crate::objects::credentials::Service
    {
        Monitor: get_user(GetRequest) -> UserReply;
        Monitor: list_users(ListRequest) -> UserPage;
        Monitor: get_api_key(GetRequest) -> ApiKeyReply;
        Monitor: list_api_keys(ListRequest) -> ApiKeyPage;
        Admin: create_user(CreateUserRequest) -> UserReply;
        Admin: update_user(UpdateUserRequest) -> UserReply;
        Admin: revoke_user(NameRequest) -> UserReply;
        Admin: delete_user(NameRequest) -> DeleteReply;
        Admin: create_api_key(CreateApiKeyRequest) -> ApiKeyReply;
        Admin: revoke_api_key(NameRequest) -> ApiKeyReply;
        Admin: delete_api_key(NameRequest) -> DeleteReply;
    }

    SigningKeys("convoy.objects.v1.SigningKeys") in signing_keys:
        objects::signing_keys_server::SigningKeys for crate::objects::signing_keys::Service
    {
        Monitor: get(GetRequest) -> DkimKeyReply;
        Monitor: list(ListRequest) -> DkimKeyPage;
        Operator: verify(NameRequest) -> DkimKeyReply;
        Admin: create(CreateDkimKeyRequest) -> DkimKeyReply;
        Admin: import(ImportDkimKeyRequest) -> DkimKeyReply;
        Admin: rotate(CreateDkimKeyRequest) -> DkimKeyReply;
        Admin: delete(NameRequest) -> DeleteReply;
    }

    Webhooks("convoy.webhooks.v1.Webhooks") in webhooks:
        webhooks::webhooks_server::Webhooks for crate::webhooks::Service
    {
        Monitor: get(WebhookRequest) -> WebhookReply;
        Monitor: list(convoy_schema::objects::ListRequest) -> WebhookPage;
        Operator: test(WebhookRequest) -> TestWebhookReply;
        Operator: retry(WebhookRequest) -> RetryWebhookReply;
        Admin: create(CreateWebhookRequest) -> WebhookReply;
        Admin: update(UpdateWebhookRequest) -> WebhookReply;
        Admin: delete(WebhookRequest) -> convoy_schema::objects::DeleteReply;
    }

    // Suppression lists reveal addresses, so reading them needs the same role as `Admin::list`.
    Suppressions("convoy.objects.v1.Suppressions") in suppressions:
        objects::suppressions_server::Suppressions for crate::objects::suppressions::Service
    {
        Operator: add(AddSuppressionsRequest) -> AddSuppressionsReply;
        Operator: import(AddSuppressionsRequest) -> AddSuppressionsReply;
        Operator: remove(RemoveSuppressionsRequest) -> RemoveSuppressionsReply;
        Operator: check(CheckSuppressionRequest) -> CheckSuppressionReply;
        Operator: list(ListSuppressionsRequest) -> SuppressionPage;
    }

    SuppressionEntries("convoy.objects.v1.SuppressionEntries") in suppression_entries:
        objects::suppression_entries_server::SuppressionEntries
        for crate::objects::suppressions::Service
    {
        Operator: import(ImportEntriesRequest) -> ImportEntriesReply;
        Operator: select(SelectEntriesRequest) -> SelectedEntries;
        Operator: remove(RemoveEntriesRequest) -> RemoveEntriesReply;
    }
}

/// The calls that are made only over gRPC. Those without a role are reserved for nodes.
const GRPC_ONLY: &[Entry] = &[
    ("convoy.backup.v1.Backups", "save", Some(Role::Admin)),
    ("convoy.backup.v1.Backups", "restore", Some(Role::Admin)),
    ("convoy.backup.v1.Backups", "import_mail", Some(Role::Admin)),
    (Deferrals::NAME, "explain_reply", Some(Role::Monitor)),
    ("convoy.warmup.v1.WarmUps", "holds", Some(Role::Monitor)),
    ("convoy.warmup.v1.WarmUps", "set_day", Some(Role::Operator)),
    (Admin::NAME, "config_await", None),
    (Admin::NAME, "config_verify", None),
    (Admin::NAME, "objects_await", None),
    (Admin::NAME, "oldest_mail", None),
    (Admin::NAME, "pause_await", None),
    (Admin::NAME, "queued_replies", None),
    (Admin::NAME, "recipient_index", None),
    (Admin::NAME, "sealing_key_ids", None),
    (Admin::NAME, "watch_message", None),
    (Deferrals::NAME, "count", None),
    (Erasures::NAME, "erase_here", None),
    (Jobs::NAME, "control_await", None),
    (Jobs::NAME, "pause_await", None),
    (QueueStates::NAME, "census", None),
];

/// The full name of a service, the name of a method in snake case, and its minimum role.
pub(crate) type Entry = (&'static str, &'static str, Option<Role>);

/// Every call in the table.
pub(crate) fn entries() -> impl Iterator<Item = &'static Entry> {
    IN_PROCESS.iter().chain(GRPC_ONLY)
}
