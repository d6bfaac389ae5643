//! Tests of inbound TLS on a real node: certificate selection and replacement, client certificate
//! requirements, and the findings of third-party scanners.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::certificates::{self, TestCa};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{run, tools, try_run};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The configuration of a node that accepts mail from any client.
const OPEN_RELAY: &str = "<source 0/0>\n allow-starttls yes\n always-allow-relaying yes\n log-tls yes\n\
    </source>\n<domain *>\n type discard\n</domain>\n";

/// Runs `openssl s_client` with STARTTLS through the handshake. Returns whether it succeeded, and
/// the output.
async fn s_client(node: &Node, options: &str) -> Result<(bool, String)> {
    let address = node.listeners[0].to_string();
    let mut arguments = vec!["s_client", "-connect", &address, "-starttls", "smtp"];
    arguments.extend(options.split(' ').filter(|word| !word.is_empty()));
    let (_, said) = try_run("openssl", &arguments).await?;
    // With TLS 1.3, a server that rejects the client may send its alert after the handshake.
    let good = said.contains("Verify return code") && !said.contains("alert");
    Ok((good && !said.contains("Cipher is (NONE)"), said))
}

/// Runs `openssl s_client` with STARTTLS, feeding it the output of the shell command `says`, and
/// returns its output.
async fn s_client_with_input(node: &Node, says: &str, options: &str) -> Result<String> {
    let address = node.listeners[0];
    let line = format!(
        "{says} | timeout 5 openssl s_client -connect {address} -starttls smtp {options} 2>&1"
    );
    Ok(try_run("sh", &["-c", &line]).await?.1)
}

fn subject(said: &str) -> &str {
    said.lines().find_map(|line| line.strip_prefix("subject=")).unwrap_or_default()
}

