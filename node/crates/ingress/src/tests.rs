//! Tests of listeners and connections over real sockets, with a fake queue.

mod addresses;
mod api;
mod filters;
mod logins;
mod shares;
mod sharing;
mod submitters;
mod suppression;
mod tenants;

use std::future::Future;
use std::path::Path;

use bytes::BytesMut;
use convoy_base::fair_share::Party;
use convoy_base::id::{GroupId, Locator, MessageId};
use convoy_config::settings::{CertificateFile, ClientTls, TlsVersions};
use convoy_message::Origin;
use convoy_smtp::command::Command;
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides};
use convoy_state::api::Handling;
use convoy_state::meta::model::Cluster;
use convoy_state::model::{Accepted, Pressure, Submission, SubmitError};
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_tls::connector::Connector;
use convoy_tls::connector::verify::VerifyMode;
use convoy_tls::testing::web_server::LocalhostResolver;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use super::*;
use crate::admission::bytes::Class;
use crate::context::Submitted;
use crate::submission::{ConnectionInfo, RequestOptions, SubmitChannel};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A fake queue that records submissions. Each submission waits for a permit from `gate`, then
/// returns the next scripted result.
struct FakeQueue {
    stored: Mutex<Vec<Submission>>,
    /// The body, sharing and `once` flag of each submission, in order of arrival.
    shared: Mutex<Vec<(Bytes, Sharing, bool)>>,
    results: Mutex<Vec<SubmitError>>,
    pressure: Mutex<Pressure>,
    /// The tenant that holds too much of the disk.
    yielding: Mutex<&'static str>,
    /// A permit is added for each submission that reaches `gate`, so that a test can wait for a
    /// submission to arrive.
    arrived: Semaphore,
    gate: Semaphore,
    ended: Semaphore,
}

impl FakeQueue {
    fn new(open: bool) -> Arc<Self> {
        Arc::new(Self {
            stored: Mutex::default(),
            shared: Mutex::default(),
            results: Mutex::default(),
            pressure: Mutex::new(Pressure::Normal),
            yielding: Mutex::default(),
            arrived: Semaphore::new(0),
            gate: Semaphore::new(if open { 1000 } else { 0 }),
            ended: Semaphore::new(0),
        })
    }

    fn ids(&self) -> Vec<MessageId> {
        self.stored.lock().iter().map(|s| s.envelope.id).collect()
    }

    fn count(&self) -> usize {
        self.stored.lock().len()
    }
}

impl Inbox for FakeQueue {
    fn enqueue_as(
        &self,
        submission: Submission,
        handling: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        let shared = match handling {
            Handling::Plain | Handling::Once => None,
            Handling::Shared { sharing, once } => Some((submission.body.clone(), sharing, once)),
            Handling::Keyed(sharing) => Some((submission.body.clone(), sharing, true)),
        };
        self.shared.lock().extend(shared);
        async move {
            self.arrived.add_permits(1);
            self.gate.acquire().await.expect("the gate is never closed").forget();
            self.stored.lock().push(submission);
            self.ended.add_permits(1);
            let locator = Locator { group: GroupId(2), index: 1, slot: 0 };
            match self.results.lock().pop() {
                Some(error) => Err(error),
                None => Ok(Accepted { locator, repeated: false }),
            }
        }
        .boxed()
    }

    fn pressure(&self) -> Pressure {
        self.pressure.lock().clone()
    }

    fn must_yield_disk(&self, tenant: &str) -> bool {
        *self.yielding.lock() == tenant
    }
}

/// Runs a test inside an actix system, with a timeout.
fn system<F: Future<Output = ()>>(test: F) {
    actix_rt::System::new().block_on(async {
        tokio::time::timeout(TEST_TIMEOUT, test).await.expect("the test took too long");
    });
}

struct Fixture {
    ingress: Ingress,
    config: Arc<ArcSwap<Config>>,
    store: Arc<FakeQueue>,
}

impl Fixture {
    fn start(config: &str) -> Self {
        let store = FakeQueue::new(true);
        let config = Arc::new(ArcSwap::from_pointee(parse(config)));
        let arbiters = (0..2).map(|_| actix_rt::Arbiter::new().handle()).collect();
        let inbox: Arc<dyn Inbox> = Arc::clone(&store) as Arc<dyn Inbox>;
        let deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
        let swap = Arc::clone(&config);
        let ingress = Ingress::start(swap, inbox, Arc::default(), arbiters, deps).unwrap();
        Self { ingress, config, store }
    }

    async fn connect(&self, listener: usize) -> Client<TcpStream> {
        let stream = TcpStream::connect(self.ingress.addresses()[listener]).await.unwrap();
        Client(BufReader::new(stream))
    }

    async fn greeted(&self) -> Client<TcpStream> {
        let mut client = self.connect(0).await;
        client.expect("220").await;
        client.command("EHLO client.example", "250").await;
        client
    }

    async fn no_connections(&self) {
        self.ingress.wait_for_no_connections().await;
    }
}

fn parse(text: &str) -> Config {
    let base = "host-name mx.example\n<source 0/0>\n always-allow-relaying yes\n\
                allow-starttls yes\n</source>\n";
    Config::from_text(&format!("{base}{text}")).unwrap()
}

const LISTENER: &str = "smtp-listener 127.0.0.1:0\n";

