//! Tests of removing mail while it is being sent.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// A receiver that answers a final dot only once it is released. The reply's code is the start of
/// the recipient's address. It also delays the RCPT command for an address with `early`.
#[derive(Default)]
struct Receiver {
    dots: Mutex<Vec<String>>,
    has_early: watch::Sender<bool>,
    is_released: watch::Sender<bool>,
}

impl Receiver {
    fn dots(&self) -> Vec<String> {
        self.dots.lock().expect("the lock is not poisoned").clone()
    }
}

impl Observer for Receiver {
    fn recipient(&self, argument: &str) -> Option<String> {
        if argument.contains("early") {
            self.has_early.send_replace(true);
            let wait = tokio::time::timeout(Duration::from_secs(60), self.wait(Duration::ZERO));
            tokio::task::block_in_place(|| Handle::current().block_on(wait)).ok()?;
        }
        None
    }

    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let rcpt = message.recipients[0].trim_matches(['<', '>']);
        self.dots.lock().expect("the lock is not poisoned").push(rcpt.to_owned());
        let code = rcpt[..3].parse::<u16>().unwrap_or(250);
        (Duration::from_secs(1), format!("{code} as scripted"))
    }

    fn wait(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let mut is_released = self.is_released.subscribe();
        Box::pin(async move {
            let _stopped = is_released.wait_for(|it| *it).await;
        })
    }
}

struct Site {
    node: Node,
    receiver: Arc<Receiver>,
    _sink: Sink,
    directory: TempDir,
}

impl Site {
    /// Starts a node with one message of the job `spring` in flight for each recipient.
    async fn sending(recipients: &[&str]) -> Result<Self> {
        let (receiver, directory) = (Arc::new(Receiver::default()), TempDir::new()?);
        let observer: Option<Arc<dyn Observer>> = Some(receiver.clone());
        let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1s\n max-smtp-out 1\n</domain>\n\
             <acct-file acct.csv>\n records d, b\n</acct-file>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        for rcpt in recipients {
            node.submit(rcpt, "x-job: spring\n").await?;
        }
        let are_sent = async || (receiver.dots().len() == recipients.len()).then_some(());
        eventually("the final dots", are_sent).await?;
        Ok(Self { node, receiver, _sink: sink, directory })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_attempt_in_flight_decides_the_record_of_deleted_mail() -> Result<()> {
    for command in [&["delete", "--job", "spring"][..], &["delete", "--job", "spring", "--dsn"]] {
        let site = Site::sending(&["250@a.example", "451@b.example", "550@c.example"]).await?;
        let node = &site.node;
        node.submit("250-waiting@a.example", "x-job: spring\n").await?;
        node.submit("250-bystander@a.example", "").await?;
        let done = node.json(command).await?;
        let counts = (done["recipients"].as_u64(), done["inWork"].as_u64());
        // With DSNs, a recipient that has been read for the connection counts as in flight too.
        let was_read = command.contains(&"--dsn") && counts == (Some(0), Some(4));
        ensure!(counts == (Some(1), Some(3)) || was_read, "{done}");
        site.receiver.is_released.send_replace(true);
        let expected = [
            ("250@a.example", "d", "as scripted", 1),
            ("451@b.example", "b", "deleted by administrator", 1),
            ("550@c.example", "b", "as scripted", 1),
            ("250-waiting@a.example", "b", "deleted by administrator", 0),
            ("250-bystander@a.example", "d", "as scripted", 1),
        ];
        for (rcpt, kind, diagnostic, _) in expected {
            let row = node.row(kind, rcpt).await?;
            ensure!(row["dsnDiag"].contains(diagnostic), "{row:?}");
        }
        let (rows, dots) = (rows::read(&node.directory, "acct")?, site.receiver.dots());
        for (rcpt, _, _, attempts) in expected {
            ensure!(rows.iter().filter(|row| row["rcpt"] == rcpt).count() == 1, "{rows:?}");
            ensure!(
                dots.iter().filter(|dot| dot.starts_with(rcpt)).count() == attempts,
                "{dots:?}"
            );
        }
        site.node.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_breaks_off_a_transaction_before_its_final_dot() -> Result<()> {
    let site = Site::sending(&[]).await?;
    site.node.submit("250-early@a.example", "x-job: spring\n").await?;
    eventually("RCPT", async || site.receiver.has_early.borrow().then_some(())).await?;
    site.node.submit("250-bystander@a.example", "").await?;
    let said = site.node.mtactl(&["delete", "--job", "spring"]).await?;
    site.receiver.is_released.send_replace(true);
    assert_eq!(said.trim(), "1 recipient(s) deleted.");
    site.node.row("b", "250-early@a.example").await?;
    site.node.row("d", "250-bystander@a.example").await?;
    assert_eq!(site.receiver.dots().len(), 1);
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_mail_in_flight_is_not_sent_again_after_a_crash() -> Result<()> {
    let site = Site::sending(&["250@a.example"]).await?;
    let said = site.node.mtactl(&["delete", "--job", "spring"]).await?;
    ensure!(said.contains("0 recipient(s) deleted; 1 more in flight"), "{said}");
    site.node.kill().await?;
    site.receiver.is_released.send_replace(true);
    let node = Node::restart(site.directory.path()).await?;
    node.submit("250-bystander@a.example", "").await?;
    node.row("d", "250-bystander@a.example").await?;
    let done = node.json(&["delete", "--job", "spring"]).await?;
    ensure!(done["recipients"] == 1 && site.receiver.dots().len() == 2, "{done}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_says_how_much_was_in_flight() -> Result<()> {
    let site = Site::sending(&["250@a.example", "250@b.example"]).await?;
    let said = site.node.mtactl(&["erase", "250@a.example"]).await?;
    ensure!(said.contains("1 recipient(s) that was in flight"), "{said}");
    site.receiver.is_released.send_replace(true);
    site.node.row("d", "250@b.example").await?;
    let rows = rows::read(&site.node.directory, "acct")?;
    ensure!(rows.len() == 1, "{rows:?}");
    site.node.stop().await
}
