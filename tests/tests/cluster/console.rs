//! Tests the web console in headless Chromium against three nodes. This file sets up the cluster
//! and its mail. The scripts in `tests/console/` drive the browser, and ask this process to run
//! `mtactl`, submit mail or kill a node.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::certificates::{Identity, TestCa};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec, STEADY_LEADERS};
use convoy_tests::node::eventually;
use convoy_tests::package_directory;
use convoy_tests::programs::{free_port, tools};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

/// Markup that leaves an attribute and an element, runs a script and loads an image.
const HOSTILE: &str =
    r#""'><img id=hostile src=/hostile onerror=alert(1)><script>alert(2)</script>"#;
/// The same for a place that allows no spaces.
const HOSTILE_WORD: &str = "'><svg/id=hostile/onload=alert(3)>&amp;";

/// The part of the shared configuration that the nodes start with.
const SOURCE: &str = "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n\
    process-x-virtual-mta yes\n default-virtual-mta v1\n \
    smtp-max-auth-failure-rate 3/h\n</source>\n\
    <virtual-mta v1>\n smtp-source-host 127.0.0.11 out1.example\n</virtual-mta>\n\
    <virtual-mta v2>\n smtp-source-host 127.0.0.12 out2.example\n</virtual-mta>\n";

/// The pages show exact numbers of attempts, and a refusal on a shared connection is repeated.
fn shared_config(sink: &Sink) -> String {
    format!(
        "{SOURCE}{STEADY_LEADERS}http-access 127.0.0.2 monitor\nhttp-redirect-to-https no\n\
         <smtp-pattern-list busy>\n reply /not now/ mode=backoff\n</smtp-pattern-list>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n use-starttls yes\n smtp-pattern-list busy\n \
         retry-after 1h\n share-connections no\n</domain>\n",
        sink.address.port()
    )
}

async fn push(cluster: &Cluster, file: &Path, text: &str, comment: &str) -> Result<String> {
    std::fs::write(file, text)?;
    cluster.mtactl(0, &["config", "push", &file.to_string_lossy(), "--comment", comment]).await
}

/// Moves the nodes to a shared configuration, and returns the ports of their consoles.
async fn configure(cluster: &Cluster, file: &Path, identity: &Identity) -> Result<Vec<u16>> {
    push(cluster, file, SOURCE, "Start").await?;
    let mut ports = Vec::new();
    for number in cluster.all() {
        let (directory, port) = (&cluster.member(number).directory, free_port()?);
        let certificate = directory.join("mail.pem");
        identity.write(&certificate)?;
        let own = format!(
            "http-mgmt-port {port}\nsmtp-server-tls-certificate {}\n",
            certificate.display()
        );
        let path = directory.join("config");
        std::fs::write(&path, std::fs::read_to_string(&path)?.replace(SOURCE, &own))?;
        ports.push(port);
    }
    cluster.mtactl(0, &["reload"]).await?;
    Ok(ports)
}

async fn submit(cluster: &Cluster, number: u8, to: &[String], headers: &str) -> Result<()> {
    let mut client = Client::connect(cluster.member(number).smtp).await?;
    client.ehlo().await?;
    let to: Vec<_> = to.iter().map(String::as_str).collect();
    let reply = client.message("news@shop.example", &to, &format!("{headers}\n\nhello")).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}

/// Each node gets mail that is delivered, bounced and deferred.
async fn submit_mail(cluster: &Cluster) -> Result<()> {
    for node in cluster.all() {
        let to = |local: &str, domain: &str, count: u8| -> Vec<_> {
            (0..count).map(|n| format!("{local}{node}{n}@{domain}")).collect()
        };
        submit(cluster, node, &to("ann", "good.test", 5), "x-job: spring").await?;
        let second = [to("bob", "good.test", 3), to("gone", "good.test", 1)].concat();
        submit(cluster, node, &second, "x-virtual-mta: v2").await?;
        let deferred = [to("full", "busy.test", 8), to("evil", "busy.test", 1)].concat();
        submit(cluster, node, &deferred, "x-job: spring").await?;
    }
    submit(cluster, 0, &["slow@slow.test".to_owned()], "x-job: spring").await?;
    let headers = format!("x-job: {HOSTILE_WORD}\nSubject: =?utf-8?q?Gr=C3=BC=C3=9Fe?= {HOSTILE}");
    submit(cluster, 1, &[format!("\"evil{HOSTILE_WORD}\"@busy.test")], &headers).await?;
    let is_tried = async || {
        let listed = cluster.mtactl(0, &["list", "--maxitems", "100", "--json"]).await.ok()?;
        let count = |text| listed.matches(text).count();
        (count("is full") >= 24 && count("alert(2)") >= 4 && count("good.test") == 0).then_some(())
    };
    eventually("the first attempts", is_tried).await
}

