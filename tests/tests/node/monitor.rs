//! Tests of the web monitor on a node with traffic: its pages as read by an independent client, and
//! the commands that it accepts.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run, try_run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// A virtual MTA name that attempts HTML injection.
const HOSTILE: &str = "<img&src=x>";
/// An SMTP reply that attempts script injection.
const REPLY: &str = "450 4.2.0 <script>alert(1)</script> later";

async fn read(port: u16, authority: Option<&Path>) -> Result<Value> {
    let script = convoy_tests::package_directory().join("monitor.py").display().to_string();
    let url = format!("http://127.0.0.1:{port}");
    let authority = authority.map(|path| path.display().to_string());
    let arguments: Vec<&str> =
        [script.as_str(), &url].into_iter().chain(authority.as_deref()).collect();
    Ok(serde_json::from_str(&run("python3", &arguments).await?)?)
}

async fn status(node: &Node) -> Result<Value> {
    Ok(serde_json::from_str(&node.mtactl(&["--json", "show", "status"]).await?)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_monitor_serves_the_same_data_as_mtactl() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered).answering("busy", REPLY)).await?;
    let (directory, port) = (TempDir::new()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-log-requests yes\n\
         http-access 127.0.0.2 none\nhttp-access 127.0.0.1 monitor\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
         process-x-virtual-mta yes\n</source>\n\
         <virtual-mta {HOSTILE}>\n smtp-source-host 127.0.0.1 v1.example\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    for n in 0..3 {
        node.submit(&format!("user{n}@a.example"), "").await?;
    }
    let headers = format!("x-virtual-mta: {HOSTILE}\nx-job: <b>spring</b>\n");
    node.submit("busy@b.example", &headers).await?;
    let own = eventually("mail to go through", async || {
        let status = status(&node).await.ok()?;
        let delivered = status["data"]["status"]["traffic"]["total"]["out"]["rcp"].as_u64()?;
        let queues = node.mtactl(&["show", "queues"]).await.ok()?;
        (delivered == 3 && !queues.contains("a.example") && queues.contains("later"))
            .then_some(status)
    })
    .await?;

    let found = read(port, None).await?;
    for part in ["traffic", "queue", "startupTime", "status"] {
        let (ours, theirs) =
            (&own["data"]["status"][part], &found["status"]["data"]["status"][part]);
        assert_eq!(ours, theirs, "{part}");
    }
    assert_eq!(found["delivered"], "3");
    assert_eq!(found["success"], true);
    let queue = format!("b.example/{HOSTILE}");
    assert_eq!(found["queues"], serde_json::json!([queue]));
    assert_eq!(found["strangers"], serde_json::json!([403, 403, 403]));

    // Names must appear as text, without injecting any elements.
    let links = &found["links"]["queues"].to_string();
    ensure!(links.contains(&queue), "{links}");
    let elements = found["elements"].as_array().context("no elements")?;
    ensure!(elements.iter().any(|name| name == "table"), "{elements:?}");
    for element in ["img", "script", "b"] {
        ensure!(!elements.iter().any(|name| name == element), "{element} in {elements:?}");
    }
    let detail = found["detail"].as_str().unwrap_or_default();
    ensure!(detail.contains("<script>alert(1)</script> later"), "{detail}");
    let policy = found["policy"].as_str().unwrap_or_default();
    ensure!(policy.starts_with("default-src 'none'; script-src 'self'"), "{policy}");
    assert_eq!(found["page"], "<!doctype html>");
    let line = "web monitor: 127.0.0.2 GET /ui/status 403";
    eventually("the log", async || node.log().contains(line).then_some(())).await?;
    node.stop().await
}

