//! Tests of the labelled metrics of a real node, and of the metrics, alerts and dashboard against
//! Prometheus's own `promtool`.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

/// What `promtool` says about names of release 0.1.0, which cannot change.
const RELEASED_FINDINGS: [&str; 1] =
    ["convoy_certificate_days_left use base unit \"seconds\" instead of \"days\""];

fn file(path: &str) -> PathBuf {
    convoy_tests::package_directory().join(path)
}

async fn promtool(command: [&str; 2], path: &Path) -> Result<String> {
    run("promtool", &[command[0], command[1], &path.display().to_string()]).await
}

/// Starts a node whose mail belongs to the tenant `acme`. It keeps idle connections open.
async fn start(directory: &TempDir) -> Result<(Node, Sink)> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering("later", "451 4.7.28 too fast")
        .answering("unknown", "550 5.1.1 no such user");
    let sink = Sink::start(behaviour).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n default-tenant acme\n\
         default-virtual-mta news\n</source>\n<virtual-mta news>\n</virtual-mta>\n\
         <domain hosted.example>\n queue-to big.rollup\n</domain>\n\
         <mx-rollup-list>\n mx mx.big.example big.rollup\n</mx-rollup-list>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n max-smtp-out 1\n retry-after 1h\n\
         connection-idle-timeout 5m\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.mtactl(&["tenant", "create", "acme"]).await?;
    Ok((node, sink))
}

async fn scrape(node: &Node) -> Result<String> {
    let response = node.get_health("/metrics").await?;
    Ok(response.split_once("\r\n\r\n").context("no body")?.1.to_owned())
}

/// The sum of the samples whose lines start with `prefix`, if there are any.
fn sum(page: &str, prefix: &str) -> Option<u64> {
    let lines = page.lines().filter(|line| line.starts_with(prefix));
    lines.filter_map(|line| line.rsplit_once(' ')?.1.parse().ok()).reduce(|a: u64, b| a + b)
}

/// Waits until the samples with each prefix have the given sum, and returns that page.
async fn wait_for(node: &Node, expected: &[(String, u64)]) -> Result<String> {
    let mut last = String::new();
    let found = eventually("the metrics", async || {
        last = scrape(node).await.ok()?;
        expected.iter().all(|(prefix, value)| sum(&last, prefix) == Some(*value)).then_some(())
    });
    found.await.with_context(|| format!("expected {expected:#?} in\n{last}"))?;
    Ok(last)
}

async fn check_with_promtool(directory: &Path, page: &str) -> Result<()> {
    let path = directory.join("metrics");
    std::fs::write(&path, page)?;
    let input = Stdio::from(std::fs::File::open(path)?);
    let output = Command::new("promtool").args(["check", "metrics"]).stdin(input).output().await;
    let output = output.context("cannot run promtool: `make test-external` installs it")?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    // Status 3 means that the page was parsed and has findings.
    ensure!(matches!(output.status.code(), Some(0 | 3)), "{said}");
    ensure!(said.lines().all(|line| RELEASED_FINDINGS.contains(&line)), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn results_queues_and_connections_have_labels_that_promtool_accepts() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, _sink) = start(&directory).await?;
    for local in ["ann", "bob", "eve", "later1", "later2", "unknown"] {
        node.submit(&format!("{local}@a.example"), "").await?;
    }
    node.submit("ann@hosted.example", "").await?;
    let queue = r#"provider="a.example",vmta="news""#;
    let all = format!(r#"{queue},tenant="acme""#);
    let rollup = r#"provider="big.rollup",vmta="news",tenant="acme""#;
    let expected = [
        (format!("convoy_provider_delivered_recipients_total{{{all}}}"), 3),
        (format!("convoy_provider_deferred_recipients_total{{{all}}}"), 2),
        (format!("convoy_provider_bounced_recipients_total{{{all}}}"), 1),
        (format!("convoy_provider_delivery_seconds_bucket{{{all},le=\"600\"}}"), 3),
        (format!("convoy_provider_delivered_recipients_total{{{rollup}}}"), 1),
        (format!("convoy_provider_queue_recipients{{{queue}}}"), 2),
        (r#"convoy_tenant_queue_recipients{tenant="acme"}"#.to_owned(), 2),
        ("convoy_provider_connections{provider=\"big.rollup\"".to_owned(), 1),
    ];
    let page = wait_for(&node, &expected).await?;
    let age = sum(&page, &format!("convoy_provider_queue_oldest_seconds{{{queue}}}"));
    ensure!(age.is_some_and(|age| age < 600), "{page}");
    check_with_promtool(directory.path(), &page).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn domains_beyond_the_limit_are_counted_as_other() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, _sink) = start(&directory).await?;
    for n in 0..60 {
        node.submit(&format!("ann@d{n}.example"), "").await?;
    }
    let name = "convoy_provider_delivered_recipients_total";
    let expected = [
        (name.to_owned(), 60),
        (format!("{name}{{provider=\"other\""), 10),
        ("convoy_delivered_recipients_total".to_owned(), 60),
    ];
    let page = wait_for(&node, &expected).await?;
    ensure!(page.lines().filter(|line| line.starts_with(name)).count() == 51, "{page}");
    check_with_promtool(directory.path(), &page).await?;
    node.stop().await
}

#[tokio::test]
async fn alerts_fire_with_a_static_job_and_with_the_kubernetes_pod_job() -> Result<()> {
    promtool(["check", "rules"], &file("../deploy/prometheus/alerts.yaml")).await?;
    promtool(["test", "rules"], &file("fixtures/alerts_test.yaml")).await?;
    Ok(())
}

/// `promtool` cannot read a dashboard, so its queries are checked as recording rules.
#[tokio::test]
async fn the_queries_of_the_dashboard_are_valid() -> Result<()> {
    let text = std::fs::read_to_string(file("../deploy/prometheus/dashboard.json"))?;
    let dashboard: Value = serde_json::from_str(&text.replace("$__rate_interval", "5m"))?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let rule =
        |(n, target): (_, &Value)| json!({"record": format!("q{n}"), "expr": target["expr"]});
    let rules: Vec<_> = targets.enumerate().map(rule).collect();
    ensure!(rules.len() >= panels.len(), "a panel has no query");
    let directory = TempDir::new()?;
    let path = directory.path().join("rules.json");
    std::fs::write(&path, json!({"groups": [{"name": "dashboard", "rules": rules}]}).to_string())?;
    promtool(["check", "rules"], &path).await.map(drop)
}
