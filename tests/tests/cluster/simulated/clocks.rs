//! Tests nodes whose clocks are wrong: nothing expires, is deleted or is delayed because of one
//! clock, while the node runs or when it starts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::rows;
use convoy_tests::shim::{DAY_MS, Shim};
use convoy_tests::simulated;
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use tempfile::TempDir;

/// Much longer than a test, and much shorter than the error of any clock in it.
const RECENT: Duration = Duration::from_secs(3 * 3600);

/// Defers the recipients at `deferred.test` until it is opened.
#[derive(Default)]
struct Greylist {
    is_open: AtomicBool,
    /// The arguments of all `RCPT` commands.
    attempts: Mutex<String>,
}

impl Observer for Greylist {
    fn recipient(&self, argument: &str) -> Option<String> {
        let defers = argument.contains("@deferred.test") && !self.is_open.load(Ordering::SeqCst);
        self.attempts.lock().ok()?.push_str(argument);
        defers.then(|| "451 4.7.1 greylisted".to_owned())
    }
}

struct Site {
    cluster: Cluster,
    greylist: Arc<Greylist>,
    /// The number of messages that were submitted.
    sent: usize,
    _sink: Sink,
    _directory: TempDir,
}

impl Site {
    async fn start(nodes: u8) -> Result<Self> {
        let (directory, greylist) = (TempDir::new()?, Arc::new(Greylist::default()));
        let observer: Arc<dyn Observer> = greylist.clone();
        let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
        let sink = Sink::start(behaviour).await?;
        let shared = format!(
            "queue-partitions 3\nhealth-listener 127.0.0.1:0\n\
             <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
             <acct-file acct.csv>\n records d, b\n</acct-file>\n\
             <acct-file events>\n event-stream yes\n</acct-file>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n domain-affinity no\n\
             retry-after 1s\n retry-recipients-after 1s\n</domain>\n",
            sink.address.port()
        );
        let shim = Some(Shim::build(directory.path())?);
        let spec = ClusterSpec { shim, ..ClusterSpec::new(nodes, directory.path(), shared) };
        let cluster = Cluster::bootstrap(spec).await?;
        Ok(Self { cluster, greylist, sent: 0, _sink: sink, _directory: directory })
    }

    fn shift(&self, node: u8, days: i64) -> Result<()> {
        self.cluster.control(node)?.shift_wall(days * DAY_MS)
    }

    async fn submit(&mut self, node: u8, domain: &str) -> Result<()> {
        self.sent += 1;
        let to = format!("user{}@{domain}", self.sent);
        eventually("the node to accept mail", async || self.cluster.submit_to(node, &to).await.ok())
            .await
    }

    /// Submits a message that is delivered and one that is deferred, and waits for both.
    async fn send(&mut self, node: u8) -> Result<()> {
        self.submit(node, "open.test").await?;
        self.submit(node, "deferred.test").await?;
        eventually("both attempts", async || {
            let attempts = self.greylist.attempts.lock().ok()?;
            let was_tried = |n: usize| attempts.contains(&format!("user{n}@"));
            (was_tried(self.sent - 1) && was_tried(self.sent)).then_some(())
        })
        .await
    }

    /// Waits until the log of a node has `text` for the `count`th time.
    async fn logs(&self, node: u8, text: &str, count: usize) -> Result<()> {
        let has = async || (self.cluster.log(node).matches(text).count() >= count).then_some(());
        eventually(text, has).await
    }

    /// Stops a node, and makes it look as if its machine was shut down too.
    async fn shut_down(&mut self, node: u8) -> Result<()> {
        let path = self.cluster.member(node).directory.join("spool/clock");
        eventually("the saved time", async || path.exists().then_some(())).await?;
        self.cluster.kill(node).await?;
        Ok(std::fs::remove_file(path)?)
    }

    /// Like [`Self::shut_down`], but the node keeps its saved time, as that of an earlier boot.
    async fn cut_power(&mut self, node: u8) -> Result<()> {
        let path = self.cluster.member(node).directory.join("spool/clock");
        eventually("the saved time", async || path.exists().then_some(())).await?;
        self.cluster.kill(node).await?;
        let saved = std::fs::read_to_string(&path)?;
        let numbers = saved.split_once(' ').and_then(|(_, rest)| rest.rsplit_once(' '));
        let line = format!("earlier-boot {}", numbers.context("no saved time")?.0);
        Ok(std::fs::write(path, format!("{line} {}\n", crc32fast::hash(line.as_bytes())))?)
    }

