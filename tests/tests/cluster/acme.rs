//! Tests of ACME against Pebble, which validates every name over HTTP. OpenSSL verifies what the
//! nodes present.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::certificates::TestCa;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::pebble::Pebble;
use convoy_tests::pebble::renewal_info::RenewalInfoProxy;
use convoy_tests::programs::{free_port, run, try_run};
use convoy_tests::topology::Topology;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

const NAME: &str = "mta.example";
const LONG: Duration = Duration::from_secs(90 * 86_400);
const SHORT: Duration = Duration::from_secs(12);
const STARTTLS: &[&str] = &["-starttls", "smtp"];
const SOURCE: &str = "<source 0/0>\n allow-starttls yes\n</source>\n";

fn entry(address: IpAddr) -> Entry {
    match address {
        IpAddr::V4(address) => Entry::Address(address),
        IpAddr::V6(_) => Entry::Broken,
    }
}

/// The certificate that a server presents, if it is valid for `name` under `root`.
async fn presented(
    server: SocketAddr,
    options: &[&str],
    name: &str,
    root: &Path,
) -> Option<String> {
    let (server, root) = (server.to_string(), root.display().to_string());
    let connect = ["s_client", "-connect", &server, "-no_check_time", "-verify_return_error"];
    let verify = ["-CAfile", &root, "-verify_hostname", name];
    let (is_valid, text) = try_run("openssl", &[&connect, options, &verify].concat()).await.ok()?;
    Some(text.split("CERTIFICATE-----").nth(1).filter(|_| is_valid)?.to_owned())
}

/// Waits until all nodes present the same valid certificate in STARTTLS, other than `old`.
async fn agreed(cluster: &Cluster, name: &str, ca: &Pebble, old: &str) -> Result<String> {
    let same = eventually("all nodes to present a new certificate", async || {
        let mut seen = Vec::new();
        for server in cluster.listeners() {
            seen.push(presented(server, STARTTLS, name, &ca.root).await.filter(|it| it != old)?);
        }
        seen.iter().all(|one| *one == seen[0]).then(|| seen[0].clone())
    });
    same.await.with_context(|| format!("{}\n{}", cluster.logs(), ca.log()))
}

async fn push(cluster: &Cluster, directory: &Path, ca: &Pebble, names: &str) -> Result<()> {
    let path = directory.join("shared");
    std::fs::write(&path, format!("{SOURCE}{}acme-host-name {names}\n", ca.directives))?;
    cluster.mtactl(0, &["config", "push", &path.display().to_string()]).await.map(drop)
}

fn append(directory: &Path, lines: &str) -> Result<()> {
    let path = directory.join("config");
    Ok(std::fs::write(&path, std::fs::read_to_string(&path)? + lines)?)
}

/// The state of ACME on a node.
async fn status(node: &Node) -> Option<Value> {
    Some(node.json(&["--local", "cert", "show"]).await.ok()?["node"][0]["acme"].take())
}

async fn failed(node: &Node) -> Result<Value> {
    let has_error = |acme: &Value| acme["lastError"].as_str().is_some_and(|it| !it.is_empty());
    let failure = eventually("a failed order", async || status(node).await.filter(has_error));
    failure.await.with_context(|| node.log())
}

