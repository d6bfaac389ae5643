//! Tests that `show deferrals`, the metrics and the history say whose mail is deferred, and why.

use anyhow::{Context as _, Result, ensure};
use convoy_tests::client::{self, Client};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

const SHOW: &[&str] = &["show", "deferrals", "a.test"];

fn config(sink: &Sink) -> String {
    format!(
        "queue-partitions 3\nhealth-listener 127.0.0.1:0\n\
         reply-cause /we dislike you/ reputation scope=sender-domain\n\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n domain-affinity no\n \
         share-connections no\n</domain>\n\
         <domain a.test>\n queue-to shared.test\n</domain>\n",
        sink.address.port()
    )
}

/// Gives each node mail of two senders that share an envelope domain.
async fn submit(cluster: &Cluster) -> Result<()> {
    for listener in cluster.listeners() {
        let mut client = Client::connect(listener).await?;
        client.ehlo().await?;
        for (from, job, to) in [
            ("deals.example", "flash", &["slow1@a.test", "slow2@a.test", "ann@a.test"][..]),
            ("billing.example", "march", &["bob@a.test", "gone@a.test"]),
            ("billing.example", "march", &["slow@b.test"]),
        ] {
            let text = format!("From: <news@{from}>\nX-Job: {job}\n\nhello\n");
            let reply = client.message("bounces@esp.example", to, &text).await?;
            ensure!(reply.code == 250, "{reply:?}");
        }
    }
    Ok(())
}

/// The name, attempts, deferrals and leading cause of each row of a table.
fn outline(table: &Value) -> Value {
    let rows = table.as_array().into_iter().flatten();
    rows.map(|it| json!([it["name"], it["attempts"], it["deferred"], it["cause"][0]["name"]]))
        .collect()
}

/// The sum of a series over all nodes.
async fn metric(cluster: &Cluster, series: &str) -> Result<u64> {
    let mut sum = 0;
    for node in cluster.all() {
        let page = cluster.node(node)?.get_health("/metrics").await?;
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        sum += value.map_or(Ok(0), str::parse::<u64>)?;
    }
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_disliked_sender_and_its_job_stand_out_in_the_sum_of_all_nodes() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering("slow", "451 4.7.0 we dislike you")
        .answering("gone@", "550 5.1.1 no such user");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let spec = ClusterSpec::steady(3, directory.path(), config(&sink));
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    submit(&cluster).await?;

    // A change of leadership can repeat an attempt, so the counts are lower bounds.
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let shown = eventually("all attempts", async || {
        let shown = cluster.json(0, SHOW).await.ok()?;
        let all = &shown["provider"][0];
        let counts = [("delivered", 6), ("deferred", 6), ("bounced", 3)];
        counts.iter().all(|(key, least)| number(&all[key]) >= *least).then_some(shown)
    });
    let shown = shown.await.with_context(|| cluster.logs())?;
    let (all, jobs) = (&shown["provider"][0], &shown["job"]);
    ensure!(all["name"] == "shared.test" && shown["total"]["provider"] == 1, "{shown}");
    let (flash, march, deferred) = (&jobs[0]["attempts"], &jobs[1]["attempts"], &all["deferred"]);
    let expected =
        json!([["flash", flash, deferred, "reputation"], ["march", march, 0, "bad-mailbox"]]);
    ensure!(outline(jobs) == expected, "{shown}");
    let expected = json!([
        ["esp.example", all["attempts"], deferred, "reputation"],
        ["deals.example", flash, deferred, "reputation"],
        ["billing.example", march, 0, "bad-mailbox"],
    ]);
    ensure!(outline(&shown["sender"]) == expected, "{shown}");
    let text = cluster.mtactl(1, SHOW).await?;
    let is_named =
        |line: &str| line.starts_with("deals.example") && line.ends_with("sender-domain");
    ensure!(text.lines().any(is_named) && !text.contains("tenant"), "{text}");
    let refused = cluster.mtactl(0, &["show", "deferrals", "a.test/vmta"]).await;
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains("all virtual MTAs")));

    let labels = r#"{provider="shared.test",cause="reputation",scope="sender-domain"}"#;
    let series = format!("convoy_reply_deferred_recipients_total{labels}");
    ensure!(metric(&cluster, &series).await? >= 6);
    history_has_readings(&cluster).await?;

    cluster.kill(2).await?;
    let partial = cluster.json(0, SHOW).await?;
    let mut missing = partial["missing"].as_array().into_iter().flatten();
    ensure!(missing.any(|gone| gone["node"] == 3), "{partial}");
    eventually("the attempts of the dead node", async || {
        let later = cluster.json(0, SHOW).await.ok()?;
        (number(&later["provider"][0]["attempts"]) >= number(&all["attempts"])).then_some(())
    })
    .await?;
    ensure!(cluster.json(0, &[SHOW, &["--local"]].concat()).await?["missing"] == json!([]));
    Ok(())
}

