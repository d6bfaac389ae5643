//! Tests queue priority: while a newsletter uses all connections, a password reset does not have to
//! wait for it to finish.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use tempfile::TempDir;

const BASE: &str = "smtp-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
    <acct-file acct.csv>\n records d, b, t\n</acct-file>\n\
    total-max-smtp-out 2\n";

const NEWSLETTER_RECIPIENTS: usize = 100;

/// A server that takes a moment for each message, and records the recipients in order of arrival.
#[derive(Default)]
struct Provider(Mutex<Vec<String>>);

impl Provider {
    fn recipients(&self) -> Vec<String> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }

    async fn wait_for_messages(&self, count: usize, node: &Node) -> Result<()> {
        let waiting = eventually("mail at the provider", async || {
            (self.recipients().len() >= count).then_some(())
        });
        waiting.await.with_context(|| format!("the node's log:\n{}", node.log()))
    }
}

impl Observer for Provider {
    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        self.0.lock().expect("the lock is not poisoned").push(message.recipients.concat());
        (Duration::from_millis(50), "250 2.0.0 taken".to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_reset_overtakes_a_newsletter() -> Result<()> {
    let provider = Arc::new(Provider::default());
    let observer: Arc<dyn Observer> = Arc::clone(&provider) as Arc<dyn Observer>;
    let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let port = sink.address.port();
    let directory = TempDir::new()?;
    let config = format!(
        "{BASE}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n max-rcpt-per-transaction 1\n\
         </domain>\n<domain news.example>\n queue-priority 10\n</domain>\n"
    );
    let node = Node::start(directory.path(), &config).await?;
    let to: Vec<String> =
        (0..NEWSLETTER_RECIPIENTS).map(|n| format!("u{n}@news.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    submit(node.listeners[0], &to, "Subject: test\n\nhello").await?;
    provider.wait_for_messages(5, &node).await?;
    node.submit("ann@reset.example", "").await?;
    let shown = node.json(&["show", "queues", "news.example"]).await?;
    assert_eq!(shown["queue"][0]["priority"], 10, "{shown}");
    node.row("d", "ann@reset.example").await?;

    provider.wait_for_messages(NEWSLETTER_RECIPIENTS + 1, &node).await?;
    let mut recipients = provider.recipients();
    let place = recipients
        .iter()
        .position(|to| to.contains("ann@"))
        .context("the password reset did not arrive")?;
    ensure!(
        place < NEWSLETTER_RECIPIENTS / 2,
        "{place} newsletter messages were delivered before the password reset"
    );
    recipients.sort();
    recipients.dedup();
    assert_eq!(
        recipients.len(),
        NEWSLETTER_RECIPIENTS + 1,
        "each recipient must be delivered exactly once"
    );
    drop(sink);
    node.stop().await
}
