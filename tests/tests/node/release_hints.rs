//! Runs the commands that `why` and the note after a change suggest, and sees the mail arrive.

use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::dns::Zone;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

const FULL: &str = "452 4.2.2 mailbox full";
const SLOW_DOWN: &str = "421 4.7.0 [TSS04] Messages from 127.0.0.1 temporarily deferred due to \
                         unexpected volume or user complaints";
const DISLIKED: &str = "421 4.7.28 Gmail has detected an unusual rate of unsolicited mail \
                        originating from your SPF domain [client.example].";
const OLD_VMTA: &str = "<virtual-mta old>\n</virtual-mta>\n";

/// Gives every recipient one reply, if that is set.
#[derive(Default)]
struct Provider(Mutex<Option<String>>);

impl Observer for Provider {
    fn recipient(&self, _: &str) -> Option<String> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }
}

struct Site {
    node: Node,
    provider: Arc<Provider>,
    _sink: Sink,
    _directory: TempDir,
}

impl Site {
    /// Starts a node that has a held bystander.
    async fn start() -> Result<Self> {
        let (directory, provider) = (TempDir::new()?, Arc::new(Provider::default()));
        let mut behaviour = Behaviour::new(Tls::NotOffered);
        behaviour.observer = Some(provider.clone());
        let (sink, names) = (Sink::start(behaviour).await?, Zone::default().serve().await?);
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nhold-refusal-waves yes\n\
             <acct-file acct.csv>\n records d, b\n</acct-file>\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
             process-x-virtual-mta yes\n default-tenant acme\n allow-unencrypted-plain-auth yes\n\
             </source>\n<smtp-user app>\n password secret\n</smtp-user>\n{OLD_VMTA}\
             <virtual-mta v>\n smtp-source-host 127.0.0.1 mta.example\n</virtual-mta>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n adaptive-shaping yes\n adaptive-interval 2s\n\
             retry-after 1h\n backoff-max-msg-rate 1/h\n</domain>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        let site = Self { node, provider, _sink: sink, _directory: directory };
        site.shell("mtactl tenant create acme && mtactl pause queue held.example").await?;
        site.node.submit("bystander@held.example", "").await?;
        site.shell("mtactl list --hold && mtactl resume queue held.example").await?;
        Ok(site)
    }

    async fn stop(self) -> Result<()> {
        self.group("held.example", "held").await?;
        self.node.stop().await
    }

    /// Runs a line as an operator would paste it. Returns its standard output and standard error.
    async fn shell(&self, line: &str) -> Result<(String, String)> {
        let mut shell = Command::new("sh");
        shell
            .arg("-c")
            .arg(format!("mtactl() {{ \"$0\" \"$@\"; }}; {line}"))
            .arg(program("mtactl"));
        let done =
            shell.env("MTACTL_SOCKET", self.node.directory.join("mtad.sock")).output().await?;
        let texts = (String::from_utf8(done.stdout)?, String::from_utf8(done.stderr)?);
        ensure!(done.status.success(), "{line}: {texts:?}");
        Ok(texts)
    }

    /// Runs the command at the end of the line of `text` that contains `part`.
    async fn follow(&self, text: &str, part: &str) -> Result<()> {
        let line = text.lines().find(|line| line.contains(part));
        let hint = line.and_then(|line| line.get(line.find("mtactl ")?..));
        self.shell(hint.with_context(|| format!("no hint for {part} in {text}"))?).await.map(drop)
    }

    fn reply(&self, reply: Option<&str>) {
        *self.provider.0.lock().expect("the lock is not poisoned") = reply.map(str::to_owned);
    }

    async fn send(&self, domain: &str, headers: &str, count: usize) -> Result<()> {
        for n in 0..count {
            self.node.submit(&format!("{n}@{domain}"), headers).await?;
        }
        Ok(())
    }

    /// Waits until `why` has a group with this cause.
    async fn group(&self, domain: &str, cause: &str) -> Result<Value> {
        let found = eventually(cause, async || {
            let why = self.node.json(&["why", domain]).await.ok()?;
            let groups = why["queue"][0]["queueState"]["waiting"].as_array()?;
            groups.iter().find(|group| group["cause"] == cause).cloned()
        });
        let found = found.await;
        found.context(self.node.mtactl(&["why", domain]).await?)
    }

