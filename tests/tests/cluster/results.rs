//! Tests of delivery results that are hard to record: very large ones, and ones that are lost in a
//! crash.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use rand::distr::{Alphanumeric, SampleString};
use tempfile::TempDir;

fn config(sink: &Sink, accounting: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n\
         <acct-file acct.csv>\n{accounting}\n</acct-file>\n",
        sink.address.port()
    )
}

/// Submits a message with an incompressible `To` header of 100 KB, and returns the reply.
async fn submit_long(server: std::net::SocketAddr, recipients: usize) -> Result<String> {
    let lines: Vec<_> =
        (0..200).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 499)).collect();
    let to: Vec<String> = (0..recipients).map(|n| format!("r{n}@a.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let mut client = Client::connect(server).await?;
    client.ehlo().await?;
    let text = format!("To: {}\n\nhello\n", lines.join("\n "));
    let reply = client.message("from@client.example", &to, &text).await?;
    Ok(format!("{} {}", reply.code, reply.lines.join(" ")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_larger_than_a_raft_entry_is_recorded_and_the_message_is_sent_once() -> Result<()>
{
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let shared =
        config(&sink, "records d\nrecord-fields d rcpt, header_To") + "queue-partitions 1\n";
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    let reply = submit_long(cluster.member(0).smtp, 1000).await?;
    ensure!(reply.starts_with("552") && reply.contains("logged headers"), "{reply}");
    let reply = submit_long(cluster.member(0).smtp, 200).await?;
    ensure!(reply.starts_with("250"), "{reply}");
    eventually("all rows in the accounting group", async || {
        let total = cluster.json(0, &["audit"]).await.ok()?["total"].clone();
        // One more row tells the history of the message.
        (total["delivered"] == 200 && total["rowsAcknowledged"] == 201).then_some(())
    })
    .await?;
    ensure!(sink.messages().len() == 1, "{} copies", sink.messages().len());
    let collector = cluster.member(cluster.wait_leader("accounting").await?);
    let rows = rows::read(&collector.directory, "acct")?;
    ensure!(rows.len() == 200 && rows.iter().all(|row| row["header_To"].len() == 99_999));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_submission_is_replicated_and_one_larger_than_a_raft_entry_is_rejected()
-> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let shared =
        config(&sink, "records r\nrecord-fields r rcpt, header_To") + "queue-partitions 1\n";
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    // Submit to a follower, so that the command is forwarded to the leader.
    let follower = cluster.member((cluster.wait_leader("p0").await? + 1) % 3).smtp;
    let reply = submit_long(follower, 170).await?;
    ensure!(reply.starts_with("552") && reply.contains("logged headers"), "{reply}");
    let reply = submit_long(follower, 40).await?;
    ensure!(reply.starts_with("250"), "{reply}");
    ensure!(sink.wait_for(1).await[0].recipients.len() == 40);
    Ok(())
}

/// Starts a node at cluster format version 2, and kills it `crashes` times after the final dot of
/// one message.
async fn crashed(directory: &TempDir, crashes: u32) -> Result<(Node, Sink)> {
    let behaviour = Behaviour { silent_after_dot: crashes, ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let config = config(&sink, "records d\nrecord-fields d *, possibleDuplicate")
        + "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n";
    let mut node = Node::start(directory.path(), &config).await?;
    if node.json(&["audit"]).await?["possibleDuplicates"].is_null() {
        node.mtactl(&["cluster", "upgrade", "--finish"]).await?;
    }
    node.submit("twice@a.example", "").await?;
    for copies in 1..=crashes {
        sink.wait_for(copies as usize).await;
        node.kill().await?;
        node = Node::restart(directory.path()).await?;
    }
    Ok((node, sink))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_possible_duplicate_stays_visible_in_accounting_and_audit() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, _sink) = crashed(&directory, 1).await?;
    node.submit("once@a.example", "").await?;
    ensure!(node.row("d", "twice@a.example").await?["possibleDuplicate"] == "yes");
    ensure!(node.row("d", "once@a.example").await?["possibleDuplicate"].is_empty());
    node.stop().await?;
    let node = Node::restart(directory.path()).await?;
    ensure!(node.json(&["audit"]).await?["possibleDuplicates"] == 1);
    ensure!(node.mtactl(&["audit"]).await?.contains("Possible duplicates: 1\n"));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_result_is_lost_five_times_is_held_until_it_is_released() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, sink) = crashed(&directory, 5).await?;
    let line = eventually("the log line", async || {
        node.log().lines().find(|line| line.contains("recipient(s) held")).map(str::to_owned)
    })
    .await?;
    let id = line.rsplit(' ').next().context("no message id")?;
    let shown = node.mtactl(&["show", "message", id]).await?;
    ensure!(shown.contains("could not be recorded") && shown.contains("--release"), "{shown}");
    ensure!(node.get_health("/metrics").await?.contains("convoy_unrecorded_recipients_total 1\n"));
    ensure!(sink.messages().len() == 5);

    node.mtactl(&["list", "--queue", "*/*", "--release"]).await?;
    ensure!(node.row("d", "twice@a.example").await?["possibleDuplicate"] == "yes");
    ensure!(sink.messages().len() == 6);
    node.stop().await
}
