//! Tests of `mtactl preflight` and of alignment tracking on a running node. The DMARC results are
//! compared with those of Mail::DMARC and checkdmarc.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::dnssec::{SignedZones, Signing, Zone};
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::package_directory;
use convoy_tests::programs::{free_port, run, tools};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

const MESSAGE: &str = "From: News <news@shop.example>\nSubject: Spring\n\
    Date: Mon, 5 Jan 2026 10:00:00 +0000\nMessage-ID: <1@mta.example>\nX-Secret: 1\n\nHello\n";

/// Runs `mtactl preflight` on a message, and returns the exit code and the JSON document.
async fn preflight(node: &Node, message: &str, options: &str) -> Result<(i32, Value)> {
    let file = node.directory.join("message.eml");
    std::fs::write(&file, message)?;
    let mut command = Command::new(program("mtactl"));
    command.arg("--socket").arg(node.directory.join("mtad.sock")).args(["--json", "preflight"]);
    let running = command.arg(file).args(options.split_whitespace()).kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(60), running).await??;
    Ok((
        output.status.code().context("mtactl was killed")?,
        serde_json::from_slice(&output.stdout)?,
    ))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// `RESULT CHECK (PROVIDERS): FIX` for each finding that is not a pass.
fn problems(report: &Value) -> Vec<String> {
    let line = |finding: &Value| {
        let by = items(&finding["requiredBy"]).map(text).collect::<Vec<_>>().join(" ");
        let [result, check, fix] = ["result", "check", "fix"].map(|key| text(&finding[key]));
        format!("{result} {check} ({by}): {fix}")
    };
    items(&report["data"]["finding"]).filter(|one| one["result"] != "pass").map(line).collect()
}

/// A node whose pool `good` meets all rules for shop.example. Only the virtual MTA `local` sends
/// mail, which reaches `sink`.
struct Site {
    node: Node,
    sink: Sink,
    keys: DkimKeys,
    web_port: u16,
    _directory: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
        let mut key_lines = String::new();
        for domain in ["shop.example", "unpublished.example", "broken.example"] {
            key_lines += &keys.key("s", domain, "RSA:1024").await?;
        }
        let names = dns::serve(zone(keys.records["s._domainkey.shop.example"].clone())).await?;
        let (sink, web_port) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, free_port()?);
        let config = format!(
            "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\nname-server {names}\n\
             http-mgmt-port {web_port}\nhttp-access 127.0.0.1 monitor\n{key_lines}\
             one-click-unsubscribe yes\nunsubscribe-url https://u.example\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n default-virtual-mta local\n\
              verp-default yes\n add-received-header no\n</source>\n\
             <source bare>\n add-date-header no\n add-message-id-header no\n</source>\n\
             <rewrite-list brand>\n mail-from *@app.example *@bounce.shop.example\n\
             </rewrite-list>\n\
             <virtual-mta local>\n smtp-source-host 127.0.0.2 local.shop.example\n\
              rewrite-list brand\n</virtual-mta>\n\
             <virtual-mta a>\n smtp-source-host 192.0.2.2 a.shop.example\n</virtual-mta>\n\
             <virtual-mta b>\n smtp-source-host 192.0.2.3 b.shop.example\n</virtual-mta>\n\
             <virtual-mta-pool good>\n virtual-mta a\n virtual-mta b\n rewrite-list brand\n\
             </virtual-mta-pool>\n\
             <virtual-mta bad>\n smtp-source-host 192.0.2.4 c.shop.example\n\
              <domain gmail.com>\n use-starttls no\n </domain>\n\
              <domain outlook.com>\n remove-header List-Unsubscribe\n </domain>\n</virtual-mta>\n\
             <virtual-mta nat>\n</virtual-mta>\n\
             <virtual-mta moved>\n <domain *>\n reroute-to-virtual-mta b\n </domain>\n\
             </virtual-mta>\n\
             <domain *>\n use-starttls yes\n dkim-sign yes\n remove-header X-Secret\n\
              default-smtp-port {}\n</domain>\n\
             <acct-file acct.csv>\n records d\n record-fields d *, dmarcAlignment\n</acct-file>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { node, sink, keys, web_port, _directory: directory })
    }

    async fn send(&self, from: &str, to: &str, message: &str) -> Result<()> {
        let mut client = Client::connect(self.node.listeners[0]).await?;
        client.ehlo().await?;
        let reply = client.message(from, &[to], message).await?;
        ensure!(reply.code == 250, "{reply:?}");
        Ok(())
    }

    /// Posts a check with a new API key that has this scope, and returns the response.
    async fn post(&self, scope: &str, body: &Value) -> Result<Value> {
        let key = self.node.json(&["apikey", "create", scope, "--scope", scope]).await?;
        let header = format!("Authorization: Bearer {}", text(&key["token"]));
        let url = format!("http://127.0.0.1:{}/api/v1/preflight", self.web_port);
        let body = body.to_string();
        let arguments = ["--noproxy", "*", "-s", "-m", "60", "-H", &header, "--json", &body, &url];
        Ok(serde_json::from_str(&run("curl", &arguments).await?)?)
    }
}

