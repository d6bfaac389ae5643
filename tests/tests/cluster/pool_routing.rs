//! Tests of pools that route around blocked members, and of the advice that `why` gives.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The members `a`, `b` and `c` send from 127.0.0.21, .22 and .23.
const POOL: &str = "\
    <virtual-mta a>\n smtp-source-host 127.0.0.21 a.example\n</virtual-mta>\n\
    <virtual-mta b>\n smtp-source-host 127.0.0.22 b.example\n</virtual-mta>\n\
    <virtual-mta c>\n smtp-source-host 127.0.0.23 c.example\n</virtual-mta>\n\
    <virtual-mta-pool news>\n virtual-mta a\n virtual-mta b\n virtual-mta c\n \
    route-around-blocks yes\n</virtual-mta-pool>\n\
    <source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-virtual-mta yes\n \
    default-virtual-mta news\n</source>\n";

const BLOCKED: &str = "554 5.7.1 Client host blocked using zen.spamhaus.org";

/// A provider that refuses some addresses, and notes the member from which each recipient arrives.
#[derive(Default)]
struct Provider {
    blocked: Mutex<BTreeSet<IpAddr>>,
    members: Mutex<Vec<char>>,
}

impl Provider {
    fn block(&self, last_octet: u8) {
        self.blocked.lock().expect("not poisoned").insert([127, 0, 0, last_octet].into());
    }

    /// Waits for `count` further recipients, and returns their members in alphabetical order.
    async fn next(&self, count: usize) -> Result<String> {
        eventually("mail at the provider", async || {
            let mut members = self.members.lock().expect("not poisoned");
            members.sort_unstable();
            (members.len() >= count).then(|| members.drain(..).collect())
        })
        .await
    }
}

impl Observer for Provider {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        let is_blocked = self.blocked.lock().expect("not poisoned").contains(&peer.ip());
        if is_blocked { Err(BLOCKED.to_owned()) } else { Ok(0) }
    }

    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let members = message.recipients.iter().filter_map(|_| message.helo.chars().next());
        self.members.lock().expect("not poisoned").extend(members);
        (Duration::ZERO, "250 2.0.0 taken".to_owned())
    }
}

/// Submits a message with three recipients, one for each member.
async fn send_three(server: SocketAddr, local: &str, domain: &str) -> Result<()> {
    let to = [1, 2, 3].map(|n| format!("{local}{n}@{domain}"));
    submit(server, &to.each_ref().map(String::as_str), "Subject: x\n\nhello").await.map(drop)
}

async fn send_by_each(cluster: &Cluster, local: &str, domain: &str) -> Result<()> {
    for number in cluster.all_running() {
        send_three(cluster.member(number).smtp, &format!("{local}{number}"), domain).await?;
    }
    Ok(())
}

/// Waits until the node shows a diversion of the domain in this state.
async fn diversion(node: &Node, domain: &str, state: &str) -> Result<Value> {
    let waiting = eventually(state, async || {
        let found = node.json(&["why", domain]).await.ok()?["diversion"][0].take();
        (found["state"] == state).then_some(found)
    });
    waiting.await.with_context(|| node.log())
}

