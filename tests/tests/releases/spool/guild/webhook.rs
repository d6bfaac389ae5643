//! A webhook that has skipped one event, and has posted a `pause` event whose pause still lasts.

use anyhow::Result;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::eventually;
use serde_json::Value;

use super::Guild;
use crate::words;

/// The recipient of the skipped event.
const SKIPPED: &str = "skipped@hook.test";

/// Waits until the webhook has posted and skipped these numbers of events, and no other waits.
async fn wait_for_status(guild: &Guild<'_>, posted: u32, skipped: u32) -> Result<()> {
    let mut last = Value::Null;
    let waited = eventually("the status of the webhook", async || {
        last = guild.node.json(&words("webhook show app --tenant guild")).await.ok()?;
        let is_idle = last["waiting"] == 0;
        (is_idle && last["posted"] == posted && last["skipped"] == skipped).then_some(())
    });
    waited.await.map_err(|error| error.context(last))
}

/// Pauses a job, and waits until the endpoint has accepted a `pause` event.
async fn pause(guild: &Guild<'_>, endpoint: &Endpoint, job: &str) -> Result<()> {
    guild.run(&[&format!("pause job {job} --tenant guild")]).await?;
    let posted = async || endpoint.events(200).iter().find(|it| it["type"] == "pause").map(drop);
    eventually("the pause event", posted).await
}

pub(super) async fn write(guild: &Guild<'_>) -> Result<()> {
    let endpoint = Endpoint::start(200).await?;
    endpoint.refuse(SKIPPED);
    let options = format!("--tenant guild --events delivery,pause --url {}", endpoint.url());
    guild.run(&[&format!("webhook create app {options}")]).await?;
    pause(guild, &endpoint, "draft").await?;
    guild.send(SKIPPED, "hook").await?;
    eventually("the refusal", async || endpoint.events(422).pop()).await?;
    guild.send("posted@hook.test", "hook").await?;
    wait_for_status(guild, 2, 1).await?;
    // The webhook is disabled, because a later test does not own the port in its URL.
    guild.run(&["webhook update app --tenant guild --disable"]).await
}

/// Checks that the webhook posts the skipped event, and repeats neither of the accepted ones.
pub(super) async fn check(guild: &Guild<'_>) -> Result<()> {
    let endpoint = Endpoint::start(200).await?;
    let update = format!("webhook update app --tenant guild --enable --url {}", endpoint.url());
    guild.run(&[&update, "webhook retry app --tenant guild"]).await?;
    wait_for_status(guild, 3, 0).await?;
    pause(guild, &endpoint, "sequel").await?;
    let events = endpoint.events(200);
    assert!(events.len() == 2 && events[0]["recipient"] == SKIPPED, "{events:?}");
    assert!(events[1]["pause"].to_string().contains("sequel"), "{events:?}");
    Ok(())
}
