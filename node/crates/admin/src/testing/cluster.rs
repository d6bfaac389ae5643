//! Test doubles for membership, bootstrapping and the meta group.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId, Role};
use convoy_state::api::{Meta, ReportError};
use convoy_state::meta::model::throttle::restrain;
use convoy_state::meta::model::{
    Change, ChangeOutcome, Cluster, Configuration, MemberLifecycle, ReplicationFactor,
};
use convoy_state::meta::pause::{PauseAction, PauseChange, PauseKind, PauseOutcome, PauseRules};
use convoy_state::model::RaftGroupStatus;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::ports::*;

/// A fake cluster whose other members are set by the test.
#[derive(Default)]
pub(crate) struct FakeCluster {
    pub(crate) me: u64,
    pub(crate) cluster: Mutex<Arc<Cluster>>,
    pub(crate) others: Mutex<Vec<(NodeId, Result<Channel, String>)>>,
    pub(crate) groups: Mutex<Vec<RaftGroupStatus>>,
    pub(crate) done: Mutex<Vec<String>>,
}

impl ClusterPort for FakeCluster {
    fn me(&self) -> NodeId {
        NodeId(self.me)
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.cluster.lock().clone()
    }

    fn others(&self) -> Vec<(NodeId, Result<Channel, String>)> {
        self.others.lock().clone()
    }

    fn groups(&self) -> Vec<RaftGroupStatus> {
        self.groups.lock().clone()
    }

    fn transfer(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("transfer {group} {node}"));
        ready(Ok(())).boxed()
    }

    fn set_standing(
        &self,
        node: NodeId,
        standing: MemberLifecycle,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("{standing:?} {node}"));
        ready(Ok(())).boxed()
    }

    fn balance(&self) -> BoxFuture<'_, Result<u64, Refusal>> {
        ready(Ok(2)).boxed()
    }

    fn zone(&self) -> Option<String> {
        None
    }

    fn set_replication_factor(&self, to: ReplicationFactor) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("{to:?} replicas"));
        ready(Ok(())).boxed()
    }

    fn raise_level(&self, level: u32) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("level {level}"));
        ready(Ok(())).boxed()
    }
}

/// A fake that issues tokens and credentials to any caller, with the requested lifetime.
pub(super) struct FakeBootstrap;

impl BootstrapPort for FakeBootstrap {
    fn init(&self, address: Option<String>) -> BoxFuture<'_, Result<BootstrappedCluster, Refusal>> {
        let address = address.unwrap_or_else(|| "mx1:2526".to_owned());
        ready(Ok(BootstrappedCluster { cluster: "c1".to_owned(), address })).boxed()
    }

    fn token(
        &self,
        ttl: Duration,
        _: Option<NodeId>,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        ready(Ok(IssuedCredential { text: "cj1-x".to_owned(), expires_at: Timestamp(0) + ttl }))
            .boxed()
    }

    fn operator(
        &self,
        name: &str,
        role: Role,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        let pass =
            IssuedCredential { text: format!("{name} {role}"), expires_at: Timestamp(0) + ttl };
        ready(Ok(pass)).boxed()
    }

    fn revoke(&self, what: Revoke) -> BoxFuture<'_, Result<u64, Refusal>> {
        ready(Ok(u64::from(what == Revoke::Operator("anna".to_owned())))).boxed()
    }

    fn succession(&self, _: CaRotationStep) -> BoxFuture<'_, Result<(), Refusal>> {
        ready(Ok(())).boxed()
    }

    fn address(&self) -> String {
        "mx1:2526".to_owned()
    }
}

/// A fake meta group state with the configuration versions, shared by several nodes.
#[derive(Default)]
pub(crate) struct FakeMetaGroup {
    cluster: watch::Sender<Arc<Cluster>>,
    versions: Mutex<Vec<Configuration>>,
    /// If set, the next push fails as if a concurrent push had been committed first.
    pub(crate) overtaken: Mutex<bool>,
    /// Makes the reply to the next push get lost, before the push is applied (`false`) or after
    /// (`true`).
    pub(crate) lost: Mutex<Option<bool>>,
    /// The pause rules, which a test shares with its fake queue.
    pub(crate) switches: Arc<Mutex<PauseRules>>,
}

impl FakeMetaGroup {
    /// A group whose pauses appear in `store`.
    pub(crate) fn of(store: &super::Store) -> Self {
        Self { switches: Arc::clone(&store.switches), ..Self::default() }
    }

    /// Modifies the cluster state.
    pub(crate) fn edit(&self, edit: impl FnOnce(&mut Cluster)) {
        self.cluster.send_modify(|cluster| edit(Arc::make_mut(cluster)));
    }

    fn add(&self, configuration: Configuration) -> u64 {
        let version = self.versions.lock().len() as u64 + 1;
        let configuration = Configuration { version, ..configuration };
        self.versions.lock().push(configuration.clone());
        self.edit(|cluster| {
            cluster.history.push(configuration.note());
            cluster.configuration = Some(configuration);
        });
        version
    }

    fn change(&self, change: Change) -> ChangeOutcome {
        use convoy_proto::storage::cluster_change::Kind;
        if let Some(Kind::AddPause(pause)) = &change.0.kind {
            let (switch, what) = (PauseKind::of(pause).unwrap(), pause.name.clone());
            let change = PauseChange { switch, turn: PauseAction::On, what };
            let outcome = self.switches.lock().apply(&change);
            return ChangeOutcome::Number((outcome == PauseOutcome::Changed).into());
        }
        let Some(Kind::Restrain(said)) = change.0.kind else { return self.configure(change) };
        let mut taken = 0;
        self.edit(|cluster| {
            cluster.index += 1;
            let restraints = Arc::make_mut(&mut cluster.restraints);
            taken = restrain(restraints, cluster.index, said, |_, _| {}).unwrap();
        });
        ChangeOutcome::Number(taken)
    }

    fn configure(&self, change: Change) -> ChangeOutcome {
        use convoy_proto::storage::cluster_change::Kind;
        let Some(Kind::Configure(configure)) = change.0.kind else { return ChangeOutcome::Refused };
        let configuration = Configuration::from(configure.configuration.unwrap());
        if std::mem::take(&mut *self.overtaken.lock()) {
            self.add(configuration.clone());
        }
        if configure.expected_version != self.versions.lock().len() as u64 {
            return ChangeOutcome::Refused;
        }
        ChangeOutcome::Number(self.add(configuration))
    }
}

/// One node's handle to the shared fake meta group.
pub(crate) struct MetaHandle {
    pub(crate) me: NodeId,
    pub(crate) board: Arc<FakeMetaGroup>,
}

impl Meta for MetaHandle {
    fn me(&self) -> NodeId {
        self.me
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.board.cluster.subscribe()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        match self.board.lost.lock().take() {
            Some(made) => {
                made.then(|| self.board.configure(change));
                ready(Err(ReportError::LostLeadership)).boxed()
            }
            None => ready(Ok(self.board.change(change))).boxed(),
        }
    }

    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>> {
        let versions = self.board.versions.lock();
        ready(versions.iter().find(|known| known.version == version).cloned()).boxed()
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        None
    }
}
