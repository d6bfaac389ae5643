//! The table of admin calls. It is the source of the gRPC services' methods, of the role that the
//! cluster listener, the REST API and the console require for a call, and of the calls that a
//! [`Client`] can make.
//!
//! [`Client`]: crate::client::Client

#[macro_use]
mod dispatch;

use convoy_base::id::Role;
use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

pub use crate::ports::call_quota::Cost;
pub use crate::rpc::reply::Stream;

/// A call in progress.
pub type Pending<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

/// A call with the request `Q` and the reply `R`, such as [`Admin::status`].
pub struct Call<Q, R> {
    /// The full gRPC name of the service.
    pub service: &'static str,
    /// The minimum role of the caller.
    pub role: Role,
    /// The cost for a tenant, as far as it is known without the request.
    pub cost: fn() -> Option<Cost>,
    pub(crate) start: fn(&Services, Request<Q>) -> Pending<'_, R>,
}

/// The full name of a service, the name of a method in snake case, and its minimum role. A call
/// without a role is reserved for nodes.
pub(crate) type Entry = (&'static str, &'static str, Option<Role>);

// A service has its full gRPC name, its field in `Services`, its tonic trait, the type that gets
// the trait, and the imports of its rows. A row has the call's minimum role, or `Node` if only
// nodes may make it, and its signature; `as` names tonic's type for a stream. One of these follows:
//
//   = FUTURE            `request` is the message, and the future yields the reply or a `Status`.
//   , "VERB" = FUTURE   The same, recorded in the action log as a command by `author`.
//   => FUTURE           `request` is tonic's `Request`, and the future yields its `Response`.
//
// A tenant's key can make a call only if its `Cost` follows the role in brackets.
services! {
    // The variables that the rows can use.
    |service, ports, scope, is_tenant, author, request|

    Admin("convoy.admin.v1.Admin") in admin:
        admin::admin_server::Admin for crate::Service
    where {
        use convoy_proto::objects::{Pause, PauseTarget};
        use convoy_proto::shaping::{ChangeReply, FixRequest, ResetRequest, ShowReply, ShowRequest};
        use crate::cluster::{audit, bootstrap, ca, members, upgrade};
        use crate::config::{edit, push, versions};
        use crate::diagnose::{check_sources, dkim, doctor, preflight, resolve, send_test, spf};
        use crate::node::{control, status, support};
        use crate::objects::{signing_keys::sealing, tenants};
        use crate::queues::{advice::queued_replies, backoff, content, delete::Dsn, jobs, limits};
        use crate::queues::{oldest, pause, rates, schedule, shaping, show, warm_up};
        use crate::rpc::applied;
        use crate::service::{self, pause_without_note};
        use crate::tls::{certificates, mta_sts_tlsrpt, stats};
        use crate::{accounting, actions, overview};
    } {
        Monitor: version(VersionRequest) -> VersionReply = ready(Ok(status::version()));
        Monitor: status(StatusRequest) -> StatusReply = status::status(ports, scope).map(Ok);
        Monitor: overview(OverviewRequest) -> OverviewReply
            = overview::overview(ports, scope).map(Ok);
        Monitor: traffic(TrafficRequest) -> TrafficReply
            = accounting::history::traffic(ports, scope, request);
        Monitor: queues(QueuesRequest) -> Stream<QueueItem> as QueuesStream
            = show::queues(ports, scope, request);
        Monitor: domains(DomainsRequest) -> Stream<DomainItem> as DomainsStream
            = show::domains(ports, scope, request);
        Monitor: vmtas(VmtasRequest) -> Stream<VmtaItem> as VmtasStream
            = show::vmtas(ports, scope, request);
        Monitor: jobs(JobsRequest) -> Stream<JobItem> as JobsStream
            = jobs::stream(ports, scope, &request).map(Ok);
        Monitor: pauses(PausesRequest) -> PausesReply = ready(Ok(pause::list::reply(ports)));
        Monitor: rates(RatesRequest) -> RatesReply = rates::rates(ports, scope, request);
        Monitor: limits(LimitsRequest) -> LimitsReply = limits::limits(ports, scope, request);
        Monitor: warm_ups(WarmUpsRequest) -> WarmUpsReply = warm_up::rows(ports, request);
        Monitor: shaping(ShowRequest) -> ShowReply = shaping::show(ports, request);
        Monitor: settings(SettingsRequest) -> SettingsReply = control::settings(ports, request);
        Monitor: message(MessageRequest) -> MessageReply => service::message(ports, request);
        Monitor: resolve(ResolveRequest) -> Stream<ResolveStep> as ResolveStream
            = ready(resolve::resolve(ports, request));
        // Only for the running configuration. Checking a file needs the admin role:
        // `caller::may_read_files`.
        Monitor: config_check(ConfigCheckRequest) -> ConfigCheckReply
            => service::config_check(ports, request);
        Monitor: acct_status(AcctStatusRequest) -> AcctStatusReply
            = accounting::status::status(ports, scope).map(Ok);
        // Passwords are shown only to the admin role: `caller::may_see_secrets`.
        Monitor: config_history(ConfigHistoryRequest) -> ConfigHistoryReply
            = ready(Ok(versions::history(ports)));
        Monitor: config_show(ConfigShowRequest) -> ConfigShowReply
            => service::config_show(ports, request);
        Monitor: config_diff(ConfigDiffRequest) -> ConfigDiffReply
            => service::config_diff(ports, request);
        Monitor: cluster_status(ClusterStatusRequest) -> ClusterStatusReply
            = members::status(ports, scope).map(Ok);
        Monitor: cert_show(CertShowRequest) -> CertShowReply
            = certificates::show(ports, scope).map(Ok);
        Monitor: tls(TlsRequest) -> TlsReply = stats::lately(ports, scope, &request).map(Ok);
        Monitor: broken_tls(BrokenTlsRequest) -> BrokenTlsReply
            = stats::broken(ports, scope).map(Ok);
        Monitor: sts_policies(StsPoliciesRequest) -> StsPoliciesReply
            = ready(Ok(mta_sts_tlsrpt::policies(ports, &request)));
        Monitor: tls_reports(TlsReportsRequest) -> TlsReportsReply
            = mta_sts_tlsrpt::reports(ports, request);
        Monitor: tls_report_preview(TlsReportPreviewRequest) -> TlsReportPreviewReply
            = mta_sts_tlsrpt::preview(ports, request);
        Monitor: disabled_sources(DisabledSourcesRequest) -> DisabledSourcesReply
            = backoff::disabled(ports, &request);
        Monitor: dkim_keys(DkimKeysRequest) -> DkimKeysReply = dkim::keys(ports, request);
        Monitor: spf(SpfRequest) -> SpfReply = spf::check(ports, request);
        Monitor: check_sources(CheckSourcesRequest) -> CheckSourcesReply
            = check_sources::check(ports, request);
        Monitor: doctor(DoctorRequest) -> DoctorReply = doctor::check(ports, scope, request);
        // `list` can also hold, release and schedule the recipients that it matches.
        Operator: list(ListRequest) -> Stream<ListItem> as ListStream
            => service::list(ports, request);
        Operator: delete(DeleteRequest) -> Stream<DeleteProgress> as DeleteStream
            => service::delete(ports, request, "delete", Dsn::None);
        Operator: delete_with_dsn(DeleteRequest) -> Stream<DeleteProgress> as DeleteWithDsnStream
            => service::delete(ports, request, "delete --dsn", Dsn::Send);
        // Filters and suppression changes reveal addresses.
        Operator: actions(ActionsRequest) -> ActionsReply = actions::find(ports, request);
        Operator: pause(PauseRequest) -> SwitchReply, "pause"
            = pause::pause(ports, request, (None, false), author);
        Operator: pause_queue(QueueRequest) -> SwitchReply, "pause queue"
            = pause_without_note(ports, PauseTarget::Queue, request.pattern, author);
        Operator: resume_queue(QueueRequest) -> SwitchReply, "resume queue"
            = pause::resume_queue(ports, &request.pattern);
        Operator: pause_job(JobRequest) -> SwitchReply => service::pause_job(ports, request);
        Operator: resume_job(JobRequest) -> SwitchReply, "resume job"
            = pause::resume_job(ports, &request);
        Operator: end_pause(Pause) -> SwitchReply, "resume" = pause::end::named(ports, request);
        Operator: pause_tenant(TenantRequest) -> SwitchReply, "pause tenant"
            = pause_without_note(ports, PauseTarget::Tenant, request.name, author);
        Operator: resume_tenant(TenantRequest) -> SwitchReply, "resume tenant"
            = tenants::resume_delivery(ports, &request.name);
        Operator: set_queue_mode(SetQueueModeRequest) -> SwitchReply, "set queue"
            = backoff::set_mode(ports, &request, &author);
        Operator: fix_shaping(FixRequest) -> ChangeReply, "set shaping"
            = shaping::fix(ports, &request, &author);
        Operator: reset_shaping(ResetRequest) -> ChangeReply, "reset shaping"
            = shaping::reset(ports, &request);
        Operator: disable_source(DisableSourceRequest) -> SwitchReply, "disable source"
            = backoff::disable(ports, &request, &author);
        Operator: enable_source(EnableSourceRequest) -> SwitchReply, "enable source"
            = backoff::enable(ports, &request, &author);
        Operator: set_diversion(SetDiversionRequest) -> SwitchReply
            => service::set_diversion(ports, request);
        Operator: schedule(ScheduleRequest) -> ScheduleReply, "schedule"
            = schedule::schedule(ports, scope, &request);
        // A trace reveals addresses and message content, and can make recipients due.
        Operator: trace(TraceRequest) -> Stream<TraceLine> as TraceStream, "trace"
            = resolve::trace(ports, scope, request);
        Operator: message_content(MessageContentRequest)
            -> Stream<ContentPiece> as MessageContentStream, "show message"
            = content::content(ports, scope, &request);
        Operator: events(EventsRequest) -> Stream<EventPage> as EventsStream
            => ready(accounting::events::events(ports, scope, request.into_inner()));
        Operator: history(HistoryRequest) -> HistoryReply => service::history(ports, request);
        // The reply has no usable signature or token, but the call uses private keys and CPU time.
        Operator: preflight(PreflightRequest) -> PreflightReply = preflight::check(ports, request);
        // The message is signed, but its text is fixed.
        Operator: send_test(SendTestRequest) -> Stream<SendTestItem> as SendTestStream, "send-test"
            = send_test::send(ports, request);
        Operator: clear_dns_cache(ClearDnsCacheRequest) -> ClearDnsCacheReply, "clear dnscache"
            = control::clear_dns_cache(ports, scope, request);
        Operator: forget_broken_tls(ForgetBrokenTlsRequest) -> ForgetBrokenTlsReply, "tls forget"
            = stats::forget(ports, scope, request);
        Operator: reset_counters(ResetCountersRequest) -> ResetCountersReply, "reset counters"
            = status::reset(ports, scope).map(Ok);
        Operator: reload(ReloadRequest) -> ReloadReply, "reload" = control::reload(ports, scope);
        Operator: cert_reload(CertReloadRequest) -> CertReloadReply, "cert reload"
            = certificates::reload(ports, scope).map(Ok);
        Operator: rotate_acct(RotateAcctRequest) -> RotateAcctReply, "rotate acct"
            = control::rotate_acct(ports, request.file);
        Operator: rotate_log(RotateLogRequest) -> RotateLogReply, "rotate log"
            = control::rotate_log(ports, scope);
        // An audit reads the entire store.
        Operator: audit(AuditRequest) -> AuditReply = audit::audit(ports, scope, request);
        Operator: sts_refresh(StsRefreshRequest) -> StsRefreshReply, "sts refresh"
            = mta_sts_tlsrpt::refresh(ports, request);
        Operator: sts_forget(StsForgetRequest) -> StsForgetReply, "sts forget"
            = mta_sts_tlsrpt::forget(ports, request);
        Admin: support_bundle(SupportBundleRequest) -> SupportBundleReply
            = support::collect(ports, scope, request).map(Ok);
        Admin: drain(DrainRequest) -> DrainReply, "drain" = control::drain(ports);
        Admin: config_push(ConfigPushRequest) -> ConfigPushReply, "config push"
            = push::push(ports, request, author);
        Admin: config_edit(ConfigEditRequest) -> ConfigPushReply, "config"
            = edit::edit(ports, request, author);
        Admin: config_rollback(ConfigRollbackRequest) -> ConfigPushReply, "config rollback"
            = push::rollback(ports, request, author);
        Admin: set_standing(SetStandingRequest) -> SetStandingReply, "cluster"
            = members::set_standing(ports, &request);
        Admin: transfer_group(TransferGroupRequest) -> TransferGroupReply, "cluster transfer"
            = members::transfer(ports, scope, &request);
        Admin: balance(BalanceRequest) -> BalanceReply, "cluster balance"
            = members::balance(ports, scope);
        Admin: set_replication_factor(SetReplicationFactorRequest)
            -> SetReplicationFactorReply, "cluster replicas"
            = bootstrap::set_replication_factor(ports, request);
        Admin: cluster_upgrade(ClusterUpgradeRequest) -> ClusterUpgradeReply, "cluster upgrade"
            = upgrade::upgrade(ports, request);
        Admin: cluster_authority(ClusterAuthorityRequest) -> ClusterAuthorityReply, "cluster ca"
            = ca::authority(ports, request);
        Admin: cluster_init(ClusterInitRequest) -> ClusterInitReply, "cluster init"
            = bootstrap::init(ports, request.address);
        Admin: cluster_token(ClusterTokenRequest) -> ClusterTokenReply, "cluster token"
            = bootstrap::token(ports, request);
        Admin: cluster_operator(ClusterOperatorRequest) -> ClusterOperatorReply, "cluster operator"
            = bootstrap::operator(ports, request);
        Admin: operator_list(OperatorListRequest) -> OperatorListReply
            = ready(Ok(bootstrap::operators(ports)));
        Admin: operator_revoke(OperatorRevokeRequest) -> OperatorRevokeReply, "cluster revoke"
            = bootstrap::revoke(ports, request);
        Node: config_await(ConfigAwaitRequest) -> ConfigAwaitReply
            = push::wait(ports, request).map(Ok);
        Node: config_verify(ConfigVerifyRequest) -> ConfigVerifyReply
            = push::verify(ports, request);
        Node: objects_await(ObjectsAwaitRequest) -> ObjectsAwaitReply
            = applied::applied_here(ports, request);
        Node: oldest_mail(OldestMailRequest) -> OldestMailReply
            = oldest::here(ports, &request).map(Ok);
        Node: pause_await(PauseAwaitRequest) -> PauseAwaitReply
            = pause::applied_here(ports, &request, None);
        Node: queued_replies(QueuedRepliesRequest) -> QueuedRepliesReply
            = queued_replies::here(ports, &request).map(Ok);
        Node: recipient_index(RecipientIndexRequest) -> RecipientIndexReply
            = accounting::history::recipient_index(ports, scope, request);
        Node: sealing_key_ids(SealingKeyIdsRequest) -> SealingKeyIdsReply
            = ready(Ok(sealing::ids_here(ports)));
        Node: watch_message(WatchMessageRequest) -> Stream<WatchEvent> as WatchMessageStream
            = ready(send_test::watch_here(ports, request));
    }

    Machines("convoy.machine.v1.Machines") in machines:
        machine::machines_server::Machines for crate::Service
    where { use crate::cluster::machines; } {
        Monitor: list(ListMachinesRequest) -> ListMachinesReply = ready(Ok(machines::list(ports)));
    }

    Addresses("convoy.addresses.v1.Addresses") in addresses:
        addresses::addresses_server::Addresses for crate::Service
    where { use crate::cluster::addresses; } {
        Monitor: list(ListAddressesRequest) -> ListAddressesReply
            = ready(Ok(addresses::list(ports)));
        Admin: assign(AssignRequest) -> AssignReply, "address move"
            = addresses::assign(ports, &request);
        Admin: rebalance(RebalanceRequest) -> AssignReply, "address rebalance"
            = addresses::rebalance(ports);
    }

    Controllers("convoy.controllers.v1.Controllers") in controllers:
        controllers::controllers_server::Controllers for crate::Service
    where {
        use convoy_proto::shaping::ChangeReply;
        use crate::queues::shaping;
    } {
        Monitor: list(ListControllersRequest) -> ListControllersReply
            = shaping::list(ports, request);
        Operator: fix(FixControllersRequest) -> ChangeReply, "set shaping"
            = shaping::fix_selected(ports, request, &author);
        Operator: reset(ResetControllersRequest) -> ChangeReply, "reset shaping"
            = shaping::reset_selected(ports, request.filter.unwrap_or_default());
    }

    Deferrals("convoy.deferrals.v1.Deferrals") in deferrals:
        deferrals::deferrals_server::Deferrals for crate::Service
    where { use crate::queues::{deferrals, replies}; } {
        Monitor: show(ShowDeferralsRequest) -> ShowDeferralsReply
            = deferrals::show(ports, scope, request);
        Monitor[Read]: read_replies(ReadRepliesRequest) -> ReadRepliesReply
            => deferrals::read_replies(ports, request);
        Monitor: explain_reply(ExplainReplyRequest) -> ReplyExplanation
            = replies::explain(ports, request);
        Monitor: explain_replies(ExplainRepliesRequest) -> ExplainRepliesReply
            = replies::explain_all(ports, request.replies);
        Node: count(CountRequest) -> CountReply
            = deferrals::count(ports, &request).map(|rows| Ok(CountReply { rows: rows? }));
    }

    Jobs("convoy.jobs.v1.Jobs") in jobs:
        jobs::jobs_server::Jobs for crate::JobService
    where {
        use convoy_proto::admin::{PauseAwaitReply, SwitchReply};
        use crate::queues::{own_mail, scheduled};
    } {
        Monitor[Scan]: list(ListJobsRequest) -> ListJobsReply => service.list(request);
        Monitor[Scan]: list_scheduled(ListScheduledRequest) -> ListScheduledReply
            = scheduled::list(ports, scope, &request);
        Operator: pause(PauseJobRequest) -> SwitchReply => service.pause(request);
        Monitor[Queue]: show(TenantMail) -> MailState => service.show(request);
        Operator[of_control(request.get_ref())]: control(ControlRequest) -> ControlReply
            => service.control(request);
        Node: control_await(TenantMail) -> PauseAwaitReply = own_mail::applied_here(ports, request);
        Node: pause_await(PauseJobRequest) -> PauseAwaitReply => service.pause_await(request);
    }

    QueueStates("convoy.backlog.v1.QueueStates") in queue_states:
        backlog::queue_states_server::QueueStates for crate::Service
    where {
        use convoy_proto::admin::QueuesRequest;
        use crate::queues::{state_service, waves};
    } {
        Monitor: list(QueuesRequest) -> QueueStatesReply => state_service::list(ports, request);
        Monitor: list_waves(ListWavesRequest) -> ListWavesReply = ready(Ok(waves::list(ports)));
        Operator: confirm_waves(ConfirmWavesRequest) -> WaveChangeReply, "wave confirm"
            = waves::end(ports, scope, &request, false);
        Operator: release_waves(ConfirmWavesRequest) -> WaveChangeReply, "wave release"
            = waves::end(ports, scope, &request, true);
        Operator: hold_reply(HoldReplyRequest) -> WaveChangeReply, "wave hold"
            = waves::hold(ports, scope, &request, &author);
        Node: census(CensusRequest) -> CensusReply => state_service::census(ports, request);
    }

    Lookups("convoy.lookups.v1.Lookups") in lookups:
        lookups::lookups_server::Lookups for crate::Service
    where {
        use convoy_proto::admin::HistoryReply;
        use convoy_proto::delays::{DelaysReply, DelaysRequest};
        use crate::accounting::history;
        use crate::lookups::{self, message, outcomes, report, search::in_time};
    } {
        Monitor[Read]: delays(DelaysRequest) -> DelaysReply
            = in_time(Box::pin(history::delays(ports, scope, request)));
        Monitor[Read]: message(MessageLookup) -> FoundMessage
            = message::find(ports, scope, request);
        Monitor[Read]: statistics(StatisticsRequest) -> StatisticsReply
            = in_time(Box::pin(history::statistics(ports, scope, request)));
        Monitor: report(ReportRequest) -> ReportReply
            = in_time(Box::pin(report::read(ports, scope, request)));
        Monitor[Read]: outcomes(OutcomesRequest) -> OutcomesReply => outcomes::read(ports, request);
        Operator[Read]: search(SearchRequest) -> HistoryReply
            => lookups::logged_search(ports, request);
    }

    Senders("convoy.senders.v1.Senders") in senders:
        senders::senders_server::Senders for crate::Service
    where {
        use convoy_proto::admin::SwitchReply;
        use convoy_proto::objects::{GetRequest, NameRequest, UserReply};
        use crate::objects::{credentials::users, stops};
        use crate::senders;
    } {
        Monitor: list(ListSendersRequest) -> ListSendersReply
            = senders::list(ports, scope, request);
        Operator: pause_user(PauseUserRequest) -> SwitchReply, "pause user"
            = stops::pause(ports, request, author);
        Operator: resume_user(GetRequest) -> SwitchReply, "resume user"
            = stops::resume(ports, request.name);
        Admin: restore_user(NameRequest) -> UserReply, "user restore"
            = users::restore(ports, request);
    }

    // An erasure changes the action log.
    Erasures("convoy.erasure.v1.Erasures") in erasures:
        erasure::erasures_server::Erasures for crate::ErasureService
    {
        Admin[Erase]: erase(EraseRequest) -> EraseReply => service.erase(request);
        Node: erase_here(EraseStep) -> StepResult => service.erase_here(request);
    }

    // Events reveal addresses.
    MessageEvents("convoy.events.v1.MessageEvents") in events:
        events::message_events_server::MessageEvents for crate::Service
    where { use crate::accounting::message_events; } {
        Operator[Read]: read(ReadEventsRequest) -> MessageEventPage
            => message_events::read_with_lag(ports, request);
    }

    Tenants("convoy.objects.v1.Tenants") in tenants:
        objects::tenants_server::Tenants for crate::Service
    where { use crate::objects::tenants; } {
        Monitor[Read]: get(GetRequest) -> TenantReply
            = tenants::get(ports, &request.name, is_tenant);
        Monitor: list(ListRequest) -> TenantPage => tenants::list(ports, request);
        Operator: suspend(NameRequest) -> TenantReply, "tenant suspend"
            = tenants::suspend(ports, request, author);
        Operator: resume(NameRequest) -> TenantReply, "tenant resume"
            = tenants::resume(ports, request);
        Admin: create(Tenant) -> TenantReply, "tenant create"
            = tenants::create(ports, request, None);
        Admin: update(UpdateTenantRequest) -> TenantReply
            => tenants::create_or_update(ports, request);
        Admin: delete(DeleteTenantRequest) -> DeleteReply, "tenant delete"
            = tenants::delete(ports, request);
        Admin[Create]: add_sender_domain(SenderDomainRequest) -> SenderDomainReply,
            "sender-domain add" = tenants::sender_domains::add(ports, request);
    }

    Credentials("convoy.objects.v1.Credentials") in credentials:
        objects::credentials_server::Credentials for crate::Service
    where { use crate::objects::credentials::{api_keys, users}; } {
        Monitor: get_user(GetRequest) -> UserReply = ready(users::get(ports, &request.name));
        Monitor: list_users(ListRequest) -> UserPage = ready(users::list(ports, &request));
        Monitor: get_api_key(GetRequest) -> ApiKeyReply
            = ready(api_keys::get(ports, &request.name));
        Monitor: list_api_keys(ListRequest) -> ApiKeyPage = ready(api_keys::list(ports, &request));
        Admin: create_user(CreateUserRequest) -> UserReply, "user create"
            = users::create(ports, request);
        Admin: update_user(UpdateUserRequest) -> UserReply, "user update"
            = users::update(ports, request);
        Admin: revoke_user(NameRequest) -> UserReply, "user revoke"
            = users::revoke(ports, request, author);
        Admin: delete_user(NameRequest) -> DeleteReply, "user delete"
            = users::delete(ports, request);
        Admin: create_api_key(CreateApiKeyRequest) -> ApiKeyReply, "apikey create"
            = api_keys::create(ports, request);
        Admin: revoke_api_key(NameRequest) -> ApiKeyReply, "apikey revoke"
            = api_keys::revoke(ports, request);
        Admin: delete_api_key(NameRequest) -> DeleteReply, "apikey delete"
            = api_keys::delete(ports, request);
    }

    SigningKeys("convoy.objects.v1.SigningKeys") in signing_keys:
        objects::signing_keys_server::SigningKeys for crate::Service
    where { use crate::objects::signing_keys::{self, add}; } {
        Monitor[Read]: get(GetRequest) -> DkimKeyReply => signing_keys::get(ports, request);
        Monitor[Read]: list(ListRequest) -> DkimKeyPage => signing_keys::list(ports, request);
        Operator[Change]: verify(NameRequest) -> DkimKeyReply, "dkim verify"
            = signing_keys::verify(ports, request);
        Admin[Create]: create(CreateDkimKeyRequest) -> DkimKeyReply, "dkim create"
            = signing_keys::create(ports, request, is_tenant);
        Admin: import(ImportDkimKeyRequest) -> DkimKeyReply, "dkim import"
            = add::import(ports, request);
        Admin: rotate(CreateDkimKeyRequest) -> DkimKeyReply, "dkim rotate"
            = add::rotate(ports, request);
        Admin: delete(NameRequest) -> DeleteReply, "dkim delete"
            = signing_keys::delete(ports, request);
    }

    Notifications("convoy.notifications.v1.Notifications") in notifications:
        notifications::notifications_server::Notifications for crate::notifications::Service
    where { use crate::notifications::{show, silences}; } {
        Monitor: show(ShowRequest) -> ShowReply = ready(Ok(show(ports)));
        Operator: test(TestRequest) -> TestReply, "notify test" = service.send_test();
        Operator: set_silence(SetSilenceRequest) -> SetSilenceReply, "notify"
            = silences::set(ports, scope, request, author);
    }

    Webhooks("convoy.webhooks.v1.Webhooks") in webhooks:
        webhooks::webhooks_server::Webhooks for crate::webhooks::Service
    where { use convoy_proto::objects::{DeleteReply, ListRequest}; } {
        Monitor[Read]: get(WebhookRequest) -> WebhookReply => service.get(request);
        Monitor[Read]: list(ListRequest) -> WebhookPage => service.list(request);
        Operator[Change]: test(WebhookRequest) -> TestWebhookReply => service.test(request);
        Operator[Change]: retry(WebhookRequest) -> RetryWebhookReply => service.retry(request);
        Admin[Change]: create(CreateWebhookRequest) -> WebhookReply => service.create(request);
        Admin[Change]: update(UpdateWebhookRequest) -> WebhookReply => service.update(request);
        Admin[Change]: delete(WebhookRequest) -> DeleteReply => service.delete(request);
    }

    // Suppression lists reveal addresses, so reading them needs the same role as `Admin::list`.
    Suppressions("convoy.objects.v1.Suppressions") in suppressions:
        objects::suppressions_server::Suppressions for crate::objects::suppressions::Service
    {
        Operator[Add]: add(AddSuppressionsRequest) -> AddSuppressionsReply => service.add(request);
        Operator[Add]: import(AddSuppressionsRequest) -> AddSuppressionsReply
            => service.import(request);
        Operator[Remove]: remove(RemoveSuppressionsRequest) -> RemoveSuppressionsReply
            => service.remove(request);
        Operator[Read]: check(CheckSuppressionRequest) -> CheckSuppressionReply
            => service.check(request);
        Operator: list(ListSuppressionsRequest) -> SuppressionPage => service.list(request);
    }

    SuppressionEntries("convoy.objects.v1.SuppressionEntries") in suppression_entries:
        objects::suppression_entries_server::SuppressionEntries
        for crate::objects::suppressions::Service
    {
        Operator[Add]: import(ImportEntriesRequest) -> ImportEntriesReply
            => service.import_entries(request);
        Operator[Read]: select(SelectEntriesRequest) -> SelectedEntries => service.select(request);
        Operator[Remove]: remove(RemoveEntriesRequest) -> RemoveEntriesReply
            => service.remove_entries(request);
    }

    WarmUps("convoy.warmup.v1.WarmUps") in warm_ups:
        warmup::warm_ups_server::WarmUps for crate::Service
    where { use crate::queues::warm_up; } {
        Monitor: holds(HoldsRequest) -> HoldsReply => warm_up::holds(ports, request);
        Operator: set_day(SetDayRequest) -> SetDayReply, "set warm-up-day"
            = warm_up::set_day(ports, scope, &request);
    }

    Backups("convoy.backup.v1.Backups") in backups:
        backup::backups_server::Backups for crate::backup::service::Service
    where { use crate::backup::outcomes; } {
        Admin: save(SaveRequest) -> SaveReply, "backup"
            = service.create_backup(scope, request);
        Admin: restore(RestoreRequest) -> RestoreReply, "restore"
            = service.restore_backup(request, author);
        Admin: import_mail(ImportMailRequest) -> ImportMailReply => service.import_mail(request);
        Admin: export_outcomes(ExportOutcomesRequest) -> ExportOutcomesReply
            = outcomes::export(ports, scope, request);
        Admin: import_outcomes(ImportOutcomesRequest) -> ImportOutcomesReply
            => outcomes::import(ports, request);
    }
}
