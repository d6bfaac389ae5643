//! Making a cluster, and letting nodes and operators in, as administration asks for it.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::ports::{Founded, FoundingPort, Pass, Refusal, Revoke, Succession};
use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Role};
use convoy_cluster::membership::token::JoinToken;
use convoy_cluster::pki::ca::{self, Authority};
use convoy_cluster::pki::subject;
use convoy_config::syntax::host_port;
use convoy_state::api::{Meta as _, ReportError};
use convoy_state::format::FORMAT;
use convoy_state::meta::model::{
    Change, Changed, Cluster, Description, Identity, OperatorPass, Serial,
};
use convoy_store::Queue;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tracing::info;

use crate::runtime::components::Parts;
use crate::runtime::servers::cluster_rpc::Listening;

/// How long a node that made a cluster may take to listen.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a node may take to see what the one that leads has changed; a heartbeat is usual.
const SEEN: Duration = Duration::from_secs(2);

/// Waits until this node sees a change, too: whoever made it looks here next.
pub(crate) async fn seen(queue: &Queue, is_there: impl Fn(&Cluster) -> bool) {
    let mut cluster = queue.cluster();
    let seeing = cluster.wait_for(|cluster| is_there(cluster));
    // Too late means that somebody else has changed it again.
    drop(tokio::time::timeout(SEEN, seeing).await);
}

/// What a node says of itself, as far as the runtime knows it from the start.
pub(crate) fn description(host_name: &str, address: String) -> Description {
    Description {
        address,
        name: host_name.to_owned(),
        level: FORMAT,
        version: convoy_base::VERSION.to_owned(),
        ..Description::default()
    }
}

/// What is still to be done by whoever sets up a node of a cluster.
pub(crate) fn next_step(parts: &Parts) -> Option<&'static str> {
    let config = parts.config.load();
    let is_member = parts.queue.cluster().borrow().identity.is_some();
    match (config.is_part, is_member) {
        (true, true) => {
            Some("no mail is taken yet: `mtactl config push` gives the nodes what they share")
        }
        (true, false) => Some(
            "no mail is taken yet: found a cluster with `mtactl cluster init` and `mtactl config \
             push`, or start with --join and --token to join one",
        ),
        (false, false) if config.server.cluster_listener.is_some() => Some(
            "this node is a member of no cluster: `mtactl cluster init` makes one, --join and \
             --token, with an empty spool, let it into one",
        ),
        (false, _) => None,
    }
}

/// The port of a node.
pub(crate) struct Port(pub(crate) Arc<Parts>);

fn refused(text: impl Into<String>) -> Refusal {
    Refusal::Refused(text.into())
}

/// A change of the cluster was not recorded.
pub(crate) fn unavailable(error: ReportError) -> Refusal {
    Refusal::Unavailable(match error {
        ReportError::LostLeadership => "the cluster did not take it in time: no majority of its \
             nodes answers, or another one is about to lead (mtactl cluster status)"
            .to_owned(),
        ReportError::Stopping => "mtad is stopping".to_owned(),
        ReportError::TooLarge => "the change is too large to replicate".to_owned(),
    })
}

impl Port {
    fn identity(&self) -> Result<Identity, Refusal> {
        let cluster = self.0.queue.cluster().borrow().clone();
        cluster.identity.clone().ok_or_else(|| {
            refused("this node belongs to no cluster: `mtactl cluster init` makes one")
        })
    }

    fn authority(&self) -> Result<Authority, Refusal> {
        Authority::of(&self.identity()?).map_err(|error| Refusal::Failed(error.to_string()))
    }

    async fn found(&self, given: Option<String>) -> Result<Founded, Refusal> {
        let config = self.0.config.load_full();
        let own = config.server.reached_at().ok_or_else(|| {
            refused(
                "there is no cluster-listener in the configuration: add one, for instance \
                 `cluster-listener 0.0.0.0:2526`, then `mtactl reload`",
            )
        })?;
        if let Some(given) = given.filter(|given| *given != own) {
            return Err(refused(format!(
                "the configuration says that others reach this node at {own}: write \
                 `cluster-address {given}` into it, then `mtactl reload`"
            )));
        }
        host_port::split(&own).map_err(|error| refused(error.to_string()))?;
        let address = own;
        let identity =
            ca::found(Timestamp::now()).map_err(|error| Refusal::Failed(error.to_string()))?;
        let first = description(&config.server.host_name, address.clone());
        let queue = &self.0.queue;
        let change = Change::found(&identity, queue.me(), &first);
        match queue.change(change).await.map_err(unavailable)? {
            Changed::Done | Changed::Number(_) => {}
            Changed::Refused => {
                let known = self.identity().map_or_else(|_| String::new(), |known| known.id);
                return Err(refused(format!("this node belongs to cluster {known} already")));
            }
        }
        info!("cluster {} made by administrator", identity.id);
        self.listening().await?;
        Ok(Founded { cluster: identity.id, address })
    }

    /// Waits until others can come.
    async fn listening(&self) -> Result<(), Refusal> {
        let mut listening = self.0.listening.subscribe();
        let settled = listening.wait_for(|now| *now != Listening::Off);
        let why = match tokio::time::timeout(PATIENCE, settled).await {
            Ok(Ok(now)) => match &*now {
                Listening::On(_) => return Ok(()),
                Listening::Failed(address, reason) => format!("{address}: {reason}"),
                Listening::Off => "it is off".to_owned(),
            },
            Ok(Err(_)) | Err(_) => "its certificate is not ready; see the log".to_owned(),
        };
        Err(Refusal::Failed(format!(
            "the cluster is made, but nobody can reach this node: cluster-listener {why}"
        )))
    }