struct Client<S>(BufReader<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    /// Reads a reply, asserts that its last line begins with `start`, and returns that line.
    async fn expect(&mut self, start: &str) -> String {
        loop {
            let mut line = String::new();
            self.0.read_line(&mut line).await.unwrap();
            if line.as_bytes().get(3) != Some(&b'-') {
                assert!(line.starts_with(start), "{line:?} instead of {start}");
                return line;
            }
        }
    }

    async fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).await.unwrap();
        self.0.get_mut().flush().await.unwrap();
    }

    async fn command(&mut self, line: &str, reply: &str) -> String {
        self.send(&format!("{line}\r\n")).await;
        self.expect(reply).await
    }

    async fn envelope(&mut self) {
        self.command("MAIL FROM:<a@b.example>", "250").await;
        self.command("RCPT TO:<c@d.example>", "250").await;
    }

    async fn message(&mut self, text: &str, reply: &str) {
        self.envelope().await;
        self.command("DATA", "354").await;
        self.send(&format!("{text}\r\n.\r\n")).await;
        self.expect(reply).await;
    }

    async fn expect_end(&mut self) {
        let mut line = String::new();
        assert_eq!(self.0.read_line(&mut line).await.unwrap_or(0), 0, "{line:?}");
    }
}

fn write_certificate(path: &Path, name: &str) {
    let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
    let text = format!("{}{}", made.cert.pem(), made.signing_key.serialize_pem());
    std::fs::write(path, text).unwrap();
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(path, private).unwrap();
}

async fn encrypt(
    stream: TcpStream,
    certificate: Option<&Path>,
) -> Client<tokio_rustls::client::TlsStream<TcpStream>> {
    let settings = ClientTls {
        certificate: certificate
            .map(|path| CertificateFile { path: path.to_owned(), password: None }),
        ca_file: None,
        versions: TlsVersions { v1_2: true, v1_3: true },
        ciphers: "HIGH".to_owned(),
        ciphersuites: None,
        groups: convoy_config::model::tls_groups::KeyGroup::ALL.to_vec(),
    };
    let connector = Connector::new(&settings, None).unwrap();
    let (stream, _) = connector.connect(stream, "mx.example", &VerifyMode::Record).await.unwrap();
    Client(BufReader::new(stream))
}

#[test]
fn a_message_is_stored_and_then_acknowledged() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut client = site.greeted().await;
        client.envelope().await;
        client.command("DATA", "354").await;
        client.send("Subject: x\r\n\r\nhello\r\n.\r\n").await;
        let mut reply = String::new();
        client.0.read_line(&mut reply).await.unwrap();
        {
            let stored = site.store.stored.lock();
            let id = stored[0].envelope.id;
            assert_eq!(reply, format!("250 2.6.0 message received as {id}\r\n"));
            let text = String::from_utf8(stored[0].body.to_vec()).unwrap();
            assert!(text.starts_with("Received: from client.example ([127.0.0.1])"), "{text}");
            assert!(text.ends_with("Subject: x\r\n\r\nhello\r\n"), "{text}");
        }
        client.command("QUIT", "221").await;
        client.expect_end().await;
        site.no_connections().await;
        let figures = site.ingress.counters().figures();
        assert_eq!((figures.messages, figures.recipients, figures.top_connections), (1, 1, 1));
    });
}

#[test]
fn a_separately_written_end_of_data_is_not_delayed() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut client = site.greeted().await;
        let mut times = Vec::new();
        for _ in 0..15 {
            client.envelope().await;
            client.command("DATA", "354").await;
            let began = monotonic();
            client.send("A: b\r\n\r\ntext\r\n").await;
            // Nagle's algorithm holds this write back until the previous one is acknowledged.
            client.send(".\r\n").await;
            client.expect("250").await;
            times.push(monotonic() - began);
        }
        // Skip the first rounds: a new TCP connection sends ACKs immediately anyway.
        let fastest = times[5..].iter().min();
        assert!(fastest < Some(&Duration::from_millis(40)), "{times:?}");
    });
}

#[test]
fn starttls_authenticates_a_user_by_client_certificate() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        let at = |name: &str| files.path().join(name);
        write_certificate(&at("server.pem"), "mx.example");
        write_certificate(&at("robot.pem"), "robot.example");
        write_certificate(&at("unknown.pem"), "robot.example");
        let config = format!(
            "{LISTENER}smtp-server-tls-certificate {here}/server.pem\n\
             <source 127.0.0.1>\n require-auth yes\n</source>\n\
             <source {{auth}}>\n require-auth no\n</source>\n\
             <smtp-user robot>\n authentication-method certificate\n\
             tls-certificate {here}/robot.pem\n</smtp-user>\n",
            here = files.path().display()
        );
        let site = Fixture::start(&config);
        for (certificate, reply) in [("unknown.pem", "530 5.7.0"), ("robot.pem", "250 2.1.0")] {
            let mut client = site.greeted().await;
            client.command("STARTTLS", "220").await;
            let mut client = encrypt(client.0.into_inner(), Some(&at(certificate))).await;
            client.command("EHLO client.example", "250").await;
            client.command("MAIL FROM:<a@b.example>", reply).await;
            if certificate == "robot.pem" {
                client.command("RSET", "250").await;
                client.message("A: b\r\n", "250").await;
            }
        }
        let stored = site.store.stored.lock();
        let Origin::Smtp { user, tls, .. } = &stored[0].envelope.origin else { panic!("origin") };
        assert_eq!(user.as_deref(), Some("robot"));
        assert_eq!(tls.as_ref().map(|tls| tls.protocol.as_str()), Some("TLSv1.3"));
        let text = String::from_utf8_lossy(&stored[0].body);
        assert!(text.contains("client certificate not verified"), "{text}");
        assert!(text.contains(" with ESMTPSA id "), "{text}");
    });
}

