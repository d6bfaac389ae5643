//! Host probe for operators: shows a host's TLS policy, its EHLO reply, the certificate
//! verification result and the decision that delivery would make. A probe sends no mail, does not
//! authenticate, and affects neither the list of broken hosts nor TLS reports.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_config::settings::{SourceHost, VirtualMta};
use convoy_config::{Config, DomainSettings};
use convoy_dns::mx_route::{AwaitedLookups, Candidate};
use convoy_message::RequireTls;
use convoy_proto::text_codec::NO_SOURCE;
use convoy_smtp::client::{Client, Event, SmtpClientOptions};
use convoy_tls::connector::Established;
use convoy_tls::policy::{
    self, AppliedPolicy, Decision, PlaintextReason, RequiredVerification, Step, TlsRptResult,
};
use futures_util::future::select_ok;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::context::SharedContext;
use crate::observe::trace::{TraceLine, Transcript};
use crate::route::connection::{self, ConnectError, default_source};
use crate::route::egress::TunnelRoute;
use crate::route::origin::{self, Origin};
use crate::route::{plan, proxy_dial};
use crate::smtp_connection::driver::{Driver, Stream};
use crate::smtp_connection::raw_stream::RawStream;
use crate::tls::policy_lookup::{HostTlsPolicy, PolicyLookup};

/// Maximum number of probe events buffered for the reader.
const EVENTS_MAX: usize = 256;
/// The number of a queue's hosts that a check tries.
const CHECKED_HOSTS: usize = 2;

/// The parameters of a host probe.
#[derive(Clone, Debug)]
pub struct ProbeOptions {
    /// The queue whose settings apply.
    pub queue: QueueName,
    /// The host to probe.
    pub candidate: Candidate,
    /// Whether to connect to the host, rather than only look up its policy.
    pub connect: bool,
    /// Look up TLSA records even if the settings do not enable DANE.
    pub use_dane: bool,
    /// Look up the MTA-STS policy even if the settings do not enable it.
    pub use_mta_sts: bool,
}

/// One line of a probe's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeEvent {
    /// An informational finding.
    Fact(String),
    /// A step that failed.
    Problem(String),
    /// A line sent to the server.
    Sent(String),
    /// A line received from the server.
    Received(String),
}

struct Prober {
    shared: Arc<SharedContext>,
    settings: Arc<DomainSettings>,
    probe: ProbeOptions,
    /// The only source address to use, if the caller has chosen one.
    source: Option<IpAddr>,
    steps: mpsc::Sender<ProbeEvent>,
}

/// The hosts that a queue would try from `source`, in order, each with the local address of the
/// connection. Without a source, that is the one that the system chooses, if it has a route.
pub(crate) async fn next_hops(
    shared: &SharedContext,
    queue: &QueueName,
    source: Option<IpAddr>,
) -> Result<Vec<(Candidate, Option<IpAddr>)>, String> {
    let config = shared.config.load_full();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let only = source.map(|address| SourceHost { address, host_name: None, way: None });
    let (resolver, sources) = (shared.routing.resolver.as_ref(), only.as_slice());
    let domain = config.mx_domain(&queue.domain, &queue.vmta);
    let route = plan::plan(resolver, &config, &settings, &domain, sources, AwaitedLookups::ForAll);
    let route = route.await.map_err(|no_route| no_route.error.to_string())?;
    let with_local = |to: Candidate| {
        let local = source.or_else(|| default_source(to.address));
        (to, local)
    };
    Ok(route.candidates.into_iter().map(with_local).collect())
}

/// Finds out whether one of a queue's first hosts accepts a connection from a source address that
/// the queue may use.
pub(crate) async fn check_queue(shared: &SharedContext, queue: &QueueName) -> Result<(), String> {
    let SharedContext { routing, runtime, .. } = shared;
    let config = shared.config.load_full();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let sources = plan::sources(&config, &queue.vmta).ok_or("no such virtual MTA")?;
    let domain = config.mx_domain(&queue.domain, &queue.vmta);
    let route = plan::plan(
        &*routing.resolver,
        &config,
        &settings,
        &domain,
        sources,
        AwaitedLookups::ForAll,
    );
    let route = route.await.map_err(|no_route| no_route.error.to_string())?;
    let timeout = settings.connect_timeout;
    let check = async |destination: SocketAddr| {
        let origins =
            origin::candidates(sources, destination.ip(), &*routing.egress, &routing.proxies, 0)?;
        let origin = origins.front().copied().unwrap_or(Origin::SYSTEM);
        match (origin.address(), origin.proxy(), origin.node) {
            (Some(source), Some(way), _) => {
                let from = SocketAddr::new(source, way.port);
                let dialing = proxy_dial::connect(
                    routing,
                    runtime,
                    &shared.config,
                    way,
                    from,
                    destination,
                    timeout,
                );
                dialing.await.map(connection::quit)
            }
            (Some(source), None, Some(node)) => {
                let tunnel =
                    routing.egress.connect(node, TunnelRoute { source, destination, timeout });
                tunnel.await.map(|it| connection::quit(it.stream)).map_err(|it| it.to_string())
            }
            (source, ..) => connection::check(destination, source, timeout).await,
        }
    };
    let hosts = route.candidates.iter().take(CHECKED_HOSTS).map(|it| Box::pin(check(it.address)));
    let checks: Vec<_> = hosts.collect();
    if checks.is_empty() {
        return Err("the queue has no hosts".to_owned());
    }
    select_ok(checks).await.map(drop)
}

