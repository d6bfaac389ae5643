//! Applying the steps of a CA rotation: announce the next CA, switch to it, and drop the previous
//! one.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use crate::machine::{Changes, CommandResult, Table};
use crate::meta::model::{Cluster, Identity, InactiveCa};

pub(super) fn announce(
    cluster: &mut Cluster,
    next: proto::OtherAuthority,
    changes: &mut dyn Changes,
) -> CommandResult {
    let next = InactiveCa::from(next);
    match cluster.identity.clone() {
        Some(identity) if identity.other.is_none() && next.key_pem.is_some() => {
            put_identity(cluster, Identity { other: Some(next), ..identity }, changes)
        }
        Some(_) | None => CommandResult::Refused,
    }
}

pub(super) fn switch(
    cluster: &mut Cluster,
    at: EntryInfo,
    changes: &mut dyn Changes,
) -> CommandResult {
    let identity = cluster.identity.clone();
    let identity = identity.filter(|_| cluster.may_switch_authority());
    let Some(Identity { id, authority_certificate_pem, founded_at, other, .. }) = identity else {
        return CommandResult::Refused;
    };
    let Some(InactiveCa { certificate_pem, key_pem: Some(key_pem), bridge_pem, .. }) = other else {
        return CommandResult::Refused;
    };
    let former = InactiveCa {
        certificate_pem: authority_certificate_pem,
        key_pem: None,
        bridge_pem,
        since: Timestamp(at.proposed_at),
    };
    let identity = Identity {
        id,
        authority_certificate_pem: certificate_pem,
        authority_key_pem: key_pem,
        founded_at,
        other: Some(former),
    };
    put_identity(cluster, identity, changes)
}

pub(super) fn drop_previous(cluster: &mut Cluster, changes: &mut dyn Changes) -> CommandResult {
    let all_have_new_ones = cluster.distrustful().next().is_none();
    let is_former = |other: &InactiveCa| other.key_pem.is_none();
    match cluster.identity.clone() {
        Some(identity) if all_have_new_ones && identity.other.as_ref().is_some_and(is_former) => {
            put_identity(cluster, Identity { other: None, ..identity }, changes)
        }
        Some(_) | None => CommandResult::Refused,
    }
}

fn put_identity(
    cluster: &mut Cluster,
    identity: Identity,
    changes: &mut dyn Changes,
) -> CommandResult {
    let row = proto::ClusterIdentity::from(&identity);
    changes.put(Table::State, keys::IDENTITY, &row.encode_to_vec());
    cluster.identity = Some(identity);
    CommandResult::Done
}
