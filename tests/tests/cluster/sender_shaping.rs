//! Tests of shaping by sender and recipient domain: a provider throttles one of them, and all other
//! mail must not suffer.

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const NAMED: &str = "421 4.7.28 Gmail has detected an unusual rate of mail originating from your \
                     DKIM domain [bad.example]. Mail from your domain has been temporarily rate \
                     limited.";
const UNNAMED: &str = "451 4.7.1 Rate limit exceeded, try again later";
const UNLIMITED: f64 = 1e6;

/// A provider with a token bucket for the mail from or to `bad.example`, which holds the recipients
/// of two seconds. It accepts all other mail.
struct Provider {
    reply: &'static str,
    message_time: Duration,
    state: Mutex<State>,
}

struct State {
    /// Recipients per second.
    rate: f64,
    tokens: f64,
    refilled: Instant,
    /// The accepted recipients, each with the first letter of the client's name.
    accepted: BTreeMap<String, char>,
}

impl Provider {
    async fn start(reply: &'static str, rate: f64, time_ms: u64) -> Result<(Arc<Self>, Sink)> {
        let (tokens, refilled) = (rate * 2.0, Instant::now());
        let state = Mutex::new(State { rate, tokens, refilled, accepted: BTreeMap::new() });
        let provider =
            Arc::new(Self { reply, message_time: Duration::from_millis(time_ms), state });
        let observer = Some(Arc::clone(&provider) as Arc<dyn Observer>);
        let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
        Ok((provider, sink))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    fn take_token(&self) -> bool {
        let (mut state, now) = (self.state(), Instant::now());
        let refill = (now - state.refilled).as_secs_f64() * state.rate;
        (state.tokens, state.refilled) = ((state.tokens + refill).min(state.rate * 2.0), now);
        let has_token = state.tokens >= 1.0;
        state.tokens -= f64::from(has_token);
        has_token
    }

    /// The clients from which the recipients with `part` in their address have arrived, sorted.
    fn clients(&self, part: &str) -> String {
        let state = self.state();
        let matching = state.accepted.iter().filter(|(address, _)| address.contains(part));
        let mut clients: Vec<char> = matching.map(|(_, client)| *client).collect();
        clients.sort_unstable();
        clients.into_iter().collect()
    }

    fn count(&self, part: &str) -> usize {
        self.clients(part).len()
    }

    async fn wait_for(&self, part: &str, count: usize) -> Result<()> {
        let waited = eventually(part, async || (self.count(part) >= count).then_some(())).await;
        waited.with_context(|| format!("{} of {count} have arrived", self.count(part)))
    }
}

impl Observer for Provider {
    fn recipient(&self, argument: &str) -> Option<String> {
        (argument.contains("@bad.example") && !self.take_token()).then(|| self.reply.to_owned())
    }

    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let is_bad = String::from_utf8_lossy(&message.data).contains("From: news@bad.example");
        if is_bad && !self.take_token() {
            return (self.message_time, self.reply.to_owned());
        }
        let client = message.helo.chars().next().unwrap_or('?');
        self.state().accepted.extend(message.recipients.iter().map(|to| (to.clone(), client)));
        (self.message_time, "250 2.0.0 taken".to_owned())
    }
}

fn config(sink: &Sink, domain: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <domain *>\n adaptive-shaping yes\n adaptive-interval 2s\n retry-after 2s\n\
         retry-recipients-after 2s\n default-smtp-port {}\n domain-affinity no\n\
         {domain}</domain>\n",
        sink.address.port()
    )
}

/// The settings of a queue that sends single recipients over at most `connections` connections.
fn direct(sink: &Sink, connections: u32) -> String {
    let port = sink.address.port();
    let rest = "max-rcpt-per-transaction 1\n";
    config(sink, &format!("smtp-hosts [127.0.0.1]:{port}\nmax-smtp-out {connections}\n{rest}"))
}

async fn start_node(directory: &TempDir, config: &str) -> Result<Node> {
    Node::start(directory.path(), &format!("smtp-listener 127.0.0.1:0\n{config}")).await
}

/// Submits the mail of a service provider, whose customers share the envelope sender.
struct Submitter {
    client: Client,
    /// Makes the recipients' addresses unique.
    label: String,
    count: usize,
    recipients_per_message: usize,
    /// Further header fields.
    fields: &'static str,
}