/// Creates the other objects that the pages show, and returns the tokens of the API keys by name.
async fn create_objects(cluster: &Cluster) -> Result<Value> {
    for command in [
        &["tenant", "create", "acme", "--max-msg-rate", "100/s"][..],
        &["user", "create", "shop"],
        &["suppress", "add", "left@good.test", "--reason", HOSTILE],
        &["pause", "job", &format!("old{HOSTILE_WORD}"), "--reason", HOSTILE],
        &["disable", "source", "127.0.0.12", "slow.test/*"],
    ] {
        cluster.mtactl(0, command).await?;
    }
    let mut tokens = json!({});
    for (name, scope) in [
        ("ada", "admin"),
        ("olga", "operator"),
        ("max", "monitor"),
        ("leaver", "monitor"),
        ("app", "send"),
        ("old", "send"),
    ] {
        let key = cluster.json(0, &["apikey", "create", name, "--scope", scope]).await?;
        tokens[name] = key["token"].clone();
    }
    Ok(tokens)
}

/// Carries out a request of the script.
async fn serve(cluster: &mut Cluster, request: &str) -> Result<String> {
    let words: Vec<String> = serde_json::from_str(request)?;
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["mtactl", ref arguments @ ..] => cluster.mtactl(2, arguments).await,
        ["submit", to, ref job @ ..] => {
            let job = format!("x-job: {}", job.first().unwrap_or(&"late"));
            submit(cluster, 0, &[to.to_owned()], &job).await.map(|()| to.into())
        }
        ["kill", number] => cluster.kill(number.parse()?).await.map(|_| number.into()),
        ["log"] => Ok(cluster.log(0)),
        _ => bail!("unknown request {request}"),
    }
}

/// Runs the script, which writes one request on each line and reads the reply as a JSON string.
async fn browse(cluster: &mut Cluster, setup: &Value) -> Result<()> {
    let mut script = Command::new("node")
        .arg(package_directory().join("console/main.js"))
        .arg(setup.to_string())
        .env("NODE_PATH", tools().join("browser/node_modules"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot run Node.js")?;
    let mut replies = script.stdin.take().context("no standard input")?;
    let mut requests = BufReader::new(script.stdout.take().context("no standard output")?).lines();
    while let Some(request) = requests.next_line().await? {
        let reply = json!(serve(cluster, &request).await?);
        replies.write_all(format!("{reply}\n").as_bytes()).await?;
    }
    ensure!(script.wait().await?.success(), "the browser test failed: see its output");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_works_in_a_browser() -> Result<()> {
    let directory = TempDir::new()?;
    let identity = TestCa::new("test")?.issue(&["mta.example", "127.0.0.1"])?;
    let behaviour = Behaviour::new(Tls::Offered(identity.server_config(None)?))
        .answering("gone", "550 5.1.1 no such user")
        .answering("full", "452 4.2.2 the mailbox is full")
        .answering("slow", "450 4.7.0 not now")
        .answering("evil", &format!("451 4.3.0 {HOSTILE} {}", "x".repeat(150)));
    let sink = Sink::start(behaviour).await?;
    let mut cluster =
        Cluster::bootstrap(ClusterSpec::new(3, directory.path(), SOURCE.into())).await?;
    let file = directory.path().join("shared.conf");
    let ports = configure(&cluster, &file, &identity).await?;
    push(&cluster, &file, &format!("{}# {HOSTILE}\n", shared_config(&sink)), HOSTILE).await?;
    submit_mail(&cluster).await?;
    let setup = json!({
        "ports": ports,
        "tokens": create_objects(&cluster).await?,
        "configFile": file,
        "hostile": HOSTILE,
        "hostileWord": HOSTILE_WORD,
    });
    browse(&mut cluster, &setup).await
}
