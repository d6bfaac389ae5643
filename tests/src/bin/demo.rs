//! `make demo`: sends mail through a node to a server with STARTTLS, one without, and one whose TLS
//! handshake fails, then shows how the mail went to each of them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::{TestCa, client_config};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows::{self, Row};
use convoy_tests::sink::{Behaviour, Sink, Tls};

/// Messages to each receiving server per submission method.
const MESSAGES_PER_METHOD: usize = 2;

/// The beginning of the accounting file's name.
const ACCOUNTING: &str = "logacct";

const DOMAINS: [&str; 3] = ["encrypts.example", "plain.example", "broken.example"];

#[tokio::main]
async fn main() -> ExitCode {
    match demonstrate().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The three receiving servers.
struct Receivers {
    encrypts: Sink,
    plain: Sink,
    broken: Sink,
}

impl Receivers {
    /// Each server with its domain.
    fn all(&self) -> impl Iterator<Item = (&'static str, &Sink)> {
        DOMAINS.into_iter().zip([&self.encrypts, &self.plain, &self.broken])
    }
}

async fn demonstrate() -> Result<()> {
    let directory = fresh_directory()?;
    let authority = TestCa::new("Convoy demonstration")?;
    authority
        .issue(&["localhost", "mta.example"])?
        .write(&directory.join("server.pem"))
        .context("cannot write the node's certificate")?;
    let receivers = receivers(&authority).await?;

    let node = Node::start(&directory, &config(&directory, &receivers)).await?;
    println!("Started a node on loopback: mtad --config {}", directory.join("config").display());
    let accepted = send_all(node.listeners[0], node.listeners[1], &authority.pem()).await?;
    let checked = check(&receivers, accepted, &directory).await;
    let rows = checked.inspect_err(|_| eprintln!("The node's log:\n{}", node.log()))?;
    node.stop().await?;

    let csv = rows::files(&directory, ACCOUNTING)?.pop().context("there is no accounting file")?;
    let csv = csv.display();
    print_table(&receivers, &rows);
    println!("The accounting file has a row for each delivery: {csv}");
    println!("Next, run `make test` to test Convoy, or `make package` to build its package.\n");
    let (delivered, encrypted) = (rows.len(), rows.iter().filter(|row| has_tls(row)).count());
    let clear = delivered - encrypted;
    println!(
        "demo: accepted={accepted} delivered={delivered} encrypted={encrypted} clear={clear} \
         csv={csv}"
    );
    Ok(())
}

/// Prints what each server has seen of TLS, and what the accounting rows say of its mail.
fn print_table(receivers: &Receivers, rows: &[Row]) {
    let print = |receiver: &str, offered: &str, delivered: &str, how: &str| {
        println!("{receiver:<18}{offered:<30}{delivered:<11}{how}");
    };
    println!();
    print("Receiver", "Offered", "Delivered", "How");
    for (domain, sink) in receivers.all() {
        let offered = match (sink.handshakes_done(), sink.handshakes_failed()) {
            (0, 0) => "no STARTTLS",
            (0, _) => "STARTTLS, failing handshake",
            _ => "STARTTLS",
        };
        let own: Vec<&Row> = rows.iter().filter(|row| is_to(row, domain)).collect();
        let ways: BTreeSet<String> = own.iter().map(|row| transport(row)).collect();
        print(domain, offered, &own.len().to_string(), &Vec::from_iter(ways).join(", "));
    }
    println!();
}

fn transport(row: &Row) -> String {
    if has_tls(row) { format!("encrypted ({})", row["dlvTlsProtocol"]) } else { "plaintext".into() }
}

fn has_tls(row: &Row) -> bool {
    row["dlvTlsProtocol"].starts_with("TLSv1.") && !row["dlvTlsCipher"].is_empty()
}

fn is_to(row: &Row, domain: &str) -> bool {
    row["rcpt"].rsplit_once('@').is_some_and(|(_, own)| own == domain)
}

/// Creates the demo directory, removing the files of any earlier run.
fn fresh_directory() -> Result<PathBuf> {
    let directory = std::env::temp_dir().join("convoy-demo");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)
            .context("cannot remove the files of the previous demo")?;
    }
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

async fn receivers(authority: &TestCa) -> Result<Receivers> {
    let tls = authority.issue(&["encrypts.example", "127.0.0.1"])?.server_config(None)?;
    Ok(Receivers {
        encrypts: Sink::start(Behaviour::new(Tls::Offered(tls))).await?,
        plain: Sink::start(Behaviour::new(Tls::NotOffered)).await?,
        broken: Sink::start(Behaviour::new(Tls::BrokenHandshake)).await?,
    })
}

