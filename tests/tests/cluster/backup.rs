//! Tests of `mtactl backup` and `restore`, and of pushing the output of `config show` again.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::try_run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;

const MAIN: &str = "include conf.d/*.conf\n<smtp-user a>\n password s3cret\n</smtp-user>\n\
                    <address-list known>\n address-file lists/known\n</address-list>\n";
const MTAS: &str = "<source 0/0>\n always-allow-relaying yes\n default-virtual-mta warm\n</source>\n\
                    <virtual-mta warm>\n smtp-source-host 127.0.0.7 warm.example\n\
                    cold-virtual-mta cold\n\
                    <domain *>\n max-cold-virtual-mta-msg 3/d,9/d\n</domain>\n\
                    </virtual-mta>\n<virtual-mta cold>\n</virtual-mta>\n";

/// Writes a configuration that consists of several files, and returns the path of the main one.
fn configuration(directory: &Path, more: &str) -> Result<String> {
    let files = [
        ("cluster.conf", MAIN),
        ("conf.d/mtas.conf", MTAS),
        ("conf.d/more.conf", more),
        ("lists/known", "ann@example.com\n"),
    ];
    for (name, text) in files {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().context("no directory")?)?;
        std::fs::write(path, text)?;
    }
    Ok(directory.join("cluster.conf").display().to_string())
}

fn failure(result: Result<String>) -> Result<String> {
    match result {
        Ok(printed) => bail!("the command did not fail: {printed}"),
        Err(error) => Ok(error.to_string()),
    }
}

/// A node's view of the state that a backup covers.
async fn state(cluster: &Cluster, node: u8) -> Result<Vec<Value>> {
    let mut shown = Vec::new();
    for command in
        ["config history", "config show --secrets", "show warmup", "show disabled sources"]
    {
        shown.push(cluster.json(node, &command.split(' ').collect::<Vec<_>>()).await?);
    }
    Ok(shown)
}