/// Gives the leader time for two checks, in which it would start an order that is due.
async fn let_the_leader_decide() {
    tokio::time::sleep(Duration::from_millis(2200)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_order_once_and_switch_together() -> Result<()> {
    let directory = TempDir::new()?;
    let (place, topology, port) = (directory.path(), Topology::loopback(), free_port()?);
    let http = [0, 1, 2].map(|node| SocketAddr::new(topology.address(node), port));
    let gate = TcpListener::bind((topology.host(), port)).await?;
    let zone = [(NAME, entry(http[2].ip())), ("gated.example", entry(topology.host()))];
    let dns = dns::serve(HashMap::from(zone)).await?;
    let ca = Pebble::start(&place.join("ca"), dns, port, LONG).await?;
    let mut brief = Pebble::start(&place.join("brief"), dns, port, SHORT).await?;
    let spec =
        ClusterSpec::steady(3, place, format!("queue-partitions 1\nname-server {dns}\n{SOURCE}"));
    let mut cluster = Cluster::bootstrap(ClusterSpec { topology, ..spec }).await?;
    for node in cluster.all() {
        let listener = format!("acme-listener {}\n", http[usize::from(node)]);
        append(&cluster.member(node).directory, &listener)?;
        cluster.mtactl(node, &["--local", "reload"]).await?;
    }
    cluster.transfer("meta", 0).await?;

    // The name leads to node 2 alone, which does not order.
    push(&cluster, place, &ca, NAME).await?;
    let first = agreed(&cluster, NAME, &ca, "").await?;
    assert_eq!(ca.orders_and_certificates(), (1, 1));
    ensure!(!cluster.log(2).contains("ordering a certificate"), "{}", cluster.log(2));

    // The leader changes while the CA waits at the gate. Its successor continues the order.
    cluster.transfer("meta", 0).await?;
    push(&cluster, place, &ca, &format!("{NAME} gated.example")).await?;
    let mut client = tokio::time::timeout(Duration::from_secs(60), gate.accept()).await??.0;
    cluster.transfer("meta", 1).await?;
    tokio::spawn(async move {
        while let Ok(mut server) = TcpStream::connect(http[2]).await {
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
            let Ok((next, _)) = gate.accept().await else { return };
            client = next;
        }
    });
    let second = agreed(&cluster, "gated.example", &ca, &first).await?;
    assert_eq!(ca.orders_and_certificates(), (2, 2));
    cluster.node(1)?.wait_for_log("has issued the certificate").await?;

    // Another CA, whose certificate is soon renewed.
    push(&cluster, place, &brief, NAME).await?;
    let third = agreed(&cluster, NAME, &brief, &second).await?;
    agreed(&cluster, NAME, &brief, &third).await?;

    // The CA is down at the next renewal. The back-off and the certificate outlive the leader.
    brief.stop().await?;
    let failure = failed(cluster.node(2)?).await?;
    ensure!(failure["lastError"].to_string().contains("no response from"), "{failure}");
    let renewed = agreed(&cluster, NAME, &brief, &third).await?;
    let leader = cluster.wait_leader("meta").await?;
    cluster.terminate(leader).await?;
    cluster.restart(leader).await?;
    cluster.wait_leader("meta").await?;
    let_the_leader_decide().await;
    assert_eq!(status(cluster.node(leader)?).await, Some(failure));
    assert_eq!(agreed(&cluster, NAME, &brief, "").await?, renewed);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_recovers_from_a_failed_validation_and_keeps_its_certificate() -> Result<()> {
    let directory = TempDir::new()?;
    let (place, port, web_port) = (directory.path(), free_port()?, free_port()?);
    let dns = dns::serve(HashMap::from([(NAME, entry([127, 0, 0, 1].into()))])).await?;
    let ca = Pebble::start(&place.join("ca"), dns, port, LONG).await?;
    // The API listener has a file for the same name and another one, and SMTP has no file.
    let own_ca = TestCa::new("files")?;
    let file = own_ca.issue(&[NAME, "api.example"])?.write(&place.join("api.pem"))?;
    let own_root = place.join("files.pem");
    std::fs::write(&own_root, own_ca.pem())?;
    let config = format!(
        "name-server {dns}\nsmtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n{SOURCE}\
         http-mgmt-port {web_port}\nhttp-access 127.0.0.1 monitor\n\
         <transmissions-api-listener 127.0.0.1:0>\n tls-certificate {}\n\
         </transmissions-api-listener>\n\
         {}acme-host-name {NAME}\nacme-contact postmaster@{NAME}\n",
        file.display(),
        ca.directives
    );
    let node = Node::start(place, &config).await?;

    // There is no acme-listener yet.
    let error = failed(&node).await?["lastError"].to_string();
    ensure!(error.contains("could not validate mta.example"), "{error}");
    ensure!(error.contains("connection refused") && error.contains("(on n1)"), "{error}");
    let shown = node.mtactl(&["cert", "show"]).await?;
    ensure!(shown.contains("  ACME placeholder\n") && shown.contains("last error"), "{shown}");
    let smtp = node.listeners[0].to_string();
    let session = run("openssl", &["s_client", "-starttls", "smtp", "-connect", &smtp]).await?;
    ensure!(session.contains("ACME placeholder"), "{session}");

    append(place, &format!("acme-listener 127.0.0.1:{port}\n"))?;
    node.mtactl(&["reload"]).await?;
    let said = node.mtactl(&["cert", "reload"]).await?;
    ensure!(said.contains("is tried again now"), "{said}");
    let starttls = async |node: &Node| presented(node.listeners[0], STARTTLS, NAME, &ca.root).await;
    let issued = eventually("the certificate", async || starttls(&node).await).await;
    let issued = Some(issued.with_context(|| node.log())?);
    for https in [node.api[0], ([127, 0, 0, 1], web_port).into()] {
        assert_eq!(presented(https, &["-servername", NAME], NAME, &ca.root).await, issued);
    }
    let other = presented(node.api[0], &["-servername", "api.example"], NAME, &own_root).await;
    ensure!(other.is_some(), "the file no longer serves its other name");
    let shown = node.mtactl(&["cert", "show"]).await?;
    ensure!(shown.contains("  ACME\n") && shown.contains("next renewal"), "{shown}");
    ensure!(!shown.contains("placeholder") && !shown.contains("last error"), "{shown}");
    let metrics = node.get_health("/metrics").await?;
    let days = format!("convoy_certificate_days_left{{certificate=\"smtp {smtp}\"}} ");
    let days: f64 =
        metrics.lines().find_map(|it| it.strip_prefix(&days)).context("no metric")?.parse()?;
    ensure!((89.0..=90.0).contains(&days), "{days}");

    let url = |path: &str| format!("http://127.0.0.1:{port}{path}");
    for (method, path, expected) in [
        ("GET", "/metrics", "404"),
        ("GET", "/.well-known/acme-challenge/short", "404"),
        ("POST", "/.well-known/acme-challenge/short", "405"),
    ] {
        let options = ["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-X"];
        assert_eq!(run("curl", &[&options[..], &[method, &url(path)]].concat()).await?, expected);
    }

    // The keys are sealed as soon as there is a sealing key, and a restart orders nothing.
    let sealing = place.join("sealing.key");
    std::fs::write(&sealing, "ab".repeat(32))?;
    append(place, &format!("sealing-key-file {}\n", sealing.display()))?;
    node.mtactl(&["reload"]).await?;
    eventually("sealing", async || node.log().contains("ACME keys are sealed").then_some(()))
        .await?;
    node.stop().await?;
    let node = Node::restart(place).await?;
    assert_eq!(starttls(&node).await, issued);
    let_the_leader_decide().await;
    assert_eq!(ca.orders_and_certificates(), (2, 1));

    // If the sealing key is lost, the node orders again with a new account.
    std::fs::write(&sealing, "cd".repeat(32))?;
    node.mtactl(&["reload"]).await?;
    let is_new = |now: &String| Some(now) != issued.as_ref();
    let replaced = eventually("a replacement", async || starttls(&node).await.filter(is_new)).await;
    replaced.with_context(|| node.log())?;
    assert_eq!(ca.orders_and_certificates(), (3, 2));
    node.stop().await
}

/// Renewal information whose window is the second in which `at` lies.
fn window(at: Timestamp) -> Value {
    let text = |at: Timestamp| at.local().strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
    let window = json!({"start": text(at), "end": text(at + Duration::from_secs(1))});
    json!({"suggestedWindow": window, "explanationURL": "https://ca.example/incident"})
}

/// Waits until the node has logged this many times of renewal that follow from a window.
async fn wait_for_windows(node: &Node, count: usize) -> Result<()> {
    let logged = || node.log().matches("; see https://ca.example/incident").count();
    let waiting = eventually("a time of renewal", async || (logged() >= count).then_some(()));
    waiting.await.with_context(|| node.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_moves_the_renewal_but_cannot_cause_a_loop() -> Result<()> {
    let directory = TempDir::new()?;
    let (place, port) = (directory.path(), free_port()?);
    let zone = [NAME, "more.example"].map(|name| (name, entry([127, 0, 0, 1].into())));
    let dns = dns::serve(HashMap::from(zone)).await?;
    let ca = Pebble::start(&place.join("ca"), dns, port, Duration::from_secs(6 * 86_400)).await?;
    let proxy = RenewalInfoProxy::start(&ca).await?;
    let day = Duration::from_secs(86_400);
    let suggested = Timestamp::now() + day * 3;
    proxy.script().info = window(suggested);
    let config = format!(
        "name-server {dns}\nsmtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n{SOURCE}\
         {}acme-host-name {NAME}\nacme-listener 127.0.0.1:{port}\n",
        proxy.directives
    );
    let node = Node::start(place, &config).await?;
    let starttls = async || presented(node.listeners[0], STARTTLS, NAME, &ca.root).await;
    let next_order = async || status(&node).await.map(|mut acme| acme["nextOrder"].take());
    wait_for_windows(&node, 1).await?;
    assert_eq!(next_order().await, Some(json!(suggested.to_string())));
    let first = eventually("the certificate", async || starttls().await).await?;

    // A new certificate for six days causes no warning.
    let shown = node.mtactl(&["cert", "show"]).await?;
    ensure!(!shown.contains("expires on"), "{shown}");
    let metrics = node.get_health("/metrics").await?;
    let place_of_use = format!("certificate=\"smtp {}\"", node.listeners[0]);
    let quiet = format!("convoy_certificate_expiring{{{place_of_use}}} 0\n");
    ensure!(metrics.contains(&quiet), "{metrics}");

    // A response without a window changes nothing.
    proxy.script().info = json!({"suggestedWindow": {}});
    node.mtactl(&["cert", "reload"]).await?;
    node.wait_for_log("the response has no valid window").await?;
    assert_eq!(next_order().await, Some(json!(suggested.to_string())));

    // The CA calls every certificate overdue. The first is replaced at once, and the second stays.
    proxy.script().info = window(Timestamp::now() - day);
    node.mtactl(&["cert", "reload"]).await?;
    wait_for_windows(&node, 3).await?;
    let_the_leader_decide().await;
    assert_eq!(ca.orders_and_certificates(), (2, 2));
    eventually("the second one", async || starttls().await.filter(|it| *it != first)).await?;
    let asked = proxy.script().asked.clone();
    let (first_id, second_id) = (asked.first().cloned(), asked.last().cloned());
    assert_eq!(asked.iter().filter(|id| Some(*id) == second_id.as_ref()).count(), 1, "{asked:?}");

    // An order succeeds even if the CA does not accept it as a replacement.
    proxy.script().is_already_replaced = true;
    append(place, "acme-host-name more.example\n")?;
    node.mtactl(&["reload"]).await?;
    wait_for_windows(&node, 4).await?;
    assert_eq!(ca.orders_and_certificates(), (3, 3));
    assert_eq!(proxy.script().replaces, [None, first_id, second_id, None]);
    node.stop().await
}
