//! Makes a release store the objects and the mail of the tenant `shop`.

use anyhow::{Context, Result};
use convoy_tests::node::eventually;
use serde_json::{Value, json};

use super::{Notes, PROVIDER, run_all, show_all};
use crate::customer::Access;
use crate::shaping::{self, Scope};
use crate::spool::edit_config;
use crate::{items, string, user, words};

/// The commands whose output must be the same when this tree opens the spool.
const SHOWN: [&str; 14] = [
    "tenant show shop",
    "user list",
    "apikey list --tenant shop",
    "webhook list",
    "suppress list --tenant shop",
    "show pauses",
    "show jobs --by-tenant",
    "show shaping --history",
    "list --tenant shop",
    "list --user ann",
    "list --queue ranked.test/*",
    "list --queue sender.shaped.test/*",
    "history --tenant shop",
    "history --user ann",
];

/// The additions to the shared configuration.
pub(super) fn config() -> String {
    format!(
        "{}{}webhook-allow-network 127.0.0.1\nhttp-access 127.0.0.1 monitor\n\
         http-redirect-to-https no\n<smtp-user former>\n password {}\n</smtp-user>\n\
         <domain ranked.test>\n max-smtp-out 1\n</domain>\n",
        user::CONFIG,
        shaping::CONFIG,
        user::PASSWORD
    )
}

pub(super) async fn shop(node: &Access<'_>) -> Result<Notes> {
    let mut notes = create_objects(node).await?;
    queue_mail(node, &mut notes).await?;
    delay_mail(node, &notes.tokens["send"]).await?;
    shape(node).await?;
    // A later test does not own the receiver's port, so no queue may connect when the spool opens.
    for domain in ["*.shaped.test", "job.test", "user.test"] {
        node.mtactl(&["pause", "queue", &format!("{domain}/*")]).await?;
    }
    eventually("the last pause in the history", async || {
        let history = node.mtactl(&words("--json history --user ann")).await.ok()?;
        history.contains("queue user.test/* was paused").then_some(())
    })
    .await?;
    notes.shown = show_all(node, &SHOWN).await?;
    Ok(notes)
}

async fn create_objects(node: &Access<'_>) -> Result<Notes> {
    let tenant = "tenant create shop --sender-domains shop.test --bounce-domains bounces.shop.test \
                  --protect-learned-entries yes --max-suppressions 100 --dsn-for-suppressed no";
    node.mtactl(&words(tenant)).await?;
    user::create(node, "ann", "shop").await?;
    run_all(node, &["user update ann --transactional yes", "user revoke former"]).await?;
    let mut notes = Notes::default();
    for scope in ["send", "read", "webhooks"] {
        let line = format!("apikey create shop-{scope} --tenant shop --scope {scope}");
        let key = node.json(&words(&line)).await?;
        notes.tokens.insert(scope.to_owned(), string(&key, "token")?.to_owned());
    }
    // The webhook is disabled, because a later test does not own the port in its URL.
    let line = "webhook create events --tenant shop --url http://127.0.0.1:9/in --disable";
    notes.webhook_secret = string(&node.json(&words(line)).await?, "secret")?.to_owned();

    let path = node.files.join("import.csv");
    std::fs::write(&path, "imported@inbox.test\nboth@inbox.test\n")?;
    node.mtactl(&words("suppress add both@inbox.test --tenant shop")).await?;
    let import = ["suppress", "import", &path.display().to_string(), "--tenant", "shop"];
    notes.import_id = string(&node.json(&import).await?, "import")?.to_owned();
    Ok(notes)
}

/// A request of the transmissions API.
fn request(recipients: &Value, job: &str, is_transactional: bool) -> Value {
    json!({
        "campaign_id": job,
        "metadata": {"order": 7},
        "options": {"transactional": is_transactional},
        "recipients": recipients,
        "content": {"from": user::SENDER, "subject": "offer", "text": "hello"},
    })
}

/// Queues mail behind a tenant's paused job, a paused user and a paused queue.
async fn queue_mail(node: &Access<'_>, notes: &mut Notes) -> Result<()> {
    let pauses = [
        "pause job autumn --tenant shop --reason typo",
        "pause user ann --reason stolen",
        "pause queue ranked.test/*",
    ];
    run_all(node, &pauses).await?;
    let token = &notes.tokens["send"];
    let recipients = json!([
        {"address": "first@job.test", "metadata": {"seat": 1}, "tags": ["red", "new"]},
        {"address": "second@job.test", "metadata": {"seat": 2}, "tags": ["blue"]},
    ]);
    let response = node.post(token, &request(&recipients, "autumn", true), 200).await?;
    notes.transmission_id = string(&response["results"], "id")?.to_owned();
    let header = "X-MSYS-API: {\"metadata\": {\"by\": \"smtp\"}, \"tags\": [\"green\"]}\n";
    user::submit(node.node.listeners[0], "ann", "reader@user.test", header).await?;

    // The order of submission is the opposite of the order in which this mail must be sent.
    for (to, is_transactional) in [("bulk@ranked.test", false), ("reset@ranked.test", true)] {
        node.post(token, &request(&json!([{"address": to}]), "ranked", is_transactional), 200)
            .await?;
    }
    node.node.submit("operator@ranked.test", "").await?;
    node.mtactl(&words("set priority 60 --rcpt operator@ranked.test")).await.map(drop)
}

/// Delivers a message after a pause and a hold, and waits until the history has both delays.
async fn delay_mail(node: &Access<'_>, token: &str) -> Result<()> {
    node.mtactl(&words("pause queue late.test/* --reason maintenance")).await?;
    node.post(token, &request(&json!([{"address": "bob@late.test"}]), "late", false), 200).await?;
    let wait_for = async |cause: &str, has_ended: bool| {
        let is_wanted = |it: &Value| it["cause"] == cause && (it["until"] != "") == has_ended;
        let found = eventually(cause, async || {
            let found = node.json(&words("history --rcpt bob@late.test")).await.ok()?;
            items(&found["recipient"][0]["delay"]).any(is_wanted).then_some(())
        });
        found.await.context("a delay is missing")
    };
    node.mtactl(&words("list --rcpt bob@late.test --hold")).await?;
    wait_for("held", false).await?;
    run_all(node, &["resume queue late.test/*", "list --rcpt bob@late.test --release"]).await?;
    node.node.row("d", "bob@late.test").await?;
    wait_for("held", true).await?;
    wait_for("paused", true).await
}

/// Creates a controller of each scope, and postpones a backlog for many hours.
async fn shape(node: &Access<'_>) -> Result<()> {
    shaping::learn(node, "address.shaped.test", Scope::Address).await?;
    shaping::learn(node, PROVIDER, Scope::Sender).await?;
    // Mail is postponed for at most 60 intervals.
    edit_config(node, "adaptive-interval 2s", "adaptive-interval 1h").await?;
    shaping::postpone(node, PROVIDER).await
}
