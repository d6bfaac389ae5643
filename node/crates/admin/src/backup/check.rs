//! Validation of a backup's content before any of it is proposed.
//!
//! A committed row that the state machine cannot read stops every node, and a checksum only shows
//! that a file is unchanged, not that a node wrote it.

use convoy_base::DAYS_MAX;
use convoy_proto::backup::Backup;
use convoy_proto::storage as proto;
use convoy_state::meta::model::throttle::read as read_word;
use convoy_state::meta::model::{BrokenHost, OperatorCertRecord, ReplicationFactor};
use convoy_state::meta::queue_pattern::QueuePattern;
use prost::Message;

use super::history::Parts;
use super::{controllers, objects, webhooks};

/// The largest single item: a configuration of 2 MiB in one row, with its names and its comment.
pub(super) const ITEM_BYTES: usize = (2 << 20) + (64 << 10);
/// The largest pause with its note. All of them are stored in one row.
const PAUSE_BYTES: usize = 2048;

/// Validates a backup; the error describes the first defect found.
pub(super) fn check(backup: &Backup) -> Result<(), String> {
    let voters = backup.replication_factor;
    if voters != 0 && ReplicationFactor::new(voters).is_none() {
        return Err(format!("a replication factor of {voters} is not supported"));
    }
    let is_pattern = |pattern: &str| QueuePattern::parse(pattern).is_ok();
    each("part of a configuration", &backup.configuration_parts, |_| true)?;
    let parts = Parts::of(backup);
    each("configuration", &backup.configurations, |row| {
        (1..u64::from(u32::MAX)).contains(&row.version) && parts.bundle(row).is_some()
    })?;
    each("paused queue", &backup.paused_queues, |pattern| is_pattern(pattern))?;
    each("paused job", &backup.paused_jobs, |_| true)?;
    each("note of a pause", &backup.pause_notes, |pause| pause.encoded_len() <= PAUSE_BYTES)?;
    each("token secret", &backup.recipient_secrets, |secret| secret.len() == 32)?;
    each("tenant, user or key", &backup.objects, objects::is_valid)?;
    each("set of options", &backup.options, |row| !row.name.is_empty() && !row.is_default())?;
    each("webhook", &backup.webhooks, webhooks::is_valid)?;
    each("back-off or source setting", &backup.restraints, |row| {
        is_pattern(&row.queues) && read_word(row.clone()).is_ok()
    })?;
    each("warm-up count", &backup.warm_ups, is_warm_up)?;
    each("MTA-STS policy", &backup.sts_policies, |_| true)?;
    each("host with broken TLS", &backup.broken_tls, |row| BrokenHost::read(row.clone()).is_ok())?;
    each("TLS report", &backup.tls_days, |_| true)?;
    each("controller of an address", &backup.controllers, controllers::is_valid)?;
    each("controller", &backup.scoped_controllers, controllers::is_valid_scoped)?;
    each("operator", &backup.operators, |row| {
        !row.serial.is_empty() && OperatorCertRecord::read(row.clone()).is_ok()
    })
}

fn is_warm_up(row: &proto::WarmUp) -> bool {
    (1..=DAYS_MAX).contains(&row.schedule.len()) && row.first_day <= row.day
}

fn each<M: Message>(what: &str, items: &[M], is_valid: impl Fn(&M) -> bool) -> Result<(), String> {
    for (number, item) in (1..).zip(items) {
        if item.encoded_len() > ITEM_BYTES {
            return Err(format!("{what} {number} is larger than {ITEM_BYTES} bytes"));
        }
        if !is_valid(item) {
            return Err(format!("{what} {number} is malformed"));
        }
    }
    Ok(())
}
