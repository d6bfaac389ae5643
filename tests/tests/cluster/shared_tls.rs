//! Tests of the TLS state that nodes share: session tickets that are valid on every node, hosts
//! with broken TLS, and recent statistics. Also tests outbound session resumption.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use rustls::server::StoresServerSessions;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

async fn bootstrap(directory: &TempDir, nodes: u8, shared: &str) -> Result<Cluster> {
    let shared = format!(
        "queue-partitions 3\n\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n allow-starttls yes\n</source>\n{shared}"
    );
    Cluster::bootstrap(ClusterSpec::steady(nodes, directory.path(), shared)).await
}

/// Runs a session with `openssl s_client`, and returns whether it resumed an earlier one.
async fn resumes(node: SocketAddr, words: &[&str], directory: &Path) -> Result<bool> {
    let mut child = Command::new("openssl")
        .args(["s_client", "-starttls", "smtp", "-ign_eof", "-crlf", "-connect"])
        .arg(node.to_string())
        .args(words)
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("this test needs the program openssl")?;
    let mut input = child.stdin.take().context("no standard input")?;
    // Send commands before closing, because TLS 1.3 session tickets arrive only together with the
    // server's replies.
    input.write_all(b"EHLO client.example\nQUIT\n").await?;
    let output = tokio::time::timeout(std::time::Duration::from_secs(30), child.wait_with_output());
    let output = output.await.context("s_client timed out")??;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    match (text.contains("\nReused, TLSv1."), text.contains("\nNew, TLSv1.")) {
        (true, false) => Ok(true),
        (false, true) => Ok(false),
        _ => anyhow::bail!("no session: {text}{errors}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_one_node_began_is_resumed_by_another() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path().join("server.pem");
    TestCa::new("test")?.issue(&["localhost"])?.write(&path)?;
    let shared = format!("smtp-server-tls-certificate {}\n", path.display());
    let cluster = bootstrap(&directory, 3, &shared).await?;
    let [one, other] = [0, 1].map(|number| cluster.member(number).smtp);
    for version in ["-tls1_2", "-tls1_3"] {
        let begin = [version, "-sess_out", "session.pem"];
        let resume = [version, "-sess_in", "session.pem"];
        // A node that has just joined receives the ticket secret asynchronously.
        eventually("the other node to resume", async || {
            let began = resumes(one, &begin, directory.path()).await.ok()?;
            assert!(!began, "{version}: the first session must not be a resumption");
            resumes(other, &resume, directory.path()).await.ok()?.then_some(())
        })
        .await
        .context(version)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_resumes_sessions_after_a_restart() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path().join("server.pem");
    TestCa::new("test")?.issue(&["localhost"])?.write(&path)?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {}\n\
         <source 127.0.0.1>\n allow-starttls yes\n</source>\n",
        path.display()
    );
    let node = Node::start(directory.path(), &config).await?;
    let address = node.listeners[0];
    let (begin, resume) = (["-sess_out", "session.pem"], ["-sess_in", "session.pem"]);
    eventually("a ticket", async || {
        resumes(address, &begin, directory.path()).await.ok()?;
        resumes(address, &resume, directory.path()).await.ok()?.then_some(())
    })
    .await?;
    resumes(address, &begin, directory.path()).await?;
    node.stop().await?;
    let node = Node::restart(directory.path()).await?;
    let address = node.listeners[0];
    ensure!(resumes(address, &resume, directory.path()).await?, "the ticket secret was lost");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_skip_tls_for_a_broken_host_until_it_is_forgotten() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::BrokenHandshake)).await?;
    let directory = TempDir::new()?;
    let shared = format!(
        // One session per message, so that sessions can be counted.
        "<domain *>\n smtp-hosts [127.0.0.1]:{}\n use-starttls yes\n \
         max-msg-per-connection 1\n</domain>\n",
        sink.address.port()
    );
    let cluster = bootstrap(&directory, 3, &shared).await?;
    // The host is listed when one node has had three failures.
    let mut sent = 0;
    while cluster.json(0, &["tls", "broken"]).await?["host"][0].is_null() {
        sent += 1;
        ensure!(sent <= 7, "the host is not listed");
        cluster.submit_to(0, "first@broken.example").await?;
        sink.wait_for(sent).await;
    }
    for by in 0..3 {
        let known = eventually("all nodes to list the broken host", async || {
            let known = cluster.json(by, &["tls", "broken"]).await.ok()?;
            (known["host"][0]["onlyNode"] == 0).then_some(known)
        })
        .await?;
        let host = &known["host"][0];
        assert_eq!(host["address"], sink.address.to_string(), "{known}");
        assert_eq!(host["name"], "127.0.0.1", "{known}");
        ensure!(host["reason"].as_str().is_some_and(|reason| !reason.is_empty()), "{known}");
        ensure!(host["since"].as_str() < host["until"].as_str(), "{known}");
    }
    let failed = sink.handshakes_failed();
    for by in 0..3 {
        cluster.submit_to(by, &format!("user{by}@broken.example")).await?;
    }
    sink.wait_for(sent + 3).await;
    assert_eq!(sink.handshakes_failed(), failed, "another node attempted a handshake");

    let said = cluster.mtactl(1, &["tls", "forget", "127.0.0.1"]).await?;
    ensure!(said.contains("1 host forgotten"), "{said}");
    for by in 0..3 {
        eventually("all nodes to forget the broken host", async || {
            let known = cluster.json(by, &["tls", "broken"]).await.ok()?;
            known["host"].as_array()?.is_empty().then_some(())
        })
        .await?;
    }
    cluster.submit_to(2, "again@broken.example").await?;
    sink.wait_for(sent + 4).await;
    ensure!(sent >= 2 && sink.handshakes_failed() > failed, "{sent} messages, {failed} failures");

    let lately = cluster.json(2, &["show", "tls", "broken.example"]).await?;
    let domain = &lately["domain"][0];
    // There may be more than five sessions, because the node can open an extra one that finds
    // nothing left to send.
    ensure!(domain["sessions"].as_u64() >= Some(5), "{lately}");
    assert_eq!((&domain["encrypted"], &domain["clear"]), (&Value::from(0), &domain["sessions"]));
    ensure!(domain["inClear"]["handshake failed"].as_u64() > Some(sent as u64), "{lately}");
    ensure!(domain["inClear"]["known to fail"].as_u64() >= Some(3), "{lately}");
    let mut failures = domain["failure"].as_array().into_iter().flatten();
    let counted = failures.find(|it| it["kind"] == "handshake failed").map(|it| &it["count"]);
    assert_eq!(counted, Some(&domain["inClear"]["handshake failed"]), "{lately}");
    Ok(())
}

