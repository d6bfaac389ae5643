//! Lifecycle of the web monitor, which listens only while the configuration grants access to it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_admin::Ports;
use convoy_admin::web::{Pages, Web, WebPort};
use convoy_config::{ActiveConfigVersion, Config};
use convoy_console::TEMPLATES;
use convoy_ingress::smtp::listener;
use convoy_tls::acceptor::failure;
use convoy_tls::suite::openssl_names::Negotiated;
use rustls::{ServerConfig, ServerConnection};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info};

use super::operator_services::OperatorServices;
use crate::runtime::config::certificates::CertificateState;

/// The web monitor's view of the node.
pub(crate) struct WebAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) certificates: Arc<CertificateState>,
}

impl WebPort for WebAdapter {
    fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.certificates.browsers()
    }

    fn has_certificate(&self) -> bool {
        self.certificates.has_web_certificate()
    }

    fn shook_hands(&self, client: IpAddr, ended: Result<&ServerConnection, &io::Error>) {
        if !self.config.load().server.web.log_tls {
            return;
        }
        let summary = match ended {
            Ok(connection) => Negotiated::of(connection).map_or_else(String::new, |n| n.summary()),
            Err(error) => {
                format!("handshake failed: {}: {}", failure::kind(error), failure::describe(error))
            }
        };
        info!("web monitor: {client} tls:{summary}");
    }
}

/// Starts the web monitor, and a task that applies configuration changes until it is aborted.
/// Returns the listening addresses and the task. Must be called within the multi-thread runtime.
///
/// A monitor that cannot start does not hold up mail: the failure is logged, and the next reload
/// tries again.
pub(crate) fn start(
    adapter: WebAdapter,
    admin_ports: &Arc<Ports>,
    services: &OperatorServices,
    mut reloads: watch::Receiver<ActiveConfigVersion>,
) -> (Vec<SocketAddr>, JoinHandle<()>) {
    let config = Arc::clone(&adapter.config);
    let routes = services.rest.routes().merge(services.console.clone());
    let pages = Pages::new(Arc::clone(admin_ports), Arc::new(adapter), routes, TEMPLATES);
    let pages = Arc::new(pages);
    let mut wanted = config.load().server.web.addresses();
    let mut open = listen(&wanted, &pages);
    let addresses = open.iter().map(Web::address).collect();
    let reload_task = tokio::spawn(async move {
        while reloads.changed().await.is_ok() {
            let now = config.load().server.web.addresses();
            if now == wanted && !open.is_empty() {
                continue;
            }
            for web in open.drain(..) {
                info!("the web monitor no longer listens on {}", web.address());
                web.close().await;
            }
            open = listen(&now, &pages);
            wanted = now;
        }
    });
    (addresses, reload_task)
}

fn listen(addresses: &[SocketAddr], pages: &Arc<Pages>) -> Vec<Web> {
    let mut open = Vec::new();
    for address in addresses {
        match listener::bind(*address).and_then(|socket| Web::start(socket, pages)) {
            Ok(web) => {
                info!("the web monitor listens on {address}");
                open.push(web);
            }
            // On a host without IPv6, the IPv4 listener is enough.
            Err(failed) if address.is_ipv6() => {
                info!("the web monitor does not listen on {address}: {failed}");
            }
            Err(failed) => error!("the web monitor cannot listen on {address}: {failed}"),
        }
    }
    open
}
