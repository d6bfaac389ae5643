//! Tests of back-off mode. After one matching reply, a queue stays throttled for the configured
//! time, even across a crash, and its mail is rerouted if that is configured.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

const BASE: &str = "smtp-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
    <acct-file acct.csv>\n records d, b, t\n</acct-file>\n\
    <smtp-pattern-list busy>\n reply /^421 .*too many/ mode=backoff\n</smtp-pattern-list>\n\
    <virtual-mta spare>\n</virtual-mta>\n";

const TOO_MANY: &str = "421 4.7.0 mx.example too many connections, come back later";

/// A mailbox provider that rejects the first connection, and then takes a moment for each message.
#[derive(Default)]
struct Provider {
    seen: Mutex<Seen>,
}

#[derive(Clone, Default)]
struct Seen {
    refused_at: Option<Instant>,
    open: usize,
    /// For each connection, when it was opened and how many were open then.
    opened: Vec<(Instant, usize)>,
    arrived: Vec<Instant>,
}

impl Provider {
    fn with_seen<T>(&self, look: impl FnOnce(&mut Seen) -> T) -> T {
        look(&mut self.seen.lock().expect("the lock is not poisoned"))
    }

    /// Waits until `count` messages have arrived.
    async fn wait_for_messages(&self, count: usize, node: &Node) -> Result<()> {
        let waiting = eventually("mail at the provider", async || {
            self.with_seen(|seen| (seen.arrived.len() >= count).then_some(()))
        });
        waiting.await.with_context(|| format!("the node's log:\n{}", node.log()))
    }
}

impl Observer for Provider {
    fn opened(&self, _: SocketAddr) -> Result<u32, String> {
        let now = Instant::now();
        self.with_seen(|seen| {
            if seen.refused_at.is_none() {
                seen.refused_at = Some(now);
                return Err(TOO_MANY.to_owned());
            }
            seen.open += 1;
            seen.opened.push((now, seen.open));
            Ok(0)
        })
    }

    fn arrived(&self, _: u32, _: &Received) -> (Duration, String) {
        self.with_seen(|seen| seen.arrived.push(Instant::now()));
        // Slow enough that the node opens further connections.
        (Duration::from_millis(50), "250 2.0.0 taken".to_owned())
    }

    fn closed(&self, _: u32) {
        self.with_seen(|seen| seen.open -= 1);
    }
}

/// Starts a provider, its server, and a node that sends to it.
async fn provider(directory: &Path, domain: &str) -> Result<(Arc<Provider>, Sink, Node)> {
    let provider = Arc::new(Provider::default());
    let observer: Arc<dyn Observer> = Arc::clone(&provider) as Arc<dyn Observer>;
    let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let port = sink.address.port();
    let config = format!(
        "{BASE}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n smtp-pattern-list busy\n\
         retry-after 1s\n backoff-retry-after 1s\n max-rcpt-per-transaction 1\n{domain}</domain>\n"
    );
    let node = Node::start(directory, &config).await?;
    Ok((provider, sink, node))
}

