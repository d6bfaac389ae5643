//! No record is lost under default settings, and a command acts on all that matches, or fails.

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::{Client, submit};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::json;
use tempfile::TempDir;

const BASE: &str = "smtp-listener 127.0.0.1:0\n<acct-file acct.csv>\n</acct-file>\n\
    <virtual-mta news>\n</virtual-mta>\n\
    <source 127.0.0.1>\nalways-allow-relaying yes\nallow-mailmerge yes\ndefault-virtual-mta news\n\
    </source>\n";
const DISCARD: &str = "<domain *>\ntype discard\n</domain>\n";

async fn start(more: &str) -> Result<(TempDir, Node)> {
    let directory = TempDir::new()?;
    let more = more.replace("DIR", &directory.path().display().to_string());
    TestCa::new("test")?.issue(&["mta.example"])?.write(&directory.path().join("api.pem"))?;
    let node = Node::start(directory.path(), &format!("{BASE}{more}")).await?;
    Ok((directory, node))
}

async fn ctl(node: &Node, command: &str) -> Result<String> {
    let command = command.replace("DIR", &node.directory.display().to_string());
    node.mtactl(&Vec::from_iter(command.split(' '))).await
}

async fn refusal(node: &Node, command: &str) -> Result<String> {
    Ok(format!("{:#}", ctl(node, command).await.err().context(format!("{command} succeeded"))?))
}

