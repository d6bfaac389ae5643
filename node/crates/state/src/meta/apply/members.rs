//! Applying changes to the cluster metadata: membership, placement, configuration and secrets.
//!
//! The whole state is held in memory, since a cluster has few members. The exception is the text of
//! inactive configuration versions, which is kept only in rows.

use std::net::SocketAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::objects::{Action, ObjectChange, SuppressionChange};
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{
    Admit, BrokenTls, Configure, Describe, Found, Kind, SetStanding,
};
use prost::Message;

use super as apply;
use super::{decode, keys, operator_certs, restore, throttle, tls, warm_up};
use super::{objects, suppression};
use crate::format::Formats;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::actions;
use crate::meta::directory::Directory;
use crate::meta::model::{
    BadRow, BrokenHost, Cluster, Configuration, Identity, JoinTokenInfo, Member, MemberLifecycle,
    Placement, TicketSecret, standing,
};

/// The maximum number of configuration versions kept.
pub const MAX_CONFIG_VERSIONS: usize = 50;
/// The maximum number of unused join tokens.
const MAX_JOIN_TOKENS: usize = 256;
/// The maximum number of hosts recorded as having broken TLS.
const MAX_BROKEN_HOSTS: usize = 4096;
/// The number of ticket secrets kept: the current one, and two for tickets that are still in use.
const TICKET_SECRETS: usize = 3;
/// The name that error messages use for the cluster's data when this version cannot read the
/// cluster format version.
const CLUSTER_DATA: &str = "the cluster's data";

impl From<BadRow> for MachineError {
    fn from(error: BadRow) -> Self {
        Self::Inconsistent(error.to_string())
    }
}

/// The log index and proposal time of the entry that contains a change.
#[derive(Clone, Copy)]
pub(super) struct EntryInfo {
    pub index: u64,
    pub proposed_at: u64,
}

/// The cluster metadata, and whether it has changed since it was last published.
pub(super) struct ClusterState {
    formats: Formats,
    pub(super) cluster: Cluster,
    pub(super) changed: bool,
    /// The log index of the last command for objects or suppression lists.
    pub(super) objects_applied: u64,
}

/// Calls `take` for each row whose key begins with `prefix`.
pub(super) fn for_each_row(
    view: &dyn View,
    prefix: &[u8],
    mut take: impl FnMut(&[u8], &[u8]) -> Result<(), MachineError>,
) -> Result<(), MachineError> {
    let mut end = prefix.to_vec();
    // Every prefix ends in a slash, so incrementing its last byte gives an end key beyond all node
    // ids, group ids, hashes and addresses that can follow it.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    for row in view.scan(Table::State, prefix, &end, usize::MAX)? {
        take(&row.key, &row.value)?;
    }
    Ok(())
}

pub(super) fn number(view: &dyn View, key: &[u8]) -> Result<Option<u64>, MachineError> {
    let Some(row) = view.get(Table::State, key)? else { return Ok(None) };
    let bytes = row.as_slice().try_into().map_err(|_| BadRow("a number"))?;
    Ok(Some(u64::from_be_bytes(bytes)))
}

impl ClusterState {
    /// Creates empty cluster metadata.
    pub(super) fn new(formats: Formats) -> Self {
        Self { formats, cluster: Cluster::default(), changed: false, objects_applied: 0 }
    }

