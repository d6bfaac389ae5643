//! The spool of release 0.2.0, in format 2. Besides the mail of every fixture, it has two customers.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::signature::{self, SELECTOR};
use convoy_tests::sink::Received;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{MESSAGES, MessageState, Writer, close, deliver_mail, open, recipients};
use crate::customer::{self, Access, Customer};
use crate::released;

const FIXTURE: &str = "fixtures/spool-a9beaba4.tar.xz";
/// The file in the fixture that has the DKIM record and the customers with their API tokens.
const CUSTOMERS_FILE: &str = "customers.json";
const CUSTOMERS: u32 = 2;
/// The history keeps its events for as long as the queue keeps its mail. No key or suppression entry
/// has an expiry time.
const SHARED_CONFIG: &str = "history-max-age 36500d\n";

fn access(node: &Node, mtactl: PathBuf) -> Access<'_> {
    Access { node, mtactl, files: &node.directory }
}

/// Waits until the DSNs of the customers are delivered, so that all queued mail is paused or held.
async fn wait_for_dsns(node: &Access<'_>, customers: &[Customer]) -> Result<()> {
    let delivered = u32::try_from(recipients(&[MessageState::Delivered]).len())?;
    let queued = MESSAGES - delivered + customers.iter().map(Customer::campaign).sum::<u32>();
    eventually("the DSNs", async || {
        (node.json(&["audit"]).await.ok()?["total"]["queuedRecipients"] == queued).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let temporary = TempDir::new()?;
    let (directory, mtactl) = (temporary.path(), released("mtactl")?);
    let name_server = customer::serve_dkim_record((0..CUSTOMERS).map(customer::domain)).await?;
    let (own, key) =
        (customer::node_config(directory, name_server)?, signature::write_key(directory)?);

    let writer = Writer::start(directory, &own, SHARED_CONFIG).await?;
    let first = Customer::create(&access(&writer.node, mtactl.clone()), 0, &key).await?;
    let writer = writer.queue_mail().await?;
    let node = access(&writer.node, mtactl);
    let customers = [first, Customer::create(&node, 1, &key).await?];
    wait_for_dsns(&node, &customers).await?;

    let content = json!([customer::dkim_record(), customers.each_ref().map(Customer::to_json)]);
    std::fs::write(directory.join(CUSTOMERS_FILE), content.to_string())?;
    writer.archive(FIXTURE, &[CUSTOMERS_FILE]).await
}

/// The DKIM record and the customers of an unpacked fixture.
fn read_customers(directory: &Path) -> Result<(String, Vec<Customer>)> {
    let text = std::fs::read(directory.join(CUSTOMERS_FILE))?;
    let (record, customers): (_, [Value; CUSTOMERS as usize]) = serde_json::from_slice(&text)?;
    Ok((record, customers.into_iter().map(Customer::from_json).collect::<Result<_>>()?))
}

async fn verify_signatures(record: &str, messages: &[Received]) -> Result<()> {
    let mut keys = DkimKeys::new()?;
    let name = |number| format!("{SELECTOR}._domainkey.{}", customer::domain(number));
    keys.records.extend((0..CUSTOMERS).map(|number| (name(number), record.to_owned())));
    let results = keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    assert_eq!(results, vec![[true]; messages.len()]);
    Ok(())
}

/// Checks that the store has kept level 2, at which floating addresses cannot be pushed.
async fn finish_upgrade(node: &Node) -> Result<()> {
    let path = node.directory.join("cluster.conf");
    let text = std::fs::read_to_string(&path)? + "\nfloating-address 192.0.2.1 interface=absent0\n";
    std::fs::write(&path, text)?;
    let path = path.display().to_string();
    let push = ["config", "push", "--dry-run", &path];
    let said = node.mtactl(&push).await.err().context("level 2 allows floating addresses")?;
    ensure!(said.to_string().contains("needs cluster level 3"), "{said}");
    let before = node.json(&["cluster", "upgrade"]).await?;
    ensure!(before["level"] == 2, "{before}");
    node.mtactl(&["cluster", "upgrade", "--finish"]).await?;
    node.mtactl(&push).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_with_its_mail_objects_history_and_shared_bodies() -> Result<()> {
    let temporary = TempDir::new()?;
    let directory = temporary.path();
    // The DKIM keys are active already, so the name server needs no record.
    let own = customer::node_config(directory, customer::serve_dkim_record([]).await?)?;
    let (node, sink) = open(FIXTURE, directory, &own).await?;
    deliver_mail(&node, &sink).await?;

    let (record, customers) = read_customers(directory)?;
    let access = access(&node, program("mtactl"));
    let bases = access.bases().await?;
    ensure!(bases >= CUSTOMERS.into(), "the campaigns have only {bases} bases");
    let mut campaigns = Vec::new();
    for customer in customers {
        campaigns.extend(customer.check(&access, &sink).await?);
    }
    verify_signatures(&record, &campaigns).await?;
    finish_upgrade(&node).await?;
    close(node).await
}
