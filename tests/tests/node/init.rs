//! Tests of `mtad init` and of the commands that extend its node to a cluster. swaks submits the
//! mail, and dkimpy verifies it with the printed DNS record.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns;
use convoy_tests::node::{Launch, Node, eventually, program};
use convoy_tests::programs::{free_port, run, try_run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::process::Command;

const PACKAGED: &str = include_str!("../../../deploy/systemd/config");

/// A directory that `mtad init` has written.
struct Site {
    directory: PathBuf,
    cluster_address: SocketAddr,
    output: String,
}

async fn init(directory: &Path, arguments: &str) -> Result<(Option<i32>, String)> {
    let mut command = Command::new(program("mtad"));
    let output = command.arg("init").args(arguments.split(' ')).arg("--out").arg(directory);
    let output = output.output().await?;
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

impl Site {
    /// Runs `mtad init` with free ports on loopback, and adds a name server that knows no name.
    async fn new(directory: PathBuf, arguments: &str) -> Result<Self> {
        let (smtp, submission, tls) = (free_port()?, free_port()?, free_port()?);
        let (cluster, console, metrics) = (free_port()?, free_port()?, free_port()?);
        let arguments = format!(
            "{arguments} --listen-address 127.0.0.1 --smtp-port {smtp} --submission-port \
             {submission} --tls-port {tls} --cluster-port {cluster} --console-port {console} \
             --metrics-port {metrics}"
        );
        let (status, output) = init(&directory, &arguments).await?;
        ensure!(status == Some(0), "{output}");
        let site =
            Self { directory, cluster_address: (Ipv4Addr::LOCALHOST, cluster).into(), output };
        let checked = run(&text(&program("mtad")), &["--check-config", &site.config()]).await?;
        ensure!(checked.ends_with("0 errors, 0 warnings\n"), "{checked}");
        site.append(&format!("name-server {}\n", dns::serve([].into()).await?))?;
        Ok(site)
    }

    /// A first node that sends all mail to the sink.
    async fn first(directory: PathBuf, sink: &Sink) -> Result<Self> {
        let site =
            Self::new(directory, "--domain Example.COM. --host-name mx1.example.com").await?;
        let port = sink.address.port();
        site.append("ip-connection-limit 127.0.0.1 20\n")?;
        site.append(&format!("<domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n"))?;
        Ok(site)
    }

    fn config(&self) -> String {
        text(&self.directory.join("config"))
    }

    fn append(&self, lines: &str) -> Result<()> {
        let mut file = std::fs::File::options().append(true).open(self.config())?;
        Ok(file.write_all(lines.as_bytes())?)
    }

    /// Starts the node from another working directory.
    async fn start(&self) -> Result<Node> {
        let command_prefix = ["env", "--chdir=/"].map(String::from).into();
        let directory = self.directory.clone();
        Node::launch(&Launch { directory, command_prefix, ..Launch::default() }).await
    }

    /// The options with which swaks authenticates as the first user.
    fn login(&self) -> Result<String> {
        let value = |label| self.output.lines().find_map(|line| line.strip_prefix(label));
        let (user, password) = value("User:").zip(value("Password:")).context("no password")?;
        Ok(format!("--auth PLAIN --auth-user {user} --auth-password {password}"))
    }

    /// Checks that every message has one signature, which the printed record verifies.
    async fn verify(&self, sink: &Sink) -> Result<()> {
        let zone = std::fs::read_to_string(self.directory.join("dns-records.zone"))?;
        ensure!(self.output.contains(&zone), "{}", self.output);
        let line = zone.lines().find(|line| line.contains("._domainkey.")).context("no record")?;
        let strings: Vec<_> = line.split('"').skip(1).step_by(2).collect();
        ensure!(strings.len() == 2 && strings[0].len() == 255, "{line}");
        let mut keys = DkimKeys::new()?;
        keys.records.insert(line.split(". IN").take(1).collect(), strings.concat());
        let messages = sink.messages();
        let results = keys.verify(messages.iter().map(|message| &message.data[..])).await?;
        ensure!(!results.is_empty() && results.iter().all(|one| *one == [true]), "{results:?}");
        Ok(())
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Submits a message with swaks. Returns whether it was accepted, and the transcript.
async fn swaks(server: SocketAddr, to: &str, options: &str) -> Result<(bool, String)> {
    let arguments = format!("--server {server} --from news@example.com --to {to} {options}");
    try_run("swaks", &arguments.split_whitespace().collect::<Vec<_>>()).await
}

async fn submit(server: SocketAddr, to: &str, options: &str) -> Result<()> {
    let (is_accepted, transcript) = swaks(server, to, options).await?;
    ensure!(is_accepted, "{transcript}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_signs_the_mail_of_its_user_and_refuses_all_other_clients() -> Result<()> {
    let (place, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let site = Site::first(place.path().join("it's [my] \"node\""), &sink).await?;
    let node = site.start().await?;
    ensure!(TcpStream::connect(site.cluster_address).is_err(), "the cluster port is open");
    let login = site.login()?;
    for (listener, tls) in node.listeners.iter().zip(["--tls", "--tls", "--tlsc"]) {
        submit(*listener, "ann@example.net", &format!("{tls} {login}")).await?;
        for to in ["ann@example.net", "postmaster@mx1.example.com"] {
            let (is_accepted, transcript) = swaks(*listener, to, tls).await?;
            ensure!(!is_accepted && transcript.contains("530 5.7.0"), "{transcript}");
        }
    }
    let (is_accepted, transcript) = swaks(node.listeners[1], "ann@example.net", &login).await?;
    ensure!(!is_accepted && transcript.contains("did not advertise auth"), "{transcript}");
    let bare = r"--data From:news@example.com\nSubject:bare\n\nhello";
    submit(node.listeners[1], "bob@example.net", &format!("--tls {login} {bare}")).await?;
    let messages = sink.wait_for(4).await;
    ensure!(messages.len() == 4);
    for message in messages {
        let text = String::from_utf8_lossy(&message.data).to_lowercase();
        let counts =
            ["\nmessage-id:", "\ndate:"].map(|name| format!("\n{text}").matches(name).count());
        ensure!(counts == [1, 1], "{text}");
    }
    let urls = Vec::from_iter(site.output.lines().filter(|line| line.starts_with("  http://")));
    ensure!(urls.len() == 2, "{}", site.output);
    for url in urls {
        let page = run("curl", &["--fail", "--silent", "--noproxy", "*", url.trim()]).await?;
        ensure!(page.to_lowercase().contains("convoy"), "{url}: {page}");
    }
    site.verify(&sink).await?;
    node.row("d", "ann@example.net").await?;

    let certificate = text(&site.directory.join("tls-certificate.pem"));
    let server = node.listeners[2].to_string();
    let verify = ["-verify_return_error", "-verify_hostname", "mx1.example.com"];
    let connect = ["s_client", "-connect", &server, "-CAfile", &certificate];
    run("openssl", &[&connect[..], &verify].concat()).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_corrects_the_header_of_mail_from_smtp_and_files() -> Result<()> {
    let (place, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let site = Site::first(place.path().join("node"), &sink).await?;
    let [inbox, bad, file] = ["in", "bad", "message"].map(|name| place.path().join(name));
    [&inbox, &bad].into_iter().try_for_each(std::fs::create_dir)?;
    site.append(&format!("pickup {} {}\n", text(&inbox), text(&bad)))?;
    site.append("<source {auth}>\n remove-header Message-ID\n</source>\n")?;
    let message = "From: news@example.com\nSender: www@web1.example.org\nDate:\nMessage-ID: <>\n\
        BCC: blind@x.example,\n blind@y.example\nResent-Bcc : blind@z.example\n\nhello\n";
    std::fs::write(&file, message.replace("<>", "<blind@db7.example>"))?;
    let envelope = "x-sender: news@example.com\nx-receiver: bob@example.net\n";
    std::fs::write(inbox.join("1"), format!("{envelope}{message}"))?;
    let node = site.start().await?;
    let options = format!("--tls {} --data @{}", site.login()?, text(&file));
    submit(node.listeners[1], "ann@example.net", &options).await?;
    for message in sink.wait_for(2).await {
        let text = String::from_utf8_lossy(&message.data).to_lowercase();
        let values = |name| Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix(name)));
        ensure!(matches!(values("message-id:")[..], [id] if id.contains("@mx1.")), "{text}");
        ensure!(matches!(values("date:")[..], [date] if date.contains(',')), "{text}");
        ensure!(!text.contains("blind"), "{text}");
    }
    site.verify(&sink).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_share_the_user_and_the_key_and_work_without_the_first() -> Result<()> {
    let (place, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let first = Site::first(place.path().join("mx1"), &sink).await?;
    let mx1 = first.start().await?;
    let broken = place.path().join("broken");
    std::fs::write(&broken, "spool /x\npostmaster a@example.com\nnonsense\n")?;
    let refused = mx1.mtactl(&["cluster", "init", "--config", &text(&broken)]).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("broken:3:1: error")));

    let created = mx1.mtactl(&["cluster", "init", "--config", &first.config()]).await?;
    ensure!(
        created.contains("config push --shared-part") && created.matches("warn").count() == 1,
        "{created}"
    );
    ensure!(created.contains("not shared with the other nodes: name-server;"), "{created}");
    let key = std::fs::read_to_string(first.directory.join("dkim.conf"))?;
    let shown = mx1.mtactl(&["--json", "config", "show"]).await?;
    ensure!(!shown.contains(&key[key.len() - 60..][..40]), "the private key is shown");
    let mut others = Vec::new();
    for (n, token) in (2..).zip(mx1.mtactl(&["cluster", "token", "--count", "2"]).await?.lines()) {
        let member = first.cluster_address;
        let arguments = format!("--join {member} --token {token} --host-name mx{n}.example.com");
        let site = Site::new(place.path().join(format!("mx{n}")), &arguments).await?;
        ensure!(site.output.contains(&format!("add a:mx{n}.example.com")), "{}", site.output);
        others.push((site.start().await?, site));
    }
    let (mx3, third) = others.pop().context("no token")?;
    let (mx2, _) = others.pop().context("only one token")?;

    // A member restarts with its unedited file, and no longer needs the token.
    mx1.stop().await?;
    let mx1 = first.start().await?;
    std::fs::remove_file(third.directory.join("join-token"))?;
    mx3.stop().await?;
    let mx3 = third.start().await?;
    eventually("three nodes in sync", async || {
        let status = mx2.mtactl(&["cluster", "status"]).await.ok()?;
        status.contains("Can lose: any one of n1 n2 n3").then_some(())
    })
    .await?;
    let said = std::fs::read_to_string(first.directory.join("stderr"))?;
    let said = said + &mx1.mtactl(&["reload"]).await?;
    ensure!(!said.contains("warning"), "{said}");

    let whole = mx1.mtactl(&["config", "push", &first.config()]).await;
    let said = whole.err().context("the complete file was pushed")?.to_string();
    ensure!(said.matches("error:").count() == 1 && said.contains("--shared-part"), "{said}");

    first.append("track-dmarc-alignment yes\n")?;
    let said = mx1.mtactl(&["reload"]).await?;
    ensure!(said.contains("config push --shared-part"), "{said}");
    let said = mx1.mtactl(&["config", "push", "--shared-part", &first.config()]).await?;
    ensure!(said.ends_with("\nVersion 2 is active: 3 nodes run with it.\n"), "{said}");
    ensure!(said.lines().count() == 2 && said.contains("name-server"), "{said}");

    // A push of the node's file must not undo what was pushed from another file.
    let other = first.directory.join("other.conf");
    let shown = mx1.mtactl(&["config", "show", "--secrets"]).await?;
    std::fs::write(&other, shown + "<domain slow.example>\n max-smtp-out 1\n</domain>\n")?;
    mx1.mtactl(&["config", "push", &other.to_string_lossy()]).await?;
    let stale = mx1.mtactl(&["config", "push", "--shared-part", &first.config()]).await;
    let said = stale.err().context("the push has undone another")?.to_string();
    ensure!(said.contains("+<domain slow.example>"), "{said}");

    mx1.stop().await?;
    std::fs::remove_dir_all(first.directory.join("spool"))?;
    std::fs::remove_file(first.directory.join("dkim.conf"))?;
    for (node, to) in [(&mx2, "ann@example.net"), (&mx3, "bob@example.net")] {
        submit(node.listeners[1], to, &format!("--tls {}", first.login()?)).await?;
        // Each node keeps the shared accounting file in its own directory.
        node.row("d", to).await?;
    }
    first.verify(&sink).await
}

#[tokio::test]
async fn init_replaces_only_the_unedited_files_of_the_package() -> Result<()> {
    let place = TempDir::new()?;
    let file = |name| place.path().join(name);
    let arguments = "--domain bücher.example --host-name mx.bücher.example";
    std::fs::write(file("config"), PACKAGED)?;
    std::fs::write(file("dkim.conf"), "# edited\n")?;
    let (status, said) = init(place.path(), arguments).await?;
    ensure!(status == Some(1) && said.contains("already has dkim.conf"), "{said}");
    ensure!(std::fs::read_dir(place.path())?.count() == 2);

    std::fs::remove_file(file("dkim.conf"))?;
    let (status, said) = init(place.path(), arguments).await?;
    ensure!(status == Some(0) && said.contains("_dmarc.xn--bcher-kva.example. IN TXT"), "{said}");
    ensure!(std::fs::read_to_string(file("config.packaged"))? == PACKAGED);

    let written = std::fs::read(file("config"))?;
    for (arguments, expected) in [
        (arguments, 1),
        ("--domain example.com\nrelay-domain --host-name mx.example.com", 2),
        ("--domain example.com --host-name mx", 2),
        ("--join mx1.example.com --host-name mx2.example.com", 2),
    ] {
        let (status, said) = init(place.path(), arguments).await?;
        ensure!(status == Some(expected) && !said.contains("Password"), "{said}");
    }
    ensure!(std::fs::read(file("config"))? == written);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_comments_of_the_packaged_configuration_lead_to_starttls_and_relaying() -> Result<()> {
    let place = TempDir::new()?;
    TestCa::new("test")?.issue(&["mail.example.com"])?.write(&place.path().join("mail.pem"))?;
    std::fs::write(place.path().join("app.hash"), run("openssl", &["passwd", "-6", "x1"]).await?)?;
    let mut config = PACKAGED.replace("\n#<", "\n<").replace("\n#    ", "\n    ");
    config = config.replace("\n#smtp-", "\nsmtp-").replace(":25\n", ":0\n");
    for directory in ["/etc/convoy", "/var/lib/convoy", "/var/log/convoy", "/run/convoy"] {
        config = config.replace(directory, &text(place.path()));
    }
    config += &format!("name-server {}\n", dns::serve([].into()).await?);
    std::fs::write(place.path().join("config"), config)?;
    let node = Node::restart(place.path()).await?;
    let remote = "--local-interface 127.0.0.9 --tls --quit-after RCPT";
    let login = format!("{remote} --auth PLAIN --auth-user app --auth-password x1");
    submit(node.listeners[0], "ann@example.net", &login).await?;
    let (is_accepted, transcript) = swaks(node.listeners[0], "ann@example.net", remote).await?;
    ensure!(!is_accepted && transcript.contains("relaying denied"), "{transcript}");
    node.stop().await
}