    /// Loads the cluster metadata. Fails if the cluster uses a format that this version cannot
    /// read.
    pub(super) fn open(
        view: &dyn View,
        formats: Formats,
        directory: Directory,
    ) -> Result<Self, MachineError> {
        let mut cluster = Cluster { directory, ..Cluster::default() };
        // Check the format first, because the other rows may be in that format too.
        let level = number(view, keys::LEVEL)?.unwrap_or(1);
        cluster.level = u32::try_from(level).map_err(|_| BadRow("the level"))?;
        formats.check(cluster.level, || CLUSTER_DATA.to_owned())?;
        if let Some(row) = view.get(Table::State, keys::IDENTITY)? {
            cluster.identity = Some(Identity::from(decode::<proto::ClusterIdentity>(&row)?));
        }
        for_each_row(view, keys::MEMBERS, |_, value| {
            let row: proto::Member = decode(value)?;
            cluster.members.insert(NodeId(row.node_id), Member::read(row)?);
            Ok(())
        })?;
        for_each_row(view, keys::TOKENS, |key, value| {
            let hash = keys::hash_of(key).ok_or(BadRow("a token"))?;
            let row: proto::JoinToken = decode(value)?;
            cluster.tokens.insert(hash, token(&row));
            Ok(())
        })?;
        for_each_row(view, keys::PLACEMENTS, |key, value| {
            let group = keys::group_of(key).ok_or(BadRow("a placement"))?;
            let row: proto::Placement = decode(value)?;
            cluster.placement.insert(group, row.into());
            Ok(())
        })?;
        for_each_row(view, keys::VERSIONS, |_, value| {
            let configuration = Configuration::from(decode::<proto::Configuration>(value)?);
            cluster.history.push(configuration.note());
            cluster.configuration = Some(configuration);
            Ok(())
        })?;
        for_each_row(view, keys::TICKETS, |_, value| {
            cluster.ticket_secrets.push(TicketSecret::read(&decode(value)?)?);
            Ok(())
        })?;
        for_each_row(view, keys::BROKEN, |_, value| {
            let host = BrokenHost::read(decode(value)?)?;
            cluster.broken_tls.insert((host.host, host.verifies), host);
            Ok(())
        })?;
        for_each_row(view, keys::OPERATOR_CERTS, |_, value| {
            let (serial, pass) = operator_certs::read(decode(value)?)?;
            cluster.passes.insert(serial, pass);
            Ok(())
        })?;
        tls::open(view, &mut cluster)?;
        throttle::open(view, &mut cluster)?;
        super::diversions::open(view, &mut cluster)?;
        cluster.recipient_secrets = super::recipient_secrets::open(view)?;
        cluster.acme = super::acme::open(view)?;
        cluster.breakers = super::breakers::open(view)?;
        apply::open(view, &mut cluster)?;
        super::shaping::open(view, &mut cluster)?;
        cluster.next_node = number(view, keys::NEXT_NODE)?.unwrap_or(0);
        objects::open(view, &cluster.directory)?;
        let objects_applied = number(view, keys::OBJECTS_APPLIED)?.unwrap_or(0);
        Ok(Self { formats, cluster, changed: true, objects_applied })
    }

    /// Returns the cluster metadata if it has changed since the last call.
    pub(super) fn take_changed(&mut self) -> Option<Cluster> {
        std::mem::take(&mut self.changed).then(|| self.cluster.clone())
    }

