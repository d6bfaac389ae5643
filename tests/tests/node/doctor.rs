//! Tests of `mtactl doctor` and `mtactl send-test` on running nodes. Every name resolves through
//! the test's DNS server, and to loopback.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_base::clock::Timestamp;
use convoy_tests::certificates::TestCa;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::many_virtual_mtas;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::free_port;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

/// Runs `mtactl`, and returns the exit code and all output.
async fn mtactl(directory: &Path, line: &str) -> Result<(i32, String)> {
    let mut command = Command::new(program("mtactl"));
    command.arg("--socket").arg(directory.join("mtad.sock")).args(line.split(' '));
    let running = command.kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(60), running).await??;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    println!("$ mtactl {line}\n{text}");
    Ok((output.status.code().context("mtactl was killed")?, text))
}

async fn json(directory: &Path, line: &str) -> Result<(i32, Value)> {
    let (code, text) = mtactl(directory, &format!("--json {line}")).await?;
    Ok((code, serde_json::from_str::<Value>(&text)?["data"].take()))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// `RESULT: FIX` for each finding of a check.
fn findings(report: &Value, check: &str) -> Vec<String> {
    let of_check = items(&report["finding"]).filter(|one| one["check"] == check);
    of_check.map(|one| format!("{}: {}", text(&one["result"]), text(&one["fix"]))).collect()
}

fn transcript(report: &Value) -> String {
    items(&report["line"]).map(|line| format!("{}\n", text(&line["text"]))).collect()
}

/// The keys, the receiving server and the configuration of a sender. All records of shop.example
/// are published, those of bare.example are missing, and lookups in broken.example fail.
struct Site {
    keys: DkimKeys,
    sink: Sink,
    config: String,
    directory: TempDir,
}

impl Site {
    async fn new() -> Result<Self> {
        let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
        let key = keys.key("s", "shop.example", "RSA:1024").await?;
        let other_key = keys.key("s", "bare.example", "ED25519").await?;
        let names = dns::serve(zone(keys.records["s._domainkey.shop.example"].clone())).await?;
        let identity = TestCa::new("ca")?.issue(&["mx.inbox.example"])?;
        let behaviour = Behaviour::new(Tls::Offered(identity.server_config(None)?))
            .answering("gone@", "550 5.1.1 no such user")
            .answering("later@", "451 4.7.1 come back later");
        let sink = Sink::start(behaviour).await?;
        let config = format!(
            "name-server {names}\npostmaster postmaster@shop.example\n{key}\
             <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
             <virtual-mta bare>\n {other_key}</virtual-mta>\n\
             <domain *>\n use-starttls yes\n dkim-sign yes\n default-smtp-port {}\n</domain>\n\
             <acct-file acct.csv>\n records d, b\n</acct-file>\n",
            sink.address.port()
        );
        Ok(Self { keys, sink, config, directory })
    }

    async fn start(&self, more: &str) -> Result<Node> {
        let config = format!("smtp-listener 127.0.0.1:0\n{}{more}", self.config);
        Node::start(self.directory.path(), &config).await
    }
}

fn zone(key_record: String) -> HashMap<&'static str, Entry> {
    let mut zone = HashMap::from([
        ("mta.example", Entry::Address(Ipv4Addr::LOCALHOST)),
        ("1.0.0.127.in-addr.arpa", Entry::Pointer("mta.example")),
        ("shop.example", Entry::Text("v=spf1 a:mta.example -all")),
        ("s._domainkey.shop.example", Entry::Text(key_record.leak())),
        ("_dmarc.shop.example", Entry::Text("v=DMARC1; p=none")),
        ("open.example", Entry::Text("v=spf1 a:mta.example +all")),
        ("2.0.0.127.bl.example", Entry::Address(Ipv4Addr::new(127, 0, 0, 2))),
        ("gmail.com", Entry::Mx(vec![(10, "mx.inbox.example")])),
        ("inbox.example", Entry::Mx(vec![(10, "mx.inbox.example")])),
        ("mx.inbox.example", Entry::Address(Ipv4Addr::LOCALHOST)),
        // Nothing listens there.
        ("closed.example", Entry::Address(Ipv4Addr::new(127, 0, 0, 9))),
    ]);
    zone.extend(["broken.example", "_dmarc.broken.example"].map(|name| (name, Entry::Broken)));
    zone
}

