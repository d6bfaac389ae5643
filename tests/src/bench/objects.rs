//! The benchmarks of many tenants and of a large suppression list. Each compares the system with a
//! second instance that does not have them.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use convoy_proto::objects::{CreateApiKeyRequest, CreateUserRequest, Rate, Tenant};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::flow::{MIB, Workload, measure};
use super::results::{Metric, Sample};
use super::source::{Amount, Load, send};
use super::tenant_keys;
use super::testbed::Testbed;
use crate::node::program;
use crate::objects::Objects;
use crate::programs::run;

const TENANTS: u32 = 10_000;
const KEYS_PER_TENANT: u32 = 5;
/// The number of clients that create objects at the same time.
const CLIENTS: u32 = 50;
const PASSWORD: &str = "bench";
/// The cheapest SHA-crypt hash of [`PASSWORD`], so that logins do not dominate the run.
const PASSWORD_HASH: &str = "$5$rounds=1000$bench$YWzIre2sDUffulM2b/XxCXlZCes8RKkGXRs4qnVhhE1";
const SUPPRESSED: u64 = 10_000_000;
/// Messages per second during the import.
const RATE_DURING_IMPORT: f64 = 200.0;
/// How often each of the two systems is measured.
const ALTERNATIONS: u32 = 5;

/// The users of the tenants, which connections use in rotation.
#[derive(Debug)]
pub struct Logins {
    users: u32,
    next: AtomicU32,
}

impl Default for Logins {
    fn default() -> Self {
        Self::of(TENANTS)
    }
}

impl Logins {
    /// Uses only the first `users` users.
    pub(super) const fn of(users: u32) -> Self {
        Self { users, next: AtomicU32::new(0) }
    }

    /// The `AUTH` command for the next user.
    pub(super) fn next_command(&self) -> String {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.users;
        format!("AUTH PLAIN {}\r\n", BASE64_STANDARD.encode(format!("\0u{number}\0{PASSWORD}")))
    }
}

/// Measures mail from the users of many tenants. In the baseline, the same users have no tenant.
pub(super) async fn tenants(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let began = Instant::now();
    create_customers(stage, true, workload.has_tenant_keys).await?;
    let took = began.elapsed();
    let load =
        |stage: &Testbed<'_>| Ok(Load { logins: Some(Arc::default()), ..stage.load(workload)? });
    let compared = async |baseline: &mut Testbed<'_>| {
        create_customers(baseline, false, false).await?;
        compare(stage, baseline, load).await
    };
    let mut sample = stage.run_second_instance(workload, compared).await?;
    sample.metrics.insert(Metric::LoadTime, took.as_secs_f64());
    Ok(sample)
}

