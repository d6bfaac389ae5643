//! Tests that the status, the overview and the metrics name the machine that has a fault, and no
//! other.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::disk::SmallDisk;
use convoy_tests::node::{Node, eventually};
use convoy_tests::shim::{DAY_MS, Hang, Shim};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const CONFIG: &str = "queue-partitions 2\nhealth-listener 127.0.0.1:0\n\
    <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
    <domain *>\n type discard\n</domain>\n";
const STATUS: &[&str] = &["cluster", "status"];

async fn start(directory: &TempDir) -> Result<Cluster> {
    let spec = ClusterSpec {
        shim: Some(Shim::build(directory.path())?),
        proxies: true,
        ..ClusterSpec::new(3, directory.path(), CONFIG.to_owned())
    };
    Cluster::bootstrap(spec).await
}

/// Repeats a command on the first node until its output is `wanted`, and returns that output.
async fn wait_for(
    cluster: &Cluster,
    command: &[&str],
    wanted: impl Fn(&str) -> bool,
) -> Result<String> {
    let mut last = String::new();
    let waited = eventually("the output", async || {
        sleep(Duration::from_millis(200)).await;
        last = cluster.mtactl(0, command).await.ok()?;
        wanted(&last).then_some(())
    });
    waited.await.with_context(|| format!("{command:?} printed:\n{last}\n{}", cluster.logs()))?;
    Ok(last)
}

/// The first node's status, once its probes have reported `finding`. The list of findings has it
/// earlier than the rest of the status, because it asks each node directly.
async fn status_with(cluster: &Cluster, finding: &str) -> Result<String> {
    let probed = eventually("the finding in a probe", async || {
        let status = cluster.json(0, STATUS).await.ok()?;
        status["machine"].to_string().contains(finding).then_some(())
    });
    probed.await.with_context(|| cluster.logs())?;
    wait_for(cluster, STATUS, |text| text.contains(finding)).await
}

/// The value of a series. A scrape must not wait for the node's disk.
async fn metric(cluster: &Cluster, node: u8, series: &str) -> Result<f64> {
    let scrape = timeout(Duration::from_secs(5), cluster.node(node)?.get_health("/metrics"));
    let page = scrape.await.context("the scrape hangs")??;
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no {series} in\n{page}"))?.parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_and_a_hung_disk_are_named_until_they_recover() -> Result<()> {
    let directory = TempDir::new()?;
    let cluster = start(&directory).await?;
    wrong_clock(&cluster).await?;
    hung_disk(&cluster).await
}

