//! The counters per tenant of partitions on other nodes: exact reads for operators, and the copy
//! with which a node enforces limits for partitions of which it has no replica.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_message::Origin;
use convoy_message::address::Address;
use convoy_message::sender_domains::author_other_than;
use convoy_proto::machine::Cause;
use convoy_proto::objects::Tenant;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_proto::peer::{TenantCountersReply, TenantCountersRequest, TenantRows};
use convoy_state::api::{MESSAGE_BYTES, Peers};
use convoy_state::command::Draft;
use convoy_state::model::Submission;
use convoy_state::partition::tenants::Usage;
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tonic::Status;

use crate::forward::leader_cache::belongs;
use crate::queue::Queue;

/// After this time, the reads of the store count as stalled.
const TOKEN_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the changes of partitions without a local replica are fetched.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a leader may take to answer a poll, during which the other copies are not updated.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a leader may take to answer an operator's query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of rows after which a partition's changes continue in the next poll.
const PAGE_ROWS: usize = 4096;

/// For each leader, its partitions and the log index up to which their counters are known.
type Queries = BTreeMap<Option<NodeId>, BTreeMap<u32, u64>>;

impl Queue {
    /// Answers a request for those of its partitions that this node leads.
    pub(crate) fn answer_tenants(&self, request: &TenantCountersRequest) -> TenantCountersReply {
        let rows_of = |(&number, &after): (&u32, &u64)| {
            let group = GroupId(number);
            self.index.term(group)?;
            let view = self.index.tenants.view();
            let (rows, applied) = match &request.tenant {
                None => view.changes(group, after, PAGE_ROWS),
                Some(tenant) => {
                    let row = view.row(group, tenant).map(|row| (tenant.clone(), row.clone()));
                    (row.into_iter().collect(), view.applied(group))
                }
            };
            Some(TenantRows { group: number, applied, rows: rows.into_iter().collect() })
        };
        TenantCountersReply { partitions: request.after.iter().filter_map(rows_of).collect() }
    }

    /// Adds up a tenant's counters as the leaders of all partitions know it.
    pub(super) async fn count_tenant(&self, tenant: &str) -> Result<Usage, String> {
        let queries = self.tenant_queries(|_| true);
        let ask = |(leader, after): (&Option<NodeId>, &BTreeMap<u32, u64>)| {
            let after = after.clone().into_iter().collect();
            let request = TenantCountersRequest { after, tenant: Some(tenant.to_owned()) };
            let leader = *leader;
            async move {
                match leader? {
                    node if node == self.node => Some(self.answer_tenants(&request)),
                    node => query(&*self.peers, node, request, QUERY_TIMEOUT).await.ok(),
                }
            }
        };
        let replies = join_all(queries.iter().map(ask)).await;
        let counted: Vec<TenantRows> =
            replies.into_iter().flatten().flat_map(|reply| reply.partitions).collect();
        let mut wanted = queries.values().flat_map(BTreeMap::keys);
        if let Some(group) = wanted.find(|group| !counted.iter().any(|one| one.group == **group)) {
            return Err(format!("partition {} has no leader that answers", GroupId(*group)));
        }
        let (mut usage, now) = (Usage::default(), Timestamp::now());
        let created_at = self.tenant_created_at(tenant);
        for row in counted.iter().filter_map(|one| one.rows.get(tenant)) {
            usage.add_since(row, created_at, now);
        }
        Ok(usage)
    }

    /// Adds the creation time of the tenant of `mail` to the command that submits it.
    pub(crate) fn with_tenant(&self, draft: Draft, mail: &Submission) -> Draft {
        let tenant = mail.envelope.tenant.as_deref();
        match tenant {
            Some(tenant) => draft.with_tenant_created_at(self.tenant_created_at(tenant)),
            None => draft,
        }
    }

    /// Sets the fields of an envelope that the table of outcomes needs. Imported mail loses those
    /// of its former cluster.
    pub(super) fn label(&self, Submission { envelope, body, .. }: &mut Submission) {
        (envelope.from_domain, envelope.tenant_created_ms) = (String::new(), 0);
        if envelope.origin == Origin::Internal {
            envelope.is_imported = false;
            return;
        }
        let sender = envelope.sender.address().map_or("", Address::domain);
        envelope.from_domain = author_other_than(sender, body).unwrap_or_default();
        if let Some(tenant) = &envelope.tenant {
            envelope.tenant_created_ms = self.tenant_created_at(tenant);
        }
    }

    pub(super) fn tenant_created_at(&self, tenant: &str) -> u64 {
        let directory = self.meta.cluster.borrow().directory.clone();
        directory.tenant_created_at(tenant)
    }

    /// Whether a replica on this node would treat a submission with this id as a repetition.
    ///
    /// A node whose disk hangs cannot tell, but must still pass its clients' mail on. The leader
    /// detects a repetition in any case.
    pub(super) async fn knows(&self, id: MessageId) -> bool {
        let groups = self.uncertain.group_of(id).into_iter().chain(self.home_of(id));
        for group in groups {
            if self.health.judgement(self.node).has(self.node, Cause::StalledDisk) {
                return false;
            }
            let read = self.read(group, move |state| state.has_token(id));
            if tokio::time::timeout(TOKEN_READ_TIMEOUT, read).await == Ok(true) {
                return true;
            }
        }
        false
    }

    fn tenant_queries(&self, is_wanted: impl Fn(GroupId) -> bool) -> Queries {
        let mut queries = Queries::new();
        for &group in self.groups.keys().filter(|group| group.is_partition()) {
            if is_wanted(group) {
                let applied = self.index.tenants.view().applied(group);
                queries.entry(self.leader_of(group)).or_default().insert(group.0, applied);
            }
        }
        queries
    }

    /// The partitions whose counters must be fetched. There are none while no tenant exists.
    fn tenant_polls(&self) -> Queries {
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        if cluster.directory.count::<Tenant>() == 0 {
            return Queries::new();
        }
        self.tenant_queries(|group| !belongs(&cluster, group, self.node))
    }
}

async fn query(
    peers: &dyn Peers,
    node: NodeId,
    request: TenantCountersRequest,
    timeout: Duration,
) -> Result<TenantCountersReply, Status> {
    let channel = peers.channel(node).map_err(Status::unavailable)?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
    let reply =
        tokio::time::timeout(peers.call_timeout(timeout), client.tenant_counters(request)).await;
    Ok(reply.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}

/// Spawns the task that fetches changed counters until the queue is dropped.
pub(crate) fn spawn(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(follow(Arc::downgrade(queue)))
}

async fn follow(queue: Weak<Queue>) {
    loop {
        let Some(strong) = queue.upgrade() else { return };
        let (polls, peers) = (strong.tenant_polls(), strong.peers());
        let index = Arc::clone(&strong.index.tenants);
        drop(strong);
        let (peers, index) = (&*peers, &index);
        let poll = |(leader, after): (Option<NodeId>, BTreeMap<u32, u64>)| async move {
            let request =
                TenantCountersRequest { after: after.into_iter().collect(), tenant: None };
            // After a failure, the next poll asks for the same changes.
            let reply = query(peers, leader?, request, POLL_TIMEOUT).await.ok()?;
            for TenantRows { group, applied, rows } in reply.partitions {
                index.merge(GroupId(group), applied, rows);
            }
            Some(())
        };
        join_all(polls.into_iter().map(poll)).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
