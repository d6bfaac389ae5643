//! Tests of IP warm-up: the first messages of a day are sent from the cold address and the rest
//! from the warm one. The quota holds across restarts and across nodes, and a paused cold virtual
//! MTA is skipped. A quota can be held after a day of throttling.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Launch, Node, base_config, eventually};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use convoy_tests::topology::Topology;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;

const ADDRESS_THROTTLE: &str = "451 4.7.0 too much mail from your IP address";
const HOLDS: &str = "<domain *>\n hold-warm-up-when-throttled yes\n</domain>\n";
const HOLD_ACTIONS: [&str; 5] = ["show", "actions", "--automatic", "--by", "warm-up"];

fn configuration(sink: SocketAddr, warm: &str, cold: &str, most: u32) -> String {
    let (host, port) = (sink.ip(), sink.port());
    format!(
        "<source 0/0>\n always-allow-relaying yes\n default-virtual-mta known\n</source>\n\
         <virtual-mta known>\n{warm}\n cold-virtual-mta new\n\
         <domain *>\n max-cold-virtual-mta-msg {most}/d,1000000/d\n</domain>\n</virtual-mta>\n\
         <virtual-mta new>\n{cold}\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [{host}]:{port}\n</domain>\n\
         <acct-file acct.csv>\n records r, d, t\n</acct-file>\n"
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
    let behaviour = Behaviour::new(Tls::NotOffered).answering("throttled", ADDRESS_THROTTLE);
    let sink = Sink::on(listener, behaviour)?;
    let directory = TempDir::new()?;
    let (warm, cold) = (" host-name known.example", " host-name new.example");
    let shared = configuration(sink.address, warm, cold, u32::try_from(QUOTA)?) + HOLDS;
    let plan = ClusterSpec { topology: place, ..ClusterSpec::steady(3, directory.path(), shared) };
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

    for node in cluster.all_running() {
        cluster.submit_to(node, &format!("throttled@d{node}.example")).await?;
    }
    for node in cluster.all_running() {
        eventually("the holds of all nodes", async || {
            let shown = cluster.mtactl(node, &["show", "warmup"]).await.ok()?;
            (shown.matches(ADDRESS_THROTTLE).count() == 3).then_some(())
        })
        .await?;
    }
    Ok(())
}

/// Starts the node in a time zone in which it is about noon on `day`, which is 0 or 1.
async fn launch_on_day(directory: &TempDir, utc_hour: u64, day: i64) -> Result<Node> {
    let hours_west = i64::try_from((utc_hour + 12) % 24)? - 24 * day;
    let environment = vec![("TZ".to_owned(), format!("ZZZ{hours_west}"))];
    let directory = directory.path().to_owned();
    Node::launch(&Launch { directory, environment, ..Launch::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_stays_only_after_a_day_on_which_the_address_was_throttled() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering("throttled", ADDRESS_THROTTLE)
        .answering("blocked@", "554 5.7.1 Client host [127.0.0.8] blocked using Spamhaus")
        .answering("vague", "451 4.7.0 rate limit exceeded")
        .answering("sender", "451 4.7.28 unusual rate of unsolicited mail from your DKIM domain")
        .answering("full", "452 4.2.2 mailbox full");
    let (sink, directory) = (Sink::start(behaviour).await?, TempDir::new()?);
    let cold = " smtp-source-host 127.0.0.8 new.example";
    let config = base_config(directory.path())
        + &configuration(sink.address, " smtp-source-host 127.0.0.7 known.example", cold, 9)
        + HOLDS
        + "smtp-listener 127.0.0.1:0\nprovider-rules no\n\
           <domain off.example>\n hold-warm-up-when-throttled no\n</domain>\n\
           <domain shaped.example>\n adaptive-shaping yes\n adaptive-interval 1s\n</domain>\n";
    std::fs::write(directory.path().join("config"), config)?;
    let utc_hour = Timestamp::now().as_secs() / 3600 % 24;
    let node = launch_on_day(&directory, utc_hour, 0).await?;
    for to in ["sender@sender.example", "full@full.example", "throttled@off.example"] {
        node.submit(to, "").await?;
        node.row("t", to).await?;
    }
    node.submit("throttled@throttled.example", "").await?;
    node.submit("blocked@blocked.example", "").await?;
    for number in 0..6 {
        node.submit(&format!("vague{number}@shaped.example"), "").await?;
    }
    let logged = eventually("three holds", async || {
        let logged = node.mtactl(&HOLD_ACTIONS).await.ok()?;
        (logged.matches("hold the quota").count() >= 3).then_some(logged)
    });
    let (logged, reason) = (logged.await?, format!("127.0.0.8 got \"{ADDRESS_THROTTLE}\""));
    ensure!(logged.contains(&format!("of throttled.example/new at 9/d: {reason}")), "{logged}");
    node.kill().await?;

    let node = launch_on_day(&directory, utc_hour, 1).await?;
    for (domain, is_held) in [
        ("throttled", true),
        ("blocked", true),
        ("shaped", true),
        ("sender", false),
        ("full", false),
        ("off", false),
    ] {
        let row = node.json(&["show", "warmup", &format!("{domain}.example/*")]).await?;
        let row = &row["warmUp"][0];
        let expected = if is_held { json!([1, 9, true]) } else { json!([2, 1_000_000, false]) };
        assert_eq!(json!([row["day"], row["limit"], row["hold"].is_object()]), expected, "{row}");
    }
    for number in 0..10 {
        node.submit(&format!("ann{number}@blocked.example"), "").await?;
    }
    let messages = sink.wait_for(10).await;
    assert_eq!(messages.iter().filter(|message| message.helo == "new.example").count(), 9);
    node.stop().await
}

async fn send_by_each(cluster: &Cluster, name: &str) -> Result<()> {
    for node in cluster.all_running() {
        cluster.submit_to(node, &format!("{name}{node}@x.example")).await?;
    }
    Ok(())
}
