//! Distributes the cluster's shared TLS session ticket secrets to this node's listeners.

use std::sync::Arc;

use convoy_state::api::Meta;
use convoy_tls::acceptor::tickets::TicketSecrets;

/// Applies each change of the cluster's ticket secrets.
pub(crate) async fn follow_secrets(meta: Arc<dyn Meta>, secrets: Arc<TicketSecrets>) {
    let mut cluster = meta.cluster();
    let mut used = Vec::new();
    loop {
        let known = cluster.borrow_and_update().ticket_secrets.clone();
        if known != used {
            secrets.replace(known.iter().map(|known| (known.from, known.secret)));
            used = known;
        }
        if cluster.changed().await.is_err() {
            return;
        }
    }
}
