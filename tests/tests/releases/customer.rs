//! A customer uses what format 2 added: a tenant, API keys, a DKIM key, suppression lists, the
//! message history and shared bodies. One version creates the customer, and another one checks it.

mod node;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::newsletter::{Newsletter, unencoded};
use convoy_tests::node::eventually;
use convoy_tests::signature::SELECTOR;
use convoy_tests::sink::{Received, Sink};
use serde_json::{Value, json};

pub(crate) use self::node::{Access, dkim_record, node_config, serve_dkim_record};

/// The top-level domain of all senders and recipients of customers.
pub(crate) const TLD: &str = ".test";
const NEWSLETTER_BYTES: usize = 40_000;
/// The number of campaign messages between two checks for a new base.
const BATCH: u32 = 10;
const MAX_CAMPAIGN: u32 = 10 * BATCH;

pub(crate) struct Customer {
    /// The number that determines the tenant's name, domain and newsletter.
    number: u32,
    token: String,
    revoked_token: String,
    /// The number of queued campaign messages.
    campaign: u32,
}

/// The sender domain of the customer with this number.
pub(crate) fn domain(number: u32) -> String {
    format!("customer{number}{TLD}")
}

impl Customer {
    /// Creates the objects and sends a first message. Then pauses the tenant and queues a campaign.
    pub(crate) async fn create(node: &Access<'_>, number: u32, dkim_key: &Path) -> Result<Self> {
        let (name, domain) = (format!("customer{number}"), domain(number));
        node.mtactl(&["tenant", "create", &name, "--sender-domains", &domain]).await?;
        node.import_dkim_key(&name, &domain, dkim_key).await?;
        let token = node.create_api_key(&name, &format!("{name}-current")).await?;
        let revoked_token = node.create_api_key(&name, &format!("{name}-former")).await?;
        node.mtactl(&["apikey", "revoke", &format!("{name}-former")]).await?;
        let mut customer = Self { number, token, revoked_token, campaign: 0 };
        node.mtactl(&["suppress", "add", &customer.address("global")]).await?;
        node.mtactl(&["suppress", "add", &customer.address("tenant"), "--tenant", &name]).await?;

        customer.send_to_suppressed(node, "first").await?;
        customer.check_suppressed(node, "first").await?;
        node.mtactl(&["pause", "tenant", &name]).await?;
        customer.queue_campaign(node).await?;
        Ok(customer)
    }

    /// Checks that all that `create` stored is in effect. Returns the campaign as it was delivered,
    /// so that the caller can verify its signatures.
    pub(crate) async fn check(&self, node: &Access<'_>, sink: &Sink) -> Result<Vec<Received>> {
        self.check_suppressed(node, "first").await?;
        ensure!(self.received_campaign(sink).is_empty(), "a paused tenant's mail was sent");
        node.mtactl(&["resume", "tenant", &self.name()]).await?;
        let campaign = self.wait_for_campaign(sink).await?;
        self.check_refusals(node).await?;
        self.send_to_suppressed(node, "second").await?;
        self.check_suppressed(node, "second").await?;
        self.check_history(node).await?;
        Ok(campaign)
    }

    /// Checks the history of all mail of a customer that has passed `check`.
    pub(crate) async fn check_history(&self, node: &Access<'_>) -> Result<()> {
        self.check_suppressed(node, "first").await?;
        self.check_suppressed(node, "second").await?;
        let delivered = |reader| format!("{}: accepted delivered", self.reader(reader));
        let expected = (0..self.campaign).map(delivered).collect();
        node.wait_for_history(&self.name(), "campaign", expected).await
    }

    pub(crate) const fn campaign(&self) -> u32 {
        self.campaign
    }

    pub(crate) fn to_json(&self) -> Value {
        json!([self.number, self.token, self.revoked_token, self.campaign])
    }

    pub(crate) fn from_json(value: Value) -> Result<Self> {
        let (number, token, revoked_token, campaign) = serde_json::from_value(value)?;
        Ok(Self { number, token, revoked_token, campaign })
    }

    fn name(&self) -> String {
        format!("customer{}", self.number)
    }

    fn address(&self, local_part: &str) -> String {
        format!("{local_part}@inbox{}{TLD}", self.number)
    }

    fn reader(&self, reader: u32) -> String {
        self.address(&format!("reader{reader}"))
    }

