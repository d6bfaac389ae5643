//! Tests of source addresses that exist on only one of three nodes. Mail is sent from them
//! whichever node leads. If their node dies, mail moves to another member of its pool, or waits
//! with a visible reason.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::network::Network;
use convoy_tests::node::eventually;
use convoy_tests::rows::{self, Row};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use convoy_tests::topology::Topology;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

/// The partition leader, and the two nodes that have source addresses.
const LEADER: u8 = 0;
const OWNER: u8 = 1;
const OTHER: u8 = 2;
const BODY_BYTES: usize = 3 << 20;

/// A cluster whose nodes have their own source addresses.
struct Site {
    cluster: Cluster,
    sink: Sink,
    /// An address that exists only on `OWNER`; two virtual MTAs use it.
    rare: IpAddr,
    /// An address that exists only on `OTHER`.
    spare: IpAddr,
    // Dropped last, because it holds the nodes' files.
    _directory: TempDir,
}

impl Site {
    /// Starts the cluster, and a sink that hangs after the first message's final dot.
    async fn start() -> Result<Self> {
        let mut network = Network::new()?;
        network.grow(OTHER)?;
        let (rare, spare) = (network.add_address(OWNER, 101)?, network.add_address(OTHER, 102)?);
        let listener = TcpListener::bind((network.host(), 0)).await?;
        let behaviour = Behaviour { silent_after_dot: 1, ..Behaviour::new(Tls::NotOffered) };
        let sink = Sink::on(listener, behaviour)?;
        let directory = TempDir::new()?;
        let cluster = Cluster::bootstrap(ClusterSpec {
            topology: Topology::Namespaces(network),
            ..ClusterSpec::new(3, directory.path(), configuration(sink.address, rare, spare))
        })
        .await?;
        let site = Self { cluster, sink, rare, spare, _directory: directory };
        site.lead().await?;
        Ok(site)
    }

    /// Makes `LEADER` the leader of the partition.
    async fn lead(&self) -> Result<()> {
        let leader = self.cluster.member(LEADER).id.clone();
        eventually("the node without source addresses to become leader", async || {
            if self.cluster.leader("p0").await.ok()? != LEADER {
                // The transfer may fail until the node has caught up.
                let _ = self.cluster.mtactl_any(&["cluster", "transfer", "p0", &leader]).await;
                return None;
            }
            Some(())
        })
        .await
    }

    async fn send(&self, by: u8, vmta: &str, to: &str, text: &str) -> Result<String> {
        let text = format!("x-virtual-mta: {vmta}\nSubject: x\n\n{text}\n");
        let reply = submit(self.cluster.member(by).smtp, &[to], &text).await?;
        Ok(reply.lines.join(" "))
    }

    async fn json(&self, arguments: &[&str]) -> Result<Value> {
        let arguments = [&["--json"][..], arguments].concat();
        let reply: Value = serde_json::from_str(&self.cluster.mtactl_any(&arguments).await?)?;
        Ok(reply["data"].clone())
    }

    /// The `show message` output, as text and as JSON, for the only message in this queue.
    async fn show_message(&self, queue: &str) -> Result<(String, Value)> {
        let list = self.json(&["list", "--queue", queue]).await?;
        let id = list["recipient"][0]["message"].as_str().context("no message")?.to_owned();
        let details = self.json(&["show", "message", &id]).await?;
        Ok((self.cluster.mtactl_any(&["show", "message", &id]).await?, details))
    }

    /// The rows of type `kind` whose recipient or queue is in `domain`.
    fn rows(&self, kind: &str, domain: &str) -> Result<Vec<Row>> {
        let all = rows::read(&self.cluster.member(LEADER).directory, "acct")?;
        let about = |row: &Row| {
            let names = |column: &str| row.get(column).is_some_and(|text| text.contains(domain));
            row["type"] == kind && (names("rcpt") || names("queue"))
        };
        Ok(all.into_iter().filter(about).collect())
    }

    async fn tunnels(&self, node: u8) -> Result<Value> {
        let status = self.json(&["status"]).await?;
        let id = self.cluster.member(node).id.trim_start_matches('n').parse::<u64>()?;
        let nodes = status["node"].as_array().context("no nodes")?.clone();
        let of_node = |one: &Value| one["mta"]["hostId"].as_u64() == Some(id);
        let found = nodes.into_iter().find(of_node).context("the node is missing")?;
        Ok(found["status"]["tunnels"].clone())
    }
}

fn configuration(sink: SocketAddr, rare: IpAddr, spare: IpAddr) -> String {
    format!(
        "queue-partitions 1\n\
         <source 0/0>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <virtual-mta rare>\n smtp-source-host {rare} rare.example\n</virtual-mta>\n\
         <virtual-mta lonely>\n smtp-source-host {rare} lonely.example\n</virtual-mta>\n\
         <virtual-mta spare>\n smtp-source-host {spare} spare.example\n</virtual-mta>\n\
         <virtual-mta-pool both>\n virtual-mta rare\n virtual-mta spare\n</virtual-mta-pool>\n\
         <domain *>\n smtp-hosts [{}]:{}\n retry-after 1h\n share-connections no\n</domain>\n\
         <acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n",
        sink.ip(),
        sink.port()
    )
}

