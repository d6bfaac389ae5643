//! The tenant `guild`, which each fixture from format 5 on has. It uses what format 5 added.

mod notifications;
mod waves;
mod webhook;

use anyhow::{Context, Result, ensure};
use convoy_tests::node::eventually;
use convoy_tests::outcomes::wait_for_report;
use convoy_tests::sink::Behaviour;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::club;
use super::shop::{Opened, Shown, check_shown, rest, run_all, show, show_all};
use crate::customer::Access;
use crate::{items, string, words};

/// The file in the fixture that has the [`Notes`].
pub(super) const NOTES_FILE: &str = "guild.json";
/// The additions to the shared configuration.
pub(super) const CONFIG: &str = "hold-refusal-waves yes\ntenant-domain-verification yes\n\
    refusal-wave-max-duration 7d\n\
    <source 127.0.0.1>\n process-x-virtual-mta yes\n</source>\n\
    <domain *.wave.test>\n retry-after 1h\n retry-recipients-after 1h\n</domain>\n";
/// The commands whose output must be the same when this tree opens the spool.
const SHOWN: [&str; 9] = [
    "tenant show guild",
    "suppress list --tenant guild",
    "history --tenant guild --job fair",
    "list --tenant guild --job fair",
    "webhook show app --tenant guild",
    "wave list",
    "notify show",
    TENANT_LOGS[0],
    TENANT_LOGS[1],
];
/// The commands that show the entries of the tenant's key in the action logs.
const TENANT_LOGS: [&str; 2] =
    ["show actions --suppressions --by *guild-all", "show actions --access --by *guild-all"];
/// The people whom the tenant has erased with one request.
const ERASED: [&str; 2] = ["erased-ann@open.test", "erased-bob@open.test"];

/// What the release has answered while it wrote the fixture.
#[derive(Deserialize, Serialize)]
struct Notes {
    token: String,
    /// The TXT record with which the tenant can add a sender domain.
    proof: String,
    shown: Shown,
}

/// Makes a sink refuse the recipients that the tenant's bounce and its waves need.
pub(super) fn refusing(behaviour: Behaviour) -> Behaviour {
    behaviour.answering("<gone", "550 5.1.1 no such user").answering("<odd", "550 lorem ipsum")
}

/// The tenant's access to a node.
struct Guild<'a> {
    node: &'a Access<'a>,
    rest_port: u16,
    token: String,
}

