//! Certificate renewal. Issues the node's first certificate when the cluster is bootstrapped, and a
//! new one after two thirds of its lifetime or when the set of trusted CAs changes. Every node has
//! the CA in its replica of the meta group, so no other node is involved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use convoy_base::id::NodeId;
use convoy_config::syntax::host_port;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Cluster, Identity};
use tracing::{error, info};

use super::ca::{CertifiedKeyPem, ClusterCa, NodeKey};
use super::credentials::{Credentials, CredentialsError, LoadedCredentials};
use crate::pki::identity_files::NodeIdentity;

/// How often the certificate is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long the first check waits for the node's time to be confirmed.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks and renews the certificate for as long as the node runs.
pub async fn run(credentials: Arc<Credentials>, meta: Arc<dyn Meta>, partitions: u32) {
    let mut cluster = meta.cluster();
    let mut failed = String::new();
    let _unconfirmed = tokio::time::timeout(CONFIRMATION_TIMEOUT, clock::confirmed()).await;
    loop {
        let known = Arc::clone(&cluster.borrow_and_update());
        match renew_if_due(&credentials, &known, meta.me(), partitions).await {
            Ok(()) => failed.clear(),
            Err(reason) if reason == failed => {}
            Err(reason) => {
                error!("cannot renew the node's certificate: {reason}");
                failed = reason;
            }
        }
        // Also check after every change of the cluster's state; the check is cheap.
        let changed = tokio::time::timeout(CHECK_INTERVAL, cluster.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            return;
        }
    }
}

async fn renew_if_due(
    credentials: &Arc<Credentials>,
    cluster: &Cluster,
    me: NodeId,
    partitions: u32,
) -> Result<(), String> {
    let Some(identity) = cluster.identity.clone() else { return Ok(()) };
    let (is_confirmed, now) = (clock::is_confirmed(), Timestamp::now());
    let due = |it: &LoadedCredentials| it.validity.is_due(now) || it.has_small_key;
    let trusted = identity.trusted_pem();
    let card = match credentials.loaded() {
        // Only an expired certificate is replaced by an unconfirmed time, because no other node
        // would accept the connection that confirms it.
        Some(loaded) if !is_confirmed && now < loaded.validity.until => return Ok(()),
        Some(loaded) if !due(&loaded) && loaded.trusted_pem == trusted => return Ok(()),
        Some(loaded) => loaded.card.clone(),
        None => bootstrap_identity(&identity, cluster, me, partitions)
            .ok_or_else(|| format!("{me} is not a member of the cluster"))?,
    };
    let credentials = Arc::clone(credentials);
    let renewing = tokio::task::spawn_blocking(move || renew(&credentials, card, &identity, now));
    match renewing.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

fn bootstrap_identity(
    identity: &Identity,
    cluster: &Cluster,
    me: NodeId,
    partitions: u32,
) -> Option<NodeIdentity> {
    let address = cluster.members.get(&me)?.address.clone();
    let cluster = identity.id.clone();
    let members = BTreeMap::from([(me, address.clone())]);
    let (founder, started, joined_by) = (true, true, String::new());
    Some(NodeIdentity {
        cluster,
        node: me,
        partitions,
        founder,
        started,
        address,
        members,
        joined_by,
    })
}

/// Generates a new key and certificate and activates them.
///
/// # Errors
///
/// Fails if they cannot be created or written; the old ones then stay in use.
pub fn renew(
    credentials: &Credentials,
    card: NodeIdentity,
    identity: &Identity,
    now: Timestamp,
) -> Result<(), CredentialsError> {
    let authority = ClusterCa::of(identity)?;
    let key = NodeKey::generate()?;
    let host = host_port::split(&card.address).map_or("localhost", |(host, _)| host).to_owned();
    let certificate_pem = authority.node(card.node, &host, &key.public(), now)?;
    let node = card.node;
    let own = CertifiedKeyPem { certificate_pem, key_pem: key.pem() };
    credentials.install(card, authority.trusted_pem(), &own)?;
    info!("{node} has a new certificate");
    Ok(())
}
