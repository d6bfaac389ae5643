//! STARTTLS with one host: applies the TLS policy, performs the handshake and evaluates the
//! certificate.

use convoy_base::clock::{Timestamp, monotonic};
use convoy_dns::mx_route::Candidate;
use convoy_message::Status;
use convoy_smtp::client::{Failure, Phase};
use convoy_state::activity::EventKind;
use convoy_tls::connector::Established;
use convoy_tls::policy::{Clear, Decision, Demand, Event, Leave, Proof, Seen, Step, Told};

use super::host::{Host, HostFailure};
use super::hosts::deferred;
use super::tls_skip::{left, sentence};
use crate::observe::trace::About;
use crate::outcome::classify;
use crate::route::connection::{Driver, Stream};
use crate::session::HANDSHAKE_TIMEOUT;

impl Host<'_> {
    /// Applies the TLS policy's decision for `event`. `why` describes the event in detail.
    pub(crate) async fn decide(
        &mut self,
        driver: &mut Driver,
        event: Event,
        why: &str,
    ) -> Result<(), HostFailure> {
        match self.decision(event, why) {
            Ok(Step::StartTls) => driver.client.start_tls(monotonic()),
            Ok(_) => driver.client.proceed(monotonic()),
            Err(failure) => {
                // The SMTP session itself is healthy, so end it with QUIT.
                driver.quit().await;
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Evaluates the policy for `event`. Returns the next step, or an error if this connection must
    /// be abandoned.
    fn decision(&mut self, event: Event, why: &str) -> Result<Step, HostFailure> {
        let Decision { step, told } = self.assessment.situation.decide(event);
        self.observed.decided(event, step, why);
        self.tell(told, why);
        match step {
            Step::StartTls | Step::GoOn => {}
            Step::ClearHere(clear) => {
                self.path.verdict = clear.words();
                let text = format!("tls:{}", self.assessment.clear(clear));
                self.dialogue.say(About::Tls, &text);
            }
            Step::ClearOnNewConnection(clear) => return Err(self.in_clear(clear, why)),
            Step::Leave(leave) => return Err(self.leave(leave, event, why)),
        }
        Ok(step)
    }

    /// Handles a TLS failure for which the policy allows a plaintext fallback.
    fn in_clear(&mut self, clear: Clear, why: &str) -> HostFailure {
        let text = format!("TLS with {} failed, falling back to plaintext: {why}", self.mta());
        self.dialogue.say(About::Tls, &format!("tls:{text}"));
        self.spec.env.board.event(&self.spec.queue, EventKind::Queue, Timestamp::now(), &text);
        self.broken = Some(why.to_owned());
        if self.spec.failures > 0 {
            // On a retry, list the host now: a server that refuses an immediate second connection
            // would otherwise never get its mail.
            self.remember_broken();
        }
        HostFailure::TryInClear(clear)
    }

    /// Lists the host as having broken TLS. Normally this is called only after plaintext has
    /// worked: a host that has just gone down fails both ways, and listing it would send it
    /// plaintext long after it recovers.
    pub(crate) fn remember_broken(&mut self) {
        let Some(why) = self.broken.take() else { return };
        let memory = self.spec.config.server.tls_broken_host_memory;
        let verifies = self.assessment.situation.rule().demand != Demand::Nothing;
        let Candidate { host, address, .. } = &self.candidate;
        self.spec.env.broken_tls.remember(*address, verifies, host, &why, memory);
    }

    fn leave(&self, leave: Leave, event: Event, why: &str) -> HostFailure {
        let reason = sentence(&leave.text(), why);
        self.dialogue.say(About::Tls, &format!("tls:{reason}"));
        let set_aside = self.assessment.situation.set_aside().decide(event);
        let failure = left(leave, reason, self.mta());
        if matches!(set_aside.step, Step::Leave(_)) {
            HostFailure::Failed(failure)
        } else {
            HostFailure::ByDomain(failure)
        }
    }

    /// Records a TLS-RPT event for the domain's owner. A success is held back until the server has
    /// replied inside TLS.
    fn tell(&mut self, told: Told, why: &str) {
        let to = self.candidate.address.ip();
        let reached = Some((to, self.path.source_ip.parse().ok()));
        let domain = &self.spec.queue.domain;
        let event = self.assessment.event(&self.candidate, domain, reached, told, why);
        match told {
            Told::Success => self.success = event,
            Told::Nothing | Told::Failure(_) => {
                event.into_iter().for_each(|event| self.spec.env.reports.note(event));
            }
        }
    }

    /// Reports the pending TLS-RPT success, if any, now that the server has replied inside TLS.
    pub(crate) fn confirm(&mut self) {
        self.success.take().into_iter().for_each(|event| self.spec.env.reports.note(event));
    }

    pub(crate) async fn handshake(&mut self, driver: &mut Driver) -> Result<(), HostFailure> {
        let failed = Event::HandshakeFailed;
        let connector = match self.spec.env.connectors.get(&self.spec.settings.tls) {
            Ok(connector) => connector,
            Err(error) => {
                tracing::error!("cannot use the TLS settings of {}: {error}", self.spec.queue);
                return self.decision(failed, &error.to_string()).map(drop);
            }
        };
        let Stream::Clear(stream) = std::mem::replace(&mut driver.stream, Stream::None) else {
            return self.decision(failed, "no connection").map(drop);
        };
        let check = self.assessment.check();
        let name = self.assessment.server_name(&self.candidate);
        let kept = self.spec.settings.reuse_ssl_session.then_some(self.candidate.address);
        let handshake = match connector.handshake(name, kept, &check) {
            Ok(handshake) => handshake,
            Err(error) => return self.decision(error.event(), &error.to_string()).map(drop),
        };
        self.offered = handshake.offered();
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake.run(stream)).await {
            Ok(Ok((stream, established))) => {
                self.offered = self.offered.take().filter(|_| established.resumed);
                self.secured(established)?;
                driver.stream = Stream::Tls(Box::new(stream));
                driver.client.tls_started(monotonic());
                Ok(())
            }
            Ok(Err(error)) if driver.is_cut() => Err(HostFailure::Cut(error.to_string())),
            Ok(Err(error)) => self.broken(error.event(), &error.to_string()),
            Err(_) => self.broken(failed, "timed out"),
        }
    }

    /// Handles a TLS failure. If session resumption was attempted, that may be the cause, so a full
    /// handshake is tried before the host's TLS is judged.
    fn broken(&mut self, event: Event, why: &str) -> Result<(), HostFailure> {
        let Some(offered) = self.offered.take() else { return self.decision(event, why).map(drop) };
        offered.failed();
        self.observed.failed("session not resumed", why);
        let text = format!("session resumption failed, reconnecting for a full handshake: {why}");
        self.dialogue.say(About::Tls, &format!("tls:{text}"));
        Err(HostFailure::OfferedSession)
    }

    /// Checks a completed handshake against the TLS policy.
    fn secured(&mut self, established: Established) -> Result<(), HostFailure> {
        let Established { summary, certificate, verdict, fault, record, seen, .. } = &established;
        self.dialogue.say(About::Tls, &format!("tls:{summary}"));
        self.dialogue.say(About::Tls, &format!("tls:{certificate}"));
        let by = record.as_ref().map(|record| format!(" by TLSA {record}")).unwrap_or_default();
        let why = fault.as_ref().map(|fault| format!(": {fault}")).unwrap_or_default();
        self.dialogue.say(About::Tls, &format!("tls:{verdict}{by}{why}"));
        let detail = fault.as_ref().map(ToString::to_string).unwrap_or_default();
        self.decision(Event::Secured(*seen), &detail)?;
        self.proof = match seen {
            Seen::Matched => Proof::Tlsa,
            Seen::Verified => Proof::Chain,
            Seen::Unverified(_) => Proof::Encrypted,
        };
        self.path.verdict = verdict.word();
        self.path.group = established.group;
        self.observed.encrypted(&established);
        self.path.tls = Some(established.info);
        Ok(())
    }

    /// Classifies a failure of the SMTP session.
    pub(crate) fn failed(&mut self, failure: &Failure) -> HostFailure {
        if classify::breaks_tls(failure, self.path.tls.is_some()) {
            // The handshake seemed to succeed but did not, so discard its results.
            self.success = None;
            (self.path.tls, self.path.verdict, self.path.group) = (None, "", "");
            if let Err(failure) = self.broken(Event::HandshakeFailed, &failure.to_string()) {
                return failure;
            }
        }
        self.confirm();
        if let (Failure::Closed { phase: Phase::Greeting, .. }, Some(way)) =
            (failure, self.choice.origin().way())
        {
            // A proxy reports an unreachable server, or a refused connection, by closing the
            // connection.
            let reason = format!("proxy {} closed the connection before a greeting", way.server);
            return HostFailure::Failed(deferred(Status(4, 4, 1), reason));
        }
        HostFailure::Failed(classify::session(failure, &self.mta(), &self.spec.settings))
    }
}
