//! Tests of what a tenant reads about its mail over REST, and of jobs that belong to tenants.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The status and the body of a response.
async fn curl(url: &str, options: &[&str]) -> Result<(u16, String)> {
    let usual = ["--noproxy", "*", "-sS", "--max-time", "60", "-w", "\n%{http_code}", url];
    let output = run("curl", &[&usual[..], options].concat()).await?;
    let (body, status) = output.rsplit_once('\n').context("no status")?;
    Ok((status.parse()?, body.to_owned()))
}

/// A node with the tenants `acme` and `beta`, whose keys have the tenants' names.
struct Site {
    node: Node,
    sink: Sink,
    port: u16,
    tokens: Value,
    _directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let behaviour = Behaviour::new(Tls::NotOffered)
            .answering("gone@", "550 5.1.1 no such user")
            .answering("full@", "452 4.2.2 mailbox full");
        let (directory, sink, port) =
            (TempDir::new()?, Sink::start(behaviour).await?, free_port()?);
        let authority = TestCa::new("test")?;
        let certificate = directory.path().join("api.pem");
        authority.issue(&["127.0.0.1"])?.write(&certificate)?;
        std::fs::write(directory.path().join("ca.pem"), authority.pem())?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 operator\n\
             http-redirect-to-https no\n<transmissions-api-listener 127.0.0.1:0>\n \
             tls-certificate {}\n</transmissions-api-listener>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
            certificate.display(),
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        let mut site = Self { node, sink, port, tokens: json!({}), _directory: directory };
        site.add_tenant("acme").await?;
        site.add_tenant("beta").await?;
        site.add_key("operator", "--scope operator").await?;
        Ok(site)
    }

    async fn add_tenant(&mut self, name: &str) -> Result<()> {
        self.node.mtactl(&["tenant", "create", name]).await?;
        self.add_key(name, &format!("--tenant {name} --scope send,read")).await
    }

    async fn add_key(&mut self, name: &str, options: &str) -> Result<()> {
        let created = self.node.json(&words(&format!("apikey create {name} {options}"))).await?;
        self.tokens[name] = created["token"].clone();
        Ok(())
    }

    async fn request(&self, key: &str, url: &str, options: &[&str]) -> Result<(u16, Value)> {
        let header = format!("Authorization: Bearer {}", text(&self.tokens[key]));
        let (status, body) = curl(url, &[&["-H", header.as_str()][..], options].concat()).await?;
        Ok((status, serde_json::from_str(&body).with_context(|| body.clone())?))
    }

    async fn get(&self, key: &str, path: &str) -> Result<(u16, Value)> {
        self.request(key, &format!("http://127.0.0.1:{}/api/v1{path}", self.port), &[]).await
    }

    async fn transmit(&self, key: &str, request: &Value) -> Result<Value> {
        let listener = self.node.api.first().context("no listener")?;
        let (url, body) = (format!("https://{listener}/api/v1/transmissions"), request.to_string());
        let authority = self.node.directory.join("ca.pem").display().to_string();
        let json = "Content-Type: application/json";
        let options = ["--cacert", &authority, "-H", json, "--data-binary", &body];
        Ok(self.request(key, &url, &options).await?.1)
    }

    /// Submits a message of the job `welcome`, and returns its path in the REST API.
    async fn send(&self, tenant: &str, to: &str) -> Result<String> {
        let content = json!({"from": format!("news@{tenant}.test"), "subject": "Hi", "text": to});
        let request =
            json!({"recipients": [{"address": to}], "campaign_id": "welcome", "content": content});
        let answer = self.transmit(tenant, &request).await?;
        let id = answer["results"]["id"].as_str().with_context(|| answer.to_string())?;
        Ok(format!("/messages/{id}"))
    }

    /// Waits until the body of a response meets a condition.
    async fn wait(&self, key: &str, path: &str, is_met: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut last = Value::Null;
        let met = eventually(path, async || {
            last = self.get(key, path).await.ok()?.1;
            is_met(&last).then(|| last.clone())
        });
        let met = met.await;
        met.with_context(|| last.to_string())
    }

    /// One field of each item of a list.
    async fn column(&self, key: &str, path: &str, field: &str) -> Result<BTreeSet<String>> {
        let (status, page) = self.get(key, path).await?;
        ensure!(status == 200, "{path}: {page}");
        Ok(items(&page["items"]).iter().map(|item| text(&item[field]).to_owned()).collect())
    }

    async fn console(&self, path: &str, options: &[&str]) -> Result<String> {
        Ok(curl(&format!("http://127.0.0.1:{}/console/{path}", self.port), options).await?.1)
    }

    /// Posts a form of the console: the fields `own`, and the page's hidden fields `copied`.
    async fn post_form(&self, page: &str, copied: &[&str], action: &str, own: &str) -> Result<()> {
        let (html, mut form) = (self.console(page, &[]).await?, own.to_owned());
        for name in copied {
            let after = html.split_once(&format!("name=\"{name}\" value=\""));
            let value = after.and_then(|(_, rest)| rest.split('"').next());
            form += &format!("&{name}={}", value.with_context(|| html.clone())?);
        }
        self.console(action, &["--data", &form]).await.map(drop)
    }

    /// Each job with queued mail, as its tenant, its recipients and whether it is paused.
    async fn jobs(&self) -> Result<Vec<String>> {
        let shown = self.node.json(&words("show jobs --by-tenant")).await?;
        let line =
            |job: &Value| format!("{} {} {}", text(&job["tenant"]), job["rcp"], job["paused"]);
        Ok(items(&shown["job"]).iter().map(line).collect())
    }
}

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Follows links of the console's reports, and checks which recipients each one lists.
async fn check_reports(site: &Site) -> Result<()> {
    let all = ["ann@one.test", "full@one.test", "gone@two.test"];
    for (report, link, expected) in [
        ("by=provider", "outcome=delivered&provider=one.test&", &all[..1]),
        ("by=provider&span=month", "outcome=bounced&provider=two.test&", &all[2..]),
        ("by=job&span=week", "outcome=deferred&job=welcome&tenant=acme&", &all[1..2]),
        ("by=tenant&name=acme", "category=bad-mailbox&status=5.1.1&tenant=acme&", &all[2..]),
        ("by=source", "outcome=deferred&source=", &all[1..2]),
    ] {
        let html = site.console(&format!("reports?{report}"), &[]).await?;
        let html = html.replace("&#38;", "&").replace("&amp;", "&");
        let mut urls = html.split("href=\"/console/").filter_map(|rest| rest.split('"').next());
        let url = urls.find(|url| url.contains(link)).with_context(|| format!("{link}: {html}"))?;
        let page = site.console(url, &[]).await?;
        let listed: Vec<_> = all.into_iter().filter(|to| page.contains(to)).collect();
        ensure!(listed == expected, "{url}: {page}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reads_what_became_of_its_mail_and_nothing_of_another() -> Result<()> {
    let mut site = Site::start().await?;
    let delivered = site.send("acme", "ann@one.test").await?;
    let deferred = site.send("acme", "full@one.test").await?;
    site.send("acme", "gone@two.test").await?;
    site.send("beta", "ann@one.test").await?;
    let counts = |accepted: u64, deferred: u64, bounced: u64| {
        move |page: &Value| {
            let sum = ["accepted", "delivered", "deferred", "bounced"].map(|it| &page["sum"][it]);
            sum.map(Value::as_u64) == [accepted, 1, deferred, bounced].map(Some)
        }
    };
    site.wait("acme", "/statistics", counts(3, 1, 1)).await?;
    site.wait("beta", "/statistics", counts(1, 0, 0)).await?;

    for key in ["acme", "operator"] {
        let message = site.get(key, &delivered).await?.1;
        let recipient = &message["recipients"][0];
        ensure!(message["finished"] == true && message["tenant"] == "acme", "{message}");
        ensure!(recipient["recipient"] == "ann@one.test", "{message}");
        ensure!(text(&recipient["last_reply"]).starts_with("250"), "{message}");
        ensure!(message["timelines"][0]["events"][1]["kind"] == "delivered", "{message}");
        let waiting = site.get(key, &deferred).await?.1["recipients"][0].take();
        ensure!(waiting["last_reply"] == "452 4.2.2 mailbox full", "{waiting}");
        ensure!(waiting["waiting_for"].is_null() == (key == "acme"), "{waiting}");
    }
    for path in [&delivered, &deferred] {
        let (status, refusal) = site.get("beta", path).await?;
        let id = path.trim_start_matches("/messages/");
        let expected = format!("{id} is neither in the queue nor in the history");
        ensure!(status == 404 && refusal["error"]["message"] == expected, "{refusal}");
    }
    let by_id = format!("/history?message_id={}", delivered.trim_start_matches("/messages/"));
    for (key, path, field, expected) in [
        ("acme", "/history?job_id=welcome", "sender", &["news@acme.test"][..]),
        ("acme", "/history", "recipient", &["ann@one.test", "full@one.test", "gone@two.test"]),
        ("beta", "/history?recipient=ann@one.test", "tenant", &["beta"]),
        ("beta", "/history?sender=news@acme.test", "tenant", &[]),
        ("beta", by_id.as_str(), "tenant", &[]),
        ("operator", "/history?recipient=ann@one.test", "tenant", &["acme", "beta"]),
        ("operator", "/history?tenant=beta", "tenant", &["beta"]),
        ("acme", "/statistics?by=provider", "name", &["one.test", "two.test"]),
        ("acme", "/statistics?by=bounce_category", "name", &["bad-mailbox"]),
        ("beta", "/statistics?by=provider", "name", &["one.test"]),
        ("beta", "/statistics?by=bounce_category", "name", &[]),
        ("beta", "/statistics?by=job", "tenant", &["beta"]),
        ("acme", "/report?by=provider", "name", &["one.test", "two.test"]),
        ("beta", "/report?by=provider", "name", &["one.test"]),
        ("beta", "/report?by=tenant", "name", &["beta"]),
        ("operator", "/statistics?by=job", "tenant", &["acme", "beta"]),
    ] {
        assert_eq!(site.column(key, path, field).await?, set(expected), "{key} {path}");
    }
    check_reports(&site).await?;
    site.add_key("sender", "--tenant acme --scope send,suppress").await?;
    for (key, path) in
        [("beta", "/history?tenant=acme"), ("beta", "/queues"), ("sender", delivered.as_str())]
    {
        assert_eq!(site.get(key, path).await?.0, 403, "{key} {path}");
    }

    // A new tenant with the name of a deleted one inherits nothing.
    site.node.mtactl(&words("tenant delete beta --with-credentials")).await?;
    site.add_tenant("beta").await?;
    for path in ["/history", "/statistics?by=job", "/report?by=job"] {
        assert_eq!(site.column("beta", path, "tenant").await?, set(&[]), "{path}");
    }
    site.send("beta", "ann@one.test").await?;
    site.wait("beta", "/statistics", counts(1, 0, 0)).await?;
    site.wait("acme", "/statistics", counts(3, 1, 1)).await?;
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_tenants_jobs_with_one_id_are_listed_paused_and_deleted_separately() -> Result<()> {
    let site = Site::start().await?;
    let misspelt = site.node.mtactl(&words("pause job welcome --tenant acem")).await;
    ensure!(misspelt.is_err(), "{misspelt:?}");
    site.node.mtactl(&words("pause job Welcom* --tenant acme --reason links")).await?;
    site.send("acme", "held@one.test").await?;
    site.send("beta", "free@one.test").await?;
    site.send("beta", "full@one.test").await?;
    let is_listed = async |expected: &[&str]| {
        eventually("the jobs", async || (site.jobs().await.ok()? == expected).then_some(())).await
    };
    is_listed(&["acme 1 true", "beta 1 false"]).await?;
    assert_eq!(site.sink.wait_for(1).await.len(), 1);
    let merged = site.node.json(&words("show jobs")).await?;
    ensure!(merged["total"] == 1 && merged["job"][0]["rcp"] == 2, "{merged}");
    assert_eq!(site.column("operator", "/jobs?tenant=beta", "tenant").await?, set(&["beta"]));

    site.post_form("jobs", &["csrf"], "pause-job", "name=welcome&tenant=beta").await?;
    assert_eq!(site.jobs().await?, ["acme 1 true", "beta 1 true"]);
    let narrow = site.node.mtactl(&words("resume job welcome --tenant acme")).await.err();
    let narrow = narrow.context("the wider pause was ignored")?.to_string();
    ensure!(narrow.contains("mtactl resume job --tenant acme 'Welcom*'"), "{narrow}");
    let page = "delete-job?tenant=beta&name=welcome";
    site.post_form(page, &["csrf", "counted", "tenant", "job"], "delete", "dsn=no").await?;
    is_listed(&["acme 1 true"]).await?;

    site.node.mtactl(&words("resume job welcom* --tenant acme")).await?;
    site.sink.wait_for(2).await;
    let pauses = site.column("operator", "/pauses", "tenant").await?;
    assert_eq!(pauses, set(&["beta"]));
    site.node.mtactl(&words("pause job welcome --tenant beta --for 1s")).await?;
    site.wait("operator", "/pauses", |page| page["total"] == 0).await?;
    site.node.stop().await
}

/// An error about an unknown field lists the known ones.
#[tokio::test(flavor = "multi_thread")]
async fn the_description_of_transmissions_has_the_fields_that_the_listener_accepts() -> Result<()> {
    let site = Site::start().await?;
    let description = site.get("acme", "/openapi.json").await?.1;
    ensure!(description["paths"]["/api/v1/transmissions"]["post"].is_object());
    let unknown = json!({"bcc": 1});
    for (schema, request) in [
        ("Transmission", json!(unknown)),
        ("TransmissionOptions", json!({"options": unknown})),
        ("TransmissionContent", json!({"content": unknown})),
        ("TransmissionFile", json!({"content": {"attachments": [unknown]}})),
        ("TransmissionRecipient", json!({"recipients": [unknown]})),
        ("TransmissionMailbox", json!({"recipients": [{"address": unknown}]})),
    ] {
        let answer = site.transmit("acme", &request).await?;
        let error = text(&answer["errors"][0]["description"]);
        let accepted: Vec<_> = error.split('`').skip(3).step_by(2).collect();
        let described = description["components"]["schemas"][schema]["properties"].as_object();
        let described: BTreeSet<_> = described.context(schema)?.keys().cloned().collect();
        assert_eq!(described, set(&accepted), "{error}");
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_and_statistics_cover_the_cluster_and_outlast_the_collector() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = format!(
        "queue-partitions 3\n<source 127.0.0.0/8>\n always-allow-relaying yes\n \
         process-x-job yes\n default-tenant acme\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    cluster.mtactl(0, &words("tenant create acme")).await?;
    let key = cluster.json(0, &words("apikey create k --tenant acme --scope read")).await?;
    let header = format!("Authorization: Bearer {}", text(&key["token"]));
    let paused = async || {
        let reply = cluster.json(1, &words("pause job welcome --tenant acme")).await.ok()?;
        items(&reply["unconfirmed"]).is_empty().then_some(())
    };
    eventually("the pause on all nodes", paused).await?;
    for (number, listener) in cluster.listeners().into_iter().enumerate() {
        submit(listener, &[&format!("ann@{number}.test")], "X-Job: welcome\n\nhello\n").await?;
    }
    eventually("the whole job", async || {
        let shown = cluster.json(2, &words("show jobs --tenant acme")).await.ok()?;
        (shown["job"][0]["rcp"] == 3).then_some(())
    })
    .await?;
    ensure!(sink.messages().is_empty(), "paused mail was sent");
    cluster.mtactl(0, &words("resume job welcome")).await?;

    let collector = cluster.wait_leader("accounting").await?;
    let (reader, port) = ((collector + 1) % 3, free_port()?);
    let path = cluster.member(reader).directory.join("config");
    let web = format!("http-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n");
    std::fs::write(&path, web + &std::fs::read_to_string(&path)?)?;
    cluster.mtactl(reader, &["reload", "--local"]).await?;
    let url = format!("http://127.0.0.1:{port}/api/v1/statistics?by=job");
    let is_counted = async || {
        let page: Value = serde_json::from_str(&curl(&url, &["-H", &header]).await.ok()?.1).ok()?;
        let job = &page["items"][0];
        (job["name"] == "welcome" && job["counts"]["delivered"] == 3).then_some(())
    };
    eventually("the statistics", async || is_counted().await).await?;
    cluster.kill(collector).await?;
    eventually("the statistics of a replica", async || is_counted().await).await
}