fn config(directory: &Path, receivers: &Receivers) -> String {
    format!(
        "smtp-listener 127.0.0.1:0\n\
         smtp-listener 127.0.0.1:0 tls=yes\n\
         smtp-server-tls-certificate {directory}/server.pem\n\
         <source 127.0.0.1>\n    always-allow-relaying yes\n    allow-starttls yes\n</source>\n\
         <domain *>\n    use-starttls yes\n    require-starttls no\n</domain>\n\
         <domain encrypts.example>\n    smtp-hosts [127.0.0.1]:{}\n</domain>\n\
         <domain plain.example>\n    smtp-hosts [127.0.0.1]:{}\n</domain>\n\
         <domain broken.example>\n    smtp-hosts [127.0.0.1]:{}\n</domain>\n\
         <acct-file {ACCOUNTING}.csv>\n    records d, b\n\
         \x20   record-fields d *, dlvTlsProtocol, dlvTlsCipher\n\
         \x20   record-fields b *, dlvTlsProtocol, dlvTlsCipher\n</acct-file>\n",
        receivers.encrypts.address.port(),
        receivers.plain.address.port(),
        receivers.broken.address.port(),
        directory = directory.display(),
    )
}

/// Sends to every domain over STARTTLS and over implicit TLS. Returns the number of accepted
/// messages.
async fn send_all(clear: SocketAddr, implicit: SocketAddr, authority: &str) -> Result<usize> {
    let tls = client_config(authority)?;
    let mut session = Client::connect(clear).await?;
    let offered = session.ehlo().await?;
    ensure!(offered.iter().any(|e| e == "STARTTLS"), "STARTTLS is not offered: {offered:?}");
    let mut session = session.starttls("localhost", Arc::clone(&tls)).await?;
    session.ehlo().await?;
    let mut accepted = send(&mut session, "STARTTLS").await?;

    let mut session = Client::connect_tls(implicit, "localhost", tls).await?;
    session.ehlo().await?;
    accepted += send(&mut session, "implicit TLS").await?;
    Ok(accepted)
}

async fn send(session: &mut Client, method: &str) -> Result<usize> {
    let mut accepted = 0;
    for domain in DOMAINS {
        for n in 1..=MESSAGES_PER_METHOD {
            let text = format!(
                "From: sender@client.example\nTo: user{n}@{domain}\n\
                 Subject: {method} to {domain}, {n}\n\nHello over {method}.\n.dots stay\n"
            );
            let to = format!("user{n}@{domain}");
            let reply = session.message("sender@client.example", &[&to], &text).await?;
            ensure!(reply.code == 250, "{to} over {method}: {} {:?}", reply.code, reply.lines);
            accepted += 1;
        }
    }
    println!("It accepted {accepted} messages over {method}.");
    session.send("QUIT").await?;
    session.expect(221).await?;
    Ok(accepted)
}

/// Checks the received messages and the accounting rows, and returns the rows.
async fn check(receivers: &Receivers, accepted: usize, directory: &Path) -> Result<Vec<Row>> {
    let each = accepted / DOMAINS.len();
    for (name, sink) in receivers.all() {
        let encrypted = name == "encrypts.example";
        let messages = eventually(name, async || {
            Some(sink.messages()).filter(|messages| messages.len() >= each)
        })
        .await?;
        ensure!(messages.len() == each, "{name} received {} of {each}", messages.len());
        ensure!(messages.iter().all(|m| m.encrypted == encrypted), "{name}: wrong encryption");
        let intact = |data: &[u8]| String::from_utf8_lossy(data).contains("\r\n.dots stay\r\n");
        ensure!(messages.iter().all(|m| intact(&m.data)), "{name}: a message was modified");
    }
    ensure!(receivers.broken.handshakes_failed() > 0, "no TLS handshake was attempted");

    let rows = eventually("the accounting rows", async || {
        rows::read(directory, ACCOUNTING).ok().filter(|rows| rows.len() >= accepted)
    })
    .await?;
    rows.iter().try_for_each(check_row)?;
    for domain in DOMAINS {
        let count = rows.iter().filter(|row| is_to(row, domain)).count();
        ensure!(count == each, "{count} rows for {each} messages to {domain}");
    }
    Ok(rows)
}

/// Checks that a row records a delivery, with TLS details exactly for the server that supports TLS.
fn check_row(row: &Row) -> Result<()> {
    ensure!(row["type"] == "d", "a message was not delivered: {row:?}");
    ensure!(has_tls(row) == is_to(row, "encrypts.example"), "the TLS columns are wrong: {row:?}");
    ensure!(
        has_tls(row) || (row["dlvTlsProtocol"].is_empty() && row["dlvTlsCipher"].is_empty()),
        "the TLS columns are only partly filled: {row:?}"
    );
    Ok(())
}
