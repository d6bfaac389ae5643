//! Runs the configuration and commands of the guides for leaving Postfix and for moving one pool
//! from PowerMTA, with the real msmtp.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::{free_port, run, try_run};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use convoy_tests::{dns, signature};
use tempfile::TempDir;

const POSTFIX: &str = include_str!("../../../docs/how-to/migrate-from-postfix.md");
const POOL: &str = include_str!("../../../docs/how-to/move-one-pool.md");
/// The programs of which the pages say that they are not run.
const NOT_RUN: [&str; 5] = ["apt-get", "pmta", "postconf", "postqueue", "systemctl"];

/// The code block that begins with `start`.
fn block<'a>(page: &'a str, start: &str) -> Result<&'a str> {
    let mut blocks = page.split("```\n").skip(1).step_by(2);
    blocks.find(|text| text.starts_with(start)).with_context(|| format!("no block {start}"))
}

/// Starts a node that, like one from `mtad init`, requires authentication unless `lines` waive it.
async fn start(directory: &Path, sink: &Sink, lines: &str) -> Result<Node> {
    let name_server = dns::serve([].into()).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {name_server}\n\
         <source 0/0>\n require-auth yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n{lines}",
        sink.address.port()
    );
    Node::start(directory, &config).await
}

/// Runs a command line, in which `sendmail` is msmtp with the `msmtprc` in the node's directory.
async fn shell(node: &Node, line: &str) -> Result<String> {
    let script = format!(
        "mtactl() {{ '{mtactl}' --socket '{directory}/mtad.sock' \"$@\"; }}\n\
         sendmail() {{ msmtp -C '{directory}/msmtprc' \"$@\"; }}\n{line}",
        mtactl = program("mtactl").display(),
        directory = node.directory.display(),
    );
    run("sh", &["-c", &script]).await
}

/// Runs the lines of a page that begin with a prompt.
async fn follow(node: &Node, page: &str) -> Result<String> {
    let mut output = String::new();
    for line in page.lines().filter_map(|line| line.strip_prefix("$ ")) {
        if !NOT_RUN.iter().any(|name| line.starts_with(name)) {
            output += &shell(node, line).await?;
        }
    }
    Ok(output)
}

