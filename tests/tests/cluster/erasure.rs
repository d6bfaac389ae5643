//! Erasing a person leaves the address in no file of any spool, also on a node that was down.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use memchr::memmem;
use tempfile::TempDir;

const LOCAL_PART: &str = "zq7xkw9vj4ypb2";
const PERSON: &str = "zq7xkw9vj4ypb2@a.test";
const OTHER: &str = "bob@a.test";
/// More than a block of a table file, or a log entry of this test.
const MAX_BLOCK_BYTES: usize = 1 << 16;

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Reads a length of LZ4 that begins with four bits of a token.
fn length(bits: u8, input: &mut &[u8]) -> Option<usize> {
    let (mut sum, mut has_more) = (usize::from(bits), bits == 15);
    while has_more {
        let byte = *input.split_off_first()?;
        (sum, has_more) = (sum + usize::from(byte), byte == 255);
    }
    Some(sum)
}

/// Decompresses an LZ4 block until the input is no longer valid.
fn decompress(mut input: &[u8], output: &mut Vec<u8>) -> Option<()> {
    while output.len() < MAX_BLOCK_BYTES {
        let token = *input.split_off_first()?;
        let literals = length(token >> 4, &mut input)?;
        output.extend_from_slice(input.split_off(..literals)?);
        let distance = input.split_off(..2)?;
        let distance = usize::from(u16::from_le_bytes([distance[0], distance[1]]));
        let start = output.len().checked_sub(distance).filter(|_| distance > 0)?;
        for at in start..start + 4 + length(token & 15, &mut input)? {
            output.push(output[at]);
        }
    }
    Some(())
}

fn has_plainly(content: &[u8]) -> bool {
    memmem::find(content, LOCAL_PART.as_bytes()).is_some()
}

/// Table files and log entries have LZ4 blocks. Trying every offset finds them in any format.
fn has_compressed(content: &[u8]) -> bool {
    let mut output = Vec::new();
    // A block begins with at least one literal.
    (0..content.len()).filter(|at| content[*at] >= 16).any(|at| {
        output.clear();
        decompress(&content[at..], &mut output);
        output.len() >= LOCAL_PART.len() && has_plainly(&output)
    })
}

/// The files of a node's spool that match. The ballast is only allocated, never written.
fn search(cluster: &Cluster, node: u8, matches: fn(&[u8]) -> bool) -> Vec<PathBuf> {
    let mut all = files(&cluster.member(node).directory.join("spool"));
    all.retain(|path| !path.ends_with("BALLAST") && fs::read(path).is_ok_and(|it| matches(&it)));
    all
}

#[test]
fn the_search_finds_an_address_that_is_only_there_when_decompressed() {
    // Eight literals, a copy of the first seven, and seven more literals.
    let block = b"junk\x83zq7xkw9-\x08\x00\x70vj4ypb2";
    assert!(!has_plainly(block) && has_compressed(block));
    assert!(!has_compressed(b"junk\x83zq7xkw9-\x08\x00\x70another"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_address_leaves_three_spools_and_stays_suppressed() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering(LOCAL_PART, &format!("452 4.2.2 <{PERSON}> is full"))
        .answering("bob@", "452 4.2.2 mailbox full");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let shared = format!(
        "queue-partitions 2\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <acct-file events>\n event-stream yes\n records r, t\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    submit(cluster.listeners()[0], &[PERSON], &format!("To: {PERSON}\n\nhello\n")).await?;
    submit(cluster.listeners()[1], &[PERSON, OTHER], "Subject: to both\n\nhi\n").await?;
    eventually("both deferrals", async || {
        let history = cluster.mtactl(0, &["history", "--rcpt", PERSON]).await.ok()?;
        (history.matches("is full").count() >= 2).then_some(())
    })
    .await?;
    cluster.mtactl(0, &["list", "--rcpt", PERSON, "--hold"]).await?;
    cluster.mtactl(0, &["suppress", "add", PERSON, "--reason", PERSON]).await?;
    let is_everywhere = || (0..3).all(|node| !search(&cluster, node, has_plainly).is_empty());
    eventually("the address in all spools", async || is_everywhere().then_some(())).await?;

    cluster.settle_leaders().await?;
    cluster.terminate(2).await?;
    cluster.wait_healthy().await?;
    for arguments in [&["erase", PERSON, "--dry-run"][..], &["erase", PERSON][..]] {
        let found = cluster.json(0, arguments).await?;
        let counts = ["queuedRecipients", "envelopes", "suppressions", "keptMessages"];
        ensure!(counts.map(|key| found[key].as_u64()) == [2, 1, 1, 0].map(Some), "{found}");
    }

    cluster.restart(2).await?;
    cluster.wait_redundant().await?;
    // The manifest can have the key of a row until the next start.
    let holders = || {
        let all = (0..3).flat_map(|node| search(&cluster, node, has_plainly));
        Vec::from_iter(all.filter(|path| !path.to_string_lossy().contains("MANIFEST")))
    };
    let gone = eventually("the address to leave the disks", async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        holders().is_empty().then_some(())
    });
    gone.await.with_context(|| format!("it is in {:?}", holders()))?;
    let log = cluster.log(0);
    let mut logged = log.lines().filter(|line| line.contains(": erase"));
    ensure!(logged.clone().count() == 2 && logged.all(|line| !line.contains(LOCAL_PART)), "{log}");

    for node in 0..3 {
        cluster.kill(node).await?;
    }
    cluster.restart_all(&[0, 1, 2]).await?;
    cluster.wait_redundant().await?;
    ensure!(cluster.json(2, &["suppress", "check", PERSON]).await?["suppressed"] == true);
    eventually("the check in the access log", async || {
        let log = cluster.mtactl(2, &["show", "actions", "--access"]).await.ok()?;
        log.lines().find(|it| it.contains("suppress check") && it.contains("@erased.invalid"))?;
        Some(())
    })
    .await?;
    let queued = cluster.mtactl(2, &["list"]).await?;
    ensure!(queued.contains(OTHER) && !queued.contains(LOCAL_PART), "{queued}");
    // A file can have the address only compressed, and be compacted later than the others.
    let holders = || {
        let matches = |content: &[u8]| has_plainly(content) || has_compressed(content);
        Vec::from_iter((0..3).flat_map(|node| search(&cluster, node, matches)))
    };
    let gone = eventually("no file to have it", async || holders().is_empty().then_some(()));
    gone.await.with_context(|| format!("it is in {:?}", holders()))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_finished_although_a_leader_changes_meanwhile() -> Result<()> {
    let directory = TempDir::new()?;
    let spec = ClusterSpec::steady(3, directory.path(), "queue-partitions 1\n".to_owned());
    let cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    for round in 0..6 {
        let next = &cluster.member((cluster.wait_leader("p0").await? + 1) % 3).id;
        let erase = async {
            tokio::time::sleep(Duration::from_millis(10 * round)).await;
            cluster.mtactl(0, &["erase", PERSON]).await
        };
        let transfer = ["cluster", "transfer", "p0", next];
        // A busy node may decline the leadership.
        let (erased, _transferred) = tokio::join!(erase, cluster.mtactl(1, &transfer));
        erased?;
    }
    Ok(())
}
