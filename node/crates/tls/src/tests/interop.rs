//! Interoperability tests against `openssl s_server`: names of negotiated parameters, unverifiable
//! certificates, and session resumption.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use convoy_config::settings::ClientTls;

use crate::cert::verify_error::CertError;
use crate::connector::verify::{Verdict, VerifyMode};
use crate::connector::{Connector, Established, HandshakeError};
use crate::testing::{Files, client};

/// A running `openssl s_server`; killed when dropped.
pub(crate) struct Server {
    child: Child,
    pub(crate) address: SocketAddr,
}

impl Server {
    pub(crate) fn start(files: &Files, options: &str) -> Self {
        let mut child = Command::new("openssl")
            .args("s_server -accept 127.0.0.1:0 -cert crt.pem -key key.pem -naccept 1".split(' '))
            .args(options.split(' ').filter(|option| !option.is_empty()))
            .current_dir(files.path(""))
            // Keep standard input open, because the server exits at EOF.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("this test needs the program openssl");
        let mut output = BufReader::new(child.stdout.take().expect("piped")).lines();
        let address = output
            .by_ref()
            .map(|line| line.expect("s_server runs"))
            .find_map(|line| line.strip_prefix("ACCEPT ").map(ToOwned::to_owned))
            .expect("s_server listens");
        // Drain the server's per-connection output, so that the pipe does not fill up.
        std::thread::spawn(move || output.for_each(drop));
        Self { child, address: address.parse().expect("an address") }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn openssl(files: &Files, arguments: &str) {
    let status = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(files.path(""))
        .stderr(Stdio::null())
        .status()
        .expect("this test needs the program openssl");
    assert!(status.success(), "{arguments}");
}

/// Creates `crt.pem` and `key.pem`.
pub(super) fn certificate(files: &Files, key: &str, options: &str) {
    openssl(files, &format!("genpkey {key} -out key.pem"));
    let request = "req -x509 -new -key key.pem -out crt.pem -days 30 -subj /CN=mx.host.example";
    openssl(files, &format!("{request}{options}"));
}

async fn try_handshake(
    files: &Files,
    server: &str,
    settings: &ClientTls,
    strict: bool,
) -> Result<Established, HandshakeError> {
    let server = Server::start(files, server);
    let stream = tokio::net::TcpStream::connect(server.address).await.expect("connects");
    let connector = Connector::new(settings, None).expect("settings");
    let check = if strict { VerifyMode::Pkix } else { VerifyMode::Record };
    connector.connect(stream, "mx.host.example", &check).await.map(|(_, established)| established)
}

pub(super) const RSA: &str = "-algorithm RSA -pkeyopt rsa_keygen_bits:2048";
const EC: &str = "-algorithm EC -pkeyopt ec_paramgen_curve:P-256";

#[tokio::test]
async fn suite_names_match_openssl() {
    let files = Files::new();
    for (row, protocol, option) in crate::suite::openssl_names::TLS12
        .iter()
        .map(|row| (row, "TLSv1.2", "-tls1_2 -cipher"))
        .chain(
            crate::suite::openssl_names::TLS13
                .iter()
                .map(|row| (row, "TLSv1.3", "-tls1_3 -ciphersuites")),
        )
    {
        certificate(&files, if row.name.contains("ECDSA") { EC } else { RSA }, "");
        let options = format!("{option} {}", row.name);
        let established = try_handshake(&files, &options, &client(), false).await.expect(row.name);
        let expected = format!("{protocol} connected with {}-bit {}", row.bits, row.name);
        assert_eq!(established.summary, expected);
    }
}

#[tokio::test]
async fn key_exchange_groups_are_named() {
    let files = Files::new();
    certificate(&files, EC, "");
    for (option, expected) in [("X25519", "X25519"), ("P-256", "P-256"), ("P-384", "P-384")] {
        let options = format!("-groups {option}");
        let established = try_handshake(&files, &options, &client(), false).await.expect(option);
        assert_eq!(established.group, expected);
    }
}

#[tokio::test]
async fn p521_is_used_only_with_servers_that_want_it() {
    let files = Files::new();
    for key in [RSA, "-algorithm EC -pkeyopt ec_paramgen_curve:P-521"] {
        certificate(&files, key, "");
        for (options, expected) in [
            ("-tls1_2 -groups P-521", "P-521"),
            ("-tls1_3 -groups P-521", "P-521"),
            ("-tls1_2", "X25519"),
            ("-tls1_3", "X25519"),
        ] {
            let established = try_handshake(&files, options, &client(), false).await;
            assert_eq!(established.expect(options).group, expected, "{key} {options}");
        }
    }
}

#[tokio::test]
async fn a_client_that_knows_only_p521_is_accepted() {
    let files = Files::new();
    let pem = crate::testing::self_signed(&crate::testing::named("mx", &["mx.host.example"]));
    let config = crate::acceptor::server_config(&files.server(&pem), false, &Default::default());
    let acceptor = tokio_rustls::TlsAcceptor::from(config.expect("settings"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = listener.local_addr().expect("an address").to_string();
    // In TLS 1.2, the client must also list the curve of the certificate.
    for (version, groups) in [("-tls1_2", "P-521:P-256"), ("-tls1_3", "P-521")] {
        let mut client = tokio::process::Command::new("openssl");
        client.args(["s_client", "-connect", &address, version, "-groups", groups]);
        client.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let _client = client.kill_on_drop(true).spawn().expect("this test needs openssl");
        let (stream, _) = listener.accept().await.expect("accepts");
        let stream = acceptor.accept(stream).await.expect(version);
        let group = stream.get_ref().1.negotiated_key_exchange_group().expect("a group");
        assert_eq!(group.name(), rustls::NamedGroup::secp521r1, "{version}");
    }
}

/// Connects without and with verification, trusting the server's own certificate.
async fn check_unverifiable(files: &Files, server: &str) {
    let mut settings = client();
    settings.ca_file = Some(files.path("crt.pem"));
    // The certificate may be so unusual that it cannot be loaded as a trust anchor. In that case,
    // connect without a CA file.
    let tolerant = match Connector::new(&settings, None) {
        Ok(_) => try_handshake(files, server, &settings, false).await,
        Err(_) => try_handshake(files, server, &client(), false).await,
    };
    assert_eq!(tolerant.expect(server).verdict, Verdict::Untrusted, "{server}");
    if Connector::new(&settings, None).is_ok() {
        let error = try_handshake(files, server, &settings, true).await.expect_err(server);
        assert!(matches!(error, HandshakeError::Certificate(_) | HandshakeError::Alert(_)));
    }
}

#[tokio::test]
async fn uncheckable_signatures_are_tolerated_only_without_verification() {
    let files = Files::new();
    let weak = "-cipher ALL:@SECLEVEL=0";
    let san = " -addext subjectAltName=DNS:mx.host.example";
    certificate(&files, "-algorithm RSA -pkeyopt rsa_keygen_bits:1024", san);
    check_unverifiable(&files, weak).await;
    check_unverifiable(&files, &format!("{weak} -tls1_2")).await;
    certificate(&files, RSA, san);
    check_unverifiable(&files, &format!("{weak} -tls1_2 -sigalgs RSA+SHA1")).await;
}

#[tokio::test]
async fn an_x509_v1_certificate_is_tolerated_only_without_verification() {
    let files = Files::new();
    openssl(&files, &format!("genpkey {RSA} -out key.pem"));
    openssl(&files, "req -new -key key.pem -out request.pem -subj /CN=mx.host.example");
    openssl(&files, "x509 -req -in request.pem -signkey key.pem -out crt.pem -days 30");
    check_unverifiable(&files, "").await;
    let mut settings = client();
    settings.ca_file = Some(files.write("ca.pem", &crate::testing::Authority::new("other").pem));
    let error = try_handshake(&files, "", &settings, true).await.expect_err("refused");
    let HandshakeError::Certificate(fault) = error else { panic!("{error:?}") };
    assert!(matches!(fault, CertError::Other(_) | CertError::SelfSigned), "{fault:?}");
}

#[tokio::test]
async fn obsolete_versions_and_ciphers_fail_with_an_alert() {
    let files = Files::new();
    certificate(&files, RSA, "");
    for server in ["-tls1_1 -cipher ALL:@SECLEVEL=0", "-tls1_2 -cipher AES256-SHA"] {
        let error = try_handshake(&files, server, &client(), false).await.expect_err(server);
        assert!(matches!(error, HandshakeError::Alert(_)), "{server}: {error:?}");
    }
}

/// The address in the session cache key. It need not be the server's real address.
const CACHE_ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 25);

/// Connects with session caching and reads a response, since TLS 1.3 tickets arrive with
/// application data.
async fn connect_and_read(
    server: &Server,
    connector: &Connector,
    check: &VerifyMode,
) -> Established {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let stream = tokio::net::TcpStream::connect(server.address).await.expect("connects");
    let handshake =
        connector.handshake("mx.host.example", Some(CACHE_ADDRESS), check).expect("a name");
    let offers = handshake.offered().is_some();
    let (mut stream, established) = handshake.run(stream).await.expect("handshake");
    assert!(offers || !established.resumed);
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.expect("asked");
    // OpenSSL may close the connection without `close_notify`.
    let _ended = stream.read_to_end(&mut Vec::new()).await;
    established
}

#[tokio::test]
async fn a_resumed_session_reports_the_result_of_its_full_handshake() {
    let files = Files::new();
    certificate(&files, EC, " -addext subjectAltName=DNS:mx.host.example");
    let mut trusting = client();
    trusting.ca_file = Some(files.path("crt.pem"));
    for version in ["-tls1_2", "-tls1_3"] {
        for (settings, check, verdict) in [
            (&client(), VerifyMode::Record, Verdict::Untrusted),
            (&trusting, VerifyMode::Record, Verdict::Verified),
            (&trusting, VerifyMode::Pkix, Verdict::Verified),
        ] {
            let server = Server::start(&files, &format!("{version} -www -naccept 4"));
            let connector = Connector::new(settings, None).expect("settings");
            for resumed in [false, true, true] {
                let established = connect_and_read(&server, &connector, &check).await;
                assert_eq!((established.resumed, established.verdict), (resumed, verdict));
                assert!(!established.certificate.is_empty(), "{version}");
            }
            // A different connector does not share the session.
            let other = Connector::new(settings, None).expect("settings");
            assert!(!connect_and_read(&server, &other, &check).await.resumed, "{version}");
        }
    }
}

#[tokio::test]
async fn a_server_that_declines_resumption_is_verified_again() {
    let files = Files::new();
    for version in ["-tls1_2", "-tls1_3"] {
        certificate(&files, EC, " -addext subjectAltName=DNS:mx.host.example");
        let mut settings = client();
        settings.ca_file = Some(files.path("first.pem"));
        std::fs::copy(files.path("crt.pem"), files.path("first.pem")).expect("copied");
        let connector = Connector::new(&settings, None).expect("settings");
        let first = Server::start(&files, &format!("{version} -www"));
        assert_eq!(
            connect_and_read(&first, &connector, &VerifyMode::Record).await.verdict,
            Verdict::Verified
        );
        // Replace the server with one that has a different certificate and ticket keys.
        certificate(&files, EC, " -addext subjectAltName=DNS:mx.host.example");
        let second = Server::start(&files, &format!("{version} -www -naccept 2"));
        for resumed in [false, true] {
            let established = connect_and_read(&second, &connector, &VerifyMode::Record).await;
            assert_eq!((established.resumed, established.verdict), (resumed, Verdict::Untrusted));
            assert_eq!(established.fault, Some(CertError::SelfSigned), "{version}");
        }
    }
}

#[tokio::test]
async fn resumption_is_suspended_after_a_failed_attempt() {
    let files = Files::new();
    certificate(&files, EC, "");
    let server = Server::start(&files, "-www -naccept 3");
    let connector = Connector::new(&client(), None).expect("settings");
    assert!(!connect_and_read(&server, &connector, &VerifyMode::Record).await.resumed);
    let (pipe, other_end) = tokio::io::duplex(1 << 16);
    drop(other_end);
    let handshake =
        connector.handshake("mx.host.example", Some(CACHE_ADDRESS), &VerifyMode::Record);
    let handshake = handshake.expect("a name");
    let offered = handshake.offered().expect("a session");
    assert!(handshake.run(pipe).await.is_err());
    offered.failed();
    for _ in 0..2 {
        assert!(!connect_and_read(&server, &connector, &VerifyMode::Record).await.resumed);
    }
}
