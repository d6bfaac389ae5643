//! The tenant `club`, which each fixture from format 4 on has. It uses what format 4 added.

use anyhow::{Context, Result, ensure};
use convoy_tests::node::eventually;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::shop::{Opened, Shown, check_shown, rest, show, show_all};
use crate::customer::Access;
use crate::{items, string, words};

/// The file in the fixture that has the [`Notes`].
pub(super) const NOTES_FILE: &str = "club.json";
/// The additions to the shared configuration.
pub(super) const CONFIG: &str = "<virtual-mta cold>\n</virtual-mta>\n<virtual-mta warm>\n \
    cold-virtual-mta cold\n<domain *>\n max-cold-virtual-mta-msg 10/d, 20/d, 30/d\n</domain>\n\
    </virtual-mta>\n";
/// The commands whose output must be the same when this tree opens the spool.
const SHOWN: [&str; 6] = [
    "tenant show club",
    "apikey list --tenant club",
    "list --tenant club",
    "history --tenant club",
    "suppress list --tenant club",
    "show warmup",
];
const ACCESS_LOG: &str = "show actions --access --maxitems 0";
/// The person whom the tenant has erased.
const ERASED: &str = "forgotten@members.test";
/// The body of the requests with which the tenant pauses and resumes its job.
const JOB: &str = r#"{"job_id": "meeting-17"}"#;

/// What the release has answered while it wrote the fixture.
#[derive(Deserialize, Serialize)]
struct Notes {
    token: String,
    shown: Shown,
    access_log: Value,
}

async fn send(node: &Access<'_>, token: &str, to: &str, job: &str, options: Value) -> Result<()> {
    let request = json!({
        "campaign_id": job,
        "options": options,
        "recipients": [{"address": to}],
        "content": {"from": "news@club.test", "subject": "meeting", "text": "hello"},
    });
    node.post(token, &request, 200).await.map(drop)
}

/// Makes the release store the tenant, and writes the notes.
pub(super) async fn write(node: &Access<'_>, rest_port: u16) -> Result<()> {
    for line in [
        "tenant create club --sender-domains club.test --return-path-domain bounces.club.test",
        "webhook create lists --tenant club --url http://127.0.0.1:9/in --format listmonk --disable",
        "set warm-up-day 3 members.test/cold",
    ] {
        node.mtactl(&words(line)).await?;
    }
    let key = words("apikey create club-all --tenant club --scope send,read,control,dkim");
    let token = string(&node.json(&key).await?, "token")?.to_owned();

    send(node, &token, ERASED, "welcome", json!({})).await?;
    eventually("the delivery in the history", async || {
        let shown = node.mtactl(&["history", "--rcpt", ERASED]).await.ok()?;
        shown.contains("delivered").then_some(())
    })
    .await?;
    node.mtactl(&["suppress", "add", ERASED, "--tenant", "club"]).await?;
    node.mtactl(&["erase", ERASED, "--tenant", "club"]).await?;

    rest((rest_port, &token), "/mail/pause", &["--json", JOB], 200).await?;
    // A later test does not own the receiver's port, so the queue may not connect when it opens.
    node.mtactl(&words("pause queue members.test/*")).await?;
    send(node, &token, "paused@members.test", "meeting-17", json!({})).await?;
    send(node, &token, "bystander@members.test", "meeting-18", json!({})).await?;
    let times = json!({"start_time": "2024-01-30T00:00:00Z", "expires_at": "2024-01-31T00:00:00Z"});
    send(node, &token, "scheduled@members.test", "later", times).await?;

    let is_complete = async || {
        let history = show(node, "history --tenant club").await.ok()?;
        history.to_string().contains("scheduled@").then_some(())
    };
    eventually("the history", is_complete).await?;
    let shown = show_all(node, &SHOWN).await?;
    let has_entry = |log: &Value| items(&log["action"]).count() > 0;
    let logged = async || show(node, ACCESS_LOG).await.ok().filter(has_entry);
    let notes = Notes { token, shown, access_log: eventually("the access log", logged).await? };
    Ok(std::fs::write(node.files.join(NOTES_FILE), serde_json::to_string(&notes)?)?)
}

/// Checks that the erased address is still suppressed, and that no view has it.
async fn check_erasure(node: &Access<'_>) -> Result<()> {
    for line in SHOWN {
        let shown = show(node, line).await?.to_string();
        ensure!(!shown.contains("forgotten"), "{line}: {shown}");
    }
    let checked = node.json(&["suppress", "check", ERASED, "--tenant", "club"]).await?;
    ensure!(checked["suppressed"] == true, "{checked}");
    Ok(())
}

async fn check_access_log(node: &Access<'_>, in_release: &Value) -> Result<()> {
    let log = show(node, ACCESS_LOG).await?;
    let is_kept = |old: &Value| {
        items(&log["action"]).any(|new| ["time", "command"].iter().all(|key| new[key] == old[key]))
    };
    ensure!(items(&in_release["action"]).all(is_kept), "{log} lacks some of {in_release}");
    Ok(())
}

/// Checks that the tenant's own pause and the start time hold back their mail, and no other.
async fn check_mail(opened: &Opened, token: &str) -> Result<()> {
    let received = |name: &str| {
        let to = format!("<{name}@members.test>");
        opened.sink.messages().into_iter().find(|message| message.recipients == [to.as_str()])
    };
    opened.node.mtactl(&words("resume queue members.test/*")).await?;
    eventually("the other job", async || received("bystander")).await?;
    ensure!(received("paused").is_none(), "the job that the tenant has paused was sent");
    rest((opened.rest_port, token), "/mail/resume", &["--json", JOB], 200).await?;
    let message = eventually("the paused job", async || received("paused")).await?;
    ensure!(message.mail.contains("@bounces.club.test>"), "{}", message.mail);
    let waiting = opened.node.json(&words("list --rcpt scheduled@members.test")).await?;
    ensure!(waiting["shown"] == 1 && received("scheduled").is_none(), "{waiting}");
    Ok(())
}

/// Checks the tenant and everything that [`Opened::check`] does.
pub(super) async fn check(opened: &Opened) -> Result<()> {
    let notes = std::fs::read(opened.node.directory.join(NOTES_FILE)).context("no notes")?;
    let Notes { token, shown, access_log } = serde_json::from_slice(&notes)?;
    let node = opened.access();
    check_shown(&node, &shown).await?;
    check_erasure(&node).await?;
    check_access_log(&node, &access_log).await?;
    opened.check().await?;
    check_mail(opened, &token).await
}