/// A self-signed certificate with its key. It is valid for 90 days.
fn certificate(name: &str, age_days: u32) -> Result<String> {
    let (key, day) = (
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        Duration::from_secs(86_400),
    );
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(Timestamp::now().as_secs());
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()])?;
    let start = now - day * age_days;
    (parameters.not_before, parameters.not_after) = (start, start + day * 90);
    Ok(parameters.self_signed(&key)?.pem() + &key.serialize_pem())
}

#[tokio::test]
async fn doctor_stays_short_with_many_virtual_mtas_and_finds_the_key_of_any() -> Result<()> {
    let site = Site::new().await?;
    let at = site.directory.path();
    let _node = site.start(&many_virtual_mtas::write(at, 120)?).await?;
    let (code, output) = mtactl(at, "doctor").await?;
    assert!(code == 1 && output.lines().count() < 120);
    assert!(output.contains("more (dkim, error): see `mtactl --json doctor`"));
    assert!(output.contains("only the first 64 sources were checked"));

    let wanted = "error: publish s1._domainkey.customer99.example TXT";
    for options in ["--domain customer99.example", "--vmta customer99"] {
        let found = findings(&json(at, &format!("doctor {options}")).await?.1, "dkim");
        let of_customers: Vec<_> = found.iter().filter(|it| it.contains("customer")).collect();
        assert!(matches!(of_customers[..], [one] if one.starts_with(wanted)), "{found:?}");
    }
    Ok(())
}

#[tokio::test]
async fn doctor_names_the_fix_for_each_finding() -> Result<()> {
    let site = Site::new().await?;
    let at = site.directory.path();
    let (code, output) = mtactl(at, "doctor").await?;
    assert!(code == 3 && output.contains("systemctl enable --now mtad"));
    let key = at.join("key.pem");
    std::fs::write(&key, certificate("other.example", 87)?)?;
    let tls = format!("smtp-server-tls-certificate {}\n", key.display());
    let _node = site.start(&format!("{tls}<source 0/0>\n allow-starttls yes\n</source>\n")).await?;

    let (code, report) = json(at, "doctor --vmta {default}").await?;
    assert_eq!((code, text(&report["result"])), (0, "warning"));
    for check in ["node", "host-name", "reverse-dns", "spf", "dkim", "dmarc", "port-25"] {
        assert_eq!(findings(&report, check), ["ok: "], "{check}");
    }
    for check in ["certificate", "descriptors", "disk", "fsync", "clock", "redundancy"] {
        assert_eq!(findings(&report, check).len(), 1, "{check}");
    }
    let (code, output) = mtactl(at, "doctor").await?;
    let record = &site.keys.records["s._domainkey.bare.example"];
    for expected in [
        &format!("fix: publish s._domainkey.bare.example TXT \"{record}\""),
        "fix: publish bare.example TXT \"v=spf1 ip4:127.0.0.1 ~all\"",
        "fix: publish _dmarc.bare.example TXT \"v=DMARC1; p=none\"",
        "self-signed",
        "the certificate is not for mta.example",
        "the certificate expires on",
    ] {
        assert!(code == 1 && output.contains(expected), "{expected}");
    }

    let (code, report) = json(at, "doctor --domain broken.example --probe broken.example").await?;
    assert_eq!(code, 4);
    for check in ["spf", "dmarc", "port-25"] {
        assert!(findings(&report, check)[0].starts_with("not-checked: "), "{check}");
    }
    let (code, output) =
        mtactl(at, "--xml doctor --domain shop.example --probe closed.example").await?;
    assert!(code == 1 && output.contains("<fix>allow outbound port"));
    for line in ["doctor --vmta none", "doctor --probe a/b", "doctor --domain *.example"] {
        let (code, output) = mtactl(at, line).await?;
        assert!(code == 1 && output.lines().count() == 1, "{line}");
    }
    assert!(site.sink.messages().is_empty());

    for (age_days, expected) in [(91, "CertificateExpired"), (87, "CertificateExpiring")] {
        std::fs::write(&key, certificate("mta.example", age_days)?)?;
        assert_eq!(mtactl(at, "cert reload").await?.0, 0);
        let (_, report) = json(at, "top").await?;
        let found =
            items(&report["allFindings"]).find(|it| text(&it["subject"]).ends_with("key.pem"));
        assert_eq!(found.map(|it| text(&it["name"])), Some(expected));
        assert!(!report["finding"].to_string().contains("key.pem"), "it is advisory");
    }
    Ok(())
}

