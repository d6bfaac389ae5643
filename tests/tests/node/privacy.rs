//! Tests accounting files with hashed recipients, and the record counts that are logged when a file
//! is moved.

use anyhow::{Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread")]
async fn recipients_are_hashed_and_moved_records_are_counted() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone", "550 5.1.1 gone is unknown");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <acct-file hidden.csv>\n records d, b\n move-to done\n count-moved-records yes\n\
         privacy-policy siphash 0123456789abcdef\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    std::fs::create_dir(directory.path().join("done"))?;
    let node = Node::start(directory.path(), &config).await?;
    node.submit("ann@b.example", "").await?;
    node.row("d", "ann@b.example").await?;
    node.submit("gone@b.example", "").await?;
    node.row("b", "gone@b.example").await?;
    // The DSN for the bounce.
    node.row("d", "sender@client.example").await?;
    node.mtactl(&["rotate", "acct"]).await?;

    let line = eventually("the log line with the record counts", async || {
        node.log().lines().find(|line| line.contains("Moved hidden-")).map(str::to_owned)
    });
    let line = line.await?;
    ensure!(line.ends_with("to done: 2 d, 1 b"), "{line}");
    let hidden = rows::read(&directory.path().join("done"), "hidden")?;
    ensure!(hidden.len() == 3, "{hidden:?}");
    for row in hidden {
        let (local, _) = row["rcpt"].split_once('@').unwrap_or_default();
        ensure!(local.len() == 16, "{row:?}");
        let leaks = row.values().any(|value| value.contains("gone") || value.contains("ann@"));
        ensure!(!leaks, "{row:?}");
    }
    node.stop().await
}
