//! Tests that limits on data volume and on connections to a provider hold across all queues and all
//! nodes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use tempfile::TempDir;
use tokio::time::Instant;

/// A mailbox provider that takes a moment for each message, and counts connections and bytes.
#[derive(Default)]
struct Provider(Mutex<Seen>);

#[derive(Clone, Default)]
struct Seen {
    open: usize,
    max_open: usize,
    arrived: Vec<(Instant, usize)>,
}

impl Provider {
    fn with_seen<T>(&self, look: impl FnOnce(&mut Seen) -> T) -> T {
        look(&mut self.0.lock().expect("the lock is not poisoned"))
    }

    async fn start() -> Result<(Arc<Self>, Sink)> {
        let provider = Arc::new(Self::default());
        let observer: Arc<dyn Observer> = Arc::clone(&provider) as Arc<dyn Observer>;
        let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
        Ok((provider, Sink::start(behaviour).await?))
    }

    /// Waits until `count` messages have arrived.
    async fn wait_for_messages(&self, count: usize) -> Result<Seen> {
        eventually("all mail at the provider", async || {
            self.with_seen(|seen| (seen.arrived.len() >= count).then(|| seen.clone()))
        })
        .await
    }
}

impl Observer for Provider {
    fn opened(&self, _: SocketAddr) -> Result<u32, String> {
        self.with_seen(|seen| {
            seen.open += 1;
            seen.max_open = seen.max_open.max(seen.open);
        });
        Ok(0)
    }

    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        self.with_seen(|seen| seen.arrived.push((Instant::now(), message.data.len())));
        // Slow enough that the node opens further connections.
        (Duration::from_millis(20), "250 2.0.0 taken".to_owned())
    }

    fn closed(&self, _: u32) {
        self.with_seen(|seen| seen.open -= 1);
    }
}

const BASE: &str = "<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
    <acct-file acct.csv>\n records d, b, t\n</acct-file>\n";

#[tokio::test(flavor = "multi_thread")]
async fn the_data_volume_limit_of_a_domain_holds_across_all_nodes() -> Result<()> {
    /// Recipients per message. Each one is delivered in its own transaction.
    const TOGETHER: usize = 10;
    const MAIL: usize = 300;
    const RATE: usize = 100 << 10;
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start().await?);
    let port = sink.address.port();
    let shared = format!(
        "queue-partitions 3\n{BASE}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n \
         max-rcpt-per-transaction 1\n max-data-volume-rate 100k/s\n</domain>\n"
    );
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    let text = format!("Subject: x\n\n{}", "0123456789\n".repeat(125));
    let to: Vec<String> = (0..TOGETHER).map(|n| format!("u{n}@x.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    for by in 0..3 {
        let mut session = Client::connect(cluster.member(by).smtp).await?;
        session.ehlo().await?;
        for _ in 0..MAIL / TOGETHER / 3 {
            let reply = session.message("sender@client.example", &to, &text).await?;
            ensure!(reply.code == 250, "{reply:?}");
        }
    }
    let seen = provider.wait_for_messages(MAIL).await.with_context(|| cluster.logs())?;
    let bytes: usize = seen.arrived.iter().map(|(_, bytes)| bytes).sum();
    let [(first, _), .., (last, _)] = seen.arrived[..] else { bail!("too little mail") };
    let took = last - first;
    // The first period's allowance may arrive in a single burst, so it is left out of the minimum
    // duration.
    let least = Duration::from_secs(1).mul_f64((bytes - RATE) as f64 / RATE as f64);
    ensure!(bytes > 4 * RATE && took >= least, "{bytes} bytes in {took:?}");
    let limits = cluster.mtactl(0, &["show", "limits", "x.example/*"]).await?;
    let shown = limits.lines().find(|line| line.starts_with("max-data-volume-rate"));
    ensure!(shown.is_some_and(|line| line.contains(" 100K/s ")), "{limits}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_limit_of_a_host_holds_across_all_queues() -> Result<()> {
    const DOMAINS: [&str; 4] = ["a.example", "b.example", "c.example", "d.example"];
    const EACH: usize = 5;
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start().await?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\n{BASE}ip-connection-limit 127.0.0.0/8 2\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    // A backlog needs a second connection however slowly it was submitted.
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    for n in 0..EACH {
        for domain in DOMAINS {
            node.submit(&format!("u{n}@{domain}"), "").await?;
        }
    }
    node.mtactl(&["resume", "queue", "*/*"]).await?;
    let seen =
        provider.wait_for_messages(EACH * DOMAINS.len()).await.with_context(|| node.log())?;
    assert_eq!(seen.max_open, 2, "concurrent connections");
    node.stop().await
}
