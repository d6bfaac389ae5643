//! Tests of common mistakes in setting up a cluster, and of the messages that they produce. No
//! mistake may lose mail or cost the cluster its quorum.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, base_config, eventually, program};
use convoy_tests::programs::{free_port, try_run};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const SHARED: &str = "<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
                      <domain *>\n type discard\n</domain>\n";

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The node-local configuration.
fn local_config(directory: &Path, cluster: SocketAddr) -> String {
    format!(
        "{}queue-partitions 2\ncluster-listener {cluster}\nhealth-listener 127.0.0.1:0\n\
         smtp-listener 127.0.0.1:0\n",
        base_config(directory)
    )
}

async fn reply_to_recipient(node: &Node) -> Result<u16> {
    let mut session = match Client::connect(node.listeners[0]).await {
        Ok(session) => session,
        // The client was rejected in the greeting.
        Err(error) if format!("{error:#}").contains("421") => return Ok(421),
        Err(error) => return Err(error),
    };
    session.ehlo().await?;
    session.send("MAIL FROM:<a@b.example>").await?;
    session.expect(250).await?;
    session.send("RCPT TO:<c@d.example>").await?;
    Ok(session.reply().await?.code)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_defers_clients_until_it_is_configured() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path();
    // The source that this listener refers to is defined in the shared configuration.
    let listener = "<smtp-listener 127.0.0.1:0>\n source customers\n</smtp-listener>\n";
    std::fs::write(path.join("config"), local_config(path, local(free_port()?)) + listener)?;
    // The node starts standalone and without relay rules, as a cluster member would after losing
    // its spool.
    let node = Node::restart(path).await?;
    ensure!(
        reply_to_recipient(&node).await? == 421,
        "any reply but 421 would look final to clients"
    );
    let health = node.get_health("/health/ready").await?;
    ensure!(health.contains("503") && health.contains("no configuration yet"), "{health}");
    // The first node of a new cluster is in the same state: it has no shared configuration yet.
    node.mtactl(&["cluster", "init"]).await?;
    node.mtactl(&["reload"]).await?;
    ensure!(reply_to_recipient(&node).await? == 421, "there is still no configuration");
    let customers = "<source customers>\n max-message-size 1M\n</source>\n";
    std::fs::write(path.join("cluster.conf"), format!("{SHARED}{customers}"))?;
    let file = path.join("cluster.conf").display().to_string();
    node.mtactl(&["config", "push", &file]).await?;
    eventually("mail to be accepted", async || {
        (reply_to_recipient(&node).await.ok()? == 250).then_some(())
    })
    .await?;
    node.stop().await
}

