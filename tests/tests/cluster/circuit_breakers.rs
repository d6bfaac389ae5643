//! Tests that circuit breakers stop a bad list and no other mail, on the evidence of all nodes.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const AUTOMATIC: [&str; 3] = ["show", "actions", "--automatic"];

async fn start_sink() -> Result<Sink> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering("gone", "550 5.1.1 no such user")
        .answering("blocked", "554 5.7.1 rejected as spam")
        .answering("disliked", "451 4.7.1 this message looks like spam")
        .answering("grey", "451 4.7.1 greylisted")
        .answering("full", "452 4.2.2 mailbox full")
        .answering("shared", "451 4.7.0 too much mail from your IP address");
    Sink::start(behaviour).await
}

fn config(sink: &Sink, rest: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n \
         default-tenant acme\n</source>\n<acct-file acct.csv>\n records b\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n{rest}",
        sink.address.port()
    )
}

/// Starts a node whose first listener takes mail of the tenant `acme`, and its second of `other`.
/// Also returns the port of its console.
async fn start_node(directory: &TempDir, sink: &Sink, rest: &str) -> Result<(Node, u16)> {
    let port = free_port()?;
    let own = format!(
        "smtp-listener 127.0.0.1:0\nsmtp-listener 127.0.0.2:0 source=other\n\
         <source other>\n default-tenant other\n</source>\nhistory no\n\
         health-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 admin\n"
    );
    let node = Node::start(directory.path(), &(own + &config(sink, rest))).await?;
    for tenant in ["acme", "other"] {
        node.mtactl(&["tenant", "create", tenant]).await?;
    }
    Ok((node, port))
}

/// Submits `count` messages, each for one recipient. The address `to` gets a number in front.
async fn send(listener: SocketAddr, job: &str, to: &str, count: usize) -> Result<()> {
    let mut client = Client::connect(listener).await?;
    client.ehlo().await?;
    for n in 0..count {
        let text = format!("x-job: {job}\nSubject: x\n\nhello");
        let reply = client.message("news@shop.test", &[&format!("{n}{to}")], &text).await?;
        ensure!(reply.code == 250, "{reply:?}");
    }
    Ok(())
}

/// The messages that the sink has accepted for addresses that contain `to`.
fn received(sink: &Sink, to: &str) -> Vec<String> {
    let own = sink.messages().into_iter().filter(|mail| mail.recipients.concat().contains(to));
    own.map(|mail| String::from_utf8_lossy(&mail.data).into_owned()).collect()
}

async fn wait_for(sink: &Sink, to: &str, count: usize) -> Result<Vec<String>> {
    eventually(to, async || Some(received(sink, to)).filter(|all| all.len() >= count)).await
}

fn actions(reply: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let line = |one: &Value| format!("{}: {}", text(&one["command"]), text(&one["result"]));
    reply["action"].as_array().into_iter().flatten().map(line).collect()
}

