//! Tests of content filters on a real node: Rspamd and OpenDKIM as milters, and a hook in Python.

use std::fs::{File, Permissions};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// With `X` in front, Rspamd rejects a message. `Y` adds a header, and `Z` rewrites the subject.
const GTUBE: &str = "JS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X";
const SECRET: &str = "whsec_UmVwbGFjZSB0aGlzIGV4YW1wbGUga2V5";

/// A server and its workers; they are killed when it is dropped.
pub(crate) struct Server(Child);

impl Server {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        Ok(Self(child.with_context(|| format!("cannot run {command:?}: `make test` installs it"))?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ended = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Starts Rspamd without any module or map, with one milter per port and option. Its only name
/// server is `dns`.
async fn rspamd(directory: &Path, dns: &UdpSocket, milters: &[(u16, &str)]) -> Result<Server> {
    let (at, dns) = (directory.display(), dns.local_addr()?);
    let mut config = format!(
        r#"options {{
            filters = ""; enable_test_patterns = true; disable_monitoring = true;
            disable_hyperscan = true; url_tld = "{at}/tlds"; tempdir = "{at}"; hs_cache_dir = "{at}";
            dns {{ nameserver = ["{dns}"]; }}
        }}
        logging {{ type = "console"; level = "info"; }}
        actions {{ reject = 15; rewrite_subject = 8; add_header = 6; }}
        "#
    );
    for (port, option) in milters {
        config += &format!(
            r#"worker "rspamd_proxy" {{
                bind_socket = "127.0.0.1:{port}"; count = 1; milter = true; {option}
                upstream "local" {{ default = true; self_scan = true; }}
            }}
            "#
        );
    }
    std::fs::write(directory.join("rspamd.conf"), config)?;
    // Compiling the real list of top-level domains takes seconds.
    std::fs::write(directory.join("tlds"), "example\n")?;
    std::fs::set_permissions(directory, Permissions::from_mode(0o777))?;
    let mut command = Command::new("rspamd");
    command.arg("--no-fork").arg("-c").arg(directory.join("rspamd.conf"));
    command.args(["DBDIR", "RUNDIR", "LOCAL_CONFDIR"].map(|name| format!("--var={name}={at}")));
    if geteuid().is_root() {
        command.args(["-u", "_rspamd", "-g", "_rspamd"]);
    }
    let log = directory.join("log");
    let server = Server::start(command.stderr(File::create(&log)?))?;
    for (port, _) in milters {
        let connect = async || TcpStream::connect(("127.0.0.1", *port)).await.ok();
        let listening = eventually("Rspamd", connect).await;
        listening.with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
    }
    Ok(server)
}

async fn start(directory: &TempDir, source: &str, sections: &str) -> Result<(Node, Sink)> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n{sections}\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n {source}\n</source>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    Ok((Node::start(directory.path(), &config).await?, sink))
}

/// Submits a message, and checks the start of the reply.
async fn send(node: &Node, to: &str, text: &str, expected: &str) -> Result<()> {
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    let reply = client.message("ann@client.example", &[to], text).await?;
    let reply = format!("{} {}", reply.code, reply.lines.join(" "));
    ensure!(reply.starts_with(expected), "{reply} instead of {expected}\n{}", node.log());
    Ok(())
}

pub(crate) async fn delivered(node: &Node, sink: &Sink, to: &str) -> Result<String> {
    node.row("d", to).await?;
    let message = sink.messages().into_iter().find(|one| one.recipients[0].contains(to));
    Ok(String::from_utf8(message.context("not received")?.data)?)
}

