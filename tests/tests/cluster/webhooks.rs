//! Tests of replicated webhooks, against endpoints on loopback that the tests control.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns::{self, Entry};
use convoy_tests::endpoint::{BODY, Endpoint, HANGS};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn addresses(numbers: std::ops::Range<usize>) -> BTreeSet<String> {
    numbers.map(|n| format!("r{n}@a.test")).collect()
}

/// All mail belongs to the tenant `acme`.
fn config(sink: &Sink, lines: &str) -> String {
    format!(
        "{lines}\n<source 127.0.0.0/8>\n always-allow-relaying yes\n default-tenant acme\n\
         </source>\n<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    )
}

async fn start(lines: &str) -> Result<(Node, Sink, TempDir)> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone", "550 5.1.1 no such user");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let lines = format!("smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n{lines}");
    let node = Node::start(directory.path(), &config(&sink, &lines)).await?;
    for tenant in ["acme", "beta"] {
        node.mtactl(&["tenant", "create", tenant]).await?;
    }
    Ok((node, sink, directory))
}

/// Creates a webhook for deliveries, and returns its secret.
async fn create(node: &Node, arguments: &str, endpoint: &Endpoint) -> Result<String> {
    let line = format!("webhook create {arguments} --events delivery --url {}", endpoint.url());
    Ok(text(&node.json(&words(&line)).await?["secret"]))
}

/// Waits until a webhook of `acme` has these numbers of posted, waiting and dropped events.
async fn wait_for(node: &Node, name: &str, expected: [u64; 3]) -> Result<Value> {
    let mut last = Value::Null;
    let found = eventually("the status", async || {
        last = node.json(&["webhook", "show", name, "--tenant", "acme"]).await.ok()?;
        let figures = ["posted", "waiting", "dropped"].map(|key| last[key].as_u64());
        (figures == expected.map(Some)).then_some(())
    });
    found.await.with_context(|| format!("expected {expected:?} in {last}"))?;
    Ok(last)
}

