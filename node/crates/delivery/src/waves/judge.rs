//! Carries the evidence of a wave to the leader of the meta group, and stores the waves that the
//! leader recognises. A new leader has the stored waves, and begins its counts again.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_config::Config;
use convoy_schema::waves::refusals_client::RefusalsClient;
use convoy_schema::waves::refusals_server::Refusals;
use convoy_schema::waves::{JudgeReply, JudgeRequest, Wave};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Ports, TIMEOUT, Waves};

impl Waves {
    /// Has the leader count a transaction, and returns the active waves of its provider.
    pub(crate) async fn ask(
        &self,
        config: &Config,
        request: JudgeRequest,
    ) -> Result<Vec<Wave>, String> {
        let Ports { meta, peers, .. } = self.ports.get().ok_or("the node is starting")?;
        let leader = meta.leader(GroupId::META).ok_or("the meta group has no leader")?;
        let asking = async {
            if leader == meta.me() {
                return self.judge(config, &request).await;
            }
            let mut client = RefusalsClient::new(peers.channel(leader)?);
            let reply = client.judge(request).await.map_err(|status| status.to_string())?;
            Ok(reply.into_inner().waves)
        };
        timeout(TIMEOUT, asking).await.map_err(|late| late.to_string())?
    }

    async fn judge(&self, config: &Config, request: &JudgeRequest) -> Result<Vec<Wave>, String> {
        let Some(duration) = config.refusal_waves() else { return Ok(Vec::new()) };
        let mut detector = self.detector.lock().await;
        let now = Timestamp::now();
        let found = detector.count(request, &self.rows(), now, duration);
        for wave in found {
            let (is_new, scope) = (wave.id == 0, wave.scope.clone().unwrap_or_default());
            let text = format!("a wave of refusals at {scope}: {}: {}", wave.evidence, wave.reply);
            match self.store(wave).await? {
                true => tracing::warn!("mail waits for the end of {text}"),
                false if is_new => tracing::warn!("too many waves are active to hold {text}"),
                false => return Err("the wave has changed".to_owned()),
            }
            detector.forget(&scope);
        }
        drop(detector);
        let concerns = |wave: &&Wave| {
            let mut domains = request.refusals.iter().map(|it| &it.domain);
            wave.is_active(now.0)
                && domains.any(|domain| wave.covers(&request.provider, domain, &request.tenant))
        };
        Ok(self.rows().iter().filter(concerns).cloned().collect())
    }
}

/// The gRPC service that counts the refusals of other nodes.
pub struct RefusalsService {
    pub(crate) waves: Arc<Waves>,
    pub(crate) config: Arc<ArcSwap<Config>>,
}

#[tonic::async_trait]
impl Refusals for RefusalsService {
    async fn judge(&self, request: Request<JudgeRequest>) -> Result<Response<JudgeReply>, Status> {
        let judged = self.waves.judge(&self.config.load_full(), request.get_ref()).await;
        Ok(Response::new(JudgeReply { waves: judged.map_err(Status::unavailable)? }))
    }
}
