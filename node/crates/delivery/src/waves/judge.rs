//! Sends each node's counts of attempts to the leader of the meta group, which runs the `detector`
//! on them and stores the holds that it decides on.
//!
//! Only the holds are replicated, not the counts. A new leader keeps the existing holds, but counts
//! from zero.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_config::Config;
use convoy_proto::objects::{SuppressionChange, SuppressionEdit, SuppressionKey};
use convoy_proto::waves::refusals_client::RefusalsClient;
use convoy_proto::waves::refusals_server::Refusals;
use convoy_proto::waves::{Attempts, CountRequest, Fault, JudgeReply, SumDeliveriesRequest, Wave};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::detector::{Detector, Found, Setting};
use super::rates::{RUN, Suspect};
use super::{Ports, TIMEOUT, Waves};

/// How far back mail must have worked, which covers a quarterly mailing, and how far back the mail
/// was sent that bounces by mail.
const PAST: Duration = Duration::from_secs(90 * 24 * 3600);
const BOUNCE_DELAY: Duration = Duration::from_secs(24 * 3600);
/// Bounces by mail are unusual if there is one for this many deliveries.
const BOUNCES_PER: u64 = 9;
/// The table of outcomes takes this many values in a filter.
const PROVIDERS_MAX: usize = 100;
/// The longest hold on an origin without `refusal-wave-max-duration`.
const DEFAULT_DURATION: Duration = Duration::from_secs(3600);
/// A confirmation waits this long for its entry, and for a hold that withdraws it.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(20);
const CONFIRMATIONS_MAX: usize = 1000;

impl Waves {
    /// Has the leader count this node's earlier attempts and `last`. Returns the active waves that
    /// concern `last`.
    pub(crate) async fn ask(
        &self,
        config: &Config,
        last: Vec<Attempts>,
    ) -> Result<Vec<Wave>, String> {
        let mut attempts = self.tally.lock().take();
        attempts.extend(last);
        let Ports { meta, peers, .. } = self.ports.get().ok_or("the node is starting")?;
        let leader = meta.leader(GroupId::META).ok_or("the meta group has no leader")?;
        let asking = async {
            if leader == meta.me() {
                return self.judge(config, attempts).await;
            }
            let mut client = RefusalsClient::new(peers.channel(leader)?);
            let reply = client.count(CountRequest { attempts }).await;
            Ok(reply.map_err(|status| status.to_string())?.into_inner().waves)
        };
        timeout(TIMEOUT, asking).await.map_err(|late| late.to_string())?
    }

    async fn judge(&self, config: &Config, all: Vec<Attempts>) -> Result<Vec<Wave>, String> {
        let failed = all.iter().filter(|it| !it.failures.is_empty());
        let failed: Vec<_> = failed.filter_map(|it| it.mail.clone()).collect();
        let group_of =
            |source: &str| Some(Arc::clone(&config.floating.group_of(source.parse().ok()?)?.name));
        let addresses = |choice: &str| {
            let own = [choice.to_owned()];
            let vmtas = config.pools.get(choice).map_or(&own[..], |pool| &pool.members);
            let hosts = vmtas.iter().flat_map(|vmta| config.source_hosts(vmta));
            hosts.map(|it| it.address).collect::<HashSet<_>>().len()
        };
        let meta = &self.ports.get().ok_or("the node is starting")?.meta;
        let (judgement, level) = (meta.health().judgement(meta.me()), self.cluster.borrow().level);
        let repeated = self.bounced_before(&all).await;
        let mut detector = self.detector.lock().await;
        detector.confirmed.extend(repeated.into_iter().map(|key| (Timestamp::now(), key)));
        // The last turn lets time pass.
        for attempts in all.into_iter().map(Some).chain([None]) {
            let setting = Setting {
                waves: &self.rows(),
                now: Timestamp::now(),
                duration: config.refusal_waves().unwrap_or(DEFAULT_DURATION),
                holds_waves: self.are_on(config),
                holds_all: self.hold_all(config),
                has_zones: level >= 7,
                nodes: judgement.running().len(),
                has_outage: &|node| judgement.has_outage(NodeId(node)),
                group_of: &group_of,
                addresses: &addresses,
            };
            let changes = match attempts {
                Some(attempts) => detector.count(attempts, &setting),
                None => detector.advance(&setting),
            };
            for change in changes {
                match change {
                    Found::Row(wave) => drop(self.change(*wave).await),
                    Found::Mail(suspect) => self.hold(&mut detector, &suspect).await?,
                }
            }
        }
        drop(detector);
        let now = Timestamp::now();
        let concerns = |it: &&Wave| {
            it.is_active(now.0)
                && failed.iter().any(|mail| it.has_mail(mail) || it.origin().is_some())
        };
        Ok(self.rows().iter().filter(concerns).cloned().collect())
    }

