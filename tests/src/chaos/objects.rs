//! Changes tenants, API keys and suppression lists during a scenario, and checks afterwards that
//! every node has each change that was acknowledged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use convoy_proto::objects::{
    AddSuppressionsRequest, CheckSuppressionRequest, CreateApiKeyRequest, GetRequest, NameRequest,
    RemoveSuppressionsRequest, Suppression, Tenant,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::{Code, Response, Status};

use crate::cluster::Cluster;
use crate::invariants::{Invariant, Violation};
use crate::node::eventually;
use crate::objects::Objects;
use crate::simulation::control::is_simulated;

const INTERVAL: Duration = Duration::from_millis(100);
/// A simulation has less mail, and would otherwise spend much of its CPU time on these changes.
const SIMULATED_INTERVAL: Duration = Duration::from_millis(400);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Tenant,
    ApiKey,
    Suppression,
}

/// The state of an object. A suppression entry that is withdrawn is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Absent,
    Active,
    /// Suspended or revoked.
    Withdrawn,
}

/// For each object whose creation was acknowledged, the states that it may have. There are two if
/// the result of a later change is unknown.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(BTreeMap<(Kind, String), Vec<State>>);

/// A task that changes objects until it is stopped or dropped.
pub(super) struct ObjectWriter {
    stop: watch::Sender<()>,
    task: JoinHandle<Acknowledged>,
}

impl ObjectWriter {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let nodes = cluster.all().into_iter().map(|node| cluster.member(node).directory.clone());
        let (stop, stopped) = watch::channel(());
        Self { stop, task: tokio::spawn(write(nodes.collect(), stopped)) }
    }

    pub(super) async fn stop(self) -> Result<Acknowledged> {
        drop(self.stop);
        Ok(self.task.await?)
    }
}

async fn write(nodes: Vec<PathBuf>, stopped: watch::Receiver<()>) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    let interval = if is_simulated() { SIMULATED_INTERVAL } else { INTERVAL };
    for number in (0..).take_while(|_| stopped.has_changed().is_ok()) {
        let kind = [Kind::Tenant, Kind::ApiKey, Kind::Suppression][number / nodes.len() % 3];
        let name = match kind {
            Kind::Suppression => format!("o{number}@suppressed.example"),
            Kind::Tenant | Kind::ApiKey => format!("o{number}"),
        };
        tokio::time::sleep(interval).await;
        if create(&nodes[number % nodes.len()], kind, &name).await.is_err() {
            continue;
        }
        let mut states = vec![State::Active];
        if number % 2 == 1 {
            tokio::time::sleep(interval).await;
            if withdraw(&nodes[(number + 1) % nodes.len()], kind, &name).await.is_ok() {
                states.clear();
            }
            states.push(if kind == Kind::Suppression { State::Absent } else { State::Withdrawn });
        }
        acknowledged.0.insert((kind, name), states);
    }
    acknowledged
}

async fn create(node: &Path, kind: Kind, name: &str) -> Result<()> {
    let (node, name) = (Objects::connect(node, CALL_TIMEOUT).await?, name.to_owned());
    match kind {
        Kind::Tenant => drop(node.tenants().create(Tenant { name, ..Tenant::default() }).await?),
        Kind::ApiKey => {
            let request = CreateApiKeyRequest { name, ..CreateApiKeyRequest::default() };
            node.credentials().create_api_key(request).await?;
        }
        Kind::Suppression => {
            let entries = vec![Suppression { address: name, ..Suppression::default() }];
            node.suppressions().add(AddSuppressionsRequest { entries }).await?;
        }
    }
    Ok(())
}

async fn withdraw(node: &Path, kind: Kind, name: &str) -> Result<()> {
    let node = Objects::connect(node, CALL_TIMEOUT).await?;
    let named = NameRequest { name: name.to_owned(), expected_version: None };
    match kind {
        Kind::Tenant => drop(node.tenants().suspend(named).await?),
        Kind::ApiKey => drop(node.credentials().revoke_api_key(named).await?),
        Kind::Suppression => {
            let request =
                RemoveSuppressionsRequest { tenant: String::new(), addresses: vec![named.name] };
            node.suppressions().remove(request).await?;
        }
    }
    Ok(())
}

/// Reads the state of an object from the node's own replica.
async fn read(node: &Objects, kind: Kind, name: &str) -> Result<State, Status> {
    let name = name.to_owned();
    let is_withdrawn = match kind {
        Kind::Tenant => found(node.tenants().get(GetRequest { name }).await)?
            .and_then(|reply| Some(reply.tenant?.suspended)),
        Kind::ApiKey => found(node.credentials().get_api_key(GetRequest { name }).await)?
            .and_then(|reply| Some(reply.key?.revoked)),
        Kind::Suppression => {
            let request = CheckSuppressionRequest { tenant: String::new(), address: name };
            node.suppressions().check(request).await?.get_ref().entries.first().map(|_| false)
        }
    };
    Ok(match is_withdrawn {
        None => State::Absent,
        Some(false) => State::Active,
        Some(true) => State::Withdrawn,
    })
}

fn found<T>(result: Result<Response<T>, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        result => result.map(|reply| Some(reply.into_inner())),
    }
}

impl Acknowledged {
    /// Compares every running node with the acknowledged changes.
    pub(super) async fn check(&self, cluster: &Cluster) -> Result<Vec<Violation>> {
        ensure!(!self.0.is_empty(), "no change to an object was acknowledged");
        let mut violations = Vec::new();
        for number in cluster.all_running() {
            let node =
                Objects::connect(&cluster.member(number).directory, 10 * CALL_TIMEOUT).await?;
            // Once the node has acknowledged a change of its own, it has applied all earlier ones.
            let barrier =
                Suppression { address: "last@suppressed.example".into(), ..Suppression::default() };
            let request = AddSuppressionsRequest { entries: vec![barrier] };
            eventually("a last change", async || {
                node.suppressions().add(request.clone()).await.ok()
            })
            .await?;
            for ((kind, name), states) in &self.0 {
                let state = read(&node, *kind, name).await?;
                if !states.contains(&state) {
                    let what =
                        format!("node {number}: {kind:?} {name} is {state:?}, not {states:?}");
                    violations.push(Violation::new(Invariant::ChangesKept, what));
                }
            }
        }
        Ok(violations)
    }
}