#[tokio::test]
async fn the_advice_for_a_single_node_works_as_printed() -> Result<()> {
    let site = Site::new().await?;
    let listener = format!("cluster-listener 127.0.0.1:{}\n", free_port()?);
    let (_node, at) = (site.start(&listener).await?, site.directory.path());
    let (_, report) = json(at, "doctor --domain open.example").await?;
    assert_eq!(
        findings(&report, "spf"),
        ["error: end the TXT record open.example with ~all or -all"]
    );
    let advice = findings(&report, "redundancy").remove(0);
    let commands = Vec::from_iter(advice.split('`').filter_map(|it| it.strip_prefix("mtactl ")));
    assert_eq!(commands.len(), 2, "{advice}");
    for command in commands {
        assert_eq!(mtactl(at, command).await?.0, 0, "{command}");
    }
    assert!(mtactl(at, "config show").await?.1.contains("always-allow-relaying"));
    Ok(())
}

#[tokio::test]
async fn a_scheduled_check_exports_the_listed_source_addresses() -> Result<()> {
    let site = Site::new().await?;
    let more = "health-listener 127.0.0.1:0\nsource-blocklists bl.example\n\
                <virtual-mta two>\n smtp-source-host 127.0.0.2\n</virtual-mta>\n";
    let node = site.start(more).await?;
    let metrics = eventually("the listing", async || {
        let metrics = node.get_health("/metrics").await.ok()?;
        metrics.contains("blocklisted{address=\"127.0.0.2\"").then_some(metrics)
    })
    .await?;
    assert!(metrics.contains("{blocklist=\"bl.example\",result=\"clear\"} 1"), "{metrics}");
    node.wait_for_log("source address 127.0.0.2 is listed by bl.example").await
}

#[tokio::test]
async fn all_views_show_the_same_advisory_findings() -> Result<()> {
    let site = Site::new().await?;
    let more = "health-listener 127.0.0.1:0\nsource-blocklists bl.example\n\
                <virtual-mta two>\n smtp-source-host 127.0.0.2\n</virtual-mta>\n\
                <acct-file |/bin/false>\n records r\n</acct-file>\n";
    let old = site.config.replace("</source>", " default-virtual-mta old\n</source>");
    let old = format!("smtp-listener 127.0.0.1:0\n{old}<virtual-mta old>\n</virtual-mta>\n");
    let node = Node::start(site.directory.path(), &old).await?;
    node.mtactl(&["pause", "queue", "*/old"]).await?;
    node.submit("ann@inbox.example", "").await?;
    node.stop().await?;
    let (node, at) = (site.start(more).await?, site.directory.path());
    node.submit("bob@inbox.example", "From: news@shop.example\n").await?;
    let advisory = |report: &Value| -> Vec<[String; 3]> {
        let found = items(&report["allFindings"]).filter(|it| it["advisory"] == true);
        found.map(|it| ["name", "subject", "since"].map(|key| text(&it[key]).to_owned())).collect()
    };
    let names = ["MailStranded", "SourceListed", "PipeFailing"];
    let expected = eventually("the findings", async || {
        let (code, report) = json(at, "cluster status --check").await.ok()?;
        let found = advisory(&report);
        (code == 0 && found.iter().map(|it| it[0].as_str()).eq(names)).then_some(found)
    })
    .await?;
    for view in ["top", "cluster status", "doctor"] {
        assert_eq!(advisory(&json(at, view).await?.1)[..2], expected[..2], "{view}");
        assert!(mtactl(at, view).await?.1.contains("127.0.0.2 is listed by bl.example"), "{view}");
    }
    assert_eq!(mtactl(at, "cluster status --check --all-findings").await?.0, 1);
    assert!(mtactl(at, "check sources").await?.1.contains("listed by bl.example"));
    let series = r#"{name="MailStranded",severity="warning",subject="old"}"#;
    assert!(node.get_health("/metrics").await?.contains(series));
    node.mtactl(&["delete", "--queue", "*/old"]).await?;
    assert_eq!(advisory(&json(at, "top").await?.1)[0], expected[1]);
    node.stop().await
}

