//! Resolves a server's name and opens a TCP connection to one of its addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_dns::{DnsError, Resolve, happy_eyeballs, search};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The reason why there is no connection. Of several addresses, the last to fail is reported.
pub(crate) enum ConnectError {
    Lookup(DnsError),
    NoAddress,
    Failed(SocketAddr, io::Error),
    TimedOut(SocketAddr),
}

/// Who has chosen a server's name.
#[derive(Clone, Copy)]
pub(crate) enum NamedBy {
    /// The name is configured, and is resolved with the search domains.
    Operator,
    /// The name comes from a tenant or from a recipient domain, and is fully qualified.
    ThirdParty,
}

/// Races the addresses of `host`, each for `time_limit`.
pub(crate) async fn connect(
    dns: &dyn Resolve,
    (host, port): (&str, u16),
    named_by: NamedBy,
    time_limit: Duration,
) -> Result<TcpStream, ConnectError> {
    connect_to(resolve(dns, host, named_by).await?, port, time_limit).await
}

/// The addresses of a host, which may be an address itself.
pub(crate) async fn resolve(
    dns: &dyn Resolve,
    host: &str,
    named_by: NamedBy,
) -> Result<Vec<IpAddr>, ConnectError> {
    let found = match (host.parse::<IpAddr>(), named_by) {
        (Ok(address), _) => Ok(vec![address]),
        (Err(_), NamedBy::Operator) => search::service_addresses(dns, host).await,
        (Err(_), NamedBy::ThirdParty) => dns.addresses(host.to_owned()).await,
    };
    found.map_err(ConnectError::Lookup)
}

/// Like [`connect`], with the addresses given.
pub(crate) async fn connect_to(
    addresses: Vec<IpAddr>,
    port: u16,
    time_limit: Duration,
) -> Result<TcpStream, ConnectError> {
    let servers = addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect();
    let raced = happy_eyeballs::race(servers, |server| dial(server, time_limit)).await;
    raced.unwrap_or(Err(ConnectError::NoAddress))
}

async fn dial(server: SocketAddr, time_limit: Duration) -> Result<TcpStream, ConnectError> {
    match timeout(time_limit, TcpStream::connect(server)).await {
        Ok(Ok(stream)) => {
            // The end of a request must not wait for a delayed ACK. Failure only costs time.
            let _ = stream.set_nodelay(true);
            Ok(stream)
        }
        Ok(Err(error)) => Err(ConnectError::Failed(server, error)),
        Err(_late) => Err(ConnectError::TimedOut(server)),
    }
}
