//! Tests for smart hosts: implicit TLS, the choice of AUTH mechanism, and OAuth.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use convoy_dns::mx_route::Candidate;
use convoy_message::TlsIncompatibility;
use convoy_smtp::sasl;
use convoy_tls::testing::web_server::WebServer;
use convoy_tls::testing::{Authority, Files, named};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;

/// Returns the reply to a line of an AUTH exchange. The server hangs up after a 421.
type AuthScript = Rc<dyn Fn(&str) -> &'static str>;

/// A smart host with implicit TLS.
struct Relay {
    address: SocketAddr,
    /// `connect` for each connection, and every command.
    heard: Rc<RefCell<Vec<String>>>,
    files: Files,
}

impl Relay {
    async fn start(
        mechanisms: &'static str,
        auth: impl Fn(&str) -> &'static str + 'static,
    ) -> Self {
        let (files, authority) = (Files::new(), Authority::new("Relay authority"));
        files.write("ca.pem", &authority.pem);
        files.write("other.pem", &Authority::new("Other authority").pem);
        let pem = authority.issue(&named("relay", &["127.0.0.1"]));
        let acceptor = tls_acceptor(files.write("server.pem", &pem), None);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), heard: Rc::default(), files };
        let (heard, auth): (_, AuthScript) = (Rc::clone(&relay.heard), Rc::new(auth));
        tokio::task::spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                heard.borrow_mut().push("connect".to_owned());
                let (acceptor, heard, auth) = (acceptor.clone(), heard.clone(), auth.clone());
                tokio::task::spawn_local(serve(acceptor, stream, mechanisms, heard, auth));
            }
        });
        relay
    }

    fn section(&self, rest: &str) -> String {
        implicit(self.address, rest)
    }

    fn trusting(&self, file: &str) -> String {
        format!("smtp-tls-ca-file {}", self.files.path(file).display())
    }

    fn count(&self, start: &str) -> usize {
        self.heard.borrow().iter().filter(|line| line.starts_with(start)).count()
    }
}

fn implicit(address: SocketAddr, rest: &str) -> String {
    let route = format!("smtp-hosts [127.0.0.1]:{}\nuse-implicit-tls yes", address.port());
    format!("<domain x.example>\n{route}\nmax-smtp-out 1\n{rest}\n</domain>\n")
}

async fn serve(
    acceptor: TlsAcceptor,
    stream: TcpStream,
    mechanisms: &str,
    heard: Rc<RefCell<Vec<String>>>,
    auth: AuthScript,
) -> std::io::Result<()> {
    let (reader, mut writer) = tokio::io::split(acceptor.accept(stream).await?);
    let mut lines = BufReader::new(reader).lines();
    // It offers STARTTLS inside TLS, as some servers do.
    let hello = format!("250-relay\r\n250-STARTTLS\r\n250-REQUIRETLS\r\n250 AUTH {mechanisms}");
    let mut reply = "220 relay";
    loop {
        writer.write_all(format!("{reply}\r\n").as_bytes()).await?;
        writer.flush().await?;
        if reply.starts_with("421") || reply.starts_with("221") {
            return Ok(());
        }
        if reply.starts_with("354") {
            while lines.next_line().await?.is_some_and(|line| line != ".") {}
            reply = "250 stored";
            continue;
        }
        let Some(line) = lines.next_line().await? else { return Ok(()) };
        reply = match line.split(' ').next() {
            Some("EHLO") => &hello,
            Some("MAIL") if line.contains("expired@") => "451 4.7.0 AccessTokenExpired",
            Some("MAIL" | "RCPT" | "RSET") => "250 ok",
            Some("DATA") => "354 go",
            Some("QUIT") => "221 bye",
            _ => auth(&line),
        };
        heard.borrow_mut().push(line);
    }
}

/// A server that answers a ClientHello with `reply` and hangs up.
async fn answering(reply: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::task::spawn_local(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(reply).await.unwrap();
        }
    });
    address
}

