//! The lease coordinator: divides the limits of one partition among the nodes while this node leads
//! that partition.
//!
//! It is a pure state machine that takes requests with their arrival time and returns responses.
//! Nothing is persisted: a new leader starts empty and learns the state from the nodes' requests.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_outbound::limits::LimitKey;

use super::entry::{Contact, DivisionContext, Entry};
use super::protocol::{
    ENTITLEMENT_RESERVED, INITIAL_GRACE, LEASE_RESERVED, LeaseRequest, LeaseResponse,
};

/// Maximum number of limits that are leased at a time. Further limits stay at their safe shares.
const ENTRIES_MAX: usize = 16_384;
/// Number of responses per node whose send time is remembered. Older ones are not needed, because a
/// node always acknowledges one of the most recent responses.
const ANSWERS_MAX: usize = 32;

/// The coordinator of a group in one term.
#[derive(Clone, Debug)]
pub struct Coordinator {
    epoch: u64,
    started: Instant,
    members: Vec<NodeId>,
    /// When the membership last changed.
    since: Instant,
    /// Earlier memberships, each with the time until which a node may still be using it.
    former: Vec<(Vec<NodeId>, Instant)>,
    contacts: BTreeMap<NodeId, Contact>,
    entries: BTreeMap<LimitKey, Entry>,
    serial: u64,
    /// When the learning phase ended.
    learnt_at: Option<Instant>,
    /// The nodes whose next request would let a stalled queue send.
    awaited: BTreeSet<NodeId>,
}

impl Coordinator {
    /// Creates a coordinator. `epoch` is the term in which this node leads the group. `former`
    /// lists earlier memberships, each with the time until which a node may still be using it.
    #[must_use]
    pub fn new(
        epoch: u64,
        members: &[NodeId],
        former: Vec<(Vec<NodeId>, Instant)>,
        now: Instant,
    ) -> Self {
        Self {
            epoch,
            started: now,
            members: members.to_vec(),
            since: now,
            former,
            contacts: BTreeMap::new(),
            entries: BTreeMap::new(),
            serial: 0,
            learnt_at: None,
            awaited: BTreeSet::new(),
        }
    }

    /// The Raft term for which this coordinator was created.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Handles a lease request that arrived at `now`. `members` is the membership as known on this
    /// node. Returns `None` if a later request from the same node has already arrived.
    pub fn ask(
        &mut self,
        request: &LeaseRequest,
        members: &[NodeId],
        now: Instant,
    ) -> Option<LeaseResponse> {
        self.update_members(members, now);
        let is_new = self.record_contact(request, now)?;
        let learning = self.is_learning(now);
        if !learning {
            self.learnt_at.get_or_insert(now.min(self.started + LEASE_RESERVED));
        }
        let mut awaited = BTreeSet::new();
        let mut entries = std::mem::take(&mut self.entries);
        let mut serial = self.serial;
        let context = self.context(learning, now);
        apply_items(&mut entries, request, is_new, &context);
        entries.retain(|_, entry| !entry.is_over(&context));
        let grant =
            |entry: &mut Entry| entry.grant(request.node, &context, &mut serial, &mut awaited);
        let grants = entries.values_mut().map(grant).collect();
        self.awaited = awaited;
        self.entries = entries;
        self.serial = serial;
        let settled = self.is_settled(request, learning, now);
        let right = if settled { Some(self.members.clone()) } else { request.right.clone() };
        // A later coordinator would not know that a former member's entitlement was renewed.
        let right = right.filter(|_| self.members.contains(&request.node));
        let contact = self.contacts.get_mut(&request.node)?;
        if right.is_some() {
            contact.entitlement.clone_from(&right);
        }
        contact.answered.push((request.number, now));
        if contact.answered.len() > ANSWERS_MAX {
            contact.answered.remove(0);
        }
        Some(LeaseResponse {
            number: request.number,
            epoch: self.epoch,
            learning,
            settled,
            right,
            grants,
        })
    }

    /// The nodes that should be prompted to send a request, as a result of the last call to
    /// [`Self::ask`]. A node is prompted at most once between two of its requests.
    pub(super) fn take_prompts(&mut self) -> Vec<NodeId> {
        let awaited = std::mem::take(&mut self.awaited);
        let is_due = |node: &NodeId| {
            let contact = self.contacts.get_mut(node);
            contact.is_some_and(|contact| !std::mem::replace(&mut contact.is_prompted, true))
        };
        awaited.into_iter().filter(is_due).collect()
    }

