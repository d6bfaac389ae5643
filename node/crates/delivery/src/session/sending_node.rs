//! Tracks which node's DNS resolver and network are used to open a connection, and how far that
//! attempt has got.
//!
//! An attempt can go through another node if this node's resolver or network fails, but the session
//! itself always runs on the partition's leader. Without configured source addresses, the same node
//! makes the lookups and the connection. With them, the connection is made by the node that has the
//! address.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_message::RequireTls;
use tokio::sync::watch;
use tokio::time::timeout;

use super::context::SessionContext;
use crate::outcome::judge::NodeFault;
use crate::route::ResolverDown;
use crate::route::nodes::{Lookups, NodePath};
use crate::route::origin::Origin;
use crate::tls::policy_lookup::PolicyLookup;

/// How long a lookup or a connection attempt may be unanswered. TCP has sent three SYN segments by
/// then.
const PATIENCE: Duration = Duration::from_millis(3200);

/// What an attempt is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It waits for a lookup or for a TCP handshake.
    Unanswered,
    /// It waits for a limit or a token.
    Preparing,
    Connected,
    Failed,
}

pub(crate) struct SendingNode<'a> {
    pub(super) session: &'a SessionContext,
    me: NodeId,
    id: NodeId,
    /// `None` on this node.
    lookups: Option<Lookups>,
    /// The earlier failure whose nodes are used last.
    pub(super) avoided: Option<NodePath>,
    /// The hosts that each node has just tried, and must not try again.
    excluded: Vec<(NodeId, SocketAddr)>,
    /// The other node's name for EHLO, once its default address is used.
    pub(super) host_name: OnceLock<String>,
    /// The hosts of the route.
    pub(super) hosts: Mutex<Vec<SocketAddr>>,
    /// The latest connection attempt, and when it began.
    latest: Mutex<(NodePath, Instant)>,
    /// The failure of a host that has the highest precedence so far.
    pub(super) fault: Mutex<NodeFault>,
    pub(super) progress: watch::Sender<Progress>,
}

impl<'a> SendingNode<'a> {
    /// The best node that has not just failed, or else this one.
    pub(super) fn avoiding(session: &'a SessionContext, avoided: Option<NodePath>) -> Self {
        Self::of(session, session.sender_besides(avoided.map(|it| it.resolver).as_slice()), avoided)
    }

    fn of(session: &'a SessionContext, id: Option<NodeId>, avoided: Option<NodePath>) -> Self {
        let nodes = session.shared.routing.nodes();
        let me = nodes.map_or(NodeId(0), |nodes| nodes.me());
        let id = id.unwrap_or(me);
        Self {
            session,
            me,
            id,
            lookups: nodes.filter(|_| id != me).map(|nodes| nodes.lookups(id)),
            avoided,
            excluded: Vec::new(),
            host_name: OnceLock::new(),
            hosts: Mutex::default(),
            latest: Mutex::new((
                NodePath { resolver: id, node: id, source: None, host: None },
                monotonic(),
            )),
            fault: Mutex::new(NodeFault::NoReply),
            progress: watch::Sender::new(Progress::Unanswered),
        }
    }

    /// The node for a second attempt, if there is another.
    pub(super) fn next(&self) -> Option<Self> {
        let (path, mut excluded) = (self.path(), self.excluded.clone());
        if path.host.is_some() {
            excluded.extend(self.hosts.lock().iter().map(|host| (path.node, *host)));
        }
        // A refusal never leads to a third address.
        let is_silent = *self.fault.lock() == NodeFault::NoReply
            && !self.session.shared.backoff.has_disabled_sources();
        let earlier = self.avoided.filter(|_| is_silent).map_or(self.id, |it| it.resolver);
        let besides = |failed| self.session.sender_besides(&[self.id, failed]);
        let id = besides(earlier).or_else(|| besides(self.id))?;
        Some(Self { excluded, ..Self::of(self.session, Some(id), Some(path)) })
    }

    /// The node for a third attempt, if this one has reached no server and the `first` had no reply.
    pub(super) fn third(&self, first: &Self) -> Option<Self> {
        let is_on_neither = |source| {
            [first, self].iter().all(|it| self.session.nodes_besides(it.path().node).have(source))
        };
        let sources = self.session.sources();
        let has_address =
            sources.is_empty() || self.path().host.is_none() || sources.iter().any(is_on_neither);
        let is_unseen = *self.progress.borrow() == Progress::Unanswered
            && *first.fault.lock() == NodeFault::NoReply;
        self.next().filter(|third| has_address && is_unseen && third.id != first.id)
    }

