//! Tests of `mtad --export-mail` and `mtactl import-mail`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_proto::events::{EventType, ReadEventsRequest};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::objects::Objects;
use convoy_tests::programs::try_run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_message;
use tempfile::TempDir;

const BULK: &str = "<virtual-mta bulk>\n</virtual-mta>\n";

async fn export(directory: &Path, file: &str) -> Result<(bool, String)> {
    let [mtad, config] =
        [program("mtad"), directory.join("config")].map(|it| it.display().to_string());
    try_run(&mtad, &["--config", &config, "--export-mail", file]).await
}

fn store_files(directory: &Path) -> Result<BTreeMap<OsString, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory.join("spool/store"))? {
        let entry = entry?;
        // The ballast is large and has no content.
        if entry.file_name() != "BALLAST" {
            files.insert(entry.file_name(), fs::read(entry.path())?);
        }
    }
    Ok(files)
}

fn delivered(sink: &Sink, to: &str) -> usize {
    sink.messages().iter().flat_map(|it| &it.recipients).filter(|it| it.contains(to)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exports_of_replicas_that_differ_queue_each_unfinished_recipient_once() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let at = |name: &str| directory.path().join(name).display().to_string();
    let common = format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n \
         process-x-virtual-mta yes\n</source>\n<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let shared = format!("queue-partitions 2\n{common}{BULK}");
    let mut old = Cluster::bootstrap(ClusterSpec::steady(3, Path::new(&at("old")), shared)).await?;
    old.wait_redundant().await?;
    for group in ["meta", "accounting", "p0", "p1"] {
        old.transfer(group, 0).await?;
    }
    for queues in ["early.test/*", "late.test/*"] {
        old.mtactl(0, &["pause", "queue", queues]).await?;
    }
    let (smtp, large) = (old.member(0).smtp, test_message::text(1, 3 << 20));
    let annotated = "x-job: spring\r\nX-MSYS-API: {\"metadata\": {\"a\": \"b\"}}\r\n\r\nHello\r\n";
    submit(smtp, &["ann@early.test", "bob@late.test", "held@late.test"], annotated).await?;
    submit(smtp, &["cy@early.test"], "Subject: finished\r\n\r\nHello\r\n").await?;
    submit(smtp, &["large@late.test"], &large).await?;
    submit(smtp, &["bulk@late.test"], "x-virtual-mta: bulk\r\n\r\nHello\r\n").await?;
    old.wait_audited().await?;

    // Node 2 misses the deliveries and the hold. Node 0 is killed before it writes its state.
    old.kill(2).await?;
    old.mtactl(0, &["resume", "queue", "early.test/*"]).await?;
    eventually("two results", async || (old.queued().await.ok()? == 4).then_some(())).await?;
    old.mtactl(0, &["list", "--rcpt", "held@late.test", "--hold"]).await?;
    let (stale, recent) = (at("stale.mail"), at("recent.mail"));
    let (is_done, said) = export(&old.member(0).directory, &recent).await?;
    ensure!(!is_done && said.contains("running") && !Path::new(&recent).exists(), "{said}");
    submit(smtp, &["last@late.test"], "Subject: last\r\n\r\nHello\r\n").await?;
    old.kill(0).await?;
    old.kill(1).await?;
    for (node, file) in [(2, &stale), (0, &recent)] {
        let directory = &old.member(node).directory;
        let before = store_files(directory)?;
        let (is_done, said) = export(directory, file).await?;
        ensure!(is_done && said.contains("2 of 2 partitions"), "{said}");
        ensure!(store_files(directory)? == before, "the export has changed the store");
        assert_eq!(fs::metadata(file)?.permissions().mode() & 0o777, 0o600);
    }

    fs::create_dir(at("new"))?;
    let config = format!("smtp-listener 127.0.0.1:0\nqueue-partitions 3\n{common}");
    let new = Node::start(Path::new(&at("new")), &config).await?;
    let whole = fs::read(&recent)?;
    fs::write(at("short.mail"), &whole[..whole.len() - 1])?;
    let refused = new.mtactl(&["import-mail", &stale, &at("short.mail")]).await.err();
    let refused = refused.context("a truncated file was imported")?.to_string();
    ensure!(refused.contains("truncated"), "{refused}");

    new.mtactl(&["pause", "job", "spring"]).await?;
    let first = new.json(&["import-mail", &stale, &recent]).await?;
    ensure!(first["messages"] == 4 && first["recipients"] == 5, "{first}");
    assert_eq!(first["held"][0]["lacks"], "virtual MTA bulk");
    let job = new.mtactl(&["list", "--jobid", "spring"]).await?;
    ensure!(job.contains("bob@") && job.contains("held@") && !job.contains("ann@"), "{job}");
    new.mtactl(&["resume", "job", "spring"]).await?;
    let arrived = sink.wait_for(5).await;
    ensure!(arrived.iter().any(|it| it.data.ends_with(&large.as_bytes()[1000..])));

    let objects = Objects::connect(&new.directory, Duration::from_secs(30)).await?;
    let request =
        ReadEventsRequest { types: vec![EventType::Delivery.into()], ..Default::default() };
    let events = eventually("three deliveries", async || {
        let page = objects.message_events().read(request.clone()).await.ok()?.into_inner();
        (page.events.len() >= 3).then_some(page.events)
    });
    let bob = events.await?.into_iter().find(|event| event.recipient == "bob@late.test");
    assert_eq!(bob.context("no event")?.metadata, r#"{"a":"b"}"#);

    let again = new.json(&["import-mail", &recent, &stale]).await?;
    ensure!(again["messages"] == 0, "{again}");
    let left = new.mtactl(&["list"]).await?;
    ensure!(left.contains("held@") && left.contains("bulk@"), "{left}");
    let counts = ["ann@", "cy@", "bob@", "large@", "last@", "held@", "bulk@"];
    assert_eq!(counts.map(|to| delivered(&sink, to)), [1, 1, 1, 1, 1, 0, 0]);
    new.stop().await
}