    /// Applies a change, or refuses it if it is invalid in the current state.
    pub(super) fn apply(
        &mut self,
        at: EntryInfo,
        change: proto::ClusterChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let Some(kind) = change.kind else { return Ok(CommandResult::Refused) };
        let answer = match kind {
            Kind::Found(found) => self.bootstrap(found, changes)?,
            Kind::AddToken(new) => self.add_token(at, &new, changes),
            Kind::Admit(admit) => self.admit(at, admit, changes),
            Kind::Describe(describe) => self.describe(describe, changes)?,
            Kind::SetStanding(set) => self.set_standing(set, changes),
            Kind::Forget(forget) => self.forget(NodeId(forget.node_id), changes),
            Kind::Place(place) => {
                let placement = place.placement.unwrap_or_default().into();
                self.place(GroupId(place.group), placement, changes)
            }
            Kind::Reached(place) => {
                let placement = place.placement.unwrap_or_default().into();
                self.reached(GroupId(place.group), &placement, changes)
            }
            Kind::Configure(configure) => self.configure(configure, changes),
            Kind::AddTicketSecret(add) => {
                self.add_ticket_secret(&add.secret.unwrap_or_default(), changes)?
            }
            Kind::AddRecipientSecret(secret) => {
                super::recipient_secrets::add(&mut self.cluster, &secret, changes)
            }
            Kind::SetAcme(row) => super::acme::set(&mut self.cluster, &row, changes),
            Kind::BrokenTls(broken) => self.broken_tls(at, broken, changes)?,
            Kind::RaiseLevel(raise) => self.raise_level(raise.level, changes)?,
            Kind::SetReplicationFactor(set) => {
                apply::set_factor(&mut self.cluster, set.voters, changes)
            }
            Kind::NextAuthority(next) => self.next_authority(next, changes),
            Kind::SwitchAuthority(_) => self.switch_authority(at, changes),
            Kind::ForgetAuthority(_) => self.forget_authority(changes),
            Kind::AddPass(pass) => self.add_pass(at, pass, changes)?,
            Kind::RevokePasses(revoke) => self.revoke_passes(at, &revoke, changes),
            Kind::StsPolicies(policies) => tls::policies(&mut self.cluster, at, policies, changes)?,
            Kind::TlsCounts(counts) => {
                let (answer, shown) = tls::count(&mut self.cluster, at, counts, changes)?;
                if !shown {
                    return Ok(answer);
                }
                answer
            }
            Kind::ClaimReport(claim) => tls::claim(&mut self.cluster, at, &claim, changes)?,
            Kind::EndReport(end) => tls::end(&mut self.cluster, at, &end, changes)?,
            Kind::Restrain(said) => throttle::restrain(&mut self.cluster, at, said, changes)?,
            Kind::Divert(batch) => super::diversions::apply(&mut self.cluster, at, batch, changes)?,
            Kind::Shape(updates) if self.admit_object_command(at, changes) => {
                super::shaping::apply(&mut self.cluster, at, updates, changes)?
            }
            Kind::Shape(_) => CommandResult::Refused,
            Kind::Restore(part) => restore::apply(&mut self.cluster, at, part, changes)?,
            // Warm-up counters are not part of the published metadata, so watchers are not
            // notified.
            Kind::ClaimWarmUp(claim) => return warm_up::claim(at, &claim, changes),
            // The same holds for objects and suppression lists.
            Kind::Objects(change) => return self.objects(at, change, changes),
            Kind::Suppress(change) => return self.suppress(at, change, changes),
            Kind::AddAction(action) => return self.add_action(at, action, changes),
            // In format 2, the caller applies these to the pause rules.
            Kind::AddPause(_)
            | Kind::EndPause(_)
            | Kind::TripBreaker(_)
            | Kind::AnnounceTrips(_) => return Ok(CommandResult::Refused),
        };
        // Publish the metadata even after a refused change, because applying it may have removed
        // expired join tokens.
        self.cluster.index = at.index;
        self.changed = true;
        Ok(answer)
    }

    fn objects(
        &mut self,
        at: EntryInfo,
        change: ObjectChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !self.admit_object_command(at, changes) {
            return Ok(CommandResult::Refused);
        }
        objects::apply(&self.cluster.directory, at, change, changes)
    }

    fn suppress(
        &mut self,
        at: EntryInfo,
        change: SuppressionChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !self.admit_object_command(at, changes) {
            return Ok(CommandResult::Refused);
        }
        suppression::apply(&self.cluster.directory, at, change, changes)
    }

    fn add_action(
        &mut self,
        at: EntryInfo,
        action: Action,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !self.admit_object_command(at, changes) {
            return Ok(CommandResult::Refused);
        }
        actions::append(Action { at: at.proposed_at, ..action }, changes).map(CommandResult::Number)
    }

