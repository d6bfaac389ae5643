//! The state machine of the meta group, which holds the pause rules, the cluster metadata and the
//! assignments of floating addresses.
//!
//! Every change of the metadata passes through one dispatcher, which checks the cluster level and
//! calls the module of the change's subject. The metadata is held in memory, since a cluster has
//! few members.

mod acme;
mod breakers;
mod broken_tls;
mod ca_rotation;
pub mod configuration;
mod diversions;
pub(crate) mod erasure;
pub mod export;
mod floating;
mod join_tokens;
pub mod keys;
mod level;
mod machine;
mod members;
mod notifications;
mod objects;
mod operator_certs;
mod options;
mod pauses;
mod placement;
mod recipient_secrets;
mod restore;
mod rows;
mod shaping;
mod suppression;
mod suppression_count;
mod throttle;
mod ticket_secrets;
pub mod tls;
pub mod warm_up;
mod waves;
mod webhooks;

use convoy_base::id::NodeId;
use convoy_proto::objects::{Action, Tenant, TenantAction};
use convoy_proto::shaping::ScopedUpdates;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Kind;

use self::machine::EntryInfo;
pub use self::machine::{MetaMachine, MetaView};
use self::rows::{decode, number};
use super::actions;
use super::directory::Directory;
use super::model::Cluster;
use crate::format::Formats;
use crate::legacy::Feature;
use crate::machine::{
    Changes, CommandResult, CommittedEntry, LiveBodies, MachineError, StateMachine, View, no_bodies,
};

/// The feature without which a change is refused, as it is by versions that do not know its kind.
const fn required_feature(kind: &Kind) -> Option<Feature> {
    match kind {
        Kind::Found(_)
        | Kind::AddToken(_)
        | Kind::Admit(_)
        | Kind::Describe(_)
        | Kind::SetStanding(_)
        | Kind::Forget(_)
        | Kind::Place(_)
        | Kind::Reached(_)
        | Kind::Configure(_)
        | Kind::RaiseLevel(_)
        | Kind::NextAuthority(_)
        | Kind::SwitchAuthority(_)
        | Kind::ForgetAuthority(_)
        | Kind::AddPass(_)
        | Kind::RevokePasses(_)
        | Kind::AddTicketSecret(_)
        | Kind::BrokenTls(_)
        | Kind::StsPolicies(_)
        | Kind::TlsCounts(_)
        | Kind::ClaimReport(_)
        | Kind::EndReport(_)
        | Kind::Restrain(_)
        | Kind::ClaimWarmUp(_) => None,
        // The proposer checks `Feature::Restore`. Release 0.2.0 applies this change at every level,
        // so a refusal here would make replicas diverge.
        Kind::Restore(_) => None,
        Kind::SetReplicationFactor(_) => Some(Feature::Topology),
        Kind::AddRecipientSecret(_) => Some(Feature::RecipientTokens),
        Kind::SetAcme(_) => Some(Feature::Acme),
        Kind::Divert(_) => Some(Feature::PoolRouting),
        Kind::Shape(_) => Some(Feature::AdaptiveShaping),
        Kind::Objects(_) => Some(Feature::Objects),
        Kind::Suppress(_) => Some(Feature::Suppression),
        Kind::AddAction(_) => Some(Feature::ActionLog),
        Kind::AddPause(_) | Kind::EndPause(_) => Some(Feature::PauseNotes),
        Kind::TripBreaker(_) | Kind::AnnounceTrips(_) => Some(Feature::CircuitBreakers),
    }
}

impl MetaMachine {
    /// Applies a change, or refuses it if its kind is unknown, the cluster level is too low for it,
    /// or it is invalid in the current state.
    fn dispatch(
        &mut self,
        at: EntryInfo,
        change: proto::ClusterChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let Some(kind) = change.kind else { return Ok(CommandResult::Refused) };
        if required_feature(&kind).is_some_and(|it| !it.is_enabled_at(self.cluster.level)) {
            return Ok(CommandResult::Refused);
        }
        self.apply_change(at, kind, changes)
    }

