//! Tests of outbound delivery through a real HAProxy, with the sample configuration from `deploy/`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{Haproxy, free_port};
use convoy_tests::rows::Row;
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use tempfile::TempDir;

const BASE: &str = "smtp-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
    <acct-file acct.csv>\n records d, b, t, tq\n record-fields d *, dlvTlsProtocol\n</acct-file>\n";

/// Starts HAProxy with `deploy/haproxy/egress.cfg` adapted to loopback. `nodes` may connect to it,
/// `clients` are its source addresses, and `port` is the only destination port.
async fn haproxy(
    directory: &Path,
    front: SocketAddr,
    nodes: &str,
    clients: [&str; 2],
    port: u16,
) -> Result<Haproxy> {
    let deploy = convoy_tests::package_directory().join("../deploy/haproxy/egress.cfg");
    let text = std::fs::read_to_string(deploy)?;
    let sections = text.split_once("\ndefaults\n").context("the file has no defaults section")?.1;
    let sections = sections
        .replace("192.0.2.1:5000", &front.to_string())
        .replace("198.51.100.0/24", nodes)
        .replace("192.0.2.7", clients[0])
        .replace("192.0.2.8", clients[1])
        .replace("dst_port 25", &format!("dst_port {port}"));
    std::fs::create_dir_all(directory)?;
    Haproxy::start(directory, &format!("defaults\n{sections}"), &[front]).await
}

fn front() -> Result<SocketAddr> {
    Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?)))
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_see_the_proxy_address_and_tls_is_verified_through_the_proxy() -> Result<()> {
    let authority = TestCa::new("test")?;
    let tls = authority.issue(&["mx.example"])?.server_config(None)?;
    let sink = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let zone = HashMap::from([
        ("sink.example", Entry::Mx(vec![(10, "mx.example")])),
        ("mx.example", Entry::Address(Ipv4Addr::LOCALHOST)),
        ("proxy.example", Entry::Address(Ipv4Addr::LOCALHOST)),
    ]);
    let names = dns::serve(zone).await?;
    let directory = TempDir::new()?;
    let roots = directory.path().join("roots.pem");
    std::fs::write(&roots, authority.pem())?;
    let (front, port) = (front()?, sink.address.port());
    let clients = ["127.0.0.5", "127.0.0.6"];
    let haproxy =
        haproxy(&directory.path().join("haproxy"), front, "127.0.0.9", clients, port).await?;
    let config = format!(
        "{BASE}name-server {names}\n\
         <proxy egress>\n server proxy.example:{proxy}\n client 127.0.0.5:0 one.example\n</proxy>\n\
         <virtual-mta listed>\n smtp-source-host 127.0.0.9 node.example\n use-proxy egress\n\
         </virtual-mta>\n\
         <virtual-mta line>\n proxy-protocol 2\n\
         smtp-proxy-source-host 127.0.0.9 {front} 127.0.0.6 two.example\n</virtual-mta>\n\
         <domain *>\n default-smtp-port {port}\n use-starttls yes\n require-starttls yes\n\
         smtp-tls-ca-file {roots}\n</domain>\n",
        proxy = front.port(),
        roots = roots.display(),
    );
    let node = Node::start(directory.path(), &config).await?;
    for (vmta, client, helo) in
        [("listed", clients[0], "one.example"), ("line", clients[1], "two.example")]
    {
        let to = format!("{vmta}@sink.example");
        node.submit(&to, &format!("x-virtual-mta: {vmta}\n")).await?;
        let row = node.row("d", &to).await.with_context(|| haproxy.output_text())?;
        ensure!(row["dlvSourceIp"] == client && row["dlvDestinationIp"] == "127.0.0.1", "{row:?}");
        ensure!(row["dlvTlsProtocol"].starts_with("TLS"), "{row:?}");
        let messages = sink.messages();
        let message = messages.last().context("no message")?;
        let peer = message.peer.ip().to_string();
        ensure!((peer.as_str(), message.helo.as_str()) == (client, helo), "{message:?}");
        ensure!(message.encrypted, "{message:?}");
    }
    let steps = node.mtactl(&["resolve", "sink.example/listed", "--connect"]).await?;
    let by = format!("by proxy proxy.example:{}, from 127.0.0.5", front.port());
    ensure!(steps.contains(&by) && steps.contains("220 sink.example"), "{steps}");
    node.stop().await
}

