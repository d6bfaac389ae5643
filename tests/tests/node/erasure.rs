//! Tests of the spellings of tenants and addresses that an erasure accepts.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use tempfile::TempDir;

/// Starts a node that keeps all mail queued, as mail of the tenant `shop`.
async fn start(directory: &TempDir) -> Result<Node> {
    let config = "smtp-listener 127.0.0.1:0\n\
                  <source 127.0.0.1>\n always-allow-relaying yes\n default-tenant shop\n</source>\n\
                  <domain *>\n type discard\n</domain>\n";
    let node = Node::start(directory.path(), config).await?;
    node.mtactl(&["tenant", "create", "shop"]).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    Ok(node)
}

async fn wait_for_history(node: &Node, count: usize) -> Result<()> {
    eventually("the history", async || {
        let found = node.json(&["history", "--tenant", "shop"]).await.ok()?;
        (found["recipient"].as_array()?.len() == count).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_found_in_any_case_and_after_its_deletion_or_is_refused() -> Result<()> {
    let directory = TempDir::new()?;
    let node = start(&directory).await?;
    let erase = async |to, tenant| node.json(&["erase", to, "--tenant", tenant]).await;
    for to in ["ann@a.example", "bob@a.example"] {
        node.submit(to, "").await?;
    }
    wait_for_history(&node, 2).await?;
    for command in [&["erase", "ann@a.example"][..], &["resume", "job", "j"]] {
        let refusal = node.mtactl(&[command, &["--tenant", "shopp"]].concat()).await.err();
        let refusal = refusal.context("a mistyped name was accepted")?.to_string();
        ensure!(refusal.contains("no tenant \"shopp\"; did you mean shop?"), "{refusal}");
    }
    assert_eq!(erase("ann@a.example", "Shop").await?["queuedRecipients"], 1);

    node.mtactl(&["delete", "--tenant", "shop"]).await?;
    node.mtactl(&["tenant", "delete", "shop"]).await?;
    assert_eq!(erase("bob@a.example", "SHOP").await?["historyEvents"], 2);
    assert_eq!(erase("bob@a.example", "shop").await?["historyEvents"], 0);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_normal_form_of_an_address_is_erased() -> Result<()> {
    let directory = TempDir::new()?;
    let node = start(&directory).await?;
    let domains = ["b\u{fc}cher.example", "bu\u{308}cher.example", "xn--bcher-kva.example"];
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    for (name, given, scope) in [
        ("ren", "REN\u{c9}@xn--bcher-kva.example", &[][..]),
        ("zo", "zoe\u{301}@bu\u{308}cher.example", &["--tenant", "shop"]),
    ] {
        let locals = [format!("{name}\u{e9}"), format!("{name}e\u{301}")];
        for to in locals.iter().flat_map(|local| domains.map(|it| format!("{local}@{it}"))) {
            for line in ["MAIL FROM:<a@shop.example> SMTPUTF8", &format!("RCPT TO:<{to}>")] {
                client.send(line).await?;
                client.expect(250).await?;
            }
            for (line, code) in [("DATA", 354), ("Subject: x\r\n\r\nhello\r\n.", 250)] {
                client.send(line).await?;
                client.expect(code).await?;
            }
            node.mtactl(&["suppress", "add", &to, "--tenant", "shop"]).await?;
        }
        let found = node.json(&[&["erase", given], scope].concat()).await?;
        let counts = ["queuedRecipients", "historyEvents", "suppressions"].map(|it| &found[it]);
        assert_eq!(counts, [6, 6, 2], "{given}");
    }
    for command in ["history", "suppress list"] {
        let line: Vec<_> = command.split(' ').chain(["--tenant", "shop"]).collect();
        let shown = node.mtactl(&line).await?;
        ensure!(shown.contains("@erased.invalid") && !shown.contains("cher.example\n"), "{shown}");
    }
    node.stop().await
}
