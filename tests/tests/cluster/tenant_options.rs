//! Tests of the options of tenants and users, through `mtactl`, REST, the console and backups.

use anyhow::{Context, Result, ensure};
use convoy_tests::node::Node;
use convoy_tests::programs::{free_port, run};
use serde_json::{Value, json};
use tempfile::TempDir;

struct Site {
    node: Node,
    url: String,
    directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let (directory, port) = (TempDir::new()?, free_port()?);
        let config = format!(
            "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n"
        );
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { node, url: format!("http://127.0.0.1:{port}"), directory })
    }

    async fn mtactl(&self, line: &str) -> Result<String> {
        self.node.mtactl(&line.split(' ').collect::<Vec<_>>()).await
    }

    async fn json(&self, line: &str) -> Result<Value> {
        self.node.json(&line.split(' ').collect::<Vec<_>>()).await
    }

    async fn key(&self, arguments: &str) -> Result<String> {
        let key = self.json(&format!("apikey create {arguments}")).await?;
        Ok(key["token"].as_str().context("no token")?.to_owned())
    }

    /// Sends `METHOD PATH`, with `body` unless that is null, and returns the status and the reply.
    async fn rest(&self, token: &str, line: &str, body: Value) -> Result<(u16, Value)> {
        let (method, path) = line.split_once(' ').context("no path")?;
        let (url, text) = (format!("{}/api/v1{path}", self.url), body.to_string());
        let header = format!("Authorization: Bearer {token}");
        let mut options = vec!["--noproxy", "*", "-sS", "-w", "\n%{http_code}", "-X", method];
        options.extend(["-H", header.as_str(), url.as_str()]);
        if !body.is_null() {
            options.extend(["--json", text.as_str()]);
        }
        let output = run("curl", &options).await?;
        let (reply, status) = output.trim_end().rsplit_once('\n').context("no status")?;
        Ok((status.parse()?, serde_json::from_str(reply)?))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn options_are_set_by_every_tool_kept_by_other_changes_and_restored() -> Result<()> {
    let site = Site::start().await?;
    ensure!(site.json("tenant create open").await?["warning"] == json!([]));
    let create = "tenant create acme --sender-domains none --vmtas none --max-suppressions 7 \
                  --bounce-domains Bounce.esp.example";
    ensure!(site.json(create).await?["warning"] == json!([]));
    let again = site.mtactl(create).await.err().context("the tenant was created twice")?;
    ensure!(again.to_string().contains("already exists"), "{again}");
    let update =
        "tenant update acme --protect-learned-entries yes --return-path-domain rp.esp.example";
    ensure!(site.json(update).await?["changed"] == true);
    ensure!(site.json(update).await?["changed"] == false);
    site.mtactl("user create ann --tenant acme --transactional yes").await?;
    site.mtactl("user update ann --generate-password").await?;

    let admin = site.key("admin --scope admin").await?;
    let settings = json!({"sender_domains": ["*.acme.example"], "vmtas": ["none"]});
    let (status, acme) =
        site.rest(&admin, "PUT /tenants/acme", json!({"settings": settings})).await?;
    let options = json!({
        "bounce_domains": ["bounce.esp.example"],
        "protect_learned_entries": true,
        "max_suppressions": 7,
        "dsn_for_suppressed": null,
        "return_path_domain": "rp.esp.example",
    });
    ensure!(status == 200 && acme["options"] == options && acme["warnings"].is_null(), "{acme}");
    let settings = json!({"sender_domains": ["news.acme.example"], "vmtas": ["none"]});
    let new = json!({"name": "beta", "settings": settings, "options": options});
    let (status, beta) = site.rest(&admin, "POST /tenants", new).await?;
    ensure!(status == 201 && beta["options"] == options, "{beta}");
    let warning = beta["warnings"][0].as_str().unwrap_or_default();
    ensure!(warning.contains("*.acme.example of tenant acme"), "{beta}");
    let (_, page) = site.rest(&admin, "GET /tenants", Value::Null).await?;
    ensure!(page["items"][1]["options"] == options, "{page}");
    let url = format!("{}/console/tenants", site.url);
    let console = run("curl", &["--noproxy", "*", "-sS", url.as_str()]).await?;
    ensure!(console.contains("bounce.esp.example"), "{console}");

    let file = site.directory.path().join("backup").display().to_string();
    ensure!(site.node.json(&["backup", &file]).await?["saved"]["options"] == 3);
    site.mtactl("tenant delete acme --with-credentials").await?;
    ensure!(site.json("tenant create acme").await?["tenant"]["maxSuppressions"].is_null());
    ensure!(
        site.node.json(&["restore", &file, "--revive", "ann"]).await?["restored"]["options"] == 2
    );
    ensure!(site.json("tenant list").await?["tenant"][0]["maxSuppressions"] == 7);
    ensure!(site.json("user show ann").await?["transactional"] == true);
    let (_, ann) = site.rest(&admin, "PATCH /users/ann", json!({"options": {}})).await?;
    ensure!(ann["options"] == json!({"transactional": null}), "{ann}");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_key_keeps_to_its_quota_and_leaves_learned_entries() -> Result<()> {
    let site = Site::start().await?;
    site.mtactl("tenant create acme --protect-learned-entries yes --max-suppressions 2").await?;
    site.mtactl("tenant create beta").await?;
    let acme = site.key("acme --tenant acme --scope suppress,read,webhooks").await?;
    let beta = site.key("beta --tenant beta --scope suppress").await?;
    ensure!(
        site.json("apikey show acme").await?["scope"] == json!(["suppress", "read", "webhooks"])
    );
    let entry = |name: &str| json!({"entries": [{"address": format!("{name}@x.example")}]});
    for (tenant, token, expected) in [("acme", &acme, [409, 403]), ("beta", &beta, [200, 200])] {
        let add = format!("suppress add ann@x.example --source unsubscribe --tenant {tenant}");
        site.mtactl(&add).await?;
        for (path, name) in [("", "ann"), ("/import", "bob")] {
            let line = format!("POST /suppressions{path}");
            ensure!(site.rest(token, &line, entry(name)).await?.0 == 200);
        }
        let third = site.rest(token, "POST /suppressions", entry("eve")).await?;
        let removal = site.rest(token, "DELETE /suppressions/ann@x.example", Value::Null).await?;
        ensure!([third.0, removal.0] == expected, "{tenant}: {third:?} {removal:?}");
        let (_, own) = site.rest(token, "DELETE /suppressions/bob@x.example", Value::Null).await?;
        ensure!(own["removed"] == 1, "{own}");
    }
    ensure!(site.rest(&acme, "POST /suppressions", entry("eve")).await?.0 == 200);
    site.mtactl("suppress add third@x.example --tenant acme").await?;
    site.mtactl("suppress remove ann@x.example --tenant acme").await?;
    ensure!(site.json("suppress check ann@x.example --tenant acme").await?["suppressed"] == false);
    site.node.stop().await
}
