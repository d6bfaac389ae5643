//! Tests of MX rollup: domains with the same MX hosts share one queue, to which limits, commands
//! and accounting rows apply.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, base_config, eventually};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use tempfile::TempDir;

const MEMBERS: [&str; 4] = ["a.test", "b.test", "c.test", "d.test"];
const LIST: &str = "<mx-rollup-list>\n mx mx.big.test big.rollup\n</mx-rollup-list>\n";

/// A mailbox provider that takes a moment for each message, and counts connections and messages.
#[derive(Default)]
struct Provider(Mutex<Seen>);

#[derive(Clone, Copy, Default)]
struct Seen {
    open: usize,
    max_open: usize,
    connections: usize,
    messages: usize,
}

impl Provider {
    fn with_seen<T>(&self, look: impl FnOnce(&mut Seen) -> T) -> T {
        look(&mut self.0.lock().expect("the lock is not poisoned"))
    }
}

impl Observer for Provider {
    fn opened(&self, _: SocketAddr) -> Result<u32, String> {
        self.with_seen(|seen| {
            seen.open += 1;
            seen.connections += 1;
            seen.max_open = seen.max_open.max(seen.open);
        });
        Ok(0)
    }

    fn arrived(&self, _: u32, _: &Received) -> (Duration, String) {
        self.with_seen(|seen| seen.messages += 1);
        // Slow enough that the node opens further connections.
        (Duration::from_millis(50), "250 2.0.0 taken".to_owned())
    }

    fn closed(&self, _: u32) {
        self.with_seen(|seen| seen.open -= 1);
    }
}

/// The provider's server, the server of a domain that opts out of rollup, and a name server that
/// gives all domains the provider's MX hosts.
struct Servers {
    provider: Arc<Provider>,
    sinks: [Sink; 2],
    names: SocketAddr,
}

impl Servers {
    async fn new() -> Result<Self> {
        let provider = Arc::new(Provider::default());
        let observer: Arc<dyn Observer> = Arc::clone(&provider) as Arc<dyn Observer>;
        let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
        let alone = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let sinks = [Sink::start(behaviour).await?, alone];
        let mx_records = || Entry::Mx(vec![(20, "alt.big.test"), (10, "mx.big.test")]);
        let mut zone: HashMap<_, _> = MEMBERS.map(|domain| (domain, mx_records())).into();
        zone.insert("own.test", mx_records());
        zone.insert("mx.big.test", Entry::Address(Ipv4Addr::LOCALHOST));
        Ok(Self { provider, sinks, names: dns::serve(zone).await? })
    }

    fn config(&self, list: &str) -> String {
        let [big, own] = self.sinks.each_ref().map(|sink| sink.address.port());
        format!(
            "name-server {}\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
             <acct-file acct.csv>\n records d, b, t\n</acct-file>\n{list}\
             <domain *>\n default-smtp-port {big}\n max-smtp-out 20\n</domain>\n\
             <domain big.rollup>\n max-smtp-out 2\n</domain>\n\
             <domain own.test>\n default-smtp-port {own}\n disable-mx-rollup yes\n</domain>\n",
            self.names
        )
    }

    fn seen(&self) -> Seen {
        self.provider.with_seen(|seen| *seen)
    }
}

/// A node that delivers to those servers.
struct Fixture {
    directory: TempDir,
    servers: Servers,
    node: Node,
}

const LISTENER: &str = "smtp-listener 127.0.0.1:0\n";

