//! Tests of `mtactl suppress`, and of suppression lists in a backup.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, ensure};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::UdpSocket;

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

/// Runs a shell script in a node's directory, in which `ctl` is `mtactl --json` without a directory
/// for temporary files.
async fn script(directory: &TempDir, text: &str) -> Result<std::process::Output> {
    let text =
        format!("ctl() {{ TMPDIR=missing \"$0\" --socket mtad.sock --json \"$@\"; }}; {text}");
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", &text]).arg(program("mtactl")).current_dir(directory.path());
    Ok(shell.kill_on_drop(true).output().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_passes_through_pipes_without_a_temporary_file() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    node.mtactl(&["suppress", "add", "ann@x.example"]).await?;
    let saved = script(&directory, "ctl backup -").await?;
    ensure!(saved.status.success(), "{saved:?}");
    let report: Value = serde_json::from_slice(&saved.stderr)?;
    assert_eq!(report["data"]["bytes"], saved.stdout.len());
    std::fs::write(directory.path().join("saved"), &saved.stdout)?;
    node.mtactl(&["suppress", "remove", "ann@x.example"]).await?;

    for text in
        ["ctl backup - > /dev/full", "head -c -1 saved | ctl restore -", ": | ctl restore -"]
    {
        assert_eq!(script(&directory, text).await?.status.code(), Some(1), "{text}");
    }
    let restored = script(&directory, "cat saved | ctl restore -").await?;
    let report: Value = serde_json::from_slice(&restored.stdout)?;
    ensure!(report["data"]["restored"]["suppressions"] == 1, "{report}");

    node.stop().await?;
    let failed = script(&directory, "ctl backup -").await?;
    ensure!(failed.status.code() == Some(3) && failed.stdout.is_empty(), "{failed:?}");
    Ok(())
}

/// The local part and source of each entry that `suppress list` shows with these options.
async fn listed(node: &Node, options: &[&str]) -> Result<String> {
    let list = node.json(&[&["suppress", "list"][..], options].concat()).await?;
    let entries = list["entry"].as_array().map_or(&[][..], Vec::as_slice);
    let text = |entry: &Value| format!("{}:{}", entry["address"], entry["source"]);
    let all = Vec::from_iter(entries.iter().map(text)).join(" ");
    Ok(all.replace('"', "").replace("@x.example", ""))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_follows_the_status_column_and_can_be_previewed_and_undone() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    let path = directory.path().join("contacts.csv").display().to_string();
    let rows = "email,status,created\nann@x.example,subscribed\nbob@x.example,subscribed\n\
                eve@x.example,subscribed\njoe@x.example,unsubscribed,2020-01-31\n";
    let import = async |options: &[&str]| {
        node.json(&[&["suppress", "import", path.as_str()][..], options].concat()).await
    };
    let add = async |address: &str, source: &str| {
        let options = ["--source", source, "--allow-transactional"];
        node.mtactl(&[&["suppress", "add", address][..], &options[..]].concat()).await
    };
    add("ann@x.example", "unsubscribe").await?;

    std::fs::write(&path, format!("{rows}zoe@x.example,7\n"))?;
    let refusal = node.mtactl(&["suppress", "import", &path]).await.err().context("imported")?;
    ensure!(format!("{refusal:#}").contains("status=VALUE"), "{refusal:#}");
    std::fs::write(&path, "email,Opt-in\nzoe@x.example,yes\n")?;
    let refusal = node.mtactl(&["suppress", "import", &path]).await.err().context("succeeded")?;
    ensure!(format!("{refusal:#}").contains("add --ignore-status"), "{refusal:#}");
    std::fs::write(&path, rows)?;
    let said = node.mtactl(&["suppress", "import", &path, "--dry-run"]).await?;
    ensure!(said.contains("including transactional mail"), "{said}");
    let preview = import(&["--dry-run"]).await?;
    ensure!(preview["changed"] == 1 && preview["leftOut"] == 3, "{preview}");
    assert_eq!(listed(&node, &[]).await?, "ann:unsubscribe");

    let accident = import(&["--ignore-status"]).await?;
    let id = accident["import"].as_str().context("no id")?;
    ensure!(import(&[]).await?["unchanged"] == 1);
    add("bob@x.example", "manual").await?;
    assert_eq!(listed(&node, &[]).await?, "ann:import bob:manual eve:import joe:import");
    assert_eq!(listed(&node, &["--import", id]).await?, "ann:import eve:import joe:import");
    assert_eq!(listed(&node, &["--source", "unsubscribe"]).await?, "ann:unsubscribe");
    assert_eq!(listed(&node, &["--until", "2021-01-31", "--import", id]).await?, "joe:import");

    for options in [&["--dry-run"][..], &[]] {
        let command = [&["suppress", "remove", "--import", id][..], options].concat();
        assert_eq!(node.json(&command).await?["removed"], 3);
    }
    assert_eq!(listed(&node, &[]).await?, "ann:unsubscribe bob:manual joe:import");
    node.mtactl(&["suppress", "remove", "--since", "1d"]).await?;
    assert_eq!(listed(&node, &[]).await?, "ann:unsubscribe joe:import");
    Ok(())
}

/// Runs `mtactl --json` with the words of a line.
async fn run(node: &Node, line: &str) -> Result<Value> {
    node.json(&Vec::from_iter(line.split(' '))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bounces_of_a_provider_are_removed_from_all_lists() -> Result<()> {
    let hosts =
        [("x.example", "mx.example"), ("y.example", "mx.example"), ("z.example", "z.example")];
    let zone = HashMap::from(hosts.map(|(name, host)| (name, Entry::Mx(vec![(1, host)]))));
    let config = format!(
        "{CONFIG}name-server {}\n<mx-rollup-list>\n mx mx.example big.rollup\n</mx-rollup-list>\n",
        dns::serve(zone).await?
    );
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), &config).await?;
    run(&node, "tenant create acme").await?;
    for entries in [
        "eve@x.example --source complaint --reason 550-5.1.1",
        "ann@x.example eve@x.example zoe@z.example --source bounce --reason 550-5.1.1",
        "bob@y.example --source bounce --reason 550-5.1.1 --tenant acme",
        "joe@x.example --source bounce --reason 550-5.1.10",
    ] {
        run(&node, &format!("suppress add {entries}")).await?;
    }
    for (options, removed) in [
        ("--all-lists --provider big.rollup --until 1h", 0),
        ("--all-lists --domain Y.example --dry-run", 1),
        ("--provider big.rollup --dry-run", 2),
        ("--all-lists --provider x.example --since 1h", 3),
    ] {
        let said = run(&node, &format!("suppress remove --reply 5.1.1 {options}")).await?;
        ensure!(said["removed"] == removed, "{options}: {said}");
    }
    assert_eq!(listed(&node, &[]).await?, "eve:complaint joe:bounce zoe@z.example:bounce");
    assert_eq!(listed(&node, &["--tenant", "acme"]).await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_domain_gets_no_mail_and_survives_an_export_and_a_backup() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let zone =
        ["x.example", "sub.x.example"].map(|name| (name, Entry::Mx(vec![(1, "mx.example")])));
    let mut zone = HashMap::from(zone);
    zone.insert("mx.example", Entry::Address(Ipv4Addr::LOCALHOST));
    let config = format!(
        "{CONFIG}name-server {}\n<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain *>\n default-smtp-port {}\n</domain>\n",
        dns::serve(zone).await?,
        sink.address.port()
    );
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), &config).await?;
    run(&node, "suppress add @X.example").await?;
    let path = directory.path().join("saved").display().to_string();
    for (save, load) in [("suppress export", "suppress import"), ("backup", "restore")] {
        run(&node, &format!("{save} {path}")).await?;
        assert_eq!(run(&node, "suppress remove *@x.example").await?["removed"], 1);
        run(&node, &format!("{load} {path}")).await?;
        let found = run(&node, "suppress check ann@x.example").await?;
        ensure!(found["entry"][0]["address"] == "@x.example", "{load}: {found}");
        std::fs::remove_file(&path)?;
    }
    for (kind, to) in [("b", "ann@x.example"), ("d", "ann@sub.x.example")] {
        node.submit(to, "").await?;
        node.row(kind, to).await?;
    }
    Ok(())
}