    async fn make_token(&self, ttl: Duration, replaces: Option<NodeId>) -> Result<Pass, Refusal> {
        let expires_at = Timestamp::now() + ttl;
        let token = JoinToken::generate(self.authority()?.fingerprint(), expires_at);
        let queue = &self.0.queue;
        let change = Change::add_token(token.hash(), expires_at, replaces);
        match queue.change(change).await.map_err(unavailable)? {
            Changed::Done | Changed::Number(_) => {}
            Changed::Refused => return Err(self.why_no_token(replaces)),
        }
        Ok(Pass { text: token.text(), expires_at })
    }

    /// Noted before they are given away, so that they can be taken back.
    async fn make_pass(&self, name: String, role: Role, ttl: Duration) -> Result<Pass, Refusal> {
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
        let pass = OperatorPass { name, role, made_at, expires_at, revoked_at: None };
        let change = Change::add_pass(&serial, &pass);
        if self.0.queue.change(change).await.map_err(unavailable)? == Changed::Refused {
            return Err(refused(
                "too many operators have credentials: they go away when they expire",
            ));
        }
        seen(&self.0.queue, |cluster| cluster.passes.contains_key(&serial)).await;
        let own = format!("{}{}", pair.certificate_pem, pair.key_pem);
        Ok(Pass { text: format!("{own}{}", authority.certificate_pem()), expires_at })
    }

    /// Gives how many credentials were taken back.
    async fn take_back(&self, what: Revoke) -> Result<u64, Refusal> {
        let change = match &what {
            Revoke::Operator(name) => Change::revoke_operator(name),
            Revoke::Serial(serial) => Change::revoke_serial(serial),
        };
        let count = match self.0.queue.change(change).await.map_err(unavailable)? {
            Changed::Number(count) => count,
            Changed::Done | Changed::Refused => 0,
        };
        let is_good = |(serial, pass): (&Serial, &OperatorPass)| {
            let is_meant = match &what {
                Revoke::Operator(name) => pass.name == *name,
                Revoke::Serial(one) => serial == one,
            };
            is_meant && pass.revoked_at.is_none()
        };
        seen(&self.0.queue, |cluster| !cluster.passes.iter().any(is_good)).await;
        Ok(count)
    }

    async fn succeed(&self, step: Succession) -> Result<(), Refusal> {
        let identity = self.identity()?;
        let other = identity.other.as_ref();
        let change = match (step, other.map(|other| other.key_pem.is_some())) {
            (Succession::Begin, None) => {
                let next = ca::succeed(&identity, Timestamp::now());
                Change::next_authority(&next.map_err(|error| Refusal::Failed(error.to_string()))?)
            }
            (Succession::Begin, Some(_)) => {
                return Err(refused(
                    "the authority is being replaced already: see mtactl cluster authority",
                ));
            }
            (Succession::End, Some(false)) => Change::forget_authority(),
            (Succession::End, Some(true)) => {
                return Err(refused("the new authority is not used yet: a node does not trust it"));
            }
            (Succession::End, None) => return Err(refused("there is no former authority")),
        };
        match self.0.queue.change(change).await.map_err(unavailable)? {
            Changed::Done | Changed::Number(_) => {}
            Changed::Refused => {
                return Err(refused(
                    "a node has no certificate of the new authority yet: see mtactl cluster \
                     authority",
                ));
            }
        }
        let is_replaced = |cluster: &Cluster| {
            let other = cluster.identity.as_ref().and_then(|identity| identity.other.as_ref());
            other.is_some() == (step == Succession::Begin)
        };
        seen(&self.0.queue, is_replaced).await;
        Ok(())
    }

    fn why_no_token(&self, replaces: Option<NodeId>) -> Refusal {
        let cluster = self.0.queue.cluster().borrow().clone();
        match replaces.filter(|node| !cluster.members.contains_key(node)) {
            Some(node) => refused(format!("{node} is no member, so nobody can take its place")),
            None => refused("too many join tokens wait: they go away when they expire"),
        }
    }
}

impl FoundingPort for Port {
    fn init(&self, address: Option<String>) -> BoxFuture<'_, Result<Founded, Refusal>> {
        self.found(address).boxed()
    }

    fn token(
        &self,
        ttl: Duration,
        replaces: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Pass, Refusal>> {
        self.make_token(ttl, replaces).boxed()
    }

    fn operator(
        &self,
        name: &str,
        role: Role,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<Pass, Refusal>> {
        self.make_pass(name.to_owned(), role, ttl).boxed()
    }

    fn revoke(&self, what: Revoke) -> BoxFuture<'_, Result<u64, Refusal>> {
        self.take_back(what).boxed()
    }

    fn succession(&self, step: Succession) -> BoxFuture<'_, Result<(), Refusal>> {
        self.succeed(step).boxed()
    }

    fn address(&self) -> String {
        let queue = &self.0.queue;
        let cluster = queue.cluster().borrow().clone();
        cluster.members.get(&queue.me()).map(|me| me.address.clone()).unwrap_or_default()
    }
}
