use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;

use super::legacy_client_cert;
use super::*;
use crate::connector::verify::VerifyMode;
use crate::connector::{Connector, HandshakeError};
use crate::testing::{
    Authority, BOTH, Files, ONLY_1_2, ONLY_1_3, accept, client, named, self_signed,
};

/// The server's verification result for a client that presents `certificate`.
async fn client_verdict(
    files: &Files,
    tls: &ServerTls,
    ask: bool,
    certificate: Option<&str>,
) -> (Verdict, Option<CertError>) {
    let mut settings = client();
    settings.certificate = certificate.map(|pem| files.certificate("client.pem", pem));
    let (pipe, accepting) = accept(tls, ask);
    let connector = Connector::new(&settings, None).expect("client settings");
    let _stream =
        connector.connect(pipe, "mx.example", &VerifyMode::Record).await.expect("handshake");
    let stream = accepting.await.unwrap().expect("handshake");
    let authorities = ClientCas::load(tls).expect("authorities");
    let result = authorities.judge(stream.get_ref().1.peer_certificates(), UnixTime::now());
    (result.verdict, result.fault)
}

#[tokio::test]
async fn optional_client_certificates_are_verified_without_failing_the_handshake() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let theirs = Authority::new("theirs");
    let mut expired = named("client", &["client.example"]);
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let mut asking = files.server(&ours.issue(&named("mx", &["mx.example"])));
    asking.ca_file = Some(files.write("ca.pem", &ours.pem));
    let check = async |certificate: Option<&str>, expected: Verdict, fault: Option<CertError>| {
        for versions in [BOTH, ONLY_1_2] {
            let tls = ServerTls { versions, ..asking.clone() };
            let found = client_verdict(&files, &tls, false, certificate).await;
            assert_eq!(found, (expected, fault.clone()));
        }
    };
    let client = named("client", &["client.example"]);
    check(None, Verdict::Anonymous, None).await;
    check(Some(&ours.issue(&client)), Verdict::Trusted, None).await;
    let issuer = "/CN=theirs".to_owned();
    let unknown = CertError::UnknownIssuer { issuer };
    check(Some(&theirs.issue(&client)), Verdict::Untrusted, Some(unknown)).await;
    check(Some(&self_signed(&client)), Verdict::Untrusted, Some(CertError::SelfSigned)).await;
    check(Some(&ours.issue(&expired)), Verdict::Untrusted, Some(CertError::Expired)).await;
}

fn openssl(files: &Files, arguments: &str) {
    let mut command = std::process::Command::new("openssl");
    let output = command.args(arguments.split(' ')).current_dir(files.path("")).output();
    let output = output.expect("this test needs the program openssl");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn openssl_ca(files: &Files, name: &str) {
    let out = format!("-keyout {name}.key -out {name}.pem");
    openssl(files, &format!("req -x509 -newkey rsa:2048 -nodes -days 9 -subj /CN={name} {out}"));
}

/// Issues a certificate as people often do manually: `openssl x509 -req` without extensions writes
/// X.509 version 1.
fn openssl_v1_certificate(files: &Files, name: &str, key: &str, authority: &str) -> String {
    let out = format!("-keyout {name}.key -out {name}.csr");
    openssl(files, &format!("req -newkey {key} -nodes -subj /CN={name} {out}"));
    let signing = format!("-CA {authority}.pem -CAkey {authority}.key -CAcreateserial -days 9");
    openssl(files, &format!("x509 -req -in {name}.csr {signing} -out {name}.crt"));
    let read = |end: &str| std::fs::read_to_string(files.path(&format!("{name}.{end}"))).unwrap();
    read("crt") + &read("key")
}

/// `openssl x509 -req` can produce X.509 version 1 certificates. A client that presents one must
/// not fail the handshake, least of all where client certificates are optional.
#[tokio::test]
async fn x509_v1_client_certificates_are_verified_like_others() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    openssl_ca(&files, "one");
    openssl_ca(&files, "two");
    let mut asking = files.server(&ours.issue(&named("mx", &["mx.example"])));
    asking.ca_file = Some(files.path("one.pem"));
    let unknown = CertError::UnknownIssuer { issuer: "/CN=two".to_owned() };
    for (key, authority, required, expected) in [
        ("rsa:2048", "one", true, (Verdict::Trusted, None)),
        ("ec -pkeyopt ec_paramgen_curve:P-256", "one", true, (Verdict::Trusted, None)),
        ("rsa:2048", "two", false, (Verdict::Untrusted, Some(unknown))),
    ] {
        let certificate = openssl_v1_certificate(&files, "client", key, authority);
        let der = crate::cert::roots::certificates(&files.path("client.crt")).unwrap().remove(0);
        assert!(legacy_client_cert::is_x509_v1(&der));
        for versions in [ONLY_1_2, ONLY_1_3] {
            let tls =
                ServerTls { versions, require_client_certificate: required, ..asking.clone() };
            let found = client_verdict(&files, &tls, false, Some(&certificate)).await;
            assert_eq!(found, expected, "{key} {authority}");
        }
    }
}

