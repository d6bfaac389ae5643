//! The benchmark of fair shares: one tenant takes all that it can of a node, and the mail of the
//! other tenants is compared with the same mail on the quiet node.

pub(super) mod clients;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_proto::objects::{CreateApiKeyRequest, NameRequest, Tenant};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::clients::{Client, request};
use super::flow::{MIB, Workload, measure, ms};
use super::objects::{Logins, create_customer, node_directory};
use super::results::{Metric, Sample};
use super::source::Load;
use super::target::NOISE;
use super::testbed::Testbed;
use super::usage::peak_memory;
use crate::node::eventually;
use crate::objects::Objects;
use crate::programs::free_port;

/// The name of the noisy tenant, and of its valid key.
const NOISY: &str = "noisy";
const OTHER_TENANTS: u32 = 4;
/// `total-max-smtp-in` and `total-max-smtp-out`.
const MAX_CONNECTIONS: u32 = 100;
/// The connections to the domain that all tenants write to.
const DOMAIN_CONNECTIONS: u32 = 20;
const DEAD_DOMAINS: u32 = 2 * MAX_CONNECTIONS;
/// A newsletter has this many times the workload's `recipients`.
const NEWSLETTER_FACTOR: u32 = 100;
/// How many newsletters the tenant may have queued, which bounds the run's use of the disk.
const QUEUED_NEWSLETTERS: u32 = 10;
/// The time that the noisy clients get to connect before the measurement begins.
const HEAD_START: Duration = Duration::from_secs(1);

/// The addresses that the scenario needs besides those of every run.
pub(super) struct Endpoints {
    /// The node's listener for transmissions.
    pub(super) api: SocketAddr,
    /// The server of the dead domains. The kernel accepts its connections, and nothing greets them.
    silent: TcpListener,
}

impl Endpoints {
    pub(super) fn open() -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { api: (Ipv4Addr::LOCALHOST, free_port()?).into(), silent: socket.listen(4096)? })
    }

    /// The lines for Convoy's configuration.
    pub(super) fn lines(&self, certificate: &Path) -> Result<String> {
        Ok(format!(
            "total-max-smtp-in {MAX_CONNECTIONS}\ntotal-max-smtp-out {MAX_CONNECTIONS}\n\
             <transmissions-api-listener {}>\n tls-certificate {}\n</transmissions-api-listener>\n\
             <domain d0.bench.example>\n max-smtp-out {DOMAIN_CONNECTIONS}\n</domain>\n\
             <domain *.dead.example>\n smtp-hosts [127.0.0.1]:{}\n</domain>",
            self.api,
            certificate.display(),
            self.silent.local_addr()?.port()
        ))
    }
}

/// Measures the other tenants' mail, first alone and then beside the noisy tenant.
pub(super) async fn noisy_tenant(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let node = Objects::connect(node_directory(stage)?, Duration::from_secs(60)).await?;
    for number in 0..OTHER_TENANTS {
        create_customer(&node, number, true).await?;
    }
    let logins = Some(Arc::new(Logins::of(OTHER_TENANTS)));
    let load = Load { recipients: 1, logins, reconnects: true, ..stage.load(workload)? };
    stage.warm_up(&load).await?;
    let (quiet, quiet_p99) = measure_others(stage, &load).await.context("on the quiet node")?;

    let mut clients = start_noise(stage, &node, NEWSLETTER_FACTOR * workload.recipients).await?;
    sleep(HEAD_START).await;
    let (mut sample, p99) = measure_others(stage, &load).await.context("beside the noise")?;
    clients.shutdown().await;

    let rate = |of: &Sample| of.metrics.get(&Metric::Rate).copied().context("no rate was measured");
    let kept = 100.0 * rate(&sample)? / rate(&quiet)?;
    // These are divided by the number of measured messages, but include the noisy tenant's work.
    for metric in [Metric::Cpu, Metric::BenchCpu, Metric::Written, Metric::WrittenPerReplica] {
        sample.metrics.remove(&metric);
    }
    sample.metrics.extend([
        (Metric::BaselineRate, kept),
        (Metric::TotalP99, p99),
        (Metric::QuietP99, quiet_p99),
        (Metric::P99OverQuiet, p99 / quiet_p99),
        (Metric::PeakMemory, peak_memory(&stage.running.processes) as f64 / MIB),
    ]);
    Ok(sample)
}

/// Returns the sample, and the p99 from submission to delivery in milliseconds.
async fn measure_others(stage: &Testbed<'_>, load: &Load) -> Result<(Sample, f64)> {
    let first = stage.counters.allocated();
    let sample = measure(stage, load.clone()).await?;
    let times = stage.counters.times(first..stage.counters.allocated());
    Ok((sample, ms(&times.total, 0.99)))
}

/// Creates the noisy tenant, queues its first mail, and starts its clients.
async fn start_noise(stage: &Testbed<'_>, node: &Objects, readers: u32) -> Result<JoinSet<()>> {
    let (key, revoked_key) = create_noisy_tenant(node, readers).await?;
    let api = stage.noisy.as_ref().context("the workload has no noisy tenant")?.api;
    let client = Client { api, tls: Arc::clone(&stage.bench.client) };
    let reader = |number| {
        let (address, items) = (format!("{NOISE}{number}@d0.bench.example"), [0; 19]);
        json!({"address": address, "substitution_data": {"items": items.map(|n| json!({"n": n}))}})
    };
    let newsletter = request(&key, &transmission((0..readers).map(reader)));
    let dead = |number| json!({"address": format!("{NOISE}@d{number}.dead.example")});
    let to_dead_domains = request(&key, &transmission((0..DEAD_DOMAINS).map(dead)));

    // The newsletter comes first, or the dead domains would leave it no connection.
    let status = client.post(&newsletter).await?;
    ensure!(status == 200, "the newsletter got the status {status}");
    let flows = async || (stage.target.noise() > 0).then_some(());
    eventually("the newsletter to flow", flows).await?;
    let status = client.post(&to_dead_domains).await?;
    ensure!(status == 200, "the mail to dead domains got the status {status}");

    let single = transmission([reader(0)].into_iter());
    Ok(client.start_all(&newsletter, &request(&key, &single), &request(&revoked_key, &single)))
}

/// Returns a valid key of the tenant, and a revoked one.
async fn create_noisy_tenant(node: &Objects, readers: u32) -> Result<(String, String)> {
    let max_queued_recipients = Some(u64::from(QUEUED_NEWSLETTERS * readers + DEAD_DOMAINS));
    let tenant = Tenant { name: NOISY.to_owned(), max_queued_recipients, ..Tenant::default() };
    node.tenants().create(tenant).await?;
    let create_key = async |name: &str| {
        let (name, tenant) = (name.to_owned(), NOISY.to_owned());
        let request = CreateApiKeyRequest { name, tenant, ..CreateApiKeyRequest::default() };
        anyhow::Ok(node.credentials().create_api_key(request).await?.into_inner().token)
    };
    let keys = (create_key(NOISY).await?, create_key("revoked").await?);
    let revoked = NameRequest { name: "revoked".to_owned(), ..NameRequest::default() };
    node.credentials().revoke_api_key(revoked).await?;
    Ok(keys)
}

/// A transmission that claims to be transactional.
fn transmission(recipients: impl Iterator<Item = Value>) -> String {
    let content =
        json!({"from": "news@noisy.example", "subject": "news", "text": "{{ #items }} items"});
    let recipients: Vec<Value> = recipients.collect();
    json!({"options": {"transactional": true}, "content": content, "recipients": recipients})
        .to_string()
}