impl Guild<'_> {
    async fn run(&self, lines: &[&str]) -> Result<()> {
        run_all(self.node, lines).await
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        rest((self.rest_port, &self.token), path, &["--json", &body.to_string()], 200).await
    }

    /// Submits a transactional message, whose envelope sender is in another domain than its author.
    async fn send(&self, to: &str, job: &str) -> Result<()> {
        let request = json!({
            "campaign_id": job,
            "options": {"transactional": true},
            "recipients": [{"address": to}],
            "content": {"from": "news@guild.test", "subject": "fair", "text": "hello"},
        });
        self.node.post(&self.token, &request, 200).await.map(drop)
    }

    /// Waits until the latest event of a recipient has this type.
    async fn wait_for_event(&self, to: &str, kind: &str) -> Result<()> {
        let mut last = Value::Null;
        let waited = eventually(kind, async || {
            last = self.node.json(&["history", "--rcpt", to]).await.ok()?;
            (items(&last["recipient"][0]["event"]).last()?["type"] == kind).then_some(())
        });
        waited.await.with_context(|| format!("{to}: {last}"))
    }

    /// The record is not stored but derived from the tenant, and customers have published it.
    async fn proof(&self) -> Result<String> {
        let reply = self.post("/sender-domains", &json!({"domain": "branch.test"})).await?;
        Ok(string(&reply, "dns_record")?.to_owned())
    }

    /// Sends the job `fair`, with a recipient for each outcome and one that stays queued.
    async fn send_fair(&self) -> Result<()> {
        self.run(&["suppress add @closed.test --tenant guild", "pause queue stall.test/*"]).await?;
        for (to, event) in [
            (ERASED[0], "delivered"),
            (ERASED[1], "delivered"),
            ("gone@open.test", "bounced"),
            ("ann@closed.test", "bounced"),
        ] {
            self.send(to, "fair").await?;
            self.wait_for_event(to, event).await?;
        }
        self.send("ann@stall.test", "fair").await?;
        self.check_outcomes("1 0 0 1", "1 0 0 0").await
    }

    /// Waits for the figures of the job `fair`. The arguments are those of two of its providers:
    /// accepted, delivered, bounced and suppressed.
    async fn check_outcomes(&self, closed: &str, stall: &str) -> Result<()> {
        let mail = "--tenant guild --job fair --sender guild.test --transactional yes";
        let report = async |options: &str, columns, expected: &str| {
            let options = format!("{mail} --since 2024-01-01 {options}");
            wait_for_report(self.node.files, &options, columns, expected).await
        };
        let figures = format!("closed.test {closed}, open.test 3 2 1 0, stall.test {stall}");
        report("--by provider", "name accepted delivered bounced suppressed", &figures).await?;
        let failure = "bad-mailbox 5.1.1 1";
        report("--outcome bounced --by cause,status", "cause status bounced", failure).await
    }

    /// Lets the tenant's key erase a list and search, and waits until the action logs have both.
    async fn use_key(&self) -> Result<()> {
        self.run(&[&format!("suppress add {} --tenant guild", ERASED[0])]).await?;
        self.post("/erasures", &json!({"addresses": ERASED})).await?;
        rest((self.rest_port, &self.token), "/history?job_id=fair", &[], 200).await?;
        for line in TENANT_LOGS {
            let has_entry =
                async || items(&show(self.node, line).await.ok()?["action"]).next().map(drop);
            eventually(line, has_entry).await?;
        }
        Ok(())
    }

    /// Checks that an erased person and a whole domain are still suppressed, and that the mail
    /// which the release has queued is counted with its labels.
    async fn check_mail(&self) -> Result<()> {
        let checked =
            self.node.json(&["suppress", "check", ERASED[0], "--tenant", "guild"]).await?;
        ensure!(checked["suppressed"] == true, "{checked}");
        self.check_outcomes("1 0 0 1", "1 0 0 0").await?;
        self.send("bob@closed.test", "fair").await?;
        self.run(&["resume queue stall.test/*"]).await?;
        self.check_outcomes("2 0 0 2", "1 1 0 0").await
    }
}

/// Makes the release store the tenant, and writes the notes.
pub(super) async fn write(node: &Access<'_>, rest_port: u16) -> Result<()> {
    let tenant = "tenant create guild --sender-domains guild.test --dsn-for-suppressed no \
                  --return-path-domain bounces.guild.test";
    node.mtactl(&words(tenant)).await?;
    let key = words("apikey create guild-all --tenant guild --scope send,read,control,dkim");
    let token = string(&node.json(&key).await?, "token")?.to_owned();
    let guild = Guild { node, rest_port, token };
    let proof = guild.proof().await?;
    guild.send_fair().await?;
    guild.use_key().await?;
    waves::write(&guild).await?;
    webhook::write(&guild).await?;
    notifications::write(node).await?;

    let shown = show_all(node, &SHOWN).await?;
    let notes = serde_json::to_string(&Notes { token: guild.token, proof, shown })?;
    ensure!(ERASED.iter().all(|address| !notes.contains(address)), "{notes}");
    Ok(std::fs::write(node.files.join(NOTES_FILE), notes)?)
}

/// Checks the tenant and everything that [`club::check`] does.
pub(super) async fn check(opened: &Opened) -> Result<()> {
    let notes = std::fs::read(opened.node.directory.join(NOTES_FILE)).context("no notes")?;
    let Notes { token, proof, shown } = serde_json::from_slice(&notes)?;
    let guild = Guild { node: &opened.access(), rest_port: opened.rest_port, token };
    check_shown(guild.node, &shown).await?;
    Box::pin(club::check(opened)).await?;
    assert_eq!(guild.proof().await?, proof);
    webhook::check(&guild).await?;
    guild.check_mail().await?;
    waves::check(&guild).await?;
    notifications::check(guild.node, &opened.sink).await
}
