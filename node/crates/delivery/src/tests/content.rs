//! Tests of what is sent: folded lines, 7-bit conversion, ESMTP parameters and signatures.

use std::path::Path;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_mailauth::auth_results::Verdict;
use convoy_mailauth::dkim;
use convoy_message::headers::Headers;
use convoy_message::{BodyType, Class, Status};
use convoy_tls::cert::dkim_keys;
use tempfile::TempDir;

use super::{Harness, configuration, domain};
use crate::content::dkim::testing::{sealed, sealing};
use crate::content::workers::Cost;
use crate::testing::{Behaviour, Message, Sink, Tls, tls_acceptor};

const FROM: &str = "From: Example, Inc. <news@client.example>\r\n";

/// A server that offers `extensions` after STARTTLS.
async fn sink_with(directory: &Path, extensions: &'static str) -> Sink {
    let made = rcgen::generate_simple_self_signed(["sink.example".to_owned()]).unwrap();
    let path = directory.join("sink.pem");
    std::fs::write(&path, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let tls = Tls::Offered(tls_acceptor(path, None));
    Sink::start(Behaviour { tls, in_tls: extensions, ..Behaviour::default() }).await
}

/// Reloads `text` with a new DKIM key for `client.example`, and returns the key's DNS record.
pub(super) fn add_key(site: &Harness, directory: &Path, text: &str) -> String {
    let path = directory.join("dkim.pem").display().to_string();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    std::fs::write(&path, key.serialize_pem()).unwrap();
    let mut config = configuration(&format!("domain-key s1,client.example,{path}\n{text}"));
    config.signing_keys = dkim_keys::load(&config).0;
    let record = dkim::record(config.signing_keys.get(Path::new(&path)).unwrap());
    site.config.store(Arc::new(config));
    site.delivery.config_changed();
    record
}

#[track_caller]
pub(super) fn assert_signed(data: &str, record: &str) {
    let headers = Headers::parse(data.as_bytes());
    let with_key = |signature| (signature, Ok(vec![record.to_owned()]));
    let signatures: Vec<_> = dkim::signatures(&headers).into_iter().map(with_key).collect();
    let body = &data.as_bytes()[headers.body_offset()..];
    let results = dkim::verify(&headers, body, &signatures, Timestamp::now());
    assert_eq!(results, [Verdict::Pass.into()], "{data}");
}

fn message(body: &str) -> Message<'_> {
    Message { body, ..Message::default() }
}

#[actix_rt::test]
async fn queued_mail_is_repaired_and_folded_before_it_is_signed() {
    let (directory, sink) = (TempDir::new().unwrap(), Sink::start(Behaviour::default()).await);
    let rest =
        "dkim-sign yes\n dkim-headers-canon simple\n remove-header X-Secret\n max-smtp-out 1";
    let text = domain("x.example", &sink, rest);
    let site = Harness::start(&text);
    let record = add_key(&site, directory.path(), &text);
    let (words, letters) = (" <1@a.example>".repeat(100), "\u{fc}".repeat(2000));
    let bodies = [
        format!("{FROM}References:{words}\r\n\r\nhello\r\n"),
        format!("{FROM}X-Secret: 1\r\nSubject: {letters}\r\n\r\n{letters}\r\n"),
        format!("\u{feff}X-Secret: 1\r\n{FROM}\r\n{words}\r\n"),
        format!("{FROM}Subject : s\r\nno field\r\n\r\nhello\r\n"),
    ];
    for body in &bodies {
        site.queue.submit(message(body));
    }
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), bodies.len());
    for received in sink.messages() {
        assert!(received.data.lines().all(|line| line.len() <= 998), "{}", received.data);
        assert!(!received.data.contains("X-Secret"), "{}", received.data);
        assert_signed(&received.data, &record);
    }
}

