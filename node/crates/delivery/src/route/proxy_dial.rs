//! Outbound proxies (PROXY protocol): connects through a proxy and tracks which proxies are down.
//!
//! A proxy that refuses connections is not used until a health check succeeds; the check opens an
//! empty connection every few seconds. A proxy does not report whether it reached the server. It
//! just closes the connection, which counts as a failure of the server.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_config::Config;
use convoy_config::settings::{ProxyRoute, ProxyServer};
use convoy_dns::{happy_eyeballs, search};
use convoy_outbound::connection::{self, ConnectError, describe_io_error};
use convoy_smtp::proxy::header;
use convoy_state::dependencies::{Target, Trouble, compared};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::Routing;
use super::proxies::unreachable;
use crate::runtime::Runtime;

/// Connect timeout. Proxies are nearby, so one that takes longer is considered down.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often a proxy that is down is health-checked.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A proxy's recovery is announced a second time after this delay. A session that found the proxy
/// down just before it recovered may have deferred its queue after the first announcement.
const RENOTIFY_DELAY: Duration = Duration::from_secs(1);

/// Connects to `to` through a proxy, which uses `source` as its source address. The first data on
/// the stream is the server's greeting.
///
/// # Errors
///
/// Returns the reason if the proxy is unreachable. The proxy is then not used until it recovers.
pub(crate) async fn connect(
    routing: &Arc<Routing>,
    runtime: &Arc<Runtime>,
    config: &Arc<ArcSwap<Config>>,
    way: &ProxyRoute,
    source: SocketAddr,
    to: SocketAddr,
    timeout: Duration,
) -> Result<TcpStream, String> {
    let announced = async {
        let mut stream = dial(routing, way, timeout.min(TIMEOUT)).await?;
        let header = header(source, to, way.version);
        stream.write_all(&header).await.map_err(|error| describe_io_error(&error))?;
        Ok(stream)
    };
    announced.await.map_err(|reason: String| {
        let text = unreachable(&way.server, &reason);
        if routing.proxies.mark_down(&way.server, reason) {
            tracing::warn!("{text}");
            let recovery = await_recovery(
                Arc::clone(routing),
                Arc::clone(runtime),
                Arc::clone(config),
                way.clone(),
            );
            // Spawning fails only if the arbiter has stopped, which means that the node is
            // stopping.
            runtime.arbiter().spawn(recovery);
        }
        text
    })
}

/// Connects to the proxy itself.
async fn dial(routing: &Routing, way: &ProxyRoute, timeout: Duration) -> Result<TcpStream, String> {
    let resolver = routing.resolver.as_ref();
    let addresses = match &way.server {
        ProxyServer::Address(address) => vec![*address],
        ProxyServer::Name(host, port) => {
            let lookup = search::service_addresses(resolver, host);
            let found = routing.look_up(lookup, Result::is_err).await;
            let found = found.map_err(|_| "this node's resolver is down")?.map_err(|error| {
                error.temporary().unwrap_or_else(|| "its name has no address".to_owned())
            })?;
            found.into_iter().map(|address| SocketAddr::new(address, *port)).collect()
        }
    };
    // A node that cannot reach a proxy which other nodes reach gives up its partitions.
    let dial = |to| async move {
        let (trouble, dialing) =
            (Trouble::with(Target::Host(to)), dial_from(&way.local, to, timeout));
        let error_of = |it: &Result<_, ConnectError>| it.as_ref().err().map(ToString::to_string);
        let dialed = compared(routing.dependencies(), trouble, dialing, error_of).await;
        dialed.unwrap_or_else(|node| Err(ConnectError::Server(format!("only {node} reaches it"))))
    };
    let raced = happy_eyeballs::race(addresses, dial).await;
    raced.ok_or("its name has no address")?.map_err(|error| error.to_string())
}

/// Connects from the first address in `local` that this node has, or else from the system's default
/// address, since every node must be able to use the proxy.
async fn dial_from(
    local: &[IpAddr],
    to: SocketAddr,
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    for source in local.iter().filter(|source| source.is_ipv4() == to.is_ipv4()) {
        match connection::connect(to, Some(*source), timeout).await {
            Err(ConnectError::Source(_)) => {}
            connected => return connected,
        }
    }
    connection::connect(to, None, timeout).await
}

/// Waits until a proxy that is down accepts a connection or is removed from the configuration, then
/// wakes the queues that wait for it.
async fn await_recovery(
    routing: Arc<Routing>,
    runtime: Arc<Runtime>,
    config: Arc<ArcSwap<Config>>,
    way: ProxyRoute,
) {
    tokio::select! {
        () = runtime.stopped() => return,
        () = poll_until_up(&routing, &config, &way) => {}
    }
    routing.proxies.mark_up(&way.server);
    routing.proxies.announce_recovery();
    tokio::time::sleep(RENOTIFY_DELAY).await;
    routing.proxies.announce_recovery();
}

async fn poll_until_up(routing: &Routing, config: &ArcSwap<Config>, way: &ProxyRoute) {
    loop {
        tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
        if !is_used(&config.load(), &way.server) {
            return;
        }
        if dial(routing, way, TIMEOUT).await.is_ok() {
            tracing::info!("proxy {} accepts connections again", way.server);
            return;
        }
    }
}

fn is_used(config: &Config, server: &ProxyServer) -> bool {
    let sources = config.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    sources.filter_map(|source| source.way.as_ref()).any(|way| way.server == *server)
}
