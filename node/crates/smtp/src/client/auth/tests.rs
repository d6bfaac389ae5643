//! Tests for the client side of SMTP AUTH.

use super::*;
use crate::client::state::Client;

fn start(offered: &[&str], allows_plaintext: bool) -> Result<(AuthExchange, String), Failure> {
    let credentials =
        Credentials { username: "tim".to_owned(), password: "tanstaaftanstaaf".to_owned() };
    let offered: Vec<_> = offered.iter().map(|&name| name.to_owned()).collect();
    AuthExchange::start(Secret::Password(credentials), &offered, allows_plaintext, 0)
}

fn answer(code: u16, text: &str) -> RemoteReply {
    RemoteReply { code, enhanced: None, lines: vec![text.to_owned()] }
}

#[test]
fn the_safest_common_mechanism_is_chosen() {
    let first = |offered: &[&str], clear| start(offered, clear).map(|(_, line)| line);
    assert_eq!(first(&["LOGIN", "PLAIN", "CRAM-MD5"], true).unwrap(), "AUTH CRAM-MD5");
    let plain = "AUTH PLAIN AHRpbQB0YW5zdGFhZnRhbnN0YWFm";
    assert_eq!(first(&["LOGIN", "PLAIN"], true).unwrap(), plain);
    assert_eq!(first(&["CRAM-MD5", "PLAIN"], false).unwrap(), "AUTH CRAM-MD5");
    let hidden = Failure::NoMechanism { needs_tls: true };
    assert_eq!(first(&["PLAIN", "LOGIN"], false).unwrap_err(), hidden);
    let unknown = Failure::NoMechanism { needs_tls: false };
    assert_eq!(first(&["GSSAPI"], true).unwrap_err(), unknown);
}

#[test]
fn cram_md5_matches_the_rfc_example() {
    let (mut login, _) = start(&["CRAM-MD5"], false).unwrap();
    let challenge = "PDE4OTYuNjk3MTcwOTUyQHBvc3RvZmZpY2UucmVzdG9uLm1jaS5uZXQ+";
    let proof = "dGltIGI5MTNhNjAyYzdlZGE3YTQ5NWI0ZTZlNzMzNGQzODkw";
    let next = login.on_reply(&answer(334, challenge));
    assert_eq!(next, Progress::Send(proof.to_owned()));
    assert_eq!(login.on_reply(&answer(235, "ok")), Progress::Done);
}

#[test]
fn login_sends_the_user_name_then_the_password() {
    let (mut login, first) = start(&["LOGIN"], true).unwrap();
    assert_eq!(first, "AUTH LOGIN");
    let next = login.on_reply(&answer(334, "VXNlcm5hbWU6"));
    assert_eq!(next, Progress::Send("dGlt".to_owned()));
    let next = login.on_reply(&answer(334, "UGFzc3dvcmQ6"));
    assert_eq!(next, Progress::Send("dGFuc3RhYWZ0YW5zdGFhZg==".to_owned()));
    let refused = answer(535, "no");
    let failed = Progress::Failed(Failure::Login(refused.clone()));
    assert_eq!(login.on_reply(&refused), failed);
}

#[test]
fn a_rejected_mechanism_falls_back_to_the_next() {
    let (mut login, _) = start(&["CRAM-MD5", "LOGIN"], true).unwrap();
    let next = login.on_reply(&answer(504, "no"));
    assert_eq!(next, Progress::Send("AUTH LOGIN".to_owned()));
    let (mut login, _) = start(&["PLAIN"], true).unwrap();
    assert!(matches!(login.on_reply(&answer(334, "")), Progress::Failed(_)));
}

fn send(line: &str) -> Progress {
    Progress::Send(line.to_owned())
}

#[test]
fn any_refusal_leads_to_the_next_mechanism() {
    for code in [432, 454, 500, 501, 504, 530, 534, 535, 538, 550] {
        let (mut login, _) = start(&["CRAM-MD5", "PLAIN", "LOGIN"], true).unwrap();
        login.on_reply(&answer(334, "PDFAbXg+"));
        let plain = send("AUTH PLAIN AHRpbQB0YW5zdGFhZnRhbnN0YWFm");
        assert_eq!(login.on_reply(&answer(code, "no")), plain, "{code}");
        assert_eq!(login.on_reply(&answer(code, "no")), send("AUTH LOGIN"), "{code}");
    }
}

