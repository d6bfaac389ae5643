//! The gRPC admin service. Each method only delegates to the module that implements the call.

use std::sync::Arc;

use convoy_proto::admin as proto;
use convoy_proto::admin::admin_server::Admin;
use tonic::{Request, Response};

use crate::accounting;
use crate::cluster::{audit, bootstrap, ca, members, upgrade};
use crate::config::{push, versions};
use crate::diagnose::{check_sources, dkim, resolve, spf};
use crate::node::{control, status};
use crate::objects::signing_keys::sealing;
use crate::objects::{commit, tenants};
pub(crate) use crate::ports::Ports;
use crate::queues::delete::{self, Dsn};
use crate::queues::{backoff, limits, message, oldest, pause, rates, recipients, show, warm_up};
use crate::rpc::caller;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, Stream, reply};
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
        reply(async move { Ok(show::jobs(&self.ports, scope, &request).await) }).await
    }

    async fn oldest_mail(
        &self,
        request: Request<proto::OldestMailRequest>,
    ) -> Reply<proto::OldestMailReply> {
        let request = request.into_inner();
        reply(async move { Ok(oldest::here(&self.ports, &request).await) }).await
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

    async fn settings(
        &self,
        request: Request<proto::SettingsRequest>,
    ) -> Reply<proto::SettingsReply> {
        reply(control::settings(&self.ports, request.into_inner())).await
    }

    async fn message(&self, request: Request<proto::MessageRequest>) -> Reply<proto::MessageReply> {
        let (scope, with_past) = (Scope::of(&request), !caller::is_node(&request));
        let request = request.into_inner();
        reply(async move { message::message(&self.ports, scope, with_past, &request).await }).await
    }

    type ListStream = Stream<proto::ListItem>;

    async fn list(&self, request: Request<proto::ListRequest>) -> Reply<Self::ListStream> {
        let scope = Scope::of(&request);
        recipients::list(&self.ports, scope, request.into_inner()).map(Response::new)
    }

    type DeleteStream = Stream<proto::DeleteProgress>;

    async fn delete(&self, request: Request<proto::DeleteRequest>) -> Reply<Self::DeleteStream> {
        let scope = Scope::of(&request);
        delete::delete(&self.ports, scope, request.into_inner(), Dsn::None).map(Response::new)
    }

    type DeleteWithDsnStream = Stream<proto::DeleteProgress>;

    async fn delete_with_dsn(
        &self,
        request: Request<proto::DeleteRequest>,
    ) -> Reply<Self::DeleteWithDsnStream> {
        let scope = Scope::of(&request);
        delete::delete(&self.ports, scope, request.into_inner(), Dsn::Send).map(Response::new)
    }

    async fn pause_queue(
        &self,
        request: Request<proto::QueueRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(pause::pause_queue(&self.ports, &request.into_inner().pattern)).await
    }

    async fn resume_queue(
        &self,
        request: Request<proto::QueueRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(pause::resume_queue(&self.ports, &request.into_inner().pattern)).await
    }

    async fn pause_job(&self, request: Request<proto::JobRequest>) -> Reply<proto::SwitchReply> {
        reply(pause::pause_job(&self.ports, &request.into_inner().id)).await
    }

    async fn resume_job(&self, request: Request<proto::JobRequest>) -> Reply<proto::SwitchReply> {
        reply(pause::resume_job(&self.ports, &request.into_inner().id)).await
    }

    async fn pause_tenant(
        &self,
        request: Request<proto::TenantRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(tenants::set_paused(&self.ports, request, true)).await
    }

    async fn resume_tenant(
        &self,
        request: Request<proto::TenantRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(tenants::set_paused(&self.ports, request, false)).await
    }

    async fn pause_await(
        &self,
        request: Request<proto::PauseAwaitRequest>,
    ) -> Reply<proto::PauseAwaitReply> {
        reply(pause::applied_here(&self.ports, &request.into_inner())).await
    }

    async fn objects_await(
        &self,
        request: Request<proto::ObjectsAwaitRequest>,
    ) -> Reply<proto::ObjectsAwaitReply> {
        reply(commit::applied_here(&self.ports, request.into_inner())).await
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
        reply(backoff::set_mode(&self.ports, &request.into_inner())).await
    }

    async fn disable_source(
        &self,
        request: Request<proto::DisableSourceRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(backoff::disable(&self.ports, &request.into_inner())).await
    }

    async fn enable_source(
        &self,
        request: Request<proto::EnableSourceRequest>,
    ) -> Reply<proto::SwitchReply> {
        reply(backoff::enable(&self.ports, &request.into_inner())).await
    }

    async fn disabled_sources(
        &self,
        request: Request<proto::DisabledSourcesRequest>,
    ) -> Reply<proto::DisabledSourcesReply> {
        backoff::disabled(&self.ports, &request.into_inner()).map(Response::new)
    }

    async fn schedule(
        &self,
        request: Request<proto::ScheduleRequest>,
    ) -> Reply<proto::ScheduleReply> {
        let scope = Scope::of(&request);
        reply(pause::schedule(&self.ports, scope, &request.into_inner())).await
    }

    type TraceStream = Stream<proto::TraceLine>;

    async fn trace(&self, request: Request<proto::TraceRequest>) -> Reply<Self::TraceStream> {
        let scope = Scope::of(&request);
        reply(resolve::trace(&self.ports, scope, request.into_inner())).await
    }

    type ResolveStream = Stream<proto::ResolveStep>;

    async fn resolve(&self, request: Request<proto::ResolveRequest>) -> Reply<Self::ResolveStream> {
        resolve::resolve(&self.ports, request.into_inner()).map(Response::new)
    }

    async fn clear_dns_cache(
        &self,
        request: Request<proto::ClearDnsCacheRequest>,
    ) -> Reply<proto::ClearDnsCacheReply> {
        let scope = Scope::of(&request);
        let request = request.into_inner();
        reply(async move { Ok(control::clear_dns_cache(&self.ports, scope, request).await) }).await
    }

    async fn reload(&self, request: Request<proto::ReloadRequest>) -> Reply<proto::ReloadReply> {
        let scope = Scope::of(&request);
        reply(control::reload(&self.ports, scope)).await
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
        let author = caller::name(&request).await;
        reply(push::push(&self.ports, request.into_inner(), author)).await
    }

    async fn config_rollback(
        &self,
        request: Request<proto::ConfigRollbackRequest>,
    ) -> Reply<proto::ConfigPushReply> {
        let author = caller::name(&request).await;
        reply(push::rollback(&self.ports, request.into_inner(), author)).await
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
        reply(versions::show(&self.ports, request.into_inner())).await
    }

    async fn config_diff(
        &self,
        request: Request<proto::ConfigDiffRequest>,
    ) -> Reply<proto::ConfigDiffReply> {
        if request.get_ref().secrets {
            caller::may_see_secrets(&request)?;
        }
        reply(versions::diff(&self.ports, request.into_inner())).await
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
        reply(control::rotate_acct(&self.ports, request.into_inner().file)).await
    }

    async fn rotate_log(
        &self,
        request: Request<proto::RotateLogRequest>,
    ) -> Reply<proto::RotateLogReply> {
        let scope = Scope::of(&request);
        reply(control::rotate_log(&self.ports, scope)).await
    }

    async fn acct_status(
        &self,
        request: Request<proto::AcctStatusRequest>,
    ) -> Reply<proto::AcctStatusReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(accounting::status::status(&self.ports, scope).await) }).await
    }

    async fn reset_counters(
        &self,
        request: Request<proto::ResetCountersRequest>,
    ) -> Reply<proto::ResetCountersReply> {
        let scope = Scope::of(&request);
        reply(async move { Ok(status::reset(&self.ports, scope).await) }).await
    }

    async fn drain(&self, _: Request<proto::DrainRequest>) -> Reply<proto::DrainReply> {
        reply(control::drain(&self.ports)).await
    }

    async fn cluster_init(
        &self,
        request: Request<proto::ClusterInitRequest>,
    ) -> Reply<proto::ClusterInitReply> {
        reply(bootstrap::init(&self.ports, request.into_inner().address)).await
    }

    async fn cluster_token(
        &self,
        request: Request<proto::ClusterTokenRequest>,
    ) -> Reply<proto::ClusterTokenReply> {
        reply(bootstrap::token(&self.ports, request.into_inner())).await
    }

    async fn cluster_operator(
        &self,
        request: Request<proto::ClusterOperatorRequest>,
    ) -> Reply<proto::ClusterOperatorReply> {
        reply(bootstrap::operator(&self.ports, request.into_inner())).await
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
        reply(bootstrap::revoke(&self.ports, request.into_inner())).await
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
        reply(members::set_standing(&self.ports, &request.into_inner())).await
    }

    async fn transfer_group(
        &self,
        request: Request<proto::TransferGroupRequest>,
    ) -> Reply<proto::TransferGroupReply> {
        let scope = Scope::of(&request);
        reply(members::transfer(&self.ports, scope, &request.into_inner())).await
    }

    async fn balance(&self, request: Request<proto::BalanceRequest>) -> Reply<proto::BalanceReply> {
        let scope = Scope::of(&request);
        reply(members::balance(&self.ports, scope)).await
    }

    async fn cluster_authority(
        &self,
        request: Request<proto::ClusterAuthorityRequest>,
    ) -> Reply<proto::ClusterAuthorityReply> {
        reply(ca::authority(&self.ports, request.into_inner())).await
    }

    async fn set_replication_factor(
        &self,
        request: Request<proto::SetReplicationFactorRequest>,
    ) -> Reply<proto::SetReplicationFactorReply> {
        reply(bootstrap::set_replication_factor(&self.ports, request.into_inner())).await
    }

    async fn cluster_upgrade(
        &self,
        request: Request<proto::ClusterUpgradeRequest>,
    ) -> Reply<proto::ClusterUpgradeReply> {
        reply(upgrade::upgrade(&self.ports, request.into_inner())).await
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
        let scope = Scope::of(&request);
        reply(async move { Ok(certificates::reload(&self.ports, scope).await) }).await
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
        let scope = Scope::of(&request);
        reply(stats::forget(&self.ports, scope, request.into_inner())).await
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
        reply(mta_sts_tlsrpt::refresh(&self.ports, request.into_inner())).await
    }

    async fn sts_forget(
        &self,
        request: Request<proto::StsForgetRequest>,
    ) -> Reply<proto::StsForgetReply> {
        reply(mta_sts_tlsrpt::forget(&self.ports, request.into_inner())).await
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

    async fn audit(&self, request: Request<proto::AuditRequest>) -> Reply<proto::AuditReply> {
        let scope = Scope::of(&request);
        reply(audit::audit(&self.ports, scope, request.into_inner())).await
    }
}
