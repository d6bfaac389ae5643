//! Tests for STARTTLS and the fallback to plaintext.

use super::*;

#[actix_rt::test]
async fn starttls_is_used_when_offered() {
    let directory = tempfile::tempdir().unwrap();
    let sink = sink_with(Tls::Offered(acceptor(directory.path()))).await;
    let site = Harness::start(&domain("x.example", &sink, "require-starttls yes"));
    site.send(Message::default()).await;
    assert!(sink.messages()[0].encrypted);
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!(row.dlv_tls_protocol, "TLSv1.3");
    assert_eq!(row.dlv_tls_cipher, "TLS_AES_128_GCM_SHA256");
    assert_eq!(row.dlv_esmtp_available, "STARTTLS,PIPELINING");
}

#[actix_rt::test]
async fn opportunistic_tls_falls_back_to_plaintext_in_the_same_attempt() {
    for (tls, connections) in
        [(Tls::NotOffered, 1), (Tls::Refused, 1), (Tls::Garbage, 3), (Tls::Hangs, 2)]
    {
        let sink = sink_with(tls).await;
        let site = Harness::start(&domain("x.example", &sink, "use-starttls yes"));
        site.send(Message::default()).await;
        assert!(!sink.messages()[0].encrypted);
        assert_eq!(sink.connections(), connections);
        site.queue.inspect(|state| {
            assert_eq!((state.reports.len(), state.records.len()), (1, 0));
            assert_eq!(state.rows()[0].dlv_tls_protocol, "");
        });
        // After three failures the host is remembered, and a message needs only one connection.
        for more in [connections.min(2), connections.min(2), 1] {
            site.until_idle("x.example").await;
            let before = sink.connections();
            site.send(Message::default()).await;
            assert_eq!(sink.connections(), before + more);
        }
    }
}

#[actix_rt::test]
async fn a_server_that_goes_down_during_the_handshake_is_not_listed_as_broken_tls() {
    let behaviour = Behaviour {
        first_greetings: &["220 sink.example ready"],
        greeting: "421 4.3.2 going down",
        tls: Tls::Hangs,
        ..Behaviour::default()
    };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "use-starttls yes"));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_diag.contains("going down"), "{row:?}");
    assert_eq!(sink.connections(), 2);
    assert!(site.delivery.broken_tls().is_empty());
}

#[actix_rt::test]
async fn a_server_with_broken_tls_that_refuses_an_immediate_reconnect_still_gets_mail() {
    const UP: &str = "220 sink.example ready";
    const BUSY: &str = "421 4.7.0 one connection a minute";
    let first_greetings = &[UP, BUSY, UP, BUSY, UP, BUSY, UP, BUSY];
    let behaviour = Behaviour { first_greetings, tls: Tls::Hangs, ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "use-starttls yes\n retry-after 1s"));
    site.across_retries(site.send(Message::default())).await;
    assert_eq!(sink.connections(), 7, "the fourth attempt starts in plaintext");
}

#[actix_rt::test]
async fn required_tls_never_falls_back_to_plaintext() {
    let cases = [
        (Tls::NotOffered, "4.7.4", "does not offer STARTTLS"),
        (Tls::Refused, "4.7.4", "refused STARTTLS and TLS is required: 454 4.7.0 not now"),
        (Tls::Garbage, "4.7.5", "not TLS"),
        (Tls::Hangs, "4.7.5", "connection closed by the server"),
    ];
    for (tls, status, reason) in cases {
        // A failed handshake is repeated with a smaller ClientHello.
        let connections = if matches!(tls, Tls::Garbage) { 2 } else { 1 };
        let sink = sink_with(tls).await;
        let site = Harness::start(&domain("x.example", &sink, "require-starttls yes"));
        site.queue.submit(Message::default());
        let row = site.queue_row().await;
        assert_eq!(row.kind, RecordType::TransientQueue);
        assert!(row.dsn_status.starts_with(status), "{row:?}");
        assert!(row.dsn_diag.contains(reason), "{row:?}");
        assert_eq!(row.queue, "x.example/{default}");
        assert!(sink.messages().is_empty());
        assert_eq!(sink.connections(), connections);
        site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 0)));
    }
}

#[actix_rt::test]
async fn an_untrusted_certificate_causes_a_deferral_or_unverified_tls() {
    let directory = tempfile::tempdir().unwrap();
    let roots = directory.path().join("roots.pem");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let unrelated_ca = rcgen::CertificateParams::new(vec![]).unwrap().self_signed(&key).unwrap();
    std::fs::write(&roots, unrelated_ca.pem()).unwrap();
    let sink = sink_with(Tls::Offered(acceptor(directory.path()))).await;
    let ca = format!("smtp-tls-ca-file {}", roots.display());
    let required =
        Harness::start(&domain("x.example", &sink, &format!("{ca}\nrequire-starttls yes")));
    required.queue.submit(Message::default());
    let row = required.queue_row().await;
    assert!(row.dsn_status.starts_with("4.7.5") && row.dsn_diag.contains("certificate"), "{row:?}");
    assert!(sink.messages().is_empty());
    let tolerant = Harness::start(&domain("x.example", &sink, &ca));
    tolerant.send(Message::default()).await;
    assert!(sink.messages()[0].encrypted);
}
