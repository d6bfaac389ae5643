//! Tests that a tenant's key harms no others, whichever call it repeats. The calls and their
//! requests are generated from the node's OpenAPI description, so a new route is covered too.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use convoy_tests::dns::Zone;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The optional fields that a generated request has.
const CHOSEN: [&str; 6] = ["address", "algorithm", "domain", "job_id", "selector", "tenant"];
/// The changes that a suspended tenant can make, besides those of its webhooks.
const WHILE_SUSPENDED: [&str; 5] =
    ["/mail/pause", "/mail/resume", "/mail/cancel", "/suppressions", "/suppressions/import"];

const CALLS: &str = include_str!("../../../node/crates/admin/src/calls.rs");
/// Has the tested table of each route's scopes and call.
const ROUTES: &str = include_str!("../../../node/crates/rest/src/tests/routes.rs");
/// The calls with a cost that this table lacks. `/jobs` makes the first for a tenant, and
/// `sparkpost_app.py` floods the second. The last two only complete a found message.
const INDIRECT: [&str; 4] =
    ["Jobs.list", "Suppressions.import", "Lookups.delays", "Deferrals.read_replies"];

/// `METHOD PATH`, and a body or null. A string is the text of the body.
type Request = (String, Value);

#[derive(Clone)]
struct Key {
    port: u16,
    token: String,
}

impl Key {
    async fn send(&self, (line, body): &Request) -> Result<(u16, Value)> {
        let body = match body {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            _ => body.to_string(),
        };
        let text = format!(
            "{} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {}\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            line.replacen(' ', " /api/v1", 1),
            self.token,
            body.len()
        );
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.write_all(text.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        Ok((status, serde_json::from_str(body).unwrap_or_default()))
    }

    async fn succeed(&self, line: &str, body: Value) -> Result<Value> {
        let (status, reply) = self.send(&(line.to_owned(), body)).await?;
        ensure!(status < 300, "{line}: {reply}");
        Ok(reply)
    }

    /// Sends `requests` from each of four clients, and returns all statuses.
    async fn flood(&self, requests: Vec<Request>) -> Result<Vec<u16>> {
        let mut clients = JoinSet::new();
        for _ in 0..4 {
            let (key, requests) = (self.clone(), requests.clone());
            clients.spawn(async move {
                let mut statuses = Vec::new();
                for request in &requests {
                    statuses.push(key.send(request).await?.0);
                }
                anyhow::Ok(statuses)
            });
        }
        Ok(clients.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }
}

/// An operation that a tenant's key can have the scope for.
struct Operation<'a> {
    method: String,
    path: &'a str,
    scope: &'a str,
    declared: &'a Value,
}

/// What the fields of a generated request name.
#[derive(Clone, Copy)]
struct Names<'a> {
    tenant: &'a str,
    /// The tenant whose domain and addresses they name. `None` for invalid values.
    owner: Option<&'a str>,
}

const fn own(tenant: &str) -> Names<'_> {
    Names { tenant, owner: Some(tenant) }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

