//! Webhooks in a backup: their validation, the sealing of their URLs, which may contain tokens, and
//! which of them a restore has to store.
//!
//! A webhook that the cluster has is not changed, because its endpoint expects its current secret.

use std::collections::BTreeSet;

use convoy_proto::backup::Backup;
use convoy_proto::webhooks::webhook_change::Edit;
use convoy_proto::webhooks::{SealedUrl, StoredWebhook, Webhook};
use convoy_secret::seal::{Owner, SealError, SealingKeys};
use convoy_state::meta::webhooks::{key_of, put, value};
use prost::Message as _;

use crate::objects::names;
use crate::webhooks::settings;

/// More than a webhook with the longest URL and credentials needs.
const MAX_BYTES: usize = 8 << 10;

/// The settings of a webhook with a sealed URL are checked when that is opened.
pub(super) fn is_valid(stored: &StoredWebhook) -> bool {
    let checked = match stored.sealed_url {
        Some(_) => names::check("webhook", &value(stored).name).is_ok(),
        None => settings::check(value(stored)).is_ok(),
    };
    checked && stored.encoded_len() <= MAX_BYTES
}

/// The name that a sealed URL is bound to. It differs from that of every other secret.
fn owner_name(webhook: &Webhook) -> String {
    format!("URL of webhook {}", webhook.name)
}

/// Seals all URLs, if there is a sealing key.
pub(super) fn seal_urls(backup: &mut Backup, keys: &SealingKeys) -> Result<(), SealError> {
    if keys.ids().next().is_none() {
        return Ok(());
    }
    for stored in &mut backup.webhooks {
        let Some(webhook) = &mut stored.webhook else { continue };
        let (plain, name) = (std::mem::take(&mut webhook.url), owner_name(webhook));
        let owner = Owner { tenant: &webhook.tenant, name: &name };
        let (sealed_with, url) = keys.seal(owner, plain.as_bytes())?;
        stored.sealed_url = Some(SealedUrl { sealed_with, url: url.into() });
    }
    Ok(())
}

/// Opens the sealed URLs. Returns a warning for each one that stays sealed.
pub(super) fn open_urls(backup: &mut Backup, keys: &SealingKeys) -> Vec<String> {
    let mut warnings = Vec::new();
    for stored in &mut backup.webhooks {
        let Some(sealed) = &stored.sealed_url else { continue };
        match opened(value(stored), sealed, keys) {
            Ok(webhook) => (stored.webhook, stored.sealed_url) = (Some(webhook), None),
            Err(error) => {
                let name = key_of(stored);
                warnings.push(format!("the URL of the webhook {name:?} cannot be opened: {error}"));
            }
        }
    }
    warnings
}

fn opened(webhook: &Webhook, sealed: &SealedUrl, keys: &SealingKeys) -> Result<Webhook, SealError> {
    let name = owner_name(webhook);
    let owner = Owner { tenant: &webhook.tenant, name: &name };
    let plain = keys.open(&sealed.sealed_with, owner, &sealed.url)?;
    let url = String::from_utf8_lossy(plain.as_slice()).into_owned();
    let webhook = Webhook { url, ..webhook.clone() };
    settings::check(&webhook).map_err(|_| SealError::Damaged)?;
    Ok(webhook)
}

/// The number of missing webhooks, and the edits that create those whose URL is not sealed.
pub(super) fn edits(saved: &Backup, current: &Backup) -> (usize, Vec<Edit>) {
    let existing: BTreeSet<String> = current.webhooks.iter().map(key_of).collect();
    let missing = saved.webhooks.iter().filter(|stored| !existing.contains(&key_of(stored)));
    let usable = missing.clone().filter(|stored| stored.sealed_url.is_none());
    (missing.count(), usable.map(|stored| put(stored.clone(), 0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_sealed_in_a_backup_and_restored_only_with_its_key() {
        let (keys, none) = (SealingKeys::parse(&[b'1'; 64]).unwrap(), SealingKeys::default());
        let webhook = Some(Webhook {
            name: "events".into(),
            url: "https://a.example/in?token=hunter2".into(),
            format: "convoy".into(),
            ..Webhook::default()
        });
        let webhooks = vec![StoredWebhook { webhook, ..StoredWebhook::default() }];
        let plain = Backup { webhooks, ..Backup::default() };
        let mut saved = plain.clone();
        seal_urls(&mut saved, &none).unwrap();
        assert_eq!(saved, plain);

        seal_urls(&mut saved, &keys).unwrap();
        assert!(!saved.encode_to_vec().windows(7).any(|part| part == b"hunter2"));
        assert!(is_valid(&saved.webhooks[0]));
        assert!(open_urls(&mut saved, &none)[0].ends_with("sealing-key-file is not set"));
        assert_eq!(edits(&saved, &Backup::default()), (1, Vec::new()));
        assert!(open_urls(&mut saved, &keys).is_empty());
        assert_eq!(saved, plain);
    }
}
