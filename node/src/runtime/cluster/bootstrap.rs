//! Cluster bootstrap and admission: the admin operations that create a cluster, issue join tokens
//! and operator certificates, and rotate the CA.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::ports::{
    BootstrapPort, BootstrappedCluster, CaRotationStep, IssuedCredential, Refusal, Revoke,
};
use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Role};
use convoy_cluster::membership::token::JoinToken;
use convoy_cluster::pki::ca::{self, ClusterCa};
use convoy_cluster::pki::subject;
use convoy_config::Config;
use convoy_config::syntax::host_port;
use convoy_state::api::{Meta as _, ReportError};
use convoy_state::format::formats;
use convoy_state::meta::model::{
    Change, ChangeOutcome, Cluster, Identity, NodeDescription, OperatorCertRecord, Serial,
};
use convoy_store::Queue;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::sync::watch;
use tracing::info;

/// How long the cluster listener may take to start after bootstrap.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a change that the leader has committed to be applied locally. It usually
/// takes one heartbeat.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the cluster listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterListenerState {
    /// Not listening: no listener is configured, or the node is not in a cluster.
    Off,
    /// Listening on this address.
    On(SocketAddr),
    /// Binding to this address failed, for the given reason.
    Failed(SocketAddr, String),
}

/// Waits until a change is applied on this node, so that the client's next read sees its own write.
pub(crate) async fn wait_until_applied(queue: &Queue, is_applied: impl Fn(&Cluster) -> bool) {
    let mut cluster = queue.cluster();
    let applied = cluster.wait_for(|cluster| is_applied(cluster));
    // A timeout means that another change has already superseded this one.
    drop(tokio::time::timeout(APPLY_TIMEOUT, applied).await);
}

/// The node's description, with the fields that are known at startup.
pub(crate) fn description(host_name: &str, address: String) -> NodeDescription {
    NodeDescription {
        address,
        name: host_name.to_owned(),
        level: formats().newest,
        version: convoy_base::version().to_owned(),
        ..NodeDescription::default()
    }
}

/// A hint for the operator about the next step in setting up a cluster node, if there is one.
pub(crate) fn next_step(config: &Config, queue: &Queue) -> Option<&'static str> {
    let is_member = queue.cluster().borrow().identity.is_some();
    match (config.is_part, is_member) {
        (true, true) => Some(
            "not accepting mail yet: provide the shared configuration with `mtactl config \
                 push`",
        ),
        (true, false) => Some(
            "not accepting mail yet: create a cluster with `mtactl cluster init` and `mtactl \
             config push`, or start with --join and --token to join one",
        ),
        (false, false) if config.server.cluster_listener.is_some() => Some(
            "this node is not a member of a cluster: `mtactl cluster init --config FILE` creates \
             one, and joining one needs --join and --token",
        ),
        (false, _) => None,
    }
}

/// Adapter that implements the admin service's bootstrap and admission operations.
pub(crate) struct BootstrapAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) listener_state: watch::Receiver<ClusterListenerState>,
}

fn refused(text: impl Into<String>) -> Refusal {
    Refusal::Refused(text.into())
}

/// Converts the failure to commit a cluster change into an admin error.
pub(crate) fn unavailable(error: ReportError) -> Refusal {
    Refusal::Unavailable(match error {
        ReportError::LostLeadership => {
            "the cluster did not commit the change in time: no majority of its nodes is \
             reachable, or the leader is changing (see mtactl cluster status)"
                .to_owned()
        }
        ReportError::Stopping => "mtad is stopping".to_owned(),
        ReportError::TooLarge => "the change is too large to replicate".to_owned(),
    })
}

impl BootstrapAdapter {
    fn identity(&self) -> Result<Identity, Refusal> {
        let cluster = self.queue.cluster().borrow().clone();
        cluster.identity.clone().ok_or_else(|| {
            refused("this node belongs to no cluster: run `mtactl cluster init --config FILE`")
        })
    }

    fn authority(&self) -> Result<ClusterCa, Refusal> {
        ClusterCa::of(&self.identity()?).map_err(|error| Refusal::Failed(error.to_string()))
    }

