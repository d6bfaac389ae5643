//! Probes: each node asks every other node for the report on its machine, and times the answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{NodeId, Peer};
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_proto::machine::probe_server::{Probe, ProbeServer};
use convoy_proto::machine::{
    CheckReply, CheckRequest, DefaultSourceReply, DefaultSourceRequest, IdentifyReply,
    IdentifyRequest, LookupRequest, MachineReport, ProcessReply, ProcessRequest, ReportRequest,
};
use convoy_state::api::{Meta, Peers};
use convoy_state::health::{Answer, MachineHealth};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status};

use crate::dependencies::Monitor;
use crate::membership::duplicates;
use crate::remote_lookups::server::{LookupServer, Replies};

/// The interval between probes of a node that answers.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between probes of a node that has not answered.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Answers the probes of other nodes.
pub struct ProbeService {
    meta: Arc<dyn Meta>,
    peers: Arc<dyn Peers>,
    monitor: Option<Monitor>,
    lookups: Option<LookupServer>,
}

impl ProbeService {
    /// The gRPC service for the cluster listener. A starting node has no `monitor` or `lookups`.
    pub fn server(
        meta: Arc<dyn Meta>,
        peers: Arc<dyn Peers>,
        monitor: Option<Monitor>,
        lookups: Option<LookupServer>,
    ) -> ProbeServer<Self> {
        ProbeServer::new(Self { meta, peers, monitor, lookups })
    }

    fn lookups(&self) -> Result<&LookupServer, Status> {
        self.lookups.as_ref().ok_or_else(|| Status::unimplemented("the node is starting"))
    }

    /// Fails during startup, when the node has measured nothing. To the caller, it is then like a
    /// node of a release without reports.
    fn monitor(&self) -> Result<&Monitor, Status> {
        self.monitor.as_ref().ok_or_else(|| Status::unimplemented("the node is starting"))
    }
}

#[tonic::async_trait]
impl Probe for ProbeService {
    type LookupStream = Replies;

    async fn report(&self, _: Request<ReportRequest>) -> Result<Response<MachineReport>, Status> {
        self.monitor()?;
        let system_time_ms = Timestamp::system().as_millis();
        Ok(Response::new(MachineReport { system_time_ms, ..self.meta.health().own() }))
    }

    async fn check(&self, request: Request<CheckRequest>) -> Result<Response<CheckReply>, Status> {
        self.monitor()?.answer(request.into_inner()).await.map(Response::new)
    }

    async fn lookup(&self, request: Request<LookupRequest>) -> Result<Response<Replies>, Status> {
        self.lookups()?.accept(request.into_inner()).map(Response::new)
    }

    async fn default_source(
        &self,
        request: Request<DefaultSourceRequest>,
    ) -> Result<Response<DefaultSourceReply>, Status> {
        self.lookups()?.default_source(&request.get_ref().host).map(Response::new)
    }

    async fn process(&self, _: Request<ProcessRequest>) -> Result<Response<ProcessReply>, Status> {
        Ok(Response::new(self.meta.health().process().describe()))
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyReply>, Status> {
        let Some(&Peer::Node(node)) = request.extensions().get::<Peer>() else {
            return Err(Status::permission_denied("only cluster nodes may make this call"));
        };
        let answer = duplicates::answer(&*self.meta, &*self.peers, node, request.into_inner());
        answer.await.map(Response::new)
    }
}

/// Probes all other nodes until it is dropped. Each node has its own task, so that a silent node
/// delays no other.
pub async fn run(me: NodeId, peers: Arc<dyn Peers>, health: Arc<MachineHealth>) {
    let mut tasks = JoinSet::new();
    let mut probed: HashMap<NodeId, AbortHandle> = HashMap::new();
    loop {
        let known = peers.known();
        for (node, task) in probed.extract_if(|node, _| !known.contains(node)) {
            task.abort();
            health.forget(node);
        }
        while tasks.try_join_next().is_some() {}
        for node in known.into_iter().filter(|node| *node != me) {
            let start = || tasks.spawn(follow(node, Arc::clone(&peers), Arc::clone(&health)));
            probed.entry(node).or_insert_with(start);
        }
        sleep(INTERVAL).await;
    }
}

async fn follow(node: NodeId, peers: Arc<dyn Peers>, health: Arc<MachineHealth>) {
    health.expect_answers(node);
    let mut is_connected = false;
    loop {
        match timeout(TIMEOUT, ask(node, &*peers)).await {
            // The time of the first answer includes the handshakes of the connection.
            Ok(Some(_)) if !is_connected => is_connected = true,
            Ok(Some(answer)) => {
                health.record(node, answer);
                sleep(INTERVAL).await;
            }
            Ok(None) | Err(_) => {
                is_connected = false;
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn ask(node: NodeId, peers: &dyn Peers) -> Option<Answer> {
    let mut client = ProbeClient::new(peers.channel(node).ok()?);
    let sent = monotonic();
    let report = match client.report(ReportRequest {}).await {
        Ok(report) => Some(report.into_inner()),
        // The refusal of an older version takes one round trip too.
        Err(status) if status.code() == Code::Unimplemented => None,
        Err(_) => return None,
    };
    let received = monotonic();
    Some(Answer { report, received, round_trip: received.saturating_duration_since(sent) })
}
