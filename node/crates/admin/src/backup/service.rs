//! The `Backups` gRPC service behind `mtactl backup`, `restore` and `import-mail`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_config::Bundle;
use convoy_proto::admin::{
    ConfigMember, ConfigOutcome, ConfigPushReply, SetReplicationFactorRequest,
};
use convoy_proto::backup as proto;
use convoy_proto::backup::backups_server::BackupsServer;
use convoy_proto::objects::{ActionLog, OptionsChange};
use convoy_proto::sections::MAX_MAIL_BYTES;
use convoy_state::api::{Export, Inbox};
use convoy_state::meta::model::{ChangeOutcome, ReplicationFactor};
use tonic::{Code, Request, Response, Status};

use super as backup;
use super::{
    Backup, Counts, MAX_FILE_BYTES, RestorePlan, Versions, dkim_keys, mail, objects, outcomes,
    webhooks,
};
use crate::actions;
use crate::cluster::bootstrap;
use crate::config::push::is_valid;
use crate::config::{parts, push};
use crate::objects::signing_keys::sealing;
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, not_recorded, off_thread, refused};

/// How long this node may take to catch up with the meta group.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// Allowance, in bytes, for the fields of a request other than the backup file.
const REQUEST_OVERHEAD: usize = 1024;

/// The backup service. On the cluster listener it requires the admin role.
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    queue: Arc<dyn Export>,
    pub(super) inbox: Arc<dyn Inbox>,
}

/// Creates the tonic server for the backup service.
#[must_use]
pub fn server(service: Arc<Service>) -> BackupsServer<Service> {
    BackupsServer::from_arc(service)
        .max_decoding_message_size(MAX_FILE_BYTES.max(MAX_MAIL_BYTES) + REQUEST_OVERHEAD)
}

impl Service {
    /// Creates the service on top of `ports` and the node's queue.
    #[must_use]
    pub fn new(ports: Arc<Ports>, queue: Arc<dyn Export>, inbox: Arc<dyn Inbox>) -> Self {
        Self { ports, queue, inbox }
    }

    pub(crate) async fn import_mail(
        &self,
        request: Request<proto::ImportMailRequest>,
    ) -> Reply<proto::ImportMailReply> {
        if request.get_ref().begins {
            let who = caller::name(&request).await;
            // The tenants must be current.
            self.catch_up("").await?;
            actions::record(&self.ports, ActionLog::General, &who, "import-mail", "started").await;
        }
        mail::import(&self.ports, &*self.inbox, request.into_inner().mail).await.map(Response::new)
    }

    pub(crate) async fn create_backup(
        &self,
        scope: Scope,
        request: proto::SaveRequest,
    ) -> Result<proto::SaveReply, Status> {
        if scope == Scope::Everywhere {
            let hint = "; `mtactl --local backup` saves this node's copy, which may be out of date";
            self.catch_up(hint).await?;
        }
        let mut state = self.export().await?;
        let sealed = webhooks::seal_urls(&mut state, &self.ports.runtime.config().sealing.keys);
        sealed.map_err(|error| Status::internal(error.to_string()))?;
        let suppression_lists = state.suppression_lists.clone();
        if !suppression_lists.is_empty() && !request.appends_lists {
            return Err(Status::failed_precondition(
                "the cluster has suppression lists, which this client does not save: use a newer \
                 mtactl",
            ));
        }
        let has_outcomes =
            request.appends_outcomes && Box::pin(outcomes::may_exist(&self.ports, scope)).await;
        state.has_outcomes = has_outcomes;
        let saved = counts(RestorePlan::contents(&state));
        let file = off_thread(move || backup::encode(&state)).await?;
        let file = file.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(proto::SaveReply { file: file.into(), saved, suppression_lists, has_outcomes })
    }

    pub(crate) async fn restore_backup(
        &self,
        request: proto::RestoreRequest,
        who: String,
    ) -> Result<proto::RestoreReply, Status> {
        let file = request.file.clone();
        if file.len() > MAX_FILE_BYTES {
            let most = MAX_FILE_BYTES >> 20;
            return Err(Status::out_of_range(format!("a backup holds at most {most} MiB")));
        }
        let saved = off_thread(move || backup::decode(&file)).await?.map_err(refused)?;
        Box::pin(self.restore_state(saved, request, &who)).await
    }