#[test]
fn implicit_tls_offers_no_starttls() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        write_certificate(&files.path().join("server.pem"), "mx.example");
        let here = files.path().display();
        let site = Fixture::start(&format!(
            "smtp-listener 127.0.0.1:0 tls=yes\nsmtp-server-tls-certificate {here}/server.pem\n"
        ));
        let mut client = encrypt(site.connect(0).await.0.into_inner(), None).await;
        client.expect("220").await;
        client.command("EHLO client.example", "250").await;
        client.command("STARTTLS", "503 5.5.1").await;
        client.message("A: b\r\n", "250").await;
        // A plaintext client gets no SMTP reply, and its commands are not processed.
        let mut clear = site.connect(0).await;
        clear.send("EHLO x\r\nMAIL FROM:<a@b.example>\r\n").await;
        let mut answer = Vec::new();
        let _ = tokio::io::AsyncReadExt::read_to_end(&mut clear.0, &mut answer).await;
        assert!(!answer.starts_with(b"2"), "{answer:?}");
    });
}

#[test]
fn connections_over_the_limit_are_refused_until_one_ends() {
    system(async {
        let site = Fixture::start(&format!("{LISTENER}total-max-smtp-in 1\n"));
        let mut first = site.greeted().await;
        let mut second = site.connect(0).await;
        second.expect("421 4.3.2").await;
        second.expect_end().await;
        first.command("QUIT", "221").await;
        drop(first);
        site.no_connections().await;
        site.greeted().await;
        assert_eq!(site.ingress.counters().figures().refused_connections, 1);
    });
}

#[test]
fn a_waiting_client_is_greeted_when_a_slot_is_freed() {
    system(async {
        let site = Fixture::start(&format!("{LISTENER}total-max-smtp-in 1\nsmtp-await-slot yes\n"));
        let mut first = site.greeted().await;
        let mut second = site.connect(0).await;
        first.message("A: b\r\n", "250").await;
        first.command("QUIT", "221").await;
        drop(first);
        second.expect("220").await;
        assert_eq!(site.ingress.counters().figures().refused_connections, 0);
    });
}

#[test]
fn a_client_waiting_during_a_reload_gets_the_new_settings() {
    system(async {
        let lines = |source: &str, waits: &str| {
            format!(
                "smtp-listener 127.0.0.1:0 source={source}\n<source open>\n</source>\n\
                 <source closed>\n smtp-service no\n</source>\n\
                 total-max-smtp-in 1\nsmtp-await-slot {waits}\n"
            )
        };
        for (source, waits, answer) in [("closed", "yes", "521"), ("open", "no", "421 4.3.2")] {
            let site = Fixture::start(&lines("open", "yes"));
            let mut first = site.greeted().await;
            let mut second = site.connect(0).await;
            // By the time this message is stored, the second connection has been accepted and is
            // waiting.
            first.message("A: b\r\n", "250").await;
            site.config.store(Arc::new(parse(&lines(source, waits))));
            site.ingress.reconfigure().unwrap();
            if waits == "yes" {
                drop(first);
            }
            second.expect(answer).await;
        }
    });
}

#[test]
fn sources_of_a_group_share_a_limit() {
    system(async {
        let group = "<source-group g>\n max-smtp-in 1\n</source-group>\n\
            <source 127.0.0.1>\n source-group g\n</source>\n";
        let site = Fixture::start(&format!("{LISTENER}{group}"));
        let mut first = site.greeted().await;
        let mut second = site.connect(0).await;
        second.expect("421 4.3.2").await;
        second.expect_end().await;
        first.command("QUIT", "221").await;
        drop(first);
        site.no_connections().await;
        site.greeted().await;
    });
}

#[test]
fn message_bytes_are_bounded_over_all_connections() {
    system(async {
        let site = Fixture::start(&format!("{LISTENER}max-bytes-in-flight 1m\n"));
        let text = "x".repeat(70).repeat(9_000);
        let lines: String = text.as_bytes().chunks(70).fold(String::new(), |mut all, line| {
            all.push_str(std::str::from_utf8(line).unwrap());
            all.push_str("\r\n");
            all
        });
        let mut first = site.greeted().await;
        first.envelope().await;
        first.command("DATA", "354").await;
        first.send(&lines).await;
        let mut second = site.greeted().await;
        // Wait until the first client's data has been read and counted.
        while site.ingress.shared.admission.bytes_in_flight() < 600_000 {
            tokio::task::yield_now().await;
        }
        second.message(&lines, "452 4.3.1").await;
        first.send(".\r\n").await;
        first.expect("250").await;
        second.message(&lines, "250").await;
        assert_eq!(site.store.count(), 2);
    });
}

#[test]
fn message_bytes_count_until_their_commit() {
    system(async {
        let site = Fixture::start(LISTENER);
        site.store.gate.acquire_many(1000).await.unwrap().forget();
        let mut client = site.greeted().await;
        client.envelope().await;
        let original = "x".repeat(400);
        client.command(&format!("RCPT TO:<e@d.example> ORCPT=rfc822;{original}"), "250").await;
        client.command("DATA", "354").await;
        client.send(&format!("{}\r\n.\r\n", "x".repeat(900))).await;
        site.store.arrived.acquire().await.unwrap().forget();
        let in_flight = || site.ingress.shared.admission.bytes_in_flight();
        assert!(in_flight() > (HEADROOM_BYTES + 900 + 400) as u64, "{}", in_flight());
        site.store.gate.add_permits(1);
        client.expect("250").await;
        assert_eq!(in_flight(), 0);
    });
}

