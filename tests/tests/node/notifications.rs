//! Tests of the notifications of one node. Their finding is mail whose virtual MTA was removed.

use std::collections::HashMap;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::dns;
use convoy_tests::endpoint::{Endpoint, HANGS};
use convoy_tests::node::{Node, base_config, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

const VMTAS: &str = "<virtual-mta news>\n</virtual-mta>\n<virtual-mta shop>\n</virtual-mta>\n";

struct Site {
    node: Node,
    sink: Sink,
    config: String,
    directory: TempDir,
}

impl Site {
    async fn start(lines: &str) -> Result<Self> {
        let behaviour = Behaviour::new(Tls::NotOffered).answering("planted", "451 4.2.0 later");
        let behaviour = behaviour.answering("unknown", "550 5.1.1 no such user");
        let (sink, names) = (Sink::start(behaviour).await?, dns::serve(HashMap::new()).await?);
        let config = format!(
            "name-server {names}\nsmtp-listener 127.0.0.1:0\n{lines}\n<source 127.0.0.1>\n \
             always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
            sink.address.port()
        );
        let directory = TempDir::new()?;
        let node = Node::start(directory.path(), &format!("{config}{VMTAS}")).await?;
        Ok(Self { node, sink, config, directory })
    }

    async fn mtactl(&self, line: &str) -> Result<String> {
        self.node.mtactl(&Vec::from_iter(line.split(' '))).await
    }

    async fn reload(&self, vmtas: &str) -> Result<()> {
        let text = format!("{}{}{vmtas}", base_config(self.directory.path()), self.config);
        std::fs::write(self.directory.path().join("config"), text)?;
        self.mtactl("reload").await?;
        // This makes the node collect its findings now.
        self.mtactl("cluster status").await.map(drop)
    }

    async fn strand_mail(&self) -> Result<()> {
        for vmta in ["news", "shop"] {
            self.node.submit("planted@a.test", &format!("x-virtual-mta: {vmta}\n")).await?;
        }
        self.reload("").await
    }

    fn mail(&self) -> String {
        self.sink.messages().iter().map(|it| String::from_utf8_lossy(&it.data)).collect()
    }
}

fn posted(endpoint: &Endpoint) -> String {
    endpoint.posts().into_iter().filter(|it| it.status == 200).map(|it| it.body).collect()
}

#[tokio::test]
async fn a_finding_and_its_end_are_sent_once_beside_a_target_that_hangs() -> Result<()> {
    let (hanging, chat) = (Endpoint::start(HANGS).await?, Endpoint::start(200).await?);
    let lines = format!(
        "notify mattermost {} 1s\nnotify slack {} 1s\nnotify mail ops@b.test 1s",
        hanging.url(),
        chat.url()
    );
    let site = Site::start(&lines).await?;
    let count = |text: &str| [posted(&chat), site.mail()].map(|all| all.matches(text).count());
    let arrives =
        async |text: &str| eventually(text, async || (count(text) == [1, 1]).then_some(())).await;
    site.mtactl("notify silence MailStranded --subject shop --for 1h").await?;
    site.strand_mail().await?;
    arrives("MailStranded news, since").await?;
    assert_eq!(count("MailStranded shop"), [0, 0]);
    ensure!(site.mtactl("notify show").await?.contains("MailStranded shop is silenced"));
    let typo = site.mtactl("notify silence MailStranded --subject shpo --for 1h").await?;
    ensure!(typo.contains("'news'") && typo.contains("'shop'"), "{typo}");

    ensure!(site.mtactl("notify unsilence MailStranded").await?.contains("Nothing was changed"));
    site.mtactl("notify unsilence mailstranded --subject shop").await?;
    arrives("MailStranded shop, since").await?;

    site.reload(VMTAS).await?;
    arrives("ENDED MailStranded news").await?;
    ensure!(posted(&chat).contains("ENDED MailStranded news\\nENDED MailStranded shop"));
    assert_eq!(count("MailStranded news, since"), [1, 1]);
    assert_eq!(count("planted"), [0, 0]);
    ensure!(!hanging.posts().is_empty());
    Ok(())
}

#[tokio::test]
async fn a_silence_stops_notifications_until_it_runs_out() -> Result<()> {
    let chat = Endpoint::start(200).await?;
    let site = Site::start(&format!("notify slack {} 1s", chat.url())).await?;
    let end = tokio::time::Instant::now() + std::time::Duration::from_secs(15);
    site.mtactl("notify silence MailStranded --for 15s").await?;
    site.strand_mail().await?;
    eventually("the notification", async || posted(&chat).contains("MailStranded").then_some(()))
        .await?;
    ensure!(tokio::time::Instant::now() >= end, "it was sent during the silence");
    Ok(())
}

#[tokio::test]
async fn mail_from_an_address_that_no_node_has_is_stranded() -> Result<()> {
    let site =
        Site::start("<virtual-mta lost>\n smtp-source-host 192.0.2.99\n</virtual-mta>").await?;
    site.node.submit("ann@a.test", "x-virtual-mta: lost\n").await?;
    eventually("the failed attempt", async || {
        site.mtactl("why a.test").await.ok().filter(|it| it.contains("last error"))
    })
    .await?;
    let top = site.mtactl("top").await?;
    ensure!(top.contains("MailStranded lost") && !top.contains("ProviderInTrouble"), "{top}");
    Ok(())
}

#[tokio::test]
async fn a_failing_target_is_reported_without_its_secret_and_retried() -> Result<()> {
    let chat = Endpoint::start(503).await?;
    let site = Site::start(&format!("notify slack {}/s3cret?s3cret 1s", chat.url())).await?;
    let test = site.mtactl("notify test").await.err().context("the test succeeded")?.to_string();
    ensure!(site.mtactl("notify silence Typo --for 1h").await.is_err());
    ensure!(site.mtactl("notify silence NodeDown --for 2").await.is_err());
    let unknown = site.mtactl("notify silence NodeDown --subject n9 --for 1h").await?;
    ensure!(unknown.contains("There is no node n9."), "{unknown}");
    site.mtactl("notify unsilence NodeDown --subject n9").await?;
    site.strand_mail().await?;
    let status = eventually("the finding", async || {
        site.mtactl("cluster status").await.ok().filter(|it| it.contains("fail: 503"))
    });
    let status = status.await?;
    let path = site.directory.path().join("support.txt");
    site.mtactl(&format!("support-bundle {} --probe probe.example", path.display())).await?;
    for text in [test, status, site.node.log(), std::fs::read_to_string(path)?] {
        ensure!(text.contains("target") && !text.contains("s3cret"), "{text}");
    }
    chat.answer(200);
    ensure!(site.mtactl("notify test").await?.contains("accepted"));
    eventually("the retry", async || posted(&chat).contains("MailStranded").then_some(())).await
}

#[tokio::test]
async fn mail_that_bounces_or_stays_queued_is_a_failure_until_a_delivery() -> Result<()> {
    let site = Site::start("notify mail unknown@b.test 1s\nnotify mail ops@c.test 1s").await?;
    let shows = async |text: &str| {
        let shown = async || site.mtactl("notify show").await.ok().filter(|it| it.contains(text));
        eventually(text, shown).await
    };
    site.mtactl("pause queue c.test/*").await?;
    site.strand_mail().await?;
    shows("has bounced: 550 5.1.1").await?;
    shows("is still queued").await?;
    site.mtactl("resume queue c.test/*").await?;
    shows("(mail, c.test): no failure").await?;
    let told = async || site.mail().contains("NotificationFailing 1 (mail, b.test)").then_some(());
    eventually("the notification to the other target", told).await
}

#[tokio::test]
async fn a_finding_ends_while_its_name_has_more_than_the_list_shows() -> Result<()> {
    let chat = Endpoint::start(200).await?;
    let site = Site::start(&format!("notify slack {} 1s", chat.url())).await?;
    let section = |n: u32| format!("<virtual-mta v{n}>\n</virtual-mta>\n");
    site.reload(&(10..65).map(section).collect::<String>()).await?;
    for n in 10..65 {
        site.node.submit("planted@a.test", &format!("x-virtual-mta: v{n}\n")).await?;
    }
    site.reload("").await?;
    let arrives = async |text: &str| {
        eventually(text, async || posted(&chat).contains(text).then_some(())).await
    };
    arrives("5 more, such as").await?;
    site.reload(&section(10)).await?;
    arrives("ENDED MailStranded v10").await?;
    arrives("MailStranded v60, since").await?;
    assert_eq!(posted(&chat).matches("ENDED").count(), 1);
    Ok(())
}

#[tokio::test]
async fn a_tenant_that_loses_its_virtual_mta_is_named_before_and_after() -> Result<()> {
    let site = Site::start("").await?;
    site.mtactl("tenant create bank --vmtas news").await?;
    let harm = "all new mail of tenant bank is refused";
    let text = format!("{}{}", base_config(site.directory.path()), site.config);
    std::fs::write(site.directory.path().join("config"), text)?;
    for (command, is_named) in [
        ("reload --dry-run", true),
        ("top", false),
        ("reload", true),
        ("top", true),
        ("tenant update bank --vmtas none", false),
        ("top", false),
    ] {
        let output = site.mtactl(command).await?;
        ensure!(output.contains(harm) == is_named, "{command}: {output}");
    }
    Ok(())
}

#[tokio::test]
async fn only_the_webhook_of_a_paused_tenant_gets_a_pause_event() -> Result<()> {
    let site = Site::start("webhook-allow-network 127.0.0.1").await?;
    let (acme, beta) = (Endpoint::start(200).await?, Endpoint::start(200).await?);
    for (tenant, url, events) in [("acme", acme.url(), "all"), ("beta", beta.url(), "pause")] {
        site.mtactl(&format!("tenant create {tenant}")).await?;
        let options = format!("--tenant {tenant} --url {url} --events {events}");
        site.mtactl(&format!("webhook create app {options}")).await?;
    }
    for (command, endpoint, expected) in [
        ("pause tenant acme --reason planted", &acme, &["tenant"][..]),
        ("pause job spring --tenant beta", &beta, &["job"]),
        ("tenant suspend acme", &acme, &["tenant", "suspension"]),
    ] {
        site.mtactl(command).await?;
        let events = async || Some(endpoint.events(200)).filter(|it| it.len() >= expected.len());
        let events = eventually(command, events).await?;
        let scopes: Vec<_> = events.iter().filter_map(|it| it["pause"]["scope"].as_str()).collect();
        assert_eq!(scopes, expected);
    }
    ensure!(beta.posts().len() == 1 && !posted(&acme).contains("planted"));
    Ok(())
}

#[tokio::test]
async fn alertmanager_gets_the_password_that_no_output_shows() -> Result<()> {
    let endpoint = Endpoint::start(200).await?;
    let line = format!("notify alertmanager http://ann:s3cret%21@{}", endpoint.address);
    let site = Site::start(&line).await?;
    let test = site.mtactl("notify test").await?;
    assert_eq!(endpoint.posts()[0].headers["authorization"], "Basic YW5uOnMzY3JldCE=");
    let path = site.directory.path().join("support.txt");
    site.mtactl(&format!("support-bundle {} --probe probe.example", path.display())).await?;
    let check = site.mtactl("config check").await?;
    for text in [test, check, site.node.log(), std::fs::read_to_string(path)?] {
        ensure!(!text.contains("s3cret") && !text.contains("YW5uOnMzY3JldCE"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn alertmanager_fires_and_resolves_a_finding() -> Result<()> {
    let (directory, receiver) = (TempDir::new()?, Endpoint::start(200).await?);
    let config = format!(
        "route: {{receiver: all, group_by: [alertname], group_wait: 0s, group_interval: 1s}}\n\
         receivers: [{{name: all, webhook_configs: [{{url: '{}'}}]}}]\n",
        receiver.url()
    );
    std::fs::write(directory.path().join("config.yml"), config)?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let _alertmanager = Command::new("prometheus-alertmanager")
        .args(["--config.file=config.yml", "--storage.path=data", "--cluster.listen-address="])
        .arg(format!("--web.listen-address={address}"))
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .context("cannot start Alertmanager: `make setup-external` installs it")?;
    let ready = format!("http://{address}/-/ready");
    eventually("Alertmanager", async || run("curl", &["-sf", &ready]).await.ok()).await?;
    let group = async |name: &str, status: &str| {
        let wanted = |it: &Value| it["groupLabels"]["alertname"] == name && it["status"] == status;
        eventually(status, async || {
            let posts = receiver.posts();
            posts.iter().filter_map(|it| serde_json::from_str::<Value>(&it.body).ok()).find(wanted)
        })
        .await
    };

    let site = Site::start(&format!("notify alertmanager http://{address} 1s")).await?;
    site.mtactl("notify test").await?;
    group("Test", "firing").await?;
    site.strand_mail().await?;
    let firing = group("MailStranded", "firing").await?;
    assert_eq!(firing["commonLabels"]["cluster"], "mta.example");
    ensure!(firing["alerts"][0]["annotations"]["description"].to_string().contains("mtactl"));
    site.reload(VMTAS).await?;
    group("MailStranded", "resolved").await.map(drop)
}