/// Records the address of each client that connects.
#[derive(Default)]
struct PeerRecorder(Mutex<Vec<IpAddr>>);

impl PeerRecorder {
    fn peers(&self) -> Vec<String> {
        let peers = self.0.lock().expect("the lock is not poisoned");
        peers.iter().map(ToString::to_string).collect()
    }
}

impl Observer for PeerRecorder {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        self.0.lock().expect("the lock is not poisoned").push(peer.ip());
        Ok(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proxies_fail_over_and_mail_waits_when_all_are_down() -> Result<()> {
    let recorder = Arc::new(PeerRecorder::default());
    let observer = Arc::clone(&recorder) as Arc<dyn Observer>;
    let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let port = sink.address.port();
    let directory = TempDir::new()?;
    let (first, second) = (front()?, front()?);
    // No node has the configured source address 192.0.2.99, so connections to the proxies are made
    // from any local address.
    let config = format!(
        "{BASE}smtp-source-host 192.0.2.99 node.example\nuse-proxy first,second\n\
         <proxy first>\n server {first}\n client 127.0.0.5 one.example\n</proxy>\n\
         <proxy second>\n server {second}\n client 127.0.0.7 two.example\n\
         client 127.0.0.8 three.example\n protocol-version 2\n</proxy>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n connection-idle-timeout 0s\n\
         retry-after 10m\n source-ip-max-smtp-out 127.0.0.0/8 1\n</domain>\n"
    );
    let at = |name: &str| directory.path().join(name);
    let clients = ["127.0.0.7", "127.0.0.8"];
    let proxy = haproxy(&at("second"), second, "127.0.0.1", clients, port).await?;
    let node = Node::start(directory.path(), &config).await?;
    for to in ["a@one.example", "a@two.example"] {
        node.submit(to, "").await?;
        let row = node.row("d", to).await.with_context(|| proxy.output_text())?;
        ensure!(clients.contains(&row["dlvSourceIp"].as_str()), "{row:?}");
    }
    let mut peers = recorder.peers();
    peers.sort();
    ensure!(peers == clients, "a proxy's addresses must be used round-robin: {peers:?}");
    ensure!(node.log().contains(&format!("proxy {first} cannot be reached")), "{}", node.log());

    // Mail must not bypass the proxies.
    drop(proxy);
    let gone = async || tokio::net::TcpStream::connect(second).await.err();
    eventually("the second proxy to stop", gone).await?;
    node.submit("b@one.example", "").await?;
    let row = node.row("t", "b@one.example").await?;
    for proxy in [first, second] {
        let reason = format!("proxy {proxy} cannot be reached: connection refused");
        ensure!(row["dsnDiag"].contains(&reason), "{row:?}");
    }
    // Mail submitted later is also deferred, and gets its own `t` (transient failure) row.
    node.submit("c@one.example", "").await?;
    node.row("t", "c@one.example").await?;
    ensure!(recorder.peers().len() == 2, "{:?}", recorder.peers());

    // The mail is delivered as soon as a proxy is back, long before its next scheduled retry.
    let proxy = haproxy(&at("first"), first, "127.0.0.1", ["127.0.0.5", "127.0.0.6"], port).await?;
    let row = node.row("d", "b@one.example").await.with_context(|| proxy.output_text())?;
    ensure!(row["dlvSourceIp"] == "127.0.0.5", "{row:?}");
    ensure!(recorder.peers()[2] == "127.0.0.5", "{:?}", recorder.peers());
    node.row("d", "c@one.example").await?;

    // An unreachable server is not treated as a failure of the proxy.
    drop(sink);
    let gone = async || tokio::net::TcpStream::connect(("127.0.0.1", port)).await.err();
    eventually("the server to stop", gone).await?;
    node.submit("c@two.example", "").await?;
    let reason = format!("proxy {first} closed the connection before a greeting");
    let has_reason = |row: &Row| row["type"] == "tq" && row["dsnDiag"].contains(&reason);
    node.find_row("a row with the server's failure", has_reason).await?;
    node.stop().await
}
