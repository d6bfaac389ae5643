//! Tests of a tenant's sender domains, its lists of mail, and SparkPost's management routes.

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dns::{Entry, Zone};
use convoy_tests::node::{Node, eventually};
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
        let (directory, zone, port) = (TempDir::new()?, Zone::default(), free_port()?);
        let (names, ca) = (zone.serve().await?, TestCa::new("test")?);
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
