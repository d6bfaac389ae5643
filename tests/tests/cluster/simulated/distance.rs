//! Tests of clusters whose nodes are far apart or short of CPU time, and of
//! `cluster-election-timeout`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::history::{At, Sent};
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::{Load, Pace, Source};
use convoy_tests::node::eventually;
use convoy_tests::simulated;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use tempfile::TempDir;
use tokio::time::sleep;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than a group may fail to commit before it is reported.
const STALL_TIME: Duration = Duration::from_secs(6);

async fn three(directory: &TempDir) -> Result<TestRun> {
    let target = Target {
        domain: "far.example".to_owned(),
        directives: " domain-affinity no".to_owned(),
        ..Target::default()
    };
    let mut spec = RunSpec::new(3, Topology::loopback(), directory.path().to_owned(), vec![target]);
    spec.extra_config = "queue-partitions 3\n".to_owned();
    spec.proxies = true;
    let run = TestRun::start(spec).await?;
    // The leaders are settled, so that every node commits its own clients' mail.
    run.cluster.mtactl_any(&["cluster", "balance"]).await?;
    run.cluster.wait_redundant().await?;
    Ok(run)
}

/// Starts a load whose clients never retry, so that every refusal shows.
fn trickle(run: &TestRun) -> Source {
    run.send(Load { connections: 24, pace: Pace::Open(12.0), ..run.load(u32::MAX) })
}

async fn push_timeout(cluster: &Cluster, directory: &Path, timeout: &str) -> Result<()> {
    let file = directory.join("timeout.conf");
    std::fs::write(&file, format!("{}cluster-election-timeout {timeout}\n", cluster.shared()))?;
    let push = ["config", "push", "--shared-part", "--skip-unreachable", &file.to_string_lossy()];
    cluster.mtactl_any(&push).await.map(drop)
}

/// Waits until mail that was submitted from now on is delivered.
async fn mail_flows(run: &TestRun, source: &Source) -> Result<()> {
    let next = source.sent().iter().map(|sent| sent.id).max().unwrap_or(0) + 30;
    let since = run.now();
    eventually("new mail to be delivered", async || {
        run.receiver_log.first_accepted(since, |one| one.recipients.iter().any(|to| to.id > next))
    })
    .await
    .map(drop)
}

/// Checks that all mail was accepted and delivered once, and that no node reported a stall.
async fn check_undisturbed(run: &TestRun, sent: Vec<Sent>) -> Result<()> {
    let refused: Vec<_> = sent.iter().filter(|sent| !sent.is_accepted()).collect();
    ensure!(refused.is_empty(), "refused: {refused:?}");
    let missing = run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
    ensure!(missing.is_empty(), "not delivered: {missing:?}");
    let result = check_invariants(&run.history(sent).await?, Tolerance::default());
    ensure!(result.violations.is_empty() && result.counts.duplicates == 0, "{:?}", result.counts);
    for node in run.cluster.all() {
        let log = run.cluster.log(node);
        ensure!(!log.contains("does not commit"), "{log}");
    }
    Ok(())
}

/// The median time from the final dot to the reply, for messages sent after `since`.
fn median_commit_time(sent: &[Sent], since: At) -> Option<Duration> {
    let attempts = sent.iter().flat_map(|sent| &sent.attempts);
    let times = attempts.filter_map(|one| Some(one.ended - one.dot.filter(|dot| *dot > since)?));
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[tokio::test]
async fn the_defaults_carry_mail_over_150_ms_and_on_throttled_nodes() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let run = three(&directory).await?;
    run.cluster.set_round_trip(Duration::from_millis(150))?;
    // On an idle cluster, only heartbeats renew the leases.
    sleep(STALL_TIME).await;
    let source = trickle(&run);
    mail_flows(&run, &source).await?;
    let leader = run.cluster.wait_leader("p0").await?;
    run.cluster.transfer("p0", (leader + 1) % 3).await?;
    run.cluster.set_round_trip(Duration::ZERO)?;

    for (stopped_ms, running_ms) in [(150, 50), (300, 100)] {
        let (stopped, running) =
            (Duration::from_millis(stopped_ms), Duration::from_millis(running_ms));
        let throttle = |node| run.cluster.throttle(node, stopped, running);
        let _throttles = (0..3).map(throttle).collect::<Result<Vec<_>>>()?;
        let (flows, ()) = tokio::join!(mail_flows(&run, &source), sleep(STALL_TIME));
        flows?;
    }
    check_undisturbed(&run, source.stop().await).await
}