#[test]
fn a_refusal_never_leads_to_a_password_in_plaintext() {
    let (mut login, _) = start(&["CRAM-MD5", "PLAIN", "LOGIN"], false).unwrap();
    let refused = answer(535, "no");
    assert_eq!(login.on_reply(&refused), Progress::Failed(Failure::Login(refused)));
}

#[test]
fn an_invalid_challenge_is_cancelled_once() {
    let (mut login, _) = start(&["CRAM-MD5", "LOGIN"], true).unwrap();
    assert_eq!(login.on_reply(&answer(334, "not base64")), send("*"));
    assert_eq!(login.on_reply(&answer(501, "cancelled")), send("AUTH LOGIN"));
    let (mut login, _) = start(&["PLAIN", "LOGIN"], true).unwrap();
    assert_eq!(login.on_reply(&answer(334, "")), send("*"));
    assert!(matches!(login.on_reply(&answer(334, "")), Progress::Failed(_)));
}

#[test]
fn the_refusal_of_the_password_is_reported_rather_than_that_of_a_command() {
    let (mut login, _) = start(&["PLAIN", "LOGIN"], true).unwrap();
    let wrong = answer(535, "wrong password");
    login.on_reply(&wrong);
    assert_eq!(login.on_reply(&answer(503, "once only")), Progress::Failed(Failure::Login(wrong)));
}

#[test]
fn after_a_hang_up_the_next_connection_resumes_with_an_untried_mechanism() {
    let closed = Failure::Closed { phase: Phase::Login, cause: String::new() };
    let busy = Failure::ServiceClosed { phase: Phase::Login, answer: answer(421, "bye") };
    let (mut login, _) = start(&["CRAM-MD5", "LOGIN"], true).unwrap();
    assert_eq!((login.report.resume_at(&closed), login.report.resume_at(&busy)), (Some(1), None));
    login.on_reply(&answer(535, "no"));
    assert_eq!(login.report.resume_at(&busy), Some(1));
    assert_eq!(login.report.resume_at(&Failure::TimedOut(Phase::Login)), None);
    login.on_reply(&answer(334, "VXNlcm5hbWU6"));
    assert_eq!(login.report.resume_at(&closed), None);
}

const TOKEN: &str = "vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==";

fn bearer(username: &str, token: &str) -> BearerToken {
    let (username, token) = (username.to_owned(), token.to_owned().into());
    BearerToken { username, token, host: "server.example.com".to_owned(), port: 587 }
}

fn start_with(token: BearerToken, offered: &str) -> Result<(AuthExchange, String), Failure> {
    let offered: Vec<_> = offered.split(' ').map(str::to_owned).collect();
    AuthExchange::start(Secret::Token(token), &offered, true, 0)
}

#[test]
fn a_token_is_sent_in_the_format_of_its_mechanism() {
    let gs2 = "n,a=a=3Db=2Cc@x.example,\x01host=server.example.com\x01port=587";
    for (offered, mechanism, start) in [
        ("PLAIN XOAUTH2 OAUTHBEARER", "OAUTHBEARER", gs2),
        ("LOGIN XOAUTH2", "XOAUTH2", "user=a=b,c@x.example"),
    ] {
        let (_, line) = start_with(bearer("a=b,c@x.example", TOKEN), offered).unwrap();
        let response = sasl::encode(&format!("{start}\x01auth=Bearer {TOKEN}\x01\x01"));
        assert_eq!(line, format!("AUTH {mechanism} {response}"));
    }
    let unusable = start_with(bearer("ann", TOKEN), "PLAIN LOGIN").unwrap_err();
    assert_eq!(unusable, Failure::NoMechanism { needs_tls: false });
}

#[test]
fn a_long_token_follows_the_first_challenge() {
    let token = bearer("ann", &"t".repeat(2000));
    let (mut login, line) = start_with(token.clone(), "XOAUTH2").unwrap();
    assert_eq!(line, "AUTH XOAUTH2");
    assert_eq!(login.on_reply(&answer(334, "")), send(&token.xoauth2()));
    assert_eq!(login.on_reply(&answer(235, "ok")), Progress::Done);
}

