//! Tries a target on this node, asks another node to try it, and compares the two.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_delivery::route::connection;
use convoy_dns::DnsError;
use convoy_schema::machine::probe_client::ProbeClient;
use convoy_schema::machine::{CheckReply, CheckRequest, ResolverTarget, check_request};
use convoy_state::dependencies::{Target, Trouble};
use convoy_state::health::Job;
use futures_util::future::select_ok;
use rand::seq::SliceRandom as _;
use tokio::time::timeout;
use tonic::Status;

use super::follow::Evidence;
use super::{Inner, Monitor};

/// The number of other nodes that are asked, one after the other, until one succeeds.
const WITNESSES_MAX: usize = 2;
/// The time for a call beyond that of its check.
const CALL_MARGIN: Duration = Duration::from_secs(1);
/// The number of recently reached hosts in a reply.
const REFERENCES_MAX: usize = 8;

/// How long a check may take.
const fn time_limit(target: &Target) -> Duration {
    Duration::from_millis(match target {
        Target::Filter(_) => 1500,
        Target::Host(_) | Target::Resolver => 2500,
        Target::Queue(_) => 5000,
    })
}

fn request(target: &Target) -> CheckRequest {
    let target = Some(match target {
        Target::Host(host) => check_request::Target::Host(host.to_string()),
        Target::Resolver => check_request::Target::Resolver(ResolverTarget {}),
        Target::Filter(name) => check_request::Target::Filter(name.clone()),
        Target::Queue(queue) => check_request::Target::Queue(queue.to_string()),
    });
    CheckRequest { target, ..CheckRequest::default() }
}

fn parse(target: check_request::Target) -> Option<Target> {
    Some(match target {
        check_request::Target::Host(host) => Target::Host(host.parse().ok()?),
        check_request::Target::Resolver(_) => Target::Resolver,
        check_request::Target::Filter(name) => Target::Filter(name),
        check_request::Target::Queue(queue) => Target::Queue(queue.parse().ok()?),
    })
}

/// A node on which a target works.
pub(super) struct Witness {
    pub(super) node: NodeId,
    /// The hosts that it has recently reached.
    pub(super) references: Vec<SocketAddr>,
}

impl Monitor {
    /// Answers the call `Check`.
    pub(crate) async fn answer(&self, request: CheckRequest) -> Result<CheckReply, Status> {
        let target = request.target.and_then(parse);
        let target = target.ok_or_else(|| Status::invalid_argument("the target is not valid"))?;
        let error = self.0.check(&target, monotonic()).await.err().unwrap_or_default();
        if request.works_elsewhere && !error.is_empty() {
            let is_floating = request.is_from_floating_address;
            self.0.follow(Evidence { target, is_floating, is_own: true });
        }
        let references = self.0.results.lock().references().into_iter().take(REFERENCES_MAX);
        Ok(CheckReply { error, reached_hosts: references.map(|host| host.to_string()).collect() })
    }
}

impl Inner {
    /// Tries a target on this node. It also counts as working if it has worked for mail after
    /// `since`, because a busy server may leave the check waiting.
    pub(super) async fn check(&self, target: &Target, since: Instant) -> Result<(), String> {
        let has_worked = || self.results.lock().has_worked(target, since);
        if has_worked() {
            return Ok(());
        }
        let components = || self.components.get().ok_or("the node is starting");
        let checking = async {
            match target {
                Target::Host(host) => connection::check(*host, None, time_limit(target)).await,
                Target::Resolver => self.check_resolver().await,
                Target::Filter(name) => components()?.check_filter(name.clone()).await,
                Target::Queue(queue) => components()?.check_queue(queue.clone()).await,
            }
        };
        let result = timeout(time_limit(target), Box::pin(checking)).await;
        let result = result.unwrap_or_else(|_| Err("no answer".to_owned()));
        if has_worked() { Ok(()) } else { result }
    }

