//! Opens an SMTP session with one host: connection, greeting, EHLO, STARTTLS and AUTH.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Client, Event, Failure, Phase, Profile};
use convoy_state::activity::EventKind;
use convoy_tls::connector::Offered;
use convoy_tls::policy::{self, Proof, Protection, Unfit};
use convoy_tls::tlsrpt_event::TlsEvent;
use tokio::sync::watch;

use super::dial::{NoConnection, Reached, reach};
use super::hosts::{Failed, Link, deferred, smtp_path};
use super::source_ip::{Choice, NoSource};
use crate::backoff::reply_matcher::Ear;
use crate::observe::trace::{About, Dialogue};
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::record::Path;
use crate::route::connection::Driver;
use crate::route::plan;
use crate::session::Spec;
use crate::session::rollup::Served;
use crate::tls::policy_lookup::Assessment;
use crate::tls::stats::Observed;

/// Why one connection attempt failed.
pub(crate) enum HostFailure {
    /// TLS failed, and the policy allows another attempt in plaintext.
    TryInClear(policy::Clear),
    /// TLS session resumption may have caused the failure, so retry with a full handshake.
    OfferedSession,
    /// The tunnel broke; another origin may work.
    Cut(String),
    /// No usable source address is left.
    NoSource(NoSource),
    Failed(QueueFailure),
    /// The recipient domain's TLS policy cannot be satisfied.
    ByDomain(QueueFailure),
}

/// Why no session could be opened with a host.
pub(crate) enum Ended {
    NoSource(NoSource),
    Failed(Failed),
}

/// The state of an attempt to open a session with one host.
pub(crate) struct Host<'a> {
    pub(crate) spec: &'a Spec,
    pub(crate) candidate: Candidate,
    pub(crate) choice: Choice<'a>,
    pub(crate) dialogue: &'a Arc<Dialogue>,
    pub(crate) path: Path,
    pub(crate) assessment: Assessment,
    leaving: Option<watch::Receiver<bool>>,
    /// The connection's source address.
    local: Option<IpAddr>,
    /// How far the server was authenticated, whether or not the policy required it.
    pub(crate) proof: Proof,
    pub(crate) observed: Observed,
    /// The earlier TLS session that this connection resumes or tries to resume.
    pub(crate) offered: Option<Offered>,
    /// The TLS-RPT success event, to be reported once the server has replied inside TLS.
    pub(crate) success: Option<TlsEvent>,
    /// How TLS failed. The host is listed as broken once a plaintext connection succeeds.
    pub(crate) broken: Option<String>,
}

impl<'a> Host<'a> {
    pub(crate) fn new(
        spec: &'a Spec,
        candidate: Candidate,
        choice: Choice<'a>,
        dialogue: &'a Arc<Dialogue>,
        assessment: Assessment,
    ) -> Self {
        Self {
            spec,
            candidate,
            choice,
            dialogue,
            path: smtp_path(),
            assessment,
            leaving: None,
            local: None,
            proof: Proof::Clear,
            observed: Observed::default(),
            offered: None,
            success: None,
            broken: None,
        }
    }

    pub(crate) fn mta(&self) -> String {
        format!("{} ({})", self.candidate.host, self.candidate.address.ip())
    }

    /// Opens the session, reconnecting in plaintext if TLS fails and the policy allows it.
    pub(crate) async fn open(&mut self) -> Result<Link, Ended> {
        let mut in_clear = None;
        loop {
            match self.attempt(in_clear).await {
                Ok(link) => {
                    self.remember_broken();
                    return self.fit(link).await.map_err(|f| self.ended(f, false));
                }
                Err(HostFailure::Failed(failure)) => {
                    // If a reply pattern disabled this source address, the host may accept another
                    // one.
                    let goes_on = matches!(failure, QueueFailure::Retry(_))
                        && self.is_refused_address()
                        && self.choice.next(String::new(), true).await.is_ok();
                    if !goes_on {
                        return Err(self.ended(failure, false));
                    }
                    self.note(&self.name(failure));
                }
                Err(HostFailure::ByDomain(failure)) => return Err(self.ended(failure, true)),
                Err(HostFailure::NoSource(why)) => return Err(Ended::NoSource(why)),
                Err(HostFailure::Cut(reason)) => {
                    self.choice.next(reason, true).await.map_err(Ended::NoSource)?;
                }
                Err(HostFailure::TryInClear(_)) if in_clear.is_some() => {
                    let reason = "TLS failed, and so did going on without";
                    return Err(self.ended(deferred(Status(4, 7, 5), reason), false));
                }
                Err(HostFailure::TryInClear(why)) => in_clear = Some(why),
                // Retry; resumption is no longer attempted with this host.
                Err(HostFailure::OfferedSession) => {}
            }
        }
    }