/// Sends a request, whose `rest` begins with any further header fields, and returns the response.
async fn http(port: u16, request: &str, rest: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let head = format!("{request} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n");
    stream.write_all((head + rest).as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

fn has_all(text: &str, parts: &[&str]) -> Result<()> {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    ensure!(missing.is_empty(), "{missing:?} not in {text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_list_is_stopped_early_and_other_mail_is_not() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, start_sink().await?);
    let rule = "<circuit-breaker lists>\n max-hard-bounce-rate 10%\n min-recipients 20\n \
        trip-notify ops@ops.test\n</circuit-breaker>\n\
        <domain list.test>\n max-msg-rate 20/s\n</domain>\n";
    let (node, port) = start_node(&directory, &sink, rule).await?;
    node.mtactl(&["pause", "queue", "list.test/*"]).await?;
    send(node.listeners[0], "<i>*", "gone@list.test", 400).await?;
    node.mtactl(&["resume", "queue", "list.test/*"]).await?;

    let resume = "mtactl resume job --tenant acme '<i>*'";
    let mail = wait_for(&sink, "ops@ops.test", 1).await?.remove(0);
    has_all(&mail, &["Subject: circuit breaker lists paused a job", "100% hard bounces"])?;
    ensure!(!mail.contains("mtactl resume"), "{mail}");
    send(node.listeners[0], "<i>*", "held@list.test", 1).await?;
    for (listener, job) in [(0, "<i>2"), (0, ""), (1, "<i>*")] {
        send(node.listeners[listener], job, "free@list.test", 1).await?;
    }
    wait_for(&sink, "free@", 3).await?;
    let bounced = rows::read(directory.path(), "acct")?.len();
    ensure!(bounced < 200 && received(&sink, "held@").is_empty(), "{bounced} of 400 were sent");

    let (job, evidence) = ("job <i>* of tenant acme", "rule lists: 100% hard bounces (");
    has_all(&node.mtactl(&["why", "list.test"]).await?, &[job, evidence, resume])?;
    has_all(&node.mtactl(&["show", "pauses"]).await?, &["circuit breaker", evidence])?;
    has_all(&node.mtactl(&AUTOMATIC).await?, &[job, evidence])?;
    has_all(&node.json(&["list", "--rcpt", "0held@*"]).await?.to_string(), &[resume])?;
    has_all(&node.log(), &[&format!("circuit breaker: pause {job}: {evidence}")])?;
    let metric = "convoy_circuit_breakers_tripped{action=\"pause\"} 1";
    has_all(&node.get_health("/metrics").await?, &[metric])?;
    let key = node.json(&["apikey", "create", "test", "--scope", "operator"]).await?;
    let login = format!("Authorization: Bearer {}\r\n\r\n", key["token"].as_str().context("key")?);
    has_all(&http(port, "GET /api/v1/actions?automatic=true", &login).await?, &[job, evidence])?;
    has_all(&http(port, "GET /api/v1/pauses", &login).await?, &["\"tenant\":\"acme\""])?;
    has_all(&node.mtactl(&["top"]).await?, &["BreakerTripped", job, evidence, resume])?;
    has_all(&http(port, "GET /api/v1/findings", &login).await?, &["BreakerTripped", resume])?;
    has_all(&http(port, "GET /console/", "\r\n").await?, &["BreakerTripped job", evidence])?;
    let both = "GET /api/v1/actions?automatic=true&suppressions=true";
    has_all(&http(port, both, &login).await?, &["HTTP/1.1 400"])?;
    let mut page = String::new();
    for path in ["actions?log=automatic", "queue?name=list.test/%7Bdefault%7D", "pauses"] {
        page = http(port, &format!("GET /console/{path}"), "\r\n").await?;
        has_all(&page, &["* of tenant acme", evidence])?;
        ensure!(!page.contains("<i>*"), "{page}");
    }

    has_all(&page, &["name=\"tenant\" value=\"acme\""])?;
    node.mtactl(&["delete", "--tenant", "acme", "--jobid", "<i>*", "--rcpt", "*gone@*"]).await?;
    let wrong = node.json(&["resume", "job", "--tenant", "other", "<i>*"]).await?;
    assert_eq!(wrong["changed"], false);
    let csrf = page.split("name=\"csrf\" value=\"").nth(1).and_then(|rest| rest.split('"').next());
    let csrf = csrf.context("no form")?;
    let form = format!("csrf={csrf}&target=PAUSE_TARGET_JOB&name=%3Ci%3E*&tenant=acme");
    let rest = format!(
        "Origin: http://127.0.0.1:{port}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\n\r\n{form}",
        form.len()
    );
    has_all(&http(port, "POST /console/resume", &rest).await?, &["HTTP/1.1 303"])?;
    wait_for(&sink, "held@", 1).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_job_whose_own_mail_is_deferred_is_paused() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, start_sink().await?);
    let rule = "<circuit-breaker slow>\n max-deferral-rate 30%\n min-recipients 10\n\
        </circuit-breaker>\n<domain *>\n retry-after 1s\n retry-recipients-after 1s\n \
        adaptive-shaping no\n</domain>\n\
        <acct-file deferred.csv>\n records t\n record-fields t jobId\n</acct-file>\n";
    let (node, _) = start_node(&directory, &sink, rule).await?;
    let listener = node.listeners[0];
    for job in ["grey", "full", "shared"] {
        send(listener, job, &format!("{job}@{job}.test"), 10).await?;
    }
    send(listener, "retried", "ann@x.test", 8).await?;
    send(listener, "retried", "disliked@x.test", 2).await?;
    let has_rows = |job: &str, count: usize| {
        let all = rows::read(directory.path(), "deferred").unwrap_or_default();
        all.iter().filter(|row| row["jobId"] == job).count() >= count
    };
    // If retries counted, the job `retried` would have 6 deferrals in 14 attempts.
    let counted = [("grey", 10), ("full", 10), ("shared", 10), ("retried", 6)];
    eventually("the deferrals", async || {
        counted.iter().all(|(job, count)| has_rows(job, *count)).then_some(())
    })
    .await?;

    send(listener, "bad", "bob@y.test", 6).await?;
    send(listener, "bad", "disliked@y.test", 4).await?;
    let logged = eventually("the trip", async || {
        Some(actions(&node.json(&AUTOMATIC).await.ok()?)).filter(|all| !all.is_empty())
    });
    let logged = logged.await?;
    let expected = "pause job bad of tenant acme: rule slow: 40% deferrals (4 of 10 first attempts";
    ensure!(logged.len() == 1 && logged[0].starts_with(expected), "{logged:#?}");
    node.stop().await
}

/// A report of `kind` that returns the token of `message`.
fn report(kind: &str, fields: &str, message: &str) -> Result<String> {
    let token =
        message.lines().find(|line| line.starts_with("X-Convoy-Ref:")).context("no token")?;
    Ok(format!(
        "From: mailer-daemon@x.test\nContent-Type: multipart/report; report-type={kind}; \
         boundary=b\n\n--b\nContent-Type: message/{kind}\n\n{fields}\n\n\
         --b\nContent-Type: text/rfc822-headers\n\n{token}\nSubject: x\n\n--b--"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn verified_complaints_and_asynchronous_bounces_count_once() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, start_sink().await?);
    let rules = "<circuit-breaker spam>\n applies-to tenant\n max-complaint-rate 10%\n \
        min-recipients 10\n</circuit-breaker>\n\
        <circuit-breaker late>\n max-hard-bounce-rate 5%\n min-recipients 10\n \
        trip-action notify\n trip-notify ops@ops.test\n</circuit-breaker>\n\
        <bounce-processor>\n<address-list>\n domain reports.test\n</address-list>\n\
        </bounce-processor>\n<feedback-loop-processor>\n<address-list>\n domain reports.test\n\
        </address-list>\n</feedback-loop-processor>\n";
    let (node, _) = start_node(&directory, &sink, rules).await?;
    send(node.listeners[1], "spring", "ann@x.test", 10).await?;
    wait_for(&sink, "ann@", 10).await?;
    // A report counts only for a job whose results the collector has.
    send(node.listeners[0], "", "gone@x.test", 1).await?;
    node.row("b", "0gone@x.test").await?;
    let copy = |n: u8| received(&sink, &format!("{n}ann@")).remove(0);
    let complain = async |message: &str| {
        let text = report("feedback-report", "Version: 1\nFeedback-Type: abuse", message)?;
        submit(node.listeners[0], &["fbl@reports.test"], &text).await
    };
    for message in [copy(0), copy(0), "X-Convoy-Ref: cv1-forged".to_owned()] {
        complain(&message).await?;
    }
    let fields = "Reporting-MTA: dns; x.test\n\nFinal-Recipient: rfc822; 9ann@x.test\n\
        Action: failed\nStatus: 5.1.1\nDiagnostic-Code: smtp; 550 5.1.1 no such user";
    let bounce = report("delivery-status", fields, &copy(9))?;
    submit(node.listeners[0], &["news@reports.test"], &bounce).await?;
    let mail = wait_for(&sink, "ops@ops.test", 1).await?.remove(0);
    has_all(&mail, &["reports job spring of tenant other", "10% hard bounces (1 of 10 "])?;
    assert_eq!(node.json(&["show", "pauses"]).await?["total"], 0);

    complain(&copy(1)).await?;
    let paused = eventually("the tenant's pause", async || {
        Some(node.json(&["show", "pauses"]).await.ok()?).filter(|reply| reply["total"] == 1)
    });
    let pause = paused.await?["pause"][0].take();
    assert_eq!((&pause["type"], &pause["name"]), (&json!("tenant"), &json!("other")));
    has_all(&pause.to_string(), &["rule spam: 20% complaints (2 of 10 "])?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_counts_of_all_nodes_survive_a_failover_but_not_a_resume() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, start_sink().await?);
    let rule = "queue-partitions 6\n<circuit-breaker blocks>\n max-block-rate 50%\n \
        min-recipients 32\n trip-notify ops@ops.test\n</circuit-breaker>\n";
    let spec = ClusterSpec::steady(3, directory.path(), config(&sink, rule));
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    cluster.mtactl(0, &["tenant", "create", "acme"]).await?;
    for (number, listener) in cluster.listeners().into_iter().enumerate() {
        send(listener, "spring", &format!("blocked@d{number}.test"), 8).await?;
    }
    eventually("the rejections", async || (cluster.queued().await.ok()? == 0).then_some(()))
        .await?;
    let collector = cluster.wait_leader("accounting").await?;
    cluster.kill(collector).await?;
    let survivor = (collector + 1) % 3;
    for group in ["meta", "accounting", "p0", "p1", "p2", "p3", "p4", "p5"] {
        cluster.wait_leader(group).await?;
    }
    let listener = cluster.member(survivor).smtp;
    send(listener, "spring", "blocked@d3.test", 8).await?;
    has_all(&wait_for(&sink, "ops@", 1).await?[0], &["100% blocks (32 of 32 "])?;

    cluster.restart(collector).await?;
    cluster.wait_healthy().await?;
    for listener in cluster.listeners() {
        send(listener, "spring", "held@x.test", 1).await?;
        send(listener, "autumn", "free@x.test", 1).await?;
    }
    wait_for(&sink, "free@", 3).await?;
    ensure!(received(&sink, "held@").is_empty());
    cluster.mtactl(collector, &["resume", "job", "spr*"]).await?;
    wait_for(&sink, "held@", 3).await?;

    // With the old evidence, the first of these would trip the breaker.
    send(listener, "spring", "blocked@d4.test", 29).await?;
    let mails = wait_for(&sink, "ops@", 2).await?;
    has_all(&mails[1], &["90.63% blocks (29 of 32 "])?;
    for node in cluster.all() {
        let logged = async || Some(actions(&cluster.json(node, &AUTOMATIC).await.ok()?));
        let all = eventually("two trips", async || logged().await.filter(|all| all.len() == 2));
        has_all(&all.await?[0], &["pause job spring of tenant acme: rule blocks: 90.63% "])?;
    }
    assert_eq!(received(&sink, "ops@").len(), 2);
    Ok(())
}
