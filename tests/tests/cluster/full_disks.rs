//! Tests of full disks, and of how space and the text of finished mail leave a disk.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::shim::{Hang, Shim};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::time::{Instant, timeout_at};

const LARGE_BYTES: usize = 400_000;
/// The number of messages that no disk of these tests has room for.
const TOO_MANY: u32 = 1000;
const DELIVERY_TIME: Duration = Duration::from_secs(60);
/// A node empties its WAL when it has been full for four seconds, and then measures again.
const WAL_TIME: Duration = Duration::from_secs(8);
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// Nodes whose queues for `paused.example` and `kept.example` are paused.
struct Site {
    cluster: Cluster,
    sink: Sink,
    _directory: TempDir,
}

impl Site {
    async fn start(nodes: u8, disk_mib: Option<u32>) -> Result<Self> {
        let directory = TempDir::new()?;
        let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let shared = format!(
            "queue-partitions 3\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
             <acct-file acct.csv>\n records d, b\n</acct-file>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
            sink.address.port()
        );
        let shim = Some(Shim::build(directory.path())?);
        let spec =
            ClusterSpec { shim, disk_mib, ..ClusterSpec::steady(nodes, directory.path(), shared) };
        let cluster = Cluster::bootstrap(spec).await?;
        for queues in ["paused.example/*", "kept.example/*"] {
            cluster.mtactl(0, &["pause", "queue", queues]).await?;
        }
        if nodes > 1 {
            cluster.wait_redundant().await?;
        }
        Ok(Self { cluster, sink, _directory: directory })
    }

    /// Resumes the delivery to `paused.example`, and waits for these messages.
    async fn deliver(&self, ids: &[u32]) -> Result<()> {
        self.cluster.mtactl_any(&["resume", "queue", "paused.example/*"]).await?;
        let (end, mut missing, mut seen) = (Instant::now() + DELIVERY_TIME, ids.to_vec(), 0);
        // An election may repeat a delivery, so the number of messages alone proves nothing.
        while !missing.is_empty() {
            let arrived = timeout_at(end, self.sink.wait_for(seen + missing.len())).await;
            let arrived = arrived.with_context(|| format!("not all of {missing:?} arrived"))?;
            seen = arrived.len();
            missing.retain(|id| !arrived.iter().any(|it| it.recipients[0].contains(&address(*id))));
        }
        Ok(())
    }

    /// Fills the disks of the first two nodes, and returns the accepted messages.
    async fn fill_while_the_third_disk_hangs(&self) -> Result<Vec<u32>> {
        self.cluster.control(2)?.hang(Hang::Syncs, "spool")?;
        let is_stalled =
            async || self.cluster.log(2).find("the disk of the store does not respond");
        eventually("the node to notice", is_stalled).await?;
        let at = |node| fill(&self.cluster, node, TOO_MANY);
        let accepted = <[_; 2]>::from(tokio::try_join!(at(0), at(1))?).concat();
        self.cluster.control(2)?.release()?;
        Ok(accepted)
    }

    async fn wait_for_mail_from_clients(&self, node: u8) -> Result<()> {
        let accepts = async || self.cluster.submit_to(node, "later@other.example").await.ok();
        eventually("the node to accept mail", accepts).await
    }

    async fn wait_for_free_disks(&self) -> Result<()> {
        let is_free = |node: u8| Some(self.cluster.disk(node).ok()?.used_mib().ok()? < 25);
        let are_free = async || (0..3).all(|node| is_free(node) == Some(true)).then_some(());
        eventually("the space to return", are_free).await
    }

    fn check_that_no_write_failed(&mut self) -> Result<()> {
        for node in self.cluster.all_running() {
            let log = self.cluster.log(node);
            ensure!(!self.cluster.has_ended(node)? && !log.contains("No space left"), "{log}");
        }
        Ok(())
    }

