//! Opens an SMTP session with one host: connection, greeting, EHLO, TLS and AUTH.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Client, Event, Failure, Phase, SmtpClientOptions};
use convoy_state::activity::EventKind;
use convoy_tls::connector::OfferedSession;
use convoy_tls::policy::{
    self, ConnectionSecurity, ReuseError, ServerAuthentication, TlsRptResult,
};
use convoy_tls::tlsrpt_event::TlsEvent;
use tokio::sync::watch;

use super::dial::{DialError, Dialed, dial};
use super::hosts::{ConnectionScope, HostFailed, SmtpConnection, deferred, smtp_path};
use super::login::LoginState;
use super::source_ip::{NoSource, SourceSelector, default_source};
use crate::observe::status::WHILE_CONNECTING;
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::record::DeliveryPath;
use crate::route::connection::Driver;
use crate::route::plan;
use crate::session::SessionContext;
use crate::session::rollup::ServedDomains;
use crate::session::sharing::{Shareable, Terms};
use crate::tls::policy_lookup::HostTlsPolicy;
use crate::tls::stats::TlsObservation;

/// Why one connection attempt failed.
pub(crate) enum AttemptError {
    /// TLS failed, and the policy allows another attempt in plaintext.
    RetryInPlaintext(policy::PlaintextReason),
    /// TLS session resumption may have caused the failure, so retry with a full handshake.
    ResumptionFailed,
    /// EHLO failed, and the mail may be sent without extensions.
    RetryWithHelo,
    /// Authentication may succeed on a new connection, with another mechanism or token.
    LoginAgain,
    /// The tunnel broke; another origin may work.
    TunnelBroken(String),
    /// No usable source address is left.
    NoSource(NoSource),
    Failed(QueueFailure),
    /// The recipient domain's TLS policy cannot be satisfied.
    DomainPolicy(QueueFailure),
}

/// Why no session could be opened with a host.
pub(crate) enum HostError {
    NoSource(NoSource),
    Failed(HostFailed),
}

/// The state of an attempt to open a session with one host.
pub(crate) struct HostAttempt<'a> {
    pub(crate) session: &'a SessionContext,
    pub(crate) candidate: Candidate,
    pub(crate) sources: SourceSelector<'a>,
    pub(crate) transcript: &'a Arc<Transcript>,
    pub(crate) path: DeliveryPath,
    pub(crate) tls_policy: HostTlsPolicy,
    leaving: Option<watch::Receiver<bool>>,
    /// The connection's source address.
    local: Option<IpAddr>,
    /// How far the server was authenticated, whether or not the policy required it.
    pub(crate) proof: ServerAuthentication,
    pub(crate) observed: TlsObservation,
    /// The earlier TLS session that this connection resumes or tries to resume.
    pub(crate) offered: Option<OfferedSession>,
    /// The TLS-RPT success event, to be reported once the server has replied inside TLS.
    pub(crate) success: Option<TlsEvent>,
    /// The latest result for TLS reports, with its detail.
    pub(crate) tls_result: (TlsRptResult, String),
    /// A description of the TLS failure, if there was one. The host is added to the list of hosts
    /// with broken TLS once a plaintext connection succeeds.
    pub(crate) broken: Option<String>,
    /// Whether connections begin with HELO, because EHLO has failed.
    skips_ehlo: bool,
    pub(crate) login: LoginState,
}

impl<'a> HostAttempt<'a> {
    pub(crate) fn new(
        session: &'a SessionContext,
        candidate: Candidate,
        choice: SourceSelector<'a>,
        transcript: &'a Arc<Transcript>,
        tls_policy: HostTlsPolicy,
    ) -> Self {
        Self {
            session,
            candidate,
            sources: choice,
            transcript,
            path: smtp_path(),
            tls_policy,
            leaving: None,
            local: None,
            proof: ServerAuthentication::Clear,
            observed: TlsObservation::default(),
            offered: None,
            success: None,
            tls_result: (TlsRptResult::Nothing, String::new()),
            broken: None,
            skips_ehlo: false,
            login: LoginState::default(),
        }
    }

