//! Tests that `mtactl` says when a name matches nothing, and suggests the nearest one.

use anyhow::{Result, ensure};
use convoy_tests::node::{Node, eventually, program};
use tempfile::TempDir;
use tokio::process::Command;

const CONFIG: &str = "smtp-listener 127.0.0.1:0\nhold-refusal-waves yes\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
    default-virtual-mta news\n</source>\n\
    <virtual-mta news>\n</virtual-mta>\n<virtual-mta billing>\n</virtual-mta>\n\
    <smtp-user app>\n password secret\n</smtp-user>\n\
    <domain *>\n type discard\n</domain>\n";

/// The exit code of a command, and what it has written to standard error.
async fn run(node: &Node, line: &str) -> Result<(Option<i32>, String)> {
    let mut command = Command::new(program("mtactl"));
    command.arg("--socket").arg(node.directory.join("mtad.sock")).args(line.split(' '));
    let output = command.output().await?;
    Ok((output.status.code(), String::from_utf8(output.stderr)?))
}

#[tokio::test]
async fn a_name_that_matches_nothing_is_reported_with_a_suggestion() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    for line in ["pause queue shop.example/*", "tenant create acme", "apikey create portal"] {
        node.mtactl(&line.split(' ').collect::<Vec<_>>()).await?;
    }
    node.submit("bob@shop.example", "x-job: spring\n").await?;
    let queues = "did you mean 'shop.example/*'?";
    for (line, code, end) in [
        ("show queues shpo.example/*", 0, queues),
        ("show queues shop.example", 0, queues),
        ("pause queue shap.example/*", 0, "to undo it: mtactl resume queue 'shap.example/*'"),
        ("why shop.example/out1", 0, "did you mean shop.example/news?"),
        ("resume queue shopp.example/*", 0, queues),
        ("schedule */nwes", 1, "did you mean `news`?"),
        ("show domains --vmta new", 0, "did you mean news?"),
        ("why shpo.example", 0, "did you mean shop.example?"),
        ("why bob@shpo.example", 0, "did you mean bob@shop.example?"),
        ("suppress remove --provider shop", 0, "did you mean shop.example?"),
        ("show deferrals shop", 0, "did you mean shop.example?"),
        ("set shaping shop --smtp-out 1", 1, "did you mean shop.example?"),
        ("wave confirm shop", 0, "did you mean shop.example?"),
        ("wave hold shop --reply unknown", 0, "did you mean shop.example?"),
        ("why sprnig", 0, "did you mean spring?"),
        ("list --jobid sprng", 0, "no job with queued mail matches sprng; did you mean spring?"),
        ("delete --jobid winter", 0, "no job with queued mail matches winter"),
        ("delete --user ap --dry-run", 1, "did you mean app?"),
        ("history --tenant acne", 0, "did you mean acme?"),
        ("tenant suspend acm", 1, "there is no tenant \"acm\"; did you mean acme?"),
        ("tenant suspend globex", 1, "there is no tenant \"globex\""),
        ("user revoke apq", 1, "did you mean app?"),
        ("apikey show protal", 1, "did you mean portal?"),
        ("reroute --jobid spring --to biling", 1, "did you mean `billing`?"),
    ] {
        let (exit, said) = run(&node, line).await?;
        ensure!(exit == Some(code) && said.trim_end().ends_with(end), "{line}: {exit:?} {said}");
    }
    for line in [
        "show queues shop.example/* --failing",
        "list --jobid SPRING --user app --tenant acme",
        "why other.example",
        "--json list --jobid sprng",
        "pause job spring",
        "resume job spring",
        "delete --jobid spring",
    ] {
        let (exit, said) = run(&node, line).await?;
        let about_names = said.split("Still queued:").next();
        assert_eq!((exit, about_names), (Some(0), Some("")), "{line}");
    }
    node.stop().await
}

#[tokio::test]
async fn the_pause_of_a_bare_domain_stops_all_its_virtual_mtas() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    node.submit("bob@shop.example", "").await?;
    eventually("the delivery", async || {
        let is_counted = node.mtactl(&["show", "rates"]).await.ok()?.contains("shop.example");
        is_counted.then_some(())
    })
    .await?;
    let (exit, said) = run(&node, "pause queue shop.example").await?;
    ensure!(exit == Some(0) && !said.contains("did you mean"), "{said}");
    node.submit("bob@shop.example", "").await?;
    let why = node.mtactl(&["why", "shop.example/news"]).await?;
    ensure!(why.contains("mtactl resume queue 'shop.example/*'"), "{why}");
    node.stop().await
}
