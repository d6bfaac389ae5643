//! The webhooks in the directory, with the positions and statuses that the collector has reported.

use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use convoy_base::clock::Timestamp;
use convoy_proto::webhooks::webhook_change::Edit;
use convoy_proto::webhooks::{StoredWebhook, Webhook, WebhookStatus};

use super::directory::{Directory, Webhooks};

/// The most webhooks of one tenant, and the most global ones.
pub const MAX_PER_TENANT: usize = 20;

/// `TENANT/NAME`. Neither name can contain a slash.
#[must_use]
pub fn key(tenant: &str, name: &str) -> String {
    format!("{tenant}/{name}")
}

/// The part of a stored webhook that the API shows.
#[must_use]
pub fn value(stored: &StoredWebhook) -> &Webhook {
    static EMPTY: LazyLock<Webhook> = LazyLock::new(Webhook::default);
    stored.webhook.as_ref().unwrap_or(&EMPTY)
}

/// The time of the oldest event that is skipped or in the backlog.
#[must_use]
pub fn waits_since(status: &WebhookStatus) -> Option<Timestamp> {
    let skipped = status.skipped_events.first().map(|event| event.at);
    skipped.or((status.waiting > 0).then_some(status.waiting_since)).map(Timestamp)
}

/// The [`key`] of a stored webhook.
#[must_use]
pub fn key_of(stored: &StoredWebhook) -> String {
    key(&value(stored).tenant, &value(stored).name)
}

/// The version of a stored webhook.
#[must_use]
pub fn version(stored: &StoredWebhook) -> u64 {
    value(stored).revision.unwrap_or_default().version
}

/// An edit that stores a webhook. It must have `expected_version`, or not exist if that is 0.
#[must_use]
pub const fn put(stored: StoredWebhook, expected_version: u64) -> Edit {
    Edit { stored: Some(stored), expected_version, delete: false }
}

/// The webhooks whose keys follow `after`, optionally only those of one tenant.
pub(crate) fn range<'a>(
    all: &'a Webhooks,
    tenant: Option<&str>,
    after: &str,
) -> impl Iterator<Item = (&'a String, &'a Arc<StoredWebhook>)> + use<'a> {
    let prefix = tenant.map(|tenant| key(tenant, "")).unwrap_or_default();
    let from = Bound::Excluded(after.max(prefix.as_str()).to_owned());
    all.range((from, Bound::Unbounded)).take_while(move |(key, _)| key.starts_with(&prefix))
}

impl Directory {
    /// A tenant's webhook. The empty tenant name selects a global one.
    #[must_use]
    pub fn webhook(&self, tenant: &str, name: &str) -> Option<Arc<StoredWebhook>> {
        self.contents().read().webhooks.get(&key(tenant, name)).cloned()
    }

    /// Up to `limit` webhooks whose keys follow `after`, optionally only those of one tenant.
    #[must_use]
    pub fn webhooks(
        &self,
        tenant: Option<&str>,
        after: &str,
        limit: usize,
    ) -> Vec<Arc<StoredWebhook>> {
        let contents = self.contents().read();
        let found = range(&contents.webhooks, tenant, after).take(limit);
        found.map(|(_, stored)| Arc::clone(stored)).collect()
    }

    /// All webhooks.
    #[must_use]
    pub fn all_webhooks(&self) -> Vec<Arc<StoredWebhook>> {
        self.webhooks(None, "", usize::MAX)
    }
}