    /// Lets the deferred mail through, and checks that each running node has the record and the
    /// event of every delivery, with the right time.
    async fn finish(&self) -> Result<()> {
        self.greylist.is_open.store(true, Ordering::SeqCst);
        for node in self.cluster.all_running() {
            let directory = &self.cluster.member(node).directory;
            let all =
                async || rows::read(directory, "acct").ok().filter(|it| it.len() >= self.sent);
            let rows = eventually("all records", all).await?;
            ensure!(rows.iter().all(|row| row["type"] == "d"), "{rows:?}");
            let logged = |row: &rows::Row| Timestamp::parse_local(row["timeLogged"].get(..19)?);
            let is_recent =
                |at: Timestamp| at + RECENT > Timestamp::now() && at < Timestamp::now() + RECENT;
            ensure!(rows.iter().all(|row| logged(row).is_some_and(is_recent)), "{rows:?}");
            eventually("all events", async || {
                let events = self.cluster.mtactl(node, &["--local", "events"]).await.ok()?;
                (1..=self.sent).all(|n| events.contains(&format!("user{n}@"))).then_some(())
            })
            .await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_node_whose_clock_jumps_harms_nothing_and_gives_up_its_leaderships() -> Result<()> {
    simulated!();
    let mut site = Site::start(3).await?;
    site.send(0).await?;
    let cluster = &site.cluster;
    cluster.mtactl(0, &["cluster", "operator", "anna", "--role", "admin"]).await?;
    cluster.mtactl(0, &["cluster", "operator", "revoke", "anna"]).await?;
    cluster.transfer("accounting", 0).await?;
    cluster.transfer("meta", 0).await?;

    site.shift(0, 365)?;
    // Issuing credentials deletes the records of expired ones.
    cluster.mtactl(0, &["cluster", "operator", "bert", "--role", "admin"]).await?;
    site.send(0).await?;
    site.logs(0, "the clock of this node is wrong: it is 365 days ahead", 1).await?;
    eventually("the node to lead nothing", async || {
        let status = site.cluster.status().await.ok()?;
        status.led_by(&site.cluster.member(0).id).is_empty().then_some(())
    })
    .await?;
    for (node, is_fit) in [(0, false), (1, true)] {
        let metrics = site.cluster.node(node)?.get_health("/metrics").await?;
        ensure!(metrics.contains("\nconvoy_step_downs_total 0\n") == is_fit, "{metrics}");
    }
    let listed = site.cluster.mtactl(1, &["cluster", "operator", "list"]).await?;
    let is_revoked = |line: &str| line.contains("anna") && line.contains("revoked");
    ensure!(listed.lines().any(is_revoked), "{listed}");

    // Without a majority of clocks, both nodes keep their time.
    site.cluster.kill(2).await?;
    site.shift(0, -6)?;
    site.cluster.wait_leader("accounting").await?;
    site.send(0).await?;
    site.send(1).await?;
    site.shift(0, 0)?;
    site.logs(0, "the clock of this node is right again", 1).await?;
    ensure!(!site.cluster.log(1).contains("the clock of this node"), "{}", site.cluster.log(1));
    site.finish().await
}

#[tokio::test]
async fn a_node_that_boots_with_a_wrong_clock_learns_the_time() -> Result<()> {
    simulated!();
    let mut site = Site::start(3).await?;
    site.send(0).await?;
    // By these clocks, the certificates of all nodes are not valid yet, or have expired.
    for (days, text) in [(-6, "it is 6 days behind"), (365, "it is 365 days ahead")] {
        site.shut_down(0).await?;
        site.shift(0, days)?;
        site.cluster.restart(0).await?;
        site.send(0).await?;
        site.logs(0, text, 1).await?;
    }

    // The node comes up first, and then only one other, which has no confirmed time either.
    for node in 0..3 {
        site.shut_down(node).await?;
    }
    site.cluster.restart(0).await?;
    ensure!(site.cluster.submit_to(0, "early@open.test").await.is_err());
    site.cluster.restart(1).await?;
    site.send(0).await?;
    ensure!(site.cluster.log(0).contains("6 days behind"), "the wrong date has rotated the log");
    site.finish().await
}

#[tokio::test]
async fn a_cluster_whose_clocks_are_reset_by_a_power_cut_keeps_its_saved_time() -> Result<()> {
    simulated!();
    let mut site = Site::start(3).await?;
    for node in 0..3 {
        site.cut_power(node).await?;
        site.shift(node, -365)?;
    }
    site.cluster.restart_all(&[0, 1, 2]).await?;
    site.send(0).await?;
    for node in 0..3 {
        site.logs(node, "the clock of this node has jumped: it is 365 days behind", 1).await?;
    }
    for node in 0..3 {
        site.shift(node, 0)?;
    }
    site.logs(0, "the clock of this node is right again", 1).await?;
    site.finish().await
}

#[tokio::test]
async fn a_single_node_keeps_its_time_after_a_jump_and_across_a_restart() -> Result<()> {
    simulated!();
    let mut site = Site::start(1).await?;
    site.send(0).await?;
    site.shift(0, 9)?;
    site.send(0).await?;
    let jumped = "the clock of this node has jumped: it is 9 days ahead";
    site.logs(0, jumped, 1).await?;
    site.cluster.terminate(0).await?;
    site.cluster.restart(0).await?;
    site.logs(0, jumped, 2).await?;
    site.send(0).await?;
    site.shift(0, 0)?;
    site.finish().await
}
