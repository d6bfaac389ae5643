//! Tests of IP warm-up: the first messages of a day are sent from the cold address and the rest
//! from the warm one. The quota holds across restarts and across nodes, and a paused cold virtual
//! MTA is skipped.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use convoy_tests::topology::Topology;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

fn configuration(sink: SocketAddr, warm: &str, cold: &str, most: u32) -> String {
    let (host, port) = (sink.ip(), sink.port());
    format!(
        "<source 0/0>\n always-allow-relaying yes\n default-virtual-mta known\n</source>\n\
         <virtual-mta known>\n{warm}\n cold-virtual-mta new\n\
         <domain *>\n max-cold-virtual-mta-msg {most}/d,1000000/d\n</domain>\n</virtual-mta>\n\
         <virtual-mta new>\n{cold}\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [{host}]:{port}\n</domain>\n\
         <acct-file acct.csv>\n records r, d\n</acct-file>\n"
    )
}

/// The `EHLO` name with which the message for this address was delivered.
fn helo_name(messages: &[Received], to: &str) -> Result<String> {
    let found = messages.iter().find(|m| m.recipients.iter().any(|r| r.contains(to)));
    Ok(found.with_context(|| format!("nothing for {to} in {messages:?}"))?.helo.clone())
}

/// The rows of `show warmup`; `None` if midnight has passed since the first message, which raises
/// the quota.
fn same_day(shown: &str) -> Result<Option<Value>> {
    let shown: Value = serde_json::from_str(shown)?;
    let rows = shown["data"]["warmUp"].clone();
    let all = rows.as_array().with_context(|| shown.to_string())?;
    let is_same = all.iter().all(|row| row["firstDay"] == row["lastDay"] && row["day"] == 1);
    Ok(is_same.then_some(rows))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_messages_of_a_day_go_out_from_the_cold_address() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let warm = " smtp-source-host 127.0.0.7 known.example";
    let cold = " smtp-source-host 127.0.0.8 new.example";
    let config = configuration(sink.address, warm, cold, 3);
    let config = format!("smtp-listener 127.0.0.1:0\n{config}");
    let node = Node::start(directory.path(), &config).await?;
    for to in ["a1@x.example", "a2@x.example"] {
        node.submit(to, "").await?;
        node.row("d", to).await?;
    }
    node.kill().await?;

    let node = Node::restart(directory.path()).await?;
    for to in ["a3@x.example", "a4@x.example", "a5@x.example"] {
        node.submit(to, "").await?;
        node.row("d", to).await?;
    }
    // Another domain has its own quota, which is not used up while the cold virtual MTA is paused.
    node.mtactl(&["pause", "queue", "*/new"]).await?;
    node.submit("b1@y.example", "").await?;
    node.mtactl(&["resume", "queue", "*/new"]).await?;
    node.submit("b2@y.example", "").await?;
    let messages = sink.wait_for(7).await;

    let Some(rows) = same_day(&node.mtactl(&["--json", "show", "warmup"]).await?)? else {
        return node.stop().await;
    };
    for (to, vmta, address) in [
        ("a1@x.example", "new", "127.0.0.8"),
        ("a2@x.example", "new", "127.0.0.8"),
        ("a3@x.example", "new", "127.0.0.8"),
        ("a4@x.example", "known", "127.0.0.7"),
        ("a5@x.example", "known", "127.0.0.7"),
        ("b1@y.example", "known", "127.0.0.7"),
        ("b2@y.example", "new", "127.0.0.8"),
    ] {
        assert_eq!(helo_name(&messages, to)?, format!("{vmta}.example"), "{to}");
        let (received, delivered) = (node.row("r", to).await?, node.row("d", to).await?);
        assert_eq!((&*received["vmta"], &*delivered["vmta"]), (vmta, vmta), "{to}");
        assert_eq!(delivered["dlvSourceIp"], address, "{to}");
    }
    for (row, domain, sent) in [(&rows[0], "x.example", 3), (&rows[1], "y.example", 1)] {
        assert_eq!((&row["domain"], &row["vmta"]), (&domain.into(), &"new".into()), "{rows}");
        assert_eq!((&row["sent"], &row["limit"]), (&sent.into(), &3.into()), "{rows}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_is_cluster_wide_and_survives_a_leader_change() -> Result<()> {
    const QUOTA: usize = 5;
    let place = Topology::loopback();
    let listener = TcpListener::bind((place.host(), 0)).await?;
    let sink = Sink::on(listener, Behaviour::new(Tls::NotOffered))?;
    let directory = TempDir::new()?;
    let (warm, cold) = (" host-name known.example", " host-name new.example");
    let shared = configuration(sink.address, warm, cold, u32::try_from(QUOTA)?);
    let plan = ClusterSpec { topology: place, ..ClusterSpec::new(3, directory.path(), shared) };
    let mut cluster = Cluster::bootstrap(plan).await?;
    send_by_each(&cluster, "before").await?;
    // Wait for an empty queue, because a delivery in doubt when a node dies may be repeated.
    eventually("an empty queue", async || {
        (sink.messages().len() == 3 && cluster.queued().await.ok()? == 0).then_some(())
    })
    .await?;
    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    cluster.restart(leader).await?;
    cluster.wait_healthy().await?;
    send_by_each(&cluster, "after").await?;
    let messages = sink.wait_for(6).await;
    if same_day(&cluster.mtactl_any(&["--json", "show", "warmup"]).await?)?.is_some() {
        let cold = messages.iter().filter(|message| message.helo == "new.example").count();
        assert_eq!((cold, messages.len()), (QUOTA, 6));
    }
    Ok(())
}

async fn send_by_each(cluster: &Cluster, name: &str) -> Result<()> {
    for node in cluster.all_running() {
        cluster.submit_to(node, &format!("{name}{node}@x.example")).await?;
    }
    Ok(())
}
