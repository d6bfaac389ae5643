//! Outbound proxies (PROXY protocol): connects through a proxy and tracks which proxies are down.
//!
//! A proxy that refuses connections is not used until a health check succeeds; the check opens an
//! empty connection every few seconds. A proxy does not report whether it reached the server. It
//! just closes the connection, which counts as a failure of the server.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_config::Config;
use convoy_config::settings::{ProxyRoute, ProxyServer, SourceHost};
use convoy_dns::Resolve;
use convoy_smtp::proxy::header;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::connection::{self, ConnectError, describe_io_error};
use crate::context::Environment;

/// Connect timeout. Proxies are nearby, so one that takes longer is considered down.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often a proxy that is down is health-checked.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Delay before recovery is announced a second time, for sessions that saw the proxy down just
/// before it recovered.
const RENOTIFY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of proxies named in an error text.
const NAMED_MAX: usize = 3;

/// Tracks which proxies are down.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    /// Each proxy that is down, with the reason.
    down: Mutex<HashMap<ProxyServer, String>>,
    recoveries: watch::Sender<()>,
}

impl Proxies {
    /// The sources whose proxies are up, in order of preference: by position in `use-proxy`, and
    /// round-robin within a position.
    ///
    /// # Errors
    ///
    /// Returns the reason if no source is usable.
    pub(crate) fn usable<'a>(
        &self,
        mut sources: Vec<&'a SourceHost>,
        turn: usize,
    ) -> Result<Vec<&'a SourceHost>, String> {
        let place = |source: &SourceHost| source.way.as_ref().map(|way| way.place);
        let down = self.down.lock();
        let mut reasons = Vec::new();
        sources.retain(|source| {
            let server = source.way.as_ref().map(|way| &way.server);
            let why = server.and_then(|server| down.get_key_value(server));
            let reason = why.map(|(server, reason)| unreachable(server, reason));
            let is_up = reason.is_none();
            reasons.extend(reason.filter(|reason| !reasons.contains(reason)));
            is_up
        });
        if sources.is_empty() {
            reasons.truncate(NAMED_MAX);
            let unfit = || "no proxy has an address of the server's family".to_owned();
            return Err(if reasons.is_empty() { unfit() } else { reasons.join("; ") });
        }
        for equals in sources.chunk_by_mut(|a, b| place(a) == place(b)) {
            equals.rotate_left(turn % equals.len());
        }
        Ok(sources)
    }

    pub(crate) fn is_down(&self, way: &ProxyRoute) -> bool {
        self.down.lock().contains_key(&way.server)
    }

    /// A watch that changes when a proxy that was down accepts connections again.
    pub(crate) fn recoveries(&self) -> watch::Receiver<()> {
        self.recoveries.subscribe()
    }
}

fn unreachable(server: &ProxyServer, reason: &str) -> String {
    format!("proxy {server} cannot be reached: {reason}")
}

/// Connects to `to` through a proxy, which uses `source` as its source address. The first data on
/// the stream is the server's greeting.
///
/// # Errors
///
/// Returns the reason if the proxy is unreachable. The proxy is then not used until it recovers.
pub(crate) async fn connect(
    env: &Arc<Environment>,
    way: &ProxyRoute,
    source: SocketAddr,
    to: SocketAddr,
    timeout: Duration,
) -> Result<TcpStream, String> {
    let announced = async {
        let mut stream = dial(env.resolver.as_ref(), way, timeout.min(TIMEOUT)).await?;
        let header = header(source, to, way.version);
        stream.write_all(&header).await.map_err(|error| describe_io_error(&error))?;
        Ok(stream)
    };
    announced.await.map_err(|reason: String| {
        let text = unreachable(&way.server, &reason);
        if env.proxies.down.lock().insert(way.server.clone(), reason).is_none() {
            tracing::warn!("{text}");
            // Spawning fails only if the arbiter has stopped, which means that the node is
            // stopping.
            env.arbiter().spawn(await_recovery(Arc::clone(env), way.clone()));
        }
        text
    })
}