    pub(super) async fn restore_state(
        &self,
        saved: Backup,
        request: proto::RestoreRequest,
        who: &str,
    ) -> Result<proto::RestoreReply, Status> {
        let proto::RestoreRequest { skip_unreachable, before_lists, revive, .. } = request;
        let (saved, locked, later_changes) = self.adapt(saved, revive).await?;
        let (plan, mut enabled) = self.plan(&saved).await?;
        locked.keys().for_each(|key| _ = enabled.remove(&format!("{} {key}", objects::DKIM_KEY)));
        let mut reply =
            proto::RestoreReply { made_at: saved.made_at, later_changes, ..Default::default() };
        let (active, plan) = off_thread(move || (plan.versions.active(), plan)).await?;
        if let Some((version, bundle)) = &active {
            reply.configuration = Some(self.verify(*version, bundle, skip_unreachable).await?);
        }
        if reply.configuration.as_ref().is_some_and(|c| c.outcome() != ConfigOutcome::Acceptable) {
            return Ok(reply);
        }
        tracing::info!("{who} restores a backup");
        // Log the names first, because an interrupted restore has no reply.
        for name in &enabled {
            tracing::info!("the restore enables the {name}");
        }
        reply.dkim_key_warnings = locked.into_values().collect();
        for warning in &reply.dkim_key_warnings {
            tracing::warn!("the DKIM key {warning}");
        }
        // Restore pauses, limits and suppression lists before the configuration. A new cluster
        // accepts mail as soon as it has a configuration, so they must be in place by then.
        for switch in plan.switches {
            self.queue.switch(switch).await.map_err(not_recorded)?;
        }
        for change in plan.changes {
            self.queue.change(change).await.map_err(not_recorded)?;
        }
        for options in plan.options {
            let change = OptionsChange { objects: None, options };
            self.queue.change_options(change).await.map_err(not_recorded)?;
        }
        for change in plan.webhooks {
            self.queue.change_webhooks(change).await.map_err(not_recorded)?;
        }
        for batch in plan.scoped_controllers {
            self.queue.shape_scoped(batch).await.map_err(not_recorded)?;
        }
        if !before_lists {
            let pushed = reply.configuration.as_mut().zip(active.map(|(_, bundle)| bundle));
            self.add_versions(&plan.versions, pushed).await?;
        }
        if let Some(factor) = plan.replication_factor.filter(|_| !before_lists) {
            reply.replication_factor_refused = self.set_factor(factor).await?.unwrap_or_default();
        }
        // The state machine drops items that exceed its limits. Planning the restore again shows
        // which items are still missing.
        let (RestorePlan { counts: left, .. }, not_enabled) = self.plan(&saved).await?;
        let done = |(kind, planned): (_, usize)| {
            (kind, planned.saturating_sub(left.get(&kind).copied().unwrap_or_default()))
        };
        reply.restored = counts(plan.counts.into_iter().map(done).collect());
        reply.not_restored = counts(left);
        reply.credentials_enabled = enabled.difference(&not_enabled).cloned().collect();
        reply.operators_to_renew = plan.operators_to_renew.into_iter().collect();
        Ok(reply)
    }

    /// Opens the saved URLs, and adapts the saved DKIM keys to the cluster. Also returns the
    /// warnings about the keys, by name, and the later changes that stay.
    /// Fails if the backup would mix two tenants of one name.
    async fn adapt(
        &self,
        mut saved: Backup,
        revive: Vec<String>,
    ) -> Result<(Arc<Backup>, BTreeMap<String, String>, Vec<String>), Status> {
        self.catch_up("").await?;
        let sealing_ids = sealing::common_ids(&self.ports).await;
        let current = self.export().await?;
        objects::check_same_tenants(&saved, &current).map_err(Status::failed_precondition)?;
        let keys = self.ports.runtime.config().sealing.keys.clone();
        off_thread(move || {
            let kept = super::later_changes::keep(&mut saved, &current, &revive)
                .map_err(Status::not_found)?;
            for warning in webhooks::open_urls(&mut saved, &keys) {
                tracing::warn!("{warning}");
            }
            let warnings = dkim_keys::adapt(&mut saved, &current, &sealing_ids);
            Ok((Arc::new(saved), warnings, kept))
        })
        .await?
    }