async fn mtactl(node: &Node, line: &str) -> Result<String> {
    node.mtactl(&line.split(' ').collect::<Vec<_>>()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rspamd_accepts_changes_rejects_and_holds_a_tenants_mail() -> Result<()> {
    let (directory, files, dns) =
        (TempDir::new()?, TempDir::new()?, UdpSocket::bind("127.0.0.1:0")?);
    let ports = [free_port()?, free_port()?, free_port()?];
    let options = ["", "quarantine_on_reject = true;", "discard_on_reject = true;"];
    let server =
        rspamd(files.path(), &dns, &Vec::from_iter(ports.into_iter().zip(options))).await?;
    let filter = |(name, port)| {
        format!("<content-filter {name}>\n milter inet:127.0.0.1:{port}\n</content-filter>\n")
    };
    let filters: String =
        ["rspamd", "quarantine", "discard"].iter().zip(ports).map(filter).collect();
    let (node, sink) = start(&directory, "default-tenant acme", &filters).await?;
    ensure!(mtactl(&node, "tenant create acme --content-filters typo").await.is_err());
    mtactl(&node, "tenant create acme --content-filters rspamd").await?;

    let spam = |letter: char| format!("Subject: hi\nX-Spam: No\n\n{letter}{GTUBE}");
    let long = format!("Subject: long\n\n{}", "0123456789 0123456789\n".repeat(10_000));
    send(&node, "clean@x.example", &long, "250").await?;
    send(&node, "spam@x.example", &spam('X'), "550 5.7.1 rejected by content filter: Gtube")
        .await?;
    send(&node, "header@x.example", &spam('Y'), "250").await?;
    send(&node, "subject@x.example", &spam('Z'), "250").await?;
    let clean = delivered(&node, &sink, "clean@x.example").await?;
    ensure!(clean.ends_with(&long.replace('\n', "\r\n")));
    let marked = delivered(&node, &sink, "header@x.example").await?;
    ensure!(marked.contains("\r\nX-Spam: Yes\r\n") && !marked.contains("X-Spam: No"), "{marked}");
    let renamed = delivered(&node, &sink, "subject@x.example").await?;
    ensure!(renamed.contains("\r\nSubject: *** SPAM *** hi\r\n"), "{renamed}");
    let metrics = node.get_health("/metrics").await?;
    for sample in
        [r#"{filter="rspamd",verdict="accept"} 3"#, r#"{filter="rspamd",verdict="reject"} 1"#]
    {
        ensure!(metrics.contains(&format!("convoy_content_filter_verdicts_total{sample}")));
    }

    for name in ["quarantine", "discard"] {
        mtactl(&node, &format!("tenant update acme --content-filters {name}")).await?;
        send(&node, &format!("{name}@x.example"), &spam('X'), "250").await?;
    }
    let log = std::fs::read_to_string(files.path().join("log"))?;
    ensure!(log.contains("from: <ann@client.example>") && log.contains("qid: <"), "{log}");
    dns.set_nonblocking(true)?;
    ensure!(dns.recv(&mut [0; 512]).is_err(), "Rspamd has sent a DNS query");
    drop(server);

    // The holds survive a crash, and a release needs no filter.
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    send(&node, "down@x.example", "Subject: hi\n\nhello", "451 4.3.0").await?;
    let listed = mtactl(&node, "list --tenant acme").await?;
    ensure!(listed.contains("held by content filter quarantine: Spam message quar"), "{listed}");
    ensure!(listed.contains("the milter asked to discard the message"), "{listed}");
    let why = mtactl(&node, "why x.example").await?;
    ensure!(why.contains("released from hold"), "{why}");
    let id = listed.split_whitespace().find(|word| word.len() == 26).context("no message id")?;
    let shown = mtactl(&node, &format!("show message {id}")).await?;
    ensure!(shown.contains("held by content filter") && shown.contains("--release"), "{shown}");
    mtactl(&node, "audit").await?;
    mtactl(&node, "list --rcpt quarantine@x.example --release").await?;
    delivered(&node, &sink, "quarantine@x.example").await?;
    mtactl(&node, "tenant update acme --content-filters none").await?;
    send(&node, "unscanned@x.example", &spam('X'), "250").await?;
    delivered(&node, &sink, "unscanned@x.example").await?;
    ensure!(!sink.messages().iter().any(|one| one.recipients[0].contains("discard")));
    node.stop().await
}

/// OpenDKIM uses Sendmail's libmilter. Its signature with simple canonicalization is valid only if
/// it has seen every byte as it is delivered.
#[tokio::test(flavor = "multi_thread")]
async fn opendkim_sees_the_message_exactly_as_it_is_sent() -> Result<()> {
    let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
    keys.key("s", "client.example", "RSA:2048").await?;
    let [config, socket, key] =
        ["conf", "sock", "s.client.example.pem"].map(|name| keys.path(name));
    let settings = format!(
        "Mode s\nBackground no\nSyslog no\nSocket local:{}\nDomain client.example\nSelector s\n\
         KeyFile {}\nRequireSafeKeys no\nCanonicalization simple/simple\n",
        socket.display(),
        key.display()
    );
    std::fs::write(&config, settings)?;
    let _server = Server::start(Command::new("/usr/sbin/opendkim").arg("-x").arg(config))?;
    eventually("OpenDKIM", async || socket.exists().then_some(())).await?;
    let filter =
        format!("<content-filter sign>\n milter unix:{}\n</content-filter>", socket.display());
    let (node, sink) = start(&directory, "content-filters sign", &filter).await?;
    let body = ".a line  \n".repeat(20_000);
    let text =
        format!("From:ann@client.example\nSubject:  two\n\tlines \nTo: b@x.example\n\n{body}");
    send(&node, "b@x.example", &text, "250").await?;
    let message = delivered(&node, &sink, "b@x.example").await?;
    ensure!(keys.verify([message.as_bytes()]).await? == [[true]], "{}", &message[..1500]);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_decides_and_its_secrets_are_not_shown() -> Result<()> {
    let (directory, script) = (TempDir::new()?, convoy_tests::package_directory().join("hook.py"));
    let mut server =
        Server::start(Command::new("python3").arg(script).arg(SECRET).stdout(Stdio::piped()))?;
    let output = server.0.stdout.take().context("no output")?;
    let port = BufReader::new(output).lines().next_line().await?.context("no port")?;
    let web = free_port()?;
    let sections = format!(
        "http-mgmt-port {web}\nhttp-access 127.0.0.1 monitor\n\
         <content-filter policy>\n hook-url http://127.0.0.1:{port}/scan?token=s3cret\n\
         hook-secret {SECRET}\n on-failure hold\n</content-filter>\n\
         <virtual-mta slow>\n</virtual-mta>\n"
    );
    let (node, sink) = start(&directory, "default-tenant acme", &sections).await?;
    let key = node.json(&["apikey", "create", "admin", "--scope", "admin"]).await?;
    let tenant = json!({"name": "acme", "settings": {"content_filters": ["policy"]}});
    ensure!(rest(web, &key, "POST", "tenants", &tenant).await? == "201");
    let own = node.json(&["apikey", "create", "own", "--tenant", "acme"]).await?;
    ensure!(rest(web, &own, "PUT", "tenants/acme", &json!({"settings": {}})).await? == "403");
    ensure!(
        node.json(&["tenant", "show", "acme"]).await?["tenant"]["contentFilters"]
            == json!(["policy"])
    );

    let asking = |answer: Value, padding: usize| {
        format!("Subject: old\nX-Padding: {padding}\nX-Answer: {answer}\n\nhello")
    };
    let headers = json!([
        {"op": "set", "name": "Subject", "value": "new"}, {"op": "remove", "name": "X-Answer"},
    ]);
    let accept = json!({"action": "accept", "vmta": "slow", "headers": headers});
    send(&node, "a@x.example", &asking(accept.clone(), 60_000), "250").await?;
    let message = delivered(&node, &sink, "a@x.example").await?;
    ensure!(node.row("d", "a@x.example").await?["vmta"] == "slow");
    ensure!(
        message.contains("Subject: new")
            && !message.contains("old")
            && !message.contains("X-Answer")
    );
    let seen =
        message.lines().find_map(|line| line.strip_prefix("X-Seen: ")).context("not seen")?;
    let seen: Value = serde_json::from_str(seen)?;
    ensure!(seen["tenant"] == "acme" && seen["recipients"] == json!(["a@x.example"]), "{seen}");

    let defer = asking(json!({"action": "defer", "reason": "slow down"}), 0);
    send(&node, "b@x.example", &defer, "451 4.7.1 deferred by content filter: slow down").await?;
    send(&node, "c@x.example", &asking(accept, 70_000), "250").await?;
    drop(server);
    send(&node, "d@x.example", &defer, "250").await?;
    let listed = mtactl(&node, "list").await?;
    ensure!(listed.matches("held because content filter policy failed").count() == 2, "{listed}");
    ensure!(listed.contains("more than 65536 bytes"), "{listed}");
    let log = node.log();
    node.stop().await?;
    ensure!(log.contains("content filter policy: defer message"), "{log}");
    for text in [listed, log] {
        ensure!(!text.contains("s3cret") && !text.contains(SECRET), "{text}");
    }
    Ok(())
}

/// The HTTP status of a call of the REST API with a newly created key.
async fn rest(port: u16, key: &Value, method: &str, path: &str, body: &Value) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}/api/v1/{path}");
    let token = format!("Authorization: Bearer {}", key["token"].as_str().context("no token")?);
    let request = ["-X", method, "-H", &token, "--json", &body.to_string(), &url];
    let options = ["--noproxy", "*", "-s", "-o", "/dev/null", "-w", "%{http_code}"];
    run("curl", &[&options[..], &request].concat()).await
}