/// Starts a probe. The channel closes when the probe has finished.
pub(crate) fn begin(
    shared: &Arc<SharedContext>,
    options: ProbeOptions,
    source: Option<IpAddr>,
) -> mpsc::Receiver<ProbeEvent> {
    let (steps, receiver) = mpsc::channel(EVENTS_MAX);
    let settings = shared.config.load().queue(&options.queue.domain, &options.queue.vmta);
    let reader = steps.clone();
    let prober = Prober { shared: Arc::clone(shared), settings, probe: options, source, steps };
    // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
    shared.runtime.arbiter().spawn(async move {
        tokio::select! {
            () = Box::pin(prober.run()) => {}
            () = reader.closed() => {}
        }
    });
    receiver
}

impl Prober {
    async fn emit(&self, output: ProbeEvent) {
        if self.steps.send(output).await.is_err() {
            // The reader has gone, and so `begin` cancels the probe.
            std::future::pending::<()>().await;
        }
    }

    async fn fact(&self, text: String) {
        self.emit(ProbeEvent::Fact(text)).await
    }

    async fn problem(&self, text: String) {
        self.emit(ProbeEvent::Problem(text)).await
    }

    async fn run(self) {
        self.shared.tls.check_dnssec(&self.settings).await;
        let query = PolicyLookup {
            remote: None,
            tls: &self.shared.tls,
            resolver: self.shared.routing.resolver.as_ref(),
            settings: &self.settings,
            use_dane: self.shared.tls.dnssec.allows_dane(&self.settings) || self.probe.use_dane,
            use_mta_sts: self.settings.use_mta_sts || self.probe.use_mta_sts,
            require: RequireTls::Unasked,
            waited: false,
        };
        let candidate = &self.probe.candidate;
        let assessment = HostTlsPolicy::look_up(query, candidate).await;
        for step in assessment.dane.iter().flat_map(|found| &found.steps) {
            self.fact(step.clone()).await;
        }
        let asked = candidate.domain.as_ref().filter(|_| query.needs_sts());
        if let Some(line) = assessment.sts_line(&candidate.host) {
            self.fact(line).await;
        } else if let Some(domain) = asked {
            let text = "MTA-STS policy: none, as there is no valid record at _mta-sts.";
            self.fact(format!("{text}{domain}")).await;
        }
        let rule = assessment.situation.rule();
        let demand = match (rule.applied, rule.demand) {
            (AppliedPolicy::None, _) => "encryption is switched off (use-starttls no)",
            (_, RequiredVerification::Nothing) => "any certificate is accepted",
            (_, RequiredVerification::Pkix) => {
                "the certificate has to be valid for the host's name"
            }
            (_, RequiredVerification::Tlsa) => "the certificate has to match a TLSA record",
        };
        self.fact(format!("policy {}: {demand}", rule.applied)).await;
        if let Err(decision) = assessment.situation.admits() {
            self.decided(decision).await;
        } else if self.probe.connect {
            self.run_session(&assessment).await;
        }
    }

    /// Reports a policy decision. Returns whether the session continues.
    async fn decided(&self, Decision { step, told: rpt_result }: Decision) -> bool {
        let rpt_result = match rpt_result {
            TlsRptResult::Nothing => String::new(),
            TlsRptResult::Success => "; reported as a success".to_owned(),
            TlsRptResult::Failure(result) => format!("; reported as {result}"),
        };
        let (text, continues) = match step {
            Step::StartTls => ("STARTTLS".to_owned(), true),
            Step::GoOn => (format!("mail is sent over TLS{rpt_result}"), true),
            Step::ClearHere(why) => (format!("mail is sent in plaintext: {why}{rpt_result}"), true),
            Step::ClearOnNewConnection(why) => (
                format!("mail is sent in plaintext, on a new connection: {why}{rpt_result}"),
                false,
            ),
            Step::Leave(leave) => {
                let text = format!("nothing is sent to this host: {}{rpt_result}", leave.text());
                self.problem(text).await;
                return false;
            }
        };
        self.fact(format!("decision: {text}")).await;
        continues
    }

