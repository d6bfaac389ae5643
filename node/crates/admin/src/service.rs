//! The gRPC admin service. Each method only delegates to the module that implements the call, as an
//! [`Action`] if the call can change something.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_schema::admin as proto;
use convoy_schema::admin::admin_server::Admin;
use convoy_schema::objects::PauseTarget;
use convoy_schema::shaping::{ChangeReply, FixRequest, ResetRequest, ShowReply, ShowRequest};
use futures_util::FutureExt as _;
use tonic::{Request, Response};

use crate::accounting;
use crate::actions::{self, Action, Arguments, access_log};
use crate::cluster::{audit, bootstrap, ca, members, upgrade};
use crate::config::{push, versions};
use crate::diagnose::{check_sources, dkim, doctor, preflight, resolve, send_test, spf};
use crate::node::{control, status, support};
use crate::objects::signing_keys::sealing;
use crate::objects::tenants;
use crate::overview;
pub(crate) use crate::ports::Ports;
use crate::queues::advice::queued_replies;
use crate::queues::delete::{self, Dsn};
use crate::queues::shaping;
use crate::queues::{
    backoff, content, diversions, jobs, limits, message, oldest, pause, rates, recipients,
    schedule, show, warm_up,
};
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, Stream, refused, reply};
use crate::rpc::{applied, caller};
use crate::tls::{certificates, mta_sts_tlsrpt, stats};

/// The admin service of a node.
#[derive(Clone)]
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }

    async fn action<Q: Arguments + Sync>(&self, verb: &str, request: &Request<Q>) -> Action {
        Action::begin(&self.ports, verb, request).await
    }

    async fn pause_without_note(
        &self,
        action: Action,
        target: PauseTarget,
        name: String,
    ) -> Reply<proto::SwitchReply> {
        let request = proto::PauseRequest { target: target.into(), name, ..Default::default() };
        let author = action.author();
        action.run(pause::pause(&self.ports, request, None, author)).await
    }
}

/// Accepts a filter as older clients and other nodes send it.
fn read_user(filter: &mut Option<proto::Filter>) {
    if let Some(filter) = filter {
        filter.read_user_of_format_3();
    }
}

#[tonic::async_trait]
impl Admin for Service {
    async fn version(&self, _: Request<proto::VersionRequest>) -> Reply<proto::VersionReply> {
        Ok(Response::new(status::version()))
    }

