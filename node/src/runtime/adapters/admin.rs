//! Adapters that implement the admin service's interfaces on top of the node's components.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_accounting::{Accounting, FoundRow, RotateError, WebhookStats};
use convoy_admin::node::window::Tally;
use convoy_admin::ports::{
    AccountingPort, AcctRows, Candidate, CheckSource, ConnectionCounts, HealthPort, IngressPort,
    LocalAcctStatus, NodeSnapshot, Refusal, RunState, RuntimePort,
};
use convoy_base::clock::Timestamp;
use convoy_base::descriptors;
use convoy_base::id::{GroupId, MessageId};
use convoy_cluster::egress::{self, Tunnels};
use convoy_cluster::floating::Driver;
use convoy_cluster::membership::reconciler::Reconciler;
use convoy_config as config;
use convoy_config::model::domain_keys::DomainKey;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_dns::Resolve;
use convoy_dns::hickory::SystemResolver;
use convoy_ingress::Ingress;
use convoy_message::TlsStats;
use convoy_message::address::Address;
use convoy_proto::admin as proto;
use convoy_state::api::{Inbox as _, Meta};
use convoy_state::model::{Composed, OutboxPosition, Pressure};
use convoy_store::Queue;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{health, webhooks};
use crate::runtime::cluster::admission::Admission;
use crate::runtime::cluster::description::Describer;
use crate::runtime::cluster::lost_spool::recorder;
use crate::runtime::cluster::reconciler;
use crate::runtime::config::check;
use crate::runtime::config::reload::Reloader;
use crate::runtime::config::versions;
use crate::runtime::log::Log;
use crate::runtime::open_files;
use crate::runtime::run_state::RunStateCell;

/// The admin service's view of ingress.
pub(crate) struct IngressAdapter(pub(crate) Arc<Ingress>);

impl IngressPort for IngressAdapter {
    fn accepted(&self) -> Tally {
        let stats = self.0.counters().figures();
        Tally { recipients: stats.recipients, messages: stats.messages, bytes: stats.bytes }
    }

    fn connections(&self) -> ConnectionCounts {
        let stats = self.0.counters().figures();
        ConnectionCounts { current: stats.connections, top: stats.top_connections }
    }

    fn tls_since_start(&self) -> TlsStats {
        self.0.counters().tls()
    }

    fn tenant_refusals(&self) -> Vec<(&'static str, u64)> {
        self.0.tenant_refusals()
    }

    fn filter_verdicts(&self) -> Vec<(String, &'static str, u64)> {
        self.0.filter_verdicts()
    }

    fn compose_message(
        &self,
        request: &proto::PreflightRequest,
        to: Address,
    ) -> Result<Composed, String> {
        self.0.compose_message(request, to)
    }

    fn send_test(
        &self,
        request: proto::SendTestRequest,
        to: Address,
        id: MessageId,
    ) -> BoxFuture<'_, Result<proto::TestMessage, String>> {
        self.0.send_test(request, to, id).boxed()
    }

    fn reset_top(&self) {
        self.0.counters().reset_top();
    }
}

/// The admin service's view of accounting.
pub(crate) struct AccountingAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) accounting: Arc<Accounting>,
}

