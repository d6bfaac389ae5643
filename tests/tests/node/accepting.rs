//! Tests that a node greets clients with `220` only once it can store mail, and only within its
//! file descriptor budget.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Launch, Node, base_config, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpStream, UnixDatagram, UnixStream};
use tokio::time::{sleep, timeout};

const RELAY: &str = "<source 0/0>\n always-allow-relaying yes\n</source>\n";
const DISCARD: &str = "queue-partitions 2\n<domain *>\n type discard\n</domain>\n";

/// Connects, and returns the connection and the server's first line.
async fn greeting(server: SocketAddr) -> Result<(TcpStream, String)> {
    let (mut stream, mut line) = (TcpStream::connect(server).await?, String::new());
    timeout(Duration::from_secs(30), BufReader::new(&mut stream).read_line(&mut line)).await??;
    Ok((stream, line))
}

fn metric(page: &str, name: &str) -> Result<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name));
    Ok(value.with_context(|| format!("no {name} in {page}"))?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_on_all_listeners_do_not_block_mail() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let config = format!(
        "{}smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\ntotal-max-smtp-in 1000\n{RELAY}\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        base_config(directory.path()),
        sink.address.port()
    );
    std::fs::write(directory.path().join("config"), config)?;
    // The descriptor limit grows with the number of cores, because a node's threads use several
    // descriptors per core.
    let limit = 160 + 8 * std::thread::available_parallelism()?.get();
    let before =
        ["sh", "-c", &format!("ulimit -n {limit} && exec \"$@\""), "sh"].map(str::to_owned);
    let launch = Launch {
        directory: directory.path().into(),
        command_prefix: before.into(),
        ..Launch::default()
    };
    let node = Node::launch(&launch).await?;
    let warning = "total-max-smtp-in 1000 and total-max-smtp-out 1200 do not fit";
    eventually("the warning", async || node.log().contains(warning).then_some(())).await?;
    ensure!(node.mtactl(&["reload"]).await?.contains(warning));

    let mut sender = Client::connect(node.listeners[0]).await?;
    sender.ehlo().await?;
    let mut idle = Vec::new();
    loop {
        let (stream, line) = greeting(node.listeners[0]).await?;
        if !line.starts_with("220") {
            ensure!(line.starts_with("421") && !idle.is_empty(), "{line}");
            break;
        }
        idle.push(stream);
    }
    let page = node.get_health("/metrics").await?;
    ensure!(metric(&page, "process_max_fds")? == limit as f64);
    ensure!(metric(&page, "convoy_descriptor_shortages_total{consumer=\"inbound\"}")? >= 1.0);
    let mut operators = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(node.health.context("no health listener")?).await?);
        operators.push(UnixStream::connect(directory.path().join("mtad.sock")).await?);
    }
    for n in 0..40 {
        let to = format!("ann@d{n}.example");
        let reply = sender.message("a@client.example", &[&to], "Subject: x\n\nhello").await?;
        ensure!(reply.code == 250, "{reply:?}");
    }
    sink.wait_for(40).await;
    let open =
        std::fs::read_dir(format!("/proc/{}/fd", node.pid().context("the node has exited")?))?
            .count();
    ensure!(open + 24 <= limit, "{open} of {limit} descriptors are open");
    drop((idle, operators, sender));
    node.stop().await
}

/// Sends messages for a second and a half in the first session that the server greets with `220`.
async fn first_session(server: SocketAddr) -> Result<()> {
    let mut client = loop {
        match Client::connect(server).await {
            Ok(client) => break client,
            Err(_) => sleep(Duration::from_millis(2)).await,
        }
    };
    client.ehlo().await?;
    for _ in 0..15 {
        let reply =
            client.message("a@client.example", &["b@x.example"], "Subject: x\n\nhi").await?;
        ensure!(reply.code == 250, "{reply:?}");
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_greets_with_220_only_when_it_can_accept_mail() -> Result<()> {
    let directory = TempDir::new()?;
    let mut cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), format!("{RELAY}{DISCARD}")))
            .await?;
    for number in 0..3 {
        cluster.terminate(number).await?;
        let session = timeout(Duration::from_secs(60), first_session(cluster.member(number).smtp));
        let (served, started) = tokio::join!(session, cluster.restart(number));
        started?;
        served?.with_context(|| format!("node {number}"))?;
        cluster.wait_healthy().await?;
    }

    for number in 0..3 {
        cluster.kill(number).await?;
    }
    let log = cluster.member(0).directory.join("mtad.log");
    let times_ready =
        || std::fs::read_to_string(&log).unwrap_or_default().matches("mtad ready").count();
    let before = times_ready();
    cluster.restart(0).await?;
    let (_, line) = greeting(cluster.member(0).smtp).await?;
    ensure!(line.starts_with("421") && times_ready() == before, "without a quorum: {line}");
    ensure!(cluster.mtactl(0, &["--local", "status"]).await?.contains("no partition has a leader"));
    cluster.restart(1).await?;
    eventually("ready", async || (times_ready() > before).then_some(())).await?;
    cluster.submit_to(0, "b@x.example").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_configuration_reports_its_status_to_systemd() -> Result<()> {
    let directory = TempDir::new()?;
    let at = |name: &str| directory.path().join(name).display().to_string();
    let own = format!(
        "<smtp-listener 127.0.0.1:0>\n source clients\n</smtp-listener>\n\
         cluster-listener 127.0.0.1:{}\nhealth-listener 127.0.0.1:0\n",
        convoy_tests::programs::free_port()?
    );
    std::fs::write(at("config"), base_config(directory.path()) + &own)?;
    std::fs::write(at("shared"), "<source clients>\n always-allow-relaying yes\n</source>\n")?;
    let systemd = UnixDatagram::bind(at("notify"))?;
    let next_notification = async || {
        let mut text = [0; 256];
        let length = timeout(Duration::from_secs(60), systemd.recv(&mut text)).await??;
        anyhow::Ok(String::from_utf8_lossy(&text[..length]).trim().to_owned())
    };
    let environment = vec![("NOTIFY_SOCKET".to_owned(), at("notify"))];
    let launch = Launch { directory: directory.path().into(), environment, ..Launch::default() };
    let node = Node::launch(&launch).await?;
    ensure!(next_notification().await?.starts_with("STATUS=not ready: no configuration yet"));
    assert_eq!(next_notification().await?, "READY=1");
    ensure!(greeting(node.listeners[0]).await?.1.starts_with("421"));
    ensure!(!node.log().contains("mtad ready"));
    node.mtactl(&["cluster", "init"]).await?;
    node.mtactl(&["config", "push", &at("shared")]).await?;
    while next_notification().await? != "STATUS=ready" {}
    ensure!(node.get_health("/health/ready").await?.starts_with("HTTP/1.1 200"));
    ensure!(greeting(node.listeners[0]).await?.1.starts_with("220"));
    Ok(())
}