struct Site {
    admin: Key,
    description: Value,
    endpoint: Arc<Endpoint>,
    node: Node,
    _directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let (directory, endpoint) = (TempDir::new()?, Endpoint::start(200).await?);
        let (port, names) = (free_port()?, Zone::default().serve().await?);
        let sealing = directory.path().join("sealing.key");
        std::fs::write(&sealing, format!("{:064x}\n", 1))?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nsealing-key-file {}\n\
             http-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n\
             webhook-allow-network 127.0.0.1/32\ntenant-domain-verification yes\n",
            sealing.display()
        );
        let node = Node::start(directory.path(), &config).await?;
        let key = node.json(&["apikey", "create", "admin", "--scope", "admin"]).await?;
        let admin = Key { port, token: key["token"].as_str().context("no token")?.to_owned() };
        let description = admin.succeed("GET /openapi.json", Value::Null).await?;
        Ok(Self { admin, description, endpoint, node, _directory: directory })
    }

    /// Creates a tenant, and a key of the same name with all scopes.
    async fn take_on(&self, name: &str) -> Result<Key> {
        let settings = json!({"sender_domains": [format!("{name}.example")]});
        self.admin.succeed("POST /tenants", json!({"name": name, "settings": settings})).await?;
        let scopes: BTreeSet<_> = self.operations().iter().map(|it| it.scope).collect();
        let key = json!({"name": name, "tenant": name, "scopes": scopes});
        let key = self.admin.succeed("POST /api-keys", key).await?;
        let token = key["token"].as_str().context("no token")?.to_owned();
        Ok(Key { port: self.admin.port, token })
    }

    /// In an order in which an object is created, used and deleted.
    fn operations(&self) -> Vec<Operation<'_>> {
        let mut found = Vec::new();
        for (path, item) in members(&self.description["paths"]) {
            for (method, declared) in members(item) {
                let text = declared["description"].as_str().unwrap_or_default();
                let Some((_, scopes)) = text.split_once("Needs the scope `") else { continue };
                let scope = scopes.split('`').next().unwrap_or_default();
                if !["send", "monitor", "operator", "admin"].contains(&scope) {
                    let (method, path) = (method.to_uppercase(), &path["/api/v1".len()..]);
                    found.push(Operation { method, path, scope, declared });
                }
            }
        }
        found.sort_by_key(|it| (it.method == "DELETE", it.path.contains('{')));
        found
    }

    fn text(&self, field: &str, names: Names<'_>) -> String {
        match (field, names.owner) {
            ("tenant", _) => names.tenant.to_owned(),
            ("algorithm", _) => "ed25519".to_owned(),
            (_, None) => "-".repeat(300),
            ("domain", Some(owner)) => format!("{owner}.example"),
            ("address" | "addresses", Some(owner)) => format!("ann@{owner}.example"),
            ("url", _) => self.endpoint.url(),
            (_, Some(owner)) => owner.to_owned(),
        }
    }

    fn value(&self, field: &str, schema: &Value, names: Names<'_>) -> Value {
        let target = schema["$ref"].as_str().and_then(|it| self.description.pointer(&it[1..]));
        let schema = target.unwrap_or(schema);
        match schema["type"].as_str() {
            Some("array") => json!([self.value(field, &schema["items"], names)]),
            Some("object") => members(&schema["properties"])
                .filter(|(name, _)| {
                    let name = name.as_str();
                    CHOSEN.contains(&name) || items(&schema["required"]).any(|it| it == name)
                })
                .map(|(name, inner)| (name.clone(), self.value(name, inner, names)))
                .collect(),
            _ => self.text(field, names).into(),
        }
    }

    fn request(&self, operation: &Operation<'_>, names: Names<'_>) -> Request {
        let (mut path, mut query) = (operation.path.to_owned(), Vec::new());
        for parameter in items(&operation.declared["parameters"]) {
            let name = parameter["name"].as_str().unwrap_or_default();
            if parameter["in"] == "path" {
                path = path.replace(&format!("{{{name}}}"), &self.text(name, names));
            } else if parameter["required"] == true || CHOSEN.contains(&name) {
                query.push(format!("{name}={}", self.text(name, names)));
            }
        }
        let schema = operation.declared.pointer("/requestBody/content/application~1json/schema");
        let body = schema.map_or(Value::Null, |schema| self.value("", schema, names));
        (format!("{} {path}?{}", operation.method, query.join("&")), body)
    }

    /// The entries of the key `name` in the general or the second log. They must fit on one page.
    async fn actions(&self, name: &str, is_second: bool) -> Result<Vec<Value>> {
        let line =
            format!("GET /actions?page_size=1000&suppressions={is_second}&author=API+key+{name}");
        let page = self.admin.succeed(&line, Value::Null).await?;
        ensure!(page["more"] == false, "{name} has over 1,000 entries");
        Ok(items(&page["items"]).cloned().collect())
    }

    /// What the operator and the tenant `quiet` have recorded.
    async fn actions_of_others(&self) -> Result<Vec<Value>> {
        let mut all = self.actions("admin", false).await?;
        all.extend(self.actions("admin", true).await?);
        all.extend(self.actions("quiet", true).await?);
        Ok(all)
    }
}