    async fn status(&self, request: Request<proto::StatusRequest>) -> Reply<proto::StatusReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(status::status(&self.ports, scope).await) }).await
    }

    type QueuesStream = Stream<proto::QueueItem>;

    async fn queues(&self, request: Request<proto::QueuesRequest>) -> Reply<Self::QueuesStream> {
        let scope = Scope::of(&request);
        reply(show::queues(&self.ports, scope, request.into_inner())).await
    }

    type DomainsStream = Stream<proto::DomainItem>;

    async fn domains(&self, request: Request<proto::DomainsRequest>) -> Reply<Self::DomainsStream> {
        let scope = Scope::of(&request);
        reply(show::domains(&self.ports, scope, request.into_inner())).await
    }

    type VmtasStream = Stream<proto::VmtaItem>;

    async fn vmtas(&self, request: Request<proto::VmtasRequest>) -> Reply<Self::VmtasStream> {
        let scope = Scope::of(&request);
        reply(show::vmtas(&self.ports, scope, request.into_inner())).await
    }

    type JobsStream = Stream<proto::JobItem>;

    async fn jobs(&self, request: Request<proto::JobsRequest>) -> Reply<Self::JobsStream> {
        let scope = Scope::of(&request);
        let request = request.into_inner();
        reply(async move { Ok(jobs::stream(&self.ports, scope, &request).await) }).await
    }

    async fn oldest_mail(
        &self,
        request: Request<proto::OldestMailRequest>,
    ) -> Reply<proto::OldestMailReply> {
        let request = request.into_inner();
        reply(async move { Ok(oldest::here(&self.ports, &request).await) }).await
    }

    async fn queued_replies(
        &self,
        request: Request<proto::QueuedRepliesRequest>,
    ) -> Reply<proto::QueuedRepliesReply> {
        reply(async move { Ok(queued_replies::here(&self.ports, request.get_ref()).await) }).await
    }

    async fn rates(&self, request: Request<proto::RatesRequest>) -> Reply<proto::RatesReply> {
        let scope = Scope::of(&request);
        reply(rates::rates(&self.ports, scope, request.into_inner())).await
    }

    async fn limits(&self, request: Request<proto::LimitsRequest>) -> Reply<proto::LimitsReply> {
        let scope = Scope::of(&request);
        reply(limits::limits(&self.ports, scope, request.into_inner())).await
    }

    async fn warm_ups(
        &self,
        request: Request<proto::WarmUpsRequest>,
    ) -> Reply<proto::WarmUpsReply> {
        reply(warm_up::rows(&self.ports, request.into_inner())).await
    }

    async fn shaping(&self, request: Request<ShowRequest>) -> Reply<ShowReply> {
        reply(shaping::show(&self.ports, request.into_inner())).await
    }

    async fn fix_shaping(&self, request: Request<FixRequest>) -> Reply<ChangeReply> {
        let action = self.action("set shaping", &request).await;
        let author = action.author();
        action.run(shaping::fix(&self.ports, request.get_ref(), &author)).await
    }

    async fn reset_shaping(&self, request: Request<ResetRequest>) -> Reply<ChangeReply> {
        let action = self.action("reset shaping", &request).await;
        action.run(shaping::reset(&self.ports, request.get_ref())).await
    }

    async fn settings(
        &self,
        request: Request<proto::SettingsRequest>,
    ) -> Reply<proto::SettingsReply> {
        reply(control::settings(&self.ports, request.into_inner())).await
    }

    async fn message(&self, request: Request<proto::MessageRequest>) -> Reply<proto::MessageReply> {
        let (scope, with_past) = (Scope::of(&request), !caller::is_node(&request));
        let request = request.into_inner();
        let mut response = reply(message::message(&self.ports, scope, with_past, &request)).await?;
        // The text about a finished message already has the warning.
        if with_past && response.get_ref().finished.is_empty() {
            accounting::lag::AccountingLag::of(&self.ports).write(response.metadata_mut());
        }
        Ok(response)
    }

    type MessageContentStream = Stream<proto::ContentPiece>;

    async fn message_content(
        &self,
        request: Request<proto::MessageContentRequest>,
    ) -> Reply<Self::MessageContentStream> {
        let action = self.action("show message", &request).await;
        action.run(content::content(&self.ports, Scope::of(&request), request.get_ref())).await
    }

    type ListStream = Stream<proto::ListItem>;

    async fn list(&self, mut request: Request<proto::ListRequest>) -> Reply<Self::ListStream> {
        read_user(&mut request.get_mut().filter);
        if !request.get_ref().is_action() {
            access_log::search(&self.ports, "", &request).await;
        }
        let action = self.action("", &request).await;
        action
            .follow(|| recipients::list(&self.ports, Scope::of(&request), request.into_inner()))
            .await
    }

    type DeleteStream = Stream<proto::DeleteProgress>;

    async fn delete(
        &self,
        mut request: Request<proto::DeleteRequest>,
    ) -> Reply<Self::DeleteStream> {
        read_user(&mut request.get_mut().filter);
        let (scope, now) = (Scope::of(&request), Timestamp::now());
        let action = self.action("delete", &request).await;
        action
            .follow(|| delete::delete(&self.ports, scope, request.into_inner(), Dsn::None, now))
            .await
    }

    type DeleteWithDsnStream = Stream<proto::DeleteProgress>;

    async fn delete_with_dsn(
        &self,
        mut request: Request<proto::DeleteRequest>,
    ) -> Reply<Self::DeleteWithDsnStream> {
        read_user(&mut request.get_mut().filter);
        let (scope, now) = (Scope::of(&request), Timestamp::now());
        let action = self.action("delete --dsn", &request).await;
        action
            .follow(|| delete::delete(&self.ports, scope, request.into_inner(), Dsn::Send, now))
            .await
    }

    async fn pause_queue(
        &self,
        request: Request<proto::QueueRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("pause queue", &request).await;
        self.pause_without_note(action, PauseTarget::Queue, request.into_inner().pattern).await
    }

    async fn resume_queue(
        &self,
        request: Request<proto::QueueRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("resume queue", &request).await;
        action.run(pause::resume_queue(&self.ports, &request.get_ref().pattern)).await
    }

    async fn pause_job(&self, request: Request<proto::JobRequest>) -> Reply<proto::SwitchReply> {
        if request.get_ref().tenant.is_some() {
            return Err(refused("use the call Pause of the service Jobs to pause a tenant's job"));
        }
        let action = self.action("pause job", &request).await;
        self.pause_without_note(action, PauseTarget::Job, request.into_inner().id).await
    }

    async fn resume_job(&self, request: Request<proto::JobRequest>) -> Reply<proto::SwitchReply> {
        let action = self.action("resume job", &request).await;
        action.run(pause::resume_job(&self.ports, request.get_ref())).await
    }

    async fn pause_tenant(
        &self,
        request: Request<proto::TenantRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("pause tenant", &request).await;
        self.pause_without_note(action, PauseTarget::Tenant, request.into_inner().name).await
    }

    async fn resume_tenant(
        &self,
        request: Request<proto::TenantRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("resume tenant", &request).await;
        action.run(tenants::resume_delivery(&self.ports, &request.get_ref().name)).await
    }

    async fn pause(&self, request: Request<proto::PauseRequest>) -> Reply<proto::SwitchReply> {
        let action = self.action("pause", &request).await;
        let author = action.author();
        action.run(pause::pause(&self.ports, request.into_inner(), None, author)).await
    }

    async fn overview(
        &self,
        request: Request<proto::OverviewRequest>,
    ) -> Reply<proto::OverviewReply> {
        let scope = Scope::of(&request);
        reply(overview::overview(&self.ports, scope).map(Ok)).await
    }

    async fn pauses(&self, _: Request<proto::PausesRequest>) -> Reply<proto::PausesReply> {
        Ok(Response::new(pause::list::reply(&self.ports)))
    }

    async fn actions(&self, request: Request<proto::ActionsRequest>) -> Reply<proto::ActionsReply> {
        reply(actions::find(&self.ports, request.into_inner())).await
    }

    async fn pause_await(
        &self,
        request: Request<proto::PauseAwaitRequest>,
    ) -> Reply<proto::PauseAwaitReply> {
        reply(pause::applied_here(&self.ports, request.get_ref(), None)).await
    }

    async fn objects_await(
        &self,
        request: Request<proto::ObjectsAwaitRequest>,
    ) -> Reply<proto::ObjectsAwaitReply> {
        reply(applied::applied_here(&self.ports, request.into_inner())).await
    }

    async fn sealing_key_ids(
        &self,
        _: Request<proto::SealingKeyIdsRequest>,
    ) -> Reply<proto::SealingKeyIdsReply> {
        Ok(Response::new(sealing::ids_here(&self.ports)))
    }

    async fn set_queue_mode(
        &self,
        request: Request<proto::SetQueueModeRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("set queue", &request).await;
        let author = action.author();
        action.run(backoff::set_mode(&self.ports, request.get_ref(), &author)).await
    }

    async fn disable_source(
        &self,
        request: Request<proto::DisableSourceRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("disable source", &request).await;
        let author = action.author();
        action.run(backoff::disable(&self.ports, request.get_ref(), &author)).await
    }

    async fn enable_source(
        &self,
        request: Request<proto::EnableSourceRequest>,
    ) -> Reply<proto::SwitchReply> {
        let action = self.action("enable source", &request).await;
        let author = action.author();
        action.run(backoff::enable(&self.ports, request.get_ref(), &author)).await
    }

    async fn set_diversion(
        &self,
        request: Request<proto::SetDiversionRequest>,
    ) -> Reply<proto::SwitchReply> {
        let verb = if request.get_ref().enabled { "enable diversion" } else { "disable diversion" };
        let action = self.action(verb, &request).await;
        let author = action.author();
        action.run(diversions::set(&self.ports, request.get_ref(), &author)).await
    }

    async fn disabled_sources(
        &self,
        request: Request<proto::DisabledSourcesRequest>,
    ) -> Reply<proto::DisabledSourcesReply> {
        reply(backoff::disabled(&self.ports, request.get_ref())).await
    }

    async fn schedule(
        &self,
        request: Request<proto::ScheduleRequest>,
    ) -> Reply<proto::ScheduleReply> {
        let action = self.action("schedule", &request).await;
        action.run(schedule::schedule(&self.ports, Scope::of(&request), request.get_ref())).await
    }

    type TraceStream = Stream<proto::TraceLine>;

    async fn trace(&self, request: Request<proto::TraceRequest>) -> Reply<Self::TraceStream> {
        let action = self.action("trace", &request).await;
        action.run(resolve::trace(&self.ports, Scope::of(&request), request.into_inner())).await
    }

    type ResolveStream = Stream<proto::ResolveStep>;

    async fn resolve(&self, request: Request<proto::ResolveRequest>) -> Reply<Self::ResolveStream> {
        resolve::resolve(&self.ports, request.into_inner()).map(Response::new)
    }

    async fn clear_dns_cache(
        &self,
        request: Request<proto::ClearDnsCacheRequest>,
    ) -> Reply<proto::ClearDnsCacheReply> {
        let action = self.action("clear dnscache", &request).await;
        action
            .run(
                control::clear_dns_cache(&self.ports, Scope::of(&request), request.into_inner())
                    .map(Ok),
            )
            .await
    }

    async fn reload(&self, request: Request<proto::ReloadRequest>) -> Reply<proto::ReloadReply> {
        let action = self.action("reload", &request).await;
        action.run(control::reload(&self.ports, Scope::of(&request))).await
    }

    async fn config_check(
        &self,
        request: Request<proto::ConfigCheckRequest>,
    ) -> Reply<proto::ConfigCheckReply> {
        control::may_check(&request)?;
        reply(control::config_check(&self.ports, request.into_inner())).await
    }

    async fn config_push(
        &self,
        request: Request<proto::ConfigPushRequest>,
    ) -> Reply<proto::ConfigPushReply> {
        let action = self.action("config push", &request).await;
        let author = action.author();
        action.run(push::push(&self.ports, request.into_inner(), author)).await
    }

    async fn config_rollback(
        &self,
        request: Request<proto::ConfigRollbackRequest>,
    ) -> Reply<proto::ConfigPushReply> {
        let action = self.action("config rollback", &request).await;
        let author = action.author();
        action.run(push::rollback(&self.ports, request.into_inner(), author)).await
    }

    async fn config_history(
        &self,
        _: Request<proto::ConfigHistoryRequest>,
    ) -> Reply<proto::ConfigHistoryReply> {
        Ok(Response::new(versions::history(&self.ports)))
    }

    async fn config_show(
        &self,
        request: Request<proto::ConfigShowRequest>,
    ) -> Reply<proto::ConfigShowReply> {
        if request.get_ref().secrets {
            caller::may_see_secrets(&request)?;
        }
        let action = self.action("config show", &request).await;
        action.run(versions::show(&self.ports, request.into_inner())).await
    }

    async fn config_diff(
        &self,
        request: Request<proto::ConfigDiffRequest>,
    ) -> Reply<proto::ConfigDiffReply> {
        if request.get_ref().secrets {
            caller::may_see_secrets(&request)?;
        }
        let action = self.action("config diff", &request).await;
        action.run(versions::diff(&self.ports, request.into_inner())).await
    }

    async fn config_verify(
        &self,
        request: Request<proto::ConfigVerifyRequest>,
    ) -> Reply<proto::ConfigVerifyReply> {
        reply(push::verify(&self.ports, request.into_inner())).await
    }

    async fn config_await(
        &self,
        request: Request<proto::ConfigAwaitRequest>,
    ) -> Reply<proto::ConfigAwaitReply> {
        Ok(Response::new(push::wait(&self.ports, request.into_inner()).await))
    }

    async fn rotate_acct(
        &self,
        request: Request<proto::RotateAcctRequest>,
    ) -> Reply<proto::RotateAcctReply> {
        let action = self.action("rotate acct", &request).await;
        action.run(control::rotate_acct(&self.ports, request.into_inner().file)).await
    }

    async fn rotate_log(
        &self,
        request: Request<proto::RotateLogRequest>,
    ) -> Reply<proto::RotateLogReply> {
        let action = self.action("rotate log", &request).await;
        action.run(control::rotate_log(&self.ports, Scope::of(&request))).await
    }

    async fn acct_status(
        &self,
        request: Request<proto::AcctStatusRequest>,
    ) -> Reply<proto::AcctStatusReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(accounting::status::status(&self.ports, scope).await) }).await
    }

    type EventsStream = Stream<proto::EventPage>;

    async fn events(&self, request: Request<proto::EventsRequest>) -> Reply<Self::EventsStream> {
        let scope = Scope::of(&request);
        accounting::events::events(&self.ports, scope, request.into_inner())
    }

    async fn history(&self, request: Request<proto::HistoryRequest>) -> Reply<proto::HistoryReply> {
        access_log::search(&self.ports, "history", &request).await;
        let scope = Scope::of(&request);
        reply(accounting::history::search(&self.ports, scope, request.into_inner())).await
    }

    async fn traffic(&self, request: Request<proto::TrafficRequest>) -> Reply<proto::TrafficReply> {
        let scope = Scope::of(&request);
        reply(accounting::history::traffic(&self.ports, scope, request.into_inner())).await
    }

    async fn recipient_index(
        &self,
        request: Request<proto::RecipientIndexRequest>,
    ) -> Reply<proto::RecipientIndexReply> {
        let scope = Scope::of(&request);
        reply(accounting::history::recipient_index(&self.ports, scope, request.into_inner())).await
    }

    async fn reset_counters(
        &self,
        request: Request<proto::ResetCountersRequest>,
    ) -> Reply<proto::ResetCountersReply> {
        let action = self.action("reset counters", &request).await;
        action.run(status::reset(&self.ports, Scope::of(&request)).map(Ok)).await
    }

    async fn drain(&self, request: Request<proto::DrainRequest>) -> Reply<proto::DrainReply> {
        let action = self.action("drain", &request).await;
        action.run(control::drain(&self.ports)).await
    }

    async fn cluster_init(
        &self,
        request: Request<proto::ClusterInitRequest>,
    ) -> Reply<proto::ClusterInitReply> {
        let action = self.action("cluster init", &request).await;
        action.run(bootstrap::init(&self.ports, request.into_inner().address)).await
    }

    async fn cluster_token(
        &self,
        request: Request<proto::ClusterTokenRequest>,
    ) -> Reply<proto::ClusterTokenReply> {
        let action = self.action("cluster token", &request).await;
        action.run(bootstrap::token(&self.ports, request.into_inner())).await
    }

    async fn cluster_operator(
        &self,
        request: Request<proto::ClusterOperatorRequest>,
    ) -> Reply<proto::ClusterOperatorReply> {
        let action = self.action("cluster operator", &request).await;
        action.run(bootstrap::operator(&self.ports, request.into_inner())).await
    }

    async fn operator_list(
        &self,
        _: Request<proto::OperatorListRequest>,
    ) -> Reply<proto::OperatorListReply> {
        Ok(Response::new(bootstrap::operators(&self.ports)))
    }

    async fn operator_revoke(
        &self,
        request: Request<proto::OperatorRevokeRequest>,
    ) -> Reply<proto::OperatorRevokeReply> {
        let action = self.action("cluster revoke", &request).await;
        action.run(bootstrap::revoke(&self.ports, request.into_inner())).await
    }

    async fn cluster_status(
        &self,
        request: Request<proto::ClusterStatusRequest>,
    ) -> Reply<proto::ClusterStatusReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(members::status(&self.ports, scope).await) }).await
    }

    async fn set_standing(
        &self,
        request: Request<proto::SetStandingRequest>,
    ) -> Reply<proto::SetStandingReply> {
        let action = self.action("cluster", &request).await;
        action.run(members::set_standing(&self.ports, request.get_ref())).await
    }

    async fn transfer_group(
        &self,
        request: Request<proto::TransferGroupRequest>,
    ) -> Reply<proto::TransferGroupReply> {
        let action = self.action("cluster transfer", &request).await;
        action.run(members::transfer(&self.ports, Scope::of(&request), request.get_ref())).await
    }

    async fn balance(&self, request: Request<proto::BalanceRequest>) -> Reply<proto::BalanceReply> {
        let action = self.action("cluster balance", &request).await;
        action.run(members::balance(&self.ports, Scope::of(&request))).await
    }

    async fn cluster_authority(
        &self,
        request: Request<proto::ClusterAuthorityRequest>,
    ) -> Reply<proto::ClusterAuthorityReply> {
        let action = self.action("cluster ca", &request).await;
        action.run(ca::authority(&self.ports, request.into_inner())).await
    }

    async fn set_replication_factor(
        &self,
        request: Request<proto::SetReplicationFactorRequest>,
    ) -> Reply<proto::SetReplicationFactorReply> {
        let action = self.action("cluster replicas", &request).await;
        action.run(bootstrap::set_replication_factor(&self.ports, request.into_inner())).await
    }

    async fn cluster_upgrade(
        &self,
        request: Request<proto::ClusterUpgradeRequest>,
    ) -> Reply<proto::ClusterUpgradeReply> {
        let action = self.action("cluster upgrade", &request).await;
        action.run(upgrade::upgrade(&self.ports, request.into_inner())).await
    }

    async fn cert_show(
        &self,
        request: Request<proto::CertShowRequest>,
    ) -> Reply<proto::CertShowReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(certificates::show(&self.ports, scope).await) }).await
    }

    async fn cert_reload(
        &self,
        request: Request<proto::CertReloadRequest>,
    ) -> Reply<proto::CertReloadReply> {
        let action = self.action("cert reload", &request).await;
        action.run(certificates::reload(&self.ports, Scope::of(&request)).map(Ok)).await
    }

    async fn tls(&self, request: Request<proto::TlsRequest>) -> Reply<proto::TlsReply> {
        let scope = Scope::of(&request);
        let request = request.into_inner();
        reply(async move { Ok(stats::lately(&self.ports, scope, &request).await) }).await
    }

    async fn broken_tls(
        &self,
        request: Request<proto::BrokenTlsRequest>,
    ) -> Reply<proto::BrokenTlsReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(stats::broken(&self.ports, scope).await) }).await
    }

    async fn forget_broken_tls(
        &self,
        request: Request<proto::ForgetBrokenTlsRequest>,
    ) -> Reply<proto::ForgetBrokenTlsReply> {
        let action = self.action("tls forget", &request).await;
        action.run(stats::forget(&self.ports, Scope::of(&request), request.into_inner())).await
    }

    async fn sts_policies(
        &self,
        request: Request<proto::StsPoliciesRequest>,
    ) -> Reply<proto::StsPoliciesReply> {
        Ok(Response::new(mta_sts_tlsrpt::policies(&self.ports, &request.into_inner())))
    }

    async fn sts_refresh(
        &self,
        request: Request<proto::StsRefreshRequest>,
    ) -> Reply<proto::StsRefreshReply> {
        let action = self.action("sts refresh", &request).await;
        action.run(mta_sts_tlsrpt::refresh(&self.ports, request.into_inner())).await
    }

    async fn sts_forget(
        &self,
        request: Request<proto::StsForgetRequest>,
    ) -> Reply<proto::StsForgetReply> {
        let action = self.action("sts forget", &request).await;
        action.run(mta_sts_tlsrpt::forget(&self.ports, request.into_inner())).await
    }

    async fn tls_reports(
        &self,
        request: Request<proto::TlsReportsRequest>,
    ) -> Reply<proto::TlsReportsReply> {
        reply(mta_sts_tlsrpt::reports(&self.ports, request.into_inner())).await
    }

    async fn tls_report_preview(
        &self,
        request: Request<proto::TlsReportPreviewRequest>,
    ) -> Reply<proto::TlsReportPreviewReply> {
        reply(mta_sts_tlsrpt::preview(&self.ports, request.into_inner())).await
    }

    async fn dkim_keys(
        &self,
        request: Request<proto::DkimKeysRequest>,
    ) -> Reply<proto::DkimKeysReply> {
        reply(dkim::keys(&self.ports, request.into_inner())).await
    }

    async fn spf(&self, request: Request<proto::SpfRequest>) -> Reply<proto::SpfReply> {
        reply(spf::check(&self.ports, request.into_inner())).await
    }

    async fn check_sources(
        &self,
        request: Request<proto::CheckSourcesRequest>,
    ) -> Reply<proto::CheckSourcesReply> {
        reply(check_sources::check(&self.ports, request.into_inner())).await
    }

    async fn preflight(
        &self,
        request: Request<proto::PreflightRequest>,
    ) -> Reply<proto::PreflightReply> {
        reply(preflight::check(&self.ports, request.into_inner())).await
    }

    async fn doctor(&self, request: Request<proto::DoctorRequest>) -> Reply<proto::DoctorReply> {
        reply(doctor::check(&self.ports, Scope::of(&request), request.into_inner())).await
    }

    async fn support_bundle(
        &self,
        request: Request<proto::SupportBundleRequest>,
    ) -> Reply<proto::SupportBundleReply> {
        let (scope, request) = (Scope::of(&request), request.into_inner());
        reply(async move { Ok(support::collect(&self.ports, scope, request).await) }).await
    }

    type SendTestStream = Stream<proto::SendTestItem>;

    async fn send_test(
        &self,
        request: Request<proto::SendTestRequest>,
    ) -> Reply<Self::SendTestStream> {
        let action = self.action("send-test", &request).await;
        action.run(send_test::send(&self.ports, request.into_inner())).await
    }

    type WatchMessageStream = Stream<proto::WatchEvent>;

    async fn watch_message(
        &self,
        request: Request<proto::WatchMessageRequest>,
    ) -> Reply<Self::WatchMessageStream> {
        send_test::watch_here(&self.ports, request.into_inner()).map(Response::new)
    }

    async fn audit(&self, request: Request<proto::AuditRequest>) -> Reply<proto::AuditReply> {
        let scope = Scope::of(&request);
        reply(audit::audit(&self.ports, scope, request.into_inner())).await
    }
}