/// Connects to the proxy itself.
async fn dial(
    resolver: &dyn Resolve,
    way: &ProxyRoute,
    timeout: Duration,
) -> Result<TcpStream, String> {
    let addresses = match &way.server {
        ProxyServer::Address(address) => vec![*address],
        ProxyServer::Name(host, port) => {
            let found =
                resolver.addresses(host.clone()).await.map_err(|error| error.to_string())?;
            found.into_iter().map(|address| SocketAddr::new(address, *port)).collect()
        }
    };
    let mut reason = "its name has no address".to_owned();
    for address in addresses {
        match dial_from(&way.local, address, timeout).await {
            Ok(stream) => return Ok(stream),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(reason)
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
async fn await_recovery(env: Arc<Environment>, way: ProxyRoute) {
    tokio::select! {
        () = env.stopped() => return,
        () = poll_until_up(&env, &way) => {}
    }
    env.proxies.down.lock().remove(&way.server);
    env.proxies.recoveries.send_replace(());
    tokio::time::sleep(RENOTIFY_DELAY).await;
    env.proxies.recoveries.send_replace(());
}

async fn poll_until_up(env: &Environment, way: &ProxyRoute) {
    loop {
        tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
        if !is_used(&env.config.load(), &way.server) {
            return;
        }
        if dial(env.resolver.as_ref(), way, TIMEOUT).await.is_ok() {
            tracing::info!("proxy {} accepts connections again", way.server);
            return;
        }
    }
}

fn is_used(config: &Config, server: &ProxyServer) -> bool {
    let sources = config.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    sources.filter_map(|source| source.way.as_ref()).any(|way| way.server == *server)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::plan;

    const CONFIG: &str = "host-name mta.example\n\
        <proxy one>\n server 10.0.0.1:5000\n client 192.0.2.1 one.example\n\
        client 192.0.2.2 two.example\n client 2001:db8::1 six.example\n</proxy>\n\
        <proxy other>\n server 10.0.0.2:5000\n client 192.0.2.3 three.example\n</proxy>\n\
        <virtual-mta v>\n use-proxy one,other\n</virtual-mta>\n";

    fn usable(config: &Config, proxies: &Proxies, to: &str, turn: usize) -> Result<String, String> {
        let sources = plan::sources(config, "v").unwrap();
        let fitting = plan::of_family(sources, to.parse().unwrap());
        let usable = proxies.usable(fitting, turn)?;
        let names = usable.iter().map(|source| source.host_name.as_deref().unwrap());
        Ok(names.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_next_proxy_is_used_when_one_is_down_and_none_when_all_are() {
        let config = Config::from_text(CONFIG).unwrap();
        let proxies = Proxies::default();
        let four = |turn| usable(&config, &proxies, "198.51.100.1", turn);
        assert_eq!(four(0).unwrap(), "one.example two.example three.example");
        assert_eq!(four(1).unwrap(), "two.example one.example three.example");
        assert_eq!(usable(&config, &proxies, "2001:db8::25", 3).unwrap(), "six.example");

        let fail = |address: &str| {
            let server = ProxyServer::Address(address.parse().unwrap());
            proxies.down.lock().insert(server, "connection refused".to_owned());
        };
        fail("10.0.0.1:5000");
        assert_eq!(four(0).unwrap(), "three.example");
        let unfit = usable(&config, &proxies, "2001:db8::25", 0).unwrap_err();
        assert_eq!(unfit, "proxy 10.0.0.1:5000 cannot be reached: connection refused");
        fail("10.0.0.2:5000");
        assert_eq!(
            four(0).unwrap_err(),
            "proxy 10.0.0.1:5000 cannot be reached: connection refused; \
             proxy 10.0.0.2:5000 cannot be reached: connection refused"
        );
    }
}
