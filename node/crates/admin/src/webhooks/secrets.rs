//! The signing secrets and passwords of webhooks. They are sealed if the nodes have a sealing key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::id::GroupId;
use convoy_proto::webhooks::{StoredWebhook, Webhook, WebhookSecrets};
use convoy_secret::seal::{Owner, SealError, SealingKeys};
use convoy_state::meta::webhooks::{put, value, version};
use data_encoding::BASE64;
use prost::Message as _;
use tonic::Status;
use zeroize::Zeroizing;

use super::changes;
use crate::objects::commit::directory;
use crate::objects::signing_keys::sealing;
use crate::ports::Ports;

/// The pause between two commands that seal secrets again, and the most webhooks in one.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(2);
const WEBHOOKS_PER_COMMAND: usize = 200;

/// A new signing key, and the form in which the Standard Webhooks libraries take it.
pub(super) fn generate() -> (Bytes, String) {
    let key: [u8; 32] = rand::random();
    (Bytes::copy_from_slice(&key), format!("whsec_{}", BASE64.encode(&key)))
}

/// The name that the secrets are bound to. It differs from that of every DKIM key.
fn owner_name(webhook: &Webhook) -> String {
    format!("webhook {}", webhook.name)
}

fn seal(
    keys: &SealingKeys,
    webhook: Webhook,
    secrets: &WebhookSecrets,
) -> Result<StoredWebhook, SealError> {
    let (plain, name) = (Zeroizing::new(secrets.encode_to_vec()), owner_name(&webhook));
    let (sealed_with, secrets) = match keys.ids().next() {
        Some(_) => keys.seal(Owner { tenant: &webhook.tenant, name: &name }, &plain)?,
        None => (String::new(), plain.to_vec()),
    };
    let webhook = Some(Webhook { sealed_with, ..webhook });
    Ok(StoredWebhook { webhook, secrets: secrets.into(), ..StoredWebhook::default() })
}

/// The secrets of a webhook, or why they cannot be read.
pub(super) fn open(keys: &SealingKeys, stored: &StoredWebhook) -> Result<WebhookSecrets, String> {
    let (webhook, name) = (value(stored), owner_name(value(stored)));
    let plain = match webhook.sealed_with.as_str() {
        "" => Ok(Zeroizing::new(stored.secrets.to_vec())),
        id => keys.open(id, Owner { tenant: &webhook.tenant, name: &name }, &stored.secrets),
    };
    let secrets = plain
        .and_then(|plain| WebhookSecrets::decode(plain.as_slice()).map_err(|_| SealError::Damaged));
    secrets.map_err(|error| format!("the secrets of the webhook cannot be opened: {error}"))
}

/// A webhook as it is stored. Fails if a node that responds could not open its secrets.
pub(super) async fn protect(
    ports: &Ports,
    webhook: Webhook,
    secrets: &WebhookSecrets,
) -> Result<StoredWebhook, Status> {
    let stored = seal(&ports.runtime.config().sealing.keys, webhook, secrets);
    let stored = stored.map_err(|error| Status::internal(error.to_string()))?;
    let id = &value(&stored).sealed_with;
    if !id.is_empty() && !sealing::common_ids(ports).await.contains(id) {
        return Err(Status::failed_precondition(format!(
            "a node lacks the sealing key {id}: give all nodes the same sealing-key-file, and run \
             `mtactl reload`"
        )));
    }
    Ok(stored)
}

/// The task on the meta group's leader that seals all secrets with the current sealing key.
pub(super) async fn upkeep(ports: Arc<Ports>) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        if ports.meta.leader(GroupId::META) == Some(ports.meta.me()) {
            Box::pin(reseal(&ports)).await;
        }
    }
}

/// The webhook with its secrets sealed by the first of `keys`, if they can open them.
pub(crate) fn resealed(keys: &SealingKeys, old: &StoredWebhook) -> Option<StoredWebhook> {
    seal(keys, value(old).clone(), &open(keys, old).ok()?).ok()
}

/// Waits until all members seal with the same key, so that none loses the use of a webhook.
async fn reseal(ports: &Ports) {
    let keys = ports.runtime.config().sealing.keys.clone();
    let Some(current) = keys.ids().next() else { return };
    let mut edits = Vec::new();
    for old in directory(ports).all_webhooks() {
        if value(&old).sealed_with != current
            && edits.len() < WEBHOOKS_PER_COMMAND
            && let Some(new) = resealed(&keys, &old)
        {
            edits.push(put(new, version(&old)));
        }
    }
    let count = edits.len();
    // The next pass repeats a command that fails.
    if count > 0
        && sealing::all_seal_with(ports, current).await
        && matches!(changes::commit(ports, edits).await, Ok(true))
    {
        tracing::info!("{count} webhook(s) sealed with the sealing key {current}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_secrets_open_only_with_the_key_and_for_their_webhook() {
        let (keys, none) = (SealingKeys::parse(&[b'1'; 64]).unwrap(), SealingKeys::default());
        let secrets = WebhookSecrets { signing_key: generate().0, password: "hunter2".into() };
        let webhook = Webhook { tenant: "acme".into(), name: "x".into(), ..Webhook::default() };
        let plain = seal(&none, webhook.clone(), &secrets).unwrap();
        assert_eq!(open(&keys, &plain).as_ref(), Ok(&secrets));

        let mut sealed = seal(&keys, webhook, &secrets).unwrap();
        assert!(!sealed.secrets.windows(7).any(|part| part == b"hunter2"));
        assert_eq!(open(&keys, &sealed), Ok(secrets));
        assert!(open(&none, &sealed).unwrap_err().ends_with("sealing-key-file is not set"));
        sealed.webhook.as_mut().unwrap().tenant = "other".into();
        assert!(open(&keys, &sealed).unwrap_err().ends_with("damaged"));
    }
}