/// Kills the first of two nodes. A backup then needs `--local`, and has all that was `saved` before.
async fn back_up_without_a_quorum(mut cluster: Cluster, file: &str, saved: &Value) -> Result<()> {
    let (other, refused_file) = (format!("{file}.local"), format!("{file}.refused"));
    let local_backup = ["--local", "backup", &other];
    // The delivery may have been counted only after the first backup, which adds report data.
    let has_outcomes = |local: &Value| local["outcomes"].as_u64() >= saved["outcomes"].as_u64();
    // The first backup has committed the report data, which a follower learns with a heartbeat.
    eventually("the report data on the second node", async || {
        has_outcomes(&cluster.json(1, &local_backup).await.ok()?["saved"]).then_some(())
    })
    .await?;
    cluster.kill(0).await?;
    let refused = failure(cluster.mtactl(1, &["backup", &refused_file]).await)?;
    ensure!(refused.contains("--local") && !Path::new(&refused_file).exists(), "{refused}");
    let mut local = cluster.json(1, &local_backup).await?["saved"].take();
    ensure!(has_outcomes(&local), "{local}");
    local["outcomes"] = saved["outcomes"].clone();
    assert_eq!(&local, saved);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored_into_a_new_cluster() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let bootstrap = async |name: &str, nodes| {
        let partitions = "queue-partitions 2\n".to_owned();
        Cluster::bootstrap(ClusterSpec::steady(nodes, &directory.path().join(name), partitions))
            .await
    };
    let file = directory.path().join("convoy.backup").display().to_string();
    let old = bootstrap("old", 2).await?;
    let route = format!("<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n", sink.address.port());
    for more in ["", &route] {
        old.mtactl(0, &["config", "push", &configuration(directory.path(), more)?]).await?;
    }
    old.submit_to(0, "first@free.example").await?;
    sink.wait_for(1).await;
    for command in [
        "pause queue paused.example/*",
        "pause job spring",
        "set queue --mode=backoff slow.example/warm",
        "disable source 127.0.0.7 picky.example/warm",
        "cluster operator anna --role admin",
    ] {
        old.mtactl(0, &command.split(' ').collect::<Vec<_>>()).await?;
    }
    let saved = old.json(1, &["backup", &file]).await?["saved"].take();
    ensure!(std::fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600);
    let before = state(&old, 1).await?;
    back_up_without_a_quorum(old, &file, &saved).await?;

    let new = bootstrap("new", 3).await?;
    let restored = new.json(2, &["restore", &file]).await?;
    let kinds = [("configurations", 2), ("pausedQueues", 1), ("pausedJobs", 1), ("warmUps", 1)];
    for (kind, count) in kinds.into_iter().chain([("backoffAndSources", 2)]) {
        ensure!(saved[kind] == count && restored["restored"][kind] == count, "{kind}: {restored}");
    }
    assert_eq!(restored["operatorToRenew"][0], "anna (admin)");
    assert_eq!(state(&new, 2).await?, before);
    new.submit_to(0, "held@paused.example").await?;
    new.submit_to(0, "second@free.example").await?;
    sink.wait_for(2).await;
    eventually("one queued recipient", async || (new.queued().await.ok()? == 1).then_some(()))
        .await?;
    let queues = new.mtactl(0, &["show", "queues", "paused.example/*"]).await?;
    ensure!(queues.contains("paused.example") && sink.messages().len() == 2, "{queues}");
    let again = new.mtactl(1, &["restore", &file]).await?;
    ensure!(again.contains("Nothing was changed"), "{again}");

    let pem = directory.path().join("bob.pem").display().to_string();
    std::fs::write(
        &pem,
        new.mtactl(0, &["cluster", "operator", "bob", "--role", "operator"]).await?,
    )?;
    let (mtactl, address) =
        (program("mtactl").display().to_string(), new.member(0).peer.to_string());
    for command in ["backup", "restore"] {
        let arguments = ["--node", &address, "--credentials", &pem, command, &file];
        let (done, printed) = try_run(&mtactl, &arguments).await?;
        ensure!(!done && printed.contains("admin"), "{printed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_file_or_a_configuration_with_errors_changes_nothing() -> Result<()> {
    let (first, second) = (TempDir::new()?, TempDir::new()?);
    let at = |name: &str| first.path().join(name).display().to_string();
    let old = Node::start(first.path(), "smtp-listener 127.0.0.1:0\n").await?;
    std::fs::write(at("template"), "Your message was not delivered.\n")?;
    let more = format!("dsn-failed-body-template-from {}\n", at("template"));
    old.mtactl(&["config", "push", &configuration(first.path(), &more)?]).await?;
    old.mtactl(&["pause", "job", "spring"]).await?;
    old.mtactl(&["backup", &at("good")]).await?;
    let refused = failure(old.mtactl(&["backup", &at("conf.d")]).await)?;
    ensure!(refused.contains("regular file"), "{refused}");
    old.stop().await?;

    let good = std::fs::read(at("good"))?;
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    std::fs::write(at("flipped"), flipped)?;
    std::fs::write(at("short"), &good[..good.len() - 9])?;
    std::fs::remove_file(at("template"))?;
    let new = Node::start(second.path(), "smtp-listener 127.0.0.1:0\n").await?;
    for (name, expected) in [
        ("flipped", "damaged"),
        ("short", "truncated"),
        ("cluster.conf", "not a Convoy backup"),
        ("absent", "No such file"),
        ("good", "Nothing was changed: the configuration has errors"),
    ] {
        let refused = failure(new.mtactl(&["restore", &at(name)]).await)?;
        ensure!(refused.contains(expected), "{name}: {refused}");
    }
    let saved = new.json(&["backup", &at("after")]).await?["saved"].take();
    ensure!(saved["pausedJobs"] == 0 && saved["configurations"] == 0, "{saved}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shown_configuration_can_be_pushed_from_another_directory() -> Result<()> {
    let (directory, elsewhere) = (TempDir::new()?, TempDir::new()?);
    let node = Node::start(directory.path(), "smtp-listener 127.0.0.1:0\n").await?;
    let limit = "<domain *>\n max-smtp-out 7\n</domain>\n";
    node.mtactl(&["config", "push", &configuration(directory.path(), limit)?]).await?;
    let shown = node.mtactl(&["config", "show", "--secrets"]).await?;
    ensure!(shown.contains("s3cret") && shown.contains("ann@example.com"), "{shown}");
    ensure!(!node.mtactl(&["config", "show"]).await?.contains("s3cret"));
    let file = elsewhere.path().join("cluster.conf").display().to_string();
    std::fs::write(&file, &shown)?;
    node.mtactl(&["config", "push", &file]).await?;
    let settings = node.mtactl(&["show", "settings", "x.example"]).await?;
    let is_limit = |line: &str| line.split_whitespace().take(2).eq(["max-smtp-out", "7"]);
    ensure!(settings.lines().any(is_limit), "{settings}");
    let expected = shown.replace("Based on version 1", "Based on version 2");
    assert_eq!(node.mtactl(&["config", "show", "--secrets"]).await?, expected);
    Ok(())
}
