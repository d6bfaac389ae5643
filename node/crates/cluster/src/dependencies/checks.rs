//! Tests a host, the resolver, a content filter or a queue's route both on this node and on
//! another, to find out whether a failure is this node's own.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_dns::DnsError;
use convoy_dns::evict::evict_domain;
use convoy_outbound::connection;
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_proto::machine::{CheckReply, CheckRequest, ResolverTarget, check_request};
use convoy_state::dependencies::{Target, Trouble};
use convoy_state::health::Job;
use futures_util::future::select_ok;
use rand::seq::SliceRandom as _;
use tokio::time::timeout;
use tonic::Status;

use super::state::{Diagnosis, Inner, Monitor};
use crate::egress::is_source_address;

/// The number of other nodes that are asked, one after the other, until one succeeds.
const WITNESSES_MAX: usize = 2;
/// The time for a call beyond that of its check.
const CALL_MARGIN: Duration = Duration::from_secs(1);
/// The number of recently reached hosts in a reply.
const REFERENCES_MAX: usize = 8;
/// How long the check of a host or of the resolver may take.
const CHECK_TIME: Duration = Duration::from_millis(2500);

/// How long a check may take.
const fn time_limit(target: &Target) -> Duration {
    match target {
        Target::Filter(_) => Duration::from_millis(1500),
        Target::Host(_) | Target::Resolver => CHECK_TIME,
        Target::Queue(_) => Duration::from_secs(5),
    }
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

impl Monitor {
    /// Answers the call `Check`.
    pub(crate) async fn answer(&self, request: CheckRequest) -> Result<CheckReply, Status> {
        let target = request.target.and_then(parse);
        let target = target.ok_or_else(|| Status::invalid_argument("the target is not valid"))?;
        let error = self.0.check(&target, monotonic()).await.err().unwrap_or_default();
        let references = self.0.references.lock().hosts().into_iter().take(REFERENCES_MAX);
        Ok(CheckReply { error, reached_hosts: references.map(|it| it.host.to_string()).collect() })
    }
}

impl Inner {
    /// Tries a target on this node. It also counts as working if it has worked for mail after
    /// `since`, because a busy server may leave the check waiting.
    pub(super) async fn check(&self, target: &Target, since: Instant) -> Result<(), String> {
        let has_worked = || self.has_worked(target, since);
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

    fn has_worked(&self, target: &Target, since: Instant) -> bool {
        match target {
            Target::Host(host) => {
                let hosts = self.references.lock().hosts();
                hosts.iter().any(|it| it.host == *host && it.at > Some(since))
            }
            Target::Filter(name) => self.filters.lock().get(name).is_some_and(|at| *at > since),
            Target::Resolver | Target::Queue(_) => false,
        }
    }

    /// Checks that a host greets this node. The default address replaces a `source` that is no
    /// longer configured, or that floats and may be on another node by now.
    pub(super) async fn greets(
        &self,
        host: SocketAddr,
        source: Option<IpAddr>,
        limit: Duration,
    ) -> Result<(), String> {
        let config = self.deps.config.load_full();
        let may_move = source.is_some_and(|it| config.floating.addresses.contains_key(&it));
        let stays = !may_move || self.is_alone();
        let source = source.filter(|it| stays && is_source_address(&config, *it));
        let result = timeout(limit, Box::pin(connection::check(host, source, limit))).await;
        result.unwrap_or_else(|_| Err("no answer".to_owned()))
    }

    /// Whether the name servers, and not the cache, yield the address of a mail server of `domain`.
    pub(super) async fn resolves(&self, domain: &str) -> bool {
        let resolver = &*self.deps.resolver;
        let looking = async {
            resolver.forget(domain);
            let hosts = match resolver.exchangers(domain.to_owned()).await {
                Err(DnsError::NoRecords) => vec![domain.to_owned()],
                found => found.unwrap_or_default(),
            };
            for host in hosts {
                resolver.forget(&host);
                if resolver.addresses(host).await.is_ok() {
                    return true;
                }
            }
            false
        };
        let resolves = timeout(CHECK_TIME * 2, looking).await.unwrap_or(false);
        if !resolves {
            // Mail must not meet a denial that this check has put into the cache.
            evict_domain(resolver, domain).await;
        }
        resolves
    }

    /// Looks up names that no cache has. A denial is an answer. The name below the last resolved
    /// domain serves a closed network, whose name servers do not know `com`.
    async fn check_resolver(&self) -> Result<(), String> {
        let resolved = self.resolved.lock().clone();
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
    async fn check_on(
        &self,
        node: NodeId,
        target: &Target,
        since: Instant,
    ) -> Option<Result<(), String>> {
        if node == self.deps.me {
            return Some(self.check(target, since).await);
        }
        let mut client = ProbeClient::new(self.deps.peers.channel(node).ok()?);
        let reply = timeout(time_limit(target) + CALL_MARGIN, client.check(request(target))).await;
        let error = reply.ok()?.ok()?.into_inner().error;
        Some(if error.is_empty() { Ok(()) } else { Err(error) })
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
    pub(super) async fn find_witness(&self, node: NodeId, target: &Target) -> Option<NodeId> {
        for other in self.witnesses(node) {
            if self.check_on(other, target, monotonic()).await == Some(Ok(())) {
                return Some(other);
            }
        }
        None
    }

    /// Compares the nodes. Returns `None` if nothing points to the node that has the trouble.
    pub(super) async fn examine(self: &Arc<Self>, trouble: Trouble) -> Option<Diagnosis> {
        let Trouble { target, was_connected, error, .. } = trouble;
        let (node, began) = (trouble.node.unwrap_or(self.deps.me), monotonic());
        // The trouble was with one name, message or connection, which may be the cause.
        let was_reset = was_connected && error.is_some();
        if was_reset || matches!(target, Target::Resolver | Target::Filter(_)) {
            self.check_on(node, &target, began).await?.err()?;
        }
        let Some(witness) = self.find_witness(node, &target).await else {
            if target == Target::Resolver {
                self.follow(target);
            }
            return None;
        };
        let Err(error) = self.check_on(node, &target, began).await? else {
            return Some(Diagnosis::Recovered);
        };
        // A greeting is no delivery, so a host blames no node here.
        if node == self.deps.me && !matches!(target, Target::Host(_)) {
            self.follow_own(&target, &error);
        }
        Some(Diagnosis::OwnFault(witness))
    }
}