/// Whether the port accepts connections.
async fn is_open(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_opens_and_closes_the_https_monitor() -> Result<()> {
    let (directory, port) = (TempDir::new()?, free_port()?);
    let authority = TestCa::new("test")?;
    let certificate = directory.path().join("mail.pem");
    authority.issue(&["mta.example", "127.0.0.1"])?.write(&certificate)?;
    let trusted = directory.path().join("ca.pem");
    std::fs::write(&trusted, authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\n\
         smtp-server-tls-certificate {}\n",
        certificate.display()
    );
    let node = Node::start(directory.path(), &config).await?;
    ensure!(!is_open(port).await, "the monitor is listening although no client has access");

    let path = directory.path().join("config");
    let before = std::fs::read_to_string(&path)?;
    std::fs::write(&path, format!("{before}http-access 127.0.0.1 monitor\n"))?;
    node.mtactl(&["reload"]).await?;
    eventually("the monitor", async || is_open(port).await.then_some(())).await?;
    let found = read(port, Some(&trusted)).await?;
    let url = found["url"].as_str().unwrap_or_default();
    assert_eq!(url, format!("https://127.0.0.1:{port}/status?format=json"));
    assert_eq!(found["status"]["data"]["mta"]["webUI"]["protocol"], "https");
    let shown = node.mtactl(&["cert", "show"]).await?;
    ensure!(shown.contains("web monitor"), "{shown}");

    std::fs::write(&path, before)?;
    node.mtactl(&["reload"]).await?;
    eventually("the monitor to close", async || (!is_open(port).await).then_some(())).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_untrusted_client_certificate_is_rejected_and_logged() -> Result<()> {
    let (directory, port) = (TempDir::new()?, free_port()?);
    let (ours, theirs) = (TestCa::new("ours")?, TestCa::new("theirs")?);
    let file = |name: &str| directory.path().join(name).display().to_string();
    ours.issue(&["mta.example", "127.0.0.1"])?.write(Path::new(&file("mail.pem")))?;
    ours.issue(&["ann.example"])?.write(Path::new(&file("ann.pem")))?;
    theirs.issue(&["eve.example"])?.write(Path::new(&file("eve.pem")))?;
    let trusted = file("ca.pem");
    std::fs::write(&trusted, ours.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n\
         smtp-server-tls-certificate {}\nhttp-tls-ca-file {trusted}\nhttp-log-tls yes\n\
         http-log-data yes\n",
        file("mail.pem")
    );
    let node = Node::start(directory.path(), &config).await?;
    eventually("the monitor", async || is_open(port).await.then_some(())).await?;

    let url = format!("https://127.0.0.1:{port}/status?format=json");
    for (own, is_served) in [(None, true), (Some("ann.pem"), true), (Some("eve.pem"), false)] {
        let own = own.map(|name| ["--cert".to_owned(), file(name)]);
        let mut arguments = vec!["--silent", "--max-time", "30", "--cacert", &trusted, &url];
        arguments.extend(own.iter().flatten().map(String::as_str));
        let (_, answer) = try_run("curl", &arguments).await?;
        assert_eq!(answer.contains("startupTime"), is_served, "{own:?}: {answer}");
    }
    for line in [
        "web monitor: 127.0.0.1 tls:TLSv1.3 connected with",
        "web monitor: 127.0.0.1 tls:handshake failed: client certificate refused",
        "web monitor: 127.0.0.1 <<< {",
    ] {
        eventually(line, async || node.log().contains(line).then_some(())).await?;
    }
    node.stop().await
}

/// Sends an HTTP request with this method and path, with `form` as its body, and returns the
/// response.
async fn http_request(port: u16, request: &str, form: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let head = format!("Host: 127.0.0.1:{port}\r\nConnection: close\r\n");
    let content = format!("Content-Length: {}\r\n\r\n{form}", form.len());
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}{content}").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_pauses_a_queue_and_deletes_its_mail() -> Result<()> {
    let (directory, port) = (TempDir::new()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 operator\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records b\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:1\n retry-after 1h\n</domain>\n"
    );
    let node = Node::start(directory.path(), &config).await?;
    node.submit("one@a.example", "").await?;
    let page = http_request(port, "GET /ui/queueDetail?queue=a.example/*", "").await?;
    let field = page.split("name=\"CSRFToken\" value=\"").nth(1).context("no token")?;
    let token = field.split('"').next().unwrap_or_default();
    let give = async |command: &str| {
        http_request(port, "POST /ui/command", &format!("CSRFToken={token}&command={command}"))
            .await
    };

    let answer = give("pause+queue+a.example/*").await?;
    ensure!(answer.contains("Queue(s) paused."), "{answer}");
    eventually("the queue to be paused", async || {
        let page = http_request(port, "GET /ui/queues?only=paused", "").await.ok()?;
        page.contains("a.example/{default}</a>").then_some(())
    })
    .await?;
    // The queue's page leads to a count, and only that page has the button that deletes.
    ensure!(!page.contains("delete --queue") && page.contains("confirmDelete"), "{page}");
    let page = http_request(port, "GET /ui/confirmDelete?queue=a.example/*", "").await?;
    ensure!(page.contains("\"delete --queue=a.example/*\">Delete 1 recipient(s)<"), "{page}");
    let answer = give("delete+--queue=a.example/*").await?;
    ensure!(answer.contains("1 recipient(s) deleted."), "{answer}");
    let row = node.row("b", "one@a.example").await?;
    ensure!(row["dsnDiag"].contains("deleted by administrator"), "{row:?}");
    let logged = node.json(&["show", "actions", "--by", "web client 127.0.0.1"]).await?;
    assert_eq!(logged["action"][0]["result"], "1 recipient(s) deleted");
    let line = "web monitor: command from 127.0.0.1: delete --queue=a.example/*";
    eventually("the log", async || node.log().contains(line).then_some(())).await?;
    node.stop().await
}