    /// Whether the connection's source address has been disabled for the queue.
    fn is_refused_address(&self) -> bool {
        self.local.is_some_and(|local| self.spec.env.modes.is_disabled(&self.spec.queue, local))
    }

    fn ended(&self, failure: QueueFailure, by_domain: bool) -> Ended {
        let failure = self.name(failure);
        Ended::Failed(Failed { failure, path: Box::new(self.path.clone()), by_domain })
    }

    /// Rejects the connection if it does not meet the message's REQUIRETLS requirement, so that
    /// another host is tried (RFC 8689 4.2.1).
    async fn fit(&self, mut link: Link) -> Result<Link, QueueFailure> {
        let require = self.assessment.situation.require;
        let Err(unfit) = link.protection.carries(require) else { return Ok(link) };
        link.driver.quit().await;
        let (status, reason) = match unfit {
            Unfit::Unproved => (Status(5, 7, 10), "TLS is required, and the server is not proved"),
            Unfit::NotOffered => (Status(5, 7, 30), "the server does not offer REQUIRETLS"),
        };
        let outcome = classify::own(Class::Bounced, status, reason);
        Err(QueueFailure::Bounce { outcome, after: std::time::Duration::ZERO })
    }

    async fn attempt(&mut self, in_clear: Option<policy::Clear>) -> Result<Link, HostFailure> {
        let mut driver = self.connect().await?;
        self.path.situation = Some(self.assessment.situation);
        if let Some(why) = in_clear {
            self.path.verdict = why.words();
            self.dialogue.say(About::Tls, &format!("tls:{why}"));
        }
        let mut names: Vec<String> = Vec::new();
        loop {
            let event = driver.event().await;
            if !matches!(event, Event::Failed(_)) {
                self.confirm();
            }
            if let Some(order) = driver.order() {
                let failure = classify::ordered(order, &self.mta());
                if driver.client.may_quit() {
                    driver.quit().await;
                }
                return Err(HostFailure::Failed(failure));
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
                Event::Failed(failure) if driver.is_cut() => {
                    return Err(HostFailure::Cut(failure.to_string()));
                }
                Event::Failed(failure) => {
                    if driver.client.may_quit() {
                        driver.quit().await;
                    }
                    return Err(self.failed(&failure));
                }
                // The SMTP client emits these events only after it has been given a message or
                // asked to quit.
                Event::Finishing | Event::Done(_) | Event::Next | Event::Closed => {
                    return Err(self.failed(&Failure::TimedOut(Phase::Idle)));
                }
            }
        }
    }

    /// Connects from the first usable origin. Origins that fail are not tried again.
    async fn connect(&mut self) -> Result<Driver, HostFailure> {
        loop {
            self.choice.ready().await;
            match self.connect_from().await {
                Ok(driver) => return Ok(driver),
                Err(NoConnection::Server(reason)) => {
                    let reason = format!("{reason} ({})", self.candidate.address);
                    let failure = deferred(Status(4, 4, 1), reason);
                    return Err(HostFailure::Failed(failure));
                }
                Err(NoConnection::Origin(reason)) => {
                    self.dialogue.say(About::Connection, &reason);
                    self.choice.next(reason, false).await.map_err(HostFailure::NoSource)?;
                }
            }
        }
    }