fn zone(key_record: String) -> HashMap<&'static str, Entry> {
    let address = |last| Entry::Address(Ipv4Addr::new(192, 0, 2, last));
    let mut zone = HashMap::from([
        ("s._domainkey.shop.example", Entry::Text(key_record.leak())),
        ("_dmarc.shop.example", Entry::Text("v=DMARC1; p=reject")),
        ("_dmarc.strict.shop.example", Entry::Text("v=DMARC1; p=reject; adkim=s; aspf=s")),
        ("bounce.shop.example", Entry::TextAndMx("v=spf1 ip4:192.0.2.2/31 ip4:127.0.0.2 -all")),
        ("shop.example", Entry::Mx(vec![(10, "mx.inbox.example")])),
        ("strict.shop.example", address(9)),
        ("null.shop.example", Entry::Mx(vec![(0, ".")])),
        ("lax.shop.example", Entry::TextAndMx("v=spf1 ip4:192.0.2.2 include:open.example -all")),
        ("open.example", Entry::Text("v=spf1 all")),
        ("torn.shop.example", Entry::TextAndMx("v=spf1 ip4:192.0.2.2 redirect=broken.example")),
        ("a.shop.example", address(2)),
        ("b.shop.example", address(3)),
        ("2.2.0.192.in-addr.arpa", Entry::Pointer("a.shop.example")),
        ("3.2.0.192.in-addr.arpa", Entry::Pointer("b.shop.example")),
        ("inbox.example", Entry::Mx(vec![(10, "mx.inbox.example")])),
        ("mx.inbox.example", Entry::Address(Ipv4Addr::LOCALHOST)),
    ]);
    let broken = [
        "broken.example",
        "_dmarc.broken.example",
        "s._domainkey.broken.example",
        "5.2.0.192.in-addr.arpa",
    ];
    zone.extend(broken.map(|name| (name, Entry::Broken)));
    zone
}

