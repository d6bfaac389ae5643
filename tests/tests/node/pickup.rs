//! Tests of the pickup directory and of pipe delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

fn config(directory: &Path, domain: &str) -> String {
    let directory = directory.display();
    format!(
        "smtp-listener 127.0.0.1:0\npickup {directory}/in {directory}/bad\n\
         <acct-file acct.csv>\n records r, d, b, t\n</acct-file>\n\
         <domain x.example>\n{domain}\n</domain>\n"
    )
}

fn to_sink(sink: &Sink) -> String {
    format!(" smtp-hosts [127.0.0.1]:{}\n retry-after 1s", sink.address.port())
}

/// Writes a file under a hidden name and then renames it, so that it appears in the pickup
/// directory complete.
fn drop_in(directory: &Path, name: &str, text: &str) -> Result<()> {
    let hidden = directory.join("in").join(format!(".{name}"));
    std::fs::write(&hidden, text)?;
    std::fs::rename(hidden, directory.join("in").join(name))?;
    Ok(())
}

fn names(directory: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pickup_files_are_submitted_and_invalid_ones_moved_aside() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let root = directory.path();
    let node = Node::start(root, &config(root, &to_sink(&sink))).await?;
    eventually("the directories", async || root.join("bad").exists().then_some(())).await?;
    let single =
        "x-sender: a@client.example\nx-receiver: b@x.example\nx-job: j7\nSubject: one\n\n.\n";
    let batch =
        "MAIL FROM:<a@client.example>\nRCPT TO:<c@x.example>\nDATA\nSubject: two\n\n..\n.\n";
    let merge = "XMRG FROM:<a@client.example>\nXDFN name=Dora\nRCPT TO:<d@x.example>\n\
        XDFN name=Emil\nRCPT TO:<e@x.example>\nXPRT 1 LAST\nSubject: [name]\n\n..\n.\n";
    let broken = "Subject: three\n\nto nobody\n";
    for (name, text) in [("1", single), ("2", batch), ("3", broken), ("4", merge)] {
        drop_in(root, name, text)?;
    }
    let received = node.row("r", "b@x.example").await?;
    assert_eq!((received["srcType"].as_str(), received["jobId"].as_str()), ("api", "j7"));
    for to in ["b@x.example", "c@x.example", "d@x.example", "e@x.example"] {
        let delivered = node.row("d", to).await?;
        assert_eq!(delivered["srcMta"], "mta.example (127.0.0.1)");
    }
    let messages = sink.wait_for(4).await;
    for message in &messages {
        let text = String::from_utf8_lossy(&message.data);
        ensure!(text.starts_with("Received: by mta.example (Convoy, from pickup)"), "{text}");
        let name = ["d@", "e@"].iter().position(|to| message.recipients[0].contains(to));
        let named = name.is_none_or(|name| text.contains(["Subject: Dora", "Subject: Emil"][name]));
        ensure!(named, "{text}");
        ensure!(text.ends_with("\r\n\r\n.\r\n") && !text.contains("x-"), "{text}");
    }
    eventually("the broken file", async || names(&root.join("bad")).contains("3").then_some(()))
        .await?;
    eventually("the other files to be removed", async || {
        names(&root.join("in")).is_empty().then_some(())
    })
    .await?;
    node.wait_for_log("neither x-sender and x-receiver lines nor SMTP commands").await?;
    node.stop().await
}

const FILES: usize = 1500;

#[tokio::test(flavor = "multi_thread")]
async fn kills_during_pickup_lose_and_duplicate_no_message() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let root = directory.path();
    std::fs::create_dir(root.join("in"))?;
    for n in 0..FILES {
        let text = format!("x-sender:\nx-receiver: u{n}@x.example\nx-envid: {n}\n\nnumber {n}\n");
        drop_in(root, &n.to_string(), &text)?;
    }
    let mut node = Node::start(root, &config(root, &to_sink(&sink))).await?;
    for left in [1300, 900, 500] {
        // Kill the node in the middle of the pickup. At any such moment, some files are committed
        // to the queue but not yet removed from the directory.
        let waiting = async {
            while names(&root.join("in")).len() > left {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waiting)
            .await
            .context("no files are being picked up")?;
        node.kill().await?;
        node = Node::restart(root).await?;
    }
    let counts = eventually("a row for every file", async || {
        let mut counts: BTreeMap<(String, String), u32> = BTreeMap::new();
        for row in rows::read(root, "acct").ok()? {
            *counts.entry((row["type"].clone(), row["envId"].clone())).or_default() += 1;
        }
        let delivered = counts.keys().filter(|(kind, _)| kind == "d").count();
        (delivered == FILES && names(&root.join("in")).is_empty()).then_some(counts)
    })
    .await
    .with_context(|| format!("the node's log:\n{}", node.log()))?;
    let repeated: Vec<_> = counts.iter().filter(|(_, count)| **count != 1).collect();
    ensure!(repeated.is_empty(), "accepted or delivered twice: {repeated:?}");
    ensure!(counts.len() == 2 * FILES, "{} rows instead of {}", counts.len(), 2 * FILES);
    let came: BTreeSet<_> =
        sink.messages().into_iter().flat_map(|message| message.recipients).collect();
    ensure!(came.len() == FILES, "only {} messages arrived", came.len());
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn pipe_delivery_passes_the_message_and_uses_the_exit_code() -> Result<()> {
    let directory = TempDir::new()?;
    let root = directory.path();
    let script = "cat > \"$0.$1\"\ncase $1 in\nlate) echo come back >&2; exit 75 ;;\n\
                  gone) echo nobody here; exit 67 ;;\nesac\n";
    std::fs::write(root.join("script"), script)?;
    let domain = format!(" type pipe\n command \"/bin/sh {}/script $user\"", root.display());
    let node = Node::start(root, &config(root, &domain)).await?;
    eventually("the directories", async || root.join("bad").exists().then_some(())).await?;
    let text = "x-sender:\nx-receiver: good@x.example\nx-receiver: late@x.example\n\
                x-receiver: gone@x.example\nSubject: s\n\nhello\n";
    drop_in(root, "all", text)?;
    for (kind, to, status, said) in [
        ("d", "good", "2.0.0 (success)", "exit status: 0"),
        ("t", "late", "4.0.0 (transient failure)", "exit status: 75: come back"),
        ("b", "gone", "5.1.1 (bad destination mailbox address)", "exit status: 67: nobody here"),
    ] {
        let row = node.row(kind, &format!("{to}@x.example")).await?;
        assert_eq!((row["dlvType"].as_str(), row["dsnStatus"].as_str()), ("pipe", status));
        ensure!(row["dsnDiag"].ends_with(said), "{row:?}");
        let given = std::fs::read_to_string(root.join(format!("script.{to}")))?;
        ensure!(given.ends_with("\nSubject: s\n\nhello\n") && !given.contains('\r'), "{given}");
    }
    node.stop().await
}