    /// Records the index of a command for objects, suppression lists or the action log. Returns
    /// false in format 1, where such a command is refused, as by versions that do not know it.
    fn admit_object_command(&mut self, at: EntryInfo, changes: &mut dyn Changes) -> bool {
        if !self.cluster.supports_objects() {
            return false;
        }
        self.objects_applied = at.index;
        changes.put(Table::State, keys::OBJECTS_APPLIED, &at.index.to_be_bytes());
        true
    }

    fn bootstrap(
        &mut self,
        found: Found,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let (Some(identity), Some(member)) = (found.identity, found.member) else {
            return Ok(CommandResult::Refused);
        };
        if self.cluster.identity.is_some() {
            return Ok(CommandResult::Refused);
        }
        changes.put(Table::State, keys::IDENTITY, &identity.encode_to_vec());
        self.cluster.identity = Some(identity.into());
        let node = NodeId(member.node_id);
        self.set_next_node(node.0 + 1, changes);
        let member = Member::read(member)?;
        self.put_member(node, member, changes);
        Ok(CommandResult::Number(node.0))
    }

    fn set_next_node(&mut self, next: u64, changes: &mut dyn Changes) {
        self.cluster.next_node = next;
        changes.put(Table::State, keys::NEXT_NODE, &next.to_be_bytes());
    }

    fn put_member(&mut self, node: NodeId, member: Member, changes: &mut dyn Changes) {
        changes.put(Table::State, &keys::member(node), &member.row(node).encode_to_vec());
        self.cluster.members.insert(node, member);
    }

    fn add_token(
        &mut self,
        at: EntryInfo,
        new: &proto::cluster_change::AddToken,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let Ok(hash) = <[u8; 32]>::try_from(new.hash.as_ref()) else {
            return CommandResult::Refused;
        };
        let now = Timestamp(at.proposed_at);
        self.expire_tokens(now, changes);
        let replaced = NodeId(new.replaces);
        let unknown = new.replaces != 0 && !self.cluster.members.contains_key(&replaced);
        let full = self.cluster.tokens.len() >= MAX_JOIN_TOKENS;
        if self.cluster.identity.is_none() || unknown || full || new.expires_at <= now.0 {
            return CommandResult::Refused;
        }
        let row = proto::JoinToken {
            hash: new.hash.clone(),
            expires_at: new.expires_at,
            replaces: new.replaces,
        };
        changes.put(Table::State, &keys::token(&hash), &row.encode_to_vec());
        self.cluster.tokens.insert(hash, token(&row));
        CommandResult::Done
    }

    fn expire_tokens(&mut self, now: Timestamp, changes: &mut dyn Changes) {
        self.cluster.tokens.retain(|hash, token| {
            let good = token.expires_at > now;
            if !good {
                changes.delete(Table::State, &keys::token(hash));
            }
            good
        });
    }

    fn admit(&mut self, at: EntryInfo, admit: Admit, changes: &mut dyn Changes) -> CommandResult {
        let Ok(hash) = <[u8; 32]>::try_from(admit.token_hash.as_ref()) else {
            return CommandResult::Refused;
        };
        self.expire_tokens(Timestamp(at.proposed_at), changes);
        let claim = <[u8; 32]>::try_from(admit.claim.as_ref()).ok();
        let mut members = self.cluster.members.iter();
        if let Some((node, _)) = members.find(|(_, m)| claim.is_some() && m.claim == claim) {
            return CommandResult::Number(node.0);
        }
        let Some(token) = self.cluster.tokens.remove(&hash) else { return CommandResult::Refused };
        changes.delete(Table::State, &keys::token(&hash));
        // A node that cannot read the cluster's current format could not follow the log.
        if admit.level < self.cluster.level {
            return CommandResult::Refused;
        }
        let node = NodeId(self.cluster.next_node);
        self.set_next_node(node.0 + 1, changes);
        let member = Member {
            address: admit.address,
            name: admit.name,
            level: admit.level,
            version: admit.version,
            admitted_at: Timestamp(at.proposed_at),
            replaces: token.replaces,
            claim,
            zone: self.cluster.storable_zone(Some(admit.zone)),
            ..Member::default()
        };
        self.put_member(node, member, changes);
        CommandResult::Number(node.0)
    }

