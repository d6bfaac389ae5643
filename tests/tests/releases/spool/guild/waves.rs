//! Two active waves of refusals with their held mail: an operator's hold, and a recognised wave.

use anyhow::Result;
use convoy_tests::node::eventually;

use super::Guild;
use crate::{items, words};

/// The provider of each wave, with the beginning of the recipients that the sink refuses.
const WAVES: [(&str, &str); 2] = [("held.wave.test", "gone"), ("recognised.wave.test", "odd")];
/// The number of refusals in unknown words after which a wave begins.
const REFUSALS: usize = 20;

/// Sends a message that each wave must hold, to recipients with this suffix.
async fn send_held(guild: &Guild<'_>, suffix: &str) -> Result<()> {
    for (provider, local_part) in WAVES {
        let to = format!("{local_part}-{suffix}@{provider}");
        guild.send(&to, "wave").await?;
        guild.wait_for_event(&to, "deferred").await?;
    }
    Ok(())
}

pub(super) async fn write(guild: &Guild<'_>) -> Result<()> {
    guild.run(&["wave hold held.wave.test --reply such --tenant guild"]).await?;
    for n in 0..REFUSALS {
        guild.send(&format!("odd{n}@recognised.wave.test"), "wave").await?;
    }
    eventually("the withdrawal of the wave's suppressions", async || {
        let shown = guild.node.json(&words("wave list")).await.ok()?;
        items(&shown["wave"])
            .any(|it| it["isHold"] == false && it["withdrawn"].is_u64())
            .then_some(())
    })
    .await?;
    send_held(guild, "old").await?;
    // A later test does not own the receiver's port, so the queues may not connect when it opens.
    guild.run(&["pause queue *.wave.test/*"]).await
}

/// Checks that each wave holds new mail, and that its mail bounces once it is confirmed.
pub(super) async fn check(guild: &Guild<'_>) -> Result<()> {
    guild.run(&["resume queue *.wave.test/*"]).await?;
    send_held(guild, "new").await?;
    for (provider, local_part) in WAVES {
        let [old, new] = ["old", "new"].map(|suffix| format!("{local_part}-{suffix}@{provider}"));
        guild.wait_for_event(&old, "deferred").await?;
        guild.run(&[&format!("wave confirm {provider}")]).await?;
        guild.wait_for_event(&old, "bounced").await?;
        guild.wait_for_event(&new, "bounced").await?;
    }
    Ok(())
}
