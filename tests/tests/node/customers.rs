//! Tests that a new customer is taken on over REST, and is not harmed by a careless one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use convoy_tests::client::{Client, submit};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{Entry, Zone};
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually};
use convoy_tests::outcomes::wait_for_report;
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A cheap SHA-crypt hash of the password `bench`.
const HASH: &str = "$5$rounds=1000$bench$YWzIre2sDUffulM2b/XxCXlZCes8RKkGXRs4qnVhhE1";
const RETURN_PATH: &str = "acme@bounces.esp.example";
/// The new customer's messages during the load, and the pause after each. That is less than half
/// the rate limit of `mail.example`, and so within its fair share.
const PACED: usize = 40;
const PACE: Duration = Duration::from_millis(250);
/// How long after its last submission the new customer's mail still counts as on time.
const GRACE: Duration = Duration::from_secs(5);
/// The deferrals whose events exceed the size of the history.
const DEFERRALS: u64 = 1400;

/// A provider's node, whose configuration names no customer and has no processor.
struct Site {
    node: Node,
    sink: Sink,
    zone: Zone,
    url: String,
    admin: String,
    _directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let full = "452-4.2.2 The mailbox is out of storage space, please ask its owner to make \
                    room.\r\n";
        let throttle = "450 4.7.1 <loud@bounces.esp.example>: Sender address rejected: rate limit \
                        exceeded for this sender";
        let behaviour = Behaviour::new(Tls::NotOffered)
            .answering("<full", &(full.repeat(11) + "452 4.2.2 Sorry"))
            .answering("<throttled", throttle)
            .answering("<gone", "550 5.1.1 no such user");
        let (sink, zone, directory) =
            (Sink::start(behaviour).await?, Zone::default(), TempDir::new()?);
        let (port, names) = (free_port()?, zone.serve().await?);
        let sealing = directory.path().join("sealing.key");
        std::fs::write(&sealing, format!("{:064x}\n", 1))?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nsealing-key-file {}\n\
             http-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n\
             webhook-allow-network 127.0.0.1/32\nhistory-max-size 1M\nsuppress-hard-bounces yes\n\
             <circuit-breaker dead-addresses>\n applies-to tenant\n max-hard-bounce-rate 10%\n \
             min-recipients 100\n</circuit-breaker>\n\
             <source 0/0>\n allow-unencrypted-plain-auth yes\n</source>\n\
             <source {{auth}}>\n always-allow-relaying yes\n</source>\n\
             <domain down.example>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n\
             <domain full.example>\n retry-after 1s\n retry-recipients-after 1s\n</domain>\n\
             <domain mail.example>\n max-msg-rate 10/s\n adaptive-shaping yes\n \
             adaptive-interval 5s\n</domain>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
            sealing.display(),
            free_port()?,
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        let admin = node.json(&["apikey", "create", "admin", "--scope", "admin"]).await?;
        let (url, admin) = (format!("http://127.0.0.1:{port}/api/v1"), text(&admin["token"])?);
        Ok(Self { node, sink, zone, url, admin, _directory: directory })
    }

    /// Sends `METHOD PATH`, with `body` unless that is null, and checks the status of the reply.
    async fn rest(&self, token: &str, line: &str, body: Value, status: u16) -> Result<Value> {
        let (method, path) = line.split_once(' ').context("no path")?;
        let (url, sent) = (format!("{}{path}", self.url), body.to_string());
        let header = format!("Authorization: Bearer {token}");
        let mut options = vec!["--noproxy", "*", "-sS", "-w", "\n%{http_code}", "-X", method];
        options.extend(["-H", header.as_str(), url.as_str()]);
        if !body.is_null() {
            options.extend(["--json", sent.as_str()]);
        }
        let output = run("curl", &options).await?;
        let (reply, got) = output.trim_end().rsplit_once('\n').context("no status")?;
        ensure!(got.parse::<u16>()? == status, "{line}: {output}");
        Ok(serde_json::from_str(reply)?)
    }

    /// Creates a tenant with an SMTP user of its name, and returns the token of its API key.
    async fn take_on(&self, name: &str, options: Value) -> Result<String> {
        let settings = json!({"sender_domains": [format!("{name}.example")]});
        let tenant = json!({"name": name, "settings": settings, "options": options});
        self.rest(&self.admin, "POST /tenants", tenant, 201).await?;
        let user = json!({"name": name, "tenant": name, "password_hash": HASH});
        self.rest(&self.admin, "POST /users", user, 201).await?;
        let key = json!({"name": name, "tenant": name, "scopes": ["read", "webhooks", "dkim"]});
        text(&self.rest(&self.admin, "POST /api-keys", key, 201).await?["token"])
    }

    async fn log_in(&self, name: &str) -> Result<Client> {
        let mut client = Client::connect(self.node.listeners[0]).await?;
        client.ehlo().await?;
        let login = BASE64_STANDARD.encode(format!("\0{name}\0bench"));
        client.send(&format!("AUTH PLAIN {login}")).await?;
        client.expect(235).await?;
        Ok(client)
    }

    /// The messages that have arrived for recipients whose addresses begin with `start`.
    fn arrived(&self, start: &str) -> Vec<Received> {
        let start = format!("<{start}");
        let is_for =
            |message: &Received| message.recipients.iter().any(|it| it.starts_with(&start));
        self.sink.messages().into_iter().filter(is_for).collect()
    }

    /// Returns a report of `kind` with a message's `header`, as a remote server does.
    async fn report(&self, kind: &str, fields: &str, header: &str) -> Result<()> {
        let report = format!(
            "From: mailer-daemon@mail.example\nContent-Type: multipart/report; \
             report-type={kind}; boundary=b\n\n--b\nContent-Type: message/{kind}\n\n{fields}\n\n\
             --b\nContent-Type: text/rfc822-headers\n\n{header}\n\n--b--"
        );
        let mut client = Client::connect(self.node.listeners[0]).await?;
        client.ehlo().await?;
        let reply = client.message("", &[RETURN_PATH], &report).await?;
        ensure!(reply.code == 250, "{reply:?}");
        Ok(())
    }
}

fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().with_context(|| format!("{value} is no string"))?.to_owned())
}

/// Has `acme` create, publish and verify a key, which `loud` can neither create nor reach.
async fn set_up_dkim(site: &Site, acme: &str, loud: &str) -> Result<DkimKeys> {
    let new = json!({"domain": "acme.example", "selector": "s1", "algorithm": "ed25519"});
    site.rest(loud, "POST /dkim-keys", new.clone(), 403).await?;
    let as_acme = json!({"domain": "acme.example", "tenant": "acme"});
    site.rest(loud, "POST /dkim-keys", as_acme, 403).await?;
    let key = site.rest(acme, "POST /dkim-keys", new, 201).await?;
    ensure!(key["state"] == "pending" && key["tenant"] == "acme", "{key}");
    let (name, record) = (text(&key["dns_name"])?, text(&key["dns_record"])?);
    let mut keys = DkimKeys::new()?;
    keys.records.insert(name.clone(), record.clone());
    site.zone.publish(name.leak(), Entry::Text(record.leak()));

    let verify = "POST /dkim-keys/acme.example/s1/verify";
    for line in [verify, "GET /dkim-keys/acme.example/s1"] {
        site.rest(loud, line, Value::Null, 404).await?;
    }
    ensure!(site.rest(loud, "GET /dkim-keys", Value::Null, 200).await?["items"] == json!([]));
    let key = site.rest(acme, verify, Value::Null, 200).await?;
    ensure!(key["state"] == "active", "{key}");
    Ok(keys)
}

async fn send_as_acme(client: &mut Client, name: &str) -> Result<()> {
    let message = format!("From: news@acme.example\nMessage-ID: <{name}@acme.example>\n\nhello");
    let to = format!("{name}@mail.example");
    let reply = client.message("news@acme.example", &[to.as_str()], &message).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}

/// Sends one message to `count` addresses, which are `pattern` with a number in place of `*`.
async fn send_as_loud(client: &mut Client, pattern: &str, count: usize, rest: &str) -> Result<()> {
    let to: Vec<String> = (0..count).map(|n| pattern.replace('*', &n.to_string())).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let message = format!("From: news@loud.example\n{rest}");
    let reply = client.message("loud@bounces.esp.example", &to, &message).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}