#[tokio::test]
async fn a_client_must_hold_the_key_of_its_certificate() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let server = files.server(&ours.issue(&named("mx", &["mx.example"])));
    openssl_ca(&files, "one");
    openssl_v1_certificate(&files, "client", "rsa:2048", "one");
    openssl_v1_certificate(&files, "thief", "rsa:2048", "one");
    let provider = Arc::new(aws_lc_rs::default_provider());
    let chain = crate::cert::roots::certificates(&files.path("client.crt")).unwrap();
    for (holder, accepted) in [("client", true), ("thief", false)] {
        let key = PrivateKeyDer::from_pem_file(files.path(&format!("{holder}.key"))).unwrap();
        let key = provider.key_provider.load_private_key(key).unwrap();
        let shown = SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key));
        let mut roots = rustls::RootCertStore::empty();
        let pem = files.write("ca.pem", &ours.pem);
        roots.add(crate::cert::roots::certificates(&pem).unwrap().remove(0)).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(shown));
        // The client certificate is optional here.
        let (pipe, accepting) = accept(&server, true);
        let name = ServerName::try_from("mx.example").unwrap();
        let _stream = TlsConnector::from(Arc::new(config)).connect(name, pipe).await;
        assert_eq!(accepting.await.unwrap().is_ok(), accepted, "{holder}");
    }
}

#[tokio::test]
async fn a_client_certificate_is_requested_only_when_configured() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let tls = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let certificate = self_signed(&named("client", &[]));
    let check = async |ask: bool, expected: Verdict| {
        let (verdict, _) = client_verdict(&files, &tls, ask, Some(&certificate)).await;
        assert_eq!(verdict, expected);
    };
    check(false, Verdict::Anonymous).await;
    check(true, Verdict::Untrusted).await;
}

#[tokio::test]
async fn versions_and_ciphers_follow_the_settings() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let server = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let check = async |versions, ciphers: &str, suites: Option<&str>, expected: &str| {
        let tls = ServerTls {
            versions,
            ciphers: ciphers.to_owned(),
            ciphersuites: suites.map(ToOwned::to_owned),
            ..server.clone()
        };
        let (pipe, _accepting) = accept(&tls, false);
        let connector = Connector::new(&client(), None).unwrap();
        let (_, established) =
            connector.connect(pipe, "mx.example", &VerifyMode::Record).await.expect("handshake");
        assert_eq!(established.summary, expected);
    };
    check(BOTH, "AES256", None, "TLSv1.3 connected with 128-bit TLS_AES_128_GCM_SHA256").await;
    // The client prefers the other suite.
    check(
        BOTH,
        "HIGH",
        Some("TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256"),
        "TLSv1.3 connected with 256-bit TLS_AES_256_GCM_SHA384",
    )
    .await;
    check(ONLY_1_2, "AES128", None, "TLSv1.2 connected with 128-bit ECDHE-ECDSA-AES128-GCM-SHA256")
        .await;
}