#[test]
fn a_merge_template_counts_until_its_messages_are_stored() {
    system(async {
        let source = "<source 127.0.0.1>\n allow-mailmerge yes\n</source>\n";
        let site = Fixture::start(&format!("{LISTENER}max-bytes-in-flight 1m\n{source}"));
        site.store.gate.try_acquire_many(1000).unwrap().forget();
        let mut client = site.greeted().await;
        client.command("XMRG FROM:<a@b.example>", "250").await;
        client.command("RCPT TO:<c@d.example>", "250").await;
        client.command("XPRT 1 LAST", "354").await;
        let text = format!("{}\r\n", "x".repeat(70)).repeat(9_000);
        client.send(&format!("{text}.\r\n")).await;
        site.store.arrived.acquire().await.unwrap().forget();
        let in_flight = || site.ingress.shared.admission.bytes_in_flight();
        assert!(in_flight() > 2 * text.len() as u64, "{}", in_flight());
        site.greeted().await.command("MAIL FROM:<a@b.example>", "452 4.3.1").await;
        site.store.gate.add_permits(1000);
        client.expect("250").await;
        assert_eq!(in_flight(), 0);
    });
}

#[test]
fn many_recipients_are_counted_as_message_bytes() {
    system(async {
        let site = Fixture::start(&format!("{LISTENER}max-bytes-in-flight 64k\n"));
        let mut client = site.greeted().await;
        client.command("MAIL FROM:<a@b.example>", "250").await;
        let recipient = format!("RCPT TO:<c@d.example> ORCPT=rfc822;{}", "x".repeat(400));
        for _ in 0..100 {
            client.command(&recipient, "250").await;
        }
        assert!(site.ingress.shared.admission.bytes_in_flight() > 40_000);
        for _ in 0..100 {
            client.send(&format!("{recipient}\r\n")).await;
            client.expect("").await;
        }
        client.command("DATA", "452 4.3.1").await;
        client.message("A: b\r\n", "250").await;
    });
}

#[test]
fn mail_is_deferred_while_the_store_cannot_accept_it() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut client = site.greeted().await;
        *site.store.pressure.lock() = Pressure::DiskFull { free_bytes: 0 };
        client.command("MAIL FROM:<a@b.example>", "452 4.3.1").await;
        *site.store.pressure.lock() = Pressure::Normal;
        site.store.results.lock().push(SubmitError::Busy);
        client.message("A: b\r\n", "452 4.3.1").await;
        site.store.results.lock().push(SubmitError::NoQuorum);
        client.message("A: b\r\n", "451 4.3.0").await;
        client.message("A: b\r\n", "250").await;
    });
}

const WITH_MESSAGE_ID: &str = "Message-ID: <1@b.example>\r\n\r\ntext";

#[test]
fn a_message_whose_reply_was_lost_is_not_stored_twice() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut client = site.greeted().await;
        client.message(WITH_MESSAGE_ID, "250").await;
        drop(client);
        site.no_connections().await;

        let mut client = site.greeted().await;
        client.message(WITH_MESSAGE_ID, "250").await;
        assert_eq!(site.store.count(), 1, "the duplicate was stored");
        // The client sent further commands after the reply, which shows that it received the reply.
        // The next identical message therefore counts as a new one.
        client.message(WITH_MESSAGE_ID, "250").await;
        assert_eq!(site.store.count(), 2, "an intentional second copy was dropped");
        client.command("QUIT", "221").await;
        site.no_connections().await;
        site.greeted().await.message(WITH_MESSAGE_ID, "250").await;
        assert_eq!(site.store.count(), 3, "QUIT shows that the client received the reply");
    });
}

/// Many clients pipeline `QUIT` after a message. If one disconnects during a slow commit it has not
/// seen the reply, so its retry must be deduplicated.
#[test]
fn a_pipelined_quit_does_not_confirm_the_reply() {
    system(async {
        let site = Fixture::start(LISTENER);
        site.store.gate.try_acquire_many(1000).unwrap().forget();
        let mut client = site.greeted().await;
        client.envelope().await;
        client.command("DATA", "354").await;
        client.send(&format!("{WITH_MESSAGE_ID}\r\n.\r\nQUIT\r\n")).await;
        site.store.arrived.acquire().await.unwrap().forget();
        drop(client);
        site.store.gate.add_permits(1000);
        site.no_connections().await;
        site.greeted().await.message(WITH_MESSAGE_ID, "250").await;
        assert_eq!(site.store.count(), 1, "the duplicate was stored");
    });
}

#[test]
fn a_different_message_is_not_a_duplicate() {
    system(async {
        let site = Fixture::start(LISTENER);
        for text in
            [WITH_MESSAGE_ID, "Message-ID: <1@b.example>\r\n\r\nTEXT", "No: id\r\n", "No: id\r\n"]
        {
            site.greeted().await.message(text, "250").await;
            site.no_connections().await;
        }
        assert_eq!(site.store.count(), 4);
    });
}

#[test]
fn a_message_with_unknown_outcome_is_retried_under_the_same_id() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut client = site.greeted().await;
        for text in [WITH_MESSAGE_ID, "No: id\r\n\r\ntext"] {
            site.store.results.lock().push(SubmitError::Unknown);
            client.message(text, "451 4.3.0").await;
            client.message(text, "250").await;
            client.message(text, "250").await;
            let ids = site.store.ids();
            site.store.stored.lock().clear();
            assert_eq!(ids.len(), 3);
            assert_eq!(ids[0], ids[1], "the queue needs the same id to detect the duplicate");
            assert_ne!(ids[1], ids[2], "a copy sent after a successful reply is a new message");
        }
    });
}