/// A name server that denies every name while `is_broken` is set, and otherwise serves `zone`.
async fn unreliable_name_server(
    zone: HashMap<&'static str, Entry>,
    is_broken: Arc<AtomicBool>,
) -> Result<String> {
    let servers = [dns::serve(zone).await?, dns::serve(HashMap::new()).await?];
    let (front, back) =
        (UdpSocket::bind("127.0.0.1:0").await?, UdpSocket::bind("127.0.0.1:0").await?);
    let address = front.local_addr()?;
    tokio::spawn(async move {
        let mut packet = [0; 512];
        while let Ok((size, client)) = front.recv_from(&mut packet).await {
            let server = servers[usize::from(is_broken.load(Ordering::SeqCst))];
            back.send_to(&packet[..size], server).await?;
            let size = back.recv(&mut packet).await?;
            front.send_to(&packet[..size], client).await?;
        }
        anyhow::Ok(())
    });
    Ok(format!("name-server {address}\n"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resolver_that_denies_every_name_defers_mail_and_suppresses_no_one() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let domains = ["a.example", "b.example", "x.example"];
    let mut zone = HashMap::from(domains.map(|name| (name, Entry::Mx(vec![(1, "mx.example")]))));
    zone.insert("mx.example", Entry::Address(Ipv4Addr::LOCALHOST));
    let (is_broken, directory) = (Arc::new(AtomicBool::new(false)), TempDir::new()?);
    let config = format!(
        "{CONFIG}{}suppress-hard-bounces yes\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n\
         <domain *>\n default-smtp-port {}\n retry-after-dns-error 1s\n</domain>\n",
        unreliable_name_server(zone, Arc::clone(&is_broken)).await?,
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    for to in ["ann@a.example", "ann@b.example"] {
        node.submit(to, "").await?;
        node.row("d", to).await?;
    }

    is_broken.store(true, Ordering::SeqCst);
    node.submit("bob@x.example", "").await?;
    node.wait_for_log("mail that depends on its denials is deferred").await?;
    eventually("the reason of the deferral", async || {
        node.mtactl(&["show", "queues"]).await.ok()?.contains("denies names").then_some(())
    })
    .await?;
    is_broken.store(false, Ordering::SeqCst);
    node.row("d", "bob@x.example").await?;

    node.submit("eve@gone.example", "").await?;
    node.row("b", "eve@gone.example").await?;
    let entry = eventually("the learned entry", async || {
        node.json(&["suppress", "list"]).await.ok()?["entry"].get(0).cloned()
    })
    .await?;
    ensure!(entry["expires"].as_str().is_some_and(|time| !time.is_empty()), "{entry}");
    assert_eq!(listed(&node, &[]).await?, "eve@gone.example:bounce");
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