    fn describe(
        &mut self,
        describe: Describe,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let node = NodeId(describe.node_id);
        let Some(known) = self.cluster.members.get(&node) else {
            return Ok(CommandResult::Refused);
        };
        // A member without an address would be unreachable, and no node could even notify it of the
        // problem.
        if describe.address.is_empty() {
            return Ok(CommandResult::Refused);
        }
        let updated = Member::read(proto::Member {
            address: describe.address,
            name: describe.name,
            level: describe.level,
            version: describe.version,
            egress_addresses: describe.egress_addresses,
            configuration_refused: describe.configuration_refused,
            configuration_version: describe.configuration_version,
            leaving: describe.leaving,
            trust: describe.trust,
            disk_full: describe.disk_full,
            zone: self.cluster.storable_zone(Some(describe.zone)).unwrap_or_default(),
            ..known.row(node)
        })?;
        self.put_member(node, updated, changes);
        Ok(CommandResult::Done)
    }

    fn set_standing(&mut self, set: SetStanding, changes: &mut dyn Changes) -> CommandResult {
        let node = NodeId(set.node_id);
        let (Some(new), Some(known)) = (standing(set.standing), self.cluster.members.get(&node))
        else {
            return CommandResult::Refused;
        };
        // A removal cannot be undone once replicas are moving away. The exception is a sole
        // surviving node, which holds all replicas.
        let leaves =
            known.standing == MemberLifecycle::Removing && !self.cluster.has_all_alone(node);
        if leaves && new != MemberLifecycle::Removing {
            return CommandResult::Refused;
        }
        // At least one member must remain to take over the replicas.
        let others = self.cluster.members.iter();
        let mut staying =
            others.filter(|(id, m)| **id != node && m.standing != MemberLifecycle::Removing);
        if new == MemberLifecycle::Removing && staying.next().is_none() {
            return CommandResult::Refused;
        }
        let member = Member { standing: new, ..known.clone() };
        self.put_member(node, member, changes);
        CommandResult::Done
    }

    fn forget(&mut self, node: NodeId, changes: &mut dyn Changes) -> CommandResult {
        if !self.cluster.may_forget(node) {
            return CommandResult::Refused;
        }
        changes.delete(Table::State, &keys::member(node));
        self.cluster.members.remove(&node);
        CommandResult::Done
    }

    fn place(
        &mut self,
        group: GroupId,
        placement: Placement,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let known = |node: &NodeId| self.cluster.members.contains_key(node);
        let mut all = placement.voters.iter().chain(&placement.learners);
        if placement.voters.is_empty() || !all.all(known) {
            return CommandResult::Refused;
        }
        // If only the preferred leader changes, no replica has to move, so `reached` stays true.
        let set = |p: &Placement| (sorted(&p.voters), sorted(&p.learners));
        let known = self.cluster.placement.get(&group);
        let reached = known.is_some_and(|known| known.reached && set(known) == set(&placement));
        self.put_placement(group, Placement { reached, ..placement }, changes);
        CommandResult::Done
    }

    fn reached(
        &mut self,
        group: GroupId,
        placement: &Placement,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        match self.cluster.placement.get(&group) {
            Some(known) if known.is_same(placement) => {
                let reached = Placement { reached: true, ..known.clone() };
                self.put_placement(group, reached, changes);
                CommandResult::Done
            }
            Some(_) | None => CommandResult::Refused,
        }
    }

    fn put_placement(&mut self, group: GroupId, placement: Placement, changes: &mut dyn Changes) {
        let row = proto::Placement::from(&placement);
        changes.put(Table::State, &keys::place(group), &row.encode_to_vec());
        self.cluster.placement.insert(group, placement);
    }