fn incoming(config: &Config) -> Incoming {
    let Ok(Command::Mail(mail)) = Command::parse(b"MAIL FROM:<a@b.example>") else { panic!() };
    let Ok(Command::Rcpt(rcpt)) = Command::parse(b"RCPT TO:<c@d.example>") else { panic!() };
    let mut body = BytesMut::zeroed(HEADROOM_BYTES);
    body.extend_from_slice(WITH_MESSAGE_ID.as_bytes());
    Incoming {
        greeting: Greeting { name: "c".to_owned(), esmtp: true },
        settings: config.source([127, 0, 0, 1].into(), None, None),
        tls: None,
        user: None,
        mail,
        recipients: vec![rcpt],
        choices: MessageOverrides::default(),
        body,
    }
}

#[test]
fn a_late_commit_is_recognised_on_retry() {
    system(async {
        let store = FakeQueue::new(false);
        let config = parse("");
        let patience = CommitTimeouts { slow: Duration::ZERO, give_up: Duration::from_millis(1) };
        let (_phase, watched) = watch::channel(Phase::Running);
        let inbox: Arc<dyn Inbox> = Arc::clone(&store) as Arc<dyn Inbox>;
        let swap = Arc::new(ArcSwap::from_pointee(config.clone()));
        let deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
        let shared = Arc::new(IngressContext::new(swap, inbox, watched, patience, deps));
        let submit = async || {
            let (here, lease) =
                ([127, 0, 0, 1].into(), shared.lease(Party::Operator, Class::Relay));
            let (channel, owner) = (SubmitChannel::Smtp, BodyOwner([0; 16]));
            let passage = ConnectionInfo {
                channel,
                client: here,
                local: here,
                owner,
                request: RequestOptions::default(),
            };
            match shared.submit(&config, passage, incoming(&config), lease, None).await {
                Submitted::Stored { .. } => 250,
                Submitted::Refused(reply) => reply.code(),
            }
        };
        assert_eq!(submit().await, 451);
        assert_eq!(submit().await, 451, "the commit is still pending");
        store.gate.add_permits(1);
        store.ended.acquire().await.unwrap().forget();
        tokio::task::yield_now().await;
        assert_eq!(submit().await, 250);
        assert_eq!(store.count(), 1);
    });
}