    pub(crate) fn mta(&self) -> String {
        format!("{} ({})", self.candidate.host, self.candidate.address.ip())
    }

    /// Opens the session, reconnecting in plaintext if TLS fails and the policy allows it.
    pub(crate) async fn open(&mut self) -> Result<SmtpConnection, HostError> {
        let mut in_clear = None;
        loop {
            match self.attempt(in_clear).await {
                Ok(link) => {
                    self.remember_broken();
                    self.login.succeeded();
                    return self.check_requiretls(link).await.map_err(|f| self.ended(f, false));
                }
                Err(AttemptError::Failed(failure)) => {
                    // If a reply pattern disabled this source address, the host may accept another
                    // one.
                    let should_retry = matches!(failure, QueueFailure::Retry(_))
                        && self.is_refused_address()
                        && self.sources.next(String::new(), true).await.is_ok();
                    if !should_retry {
                        return Err(self.ended(failure, false));
                    }
                    self.record_failure(&self.with_host_name(failure));
                }
                Err(AttemptError::DomainPolicy(failure)) => return Err(self.ended(failure, true)),
                Err(AttemptError::NoSource(why)) => return Err(HostError::NoSource(why)),
                Err(AttemptError::TunnelBroken(reason)) => {
                    self.sources.next(reason, true).await.map_err(HostError::NoSource)?;
                }
                Err(AttemptError::RetryInPlaintext(_)) if in_clear.is_some() => {
                    let reason = "TLS failed, and so did going on without";
                    return Err(self.ended(deferred(Status(4, 7, 5), reason), false));
                }
                Err(AttemptError::RetryInPlaintext(why)) => in_clear = Some(why),
                Err(AttemptError::RetryWithHelo) => self.skips_ehlo = true,
                // Retry; resumption is no longer attempted with this host.
                Err(AttemptError::ResumptionFailed) => {}
                // Retry with the next mechanism or a new token.
                Err(AttemptError::LoginAgain) => {}
            }
        }
    }

    /// Whether the connection's source address has been disabled for the queue.
    fn is_refused_address(&self) -> bool {
        self.local.is_some_and(|local| {
            self.session.shared.backoff.is_disabled(&self.session.queue, local)
        })
    }

    fn ended(&self, failure: QueueFailure, by_domain: bool) -> HostError {
        let failure = self.with_host_name(failure);
        HostError::Failed(HostFailed { failure, path: Box::new(self.path.clone()), by_domain })
    }

    /// Rejects the connection if it does not meet the message's REQUIRETLS requirement, so that
    /// another host is tried (RFC 8689 4.2.1).
    async fn check_requiretls(
        &self,
        mut link: SmtpConnection,
    ) -> Result<SmtpConnection, QueueFailure> {
        let require = self.tls_policy.situation.require;
        let Err(unfit) = link.protection.carries(require) else { return Ok(link) };
        link.driver.quit().await;
        let (status, reason) = match unfit {
            ReuseError::Unproved => {
                (Status(5, 7, 10), "TLS is required, and the server is not proved")
            }
            ReuseError::NotOffered => (Status(5, 7, 30), "the server does not offer REQUIRETLS"),
        };
        let outcome = classify::local_outcome(Class::Bounced, status, reason);
        Err(QueueFailure::Bounce { outcome, after: std::time::Duration::ZERO })
    }