#[tokio::test]
async fn doctor_follows_source_addresses_and_smart_hosts() -> Result<()> {
    let site = Site::new().await?;
    let more = format!(
        "<virtual-mta two>\n smtp-source-host 127.0.0.2 two.example\n</virtual-mta>\n\
         <virtual-mta relayed>\n <domain *>\n smtp-hosts [127.0.0.1]:{0}\n </domain>\n\
         </virtual-mta>\n<domain {{relay}}>\n smtp-hosts [127.0.0.1]:{0}\n</domain>\n\
         <virtual-mta queued>\n <domain *>\n queue-to {{relay}}\n </domain>\n</virtual-mta>\n",
        site.sink.address.port()
    );
    let (_node, at) = (site.start(&more).await?, site.directory.path());
    let (code, report) = json(at, "doctor --vmta two").await?;
    assert_eq!((code, findings(&report, "port-25")), (1, vec!["ok: ".to_owned()]));
    for (check, fix) in [
        ("host-name", "error: publish two.example A 127.0.0.2"),
        ("reverse-dns", "error: publish 2.0.0.127.in-addr.arpa PTR two.example"),
        ("spf", "error: add ip4:127.0.0.2 to the TXT record shop.example"),
        ("certificate", "warning: get a certificate for mta.example"),
    ] {
        assert!(findings(&report, check)[0].starts_with(fix), "{check}");
    }
    for vmta in ["relayed", "queued"] {
        let line = format!("doctor --vmta {vmta} --probe closed.example");
        let (code, output) = mtactl(at, &line).await?;
        assert!(code == 0 && output.contains("the smart host 127.0.0.1"), "{output}");
        assert!(!output.contains("reverse-dns"), "{output}");
    }
    Ok(())
}

#[tokio::test]
async fn send_test_shows_the_transcript_and_each_kind_of_result() -> Result<()> {
    let site = Site::new().await?;
    let discard = "<domain void.example>\n type discard\n</domain>\n";
    let (node, at) = (site.start(discard).await?, site.directory.path());
    let (code, report) = json(at, "send-test ann@void.example").await?;
    assert_eq!((code, text(&report["result"])), (1, "discarded"));
    let (code, output) = mtactl(at, "--local send-test ann@inbox.example").await?;
    assert!(code == 1 && output.contains("leave out --local"), "{output}");

    let (code, output) = mtactl(at, "send-test ann@inbox.example").await?;
    for expected in [
        "from <postmaster@shop.example>",
        "<<< STARTTLS",
        "<<< RCPT TO:<ann@inbox.example>",
        "Result:  delivered",
        "TLS:     TLSv1.3",
        "DKIM:    signed by d=shop.example s=s",
    ] {
        assert!(code == 0 && output.contains(expected), "{expected}");
    }
    let data = site.sink.wait_for(1).await.remove(0).data;
    assert_eq!(site.keys.verify([&data[..]]).await?, [[true]]);
    let message = String::from_utf8(data)?;
    assert!(message.contains("\r\nDate: ") && message.contains("\r\nMessage-ID: <"), "{message}");
    node.row("d", "ann@inbox.example").await?;

    for (line, expected_code, result, detail) in [
        ("gone@inbox.example", 1, "bounced", "550 5.1.1 no such user"),
        ("later@inbox.example", 4, "deferred", "451 4.7.1 come back later"),
        ("ann@missing.example", 1, "bounced", "no such domain"),
        ("ann@broken.example", 4, "deferred", "broken.example"),
        ("ann@closed.example", 4, "deferred", "connection refused"),
        // The queue now waits for its retry.
        ("bob@closed.example", 4, "deferred", "connection refused"),
    ] {
        let (code, report) = json(at, &format!("send-test {line} --timeout 20s")).await?;
        assert_eq!((code, text(&report["result"])), (expected_code, result), "{line}");
        assert!(transcript(&report).contains(detail), "{line}");
        assert_eq!(text(&report["nextAttempt"]).is_empty(), result == "bounced", "{line}");
    }
    let (code, report) = json(at, "send-test ann@inbox.example --from a@other.example").await?;
    assert_eq!(
        (code, items(&report["signature"]).count(), items(&report["unsigned"]).count()),
        (0, 0, 1)
    );

    node.mtactl(&["suppress", "add", "no@inbox.example"]).await?;
    let (code, output) = mtactl(at, "send-test no@inbox.example").await?;
    assert!(code == 1 && output.contains("suppression list"));
    node.mtactl(&["pause", "queue", "inbox.example/*"]).await?;
    node.submit("paused@inbox.example", "").await?;
    let (code, output) = mtactl(at, "send-test paused@inbox.example").await?;
    assert!(code == 4 && output.contains("mtactl resume queue"));
    let cancel = output.lines().find_map(|line| line.strip_prefix("Cancel:  mtactl "));
    let (_, output) = mtactl(at, &cancel.context("no way to cancel")?.replace('\'', "")).await?;
    assert!(output.contains("1 recipient(s) deleted"));
    for line in ["ann", "a@inbox.example --vmta none", "a@inbox.example --from a\r\nb@c.example"] {
        let (code, output) = mtactl(at, &format!("send-test {line}")).await?;
        assert!(code == 1 && !output.contains("Queued"), "{line}");
    }
    Ok(())
}

