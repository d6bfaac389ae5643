//! Tests of `mtactl acct replay`, and of the first steps of the guide for leaving PowerMTA.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

const GUIDE: &str = include_str!("../../../docs/how-to/migrate-from-powermta.md");
const PROVIDERS: &str = include_str!("../../../deploy/sample/providers");
const HEADER: &str = "type,orig,rcpt,dsnStatus,dsnDiag,dsnMta,bounceCat,queue\n";
const LIMIT: &str = "550 5.7.1 hourly rate limit exceeded for your IP";

/// A row for `rcpt`, whose sender is a VERP address.
fn row(kind: &str, rcpt: &str, status: &str, reply: &str, category: &str) -> String {
    let (verp, reply) = (rcpt.replace('@', "="), reply.replace('"', "\"\""));
    let (rcpt, verp) = (rcpt.replace('"', "\"\""), verp.replace('"', ""));
    format!(
        "{kind},b-{verp}@b.test,\"{rcpt}\",{status},\"smtp;{reply}\",mx.google.com (192.0.2.1),\
         {category},theirs.rollup/v\n"
    )
}

fn save(directory: &Path, rows: &[String]) -> Result<String> {
    let path = directory.join("pmta.csv");
    std::fs::write(&path, [HEADER, &rows.concat()].concat())?;
    Ok(path.to_string_lossy().into_owned())
}

async fn start(directory: &Path, lines: &str) -> Result<Node> {
    let name_server = dns::serve([].into()).await?;
    Node::start(
        directory,
        &format!("smtp-listener 127.0.0.1:0\nname-server {name_server}\n{lines}"),
    )
    .await
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[tokio::test]
async fn a_replay_counts_each_difference_and_names_no_recipient() -> Result<()> {
    let directory = TempDir::new()?;
    let node = start(directory.path(), &format!("suppress-hard-bounces yes\n{PROVIDERS}")).await?;
    let rcpt = "zelda@quux.test";
    let mut rows = vec![
        row("b", rcpt, "5.1.1", "550 5.1.1 <zelda@quux.test>: no such user", "bad-mailbox"),
        row("b", rcpt, "5.1.1", "550 5.1.1 b-zelda=quux.test rejected as spam", "bad-mailbox"),
        row("b", rcpt, "5.0.0", "550-5.1.1 Zelda: 550 5.1.1 no such user at quux.test", "other"),
        // An expiry, and one of Convoy's own rows, whose reason is not part of the reply.
        row("b", rcpt, "4.4.7", "452 4.2.2 mailbox full", "message-expired"),
        row("t", rcpt, "4.3.0", "550 5.2.2 mailbox full (held during a wave of refusals)", ""),
        row("b", rcpt, "5.7.1", "550 5.7.1 recipient is in suppression list \"a\"", "other"),
        row("rb", rcpt, "5.1.1", "550 5.1.1 no such user", "bad-mailbox"),
        row("d", rcpt, "2.0.0", "250 ok", ""),
    ];
    let limited = |n| format!("{LIMIT}, zelda{n}@quux.test 4X1Yz25kQSz{n}");
    rows.extend((0..3).map(|n| row("b", &format!("zelda{n}@quux.test"), "5.7.1", &limited(n), "")));
    let file = save(directory.path(), &rows)?;

    let found = node.json(&["acct", "replay", &file]).await?;
    let summary = |it: &Value| json!([it["aspect"], it["files"], it["convoy"], it["rows"]]);
    let expected = json!([
        ["outcome", "bounced", "deferred", 3],
        ["outcome", "deferred", "bounced", 1],
        ["suppression", "hard bounce", "not suppressed", 1],
        ["suppression", "no hard bounce", "suppressed", 1],
        ["slowing", "not recorded", "slow-source-address", 3],
        ["category", "bad-mailbox", "spam-related", 1],
        ["category", "other", "bad-mailbox", 1],
    ]);
    assert_eq!(items(&found["difference"]).map(summary).collect::<Value>(), expected);
    assert_eq!(json!([found["judged"], found["unjudged"]]), json!([8, 2]));
    let replies = |at: usize| &found["difference"][at]["reply"];
    assert_eq!(*replies(0), json!([{"rows": 3, "text": format!("{LIMIT}, * *")}]));
    assert_eq!(replies(1)[0]["text"], "550 5.2.2 mailbox full");
    for format in [&[][..], &["--json"], &["--xml"]] {
        let text = node.mtactl(&[format, &["acct", "replay", &file]].concat()).await?;
        let names = ["zelda", "quux"].iter().any(|name| text.to_lowercase().contains(name));
        ensure!(!names && text.contains("rejected as spam") && text.contains("holds"), "{text}");
    }
    let filtered = node.json(&["acct", "replay", "--type", "t", &file]).await?;
    assert_eq!(filtered["judged"], 1);

    // Words that could be a receiver's codes count as ids once there are many of them.
    let rows: Vec<_> =
        (0..99).map(|n| row("t", rcpt, "", &format!("451 zork q{n:04}"), "")).collect();
    let found = node.json(&["acct", "replay", &save(directory.path(), &rows)?]).await?;
    let unknown = &found["unknown"];
    assert_eq!(json!([unknown["rows"], unknown["reply"][0]["text"]]), json!([99, "451 zork *"]));

    std::fs::write(&file, "type,rcpt\nb,zelda@quux.test\n")?;
    let refused = node.mtactl(&["acct", "replay", &file]).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("no column dsnDiag")));
    node.stop().await
}