    /// The virtual MTA's name as spelled in the configuration.
    fn vmta<'a>(&self, config: &'a Config) -> &'a str {
        let matches = |vmta: &&VirtualMta| vmta.name.eq_ignore_ascii_case(&self.probe.queue.vmta);
        config.vmtas.values().find(matches).map_or(DEFAULT_VMTA, |vmta| &vmta.name)
    }

    /// Connects from the same source address as real mail would, since receivers treat clients
    /// according to their address, and through a proxy if one is configured. Also returns the
    /// source that was used. That is `None` if the system chose the address, which also happens
    /// when the configured addresses are on other nodes.
    async fn connect(
        &self,
        config: &Config,
        to: SocketAddr,
    ) -> Result<(TcpStream, Option<SourceHost>), String> {
        let timeout = self.settings.connect_timeout;
        let sources = config.source_hosts(self.vmta(config));
        let mut fitting = plan::of_family(sources, to.ip());
        fitting.retain(|source| self.source.is_none_or(|only| only == source.address));
        if sources.iter().all(|source| source.way.is_none()) {
            for source in fitting {
                // With `ip_nonlocal_bind`, binding would not show that the address is missing.
                if !self.shared.routing.egress.places(source.address).here {
                    let Some(only) = self.source else { continue };
                    return Err(format!("{NO_SOURCE} {only}: it is not on this node"));
                }
                match connection::connect(to, Some(source.address), timeout).await {
                    Ok(stream) => return Ok((stream, Some(source.clone()))),
                    Err(ConnectError::Source(_)) if self.source.is_none() => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            let connected = connection::connect(to, None, timeout).await;
            return connected.map(|stream| (stream, None)).map_err(|error| error.to_string());
        }
        let mut reason = String::new();
        for source in self.shared.routing.proxies.usable(fitting, 0)? {
            let Some(way) = &source.way else { continue };
            let from = SocketAddr::new(source.address, way.port);
            let SharedContext { routing, runtime, config, .. } = &*self.shared;
            match proxy_dial::connect(routing, runtime, config, way, from, to, timeout).await {
                Ok(stream) => return Ok((stream, Some(source.clone()))),
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    async fn run_session(&self, assessment: &HostTlsPolicy) {
        let Candidate { host, address, .. } = &self.probe.candidate;
        self.fact(format!("connecting to {host} ({address})")).await;
        let config = self.shared.config.load_full();
        let (stream, source) = match self.connect(&config, *address).await {
            Ok(connected) => connected,
            Err(reason) => return self.problem(format!("{address}: {reason}")).await,
        };
        if let Some(SourceHost { address, way, .. }) = &source {
            let by = way.as_ref().map(|way| format!("by proxy {}, ", way.server));
            self.fact(format!("{}from {address}", by.unwrap_or_default())).await;
        }
        let helo = plan::helo(&config, self.vmta(&config), source.as_ref());
        let mut profile = SmtpClientOptions::of(&self.settings, helo);
        profile.keeps_dialogue = true;
        profile.credentials = None;
        let (lines, reader) = mpsc::channel(EVENTS_MAX);
        let transcript = Arc::new(Transcript::for_reader(lines));
        let client = Client::new(profile, monotonic());
        let driver = Driver::new(client, RawStream::Direct(stream), transcript);
        ProbeSession { prober: self, assessment, driver, reader, in_tls: false }.run().await
    }
}

/// The SMTP session of a probe.
struct ProbeSession<'a> {
    prober: &'a Prober,
    assessment: &'a HostTlsPolicy,
    driver: Driver,
    reader: mpsc::Receiver<TraceLine>,
    in_tls: bool,
}

impl ProbeSession<'_> {
    async fn run(mut self) {
        if self.assessment.is_implicit {
            self.prober.fact("starting implicit TLS".to_owned()).await;
            if !Box::pin(self.handshake()).await {
                return;
            }
        }
        loop {
            let event = self.driver.event().await;
            self.forward_transcript().await;
            let continues = match event {
                Event::Hello if self.in_tls => {
                    self.driver.client.proceed(monotonic());
                    true
                }
                Event::Hello => {
                    let offered = self.driver.client.extensions().starttls;
                    let event =
                        if offered { policy::Event::Offered } else { policy::Event::NotOffered };
                    self.decide(event, "").await
                }
                Event::TlsRefused(_) => self.decide(policy::Event::Refused, "").await,
                Event::StartTls => self.handshake().await,
                Event::Failed(failure)
                    if self.assessment.is_broken_by(
                        &failure,
                        self.in_tls,
                        self.driver.has_tls_error,
                    ) =>
                {
                    self.decide(policy::Event::HandshakeFailed, &failure.to_string()).await
                }
                Event::Failed(failure) => {
                    let text = format!("{}: {failure}", self.prober.probe.candidate.address);
                    return self.prober.problem(text).await;
                }
                Event::Ready | Event::Finishing | Event::Done(_) | Event::Next | Event::Closed => {
                    false
                }
            };
            if !continues {
                break;
            }
        }
        self.driver.quit().await;
        self.forward_transcript().await
    }

    /// Forwards the new transcript lines to the reader.
    async fn forward_transcript(&mut self) {
        while let Ok((_, line)) = self.reader.try_recv() {
            let output = match (line.strip_prefix(">>> "), line.strip_prefix("<<< ")) {
                (Some(text), _) => ProbeEvent::Received(text.to_owned()),
                (_, Some(text)) => ProbeEvent::Sent(text.to_owned()),
                (None, None) => ProbeEvent::Fact(line),
            };
            self.prober.emit(output).await;
        }
    }

    async fn decide(&mut self, event: policy::Event, why: &str) -> bool {
        if !why.is_empty() {
            self.prober.problem(why.to_owned()).await;
        }
        let decision = self.assessment.decide(event);
        if let (Step::ClearHere(PlaintextReason::Remembered), Some(why)) =
            (decision.step, &self.assessment.broken)
        {
            let text =
                format!("TLS is not tried until `mtactl tls forget`, since it failed: {why}");
            self.prober.fact(text).await;
        }
        let continues = self.prober.decided(decision).await;
        match decision.step {
            Step::StartTls => self.driver.client.start_tls(monotonic()),
            Step::ClearHere(_) => self.driver.client.proceed(monotonic()),
            Step::GoOn | Step::ClearOnNewConnection(_) | Step::Leave(_) => {}
        }
        continues
    }

    async fn handshake(&mut self) -> bool {
        let failed = policy::Event::HandshakeFailed;
        let (tls, settings) = (&self.prober.shared.tls, &self.prober.settings.tls);
        let host = &self.prober.probe.candidate.host;
        let (settings, has_share) = tls.post_quantum.settings(settings, host, monotonic());
        let connector = match tls.connectors.get(&settings) {
            Ok(connector) => connector,
            Err(error) => return self.decide(failed, &error.to_string()).await,
        };
        let Stream::Plain(stream) = std::mem::replace(&mut self.driver.stream, Stream::None) else {
            return false;
        };
        let check = self.assessment.check();
        let name = self.assessment.server_name(&self.prober.probe.candidate).to_owned();
        let connecting =
            async { connector.handshake(&name, None, &check)?.run_watched(stream).await };
        let limit = self.assessment.handshake_timeout(&self.prober.settings);
        let (event, why) = match tokio::time::timeout(limit, connecting).await {
            Ok(Ok((stream, established))) => {
                self.driver.stream = Stream::Tls(Box::new(stream));
                return self.secured(established).await;
            }
            Ok(Err(failure)) => (failure.error.event(), failure.to_string()),
            Err(_) => (failed, "the TLS handshake timed out".to_owned()),
        };
        if has_share && event == failed {
            tls.post_quantum.failed(host, monotonic());
            let text = "the post-quantum key share may be the cause; the next attempt omits it";
            self.prober.fact(text.to_owned()).await;
        }
        self.decide(event, &why).await
    }

    async fn secured(&mut self, established: Established) -> bool {
        let Established { summary, group, certificate, verdict, record, fault, .. } = &established;
        self.prober.fact(format!("{summary}, key exchange {group}")).await;
        self.prober.fact(certificate.clone()).await;
        let by = record.as_ref().map(|record| format!(" by TLSA {record}")).unwrap_or_default();
        let why = fault.as_ref().map(|fault| format!(": {fault}")).unwrap_or_default();
        self.prober.fact(format!("verdict {verdict}{by}{why}")).await;
        let continues = self.decide(policy::Event::Secured(established.seen), "").await;
        if continues {
            self.in_tls = true;
            self.driver.tls_started(self.assessment.is_implicit);
        }
        continues
    }
}
