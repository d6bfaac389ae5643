//! Tests of `mtactl suppress`, and of suppression lists in a backup.

use anyhow::{Result, ensure};
use convoy_tests::node::Node;
use tempfile::TempDir;

const CONFIG: &str = "smtp-listener 127.0.0.1:0\n";

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_list_is_exported_and_restored_into_another_node() -> Result<()> {
    let (first, second) = (TempDir::new()?, TempDir::new()?);
    let at = |name: &str| first.path().join(name).display().to_string();
    let old = Node::start(first.path(), CONFIG).await?;
    let rows: String = (0..12_000).map(|n| format!("{n};User{n}@Example.com\r\n")).collect();
    std::fs::write(at("list.csv"), format!("id;E-Mail\r\n1;a@b..example\r\n{rows}2;junk\r\n"))?;
    let imported = old.json(&["suppress", "import", &at("list.csv"), "--reason", "old"]).await?;
    ensure!(imported["changed"] == 12_000 && imported["skipped"] == 2, "{imported}");
    ensure!(imported["skippedLine"][0]["line"] == 2, "{imported}");
    ensure!(imported["skippedLine"][1]["line"] == 12_003, "{imported}");
    old.mtactl(&["suppress", "add", "Ann@Bücher.example", "--expires", "30d"]).await?;
    assert_eq!(old.json(&["suppress", "remove", "user7@example.com"]).await?["removed"], 1);
    let exported = old.mtactl(&["suppress", "export"]).await?;
    assert_eq!(exported.lines().count(), 12_001);
    assert_eq!(old.json(&["backup", &at("backup")]).await?["saved"]["suppressions"], 12_000);
    old.stop().await?;

    let new = Node::start(second.path(), CONFIG).await?;
    assert_eq!(new.json(&["restore", &at("backup")]).await?["restored"]["suppressions"], 12_000);
    ensure!(new.mtactl(&["suppress", "export"]).await? == exported);
    for (address, expected) in [("ann@xn--bcher-kva.example", true), ("user7@example.com", false)] {
        assert_eq!(new.json(&["suppress", "check", address]).await?["suppressed"], expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_says_that_an_edited_shared_file_needs_a_push() -> Result<()> {
    let directory = TempDir::new()?;
    let at = |name: &str| directory.path().join(name).display().to_string();
    let node = Node::start(directory.path(), CONFIG).await?;
    std::fs::write(at("cluster.conf"), "<address-list a>\n address-file gone\n</address-list>\n")?;
    std::fs::write(at("gone"), "ann@example.com\n")?;
    node.mtactl(&["config", "push", &at("cluster.conf")]).await?;
    std::fs::write(at("gone"), "bob@example.com\n")?;
    let said = node.mtactl(&["reload"]).await?;
    ensure!(said.contains("gone is not reloaded") && said.contains("stays at version 1"), "{said}");
    Ok(())
}
