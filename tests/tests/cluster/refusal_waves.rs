//! Tests that a provider which refuses valid addresses delays their mail, and that dead addresses
//! still bounce.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use convoy_tests::{dns, rows};
use serde_json::Value;
use tempfile::TempDir;

const READERS: usize = 300;
const MAX_BOUNCED: usize = 50;
const USER_UNKNOWN: &str = "550 5.1.1 user unknown";

/// A receiver that refuses a fixed share of the addresses `readerN`, and two senders.
#[derive(Default)]
struct Provider {
    refused_tenths: AtomicUsize,
    /// The number of the reader in each refusal.
    refusals: Mutex<Vec<usize>>,
    sender_refusals: AtomicUsize,
}

impl Observer for Provider {
    fn sender(&self, argument: &str) -> Option<String> {
        if argument.starts_with("<unwanted@") {
            return Some("550 lorem ipsum dolor".to_owned());
        }
        argument.starts_with("<odd@").then(|| {
            // Four other deferrals come first, and one between the refusals.
            match self.sender_refusals.fetch_add(1, Ordering::SeqCst) {
                0..=3 | 5 => "451 4.3.0 local error".to_owned(),
                _ => "550 lorem ipsum dolor".to_owned(),
            }
        })
    }

    fn recipient(&self, argument: &str) -> Option<String> {
        let number: usize = argument.strip_prefix("<reader")?.split_once('@')?.0.parse().ok()?;
        (number * 3 % 10 < self.refused_tenths.load(Ordering::SeqCst)).then(|| {
            self.refusals.lock().expect("the lock is not poisoned").push(number);
            format!("{USER_UNKNOWN} x{number}")
        })
    }
}

impl Provider {
    fn refuse(&self, tenths: usize) {
        self.refused_tenths.store(tenths, Ordering::SeqCst);
    }

    fn refused_retries(&self) -> usize {
        let all = self.refusals.lock().expect("the lock is not poisoned");
        all.len() - all.iter().collect::<BTreeSet<_>>().len()
    }
}

struct Site {
    provider: Arc<Provider>,
    config: String,
    directory: TempDir,
    _sink: Sink,
}

impl Site {
    async fn new() -> Result<Self> {
        let provider = Arc::new(Provider::default());
        let mut behaviour = Behaviour::new(Tls::NotOffered)
            .answering("<gone", USER_UNKNOWN)
            .answering("<closed", "550 5.2.1 mailbox disabled");
        behaviour.observer = Some(provider.clone());
        let (sink, names) = (Sink::start(behaviour).await?, dns::serve(HashMap::new()).await?);
        let config = format!(
            "name-server {names}\nqueue-partitions 3\nhold-refusal-waves yes\n\
             suppress-hard-bounces yes\n<acct-file acct.csv>\n records d, b, t\n</acct-file>\n\
             <source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n \
             suppress-local-dsn yes\n default-tenant acme\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1s\n \
             retry-recipients-after 1s\n domain-affinity no\n</domain>\n",
            sink.address.port()
        );
        Ok(Self { provider, config, directory: TempDir::new()?, _sink: sink })
    }

    /// Starts a node whose listeners accept mail of the tenants `acme` and `other`.
    async fn start(&self, more: &str) -> Result<Node> {
        let config = format!(
            "smtp-listener 127.0.0.1:0\nsmtp-listener 127.0.0.2:0 source=other\n\
             <source other>\n default-tenant other\n</source>\n{}{more}",
            self.config
        );
        let node = Node::start(self.directory.path(), &config).await?;
        for tenant in ["acme", "other"] {
            node.mtactl(&["tenant", "create", tenant]).await?;
        }
        Ok(node)
    }
}

fn addresses(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{name}{n}@big.test")).collect()
}

/// Submits messages of five recipients each, to the listeners round-robin.
async fn send(listeners: &[SocketAddr], job: &str, to: &[String]) -> Result<()> {
    for (some, listener) in to.chunks(5).zip(listeners.iter().cycle()) {
        let some = Vec::from_iter(some.iter().map(String::as_str));
        submit(*listener, &some, &format!("x-job: {job}\nSubject: x\n\nhello")).await?;
    }
    Ok(())
}

/// The recipients of a job that have a row of one of these types, whose status has this prefix.
fn recorded(directory: &Path, job: &str, types: &str, status: &str) -> BTreeSet<String> {
    let mut all = rows::read(directory, "acct").unwrap_or_default();
    all.retain(|row| row["jobId"] == job && types.contains(row["type"].as_str()));
    all.retain(|row| row["dsnStatus"].starts_with(status));
    all.iter().map(|row| row["rcpt"].clone()).collect()
}

async fn wait_for_rows(node: &Node, job: &str, types: &str, count: usize) -> Result<()> {
    eventually(&format!("{count} rows of the types {types} in the job {job}"), async || {
        (recorded(&node.directory, job, types, "").len() >= count).then_some(())
    })
    .await
}

