//! Tests that requests of many small values do not exhaust the node's memory.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::Node;
use convoy_tests::programs::run;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;

/// The default of `max-bytes-in-flight`.
const LIMIT_BYTES: u64 = 256 << 20;

async fn start(directory: &Path) -> Result<Node> {
    let authority = TestCa::new("test")?;
    let certificate = authority.issue(&["127.0.0.1"])?.write(&directory.join("api.pem"))?;
    std::fs::write(directory.join("ca.pem"), authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<transmissions-api-listener 127.0.0.1:0>\n\
         tls-certificate {}\n</transmissions-api-listener>\n\
         <domain *>\n type discard\n</domain>\n",
        certificate.display()
    );
    Node::start(directory, &config).await
}

/// Creates a tenant, and returns the arguments with which curl posts `request` for it.
async fn customer(node: &Node, name: &str, request: &Value) -> Result<Vec<String>> {
    node.mtactl(&["tenant", "create", name]).await?;
    let said =
        node.mtactl(&["apikey", "create", name, "--tenant", name, "--scope", "send"]).await?;
    let mut words = said.split(|c: char| c.is_whitespace() || c == '"');
    let key = words.find(|word| word.starts_with("cvy_")).context("no key")?;
    let file = node.directory.join(format!("{name}.json"));
    std::fs::write(&file, request.to_string())?;
    let address = node.api.first().context("no listener")?;
    Ok(vec![
        "--silent".to_owned(),
        "--cacert".to_owned(),
        node.directory.join("ca.pem").display().to_string(),
        "--header".to_owned(),
        format!("Authorization: {key}"),
        "--data-binary".to_owned(),
        format!("@{}", file.display()),
        "--write-out".to_owned(),
        "\n%{http_code}".to_owned(),
        format!("https://{address}/api/v1/transmissions"),
    ])
}

async fn post(arguments: Vec<String>) -> Result<u16> {
    let text = run("curl", &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    Ok(text.lines().last().context("no status")?.parse()?)
}

fn request(recipients: usize, objects: usize) -> Value {
    let data = json!({"items": vec![json!({"n": 1}); objects]});
    let recipient = |n| json!({"address": format!("r{n}@x.example"), "substitution_data": data});
    json!({
        "recipients": (0..recipients).map(recipient).collect::<Vec<_>>(),
        "content": {"from": "s@z.example", "subject": "x", "text": "{{#items}} items"},
    })
}

/// Posts eight requests at once and returns their statuses. Meanwhile `bystander` must be served.
async fn flood(heavy: &[String], bystander: &[String]) -> Result<Vec<u16>> {
    let mut posts: JoinSet<_> = (0..8).map(|_| post(heavy.to_vec())).collect();
    let mut statuses = Vec::new();
    while let Some(status) = posts.join_next().await {
        statuses.push(status??);
        assert_eq!(post(bystander.to_vec()).await?, 200);
    }
    Ok(statuses)
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_stay_within_the_memory_limit_and_another_tenant_is_served() -> Result<()> {
    let directory = TempDir::new()?;
    let node = start(directory.path()).await?;
    let heavy = customer(&node, "heavy", &request(20, 10_000)).await?;
    let bystander = customer(&node, "bystander", &request(1, 1)).await?;
    let before = node.peak_bytes()?;

    let statuses = flood(&heavy, &bystander).await?;
    let is_answered = statuses.iter().all(|status| matches!(status, 200 | 503));
    ensure!(is_answered && statuses.contains(&200), "{statuses:?}");
    node.mtactl(&["tenant", "suspend", "heavy"]).await?;
    assert_eq!(flood(&heavy, &bystander).await?, [429; 8]);

    let growth = node.peak_bytes()? - before;
    ensure!(growth < 2 * LIMIT_BYTES, "the node has grown by {growth} bytes");
    node.stop().await
}