impl Submitter {
    async fn connect(server: SocketAddr, label: &str) -> Result<Self> {
        let mut client = Client::connect(server).await?;
        client.ehlo().await?;
        let label = label.to_owned();
        Ok(Self { client, label, count: 0, recipients_per_message: 5, fields: "" })
    }

    async fn send_to(&mut self, author: &str, to: &[String]) -> Result<()> {
        let text = format!("{}From: news@{author}.example\nSubject: x\n\nhello", self.fields);
        let to: Vec<&str> = to.iter().map(String::as_str).collect();
        let reply = self.client.message("bounces@esp.example", &to, &text).await?;
        ensure!(reply.code == 250, "{reply:?}");
        Ok(())
    }

    /// Sends `rounds` messages of each author, whose name is part of the recipients' addresses.
    async fn send(&mut self, authors: &[&str], rounds: usize) -> Result<()> {
        for author in authors.repeat(rounds) {
            self.count += 1;
            let address = |n| format!("{}-{author}-{}-{n}@x.example", self.label, self.count);
            let to: Vec<String> = (0..self.recipients_per_message).map(address).collect();
            self.send_to(author, &to).await?;
        }
        Ok(())
    }
}

/// Waits until `bad.example` is the only domain that has a controller, and no address has a rate.
async fn only_bad_is_limited(node: &Node, scope: &str) -> Result<()> {
    let is_narrow = |shown: &Value| {
        let rows = |key: &str| shown[key].as_array().cloned().unwrap_or_default();
        let is_bad = |one: &Value| one["domain"] == "bad.example" && one["scope"] == scope;
        matches!(&rows("scopedController")[..], [one] if is_bad(one))
            && rows("controller").iter().all(|one| one["perHour"].is_null())
    };
    let narrow = async || node.json(&["show", "shaping"]).await.ok().filter(is_narrow);
    let waited = eventually("a limit on bad.example alone", narrow).await;
    let shown = node.mtactl(&["show", "shaping", "--history"]).await?;
    waited.map(drop).with_context(|| format!("{shown}\n{}", node.log()))
}