#[tokio::test]
async fn a_completed_line_matches_its_unknown_replies_and_no_others() -> Result<()> {
    let (directory, second) = (TempDir::new()?, TempDir::new()?);
    let long = format!("554 zork {}", "überlang ".repeat(40));
    let forms = [
        "554 zork (#77) [ID] $x ^a|b {2} c:\\d  \"e\" 'f'? *+ https://z.test/a?b=ID&c=%20",
        "554-5.0.0 zork <RCPT>\t554-5.0.0 two 554 5.0.0 three",
        "451 “zork”\u{a0}– 再见 ID",
        &long,
    ];
    let mut rows = vec![row("b", "a@b.test", "5.0.0", "554 zork: no such user", "")];
    for (n, rcpt) in ["zelda@quux.test", "\"yo rick\"@other.test"].into_iter().enumerate() {
        let fill =
            |form: &str| form.replace("ID", &format!("4X1Yz25kQSz{n}")).replace("RCPT", rcpt);
        rows.extend(forms.map(|form| row("b", rcpt, "", &fill(form), "")));
    }
    let file = save(directory.path(), &rows)?;
    let node = start(directory.path(), "").await?;
    let found = node.json(&["acct", "replay", &file]).await?;
    let text = node.mtactl(&["acct", "replay", &file]).await?;
    node.stop().await?;
    assert_eq!(json!([found["unknown"]["rows"], found["unsuppressed"]]), json!([8, 1]), "{text}");
    let lines: Vec<_> = text.lines().filter(|it| it.trim().starts_with("reply-cause")).collect();
    assert_eq!(lines.len(), forms.len(), "{text}");

    let node = start(second.path(), &lines.join("\n").replace("CAUSE", "policy")).await?;
    let found = node.json(&["acct", "replay", &file]).await?;
    let left = json!([found["unknown"]["rows"], found["unsuppressed"]]);
    assert_eq!(left, json!([0, 1]), "{found}");
    node.stop().await
}

/// The indented code block of the guide that begins with `start`.
fn block(start: &str) -> Result<&'static str> {
    let mut blocks = GUIDE.split("```").skip(1).step_by(2).filter_map(|it| it.strip_prefix('\n'));
    blocks.find(|text| text.trim_start().starts_with(start)).context("no such block")
}

/// A second node stands in for PowerMTA, whose configuration language it reads.
#[tokio::test(flavor = "multi_thread")]
async fn the_trial_of_the_guide_moves_only_the_chosen_recipients() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let route = format!("<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n", sink.address.port());
    let (old, new) = (TempDir::new()?, TempDir::new()?);
    let own = block("smtp-listener")?.split_once('\n').context("one line")?.1;
    let pool = "<virtual-mta news>\n host-name convoy.test\n</virtual-mta>\n";
    let convoy = start(new.path(), &[own, pool, &route].concat()).await?;
    let trial = block("<virtual-mta")?.replace("2525", &convoy.listeners[0].port().to_string());
    let source = "<source 127.0.0.1>\n always-allow-relaying yes\n pattern-list trial\n</source>\n";
    let powermta = start(old.path(), &[&trial, source, &route].concat()).await?;
    for (to, hops) in [("kim@x.test", 2), ("ann@x.test", 1)] {
        powermta.submit(to, "").await?;
        let find = || sink.messages().into_iter().find(|it| it.recipients[0].contains(to));
        let message = eventually(to, async || find()).await?;
        let text = String::from_utf8_lossy(&message.data);
        assert_eq!(text.matches("Received:").count(), hops, "{text}");
    }
    powermta.stop().await?;
    convoy.stop().await
}