#[tokio::test]
async fn the_election_timeout_changes_under_load_and_allows_round_trips_of_a_second() -> Result<()>
{
    simulated!();
    let directory = TempDir::new()?;
    let run = three(&directory).await?;
    let source = trickle(&run);
    push_timeout(&run.cluster, directory.path(), "7s").await?;
    mail_flows(&run, &source).await?;

    let median = |since| median_commit_time(&source.sent(), since).context("no mail was accepted");
    let nearby = median(At::ZERO)?;
    let round_trip = Duration::from_secs(1);
    run.cluster.set_round_trip(round_trip)?;
    sleep(STALL_TIME).await;
    let since = run.now();
    mail_flows(&run, &source).await?;
    // With one entry in flight, a message would wait for half of another entry's round trip too.
    let took = median(since)?;
    ensure!(took < nearby + round_trip * 4 / 3, "a commit takes {took:?} instead of {nearby:?}");

    run.cluster.set_round_trip(Duration::ZERO)?;
    push_timeout(&run.cluster, directory.path(), "1s").await?;
    mail_flows(&run, &source).await?;
    check_undisturbed(&run, source.stop().await).await
}

/// A host that pauses its virtual machines, or a machine that is short of CPU time, does this.
#[tokio::test]
async fn followers_that_were_paused_with_their_leader_do_not_replace_it() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let mut cluster = three(&directory).await?.cluster;
    let term = async |cluster: &Cluster| -> Result<u64> {
        Ok(cluster.status().await?.group("meta").context("no meta")?.term)
    };
    let (leader, before) = (cluster.wait_leader("meta").await?, term(&cluster).await?);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for node in followers.into_iter().chain([leader]) {
        cluster.pause(node)?;
    }
    sleep(Duration::from_millis(2500)).await;
    followers.into_iter().try_for_each(|node| cluster.resume(node))?;
    sleep(Duration::from_millis(150)).await;
    cluster.resume(leader)?;
    cluster.submit_to(leader, "ann@far.example").await?;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(term(&cluster).await?, before);
    cluster.node(leader)?.wait_for_log("this node did not run for").await?;

    cluster.pause(leader)?;
    let is_replaced = async || {
        let status = cluster.status_of(followers[0]).await.ok()?;
        (status.group("meta")?.term > before).then_some(())
    };
    eventually("the followers to replace a leader that is paused alone", is_replaced).await
}

#[tokio::test]
async fn a_submission_outlasts_a_failover_at_a_long_election_timeout() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let shared = "queue-partitions 1\ncluster-election-timeout 8s\n\
        <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
        <domain *>\n type discard\n</domain>\n";
    let spec = ClusterSpec::new(3, directory.path(), shared.to_owned());
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    let leader = cluster.wait_leader("p0").await?;
    cluster.submit_to(leader, "first@far.example").await?;
    // The followers grant the long lease with one of the next heartbeats.
    sleep(Duration::from_secs(1)).await;
    let killed = cluster.kill(leader).await?;
    cluster.submit_to((leader + 1) % 3, "second@far.example").await?;
    let waited = killed.elapsed();
    ensure!(waited > Duration::from_secs(5), "the failover took only {waited:?}");
    Ok(())
}

/// The followers cannot tell a dead leader from one that is cut off and still sends mail under the
/// lease that they have granted.
#[tokio::test]
async fn a_granted_lease_outlasts_a_shorter_timeout_and_a_restart() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let mut cluster = three(&directory).await?.cluster;
    push_timeout(&cluster, directory.path(), "10s").await?;
    let leader = (cluster.wait_leader("meta").await? + 1) % 3;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.transfer("p0", leader).await?;
    // A follower grants a long lease only once it has written this file, with the next heartbeat.
    for follower in followers {
        let marker = cluster.member(follower).directory.join("spool/store/long-leases");
        eventually("the offer of a long lease", async || marker.exists().then_some(())).await?;
    }
    sleep(Duration::from_secs(1)).await;
    let term = async |cluster: &Cluster| -> Result<u64> {
        Ok(cluster.status_of(followers[0]).await?.group("p0").context("no p0")?.term)
    };
    let before = term(&cluster).await?;

    let killed = cluster.kill(leader).await?;
    // The meta group, whose leader is alive, keeps committing.
    push_timeout(&cluster, directory.path(), "1s").await?;
    sleep(Duration::from_millis(1500)).await;
    for follower in followers {
        cluster.kill(follower).await?;
    }
    cluster.restart_all(&followers).await?;
    eventually("an election", async || (term(&cluster).await.ok()? > before).then_some(())).await?;
    let waited = killed.elapsed();
    ensure!(waited > Duration::from_secs(9), "p0 had an election after {waited:?}");
    cluster.wait_leader("p0").await.map(drop)
}