/// The local part and source of each entry.
async fn listed(node: &Node) -> Result<String> {
    let text = ctl(node, "suppress export").await?;
    let mut entries = Vec::new();
    for row in csv::Reader::from_reader(text.as_bytes()).deserialize() {
        let row: std::collections::HashMap<String, String> = row?;
        let end = if row["expires"].is_empty() { "" } else { "*" };
        entries.push(format!(
            "{}:{}{end}",
            row["address"].replace("@x.example", ""),
            row["source"]
        ));
    }
    entries.sort();
    Ok(entries.join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_changes_all_that_its_names_mean_or_fails() -> Result<()> {
    let (_directory, node) = start(DISCARD).await?;
    ctl(&node, "pause queue x.example").await?;
    let to = Vec::from_iter((0..300).map(|n| format!("r{n}@x.example")));
    submit(node.listeners[0], &Vec::from_iter(to.iter().map(String::as_str)), "\r\n").await?;
    node.submit("other@y.example", "").await?;
    node.row("d", "other@y.example").await?;
    for (command, error) in [
        ("delete --queue x.example", "'x.example/*'"),
        ("list --queue x.example --hold", "'x.example/*'"),
        ("delete --tenant acme", "no tenant"),
        ("list --user app --release", "no user"),
        ("delete --queue x.example/new", "no virtual MTA"),
        ("pause queue x.example/new", "no virtual MTA"),
        ("set queue --mode=backoff */new", "no virtual MTA"),
        ("disable source 192.0.2.1 x.example", "192.0.2.1"),
        ("delete --queue */* --job=", "--job"),
    ] {
        let text = refusal(&node, command).await?;
        ensure!(text.contains(error), "{command}: {text}");
    }
    ensure!(ctl(&node, "list --hold --maxitems 10").await?.contains("10 recipient(s) held"));
    ensure!(ctl(&node, "list --hold").await?.contains("290 recipient(s) held"));
    ctl(&node, "resume queue x.example").await?;
    ensure!(ctl(&node, "list --release").await?.contains("300 recipient(s) released"));
    node.row("d", "r299@x.example").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsubscribe_goes_away_only_when_it_is_named() -> Result<()> {
    let (directory, node) = start(DISCARD).await?;
    std::fs::write(directory.path().join("list"), "ann@x.example\nbob@x.example\n")?;
    for command in [
        "suppress add ann@x.example --source unsubscribe --allow-transactional",
        "suppress add cy@x.example --source complaint",
        "suppress import DIR/list --source bounce",
        "backup DIR/backup",
    ] {
        ctl(&node, command).await?;
    }
    let (_other_directory, other) = start(DISCARD).await?;
    other.mtactl(&["restore", &directory.path().join("backup").display().to_string()]).await?;
    for node in [&node, &other] {
        assert_eq!(listed(node).await?, "ann:bounce ann:unsubscribe bob:bounce cy:complaint");
        ctl(node, "suppress add ann@x.example cy@x.example --expires 1d").await?;
        ctl(node, "suppress remove --since 1h").await?;
        assert_eq!(listed(node).await?, "ann:unsubscribe cy:complaint");
        ctl(node, "suppress remove --since 1h --source unsubscribe").await?;
        assert_eq!(listed(node).await?, "cy:complaint");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accounting_file_suppresses_only_what_delivery_would() -> Result<()> {
    let (directory, node) = start(DISCARD).await?;
    let file = "type,orig,rcpt,dsnAction,dsnStatus,dsnDiag\n\
        b,n@n.example,dead@x.example,failed,5.1.1 (bad mailbox),\"smtp;550 5.1.1 user unknown, sorry\"\n\
        rb,n@n.example,late@x.example,failed,5.1.1,smtp;550 5.1.1 no such user\n\
        b,n@n.example,gone@x.example,failed,5.1.2 (bad destination system),\n\
        f,n@n.example,angry@x.example,,,\n\
        b,n@n.example,blocked@x.example,failed,5.7.1,smtp;550 5.7.1 rejected as spam\n\
        b,n@n.example,full@x.example,failed,5.2.2,smtp;552 5.2.2 over quota\n\
        b,n@n.example,expired@x.example,failed,4.4.7,smtp;550 5.1.1 user unknown\n\
        b,n@n.example,deleted@x.example,failed,5.0.0,x-pmta;deleted by administrator\n\
        t,n@n.example,deferred@x.example,delayed,4.1.1,smtp;450 4.1.1 user unknown\n\
        d,n@n.example,fine@x.example,relayed,2.0.0,smtp;250 ok\n\
        tq,,,delayed,4.4.1,\n\
        rcpt,type,bounceCat\nold@x.example,b,bad-mailbox\nspam@x.example,b,spam-related\n";
    std::fs::write(directory.path().join("old.csv"), file)?;
    let said = ctl(&node, "suppress import DIR/old.csv").await?;
    ensure!(said.contains("Left out 8 record(s)"), "{said}");
    let expected = "angry:complaint dead:bounce gone:bounce* late:bounce old:bounce";
    assert_eq!(listed(&node).await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_undoes_a_later_change_of_a_credential_only_by_name() -> Result<()> {
    let (_directory, node) = start(DISCARD).await?;
    for command in [
        "user create app",
        "user create same",
        "apikey create shop",
        "webhook create crm --url http://127.0.0.1:9/",
        "backup DIR/backup",
        "user delete app",
        "apikey delete shop",
        "webhook delete crm",
    ] {
        ctl(&node, command).await?;
    }
    let backup = node.directory.join("backup").display().to_string();
    let kept = async |revive| -> Result<_> {
        Ok(node.json(&["restore", &backup, "--revive", revive]).await?["laterChange"].clone())
    };
    assert!(kept("none").await.is_err());
    let all = node.json(&["restore", &backup]).await?;
    assert_eq!(all["laterChange"], json!(["user app", "API key shop", "webhook crm"]));
    refusal(&node, "user show app").await?;
    assert_eq!(kept("crm").await?, json!(["user app", "API key shop"]));
    ctl(&node, "webhook show crm").await?;
    kept("*").await?;
    ctl(&node, "user show app").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_gives_each_recipient_one_copy_and_a_second_request_another() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let (directory, node) = start(&format!(
        "<domain *>\nsmtp-hosts [127.0.0.1]:{}\nmax-smtp-out 1\n</domain>\n\
         <transmissions-api>\napi-key key-1\n<transmissions-api-listener 127.0.0.1:0>\n\
         tls-certificate DIR/api.pem\n</transmissions-api-listener>\n</transmissions-api>\n",
        sink.address.port()
    ))
    .await?;
    submit(node.listeners[0], &["smtp@x.example", "SMTP@X.example"], "\r\n").await?;
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    let merge = "XMRG FROM:<a@a.example>|XDFN a=\"1\"|RCPT TO:<merge@x.example>|XDFN a=\"1\"|\
                 RCPT TO:<merge@x.example>|XDFN a=\"2\"|RCPT TO:<merge@x.example>|XPRT 1 LAST|\r\n[a]\r\n.";
    for line in merge.split('|') {
        client.send(line).await?;
        ensure!(client.reply().await?.code < 400, "{line}");
    }
    let url = format!("https://{}/api/v1/transmissions", node.api[0]);
    let to = |name: &str, a: u32| json!({"address": format!("{name}@x.example"), "substitution_data": {"a": a}});
    let content = json!({"from": "a@a.example", "subject": "{{a}}", "text": "x", "headers": {"Message-ID": "<1@a.example>"}});
    for recipients in [
        json!([to("http", 1), to("http", 1), to("http", 2)]),
        json!([to("again", 1)]),
        json!([to("again", 1)]),
    ] {
        let body = json!({"recipients": recipients, "content": content}).to_string();
        let (key, kind) = ("Authorization: key-1", "Content-Type: application/json");
        run("curl", &["-sSfk", "-H", key, "-H", kind, "-d", &body, &url]).await?;
    }
    let is_empty = async || ctl(&node, "list").await.ok().filter(|it| it.contains("\n0 recipient"));
    eventually("an empty queue", is_empty).await?;
    node.stop().await?;
    let mut got = Vec::from_iter(
        convoy_tests::rows::read(directory.path(), "acct")?
            .iter()
            .map(|row| row["rcpt"].replace("@x.example", "")),
    );
    got.sort();
    assert_eq!(got.join(" "), "again again http http merge merge smtp");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_rate_limit_outlasts_a_restart_and_delays_no_other_queue() -> Result<()> {
    let (directory, node) =
        start("<domain *>\ntype discard\nmax-msg-rate 1/h\n</domain>\n").await?;
    node.submit("first@x.example", "").await?;
    node.row("d", "first@x.example").await?;
    let file = directory.path().join("spool/rate-debts");
    eventually("the file", async || file.exists().then_some(())).await?;
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    node.submit("second@x.example", "").await?;
    node.submit("first@y.example", "").await?;
    node.row("d", "first@y.example").await?;
    ensure!(ctl(&node, "list").await?.contains("second@x.example"));
    Ok(())
}