#[actix_rt::test]
async fn a_final_dot_does_not_wait_for_the_signature_of_the_next_message() {
    let (directory, sink) = (TempDir::new().unwrap(), Sink::start(Behaviour::default()).await);
    let text = domain("x.example", &sink, "dkim-sign yes\n max-smtp-out 1");
    let site = Harness::start(&text);
    let record = add_key(&site, directory.path(), &text);
    let (body, content) = (format!("{FROM}\r\nhello\r\n"), &site.delivery.shared.content);
    // Occupy the threads for quick jobs, so that only the first, large message can be signed.
    let (mut releases, mut jobs) = (Vec::new(), Vec::new());
    for _ in 0..std::thread::available_parallelism().unwrap().get() {
        let (release, released) = std::sync::mpsc::channel::<()>();
        releases.push(release);
        jobs.push(content.workers.run(
            Cost::Quick,
            &convoy_base::fair_share::Party::Operator,
            move || released.recv(),
        ));
    }
    let large = body.clone() + &"0123456789abcdef\r\n".repeat(60_000);
    site.queue.submit(Message { age_s: 9, ..message(&large) });
    for _ in 0..4 {
        site.queue.submit(message(&body));
    }
    site.queue.until(|state| (state.outcomes().len() == 1).then_some(())).await;
    assert_eq!(content.signer.counts(), (1, 0));
    drop(releases);
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), content.signer.counts()), (5, (5, 0)));
    sink.messages().iter().for_each(|received| assert_signed(&received.data, &record));
}

#[actix_rt::test]
async fn only_servers_without_8bitmime_get_converted_mail_and_each_form_is_signed() {
    let directory = TempDir::new().unwrap();
    let old = Sink::start(Behaviour::default()).await;
    let untouched = Sink::start(Behaviour::default()).await;
    let modern = sink_with(directory.path(), "250-8BITMIME\r\n").await;
    let rest = "dkim-sign yes";
    let text = domain("x.example", &old, rest)
        + &domain("y.example", &modern, rest)
        + &domain("z.example", &untouched, "dkim-sign yes\n convert-to-7bit no");
    let site = Harness::start(&text);
    let record = add_key(&site, directory.path(), &text);
    let body = format!("{FROM}\r\n{}", "K\u{f6}ln\r\n".repeat(10_000));
    site.send(Message { to: &["a@x.example", "a@y.example", "a@z.example"], ..message(&body) })
        .await;
    let [old, modern, untouched] = [old, modern, untouched].map(|sink| sink.messages().remove(0));
    assert!(old.data.is_ascii() && old.data.ends_with("K=C3=B6ln\r\n"));
    assert!(modern.data.ends_with(&body) && untouched.data.ends_with(&body));
    assert_eq!((old.mail.as_str(), modern.mail.as_str()), ("", " BODY=8BITMIME"));
    for received in [old, modern, untouched] {
        assert_signed(&received.data, &record);
    }
}

#[actix_rt::test]
async fn the_bytes_decide_about_8bitmime_and_smtputf8() {
    let directory = TempDir::new().unwrap();
    let sink = sink_with(directory.path(), "250-8BITMIME\r\n250-SMTPUTF8\r\n").await;
    let old = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&(domain("x.example", &sink, "") + &domain("y.example", &old, "")));
    for (to, body, is_flagged, expected) in [
        ("a@x.example", "Subject: u\r\n\r\nu\r\n", true, ""),
        ("a@x.example", "Subject: u\r\n\r\n\u{fc}\r\n", true, " BODY=8BITMIME"),
        ("a@x.example", "Subject: \u{fc}\r\n\r\n", false, " BODY=8BITMIME SMTPUTF8"),
        ("\u{fc}@x.example", "Subject: u\r\n\r\n", false, " SMTPUTF8"),
    ] {
        let locator = site.queue.submit(Message { to: &[to], ..message(body) });
        site.queue.change_envelope(locator, |envelope| {
            envelope.smtputf8 = is_flagged;
            envelope.body_type = BodyType::EightBitMime;
        });
        site.queue.until_empty().await;
        assert_eq!(sink.messages().pop().unwrap().mail, expected, "{to} {body:?}");
    }
    site.send(Message { to: &["a@y.example"], ..message("Subject: \u{fc}\r\n\r\n") }).await;
    assert_eq!(old.messages().len(), 1);
}

