//! Stores webhooks and their progress, and keeps the directory in line with their rows.

use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::objects::{Revision, Tenant};
use convoy_proto::webhooks::webhook_change::{Edit, Progress};
use convoy_proto::webhooks::{StoredWebhook, Webhook, WebhookChange};
use prost::Message as _;

use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::directory::{Contents, Webhooks};
use crate::meta::webhooks::{MAX_PER_TENANT, key, key_of, range, value, version};

/// The key prefix of webhooks.
pub(super) const PREFIX: &[u8] = b"webhooks/";

fn row_key(key: &str) -> Vec<u8> {
    [PREFIX, key.as_bytes()].concat()
}

/// Loads the webhooks from the state.
pub(super) fn open(view: &dyn View) -> Result<Webhooks, MachineError> {
    let mut all = Webhooks::new();
    for_each_row(view, PREFIX, |_, row| {
        let stored: StoredWebhook = decode(row)?;
        all.insert(key_of(&stored), Arc::new(stored));
        Ok(())
    })?;
    Ok(all)
}

/// A row as an item of a backup. Its progress refers to the history, which a backup lacks.
pub(super) fn export(row: &[u8]) -> Result<StoredWebhook, MachineError> {
    let StoredWebhook { webhook, secrets, .. } = decode(row)?;
    let webhook = webhook.map(|webhook| Webhook { status: None, ..webhook });
    Ok(StoredWebhook { webhook, secrets, ..StoredWebhook::default() })
}

impl MetaMachine {
    /// Applies a command. The result is the number of edits that were valid.
    pub(super) fn change_webhooks(
        &mut self,
        at: EntryInfo,
        change: WebhookChange,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        if !Feature::Webhooks.is_enabled_at(self.cluster.level) {
            return CommandResult::Refused;
        }
        // Progress is frequent, and must not wake the watchers of the directory.
        if change.progress.is_empty() || !change.edits.is_empty() {
            self.note_object_command(at, changes);
        }
        let mut contents = self.cluster.directory.contents().write();
        for progress in change.progress {
            record(&mut contents.webhooks, progress, changes);
        }
        let mut applied = 0;
        for one in change.edits {
            applied += u64::from(edit(&mut contents, at, one, changes));
        }
        CommandResult::Number(applied)
    }
}

/// Applies an edit, and returns whether it was valid.
fn edit(contents: &mut Contents, at: EntryInfo, edit: Edit, changes: &mut dyn Changes) -> bool {
    let Some(new) = edit.stored else { return false };
    let key = key_of(&new);
    let old = contents.webhooks.get(&key).cloned();
    // Commands in one log entry get the same version, so only the first may change a webhook.
    let current = old.as_deref().map_or(0, version);
    if current != edit.expected_version || current == at.index {
        return false;
    }
    if edit.delete {
        changes.delete(Table::State, &row_key(&key));
        return contents.webhooks.remove(&key).is_some();
    }
    if old.is_none() && !may_add(contents, value(&new)) {
        return false;
    }
    store(&mut contents.webhooks, successor(old.as_deref(), new, at), changes);
    true
}

fn may_add(contents: &Contents, new: &Webhook) -> bool {
    let tenant = new.tenant.as_str();
    !new.name.is_empty()
        && (tenant.is_empty() || contents.get::<Tenant>(tenant).is_some())
        && range(&contents.webhooks, Some(tenant), "").count() < MAX_PER_TENANT
}

/// The settings of `new` with the identity and progress of `old`.
fn successor(old: Option<&StoredWebhook>, new: StoredWebhook, at: EntryInfo) -> StoredWebhook {
    let created_at = old.and_then(|old| value(old).revision).map(|old| old.created_at);
    let revision = Revision {
        version: at.index,
        created_at: created_at.unwrap_or(at.proposed_at),
        updated_at: at.proposed_at,
    };
    let status = old.and_then(|old| value(old).status.clone());
    StoredWebhook {
        webhook: new.webhook.map(|new| Webhook { revision: Some(revision), status, ..new }),
        // A copy, so that the directory does not keep the whole log entry in memory.
        secrets: Bytes::copy_from_slice(&new.secrets),
        id: old.map_or(at.index, |old| old.id),
        position: old.map(|old| old.position.clone()).unwrap_or_default(),
        sealed_url: None,
    }
}

/// Stores a webhook's progress, unless the webhook has been deleted since.
fn record(all: &mut Webhooks, progress: Progress, changes: &mut dyn Changes) {
    let found = all.get(&key(&progress.tenant, &progress.name));
    let Some(old) = found.filter(|old| old.id == progress.id) else { return };
    let webhook = Some(Webhook { status: progress.status, ..value(old).clone() });
    let (secrets, position) = (old.secrets.clone(), progress.position);
    let stored = StoredWebhook { webhook, secrets, id: progress.id, position, sealed_url: None };
    store(all, stored, changes);
}

fn store(all: &mut Webhooks, stored: StoredWebhook, changes: &mut dyn Changes) {
    let key = key_of(&stored);
    changes.put(Table::State, &row_key(&key), &stored.encode_to_vec());
    all.insert(key, Arc::new(stored));
}

/// Deletes all webhooks of a tenant.
pub(super) fn delete_all(all: &mut Webhooks, tenant: &str, changes: &mut dyn Changes) {
    let keys: Vec<String> = range(all, Some(tenant), "").map(|(key, _)| key.clone()).collect();
    for key in keys {
        changes.delete(Table::State, &row_key(&key));
        all.remove(&key);
    }
}
