//! Tests that `why`, `list` and the metrics of a real node agree on what a queue's mail waits for.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

async fn send(node: &Node, name: &str, count: usize, header: &str) -> Result<()> {
    let to: Vec<String> = (0..count).map(|n| format!("{name}{n}@a.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    submit(node.listeners[0], &to, &format!("{header}Subject: x\n\nhello")).await.map(drop)
}

/// The state of the queue, once its groups are `expected`.
async fn state_with(node: &Node, expected: Value) -> Result<Value> {
    eventually(&format!("the causes {expected}"), async || {
        let state = node.json(&["why", "a.example"]).await.ok()?["queue"][0]["queueState"].take();
        let groups = state["waiting"].as_array()?.iter();
        let found: Value = groups.map(|it| json!([it["cause"], it["recipients"]])).collect();
        (found == expected).then_some(state)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn recipients_are_counted_by_cause_as_the_list_shows_them() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("full", "452 4.2.2 mailbox full");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n max-msg-rate 1/h\n retry-after 1h\n \
         bounce-after 10h\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.mtactl(&["pause", "job", "spring"]).await?;
    // This attempt uses up the rate.
    send(&node, "full", 1, "").await?;
    state_with(&node, json!([["retry", 1]])).await?;
    send(&node, "due", 30, "").await?;
    send(&node, "job", 5, "x-job: spring\n").await?;
    send(&node, "held", 2, "").await?;
    node.mtactl(&["list", "--rcpt", "held*@a.example", "--hold"]).await?;

    let expected = json!([["limit", 30], ["job_paused", 5], ["held", 2], ["retry", 1]]);
    let state = state_with(&node, expected).await?;
    assert_eq!((&state["isEstimate"], &state["untried"]), (&json!(false), &json!(35)));
    assert_eq!(
        (&state["limit"]["name"], &state["trouble"]),
        (&json!("max-msg-rate"), &json!(["expiring"]))
    );
    assert_eq!((&state["drainSeconds"], &state["expiring"]), (&json!(31 * 3600), &json!(20)));
    assert_eq!(state["lastError"], "452 4.2.2 mailbox full");

    let list = node.json(&["list", "--maxitems", "0"]).await?;
    let rows = list["recipient"].as_array().context("no recipients")?;
    let count = |phrase: &str| {
        rows.iter()
            .filter(|row| row["waitingFor"].as_str().is_some_and(|it| it.contains(phrase)))
            .count()
    };
    let phrases = ["its queue to send it", "job is resumed", "released", "next attempt"];
    assert_eq!(phrases.map(count), [30, 5, 2, 1]);

    let lines = [r#"held_recipients{by="hold"} 2"#, r#"{by="job"} 5"#, r#"cause="limit"} 30"#];
    eventually("the metrics", async || {
        let metrics = node.get_health("/metrics").await.ok()?;
        lines.iter().all(|line| metrics.contains(line)).then_some(())
    })
    .await?;
    let top = node.mtactl(&["top"]).await?;
    ensure!(top.contains("mail will expire"), "{top}");
    node.stop().await
}
