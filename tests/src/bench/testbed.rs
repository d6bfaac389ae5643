//! The environment of a benchmark run: a freshly started system, the target server behind it, and
//! the delivery counters.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::campaign::Campaign;
use super::counters::RecipientCounters;
use super::flow::{Content, Receivers, Workload};
use super::hosts::Hosts;
use super::message::MessageGenerator;
use super::noisy::Endpoints;
use super::results::Sample;
use super::serial::NodeTimes;
use super::source::{Amount, Generator, Load, send};
use super::systems::{Running, System, SystemSetup};
use super::target::Target;
use super::{features, tenant_keys, virtual_mtas};
use crate::certificates::{TestCa, client_config};
use crate::cluster::fresh_directory;
use crate::endpoint::Endpoint;
use crate::node::program;
use crate::proxy::{LinkConditions, Proxy};
use crate::signature;

/// The settings and certificates that all runs share.
pub struct Bench {
    pub(super) directory: PathBuf,
    certificate: PathBuf,
    dkim_key: PathBuf,
    /// The TLS configuration of the source, with session resumption enabled.
    pub client: Arc<rustls::ClientConfig>,
    /// The TLS configuration of the target.
    pub server: Arc<rustls::ServerConfig>,
    /// The TLS configuration of a target with an RSA certificate.
    rsa_server: Arc<rustls::ServerConfig>,
    /// The directory in which Haraka and Exim are installed.
    pub peers: PathBuf,
    /// The directory with the programs of an earlier release.
    pub release: Option<PathBuf>,
    /// The other machines on which Convoy runs.
    pub hosts: Option<Arc<Hosts>>,
    /// Extra lines for Convoy's configuration.
    pub lines: Vec<String>,
    /// Whether to keep the systems' directories after a run.
    pub keep: bool,
    /// The seed for message contents and sizes.
    pub seed: u32,
}

/// A running system under test, with its target and counters.
pub struct Testbed<'a> {
    /// The settings that all runs share.
    pub bench: &'a Bench,
    /// The system under test.
    pub system: System,
    /// The workload for which the system was started.
    pub(super) workload: &'a Workload,
    /// The system's working directory.
    pub directory: PathBuf,
    /// The system's processes and listeners.
    pub running: Running,
    /// The server to which the system delivers.
    pub target: Target,
    /// The timestamps and delivery counts of all recipients.
    pub counters: Arc<RecipientCounters>,
    /// The addresses for the noisy tenant, if the workload has one.
    pub(super) noisy: Option<Endpoints>,
    /// The endpoint for all events, if the workload has the features.
    pub(super) webhook: Option<Arc<Endpoint>>,
    campaign: Option<Arc<Campaign>>,
}

/// The number of recipients that a run can send beyond a fixed number of messages.
const SPARE_RECIPIENTS: u32 = 4_000_000;
/// The number of unmeasured messages sent first, to open connections and files and to fill caches.
const WARM_UP: u32 = 500;
/// The timeout for a whole run.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);

impl Bench {
    /// Empties the directory and creates certificates in it.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not writable.
    pub fn new(directory: &Path) -> Result<Self> {
        let directory = fresh_directory(&directory.display().to_string())?;
        let authority = TestCa::new("bench")?;
        let identity = authority.issue(&["localhost", "127.0.0.1"])?;
        Ok(Self {
            certificate: identity.write(&directory.join("server.pem"))?,
            client: client_config(&authority.pem())?,
            server: identity.server_config(None)?,
            rsa_server: authority.issue_rsa(&["localhost", "127.0.0.1"])?.server_config(None)?,
            dkim_key: signature::write_key(&directory)?,
            directory,
            peers: PathBuf::new(),
            release: None,
            hosts: None,
            lines: Vec::new(),
            keep: false,
            seed: 1,
        })
    }

    /// Starts a system, measures it with `play`, stops it, and checks that all mail arrived exactly
    /// once.
    ///
    /// # Errors
    ///
    /// Fails if the system does not start, rejects mail, or loses or duplicates a message.
    pub async fn run(
        &self,
        system: System,
        workload: &Workload,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.run_in("system", system, workload, play).await
    }