    fn apply_change(
        &mut self,
        at: EntryInfo,
        kind: Kind,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let cluster = &mut self.cluster;
        let result = match kind {
            Kind::Found(found) => members::bootstrap(cluster, found, changes)?,
            Kind::AddToken(new) => join_tokens::add(cluster, at, &new, changes),
            Kind::Admit(admit) => members::admit(cluster, at, admit, changes),
            Kind::Describe(describe) => members::describe(cluster, describe, changes)?,
            Kind::SetStanding(set) => members::set_standing(cluster, set, changes),
            Kind::Forget(forget) => members::forget(cluster, NodeId(forget.node_id), changes),
            Kind::Place(place) => placement::place(cluster, place, changes),
            Kind::Reached(place) => placement::reached(cluster, place, changes),
            Kind::SetReplicationFactor(set) => placement::set_factor(cluster, set.voters, changes),
            Kind::Configure(new) => configuration::push(cluster, new, Vec::new(), changes)?,
            Kind::RaiseLevel(raise) => level::raise(cluster, self.formats, raise.level, changes)?,
            Kind::NextAuthority(next) => ca_rotation::announce(cluster, next, changes),
            Kind::SwitchAuthority(_) => ca_rotation::switch(cluster, at, changes),
            Kind::ForgetAuthority(_) => ca_rotation::drop_previous(cluster, changes),
            Kind::AddPass(cert) => operator_certs::add(cluster, at, cert, changes)?,
            Kind::RevokePasses(revoke) => operator_certs::revoke(cluster, at, &revoke, changes),
            Kind::AddTicketSecret(add) => {
                ticket_secrets::add(cluster, &add.secret.unwrap_or_default(), changes)?
            }
            Kind::AddRecipientSecret(secret) => recipient_secrets::add(cluster, &secret, changes),
            Kind::SetAcme(row) => acme::set(cluster, &row, changes),
            Kind::BrokenTls(broken) => broken_tls::apply(cluster, at, broken, changes)?,
            Kind::StsPolicies(policies) => tls::policies(cluster, at, policies, changes)?,
            Kind::TlsCounts(counts) => match tls::count(cluster, at, counts, changes)? {
                (result, true) => result,
                (result, false) => return Ok(result),
            },
            Kind::ClaimReport(claim) => tls::claim(cluster, at, &claim, changes)?,
            Kind::EndReport(end) => tls::end(cluster, at, &end, changes)?,
            Kind::Restrain(settings) => throttle::restrain(cluster, at, settings, changes)?,
            Kind::Divert(batch) => diversions::apply(cluster, at, batch, changes)?,
            Kind::Shape(updates) => {
                self.note_object_command(at, changes);
                shaping::apply(&mut self.cluster, at, updates, changes)?
            }
            Kind::Restore(part) => restore::apply(cluster, at, part, changes)?,
            // The remaining changes leave `Cluster::index` as it is. Their data is not part of the
            // published metadata, except that of the circuit breakers, which set `is_changed`.
            Kind::ClaimWarmUp(claim) => return warm_up::claim(at, &claim, changes),
            Kind::Objects(change) => return self.edit_objects(at, change, Vec::new(), changes),
            Kind::Suppress(change) => {
                self.note_object_command(at, changes);
                return suppression::apply(&self.cluster, at, change, changes);
            }
            Kind::AddAction(action) => {
                self.note_object_command(at, changes);
                let action = Action { at: at.proposed_at, ..action };
                return actions::append(action, changes).map(CommandResult::Number);
            }
            Kind::AddPause(pause) => return Ok(self.add_pause(at, pause, changes)),
            Kind::EndPause(pause) => return Ok(self.end_pause(at, pause, changes)),
            Kind::TripBreaker(trip) => return self.trip_breaker(at, trip, changes),
            Kind::AnnounceTrips(last) => return Ok(self.announce_trips(last, changes)),
        };
        // Publish the metadata even after a refused change, because applying it may have removed
        // expired join tokens.
        self.cluster.index = at.index;
        self.is_changed = true;
        Ok(result)
    }

    fn add_tenant_action(
        &mut self,
        at: EntryInfo,
        new: TenantAction,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::TenantActions.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        let action = Action { at: at.proposed_at, ..new.action.unwrap_or_default() };
        let tenant = self.cluster.directory.get::<Tenant>(&new.tenant);
        let is_suspended = tenant.is_some_and(|it| it.value.suspended);
        actions::append_for(&new.tenant, is_suspended, action, changes).map(CommandResult::Number)
    }