async fn send(node: &Node, count: usize) -> Result<()> {
    let to: Vec<String> = (0..count).map(|n| format!("u{n}@x.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    submit(node.listeners[0], &to, "Subject: test\n\nhello").await.map(drop)
}

/// The only queue in back-off mode, as `mtactl` shows it.
async fn in_backoff(node: &Node) -> Result<Value> {
    let shown = eventually("a queue in back-off mode", async || {
        let shown = node.json(&["show", "queues", "--mode=backoff"]).await.ok()?;
        shown["queue"].get(0).cloned()
    });
    shown.await.with_context(|| format!("the node's log:\n{}", node.log()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_matching_reply_throttles_the_queue_until_backoff_expires() -> Result<()> {
    const MAIL: usize = 100;
    const RATE: usize = 5;
    let slow_for = Duration::from_secs(6);
    let directory = TempDir::new()?;
    let domain = format!(
        " max-smtp-out 4\n backoff-max-smtp-out 1\n backoff-max-msg-rate {RATE}/s\n \
         backoff-to-normal-after 6s\n backoff-notify ops@x.example\n"
    );
    let (provider, sink, node) = provider(directory.path(), &domain).await?;
    send(&node, MAIL).await?;
    // The two extra messages notify the operator of the start and the end of back-off.
    provider.wait_for_messages(MAIL + 2, &node).await?;

    let seen = provider.with_seen(|seen| seen.clone());
    let refused_at = seen.refused_at.context("no connection was rejected")?;
    let in_time = |at: &Instant| *at < refused_at + slow_for;
    let slow: Vec<_> = seen.opened.iter().filter(|(at, _)| in_time(at)).collect();
    ensure!(!slow.is_empty() && slow.iter().all(|(_, open)| *open == 1), "{slow:?}");
    let arrived = seen.arrived.iter().filter(|at| in_time(at)).count();
    ensure!((2..=RATE * 6 + 1).contains(&arrived), "{arrived} in {slow_for:?}");
    let most = seen.opened.iter().map(|(_, open)| *open).max();
    ensure!(
        most > Some(1) && most <= Some(4),
        "after back-off, 2 to 4 concurrent connections are expected: {most:?}"
    );

    node.wait_for_log("x.example/{default}: normal mode: it expired").await?;
    let log = node.log();
    let entered = log.lines().find(|line| line.contains("x.example/{default}: backoff mode until"));
    let entered = entered.with_context(|| log.clone())?;
    ensure!(entered.contains(TOO_MANY) && entered.contains("smtp-pattern-list busy"), "{entered}");
    drop(sink);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn backoff_mode_and_its_reason_survive_a_kill() -> Result<()> {
    let directory = TempDir::new()?;
    let domain = " backoff-retry-after 1h\n backoff-max-smtp-out 1\n backoff-max-msg-rate 1/h\n \
                  backoff-to-normal-after 1h\n";
    let (provider, sink, node) = provider(directory.path(), domain).await?;
    send(&node, 20).await?;
    let before = in_backoff(&node).await?;
    assert_eq!(before["name"], "x.example/{default}");
    let reason = before["modeReason"].as_str().unwrap_or_default();
    ensure!(reason.contains(TOO_MANY) && reason.contains("smtp-pattern-list busy"), "{before}");
    node.kill().await?;

    let node = Node::restart(directory.path()).await?;
    let after = in_backoff(&node).await?;
    for field in ["modeSince", "modeUntil", "modeReason"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    provider.wait_for_messages(1, &node).await?;
    ensure!(
        provider.with_seen(|seen| seen.arrived.len()) == 1,
        "the back-off rate allows only one message per hour"
    );
    // An operator can override the mode.
    node.mtactl(&["set", "queue", "x.example/*", "--mode=normal"]).await?;
    provider.wait_for_messages(20, &node).await?;
    drop(sink);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_normal_mode_retries_a_waiting_queue() -> Result<()> {
    let directory = TempDir::new()?;
    let (provider, sink, node) = provider(directory.path(), " backoff-retry-after 1h\n").await?;
    send(&node, 3).await?;
    in_backoff(&node).await?;
    node.mtactl(&["set", "queue", "x.example/{default}", "--mode=normal"]).await?;
    provider.wait_for_messages(3, &node).await?;
    drop(sink);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_in_backoff_reroutes_mail_to_the_configured_virtual_mta() -> Result<()> {
    let directory = TempDir::new()?;
    let domain = " backoff-retry-after 1h\n backoff-reroute-to-virtual-mta spare\n";
    let (provider, sink, node) = provider(directory.path(), domain).await?;
    send(&node, 5).await?;
    provider.wait_for_messages(5, &node).await?;
    let by_spare = eventually("all rows", async || {
        let rows = rows::read(&node.directory, "acct").ok()?;
        let delivered: Vec<_> = rows.into_iter().filter(|row| row["type"] == "d").collect();
        (delivered.len() == 5).then_some(delivered)
    });
    for row in by_spare.await? {
        assert_eq!(row["vmta"], "spare", "{row:?}");
    }
    drop(sink);
    node.stop().await
}