#[test]
fn a_drain_lets_transactions_finish_and_closes_idle_sessions() {
    system(async {
        let site = Fixture::start(LISTENER);
        let address = site.ingress.addresses()[0];
        let (mut idle, mut busy) = (site.greeted().await, site.greeted().await);
        busy.envelope().await;
        let clients = async {
            idle.expect("421 4.3.2").await;
            busy.command("DATA", "354").await;
            busy.command("text\r\n.", "250").await;
            busy.expect("421 4.3.2").await;
            drop((idle, busy));
        };
        tokio::join!(site.ingress.drain(TEST_TIMEOUT), clients);
        assert_eq!(site.ingress.counters().figures().connections, 0);
        assert!(site.ingress.addresses().is_empty());
        // The actor closes the socket asynchronously, so wait for it.
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn a_node_that_declines_answers_421_until_it_accepts_again() {
    system(async {
        let site = Fixture::start(LISTENER);
        let (mut idle, mut busy) = (site.greeted().await, site.greeted().await);
        busy.envelope().await;
        site.ingress.decline(true);
        idle.expect("421 4.3.2").await;
        busy.command("DATA", "354").await;
        busy.command("text\r\n.", "250").await;
        busy.expect("421 4.3.2").await;
        let mut refused = site.connect(0).await;
        refused.expect("421 4.3.2").await;
        site.ingress.decline(false);
        site.greeted().await.envelope().await;
    });
}

#[test]
fn a_drain_closes_stalled_clients_after_the_grace_period() {
    system(async {
        let site = Fixture::start(LISTENER);
        let mut stuck = site.greeted().await;
        stuck.envelope().await;
        site.ingress.drain(Duration::from_millis(10)).await;
        stuck.expect_end().await;
    });
}

#[test]
fn a_reload_opens_and_closes_listeners_and_keeps_the_others() {
    system(async {
        let site = Fixture::start(LISTENER);
        let before = site.ingress.addresses();
        let mut client = site.greeted().await;

        let more = format!("{LISTENER}smtp-listener [::1]:0\n");
        site.config.store(Arc::new(parse(&more)));
        site.ingress.reconfigure().unwrap();
        let after = site.ingress.addresses();
        assert_eq!((after.len(), after[0]), (2, before[0]));
        site.connect(1).await.expect("220").await;

        let broken = format!("{LISTENER}smtp-server-tls-certificate /nonexistent.pem\n");
        site.config.store(Arc::new(parse(&broken)));
        assert!(site.ingress.reconfigure().is_err());
        assert_eq!(site.ingress.addresses(), after, "a failed reload changed the listeners");

        site.config.store(Arc::new(parse("smtp-listener [::1]:0\n")));
        site.ingress.reconfigure().unwrap();
        assert_eq!(site.ingress.addresses(), after[1..]);
        while TcpStream::connect(before[0]).await.is_ok() {
            tokio::task::yield_now().await;
        }
        client.message("A: b\r\n", "250").await;
    });
}

/// If an open connection kept the old configuration, mail for a removed virtual MTA would be
/// accepted and then bounce.
#[test]
fn an_open_connection_uses_the_new_virtual_mta_after_a_reload() {
    system(async {
        let lines = |vmta: &str| {
            format!(
                "{LISTENER}<virtual-mta {vmta}>\n smtp-source-host 127.0.0.1 {vmta}.example\n\
                 </virtual-mta>\n<source 127.0.0.1>\n default-virtual-mta {vmta}\n</source>\n"
            )
        };
        let site = Fixture::start(&lines("old"));
        let mut client = site.greeted().await;
        client.message("A: b\r\n", "250").await;
        site.config.store(Arc::new(parse(&lines("new"))));
        site.ingress.reconfigure().unwrap();
        client.message("A: b\r\n", "250").await;
        let stored = site.store.stored.lock();
        let vmtas = stored.iter().map(|one| one.envelope.recipients[0].queue.vmta.as_str());
        assert_eq!(
            vmtas.collect::<Vec<_>>(),
            ["old", "new"],
            "mail for a removed virtual MTA would bounce"
        );
    });
}

#[test]
fn a_reload_closes_sessions_whose_login_or_extensions_changed() {
    system(async {
        let lines = |password: &str, chunking: &str| {
            format!(
                "{LISTENER}<source 127.0.0.1>\n allow-unencrypted-plain-auth yes\n \
                 allow-chunking {chunking}\n</source>\n\
                 <smtp-user ann>\n password {password}\n</smtp-user>\n"
            )
        };
        for (password, chunking, answer) in
            [("secret", "yes", "250"), ("other", "yes", "421 4.7.0"), ("secret", "no", "421 4.3.2")]
        {
            let site = Fixture::start(&lines("secret", "yes"));
            let mut client = site.greeted().await;
            client.command("AUTH PLAIN AGFubgBzZWNyZXQ=", "235").await;
            let mut mid_transaction = site.greeted().await;
            mid_transaction.envelope().await;
            site.config.store(Arc::new(parse(&lines(password, chunking))));
            site.ingress.reconfigure().unwrap();
            client.command("MAIL FROM:<a@b.example>", answer).await;
            mid_transaction.command("DATA", "354").await;
            mid_transaction.command("A: b\r\n.", "250").await;
        }
    });
}

#[test]
fn an_address_in_use_is_an_error() {
    system(async {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = parse(&format!("smtp-listener {}\n", taken.local_addr().unwrap()));
        let config = Arc::new(ArcSwap::from_pointee(config));
        let arbiters = vec![actix_rt::Arbiter::current()];
        let (store, deps) =
            (FakeQueue::new(true), IngressDeps::standalone(Arc::<LocalhostResolver>::default()));
        let started = Ingress::start(config, store, Arc::default(), arbiters, deps);
        assert!(matches!(started, Err(IngressError::Listen { .. })));
    });
}

const PROXIED: &str = "smtp-listener 127.0.0.1:0 proxy-protocol=yes\n\
     proxy-trusted-source 127.0.0.1\n\
     <source 0/0>\n always-allow-relaying no\n</source>\n\
     <source 192.0.2.0/24>\n always-allow-relaying yes\n</source>\n";

/// A PROXY version 2 header for client 192.0.2.7:1, connected to 198.51.100.1:465.
const PROXY_V2: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x07\xc6\x33\x64\x01\x00\x01\x01\xd1";

async fn send_and_read_to_end(stream: &mut TcpStream, sent: &[u8]) -> Vec<u8> {
    let mut answer = Vec::new();
    stream.write_all(sent).await.unwrap();
    // Ignore errors: the server may reset the connection because of unread input.
    let _ = tokio::io::AsyncReadExt::read_to_end(stream, &mut answer).await;
    answer
}

#[test]
fn the_client_address_from_the_proxy_header_is_used_everywhere() {
    system(async {
        let site = Fixture::start(PROXIED);
        let mut client = site.connect(0).await;
        client.send("PROXY TCP4 192.0.2.7 198.51.100.1 1 25\r\n").await;
        client.expect("220").await;
        client.command("EHLO client.example", "250").await;
        client.message("A: b\r\n", "250").await;
        {
            let stored = site.store.stored.lock();
            let Origin::Smtp { client, local, .. } = &stored[0].envelope.origin else { panic!() };
            assert_eq!(client.to_string(), "192.0.2.7");
            assert_eq!(local.to_string(), "198.51.100.1");
            let text = String::from_utf8(stored[0].body.to_vec()).unwrap();
            assert!(text.starts_with("Received: from client.example ([192.0.2.7])"), "{text}");
        }
        // Neither another client behind the same proxy nor the proxy itself may relay.
        for header in ["PROXY TCP4 203.0.113.7 198.51.100.1 1 25\r\n", "PROXY UNKNOWN\r\n"] {
            let mut client = site.connect(0).await;
            client.send(header).await;
            client.expect("220").await;
            client.command("EHLO client.example", "250").await;
            client.command("MAIL FROM:<a@b.example>", "250").await;
            client.command("RCPT TO:<c@d.example>", "550").await;
        }
    });
}

#[test]
fn untrusted_clients_leave_memory_for_clients_that_may_relay() {
    system(async {
        let limits = "relay-domain d.example\nmax-bytes-in-flight 1m\n";
        let site = Fixture::start(&format!("{limits}{PROXIED}"));
        let client = async |address: &str| {
            let mut client = site.connect(0).await;
            client.send(&format!("PROXY TCP4 {address} 198.51.100.1 1 25\r\n")).await;
            client.expect("220").await;
            client.command("EHLO client.example", "250").await;
            client
        };
        let line = format!("{}\r\n", "x".repeat(70));
        let mut slow = client("203.0.113.7").await;
        slow.envelope().await;
        slow.command("DATA", "354").await;
        slow.send(&line.repeat(9_000)).await;
        while site.ingress.shared.admission.bytes_in_flight() < 600_000 {
            tokio::task::yield_now().await;
        }
        let text = line.repeat(4_000);
        client("203.0.113.7").await.message(&text, "452 4.3.1").await;
        client("192.0.2.7").await.message(&text, "250").await;
        // Another address gets its share, at the expense of the incomplete message.
        client("203.0.113.8").await.message(&text, "250").await;
        slow.command(".", "452 4.3.1").await;
    });
}

#[test]
fn a_connection_without_a_proxy_header_gets_no_reply() {
    system(async {
        let site = Fixture::start(PROXIED);
        for sent in [&b"EHLO client.example\r\n"[..], b"PROXY TCP4 192.0.2.7\r\n", b"\x16\x03\x01"]
        {
            let mut client = TcpStream::connect(site.ingress.addresses()[0]).await.unwrap();
            assert_eq!(send_and_read_to_end(&mut client, sent).await, b"", "{sent:?}");
        }
        site.no_connections().await;
    });
}

#[test]
fn untrusted_proxies_are_refused() {
    system(async {
        let site = Fixture::start(&PROXIED.replace("source 127.0.0.1", "source 10.0.0.0/8"));
        let mut client = TcpStream::connect(site.ingress.addresses()[0]).await.unwrap();
        let sent = b"PROXY TCP4 192.0.2.7 198.51.100.1 1 25\r\n";
        let mut answer = Vec::new();
        let _refused_already = client.write_all(sent).await;
        let _ = tokio::io::AsyncReadExt::read_to_end(&mut client, &mut answer).await;
        assert_eq!(answer, b"");
        assert_eq!(site.ingress.counters().figures().accepted_connections, 0);
    });
}

#[test]
fn an_early_talker_is_detected_behind_a_proxy() {
    system(async {
        let site = Fixture::start(PROXIED);
        let mut client = TcpStream::connect(site.ingress.addresses()[0]).await.unwrap();
        let sent = b"PROXY TCP4 192.0.2.7 198.51.100.1 1 25\r\nEHLO spam.example\r\n";
        let said = send_and_read_to_end(&mut client, sent).await;
        assert_eq!(said, b"554 5.5.1 client spoke before the greeting\r\n");
    });
}

#[test]
fn the_proxy_header_precedes_implicit_tls() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        write_certificate(&files.path().join("server.pem"), "mx.example");
        let here = files.path().display();
        let site = Fixture::start(&format!(
            "<smtp-listener 127.0.0.1:0>\n immediate-tls yes\n proxy-protocol yes\n\
             proxy-trusted-source 127.0.0.0/8\n</smtp-listener>\n\
             smtp-server-tls-certificate {here}/server.pem\n"
        ));
        let mut stream = TcpStream::connect(site.ingress.addresses()[0]).await.unwrap();
        // `TCP_CORK` merges the writes, so the TLS `ClientHello` arrives in the same segment as the
        // PROXY header.
        let cork = |on| socket2::SockRef::from(&stream).set_tcp_cork(on).unwrap();
        cork(true);
        stream.write_all(PROXY_V2).await.unwrap();
        let mut client = encrypt(stream, None).await;
        client.expect("220").await;
        client.command("EHLO client.example", "250").await;
        client.message("A: b\r\n", "250").await;
        let stored = site.store.stored.lock();
        let Origin::Smtp { client, local, tls, .. } = &stored[0].envelope.origin else { panic!() };
        assert_eq!(
            (client.to_string(), local.to_string()),
            ("192.0.2.7".into(), "198.51.100.1".into())
        );
        assert!(tls.is_some());
    });
}