    /// The files of the running nodes' spools that contain `text`.
    fn files_with(&self, text: &str) -> Vec<PathBuf> {
        let spool = |node| self.cluster.member(node).directory.join("spool");
        let all = self.cluster.all_running().into_iter().flat_map(|node| files(&spool(node)));
        let has_text = |content: Vec<u8>| memchr::memmem::find(&content, text.as_bytes()).is_some();
        all.filter(|path| !path.ends_with("BALLAST") && fs::read(path).is_ok_and(has_text))
            .collect()
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn address(id: u32) -> String {
    format!("m{id}x@paused.example")
}

/// A message that resembles no other, so that it is stored whole.
fn unique_text(bytes: usize) -> String {
    let (mut text, mut state) = ("Subject: x\r\n\r\n".to_owned(), rand::random::<u128>());
    while text.len() < bytes {
        state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(1);
        text += &format!("{state:032x}{:032x}\r\n", state.swap_bytes());
    }
    text
}

/// Submits a message, and returns the reply that ends the transaction.
async fn try_submit(server: SocketAddr, to: &[String], text: &str) -> Result<u16> {
    let mut client = Client::connect(server).await?;
    client.ehlo().await?;
    let recipients = to.iter().map(|to| format!("RCPT TO:<{to}>"));
    let commands = ["MAIL FROM:<>".to_owned()].into_iter().chain(recipients);
    for command in commands.chain(["DATA".to_owned()]) {
        client.send(&command).await?;
        let code = client.reply().await?.code;
        if code >= 400 {
            return Ok(code);
        }
    }
    client.raw(format!("{text}.\r\n").as_bytes()).await?;
    Ok(client.reply().await?.code)
}

/// Submits large messages until the node refuses them at `MAIL`, or `count` are accepted.
async fn fill(cluster: &Cluster, node: u8, count: u32) -> Result<Vec<u32>> {
    let (server, mut accepted) = (cluster.member(node).smtp, Vec::new());
    let first = u32::from(node) * TOO_MANY;
    for id in first..first + count {
        let text = unique_text(LARGE_BYTES);
        let settled = async || match try_submit(server, &[address(id)], &text).await {
            // The node has used its share of the room until the next measurement.
            Ok(452) if !stays_full(cluster, node).await => None,
            reply => Some(reply),
        };
        match eventually("an accepted message or a full disk", settled).await?? {
            250 => accepted.push(id),
            452 => break,
            code => bail!("node {node} replied {code}"),
        }
    }
    Ok(accepted)
}

/// Whether a node is still full once it has emptied its WAL. Mail in the WAL takes room twice.
async fn stays_full(cluster: &Cluster, node: u8) -> bool {
    if !is_full(cluster, node).await {
        return false;
    }
    tokio::time::sleep(WAL_TIME).await;
    is_full(cluster, node).await
}

/// Whether the node's status says that it refuses mail because of a full disk.
async fn is_full(cluster: &Cluster, node: u8) -> bool {
    let status = cluster.mtactl(node, &["--local", "status"]).await;
    status.is_ok_and(|text| text.contains("disk full") || text.contains("the disk is full on"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_fills_all_disks_is_refused_and_can_be_delivered() -> Result<()> {
    let mut site = Site::start(3, Some(96)).await?;
    let at = |node| fill(&site.cluster, node, TOO_MANY);
    let accepted = <[_; 3]>::from(tokio::try_join!(at(0), at(1), at(2))?).concat();
    ensure!((70..240).contains(&accepted.len()), "{} messages were accepted", accepted.len());
    site.check_that_no_write_failed()?;

    // The other two nodes have room for the results.
    site.cluster.kill(2).await?;
    site.deliver(&accepted).await?;
    site.cluster.restart(2).await?;
    site.wait_for_free_disks().await?;
    site.wait_for_mail_from_clients(2).await?;
    site.check_that_no_write_failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_smaller_disk_falls_behind_and_catches_up() -> Result<()> {
    let mut site = Site::start(3, Some(200)).await?;
    site.cluster.disk(2)?.resize(80)?;
    let at = |node| fill(&site.cluster, node, 90);
    let accepted = <[_; 2]>::from(tokio::try_join!(at(0), at(1))?).concat();
    ensure!(accepted.len() == 180, "the others accepted only {} messages", accepted.len());
    let is_exhausted = async || site.cluster.log(2).find("too full to store the mail of other");
    eventually("the full node to refuse replicated mail", is_exhausted).await?;
    // After it has emptied its WAL, the node has room until it has received more of the backlog.
    let (server, to) = (site.cluster.member(2).smtp, [address(0)]);
    let refuses = async || try_submit(server, &to, "\r\n").await.ok().filter(|code| *code == 452);
    eventually("the full node to refuse clients", refuses)
        .await
        .with_context(|| site.cluster.log(2))?;
    let is_at_risk = async || site.cluster.status().await.ok().filter(|s| s.can_lose_any == 0);
    eventually("the status to say that no node can be lost", is_at_risk).await?;

    site.deliver(&accepted).await?;
    site.cluster.wait_redundant().await?;
    site.wait_for_free_disks().await?;
    site.wait_for_mail_from_clients(2).await?;
    site.cluster.wait_audited().await?;
    site.check_that_no_write_failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_while_the_others_fill_up_catches_up() -> Result<()> {
    let mut site = Site::start(3, Some(128)).await?;
    let accepted = site.fill_while_the_third_disk_hangs().await?;

    site.deliver(&accepted).await?;
    site.cluster.wait_redundant().await.with_context(|| site.cluster.logs())?;
    site.wait_for_free_disks().await?;
    site.check_that_no_write_failed()
}

/// The node has a part of the backlog in its logs, and receives all of it again in snapshots.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_has_hung_has_room_for_the_backlog_that_fills_the_others() -> Result<()> {
    let mut site = Site::start(3, Some(128)).await?;
    site.fill_while_the_third_disk_hangs().await?;

    let is_current = async || {
        let groups = site.cluster.status().await.ok()?.groups;
        groups.iter().all(|group| group.is_caught_up).then_some(())
    };
    eventually("the node to catch up", is_current).await.with_context(|| site.cluster.logs())?;
    site.cluster.wait_audited().await.with_context(|| site.cluster.logs())?;
    site.check_that_no_write_failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recipients_of_small_messages_leave_room_for_their_results() -> Result<()> {
    let mut site = Site::start(1, Some(64)).await?;
    let (server, mut queued) = (site.cluster.member(0).smtp, 0);
    loop {
        let to: Vec<String> = (queued..queued + 200).map(address).collect();
        match try_submit(server, &to, "Subject: x\r\n\r\nhello\r\n").await? {
            250 => queued += 200,
            452 => break,
            code => bail!("the node replied {code}"),
        }
        ensure!(queued < 16_000, "the results of {queued} recipients may not fit");
    }
    ensure!(queued > 0, "no message was accepted");
    site.cluster.mtactl(0, &["delete", "--queue", "*/*"]).await?;
    ensure!(site.cluster.queued().await? == 0, "recipients are left");
    site.wait_for_mail_from_clients(0).await?;
    site.check_that_no_write_failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_and_delivers_on_a_disk_that_another_program_has_filled() -> Result<()> {
    let mut site = Site::start(1, Some(192)).await?;
    let accepted = fill(&site.cluster, 0, 40).await?;
    site.cluster.kill(0).await?;
    site.cluster.disk(0)?.fill()?;
    site.cluster.restart(0).await?;
    let code = try_submit(site.cluster.member(0).smtp, &[address(99)], "\r\n").await?;
    ensure!(code == 452, "the full node replied {code}");
    site.deliver(&accepted).await?;
    // The other program takes the rest, but the node has set aside enough for another start.
    site.cluster.kill(0).await?;
    site.cluster.disk(0)?.fill()?;
    site.cluster.restart(0).await?;

    site.cluster.disk(0)?.free()?;
    site.wait_for_mail_from_clients(0).await?;
    let ballast = site.cluster.member(0).directory.join("spool/store/BALLAST");
    ensure!(ballast.metadata()?.len() > 0, "the next start has no ballast");
    site.check_that_no_write_failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_text_of_finished_mail_leaves_idle_disks_even_while_a_member_is_down() -> Result<()> {
    const FINISHED: &str = "finished-5f0c9e27d1b84a63";
    const KEPT: &str = "kept-8a41d7c0e3f2b965";
    let mut site = Site::start(3, None).await?;
    // Short bodies are stored in table files, and longer ones in blob files.
    for (id, bytes) in [(0, 10), (1, 20_000)] {
        for (to, marker) in [(address(id), FINISHED), ("a@kept.example".to_owned(), KEPT)] {
            let text = format!("{}{marker}\r\n", unique_text(bytes));
            ensure!(try_submit(site.cluster.member(0).smtp, &[to], &text).await? == 250);
        }
    }
    site.cluster.wait_redundant().await?;
    // A clean stop moves both kinds of mail from the WAL into the same files.
    site.cluster.terminate(1).await?;
    site.cluster.restart(1).await?;
    site.cluster.wait_redundant().await?;
    site.cluster.kill(2).await?;
    ensure!(site.files_with(FINISHED).len() >= 3, "{:?}", site.files_with(FINISHED));

    site.deliver(&[0, 1]).await?;
    let is_gone = async || {
        tokio::time::sleep(SEARCH_INTERVAL).await;
        site.files_with(FINISHED).is_empty().then_some(())
    };
    let gone = eventually("the text to leave the disks", is_gone).await;
    gone.with_context(|| format!("it is in {:?}", site.files_with(FINISHED)))?;

    site.cluster.restart(2).await?;
    site.cluster.wait_redundant().await?;
    site.cluster.mtactl(0, &["resume", "queue", "kept.example/*"]).await?;
    let arrived = tokio::time::timeout(DELIVERY_TIME, site.sink.wait_for(4)).await?;
    let is_kept = |data: &[u8]| memchr::memmem::find(data, KEPT.as_bytes()).is_some();
    ensure!(arrived.iter().filter(|message| is_kept(&message.data)).count() == 2);
    site.cluster.wait_audited().await
}