async fn wrong_clock(cluster: &Cluster) -> Result<()> {
    cluster.control(1)?.shift_wall(9 * DAY_MS)?;
    let said = "the clock of n2 is 9d0h ahead: n2 uses the majority's time and gives up its";
    let status = status_with(cluster, said).await?;
    ensure!(status.matches("clock").count() == 1, "{status}");
    let top = cluster.mtactl(0, &["top"]).await?;
    ensure!(top.matches(&format!("warning: {said}")).count() == 1, "{top}");
    let machines = &cluster.json(0, STATUS).await?["machine"];
    let states = [0, 1, 2].map(|node| &machines[node]["clock"]["state"]);
    ensure!(states == ["right", "wrong", "right"], "{machines}");
    let offset = metric(cluster, 1, "convoy_clock_offset_seconds").await?;
    ensure!((offset - 9.0 * 86_400.0).abs() < 10.0, "{offset}");
    ensure!(metric(cluster, 0, r#"convoy_clock_state{state="right"}"#).await? > 0.0);

    cluster.control(1)?.shift_wall(0)?;
    wait_for(cluster, STATUS, |text| !text.contains("clock")).await.map(drop)
}

async fn hung_disk(cluster: &Cluster) -> Result<()> {
    wait_for(cluster, STATUS, |text| text.contains("Can lose: any one")).await?;
    cluster.control(2)?.hang(Hang::SyncsAndWrites, "spool")?;
    let said = "n3 has a stalled disk and gives up its leaderships";
    let status = status_with(cluster, said).await?;
    ensure!(status.matches("stalled disk").count() == 1, "{status}");
    let untrue = ["Can lose: any", "one of n1", "only n1"];
    ensure!(untrue.iter().all(|text| !status.contains(text)), "{status}");
    let top = cluster.mtactl(0, &["top"]).await?;
    ensure!(top.contains(&format!("critical: {said}")), "{top}");
    let stalled = r#"convoy_impaired{cause="stalled_disk"}"#;
    ensure!(metric(cluster, 2, stalled).await? > 0.0 && metric(cluster, 0, stalled).await? < 1.0);
    let ready = timeout(Duration::from_secs(5), cluster.node(2)?.get_health("/health/ready"));
    ensure!(ready.await.context("the readiness check hangs")??.starts_with("HTTP/1."));

    cluster.control(2)?.release()?;
    let is_well = |text: &str| text.contains("Can lose: any one") && !text.contains("stalled");
    wait_for(cluster, STATUS, is_well).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn round_trips_are_shown_and_too_long_ones_are_a_warning() -> Result<()> {
    let directory = TempDir::new()?;
    let mut cluster = start(&directory).await?;
    cluster.set_round_trip(Duration::from_millis(220))?;
    let status = wait_for(&cluster, STATUS, |text| {
        text.contains("a round trip between n1 and") && text.matches("Round trip from").count() == 3
    });
    ensure!(status.await?.contains("but the timeouts allow 150 ms"));
    cluster.set_round_trip(Duration::from_millis(30))?;
    wait_for(&cluster, STATUS, |text| !text.contains("timeouts allow")).await?;
    // The median may still be that of the probes from before the first delay.
    eventually("a round trip of 30 ms", async || {
        let seconds = metric(&cluster, 0, r#"convoy_peer_round_trip_seconds{peer="n2"}"#).await;
        seconds.ok().filter(|seconds| (0.03..0.15).contains(seconds))
    })
    .await?;

    cluster.kill(2).await?;
    let status = wait_for(&cluster, STATUS, |text| !text.contains("Round trip from n3")).await?;
    ensure!(status.contains("Round trip from n1: n2 ") && !status.contains("clock"), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_gives_the_time_left_before_its_disk_is_full() -> Result<()> {
    let directory = TempDir::new()?;
    let spec = ClusterSpec::new(1, directory.path(), CONFIG.to_owned());
    let cluster = Cluster::bootstrap(ClusterSpec { disk_mib: Some(1024), ..spec }).await?;
    let top = cluster.mtactl(0, &["top"]).await?;
    ensure!(top.starts_with("OK"), "{top}");

    let mut ballast = std::fs::File::create(cluster.member(0).directory.join("other-program"))?;
    let said = "the disk of n1 will be full in ";
    for _ in 0..60 {
        ballast.write_all(&vec![1; 4 << 20])?;
        if cluster.mtactl(0, STATUS).await?.contains(said) {
            let top = cluster.mtactl(0, &["top"]).await?;
            ensure!(top.starts_with(&format!("WARNING: Needs attention: {said}")), "{top}");
            ensure!(metric(&cluster, 0, "convoy_store_full_in_seconds").await? > 0.0);
            return cluster.submit_to(0, "ann@a.example").await;
        }
        sleep(Duration::from_millis(400)).await;
    }
    anyhow::bail!("no warning in:\n{}", cluster.mtactl(0, &["--json", "cluster", "status"]).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_about_space_names_what_fills_the_disk() -> Result<()> {
    let directory = TempDir::new()?;
    let spec = ClusterSpec::new(
        1,
        directory.path(),
        format!("{CONFIG}<acct-file rows.csv>\n</acct-file>\n"),
    );
    let cluster = Cluster::bootstrap(ClusterSpec { disk_mib: Some(256), ..spec }).await?;
    let (place, used_mib) = (&cluster.member(0).directory, cluster.disk(0)?.used_mib()?);
    let used_mib = usize::try_from(used_mib)?;
    let fill =
        |name: &str, mib: usize| std::fs::write(place.join(name), vec![1; (mib - used_mib) << 20]);
    fill("other-program", 224)?;
    let taken_by = |text: &str, content: &str, step: &str| {
        text.contains(&format!("the space is taken by {content} (")) && text.contains(step)
    };
    wait_for(&cluster, &["top"], |text| taken_by(text, "other files", "du -x")).await?;
    ensure!(metric(&cluster, 0, "convoy_disk_space_low").await? > 0.0);
    let other = metric(&cluster, 0, r#"convoy_disk_used_bytes{content="other_files"}"#).await?;
    ensure!(other > 150e6, "{other}");

    std::fs::remove_file(place.join("other-program"))?;
    wait_for(&cluster, &["top"], |text| text.starts_with("OK")).await?;
    fill("rows-old.csv", 232)?;
    wait_for(&cluster, STATUS, |text| taken_by(text, "accounting files", "delete-after")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_accounting_disk_is_the_headline_until_there_is_space() -> Result<()> {
    let (directory, rows) = (TempDir::new()?, TempDir::new()?);
    let disk = SmallDisk::mount(rows.path(), 1)?;
    let config = format!(
        "{CONFIG}smtp-listener 127.0.0.1:0\n<acct-file {}/acct.csv>\n records r\n</acct-file>\n",
        rows.path().display()
    );
    let node = Node::start(directory.path(), &config).await?;
    disk.fill()?;
    let top = eventually("the finding", async || {
        // The first rows may fit into the file's last block.
        node.submit("ann@a.example", "").await.ok()?;
        node.mtactl(&["top"]).await.ok().filter(|text| text.contains("AccountingBlocked n1"))
    })
    .await?;
    let headline = top.lines().next().unwrap_or_default();
    ensure!(headline.contains("n1 cannot write its accounting files"), "{top}");
    ensure!(top.contains("No space left") && top.contains("mtactl acct status"), "{top}");

    disk.free()?;
    eventually("its end", async || {
        node.mtactl(&["top"]).await.ok().filter(|text| !text.contains("AccountingBlocked"))
    })
    .await?;
    node.stop().await
}