fn from(messages: &[Received], helo: &str) -> Vec<IpAddr> {
    messages.iter().filter(|m| m.helo == helo).map(|m| m.peer.ip()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_uses_remote_source_addresses_and_fails_over_or_waits() -> Result<()> {
    Network::available().map_err(anyhow::Error::msg)?;
    let mut site = Site::start().await?;
    check_tunnelled_delivery_in_doubt(&mut site).await?;
    check_body_is_tunnelled_once(&site).await?;
    check_pool_failover(&mut site).await?;
    site.cluster.restart(OWNER).await?;
    let messages = site.sink.wait_for(10).await;
    assert_eq!(from(&messages[9..], "lonely.example"), [site.rare]);
    eventually("a successful audit", async || {
        let audit = site.json(&["audit"]).await.ok()?;
        (audit["difference"] == 0 && audit["total"]["delivered"] == 9).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_and_a_drain_name_the_virtual_mtas_that_need_a_node() -> Result<()> {
    Network::available().map_err(anyhow::Error::msg)?;
    let site = Site::start().await?;
    let owner = &site.cluster.member(OWNER).id;
    let line = format!("Without {owner}, the mail of virtual MTA(s) lonely, rare waits");
    eventually("the status to name them", async || {
        site.cluster.mtactl_any(&["cluster", "status"]).await.ok().filter(|it| it.contains(&line))
    })
    .await?;
    let drained = site.cluster.mtactl(LEADER, &["cluster", "drain", owner]).await?;
    ensure!(drained.contains(&line) && !drained.contains("spare"), "{drained}");
    Ok(())
}

/// The leader dies after the final dot, before the reply comes back through the address's owner.
async fn check_tunnelled_delivery_in_doubt(site: &mut Site) -> Result<()> {
    site.send(LEADER, "lonely", "user@first.example", "hello").await?;
    site.sink.wait_for(1).await;
    site.cluster.mtactl(OTHER, &["pause", "queue", "*/*"]).await?;
    site.cluster.kill(LEADER).await?;
    let unknown = eventually("the new leader to list the in-doubt delivery", async || {
        let unknown = site.json(&["list", "--unknown"]).await.ok()?;
        (unknown["shown"] == 1).then_some(unknown)
    })
    .await?;
    let row = &unknown["recipient"][0];
    let node = row["unknown"]["node"].as_u64().map(|node| format!("n{node}"));
    assert_eq!(node.as_ref(), Some(&site.cluster.member(LEADER).id), "{row}");
    site.cluster.restart(LEADER).await?;
    site.cluster.wait_healthy().await?;
    site.lead().await?;
    site.cluster.mtactl(LEADER, &["resume", "queue", "*/*"]).await?;
    let messages = site.sink.wait_for(2).await;
    assert_eq!(from(&messages, "lonely.example"), [site.rare; 2]);
    Ok(())
}

async fn check_body_is_tunnelled_once(site: &Site) -> Result<()> {
    let before = site.tunnels(OWNER).await?;
    let line = "0123456789 ".repeat(90);
    let text = format!("{line}\n").repeat(BODY_BYTES / line.len());
    site.send(OTHER, "lonely", "user@big.example", &text).await?;
    let messages = site.sink.wait_for(3).await;
    assert_eq!(messages[2].peer.ip(), site.rare);
    ensure!(messages[2].data.len() > BODY_BYTES, "only {} bytes arrived", messages[2].data.len());
    let after = site.tunnels(OWNER).await?;
    let grown = |name: &str| {
        after[name].as_u64().unwrap_or_default() - before[name].as_u64().unwrap_or_default()
    };
    assert_eq!(grown("opened"), 1, "{after}");
    let (streamed, length) = (grown("bytesToServers"), messages[2].data.len() as u64);
    let once = length..length + 4096;
    ensure!(once.contains(&streamed), "{streamed} bytes went through the owner, not {length}");
    let through = site.tunnels(LEADER).await?;
    ensure!(through["throughOpened"].as_u64() >= Some(2), "{through}");
    Ok(())
}

async fn check_pool_failover(site: &mut Site) -> Result<()> {
    site.cluster.mtactl(LEADER, &["pause", "queue", "*/*"]).await?;
    for n in 0..6 {
        site.send(OTHER, "both", &format!("user{n}@pool.example"), "hello").await?;
    }
    site.send(OTHER, "lonely", "user@wait.example", "hello").await?;
    let list = site.json(&["list", "--queue", "pool.example/rare"]).await?;
    let began = list["shown"].as_u64().context("the list has no count")?;
    ensure!(began > 0, "no message of the pool was assigned to the address that will fail: {list}");
    site.cluster.kill(OWNER).await?;
    site.cluster.mtactl(LEADER, &["resume", "queue", "*/*"]).await?;
    let messages = site.sink.wait_for(9).await;
    assert_eq!(from(&messages[3..], "spare.example"), [site.spare; 6]);

    let reason = format!("source address {} exists on no node that is up", site.rare);
    let (text, details) = eventually("the message to show why it is waiting", async || {
        let (text, details) = site.show_message("wait.example/lonely").await.ok()?;
        let last = details["recipient"][0]["lastReply"].as_str()?.to_owned();
        last.starts_with(&reason).then_some((text, details))
    })
    .await?;
    let waits = details["recipient"][0]["waitingFor"].as_str().unwrap_or_default();
    ensure!(waits.contains(&reason) && text.contains(&reason), "{text}\n{details}");
    let diag = |row: &Row| row["dsnDiag"].clone();
    eventually("rows with the reason for the deferral", async || {
        let waiting = site.rows("t", "wait.example").ok()?;
        let of_queue = site.rows("tq", "wait.example").ok()?;
        let said = |rows: &[Row]| rows.iter().any(|row| diag(row).contains(&reason));
        (said(&waiting) && said(&of_queue)).then_some(())
    })
    .await?;
    // Only the messages that had been assigned to the dead node's address are moved. The pool's
    // other messages used the surviving address from the start.
    let moved: Vec<String> = site.rows("t", "pool.example")?.iter().map(diag).collect();
    assert_eq!(moved.len() as u64, began, "{moved:?}");
    ensure!(moved.iter().all(|diag| diag.ends_with("spare of its pool takes over")), "{moved:?}");
    Ok(())
}
