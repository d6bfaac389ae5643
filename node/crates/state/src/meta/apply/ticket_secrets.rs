//! Applying the rotation of the secrets for TLS session tickets.

use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{Cluster, TicketSecret};

/// The number of ticket secrets kept: the current one, and two for tickets that are still in use.
const TICKET_SECRETS: usize = 3;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::TICKETS, |_, value| {
        cluster.ticket_secrets.push(TicketSecret::read(&decode(value)?)?);
        Ok(())
    })
}

pub(super) fn add(
    cluster: &mut Cluster,
    row: &proto::TicketSecret,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let newest = cluster.ticket_secrets.last().map(|secret| secret.from.0);
    if row.secret.len() != 32 || newest.is_some_and(|newest| newest >= row.from) {
        return Ok(CommandResult::Refused);
    }
    changes.put(Table::State, &keys::ticket(row.from), &row.encode_to_vec());
    cluster.ticket_secrets.push(TicketSecret::read(row)?);
    while cluster.ticket_secrets.len() > TICKET_SECRETS {
        let oldest = cluster.ticket_secrets.remove(0);
        changes.delete(Table::State, &keys::ticket(oldest.from.0));
    }
    Ok(CommandResult::Done)
}