/// Queues a backlog for a dead domain, mail that is deferred again and again, mail for which the
/// sender is throttled, and mail with a new job for each message.
async fn misbehave(client: &mut Client) -> Result<()> {
    let large = format!("\n{}", "the offer of the week, once more\n".repeat(3000));
    send_as_loud(client, "n*@down.example", 200, &large).await?;
    send_as_loud(client, "full*@full.example", 200, "\nhello").await?;
    for n in 0..60 {
        let rest = format!("X-MSYS-API: {{\"campaign_id\": \"c{n}\"}}\n\nhello");
        send_as_loud(client, &format!("throttled{n}x*@mail.example"), 3, &rest).await?;
        send_as_loud(client, &format!("news{n}@mail.example"), 1, &rest).await?;
    }
    Ok(())
}

/// Returns a forged bounce, a true one and a complaint for the messages to `ann` and `bob`.
async fn return_reports(site: &Site) -> Result<()> {
    let header = |start: &str| -> Result<String> {
        let message = String::from_utf8(site.arrived(start).pop().context("no message")?.data)?;
        Ok(message.split_once("\r\n\r\n").context("no body")?.0.to_owned())
    };
    let failure = |name: &str| {
        format!(
            "Reporting-MTA: dns; mail.example\n\nFinal-Recipient: rfc822; {name}@mail.example\n\
             Action: failed\nStatus: 5.1.1\nDiagnostic-Code: smtp; 550 5.1.1 no such user"
        )
    };
    site.report("delivery-status", &failure("bob"), "Message-ID: <bob@acme.example>").await?;
    site.report("delivery-status", &failure("ann"), &header("ann@")?).await?;
    site.report("feedback-report", "Version: 1\nFeedback-Type: abuse", &header("bob@")?).await?;
    let refused = submit(site.node.listeners[0], &["nobody@bounces.esp.example"], "\nhello").await;
    ensure!(refused.is_err(), "{refused:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_customer_keeps_its_rate_and_its_events_beside_a_careless_one() -> Result<()> {
    let (site, endpoint) = (Site::start().await?, Endpoint::start(503).await?);
    let acme = site.take_on("acme", json!({"return_path_domain": "bounces.esp.example"})).await?;
    let loud = site.take_on("loud", json!({"bounce_domains": ["bounces.esp.example"]})).await?;
    let keys = set_up_dkim(&site, &acme, &loud).await?;
    site.rest(&acme, "POST /webhooks", json!({"name": "app", "url": endpoint.url()}), 201).await?;

    let (mut of_acme, mut of_loud) = (site.log_in("acme").await?, site.log_in("loud").await?);
    for name in ["ann", "bob"] {
        send_as_acme(&mut of_acme, name).await?;
    }
    let first = eventually("the first mail", async || {
        Some(site.sink.messages()).filter(|all| all.len() == 2)
    })
    .await?;
    ensure!(first[0].mail.starts_with(&format!("<{RETURN_PATH}>")), "{}", first[0].mail);
    assert_eq!(keys.verify([first[0].data.as_slice()]).await?, [[true]]);

    misbehave(&mut of_loud).await?;
    for n in 0..PACED {
        send_as_acme(&mut of_acme, &format!("paced{n}")).await?;
        tokio::time::sleep(PACE).await;
    }
    let is_on_time = async || (10 * site.arrived("paced").len() >= 9 * PACED).then_some(());
    let on_time = tokio::time::timeout(GRACE, eventually("the paced mail", is_on_time)).await;
    ensure!(on_time.is_ok(), "{} of {PACED} were on time", site.arrived("paced").len());
    return_reports(&site).await?;

    eventually("the deferrals", async || {
        let statistics = site.rest(&loud, "GET /statistics", Value::Null, 200).await.ok()?;
        (statistics["sum"]["deferred"].as_u64()? > DEFERRALS).then_some(())
    })
    .await?;
    send_as_loud(&mut of_loud, "gone*@old.example", 100, "\nhello").await?;
    eventually("the breaker", async || {
        let tenant = site.rest(&site.admin, "GET /tenants/loud", Value::Null, 200).await.ok()?;
        (tenant["paused"] == true).then_some(())
    })
    .await?;
    send_as_acme(&mut of_acme, "last").await?;

    // The endpoint has been down all the time. A new URL ends the webhook's back-off.
    endpoint.answer(200);
    let url = json!({"url": format!("{}/again", endpoint.url())});
    site.rest(&acme, "PATCH /webhooks/app", url, 200).await?;
    let names =
        (0..PACED).map(|n| format!("paced{n}")).chain(["ann", "bob", "last"].map(String::from));
    let both = |name: String| ["injection", "delivery"].map(|kind| format!("{kind} {name}"));
    let late = ["out_of_band ann", "spam_complaint bob"].map(String::from);
    let expected: BTreeSet<String> = names.flat_map(both).chain(late).collect();
    let posted = || -> BTreeSet<String> {
        let shown = |event: &Value| format!("{} {}", event["type"], event["recipient"]);
        let events = endpoint.events(200);
        events.iter().map(|it| shown(it).replace('"', "").replace("@mail.example", "")).collect()
    };
    let waited =
        eventually("the events", async || posted().is_superset(&expected).then_some(())).await;
    assert_eq!(posted(), expected, "{waited:?}");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn returned_reports_join_their_timelines_and_a_repeated_complaint_counts_once() -> Result<()>
{
    let site = Site::start().await?;
    let acme = site.take_on("acme", json!({"return_path_domain": "bounces.esp.example"})).await?;
    let mut client = site.log_in("acme").await?;
    for name in ["ann", "bob"] {
        send_as_acme(&mut client, name).await?;
    }
    let (node, options) = (&site.node.directory, "--tenant acme --by provider");
    wait_for_report(node, options, "delivered", "2").await?;
    let mut paths = Vec::new();
    for to in ["ann@mail.example", "bob@mail.example"] {
        let found = site.node.json(&["history", "--rcpt", to]).await?;
        paths.push(format!("GET /messages/{}", text(&found["recipient"][0]["id"])?));
    }
    for _ in 0..2 {
        return_reports(&site).await?;
    }
    for (path, (kind, shown)) in paths.iter().zip([("remote_bounce", 2), ("complaint", 1)]) {
        eventually(kind, async || {
            let message = site.rest(&acme, path, Value::Null, 200).await.ok()?;
            let events = message["timelines"][0]["events"].as_array()?;
            (events.iter().filter(|event| event["kind"] == kind).count() == shown).then_some(())
        })
        .await?;
    }
    wait_for_report(node, options, "delivered complaints", "2 1").await?;
    site.node.stop().await
}

/// Checks the report on two tenants, each with one deferred recipient at `a.example`.
async fn check_report(site: &Site, tenant_key: &str) -> Result<()> {
    eventually("the report", async || {
        let asked = ["report", "--provider", "A.example", "--since", "yesterday"];
        let total = site.node.json(&asked).await.ok()?["total"].take();
        (total["deferred"].as_u64()? >= 2 && total["queued"] == 2).then_some(())
    })
    .await?;
    let unknown = site.node.mtactl(&["report", "--tenant", "acne"]).await?;
    ensure!(unknown.contains("Did you mean acme?") && !unknown.contains("total"), "{unknown}");
    let csv = site.node.mtactl(&["report", "--by", "tenant", "--csv"]).await?;
    ensure!(csv.contains("name,tenant,since,") && csv.contains("\nloud,,"), "{csv}");
    let report = site.rest(&site.admin, "GET /report", Value::Null, 200).await?;
    let item = &report["items"][0];
    ensure!(item["name"] == "a.example" && item["queued"] == 2, "{report}");
    let report = site.rest(&site.admin, "GET /report?tenant=acme&by=job", Value::Null, 200).await?;
    ensure!(report["items"][0]["accepted"] == 1 && report["items"][1].is_null(), "{report}");
    // The key lacks the scope `read`.
    site.rest(tenant_key, "GET /report", Value::Null, 403).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_erases_a_person_only_from_its_own_data() -> Result<()> {
    const PERSON: &str = "full.ann@a.example";
    let site = Site::start().await?;
    let erase = async |token: &str, dry_run: bool| {
        let body = json!({"address": PERSON, "dry_run": dry_run});
        site.rest(token, "POST /erasures", body, 200).await
    };
    let mut tokens = Vec::new();
    for name in ["acme", "loud"] {
        site.take_on(name, json!({})).await?;
        let key = json!({"name": format!("{name}-control"), "tenant": name, "scopes": ["control"]});
        let token = text(&site.rest(&site.admin, "POST /api-keys", key, 201).await?["token"])?;
        let from = format!("news@{name}.example");
        let message = format!("From: {from}\nMessage-ID: <{name}-{PERSON}>\n\nhello");
        let reply = site.log_in(name).await?.message(&from, &[PERSON], &message).await?;
        ensure!(reply.code == 250, "{reply:?}");
        eventually("the deferral", async || {
            let found = erase(&token, true).await.ok()?;
            (found["recent_errors"] != 0 && found["history_events"].as_u64()? >= 2).then_some(())
        })
        .await?;
        tokens.push(token);
    }
    let (acme, loud) = (&tokens[0], &tokens[1]);
    check_report(&site, acme).await?;
    site.rest(acme, "POST /erasures", json!({"address": PERSON, "tenant": "loud"}), 403).await?;
    site.rest(acme, "POST /erasures", json!({"address": "*@a.example"}), 400).await?;

    let of_loud = erase(loud, true).await?;
    let found = erase(acme, false).await?;
    ensure!(found["queued_recipients"] == 1 && found["actions"].is_null(), "{found}");
    ensure!(found["out_of_reach"].to_string().contains("event stream"), "{found}");
    let left = erase(acme, true).await?;
    let places = ["queued_recipients", "history_events", "recent_errors"];
    ensure!(places.iter().all(|place| left[*place] == 0), "{left}");
    assert_eq!(erase(loud, true).await?, of_loud);
    let (options, columns) = ("--provider a.example --by tenant", "name accepted deleted");
    wait_for_report(&site.node.directory, options, columns, "acme 1 1, loud 1 0").await?;

    erase(&site.admin, false).await?;
    for line in ["GET /queues", "GET /events/message"] {
        let shown = site.rest(&site.admin, line, Value::Null, 200).await?.to_string();
        ensure!(!shown.contains(PERSON), "{shown}");
    }
    site.node.wait_for_log("erase --tenant acme: finished; found 1 queued recipient(s)").await?;
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_erases_a_list_beside_an_operator_and_cannot_hide_its_sender() -> Result<()> {
    const SENDER: &str = "news@acme.example";
    const PERSON: &str = "quirin+x@a.example";
    let site = Site::start().await?;
    let reader = site.take_on("acme", json!({})).await?;
    let key = json!({"name": "control", "tenant": "acme", "scopes": ["control"]});
    let key = text(&site.rest(&site.admin, "POST /api-keys", key, 201).await?["token"])?;
    let mut client = site.log_in("acme").await?;
    let of_bob = "help@acme.example QUIRIN%2Bx%40a.example";
    for (to, note) in [(PERSON, "Mr Quirin"), ("bob@a.example", of_bob), (SENDER, "test")] {
        let options = json!({"metadata": {"note": note}, "tags": [note]});
        let message = format!("From: {SENDER}\nX-MSYS-API: {options}\n\nhello");
        ensure!(client.message(SENDER, &[to], &message).await?.code == 250);
    }
    let delivered = async || {
        let history = site.node.mtactl(&["history", "--sender", SENDER]).await.ok()?;
        (history.matches("delivered").count() == 3).then_some(())
    };
    eventually("the deliveries", async || delivered().await).await?;
    site.node.mtactl(&["delete", "--tenant", "acme", "--sender", SENDER]).await?;

    let mut list = Vec::from([PERSON, SENDER, "help@acme.example"].map(str::to_owned));
    list.extend((0..2000).map(|n| format!("p{n}@a.example")));
    let (found, ..) = tokio::try_join!(
        Box::pin(site.rest(&key, "POST /erasures", json!({"addresses": list}), 200)),
        Box::pin(site.rest(&site.admin, "POST /erasures", json!({"address": "c@a.example"}), 200)),
        Box::pin(site.node.mtactl(&["erase", "d@a.example", "e@a.example"])),
    )?;
    ensure!(found["history_events"] == 5 && found["incomplete"] == false, "{found}");
    let events = site.rest(&reader, "GET /events/message", Value::Null, 200).await?.to_string();
    ensure!(!events.to_lowercase().contains("quirin"), "{events}");
    ensure!(events.contains("help@acme.example erased@erased.invalid"), "{events}");
    delivered().await.context("the history has lost the sender")?;
    let actions = site.node.mtactl(&["show", "actions"]).await?;
    ensure!(actions.contains(SENDER), "{actions}");
    site.node.mtactl(&["history", "--rcpt", PERSON]).await?;
    eventually("the operator's search, as it was given", async || {
        let log = site.node.mtactl(&["show", "actions", "--access"]).await.ok()?;
        log.contains(PERSON).then_some(())
    })
    .await?;
    site.node.stop().await
}