impl AccountingPort for AccountingAdapter {
    fn rotate(&self, file: Option<String>) -> BoxFuture<'_, Result<u64, Refusal>> {
        async move {
            match self.accounting.rotate(file.as_deref()).await {
                Ok(files) => Ok(files.len() as u64),
                Err(RotateError::Unknown(text)) => Err(Refusal::Refused(text)),
                Err(RotateError::Unavailable(text)) => Err(Refusal::Unavailable(text)),
            }
        }
        .boxed()
    }

    fn figures(&self) -> BoxFuture<'_, LocalAcctStatus> {
        async move {
            let status = self.accounting.status().await;
            let (error, mut posts) = (status.error.unwrap_or_default(), status.posts);
            let config = self.config.load();
            let files = status.files.into_iter().map(|file| proto::AcctFile {
                webhook: posts.remove(&file.target).and_then(|p| webhook(&config, &file.target, p)),
                target: file.target,
                directory: file.directory.display().to_string(),
                current: file.current.map(|p| p.display().to_string()).unwrap_or_default(),
                rows: file.rows,
                bytes: file.length_bytes,
                last_written_ms: file.last_row_at.map_or(0, Timestamp::as_millis),
                last_error: error.clone(),
            });
            let files = files.collect();
            let meta: &dyn Meta = &*self.queue;
            let (me, collector) = (meta.me(), meta.leader(GroupId::ACCOUNTING));
            let placed = meta.cluster().borrow().placement.get(&GroupId::ACCOUNTING).cloned();
            let here = proto::AcctReplica {
                node: me.0,
                collector: collector == Some(me),
                keeps: placed.is_none_or(|placed| {
                    placed.voters.iter().chain(&placed.learners).any(|node| *node == me)
                }),
                applied: status.applied,
                applied_ms: status.applied_at.map_or(0, Timestamp::as_millis),
                lag_entries: None,
                files,
                waiting_rows: status.waiting_rows as u64,
                error,
            };
            LocalAcctStatus { collector, here }
        }
        .boxed()
    }

    fn write_error(&self) -> Option<String> {
        self.accounting.write_error()
    }

    fn pipes(&self) -> Vec<proto::AcctPipe> {
        self.accounting.pipes()
    }

    fn find(&self, id: MessageId) -> BoxFuture<'_, AcctRows> {
        async move {
            let found = self.accounting.find(id).await;
            let row = |FoundRow { kind, logged, rcpt, status, diag, mta, file }| proto::AcctRow {
                kind,
                logged,
                rcpt,
                status,
                diag,
                mta,
                file,
            };
            let rows = found.rows.into_iter().map(row).collect();
            AcctRows { rows, cut: found.cut, unnamed: found.unnamed }
        }
        .boxed()
    }

    fn webhooks(&self) -> BTreeMap<String, proto::AcctWebhook> {
        let (config, all) = (self.config.load(), self.accounting.webhook_stats().into_iter());
        all.filter_map(|(path, posts)| webhook(&config, &path, posts).map(|it| (path, it)))
            .collect()
    }

    fn marks(&self) -> BTreeMap<GroupId, OutboxPosition> {
        self.accounting.marks()
    }
}

/// The webhook delivery status of the accounting file that is configured as `path`.
fn webhook(config: &Config, path: &str, posts: WebhookStats) -> Option<proto::AcctWebhook> {
    let (failing_at, error) = posts.failing.unwrap_or_default();
    Some(proto::AcctWebhook {
        url: webhooks::find(config, path)?.endpoint.url.to_string(),
        waiting: posts.waiting,
        backlog: Some(posts.backlog),
        last_loss_ms: posts.dropped_at.map_or(0, Timestamp::as_millis),
        posted: posts.posted,
        posted_ms: posts.posted_at.map_or(0, Timestamp::as_millis),
        failing_ms: failing_at.as_millis(),
        error,
    })
}

fn tunnels(stats: &egress::TunnelStats) -> proto::Tunnels {
    proto::Tunnels {
        open: stats.open as u64,
        opened: stats.opened,
        refused: stats.refused,
        bytes_to_servers: stats.bytes_out,
        bytes_from_servers: stats.bytes_in,
        through_open: stats.through_open as u64,
        through_opened: stats.through_opened,
        through_failed: stats.through_failed,
    }
}

/// The admin service's view of the node as a whole: its status, configuration, log and draining.
pub(crate) struct RuntimeAdapter {
    pub(crate) started: Timestamp,
    /// The spool at startup: a changed `spool` takes effect only after a restart.
    pub(crate) spool: PathBuf,
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) log: Arc<Log>,
    pub(crate) health: Arc<dyn HealthPort>,
    pub(crate) run_state: Arc<RunStateCell>,
    pub(crate) reloader: Arc<Reloader>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) describer: Arc<Describer>,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) floating: Arc<Driver>,
}

impl RuntimePort for RuntimeAdapter {
    fn figures(&self) -> NodeSnapshot {
        let config = self.config.load();
        let is_low = self.ingress.is_low_on_memory();
        let pressure = if is_low { Pressure::LowMemory } else { self.queue.pressure() };
        let node = self.queue.me();
        let disk = self.queue.health().own().disk.unwrap_or_default();
        let memory = self.ingress.memory();
        let groups = self.queue.groups().into_iter().map(|(group, term)| proto::Partition {
            name: group.to_string(),
            led: term.is_some(),
            term: term.unwrap_or_default(),
            leader: if term.is_some() { node.0 } else { 0 },
        });
        let snapshot = NodeSnapshot {
            node,
            host_name: config.server.host_name.clone(),
            most_inbound: config.server.total_max_smtp_in,
            most_outbound: config.server.total_max_smtp_out,
            started: self.started,
            state: self.run_state.get(),
            free_bytes: disk.free_bytes,
            size_bytes: disk.total_bytes,
            memory_bytes: memory.used_bytes,
            most_memory_bytes: memory.total_bytes,
            pressure,
            partitions: groups.collect(),
            tunnels: tunnels(&self.tunnels.figures()),
            refusing: None,
            damage: self.queue.damage().records(),
        };
        NodeSnapshot {
            refusing: health::unready_reason(&self.queue, &self.ingress, &snapshot),
            ..snapshot
        }
    }

    fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    fn spool(&self) -> PathBuf {
        self.spool.clone()
    }

    fn config_file(&self) -> Option<PathBuf> {
        std::path::absolute(&self.reloader.path).ok()
    }

    fn fresh_resolver(&self) -> Result<Arc<dyn Resolve>, Refusal> {
        let server = &self.config.load().server;
        let resolver = SystemResolver::new(&server.name_servers, server.edns_udp_bytes);
        let failed = |error| Refusal::Failed(format!("cannot set up name resolution: {error}"));
        Ok(Arc::new(resolver.map_err(failed)?.without_hosts_file()))
    }

    fn reload_resolvers(&self) -> BoxFuture<'_, Vec<String>> {
        self.reloader.resolvers.reload().boxed()
    }

    fn proof_resolver(&self) -> BoxFuture<'_, Option<Arc<dyn Resolve>>> {
        self.reloader.resolvers.for_proofs().map(Some).boxed()
    }

    fn descriptor_shortfall(&self) -> Option<(String, String)> {
        open_files::shortfall_and_remedy(descriptors::budget()?, &self.config.load())
    }

    fn unrecorded_membership(&self) -> Option<(String, String)> {
        recorder::problem_and_remedy()
    }

    fn settings(&self, domain: &str, vmta: &str) -> Result<proto::SettingsReply, Refusal> {
        let config = self.config.load();
        let known = config.vmtas.contains_key(vmta) || config.pools.contains_key(vmta);
        if !known {
            let hint = config.vmta_hint(vmta);
            return Err(Refusal::Refused(format!("there is no virtual MTA {vmta}{hint}")));
        }
        let shown = |settings: Vec<(String, String, Option<config::Position>)>| {
            let setting = |(name, value, position): (String, String, Option<config::Position>)| {
                let origin = position.as_ref().map_or_else(|| "default".to_owned(), file_and_line);
                proto::Setting { name, value, origin }
            };
            settings.into_iter().map(setting).collect()
        };
        Ok(proto::SettingsReply {
            vmta: vmta_settings(&config, domain, vmta),
            queue: shown(config.show_settings(domain, vmta)),
            name: format!("{domain}/{vmta}"),
        })
    }

    fn reload(&self) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        self.reloader.reload().boxed()
    }

    fn check(&self, source: CheckSource) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        let running = self.reloader.path.clone();
        async move {
            let shared = versions::active(&*self.queue).await?;
            let checked = check::on_blocking_thread(move || match source {
                CheckSource::Running => check::read(&running, shared.as_ref()),
                CheckSource::File(path) => check::read(&path, shared.as_ref()),
                CheckSource::Text(text) => check::read_text(&text, shared.as_ref()),
            })
            .await?;
            let findings = self.reloader.findings(&checked).await;
            tokio::task::spawn_blocking(move || drop(checked));
            Ok(findings)
        }
        .boxed()
    }

    fn verify(
        &self,
        bundle: config::Bundle,
    ) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        async move { Ok(self.candidate(Some(bundle)).await?.diagnostics) }.boxed()
    }

    fn candidate(
        &self,
        shared: Option<config::Bundle>,
    ) -> BoxFuture<'_, Result<Candidate, Refusal>> {
        self.reloader.candidate(shared).boxed()
    }

    fn in_force(&self) -> watch::Receiver<ActiveConfigVersion> {
        self.reloader.in_force.subscribe()
    }

    fn recent_log(&self) -> Vec<(Timestamp, tracing::Level, String)> {
        self.log.recent()
    }

    fn health(&self) -> Option<Arc<dyn HealthPort>> {
        Some(Arc::clone(&self.health))
    }

    fn rotate_log(&self) -> BoxFuture<'_, Result<(), Refusal>> {
        async move { self.log.rotate().await.map_err(|error| Refusal::Failed(error.to_string())) }
            .boxed()
    }

    fn drain(&self) -> BoxFuture<'_, Result<proto::DrainReply, Refusal>> {
        async move {
            self.run_state.set(RunState::Draining);
            self.admission.update();
            self.describer.publish();
            let leadership = reconciler::transfer_all_leadership(&self.reconciler);
            // The node must close even if the caller does not wait.
            let admission = Arc::clone(&self.admission);
            let closing = tokio::spawn(async move { admission.close().await });
            let (left, moved) = tokio::join!(leadership, self.floating.hand_over());
            moved.map_err(|error| Refusal::Unavailable(error.to_string()))?;
            closing.await.map_err(|error| Refusal::Failed(error.to_string()))?;
            let (handed_over, kept) = (left.handed.len() as u64, left.kept.len() as u64);
            Ok(proto::DrainReply { handed_over, kept })
        }
        .boxed()
    }

    fn undrain(&self) {
        self.run_state.undrain();
        self.admission.update();
        self.describer.publish();
    }
}

