//! Tests of everyday administration with `mtactl`.

use anyhow::{Context, Result, ensure};
use convoy_tests::node::{Node, eventually, mtactl_as, program};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

async fn node(directory: &TempDir, sink: &Sink) -> Result<Node> {
    let config = format!(
        "smtp-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
         process-x-virtual-mta yes\n</source>\n\
         <virtual-mta v1>\n smtp-source-host 127.0.0.1 v1.example\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n\
         <acct-file acct.csv>\n records d, b, r\n</acct-file>\n",
        sink.address.port()
    );
    Node::start(directory.path(), &config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_queue_is_listed_and_delivers_after_resume() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "a.example/v1"]).await?;
    node.submit("user@a.example", "x-virtual-mta: v1\nx-job: spring\n").await?;
    node.submit("user@b.example", "").await?;
    sink.wait_for(1).await;

    // The delivered message leaves its queue only once its result is committed.
    let queues = eventually("the other queue to be empty", async || {
        let queues = node.mtactl(&["show", "queues"]).await.ok()?;
        (!queues.contains("b.example")).then_some(queues)
    })
    .await?;
    ensure!(queues.contains("a.example/v1"), "{queues}");
    let jobs = node.mtactl(&["show", "jobs"]).await?;
    ensure!(jobs.contains("spring"), "{jobs}");
    let vmtas = node.mtactl(&["show", "vmtas"]).await?;
    ensure!(vmtas.contains("v1"), "{vmtas}");
    let json = node.mtactl(&["--json", "list", "--queue", "a.example/v1"]).await?;
    ensure!(json.contains("user@a.example"), "{json}");
    ensure!(sink.messages().len() == 1, "the paused queue was delivered");

    node.mtactl(&["resume", "queue", "a.example/v1"]).await?;
    let messages = sink.wait_for(2).await;
    let text = String::from_utf8_lossy(&messages[1].data).into_owned();
    ensure!(!text.to_lowercase().contains("x-virtual-mta"), "{text}");
    assert_eq!(messages[1].helo, "v1.example");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rerouted_mail_is_sent_by_the_new_virtual_mta() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "a.example/{default}"]).await?;
    node.submit("user@a.example", "").await?;
    let printed = node.mtactl(&["reroute", "--queue", "a.example", "--to", "v1"]).await?;
    ensure!(printed.contains("1 recipient(s) rerouted."), "{printed}");
    assert_eq!(sink.wait_for(1).await[0].helo, "v1.example");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_and_delivered_mail_is_reported_in_every_output_format() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "a.example/*"]).await?;
    node.submit("user@a.example", "x-virtual-mta: v1\n").await?;
    node.submit("user@b.example", "").await?;
    node.row("d", "user@b.example").await?;

    let why = node.mtactl(&["why", "a.example"]).await?;
    ensure!(why.contains("a.example/v1: 1 recipient(s) wait until"), "{why}");
    ensure!(why.contains("mtactl resume queue 'a.example/*'"), "{why}");
    let lines = node.mtactl(&["--dom", "show", "topqueues", "--maxitems=100"]).await?;
    ensure!(lines.lines().any(|line| line == "queue[0].name=\"a.example/v1\""), "{lines}");
    let xml = node.mtactl(&["--xml", "show", "status"]).await?;
    ensure!(xml.starts_with("<rsp><data><mta>") && xml.ends_with("<succ/></rsp>\n"), "{xml}");
    let settings = node.mtactl(&["show", "vmta-settings", "v1"]).await?;
    ensure!(settings.contains("v1.example") && !settings.contains("retry-after"), "{settings}");

    let files = rows::files(directory.path(), "acct")?;
    let file = files.first().context("no accounting file")?.display().to_string();
    let found = node.mtactl(&["acct", "find", "--type", "d", "--csv", &file]).await?;
    assert_eq!(found.lines().count(), 2, "{found}");
    ensure!(found.starts_with("type,") && found.contains("user@b.example"), "{found}");
    let counted = node.json(&["acct", "stats", &file]).await?;
    assert_eq!(counted["line"][0]["name"], "b.example", "{counted}");
    assert_eq!(counted["all"]["delivered"], 1, "{counted}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn why_attributes_waiting_mail_to_a_paused_job() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "job", "spring"]).await?;
    node.submit("user@a.example", "x-job: spring\n").await?;
    // A connection that found nothing to send stays open briefly, so poll.
    let why = eventually("`why` to report the pause", async || {
        let why = node.mtactl(&["why", "a.example"]).await.ok()?;
        why.contains("wait until the job 'spring' is resumed").then_some(why)
    })
    .await?;
    ensure!(why.contains("mtactl resume job 'spring'") && !why.contains("mtactl resolve"), "{why}");
    node.mtactl(&["resume", "job", "spring"]).await?;
    sink.wait_for(1).await;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn acct_status_names_a_failing_pipe_and_its_waiting_rows() -> Result<()> {
    let directory = TempDir::new()?;
    let config = "smtp-listener 127.0.0.1:0\n\
                  <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
                  <domain *>\n type discard\n</domain>\n\
                  <acct-file |/bin/false>\n records r\n</acct-file>\n";
    let node = Node::start(directory.path(), config).await?;
    node.submit("user@a.example", "").await?;
    eventually("the row to wait for the restarted program", async || {
        let status = node.json(&["acct", "status"]).await.ok()?;
        let pipe = &status["pipe"][0];
        (pipe["failures"].as_u64()? > 1 && pipe["waitingRows"] == 1).then_some(())
    })
    .await?;
    let text = node.mtactl(&["acct", "status"]).await?;
    ensure!(text.contains("/bin/false") && text.contains("exit status: 1"), "{text}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_mail_is_accounted_as_bounced_by_the_administrator() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    for n in 0..3 {
        node.submit(&format!("user{n}@a.example"), "").await?;
    }
    node.mtactl(&["delete", "--queue", "a.example"]).await?;
    let bounced = eventually("the bounce rows of the deleted mail", async || {
        let rows = rows::read(&node.directory, "acct").ok()?;
        let bounced: Vec<_> = rows.into_iter().filter(|row| row["type"] == "b").collect();
        (bounced.len() == 3).then_some(bounced)
    })
    .await?;
    ensure!(bounced[0]["dsnDiag"].contains("deleted by administrator"), "{:?}", bounced[0]);
    let status = node.mtactl(&["status"]).await?;
    ensure!(status.contains("Traffic") && status.contains("Connections"), "{status}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_with_dsns_reports_each_recipient_once() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    for n in 0..3 {
        node.submit(&format!("user{n}@a.example"), "").await?;
    }
    // The pattern also matches the queue of the DSNs, which must survive the second run.
    for expected in [3, 0] {
        let done = node.json(&["delete", "--dsn", "--queue", "*/*"]).await?;
        ensure!(done["recipients"] == expected && done["notified"] == expected, "{done}");
    }
    node.mtactl(&["resume", "queue", "*/*"]).await?;
    let dsns = sink.wait_for(3).await;
    for rcpt in (0..3).map(|n| format!("user{n}@a.example")) {
        let reporting =
            dsns.iter().filter(|dsn| String::from_utf8_lossy(&dsn.data).contains(&rcpt));
        ensure!(reporting.count() == 1, "{rcpt}");
        let row = node.row("b", &rcpt).await?;
        ensure!(row["dsnDiag"].contains("deleted by administrator"), "{row:?}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn under_the_name_pmta_the_output_follows_powermta() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    node.submit("ann@a.example", "").await?;
    node.submit("bob@a.example", "x-virtual-mta: v1\n").await?;
    let pmta = directory.path().join("pmta");
    std::os::unix::fs::symlink(program("mtactl"), &pmta)?;
    let text = mtactl_as(&pmta, &node.directory, &["show", "vmtas"]).await?;
    let starts: Vec<_> = text.lines().flat_map(|line| line.split(' ').next()).collect();
    ensure!(starts == ["name", "---------", "v1", "{default}", "", "2"], "{text}");
    ensure!(node.mtactl(&["show", "vmtas"]).await?.lines().count() == 4);
    let text = mtactl_as(&pmta, &node.directory, &["--dom", "show", "queues"]).await?;
    ensure!(text.contains("queue[0].paused=\"yes\""), "{text}");
    let text = mtactl_as(&pmta, &node.directory, &["--dom", "show", "status"]).await?;
    ensure!(text.contains("status.queue.pipe.rcp=\"0\""), "{text}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_shows_the_smtp_transcript_of_the_next_connection() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.mtactl(&["pause", "queue", "a.example"]).await?;
    node.submit("user@a.example", "").await?;
    let tracing = node.mtactl(&["trace", "a.example"]);
    let going = async {
        // The only message must not leave before the trace is installed.
        node.wait_for_log("trace a.example: started").await?;
        node.mtactl(&["resume", "queue", "a.example"]).await
    };
    let (traced, _) = tokio::try_join!(tracing, going)?;
    for line in ["220 sink.example", "EHLO ", "MAIL FROM:<sender@client.example>", "354 "] {
        ensure!(traced.contains(line), "no {line:?} in\n{traced}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_accounting_file_begins_with_its_header() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    node.submit("one@a.example", "").await?;
    let rows = |count: usize| {
        let directory = directory.path().to_owned();
        eventually("rows", async move || {
            rows::read(&directory, "acct").ok().filter(|rows| rows.len() >= count)
        })
    };
    rows(2).await?;
    node.mtactl(&["rotate", "acct"]).await?;
    node.submit("two@a.example", "").await?;
    rows(4).await?;
    let files = rows::files(directory.path(), "acct")?;
    assert_eq!(files.len(), 2, "{files:?}");
    for file in &files {
        let text = std::fs::read_to_string(file)?;
        ensure!(text.starts_with("type,timeLogged,"), "{text}");
        assert_eq!(text.lines().count(), 3, "{text}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_killed_after_the_final_dot_lists_the_delivery_as_unknown() -> Result<()> {
    let behaviour = Behaviour { silent_after_dot: 1, ..Behaviour::new(Tls::NotOffered) };
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let first = node(&directory, &sink).await?;
    first.submit("user@a.example", "").await?;
    sink.wait_for(1).await;
    let nothing = first.mtactl(&["list", "--unknown"]).await?;
    ensure!(nothing.contains("0 recipient(s) shown."), "{nothing}");
    // The pause does not affect the delivery in flight. After the restart, it keeps the message
    // queued for inspection.
    first.mtactl(&["pause", "queue", "a.example"]).await?;
    first.kill().await?;

    let again = Node::restart(directory.path()).await?;
    let unknown = again.mtactl(&["list", "--unknown"]).await?;
    ensure!(unknown.contains("user@a.example") && unknown.contains("n1"), "{unknown}");
    let json = again.json(&["list", "--unknown"]).await?;
    let id = json["recipient"][0]["message"].as_str().context("no message")?.to_owned();
    let details = again.mtactl(&["show", "message", &id]).await?;
    ensure!(details.contains("it may have been delivered"), "{details}");
    ensure!(details.contains("led by n1") && details.contains("resume queue"), "{details}");
    let audit = again.mtactl(&["audit"]).await?;
    ensure!(audit.contains("total"), "{audit}");

    again.mtactl(&["resume", "queue", "a.example"]).await?;
    sink.wait_for(2).await;
    eventually("the in-doubt delivery to be resolved", async || {
        let unknown = again.mtactl(&["list", "--unknown"]).await.ok()?;
        unknown.contains("0 recipient(s) shown.").then_some(())
    })
    .await?;
    let details = again.mtactl(&["show", "message", &id]).await?;
    ensure!(details.contains("all its recipients are finished"), "{details}");
    let audit = again.json(&["audit"]).await?;
    assert_eq!(audit["total"]["delivered"], 1, "{audit}");
    assert_eq!(audit["difference"], 0, "{audit}");
    again.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_reports_its_cluster_status() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(&directory, &sink).await?;
    let status = node.mtactl(&["cluster", "status"]).await?;
    for expected in ["No cluster", "mta.example", "meta", "p0", "Can lose: no node"] {
        ensure!(status.contains(expected), "no {expected:?} in\n{status}");
    }
    let refused = node.mtactl(&["cluster", "drain", "n1"]).await;
    ensure!(
        refused.is_err_and(|e| e.to_string().contains("cluster init")),
        "`cluster drain` succeeded on a standalone node"
    );
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mtactl_explains_that_no_node_is_running() -> Result<()> {
    let directory = TempDir::new()?;
    let socket = directory.path().join("none.sock").display().to_string();
    let mtactl = program("mtactl").display().to_string();
    let (good, printed) =
        convoy_tests::programs::try_run(&mtactl, &["--socket", &socket, "status"]).await?;
    ensure!(!good && printed.contains(&socket), "{printed}");
    printed.contains("mtad").then_some(()).context("the message does not say what to do")
}
