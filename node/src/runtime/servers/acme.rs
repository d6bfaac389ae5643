//! Lifecycle of the `acme-listener` sockets, which are opened and closed to match the
//! configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_admin::tls::acme_listener::AcmeListener;
use convoy_cluster::tls::acme::Acme;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_ingress::smtp::listener;
use convoy_state::api::Meta;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::info;

/// Opens the listeners, and starts a task that applies configuration changes until it is aborted.
/// Must be called within the multi-thread runtime.
///
/// A listener that cannot be opened does not hold up mail: the failure is reported, and the next
/// reload tries again.
pub(crate) fn start(
    config: Arc<ArcSwap<Config>>,
    meta: Arc<dyn Meta>,
    acme: Arc<Acme>,
    mut reloads: watch::Receiver<ActiveConfigVersion>,
) -> JoinHandle<()> {
    let mut open = BTreeMap::new();
    acme.report_listeners(listen(&config.load(), &mut open, meta.as_ref()));
    tokio::spawn(async move {
        while reloads.changed().await.is_ok() {
            let config = config.load_full();
            for (address, running) in std::mem::take(&mut open) {
                if config.acme.listeners.contains(&address) {
                    open.insert(address, running);
                } else {
                    info!("acme-listener no longer listens on {address}");
                    running.close().await;
                }
            }
            acme.report_listeners(listen(&config, &mut open, meta.as_ref()));
        }
    })
}

/// Opens the addresses that are not open yet, and returns the failures.
fn listen(
    config: &Config,
    open: &mut BTreeMap<SocketAddr, AcmeListener>,
    meta: &dyn Meta,
) -> Vec<String> {
    let has_shared_config = meta.cluster().borrow().configuration.is_some();
    let missing: Vec<_> =
        config.acme.listeners.iter().filter(|address| !open.contains_key(address)).collect();
    let mut failures = Vec::new();
    for &address in missing {
        let bound = listener::bind_floating(address, config, has_shared_config);
        match bound.and_then(|it| AcmeListener::start(it, meta.cluster())) {
            Ok(running) => {
                info!("acme-listener listens on {address}");
                open.insert(address, running);
            }
            Err(error) => {
                failures.push(format!("acme-listener cannot listen on {address}: {error}"))
            }
        }
    }
    failures
}