#[actix_rt::test]
async fn unsigned_mail_is_held_until_its_key_is_there() {
    let (directory, sink) = (TempDir::new().unwrap(), Sink::start(Behaviour::default()).await);
    let rest = "dkim-sign yes\n dkim-hold-unsigned yes\n retry-after 1s\n \
        retry-recipients-after 1s\n max-smtp-out 1";
    let text = domain("x.example", &sink, rest);
    let site = Harness::start(&text);
    let body = format!("{FROM}\r\nhello\r\n");
    site.queue.submit(Message { from: "", ..message("From: daemon@mta.example\r\n\r\n") });
    site.queue.submit(message(&body));
    let deferred = |outcome: &convoy_message::Outcome| outcome.class == Class::Deferred;
    let outcome = site.queue.until(|state| state.outcomes().into_iter().find(deferred)).await;
    assert_eq!(outcome.status, Status(4, 7, 5));
    assert_eq!(
        outcome.reason,
        "not sent without a DKIM signature: no domain-key matches client.example"
    );
    assert_eq!(sink.messages().len(), 1, "a DSN is not held");
    assert_eq!(site.delivery.unsigned_messages()[0], ("no-key", 1, 1));
    let record = add_key(&site, directory.path(), &text);
    site.across_retries(site.queue.until_empty()).await;
    assert_signed(&sink.messages()[1].data, &record);
}

#[actix_rt::test]
async fn indented_newsletters_with_leading_dots_arrive_unchanged_and_signed() {
    let directory = TempDir::new().unwrap();
    let sink = sink_with(directory.path(), "250-8BITMIME\r\n").await;
    let rest = "dkim-sign yes\n dkim-body-canon relaxed\n max-smtp-out 1";
    let text = domain("x.example", &sink, rest);
    let site = Harness::start(&text);
    let record = add_key(&site, directory.path(), &text);
    let part = "    <td>  K\u{f6}ln</td>\t\r\n".repeat(100) + ".a {}\r\n.\r\n";
    let bodies = [1, 26, 60, 150].map(|parts| format!("{FROM}\r\n{}", part.repeat(parts)));
    for body in &bodies {
        site.queue.submit(message(body));
    }
    site.queue.until_empty().await;
    let mut received = sink.messages();
    received.sort_by_key(|message| message.data.len());
    assert_eq!(received.len(), bodies.len());
    for (message, body) in received.iter().zip(&bodies) {
        assert!(message.data.ends_with(body));
        assert_signed(&message.data, &record);
    }
}

#[actix_rt::test]
async fn mail_whose_key_cannot_be_opened_waits_beyond_bounce_after() {
    let sink = Sink::start(Behaviour::default()).await;
    let text = domain("x.example", &sink, "bounce-after 1h");
    let site = Harness::start(&text);
    let key = dkim::Key::generate(dkim::Algorithm::RsaSha256, 2048).unwrap();
    site.delivery.shared.content.signer.insert(sealed("acme", "client.example/s1", &key));
    let body = format!("{FROM}\r\nhello\r\n");
    let submit = |age_s| {
        let locator = site.queue.submit(Message { age_s, ..message(&body) });
        site.queue.change_envelope(locator, |envelope| envelope.tenant = Some("acme".into()));
    };
    submit(7200);
    let outcome = site.queue.until(|state| state.outcomes().pop()).await;
    assert_eq!((outcome.class, outcome.status), (Class::Deferred, Status(4, 7, 5)));
    let reason = "cannot open the DKIM key client.example/s1: sealing-key-file is not set";
    assert!(outcome.reason.ends_with(reason), "{}", outcome.reason);
    assert_eq!(site.delivery.unsigned_messages()[5], ("sealed-key", 0, 1));
    assert!(sink.messages().is_empty());
    let mut config = configuration(&text);
    config.sealing.keys = sealing(1);
    site.config.store(Arc::new(config));
    submit(0);
    site.queue.until(|state| (state.outcomes().len() == 2).then_some(())).await;
    assert_signed(&sink.messages()[0].data, &dkim::record(&key));
}

#[actix_rt::test]
async fn mail_of_a_tenant_that_the_node_does_not_know_yet_waits() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "bounce-after 1h"));
    let submit = |age_s| {
        let message = Message { age_s, ..Message::default() };
        site.queue.submit_edited(message, |envelope| envelope.tenant = Some("acme".into()));
    };
    submit(7200);
    let outcome = site.queue.until(|state| state.outcomes().pop()).await;
    assert_eq!((outcome.class, outcome.status), (Class::Deferred, Status(4, 7, 5)));
    let reason = "not sent without a DKIM signature: this node does not know the tenant acme";
    assert_eq!(outcome.reason, reason);
    assert_eq!(site.delivery.unsigned_messages()[6], ("unknown-tenant", 0, 1));
    assert!(sink.messages().is_empty());
    site.delivery.shared.content.signer.insert_tenant("acme");
    submit(0);
    site.queue.until(|state| (state.count(Class::Delivered) > 0).then_some(())).await;
}