    fn context(&self, learning: bool, now: Instant) -> DivisionContext<'_> {
        let former = self.former.iter().flat_map(|(members, _)| members);
        let nodes = self.members.iter().chain(former).chain(self.contacts.keys());
        DivisionContext {
            epoch: self.epoch,
            now,
            started: self.started,
            learnt_at: self.learnt_at.unwrap_or(self.started + LEASE_RESERVED),
            learning,
            gathering: now < self.started + INITIAL_GRACE,
            members: &self.members,
            former: &self.former,
            contacts: &self.contacts,
            nodes: nodes.copied().collect(),
        }
    }

    /// Updates the membership and drops expired state.
    fn update_members(&mut self, members: &[NodeId], now: Instant) {
        if self.members != members {
            let old = std::mem::replace(&mut self.members, members.to_vec());
            self.former.push((old, now + ENTITLEMENT_RESERVED));
            self.since = now;
        }
        self.former.retain(|(_, until)| *until > now);
        let (members, former) = (&self.members, &self.former);
        self.contacts.retain(|node, contact| {
            let known = members.contains(node) || former.iter().any(|(m, _)| m.contains(node));
            known || contact.last + ENTITLEMENT_RESERVED > now
        });
    }

    /// Records the requesting node. Returns whether this is its first request, or `None` if the
    /// request is stale.
    fn record_contact(&mut self, request: &LeaseRequest, now: Instant) -> Option<bool> {
        let known = self.contacts.get(&request.node);
        let same = known.filter(|contact| contact.incarnation == request.incarnation);
        if same.is_some_and(|contact| contact.number >= request.number) {
            return None;
        }
        let is_new = known.is_none();
        let mut answered = same.map(|contact| contact.answered.clone()).unwrap_or_default();
        let mut heard_at = same.and_then(|contact| contact.acknowledged_at);
        if request.epoch == self.epoch {
            let heard = answered.iter().find(|(number, _)| *number == request.heard);
            heard_at = heard_at.max(heard.map(|(_, at)| *at));
            answered.retain(|(number, _)| *number > request.heard);
        }
        let contact = Contact {
            incarnation: request.incarnation,
            number: request.number,
            last: now,
            members: request.members.clone(),
            entitlement: request.right.clone(),
            answered,
            acknowledged_at: heard_at,
            is_prompted: false,
        };
        self.contacts.insert(request.node, contact);
        Some(is_new)
    }

    /// Whether the learning phase is still running. It ends when all leases of earlier coordinators
    /// have expired or all nodes have reported theirs.
    fn is_learning(&self, now: Instant) -> bool {
        let former = self.former.iter().flat_map(|(members, _)| members);
        let mut nodes = self.members.iter().chain(former);
        now < self.started + LEASE_RESERVED && !nodes.all(|node| self.contacts.contains_key(node))
    }

    /// Whether the requesting node may switch to the safe shares of the current membership. After a
    /// membership change, that is allowed only once no node can still be using more than its share
    /// under the new membership.
    fn is_settled(&self, request: &LeaseRequest, learning: bool, now: Instant) -> bool {
        let former = self.former.iter().flat_map(|(members, _)| members);
        let known = |node: &NodeId| match self.contacts.get(node) {
            Some(contact) => {
                contact.members == self.members || contact.last + ENTITLEMENT_RESERVED <= now
            }
            None => self.started.max(self.since) + ENTITLEMENT_RESERVED <= now,
        };
        !learning
            && now >= self.started + INITIAL_GRACE
            && self.members.contains(&request.node)
            && request.members == self.members
            && self.members.iter().chain(former).all(known)
    }
}

/// Applies each item of a request to the entry of its limit.
fn apply_items(
    entries: &mut BTreeMap<LimitKey, Entry>,
    request: &LeaseRequest,
    is_new: bool,
    context: &DivisionContext<'_>,
) {
    for item in &request.items {
        let key = &item.bound.key;
        if let Some(entry) = entries.get_mut(key) {
            entry.apply_report(request.node, item, context);
        } else if entries.len() < ENTRIES_MAX {
            let mut entry = Entry::new(&item.bound, context);
            for node in context.contacts.keys().filter(|node| !is_new || **node != request.node) {
                entry.first_contact(*node, context);
            }
            entry.apply_report(request.node, item, context);
            entries.insert(key.clone(), entry);
        }
    }
    for entry in entries.values_mut() {
        if !entry.take_listed() {
            entry.note_absent(request.node);
        }
        if is_new {
            entry.first_contact(request.node, context);
        }
    }
}