    fn newsletter(&self, reader: u32) -> String {
        let mut body = String::new();
        // The low seeds are those of the load generator's newsletters.
        let newsletter = Newsletter::new(NEWSLETTER_BYTES, 100 + self.number, unencoded);
        newsletter.write_body(reader, &mut body);
        body
    }

    async fn send(&self, node: &Access<'_>, job: &str, to: &[String], body: &str) -> Result<()> {
        let request = request(&domain(self.number), job, to, body);
        node.post(&self.token, &request, 200).await.map(drop)
    }

    /// Sends one message to an ordinary recipient and to one from each suppression list.
    async fn send_to_suppressed(&self, node: &Access<'_>, job: &str) -> Result<()> {
        let to = ["ordinary", "global", "tenant"].map(|local_part| self.address(local_part));
        self.send(node, job, &to, "hello\r\n").await
    }

    /// Waits until the history shows that only the ordinary recipient got the message of `job`.
    async fn check_suppressed(&self, node: &Access<'_>, job: &str) -> Result<()> {
        let bounced = |list| format!("{}: accepted bounced({list})", self.address(list));
        let delivered = format!("{}: accepted delivered", self.address("ordinary"));
        let expected = vec![delivered, bounced("global"), bounced("tenant")];
        node.wait_for_history(&self.name(), job, expected).await
    }

    /// Checks that the revoked key and a foreign sender domain are refused.
    async fn check_refusals(&self, node: &Access<'_>) -> Result<()> {
        let from =
            |domain: &str| request(domain, "refused", &[self.address("ordinary")], "hello\r\n");
        node.post(&self.revoked_token, &from(&domain(self.number)), 403).await?;
        node.post(&self.token, &from(&format!("foreign{TLD}")), 400).await.map(drop)
    }

    /// Queues newsletters until the store has a new base. A node stores the first bodies of a
    /// campaign whole, and more of them if its disk is slow.
    async fn queue_campaign(&mut self, node: &Access<'_>) -> Result<()> {
        let before = node.bases().await?;
        while self.campaign < MAX_CAMPAIGN {
            for reader in self.campaign..self.campaign + BATCH {
                self.send(node, "campaign", &[self.reader(reader)], &self.newsletter(reader))
                    .await?;
            }
            self.campaign += BATCH;
            if node.bases().await? > before {
                return Ok(());
            }
        }
        anyhow::bail!("none of {MAX_CAMPAIGN} newsletters was stored as a shared body")
    }

    fn received_campaign(&self, sink: &Sink) -> Vec<Received> {
        let to: Vec<_> = (0..self.campaign).map(|n| format!("<{}>", self.reader(n))).collect();
        sink.messages().into_iter().filter(|message| to.contains(&message.recipients[0])).collect()
    }

    /// Waits until each reader has got its own body once, signed in the name of the customer.
    async fn wait_for_campaign(&self, sink: &Sink) -> Result<Vec<Received>> {
        let count = self.campaign as usize;
        let complete = async || Some(self.received_campaign(sink)).filter(|all| all.len() >= count);
        let messages = eventually("the campaign", complete).await?;
        ensure!(messages.len() == count, "a newsletter was delivered twice");
        let signer = [format!("d={};", domain(self.number)), format!("s={SELECTOR};")];
        for reader in 0..self.campaign {
            let to = format!("<{}>", self.reader(reader));
            let message = messages.iter().find(|message| message.recipients[0] == to);
            let (header, body) = split(message.with_context(|| format!("no mail for {to}"))?)?;
            ensure!(body == self.newsletter(reader), "the body for {to} is corrupted");
            ensure!(signer.iter().all(|tag| header.contains(tag)), "wrong signer: {header}");
        }
        Ok(messages)
    }
}

/// A request of the transmissions API.
fn request(sender_domain: &str, job: &str, to: &[String], body: &str) -> Value {
    let message = format!("From: news@{sender_domain}\r\nSubject: {job}\r\n\r\n{body}");
    let recipients: Vec<_> = to.iter().map(|address| json!({"address": address})).collect();
    json!({"campaign_id": job, "recipients": recipients, "content": {"email_rfc822": message}})
}

/// The header of a message, with the line break of its last field, and its body.
pub(crate) fn split(message: &Received) -> Result<(&str, &str)> {
    let text = std::str::from_utf8(&message.data)?;
    let end = text.find("\r\n\r\n").context("the message has no body")?;
    Ok((&text[..end + 2], &text[end + 4..]))
}
