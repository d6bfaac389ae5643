//! Tests who sees recipients, on all pages, REST routes and gRPC calls. Their lists are read from
//! the routers and the descriptions, so a new one is covered.

use std::collections::HashMap;

use anyhow::{Context, Result, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use regex::Regex;
use serde_json::Value;
use tokio::process::Command;

const CONSOLE: &str = include_str!("../../../node/crates/console/src/routes.rs");
const MONITOR: &str = include_str!("../../../node/crates/admin/src/web/request.rs");

/// The responses to all URLs, each followed by its status and its URL.
async fn curl(options: &[&str], urls: &[String]) -> Result<String> {
    let mut command = Command::new("curl");
    command.args(["--noproxy", "*", "-sgk", "-m", "30", "-w", "\n%{http_code} %{url}\n"]);
    let output = command.args(options).args(urls).kill_on_drop(true).output().await?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks that the responses have the address, but never its local part.
fn check_masked(responses: &str) -> Result<()> {
    let shown: Vec<_> = responses.lines().filter(|line| line.contains("lindqvist")).collect();
    ensure!(shown.is_empty(), "{shown:#?}");
    ensure!(responses.contains("***@a.example"), "{responses}");
    Ok(())
}

/// The URLs of all pages and of the REST routes that only read.
async fn pages(site: &str, id: &str) -> Result<Vec<String>> {
    let queue = "a.example/%7Bdefault%7D";
    let query = format!("name={queue}&queue={queue}&id={id}&job=spring&jobid=spring");
    let mut urls = Vec::new();
    for page in Regex::new(r#""([a-z-]*)" => "#)?.captures_iter(CONSOLE) {
        urls.push(format!("{site}/console/{}?{query}", &page[1]));
    }
    for page in Regex::new(r#"Self::\w+ => "(\w+)""#)?.captures_iter(MONITOR) {
        urls.push(format!("{site}/ui/{}?{query}", &page[1]));
        urls.extend(["xml", "json"].map(|it| format!("{site}/{}?{query}&format={it}", &page[1])));
    }
    let description = curl(&[], &[format!("{site}/api/v1/openapi.json")]).await?;
    let description: Value = serde_json::from_str(description.lines().next().unwrap_or_default())?;
    let paths = description["paths"].as_object().context("no paths")?.iter();
    let paths = paths.filter(|(_, item)| item["get"].is_object());
    urls.extend(paths.map(|(path, _)| format!("{site}{}", path.replace("{id}", id))));
    Ok(urls)
}

/// Makes each gRPC call with an empty request, and with `id` in the first field.
async fn check_calls(node: &Node, port: u16, id: &str) -> Result<()> {
    let mut urls = Vec::new();
    for file in FileDescriptorSet::decode(convoy_proto::DESCRIPTORS)?.file {
        for service in &file.service {
            let url = format!("https://127.0.0.1:{port}/{}.{}", file.package(), service.name());
            // `Doctor` probes hosts, and reads no mail.
            let methods = service.method.iter().filter(|method| method.name() != "Doctor");
            urls.extend(methods.map(|method| format!("{url}/{}", method.name())));
        }
    }
    node.mtactl(&["cluster", "init"]).await?;
    let [pem, request] = ["eve.pem", "request"].map(|it| node.directory.join(it));
    std::fs::write(&pem, node.mtactl(&["cluster", "operator", "eve", "--role", "monitor"]).await?)?;
    let (pem, data) = (pem.display().to_string(), format!("@{}", request.display()));
    for frame in ["\0".repeat(5), format!("\0\0\0\0\x1c\x0a\x1a{id}")] {
        std::fs::write(&request, frame)?;
        let options = ["-H", "Content-Type: application/grpc", "-E", &pem, "--data-binary", &data];
        check_masked(&curl(&options, &urls).await?)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_monitor_sees_no_recipient_on_any_page_or_call() -> Result<()> {
    let reply = "450 4.2.0 <lindqvist@a.example>: try later";
    let sink = Sink::start(Behaviour::new(Tls::NotOffered).answering("lindqvist", reply)).await?;
    let (directory, names) = (tempfile::tempdir()?, dns::serve(HashMap::new()).await?);
    let (web, grpc) = (free_port()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\ncluster-listener 127.0.0.1:{grpc}\n\
         http-mgmt-port {web}\nhttp-access 127.0.0.1 monitor\nhttp-auth-proxy 127.0.0.1\n\
         http-auth-groups-separator |\nhttp-auth-group staff monitor\n\
         http-auth-group ops operator\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.submit("lindqvist@a.example", "x-job: spring\n").await?;
    let history = eventually("the deferral", async || {
        let text = node.mtactl(&["history", "--job", "spring"]).await.ok()?;
        text.contains("try later").then_some(text)
    })
    .await?;
    let id = Regex::new("[0-9A-Z]{26}")?.find(&history).context("no id")?.as_str();
    let site = format!("http://127.0.0.1:{web}");

    // With this separator, a comma is a part of a group's name.
    let monitor = ["-H", "X-Forwarded-User: eve", "-H", "X-Forwarded-Groups: not,ops|staff"];
    check_masked(&curl(&monitor, &pages(&site, id).await?).await?)?;
    let options = [&monitor[..], &["-d", "command=show+queues&format=json"]].concat();
    check_masked(&curl(&options, &[format!("{site}/command")]).await?)?;
    let operator = ["-H", "X-Forwarded-User: ann", "-H", "X-Forwarded-Groups: staff|ops"];
    for path in ["ui/listqueue", "queues?format=json", &format!("console/message?id={id}")] {
        let page = curl(&operator, &[format!("{site}/{path}")]).await?;
        ensure!(page.contains("lindqvist@"), "{page}");
    }
    // A client that `http-access` admits without a login has the role `monitor` too.
    check_masked(&curl(&[], &pages(&site, id).await?).await?)?;
    check_calls(&node, grpc, id).await?;
    node.stop().await
}