    /// Resolves when the attempt has been unanswered for [`PATIENCE`], or with false if it has failed.
    pub(super) async fn is_overdue(&self) -> bool {
        let mut progress = self.progress.subscribe();
        loop {
            let now = *progress.borrow_and_update();
            if now == Progress::Failed {
                return false;
            }
            if timeout(PATIENCE, progress.changed()).await.is_err() && now == Progress::Unanswered {
                return true;
            }
        }
    }

    /// Records the failure of a host. Returns whether a first attempt has waited long on an open
    /// connection, as it might for each further host.
    pub(super) fn host_failed(&self, fault: Option<NodeFault>) -> bool {
        let mut highest = self.fault.lock();
        *highest = fault.map_or(*highest, |fault| fault.max(*highest));
        *highest == NodeFault::NoReply
            && self.avoided.is_none()
            && *self.progress.borrow() == Progress::Connected
            && self.latest.lock().1 + PATIENCE <= monotonic()
    }

    /// The path of the latest connection attempt.
    pub(super) fn path(&self) -> NodePath {
        self.latest.lock().0
    }

    pub(super) fn path_to(&self, origin: Origin<'_>, host: SocketAddr) -> NodePath {
        let node = origin.node.unwrap_or(self.me);
        NodePath { resolver: self.id, node, source: origin.address(), host: Some(host) }
    }

    pub(super) fn set_progress(&self, new: Progress) {
        self.progress.send_if_modified(|old| std::mem::replace(old, new) != new);
    }

    pub(super) fn connecting(&self, origin: Origin<'_>, host: SocketAddr) {
        *self.latest.lock() = (self.path_to(origin, host), monotonic());
        self.set_progress(Progress::Unanswered);
    }

    pub(super) fn policy_lookup(&self, require: RequireTls) -> PolicyLookup<'_> {
        PolicyLookup { remote: self.lookups.as_ref(), ..self.session.policy_lookup(require) }
    }

    /// Runs a lookup. `has_failed` says whether its result may be the resolver's fault.
    pub(super) async fn look_up<T>(
        &self,
        lookup: impl Future<Output = T>,
        has_failed: impl Fn(&T) -> bool,
    ) -> Result<T, ResolverDown> {
        self.set_progress(Progress::Unanswered);
        if self.lookups.is_none() {
            return self.session.shared.routing.look_up(lookup, has_failed).await;
        }
        let result = Box::pin(lookup).await;
        // A node that has stopped has observed nothing.
        if has_failed(&result) && self.default_origin(([0; 4], 0).into()).await.is_none() {
            return Err(ResolverDown);
        }
        Ok(result)
    }

    /// The origin of a connection without a configured source address. `None` if the node does not
    /// answer.
    pub(super) async fn default_origin(&self, to: SocketAddr) -> Option<Origin<'static>> {
        let shared = &self.session.shared;
        let Some(nodes) = shared.routing.nodes().filter(|_| self.id != self.me) else {
            return Some(Origin::SYSTEM);
        };
        let Some(source) = nodes.default_source(self.id, to).await else {
            shared.schedule.failed_nodes.put_unavailable(self.id, monotonic());
            return None;
        };
        self.host_name.get_or_init(|| source.host_name);
        Some(Origin { node: Some(self.id), default: source.address, ..Origin::SYSTEM })
    }

    /// Leaves out the nodes that have just tried `to`, and the avoided one if there are others.
    pub(super) fn narrow(&self, origins: &mut VecDeque<Origin<'_>>, to: SocketAddr) {
        let node_of = |origin: &Origin<'_>| origin.node.unwrap_or(self.me);
        origins.retain(|origin| !self.excluded.contains(&(node_of(origin), to)));
        let Some(avoided) = self.avoided.filter(|it| it.host.is_some()) else { return };
        let is_elsewhere = |origin: &Origin<'_>| node_of(origin) != avoided.node;
        if origins.iter().any(is_elsewhere) {
            origins.retain(is_elsewhere);
        }
    }
}