async fn create_customers(stage: &Testbed<'_>, with_tenants: bool, with_keys: bool) -> Result<()> {
    let node = Objects::connect(node_directory(stage)?, Duration::from_secs(60)).await?;
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let node = node.clone();
        clients.spawn(async move {
            for number in (first..TENANTS).step_by(CLIENTS as usize) {
                create_customer(&node, number, with_tenants).await?;
                for key in (0..KEYS_PER_TENANT).filter(|_| with_keys) {
                    let (tenant, selector) = (format!("t{number}"), format!("t{number}-{key}"));
                    tenant_keys::import(&node, &tenant, &selector).await?;
                }
            }
            anyhow::Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

/// Creates the user that [`Logins`] uses as number `number`, and optionally its tenant.
pub(super) async fn create_customer(node: &Objects, number: u32, with_tenant: bool) -> Result<()> {
    let tenant = if with_tenant { create_tenant(node, number).await? } else { String::new() };
    let (name, password_hash) = (format!("u{number}"), Some(PASSWORD_HASH.to_owned()));
    let user = CreateUserRequest { name, tenant, password_hash, ..CreateUserRequest::default() };
    node.credentials().create_user(user).await?;
    Ok(())
}

/// Creates a tenant with its API keys, and with limits that the benchmark does not reach.
async fn create_tenant(node: &Objects, number: u32) -> Result<String> {
    let name = format!("t{number}");
    let tenant = Tenant {
        name: name.clone(),
        sender_domains: vec![super::campaign::SENDER_DOMAIN.to_owned()],
        max_message_rates: vec![Rate { count: 1_000_000, period_seconds: 3600 }],
        max_queued_recipients: Some(1_000_000),
        ..Tenant::default()
    };
    node.tenants().create(tenant).await?;
    for key in 0..KEYS_PER_TENANT {
        let (name, tenant) = (format!("{name}-{key}"), name.clone());
        let request = CreateApiKeyRequest { name, tenant, ..CreateApiKeyRequest::default() };
        node.credentials().create_api_key(request).await?;
    }
    Ok(name)
}

/// Imports a suppression list with `mtactl` while mail flows, and then measures mail to addresses
/// that are not on it.
pub(super) async fn suppression(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let (file, socket) =
        (stage.directory.join("list.csv"), node_directory(stage)?.join("mtad.sock"));
    let path = file.clone();
    spawn_blocking(move || write_list(&path)).await??;
    let [mtactl, socket, file] =
        [program("mtactl"), socket, file].map(|path| path.display().to_string());
    let import = tokio::spawn(async move {
        let began = Instant::now();
        let said = run(&mtactl, &["--socket", &socket, "suppress", "import", &file]).await?;
        // The command also succeeds if it has skipped lines.
        ensure!(said.contains(&format!("Added {SUPPRESSED} addresses")), "{said}");
        anyhow::Ok(began.elapsed())
    });
    let (rate, amount) = (Some(RATE_DURING_IMPORT), Amount::Time(Duration::from_secs(5)));
    while !import.is_finished() {
        send(Load { rate, amount, ..stage.load(workload)? }, &stage.counters).await?;
    }
    let took = import.await??;
    let load = |stage: &Testbed<'_>| stage.load(workload);
    let compared = async |baseline: &mut Testbed<'_>| compare(stage, baseline, load).await;
    let mut sample = stage.run_second_instance(workload, compared).await?;
    sample.metrics.insert(Metric::LoadTime, took.as_secs_f64());
    Ok(sample)
}

/// Writes distinct addresses in no particular order, in the same key range as the recipients.
fn write_list(path: &Path) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    writeln!(file, "email,reason")?;
    for number in 0..SUPPRESSED {
        let mixed = number * 2_654_435_761 % (1 << 32);
        writeln!(file, "m{mixed}.customer@d{}.bench.example,unsubscribed", mixed % 2000)?;
    }
    Ok(file.flush()?)
}

pub(super) fn node_directory<'a>(stage: &'a Testbed<'_>) -> Result<&'a Path> {
    stage.running.node_directory().context("only Convoy has replicated objects")
}

/// Measures both systems alternately. Returns the last sample of `stage`, with the comparison.
pub(super) async fn compare(
    stage: &Testbed<'_>,
    baseline: &Testbed<'_>,
    load: impl Fn(&Testbed<'_>) -> Result<Load>,
) -> Result<Sample> {
    let systems = [(baseline, load(baseline)?), (stage, load(stage)?)];
    let (mut rates, mut sample) = ([0.0; 2], Sample::default());
    for (system, load) in &systems {
        system.warm_up(load).await?;
    }
    for _ in 0..ALTERNATIONS {
        for ((system, load), total) in systems.iter().zip(&mut rates) {
            sample = measure(system, load.clone()).await?;
            *total += sample.metrics.get(&Metric::Rate).context("the run measured no rate")?;
        }
    }
    let memory =
        |system: &Testbed<'_>| super::usage::memory(&system.running.processes) as f64 / MIB;
    let nodes = f64::from(stage.system.nodes().unwrap_or(1));
    sample.metrics.insert(Metric::BaselineRate, 100.0 * rates[1] / rates[0]);
    sample.metrics.insert(Metric::ExtraMemory, (memory(stage) - memory(baseline)) / nodes);
    Ok(sample)
}
