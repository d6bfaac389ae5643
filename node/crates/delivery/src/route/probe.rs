//! Host probe for operators: shows a host's TLS policy, its EHLO reply, the certificate
//! verification result and the decision that delivery would make. A probe sends no mail, does not
//! authenticate, and affects neither the list of broken hosts nor TLS reports.

use std::net::SocketAddr;
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_config::settings::{SourceHost, VirtualMta};
use convoy_config::{Config, DomainSettings};
use convoy_dns::mx_route::Candidate;
use convoy_message::RequireTls;
use convoy_smtp::client::{Client, Event, Profile};
use convoy_tls::connector::Established;
use convoy_tls::policy::{self, Applied, Clear, Decision, Demand, Step, Told};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::connection::{self, ConnectError, Driver, Stream, Wire};
use super::{plan, proxies};
use crate::context::Environment;
use crate::observe::trace::{Dialogue, TraceLine};
use crate::outcome::classify;
use crate::session::HANDSHAKE_TIMEOUT;
use crate::tls::policy_lookup::{Asker, Assessment};

/// Maximum number of probe events buffered for the reader.
const STEPS_MAX: usize = 256;

/// The parameters of a host probe.
#[derive(Clone, Debug)]
pub struct Visit {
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
pub enum Sight {
    /// An informational finding.
    Fact(String),
    /// A step that failed.
    Problem(String),
    /// A line sent to the server.
    Sent(String),
    /// A line received from the server.
    Received(String),
}

/// The receiver of the probe's output has been dropped.
struct Gone;

struct Visitor {
    env: Arc<Environment>,
    settings: Arc<DomainSettings>,
    visit: Visit,
    steps: mpsc::Sender<Sight>,
}

/// Starts a probe. The channel closes when the probe has finished.
pub(crate) fn begin(env: &Arc<Environment>, visit: Visit) -> mpsc::Receiver<Sight> {
    let (steps, receiver) = mpsc::channel(STEPS_MAX);
    let settings = env.config.load().queue(&visit.queue.domain, &visit.queue.vmta);
    let visitor = Visitor { env: Arc::clone(env), settings, visit, steps };
    // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
    env.arbiter().spawn(async move {
        let _gone = Box::pin(visitor.run()).await;
    });
    receiver
}

impl Visitor {
    async fn tell(&self, sight: Sight) -> Result<(), Gone> {
        self.steps.send(sight).await.map_err(|_| Gone)
    }

    async fn fact(&self, text: String) -> Result<(), Gone> {
        self.tell(Sight::Fact(text)).await
    }

    async fn problem(&self, text: String) -> Result<(), Gone> {
        self.tell(Sight::Problem(text)).await
    }

    async fn run(self) -> Result<(), Gone> {
        let asker = Asker {
            env: &self.env,
            settings: &self.settings,
            use_dane: self.settings.use_dane || self.visit.use_dane,
            use_mta_sts: self.settings.use_mta_sts || self.visit.use_mta_sts,
            require: RequireTls::Unasked,
            waited: false,
        };
        let candidate = &self.visit.candidate;
        let assessment = Assessment::of(asker, candidate).await;
        for step in assessment.dane.iter().flat_map(|found| &found.steps) {
            self.fact(step.clone()).await?;
        }
        let asked = candidate.domain.as_ref().filter(|_| asker.asks_sts());
        if let Some(line) = assessment.sts_line(&candidate.host) {
            self.fact(line).await?;
        } else if let Some(domain) = asked {
            let text = "MTA-STS policy: none, as there is no valid record at _mta-sts.";
            self.fact(format!("{text}{domain}")).await?;
        }
        let rule = assessment.situation.rule();
        let demand = match (rule.applied, rule.demand) {
            (Applied::None, _) => "encryption is switched off (use-starttls no)",
            (_, Demand::Nothing) => "any certificate is accepted",
            (_, Demand::Pkix) => "the certificate has to be valid for the host's name",
            (_, Demand::Tlsa) => "the certificate has to match a TLSA record",
        };
        self.fact(format!("policy {}: {demand}", rule.applied)).await?;
        if let Err(decision) = assessment.situation.admits() {
            return self.decided(decision).await.map(drop);
        }
        if self.visit.connect { self.talk(&assessment).await } else { Ok(()) }
    }

