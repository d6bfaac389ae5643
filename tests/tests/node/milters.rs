//! Tests of what milters are told: in comparison with Postfix, and by its effect on OpenDKIM.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::Client;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{Postfix, free_port};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::mpsc;

use crate::content_filters::{Server, delivered};

/// A client with forward-confirmed reverse DNS.
const NAMED: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// A client without a PTR record.
const NAMELESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// The macros whose values depend on the MTA.
const OWN_VALUES: [&str; 4] = ["i", "v", "{cipher}", "{cipher_bits}"];
/// Asks for other macros at the connection and at the end of the header.
const LISTS: &[u8] = b"\0\0\0\0client_name,{client_ptr} {client_resolve} {client_addr} \
    {client_port} {daemon_port} {nothing}\0\0\0\0\x06{client_name} j\0";
const TEXT: &str = "From: ann@client.example\nDate: Tue, 1 Dec 2026 10:00:00 +0000\n\
    Message-ID: <1@client.example>\nSubject:  two\n\tlines\n\nhello\n";

/// A command with `|` for each NUL, and the macros that have preceded it.
type Step = (String, BTreeMap<String, String>);

/// A milter that accepts everything, and reports the commands of each message.
struct Recorder {
    port: u16,
    messages: mpsc::UnboundedReceiver<Vec<Step>>,
}

impl Recorder {
    async fn start(lists: &'static [u8]) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, (report, messages)) = (listener.local_addr()?.port(), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(record(stream, lists, report.clone()));
            }
        });
        Ok(Self { port, messages })
    }

    /// The commands of a message that the MTA has acknowledged.
    fn take(&mut self) -> Result<Vec<Step>> {
        self.messages.try_recv().context("the milter has seen no message")
    }
}

async fn record(
    mut stream: TcpStream,
    lists: &'static [u8],
    report: mpsc::UnboundedSender<Vec<Step>>,
) -> Result<()> {
    let (mut steps, mut macros) = (Vec::<Step>::new(), BTreeMap::new());
    loop {
        let mut packet = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut packet).await?;
        let text = String::from_utf8_lossy(&packet).replace('\0', "|");
        let reply = match packet[0] {
            b'A' | b'Q' => continue,
            b'D' => {
                let words: Vec<_> = text[2..].split('|').map(str::to_owned).collect();
                macros.extend(words.as_chunks::<2>().0.iter().cloned().map(<(_, _)>::from));
                continue;
            }
            b'O' => [&b"O\0\0\0\x06\0\0\x01\x00\0\0\0\0"[..], lists].concat(),
            command => {
                // The greeting after STARTTLS replaces the one before it.
                steps.pop_if(|(last, _)| command == b'H' && last.starts_with('H'));
                steps.push((text, std::mem::take(&mut macros)));
                if command == b'E' {
                    report.send(std::mem::take(&mut steps))?;
                }
                b"c".to_vec()
            }
        };
        stream.write_all(&[&(reply.len() as u32).to_be_bytes()[..], &reply].concat()).await?;
    }
}

/// Starts a node behind a proxy. It has the user `app`, and these milters by name.
async fn node(
    directory: &Path,
    listener: &str,
    filters: &[(&str, String)],
) -> Result<(Node, Sink)> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let zone = HashMap::from([
        ("1.2.0.192.in-addr.arpa", Entry::Pointer("host.client.example")),
        ("host.client.example", Entry::Address(NAMED)),
    ]);
    let mut config = format!(
        "name-server {}\nproxy-trusted-source 127.0.0.1\n\
         <smtp-listener 127.0.0.1:0>\n proxy-protocol yes\n{listener}</smtp-listener>\n\
         <smtp-user app>\n password sesame\n</smtp-user>\n\
         <source 0/0>\n always-allow-relaying yes\n allow-unencrypted-plain-auth yes\n \
         allow-starttls yes\n add-received-header no\n content-filters {}\n</source>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        dns::serve(zone).await?,
        filters.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(","),
        sink.address.port()
    );
    for (name, milter) in filters {
        config += &format!(
            "<content-filter {name}>\n milter {milter}\n on-failure accept\n</content-filter>\n"
        );
    }
    Ok((Node::start(directory, &config).await?, sink))
}

