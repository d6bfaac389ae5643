//! Tests that a fault on our side or on our route defers mail and names its cause.

use convoy_message::Outcome;

use super::*;

/// Starts delivery with `sink` as the MX host of `x.example`.
pub(super) fn by_mx(sink: &Sink, rest: &str) -> Harness {
    let mx = Mx { preference: 10, host: "mx.x.example".to_owned() };
    let table = FakeResolver {
        mx: [("x.example".to_owned(), Ok(vec![mx]))].into(),
        hosts: [("mx.x.example".to_owned(), vec![sink.address.ip()])].into(),
        ..FakeResolver::default()
    };
    let port = sink.address.port();
    let text = format!("<domain *>\n default-smtp-port {port}\n{rest}\n</domain>\n");
    Harness::with_resolver(&text, table)
}

async fn outcome(site: &Harness, message: Message<'_>) -> Outcome {
    let before = site.queue.inspect(|state| state.outcomes().len());
    site.queue.submit(message);
    site.queue.until(|state| state.outcomes().get(before).cloned()).await
}

#[actix_rt::test]
async fn a_smart_host_that_wants_authentication_defers_mail_at_every_stage() {
    let usual = || Behaviour { extensions: "250-AUTH PLAIN\r\n", ..Behaviour::default() };
    for behaviour in [
        Behaviour { replies: &[("MAIL", "530 5.7.0 Authentication required")], ..usual() },
        Behaviour { replies: &[("MAIL", "530 no")], drops_after: Some("MAIL"), ..usual() },
        Behaviour { replies: &[("RCPT", "554 5.7.1 Relay access denied")], ..usual() },
        Behaviour { replies: &[("DATA", "535 5.7.8 who are you")], ..usual() },
        Behaviour { final_answer: "550 authentication is required", ..usual() },
    ] {
        let sink = Sink::start(behaviour).await;
        let site = Harness::start(&domain("x.example", &sink, ""));
        let relayed = outcome(&site, Message::default()).await;
        assert_eq!((relayed.class, relayed.status.0), (Class::Deferred, 4), "{relayed:?}");
        assert!(relayed.reason.contains("requires authentication"), "{relayed:?}");
        let queued_to = Message { queue_domain: Some("x.example"), ..to(&["a@y.example"]) };
        assert_eq!(outcome(&by_mx(&sink, ""), queued_to).await.class, Class::Deferred);
        assert_eq!(outcome(&by_mx(&sink, ""), Message::default()).await.class, Class::Bounced);
    }
}

#[actix_rt::test]
async fn a_5xx_greeting_of_a_smart_host_defers_the_queue() {
    let sink = Sink::start(Behaviour { greeting: "554 5.7.1 no", ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert_eq!(row.dsn_diag, "smtp;554 5.7.1 no (the smart host refuses the connection)");
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 0)));
}

#[actix_rt::test]
async fn a_5xx_greeting_of_a_queue_to_target_defers_the_queue() {
    let sink = Sink::start(Behaviour { greeting: "554 5.7.1 no", ..Behaviour::default() }).await;
    let site = by_mx(&sink, "</domain>\n<domain y.example>\n queue-to x.example");
    site.queue.submit_to("x.example", to(&["u@y.example"]));
    let row = site.queue_row().await;
    assert_eq!(row.dsn_diag, "smtp;554 5.7.1 no (the smart host refuses the connection)");
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 0)));
}

#[actix_rt::test]
async fn a_refusal_of_plaintext_defers_mail_and_makes_the_next_connection_try_tls() {
    let rcpt = vec![("strict", "550 Encryption required"), ("gone", "550 5.1.1 no such user")];
    let sink = Sink::start(Behaviour { rcpt, tls: Tls::Hangs, ..Behaviour::default() }).await;
    let site = by_mx(&sink, "max-msg-per-connection 1");
    for listed in [0, 0, 1] {
        assert_eq!(outcome(&site, to(&["gone@x.example"])).await.class, Class::Bounced);
        assert_eq!(site.delivery.broken_tls().len(), listed);
    }
    let refused = outcome(&site, to(&["strict@x.example"])).await;
    assert_eq!((refused.class, refused.status), (Class::Deferred, Status(4, 7, 0)));
    assert!(refused.reason.contains("TLS with the server failed"), "{refused:?}");
    assert!(site.delivery.broken_tls().is_empty());
}

#[actix_rt::test]
async fn with_tls_switched_off_only_a_smart_host_that_wants_it_defers_mail() {
    let replies = &[("MAIL", "530 5.7.0 Must issue a STARTTLS command first")];
    let sink = Sink::start(Behaviour { replies, tls: Tls::Hangs, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, "use-starttls no"));
    let relayed = outcome(&site, Message::default()).await;
    assert!(relayed.class == Class::Deferred && relayed.reason.contains("use-starttls"));
    let direct = outcome(&by_mx(&sink, "use-starttls no"), Message::default()).await;
    assert_eq!(direct.class, Class::Bounced);
}

#[actix_rt::test]
async fn mail_that_needs_smtputf8_is_deferred_after_a_fallback_to_helo() {
    let sink = Sink::start(Behaviour { replies: &[("EHLO", "")], ..Behaviour::default() }).await;
    let deferred = outcome(&by_mx(&sink, ""), to(&["j\u{fc}rgen@x.example"])).await;
    assert_eq!((deferred.class, deferred.status), (Class::Deferred, Status(4, 6, 7)));
}