    async fn attempt(
        &mut self,
        in_clear: Option<policy::PlaintextReason>,
    ) -> Result<SmtpConnection, AttemptError> {
        let mut driver = self.begin().await?;
        if let Some(why) = in_clear {
            self.path.verdict = why.words();
            self.transcript.write(LineKind::Tls, &format!("tls:{why}"));
        }
        let mut names: Vec<String> = Vec::new();
        loop {
            let event = driver.event().await;
            if !matches!(event, Event::Failed(_)) {
                self.confirm_tls_success();
            }
            if let Some(order) = driver.matched_action() {
                let failure = classify::from_pattern(order, &self.mta());
                if driver.client.may_quit() {
                    driver.quit().await;
                }
                return Err(AttemptError::Failed(failure));
            }
            match event {
                Event::Hello => {
                    for name in &driver.client.extensions().names {
                        if !names.contains(name) {
                            names.push(name.clone());
                        }
                    }
                    if in_clear.is_some() || self.path.tls.is_some() {
                        driver.client.proceed(monotonic());
                    } else {
                        let offered = driver.client.extensions().starttls;
                        let event = if offered {
                            policy::Event::Offered
                        } else {
                            policy::Event::NotOffered
                        };
                        self.decide(&mut driver, event, "").await?;
                    }
                }
                Event::TlsRefused(answer) => {
                    let answer = answer.to_string();
                    self.decide(&mut driver, policy::Event::Refused, &answer).await?;
                }
                Event::StartTls => self.handshake(&mut driver).await?,
                Event::Ready => return Ok(self.link(driver, names)),
                Event::Failed(failure) if driver.is_tunnel_broken() => {
                    return Err(AttemptError::TunnelBroken(failure.to_string()));
                }
                Event::Failed(failure) => {
                    if driver.client.may_quit() {
                        driver.quit().await;
                    }
                    let of_login = self.login_failed(driver.client.auth_report(), &failure).await;
                    let retry = of_login.or_else(|| self.helo_fallback(&failure));
                    return Err(retry.unwrap_or_else(|| self.failed(&failure)));
                }
                // The SMTP client emits these events only after it has been given a message or
                // asked to quit.
                Event::Finishing | Event::Done(_) | Event::Next | Event::Closed => {
                    return Err(self.failed(&Failure::TimedOut(Phase::Idle)));
                }
            }
        }
    }

    /// Asks for a new connection with HELO if EHLO failed and neither TLS nor AUTH is required.
    fn helo_fallback(&self, failure: &Failure) -> Option<AttemptError> {
        if self.skips_ehlo || self.path.tls.is_some() || !classify::breaks_ehlo(failure) {
            return None;
        }
        let without_tls = self.tls_policy.situation.decide(policy::Event::NotOffered).step;
        if matches!(without_tls, policy::Step::Leave(_)) || self.session.has_credentials() {
            return None;
        }
        self.transcript.write(LineKind::Connection, &format!("{failure}, reconnecting with HELO"));
        Some(AttemptError::RetryWithHelo)
    }

    /// Opens a connection on which the greeting comes next.
    async fn begin(&mut self) -> Result<Driver, AttemptError> {
        self.get_token().await?;
        let mut driver = self.connect().await?;
        self.path.situation = Some(self.tls_policy.situation);
        self.prepare_login(&mut driver.client);
        if self.tls_policy.is_implicit {
            self.transcript.write(LineKind::Tls, "tls:starting implicit TLS");
            Box::pin(self.handshake(&mut driver)).await?;
        }
        Ok(driver)
    }

    /// Connects from the first usable origin. Origins that fail are not tried again.
    async fn connect(&mut self) -> Result<Driver, AttemptError> {
        loop {
            self.sources.ready().await;
            match self.connect_from().await {
                Ok(driver) => return Ok(driver),
                Err(DialError::Server(reason)) => {
                    let reason = format!("{reason} ({})", self.candidate.address);
                    let failure = deferred(Status(4, 4, 1), reason);
                    return Err(AttemptError::Failed(failure));
                }
                Err(DialError::Origin(reason)) => {
                    self.transcript.write(LineKind::Connection, &reason);
                    self.sources.next(reason, false).await.map_err(AttemptError::NoSource)?;
                }
            }
        }
    }

