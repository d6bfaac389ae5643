//! Tests of SMTP AUTH for replicated users and hashed passwords, through real sockets.

use convoy_proto::objects::User;
use convoy_smtp::sasl;
use convoy_state::meta::directory::Directory;

use super::*;

/// `htpasswd -B` of "correct horse".
const HASH: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
const NAME: &str = "ann@client.example";
const SOURCES: &str = "<source 127.0.0.1>\n allow-unencrypted-plain-auth yes\n \
                       always-allow-relaying no\n</source>\n\
                       <source customers>\n always-allow-relaying yes\n</source>\n";

fn start(lines: &str) -> (Fixture, Directory) {
    let store = FakeQueue::new(true);
    let config = Arc::new(ArcSwap::from_pointee(parse(&format!("{LISTENER}{lines}"))));
    let deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
    let directory = deps.members.borrow().directory.clone();
    let (inbox, arbiters) = (Arc::clone(&store), vec![actix_rt::Arbiter::current()]);
    let ingress = Ingress::start(Arc::clone(&config), inbox, Arc::default(), arbiters, deps);
    (Fixture { ingress: ingress.unwrap(), config, store }, directory)
}

fn ann() -> User {
    User { name: NAME.to_owned(), source: "customers".to_owned(), ..User::default() }
}

async fn logged_in(site: &Fixture) -> Client<TcpStream> {
    let mut client = site.greeted().await;
    let response = sasl::encode(&format!("\0{NAME}\0correct horse"));
    client.command(&format!("AUTH PLAIN {response}"), "235").await;
    client
}

/// The mechanisms in the reply to EHLO.
async fn advertised(site: &Fixture) -> String {
    let mut client = site.connect(0).await;
    client.expect("220").await;
    client.send("EHLO client.example\r\n").await;
    loop {
        let mut line = String::new();
        client.0.read_line(&mut line).await.unwrap();
        match line.strip_prefix("250-AUTH ") {
            Some(mechanisms) => return mechanisms.trim().to_owned(),
            None if line.starts_with("250-") => {}
            None => return String::new(),
        }
    }
}

#[test]
fn a_replicated_user_submits_with_its_source_until_it_is_revoked() {
    system(async {
        let (site, directory) = start(SOURCES);
        directory.insert(ann(), HASH);
        let (mut idle, mut sending) = (logged_in(&site).await, logged_in(&site).await);
        idle.message("A: b\r\n\r\nc", "250").await;
        sending.envelope().await;
        sending.command("DATA", "354").await;
        directory.insert(User { revoked: true, ..ann() }, HASH);
        idle.command("MAIL FROM:<a@b.example>", "421 4.7.0 credentials are no longer valid").await;
        sending.command("A: b\r\n\r\nd\r\n.", "451 4.7.0 credentials are no longer valid").await;
        sending.command("MAIL FROM:<a@b.example>", "421 4.7.0").await;
        assert_eq!(site.store.count(), 1);
    });
}

#[test]
fn an_open_session_follows_a_change_of_the_source() {
    system(async {
        let small =
            "<source small>\n always-allow-relaying yes\n max-rcpt-per-message 1\n</source>";
        let (site, directory) = start(&format!("{SOURCES}{small}"));
        directory.insert(ann(), HASH);
        let mut client = logged_in(&site).await;
        client.message("A: b\r\n\r\nc", "250").await;
        directory.insert(User { source: "small".to_owned(), ..ann() }, HASH);
        client.envelope().await;
        client.command("RCPT TO:<e@d.example>", "452").await;
    });
}

#[test]
fn a_configured_hash_verifies_with_login() {
    system(async {
        let (site, _) =
            start(&format!("{SOURCES}<smtp-user bob>\npassword-hash {HASH}\n</smtp-user>"));
        let mut client = site.greeted().await;
        client.command(&format!("AUTH LOGIN {}", sasl::encode("bob")), "334").await;
        client.command(&sasl::encode("correct horse"), "235").await;
    });
}

#[test]
fn cram_md5_is_not_advertised_to_clients_that_may_have_a_hashed_password() {
    system(async {
        let plaintext = "<smtp-user bob>\npassword b\n</smtp-user>\n";
        for (lines, before, after) in [
            (SOURCES.to_owned(), "CRAM-MD5 LOGIN PLAIN", "LOGIN PLAIN"),
            (format!("{SOURCES}{plaintext}"), "CRAM-MD5 LOGIN PLAIN", "LOGIN PLAIN"),
            (plaintext.to_owned(), "CRAM-MD5", "CRAM-MD5"),
            (String::new(), "CRAM-MD5", ""),
        ] {
            let (site, directory) = start(&lines);
            assert_eq!(advertised(&site).await, before, "{lines}");
            directory.insert(ann(), HASH);
            assert_eq!(advertised(&site).await, after, "{lines}");
        }
    });
}