/// Starts a node that sends each message over a new connection and verifies the server's
/// certificate. It resumes sessions only for `resumes.example`.
async fn sender(directory: &TempDir, authority: &TestCa, sink: &Sink) -> Result<Node> {
    let roots = directory.path().join("roots.pem");
    std::fs::write(&roots, authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records t, tq\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n max-msg-per-connection 1\n\
         require-starttls yes\n smtp-tls-ca-file {}\n</domain>\n\
         <domain resumes.example>\n reuse-ssl-session yes\n</domain>\n",
        sink.address.port(),
        roots.display()
    );
    Node::start(directory.path(), &config).await
}

/// Sends three messages, each after the previous connection has closed, so that it can resume that
/// connection's session.
async fn send_three(node: &Node, sink: &Sink, domain: &str) -> Result<()> {
    let before = sink.messages().len();
    for n in 0..3 {
        node.submit(&format!("user{n}@{domain}"), "").await?;
        sink.wait_for(before + n + 1).await;
        eventually("the session to be counted and closed", async || {
            let status = node.json(&["status"]).await.ok()?;
            (status["status"]["conn"]["smtpOut"]["cur"] == 0).then_some(())
        })
        .await?;
    }
    Ok(())
}

/// The `show tls` statistics of a domain.
async fn tls_stats(node: &Node, domain: &str) -> Result<Value> {
    Ok(node.json(&["show", "tls", domain]).await?["domain"][0].clone())
}

/// A server-side session store that panics when a client tries to resume.
#[derive(Debug, Default)]
struct PanickingSessionStore(AtomicUsize);

impl StoresServerSessions for PanickingSessionStore {
    fn put(&self, _: Vec<u8>, _: Vec<u8>) -> bool {
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.take(key)
    }

    fn take(&self, _: &[u8]) -> Option<Vec<u8>> {
        self.0.fetch_add(1, Ordering::SeqCst);
        panic!("simulated server failure on resumption");
    }

    fn can_cache(&self) -> bool {
        true
    }
}

/// A server that fails only when it is offered session resumption must not be recorded as having
/// broken TLS.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_resume_gets_a_full_handshake_at_once() -> Result<()> {
    let authority = TestCa::new("ours")?;
    let sessions = Arc::new(PanickingSessionStore::default());
    let mut tls = (*authority.issue(&["127.0.0.1"])?.server_config(None)?).clone();
    tls.session_storage = Arc::clone(&sessions) as _;
    let sink = Sink::start(Behaviour::new(Tls::Offered(Arc::new(tls)))).await?;
    let directory = TempDir::new()?;
    let node = sender(&directory, &authority, &sink).await?;
    send_three(&node, &sink, "resumes.example").await?;
    ensure!(
        sink.messages().iter().all(|message| message.encrypted),
        "a message was sent in plaintext"
    );
    assert_eq!(sessions.0.load(Ordering::SeqCst), 1, "the node tried to resume again");
    let domain = tls_stats(&node, "resumes.example").await?;
    let counts = [&domain["encrypted"], &domain["resumed"], &domain["failed"]];
    assert_eq!(counts, [3, 0, 0], "{domain}");
    assert_eq!(domain["failure"][0]["kind"], "session not resumed", "{domain}");
    // Nothing was deferred, and the host's TLS is not marked as broken.
    ensure!(rows::read(directory.path(), "acct")?.is_empty(), "a message was deferred");
    let broken = node.json(&["tls", "broken"]).await?;
    assert_eq!(broken["host"], serde_json::json!([]), "{broken}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_session_keeps_the_verification_result_of_its_full_handshake() -> Result<()> {
    let authority = TestCa::new("ours")?;
    let tls = authority.issue(&["127.0.0.1"])?.server_config(None)?;
    let sink = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let directory = TempDir::new()?;
    let node = sender(&directory, &authority, &sink).await?;
    for domain in ["resumes.example", "full.example"] {
        send_three(&node, &sink, domain).await?;
    }
    let resumes = tls_stats(&node, "resumes.example").await?;
    let full = tls_stats(&node, "full.example").await?;
    assert_eq!((&resumes["encrypted"], &resumes["resumed"]), (&Value::from(3), &Value::from(2)));
    assert_eq!((&full["encrypted"], &full["resumed"]), (&Value::from(3), &Value::from(0)));
    assert_eq!(resumes["verdict"]["Verified"], 3, "{resumes}");
    assert_eq!(full["verdict"]["Verified"], 3, "{full}");
    let metrics = node.get_health("/metrics").await?;
    ensure!(metrics.contains("\nconvoy_tls_outcomes_total{outcome=\"resumed\"} 2\n"), "{metrics}");
    ensure!(metrics.contains("\nconvoy_tls_sessions_total{protocol=\"TLSv1.3\"} 6\n"), "{metrics}");
    node.stop().await
}
