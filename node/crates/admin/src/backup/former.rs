//! Adds the state of a formerly single node to the cluster that it has joined.
//!
//! What the cluster has under the same name stays as it is, and so does its configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use convoy_proto::backup::{ExportedMail, ImportMailReply, RestoreRequest};
use convoy_proto::objects::Suppression;
use convoy_proto::objects::stored_object::Object as Any;
use convoy_secret::seal::SealingKeys;
use tonic::Status;

use super::service::Service;
use super::{Backup, mail, objects};
use crate::objects::signing_keys::sealing;
use crate::objects::suppressions;
use crate::webhooks::secrets::resealed;

impl Service {
    /// Adds the tenants, users, keys, webhooks, pauses and limits that the cluster lacks.
    ///
    /// # Errors
    /// Fails if the cluster does not commit a change. The call can be repeated.
    pub async fn add_former_state(&self, saved: Backup) -> Result<(), Status> {
        self.catch_up("").await?;
        let keys = self.ports.runtime.config().sealing.keys.clone();
        let saved = only_new(saved, &self.export().await?, &keys);
        let reply = self.restore_state(saved, RestoreRequest::default(), "a joining node").await?;
        for left in reply.not_restored.iter().filter(|it| it.items > 0) {
            tracing::warn!("{} {} of this node exceed the cluster's limits", left.items, left.name);
        }
        Ok(())
    }

    /// Adds suppression entries, without weakening any.
    ///
    /// # Errors
    /// As for [`Self::add_former_state`].
    pub async fn add_former_entries(&self, entries: Vec<Suppression>) -> Result<(), Status> {
        suppressions::Service::new(Arc::clone(&self.ports)).merge(entries).await
    }

    /// Queues each message once.
    ///
    /// # Errors
    /// As for [`Self::add_former_state`].
    pub async fn add_former_mail(&self, all: Vec<ExportedMail>) -> Result<ImportMailReply, Status> {
        mail::import(&self.ports, &*self.inbox, all).await
    }
}

fn only_new(mut saved: Backup, current: &Backup, keys: &SealingKeys) -> Backup {
    let known: BTreeSet<_> = current.objects.iter().filter_map(objects::identity).collect();
    saved.objects.retain(|row| objects::identity(row).is_none_or(|it| !known.contains(&it)));
    saved.options.retain(|row| {
        current.options.iter().all(|it| (it.kind(), &it.name) != (row.kind(), &row.name))
    });
    // The other nodes lack this node's earlier sealing key.
    for row in &mut saved.objects {
        if let Some(Any::DkimKey(key)) = &mut row.object
            && let Ok(plain) = keys.open(&key.sealed_with, sealing::owner(key), &row.secret)
            && let Ok((id, secret)) = keys.seal(sealing::owner(key), &plain)
        {
            (key.sealed_with, row.secret) = (id, secret.into());
        }
    }
    for webhook in &mut saved.webhooks {
        resealed(keys, webhook).into_iter().for_each(|new| *webhook = new);
    }
    Backup {
        configurations: Vec::new(),
        configuration_manifests: Vec::new(),
        configuration_parts: Vec::new(),
        replication_factor: current.replication_factor,
        ..saved
    }
}