    async fn connect_from(&mut self) -> Result<Driver, NoConnection> {
        let (origin, chosen) = (self.choice.origin(), self.choice.address());
        let Self { spec, candidate, dialogue, .. } = self;
        let helo = plan::helo(&spec.config, &spec.queue.vmta, origin.source);
        let (host, address) = (&candidate.host, candidate.address);
        let any = if address.is_ipv4() { "0.0.0.0" } else { "::" };
        let from = chosen.map_or_else(|| any.to_owned(), |local| local.to_string());
        let by = origin.by();
        let text = format!("connecting from {helo} ({from}{by}) to {host} ({})", address.ip());
        dialogue.say(About::Connection, &text);
        self.path = smtp_path();
        self.local = None;
        self.proof = Proof::Clear;
        self.success = None;
        self.observed.connecting();
        self.path.destination_ip = address.ip().to_string();
        self.path.source_ip = from;
        let Reached { wire, local, leaving } = reach(spec, origin, chosen, address).await?;
        self.leaving = leaving;
        if let Some(local) = local {
            self.path.source_ip = local.ip().to_string();
            dialogue.say(About::Connection, &format!("connected from {local}{by}"));
        }
        let mut profile = Profile::of(&spec.settings, helo);
        profile.keeps_dialogue = dialogue.wants_commands();
        self.local = local.map(|local| local.ip()).or(chosen);
        let ear = self.ear();
        profile.keeps_replies = ear.is_some();
        let client = Client::new(profile, monotonic());
        let mut driver = Driver::new(client, wire, Arc::clone(self.dialogue));
        driver.ear = ear;
        Ok(driver)
    }

    /// Creates the reply matcher, if the queue has reply patterns.
    fn ear(&self) -> Option<Ear> {
        let Spec { env, config, settings, queue, .. } = self.spec;
        Some(Ear {
            env: Arc::clone(env),
            settings: Arc::clone(settings),
            queue: queue.clone(),
            patterns: Arc::clone(config.patterns_of(settings)?),
            source: self.local,
            mta: self.mta(),
            order: None,
        })
    }

    fn link(&self, driver: Driver, names: Vec<String>) -> Link {
        let mut path = self.path.clone();
        path.esmtp = names.join(",");
        path.passes_dsn = driver.client.extensions().dsn && !self.spec.settings.ignore_dsn;
        let protection = Protection {
            authenticated: matches!(self.proof, Proof::Chain | Proof::Tlsa),
            sound_route: self.assessment.situation.sound_route,
            offers: driver.client.extensions().require_tls && self.path.tls.is_some(),
        };
        Link {
            driver,
            protection,
            mta: self.mta(),
            exchanger: self.candidate.host.clone(),
            proof: self.proof,
            served: Served::default(),
            host: self.candidate.address,
            source: self.choice.address(),
            places: self.choice.places().to_vec(),
            local: self.local,
            path: Arc::new(path),
            transfers: 0,
            messages: 0,
            errors: 0,
            leaving: self.leaving.clone(),
        }
    }

    /// Adds the host's name to the outcome of a failure.
    fn name(&self, failure: QueueFailure) -> QueueFailure {
        match failure {
            // This failure is not specific to any host.
            QueueFailure::NoSource(_) => failure,
            _ => failure.map(|outcome| Outcome { mta: self.mta(), ..outcome }),
        }
    }

    /// Records the host's failure, releases its connection slots and returns its address.
    pub(crate) fn give_up(&mut self, failed: &Failed) -> SocketAddr {
        self.note(&failed.failure);
        self.choice.give_back();
        self.candidate.address
    }

    fn note(&self, failure: &QueueFailure) {
        let Outcome { reply, reason, mta, .. } = failure.outcome();
        let what = if reply.is_empty() { reason } else { reply };
        let text = format!("{what} while connecting to {mta}");
        self.dialogue.say(About::Connection, &text);
        self.spec.env.board.event(&self.spec.queue, EventKind::Queue, Timestamp::now(), &text);
    }
}
