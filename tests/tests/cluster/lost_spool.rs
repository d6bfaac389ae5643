//! Tests of members that start without their spool: they refuse, and the printed commands work.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns;
use convoy_tests::node::{EarlyExit, Launch, Node, eventually, program};
use convoy_tests::programs::{free_port, try_run};
use tempfile::TempDir;

const SHARED: &str = "queue-partitions 2\n<source 0/0>\n always-allow-relaying yes\n</source>\n\
                      <acct-file acct.csv>\n records d, b\n</acct-file>\n\
                      <domain *>\n type discard\n</domain>\n";

fn names(directory: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.flatten();
    Ok(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Waits until a node's only marker contains `text`.
async fn marker(directory: &Path, text: &str) -> Result<PathBuf> {
    eventually("the marker", async || {
        let mut names = names(directory).ok()?;
        names.retain(|name| name.starts_with(".mtad-member-"));
        let [name] = &names[..] else { return None };
        let path = directory.join(name);
        fs::read_to_string(&path).ok()?.contains(text).then_some(path)
    })
    .await
}

/// Starts a node that must refuse to run, and returns its message.
async fn refusal(directory: &Path, arguments: &[&str]) -> Result<String> {
    let error = Node::restart_with(directory, arguments).await.err().context("the node started")?;
    let EarlyExit { status, stderr } = error.downcast()?;
    ensure!(status.code() == Some(1) && stderr.contains("has lost its queue"), "{stderr}");
    Ok(stderr)
}

/// Runs the printed command that contains `option`, from another working directory.
async fn run_printed(directory: &Path, said: &str, option: &str, token: &str) -> Result<Node> {
    let command = said.lines().find(|line| line.starts_with("  ") && line.contains(option));
    let command = command.with_context(|| format!("no {option} in {said}"))?;
    let command = command.replace("TOKEN", token.trim());
    // With `exec`, signals reach the node. The shell ignores the arguments that the harness adds.
    let (first, last) = command.rsplit_once(" && ").context("the command has one step")?;
    let script = format!("{first} && exec {last}");
    let command_prefix = ["env", "--chdir=/", "sh", "-c", &script].map(String::from).into();
    let directory = directory.to_owned();
    Node::launch(&Launch { directory, command_prefix, ..Launch::default() }).await
}

/// Checks that a node applies the cluster's suppression list, and delivers other mail.
async fn is_in_the_cluster(node: &Node, recipient: &str) -> Result<()> {
    // A node waits only a few seconds at its start to catch up with the meta group.
    eventually("the suppression entry", async || {
        node.mtactl(&["suppress", "list"]).await.ok()?.find("gone@example.net")
    })
    .await?;
    eventually("mail to be accepted", async || node.submit(recipient, "").await.ok()).await?;
    node.row("d", recipient).await.map(drop)
}

/// Three nodes with a suppression entry. Each has recorded all members.
async fn three_nodes(place: &TempDir) -> Result<Cluster> {
    let cluster = Cluster::bootstrap(ClusterSpec::new(3, place.path(), SHARED.to_owned())).await?;
    cluster.mtactl(0, &["suppress", "add", "gone@example.net"]).await?;
    for number in 0..2 {
        marker(&cluster.member(number).directory, &cluster.member(2).peer.to_string()).await?;
    }
    Ok(cluster)
}

/// Issues a join token, once a killed leader of the meta group has been replaced.
async fn token(cluster: &Cluster, node: u8) -> Result<String> {
    cluster.wait_leader("meta").await?;
    cluster.mtactl(node, &["cluster", "token"]).await
}

/// A cluster of one node.
async fn sole_member(directory: &Path, more: &str) -> Result<Node> {
    let port = free_port()?;
    let own = format!("smtp-listener 127.0.0.1:0\ncluster-listener 127.0.0.1:{port}\n");
    let node = Node::start(directory, &format!("{own}{SHARED}{more}")).await?;
    node.mtactl(&["cluster", "init"]).await?;
    Ok(node)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_waits_for_its_volume_or_rejoins_with_the_printed_command() -> Result<()> {
    let place = TempDir::new()?;
    let mut cluster = three_nodes(&place).await?;
    let home = cluster.member(0).directory.clone();
    let (spool, volume) = (home.join("spool"), home.join("volume"));
    cluster.kill(0).await?;

    // A missing directory, an empty mount point and a new file system all stay as they are, even
    // with a token that is no longer valid.
    fs::rename(&spool, &volume)?;
    let token = token(&cluster, 1).await?;
    let stale = ["--join", &cluster.member(0).smtp.to_string(), "--token", token.trim()];
    let said = refusal(&home, &stale).await?;
    ensure!(said.contains("did not join") && !spool.exists(), "{said}");
    fs::create_dir(&spool)?;
    refusal(&home, &[]).await?;
    fs::create_dir(spool.join("lost+found"))?;
    let said = refusal(&home, &[]).await?;
    ensure!(said.contains("n1 of cluster") && names(&spool)? == ["lost+found"], "{said}");

    fs::remove_dir_all(&spool)?;
    fs::rename(&volume, &spool)?;
    cluster.restart(0).await?;
    is_in_the_cluster(cluster.node(0)?, "mounted@example.net").await?;

    cluster.kill(0).await?;
    fs::remove_dir_all(&spool)?;
    let node = run_printed(&home, &refusal(&home, &[]).await?, "--join", &token).await?;
    is_in_the_cluster(&node, "rejoined@example.net").await?;
    marker(&home, "\"node\": 4").await?;
    eventually("the cluster to drop n1", async || {
        let status = node.mtactl(&["cluster", "status"]).await.ok()?;
        status.contains("Can lose: any one of n2 n3 n4").then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joined_node_rejoins_after_losing_its_identity_files() -> Result<()> {
    let place = TempDir::new()?;
    let mut cluster = three_nodes(&place).await?;
    let home = cluster.member(1).directory.clone();
    is_in_the_cluster(cluster.node(1)?, "before@example.net").await?;

    // Like a member of an earlier release, the node has no marker until it starts.
    cluster.kill(1).await?;
    fs::remove_file(marker(&home, "\"node\": 2").await?)?;
    cluster.restart(1).await?;
    marker(&home, &cluster.member(2).peer.to_string()).await?;

    cluster.kill(1).await?;
    fs::remove_dir_all(home.join("spool/cluster"))?;
    let said = refusal(&home, &[]).await?;
    let token = token(&cluster, 0).await?;
    let node = run_printed(&home, &said, "--join", &token).await?;
    is_in_the_cluster(&node, "after@example.net").await?;
    node.row("d", "before@example.net").await?;
    ensure!(cluster.damage_reports(1).is_empty(), "{}", node.log());
    ensure!(home.join("spool/store.n2/CURRENT").exists(), "the old store is not kept");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_members_reveal_a_node_that_has_lost_its_marker_too() -> Result<()> {
    let place = TempDir::new()?;
    let mut cluster = three_nodes(&place).await?;
    let home = cluster.member(0).directory.clone();
    cluster.kill(0).await?;
    cluster.wipe_spool(0)?;
    fs::remove_file(marker(&home, "").await?)?;
    let said = refusal(&home, &[]).await?;
    ensure!(said.contains("trying to reach n1") && !home.join("spool").exists(), "{said}");
    let again = refusal(&home, &[]).await?;
    ensure!(again.contains("records a membership"), "{again}");

    // The operator's decision outweighs the members' calls.
    let alone = run_printed(&home, &said, "--forget-cluster", "").await?;
    alone.submit("alone@example.net", "").await?;
    alone.kill().await?;

    cluster.wipe_spool(0)?;
    let (config, member) = (home.join("config"), cluster.member(1).peer.to_string());
    let token = token(&cluster, 1).await?;
    let (config, mtad) = (config.to_string_lossy(), program("mtad"));
    let arguments =
        ["--config", &config, "--join", &member, "--token", token.trim(), "--join-only"];
    let (has_joined, said) = try_run(&mtad.to_string_lossy(), &arguments).await?;
    ensure!(has_joined && said.contains("as n4"), "{said}");
    is_in_the_cluster(&Node::restart(&home).await?, "joined@example.net").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_binds_only_its_node_until_the_cluster_is_forgotten() -> Result<()> {
    let (place, other) = (TempDir::new()?, TempDir::new()?);
    let (home, spool) = (place.path(), place.path().join("spool"));
    let node = sole_member(home, "").await?;
    let path = marker(home, "\"node\": 1").await?;
    node.stop().await?;
    let (config, mtad) = (home.join("config"), program("mtad"));
    let (config, mtad) = (config.to_string_lossy(), mtad.to_string_lossy());
    let (has_forgotten, said) = try_run(&mtad, &["--config", &config, "--forget-cluster"]).await?;
    ensure!(!has_forgotten && said.contains("may contain mail"), "{said}");

    // A new node starts beside a copy of the marker, also after its own spool is emptied.
    fs::copy(&path, other.path().join(path.file_name().context("no name")?))?;
    for _ in 0..2 {
        let own = format!("cluster-listener 127.0.0.1:{}\n{SHARED}", free_port()?);
        Node::start(other.path(), &own).await?.kill().await?;
        fs::remove_dir_all(other.path().join("spool"))?;
    }

    // A node that has its spool repairs a damaged marker. One without refuses, and names the file.
    fs::write(&path, "")?;
    let node = Node::restart(home).await?;
    marker(home, "\"node\": 1").await?;
    node.stop().await?;
    fs::remove_dir_all(&spool)?;
    fs::write(&path, "{")?;
    let said = refusal(home, &[]).await?;
    ensure!(said.contains(&*path.to_string_lossy()) && said.contains("is damaged"), "{said}");
    let (is_valid, checked) = try_run(&mtad, &["--check-config", &config]).await?;
    ensure!(is_valid, "{checked}");

    run_printed(home, &said, "--forget-cluster", "").await?.stop().await?;
    ensure!(!path.exists() && !spool.join("start-alone").exists());
    fs::remove_dir_all(&spool)?;
    Node::restart(home).await?.submit("ann@example.net", "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_write_its_marker_runs_and_warns() -> Result<()> {
    let place = TempDir::new()?;
    let name_server = format!("name-server {}\n", dns::serve([].into()).await?);
    let node = sole_member(place.path(), &name_server).await?;
    let path = marker(place.path(), "\"node\": 1").await?;
    node.stop().await?;
    // Not even root can replace a directory with a file.
    fs::remove_file(&path)?;
    fs::create_dir(&path)?;
    let node = Node::restart(place.path()).await?;
    node.submit("ann@example.net", "").await?;
    let (warning, path) = ("cannot record the cluster membership", path.to_string_lossy());
    let warns =
        |text: &str| text.lines().any(|line| line.contains(warning) && line.contains(&*path));
    eventually("the warning", async || warns(&node.log()).then_some(())).await?;
    let found = node.mtactl(&["--json", "doctor"]).await.unwrap_or_else(|error| error.to_string());
    ensure!(warns(&found), "{found}");
    Ok(())
}