    /// The refused recipients whose earlier suppression has expired. This is its second observation.
    async fn bounced_before(&self, all: &[Attempts]) -> Vec<SuppressionKey> {
        let mut keys = Vec::new();
        for Attempts { mail, failures, .. } in all {
            let tenant = || mail.as_ref().and_then(|it| it.tenant.clone()).unwrap_or_default();
            let addresses = failures.iter().map(|it| &it.address).filter(|it| !it.is_empty());
            keys.extend(
                addresses.map(|it| SuppressionKey { tenant: tenant(), address: it.clone() }),
            );
        }
        let Some(ports) = self.ports.get().filter(|_| !keys.is_empty()) else { return Vec::new() };
        timeout(TIMEOUT / 5, ports.past.bounced_before(keys)).await.unwrap_or_default()
    }

    async fn hold(&self, detector: &mut Detector, suspect: &Suspect) -> Result<(), String> {
        let (wave, scope) = (&suspect.wave, suspect.wave.scope.clone().unwrap_or_default());
        let mut domains = wave.domains.iter().chain([&scope.domain]);
        let was_seen = wave.fault() == Fault::Domain
            && domains.any(|it| detector.has_accepted(it, Timestamp::now()));
        if !was_seen && !self.has_worked(suspect).await {
            detector.rates.dismiss(suspect);
            return Ok(());
        }
        let text = format!("a wave of refusals at {scope}: {}: {}", wave.evidence, wave.reply);
        match self.store(wave.clone()).await? {
            true => tracing::warn!("mail waits for the end of {text}"),
            false if wave.id == 0 => tracing::warn!("too many waves are active to hold {text}"),
            false => return Err("the wave has changed".to_owned()),
        }
        detector.rates.forget(suspect);
        Ok(())
    }

    /// Whether the table of outcomes supports a hold that depends on it.
    async fn has_worked(&self, suspect: &Suspect) -> bool {
        let Some((mut providers, ports)) = suspect.providers.clone().zip(self.ports.get()) else {
            return true;
        };
        let (scope, fault) = (suspect.wave.scope.clone().unwrap_or_default(), suspect.wave.fault());
        // The past of a sender is that at any receiver.
        let receivers = [&scope.provider, &scope.server, &scope.host, &scope.route, &scope.zone];
        let is_of_sender = fault == Fault::Sender || receivers.iter().all(|it| it.is_empty());
        providers.truncate(if is_of_sender { 0 } else { PROVIDERS_MAX });
        let request = SumDeliveriesRequest {
            since_ms: (Timestamp::now() - if fault == Fault::ByMail { BOUNCE_DELAY } else { PAST })
                .0,
            providers,
            tenant: scope.tenant,
            sender: if is_of_sender { scope.sender } else { String::new() },
        };
        let delivered = timeout(TIMEOUT / 2, ports.past.count(request)).await.ok().flatten();
        delivered.is_some_and(|delivered| match fault {
            Fault::ByMail => suspect.failures as u64 * BOUNCES_PER >= delivered,
            _ => delivered >= RUN as u64 / 2,
        })
    }

    /// Makes the suppressions permanent that have had their second observation. If that fails, they
    /// expire, and the next bounce confirms them.
    pub(crate) async fn confirm_suppressions(&self) {
        let confirm: Vec<_> = {
            let all = &mut self.detector.lock().await.confirmed;
            let due = all.partition_point(|(at, _)| *at + CONFIRMATION_DELAY <= Timestamp::now());
            all.drain(..due).map(|(_, key)| key).collect()
        };
        let Some(Ports { meta, .. }) = self.ports.get() else { return };
        for some in confirm.chunks(CONFIRMATIONS_MAX) {
            let change = Some(SuppressionChange { keep_stronger: true, ..Default::default() });
            let edit = SuppressionEdit { change, confirm: some.to_vec(), ..Default::default() };
            if let Ok(Err(error)) = timeout(TIMEOUT, meta.edit_suppressions(edit)).await {
                tracing::warn!("cannot make {} suppression(s) permanent: {error}", some.len());
            }
        }
    }
}

/// The gRPC service that counts the attempts of other nodes.
pub struct RefusalsService {
    pub(crate) waves: Arc<Waves>,
    pub(crate) config: Arc<ArcSwap<Config>>,
}

#[tonic::async_trait]
impl Refusals for RefusalsService {
    async fn count(&self, request: Request<CountRequest>) -> Result<Response<JudgeReply>, Status> {
        let judged =
            self.waves.judge(&self.config.load_full(), request.into_inner().attempts).await;
        Ok(Response::new(JudgeReply { waves: judged.map_err(Status::unavailable)? }))
    }
}