/// Waits until a tenant's list has exactly these addresses.
async fn wait_for_list(node: &Node, tenant: &str, expected: &[impl AsRef<str>]) -> Result<()> {
    let expected: BTreeSet<&str> = expected.iter().map(AsRef::as_ref).collect();
    eventually(&format!("the list of {tenant} to be {expected:?}"), async || {
        let list = node.json(&["suppress", "list", "--tenant", tenant]).await.ok()?;
        let entries = list["entry"].as_array().into_iter().flatten();
        let found: BTreeSet<&str> = entries.filter_map(|it| it["address"].as_str()).collect();
        (found == expected).then_some(())
    })
    .await
}

/// Waits until there is exactly one wave, and it has this state.
async fn wait_for_wave(node: &Node, state: &str) -> Result<Value> {
    eventually(&format!("one wave that is {state}"), async || {
        let all = node.json(&["wave", "list"]).await.ok()?["wave"].take();
        (all[0]["state"] == state && all[1].is_null()).then(|| all[0].clone())
    })
    .await
}

/// Adds an entry like one that arrives late from an outbox.
async fn add_entry(node: &Node, address: &str, source: &str) -> Result<()> {
    let add = [
        "suppress",
        "add",
        address,
        "--tenant",
        "acme",
        "--source",
        source,
        "--reason",
        USER_UNKNOWN,
    ];
    eventually("the entry to be added", async || node.mtactl(&add).await.ok().map(drop)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_outlasts_a_provider_that_refuses_all_and_a_failover() -> Result<()> {
    let (site, readers) = (Site::new().await?, addresses("reader", READERS));
    let spec = ClusterSpec::steady(3, site.directory.path(), site.config.clone());
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    cluster.mtactl(0, &["tenant", "create", "acme"]).await?;
    send(&cluster.listeners(), "first", &readers).await?;
    for number in cluster.all() {
        wait_for_rows(cluster.node(number)?, "first", "d", READERS).await?;
    }

    site.provider.refuse(10);
    send(&cluster.listeners(), "second", &readers).await?;
    let node = cluster.node(0)?;
    let wave = wait_for_wave(node, "active").await?;
    for (to, kind) in [("ann@small.test", "d"), ("gone@small.test", "b")] {
        node.submit(to, "").await?;
        node.row(kind, to).await?;
    }
    wait_for_list(node, "acme", &["gone@small.test"]).await?;

    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    cluster.wait_leader("meta").await?;
    let node = cluster.node((leader + 1) % 3)?;
    add_entry(node, "angry@big.test", "complaint").await?;
    add_entry(node, "late@big.test", "bounce").await?;
    wait_for_list(node, "acme", &["angry@big.test", "gone@small.test"]).await?;
    assert_eq!(wait_for_wave(node, "active").await?["id"], wave["id"]);

    // An accepted first attempt brings the next retry forward.
    site.provider.refuse(0);
    eventually("a submission", async || node.submit("new@big.test", "x-job: reset\n").await.ok())
        .await?;
    wait_for_wave(node, "recovered").await?;
    wait_for_rows(node, "second", "db", READERS).await?;
    let bounced = recorded(&node.directory, "second", "b", "").len();
    let retries = site.provider.refused_retries();
    ensure!(bounced <= MAX_BOUNCED && retries <= 30, "{bounced} bounces, {retries} retries");
    wait_for_list(node, "acme", &["angry@big.test", "gone@small.test"]).await
}

/// The recipients of the accepted SparkPost events whose field `key` has one of these values.
fn with_event(endpoint: &Endpoint, key: &str, values: &[&str]) -> BTreeSet<String> {
    let all = endpoint.events(200);
    let events = all.iter().map(|event| &event["msys"]["message_event"]);
    let wanted = events.filter(|event| values.iter().any(|value| event[key] == *value));
    wanted.filter_map(|event| event["rcpt_to"].as_str()).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_share_waits_and_expires_without_suppressions() -> Result<()> {
    let (site, readers) = (Site::new().await?, addresses("reader", READERS));
    let node =
        site.start("refusal-wave-max-duration 25s\nwebhook-allow-network 127.0.0.1\n").await?;
    let (endpoint, refused) = (Endpoint::start(200).await?, READERS * 3 / 10);
    let url = endpoint.url();
    node.mtactl(&[
        "webhook",
        "create",
        "app",
        "--tenant",
        "acme",
        "--format",
        "sparkpost",
        "--url",
        &url,
    ])
    .await?;
    send(&node.listeners[..1], "first", &readers).await?;
    wait_for_rows(&node, "first", "d", READERS).await?;

    // Slow submissions must not use up the wave's time.
    node.mtactl(&["pause", "queue", "big.test/*"]).await?;
    send(&node.listeners[..1], "second", &readers).await?;
    site.provider.refuse(3);
    node.mtactl(&["resume", "queue", "big.test/*"]).await?;
    wait_for_rows(&node, "second", "d", READERS - refused).await?;
    wait_for_wave(&node, "active").await?;

    wait_for_rows(&node, "second", "b", refused).await?;
    wait_for_wave(&node, "expired").await?;
    let [early, expired] =
        ["5.1.1", "4.4.7"].map(|status| recorded(&node.directory, "second", "b", status));
    ensure!(early.len() <= MAX_BOUNCED && early.len() + expired.len() == refused, "{early:?}");
    eventually("the events of all bounces", async || {
        (with_event(&endpoint, "type", &["bounce"]).len() == refused).then_some(())
    })
    .await?;
    let barring = ["10", "30", "50", "51", "52", "53", "54", "90"];
    assert_eq!(with_event(&endpoint, "bounce_class", &barring), early);
    node.submit("gone@small.test", "").await?;
    wait_for_list(&node, "acme", &["gone@small.test"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suppression_is_permanent_only_if_its_server_goes_on_to_accept_mail() -> Result<()> {
    let site = Site::new().await?;
    let node = site.start("hold-failing-mail yes\n").await?;
    for (dead, count) in [("gone1@big.test", 20), ("gone2@big.test", 0)] {
        node.submit(dead, "").await?;
        node.row("b", dead).await?;
        send(&node.listeners[..1], "good", &addresses("reader", count)).await?;
        wait_for_rows(&node, "good", "d", count).await?;
    }
    eventually("only the first entry to be permanent", async || {
        let list = node.mtactl(&["suppress", "export", "--tenant", "acme"]).await.ok()?;
        let expires = |line: &str| line.rsplit(',').nth(1).is_some_and(|it| !it.is_empty());
        list.lines().skip(1).map(expires).eq([false, true]).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_list_bounces_at_once_beside_good_mail() -> Result<()> {
    let site = Site::new().await?;
    let node = site.start("").await?;
    let (good, dead) = (addresses("reader", 80), addresses("gone", 80));
    let (acme, other) = node.listeners.split_at(1);
    send(acme, "first", &good).await?;
    wait_for_rows(&node, "first", "d", good.len()).await?;

    tokio::try_join!(send(acme, "second", &good), send(other, "bought", &dead))?;
    wait_for_rows(&node, "second", "d", good.len()).await?;
    wait_for_rows(&node, "bought", "b", dead.len()).await?;
    assert_eq!(recorded(&node.directory, "bought", "t", ""), BTreeSet::new());
    assert_eq!(node.json(&["wave", "list"]).await?["wave"][0], Value::Null);
    wait_for_list(&node, "other", &dead).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_reply_waits_until_the_operator_confirms_it() -> Result<()> {
    let site = Site::new().await?;
    let (node, mut dead) = (site.start("").await?, addresses("gone", 10));
    node.mtactl(&["wave", "hold", "big.test", "--reply", "User unknown", "--tenant", "acme"])
        .await?;
    wait_for_wave(&node, "active").await?;
    send(&node.listeners[..1], "held", &dead).await?;
    wait_for_rows(&node, "held", "t", dead.len()).await?;

    send(&node.listeners[1..], "free", &dead).await?;
    node.submit("closed@big.test", "x-job: free\n").await?;
    wait_for_rows(&node, "free", "b", dead.len() + 1).await?;
    assert_eq!(recorded(&node.directory, "held", "b", ""), BTreeSet::new());

    node.mtactl(&["wave", "confirm", "big.test"]).await?;
    wait_for_rows(&node, "held", "b", dead.len()).await?;
    dead.push("closed@big.test".to_owned());
    wait_for_list(&node, "acme", &dead).await
}

#[tokio::test(flavor = "multi_thread")]
async fn confirming_a_wave_releases_the_first_attempts_that_wait() -> Result<()> {
    let site = Site::new().await?;
    let (node, dead) = (site.start("").await?, addresses("gone", 70));
    node.mtactl(&["wave", "hold", "big.test", "--reply", "User unknown"]).await?;
    send(&node.listeners[..1], "held", &dead[..40]).await?;
    wait_for_rows(&node, "held", "t", 40).await?;
    send(&node.listeners[..1], "held", &dead[40..]).await?;
    node.mtactl(&["wave", "confirm", "big.test"]).await?;
    wait_for_list(&node, "acme", &dead).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_refusal_of_the_sender_is_deferred_three_times() -> Result<()> {
    let site = Site::new().await?;
    let node = site.start("").await?;
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    client.message("odd@shop.test", &["ann@big.test"], "Subject: x\n\nhello").await?;
    node.row("b", "ann@big.test").await?;
    assert_eq!(site.provider.sender_refusals.load(Ordering::SeqCst), 5 + 4);
    node.submit("gone@big.test", "").await?;
    wait_for_list(&node, "acme", &["gone@big.test"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_few_unknown_refusals_of_the_sender_are_offered_again() -> Result<()> {
    let site = Site::new().await?;
    let node = site.start("hold-failing-mail yes\n").await?;
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    for to in addresses("ann", 6) {
        client.message("unwanted@shop.test", &[&to], "x-job: odd\nSubject: x\n\nhello").await?;
    }
    wait_for_rows(&node, "odd", "b", 6).await?;
    let deferred = recorded(&node.directory, "odd", "t", "");
    ensure!((1..=2).contains(&deferred.len()), "{deferred:?}");
    Ok(())
}