/// Formats a position as `FILE:LINE`.
fn file_and_line(at: &config::Position) -> String {
    format!("{}:{}", at.file().display(), at.line())
}

/// The effective settings of a virtual MTA itself, as opposed to those of a domain. A virtual MTA
/// may have thousands of DKIM keys, so the keys are listed only if the request is not for a
/// specific domain.
fn vmta_settings(config: &Config, domain: &str, vmta: &str) -> Vec<proto::Setting> {
    let setting = |name: &str, value: String| proto::Setting {
        name: name.to_owned(),
        value: if value.is_empty() { "\"\"".to_owned() } else { value },
        origin: String::new(),
    };
    let Some(vmta) = config.vmtas.get(vmta) else {
        let members = config.pools.get(vmta).into_iter().flat_map(|pool| &pool.members);
        return members.map(|member| setting("virtual-mta", member.clone())).collect();
    };
    let own = config.show_vmta(&vmta.name).into_iter();
    let mut settings: Vec<_> = own.map(|(name, value)| setting(name, value)).collect();
    if domain == "*" {
        let key = |key: &DomainKey| {
            let DomainKey { selector, domains, file, position, .. } = key;
            let value = format!("{selector}, {domains}, {}", file.path.display());
            proto::Setting { origin: file_and_line(position), ..setting("domain-key", value) }
        };
        settings.extend(config.domain_keys.of(&vmta.name).map(key));
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_is_shown_with_its_members() {
        let text = "<virtual-mta a>\n</virtual-mta>\n<virtual-mta b>\n</virtual-mta>\n\
                    <virtual-mta-pool p>\n virtual-mta b\n virtual-mta a\n</virtual-mta-pool>\n";
        let settings = vmta_settings(&Config::from_text(text).unwrap(), "*", "p");
        let shown = settings.iter().map(|one| format!("{} {}", one.name, one.value));
        assert_eq!(shown.collect::<Vec<_>>(), ["virtual-mta b", "virtual-mta a"]);
    }

    #[test]
    fn a_virtual_mta_is_shown_with_its_addresses_and_keys() {
        let text = "domain-key g,*,/k/g\n<virtual-mta v>\n smtp-source-host 10.0.0.1 a.example\n \
                    smtp-source-host 10.0.0.2 b.example\n domain-key own, shop.example, /k/own\n\
                    </virtual-mta>\n<virtual-mta-pool p>\n virtual-mta v\n \
                    domain-key pool,$brands,/k/pool\n</virtual-mta-pool>\n\
                    domain-macro brands a.example, b.example\n";
        let config = Config::from_text(text).unwrap();
        let shown = |domain: &str, name: &str| -> Vec<String> {
            let settings = vmta_settings(&config, domain, "v").into_iter();
            let of_name = settings.filter(|setting| setting.name == name);
            of_name.map(|setting| format!("{} {}", setting.value, setting.origin)).collect()
        };
        assert_eq!(shown("*", "smtp-source-host"), ["10.0.0.1 a.example, 10.0.0.2 b.example "]);
        assert_eq!(
            shown("*", "domain-key"),
            [
                "own, shop.example, /k/own config:5",
                "pool, $brands, /k/pool config:9",
                "g, *, /k/g config:1"
            ]
        );
        assert!(shown("x.example", "domain-key").is_empty());
    }
}
