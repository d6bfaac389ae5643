//! Tests of the message history, and of finding queued recipients through its index.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_proto::admin::list_item::Item;
use convoy_proto::admin::{Filter, ListRequest};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::{Client, submit};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, base_config, eventually};
use convoy_tests::objects::Objects;
use convoy_tests::programs::{Postfix, free_port};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;

const LISTENER: &str = "smtp-listener 127.0.0.1:0\n";

fn config(port: u16, more: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n use-starttls yes\n</domain>\n{more}"
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Each recipient of a reply with the types of its events, sorted.
fn outline(reply: &Value) -> Vec<String> {
    let one = |timeline: &Value| {
        let types: Vec<_> = items(&timeline["event"]).iter().map(|it| text(&it["type"])).collect();
        format!("{}: {}", text(&timeline["rcpt"]), types.join(" "))
    };
    let mut lines: Vec<_> = items(&reply["recipient"]).iter().map(one).collect();
    lines.sort();
    lines
}

async fn history_of(node: &Node, search: &[&str], expected: &[&str]) -> Result<Value> {
    let (arguments, mut last) = ([&["history"], search].concat(), Vec::new());
    let found = eventually("the history", async || {
        let reply = node.json(&arguments).await.ok()?;
        last = outline(&reply);
        (last == expected).then_some(reply)
    });
    let found = found.await;
    found.with_context(|| format!("{search:?} found {last:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_has_the_history_after_a_failover_and_without_a_quorum() -> Result<()> {
    let tls = Tls::Offered(TestCa::new("sink")?.issue(&["sink.test"])?.server_config(None)?);
    let behaviour = Behaviour::new(tls)
        .answering("gone@", "550 5.1.1 no such user")
        .answering("full@", "452 4.2.2 mailbox \x1b[2J full");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let shared = format!("queue-partitions 3\n{}", config(sink.address.port(), ""));
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let collector = cluster.wait_leader("accounting").await?;
    let (second, third) = ((collector + 1) % 3, (collector + 2) % 3);
    let to = ["bob@a.test", "full@a.test", "gone@a.test"];
    let mail = "Message-ID: <one@client.example>\nX-Job: spring\n\nhello\n";
    submit(cluster.listeners()[usize::from(second)], &to, mail).await?;
    let mut expected = [
        "bob@a.test: accepted delivered",
        "full@a.test: accepted deferred",
        "gone@a.test: accepted bounced",
    ];
    let reply = history_of(cluster.node(third)?, &["--job", "spring"], &expected).await?;
    let gone = items(&reply["recipient"]).iter().find(|it| it["rcpt"] == "gone@a.test");
    let attempt = &gone.context("no timeline")?["event"][1];
    ensure!(
        attempt["reply"] == "550 5.1.1 no such user" && attempt["status"] == "5.1.1",
        "{attempt}"
    );
    ensure!(attempt["sourceIp"] == "127.0.0.1" && text(&attempt["remote"]).contains("127.0.0.1"));
    ensure!(text(&attempt["tls"]).starts_with("TLSv1.3 "), "{attempt}");
    let shown = cluster.mtactl(third, &["history", "--rcpt", "full@a.test"]).await?;
    ensure!(shown.contains("No result yet") && !shown.contains('\x1b'), "{shown}");
    // The DSN is mail of its own.
    let dsn = ["sender@client.example: accepted delivered"];
    history_of(cluster.node(third)?, &["--sender", "<>"], &dsn).await?;

    cluster.kill(collector).await?;
    for group in cluster.status().await?.groups.iter().map(|group| group.name.clone()) {
        cluster.wait_leader(&group).await?;
    }
    // Only the effect matters here, not what the command says about the dead node.
    let _ = cluster.mtactl(second, &["delete", "--queue", "*/*", "--rcpt", "full@a.test"]).await;
    expected[1] = "full@a.test: accepted deferred deleted";
    let by_header = ["--message-id", "<one@client.example>", "--since", "1h"];
    for node in [second, third] {
        history_of(cluster.node(node)?, &[&by_header[..], &["--local"]].concat(), &expected)
            .await?;
    }

    let collector = cluster.wait_leader("accounting").await?;
    cluster.kill(collector).await?;
    let last = if collector == second { third } else { second };
    let reply = history_of(cluster.node(last)?, &by_header, &expected).await?;
    ensure!(text(&reply["warning"]).contains("recent events may be missing"), "{reply}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounce_from_postfix_joins_its_timeline_under_a_privacy_policy() -> Result<()> {
    let behaviour =
        Behaviour::new(Tls::NotOffered).answering("robert@", "550 5.1.1 no robert here");
    let (directory, sink, port) = (TempDir::new()?, Sink::start(behaviour).await?, free_port()?);
    let more = "<bounce-processor>\n<address-list>\n domain bounces.test\n</address-list>\n\
                </bounce-processor>\n\
                <acct-file a.csv>\n records tq\n privacy-policy hmac-sha256 key\n</acct-file>\n";
    let node = Node::start(directory.path(), &(config(port, more) + LISTENER)).await?;
    let settings = format!(
        "relay_domains = static:all\nrelay_transport = smtp\n\
         smtpd_relay_restrictions = permit_mynetworks, reject\nrelayhost = [127.0.0.1]:{}\n\
         transport_maps = inline:{{ bounces.test=smtp:[127.0.0.1]:{} }}",
        sink.address.port(),
        node.listeners[0].port()
    );
    let service = format!("127.0.0.1:{port} inet n - n - - smtpd");
    let postfix = Postfix::start(directory.path(), &settings, &service).await?;
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    let mail = "Message-ID: <news@client.example>\nSubject: news\n\nhello\n";
    session.message("news-robert=sink.test@bounces.test", &["robert@sink.test"], mail).await?;

    let reply = eventually("the bounce", async || {
        let reply = node.json(&["history", "--rcpt", "Robert@sink.test"]).await.ok()?;
        let lines = outline(&reply);
        let is_complete =
            |line: &str| line.ends_with("@sink.test: accepted delivered remote-bounce");
        matches!(&lines[..], [only] if is_complete(only)).then_some(reply)
    });
    let reply = reply.await.with_context(|| postfix.log())?.to_string();
    ensure!(reply.contains("550 5.1.1 no ") && !reply.contains("robert"), "{reply}");
    node.stop().await?;
    postfix.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn list_finds_a_recipient_whether_or_not_the_history_has_it() -> Result<()> {
    const OTHERS: usize = 150;
    let directory = TempDir::new()?;
    let on = config(free_port()?, LISTENER);
    let node =
        Node::start(directory.path(), &format!("history no\nqueue-partitions 1\n{on}")).await?;
    let reload = async |lines: &str| {
        let config = format!("{}{lines}queue-partitions 1\n{on}", base_config(directory.path()));
        std::fs::write(directory.path().join("config"), config)?;
        node.mtactl(&["reload"]).await
    };
    let off = node.mtactl(&["history", "--rcpt", "bob@a.test"]).await;
    ensure!(off.is_err_and(|error| error.to_string().contains("`history no`")));
    node.submit("bob@a.test", "").await?;
    reload("").await?;
    eventually("the history", async || node.mtactl(&["history", "--job", "x"]).await.ok()).await?;
    for n in 0..OTHERS {
        let to = if n % 50 == 25 { "Bob@a.test".to_owned() } else { format!("r{n}@a.test") };
        node.submit(&to, "").await?;
    }
    history_of(&node, &["--rcpt", "r149@a.test"], &["r149@a.test: accepted"]).await?;
    node.submit("bob@a.test", "").await?;

    let (found, examined) = list(directory.path(), "bob@a.test").await?;
    ensure!(found == 5 && examined < 10, "{found} of {examined}");
    assert_eq!(list(directory.path(), "bob@*").await?, (5, OTHERS as u64 + 2));
    node.mtactl(&["delete", "--queue", "*/*", "--rcpt", "<bob@a.test>"]).await?;
    assert_eq!(list(directory.path(), "bob@*").await?, (0, OTHERS as u64 - 3));
    reload("history no\n").await?;
    assert_eq!(list(directory.path(), "r7@a.test").await?, (1, OTHERS as u64 - 3));
    node.stop().await
}

/// The number of recipients that the node lists for `rcpt`, and of the messages that it examines.
async fn list(directory: &Path, rcpt: &str) -> Result<(u64, u64)> {
    let node = Objects::connect(directory, Duration::from_secs(30));
    let filter = Some(Filter { rcpt: rcpt.to_owned(), ..Filter::default() });
    let mut request = tonic::Request::new(ListRequest { filter, ..ListRequest::default() });
    request.metadata_mut().insert("convoy-local", 1.into());
    let mut stream = node.await?.admin().list(request).await?.into_inner();
    let (mut found, mut examined) = (0, 0);
    while let Some(item) = stream.message().await? {
        match item.item {
            Some(Item::Row(_)) => found += 1,
            Some(Item::Examined(count)) => examined = count,
            Some(Item::Done(_)) | None => {}
        }
    }
    Ok((found, examined))
}
