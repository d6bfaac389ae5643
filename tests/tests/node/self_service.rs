//! Tests of a tenant's sender domains, its lists of mail, and SparkPost's management routes.

use std::net::SocketAddr;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_proto::objects::{AddSuppressionsRequest, Suppression};
use convoy_tests::certificates::TestCa;
use convoy_tests::dns::{Entry, Zone};
use convoy_tests::dnssec::{self, SignedZones, Signing};
use convoy_tests::node::{Node, eventually};
use convoy_tests::objects::Objects;
use convoy_tests::programs::{free_port, run};
use serde_json::{Value, json};
use tempfile::TempDir;

const SCOPES: &str = "send,read,control,suppress,dkim";

struct Site {
    node: Node,
    zone: Zone,
    rest_url: String,
    _directory: TempDir,
}

impl Site {
    async fn start(lines: &str) -> Result<Self> {
        let zone = Zone::default();
        Self::with_name_server(zone.serve().await?, zone, lines).await
    }

    async fn with_name_server(names: SocketAddr, zone: Zone, lines: &str) -> Result<Self> {
        let (directory, port, ca) = (TempDir::new()?, free_port()?, TestCa::new("test")?);
        let pem =
            ca.issue(&["mta.example", "127.0.0.1"])?.write(&directory.path().join("api.pem"))?;
        std::fs::write(directory.path().join("ca.pem"), ca.pem())?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nhttp-mgmt-port {port}\n\
             http-access 127.0.0.1 monitor\n<transmissions-api-listener 127.0.0.1:0>\n\
             tls-certificate {}\n</transmissions-api-listener>\n{lines}",
            pem.display()
        );
        let node = Node::start(directory.path(), &config).await?;
        let rest_url = format!("http://127.0.0.1:{port}/api/v1");
        Ok(Self { node, zone, rest_url, _directory: directory })
    }

    async fn key(&self, arguments: &[&str]) -> Result<String> {
        let key = self.node.json(&[&["apikey", "create"][..], arguments].concat()).await?;
        Ok(key["token"].as_str().context("no token")?.to_owned())
    }

    /// Creates a tenant, and returns the token of its key.
    async fn tenant(&self, name: &str, domains: &str) -> Result<String> {
        self.node.mtactl(&["tenant", "create", name, "--sender-domains", domains]).await?;
        self.key(&[name, "--tenant", name, "--scope", SCOPES]).await
    }

    async fn claim(&self, key: &str, domain: &str) -> Result<Value> {
        let (url, body) =
            (format!("{}/sender-domains", self.rest_url), json!({"domain": domain}).to_string());
        let options = ["--noproxy", "*", "-s", "--oauth2-bearer", key, "--json", &body, &url];
        Ok(serde_json::from_str(&run("curl", &options).await?)?)
    }

    /// Sends `METHOD PATH [SUBACCOUNT]` to the transmissions listener.
    async fn sparkpost(&self, key: &str, line: &str, body: &str) -> Result<(u16, Value)> {
        let (words, directory) = (Vec::from_iter(line.split(' ')), &self.node.directory);
        std::fs::write(directory.join("body"), body)?;
        let listener = self.node.api.first().context("no listener")?;
        let options = format!(
            "--noproxy * -s --oauth2-bearer {key} --cacert {0}/ca.pem --json @{0}/body -X {1} \
             -H X-MSYS-SUBACCOUNT:{3} -H Expect: -w %{{http_code}} https://{listener}/api/v1{2}",
            directory.display(),
            words[0],
            words[1],
            words.get(2).unwrap_or(&"")
        );
        let text = run("curl", &Vec::from_iter(options.split(' '))).await?;
        let (body, status) = text.split_at(text.len() - 3);
        Ok((status.parse()?, serde_json::from_str(body).unwrap_or_default()))
    }

    async fn put(&self, key: &str, entries: impl IntoIterator<Item = Value>) -> Result<u16> {
        let body = json!({"recipients": Vec::from_iter(entries)}).to_string();
        Ok(self.sparkpost(key, "PUT /suppression-list", &body).await?.0)
    }

    /// Each entry as its address and its type.
    async fn listed(&self, key: &str) -> Result<Vec<String>> {
        let (_, page) = self.sparkpost(key, "GET /suppression-list", "").await?;
        let entries = page["results"].as_array().context("no results")?.iter();
        Ok(entries
            .map(|it| format!("{} {}", it["recipient"], it["type"]).replace('"', ""))
            .collect())
    }

    /// Publishes the record of one response under the name of another.
    fn publish(&self, name_of: &Value, record_of: &Value) {
        let text = |value: &Value| -> &'static str {
            value.as_str().unwrap_or_default().to_owned().leak()
        };
        self.zone.publish(text(&name_of["dns_name"]), Entry::Text(text(&record_of["dns_record"])));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_adds_only_a_free_domain_that_has_its_own_record() -> Result<()> {
    let lines = "tenant-domain-verification yes\noperator-dkim-domain esp.example\n\
                 <rewrite-list all>\n mail-from *@* *@Path.example\n</rewrite-list>\n\
                 <source 127.0.0.1>\n rewrite-list all\n</source>\n";
    let site = Site::start(lines).await?;
    let acme = site.tenant("acme", "none").await?;
    let beta = site.tenant("beta", "beta.example,*.wide.example").await?;
    let open = site.tenant("open", "*").await?;
    site.node.mtactl(&["tenant", "update", "beta", "--return-path-domain", "back.example"]).await?;

    let asked = site.claim(&acme, "ACME.example.").await?;
    assert_eq!(asked["verified"], false, "{asked}");
    for (key, domain) in [(&beta, "acme.example"), (&acme, "news.acme.example")] {
        site.publish(&site.claim(key, domain).await?, &asked);
        assert_eq!(site.claim(key, domain).await?["verified"], false, "{domain}");
    }
    for changed in [true, false] {
        let reply = site.claim(&acme, "acme.example").await?;
        assert_eq!([&reply["verified"], &reply["changed"]], [&json!(true), &json!(changed)]);
    }
    let taken = ["beta.example", "a.wide.example", "back.example", "esp.example", "a.esp.example"];
    for domain in taken.into_iter().chain(["path.example"]) {
        let asked = site.claim(&acme, domain).await?;
        site.publish(&asked, &asked);
        assert_eq!(site.claim(&acme, domain).await?["error"]["code"], "permission_denied");
    }
    for bad in ["*.acme.example", "example", "127.0.0.1", "127.0x1", "[127.0.0.1]", "::1"] {
        assert_eq!(site.claim(&acme, bad).await?["error"]["code"], "invalid_request", "{bad}");
    }
    assert_eq!(site.claim(&open, "open.example").await?["error"]["code"], "wrong_state");
    let shown = site.node.mtactl(&["tenant", "show", "acme"]).await?;
    ensure!(shown.contains("acme.example") && shown.matches(".example").count() == 1, "{shown}");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_does_not_validate_proves_no_domain() -> Result<()> {
    let directory = TempDir::new()?;
    let zones =
        [("signed", Signing::Valid), ("plain", Signing::None), ("forged", Signing::WrongKey)];
    let zones = zones.map(|(name, signing)| dnssec::Zone {
        name,
        signing,
        records: "_convoy-verify.d 300 IN TXT other\n".to_owned(),
    });
    let names = SignedZones::start(directory.path(), &zones).await?;
    let lines = format!(
        "tenant-domain-verification yes\ndnssec-trust-anchors {}\n",
        names.anchors.display()
    );
    let site = Site::with_name_server(names.address, Zone::default(), &lines).await?;
    let acme = site.tenant("acme", "none").await?;
    for (domain, problem) in [
        ("d.signed", "lacks this TXT record"),
        ("absent.signed", "lacks this TXT record"),
        ("d.plain", "lacks this TXT record"),
        ("d.forged", "does not validate"),
    ] {
        let reply = site.claim(&acme, domain).await?;
        ensure!(reply["dns_problem"].to_string().contains(problem), "{reply}");
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sparkposts_client_manages_only_its_own_transmissions_and_suppressions() -> Result<()> {
    let site = Site::start("").await?;
    let acme = site.tenant("acme", "acme.example").await?;
    // Without the directive, a tenant cannot add domains.
    assert_eq!(site.claim(&acme, "new.example").await?["error"]["code"], "wrong_state");
    let arguments = [
        convoy_tests::package_directory().join("sparkpost_app.py").display().to_string(),
        site.node.api.first().context("no listener")?.to_string(),
        site.node.directory.join("ca.pem").display().to_string(),
        site.rest_url.clone(),
        acme,
        site.tenant("beta", "beta.example").await?,
        site.key(&["global", "--scope", SCOPES]).await?,
        site.key(&["sender", "--tenant", "acme"]).await?,
    ];
    run("python3", &arguments.each_ref().map(String::as_str)).await?;
    eventually("the refusal in the access log", async || {
        let log =
            site.node.mtactl(&["show", "actions", "--access", "--maxitems", "0"]).await.ok()?;
        log.contains("DELETE /api/v1/transmissions/").then_some(())
    })
    .await?;
    site.node.stop().await
}

fn entry(address: &str, kind: &str) -> Value {
    json!({"recipient": address, "type": kind})
}

fn transmission(recipients: impl Iterator<Item = String>) -> String {
    let recipients = Vec::from_iter(recipients.map(|it| json!({"address": it})));
    let content = json!({"from": "news@acme.example", "subject": "News", "text": "hello"});
    json!({"recipients": recipients, "content": content}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_is_too_large_or_beyond_the_quota_stores_nothing() -> Result<()> {
    let site = Site::start("").await?;
    let key = site.tenant("acme", "acme.example").await?;
    let before = site.node.peak_bytes()?;
    for (entries, status) in [(1_390_000, 400), (2_000_000, 413)] {
        let body = format!(r#"{{"recipients": [{}{{}}]}}"#, "{},".repeat(entries));
        assert_eq!(site.sparkpost(&key, "PUT /suppression-list", &body).await?.0, status);
    }
    let objects = Objects::connect(&site.node.directory, Duration::from_secs(30)).await?;
    let request = AddSuppressionsRequest { entries: vec![Suppression::default(); 1_000_000] };
    let refusal = objects.suppressions().add(request).await.err().context("it was accepted")?;
    ensure!(refusal.message().contains("at most 10000"), "{refusal}");
    ensure!(site.node.peak_bytes()? - before < 64 << 20);
    // The second list takes more than one command of the usual size.
    for (quota, count, strong) in [("5", 10, 3), ("2500", 2600, 2600)] {
        site.node.mtactl(&["tenant", "update", "acme", "--max-suppressions", quota]).await?;
        let entries = (0..count).map(|n| {
            let kind = if n < strong { "transactional" } else { "non_transactional" };
            let (address, text) = (format!("r{n}@x.example"), "[,\"".repeat(160));
            json!({"recipient": address, "type": kind, "description": text})
        });
        assert_eq!(site.put(&key, entries).await?, 409);
        assert_eq!(site.listed(&key).await?, [""; 0]);
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_deliberate_entry_suppresses_a_domain() -> Result<()> {
    let site = Site::start("").await?;
    let key = site.tenant("acme", "acme.example").await?;
    for address in ["@x.example", " @X.example.", "<@x.example>"] {
        let flags = json!({"email": address, "transactional": false, "non_transactional": true});
        let both = json!({"email": address, "transactional": true, "non_transactional": true});
        for one in [flags, both, entry(address, "non_transactional")] {
            let others = entry("ann@x.example", "transactional");
            assert_eq!(site.put(&key, [others, one.clone()]).await?, 400, "{one}");
            let line = "PUT /suppression-list/@x.example";
            assert_eq!(site.sparkpost(&key, line, &one.to_string()).await?.0, 400, "{one}");
        }
    }
    let weakened =
        json!({"email": "ann@x.example", "transactional": false, "non_transactional": true});
    let domains = [entry("@a.example", "transactional"), entry("*@b.example", "non_transactional")];
    assert_eq!(site.put(&key, domains.into_iter().chain([weakened])).await?, 200);
    assert_eq!(
        site.listed(&key).await?,
        [
            "@a.example transactional",
            "@b.example non_transactional",
            "ann@x.example non_transactional"
        ]
    );
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_narrows_a_change_is_refused() -> Result<()> {
    let site = Site::start("").await?;
    let acme = site.tenant("acme", "acme.example").await?;
    let global = site.key(&["global", "--scope", SCOPES]).await?;
    let mail = transmission(["bob@x.example".to_owned()].into_iter());
    site.node.mtactl(&["pause", "queue", "*/*"]).await?;
    for (key, own) in [(&acme, "acme"), (&global, "0")] {
        site.put(key, [entry("ann@x.example", "transactional")]).await?;
        let (_, sent) = site.sparkpost(key, "POST /transmissions 7", &mail).await?;
        ensure!(sent["results"]["warnings"].to_string().contains("X-MSYS-SUBACCOUNT"), "{sent}");
        let id = sent["results"]["id"].as_str().context("no id")?;
        for (line, body) in [
            ("DELETE /suppression-list/ann@x.example?list_id=news", ""),
            ("DELETE /suppression-list/ann@x.example?type=non_transactional", ""),
            ("DELETE /suppression-list/ann@x.example 7", ""),
            ("GET /suppression-list 7", ""),
            ("PUT /suppression-list/b@x.example 7", r#"{"type":"transactional"}"#),
            ("PUT /suppression-list/b@x.example", r#"{"type":"transactional","list_id":"news"}"#),
            ("PUT /suppression-list/b@x.example", r#"{"type":"transactional","subaccount_id":7}"#),
            ("PUT /suppression-list", r#"{"recipients":[],"list_id":"news"}"#),
            (&format!("DELETE /transmissions/{id}?campaign_id=a"), ""),
        ] {
            assert_eq!(site.sparkpost(key, line, body).await?.0, 400, "{line} {body}");
        }
        assert_eq!(site.listed(key).await?, ["ann@x.example transactional"]);
        let whole = r#"{"type":"transactional","list_id":null,"subaccount_id":0}"#;
        for (line, body, status) in [
            (format!("PUT /suppression-list/b@x.example {own}"), whole, 200),
            (format!("DELETE /suppression-list/ann@x.example?list_id=&_=1 {own}"), "", 204),
            (format!("DELETE /transmissions/{id} 7"), "", 204),
        ] {
            assert_eq!(site.sparkpost(key, &line, body).await?.0, status, "{line}");
        }
    }
    assert_eq!(site.sparkpost(&global, "POST /transmissions acme", &mail).await?.0, 400);
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transmission_is_cancelled_if_any_recipient_was_deleted() -> Result<()> {
    let site = Site::start("<domain *>\n type discard\n</domain>\n").await?;
    let key = site.tenant("acme", "acme.example").await?;
    site.node.mtactl(&["pause", "queue", "slow.example/*"]).await?;
    let mut expected = Vec::new();
    for (delivered, held, state) in [(2, 0, "Success"), (1, 2, "Canceled"), (120, 1, "Canceled")] {
        let domain = |n| if n < delivered { "x" } else { "slow" };
        let mail =
            transmission((0..delivered + held).map(|n| format!("r{n}@{}.example", domain(n))));
        let (_, sent) = site.sparkpost(&key, "POST /transmissions", &mail).await?;
        let path = format!("/transmissions/{}", sent["results"]["id"].as_str().context("no id")?);
        eventually("the deliveries", async || {
            let (_, shown) = site.sparkpost(&key, &format!("GET {path}"), "").await.ok()?;
            (shown["results"]["transmission"]["num_queued"] == held).then_some(())
        })
        .await?;
        site.sparkpost(&key, &format!("DELETE {path}"), "").await?;
        expected.push((path, state));
    }
    for (address, queued, state) in
        [("e@x.example", 0, "Success"), ("e@slow.example", 1, "Canceled")]
    {
        let mail = transmission([address.to_owned()].into_iter());
        let (_, sent) = site.sparkpost(&key, "POST /transmissions", &mail).await?;
        let path = format!("/transmissions/{}", sent["results"]["id"].as_str().context("no id")?);
        eventually("the history before the erasure", async || {
            let shown = site.node.mtactl(&["history", "--rcpt", address]).await.ok()?;
            shown.contains(if queued == 0 { "delivered" } else { "accepted" }).then_some(())
        })
        .await?;
        site.node.mtactl(&["erase", address]).await?;
        expected.push((path, state));
    }
    for (path, state) in expected.into_iter().rev() {
        eventually(state, async || {
            let (_, shown) = site.sparkpost(&key, &format!("GET {path}"), "").await.ok()?;
            (shown["results"]["transmission"]["state"] == state).then_some(())
        })
        .await?;
    }
    site.node.stop().await
}
