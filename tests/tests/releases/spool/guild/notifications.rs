//! A finding that has been announced, and one that is silenced. Each is about mail whose virtual
//! MTA was removed.
//!
//! The target is a mail address, because the record of an HTTP target depends on its port.

use anyhow::{Result, ensure};
use convoy_tests::node::eventually;
use convoy_tests::sink::Sink;

use crate::customer::Access;
use crate::spool::edit_config;
use crate::spool::shop::run_all;
use crate::{items, words};

/// The line of the shared configuration before which the others are inserted.
const ANCHOR: &str = "hold-refusal-waves yes\n";
const VMTAS: &str =
    "<virtual-mta announced>\n</virtual-mta>\n<virtual-mta silenced>\n</virtual-mta>\n";
const PROMPT: &str = "notify mail ops@notified.test 1s\n";
/// With this delay, a node that opens the fixture sends nothing until it has the new receiver.
const DELAYED: &str = "notify mail ops@notified.test 1d\n";

pub(super) async fn write(node: &Access<'_>) -> Result<()> {
    edit_config(node, ANCHOR, &format!("{VMTAS}{ANCHOR}")).await?;
    let silence = "notify silence MailStranded --subject silenced --for 30d";
    run_all(node, &[silence, "pause queue stranded.test/*"]).await?;
    for vmta in ["announced", "silenced"] {
        node.node.submit("ann@stranded.test", &format!("x-virtual-mta: {vmta}\n")).await?;
    }
    edit_config(node, VMTAS, "").await?;
    run_all(node, &["resume queue stranded.test/*"]).await?;
    eventually("the findings", async || {
        let top = node.json(&words("top")).await.ok()?;
        let stranded = items(&top["allFindings"]).filter(|it| it["name"] == "MailStranded");
        (stranded.count() == 2).then_some(())
    })
    .await?;
    edit_config(node, ANCHOR, &format!("{PROMPT}{ANCHOR}")).await?;
    node.node.row("d", "ops@notified.test").await?;
    edit_config(node, PROMPT, DELAYED).await
}

/// Checks that the announced finding gets its end and no second beginning, and that the other one
/// is announced only after its silence.
pub(super) async fn check(node: &Access<'_>, sink: &Sink) -> Result<()> {
    let is_sent = |text: &str| {
        sink.messages().iter().any(|it| String::from_utf8_lossy(&it.data).contains(text))
    };
    let wait_for = async |text| eventually(text, async || is_sent(text).then_some(())).await;
    let repaired = format!("{PROMPT}<virtual-mta announced>\n</virtual-mta>\n");
    edit_config(node, DELAYED, &repaired).await?;
    wait_for("ENDED MailStranded announced").await?;
    ensure!(!is_sent("MailStranded announced, since"), "the finding was announced again");
    ensure!(!is_sent("MailStranded silenced"), "the silenced finding was announced");
    run_all(node, &["notify unsilence MailStranded --subject silenced"]).await?;
    wait_for("MailStranded silenced, since").await
}
