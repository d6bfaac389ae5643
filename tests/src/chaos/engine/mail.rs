//! The mail of a scenario: its receivers, limits, tenant and suppressed addresses, and the
//! collection of its results.

use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use convoy_proto::objects::{AddSuppressionsRequest, Suppression};
use rcgen::PublicKeyData as _;

use super::*;
use crate::dns::{self, Entry};
use crate::history::{History, Limit, Row, Rule};
use crate::invariants::replies::{self, Reported};
use crate::objects::Objects;
use crate::test_run::Target;
use crate::{signature, test_message};

/// The domain of the large messages, which the ordinary load does not use.
pub(super) const BULK_DOMAIN: &str = "bulk.example";
/// The domain of each receiver.
pub(super) const DOMAINS: [&str; 5] =
    ["slow.example", "limited.example", "tls.example", "rate.example", BULK_DOMAIN];
/// The receiver that requires TLS. The others do not offer it.
pub(super) const TLS_RECEIVER: usize = 2;
/// The file with the cluster's sealing key.
pub(super) const SEALING_KEY: &str = "sealing.key";
/// A file with a key that has sealed nothing.
pub(super) const OTHER_SEALING_KEY: &str = "another.key";
pub(super) const BULK_QUEUES: &str = "bulk.example/*";
pub(super) const EVENT_STREAM: &str =
    "<acct-file events>\n event-stream yes\n records d, b\n</acct-file>\n";
const TENANT: &str = "load";
/// What `mtad init` adds to the defaults for the delivery of mail.
pub(super) const FEATURES_OF_INIT: &str = "suppress-hard-bounces yes\n";
/// Shorter than the errors of the wrong clocks, so that these would let the entries expire.
const SUPPRESSION_TIME: Duration = Duration::from_secs(2 * 86_400);
/// How long the nodes may take to agree on the last rows and events.
const CONVERGENCE_TIME: Duration = Duration::from_secs(20);

pub(super) fn targets(Limits { connections, per_minute }: Limits) -> Vec<Target> {
    let manner = |low, high| ReceiverPolicy {
        delay: Duration::from_millis(low)..=Duration::from_millis(high),
        ..ReceiverPolicy::default()
    };
    let target = |domain: &str, directives: String, encrypted, manner| Target {
        domain: domain.to_owned(),
        directives,
        encrypted,
        policy: manner,
    };
    let flaky = ReceiverPolicy { defer_recipients: 0.05, defer_messages: 0.05, ..manner(5, 20) };
    let [slow, limited, tls, rate, bulk] = DOMAINS;
    vec![
        // This receiver is slow, so that every node always has a message that is waiting for the
        // reply to its final dot.
        target(slow, String::new(), false, manner(300, 600)),
        target(limited, format!(" max-smtp-out {connections}"), false, manner(150, 350)),
        target(tls, String::new(), true, flaky),
        target(rate, format!(" max-msg-rate {per_minute}/m"), false, manner(5, 20)),
        target(bulk, String::new(), false, manner(0, 0)),
    ]
}

/// Makes a failed attempt wait for longer than mail may, so that no retry hides a faulty node.
pub(super) fn retry_slowly(targets: &mut [Target], scenario: &Scenario) {
    let expiry = if scenario.may_lose_majority { "10m" } else { "3m" };
    // These refusals make no mail wait, and so have no accounting record.
    let policy = &mut targets[TLS_RECEIVER].policy;
    (policy.max_transactions, policy.max_recipients) = (3, 2);
    for target in targets {
        // A random deferral would rightly make its mail wait that long.
        (target.policy.defer_recipients, target.policy.defer_messages) = (0.0, 0.0);
        target.directives += "\n retry-after 10m\n retry-recipients-after 10m";
        // Lookups and connections that are needed only once would not meet the faults.
        target.directives += "\n max-msg-per-connection 5";
        // A backlog of large messages waits for as long as it takes to fill the disks.
        if target.domain != BULK_DOMAIN {
            target.directives += &format!("\n bounce-after {expiry}");
        }
    }
}

pub(super) fn limits(scenario: &Scenario) -> Vec<Limit> {
    let limit = |receiver, rule| Limit { receiver, source: None, rule };
    let minute = Duration::from_secs(60);
    let mut limits = vec![limit(3, Rule::Recipients(scenario.limits.per_minute, minute))];
    // A receiver never learns that a connection has ended with the lease of its source address.
    if scenario.floating != Floating::Both {
        limits.insert(0, limit(1, Rule::Connections(scenario.limits.connections)));
    }
    limits
}

/// The ordinary load, with enough messages for the longest that the scenario may take.
pub(super) fn load(test_run: &TestRun, scenario: &Scenario, options: Options) -> Load {
    let rate = options.rate * scenario.load_share;
    let mut load = test_run.load((rate * time_limit(scenario).as_secs_f64()) as u32);
    load.domains.retain(|domain| domain != BULK_DOMAIN);
    load.pace = Pace::Open(rate);
    load.connections = 12;
    load.per_connection = 10;
    load.recipients = 1..=3;
    load.sizes = vec![300, 2_000, 2_000, 20_000, 200_000];
    load.campaign = true;
    load.bounces = 0.03;
    load.has_suppressed = true;
    load.retries = 30;
    load.returns_home = true;
    load.seed = options.seed;
    load
}