    /// Lets the provider accept mail, runs the hint in the field `key`, and waits for `rcpt`.
    async fn release(&self, rcpt: &str, cause: &str, key: &str) -> Result<()> {
        let (_, domain) = rcpt.split_once('@').context("no domain")?;
        let group = self.group(domain, cause).await?;
        self.reply(None);
        self.follow(group[key].as_str().unwrap_or_default(), "").await?;
        self.node.row("d", rcpt).await.map(drop).with_context(|| group.to_string())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hint_for_each_wait_that_an_operator_has_caused_releases_the_mail() -> Result<()> {
    let site = Site::start().await?;
    let cases = [
        ("pause queue QUEUES", "", "queue_paused"),
        ("pause job \"it's\"", "x-job: it's\n", "job_paused"),
        ("pause job spring --tenant acme", "x-job: spring\n", "job_paused"),
        ("pause tenant acme", "", "tenant_paused"),
        ("disable source 127.0.0.1 QUEUES", "x-virtual-mta: v\n", "no_source"),
        ("disable source 127.0.0.1 QUEUES", "", "unreachable"),
        ("set queue --mode=backoff QUEUES", "", "limit"),
    ];
    for (n, (change, headers, cause)) in cases.into_iter().enumerate() {
        let (domain, queues) = (format!("d{n}.example"), format!("'d{n}.example/*'"));
        site.shell(&format!("mtactl {}", change.replace("QUEUES", &queues))).await?;
        site.send(&domain, headers, 3).await?;
        site.release(&format!("2@{domain}"), cause, "command").await?;
    }

    site.shell("mtactl pause user app").await?;
    let mut client = Client::connect(site.node.listeners[0]).await?;
    client.ehlo().await?;
    client.send("AUTH PLAIN AGFwcABzZWNyZXQ=").await?;
    client.expect(235).await?;
    client.message("a@client.example", &["0@user.example"], "Subject: x\n\nhi").await?;
    drop(client);
    site.release("0@user.example", "user_paused", "command").await?;

    site.shell("mtactl pause queue '*/old' && mtactl pause queue many.example").await?;
    let many: Vec<_> = (0..120).map(|n| format!("{n}@many.example")).collect();
    for part in many.chunks(60) {
        let part: Vec<_> = part.iter().map(String::as_str).collect();
        submit(site.node.listeners[0], &part, "Subject: x\n\nhi").await?;
    }
    site.send("old.example", "x-virtual-mta: old\n", 1).await?;
    let path = site.node.directory.join("config");
    std::fs::write(&path, std::fs::read_to_string(&path)?.replace(OLD_VMTA, ""))?;
    site.shell("mtactl list --queue many.example --maxitems 0 --hold").await?;
    site.shell("mtactl reload && mtactl resume queue '*/*'").await?;
    site.release("119@many.example", "held", "command").await?;
    site.node.row("d", "59@many.example").await?;
    let stranded = site.group("old.example", "unreachable").await?;
    let why = site.node.mtactl(&["why", "old.example"]).await?;
    ensure!(!why.contains("hosts unavailable") && !why.contains("mtactl resolve"), "{why}");
    let (_, note) = site.shell(stranded["command"].as_str().unwrap_or_default()).await?;
    ensure!(!note.contains("held.example"), "{note}");
    site.node.row("d", "0@old.example").await?;
    site.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hint_for_each_wait_that_a_provider_has_caused_releases_the_mail() -> Result<()> {
    let site = Site::start().await?;
    site.shell("mtactl wave hold wave.example --reply unknown").await?;
    for (reply, cause, key) in
        [(FULL, "retry", "command"), ("550 5.1.1 User Unknown", "wave", "overrideCommand")]
    {
        site.reply(Some(reply));
        site.send(&format!("{cause}.example"), "", 1).await?;
        let hint = site.group(&format!("{cause}.example"), cause).await?[key].to_string();
        ensure!(hint.contains("--retry-recipients"), "{hint}");
        site.release(&format!("0@{cause}.example"), cause, key).await?;
    }
    for (reply, option, cause) in
        [(SLOW_DOWN, "", "limit"), (DISLIKED, "--sender client.example", "throttled")]
    {
        let (domain, from) = (format!("{cause}.example"), "From: a@client.example\n");
        site.reply(Some(reply));
        site.send(&domain, from, 10).await?;
        let fix = format!("mtactl set shaping {domain} {option} --msg-rate 1/h");
        let show = format!("mtactl show shaping {domain} {option} | grep -q {domain}");
        eventually("a controller", async || site.shell(&show).await.ok()).await?;
        site.shell(&fix).await?;
        site.reply(None);
        site.send(&domain, from, 30).await?;
        ensure!(site.group(&domain, "retry").await?["command"] == "");
        site.group(&domain, cause).await?;
        let (_, note) = site.shell(&format!("mtactl schedule {domain} --retry-recipients")).await?;
        ensure!(note.contains("has lifted its limit or block: mtactl reset shaping"), "{note}");
        site.release(&format!("29@{domain}"), cause, "overrideCommand").await?;
    }
    site.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_ends_with_what_still_waits_and_leaves_scripts_alone() -> Result<()> {
    let site = Site::start().await?;
    site.reply(Some(FULL));
    site.send("held.example", "x-job: spring\nx-virtual-mta: v\n", 2).await?;
    let are_deferred = async || {
        (site.group("held.example/v", "retry").await.ok()?["recipients"] == 2).then_some(())
    };
    eventually("two deferrals", are_deferred).await?;
    site.reply(None);
    let (_, note) = site.shell("mtactl disable source 127.0.0.1 held.example/v").await?;
    ensure!(note.contains("enable source 127.0.0.1 held.example/v && mtactl schedule"), "{note}");

    let flush = "schedule held.example/v --retry-recipients";
    let (said, disabled) = site.shell(&format!("mtactl {flush}")).await?;
    assert_eq!(said, "1 of 1 matching queues scheduled.\n");
    assert_eq!(site.shell(&format!("mtactl --json {flush}")).await?.1, "");
    let (_, held) = site.shell("mtactl list --job spring --hold").await?;
    ensure!(!held.contains("bystander"), "{held}");
    site.follow(&held, "each of 2 recipients").await?;
    site.follow(&disabled, "2 recipient(s) wait for a source address").await?;
    site.node.row("d", "0@held.example").await?;
    site.node.row("d", "1@held.example").await?;

    site.shell("mtactl tenant create idle && mtactl pause tenant idle --reason unpaid").await?;
    for (tenant, is_paused) in [("idle", true), ("acme", false)] {
        let why = site.node.mtactl(&["why", "--tenant", tenant]).await?;
        ensure!(why.contains("unpaid") == is_paused, "{why}");
    }
    let (_, said) = site.shell("mtactl pause held.example; test $? = 2").await?;
    site.follow(&said, "try:").await?;
    ensure!(site.node.mtactl(&["show", "pauses"]).await?.contains("held.example/*"));
    site.stop().await
}