    async fn bootstrap(&self, given: Option<String>) -> Result<BootstrappedCluster, Refusal> {
        let config = self.config.load_full();
        let own = config.server.reached_at().ok_or_else(|| {
            refused(
                "there is no cluster-listener in the configuration: add one, for instance \
                 `cluster-listener 0.0.0.0:2526`, then `mtactl reload`",
            )
        })?;
        if let Some(given) = given.filter(|given| *given != own) {
            return Err(refused(format!(
                "the configuration gives this node's cluster address as {own}: add \
                 `cluster-address {given}` to it, then run `mtactl reload`"
            )));
        }
        host_port::split(&own).map_err(|error| refused(error.to_string()))?;
        let address = own;
        let identity = ca::create_cluster_ca(Timestamp::now())
            .map_err(|error| Refusal::Failed(error.to_string()))?;
        let first = description(&config.server.host_name, address.clone());
        let queue = &self.queue;
        let change = Change::found(&identity, queue.me(), &first);
        match queue.change(change).await.map_err(unavailable)? {
            ChangeOutcome::Done | ChangeOutcome::Number(_) => {}
            ChangeOutcome::Refused => {
                let known = self.identity().map_or_else(|_| String::new(), |known| known.id);
                return Err(refused(format!("this node already belongs to cluster {known}")));
            }
        }
        info!("cluster {} created by administrator", identity.id);
        self.wait_for_listener().await?;
        Ok(BootstrappedCluster { cluster: identity.id, address })
    }

    /// Waits until the cluster listener accepts connections.
    async fn wait_for_listener(&self) -> Result<(), Refusal> {
        let mut listening = self.listener_state.clone();
        let settled = listening.wait_for(|now| *now != ClusterListenerState::Off);
        let why = match tokio::time::timeout(LISTEN_TIMEOUT, settled).await {
            Ok(Ok(now)) => match &*now {
                ClusterListenerState::On(_) => return Ok(()),
                ClusterListenerState::Failed(address, reason) => format!("{address}: {reason}"),
                ClusterListenerState::Off => "it is off".to_owned(),
            },
            Ok(Err(_)) | Err(_) => "its certificate is not ready; see the log".to_owned(),
        };
        Err(Refusal::Failed(format!(
            "the cluster was created, but other nodes cannot reach this one: cluster-listener \
             {why}"
        )))
    }

    async fn make_token(
        &self,
        ttl: Duration,
        replaces: Option<NodeId>,
    ) -> Result<IssuedCredential, Refusal> {
        let expires_at = Timestamp::now() + ttl;
        let token = JoinToken::generate(self.authority()?.fingerprint(), expires_at);
        let queue = &self.queue;
        let change = Change::add_token(token.hash(), expires_at, replaces);
        match queue.change(change).await.map_err(unavailable)? {
            ChangeOutcome::Done | ChangeOutcome::Number(_) => {}
            ChangeOutcome::Refused => return Err(self.token_error(replaces)),
        }
        Ok(IssuedCredential { text: token.text(), expires_at })
    }

    /// Issues an operator certificate. It is recorded in the cluster before it is handed out, so
    /// that it can always be revoked.
    async fn issue_operator_certificate(
        &self,
        name: String,
        role: Role,
        ttl: Duration,
    ) -> Result<IssuedCredential, Refusal> {
        let authority = self.authority()?;
        let made_at = Timestamp::now();
        let failed = |error: String| Refusal::Failed(error);
        let pair = authority.operator(&name, role, made_at, ttl);
        let pair = pair.map_err(|error| failed(error.to_string()))?;
        let certificate = CertificateDer::from_pem_slice(pair.certificate_pem.as_bytes());
        let certificate = certificate.map_err(|error| failed(error.to_string()))?;
        let serial = subject::serial_of(&certificate);
        let serial = serial.ok_or_else(|| failed("the certificate cannot be read".to_owned()))?;
        let expires_at = made_at + ttl;
        let record = OperatorCertRecord { name, role, made_at, expires_at, revoked_at: None };
        let change = Change::add_pass(&serial, &record);
        if self.queue.change(change).await.map_err(unavailable)? == ChangeOutcome::Refused {
            return Err(refused(
                "too many operator certificates exist: they are removed when they expire",
            ));
        }
        wait_until_applied(&self.queue, |cluster| cluster.passes.contains_key(&serial)).await;
        let own = format!("{}{}", pair.certificate_pem, pair.key_pem);
        Ok(IssuedCredential { text: format!("{own}{}", authority.certificate_pem()), expires_at })
    }