/// The fields of a header, without those that differ each time.
fn stable_fields(header: &str) -> Vec<String> {
    let unfolded = header.replace("\r\n\t", " ").replace("\r\n ", " ");
    let stable = |field: &str| match field.split_once(':') {
        Some(("DKIM-Signature", tags)) => {
            let tags = tags.split(';').map(str::trim);
            tags.filter(|tag| !tag.starts_with("t=") && !tag.starts_with("b=")).collect()
        }
        Some((name @ ("List-Unsubscribe" | "Message-Id" | "Date"), _)) => name.to_owned(),
        _ => field.to_owned(),
    };
    unfolded.lines().map(stable).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_matches_what_is_delivered_and_leaves_no_trace() -> Result<()> {
    let site = Site::start().await?;
    let (code, report) = preflight(&site.node, MESSAGE, "--vmta good --from n@app.example").await?;
    assert_eq!((code, problems(&report)), (0, vec![]), "{report}");
    assert_eq!(items(&report["data"]["copy"]).count(), 6, "two members at three providers");
    let checks: BTreeSet<_> =
        items(&report["data"]["finding"]).map(|f| text(&f["check"])).collect();
    let all = "alignment dkim dmarc header reverse-dns sender spf tls unsubscribe";
    assert_eq!(Vec::from_iter(checks).join(" "), all);

    let options = "--from n@app.example --to ann@inbox.example";
    let copy = preflight(&site.node, MESSAGE, options).await?.1["data"]["copy"][0].take();
    let unsigned = "From: a@nokey.example\n\nx\n";
    let (_, report) = preflight(&site.node, unsigned, options).await?;
    ensure!(report.to_string().contains("not signed: no domain-key matches"), "{report}");
    let metrics = site.node.get_health("/metrics").await?;
    for result in ["made", "missing"] {
        let untouched = format!("convoy_dkim_signatures_total{{result=\"{result}\"}} 0\n");
        ensure!(metrics.contains(&untouched), "{metrics}");
    }
    ensure!(!site.node.log().contains("without a DKIM signature"), "{}", site.node.log());

    site.send("n@app.example", "ann@inbox.example", MESSAGE).await?;
    site.node.row("d", "ann@inbox.example").await?;
    let [sent] = &site.sink.messages()[..] else { anyhow::bail!("a preview was sent") };
    assert_eq!(site.keys.verify([&sent.data[..]]).await?, [[true]]);
    assert_eq!(copy["sender"], "n-ann=inbox.example@bounce.shop.example");
    ensure!(sent.mail.contains(text(&copy["sender"])), "{}", sent.mail);
    let source = json!({"address": sent.peer.ip().to_string(), "helo": sent.helo,
                        "spf": "pass", "dmarc": "pass"});
    assert_eq!(copy["source"], json!([source]));
    let (header, _) = str::from_utf8(&sent.data)?.split_once("\r\n\r\n").context("no body")?;
    let shown: String = items(&copy["headerLine"]).flat_map(|line| [text(line), "\r\n"]).collect();
    assert_eq!(stable_fields(&shown), stable_fields(header));
    ensure!(shown.contains("b=(withheld)\r\n"), "{copy}");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_finding_names_its_fix_and_a_dns_failure_is_unknown() -> Result<()> {
    let site = Site::start().await?;
    let key = &site.keys.records["s._domainkey.unpublished.example"];
    let publish_key = format!("publish s._domainkey.unpublished.example TXT \"{key}\"");
    let all = "(Gmail Yahoo Outlook)";
    let cases = [
        (
            "shop.example",
            "--vmta bad --from n@bounce.shop.example",
            1,
            vec![
                format!("fail spf {all}: add ip4:192.0.2.4 to the TXT record bounce.shop.example"),
                "fail reverse-dns (Gmail Yahoo): publish 4.2.0.192.in-addr.arpa PTR c.shop".into(),
                "fail tls (Gmail): set `use-starttls yes`".into(),
                "warning unsubscribe (): take List-Unsubscribe out of `remove-header`".into(),
            ],
        ),
        (
            "unpublished.example",
            "--vmta a",
            1,
            vec![
                format!("fail spf {all}: publish unpublished.example TXT \"v=spf1 ip4:192.0.2.2"),
                format!("fail dkim {all}: {publish_key}"),
                format!("fail dmarc {all}: publish _dmarc.unpublished.example TXT \"v=DMARC1;"),
                format!("fail alignment {all}: resolve the dkim or the spf finding"),
                "fail unsubscribe (Gmail Yahoo): resolve the dkim finding".into(),
                "fail sender (Gmail): publish unpublished.example MX".into(),
            ],
        ),
        (
            "strict.shop.example",
            "--vmta moved --from n@bounce.shop.example",
            1,
            vec![format!("fail alignment {all}: remove adkim=s from the TXT record _dmarc.strict")],
        ),
        (
            "shop.example",
            "--vmta nat --from n@bounce.shop.example",
            4,
            vec!["unknown spf".into(), "unknown reverse-dns".into()],
        ),
        (
            "broken.example",
            "--vmta a --public-address 192.0.2.5",
            4,
            vec![
                "unknown spf".into(),
                "unknown dkim".into(),
                "unknown dmarc".into(),
                "unknown reverse-dns".into(),
                "warning reverse-dns (Gmail Yahoo): publish a.shop.example A 192.0.2.5".into(),
                "unknown unsubscribe".into(),
                "unknown sender".into(),
            ],
        ),
    ];
    for (author, options, expected_code, expected) in cases {
        let (code, report) =
            preflight(&site.node, &MESSAGE.replace("shop.example", author), options).await?;
        let found = problems(&report);
        let is_expected = found.len() == expected.len()
            && found.iter().zip(&expected).all(|(line, start)| line.starts_with(start.as_str()));
        ensure!(code == expected_code && is_expected, "{author} {options}: {code} {found:#?}");
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_that_gmail_rejects_outright_fails() -> Result<()> {
    let site = Site::start().await?;
    let bare = "From: news@shop.example\n\nHello\n";
    let repeated = format!("subject: Again\n{MESSAGE}");
    let two_authors = MESSAGE.replace("shop.example>", "shop.example>, b@shop.example");
    let [null, lax] = ["@null.shop", "@lax.shop"].map(|domain| MESSAGE.replace("@shop", domain));
    let missing =
        ["fail header (Gmail): write a field such as `Date", "fail header (Gmail): write `Mes"];
    let null_mx = "fail sender (Gmail): delete the null MX";
    for (message, options, expected_code, expected) in [
        (bare, "--from n@bounce.shop.example --source bare", 1, &missing[..]),
        (bare, "--from n@bounce.shop.example", 0, &[]),
        (
            repeated.as_str(),
            "--from n@bounce.shop.example",
            1,
            &["fail header (Gmail): write Subject once"],
        ),
        (
            two_authors.as_str(),
            "--from n@bounce.shop.example",
            1,
            &["fail header (Gmail): write one From"],
        ),
        (null.as_str(), "--from n@bounce.shop.example", 1, &[null_mx]),
        (MESSAGE, "--from n@null.shop.example", 1, &["fail spf", null_mx]),
        (MESSAGE, "--from n@lax.shop.example", 1, &["fail spf (Gmail): end the TXT record open."]),
        (lax.as_str(), "--from n@bounce.shop.example", 0, &["warning spf"]),
        (MESSAGE, "--from n@torn.shop.example", 4, &["unknown spf"]),
    ] {
        let (code, report) = preflight(&site.node, message, &format!("--vmta a {options}")).await?;
        let found = problems(&report);
        let is_expected = found.len() == expected.len()
            && found.iter().zip(expected).all(|(line, start)| line.starts_with(start));
        ensure!(code == expected_code && is_expected, "{options} {message}: {code} {found:#?}");
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_roles_and_limits_apply() -> Result<()> {
    let site = Site::start().await?;
    site.node.mtactl(&["tenant", "create", "acme", "--sender-domains", "shop.example"]).await?;
    let (_, report) = preflight(&site.node, MESSAGE, "--tenant acme").await?;
    assert_eq!(report["data"]["copy"][0]["signature"], json!([]), "the key is not the tenant's");
    let advice = "`mtactl dkim create shop.example --tenant acme`";
    ensure!(problems(&report).iter().any(|line| line.contains(advice)), "{report}");

    let large = format!("{MESSAGE}{}", "x\n".repeat(2_000_000));
    let many = "--to a@inbox.example ".repeat(11);
    for (message, options, error) in [
        (MESSAGE, "--tenant acme --from n@other.example", "550 5.7.1 tenant acme may not use"),
        (MESSAGE, "--tenant other", "other"),
        (MESSAGE, "--vmta other", "no virtual MTA or pool `other`"),
        (MESSAGE, "--source other", "the name of a <source>"),
        (MESSAGE, "--to ann", "not a valid recipient"),
        (MESSAGE, many.as_str(), "at most 10 recipients"),
        ("Hello\n", "", "does not begin with header fields"),
        (large.as_str(), "", "more than 4000000 bytes"),
    ] {
        let (code, report) = preflight(&site.node, message, options).await?;
        ensure!(code == 1 && text(&report["message"]).contains(error), "{options}: {report}");
    }
    ensure!(!site.node.log().contains("mail is refused"), "{}", site.node.log());

    let body = json!({"message": MESSAGE, "vmta": "good", "sender": "n@app.example"});
    assert_eq!(site.post("monitor", &body).await?["error"]["code"], "permission_denied");
    let report = site.post("operator", &body).await?;
    assert_eq!(report["status"], "pass", "{report}");
    assert_eq!(report["copies"][0]["dmarc_policy"], "reject");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn alignment_is_recorded_and_counted() -> Result<()> {
    let site = Site::start().await?;
    // The third and fourth message differ only in that the DMARC record has been found meanwhile.
    let cases = [
        ("n@esp.example", "nokey.example", "none"),
        ("n@nokey.example", "nokey.example", "spf"),
        ("n@app.example", "shop.example", "dkim"),
        ("n@app.example", "shop.example", "both"),
        ("n@x.broken.example", "y.broken.example", "unknown"),
    ];
    for (n, (sender, author, expected)) in cases.into_iter().enumerate() {
        let message = MESSAGE.replace("shop.example", author);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        for copy in 0_u32.. {
            let to = format!("r{n}-{copy}@inbox.example");
            site.send(sender, &to, &message).await?;
            let row = site.node.row("d", &to).await?;
            // Only a further message shows that the lookup in the background has ended.
            let is_pending = expected == "both" && row["dmarcAlignment"] == "dkim";
            if !is_pending || tokio::time::Instant::now() > deadline {
                assert_eq!(row["dmarcAlignment"], expected, "{sender} {author}");
                break;
            }
        }
        let series =
            format!("convoy_dmarc_alignment_recipients_total{{alignment=\"{expected}\"}} 1\n");
        eventually("the metric", async || {
            site.node.get_health("/metrics").await.ok()?.contains(&series).then_some(())
        })
        .await?;
    }
    site.node.stop().await
}

/// Registered domains, each with the tags of its DMARC record, for which both RFCs agree.
const ORDINARY: [(&str, &str); 6] = [
    ("relaxed.com", "p=reject; sp=quarantine"),
    ("strict.com", "p=quarantine; adkim=s; aspf=s"),
    ("mixed.com", "p=reject; aspf=s"),
    ("monitor.com", "p=none"),
    ("nothing.com", ""),
    ("shop.co.uk", "p=reject"),
];

/// Records that RFC 9989 and RFC 7489 treat differently.
const UNUSUAL: [(&str, &str); 6] = [
    ("uni.com", "p=none"),
    ("dept.uni.com", "p=reject; psd=n"),
    ("host.com", "p=reject; psd=y"),
    ("news.solo.com", "p=reject"),
    ("np.com", "p=none; np=reject"),
    ("trial.com", "p=reject; t=y"),
];

/// Cases with the results of RFC 9989 and of RFC 7489.
const DIFFERENCES: [(&str, &str, &str); 6] = [
    ("dept.uni.com dkim uni.com", "fail reject", "pass none"),
    ("a.host.com spf b.host.com", "fail reject", "pass none"),
    ("news.solo.com dkim solo.com", "fail reject", "pass none"),
    ("a.news.solo.com spf news.solo.com", "pass none", "none none"),
    ("missing.np.com spf other.co.uk", "fail reject", "fail none"),
    ("trial.com spf other.co.uk", "fail quarantine", "fail reject"),
];

/// The author domain, the mechanism and the authenticated domain of a case.
fn parts(case: &str) -> [&str; 3] {
    Vec::from_iter(case.split(' ')).try_into().expect("a case has three words")
}

/// The zones in which every domain of the cases, except missing.np.com, has an address, an SPF
/// record and a DKIM key.
fn zones(cases: &[String], key_record: &str) -> Result<Vec<Zone>> {
    let mut records = String::new();
    for (domain, tags) in ORDINARY.iter().chain(&UNUSUAL).filter(|(_, tags)| !tags.is_empty()) {
        writeln!(
            records,
            "_dmarc.{domain}. 300 TXT \"v=DMARC1; {tags}\"\n{domain}. 300 A 192.0.2.1"
        )?;
    }
    let domains = cases.iter().flat_map(|case| [parts(case)[0], parts(case)[2]]);
    for domain in domains.filter(|domain| *domain != "missing.np.com").collect::<BTreeSet<_>>() {
        writeln!(records, "{domain}. 300 A 192.0.2.1\n{domain}. 300 TXT \"v=spf1 a -all\"")?;
        writeln!(records, "s._domainkey.{domain}. 300 TXT \"{key_record}\"")?;
    }
    let zone = |name| {
        let own = records.lines().filter(|line| line.contains(&format!(".{name}. ")));
        Zone { name, signing: Signing::None, records: own.flat_map(|line| [line, "\n"]).collect() }
    };
    Ok(vec![zone("com"), zone("uk")])
}

/// The node's DMARC result and disposition for a case, and the domain whose record applies.
async fn evaluate(node: &Node, case: &str) -> Result<(String, String)> {
    let [author, mechanism, domain] = parts(case);
    let sender = if mechanism == "spf" { domain } else { "no-spf.com" };
    let options = format!("--from n@{sender} --to a@{mechanism}.com --public-address 192.0.2.1");
    let message = format!("From: n@{author}\nSender: n@{domain}\n\nx\n");
    let copy = preflight(node, &message, &options).await?.1["data"]["copy"][0].take();
    let result = text(&copy["source"][0]["dmarc"]);
    let disposition = if result == "fail" { text(&copy["dmarcPolicy"]) } else { "none" };
    Ok((format!("{result} {disposition}"), text(&copy["dmarcDomain"]).to_owned()))
}

/// Runs a script of `tests/dmarc`, and returns its line for each input.
async fn ask(program: &str, script: &str, port: u16, inputs: &[&str]) -> Result<Vec<String>> {
    let script = package_directory().join("dmarc").join(script).display().to_string();
    let output = run(program, &[&[script.as_str(), &port.to_string()], inputs].concat()).await?;
    // Any warnings on standard error come after these lines.
    let lines: Vec<String> = output.lines().take(inputs.len()).map(str::to_owned).collect();
    ensure!(lines.len() == inputs.len(), "{output}");
    Ok(lines)
}

#[tokio::test(flavor = "multi_thread")]
async fn dmarc_results_agree_with_mail_dmarc_and_checkdmarc() -> Result<()> {
    let mut cases = DIFFERENCES.map(|(case, ..)| case.to_owned()).to_vec();
    for (domain, _) in ORDINARY {
        let [news, bounce] = ["news", "bounce"].map(|label| format!("{label}.{domain}"));
        for author in [domain, &news] {
            for passed in [domain, &news, &bounce, "other.co.uk"] {
                cases.extend(["spf", "dkim"].map(|by| format!("{author} {by} {passed}")));
            }
        }
    }
    let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
    let key_line = keys.key("s", "any", "ED25519").await?.replace(", any,", ", *,");
    let zones = zones(&cases, &keys.records["s._domainkey.any"])?;
    let names = SignedZones::start(directory.path(), &zones).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {}\n{key_line}\
         <domain *>\n dkim-sign no\n</domain>\n\
         <domain dkim.com>\n dkim-sign yes\n dkim-identity sender-or-from\n</domain>\n",
        names.address
    );
    let node = Node::start(directory.path(), &config).await?;

    let (cases, port) = (Vec::from_iter(cases.iter().map(String::as_str)), names.address.port());
    let verdicts = ask("perl", "verdicts.pl", port, &cases).await?;
    let python = tools().join("checkdmarc/bin/python").display().to_string();
    let authors = Vec::from_iter(cases.iter().map(|case| parts(case)[0]));
    let locations = ask(&python, "discover.py", port, &authors).await?;
    for ((case, theirs), location) in cases.iter().zip(&verdicts).zip(&locations) {
        let (ours, domain) = evaluate(&node, case).await?;
        match DIFFERENCES.iter().find(|(known, ..)| known == case) {
            Some((_, new, old)) => assert_eq!((&*ours, &**theirs), (*new, *old), "{case}"),
            None => assert_eq!(&ours, theirs, "{case}"),
        }
        // checkdmarc does not look for the policy of a domain that does not exist.
        ensure!(domain == *location || case.starts_with("missing."), "{case}: {domain} {location}");
    }
    let kinds = Vec::from_iter(BTreeSet::from_iter(verdicts));
    assert_eq!(kinds, ["fail none", "fail quarantine", "fail reject", "none none", "pass none"]);
    node.stop().await
}