    /// Reports a policy decision. Returns whether the session continues.
    async fn decided(&self, Decision { step, told }: Decision) -> Result<bool, Gone> {
        let told = match told {
            Told::Nothing => String::new(),
            Told::Success => "; reported as a success".to_owned(),
            Told::Failure(result) => format!("; reported as {result}"),
        };
        let (text, goes_on) = match step {
            Step::StartTls => ("STARTTLS".to_owned(), true),
            Step::GoOn => (format!("mail goes out inside TLS{told}"), true),
            Step::ClearHere(why) => (format!("mail goes out in plaintext: {why}{told}"), true),
            Step::ClearOnNewConnection(why) => {
                (format!("mail goes out in plaintext, on a new connection: {why}{told}"), false)
            }
            Step::Leave(leave) => {
                let text = format!("nothing is sent to this host: {}{told}", leave.text());
                self.problem(text).await?;
                return Ok(false);
            }
        };
        self.fact(format!("decision: {text}")).await?;
        Ok(goes_on)
    }

    /// The virtual MTA's name as spelled in the configuration.
    fn vmta<'a>(&self, config: &'a Config) -> &'a str {
        let is_meant = |vmta: &&VirtualMta| vmta.name.eq_ignore_ascii_case(&self.visit.queue.vmta);
        config.vmtas.values().find(is_meant).map_or(DEFAULT_VMTA, |vmta| &vmta.name)
    }

    /// Connects from the same source address as real mail, since receivers judge by it, and through
    /// a proxy if one is configured. Also returns the source, unless the system chose it or another
    /// node has it.
    async fn connect(
        &self,
        config: &Config,
        to: SocketAddr,
    ) -> Result<(TcpStream, Option<SourceHost>), String> {
        let timeout = self.settings.connect_timeout;
        let sources = plan::sources(config, self.vmta(config)).unwrap_or_default();
        let fitting = plan::of_family(sources, to.ip());
        if sources.iter().all(|source| source.way.is_none()) {
            for source in fitting {
                match connection::connect(to, Some(source.address), timeout).await {
                    Ok(stream) => return Ok((stream, Some(source.clone()))),
                    Err(ConnectError::Source(_)) => {}
                    Err(ConnectError::Server(reason)) => return Err(reason),
                }
            }
            let connected = connection::connect(to, None, timeout).await;
            return connected.map(|stream| (stream, None)).map_err(|error| error.to_string());
        }
        let mut reason = String::new();
        for source in self.env.proxies.usable(fitting, 0)? {
            let Some(way) = &source.way else { continue };
            let from = SocketAddr::new(source.address, way.port);
            match proxies::connect(&self.env, way, from, to, timeout).await {
                Ok(stream) => return Ok((stream, Some(source.clone()))),
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    async fn talk(&self, assessment: &Assessment) -> Result<(), Gone> {
        let Candidate { host, address, .. } = &self.visit.candidate;
        self.fact(format!("connecting to {host} ({address})")).await?;
        let config = self.env.config.load_full();
        let (stream, source) = match self.connect(&config, *address).await {
            Ok(connected) => connected,
            Err(reason) => return self.problem(format!("{address}: {reason}")).await,
        };
        if let Some(SourceHost { address, way, .. }) = &source {
            let by = way.as_ref().map(|way| format!("by proxy {}, ", way.server));
            self.fact(format!("{}from {address}", by.unwrap_or_default())).await?;
        }
        let helo = plan::helo(&config, self.vmta(&config), source.as_ref());
        let mut profile = Profile::of(&self.settings, helo);
        profile.keeps_dialogue = true;
        profile.credentials = None;
        let (lines, reader) = mpsc::channel(STEPS_MAX);
        let dialogue = Arc::new(Dialogue::to(lines));
        let client = Client::new(profile, monotonic());
        let driver = Driver::new(client, Wire::Straight(stream), dialogue);
        Talk { visitor: self, assessment, driver, reader, in_tls: false }.run().await
    }
}

/// The SMTP session of a probe.
struct Talk<'a> {
    visitor: &'a Visitor,
    assessment: &'a Assessment,
    driver: Driver,
    reader: mpsc::Receiver<TraceLine>,
    in_tls: bool,
}

impl Talk<'_> {
    async fn run(mut self) -> Result<(), Gone> {
        loop {
            let event = self.driver.event().await;
            self.pass_on().await?;
            let goes_on = match event {
                Event::Hello if self.in_tls => {
                    self.driver.client.proceed(monotonic());
                    true
                }
                Event::Hello => {
                    let offered = self.driver.client.extensions().starttls;
                    let event =
                        if offered { policy::Event::Offered } else { policy::Event::NotOffered };
                    self.decide(event, "").await?
                }
                Event::TlsRefused(_) => self.decide(policy::Event::Refused, "").await?,
                Event::StartTls => self.handshake().await?,
                Event::Failed(failure) if classify::breaks_tls(&failure, self.in_tls) => {
                    self.decide(policy::Event::HandshakeFailed, &failure.to_string()).await?
                }
                Event::Failed(failure) => {
                    let text = format!("{}: {failure}", self.visitor.visit.candidate.address);
                    return self.visitor.problem(text).await;
                }
                Event::Ready | Event::Finishing | Event::Done(_) | Event::Next | Event::Closed => {
                    false
                }
            };
            if !goes_on {
                break;
            }
        }
        if self.driver.client.may_quit() {
            self.driver.quit().await;
        }
        self.pass_on().await
    }

    /// Forwards the new transcript lines to the reader.
    async fn pass_on(&mut self) -> Result<(), Gone> {
        while let Ok((_, line)) = self.reader.try_recv() {
            let sight = match (line.strip_prefix(">>> "), line.strip_prefix("<<< ")) {
                (Some(text), _) => Sight::Received(text.to_owned()),
                (_, Some(text)) => Sight::Sent(text.to_owned()),
                (None, None) => Sight::Fact(line),
            };
            self.visitor.tell(sight).await?;
        }
        Ok(())
    }

    async fn decide(&mut self, event: policy::Event, why: &str) -> Result<bool, Gone> {
        if !why.is_empty() {
            self.visitor.problem(why.to_owned()).await?;
        }
        let decision = self.assessment.situation.decide(event);
        if let (Step::ClearHere(Clear::Remembered), Some(why)) =
            (decision.step, &self.assessment.broken)
        {
            let text =
                format!("TLS is not tried until `mtactl tls forget`, since it failed: {why}");
            self.visitor.fact(text).await?;
        }
        let goes_on = self.visitor.decided(decision).await?;
        match decision.step {
            Step::StartTls => self.driver.client.start_tls(monotonic()),
            Step::ClearHere(_) => self.driver.client.proceed(monotonic()),
            Step::GoOn | Step::ClearOnNewConnection(_) | Step::Leave(_) => {}
        }
        Ok(goes_on)
    }

    async fn handshake(&mut self) -> Result<bool, Gone> {
        let failed = policy::Event::HandshakeFailed;
        let connector = match self.visitor.env.connectors.get(&self.visitor.settings.tls) {
            Ok(connector) => connector,
            Err(error) => return self.decide(failed, &error.to_string()).await,
        };
        let Stream::Clear(stream) = std::mem::replace(&mut self.driver.stream, Stream::None) else {
            return Ok(false);
        };
        let check = self.assessment.check();
        let name = self.assessment.server_name(&self.visitor.visit.candidate).to_owned();
        let connecting = connector.connect(stream, &name, &check);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await {
            Ok(Ok((stream, established))) => {
                self.driver.stream = Stream::Tls(Box::new(stream));
                self.secured(established).await
            }
            Ok(Err(error)) => self.decide(error.event(), &error.to_string()).await,
            Err(_) => self.decide(failed, "the TLS handshake timed out").await,
        }
    }

    async fn secured(&mut self, established: Established) -> Result<bool, Gone> {
        let Established { summary, group, certificate, verdict, record, fault, .. } = &established;
        self.visitor.fact(format!("{summary}, key exchange {group}")).await?;
        self.visitor.fact(certificate.clone()).await?;
        let by = record.as_ref().map(|record| format!(" by TLSA {record}")).unwrap_or_default();
        let why = fault.as_ref().map(|fault| format!(": {fault}")).unwrap_or_default();
        self.visitor.fact(format!("verdict {verdict}{by}{why}")).await?;
        let goes_on = self.decide(policy::Event::Secured(established.seen), "").await?;
        if goes_on {
            self.in_tls = true;
            self.driver.client.tls_started(monotonic());
        }
        Ok(goes_on)
    }
}
