//! Tests of administering a three-node cluster from any node: cluster-wide statistics, missing
//! nodes, deliveries left in doubt by a crash after the final dot, and an audit of all replicas.

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;

async fn three(directory: &TempDir, sink: &Sink) -> Result<Cluster> {
    let shared = format!(
        "queue-partitions 3\n\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n\
         <acct-file acct.csv>\n records d, b, r\n</acct-file>\n",
        sink.address.port()
    );
    Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await
}

/// Waits until an audit run on node `by` succeeds with three equal replicas, and returns it.
async fn audited(cluster: &Cluster, by: u8) -> Result<Value> {
    eventually("a successful audit", async || {
        let audit = cluster.json(by, &["audit"]).await.ok()?;
        let partitions = audit["partition"].as_array()?;
        let equal = |p: &Value| p["equalReplicas"].as_array().is_some_and(|nodes| nodes.len() == 2);
        partitions.iter().all(equal).then(|| audit.clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_reports_cluster_wide_state_and_in_doubt_deliveries() -> Result<()> {
    let behaviour = Behaviour { silent_after_dot: 1, ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let mut cluster = three(&directory, &sink).await?;
    // A new leader counts a replica only once that has answered.
    eventually("a cluster that can lose any node", async || {
        let status = cluster.mtactl(1, &["cluster", "status"]).await.ok()?;
        status.contains("Can lose: any one of n1 n2 n3").then_some(())
    })
    .await?;

    cluster.submit_to(0, "silent@a.example").await?;
    sink.wait_for(1).await;
    cluster.mtactl(2, &["pause", "queue", "*/*"]).await?;
    for by in 0..3 {
        cluster.submit_to(by, &format!("user{by}@b.example")).await?;
    }
    // Every node reports on the whole cluster.
    for by in 0..3 {
        // A message is acknowledged when it is committed, but counted slightly later.
        let status = eventually("all recipients to be counted", async || {
            let status = cluster.json(by, &["status"]).await.ok()?;
            (status["status"]["queue"]["smtp"]["rcp"] == 4).then_some(status)
        })
        .await?;
        assert_eq!(status["node"].as_array().map(Vec::len), Some(3));
        let list = cluster.json(by, &["list", "--queue", "b.example"]).await?;
        assert_eq!(list["shown"], 3, "{list}");
        let queues = cluster.json(by, &["show", "queues", "b.example"]).await?;
        assert_eq!(queues["queue"][0]["rcp"], 3, "{queues}");
    }

    let list = cluster.json(0, &["list", "--queue", "a.example"]).await?;
    let id = list["recipient"][0]["message"].as_str().context("no message")?.to_owned();
    let details = cluster.json(0, &["show", "message", &id]).await?;
    let sender = details["leader"].as_u64().context("no leader")?;
    let dead = cluster.by_id(&format!("n{sender}")).context("no such node")?;
    let asked = (0..3).find(|by| *by != dead).context("no other node")?;
    cluster.kill(dead).await?;
    let unknown = eventually("the new leader to list the in-doubt delivery", async || {
        let unknown = cluster.json(asked, &["list", "--unknown"]).await.ok()?;
        (unknown["shown"] == 1).then_some(unknown)
    })
    .await?;
    let row = &unknown["recipient"][0];
    assert_eq!(
        (row["rcpt"].as_str(), row["unknown"]["node"].as_u64()),
        (Some("silent@a.example"), Some(sender)),
        "{row}"
    );
    assert_eq!(unknown["missing"][0]["node"].as_u64(), Some(sender), "{unknown}");
    let details = cluster.mtactl(asked, &["show", "message", &id]).await?;
    ensure!(details.contains("it may have been delivered"), "{details}");
    ensure!(details.contains(&format!("missing: n{sender}: ")), "{details}");
    let audit = cluster.mtactl(asked, &["audit"]).await;
    ensure!(audit.is_err(), "the audit passed although a node is missing: {audit:?}");

    cluster.restart(dead).await?;
    cluster.wait_healthy().await?;
    cluster.mtactl(dead, &["resume", "queue", "*/*"]).await?;
    sink.wait_for(5).await;
    eventually("all mail to be delivered", async || {
        let status = cluster.json(asked, &["status"]).await.ok()?;
        (status["status"]["queue"]["smtp"]["rcp"] == 0).then_some(())
    })
    .await?;
    let audit = audited(&cluster, dead).await?;
    assert_eq!(audit["total"]["delivered"], 4, "{audit}");
    assert_eq!(audit["difference"], 0, "{audit}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_is_in_effect_on_every_node_when_the_command_returns() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let cluster = three(&directory, &sink).await?;
    for round in 0..9 {
        let domain = format!("d{round}.example");
        // Followers learn of a commit latest if it closely follows another.
        cluster.mtactl(round % 3, &["pause", "job", &domain]).await?;
        cluster.mtactl(round % 3, &["pause", "queue", &format!("{domain}/*")]).await?;
        cluster.submit_to(round / 3, &format!("user@{domain}")).await?;
    }
    cluster.submit_to(0, "user@other.example").await?;
    sink.wait_for(1).await;
    eventually("only the paused recipients to be queued", async || {
        let status = cluster.json(0, &["status"]).await.ok()?;
        (status["status"]["queue"]["smtp"]["rcp"] == 9).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_transfer_and_remove_work_from_any_node() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let cluster = three(&directory, &sink).await?;
    cluster.mtactl(0, &["cluster", "drain", "n2"]).await?;
    let status = cluster.status().await?;
    ensure!(status.led_by("n2").is_empty(), "{status:?}");
    let standing = status.members.iter().find(|m| m.id == "n2").context("no n2")?;
    assert_eq!(standing.standing, "draining");
    cluster.mtactl(2, &["cluster", "undrain", "n2"]).await?;
    // `cluster undrain` also reverts a local `drain` on the node itself.
    let drained = cluster.by_id("n2").context("no n2")?;
    cluster.mtactl(drained, &["drain"]).await?;
    cluster.mtactl(2, &["cluster", "undrain", "n2"]).await?;
    eventually("n2 to be active again", async || {
        let members = cluster.status().await.ok()?.members;
        members.iter().any(|m| m.id == "n2" && m.standing == "active").then_some(())
    })
    .await?;

    // The transfer is requested through a node that need not be the leader.
    let from = eventually("p0 to have a leader", async || {
        cluster.status().await.ok()?.leader("p0").map(str::to_owned)
    })
    .await?;
    let to = ["n1", "n3"].into_iter().find(|node| *node != from).context("no other node")?;
    cluster.mtactl(1, &["cluster", "transfer", "p0", to]).await?;
    eventually("the other node to lead", async || {
        let status = cluster.status().await.ok()?;
        (status.leader("p0") == Some(to)).then_some(())
    })
    .await?;

    let refused = cluster.mtactl(0, &["cluster", "remove", "n3"]).await;
    let printed = refused
        .err()
        .context("a removal that leaves two nodes succeeded without --yes")?
        .to_string();
    ensure!(printed.contains("2 node(s) are left") && printed.contains("--yes"), "{printed}");

    cluster.mtactl(0, &["cluster", "remove", "n3", "--yes"]).await?;
    let removed = cluster.by_id("n3").context("no n3")?;
    eventually("the removed node to report its removal", async || {
        let printed = cluster.mtactl(removed, &["cluster", "status"]).await.ok()?;
        printed.contains("n3 was removed from the cluster").then_some(())
    })
    .await?;
    Ok(())
}
