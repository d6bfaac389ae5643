//! Tests that the operator's archive copies do not belong to the tenant whose mail they copy.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::node::{Node, eventually};
use convoy_tests::outcomes::wait_for_report;
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

const VAULT: &str = "vault@archive.example";

/// A node on which all mail belongs to the tenant `shop`.
struct Site {
    node: Node,
    sink: Sink,
    port: u16,
    key: String,
    _directory: TempDir,
}

impl Site {
    /// `source` has further lines for the tenant's `<source>`, and `rest` for the whole file.
    async fn start(source: &str, rest: &str) -> Result<Self> {
        let behaviour =
            Behaviour::new(Tls::NotOffered).answering("<gone", "550 5.1.1 no such user");
        let (sink, directory, port) =
            (Sink::start(behaviour).await?, TempDir::new()?, free_port()?);
        let config = format!(
            "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n default-tenant shop\n \
             process-x-job yes\n{source}\n</source>\n\
             <acct-file acct.csv>\n records d,b\n record-fields d rcpt,tenant\n \
             record-fields b rcpt,tenant\n</acct-file>\n{rest}\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        node.mtactl(&words("tenant create shop")).await?;
        let key = node.json(&words("apikey create k --tenant shop --scope read,control")).await?;
        let key = key["token"].as_str().context("no token")?.to_owned();
        Ok(Self { node, sink, port, key, _directory: directory })
    }

    async fn ctl(&self, line: &str) -> Result<String> {
        self.node.mtactl(&words(line)).await
    }

    /// Makes a request with the tenant's key, which is a POST unless `body` is null.
    async fn rest(&self, path: &str, body: Value) -> Result<Value> {
        let url = format!("http://127.0.0.1:{}/api/v1{path}", self.port);
        let (header, sent) = (format!("Authorization: Bearer {}", self.key), body.to_string());
        let mut options = vec!["--noproxy", "*", "-sSf", "-H", &header, &url];
        options.extend(["--json", &sent].into_iter().filter(|_| !body.is_null()));
        Ok(serde_json::from_str(&run("curl", &options).await?)?)
    }

    /// The tenant's events, once there are this many.
    async fn events(&self, count: usize) -> Result<Vec<Value>> {
        eventually("the events", async || {
            let page = self.rest("/events/message", Value::Null).await.ok()?;
            page["items"].as_array().filter(|all| all.len() == count).cloned()
        })
        .await
    }

    async fn wait_for_copies(&self, count: usize) -> Result<()> {
        eventually("the copies", async || {
            let history = self.ctl(&format!("history --rcpt {VAULT}")).await.ok()?;
            (history.matches("delivered").count() == count).then_some(())
        })
        .await?;
        assert_eq!(self.node.row("d", VAULT).await?["tenant"], "");
        Ok(())
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_neither_counts_nor_stops_the_copy() -> Result<()> {
    for verp in ["no", "yes"] {
        let site = Site::start(&format!(" bcc {VAULT}\n verp-default {verp}"), "").await?;
        site.ctl("tenant update shop --max-queued-recipients 2").await?;
        site.ctl(&format!("suppress add {VAULT} --tenant shop")).await?;
        site.ctl("pause queue archive.example/*").await?;
        site.rest("/mail/pause", json!({"job_id": "j"})).await?;
        let later = Timestamp(Timestamp::now().0 + 3_600_000).local();
        let options = json!({"options": {"start_time": later.strftime("%FT%T%:z").to_string()}});
        site.node.submit("ann@a.example", "X-Job: j\n").await?;
        site.node.submit("bob@a.example", &format!("X-Job: j\nX-MSYS-API: {options}\n")).await?;

        let id = site.events(2).await?[0]["message_id"].as_str().context("no id")?.to_owned();
        let shown = site.rest(&format!("/messages/{id}"), Value::Null).await?.to_string();
        ensure!(shown.contains("@a.example") && !shown.contains(VAULT), "{shown}");
        let erased = site.rest("/erasures", json!({"address": VAULT})).await?;
        ensure!(erased["queued_recipients"] == 0 && erased["history_events"] == 0, "{erased}");
        assert_eq!(
            site.rest("/mail/cancel", json!({"job_id": "j"})).await?["cancelled_recipients"],
            2
        );
        site.ctl("tenant suspend shop").await?;

        site.ctl("resume queue archive.example/*").await?;
        site.wait_for_copies(2).await?;
        assert_eq!(site.sink.messages().len(), 2);
        ensure!(site.events(4).await?.iter().all(|event| event["recipient"] != VAULT));
        let (directory, columns) = (&site.node.directory, "accepted delivered deleted");
        wait_for_report(directory, "--tenant shop --by provider", columns, "2 0 2").await?;
        site.ctl("audit").await?;
        site.node.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_replace_the_copy_by_naming_its_address() -> Result<()> {
    let mut site = Site::start(&format!(" bcc {VAULT}"), "").await?;
    site.ctl(&format!("suppress add {VAULT} --tenant shop")).await?;
    let options = json!({"metadata": {"contact": "7"}});
    site.node.submit(VAULT, &format!("X-MSYS-API: {options}\n")).await?;
    let id = site.events(2).await?[0]["message_id"].as_str().context("no id")?.to_owned();
    site.wait_for_copies(1).await?;
    let shown = site.rest(&format!("/messages/{id}"), Value::Null).await?.to_string();
    ensure!(!shown.contains("\"delivered\""), "{shown}");

    let key = site.node.json(&words("apikey create all --scope admin")).await?;
    site.key = key["token"].as_str().context("no token")?.to_owned();
    let line = |it: &Value| {
        let has_metadata = it["metadata"].to_string().contains("contact");
        format!("{} {} {has_metadata}", it["type"].as_str().unwrap_or_default(), it["copy"])
    };
    let seen: BTreeSet<String> = site.events(4).await?.iter().map(line).collect();
    let expected = [
        "delivery true false",
        "injection false true",
        "injection true false",
        "policy_rejection false true",
    ];
    assert_eq!(Vec::from_iter(seen), expected);
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounce_of_the_copy_suppresses_nothing_and_trips_no_breaker() -> Result<()> {
    let rules = "suppress-hard-bounces yes\n<circuit-breaker dead>\n applies-to tenant\n \
                 max-hard-bounce-rate 10%\n min-recipients 10\n</circuit-breaker>";
    let site = Site::start(" bcc gone@archive.example", rules).await?;
    for n in 0..12 {
        site.node.submit(&format!("r{n}@a.example"), "").await?;
    }
    let (directory, columns) = (&site.node.directory, "name delivered bounced");
    wait_for_report(directory, "--by provider", columns, "a.example 12 0, archive.example 0 12")
        .await?;
    site.node.submit("gone@a.example", "").await?;
    let list = eventually("the entry of the tenant's own recipient", async || {
        site.ctl("suppress list --tenant shop").await.ok().filter(|it| it.contains("gone@a."))
    });
    let lists = list.await? + &site.ctl("suppress list").await?;
    ensure!(!lists.contains("archive.example"), "{lists}");
    ensure!(!site.ctl("show pauses").await?.contains("shop"));
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_erase_a_copy_on_delivery() -> Result<()> {
    let domain = format!("<domain a.example>\n bcc-upon-delivery {VAULT}\n</domain>");
    let site = Site::start("", &domain).await?;
    site.ctl("pause queue archive.example/*").await?;
    site.node.submit("ann@a.example", "").await?;
    site.events(2).await?;
    assert_eq!(site.rest("/erasures", json!({"address": VAULT})).await?["queued_recipients"], 0);
    let found = site.node.json(&["erase", VAULT, "--dry-run"]).await?;
    assert_eq!(found["queuedRecipients"], 1);
    site.ctl("resume queue archive.example/*").await?;
    site.wait_for_copies(1).await?;
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_outlasts_the_tenants_expiry_time_in_a_shared_queue() -> Result<()> {
    let down = format!(
        "<domain archive.example>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1s\n</domain>",
        free_port()?
    );
    let site = Site::start(&format!(" bcc {VAULT}"), &down).await?;
    let soon = Timestamp(Timestamp::now().0 + 5000).local();
    let options = json!({"options": {"expires_at": soon.strftime("%FT%T%:z").to_string()}});
    site.node.submit("ann@archive.example", &format!("X-MSYS-API: {options}\n")).await?;
    site.node.row("b", "ann@archive.example").await?;
    let queued = site.ctl("list").await?;
    ensure!(queued.contains(VAULT), "{queued}");
    site.node.stop().await
}