    /// Looks up names that no cache has. A denial is an answer. The name below the last resolved
    /// domain serves a closed network, whose name servers do not know `com`.
    async fn check_resolver(&self) -> Result<(), String> {
        let resolved = self.results.lock().resolved.clone();
        let look_up = |zone: String| {
            let name = format!("convoy-check-{:016x}.{zone}", rand::random::<u64>());
            Box::pin(async move {
                let error = self.deps.resolver.texts(name).await.err();
                error.and_then(DnsError::temporary).map_or(Ok(()), Err)
            })
        };
        select_ok(resolved.into_iter().chain(["com".to_owned()]).map(look_up)).await.map(drop)
    }

    /// The result of a check on `node`; `None` if the node gives none.
    async fn ask(
        &self,
        node: NodeId,
        target: &Target,
        request: CheckRequest,
    ) -> Option<CheckReply> {
        let mut client = ProbeClient::new(self.deps.peers.channel(node).ok()?);
        let reply = timeout(time_limit(target) + CALL_MARGIN, client.check(request)).await;
        Some(reply.ok()?.ok()?.into_inner())
    }

    /// The nodes that can be compared with `node`, the fittest first.
    pub(super) fn witnesses(&self, node: NodeId) -> Vec<NodeId> {
        let judgement = self.deps.health.judgement(self.deps.me);
        let others = judgement.running().iter().copied();
        let mut others: Vec<_> =
            others.filter(|it| *it != node && judgement.reaches(*it)).collect();
        others.shuffle(&mut rand::rng());
        others.sort_by_cached_key(|other| {
            let jobs = [Job::Accept, Job::Send { is_ipv6: false }, Job::Send { is_ipv6: true }];
            let hindrances = jobs.into_iter().filter_map(|job| judgement.hindrance(*other, job));
            (judgement.fitness(*other, GroupId::partition(0)), hindrances.count())
        });
        others.truncate(WITNESSES_MAX);
        others
    }

    /// Finds a node besides `node` on which `target` works now.
    pub(super) async fn find_witness(&self, node: NodeId, target: &Target) -> Option<Witness> {
        self.first_witness(self.witnesses(node), target).await
    }

    /// The first of `nodes` on which `target` works now.
    pub(super) async fn first_witness(
        &self,
        nodes: Vec<NodeId>,
        target: &Target,
    ) -> Option<Witness> {
        for node in nodes {
            if node == self.deps.me {
                if self.check(target, monotonic()).await.is_ok() {
                    return Some(Witness { node, references: Vec::new() });
                }
            } else if let Some(reply) = self.ask(node, target, request(target)).await
                && reply.error.is_empty()
            {
                let references = reply.reached_hosts.iter().filter_map(|host| host.parse().ok());
                return Some(Witness { node, references: references.collect() });
            }
        }
        None
    }

    /// Compares the nodes. Returns the witness if the trouble is the fault of the node that has it.
    pub(super) async fn examine(self: &Arc<Self>, trouble: Trouble) -> Option<NodeId> {
        let Trouble { target, is_floating, was_connected, error, .. } = trouble;
        let (node, began) = (trouble.node.unwrap_or(self.deps.me), monotonic());
        // The trouble was with one name, message or connection, which may be the cause.
        let was_reset = was_connected && error.is_some();
        if was_reset && node != self.deps.me {
            self.ask(node, &target, request(&target)).await.filter(|it| !it.error.is_empty())?;
        } else if was_reset || matches!(target, Target::Resolver | Target::Filter(_)) {
            self.check(&target, began).await.err()?;
        }
        let Some(witness) = self.find_witness(node, &target).await else {
            if target == Target::Resolver {
                self.follow(Evidence { target, is_floating, is_own: false });
            }
            return None;
        };
        if node == self.deps.me {
            let error = self.check(&target, began).await.err()?;
            let evidence = Evidence { target, is_floating, is_own: true };
            self.follow_from(evidence, &error);
        } else {
            let (works_elsewhere, is_from_floating_address) = (true, is_floating);
            let asked =
                CheckRequest { works_elsewhere, is_from_floating_address, ..request(&target) };
            self.ask(node, &target, asked).await.filter(|reply| !reply.error.is_empty())?;
        }
        Some(witness.node)
    }
}