/// The node's certificates as reported by `mtactl cert show`.
async fn cert_show(node: &Node) -> Result<Value> {
    Ok(node.json(&["cert", "show"]).await?["node"][0].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn sni_selects_the_certificate_and_a_changed_file_is_reloaded() -> Result<()> {
    let directory = TempDir::new()?;
    let at = |name: &str| directory.path().join(name);
    let authority = TestCa::new("test")?;
    authority.issue(&["one.example"])?.write(&at("one.pem"))?;
    let two = authority.issue(&["two.example"])?;
    std::fs::write(at("two.crt"), &two.certificate_pem)?;
    write_private(&at("two.key"), &two.key_pem)?;
    authority.issue(&["client.example"])?.write(&at("client.pem"))?;
    let here = directory.path().display();
    let config = format!(
        "<domain x.example>\n smtp-client-certificate {here}/client.pem\n</domain>\n\
         smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
         smtp-server-tls-certificate {here}/one.pem\n\
         smtp-server-tls-certificate {here}/two.crt\nsmtp-server-tls-key {here}/two.key\n{OPEN_RELAY}"
    );
    let node = Node::start(directory.path(), &config).await?;
    for (options, expected) in [
        ("-servername one.example", "CN = one.example"),
        ("-servername two.example", "CN = two.example"),
        ("-servername none.example", "CN = one.example"),
        ("-noservername", "CN = one.example"),
    ] {
        let (good, said) = s_client(&node, options).await?;
        ensure!(good && subject(&said) == expected, "{options}: {said}");
    }

    let config = certificates::client_config(&authority.pem())?;
    let mut old = Client::connect(node.listeners[0]).await?;
    old.ehlo().await?;
    let mut old = old.starttls("two.example", config).await?;
    old.ehlo().await?;

    // A truncated certificate file: the old certificate stays in use, and both the status and the
    // log report the error.
    std::fs::write(at("two.crt"), &two.certificate_pem[..300])?;
    eventually("the file to be rejected", async || {
        let refused = cert_show(&node).await.ok()?["refused"].as_str()?.to_owned();
        refused.contains("two.crt").then_some(())
    })
    .await?;
    node.wait_for_log("the old ones stay").await?;
    let (good, said) = s_client(&node, "-servername two.example").await?;
    ensure!(good && subject(&said) == "CN = two.example", "{said}");

    // Then a new certificate, whose key is written last.
    let three = authority.issue(&["three.example"])?;
    std::fs::write(at("two.crt"), &three.certificate_pem)?;
    write_private(&at("new.key"), &three.key_pem)?;
    std::fs::rename(at("new.key"), at("two.key"))?;
    eventually("the new certificate", async || {
        let (good, said) = s_client(&node, "-servername three.example").await.ok()?;
        (good && subject(&said) == "CN = three.example").then_some(())
    })
    .await?;
    let own = cert_show(&node).await?;
    ensure!(own["refused"] == "", "{own}");
    ensure!(own["certificate"][1]["names"][0] == "three.example", "{own}");
    ensure!(own["certificate"][1]["uses"][0].as_str().is_some_and(|u| u.ends_with(" by name")));
    // The session opened earlier is not affected.
    ensure!(old.message("a@b.example", &["c@d.example"], "x").await?.code == 250);

    let page = node.get_health("/metrics").await?;
    let metric = format!("convoy_certificate_days_left{{certificate=\"smtp {}", node.listeners[0]);
    ensure!(page.matches(&metric).count() == 2, "{page}");
    ensure!(page.contains("{certificate=\"client for x.example/"), "{page}");
    let text = node.mtactl(&["cert", "show"]).await?;
    for part in ["one.pem", "days left)", "key          ECDSA P-256", "chain        /CN=test"] {
        ensure!(text.contains(part), "no {part:?} in\n{text}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cert_reload_reports_errors() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path().join("one.pem");
    let authority = TestCa::new("test")?;
    authority.issue(&["mta.example"])?.write(&path)?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {}\n{OPEN_RELAY}",
        path.display()
    );
    let node = Node::start(directory.path(), &config).await?;
    let said = node.mtactl(&["cert", "reload"]).await?;
    ensure!(said.contains("n1: in use"), "{said}");
    std::fs::remove_file(&path)?;
    let Err(refused) = node.mtactl(&["cert", "reload"]).await else {
        bail!("the reload did not fail")
    };
    let refused = refused.to_string();
    ensure!(
        refused.contains("keeping the old certificates") && refused.contains("one.pem"),
        "{refused}"
    );
    let (good, said) = s_client(&node, "").await?;
    ensure!(good && subject(&said) == "CN = mta.example", "{said}");
    // Once the file is back, a reload reads it, even with the same name as before.
    authority.issue(&["mta.example"])?.write(&path)?;
    node.mtactl(&["cert", "reload"]).await?;
    ensure!(cert_show(&node).await?["refused"] == "");
    node.stop().await
}

/// Sends two pieces of input after the EHLO reply, and returns all that the server sends until it
/// closes the connection.
async fn send_split(node: &Node, first: &[u8], second: &[u8]) -> Result<String> {
    let mut stream = TcpStream::connect(node.listeners[0]).await?;
    stream.set_nodelay(true)?;
    let mut said = Vec::new();
    let mut read_until = async |stream: &mut TcpStream, end: &str| -> Result<()> {
        while !String::from_utf8_lossy(&said).contains(end) {
            ensure!(stream.read_buf(&mut said).await? > 0, "closed before {end:?}");
        }
        Ok(())
    };
    read_until(&mut stream, " ready\r\n").await?;
    stream.write_all(b"EHLO client.example\r\n").await?;
    read_until(&mut stream, "250 DSN\r\n").await?;
    said.clear();
    stream.write_all(first).await?;
    if first.ends_with(b"STARTTLS\r\n") {
        ensure!(stream.read_buf(&mut said).await? > 0, "no reply to STARTTLS");
    }
    // The server may already have closed the connection.
    let _ = stream.write_all(second).await;
    let mut rest = Vec::new();
    // A reset also counts as a close.
    let _ = timeout(Duration::from_secs(30), stream.read_to_end(&mut rest)).await?;
    said.extend_from_slice(&rest);
    Ok(String::from_utf8_lossy(&said).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_commands_injected_after_starttls_are_not_executed() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path().join("one.pem");
    TestCa::new("test")?.issue(&["mta.example"])?.write(&path)?;
    let certificate = format!("smtp-server-tls-certificate {}", path.display());
    let node = Node::start(
        directory.path(),
        &format!("smtp-listener 127.0.0.1:0\n{certificate}\n{OPEN_RELAY}"),
    )
    .await?;
    let sent = b"STARTTLS\r\nMAIL FROM:<evil@b.example>\r\nRCPT TO:<c@d.example>\r\nDATA\r\n";
    for at in 0..=sent.len() {
        let (first, second) = sent.split_at(at);
        let said = send_split(&node, first, second).await?;
        let (ready, refused) =
            (said.starts_with("220 2.0.0 ready"), said.starts_with("501 5.5.2 STARTTLS must be"));
        ensure!(ready || refused, "cut at {at}: {said:?}");
        // After the reply to STARTTLS, the server may send nothing but a TLS alert.
        let (_, rest) = said.split_once("\r\n").with_context(|| said.clone())?;
        ensure!(rest.is_empty() || rest.starts_with('\u{15}'), "cut at {at}: {said:?}");
        ensure!(!said.contains("250 "), "cut at {at}: {said:?}");
    }
    node.stop().await
}

fn write_private(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text)?;
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    Ok(std::fs::set_permissions(path, mode)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_that_requires_client_certificates_rejects_other_clients() -> Result<()> {
    let directory = TempDir::new()?;
    let at = |name: &str| directory.path().join(name);
    let authority = TestCa::new("test")?;
    authority.issue(&["mta.example"])?.write(&at("server.pem"))?;
    authority.issue(&["client.example"])?.write(&at("client.pem"))?;
    TestCa::new("other")?.issue(&["client.example"])?.write(&at("other.pem"))?;
    std::fs::write(at("ca.pem"), authority.pem())?;
    let here = directory.path().display();
    let config = format!(
        "<smtp-listener 127.0.0.1:0>\n tls-certificate {here}/server.pem\n\
         tls-ca-file {here}/ca.pem\n tls-require-client-certificate yes\n</smtp-listener>\n{OPEN_RELAY}"
    );
    let node = Node::start(directory.path(), &config).await?;
    for (options, expected) in [
        (format!("-cert {here}/client.pem -key {here}/client.pem"), true),
        (format!("-cert {here}/other.pem -key {here}/other.pem"), false),
        (String::new(), false),
    ] {
        for version in ["-tls1_2", "-tls1_3"] {
            // In TLS 1.3 the rejection arrives after the client has finished its handshake.
            let options = format!("{version} -ign_eof {options}");
            let said = s_client_with_input(&node, "printf 'quit\\r\\n'", &options).await?;
            ensure!(said.contains("\n221 ") == expected, "{options}: {said}");
        }
    }
    node.wait_for_log("tls:client certificate verified").await?;
    node.wait_for_log("tls:handshake failed: ").await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn openssl_negotiates_only_the_offered_protocols_and_ciphers() -> Result<()> {
    let directory = TempDir::new()?;
    let node = node_for_scanners(directory.path()).await?;
    for (options, expected) in [
        ("-tls1_3", "TLSv1.3"),
        ("-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256", "Cipher is ECDHE-RSA-AES128-GCM-SHA256"),
        ("-tls1_2 -sigalgs ECDSA+SHA256", "Cipher is ECDHE-ECDSA-AES256-GCM-SHA384"),
        ("-tls1_3 -ciphersuites TLS_CHACHA20_POLY1305_SHA256", "TLS_CHACHA20_POLY1305_SHA256"),
        ("-groups P-384", "ECDH, secp384r1, 384 bits"),
        ("-groups X25519:P-256", "Server Temp Key: X25519"),
        ("-alpn smtp", "ALPN protocol: smtp"),
        ("-tls1_2", "Extended master secret: yes"),
        ("-tls1_2", "Secure Renegotiation IS supported"),
        ("-tls1_2", "Compression: NONE"),
    ] {
        let (good, said) = s_client(&node, options).await?;
        ensure!(good && said.contains(expected), "{options}: {said}");
    }
    let mut unoffered = 0;
    for options in [
        "-tls1_1 -cipher DEFAULT@SECLEVEL=0",
        "-tls1 -cipher DEFAULT@SECLEVEL=0",
        "-tls1_2 -cipher AES128-SHA@SECLEVEL=0",
        "-tls1_2 -cipher ECDHE-RSA-AES128-SHA256@SECLEVEL=0",
        "-tls1_2 -cipher DHE-RSA-AES128-GCM-SHA256@SECLEVEL=0",
        "-tls1_2 -cipher ECDHE-RSA-AES128-SHA@SECLEVEL=0",
        "-groups P-521",
        "-groups X448",
        "-alpn h2,http/1.1",
    ] {
        let (good, said) = s_client(&node, options).await?;
        ensure!(!good, "{options}: {said}");
        // Some OpenSSL builds lack old ciphers and do not even connect.
        unoffered += u32::from(said.contains("no cipher match"));
    }
    // Renegotiation must not succeed.
    let said = s_client_with_input(&node, "(printf 'R\\n'; sleep 1)", "-tls1_2").await?;
    let (before, after) = said.split_once("RENEGOTIATING").with_context(|| said.clone())?;
    ensure!(before.contains("depth=0") && !after.contains("depth="), "{said}");
    // The metrics must have counted all these handshakes.
    let page = node.get_health("/metrics").await?;
    let no_cipher = format!("failures_total{{kind=\"no common cipher\"}} {}", 6 - unoffered);
    for line in [
        no_cipher.as_str(),
        "sessions_total{protocol=\"TLSv1.2\"} 6",
        "sessions_total{protocol=\"TLSv1.3\"} 5",
        "ciphers_total{cipher=\"ECDHE-RSA-AES128-GCM-SHA256\"} 1",
        "failures_total{kind=\"no common protocol version\"} 2",
        "failures_total{kind=\"another application protocol\"} 1",
    ] {
        ensure!(page.contains(&format!("\nconvoy_inbound_tls_{line}\n")), "no {line} in\n{page}");
    }
    node.stop().await
}

/// Starts a node with an RSA and an ECDSA certificate that name a CRL distribution point. The first
/// listener uses STARTTLS and the second implicit TLS.
async fn node_for_scanners(directory: &Path) -> Result<Node> {
    let here = directory.display();
    let openssl = async |line: String| -> Result<()> {
        let words: Vec<&str> = line.split(' ').collect();
        run("openssl", &words).await.map(|_| ())
    };
    openssl(format!(
        "req -x509 -newkey rsa:2048 -nodes -keyout {here}/ca.key -out {here}/ca.crt -days 300 \
         -subj /CN=authority -addext keyUsage=critical,keyCertSign,cRLSign"
    ))
    .await?;
    let extensions = "subjectAltName=DNS:localhost\nextendedKeyUsage=serverAuth\n\
        keyUsage=critical,digitalSignature\ncrlDistributionPoints=URI:http://crl.example/ca.crl\n";
    std::fs::write(directory.join("ext"), extensions)?;
    for (name, key) in [("rsa", "rsa:2048"), ("ec", "ec -pkeyopt ec_paramgen_curve:P-256")] {
        openssl(format!(
            "req -newkey {key} -nodes -keyout {here}/{name}.key -out {here}/{name}.csr \
             -subj /CN=localhost"
        ))
        .await?;
        openssl(format!(
            "x509 -req -in {here}/{name}.csr -CA {here}/ca.crt -CAkey {here}/ca.key \
             -CAcreateserial -days 90 -extfile {here}/ext -out {here}/{name}.crt"
        ))
        .await?;
        let read = |name: String| std::fs::read_to_string(directory.join(name));
        let text = read(format!("{name}.crt"))? + &read("ca.crt".into())?;
        write_private(&directory.join(format!("{name}.pem")), &text)?;
    }
    let config = format!(
        "host-name localhost\nsmtp-listener 127.0.0.1:0\nsmtp-listener 127.0.0.1:0 tls=yes\n\
         health-listener 127.0.0.1:0\n\
         smtp-server-tls-certificate {here}/rsa.pem\nsmtp-server-tls-certificate {here}/ec.pem\n\
         smtp-server-tls-key {here}/rsa.key\nsmtp-server-tls-key {here}/ec.key\n{OPEN_RELAY}"
    );
    Node::start(directory, &config).await
}

/// The sslyze and testssl arguments for STARTTLS and for implicit TLS.
const TLS_MODE_ARGUMENTS: [&[&str]; 2] = [&["--starttls=smtp"], &[]];

#[tokio::test(flavor = "multi_thread")]
async fn sslyze_confirms_the_mozilla_intermediate_configuration() -> Result<()> {
    let directory = TempDir::new()?;
    let node = node_for_scanners(directory.path()).await?;
    let authority = format!("--certinfo_ca_file={}/ca.crt", directory.path().display());
    for (n, way) in TLS_MODE_ARGUMENTS.iter().enumerate() {
        let target = format!("localhost:{}", node.listeners[n].port());
        let options = ["--mozilla_config=intermediate", &authority, &target];
        let (good, said) = try_run("sslyze", &[*way, &options].concat()).await?;
        ensure!(good && said.contains(&format!("{target}: OK - Compliant.")), "{said}");
        for weakness in ["FAILED", "VULNERABLE -", "Vulnerable -", "ERROR -"] {
            let bad = |line: &&str| line.contains(weakness) && !is_about_public_trust(line);
            let line = said.lines().find(bad);
            ensure!(line.is_none(), "{line:?} in\n{said}");
        }
    }
    node.stop().await
}

/// Whether a line is about the public trust stores, which do not contain the test's own CA.
fn is_about_public_trust(line: &str) -> bool {
    ["CA Store", "Symantec", "Verified Chain", "Chain Contains Anchor"]
        .iter()
        .any(|topic| line.contains(topic))
}

/// The testssl.sh version that the exceptions below apply to. `make test-external` unpacks it.
const TESTSSL_VERSION: &str = "3.2.";

/// Known false positives of testssl.sh: the finding's id, the start of its text, and why it is
/// ignored.
const FALSE_POSITIVES: [(&str, &str, &str); 5] = [
    ("engine_problem", "No engine or GOST support", "concerns the scanner's own openssl"),
    ("DNS_CAArecord", "--", "concerns the DNS of localhost, for which no CA issues certificates"),
    (
        "service",
        "Couldn't determine service",
        "the scanner probes for HTTP, and a server that speaks first sometimes replies too early",
    ),
    (
        "sessionresumption_ticket",
        "check failed because of connect problem",
        "the scanner disconnects after the handshake, before a TLS 1.3 ticket arrives; \
         `shared_tls` tests that tickets work",
    ),
    (
        "sessionresumption_ticket",
        "check failed, pls report",
        "the scanner assumes a full handshake if it read more than it wrote, and it counts the \
         EHLO replies as read",
    ),
];

/// The testssl.sh checks to run: those that apply to this server, except those that need another
/// network or only wait.
const CHECKS: [&str; 15] =
    ["-p", "-s", "-f", "-P", "-S", "-H", "-I", "-Z", "-O", "-F", "-J", "-D", "-A", "-L", "-4"];

async fn testssl(directory: &Path, way: &[&str], port: u16) -> Result<Vec<String>> {
    let report = directory.join(format!("{port}.json")).display().to_string();
    let authority = directory.join("ca.crt").display().to_string();
    let target = format!("localhost:{port}");
    // testssl.sh expects the protocol as a separate argument.
    let way: Vec<&str> = way.iter().flat_map(|word| word.split('=')).collect();
    let options = ["--quiet", "--color", "0", "--warnings", "off", "--openssl-timeout", "5"];
    let files = ["--add-ca", &authority, "--jsonfile", &report, &target];
    let words = [&way[..], &options, &CHECKS, &files].concat();
    let root = tools().join("debian-13");
    let place = format!("TESTSSL_INSTALL_DIR={}", root.join("etc/testssl").display());
    let program = root.join("usr/bin/testssl").display().to_string();
    let start = [&place, "bash", &program];
    let (_, version) = try_run("env", &[&start[..], &["--version"]].concat()).await?;
    let known = version.contains(TESTSSL_VERSION);
    ensure!(known, "expected testssl.sh {TESTSSL_VERSION}, found: {version}");
    let words = [&start[..], &words].concat();
    let judging = try_run("env", &words);
    let (_, said) =
        timeout(Duration::from_secs(900), judging).await.context("testssl timed out")??;
    let text = std::fs::read_to_string(&report).with_context(|| said.clone())?;
    let findings: Vec<Value> = serde_json::from_str(&text).with_context(|| said.clone())?;
    ensure!(findings.len() > 40, "testssl ran too few checks:\n{said}");
    let field = |finding: &Value, key: &str| finding[key].as_str().unwrap_or_default().to_owned();
    let bad = |finding: &&Value| {
        let severity = field(finding, "severity");
        let id = field(finding, "id");
        !["OK", "INFO"].contains(&severity.as_str())
            && !FALSE_POSITIVES.iter().any(|(known, text, _)| {
                id.split(' ').next() == Some(known) && field(finding, "finding").starts_with(text)
            })
    };
    let text = |finding: &Value| {
        let part = |key| field(finding, key);
        format!("{} {}: {}", part("severity"), part("id"), part("finding"))
    };
    Ok(findings.iter().filter(bad).map(text).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn testssl_reports_no_findings() -> Result<()> {
    let directory = TempDir::new()?;
    let node = node_for_scanners(directory.path()).await?;
    let port = |n: usize| node.listeners[n].port();
    let (starttls, implicit) = tokio::join!(
        testssl(directory.path(), TLS_MODE_ARGUMENTS[0], port(0)),
        testssl(directory.path(), TLS_MODE_ARGUMENTS[1], port(1)),
    );
    for (way, findings) in [("STARTTLS", starttls?), ("implicit TLS", implicit?)] {
        ensure!(findings.is_empty(), "{way}:\n{}", findings.join("\n"));
    }
    node.stop().await
}