    fn configure(&mut self, configure: Configure, changes: &mut dyn Changes) -> CommandResult {
        let active = self.cluster.configuration.as_ref().map_or(0, |c| c.version);
        let Some(row) = configure.configuration else { return CommandResult::Refused };
        if configure.expected_version != active || row.files.is_empty() {
            return CommandResult::Refused;
        }
        let row = proto::Configuration { version: active + 1, ..row };
        changes.put(Table::State, &keys::version_row(row.version), &row.encode_to_vec());
        let version = row.version;
        let configuration = Configuration::from(row);
        self.cluster.history.push(configuration.note());
        self.cluster.configuration = Some(configuration);
        while self.cluster.history.len() > MAX_CONFIG_VERSIONS {
            let oldest = self.cluster.history.remove(0);
            changes.delete(Table::State, &keys::version_row(oldest.version));
        }
        CommandResult::Number(version)
    }

    fn add_ticket_secret(
        &mut self,
        row: &proto::TicketSecret,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let newest = self.cluster.ticket_secrets.last().map(|secret| secret.from.0);
        if row.secret.len() != 32 || newest.is_some_and(|newest| newest >= row.from) {
            return Ok(CommandResult::Refused);
        }
        changes.put(Table::State, &keys::ticket(row.from), &row.encode_to_vec());
        self.cluster.ticket_secrets.push(TicketSecret::read(row)?);
        while self.cluster.ticket_secrets.len() > TICKET_SECRETS {
            let oldest = self.cluster.ticket_secrets.remove(0);
            changes.delete(Table::State, &keys::ticket(oldest.from.0));
        }
        Ok(CommandResult::Done)
    }

    fn broken_tls(
        &mut self,
        at: EntryInfo,
        broken: BrokenTls,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let known = &mut self.cluster.broken_tls;
        let before = known.len();
        if !broken.forget.is_empty() {
            known.retain(|(address, verifies), host| {
                let stays = !host.is_meant_by(&broken.forget);
                if !stays {
                    changes.delete(Table::State, &keys::broken(*address, *verifies));
                }
                stays
            });
            return Ok(CommandResult::Changed((before - known.len()) as u64));
        }
        known.retain(|(address, verifies), host| {
            let stays = host.until.0 > at.proposed_at;
            if !stays {
                changes.delete(Table::State, &keys::broken(*address, *verifies));
            }
            stays
        });
        for row in broken.hosts {
            let host = BrokenHost::read(row.clone())?;
            let key: (SocketAddr, bool) = (host.host, host.verifies);
            if known.len() < MAX_BROKEN_HOSTS || known.contains_key(&key) {
                changes.put(Table::State, &keys::broken(key.0, key.1), &row.encode_to_vec());
                known.insert(key, host);
            }
        }
        Ok(CommandResult::Done)
    }

    /// Raises the cluster format version. A member that has meanwhile been downgraded to an older
    /// binary stops here with an error.
    fn raise_level(
        &mut self,
        level: u32,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let all_read_it = self.cluster.members.values().all(|member| member.level >= level);
        if level <= self.cluster.level.max(1) || !all_read_it {
            return Ok(CommandResult::Refused);
        }
        self.formats.check(level, || CLUSTER_DATA.to_owned())?;
        changes.put(Table::State, keys::LEVEL, &u64::from(level).to_be_bytes());
        self.cluster.level = level;
        Ok(CommandResult::Done)
    }
}

fn sorted(nodes: &[NodeId]) -> Vec<NodeId> {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    sorted
}

fn token(row: &proto::JoinToken) -> JoinTokenInfo {
    JoinTokenInfo {
        expires_at: Timestamp(row.expires_at),
        replaces: (row.replaces != 0).then_some(NodeId(row.replaces)),
    }
}