#[test]
fn an_error_challenge_is_acknowledged_and_its_status_kept() {
    let (mut login, _) = start_with(bearer("ann", TOKEN), "XOAUTH2 OAUTHBEARER").unwrap();
    let challenge = |json| answer(334, &sasl::encode(json));
    assert_eq!(login.on_reply(&challenge(r#"{"status": "invalid_token"}"#)), send("AQ=="));
    assert_eq!(login.report.token_status.as_deref(), Some("invalid_token"));
    let refused = answer(535, "no");
    assert!(matches!(login.on_reply(&refused), Progress::Send(line) if line.contains("XOAUTH2")));
    assert_eq!(login.on_reply(&challenge(r#"{"schemes":"bearer","status":"401"}"#)), send(""));
    assert_eq!(login.on_reply(&refused), Progress::Failed(Failure::Login(refused)));
    assert!(login.report.token_rejected && login.report.token_status.as_deref() == Some("401"));
}

#[test]
fn only_a_permanent_refusal_of_the_credentials_rejects_the_token() {
    for (code, expected) in [(535, true), (454, false), (504, false)] {
        let (mut login, _) = start_with(bearer("ann", TOKEN), "XOAUTH2").unwrap();
        login.on_reply(&answer(code, "no"));
        assert_eq!(login.report.token_rejected, expected, "{code}");
    }
}

/// A client with a token that has been told to authenticate.
fn client_with_token(in_tls: bool) -> Client {
    let config = "<domain *>\nuse-unencrypted-plain-auth yes\nlog-commands yes\n</domain>\n";
    let settings = convoy_config::Config::from_text(config).unwrap().queue("x.example", "");
    let now = convoy_base::clock::monotonic();
    let options = super::super::SmtpClientOptions::of(&settings, "mta.example".to_owned());
    let mut client = Client::new(options, now);
    client.prepare_auth(Some(bearer("ann", TOKEN)), 0);
    if in_tls {
        client.implicit_tls_started(now);
    }
    client.receive(now, b"220 relay\r\n");
    client.receive(now, b"250-relay\r\n250 AUTH XOAUTH2\r\n");
    client.proceed(now);
    client
}

#[test]
fn a_token_is_never_sent_in_plaintext() {
    let mut client = client_with_token(false);
    let failed = super::super::Event::Failed(Failure::NoMechanism { needs_tls: true });
    assert_eq!(std::iter::from_fn(|| client.poll()).last(), Some(failed));
    assert_eq!(client.transmit(convoy_base::clock::monotonic()), None);
}

#[test]
fn a_token_that_the_server_quotes_is_masked() {
    let mut client = client_with_token(true);
    let sent = bearer("ann", TOKEN).xoauth2();
    let reply = format!("500-what is \"AUTH XOAUTH2 {}...\"\r\n500 or {TOKEN}?\r\n", &sent[..60]);
    client.receive(convoy_base::clock::monotonic(), reply.as_bytes());
    let events: Vec<_> = std::iter::from_fn(|| client.poll()).collect();
    let lines: Vec<_> = std::iter::from_fn(|| client.take_line()).collect();
    let shown = format!("{events:?} {lines:?}");
    assert!(shown.contains("or ****?") && shown.contains("XOAUTH2 ****..."), "{shown}");
    assert!(!shown.contains(&TOKEN[..12]) && !shown.contains(&sent[40..52]), "{shown}");
}

#[test]
fn a_password_that_the_server_quotes_is_masked() {
    let config = "<domain x.example>\nauth-username ann\nauth-password opensesame\n</domain>\n";
    let settings = convoy_config::Config::from_text(config).unwrap().queue("x.example", "");
    let now = convoy_base::clock::monotonic();
    let options = super::super::SmtpClientOptions::of(&settings, "mta.example".to_owned());
    let mut client = Client::new(options, now);
    client.implicit_tls_started(now);
    client.receive(now, b"220 relay\r\n");
    client.receive(now, b"250-relay\r\n250 AUTH PLAIN\r\n");
    client.proceed(now);
    let (plain, login) = (sasl::encode("\0ann\0opensesame"), sasl::encode("opensesame"));
    client.receive(now, format!("535 bad {plain}, {login} or opensesame\r\n").as_bytes());
    let shown = format!("{:?}", std::iter::from_fn(|| client.poll()).collect::<Vec<_>>());
    assert!(shown.contains("bad ****, **** or ****"), "{shown}");
}