async fn delivered(sink: &Sink, to: &str) -> Result<Received> {
    let is_for = |message: &Received| message.recipients.iter().any(|one| one.contains(to));
    eventually(to, async || sink.messages().into_iter().find(is_for)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_and_lists_leave_convoy_as_files_that_another_server_reads() -> Result<()> {
    let (sink, old) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let at = |name: &str| old.path().join(name).display().to_string();
    let source = |name| {
        format!(
            "<source {name}>\n always-allow-relaying yes\n require-auth no\n process-x-job yes\n\
             process-x-virtual-mta yes\n</source>\n\
             <virtual-mta bulk>\n host-name bulk.example\n</virtual-mta>\n"
        )
    };
    let node = start(old.path(), &sink, &source("127.0.0.1")).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    node.submit("ann@example.org", "x-virtual-mta: bulk\nx-receiver: eve@example.org\n").await?;
    node.submit("held@example.org", "").await?;
    node.mtactl(&["list", "--rcpt", "held@example.org", "--hold"]).await?;
    node.mtactl(&["tenant", "create", "acme"]).await?;
    node.mtactl(&["suppress", "add", "--tenant", "acme", "gone@example.org"]).await?;
    node.mtactl(&["suppress", "export", "--all-lists", &at("lists")]).await?;
    ensure!(std::fs::read_to_string(at("lists/tenant-acme.csv"))?.contains("gone@example.org"));
    node.stop().await?;
    let arguments = ["--config", &at("config"), "--export-pickup", &at("mail")];
    run(&program("mtad").to_string_lossy(), &arguments).await?;

    let new = TempDir::new()?;
    let pickup = format!("pickup {} {}\n{}", at("mail"), at("lists"), source("{pickup}"));
    let node = start(new.path(), &sink, &pickup).await?;
    let message = delivered(&sink, "ann@").await?;
    ensure!(message.recipients.len() == 1 && message.helo.contains("bulk.example"));
    ensure!(std::fs::read_dir(at("mail/held"))?.count() == 1 && sink.messages().len() == 1);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cron_and_php_send_through_msmtp_as_the_postfix_guide_says() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let lines = format!(
        "{}{}{}domain-key s,example.com,{}\n<domain *>\n dkim-sign yes\n</domain>\n\
         relay-domain example.net\n<source 127.0.0.2>\n require-auth no\n</source>\n",
        block(POSTFIX, "<source")?,
        block(POSTFIX, "origin-domain")?,
        block(POSTFIX, "<rewrite-list local")?,
        signature::write_key(directory.path())?.display()
    );
    let node = start(directory.path(), &sink, &lines).await?;
    let aliases = directory.path().join("aliases");
    std::fs::write(&aliases, block(POSTFIX, "default:")?)?;
    let settings = block(POSTFIX, "account")?
        .replace("port 25", &format!("port {}", node.listeners[0].port()))
        .replace("/etc/msmtp-aliases", &aliases.to_string_lossy());
    std::fs::write(directory.path().join("msmtprc"), settings)?;

    // The table of commands comes first, because one of them deletes the queue.
    let rows = POSTFIX.lines().filter(|line| line.starts_with('|'));
    let spans = rows.flat_map(|row| row.split('`'));
    let commands: Vec<&str> = spans.filter(|span| span.starts_with("mtactl ")).collect();
    assert!(commands.len() >= 8, "{commands:?}");
    for command in commands {
        shell(&node, command).await?;
    }
    follow(&node, POSTFIX).await?;
    for (to, client) in [("bob", 1), ("inbound@example.net", 2)] {
        let source = Ipv4Addr::new(127, 0, 0, client);
        let mut session = Client::connect_from(source, node.listeners[0]).await?;
        session.ehlo().await?;
        let from = if client == 1 { "www" } else { "www@example.org" };
        ensure!(session.message(from, &[to], "From: <www>\n\nhello").await?.code == 250);
    }
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    session.message("root@localhost", &["eve@example.org"], "From: root@localhost\n\nhi").await?;
    drop(session);
    for (to, from, author) in [
        ("eve@example.org", "root@example.com", "root@example.com"),
        ("ops@example.com", "cron@example.com", "root@example.com (Cron Daemon)"),
        ("ann@example.org", "shop@example.com", "shop@example.com"),
        ("bob@example.com", "www@example.com", "<www@example.com>"),
        ("inbound@example.net", "www@example.org", "<www>"),
    ] {
        let message = delivered(&sink, to).await?;
        let text = String::from_utf8_lossy(&message.data);
        assert!(message.mail.contains(from), "{}", message.mail);
        assert!(text.contains(&format!("From: {author}")), "{text}");
        assert_eq!(text.contains("d=example.com"), author.contains('@'), "{text}");
    }
    node.stop().await
}

#[tokio::test]
async fn postfix_and_convoy_agree_on_each_row_of_the_guide() -> Result<()> {
    let tests = convoy_tests::package_directory().display().to_string();
    let script = format!("{tests}/postfix_guide/main.py");
    let guide = format!("{tests}/../docs/how-to/migrate-from-postfix.md");
    let (mtad, port) = (program("mtad").display().to_string(), free_port()?.to_string());
    run("python3", &["-B", &script, &guide, &mtad, &port]).await.map(drop)
}

/// The result of `mtad --check-config` for a file with this text.
async fn check(directory: &Path, text: &str) -> Result<(bool, String)> {
    let (mtad, file) = (program("mtad"), directory.join("config"));
    std::fs::write(&file, text)?;
    try_run(&mtad.to_string_lossy(), &["--check-config", &file.to_string_lossy()]).await
}

#[tokio::test]
async fn the_check_explains_postfix_parameters_and_literal_translations() -> Result<()> {
    let directory = TempDir::new()?;
    let table = POSTFIX.split("\n\n").find(|text| text.starts_with('|')).context("no table")?;
    let cells = table.lines().filter_map(|row| row.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let names: Vec<&str> = names.filter(|name| *name != "master.cf").collect();
    for ending in [" = x\n", "=x\n"] {
        let (is_valid, said) = check(directory.path(), &names.join(ending)).await?;
        let explained = said.matches("is a Postfix parameter: use").count();
        ensure!(!is_valid && explained == names.len(), "{said}");
    }

    let initial = "log-file log\nsmtp-listener 127.0.0.1:25\n\
                   <source 0/0>\n require-auth yes\n allow-unencrypted-plain-auth yes\n</source>\n";
    let literal = "<source 10/8>\n always-allow-relaying yes\n max-message-size 25\n</source>\n\
                   <domain *>\n smtp-hosts relay.example\n</domain>\n";
    let advised = [block(POSTFIX, "<source")?, block(POSTFIX, "<domain")?].concat();
    for (lines, warns) in [(literal, true), (advised.as_str(), false)] {
        let (is_valid, said) = check(directory.path(), &[initial, lines].concat()).await?;
        for help in ["require-auth no", "25M", "queue-to {relay}"] {
            ensure!(is_valid && said.contains(help) == warns, "{said}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_check_gives_the_commands_that_make_keys_readable() -> Result<()> {
    let directory = TempDir::new()?;
    let here = directory.path().display();
    let shell = async |line: &str| try_run("sh", &["-ec", &format!("cd '{here}'; {line}")]).await;
    let mtad = program("mtad").display().to_string();
    let (is_ready, said) = shell(
        "umask 077; chmod 755 .; mkdir spool private; chown 65534:65534 spool
         openssl genpkey -algorithm ed25519 -out dkim; openssl rand -base64 32 >private/sealing
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a \
           -keyout tls -out public
         touch included config; chmod 644 public config",
    )
    .await?;
    ensure!(is_ready, "{said}");
    let config = format!(
        "spool {here}/spool\nsmtp-listener 127.0.0.1:465 tls=yes\ninclude included\n\
         domain-key s,example.com,{here}/dkim\nsealing-key-file {here}/private/sealing\n\
         smtp-server-tls-certificate {here}/public\nsmtp-server-tls-key {here}/tls\n"
    );
    let (_, said) = check(directory.path(), &config).await?;
    for name in ["included", "dkim", "private/sealing", "tls", "public"] {
        let is_named = said.contains(&format!("cannot read {here}/{name}"));
        ensure!(is_named == (name != "public"), "{said}");
    }

    let is_complete = |it: &str| it.contains("chmod g+x") && it.contains("chmod g+r");
    ensure!(said.lines().any(|it| it.contains("private/sealing") && is_complete(it)), "{said}");

    // The user may have no access to the directory of the program.
    let as_user = format!(
        "setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 \
         --check-config config 3<'{mtad}'"
    );
    // The included file hides the keys, and the directory hides the mode of the key in it.
    for count in [1, 3, 1, 0] {
        let (is_valid, said) = shell(&as_user).await?;
        let commands: Vec<&str> = said.split('`').filter(|it| it.starts_with("chgrp")).collect();
        ensure!(commands.len() == count && is_valid == (count == 0), "{said}");
        ensure!(shell(&commands.join("\n")).await?.0);
    }
    let (_, said) = check(directory.path(), &config).await?;
    ensure!(!said.contains("cannot read"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_pool_continues_its_warm_up_from_the_day_that_is_set() -> Result<()> {
    let today = Timestamp::now().local_day();
    let result = move_pool().await;
    // Midnight moves the warm-up on.
    if Timestamp::now().local_day() == today { result } else { Ok(()) }
}

async fn move_pool() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let lines = block(POOL, "<virtual-mta")?
        .replace("192.0.2.", "127.0.0.")
        .replace("198.51.100.20", "127.0.0.1");
    let node = start(directory.path(), &sink, &lines).await?;
    let output = follow(&node, POOL).await?;
    let confirmation = block(POOL, "$ mtactl set")?.lines().nth(1).context("no output")?;
    ensure!(output.contains(confirmation), "{output}");

    node.submit("first@example.org", "").await?;
    let peer = delivered(&sink, "first@").await?.peer;
    ensure!(peer.ip().to_string() == "127.0.0.11", "{peer}");
    let shown = node.json(&["show", "warmup"]).await?;
    ensure!(shown["warmUp"][0]["day"] == 4 && shown["warmUp"][0]["limit"] == 400, "{shown}");

    // Day 1 has room for 49 more recipients. The node then takes the quota for exhausted.
    shell(&node, "mtactl set warm-up-day 1 example.org/news-new").await?;
    let addresses: Vec<String> = (1..=50).map(|n| format!("r{n}@example.org")).collect();
    let to: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    let reply = client.message("news@example.com", &to, "Subject: x\n\nhello").await?;
    ensure!(reply.code == 250, "{reply:?}");
    drop(client);
    shell(&node, "mtactl set warm-up-day 2 example.org/news-new").await?;
    node.submit("last@example.org", "").await?;
    for (name, vmta) in [("r49", "news-new"), ("r50", "news-1"), ("last", "news-new")] {
        let row = node.row("d", &format!("{name}@example.org")).await?;
        ensure!(row["vmta"] == vmta, "{name} was sent through {}", row["vmta"]);
    }

    for (arguments, expected) in [
        ("2 example.org/news-new", "Nothing was changed"),
        ("6 example.org/news-new", "has the days 1 to 5"),
        ("2 example.org/news-1", "is not warming up"),
        ("2 '*/news-new'", "name one queue"),
        ("2 example.org/news-new --local", "leave out --local"),
    ] {
        let result = shell(&node, &format!("mtactl set warm-up-day {arguments}")).await;
        ensure!(result.is_ok() == expected.starts_with("Nothing"), "{result:?}");
        let text = result.unwrap_or_else(|error| error.to_string());
        ensure!(text.contains(expected), "{text}");
    }
    let actions = node.mtactl(&["show", "actions"]).await?;
    ensure!(actions.contains("set warm-up-day 4 example.org/news-new"), "{actions}");
    node.stop().await
}