/// Starts a node without waiting for it to become ready.
fn spawn_node(directory: &Path, join: &[&str]) -> Result<Child> {
    let errors = std::fs::File::create(directory.join("stderr"))?;
    let child = Command::new(program("mtad"))
        .arg("--config")
        .arg(directory.join("config"))
        .args(join)
        .current_dir(directory)
        .stdout(Stdio::null())
        .stderr(errors)
        .kill_on_drop(true)
        .spawn()?;
    Ok(child)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_the_others_cannot_reach_cannot_join() -> Result<()> {
    let (one, two) = (TempDir::new()?, TempDir::new()?);
    let (first_at, second_at) = (local(free_port()?), local(free_port()?));
    std::fs::write(one.path().join("config"), local_config(one.path(), first_at) + SHARED)?;
    let first = Node::restart(one.path()).await?;
    first.mtactl(&["cluster", "init"]).await?;
    let token = first.mtactl(&["cluster", "token"]).await?;
    let contact = first_at.to_string();
    let join = ["--join", &contact, "--token", token.trim()];

    // A copy of the first node's configuration.
    std::fs::write(two.path().join("config"), local_config(two.path(), first_at))?;
    let refused = Node::restart_with(two.path(), &join).await.err().context("the node joined")?;
    let printed = format!("{refused:#}");
    ensure!(printed.contains(&format!("did not join: cluster-listener {first_at}")), "{printed}");

    // The second node advertises an address that leads to another node. Such an address might start
    // working soon, so the node waits and logs the reason instead of exiting.
    let elsewhere = format!("{}cluster-address {first_at}\n", local_config(two.path(), second_at));
    std::fs::write(two.path().join("config"), elsewhere)?;
    let mut waiting = spawn_node(two.path(), &join)?;
    let expected = format!("n1 cannot reach the new node at {first_at}");
    eventually("the node to report what it is waiting for", async || {
        let printed = std::fs::read_to_string(two.path().join("stderr")).ok()?;
        printed.contains(&expected).then_some(())
    })
    .await?;
    let pid = waiting.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    kill_process(pid.context("the node has exited")?, Signal::TERM)?;
    let ended = tokio::time::timeout(std::time::Duration::from_secs(20), waiting.wait()).await;
    ensure!(ended.context("the node ignored SIGTERM")??.success());

    // Neither attempt used up the token or left a member behind.
    std::fs::write(two.path().join("config"), local_config(two.path(), second_at))?;
    let second = Node::restart_with(two.path(), &join).await?;
    let status = second.mtactl(&["cluster", "status"]).await?;
    ensure!(status.contains("\nn2 ") && !status.contains("\nn3 "), "{status}");
    // Make the second node the leader and kill it. The first node still remembers that leader, but
    // must report that it is not ready, because no node could store its mail.
    eventually("the second node to become leader", async || {
        first.mtactl(&["cluster", "transfer", "p0", "n2"]).await.ok()
    })
    .await?;
    second.kill().await?;
    eventually("the first node to detect the loss of quorum", async || {
        let health = first.get_health("/health/ready").await.ok()?;
        health.contains("no partition has a leader").then_some(())
    })
    .await?;
    // Kill the node: without the second of two voters, it could not transfer leadership in a
    // graceful stop.
    first.kill().await
}

/// A cluster of one with this shared configuration, its address and a join token.
async fn first_member(directory: &Path, shared: &str) -> Result<(Node, String, String)> {
    let address = local(free_port()?);
    std::fs::write(directory.join("config"), local_config(directory, address))?;
    let node = Node::restart(directory).await?;
    node.mtactl(&["cluster", "init"]).await?;
    let file = directory.join("cluster.conf");
    std::fs::write(&file, shared)?;
    node.mtactl(&["config", "push", &file.to_string_lossy()]).await?;
    let token = node.mtactl(&["cluster", "token"]).await?;
    Ok((node, address.to_string(), token.trim().to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_names_all_missing_files_and_a_node_votes_only_after_it_has_run() -> Result<()> {
    let (one, two) = (TempDir::new()?, TempDir::new()?);
    let files = ["first.pem", "second.pem"];
    let mut shared = SHARED.to_owned();
    for (selector, name) in files.iter().enumerate() {
        let file = one.path().join(name).display().to_string();
        let arguments = ["genpkey", "-algorithm", "ed25519", "-out", &file];
        let (is_made, said) = try_run("openssl", &arguments).await?;
        ensure!(is_made, "{said}");
        shared += &format!("domain-key s{selector}, example.com, {name}\n");
    }
    let (first, contact, token) = first_member(one.path(), &shared).await?;
    let join = ["--join", &contact, "--token", &token];
    std::fs::write(two.path().join("config"), local_config(two.path(), local(free_port()?)))?;

    let refused = Node::restart_with(two.path(), &join).await.err().context("the node joined")?;
    let printed = format!("{refused:#}");
    ensure!(printed.contains("The token is still valid"), "{printed}");
    ensure!(files.iter().all(|name| printed.contains(name)), "{printed}");
    let status = first.mtactl(&["cluster", "status"]).await?;
    ensure!(!status.contains("\nn2 "), "{status}");
    for name in files {
        std::fs::copy(one.path().join(name), two.path().join(name))?;
    }

    // The node crashes as soon as its start is all that keeps it from voting.
    let mut second = spawn_node(two.path(), &join)?;
    first.wait_for_log("waiting for n2 to complete its start").await?;
    second.kill().await?;
    first.mtactl(&["tenant", "create", "trial"]).await?;
    first.submit("alone@example.net", "").await?;
    ensure!(!first.log().contains("the voters are now n1 n2"), "{}", first.log());

    let _second = Node::restart(two.path()).await?;
    first.wait_for_log("the voters are now n1 n2").await
}

/// Runs the commands in the first code block of `docs/how-to/cluster.md`, on other loopback addresses.
#[tokio::test(flavor = "multi_thread")]
async fn the_documented_commands_create_a_three_node_cluster() -> Result<()> {
    let directory = TempDir::new()?;
    let page = include_str!("../../../docs/how-to/cluster.md");
    let commands = page.split("```\n").nth(1).context("there are no commands")?;
    let [a, b]: [u8; 2] = rand::random();
    let commands = commands.replace("127.0.0.", &format!("127.{}.{b}.", 1 + a % 254));
    let commands = commands.replace(&format!("127.{}.{b}.0/8", 1 + a % 254), "127.0.0.0/8");
    let programs = program("mtad").parent().context("no directory")?.display().to_string();
    let mut shell = Command::new("bash")
        .args(["-c", &format!("{commands}\nwait")])
        .env("PATH", format!("{programs}:/usr/bin:/bin"))
        .current_dir(directory.path())
        .stdout(std::fs::File::create(directory.path().join("said"))?)
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    let group = shell.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    let said = || std::fs::read_to_string(directory.path().join("said")).unwrap_or_default();
    let made = eventually("a cluster of three", async || {
        said().contains("Can lose: any one of n1 n2 n3").then_some(())
    });
    let made = made.await.with_context(said);
    rustix::process::kill_process_group(group.context("the shell has exited")?, Signal::KILL)?;
    shell.wait().await?;
    made
}