    fn shape_scoped(
        &mut self,
        at: EntryInfo,
        updates: ScopedUpdates,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::ScopedShaping.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        self.cluster.index = at.index;
        self.is_changed = true;
        shaping::apply_scoped(&mut self.cluster, at, updates, changes)
    }
}

impl StateMachine for MetaMachine {
    fn opened(&mut self, view: &dyn View) -> Result<(), MachineError> {
        self.switches = pauses::open(view)?;
        self.cluster = open_cluster(view, self.formats, self.cluster.directory.clone())?;
        self.objects_applied = number(view, keys::OBJECTS_APPLIED)?.unwrap_or(0);
        self.assignments = floating::open(view)?;
        self.is_changed = true;
        self.publish();
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        use proto::command::Kind;
        let read: proto::Entry = decode(&entry.payload)?;
        let at = EntryInfo { index: entry.index, proposed_at: read.proposed_at };
        let apply = |command: proto::Command| match command.kind {
            Some(Kind::SwitchChange(change)) => self.switch(at, change, changes),
            Some(Kind::Cluster(change)) => self.dispatch(at, change, changes),
            Some(Kind::AssignAddresses(batch)) => {
                floating::apply(&mut self.assignments, &self.cluster, at, batch, changes)
            }
            Some(Kind::HoldWarmUp(hold)) => warm_up::hold(self.cluster.level, at, hold, changes),
            Some(Kind::SetWarmUpDay(change)) => self.set_warm_up_day(at, &change, changes),
            Some(Kind::ShapeScoped(updates)) => self.shape_scoped(at, updates, changes),
            Some(Kind::ChangeOptions(change)) => self.change_options(at, change, changes),
            Some(Kind::SuppressAsTenant(change)) => self.suppress_as_tenant(at, change, changes),
            Some(Kind::EditSuppressions(edit)) => self.edit_suppressions(at, edit, changes),
            Some(Kind::ChangeWebhooks(change)) => Ok(self.change_webhooks(at, change, changes)),
            Some(Kind::ChangeNotifications(change)) => {
                Ok(self.change_notifications(at, change, changes))
            }
            Some(Kind::AddTenantAction(new)) => self.add_tenant_action(at, new, changes),
            Some(Kind::ConfigureInParts(command)) => self.configure_in_parts(at, command, changes),
            Some(Kind::PutWave(wave)) => self.put_wave(at, wave, changes),
            Some(Kind::Erase(command)) => self.erase(at, &command, changes),
            Some(_) | None => {
                Err(MachineError::Inconsistent(format!("entry {} is not for this group", at.index)))
            }
        };
        read.commands.into_iter().map(apply).collect()
    }

    fn written(&mut self) -> Result<(), MachineError> {
        self.publish();
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        no_bodies
    }
}

/// Loads the cluster metadata. Fails if the cluster uses a format that this version cannot read.
fn open_cluster(
    view: &dyn View,
    formats: Formats,
    directory: Directory,
) -> Result<Cluster, MachineError> {
    // Check the format first, because the other rows may be in that format too.
    let level = level::open(view, formats)?;
    let mut cluster = Cluster { level, directory, ..Cluster::default() };
    members::open(view, &mut cluster)?;
    join_tokens::open(view, &mut cluster)?;
    placement::open(view, &mut cluster)?;
    configuration::open(view, &mut cluster)?;
    ticket_secrets::open(view, &mut cluster)?;
    broken_tls::open(view, &mut cluster)?;
    operator_certs::open(view, &mut cluster)?;
    tls::open(view, &mut cluster)?;
    throttle::open(view, &mut cluster)?;
    diversions::open(view, &mut cluster)?;
    cluster.recipient_secrets = recipient_secrets::open(view)?;
    cluster.acme = acme::open(view)?;
    cluster.breakers = breakers::open(view)?;
    cluster.set_waves(waves::open(view)?);
    shaping::open(view, &mut cluster)?;
    objects::open(view, &cluster.directory)?;
    Ok(cluster)
}

#[cfg(test)]
mod tests;