#[tokio::test]
async fn the_handshake_fails_without_a_common_version_or_cipher() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let server = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let check = async |tls: ServerTls, expected: &str| {
        let (pipe, accepting) = accept(&tls, false);
        let mut settings = client();
        settings.versions = ONLY_1_2;
        settings.ciphers = "AES256".to_owned();
        let connector = Connector::new(&settings, None).unwrap();
        let error =
            connector.connect(pipe, "mx.example", &VerifyMode::Record).await.expect_err("fails");
        assert!(matches!(error, HandshakeError::Alert(_)), "{error:?}");
        assert_eq!(error.to_string(), expected);
        assert!(accepting.await.unwrap().is_err());
    };
    let alert = "the server ended the TLS handshake: ";
    let narrow = ServerTls { ciphers: "AES128".to_owned(), ..server.clone() };
    check(narrow, &format!("{alert}handshake failure")).await;
    let newer = ServerTls { versions: ONLY_1_3, ..server };
    check(newer, &format!("{alert}protocol version")).await;
}

#[tokio::test]
async fn a_client_with_another_alpn_protocol_is_rejected() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let server = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let check = async |protocols: &[&str], accepted: bool| {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        let pem = files.write("ca.pem", &ours.pem);
        roots.add(crate::cert::roots::certificates(&pem).unwrap().remove(0)).unwrap();
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|p| p.as_bytes().to_vec()).collect();
        let (pipe, _accepting) = accept(&server, false);
        let name = ServerName::try_from("mx.example").unwrap();
        let result = TlsConnector::from(Arc::new(config)).connect(name, pipe).await;
        assert_eq!(result.is_ok(), accepted, "{protocols:?}");
    };
    check(&[], true).await;
    check(&["smtp"], true).await;
    check(&["h2", "http/1.1"], false).await;
}

#[test]
fn unusable_settings_are_rejected() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let good = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let check = |tls: ServerTls, expected: &str| {
        let text = server_config(&tls, false, &Arc::default()).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
    };
    let off = convoy_config::settings::TlsVersions { v1_2: false, v1_3: false };
    check(ServerTls { versions: off, ..good.clone() }, "no version of TLS is allowed");
    check(ServerTls { ciphers: "RC4-SHA".to_owned(), ..good.clone() }, "selects no supported");
    let missing = Some(files.path("missing.pem"));
    check(ServerTls { ca_file: missing, ..good.clone() }, "missing.pem: No such file");
    let empty = Some(files.write("empty.pem", "nothing"));
    check(ServerTls { ca_file: empty, ..good.clone() }, "empty.pem: no certificate");
    let without_ca = ServerTls { require_client_certificate: true, ..good.clone() };
    check(without_ca, "requiring client certificates needs a CA file");
    let listed = ServerTls { crl_file: Some(files.path("none.crl")), ..good.clone() };
    check(listed.clone(), "a CRL file for client certificates needs a CA file");
    let ca_file = Some(files.write("ca.pem", &ours.pem));
    check(ServerTls { ca_file: ca_file.clone(), ..listed }, "none.crl: No such file");
    let listed = |name: &str, text: &str| {
        let crl_file = Some(files.write(name, text));
        ServerTls { ca_file: ca_file.clone(), crl_file, ..good.clone() }
    };
    check(listed("empty.crl", &ours.pem), "empty.crl: no revocation list");
    check(
        listed("first.crl", FIRST_VERSION),
        "first.crl: the revocation list of /CN=old has version 1",
    );
    // The cipher string of a disabled TLS version is ignored.
    let tls = ServerTls { versions: ONLY_1_3, ciphers: "RC4-SHA".to_owned(), ..good };
    assert!(server_config(&tls, false, &Arc::default()).is_ok());
}

