//! gRPC clients for a node's admin service, events, tenants, credentials and suppression lists.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::events::message_events_client::MessageEventsClient;
use convoy_proto::machine::machines_client::MachinesClient;
use convoy_proto::objects::credentials_client::CredentialsClient;
use convoy_proto::objects::signing_keys_client::SigningKeysClient;
use convoy_proto::objects::suppressions_client::SuppressionsClient;
use convoy_proto::objects::tenants_client::TenantsClient;
use convoy_proto::submission::submission_client::SubmissionClient;
use tonic::transport::{Channel, Endpoint};

/// A connection to a node's admin socket.
#[derive(Clone, Debug)]
pub struct Objects(Channel);

impl Objects {
    /// The client of the service `Submission`.
    #[must_use]
    pub fn submission(&self) -> SubmissionClient<Channel> {
        SubmissionClient::new(self.0.clone())
    }

    /// Connects to the node whose files are in `directory`. Each call may take `timeout`.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub async fn connect(directory: &Path, timeout: Duration) -> Result<Self> {
        let socket = format!("unix://{}", directory.join("mtad.sock").display());
        let endpoint = Endpoint::from_shared(socket)?.timeout(timeout).connect_timeout(timeout);
        Ok(Self(endpoint.connect().await?))
    }

    /// The admin service.
    #[must_use]
    pub fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.0.clone())
    }

    /// The service for backups.
    #[must_use]
    pub fn backups(&self) -> BackupsClient<Channel> {
        BackupsClient::new(self.0.clone())
    }

    /// The client for the condition of the nodes' machines.
    #[must_use]
    pub fn machines(&self) -> MachinesClient<Channel> {
        MachinesClient::new(self.0.clone())
    }

    /// The client for message events.
    #[must_use]
    pub fn message_events(&self) -> MessageEventsClient<Channel> {
        MessageEventsClient::new(self.0.clone())
    }

    /// The service for tenants.
    #[must_use]
    pub fn tenants(&self) -> TenantsClient<Channel> {
        TenantsClient::new(self.0.clone())
    }

    /// The service for users and API keys.
    #[must_use]
    pub fn credentials(&self) -> CredentialsClient<Channel> {
        CredentialsClient::new(self.0.clone())
    }

    /// The service for DKIM keys.
    #[must_use]
    pub fn signing_keys(&self) -> SigningKeysClient<Channel> {
        SigningKeysClient::new(self.0.clone())
    }

    /// The service for suppression lists.
    #[must_use]
    pub fn suppressions(&self) -> SuppressionsClient<Channel> {
        SuppressionsClient::new(self.0.clone())
    }
}