    /// Revokes operator certificates and returns their number.
    async fn revoke_certificates(&self, what: Revoke) -> Result<u64, Refusal> {
        let change = match &what {
            Revoke::Operator(name) => Change::revoke_operator(name),
            Revoke::Serial(serial) => Change::revoke_serial(serial),
        };
        let count = match self.queue.change(change).await.map_err(unavailable)? {
            ChangeOutcome::Number(count) => count,
            ChangeOutcome::Done | ChangeOutcome::Refused => 0,
        };
        let is_unrevoked = |(serial, record): (&Serial, &OperatorCertRecord)| {
            let is_selected = match &what {
                Revoke::Operator(name) => record.name == *name,
                Revoke::Serial(one) => serial == one,
            };
            is_selected && record.revoked_at.is_none()
        };
        wait_until_applied(&self.queue, |cluster| !cluster.passes.iter().any(is_unrevoked)).await;
        Ok(count)
    }

    async fn rotate_ca(&self, step: CaRotationStep) -> Result<(), Refusal> {
        let identity = self.identity()?;
        let other = identity.other.as_ref();
        let change = match (step, other.map(|other| other.key_pem.is_some())) {
            (CaRotationStep::Begin, None) => {
                let next = ca::create_next_ca(&identity, Timestamp::now());
                Change::next_authority(&next.map_err(|error| Refusal::Failed(error.to_string()))?)
            }
            (CaRotationStep::Begin, Some(_)) => {
                return Err(refused(
                    "a CA rotation is already in progress: see mtactl cluster authority",
                ));
            }
            (CaRotationStep::End, Some(false)) => Change::forget_authority(),
            (CaRotationStep::End, Some(true)) => {
                return Err(refused(
                    "the new CA is not in use yet, because a node does not trust it",
                ));
            }
            (CaRotationStep::End, None) => return Err(refused("there is no previous CA")),
        };
        match self.queue.change(change).await.map_err(unavailable)? {
            ChangeOutcome::Done | ChangeOutcome::Number(_) => {}
            ChangeOutcome::Refused => {
                return Err(refused(
                    "a node has no certificate from the new CA yet: see mtactl cluster authority",
                ));
            }
        }
        let is_replaced = |cluster: &Cluster| {
            let other = cluster.identity.as_ref().and_then(|identity| identity.other.as_ref());
            other.is_some() == (step == CaRotationStep::Begin)
        };
        wait_until_applied(&self.queue, is_replaced).await;
        Ok(())
    }

    fn token_error(&self, replaces: Option<NodeId>) -> Refusal {
        let cluster = self.queue.cluster().borrow().clone();
        match replaces.filter(|node| !cluster.members.contains_key(node)) {
            Some(node) => refused(format!("{node} is not a member, so it cannot be replaced")),
            None => refused("too many unused join tokens exist: they are removed when they expire"),
        }
    }
}

impl BootstrapPort for BootstrapAdapter {
    fn init(&self, address: Option<String>) -> BoxFuture<'_, Result<BootstrappedCluster, Refusal>> {
        self.bootstrap(address).boxed()
    }

    fn token(
        &self,
        ttl: Duration,
        replaces: Option<NodeId>,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        self.make_token(ttl, replaces).boxed()
    }

    fn operator(
        &self,
        name: &str,
        role: Role,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        self.issue_operator_certificate(name.to_owned(), role, ttl).boxed()
    }

    fn revoke(&self, what: Revoke) -> BoxFuture<'_, Result<u64, Refusal>> {
        self.revoke_certificates(what).boxed()
    }

    fn succession(&self, step: CaRotationStep) -> BoxFuture<'_, Result<(), Refusal>> {
        self.rotate_ca(step).boxed()
    }

    fn address(&self) -> String {
        let queue = &self.queue;
        let cluster = queue.cluster().borrow().clone();
        cluster.members.get(&queue.me()).map(|me| me.address.clone()).unwrap_or_default()
    }
}