    async fn run_in(
        &self,
        directory: &str,
        system: System,
        workload: &Workload,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        let counters = Arc::new(RecipientCounters::new(capacity(workload)));
        let campaign = self.campaign(system, workload);
        let is_rsa = workload.receivers != Receivers::OneWithEcdsa;
        let tls = Arc::clone(if is_rsa { &self.rsa_server } else { &self.server });
        let (host, behaviour) = (self.address(), workload.target.clone());
        let target = Target::start(host, &counters, tls, behaviour, campaign.clone()).await?;
        let hops = if workload.receivers == Receivers::EachWithRsa { workload.domains } else { 0 };
        let directory = fresh_directory(&self.directory.join(directory).display().to_string())?;
        let mut lines = self.lines(workload, &directory).await?;
        let init_settings = self.init_settings(system, workload, &directory).await?;
        let webhook = if workload.has_features { Some(Endpoint::start(200).await?) } else { None };
        let noisy = workload.has_noisy_tenant.then(Endpoints::open).transpose()?;
        if let Some(endpoints) = &noisy {
            lines.push(endpoints.lines(&self.certificate)?);
        }
        let proxy = delay(target.address, workload.target_round_trip).await?;
        let setting = SystemSetup {
            directory: directory.clone(),
            certificate: self.certificate.clone(),
            target: proxy.as_ref().map_or(target.address, |proxy| proxy.address),
            target_encrypted: target.encrypted,
            hops: target.add_hops(hops)?,
            dkim_key: campaign.as_ref().map(|_| self.dkim_key.clone()),
            reply_delay: *workload.target.policy.delay.end(),
            rate_limit: workload.rate_limit,
            has_proxies: workload.round_trip.is_some(),
            sync_delay: workload.sync_delay,
            peers: self.peers.clone(),
            release: self.release.clone(),
            hosts: self.hosts.clone(),
            init_settings,
            lines,
        };
        let running = Box::pin(system.start(&setting)).await?;
        let mut stage = Testbed {
            bench: self,
            system,
            workload,
            directory,
            running,
            target,
            counters,
            noisy,
            webhook,
            campaign,
        };
        let played = tokio::time::timeout(RUN_TIMEOUT, play(&mut stage)).await;
        let played = played.context("the run timed out").flatten();
        if played.is_err() {
            eprintln!("{}", stage.running.log().await);
        }
        stage.running.stop().await?;
        let sample = played?;
        stage.counters.check_exactly_once()?;
        if !self.keep {
            std::fs::remove_dir_all(stage.directory)?;
        }
        Ok(sample)
    }

    /// The lines that a workload adds to Convoy's configuration.
    async fn lines(&self, workload: &Workload, directory: &Path) -> Result<Vec<String>> {
        let mut lines = [vec![workload.lines.to_owned()], self.lines.clone()].concat();
        // A node looks up its DKIM keys, and must not ask a real name server.
        if matches!(workload.content, Content::Campaign(_)) || workload.virtual_mtas > 0 {
            lines.push(tenant_keys::publish(self.address()).await?);
        }
        if workload.has_tenant_keys {
            lines.push(tenant_keys::write_sealing_key(directory)?);
        }
        if workload.virtual_mtas > 0 {
            lines.push(virtual_mtas::lines(directory, workload.virtual_mtas)?);
        }
        Ok(lines)
    }

    /// The settings of `mtad init`, if the system needs them.
    async fn init_settings(
        &self,
        system: System,
        workload: &Workload,
        directory: &Path,
    ) -> Result<Option<String>> {
        let is_convoy = system.nodes().is_some() || system == System::Remote;
        if !(is_convoy && workload.is_as_installed) {
            return Ok(None);
        }
        features::init_settings(&self.mtad(system), directory).await.map(Some)
    }

    /// The `mtad` that a system runs.
    pub(super) fn mtad(&self, system: System) -> PathBuf {
        let release = self.release.as_ref().filter(|_| system.is_release());
        release.map_or_else(|| program("mtad"), |programs| programs.join("mtad"))
    }