    /// Computes the changes that a restore would make to the current cluster state, and the
    /// credentials that it would enable.
    async fn plan(&self, saved: &Arc<Backup>) -> Result<(RestorePlan, BTreeSet<String>), Status> {
        self.catch_up("").await?;
        let (saved, current, now) = (Arc::clone(saved), self.export().await?, self.queue.now());
        off_thread(move || {
            let enabled = objects::enabled(&saved.objects, &current.objects, now);
            (RestorePlan::new(&saved, &current, now), enabled)
        })
        .await
    }

    /// Asks every member to check the configuration that would become active.
    async fn verify(
        &self,
        version: u64,
        bundle: &Bundle,
        skip_unreachable: bool,
    ) -> Result<ConfigPushReply, Status> {
        let cluster = self.queue.cluster().borrow().clone();
        let members = push::verify_everywhere(&self.ports, &cluster, bundle, false).await;
        let outcome = verdict(&members, skip_unreachable).into();
        Ok(ConfigPushReply { outcome, version, members, ..Default::default() })
    }

    /// Activates the saved configuration, notes the result in `pushed`, and adds the history.
    async fn add_versions(
        &self,
        versions: &Versions,
        pushed: Option<(&mut ConfigPushReply, Bundle)>,
    ) -> Result<(), Status> {
        if let Some(((change, its_parts), (pushed, bundle))) = versions.activation().zip(pushed) {
            let outcome = parts::propose(&*self.queue, change, its_parts).await;
            if outcome.map_err(not_recorded)? == ChangeOutcome::Refused {
                return Err(Status::aborted(
                    "the active configuration changed during the restore. The items restored so \
                     far are kept; repeat the command",
                ));
            }
            pushed.set_outcome(ConfigOutcome::Pushed);
            push::await_everywhere(&self.ports, pushed.version, &bundle, &mut pushed.members).await;
        }
        for (change, its_parts) in versions.history() {
            parts::propose(&*self.queue, change, its_parts).await.map_err(not_recorded)?;
        }
        Ok(())
    }

    /// Sets the replication factor; returns the reason if this cluster cannot have it.
    async fn set_factor(&self, factor: ReplicationFactor) -> Result<Option<String>, Status> {
        let factor = u32::try_from(factor.voters()).unwrap_or(u32::MAX);
        let request = SetReplicationFactorRequest { factor };
        match bootstrap::set_replication_factor(&self.ports, request).await {
            Ok(_) => Ok(None),
            Err(status) if status.code() == Code::FailedPrecondition => {
                Ok(Some(status.message().to_owned()))
            }
            Err(status) => Err(status),
        }
    }

    pub(super) async fn catch_up(&self, hint: &str) -> Result<(), Status> {
        match tokio::time::timeout(CATCH_UP_TIMEOUT, self.queue.catch_up()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Status::unavailable(format!(
                "no majority of the nodes answers (mtactl cluster status){hint}"
            ))),
        }
    }

    pub(super) async fn export(&self) -> Result<Backup, Status> {
        let unread = || Status::internal("the store cannot be read: see the log of the node");
        self.queue.export().await.ok_or_else(unread)
    }
}

fn verdict(members: &[ConfigMember], skip_unreachable: bool) -> ConfigOutcome {
    if members.iter().any(|member| !is_valid(&member.diagnostics)) {
        ConfigOutcome::Rejected
    } else if !skip_unreachable && members.iter().any(|member| !member.unreachable.is_empty()) {
        ConfigOutcome::Unreachable
    } else {
        ConfigOutcome::Acceptable
    }
}

fn counts(counts: Counts) -> Vec<proto::Count> {
    let count = |(kind, items): (backup::Kind, usize)| {
        let (key, name) = kind.names();
        proto::Count { key: key.to_owned(), name: name.to_owned(), items: items as u64 }
    };
    counts.into_iter().map(count).collect()
}