#[test]
fn dkim_is_verified_before_verp_splits_a_message() {
    system(async {
        let source = "<source 127.0.0.1>\n verp-default yes\n check-dkim-inbound yes\n</source>\n";
        let site = Fixture::start(&format!("{LISTENER}{source}"));
        let mut client = site.greeted().await;
        client.envelope().await;
        client.command("RCPT TO:<e@d.example>", "250").await;
        client.command("DATA", "354").await;
        client.command("A: b\r\n\r\n.", "250").await;
        let stored = site.store.stored.lock();
        let texts = stored.iter().map(|submission| String::from_utf8_lossy(&submission.body));
        assert_eq!(texts.filter(|text| text.contains("\tdkim=none\r\n")).count(), 2);
    });
}

#[test]
fn a_bcc_copy_does_not_use_the_verp_return_path() {
    system(async {
        let source = "<source 127.0.0.1>\n verp-default yes\n bcc archive@e.example\n \
            allow-mailmerge yes\n</source>\n";
        let alias = "alias f@d.example archive@e.example\n";
        let site = Fixture::start(&format!("{LISTENER}{alias}{source}"));
        let mut client = site.greeted().await;
        client.message("A: b\r\n", "250").await;
        let recipients =
            [("c@d.example", "name=C"), ("archive@e.example", "name=E"), ("f@d.example", "name=F")];
        merge(&mut client, &recipients, "250").await;
        let stored = site.store.stored.lock();
        let envelopes = stored.iter().map(|submission| {
            let envelope = &submission.envelope;
            let to: Vec<_> = envelope.recipients.iter().map(|to| to.address.to_string()).collect();
            format!("{} to {}", envelope.sender, to.join(" "))
        });
        assert_eq!(
            envelopes.collect::<Vec<_>>(),
            [
                "a-c=d.example@b.example to c@d.example",
                "a@b.example to archive@e.example",
                "a-c=d.example@b.example to c@d.example",
                "a-archive=e.example@b.example to archive@e.example",
                "a-f=d.example@b.example to archive@e.example",
                "a@b.example to archive@e.example",
            ]
        );
        let texts = stored.iter().map(|submission| String::from_utf8_lossy(&submission.body));
        assert_eq!(texts.filter(|text| text.ends_with("\r\nC\r\n")).count(), 2);
    });
}