    /// The address on which the servers in this process listen.
    fn address(&self) -> IpAddr {
        self.hosts.as_ref().map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |hosts| hosts.local)
    }

    fn campaign(&self, system: System, workload: &Workload) -> Option<Arc<Campaign>> {
        let Content::Campaign(form) = workload.content else { return None };
        let (size, is_signed) = (*workload.sizes.first()?, system != System::Straight);
        Some(Arc::new(Campaign::new(form, size, workload.domains, self.seed, is_signed)))
    }
}

/// Starts a proxy in front of the target, if there is a round-trip time to add.
async fn delay(target: SocketAddr, round_trip: Option<Duration>) -> Result<Option<Proxy>> {
    let Some(round_trip) = round_trip else { return Ok(None) };
    let proxy = Proxy::start(SocketAddr::new(target.ip(), 0), target).await?;
    proxy.set(LinkConditions::round_trip(round_trip));
    Ok(Some(proxy))
}

/// The maximum number of recipients in a run.
const fn capacity(workload: &Workload) -> u32 {
    match workload.amount {
        Amount::Messages(count) => {
            count.saturating_mul(workload.recipients).saturating_add(SPARE_RECIPIENTS)
        }
        Amount::Time(_) => SPARE_RECIPIENTS,
    }
}

impl Testbed<'_> {
    /// Runs a second instance of the same system, with its own target, while this one keeps
    /// running.
    ///
    /// # Errors
    ///
    /// As [`Bench::run`].
    pub async fn run_second_instance(
        &self,
        workload: &Workload,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.bench.run_in("second", self.system, workload, play).await
    }

    /// Builds the source's load for a workload.
    ///
    /// # Errors
    ///
    /// Fails if the workload needs implicit TLS and the system has no such listener.
    pub fn load(&self, workload: &Workload) -> Result<Load> {
        let Running { listeners, encrypted, .. } = &self.running;
        let to = if workload.implicit { encrypted } else { listeners };
        ensure!(!to.is_empty(), "the system has no listener with implicit TLS");
        Ok(Load {
            to: to.clone(),
            tls: Arc::clone(&self.bench.client),
            implicit: workload.implicit,
            sessions: workload.sessions,
            per_connection: workload.per_connection,
            recipients: workload.recipients,
            generator: self.generator(workload),
            rate: workload.rate,
            amount: workload.amount,
            logins: None,
            reconnects: false,
        })
    }

    fn generator(&self, workload: &Workload) -> Generator {
        if let Some(campaign) = &self.campaign {
            return Generator::Campaign(Arc::clone(campaign));
        }
        let random = MessageGenerator::new(&workload.sizes, workload.domains, self.bench.seed)
            .with_virtual_mtas(workload.virtual_mtas);
        let scatters = workload.content == Content::Scattered;
        Generator::Random(Arc::new(if scatters { random.scattered() } else { random }))
    }

    /// Sends unmeasured warm-up mail. Random mail goes at least once to each domain and through
    /// each virtual MTA; a campaign keeps meeting new domains, as it does in production.
    ///
    /// # Errors
    ///
    /// Fails if not all of it is delivered.
    pub async fn warm_up(&self, load: &Load) -> Result<()> {
        let amount = Amount::Messages(match &load.generator {
            Generator::Random(random) => {
                WARM_UP.max(random.domains()).max(self.workload.virtual_mtas)
            }
            Generator::Campaign(_) => WARM_UP,
        });
        let load = Load { amount, rate: None, recipients: 1, ..load.clone() };
        send(load, &self.counters).await.context("warming up")?;
        self.wait_delivered().await.context("warming up")
    }

    /// Waits until the target has all mail so far, and the webhook, if there is one, its events.
    pub(super) async fn wait_delivered(&self) -> Result<()> {
        self.counters.wait_delivered().await?;
        let Some(webhook) = &self.webhook else { return Ok(()) };
        features::wait_for_events(webhook, self.counters.allocated()).await
    }

    /// The times that each node reports in its metrics; none if the run does not need them.
    pub(super) fn node_times(&self, pages: &[String]) -> Result<Vec<NodeTimes>> {
        let has_parts = self.workload.reads_serial_parts && !self.system.is_release();
        if !has_parts && self.system != System::Remote {
            return Ok(Vec::new());
        }
        pages.iter().map(String::as_str).map(NodeTimes::parse).collect()
    }
}
