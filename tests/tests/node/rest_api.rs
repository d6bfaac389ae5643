//! Tests of the REST API of a node, with schemathesis and with a generated client.

use std::collections::HashMap;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::process::Command;

/// A node with one deferred message. Its DNS server and its only remote server are the test's own,
/// so no request can make it contact another host. Failed logins are not limited, because
/// schemathesis tries an invalid token on every route.
struct Site {
    node: Node,
    /// `http://127.0.0.1:PORT`.
    url: String,
    /// A token with the scope `admin`.
    token: String,
    _sink: Sink,
    directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let behaviour = Behaviour::new(Tls::NotOffered).answering("ann", "450 4.2.0 later");
        let (sink, names) = (Sink::start(behaviour).await?, dns::serve(HashMap::new()).await?);
        let (directory, port) = (TempDir::new()?, free_port()?);
        let sealing = directory.path().join("sealing.key");
        std::fs::write(&sealing, format!("{:064x}\n", 1))?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nsealing-key-file {}\n\
             http-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n\
             http-log-requests yes\nhttp-log-data yes\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
             smtp-max-auth-failure-rate unlimited\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
            sealing.display(),
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        node.submit("ann@a.example", "x-job: spring\n").await?;
        eventually("the deferral", async || {
            node.mtactl(&["show", "queues"]).await.ok()?.contains("later").then_some(())
        })
        .await?;
        let key = node.json(&["apikey", "create", "test", "--scope", "admin"]).await?;
        let token = key["token"].as_str().context("no token")?.to_owned();
        Ok(Self { node, url: format!("http://127.0.0.1:{port}"), token, _sink: sink, directory })
    }

    fn description(&self) -> String {
        format!("{}/api/v1/openapi.json", self.url)
    }

    /// Runs a Python program in the node's directory, where it may write files.
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let output = Command::new(program)
            .args(arguments)
            .current_dir(self.directory.path())
            .env("PYTHONPATH", self.directory.path())
            .env("no_proxy", "127.0.0.1")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("cannot run {program}: `make test-external` installs it"))?;
        let [out, errors] = [&output.stdout, &output.stderr].map(|b| String::from_utf8_lossy(b));
        ensure!(output.status.success(), "{program} failed:\n{out}{errors}");
        Ok(())
    }

    /// The HTTP status of `GET /api/v1/status` with a token.
    async fn status_with(&self, token: &str) -> Result<String> {
        let url = format!("{}/api/v1/status", self.url);
        let header = format!("Authorization: Bearer {token}");
        let options = ["--noproxy", "*", "-s", "-o", "/dev/null", "-w", "%{http_code}"];
        run("curl", &[&options[..], &["-H", header.as_str(), url.as_str()]].concat()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_client_administers_a_node() -> Result<()> {
    let site = Site::start().await?;
    let url = format!("--url={}", site.description());
    let generate = [
        "generate",
        url.as_str(),
        "--meta=none",
        "--output-path=convoy_client",
        "--fail-on-warning",
    ];
    site.run("openapi-python-client", &generate).await?;
    let script = convoy_tests::package_directory().join("rest_client.py").display().to_string();
    site.run("python3", &[script.as_str(), &site.url, &site.token]).await?;

    assert_eq!(site.status_with("a-wrong-token").await?, "401");
    let last = "GET /api/v1/status 401";
    eventually("the log", async || site.node.log().contains(last).then_some(())).await?;
    let log = site.node.log();
    ensure!(log.contains("login failed: client=127.0.0.1 protocol=api"), "{log}");
    ensure!(log.contains("API key test"), "{log}");
    ensure!(log.contains("/queues/pause by API key "), "{log}");
    for secret in [site.token.as_str(), "a-wrong-token", "\"token\"", "\"password\""] {
        ensure!(!log.contains(secret), "{secret} is in the log:\n{log}");
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn schemathesis_finds_no_response_that_contradicts_the_description() -> Result<()> {
    let site = Site::start().await?;
    let (url, header) =
        (site.description(), format!("--header=Authorization: Bearer {}", site.token));
    let arguments = [
        "run",
        url.as_str(),
        header.as_str(),
        "--checks=all",
        // A schema cannot say which domains, addresses and virtual MTAs are valid.
        "--exclude-checks=positive_data_acceptance",
        // These could remove the test's own key. The generated client tests them.
        "--exclude-operation-id-regex=^(revoke|delete)_api_key$",
        "--phases=coverage,fuzzing",
        "--max-examples=5",
        "--seed=1",
        "--generation-database=none",
        "--suppress-health-check=all",
        "--no-shrink",
        "--no-color",
    ];
    site.run("schemathesis", &arguments).await?;
    assert_eq!(site.status_with(&site.token).await?, "200");
    ensure!(site.node.log().contains("POST /api/v1/tenants 201"), "no tenant was created");
    site.node.stop().await
}