/// Sends a message that must stay queued, and returns the status and diagnostic of the deferral.
async fn deferral(site: &Harness, message: Message<'_>) -> String {
    site.queue.submit(message);
    let row = site.queue_row().await;
    site.queue.inspect(|state| assert_eq!(state.messages.len(), 1));
    format!("{} {}", row.dsn_status, row.dsn_diag)
}

#[actix_rt::test]
async fn implicit_tls_is_recorded_and_its_connection_is_reused() {
    let relay = Relay::start("", |_| "500 what").await;
    let rest = "use-starttls no\nconnection-idle-timeout 1m";
    let site = Harness::start(&relay.section(rest));
    site.send(Message::default()).await;
    site.send(Message::default()).await;
    assert_eq!([relay.count("connect"), relay.count("STARTTLS"), relay.count("DATA")], [1, 0, 2]);
    let row = site.queue.inspect(|state| state.rows().remove(1));
    let fields = [row.dlv_tls_protocol, row.dlv_tls_policy, row.dlv_tls_verdict, row.dlv_tls_group];
    assert_eq!(fields, ["TLSv1.3", "encrypt", "Untrusted", "X25519MLKEM768"]);
    assert_eq!(site.delivery.tls_since_start().encrypted, 1);
}

#[actix_rt::test]
async fn implicit_tls_verifies_the_certificate_and_carries_requiretls() {
    let relay = Relay::start("", |_| "500 what").await;
    let site = Harness::start(&relay.section(&relay.trusting("other.pem")));
    let why = deferral(&site, Message::default()).await;
    assert!(why.starts_with("4.7.5") && why.contains("cannot be verified"), "{why}");
    assert_eq!(*relay.heard.borrow(), ["connect"]);
    let site = Harness::start(&relay.section(&relay.trusting("ca.pem")));
    site.send(Message { require_tls: RequireTls::Required, ..Message::default() }).await;
    assert_eq!(site.queue.inspect(|state| state.rows().remove(0)).dlv_tls_verdict, "Verified");
    assert_eq!(relay.count("MAIL FROM:<sender@client.example> REQUIRETLS"), 1);
}

#[actix_rt::test]
async fn implicit_tls_never_falls_back_to_plaintext() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&implicit(sink.address, "tls-fallback at-once"));
    let why = deferral(&site, Message::default()).await;
    assert!(why.contains("implicit TLS handshake failed") && why.contains("not TLS"), "{why}");
    assert_eq!((sink.connections(), site.delivery.broken_tls().len()), (2, 0));
}

#[actix_rt::test]
async fn a_host_that_hangs_up_before_its_greeting_does_not_bounce_requiretls_mail() {
    let relay = Relay::start("", |_| "500 what").await;
    let down = answering(b"").await;
    // The first connection, which accepts any certificate, goes to the relay. The one that verifies
    // finds the relay untrusted and the other host down.
    let hosts =
        format!("smtp-hosts [127.0.0.1]:{};[127.0.0.1]:{}", relay.address.port(), down.port());
    let site = Harness::start(&relay.section(&hosts));
    site.queue.submit(Message { require_tls: RequireTls::Required, ..Message::default() });
    let outcome = site.queue.until(|state| state.outcomes().pop()).await;
    assert_eq!(outcome.class, Class::Deferred, "{outcome:?}");
}

#[actix_rt::test]
async fn an_incompatible_server_is_counted_by_cause() {
    for (alert, cause) in [
        (&[21, 3, 1, 0, 2, 2, 70], TlsIncompatibility::Version),
        (&[21, 3, 3, 0, 2, 2, 40], TlsIncompatibility::CipherOrGroup),
    ] {
        let site = Harness::start(&implicit(answering(alert).await, ""));
        let why = deferral(&site, Message::default()).await;
        assert!(why.contains(cause.label()), "{why}");
        let stats = site.delivery.tls_since_start();
        assert_eq!(
            (cause.count_in(&stats), stats.failures.len()),
            (1, 2),
            "one for each ClientHello"
        );
    }
}