const MERGING: &str = "smtp-listener 127.0.0.1:0\n<source 127.0.0.1>\n allow-mailmerge yes\n\
    reject-invalid-virtual-mta yes\n max-message-size 1000\n</source>\n";

/// Sends a mail merge to the given recipients, each with its variables.
async fn merge(client: &mut Client<TcpStream>, recipients: &[(&str, &str)], answer: &str) {
    client.command("XMRG FROM:<a@b.example>", "250").await;
    for (address, variables) in recipients {
        client.command(&format!("XDFN {variables}"), "250").await;
        client.command(&format!("RCPT TO:<{address}>"), "250").await;
    }
    client.command("XPRT 1 LAST", "354").await;
    client.command("Subject: [name]\r\nx-job: spring\r\n\r\n[name]\r\n.", answer).await;
}

#[test]
fn a_failed_merge_is_retried_with_the_same_ids() {
    system(async {
        let site = Fixture::start(MERGING);
        let mut client = site.greeted().await;
        let recipients = [("c@d.example", "name=C"), ("e@d.example", "name=E")];
        site.store.results.lock().push(SubmitError::NoQuorum);
        merge(&mut client, &recipients, "451 4.3.0").await;
        drop(client);
        let mut client = site.greeted().await;
        merge(&mut client, &recipients, "250").await;
        let ids = site.store.ids();
        assert_eq!(
            (ids.len(), &ids[..2]),
            (4, &ids[2..]),
            "the queue needs the same ids to detect duplicates"
        );
        assert_ne!(ids[0], ids[1]);
        // The client received the reply, so sending the merge again is intentional.
        merge(&mut client, &recipients, "250").await;
        assert!(!ids.contains(&site.store.ids()[4]));
    });
}

#[test]
fn a_merge_is_deduplicated_if_the_client_disconnected_before_the_reply() {
    system(async {
        let site = Fixture::start(MERGING);
        site.store.gate.try_acquire_many(1000).unwrap().forget();
        let mut client = site.greeted().await;
        client.command("XMRG FROM:<a@b.example>", "250").await;
        client.command("XDFN name=C", "250").await;
        client.command("RCPT TO:<c@d.example>", "250").await;
        client.command("XPRT 1 LAST", "354").await;
        client.send("Subject: [name]\r\nx-job: spring\r\n\r\n[name]\r\n.\r\n").await;
        site.store.arrived.acquire().await.unwrap().forget();
        drop(client);
        site.store.gate.add_permits(1000);
        site.no_connections().await;
        let mut client = site.greeted().await;
        merge(&mut client, &[("c@d.example", "name=D")], "250").await;
        merge(&mut client, &[("c@d.example", "name=C")], "250").await;
        let ids = site.store.ids();
        assert_eq!(ids[0], ids[2]);
        assert_ne!(ids[0], ids[1], "different variables make a different message");
    });
}

#[test]
fn a_half_closed_client_still_gets_the_reply_to_its_merge() {
    system(async {
        let site = Fixture::start(MERGING);
        site.store.gate.try_acquire_many(1000).unwrap().forget();
        let mut client = site.greeted().await;
        client.command("XMRG FROM:<a@b.example>", "250").await;
        client.command("RCPT TO:<c@d.example>", "250").await;
        client.command("XPRT 1 LAST", "354").await;
        client.send("Subject: x\r\n.\r\n").await;
        site.store.arrived.acquire().await.unwrap().forget();
        client.0.get_mut().shutdown().await.unwrap();
        site.store.gate.add_permits(1000);
        client.expect("250").await;
    });
}

#[test]
fn a_merge_without_message_id_resent_after_its_reply_is_a_new_merge() {
    system(async {
        let site = Fixture::start(MERGING);
        for _ in 0..2 {
            let mut client = site.greeted().await;
            merge(&mut client, &[("c@d.example", "name=C")], "250").await;
            drop(client);
            site.no_connections().await;
        }
        let ids = site.store.ids();
        assert_ne!(ids[0], ids[1], "the second merge was treated as a duplicate");
    });
}

#[test]
fn no_message_of_a_merge_is_stored_if_one_is_rejected_permanently() {
    system(async {
        let site = Fixture::start(MERGING);
        let mut client = site.greeted().await;
        let bad_vmta = [("c@d.example", "name=C"), ("e@d.example", "*vmta=nobody")];
        merge(&mut client, &bad_vmta, "550 5.3.5").await;
        let long = format!("name={}", "x".repeat(600));
        merge(&mut client, &[("c@d.example", "name=C"), ("e@d.example", &long)], "552 5.3.4").await;
        assert_eq!(site.store.count(), 0);
        merge(&mut client, &[("c@d.example", "name=C *envid=7 *jobid=own")], "250").await;
        let stored = site.store.stored.lock();
        let envelope = &stored[0].envelope;
        assert_eq!((envelope.job.as_deref(), envelope.envid.as_deref()), (Some("own"), Some("7")));
    });
}