async fn add_directive(node: &Node, line: &str) -> Result<()> {
    let path = node.directory.join("config");
    std::fs::write(&path, format!("{}{line}\n", std::fs::read_to_string(&path)?))?;
    node.mtactl(&["reload"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_and_hanging_endpoints_delay_no_other_and_their_backlog_is_bounded() -> Result<()> {
    let (node, _sink, _directory) =
        start("webhook-allow-network 127.0.0.1\nwebhook-max-backlog 10").await?;
    let (healthy, global) = (Endpoint::start(200).await?, Endpoint::start(200).await?);
    let (failing, hanging) = (Endpoint::start(503).await?, Endpoint::start(HANGS).await?);
    let foreign = Endpoint::start(200).await?;
    for n in 0..6 {
        create(&node, &format!("hanging{n} --tenant acme"), &hanging).await?;
    }
    create(&node, "failing --tenant acme", &failing).await?;
    let secret = create(&node, "main --tenant acme", &healthy).await?;
    create(&node, "main --tenant beta", &foreign).await?;
    create(&node, "main", &global).await?;

    // Two rounds, so that a healthy backlog stays within the limit and the order is known.
    for (from, to) in [(0, 2), (2, 12)] {
        for address in addresses(from..to) {
            node.submit(&address, "").await?;
        }
        assert_eq!(healthy.recipients(to).await?, addresses(0..to));
        assert_eq!(global.recipients(to).await?, addresses(0..to));
        eventually("a failure", async || failing.posts().pop()).await?;
    }
    eventually("the hanging requests", async || hanging.posts().get(5).cloned()).await?;
    wait_for(&node, "main", [12, 0, 0]).await?;
    assert_eq!(healthy.events(200).len(), 12);
    for post in healthy.posts() {
        ensure!(post.is_signed_with(&secret)?, "{:?}", post.headers);
    }
    let shown = wait_for(&node, "failing", [0, 10, 2]).await?;
    ensure!(shown["state"] == "failing" && shown["error"] == "503 Service Unavailable", "{shown}");
    let metrics = node.get_health("/metrics").await?;
    let sample = r#"convoy_event_webhook_waiting_events{tenant="acme",webhook="failing"} 10"#;
    ensure!(metrics.contains(sample), "{metrics}");

    // A change makes the webhook retry at once.
    failing.answer(200);
    node.mtactl(&words("webhook update failing --tenant acme --rotate-secret")).await?;
    assert_eq!(failing.recipients(10).await?, addresses(2..12));
    assert_eq!(wait_for(&node, "failing", [10, 0, 2]).await?["state"], "ok");
    ensure!(foreign.posts().is_empty(), "a tenant got the events of another");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_event_is_listed_and_retried_after_a_restart_and_an_erasure() -> Result<()> {
    let port = free_port()?;
    let lines = format!(
        "webhook-allow-network 127.0.0.1\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor"
    );
    let (node, _sink, directory) = start(&lines).await?;
    let endpoint = Endpoint::start(200).await?;
    endpoint.refuse("poison@");
    create(&node, "main --tenant acme", &endpoint).await?;
    node.submit("poison@a.test", "").await?;
    eventually("a refusal", async || endpoint.posts().pop()).await?;
    for address in addresses(0..3) {
        node.submit(&address, "").await?;
    }
    let shown = wait_for(&node, "main", [3, 0, 0]).await?;
    let id = endpoint.events(422)[0]["id"].clone();
    ensure!(shown["state"] == "ok" && shown["skipped"] == 1, "{shown}");
    ensure!(id.is_string() && shown["skippedEvent"][0]["id"] == id, "{shown}");
    assert_eq!((endpoint.recipients(3).await?, endpoint.events(200).len()), (addresses(0..3), 3));
    let url = format!("http://127.0.0.1:{port}/console/webhooks");
    let page = run("curl", &["--noproxy", "*", "-s", &url]).await?;
    ensure!(["\"Skipped\">1", "Accepted", "422 "].iter().all(|text| page.contains(text)), "{page}");

    node.stop().await?;
    let node = Node::restart(directory.path()).await?;
    wait_for(&node, "main", [3, 0, 0]).await?;
    for (tenant, expected) in [("beta", 404), ("acme", 200)] {
        let line = format!("apikey create {tenant} --tenant {tenant} --scope webhooks");
        let token = text(&node.json(&words(&line)).await?["token"]);
        let shown = rest(port, &token, "GET /webhooks/main", &json!({})).await?.1;
        assert_eq!(shown["status"]["skipped_events"][0]["id"] == id, expected == 200, "{shown}");
        let (status, reply) = rest(port, &token, "POST /webhooks/main/retry", &json!({})).await?;
        assert_eq!((status, reply["skipped"] == 1), (expected, expected == 200), "{reply}");
    }

    // The endpoint accepts the event only without the address.
    node.mtactl(&words("erase poison@a.test")).await?;
    let retry = words("webhook retry main --tenant acme");
    node.mtactl(&retry).await?;
    assert_eq!(wait_for(&node, "main", [4, 0, 0]).await?["skipped"], 0);
    let event = endpoint.events(200).pop().context("no event")?;
    ensure!(event["id"] == id && event["recipient"] == "erased@erased.invalid", "{event}");
    assert_eq!(node.json(&retry).await?["changed"], false);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn listmonk_gets_each_bounce_alone_and_none_for_deleted_mail_or_a_copy() -> Result<()> {
    let lines = "webhook-allow-network 127.0.0.1\n\
                 <source 127.0.0.1>\n bcc gone@vault.test\n</source>";
    let (node, _sink, _directory) = start(lines).await?;
    let endpoint = Endpoint::start(200).await?;
    let line = "webhook create main --tenant acme --format listmonk --url";
    node.mtactl(&words(&format!("{line} {}", endpoint.url()))).await?;
    node.mtactl(&words("pause queue b.test/*")).await?;
    node.submit("deleted@b.test", "").await?;
    node.mtactl(&words("delete --queue b.test/*")).await?;
    for address in ["gone1@a.test", "gone2@a.test"] {
        node.submit(address, "").await?;
    }
    wait_for(&node, "main", [2, 0, 0]).await?;
    let mut bounces = BTreeSet::new();
    for post in endpoint.posts() {
        let bounce: Value = serde_json::from_str(&post.body)?;
        bounces.insert(format!("{} {}", text(&bounce["email"]), text(&bounce["type"])));
    }
    assert_eq!(Vec::from_iter(bounces), ["gone1@a.test hard", "gone2@a.test hard"]);
    node.stop().await
}

/// Makes a request such as `GET /webhooks`, and returns the status and the body.
async fn rest(port: u16, token: &str, line: &str, body: &Value) -> Result<(u16, Value)> {
    let (method, path) = line.split_once(' ').context("no path")?;
    let (url, body) = (format!("http://127.0.0.1:{port}/api/v1{path}"), body.to_string());
    let bearer = format!("Authorization: Bearer {token}");
    let options = ["--noproxy", "*", "-s", "-w", "%{http_code}", "-X", method, "-d", &body];
    let headers = ["-H", &bearer, "-H", "Content-Type: application/json", &url];
    let output = run("curl", &[&options[..], &headers[..]].concat()).await?;
    let (body, status) = output.split_at(output.len() - 3);
    Ok((status.parse()?, serde_json::from_str(body).unwrap_or_default()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_webhook_reaches_loopback_only_once_the_operator_allows_it() -> Result<()> {
    let names = dns::serve([("hook.test", Entry::Address(Ipv4Addr::LOCALHOST))].into()).await?;
    let port = free_port()?;
    let lines =
        format!("name-server {names}\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor");
    let (node, _sink, _directory) = start(&lines).await?;
    let (guarded, global) = (Endpoint::start(200).await?, Endpoint::start(200).await?);
    create(&node, "global", &global).await?;
    let key = node.json(&words("apikey create k --tenant acme --scope webhooks")).await?;
    let (token, none) = (text(&key["token"]), json!({}));
    let ask = async |line: &str, body: &Value| rest(port, &token, line, body).await;

    let new = |host: &str| {
        let url = format!("http://{host}:{}/in?token=hidden", guarded.address.port());
        let basic_auth = json!({"username": "ann", "password": "a:b"});
        json!({"name": "own", "url": url, "events": ["delivery"], "basic_auth": basic_auth})
    };
    for host in ["127.0.0.1", "[::ffff:127.0.0.1]"] {
        let (status, error) = ask("POST /webhooks", &new(host)).await?;
        ensure!(status == 400 && error.to_string().contains("webhook-allow-network"), "{error}");
    }
    let (status, created) = ask("POST /webhooks", &new("hook.test")).await?;
    ensure!(status == 201 && created["tenant"] == "acme", "{created}");
    let moved = json!({"url": guarded.url()});
    assert_eq!(ask("PATCH /webhooks/own", &moved).await?.0, 400);
    assert_eq!(ask("GET /webhooks/global", &none).await?.0, 404);
    let listed = ask("GET /webhooks", &none).await?.1;
    ensure!(listed["items"][0]["url"] == created["url"] && listed["items"][1].is_null());
    ensure!(listed["items"][0]["secret"].is_null(), "{listed}");

    let refusal = "hook.test has only internal addresses, which are refused";
    assert_eq!(ask("POST /webhooks/own/test", &none).await?.1["error"], refusal);
    node.submit("r0@a.test", "").await?;
    global.recipients(1).await?;
    node.wait_for_log(&format!("its events wait: {refusal}")).await?;
    wait_for(&node, "own", [0, 1, 0]).await?;
    ensure!(guarded.posts().is_empty(), "the guard let a request through");

    add_directive(&node, "webhook-allow-network 127.0.0.1").await?;
    assert_eq!(ask("PATCH /webhooks/own", &moved).await?.0, 200);
    wait_for(&node, "own", [1, 0, 0]).await?;
    let post = guarded.posts().pop().context("no request")?;
    assert_eq!(post.headers["authorization"], "Basic YW5uOmE6Yg==");
    ensure!(post.is_signed_with(&text(&created["secret"]))?);

    guarded.answer(307);
    let tested = ask("POST /webhooks/own/test", &none).await?.1;
    ensure!(tested["status"] == 307 && !tested.to_string().contains(BODY), "{tested}");
    assert_eq!(guarded.posts().iter().filter(|post| post.status == 307).count(), 1);

    let general = node.mtactl(&words("show actions")).await?;
    let second = node.mtactl(&words("show actions --suppressions")).await?;
    ensure!(general.contains("webhook create global") && !general.contains("create own"));
    ensure!(second.contains("webhook create own"), "{second}");
    let logs = second + &node.log();
    ensure!(!logs.contains("hidden") && !logs.contains("whsec_"), "{logs}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_survives_sealing_and_a_restore_after_its_tenant_is_deleted() -> Result<()> {
    let (node, _sink, directory) = start("webhook-allow-network 127.0.0.1").await?;
    let endpoint = Endpoint::start(200).await?;
    let secret = create(&node, "main --tenant acme", &endpoint).await?;
    let key_file = directory.path().join("sealing.key");
    std::fs::write(&key_file, format!("{:064x}\n", 1))?;
    add_directive(&node, &format!("sealing-key-file {}", key_file.display())).await?;
    node.wait_for_log("1 webhook(s) sealed with the sealing key").await?;

    let file = directory.path().join("backup").display().to_string();
    assert_eq!(node.json(&["backup", &file]).await?["saved"]["webhooks"], 1);
    let raw = STANDARD.decode(secret.trim_start_matches("whsec_"))?;
    ensure!(!std::fs::read(&file)?.windows(raw.len()).any(|part| part == raw), "not sealed");
    let saved = String::from_utf8_lossy(&std::fs::read(&file)?).into_owned();
    ensure!(!saved.contains(&endpoint.url()), "the URL is not sealed");
    node.mtactl(&words("tenant delete acme")).await?;
    assert_eq!(node.json(&words("webhook list")).await?["webhook"], json!([]));
    assert_eq!(
        node.json(&["restore", &file, "--revive", "main"]).await?["restored"]["webhooks"],
        1
    );

    node.mtactl(&words("webhook test main --tenant acme")).await?;
    ensure!(endpoint.posts().pop().context("no request")?.is_signed_with(&secret)?);
    endpoint.answer(401);
    let error = node.mtactl(&words("webhook test main --tenant acme")).await.err();
    ensure!(error.context("the test passed")?.to_string().contains("401 Unauthorized"));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_collector_posts_the_backlog_and_not_what_was_accepted() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = config(&sink, "queue-partitions 1\nwebhook-allow-network 127.0.0.1");
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let collector = cluster.wait_leader("accounting").await?;
    let (other, endpoint) = ((collector + 1) % 3, Endpoint::start(200).await?);
    cluster.mtactl(other, &words("tenant create acme")).await?;
    create(cluster.node(other)?, "main --tenant acme", &endpoint).await?;
    cluster.submit_to(other, "r0@a.test").await?;
    wait_for(cluster.node(other)?, "main", [1, 0, 0]).await?;
    let accepted = endpoint.events(200).len();

    endpoint.answer(503);
    for address in addresses(1..4) {
        cluster.submit_to(other, &address).await?;
    }
    wait_for(cluster.node(other)?, "main", [1, 3, 0]).await?;
    let refused = eventually("a failure", async || endpoint.events(503).pop()).await?;
    cluster.kill(collector).await?;
    endpoint.answer(200);
    assert_eq!(endpoint.recipients(4).await?, addresses(0..4));
    wait_for(cluster.node(other)?, "main", [4, 0, 0]).await?;
    let later = endpoint.events(200).split_off(accepted);
    ensure!(later.contains(&refused), "{refused} has changed: {later:?}");
    ensure!(later.iter().all(|event| event["recipient"] != "r0@a.test"), "{later:?}");
    Ok(())
}
