//! Backup export: converts the rows of the meta group into the content of a backup.
//!
//! Members, placements, join tokens, the CA, the session ticket secrets, the state of ACME, the
//! assignments of floating addresses, the waves of refusals and the action log are left out: they
//! describe one cluster, and a new cluster has its own. The entries of the suppression lists are in
//! another table, and are read in pages.

use convoy_proto::backup::Backup;
use convoy_proto::shaping::{Scope, ScopedController};
use convoy_proto::storage as proto;

use super::rows::decode;
use super::{keys, shaping, suppression, webhooks};
use crate::machine::{MachineError, Row};
use crate::meta::model::BadRow;

/// Builds a backup from all rows of the state, given in key order.
pub fn export(state: Vec<Row>) -> Result<Backup, MachineError> {
    let mut backup = Backup::default();
    for row in state {
        let value = &row.value[..];
        match &row.key[..] {
            keys::SWITCHES => {
                let switches: proto::Switches = decode(value)?;
                backup.paused_queues = switches.paused_queues;
                backup.paused_jobs = switches.paused_jobs;
                backup.pause_notes = switches.notes;
            }
            keys::IDENTITY => backup.cluster_id = decode::<proto::ClusterIdentity>(value)?.id,
            keys::REPLICATION_FACTOR => {
                let voters = value.try_into().map_err(|_| BadRow("the replication factor"))?;
                backup.replication_factor = u64::from_be_bytes(voters);
            }
            keys::RECIPIENT_SECRETS => {
                backup.recipient_secrets = value.chunks(32).map(|it| it.to_vec().into()).collect();
            }
            key if key.starts_with(keys::VERSIONS) => backup.configurations.push(decode(value)?),
            key if key.starts_with(keys::MANIFESTS) => {
                backup.configuration_manifests.push(decode(value)?);
            }
            key if key.starts_with(keys::PARTS) => {
                backup.configuration_parts.push(row.value.into())
            }
            key if key.starts_with(keys::THROTTLES) => backup.restraints.push(decode(value)?),
            key if key.starts_with(keys::WARM_UPS) => backup.warm_ups.push(decode(value)?),
            key if key.starts_with(keys::STS) => backup.sts_policies.push(decode(value)?),
            key if key.starts_with(keys::BROKEN) => backup.broken_tls.push(decode(value)?),
            key if key.starts_with(keys::TLS_DAYS) => backup.tls_days.push(decode(value)?),
            key if key.starts_with(keys::OPERATOR_CERTS) => backup.operators.push(decode(value)?),
            key if key.starts_with(keys::OBJECTS) => backup.objects.push(decode(value)?),
            key if key.starts_with(webhooks::PREFIX) => {
                backup.webhooks.push(webhooks::export(value)?);
            }
            key if key.starts_with(keys::OPTIONS) => backup.options.push(decode(value)?),
            key if key.starts_with(shaping::PREFIX) => backup.controllers.push(decode(value)?),
            key if key.starts_with(shaping::SCOPED_PREFIX) => {
                let row: ScopedController = decode(value)?;
                // The suspects of a block are found again from its next refusals.
                if row.scope() != Scope::Suspects {
                    backup.scoped_controllers.push(row);
                }
            }
            key if key.starts_with(suppression::LISTS) => {
                backup.suppression_lists.push(suppression::list_name(value)?);
            }
            _ => {}
        }
    }
    Ok(backup)
}