    async fn connect_from(&mut self) -> Result<Driver, DialError> {
        let (origin, chosen) = (self.sources.origin(), self.sources.address());
        let Self { session, candidate, transcript, .. } = self;
        let helo = plan::helo(&session.config, &session.queue.vmta, origin.source);
        let (host, address) = (&candidate.host, candidate.address);
        let any = if address.is_ipv4() { "0.0.0.0" } else { "::" };
        let from = chosen.map_or_else(|| any.to_owned(), |local| local.to_string());
        let by = origin.via_suffix();
        let text = format!("connecting from {helo} ({from}{by}) to {host} ({})", address.ip());
        transcript.write(LineKind::Connection, &text);
        self.path = smtp_path();
        self.local = None;
        self.proof = ServerAuthentication::Clear;
        self.success = None;
        self.observed.connecting();
        self.path.destination_ip = address.ip().to_string();
        self.path.source_ip = from;
        let Dialed { wire, local, leaving } = dial(session, origin, chosen, address).await?;
        self.leaving = leaving;
        if let Some(local) = local {
            self.path.source_ip = local.ip().to_string();
            transcript.write(LineKind::Connection, &format!("connected from {local}{by}"));
        }
        let mut profile = SmtpClientOptions::of(&session.settings, helo);
        profile.keeps_dialogue = transcript.wants_commands();
        self.local = local.map(|local| local.ip()).or(chosen);
        let matcher = self.session.reply_matcher(self.local, &self.mta());
        profile.keeps_replies = matcher.is_some();
        let mut client = Client::new(profile, monotonic());
        if self.skips_ehlo {
            client.skip_ehlo();
        }
        let mut driver = Driver::new(client, wire, Arc::clone(self.transcript));
        driver.matcher = matcher;
        Ok(driver)
    }

    fn link(&self, driver: Driver, names: Vec<String>) -> SmtpConnection {
        let mut path = self.path.clone();
        path.esmtp = names.join(",");
        path.passes_dsn = driver.client.extensions().dsn && !self.session.settings.ignore_dsn;
        let protection = ConnectionSecurity {
            authenticated: matches!(
                self.proof,
                ServerAuthentication::Chain | ServerAuthentication::Tlsa
            ),
            sound_route: self.tls_policy.situation.sound_route,
            offers: driver.client.extensions().require_tls && self.path.tls.is_some(),
        };
        SmtpConnection {
            driver,
            protection,
            mta: self.mta(),
            host_name: self.candidate.host.clone(),
            proof: self.proof,
            served: ServedDomains::default(),
            host: self.candidate.address,
            source: self.sources.address(),
            slot_limits: self.sources.slot_limits().to_vec(),
            local: self.local,
            path: Arc::new(path),
            scope: ConnectionScope {
                token: self.login.token.clone(),
                ..ConnectionScope::default()
            },
            transfers: 0,
            messages: 0,
            errors: 0,
            leaving: self.leaving.clone(),
        }
    }

    /// What other queues must know to take over `link`, or `None` if they may not.
    pub(crate) fn shareable(self, link: &SmtpConnection) -> Option<Shareable> {
        let origin = self.sources.origin();
        let terms = Terms::of(self.session, origin, &self.candidate, &self.tls_policy)?;
        Shareable::new(link, terms, self.tls_result)
    }

    /// Adds the host's name to the outcome of a failure.
    fn with_host_name(&self, failure: QueueFailure) -> QueueFailure {
        match failure {
            // This failure is not specific to any host.
            QueueFailure::NoSource(_) => failure,
            _ => failure.map(|outcome| Outcome { mta: self.mta(), ..outcome }),
        }
    }

    /// Records the host's failure, releases its connection slots and returns its address.
    pub(crate) fn give_up(&mut self, failed: &HostFailed) -> SocketAddr {
        self.record_failure(&failed.failure);
        self.sources.release_slots();
        self.candidate.address
    }

    /// Counts the failure for the source address. Without a connection, an address that the system
    /// chooses is not known yet, so it is looked up.
    fn count_failure(&self) {
        let source = self.local.or(self.sources.address());
        if let Some(source) = source.or_else(|| default_source(self.candidate.address)) {
            let counters = &self.session.shared.observer.status.counters;
            counters.count_failed_connection(&self.session.queue, &source.to_string());
        }
    }

    fn record_failure(&self, failure: &QueueFailure) {
        let Outcome { reply, reason, mta, .. } = failure.outcome();
        let what = if reply.is_empty() { reason } else { reply };
        let text = format!("{what}{WHILE_CONNECTING}{mta}");
        self.count_failure();
        self.transcript.write(LineKind::Connection, &text);
        self.session.shared.observer.status.event(
            &self.session.queue,
            EventKind::Queue,
            Timestamp::now(),
            &text,
        );
    }
}