async fn commands(client: &mut Client, lines: &[(&str, u16)]) -> Result<()> {
    for (line, code) in lines {
        client.send(line).await?;
        client.expect(*code).await.with_context(|| (*line).to_owned())?;
    }
    Ok(())
}

/// Sends a message with ESMTP parameters and capital letters in its envelope.
async fn transaction(client: &mut Client, mail: &str) -> Result<()> {
    let rcpt = "RCPT TO:<Bob@X.example> NOTIFY=SUCCESS,DELAY ORCPT=rfc822;a+2Bb@x.example";
    let envelope = [(mail, 250), (rcpt, 250), ("MAIL FROM:<> SIZE=1", 503)];
    commands(client, &envelope).await?;
    commands(client, &[("RCPT TO:<c@y.example>", 250), ("DATA", 354)]).await?;
    client.raw(TEXT.replace('\n', "\r\n").as_bytes()).await?;
    commands(client, &[(".", 250)]).await
}

/// Checks that Convoy has sent the same commands as Postfix, and all of Postfix's macros.
fn compare(postfix: &[Step], convoy: &[Step]) -> Result<()> {
    let commands = |steps: &[Step]| steps.iter().map(|step| step.0.clone()).collect::<Vec<_>>();
    ensure!(commands(postfix) == commands(convoy), "Postfix: {postfix:#?}\nConvoy: {convoy:#?}");
    for ((command, expected), (_, found)) in postfix.iter().zip(convoy) {
        for (name, value) in expected {
            let is_right = |own: &String| own == value || OWN_VALUES.contains(&name.as_str());
            ensure!(found.get(name).is_some_and(is_right), "{command}: {name}={value}: {found:?}");
        }
    }
    Ok(())
}

