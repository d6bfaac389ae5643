//! Tests of who may use the console, the REST API and the web monitor, and of what is recorded.

use std::collections::HashMap;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{Haproxy, free_port, run};
use tempfile::TempDir;

/// The body of the response to a request on loopback, followed by its status.
async fn curl(port: u16, path: &str, options: &[&str]) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}{path}");
    let usual = ["--noproxy", "*", "-s", "-w", "%{http_code}", url.as_str()];
    run("curl", &[&usual[..], options].concat()).await
}

/// Starts a node with these further lines, and returns it with its `http-mgmt-port`.
async fn start(directory: &TempDir, lines: &str) -> Result<(Node, u16)> {
    let (names, port) = (dns::serve(HashMap::new()).await?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\nhttp-mgmt-port {port}\n\
         http-access 127.0.0.1 monitor\n{lines}"
    );
    Ok((Node::start(directory.path(), &config).await?, port))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_its_key() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, port) = start(&directory, "").await?;
    let key = node.json(&["apikey", "create", "reader", "--scope", "operator"]).await?;
    let header = format!("Authorization: Bearer {}", key["token"].as_str().context("no token")?);
    let options = ["-H", header.as_str()];
    let revoke = async {
        // This gives the poll time to begin. If it begins later, the result is the same.
        eventually("a request with the key", async || {
            curl(port, "/api/v1/status", &options).await.ok()?.ends_with("200").then_some(())
        })
        .await?;
        node.mtactl(&["apikey", "revoke", "reader"]).await
    };
    let poll = curl(port, "/api/v1/events/message?after=end&wait_seconds=20", &options);
    let (reply, _) = tokio::try_join!(Box::pin(poll), Box::pin(revoke))?;
    ensure!(reply.ends_with("401"), "{reply}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_over_https_ends_when_only_refreshes_have_used_it() -> Result<()> {
    let (directory, ca) = (TempDir::new()?, convoy_tests::certificates::TestCa::new("test")?);
    let [pem, jar] = ["pem", "jar"].map(|it| directory.path().join(it).display().to_string());
    ca.issue(&["mta.example"])?.write(pem.as_ref())?;
    let lines = format!("smtp-server-tls-certificate {pem}\nhttp-session-idle-time 3s\n");
    let (node, port) = start(&directory, &lines).await?;
    let key = node.json(&["apikey", "create", "olga", "--scope", "operator"]).await?;
    let browse = async |path: &str, more: &[&str]| {
        let url = format!("https://127.0.0.1:{port}/console/{path}");
        run("curl", &[&["--noproxy", "*", "-skL", "-b", &jar, "-c", &jar, &url], more].concat())
            .await
    };
    let form = browse("login", &[]).await?;
    let csrf = form.split("name=\"csrf\" value=\"").nth(1).and_then(|it| it.split('"').next());
    let (csrf, token) = (csrf.context("no form")?, key["token"].as_str().context("no token")?);
    let form = format!("csrf={csrf}&token={token}&next=/console/tls");
    ensure!(browse("login", &["-d", &form]).await?.contains("API key olga"));
    ensure!(std::fs::read_to_string(&jar)?.contains("/console\tTRUE"), "the cookie is not secure");
    let has_ended = async || {
        let page = browse("tls?refresh=yes", &[]).await.ok()?;
        page.contains("Continue without a login").then_some(())
    };
    eventually("the end of the session", has_ended).await?;
    ensure!(browse("tls", &[]).await?.contains("web client 127.0.0.1"));
    node.stop().await
}

/// Starts an HAProxy that checks passwords, connects from 127.0.0.7, and names the user and groups.
async fn authenticating_proxy(directory: &TempDir, node_port: u16) -> Result<(Haproxy, u16)> {
    let front = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let sections = format!(
        "userlist people\n user ann insecure-password pw\n user bob insecure-password pw\n\
         user eve insecure-password pw\n\
         listen console\n mode http\n bind {front}\n\
         http-request auth unless {{ http_auth(people) }}\n\
         http-request set-header X-Forwarded-User %[http_auth_user]\n\
         http-request set-header X-Forwarded-Groups guests\n\
         acl ann http_auth_user -m str ann\n acl bob http_auth_user -m str bob\n\
         http-request set-header X-Forwarded-Groups staff,postmasters if ann\n\
         http-request set-header X-Forwarded-Groups staff if bob\n\
         server node 127.0.0.1:{node_port} source 127.0.0.7\n"
    );
    Ok((Haproxy::start(directory.path(), &sections, &[front]).await?, front.port()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_users_of_a_proxy_have_the_roles_of_their_groups_and_are_recorded() -> Result<()> {
    let directory = TempDir::new()?;
    let lines = "http-auth-proxy 127.0.0.7\nhttp-access 127.0.0.7 admin\n\
                 http-auth-group staff monitor\nhttp-auth-group postmasters operator\n\
                 proxy-trusted-source 127.0.0.1\nhttp-proxy-header x-forwarded-for\n";
    let (node, direct) = start(&directory, lines).await?;
    let (_haproxy, front) = authenticating_proxy(&directory, direct).await?;
    let (pauses, job) = ("/api/v1/pauses", r#"{"kind": "job", "name": "spring"}"#);
    let claims = ["-H", "X-Forwarded-User: ann", "-H", "X-Forwarded-Groups: postmasters"];
    let cases: [(&str, &str, &[&str], &str); 10] = [
        ("ann", pauses, &["--json", job], "200"),
        ("ann", pauses, &["--json", job, "-H", "Sec-Fetch-Site: cross-site"], "403"),
        ("ann", pauses, &["-d", job], "403"),
        ("ann", "/console/pause", &["-d", "name=spring"], "403"),
        ("ann", "/console/messages?rcpt=kim@a.example", &[], "200"),
        ("ann", "/console/pauses", &["-H", "Host: other.example"], "403"),
        ("bob", "/api/v1/status", &[], "200"),
        ("bob", "/api/v1/actions", &claims, "403"),
        ("bob", "/console/actions", &[], "403"),
        ("eve", "/ui/listqueue", &[], "403"),
    ];
    for (user, path, options, status) in cases {
        let login = format!("{user}:pw");
        let reply = curl(front, path, &[&["-u", login.as_str()][..], options].concat()).await?;
        ensure!(reply.ends_with(status), "{user} {path} {options:?}: {reply}");
    }
    let unlisted = curl(direct, "/api/v1/status", &claims).await?;
    ensure!(unlisted.ends_with("401"), "{unlisted}");

    let expected = [
        "user ann history --rcpt kim@a.example: searched",
        "user bob GET /api/v1/actions: refused",
        "user bob GET /console/actions: refused",
        "user eve GET /ui/listqueue: refused",
    ];
    eventually("the access log", async || {
        let log = node.mtactl(&["show", "actions", "--access"]).await.ok()?;
        let log = log.split_whitespace().collect::<Vec<_>>().join(" ");
        expected.iter().all(|entry| log.contains(entry)).then_some(())
    })
    .await?;
    eventually("the user's command alone in the general log", async || {
        let log = node.mtactl(&["show", "actions", "--by", "user *"]).await.ok()?;
        (log.contains("pause job spring") && log.matches("user ").count() == 1).then_some(())
    })
    .await?;
    node.stop().await
}