impl Fixture {
    async fn new() -> Result<Self> {
        let (directory, servers) = (TempDir::new()?, Servers::new().await?);
        let config = format!("{LISTENER}{}", servers.config(LIST));
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { directory, servers, node })
    }

    /// Waits until `show queues` lists this number of recipients for the queue.
    async fn waiting(&self, queue: &str, recipients: &str) -> Result<()> {
        let waiting = eventually(queue, async || {
            let shown = self.node.mtactl(&["show", "queues"]).await.ok()?;
            let mut rows = shown.lines().map(|line| line.split_whitespace());
            rows.any(|mut row| row.next() == Some(queue) && row.next() == Some(recipients))
                .then_some(())
        });
        waiting.await.with_context(|| format!("the node's log:\n{}", self.node.log()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_for_all_domains_of_a_rollup_together() -> Result<()> {
    const EACH: usize = 10;
    let fixture = Fixture::new().await?;
    let to: Vec<String> = (0..EACH)
        .flat_map(|n| MEMBERS.map(|domain| format!("u{n}@{domain}")))
        .chain(["u@own.test".to_owned()])
        .collect();
    // A backlog needs a second connection however slowly it was submitted.
    fixture.node.mtactl(&["pause", "queue", "big.rollup/*"]).await?;
    for to in &to {
        fixture.node.submit(to, "").await?;
    }
    fixture.node.mtactl(&["resume", "queue", "big.rollup/*"]).await?;
    for to in &to {
        let row = fixture.node.row("d", to).await?;
        let is_alone = to.ends_with("@own.test");
        let queue = if is_alone { "own.test/{default}" } else { "big.rollup/{default}" };
        ensure!(row["queue"] == queue, "{row:?}");
    }
    let seen = fixture.servers.seen();
    assert_eq!(seen.messages, EACH * MEMBERS.len());
    assert_eq!(seen.max_open, 2, "all domains together must stay within the rollup's limit");
    ensure!(
        seen.connections < seen.messages / 2,
        "the domains must share connections: {}",
        seen.connections
    );
    assert_eq!(fixture.servers.sinks[1].messages().len(), 1);
    fixture.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_on_a_rollup_queue_apply_to_its_domains() -> Result<()> {
    let fixture = Fixture::new().await?;
    let node = &fixture.node;
    node.mtactl(&["pause", "queue", "big.rollup/*"]).await?;
    for to in ["u@a.test", "u@b.test", "u@own.test"] {
        node.submit(to, "").await?;
    }
    node.row("d", "u@own.test").await?;
    fixture.waiting("big.rollup/{default}", "2").await?;
    assert_eq!(fixture.servers.seen().connections, 0, "the queue is paused");
    // An operator who knows only the domain can still find its mail.
    let why = node.mtactl(&["why", "a.test"]).await?;
    ensure!(why.starts_with("Mail for a.test is in big.rollup/*"), "{why}");
    ensure!(why.contains("mtactl resume queue 'big.rollup/*'"), "{why}");
    node.mtactl(&["resume", "queue", "big.rollup/*"]).await?;
    for to in ["u@a.test", "u@b.test"] {
        ensure!(node.row("d", to).await?["queue"] == "big.rollup/{default}");
    }

    // When the rollup list is removed, queued mail returns to its domain's own queue.
    node.mtactl(&["pause", "queue", "big.rollup/*"]).await?;
    node.submit("late@a.test", "").await?;
    fixture.waiting("big.rollup/{default}", "1").await?;
    let directory = fixture.directory.path();
    let config = format!("{}{LISTENER}{}", base_config(directory), fixture.servers.config(""));
    std::fs::write(directory.join("config"), config)?;
    node.mtactl(&["reload"]).await?;
    node.mtactl(&["resume", "queue", "big.rollup/*"]).await?;
    ensure!(node.row("d", "late@a.test").await?["queue"] == "a.test/{default}");
    fixture.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_on_a_domain_apply_only_to_its_mail_in_a_rollup() -> Result<()> {
    let fixture = Fixture::new().await?;
    let node = &fixture.node;
    // Once the node knows the domain's MX hosts, its mail goes straight into the rollup.
    node.submit("first@a.test", "").await?;
    node.row("d", "first@a.test").await?;
    node.mtactl(&["pause", "queue", "a.test/*"]).await?;
    node.submit("held@a.test", "").await?;
    node.submit("free@b.test", "").await?;
    node.row("d", "free@b.test").await?;
    fixture.waiting("big.rollup/{default}", "1").await?;
    let shown = node.mtactl(&["show", "queues", "a.test/*", "--paused"]).await?;
    ensure!(shown.contains("big.rollup/{default}"), "{shown}");
    assert_eq!(fixture.servers.seen().messages, 2);
    node.mtactl(&["resume", "queue", "a.test/*"]).await?;
    node.row("d", "held@a.test").await?;
    fixture.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_for_all_nodes_together() -> Result<()> {
    const EACH: usize = 10;
    let (directory, servers) = (TempDir::new()?, Servers::new().await?);
    let shared = format!("queue-partitions 3\n{}", servers.config(LIST));
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    for n in 0..EACH {
        for (number, domain) in MEMBERS.into_iter().enumerate() {
            let by = u8::try_from((n + number) % 3)?;
            cluster.submit_to(by, &format!("u{n}@{domain}")).await?;
        }
    }
    let all = eventually("all mail at the provider", async || {
        Some(servers.seen()).filter(|seen| seen.messages >= EACH * MEMBERS.len())
    });
    let seen = all.await.with_context(|| cluster.logs())?;
    ensure!(seen.max_open <= 2, "{} concurrent connections", seen.max_open);
    Ok(())
}