#[actix_rt::test]
async fn a_probe_uses_implicit_tls() {
    let relay = Relay::start("PLAIN", |_| "500 what").await;
    for (file, expected) in [("ca.pem", "250 AUTH PLAIN"), ("other.pem", "nothing is sent")] {
        let site = Harness::start(&relay.section(&relay.trusting(file)));
        let host = "127.0.0.1".to_owned();
        let mut events = site.delivery.visit(ProbeOptions {
            queue: "x.example".parse().unwrap(),
            candidate: Candidate { host, address: relay.address, preference: 0, domain: None },
            connect: true,
            use_dane: false,
            use_mta_sts: false,
        });
        let mut shown = String::new();
        while let Some(event) = events.recv().await {
            shown += &format!("{event:?}\n");
        }
        assert!(shown.contains("implicit TLS") && shown.contains(expected), "{shown}");
    }
    assert_eq!([relay.count("EHLO"), relay.count("STARTTLS")], [1, 0]);
}

#[actix_rt::test]
async fn the_next_mechanism_is_tried_after_a_refusal_or_a_hang_up() {
    for (refusal, connections) in [("535 5.7.8 no", 1), ("421 4.7.0 too many errors", 2)] {
        let relay = Relay::start("CRAM-MD5 PLAIN LOGIN", move |line| match line {
            "AUTH CRAM-MD5" => "334 PDFAbXg+",
            "AUTH PLAIN AGFubgBzZXNhbWU=" => "235 welcome",
            _ => refusal,
        })
        .await;
        let patterns = "<smtp-pattern-list p>\nreply /^535/ bounce-queue\n</smtp-pattern-list>\n";
        let rest = "auth-username ann\nauth-password sesame\nsmtp-pattern-list p";
        let site = Harness::start(&format!(
            "{patterns}{}",
            relay.section(&format!("{rest}\n{}", relay.trusting("ca.pem")))
        ));
        site.send(Message::default()).await;
        let counts = [relay.count("connect"), relay.count("AUTH"), relay.count("DATA")];
        assert_eq!(counts, [connections, 2, 1], "{refusal}");
    }
}