#[tokio::test]
async fn a_shared_connection_shows_only_the_test_message_and_no_password() -> Result<()> {
    let site = Site::new().await?;
    let mut behaviour = Behaviour::new(Tls::NotOffered);
    behaviour.extensions.push("AUTH PLAIN".to_owned());
    let relay = Sink::start(behaviour).await?;
    let port = relay.address.port();
    let more = format!(
        "<domain relayed.example>\n smtp-hosts [127.0.0.1]:{port}\n max-smtp-out 1\n\
         max-msg-per-connection 0\n connection-idle-timeout 1m\n</domain>\n\
         <domain login.example>\n smtp-hosts [127.0.0.1]:{port}\n auth-username ann\n\
         auth-password secret\n use-unencrypted-plain-auth yes\n</domain>\n"
    );
    let (node, at) = (site.start(&more).await?, site.directory.path());
    node.submit("other@relayed.example", "").await?;
    relay.wait_for(1).await;
    let others = async {
        for _ in 0..30 {
            node.submit("other@relayed.example", "").await?;
        }
        anyhow::Ok(())
    };
    let (submitted, test) = tokio::join!(others, json(at, "send-test own@relayed.example"));
    let ((), (code, report)) = (submitted?, test?);
    let lines = transcript(&report);
    assert!(code == 0 && lines.contains("has already carried") && !lines.contains("other@"));
    assert_eq!(lines.matches("MAIL FROM").count(), 1);
    assert!(
        lines.contains("RCPT TO:<own@")
            && lines.lines().last().is_some_and(|it| it.contains(">>> 250"))
    );
    assert_eq!(relay.wait_for(32).await.len(), 32);

    // The sink offers AUTH but refuses it.
    let (code, output) = mtactl(at, "send-test ann@login.example").await?;
    assert!(code == 4 && output.contains("<<< AUTH PLAIN ****\n"));
    assert!(!output.contains("secret") && !output.contains("AGFubgBzZWNyZXQ"));
    Ok(())
}

#[tokio::test]
async fn both_commands_cover_all_nodes_of_a_cluster() -> Result<()> {
    let site = Site::new().await?;
    let shared = format!("queue-partitions 1\n{}", site.config);
    let mut cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, site.directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let partition = cluster.status().await?.groups.into_iter().find(|it| it.name.starts_with('p'));
    let leader = cluster.wait_leader(&partition.context("no partition")?.name).await?;
    let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let at = &cluster.member(follower).directory.clone();

    let (code, report) = json(at, "send-test ann@inbox.example").await?;
    assert_eq!((code, format!("n{}", report["node"])), (0, cluster.member(leader).id.clone()));
    let lines = transcript(&report);
    assert!(lines.contains("<<< EHLO") && lines.contains("RCPT TO:<ann@inbox.example>"));

    let (_, report) = json(at, "doctor --domain shop.example").await?;
    assert_eq!(items(&report["node"]).count(), 3);
    assert_eq!(findings(&report, "redundancy"), ["ok: "]);
    assert_eq!(findings(&report, "host-name").len(), 3);
    assert_eq!(findings(&report, "dkim"), ["ok: "]);
    assert_eq!(findings(&report, "clock").len(), 3);

    cluster.kill(third).await?;
    let (code, report) = json(at, "doctor --domain shop.example").await?;
    assert!(code == 1 && findings(&report, "redundancy")[0].starts_with("error: start mtad"));
    assert!(findings(&report, "node")[0].starts_with("not-checked: "));
    let (code, report) = json(at, "send-test bob@inbox.example").await?;
    assert!(code == 0 && transcript(&report).contains("there will be no transcript if"));
    Ok(())
}
