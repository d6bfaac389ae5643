//! Tests of the preview of a configuration, and of the mail of a virtual MTA that it removes.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns;
use convoy_tests::node::{Node, base_config, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// A pool of `members`, whose EHLO names begin with their own, and a route for `x.test`.
fn pool(members: &[&str], sink: &Sink) -> String {
    let (mut sections, mut lines) = (String::new(), String::new());
    for name in members {
        sections += &format!(
            "<virtual-mta {name}>\n smtp-source-host 127.0.0.1 {name}.example\n</virtual-mta>\n"
        );
        lines += &format!(" virtual-mta {name}\n");
    }
    format!(
        "{sections}<virtual-mta-pool news>\n{lines}</virtual-mta-pool>\n\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-virtual-mta yes\n \
         default-virtual-mta news\n</source>\n\
         <domain x.test>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
        sink.address.port()
    )
}

/// Waits for `count` messages, which must be all, and come from the member `kept`.
async fn expect_from_kept(sink: &Sink, count: usize) -> Result<()> {
    eventually("the mail", async || (sink.messages().len() >= count).then_some(())).await?;
    let names: Vec<String> = sink.messages().into_iter().map(|it| it.helo).collect();
    assert_eq!(names, vec!["kept.example"; count]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_and_a_restart_move_pool_mail_and_leave_other_mail() -> Result<()> {
    let (directory, names) = (TempDir::new()?, dns::serve(HashMap::new()).await?);
    let deferring = Behaviour::new(Tls::NotOffered).answering("x.test", "450 4.2.1 later");
    let deferring = Sink::start(deferring).await?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let configure = |members: &[&str], sink: &Sink| {
        let (base, pool) = (base_config(directory.path()), pool(members, sink));
        let text = format!(
            "{base}smtp-listener 127.0.0.1:0\nname-server {names}\n{pool}\
             <acct-file acct.csv>\n records d, t\n</acct-file>\n"
        );
        std::fs::write(directory.path().join("config"), text)
    };
    configure(&["first", "second"], &deferring)?;
    let node = Node::restart(directory.path()).await?;
    for (to, header) in [("a@x.test", ""), ("b@x.test", ""), ("c@x.test", "x-virtual-mta: first\n")]
    {
        node.submit(to, header).await?;
        node.row("t", to).await?;
    }

    configure(&["kept"], &sink)?;
    let only_kept = std::fs::read_to_string(directory.path().join("config"))?;
    std::fs::write(
        directory.path().join("config"),
        only_kept + "<virtual-mta second>\n</virtual-mta>\n",
    )?;
    let stranded = "1 recipient(s) are stranded";
    let preview = node.mtactl(&["reload", "--dry-run"]).await?;
    for part in [
        "For 1 recipient(s) in x.test/second:",
        &format!("-> [127.0.0.1]:{}", sink.address.port()),
        "127.0.0.1 second.example -> \"\"",
        "1 recipient(s) of a pool move to kept",
        stranded,
        "DSNs leave from the host's address",
    ] {
        ensure!(preview.contains(part), "{part}: {preview}");
    }
    assert_eq!(node.mtactl(&["reload", "--dry-run"]).await?, preview, "nothing was applied");

    let said = node.mtactl(&["reload"]).await?;
    ensure!(
        said.contains(stranded) && said.contains("reroute --queue '*/first' --to 'news'"),
        "{said}"
    );
    node.row("d", "a@x.test").await?;
    expect_from_kept(&sink, 1).await?;

    node.stop().await?;
    configure(&["kept"], &sink)?;
    let node = Node::restart(directory.path()).await?;
    expect_from_kept(&sink, 2).await?;
    ensure!(node.mtactl(&["reload", "--dry-run"]).await?.contains(stranded));
    node.mtactl(&["reroute", "--queue", "*/first", "--to", "news"]).await?;
    expect_from_kept(&sink, 3).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_and_a_reload_count_the_scheduled_mail_of_a_removed_member() -> Result<()> {
    let (directory, names) = (TempDir::new()?, dns::serve(HashMap::new()).await?);
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let configure = |member: &str| {
        let (base, pool) = (base_config(directory.path()), pool(&[member], &sink));
        let text = format!(
            "{base}smtp-listener 127.0.0.1:0\nname-server {names}\n{pool}\
             <source 127.0.0.1>\n process-x-schedule yes\n</source>\n"
        );
        std::fs::write(directory.path().join("config"), text)
    };
    configure("retired")?;
    let node = Node::restart(directory.path()).await?;
    let schedule = "X-Schedule: 2099-01-01 10:00:00/2099-01-01 11:00:00\n";
    node.submit("a@x.test", schedule).await?;
    node.submit("b@x.test", &format!("{schedule}x-virtual-mta: retired\n")).await?;

    configure("kept")?;
    for command in [&["reload", "--dry-run"][..], &["reload"]] {
        let said = node.mtactl(command).await?;
        for part in ["1 recipient(s) of a pool move to kept", "1 recipient(s) are stranded"] {
            ensure!(said.contains(part), "{part}: {said}");
        }
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_moves_the_mail_of_a_member_that_a_push_has_removed() -> Result<()> {
    let (directory, names) = (TempDir::new()?, dns::serve(HashMap::new()).await?);
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let shared = format!("name-server {names}\n{}", pool(&["retired"], &sink));
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    cluster.mtactl(0, &["pause", "queue", "*/retired"]).await?;
    for number in cluster.all() {
        cluster.submit_to(number, &format!("r{number}@x.test")).await?;
    }
    let file = directory.path().join("new.conf").display().to_string();
    std::fs::write(&file, cluster.shared().replace("127.0.0.1 retired", "192.0.2.99 retired"))?;
    let warned = cluster.mtactl(1, &["config", "push", &file, "--dry-run"]).await?;
    ensure!(warned.contains("has the source address(es) 192.0.2.99\n"), "{warned}");
    std::fs::write(&file, cluster.shared().replace("retired", "kept"))?;
    eventually("all mail in the preview", async || {
        let preview = cluster.json(1, &["config", "push", &file, "--dry-run"]).await.ok()?;
        (preview["queuedMail"]["removed"][0]["paused"] == 3).then_some(())
    })
    .await?;
    let said = cluster.mtactl(1, &["config", "push", &file]).await?;
    ensure!(said.contains("move to kept when they are resumed"), "{said}");

    let leader = cluster.wait_leader("p0").await?;
    cluster.kill(leader).await?;
    cluster.restart(leader).await?;
    cluster.wait_healthy().await?;
    assert!(sink.messages().is_empty(), "paused mail stays");
    cluster.mtactl(0, &["resume", "queue", "*/retired"]).await?;
    expect_from_kept(&sink, 3).await
}
