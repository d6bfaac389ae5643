//! Tests of what operators see and change of adaptive shaping's controllers: in `mtactl`, the REST
//! API, the console, the metrics and backups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::provider::SLOW_DOWN;
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

const DISLIKED: &str = "451 4.7.28 Gmail has detected an unusual rate of mail originating \
    from your DKIM domain [bad.example 15]";

/// Throttles the sender `bad.example` everywhere, and the source address at `y.example`.
#[derive(Default)]
struct Provider {
    has_accepted: AtomicBool,
}

impl Observer for Provider {
    fn recipient(&self, argument: &str) -> Option<String> {
        argument.contains("@y.example").then(|| SLOW_DOWN.to_owned())
    }

    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let is_disliked = String::from_utf8_lossy(&message.data).contains("@bad.example");
        self.has_accepted.fetch_or(!is_disliked, Ordering::Relaxed);
        (Duration::ZERO, if is_disliked { DISLIKED } else { "250 2.0.0 taken" }.to_owned())
    }
}

struct Site {
    node: Node,
    url: String,
    directory: TempDir,
}

impl Site {
    async fn start(sink: &Sink) -> Result<Self> {
        let (directory, port) = (TempDir::new()?, free_port()?);
        let config = format!(
            "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\nhttp-mgmt-port {port}\n\
             http-access 127.0.0.1 admin\n<source 127.0.0.1>\n always-allow-relaying yes\n\
             default-virtual-mta v\n</source>\n<virtual-mta v>\n</virtual-mta>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n adaptive-shaping yes\n\
             adaptive-interval 2s\n retry-after 1h\n</domain>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { node, url: format!("http://127.0.0.1:{port}"), directory })
    }

    /// Submits messages that have `author` as the domain of their From field, and all the same
    /// envelope sender.
    async fn send(&self, author: &str, to: &str, count: usize) -> Result<()> {
        let mut client = Client::connect(self.node.listeners[0]).await?;
        client.ehlo().await?;
        for n in 0..count {
            let text = format!("From: news@{author}\nSubject: x\n\nhello");
            let reply =
                client.message("bounces@esp.example", &[&format!("{n}{to}")], &text).await?;
            ensure!(reply.code == 250, "{reply:?}");
        }
        Ok(())
    }

    async fn mtactl(&self, command: &str) -> Result<String> {
        self.node.mtactl(&Vec::from_iter(command.split(' '))).await
    }

    async fn json(&self, command: &str) -> Result<Value> {
        self.node.json(&Vec::from_iter(command.split(' '))).await
    }

    async fn wait_for(&self, command: &str, part: &str) -> Result<()> {
        let is_shown = async || self.mtactl(command).await.ok()?.contains(part).then_some(());
        let waited = eventually(part, is_shown).await;
        let last = self.mtactl(command).await?;
        waited.with_context(|| format!("{last}\n{}", self.node.log()))
    }

    async fn curl(&self, path: &str, options: &[&str]) -> Result<String> {
        let url = format!("{}{path}", self.url);
        run("curl", &[&["-sS", "--fail-with-body", url.as_str()], options].concat()).await
    }
}

fn has_all(text: &str, parts: &[&str]) -> Result<()> {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    ensure!(missing.is_empty(), "{missing:?} not in {text}");
    Ok(())
}

/// Lets the provider throttle a sender and an address, and fixes both controllers.
async fn learn_and_fix(site: &Site) -> Result<()> {
    site.send("bad.example", "old@x.example", 10).await?;
    site.send("good.example", "slow@y.example", 10).await?;
    site.wait_for("show shaping x.example --sender bad.example", "bad.example").await?;
    site.wait_for("show shaping y.example", "127.0.0.1").await?;
    ensure!(site.mtactl("set shaping x.* --msg-rate 1/h").await.is_err(), "no address");
    for command in ["x.example --sender BAD.example --msg-rate 1/h", "y.example --msg-rate 2/h"] {
        ensure!(site.json(&format!("set shaping {command}")).await?["changed"] == 1, "{command}");
    }
    let command = "set shaping x.example --sender BAD.example --msg-rate 1/h";
    has_all(&site.mtactl("show actions").await?, &[command])
}

async fn check_explanations(site: &Site, provider: &Provider) -> Result<()> {
    site.send("bad.example", "new@x.example", 40).await?;
    site.send("good.example", "other@x.example", 1).await?;
    let has_passed = async || provider.has_accepted.load(Ordering::Relaxed).then_some(());
    eventually("the other sender's mail", has_passed).await?;
    let reason = "for adaptive shaping of sender domain bad.example: mtactl show shaping x.example";
    site.wait_for("--json list --queue x.example/v --maxitems 100", reason).await?;
    let condition = "for adaptive shaping of sender domain bad.example at 1/h";
    site.wait_for("why x.example", condition).await?;
    let limit = "limits only the mail of sender domain bad.example to 1/h";
    let command = "mtactl reset shaping x.example --sender bad.example";
    has_all(&site.mtactl("why x.example").await?, &[limit, command])?;
    let why = &site.json("why x.example").await?["queue"][0];
    ensure!(why["shaping"] == json!([]) && why["scopedShaping"][0]["perHour"] == 1, "{why}");
    ensure!(!site.mtactl("why y.example").await?.contains("bad.example"));
    Ok(())
}

async fn check_metrics(site: &Site) -> Result<()> {
    let lines = [
        r#"controllers{provider="x.example",scope="sender-domain",state="fixed"} 1"#,
        r#"controllers{provider="y.example",scope="source-address",state="fixed"} 1"#,
    ];
    has_all(&site.node.get_health("/metrics").await?, &lines)
}

/// Changes the sender's controller and removes that of the address.
async fn use_rest_api(site: &Site) -> Result<()> {
    let key = site.json("apikey create ops --scope operator").await?;
    let header = format!("Authorization: Bearer {}", key["token"].as_str().context("no token")?);
    let call = async |path: &str, options: &[&str]| -> Result<Value> {
        let options = [&["-H", header.as_str()], options].concat();
        Ok(serde_json::from_str(&site.curl(&format!("/api/v1/shaping{path}"), &options).await?)?)
    };
    let fix = r#"{"provider": "*", "scope": "sender-domain", "per_hour": 7}"#;
    ensure!(call("/fix", &["--json", fix]).await?["controllers"] == 1);
    let page = call("?scope=source-address", &[]).await?;
    ensure!(page["total"] == 1 && page["items"][0]["per_hour"] == 2, "{page}");
    ensure!(call("/reset", &["--json", r#"{"provider": "y.example"}"#]).await?["controllers"] == 1);
    let page = call("", &[]).await?;
    let item = &page["items"][0];
    ensure!(page["total"] == 1 && item["subject"] == "bad.example", "{page}");
    ensure!(item["per_hour"] == 7 && item["reply"] == DISLIKED, "{page}");
    Ok(())
}

/// Removes the sender's controller with the form on its queue's page.
async fn use_console(site: &Site) -> Result<()> {
    let page = site.curl("/console/queue?name=x.example/v", &[]).await?;
    has_all(&page, &["limits only the mail of sender domain bad.example to 7/h"])?;
    let form = page.split("/console/reset-shaping").nth(1).context("no form")?;
    let field = |name: &str| {
        let rest = form.split(&format!("name=\"{name}\" value=\"")).nth(1).unwrap_or_default();
        format!("{name}={}", rest.split('"').next().unwrap_or_default())
    };
    let fields = ["csrf", "name", "scope", "subject"].map(field).join("&");
    let origin = format!("Origin: {}", site.url);
    site.curl("/console/reset-shaping", &["-H", &origin, "-d", &fields]).await?;
    site.wait_for("show shaping", "0 of 0 controllers").await
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_are_explained_restored_elsewhere_and_changed_by_every_tool() -> Result<()> {
    let provider = Arc::new(Provider::default());
    let observer = Some(Arc::clone(&provider) as Arc<dyn Observer>);
    let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
    let old = Site::start(&sink).await?;
    learn_and_fix(&old).await?;
    check_explanations(&old, &provider).await?;
    let file = old.directory.path().join("backup").display().to_string();
    ensure!(old.node.json(&["backup", &file]).await?["saved"]["shapingControllers"] == 2);
    old.node.stop().await?;

    // This node has no mail, so only the test changes its controllers.
    let new = Site::start(&sink).await?;
    let restore = async || new.node.json(&["restore", &file]).await;
    ensure!(restore().await?["restored"]["shapingControllers"] == 2);
    ensure!(restore().await?["restored"]["shapingControllers"] == 0);
    let shown = new.json("show shaping").await?;
    ensure!(shown["total"] == 1 && shown["controller"][0]["source"] == "127.0.0.1", "{shown}");
    ensure!(shown["scopedController"][0]["domain"] == "bad.example", "{shown}");
    check_metrics(&new).await?;
    use_rest_api(&new).await?;
    use_console(&new).await?;

    restore().await?;
    for (which, changed) in
        [("* --recipient bad.example", 0), ("* --source 127.0.0.1", 1), ("x.example", 1)]
    {
        ensure!(
            new.json(&format!("reset shaping {which}")).await?["changed"] == changed,
            "{which}"
        );
    }
    new.node.stop().await
}