async fn history_has_readings(cluster: &Cluster) -> Result<()> {
    let search = ["history", "--rcpt", "slow1@a.test", "--maxitems", "1"];
    let events = eventually("a deferral in the history", async || {
        let events = cluster.json(1, &search).await.ok()?["recipient"][0]["event"].clone();
        (events[1]["type"] == "deferred").then_some(events)
    });
    let events = events.await?;
    ensure!(events[0]["cause"] == "" && events[1]["cause"] == "reputation", "{events}");
    ensure!(events[1]["scope"] == "sender-domain", "{events}");
    let text = cluster.mtactl(1, &search[..3]).await?;
    ensure!(text.contains("dislike you\n      cause reputation, scope sender-domain\n"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_api_and_the_console_show_causes_and_scopes() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("slow", "451 4.7.0 we dislike you");
    let (directory, sink, port) = (TempDir::new()?, Sink::start(behaviour).await?, free_port()?);
    let more = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 admin\n\
         <acct-file acct.csv>\n records t\n record-fields t *, messageId\n</acct-file>\n"
    );
    let node = Node::start(directory.path(), &(config(&sink) + &more)).await?;
    let key = node.json(&["apikey", "create", "test", "--scope", "monitor"]).await?;
    let header = format!("Authorization: Bearer {}", key["token"].as_str().context("no token")?);
    let url = |path: &str| format!("http://127.0.0.1:{port}/{path}");
    let api = async |path: &str| -> Result<Value> {
        let url = url(&format!("api/v1/{path}"));
        let body = run("curl", &["--noproxy", "*", "-sf", "-H", &header, &url]).await?;
        Ok(serde_json::from_str(&body)?)
    };
    // A queued message shows its accounting rows once a recipient has finished.
    let to = ["slow@a.test", "bob@b.test"];
    client::submit(node.listeners[0], &to, "X-Job: flash\n\nhello\n").await?;
    let id = eventually("a deferral in the history", async || {
        let timeline = node.json(&["history", "--rcpt", to[0]]).await.ok()?["recipient"][0].clone();
        let is_deferred = timeline["event"][1]["type"] == "deferred";
        timeline["id"].as_str().filter(|_| is_deferred).map(str::to_owned)
    });
    let id = id.await?;

    let job = api("deferrals?provider=a.test").await?["jobs"]["items"][0].clone();
    let cause =
        json!({"cause": "reputation", "scope": "sender-domain", "deferred": 1, "bounced": 0});
    ensure!(job["name"] == "flash" && job["deferred_share"] == 1.0, "{job}");
    ensure!(job["causes"] == json!([cause]), "{job}");
    let row = eventually("the accounting row", async || {
        api(&format!("messages/{id}")).await.ok()?["history"].get(0).cloned()
    });
    let row = row.await?;
    ensure!(row["cause"] == "reputation" && row["scope"] == "sender-domain", "{row}");
    for path in ["console/messages?job=flash".to_owned(), format!("console/message?id={id}")] {
        let page = run("curl", &["--noproxy", "*", "-sf", &url(&path)]).await?;
        let facts = ["<dt>Cause</dt><dd>reputation</dd>", "<dt>Scope</dt><dd>sender-domain</dd>"];
        ensure!(facts.iter().all(|fact| page.contains(fact)), "{page}");
    }
    node.stop().await
}
