//! The two customers that each fixture from format 2 on has.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::signature::{self, SELECTOR};
use convoy_tests::sink::{Received, Sink};
use serde_json::{Value, json};

use super::{MESSAGES, MessageState, Writer, recipients};
use crate::customer::{self, Access, Customer};
use crate::release_program;

/// The file in the fixture that has the DKIM record and the customers with their API tokens.
pub(super) const FILE: &str = "customers.json";
const CUSTOMERS: u32 = 2;
/// The history keeps its events for as long as the queue keeps its mail. No key or suppression
/// entry has an expiry time.
const SHARED_CONFIG: &str = "history-max-age 36500d\n";

pub(super) fn access(node: &Node, mtactl: PathBuf) -> Access<'_> {
    Access { node, mtactl, files: &node.directory, command_prefix: Vec::new() }
}

/// Starts a name server with the customers' DKIM records, and returns the node-local directives.
pub(super) async fn node_config(directory: &Path) -> Result<String> {
    let domains = (0..CUSTOMERS).map(customer::domain);
    let name_server = customer::serve_dkim_record(Ipv4Addr::LOCALHOST.into(), domains).await?;
    customer::node_config(directory, name_server)
}

/// Starts the release with these additions to its own and the shared configuration. It then creates
/// the customers and the mail of every fixture.
pub(super) async fn write(directory: &Path, own: &str, shared: &str) -> Result<Writer> {
    let (mtactl, key) = (release_program("mtactl")?, signature::write_key(directory)?);
    let own = node_config(directory).await? + own;
    let writer = Writer::start(directory, &own, &format!("{SHARED_CONFIG}{shared}")).await?;
    let first = Customer::create(&access(&writer.node, mtactl.clone()), 0, &key).await?;
    let writer = writer.queue_mail().await?;
    let node = access(&writer.node, mtactl);
    let customers = [first, Customer::create(&node, 1, &key).await?];
    wait_for_dsns(&node, &customers).await?;

    let content = json!([customer::dkim_record(), customers.each_ref().map(Customer::to_json)]);
    std::fs::write(directory.join(FILE), content.to_string())?;
    Ok(writer)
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

/// The DKIM record and the customers of an unpacked fixture.
fn read_customers(directory: &Path) -> Result<(String, Vec<Customer>)> {
    let text = std::fs::read(directory.join(FILE))?;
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

/// Checks the objects, history and campaigns of the customers in an opened fixture.
pub(super) async fn check(node: &Node, sink: &Sink) -> Result<()> {
    let (record, customers) = read_customers(&node.directory)?;
    let access = access(node, program("mtactl"));
    let bases = access.bases().await?;
    ensure!(bases >= CUSTOMERS.into(), "the campaigns have only {bases} bases");
    let mut campaigns = Vec::new();
    for customer in customers {
        campaigns.extend(customer.check(&access, sink).await?);
    }
    verify_signatures(&record, &campaigns).await
}