/// Queues 400 recipients of a sender that gets one per second, and 200 of two others. These could
/// not arrive in time at the first one's rate.
async fn others_pass_a_throttled_sender(reply: &'static str, is_interleaved: bool) -> Result<()> {
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start(reply, 1.0, 50).await?);
    let node = start_node(&directory, &direct(&sink, 4)).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    let mut mail = Submitter::connect(node.listeners[0], "u").await?;
    if is_interleaved {
        mail.send(&["bad", "bad", "good1", "bad", "bad", "good2"], 20).await?;
    } else {
        mail.send(&["bad"], 80).await?;
        mail.send(&["good1", "good2"], 20).await?;
    }
    node.mtactl(&["resume", "queue", "*/*"]).await?;
    provider.wait_for("good", 200).await.with_context(|| node.log())?;
    only_bad_is_limited(&node, "sender-domain").await?;
    provider.wait_for("bad", provider.count("bad") + 1).await.with_context(|| node.log())?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn others_pass_a_sender_that_the_reply_names() -> Result<()> {
    others_pass_a_throttled_sender(NAMED, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn others_pass_the_backlog_of_a_sender_that_the_reply_names() -> Result<()> {
    others_pass_a_throttled_sender(NAMED, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn others_pass_a_sender_that_the_reply_does_not_name() -> Result<()> {
    others_pass_a_throttled_sender(UNNAMED, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn others_pass_the_backlog_of_a_sender_that_the_reply_does_not_name() -> Result<()> {
    others_pass_a_throttled_sender(UNNAMED, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_hosted_domain_does_not_slow_its_rollup() -> Result<()> {
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start(UNNAMED, 1.0, 50).await?);
    let domains = ["bad.example", "good1.example", "good2.example"];
    let mut zone = HashMap::from(domains.map(|name| (name, Entry::Mx(vec![(10, "mx.big.test")]))));
    zone.insert("mx.big.test", Entry::Address(Ipv4Addr::LOCALHOST));
    let config = format!(
        "name-server {}\n<mx-rollup-list>\n mx mx.big.test big.rollup\n</mx-rollup-list>\n{}",
        dns::serve(zone).await?,
        config(&sink, "max-smtp-out 4\n")
    );
    let node = start_node(&directory, &config).await?;
    let mut mail = Submitter::connect(node.listeners[0], "u").await?;
    for number in 0..100 {
        mail.send_to("shop", &domains.map(|domain| format!("u{number}@{domain}"))).await?;
    }
    provider.wait_for("@good", 200).await.with_context(|| node.log())?;
    only_bad_is_limited(&node, "recipient-domain").await?;
    provider.wait_for("@bad", provider.count("@bad") + 1).await.with_context(|| node.log())?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_sender_is_listed_as_postponed_and_recovers_by_itself() -> Result<()> {
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start(NAMED, 0.0, 0).await?);
    let config = direct(&sink, 4).replace("adaptive-interval 2s", "adaptive-interval 1s");
    let node = start_node(&directory, &config).await?;
    let mut mail = Submitter::connect(node.listeners[0], "u").await?;
    mail.send(&["bad", "good"], 5).await?;
    provider.wait_for("good", 25).await?;
    only_bad_is_limited(&node, "sender-domain").await?;
    let listed = eventually("postponed mail", async || {
        let listed = node.json(&["list", "--queue", "x.example/*"]).await.ok()?.to_string();
        listed.contains("adaptive shaping of sender domain bad.example").then_some(())
    });
    listed.await.with_context(|| node.log())?;
    provider.state().rate = UNLIMITED;
    provider.wait_for("bad", 25).await.with_context(|| node.log())?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_sender_is_neither_diverted_nor_rerouted_by_back_off_mode() -> Result<()> {
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start(NAMED, 0.0, 0).await?);
    let vmtas = [('a', 21), ('b', 22), ('c', 23)].map(|(name, last)| {
        format!(
            "<virtual-mta {name}>\n smtp-source-host 127.0.0.{last} {name}.example\n\
             <domain *>\n backoff-reroute-to-virtual-mta b\n</domain>\n</virtual-mta>\n"
        )
    });
    let config = format!(
        "{}<virtual-mta-pool news>\n virtual-mta a\n virtual-mta b\n route-around-blocks yes\n\
         </virtual-mta-pool>\n{}",
        vmtas.concat(),
        direct(&sink, 4)
    );
    let node = start_node(&directory, &config).await?;
    let mut mail = Submitter::connect(node.listeners[0], "first").await?;
    (mail.recipients_per_message, mail.fields) = (2, "x-virtual-mta: b\n");
    mail.send(&["bad"], 4).await?;
    only_bad_is_limited(&node, "sender-domain").await?;
    let fix = ["set", "shaping", "x.example", "--sender", "bad.example", "--msg-rate", "100/s"];
    node.mtactl(&fix).await?;
    provider.state().rate = UNLIMITED;
    provider.wait_for("first-bad", 8).await.with_context(|| node.log())?;

    node.mtactl(&["set", "queue", "--mode=backoff", "x.example/c"]).await?;
    (mail.label, mail.fields) = ("mode".to_owned(), "x-virtual-mta: c\n");
    mail.send(&["bad", "good"], 2).await?;
    provider.wait_for("mode-", 8).await.with_context(|| node.log())?;
    assert_eq!([provider.clients("mode-bad"), provider.clients("mode-good")], ["cccc", "bbbb"]);

    // Each message has one recipient at each member. The first ones are queued before the block.
    (mail.label, mail.fields) = ("pool".to_owned(), "x-virtual-mta: news\n");
    node.mtactl(&["pause", "queue", "x.example/a"]).await?;
    mail.send(&["bad", "good"], 2).await?;
    node.mtactl(&["disable", "source", "127.0.0.21", "x.example/*"]).await?;
    node.mtactl(&["resume", "queue", "x.example/a"]).await?;
    provider.wait_for("pool-good", 4).await.with_context(|| node.log())?;
    mail.send(&["bad", "good"], 2).await?;
    provider.wait_for("pool-good", 8).await?;
    let left = eventually("only the throttled sender's mail, at the blocked member", async || {
        let queues = node.json(&["show", "queues"]).await.ok()?["queue"].take();
        matches!(&queues.as_array()?[..], [one] if one["name"] == "x.example/a" && one["rcp"] == 4)
            .then_some(())
    });
    left.await.with_context(|| node.log())?;
    assert_eq!(provider.count("pool-bad"), 4);

    node.mtactl(&["reset", "shaping", "x.example", "--sender", "bad.example"]).await?;
    provider.wait_for("pool-bad", 8).await.with_context(|| node.log())?;
    assert_eq!(provider.clients("pool-"), "b".repeat(16));
    node.stop().await
}

/// Lets each running node accept `rounds` messages of each author.
async fn send_by_each(
    cluster: &Cluster,
    label: &str,
    authors: &[&str],
    rounds: usize,
) -> Result<()> {
    for number in cluster.all_running() {
        let (server, label) = (cluster.member(number).smtp, format!("{number}{label}"));
        Submitter::connect(server, &label).await?.send(authors, rounds).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_share_a_senders_rate_which_survives_a_failover() -> Result<()> {
    let (directory, (provider, sink)) = (TempDir::new()?, Provider::start(NAMED, 0.0, 0).await?);
    let spec = ClusterSpec::steady(3, directory.path(), direct(&sink, 12));
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    send_by_each(&cluster, "first", &["bad", "good"], 3).await?;
    provider.wait_for("first-good", 45).await.with_context(|| cluster.logs())?;
    only_bad_is_limited(cluster.node(0)?, "sender-domain").await?;
    let fix = ["set", "shaping", "x.example", "--sender", "bad.example", "--msg-rate", "2/s"];
    cluster.mtactl(1, &fix).await?;
    send_by_each(&cluster, "second", &["bad"], 15).await?;

    let started = Instant::now();
    provider.state().rate = UNLIMITED;
    provider.wait_for("bad", 8).await.with_context(|| cluster.logs())?;
    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    for group in ["meta", "p0"] {
        cluster.wait_leader(group).await?;
    }
    cluster.restart(leader).await?;
    cluster.wait_healthy().await?;
    send_by_each(&cluster, "third", &["good"], 3).await?;
    provider.wait_for("third-good", 45).await.with_context(|| cluster.logs())?;
    provider.wait_for("bad", provider.count("bad") + 2).await.with_context(|| cluster.logs())?;
    let sent = provider.count("bad") as f64;
    // Each of the 12 connections may have had a recipient in flight at the start.
    let allowed = started.elapsed().as_secs_f64() * 2.0 + 12.0;
    ensure!(sent <= allowed, "{sent} recipients, of {allowed} that are allowed");

    cluster.mtactl(0, &["reset", "shaping", "x.example"]).await?;
    provider.wait_for("bad", 270).await.with_context(|| cluster.logs())
}

/// The recipients per second of four senders on three nodes, over 10 intervals after 10 intervals
/// of settling. With a reply, a fifth sender has as much mail, and gets two per second.
async fn rate_of_others(reply: Option<&'static str>) -> Result<f64> {
    const SPAN: Duration = Duration::from_secs(20);
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(reply.unwrap_or_default(), 2.0, 300).await?);
    let spec = ClusterSpec::steady(3, directory.path(), direct(&sink, 12));
    let cluster = Cluster::bootstrap(spec).await?;
    cluster.mtactl(0, &["pause", "queue", "*/*"]).await?;
    let authors = ["bad", "good1", "good2", "good3", "good4"];
    send_by_each(&cluster, "u", &authors[usize::from(reply.is_none())..], 40).await?;
    cluster.mtactl(0, &["resume", "queue", "*/*"]).await?;
    sleep(SPAN).await;
    let before = ["good", "bad"].map(|part| provider.count(part));
    sleep(SPAN).await;
    let rate = |part, before: usize| (provider.count(part) - before) as f64 / SPAN.as_secs_f64();
    let (others, bad) = (rate("good", before[0]), rate("bad", before[1]));
    println!("{}", cluster.mtactl(0, &["show", "shaping", "--history"]).await?);
    println!("{reply:?}: {others:.1}/s for the others, {bad:.1}/s for the throttled sender");
    Ok(others)
}

#[tokio::test(flavor = "multi_thread")]
async fn other_senders_keep_their_rate() -> Result<()> {
    let control = rate_of_others(None).await?;
    let named = rate_of_others(Some(NAMED)).await? / control;
    let unnamed = rate_of_others(Some(UNNAMED)).await? / control;
    let percent = [named, unnamed].map(|share| (share * 100.0).round());
    println!("others keep {percent:?} % with a reply that does and does not name the sender");
    ensure!(named >= 0.9 && unnamed >= 0.9);
    Ok(())
}