fn token_response(token: &str) -> Vec<u8> {
    let json = format!(r#"{{"access_token":"{token}","expires_in":3600}}"#);
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{json}", json.len()).into_bytes()
}

/// A token endpoint that issues `stale-token` until the relay has seen it, and then `next`. The
/// relay accepts only `valid-token`.
async fn provider(mechanisms: &'static str, next: &'static str) -> (WebServer, Relay) {
    let endpoint = WebServer::start(&["127.0.0.1"]).await;
    let answer = Arc::clone(&endpoint.answer);
    *answer.lock() = token_response("stale-token");
    let relay = Relay::start(mechanisms, move |line| {
        let Some(response) = line.split(' ').nth(2) else { return "535 5.7.8 not accepted" };
        *answer.lock() = token_response(next);
        let is_valid = sasl::decode(response).unwrap().ends_with(b"Bearer valid-token\x01\x01");
        // {"status":"401"}
        if is_valid { "235 welcome" } else { "334 eyJzdGF0dXMiOiI0MDEifQ==" }
    });
    (endpoint, relay.await)
}

fn with_oauth(endpoint: &WebServer, relay: &Relay, rest: &str) -> Harness {
    let oauth = format!(
        "auth-username ann\nauth-password unused\nauth-oauth-client-id app\n\
         auth-oauth-client-secret hush\nauth-oauth-token-url https://127.0.0.1:{}/token\n{rest}",
        endpoint.port
    );
    let ca_file = endpoint.authorities.display();
    Harness::start(&format!(
        "https-ca-file {ca_file}\n{}",
        relay.section(&format!("{}\n{oauth}", relay.trusting("ca.pem")))
    ))
}

#[actix_rt::test]
async fn a_rejected_token_is_replaced_in_the_same_attempt_and_then_cached() {
    for mechanisms in ["PLAIN XOAUTH2", "OAUTHBEARER", "XOAUTH2 OAUTHBEARER"] {
        let (endpoint, relay) = provider(mechanisms, "valid-token").await;
        let site = with_oauth(&endpoint, &relay, "max-msg-per-connection 1");
        site.send(Message::default()).await;
        site.send(Message::default()).await;
        assert_eq!([relay.count("connect"), relay.count("DATA")], [3, 2], "{mechanisms}");
        assert_eq!(endpoint.requests.lock().len(), 2);
        site.queue.inspect(|state| assert!(state.records.is_empty()));
    }
}

#[actix_rt::test]
async fn a_token_that_is_refused_at_mail_is_replaced() {
    let (endpoint, _) = provider("XOAUTH2", "valid-token").await;
    let relay = Relay::start("XOAUTH2", |_| "235 ok").await;
    let site = with_oauth(&endpoint, &relay, "");
    site.queue.submit(Message { from: "expired@s.example", ..Message::default() });
    site.queue.until(|state| state.outcomes().first().cloned()).await;
    assert_eq!(endpoint.requests.lock().len(), 1);
    site.queue.submit(Message::default());
    site.queue.until(|state| state.outcomes().get(1).cloned()).await;
    assert_eq!((relay.count("DATA"), endpoint.requests.lock().len()), (1, 2));
}

#[actix_rt::test]
async fn credentials_go_only_to_a_verified_host() {
    let (endpoint, relay) = provider("XOAUTH2 PLAIN", "valid-token").await;
    let password = Harness::start(&relay.section("auth-username ann\nauth-password hush"));
    for site in [password, with_oauth(&endpoint, &relay, "smtp-tls-ca-file \"\"")] {
        let why = deferral(&site, Message::default()).await;
        assert!(why.starts_with("4.7.5") && why.contains("smtp-tls-ca-file"), "{why}");
        assert_eq!((relay.count("AUTH"), site.delivery.unverified_logins().len()), (0, 1));
    }
}

#[actix_rt::test]
async fn a_second_rejection_defers() {
    let (endpoint, relay) = provider("XOAUTH2", "worse-token").await;
    let why = deferral(&with_oauth(&endpoint, &relay, ""), Message::default()).await;
    assert!(why.starts_with("4.7.8") && why.contains("rejected the OAuth token (401)"), "{why}");
    assert!(why.contains("535 5.7.8 not accepted") && !why.contains("-token"), "{why}");
    assert_eq!((relay.count("connect"), endpoint.requests.lock().len()), (2, 2));
}

#[actix_rt::test]
async fn without_a_token_or_a_safe_way_to_send_it_the_mail_waits() {
    let (endpoint, relay) = provider("PLAIN LOGIN", "valid-token").await;
    let sink = Sink::start(Behaviour::default()).await;
    let plaintext = format!("smtp-hosts [127.0.0.1]:{}\nuse-implicit-tls no", sink.address.port());
    for (rest, expected) in [
        ("", "neither OAUTHBEARER nor XOAUTH2"),
        ("auth-oauth-client-id \"\"", "OAuth needs auth-oauth-client-id"),
        (&format!("{plaintext}\nuse-unencrypted-plain-auth yes"), "does not offer STARTTLS"),
        (&format!("{plaintext}\nuse-starttls no"), "OAuth needs TLS"),
    ] {
        let why = deferral(&with_oauth(&endpoint, &relay, rest), Message::default()).await;
        assert!(why.starts_with("4.7.") && why.contains(expected), "{why}");
    }
    endpoint.answers("401 No", "application/json", r#"{"error":"invalid_client"}"#);
    let why = deferral(&with_oauth(&endpoint, &relay, ""), Message::default()).await;
    assert!(why.contains("cannot get an OAuth token") && why.contains("invalid_client"), "{why}");
    assert_eq!([relay.count("connect"), relay.count("AUTH")], [1, 0]);
}