/// A version 1 CRL, as `openssl ca` writes without `crlnumber`.
const FIRST_VERSION: &str = "\
-----BEGIN X509 CRL-----
MIGSMDowCgYIKoZIzj0EAwIwDjEMMAoGA1UEAwwDb2xkFw0yNjEyMTcxNTU5MDha
Fw0zNjEyMTQxNTU5MDhaMAoGCCqGSM49BAMCA0gAMEUCIQDAjz33b0T/qd2IfzsT
uVqaZbw5FZzs665LdF28GEVcCAIgYwCgO8Fuf3f9gk1sM4CJ1INCjKUh2iTQrGXv
UkSX4to=
-----END X509 CRL-----
";

/// Whether the handshake succeeds for a client that presents `certificate`.
async fn handshake(files: &Files, tls: &ServerTls, certificate: Option<&str>) -> bool {
    let mut settings = client();
    settings.certificate = certificate.map(|pem| files.certificate("client.pem", pem));
    let (pipe, accepting) = accept(tls, false);
    let connector = Connector::new(&settings, None).expect("client settings");
    // In TLS 1.3, the client finishes its handshake before the server checks its certificate.
    let _client = connector.connect(pipe, "mx.example", &VerifyMode::Record).await;
    accepting.await.unwrap().is_ok()
}

#[tokio::test]
async fn a_required_client_certificate_must_be_valid() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let theirs = Authority::new("theirs");
    let client = named("client", &["client.example"]);
    let mut expired = client.clone();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let mut requiring = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let pinned = self_signed(&named("pinned", &[]));
    requiring.ca_file = Some(files.write("ca.pem", &format!("{}{pinned}", ours.pem)));
    requiring.require_client_certificate = true;
    let check = async |certificate: Option<&str>, expected: bool| {
        for versions in [BOTH, ONLY_1_2] {
            let tls = ServerTls { versions, ..requiring.clone() };
            assert_eq!(handshake(&files, &tls, certificate).await, expected, "{certificate:?}");
        }
    };
    check(Some(&ours.issue(&client)), true).await;
    check(Some(&pinned), true).await;
    check(None, false).await;
    check(Some(&theirs.issue(&client)), false).await;
    check(Some(&self_signed(&client)), false).await;
    check(Some(&ours.issue(&expired)), false).await;
    // Client certificates can be pinned individually. A pinned certificate does not act as a CA.
    let partner = theirs.with(client.clone());
    requiring.ca_file = Some(files.write("partner.pem", &format!("{}{pinned}", partner.pem)));
    assert!(handshake(&files, &requiring, Some(&pinned)).await);
    assert!(!handshake(&files, &requiring, Some(&partner.issue(&client))).await);
    for name in ["pinned.pem", "pinned.key"] {
        files.write(name, &pinned);
    }
    let old = openssl_v1_certificate(&files, "old", "rsa:2048", "pinned");
    assert!(!handshake(&files, &requiring, Some(&old)).await);
}

#[tokio::test]
async fn a_revoked_certificate_does_not_verify() {
    let (files, root) = (Files::new(), Authority::new("root"));
    let middle = root.under("middle");
    let now = Timestamp::now();
    let (later, before) = (now + std::time::Duration::from_secs(3600), Timestamp(now.0 - 60_000));
    let numbered = |serial: u64| {
        let mut parameters = named("client", &["client.example"]);
        parameters.serial_number = Some(rcgen::SerialNumber::from(serial));
        format!("{}{}", middle.issue(&parameters), middle.pem)
    };
    let (good, bad) = (numbered(7), numbered(8));
    let mut tls = files.server(&root.issue(&named("mx", &["mx.example"])));
    tls.ca_file = Some(files.write("ca.pem", &root.pem));
    let check = async |lists: &[String], certificate: &str, expected: &str| {
        let crl_file = Some(files.write("crl.pem", &lists.concat()));
        let tls = ServerTls { crl_file, ..tls.clone() };
        let (pipe, accepting) = accept(&tls, false);
        let mut settings = client();
        settings.certificate = Some(files.certificate("client.pem", certificate));
        let connector = Connector::new(&settings, None).expect("client settings");
        let _stream =
            connector.connect(pipe, "mx.example", &VerifyMode::Record).await.expect("handshake");
        let stream = accepting.await.unwrap().expect("handshake");
        let authorities = ClientCas::load(&tls).expect("authorities");
        let result = authorities.judge(stream.get_ref().1.peer_certificates(), UnixTime::now());
        assert_eq!(result.words, Some(expected));
        assert_eq!(result.in_force, expected == "verified");
        let required = ServerTls { require_client_certificate: true, ..tls };
        let let_in = handshake(&files, &required, Some(certificate)).await;
        assert_eq!(let_in, expected == "verified", "{expected}");
    };
    let clean = root.revoke(&[], later);
    let lists = [clean.clone(), middle.revoke(&[8], later)];
    check(&lists, &good, "verified").await;
    check(&lists, &bad, "not verified, revoked").await;
    check(std::slice::from_ref(&clean), &good, "not verified, revocation unknown").await;
    let stale = [clean, middle.revoke(&[8], before)];
    check(&stale, &good, "not verified, revocation unknown").await;
}