/// The DNS record of the tenant's DKIM key.
pub(super) fn dkim_record() -> (&'static str, Entry) {
    static NAME: LazyLock<String> =
        LazyLock::new(|| format!("{}._domainkey.load.example", signature::SELECTOR));
    static RECORD: LazyLock<String> = LazyLock::new(|| {
        let key = BASE64_STANDARD.encode(signature::KEY.subject_public_key_info());
        format!("v=DKIM1; k=rsa; p={key}")
    });
    (NAME.as_str(), Entry::Text(RECORD.as_str()))
}

/// The directive for a name server that has only that record.
pub(super) async fn name_server(spec: &RunSpec) -> Result<String> {
    let address = dns::serve_on(spec.topology.host(), HashMap::from([dkim_record()])).await?;
    Ok(format!("name-server {address}\n"))
}

/// The directives that give the ordinary mail to the tenant, and that its DKIM key needs.
pub(super) fn tenant_directives(spec: &RunSpec) -> Result<String> {
    for (name, key) in [(SEALING_KEY, 1), (OTHER_SEALING_KEY, 2)] {
        let path = spec.directory.join(name);
        std::fs::write(&path, format!("{key:064x}\n"))?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    }
    let (host, sealing_key) = (spec.topology.host(), spec.directory.join(SEALING_KEY));
    let clients = if host.is_loopback() { "127.0.0.1".to_owned() } else { host.to_string() };
    Ok(format!(
        "sealing-key-file {}\n\
         <source {clients}>\n default-tenant {TENANT}\n</source>\n",
        sealing_key.display()
    ))
}

/// Creates the tenant, with limits that the load does not reach, and its DKIM key.
pub(super) async fn create_tenant(test_run: &TestRun, directory: &Path) -> Result<()> {
    let limits = ["--max-msg-rate", "10000/s", "--max-queued-recipients", "1000000"];
    test_run.cluster.mtactl(0, &[&["tenant", "create", TENANT][..], &limits].concat()).await?;
    let key = signature::write_key(directory)?.display().to_string();
    let import = ["dkim", "import", "load.example", &key, "--selector", signature::SELECTOR];
    let said = test_run.cluster.mtactl(0, &[&import[..], &["--tenant", TENANT]].concat()).await?;
    ensure!(said.contains("which is active"), "{said}");
    Ok(())
}

/// Lists the load's suppressed addresses: all globally, or every other one for the tenant.
pub(super) async fn suppress(test_run: &TestRun, load: &Load, has_tenant: bool) -> Result<()> {
    let expires_at = Some((Timestamp::now() + SUPPRESSION_TIME).as_millis());
    let entry = |(n, to): (usize, Recipient)| Suppression {
        tenant: if has_tenant && n.is_multiple_of(2) { TENANT.to_owned() } else { String::new() },
        address: load.address(to, test_message::Kind::Suppressed),
        expires_at,
        ..Suppression::default()
    };
    let entries: Vec<_> = load.suppressed().enumerate().map(entry).collect();
    let node = Objects::connect(&test_run.cluster.member(0).directory, CONVERGENCE_TIME).await?;
    for entries in entries.chunks(500) {
        node.suppressions().add(AddSuppressionsRequest { entries: entries.to_vec() }).await?;
    }
    Ok(())
}

/// The history of a run whose load has ended, with the events of every replica.
pub(super) async fn history(test_run: &TestRun, load: &Load, sent: Vec<Sent>) -> Result<History> {
    test_run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
    let end = Instant::now() + CONVERGENCE_TIME;
    loop {
        let mut history = test_run.history(sent.clone()).await?;
        history.suppressed = load.suppressed().collect();
        for node in history.replicas.iter().map(|replica| replica.node) {
            let lines = test_run.cluster.mtactl(node, &["--local", "events"]).await?;
            history.events.push((node, lines.lines().filter_map(event).collect()));
        }
        // Mail whose submission got no reply may still be in flight.
        let is_settled = history.events.iter().all(|(_, events)| *events == history.rows);
        if is_settled || Instant::now() > end {
            return Ok(history);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Compares the report with the replies of the receivers, once the last ones can have been counted.
pub(super) async fn check_report(test_run: &TestRun) -> Result<Vec<Violation>> {
    let end = Instant::now() + CONVERGENCE_TIME;
    let by = "provider,source,attempted,cause";
    loop {
        let command = ["report", "--since", "390d", "--by", by, "--csv"];
        let read = async || test_run.cluster.mtactl_any(&command).await.ok();
        let text = eventually("the report", read).await?;
        let mut reported = Reported::new();
        for row in csv::Reader::from_reader(text.as_bytes()).deserialize() {
            let row: HashMap<String, String> = row?;
            let receiver = test_run.receivers.iter().position(|it| it.domain == row["provider"]);
            let is_reply = row["attempted"] != "no" && row["cause"] != "no-reply";
            if let Some(receiver) = receiver.filter(|_| is_reply) {
                let count = |outcome: &str| row[outcome].parse::<u64>();
                let source = row["source"].parse().with_context(|| format!("{row:?}"))?;
                let sums = reported.entry((u8::try_from(receiver)?, source)).or_default();
                sums.accepted += count("delivered")?;
                sums.refused += count("deferred")? + count("bounced")?;
            }
        }
        let found = replies::check(&test_run.traffic(Vec::new()), &reported, Tolerance::default());
        if found.is_empty() || Instant::now() > end {
            return Ok(found);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn event(line: &str) -> Option<Row> {
    let record = serde_json::from_str::<serde_json::Value>(line).ok()?["record"].take();
    let (_, recipient) = test_message::recognise(record["rcpt"].as_str()?)?;
    Some(Row { recipient, delivered: record["type"] == "d" })
}