async fn wait_for_queued(cluster: &Cluster, count: usize) -> Result<()> {
    eventually("the queue's size", async || (cluster.queued().await.ok()? == count).then_some(()))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_diverts_to_one_member_and_stops_when_that_is_blocked() -> Result<()> {
    let (provider, directory) = (Arc::new(Provider::default()), TempDir::new()?);
    let observer = Some(Arc::clone(&provider) as Arc<dyn Observer>);
    let strict = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
    let other = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let shared = format!(
        "{POOL}<smtp-pattern-list blocks>\n reply /blocked using/ disable-source-ip,skip-mx\n\
         </smtp-pattern-list>\n\
         <domain *>\n smtp-pattern-list blocks\n retry-after 1h\n max-msg-per-connection 1\n\
         </domain>\n\
         <domain x.test>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n\
         <domain y.test>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        strict.address.port(),
        other.address.port()
    );
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    provider.block(21);
    send_by_each(&cluster, "first", "x.test").await?;
    assert_eq!(provider.next(9).await.with_context(|| cluster.logs())?, "bbbbbbccc");
    send_by_each(&cluster, "first", "y.test").await?;
    let from_a = other.wait_for(9).await.into_iter().filter(|one| one.helo == "a.example");
    assert_eq!(from_a.count(), 3, "another provider still gets mail from the blocked member");
    let before = diversion(cluster.node(0)?, "x.test", "active").await?;
    ensure!(before["evidence"].as_str().is_some_and(|text| text.contains(BLOCKED)), "{before}");

    wait_for_queued(&cluster, 0).await?;
    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    for group in ["meta", "p0"] {
        cluster.wait_leader(group).await?;
    }
    cluster.restart(leader).await?;
    cluster.wait_healthy().await?;
    for number in cluster.all() {
        assert_eq!(diversion(cluster.node(number)?, "x.test", "active").await?, before);
    }
    send_by_each(&cluster, "second", "x.test").await?;
    assert_eq!(provider.next(9).await?, "bbbbbbccc");

    provider.block(22);
    send_by_each(&cluster, "third", "x.test").await?;
    for number in cluster.all() {
        diversion(cluster.node(number)?, "x.test", "stopped").await?;
    }
    send_by_each(&cluster, "fourth", "x.test").await?;
    assert_eq!(provider.next(6).await?, "cccccc", "the last member keeps only its own share");
    wait_for_queued(&cluster, 12).await?;
    let why = cluster.mtactl(0, &["why", "x.test"]).await?;
    for part in ["b took it and was blocked too", "enable diversion 'news'", "Request delisting"] {
        ensure!(why.contains(part), "{part}: {why}");
    }
    cluster.mtactl(1, &["enable", "diversion", "news", "x.test"]).await?;
    assert_eq!(provider.next(12).await?, "c".repeat(12));
    let logged = eventually("three actions", async || {
        let command = ["show", "actions", "--automatic", "--by", "pool routing"];
        let logged = cluster.mtactl(2, &command).await.ok()?;
        logged.contains("from a, b to c").then_some(logged)
    });
    let logged = logged.await?;
    for part in ["from a to b: 127.0.0.21 of a", "blocked too: 127.0.0.22 of b"] {
        assert_eq!(logged.matches(part).count(), 1, "{part}: {logged}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_other_family_passes_its_mail_to_an_unblocked_member() -> Result<()> {
    let (provider, directory) = (Arc::new(Provider::default()), TempDir::new()?);
    let observer = Some(Arc::clone(&provider) as Arc<dyn Observer>);
    let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
    // The IPv6 member is the first that is not blocked, and so becomes the substitute.
    let shared = format!(
        "{}<domain x.test>\n retry-after 1h\n smtp-hosts relay.test:{}\n</domain>\n",
        POOL.replace("127.0.0.22", "::1"),
        sink.address.port()
    );
    let names = dns::serve([("relay.test", Entry::Address(Ipv4Addr::LOCALHOST))].into()).await?;
    let spec = ClusterSpec::steady(3, directory.path(), format!("name-server {names}\n{shared}"));
    let cluster = Cluster::bootstrap(spec).await?;
    cluster.mtactl(0, &["disable", "source", "127.0.0.21", "x.test/*"]).await?;
    for number in cluster.all() {
        diversion(cluster.node(number)?, "x.test", "active").await?;
    }
    send_by_each(&cluster, "u", "x.test").await?;
    assert_eq!(provider.next(9).await.with_context(|| cluster.logs())?, "c".repeat(9));
    Ok(())
}

/// A node whose domains `r1.test` and `r2.test` are in a rollup, and `alias.test` by `queue-to`.
async fn node_with_all_ways_in(directory: &TempDir, sink: &Sink, port: u16) -> Result<Node> {
    let mx = || Entry::Mx(vec![(10, "mx.big.test")]);
    let host = Entry::Address(Ipv4Addr::LOCALHOST);
    let zone = HashMap::from([("r1.test", mx()), ("r2.test", mx()), ("mx.big.test", host)]);
    let (names, root) = (dns::serve(zone).await?, directory.path());
    let authority = TestCa::new("test")?;
    let certificate = authority.issue(&["127.0.0.1"])?.write(&root.join("api.pem"))?;
    std::fs::write(root.join("ca.pem"), authority.pem())?;
    let (root, certificate, smtp) = (root.display(), certificate.display(), sink.address.port());
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\npickup {root}/in {root}/bad\n\
         http-mgmt-port {port}\nhttp-access 127.0.0.1 operator\nhttp-redirect-to-https no\n\
         <transmissions-api>\n api-key secret\n<transmissions-api-listener 127.0.0.1:0>\n \
         tls-certificate {certificate}\n</transmissions-api-listener>\n</transmissions-api>\n\
         {POOL}<source {{pickup}}>\n default-virtual-mta news\n</source>\n\
         <mx-rollup-list>\n mx mx.big.test big.rollup\n</mx-rollup-list>\n\
         <domain *>\n default-smtp-port {smtp}\n retry-after 1h\n</domain>\n\
         <domain alias.test>\n queue-to r1.test\n</domain>\n\
         <acct-file acct.csv>\n records r, d, t\n</acct-file>\n"
    );
    Node::start(directory.path(), &config).await
}

/// Submits three recipients each over SMTP, from the pickup directory, by mail merge and over HTTP.
async fn send_by_all_ways(node: &Node) -> Result<()> {
    send_three(node.listeners[0], "smtp", "alias.test").await?;
    let lines = |line: fn(u8) -> String| [1, 2, 3].map(line).concat();
    let file = lines(|n| format!("x-receiver: file{n}@r1.test\n"));
    let merge = lines(|n| format!("XDFN n={n}\nRCPT TO:<merge{n}@r1.test>\n"));
    for (name, text) in [
        ("file", format!("x-sender: s@z.test\n{file}Subject: x\n\nhello\n")),
        ("merge", format!("XMRG FROM:<s@z.test>\n{merge}XPRT 1 LAST\nSubject: [n]\n\nhello\n.\n")),
    ] {
        std::fs::write(node.directory.join(name), text)?;
        std::fs::rename(node.directory.join(name), node.directory.join("in").join(name))?;
        node.row("r", &format!("{name}3@r1.test")).await?;
    }
    let request = json!({
        "recipients": ([1, 2, 3].map(|n| json!({"address": format!("http{n}@r1.test")}))),
        "content": {"from": "s@z.test", "subject": "x", "text": "hello"},
    });
    let url = format!("https://{}/api/v1/transmissions", node.api[0]);
    let (ca, request) = (node.directory.join("ca.pem").display().to_string(), request.to_string());
    let key = "Authorization: secret";
    run("curl", &["-fsS", "--cacert", &ca, "-H", key, "--json", &request, &url]).await.map(drop)
}

async fn console_page(port: u16, queue: &str) -> Result<String> {
    run("curl", &["-fsS", &format!("http://127.0.0.1:{port}/console/queue?name={queue}")]).await
}

/// Waits until the queues have these numbers of recipients, as `QUEUE=N` separated by spaces.
async fn wait_for_queues(node: &Node, expected: &str) -> Result<()> {
    let shown = async || {
        let shown = node.json(&["show", "queues"]).await.ok()?;
        let row = |row: &Value| Some(format!("{}={}", row["name"].as_str()?, row["rcp"]));
        Some(shown["queue"].as_array()?.iter().filter_map(row).collect::<Vec<_>>().join(" "))
    };
    let waited = eventually(expected, async || shown().await.filter(|it| it == expected)).await;
    let last = shown().await;
    waited.map(drop).with_context(|| format!("{last:?}\n{}", node.log()))
}

#[tokio::test(flavor = "multi_thread")]
async fn new_and_queued_mail_of_a_rollup_is_diverted_until_an_operator_objects() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("full", "452 4.2.2 full");
    let (sink, directory, port) = (Sink::start(behaviour).await?, TempDir::new()?, free_port()?);
    let node = node_with_all_ways_in(&directory, &sink, port).await?;
    send_three(node.listeners[0], "full", "r1.test").await?;
    node.submit("full-direct@r1.test", "x-virtual-mta: a\n").await?;
    for to in ["full1", "full2", "full3", "full-direct"] {
        node.row("t", &format!("{to}@r1.test")).await?;
    }
    let refusal = node.mtactl(&["disable", "diversion", "news", "r1.test"]).await.unwrap_err();
    ensure!(format!("{refusal:#}").contains("has no diversion"), "{refusal:#}");

    // Mail that is not due moves too, unless it was submitted to the member itself.
    node.mtactl(&["disable", "source", "127.0.0.21", "r1.test/*"]).await?;
    let rest = "big.rollup/a=1 big.rollup/b=2 big.rollup/c=1";
    wait_for_queues(&node, rest).await?;
    // Queued mail of a paused job is not moved, so this mail is diverted when it is accepted.
    node.mtactl(&["pause", "job", "*"]).await?;
    send_by_all_ways(&node).await?;
    wait_for_queues(&node, "big.rollup/a=1 big.rollup/b=10 big.rollup/c=5").await?;
    node.mtactl(&["resume", "job", "*"]).await?;
    // The rollup of this domain is not known when its mail arrives.
    send_three(node.listeners[0], "late", "r2.test").await?;
    wait_for_queues(&node, rest).await?;
    let delivered = sink.messages();
    assert_eq!(delivered.iter().map(|one| one.recipients.len()).sum::<usize>(), 15);
    ensure!(delivered.iter().all(|one| one.helo != "a.example"), "{delivered:?}");
    let page = console_page(port, "big.rollup/a").await?;
    ensure!(page.contains("from a to b") && page.contains("Disable diversion"), "{page}");

    node.mtactl(&["disable", "diversion", "news", "r2.test"]).await?;
    let again = node.mtactl(&["disable", "diversion", "news", "big.rollup"]).await?;
    ensure!(again.contains("Nothing was changed"), "{again}");
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    diversion(&node, "r1.test", "disabled").await?;
    send_three(node.listeners[0], "kept", "r1.test").await?;
    wait_for_queues(&node, "big.rollup/a=2 big.rollup/b=2 big.rollup/c=1").await?;
    node.mtactl(&["enable", "diversion", "news", "r1.test"]).await?;
    wait_for_queues(&node, rest).await?;

    node.mtactl(&["enable", "source", "127.0.0.21", "r1.test/*"]).await?;
    let ended = "pool routing: pool news ends the diversion of mail for big.rollup";
    eventually("the end", async || node.log().contains(ended).then_some(())).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn why_advises_to_wait_and_keeps_the_url_of_a_long_reply() -> Result<()> {
    const URL: &str = "https://support.google.com/mail/?p=UnsolicitedRateLimitError";
    let filler = "451-4.7.28 To protect our users, mail has been temporarily rate limited.\r\n";
    let reply = format!(
        "451-4.7.28 Gmail has detected an unusual rate of mail from your IP address.\r\n{}\
         451-4.7.28  {URL} to\r\n451 4.7.28 review our guidelines. - gsmtp",
        filler.repeat(20)
    );
    let sink = Sink::start(Behaviour::new(Tls::NotOffered).answering("@", &reply)).await?;
    let (directory, port) = (TempDir::new()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 operator\n\
         {POOL}<acct-file acct.csv>\n records t\n</acct-file>\n\
         <smtp-pattern-list busy>\n reply /unusual rate/ mode=backoff\n</smtp-pattern-list>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n\
         <domain backoff.test>\n smtp-pattern-list busy\n</domain>\n",
        sink.address.port()
    );
    let domains = ["single.test", "backoff.test"];
    let mut node = Node::start(directory.path(), &config).await?;
    for to in domains.map(|domain| format!("ann@{domain}")) {
        node.submit(&to, "x-virtual-mta: a\n").await?;
        node.row("t", &to).await?;
    }
    // After a restart, the node has no events, and the advice comes from the stored replies.
    for is_restarted in [false, true] {
        if is_restarted {
            node.stop().await?;
            node = Node::restart(directory.path()).await?;
        }
        for domain in domains {
            let why = eventually("an idle queue", async || {
                node.mtactl(&["why", domain]).await.ok().filter(|it| it.contains("next attempt"))
            });
            let why = why.await?;
            let page_line = format!("the provider's page: {URL}\n");
            for part in ["advice: Wait.", "preflight MESSAGE.eml --vmta a", &page_line] {
                ensure!(why.contains(part), "{part}: {why}");
            }
            ensure!(!why.contains("mtactl schedule") && !why.contains("--mode=normal"), "{why}");
            let advice = node.json(&["why", domain]).await?["queue"][0]["advice"].take();
            assert_eq!((&advice["kind"], &advice["url"]), (&json!("rate"), &json!([URL])));
            let page = console_page(port, &format!("{domain}/a")).await?;
            let link = format!("<a href=\"{URL}\"");
            ensure!(page.contains(&link) && page.contains("Last error"), "{page}");
            ensure!(!page.contains("Retry now") && !page.contains("End back-off"), "{page}");
        }
    }
    node.stop().await
}

/// A provider that calls the mail of the member `a` spam, in words that name no address.
struct Distrustful;

impl Observer for Distrustful {
    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let is_spam = message.helo.starts_with('a');
        (Duration::ZERO, if is_spam { "554 5.7.1 spam detected" } else { "250 ok" }.to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_mail_avoids_the_only_address_whose_mail_fails() -> Result<()> {
    let (observer, directory) = (Some(Arc::new(Distrustful) as Arc<dyn Observer>), TempDir::new()?);
    let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhold-failing-mail yes\n{POOL}\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain x.test>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    let rows = || convoy_tests::rows::read(directory.path(), "acct").unwrap_or_default();
    for round in 1..=60 {
        send_three(node.listeners[0], &format!("u{round}x"), "x.test").await?;
        eventually("the results", async || (rows().len() >= 3 * round).then_some(())).await?;
    }
    let bounced = rows().iter().filter(|row| row["type"] == "b").count();
    ensure!((15..=25).contains(&bounced), "{bounced} bounced: {}", node.log());
    let waves = node.json(&["wave", "list"]).await?["wave"].take();
    ensure!(waves[0]["source"] == "127.0.0.21" && waves[1].is_null(), "{waves}");
    Ok(())
}