#[test]
fn verification_results_have_fixed_wording() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let theirs = Authority::new("theirs");
    let mut tls = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let judge = |tls: &ServerTls, pem: &str| {
        let path = files.write("client.pem", pem);
        let chain = crate::cert::roots::certificates(&path).unwrap();
        let authorities = ClientCas::load(tls).unwrap();
        let result = authorities.judge(Some(&chain), UnixTime::now());
        let outdated = ["not verified, expired", "not verified, not valid yet"];
        assert_eq!(result.in_force, !result.words.is_some_and(|words| outdated.contains(&words)));
        result.words
    };
    let client = named("client", &[]);
    assert_eq!(judge(&tls, &ours.issue(&client)), Some("not verified, no authorities"));
    tls.ca_file = Some(files.write("ca.pem", &ours.pem));
    let dated = |from: i32, until: i32| {
        let mut parameters = client.clone();
        parameters.not_before = rcgen::date_time_ymd(from, 1, 1);
        parameters.not_after = rcgen::date_time_ymd(until, 1, 1);
        parameters
    };
    for (pem, expected) in [
        (ours.issue(&client), "verified"),
        (theirs.issue(&client), "not verified, unknown issuer"),
        (self_signed(&client), "not verified, self-signed"),
        (ours.issue(&dated(2000, 2020)), "not verified, expired"),
        (ours.issue(&dated(2090, 2095)), "not verified, not valid yet"),
    ] {
        assert_eq!(judge(&tls, &pem), Some(expected));
    }
    let anonymous = ClientCas::load(&tls).unwrap().judge(None, UnixTime::now());
    assert_eq!((anonymous.verdict, anonymous.words), (Verdict::Anonymous, None));
}

#[tokio::test]
async fn the_post_quantum_hybrid_is_used_if_the_client_supports_it() {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let server = files.server(&ours.issue(&named("mx", &["mx.example"])));
    let pem = files.write("ca.pem", &ours.pem);
    let check = async |groups: &[&'static dyn rustls::crypto::SupportedKxGroup], expected| {
        let provider =
            CryptoProvider { kx_groups: groups.to_vec(), ..aws_lc_rs::default_provider() };
        let mut roots = rustls::RootCertStore::empty();
        roots.add(crate::cert::roots::certificates(&pem).unwrap().remove(0)).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let (pipe, _accepting) = accept(&server, false);
        let name = ServerName::try_from("mx.example").unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, pipe).await.unwrap();
        let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap().name();
        assert_eq!(group, expected);
    };
    check(&[X25519MLKEM768], rustls::NamedGroup::X25519MLKEM768).await;
    check(&[X25519MLKEM768, X25519], rustls::NamedGroup::X25519MLKEM768).await;
    // The server's ranking decides, even at the cost of a round trip.
    check(&[X25519, X25519MLKEM768], rustls::NamedGroup::X25519MLKEM768).await;
    check(&[X25519, SECP384R1], rustls::NamedGroup::secp384r1).await;
    check(&[X25519], rustls::NamedGroup::X25519).await;
    check(&[SECP384R1, SECP256R1], rustls::NamedGroup::secp384r1).await;
}