#[test]
fn every_call_with_a_cost_has_a_route_that_the_flood_finds() -> Result<()> {
    let route = Regex::new(r"(?m)^(?:suppress|\w+\+\w+) \| (\S+)")?;
    let routed: BTreeSet<_> = route.captures_iter(ROUTES).map(|it| it[1].to_owned()).collect();
    let declaration = Regex::new(r#"(?m)^ +(?:(\w+)\("convoy\.|\w+\[.+\]:\s+(\w+)\()"#)?;
    let (mut service, mut declared) = ("", BTreeSet::<String>::new());
    for row in declaration.captures_iter(CALLS) {
        service = row.get(1).map_or(service, |name| name.as_str());
        declared.extend(row.get(2).map(|method| format!("{service}.{}", method.as_str())));
    }
    let others: BTreeSet<_> = declared.difference(&routed).map(String::as_str).collect();
    assert_eq!(others, BTreeSet::from(INDIRECT));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_any_call_leaves_a_bystander_and_the_operator_alone() -> Result<()> {
    let site = Site::start().await?;
    let (loud, quiet) = (site.take_on("loud").await?, site.take_on("quiet").await?);
    let (alone, stopped) = (site.take_on("alone").await?, site.take_on("stopped").await?);
    site.take_on("managed").await?;
    site.admin.succeed("POST /tenants/stopped/suspend", Value::Null).await?;
    let (operations, mut refused) = (site.operations(), Vec::new());
    for operation in &operations {
        let request = |names| site.request(operation, names);
        let name = format!("{} {}", operation.method, operation.path);
        let (expected, reply) = alone.send(&request(own("alone"))).await?;
        ensure!(expected < 500 && !reply.to_string().contains("not open to"), "{name}: {reply}");

        let naming = |owner| Names { tenant: "loud", owner };
        let mixed = [own("loud"), own("quiet"), naming(Some("quiet")), naming(None), own("loud")];
        let (of_quiet, of_admin) = (request(own("quiet")), request(own("managed")));
        let before = site.actions_of_others().await?;
        let (flood, bystander, operator) = tokio::try_join!(
            loud.flood(mixed.map(request).into()),
            quiet.send(&of_quiet),
            site.admin.send(&of_admin)
        )?;
        ensure!(!flood.contains(&500), "{name}: {flood:?}");
        ensure!(bystander.0 == expected, "{name}: {bystander:?} instead of {expected}");
        let after = site.actions_of_others().await?;
        assert_eq!(before.iter().find(|entry| !after.contains(entry)), None, "{name}");
        ensure!(site.actions("loud", false).await?.is_empty(), "{name} is in the general log");
        if expected >= 300 {
            refused.push(format!("{name}: {reply}"));
            continue;
        }
        ensure!(flood.contains(&expected), "{name}: {flood:?}");
        ensure!(operator.0 == expected, "{name}: {operator:?} instead of {expected}");

        let (status, reply) = stopped.send(&request(own("stopped"))).await?;
        let may = operation.method == "GET"
            || operation.scope == "webhooks"
            || WHILE_SUSPENDED.contains(&operation.path);
        // This tenant has been unable to create the objects that paths name.
        ensure!([if may { expected } else { 403 }, 404].contains(&status), "{name}: {reply}");
    }
    ensure!(5 * refused.len() < operations.len(), "too few valid requests: {refused:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_bodies_meet_the_gate_first_and_take_little_memory() -> Result<()> {
    let site = Site::start().await?;
    let (loud, quiet) = (site.take_on("loud").await?, site.take_on("quiet").await?);
    let stopped = site.take_on("stopped").await?;
    site.admin.succeed("POST /tenants/stopped/suspend", Value::Null).await?;
    let (before, items) = (site.node.peak_bytes()?, r#""a","#.repeat(1_000_000));
    for operation in site.operations() {
        let (line, Value::Object(body)) = site.request(&operation, own("loud")) else { continue };
        let list = if operation.scope == "webhooks" { "events" } else { "addresses" };
        let largest = Value::from(format!(r#"{{"{list}": [{items}"a"]}}"#));
        let (largest, small) = ((line.clone(), largest), (line.clone(), body.into()));
        let (flood, _) = tokio::try_join!(
            loud.flood(vec![largest.clone()]),
            quiet.succeed("POST /suppressions", json!({"entries": [{"address": "a@b.example"}]}))
        )?;
        assert_eq!(flood, [400; 4], "{line}");
        let may = operation.scope == "webhooks" || WHILE_SUSPENDED.contains(&operation.path);
        let (status, reply) = stopped.send(&largest).await?;
        assert_eq!(status, if may { 400 } else { 403 }, "{line}: {reply}");
        ensure!(!may || reply.to_string().contains("at most 10000 items"), "{line}: {reply}");
        if operation.path == "/mail/cancel" {
            loud.flood(vec![small; 14]).await?;
            assert_eq!(loud.send(&largest).await?.0, 503);
        }
    }
    let grown = site.node.peak_bytes()? - before;
    ensure!(grown < 128 << 20, "the node has grown by {grown} bytes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_uses_up_only_its_own_quota_and_its_own_entries_of_the_log() -> Result<()> {
    let site = Site::start().await?;
    let (loud, quiet) = (site.take_on("loud").await?, site.take_on("quiet").await?);
    let statuses = loud.flood(vec![("GET /mail?job_id=a".to_owned(), Value::Null); 20]).await?;
    let count = |status: u16| statuses.iter().filter(|it| **it == status).count();
    assert_eq!([200, 503].map(count), [60, 20]);
    loud.succeed("POST /mail/cancel", json!({"job_id": "a"})).await?;

    let entries = json!({"entries": [{"address": "ann@mail.example"}]});
    for key in [&quiet, &site.admin] {
        key.succeed("GET /mail?job_id=a&tenant=quiet", Value::Null).await?;
        key.succeed("POST /suppressions", entries.clone()).await?;
    }
    let before = site.actions_of_others().await?;
    let statuses = loud.flood(vec![("POST /suppressions/import".to_owned(), entries); 255]).await?;
    ensure!(statuses.iter().all(|status| *status == 200), "an import was throttled");
    eventually("the tenant's last 1,000 entries", async || {
        (site.actions("loud", true).await.ok()?.len() == 1000).then_some(())
    })
    .await?;
    assert_eq!(site.actions_of_others().await?, before);

    site.admin.succeed("POST /tenants/loud/suspend", Value::Null).await?;
    loud.succeed("POST /mail/cancel", json!({"job_id": "a"})).await?;
    eventually("an entry of the suspension beside the earlier 1,000", async || {
        let line = "GET /actions?page_size=1000&suppressions=true&author=API+key+loud";
        (site.admin.succeed(line, Value::Null).await.ok()?["more"] == true).then_some(())
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_tenant_cannot_make_a_suppression_expire() -> Result<()> {
    let site = Site::start().await?;
    let key = site.take_on("stopped").await?;
    site.admin.succeed("POST /tenants/stopped/suspend", Value::Null).await?;
    let mut entry = json!({"address": "ann@mail.example"});
    key.succeed("POST /suppressions", json!({"entries": [entry]})).await?;
    let before = key.succeed("GET /suppressions", Value::Null).await?;
    entry["expires_at"] = "2999-01-01T00:00:00Z".into();
    key.succeed("POST /suppressions", json!({"entries": [entry]})).await?;
    assert_eq!(key.succeed("GET /suppressions", Value::Null).await?, before);
    Ok(())
}