fn value<'a>(steps: &'a [Step], name: &str) -> Option<&'a str> {
    steps.iter().find_map(|(_, macros)| macros.get(name)).map(String::as_str)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_milter_gets_the_commands_and_macros_that_postfix_gives_it() -> Result<()> {
    let (directory, other, ca) = (TempDir::new()?, TempDir::new()?, TestCa::new("Test CA")?);
    let certificate = ca.issue(&["mta.example"])?.write(&other.path().join("server.pem"))?;
    let ca_file = other.path().join("ca.pem");
    std::fs::write(&ca_file, ca.pem())?;
    let (certificate, ca_file) = (certificate.display(), ca_file.display());
    let tls = ca.issue(&["client.example"])?.client_config(&ca.pem())?;
    let mut milters = [Recorder::start(b"").await?, Recorder::start(LISTS).await?];
    let [plain, choosy] = milters.each_ref().map(|it| format!("inet:127.0.0.1:{}", it.port));
    let settings = format!(
        "myhostname = mta.example\nmynetworks = 192.0.2.0/24\ndefer_transports = smtp\n\
         smtpd_milters = {plain} {choosy}\nsmtpd_peername_lookup = no\nin_flow_delay = 0\n\
         smtpd_authorized_xclient_hosts = 127.0.0.1\nsmtpd_tls_security_level = may\n\
         smtpd_tls_cert_file = {certificate}\nsmtpd_tls_CAfile = {ca_file}\n\
         smtpd_tls_ask_ccert = yes"
    );
    let port = free_port()?;
    let service = format!("127.0.0.1:{port} inet n - n - - smtpd");
    let postfix = Postfix::start(other.path(), &settings, &service).await?;
    let listener = format!(
        " tls-certificate {certificate}\n tls-ca-file {ca_file}\n \
         tls-require-client-certificate yes\n"
    );
    let filters = [("plain", plain), ("choosy", choosy)];
    let (node, _sink) = node(directory.path(), &listener, &filters).await?;

    for (address, name, mail) in [
        (NAMED, "host.client.example", "MAIL FROM:<Ann@Client.Example> size=200 BODY=8BITMIME"),
        (NAMELESS, "[UNAVAILABLE]", "MAIL FROM:<> RET=HDRS ENVID=a+2Bb"),
    ] {
        let mut reference = Client::connect(([127, 0, 0, 1], port).into()).await?;
        let identity = format!(
            "XCLIENT NAME={name} REVERSE_NAME={name} ADDR={address} PORT=4000 \
             DESTADDR=192.0.2.25 DESTPORT=25"
        );
        commands(&mut reference, &[(identity.as_str(), 220)]).await?;
        for mut client in [reference, Client::connect_for(node.listeners[0], address).await?] {
            client.ehlo().await?;
            if address == NAMED {
                client = client.starttls("mta.example", tls.clone()).await?;
                client.ehlo().await?;
            }
            transaction(&mut client, mail).await.with_context(|| postfix.log() + &node.log())?;
        }
        for milter in &mut milters {
            let (expected, found) = (milter.take()?, milter.take()?);
            compare(&expected, &found)?;
            ensure!(value(&expected, "{cert_issuer}") == (address == NAMED).then_some("Test CA"));
            ensure!(value(&found, "{auth_type}").is_none());
        }
    }

    // Postfix needs a SASL library to log a client in, so these values are checked directly.
    let mut client = Client::connect_for(node.listeners[0], NAMED).await?;
    client.ehlo().await?;
    commands(&mut client, &[("AUTH LOGIN YXBw", 334), ("c2VzYW1l", 235)]).await?;
    transaction(&mut client, "MAIL FROM:<ann@client.example> AUTH=boss@client.example").await?;
    let steps = milters[0].take()?;
    let found = ["{auth_type}", "{auth_authen}", "{auth_author}"].map(|name| value(&steps, name));
    ensure!(found == ["LOGIN", "app", "boss@client.example"].map(Some), "{steps:#?}");
    postfix.stop().await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn opendkim_signs_for_a_user_and_no_long_field_escapes_it() -> Result<()> {
    let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
    keys.key("s", "client.example", "RSA:2048").await?;
    let [config, socket, key] =
        ["conf", "sock", "s.client.example.pem"].map(|name| keys.path(name));
    let settings = format!(
        "Mode s\nBackground no\nSyslog no\nSocket local:{}\nDomain client.example\nSelector s\n\
         KeyFile {}\nRequireSafeKeys no\nMaximumHeaders 200000\n",
        socket.display(),
        key.display()
    );
    std::fs::write(&config, settings)?;
    let _server = Server::start(Command::new("/usr/sbin/opendkim").arg("-x").arg(config))?;
    eventually("OpenDKIM", async || socket.exists().then_some(())).await?;
    let filters = [("sign", format!("unix:{}", socket.display()))];
    let (node, sink) = node(directory.path(), "", &filters).await?;
    let mut client = Client::connect_for(node.listeners[0], NAMED).await?;
    client.ehlo().await?;
    client.message("ann@client.example", &["anonymous@x.example"], TEXT).await?;
    let unsigned = delivered(&node, &sink, "anonymous@x.example").await?;
    ensure!(!unsigned.contains("DKIM-Signature"), "{unsigned}");

    commands(&mut client, &[("AUTH PLAIN AGFwcABzZXNhbWU=", 235)]).await?;
    let field = |name: &str, lines| {
        format!("{name}:{} z@x.example\n", " person@x.example,\n".repeat(lines))
    };
    // OpenDKIM signs Cc, but no field that starts with `X-`.
    for (to, field, refusal) in [
        ("short@x.example", field("Cc", 10), None),
        ("long@x.example", field("X-Readers", 4000), None),
        ("signed@x.example", field("Cc", 4000), Some("the field Cc is too long")),
        ("huge@x.example", field("X-Readers", 15_000), Some("the header is too long")),
    ] {
        let reply = client.message("ann@client.example", &[to], &format!("{field}{TEXT}")).await?;
        if let Some(refusal) = refusal {
            ensure!(reply.code == 550 && reply.lines[0].contains(refusal), "{to}: {reply:?}");
            continue;
        }
        ensure!(reply.code == 250, "{to}: {reply:?}");
        let message = delivered(&node, &sink, to).await?;
        ensure!(message.contains(&field.replace('\n', "\r\n")), "{to}: the field has changed");
        ensure!(keys.verify([message.as_bytes()]).await? == [[true]], "{to}\n{}", node.log());
    }
    ensure!(!node.log().contains("unscanned"), "{}", node.log());
    node.stop().await
}
